# Configuration of a Prometheus for one or several clusters. Paths are relative to this file.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files: [alerts.yaml]

scrape_configs:
  # The API listener of every directory node and gateway: each process, not a load balancer.
  - job_name: switchboard
    # One file for each cluster: the targets.yaml of `switchboard init`, under a name of its own.
    # Prometheus follows changes without a restart.
    file_sd_configs:
      - files: [targets/*.yaml]
        # A file that another user installs is unreadable at the moment of its change.
        refresh_interval: 15s
    # Installations without such a file, each with a label `namespace` of its own. The API of
    # `switchboard serve` is at 127.0.0.1:8100 by default, and has the metrics of both roles.
    static_configs:
      - targets: []
        labels: {namespace: switchboard}
    # The metrics.key of `init` or `serve`. A cluster with another one needs a copy of this job.
    authorization: {credentials_file: metrics.key}
    # With --tls-cert-file:
    #scheme: https
    #tls_config: {ca_file: ca.pem}

  # The address of --listen-metrics of each bridge.
  - job_name: switchboard-bridges
    static_configs:
      - targets: []
        labels: {namespace: switchboard}
