# Targets for the Prometheus of compose.yaml. With five nodes, add the other two.
- targets: ["node-1:7100", "node-2:7100", "node-3:7100", "gateway-1:8100", "gateway-2:8100"]
  labels: {namespace: switchboard}
