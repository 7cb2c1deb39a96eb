# Targets for the Prometheus of compose.serve.yaml.
- targets: ["node-1:8100", "node-2:8100", "node-3:8100"]
  labels: {namespace: switchboard}
