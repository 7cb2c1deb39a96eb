# Configuration of a Prometheus for one cluster. Paths are relative to this file.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files: [alerts.yaml]

scrape_configs:
  # The API listener of every directory node and gateway: each process, not a load balancer.
  - job_name: switchboard
    static_configs:
      - targets: [10.0.0.1:7100, 10.0.0.2:7100, 10.0.0.3:7100, 10.0.0.21:8100, 10.0.0.22:8100]
    # With --tls-cert-file:
    #scheme: https
    #tls_config: {ca_file: ca.pem}
    # With --open-routes health or none, a key with the role `read`:
    #authorization: {credentials_file: prometheus.key}

  # The address of --listen-metrics of each bridge.
  - job_name: switchboard-bridges
    static_configs:
      - targets: []
