# Tests of alerts.yaml for planned restarts and pauses: promtool test rules pauses.test.yaml
# Series have one sample every 15 s, as in prometheus.yaml.
rule_files: [alerts.yaml]
evaluation_interval: 15s
tests:
  - name: A short outage of the store raises nothing
    interval: 15s
    input_series:
      - series: 'switchboard_process_info{job="sb", instance="g1", role="gateway", switchboard_cluster="chat", switchboard_cluster_id="a"}'
        values: 1x40
      - series: 'switchboard_store_state{job="sb", instance="g1", state="unavailable"}'
        values: 0x16 1 1 0x21
      - series: 'switchboard_store_requests_total{job="sb", instance="g1", operation="append", result="unavailable"}'
        values: 0x16 5 9x22
    promql_expr_test:
      - expr: count(max_over_time(ALERTS{alertstate="firing", alertname=~"SwitchboardStore.*"}[10m]))
        eval_time: 10m
        exp_samples: []

  - name: A store that does not return is critical 2 minutes after its stop
    interval: 15s
    input_series:
      - series: 'switchboard_process_info{job="sb", instance="g1", role="gateway", switchboard_cluster="chat", switchboard_cluster_id="a"}'
        values: 1x40
      - series: 'switchboard_store_state{job="sb", instance="g1", state="unavailable"}'
        values: 0x3 1x24 0x10
    alert_rule_test:
      - {alertname: SwitchboardStoreUnavailable, eval_time: 2m45s, exp_alerts: []}
      - alertname: SwitchboardStoreUnavailable
        eval_time: 3m
        exp_alerts:
          - exp_labels: {severity: critical, switchboard_cluster: chat, switchboard_cluster_id: a}
            exp_annotations:
              summary: Processes of chat can't use the message store.
              runbook: docs/operate/runbook.md#switchboardstoreunavailable
      - alertname: SwitchboardStoreUnavailable
        eval_time: 6m
        exp_alerts:
          - exp_labels: {severity: critical, switchboard_cluster: chat, switchboard_cluster_id: a}
            exp_annotations:
              summary: Processes of chat can't use the message store.
              runbook: docs/operate/runbook.md#switchboardstoreunavailable
      - {alertname: SwitchboardStoreUnavailable, eval_time: 8m, exp_alerts: []}

  - name: A rolling restart with 30 s for each process raises nothing, and neither does one of `serve` without peers
    interval: 15s
    input_series:
      - series: 'up{job="sb", instance="n1"}'
        values: 1x3 0 0 1x54
      - series: 'switchboard_build_info{job="sb", instance="n1"}'
        values: 1x3 stale _ 1x54
      - series: 'switchboard_process_info{job="sb", instance="n1", role="directory", switchboard_cluster="chat", switchboard_cluster_id="a"}'
        values: 1x3 stale _ 1x54
      - series: 'switchboard_raft_has_quorum{job="sb", instance="n1"}'
        values: 1x3 stale _ 0 1x53
      - series: 'up{job="sb", instance="n2"}'
        values: 1x7 0 0 1x50
      - series: 'switchboard_build_info{job="sb", instance="n2"}'
        values: 1x7 stale _ 1x50
      - series: 'switchboard_process_info{job="sb", instance="n2", role="directory", switchboard_cluster="chat", switchboard_cluster_id="a"}'
        values: 1x7 stale _ 1x50
      - series: 'switchboard_raft_has_quorum{job="sb", instance="n2"}'
        values: 1x7 stale _ 0 1x49
      - series: 'up{job="sb", instance="n3"}'
        values: 1x11 0 0 1x46
      - series: 'switchboard_build_info{job="sb", instance="n3"}'
        values: 1x11 stale _ 1x46
      - series: 'switchboard_process_info{job="sb", instance="n3", role="directory", switchboard_cluster="chat", switchboard_cluster_id="a"}'
        values: 1x11 stale _ 1x46
      - series: 'switchboard_raft_has_quorum{job="sb", instance="n3"}'
        values: 1x11 stale _ 0 1x45
      - series: 'up{job="sb", instance="g1"}'
        values: 1x15 0 0 1x42
      - series: 'switchboard_build_info{job="sb", instance="g1"}'
        values: 1x15 stale _ 1x42
      - series: 'switchboard_process_info{job="sb", instance="g1", role="gateway", switchboard_cluster="chat", switchboard_cluster_id="a"}'
        values: 1x15 stale _ 1x42
      - series: 'switchboard_ready{job="sb", instance="g1"}'
        values: 1x15 stale _ 0 1x41
      - series: 'up{job="sb", instance="g2"}'
        values: 1x19 0 0 1x38
      - series: 'switchboard_build_info{job="sb", instance="g2"}'
        values: 1x19 stale _ 1x38
      - series: 'switchboard_process_info{job="sb", instance="g2", role="gateway", switchboard_cluster="chat", switchboard_cluster_id="a"}'
        values: 1x19 stale _ 1x38
      - series: 'switchboard_ready{job="sb", instance="g2"}'
        values: 1x19 stale _ 0 1x37
      - series: 'up{job="sb", instance="s"}'
        values: 1x23 0 0 1x34
      - series: 'switchboard_build_info{job="sb", instance="s"}'
        values: 1x23 stale _ 1x34
      - series: 'switchboard_process_info{job="sb", instance="s", process="directory/1", role="directory", switchboard_cluster="chat", switchboard_cluster_id="b"}'
        values: 1x23 stale _ 1x34
      - series: 'switchboard_raft_has_quorum{job="sb", instance="s", process="directory/1"}'
        values: 1x23 stale _ 0 1x33
      - series: 'switchboard_process_info{job="sb", instance="s", process="gateway/1", role="gateway", switchboard_cluster="chat", switchboard_cluster_id="b"}'
        values: 1x23 stale _ 1x34
      - series: 'switchboard_ready{job="sb", instance="s", process="gateway/1"}'
        values: 1x23 stale _ 0 1x33
      - series: 'switchboard_raft_voters{job="sb", instance="n3"}'
        values: 3x11 stale _ 3x46
      - series: 'switchboard_raft_failures_tolerated{job="sb", instance="n3"}'
        values: 1x3 0x2 1 0x2 1 stale
      - series: 'switchboard_store_state{job="sb", instance="g1", state="unavailable"}'
        values: 0x8 1 0x5 stale _ 0x42
    promql_expr_test:
      - expr: count by (alertname, alertstate) (count_over_time(ALERTS[15m])) > bool 0
        eval_time: 15m
        exp_samples:
          - {labels: '{alertname="SwitchboardProcessDown", alertstate="pending"}', value: 1}
          - {labels: '{alertname="SwitchboardNotReady", alertstate="pending"}', value: 1}
          - {labels: '{alertname="SwitchboardNoQuorum", alertstate="pending"}', value: 1}
          - {labels: '{alertname="SwitchboardNoFailureTolerated", alertstate="pending"}', value: 1}
          - {labels: '{alertname="SwitchboardStoreUnavailable", alertstate="pending"}', value: 1}
