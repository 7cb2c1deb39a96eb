# Tests of alerts.yaml for faults that last: promtool test rules lasting.test.yaml
# Series have one sample an hour.
rule_files: [alerts.yaml]
evaluation_interval: 1h
tests:
  - name: A dead `serve` without peers stays critical until it returns
    interval: 1h
    input_series:
      - series: 'switchboard_process_info{job="sb", instance="s", process="directory/1", role="directory", switchboard_cluster="chat", switchboard_cluster_id="a"}'
        values: 1 1 stale _x760 1x9
      - series: 'switchboard_raft_has_quorum{job="sb", instance="s", process="directory/1"}'
        values: 1 1 stale _x760 1x9
      - series: 'switchboard_ready{job="sb", instance="s", process="directory/1"}'
        values: 1 1 stale _x760 1x9
      - series: 'switchboard_process_info{job="sb", instance="s", process="gateway/s", role="gateway", switchboard_cluster="chat", switchboard_cluster_id="a"}'
        values: 1 1 stale _x760 1x9
      - series: 'switchboard_ready{job="sb", instance="s", process="gateway/s"}'
        values: 1 1 stale _x760 1x9
      - series: 'switchboard_build_info{job="sb", instance="s"}'
        values: 1 1 stale _x760 1x9
      - series: 'up{job="sb", instance="s"}'
        values: 1 1 0x760 1x9
    alert_rule_test:
      - alertname: SwitchboardNoQuorum
        eval_time: 28h
        exp_alerts:
          - exp_labels: {severity: critical, switchboard_cluster: chat, switchboard_cluster_id: a}
            exp_annotations:
              summary: No directory node of chat has a majority.
              runbook: docs/operate/runbook.md#switchboardnoquorum
      - alertname: SwitchboardNoQuorum
        eval_time: 31d
        exp_alerts:
          - exp_labels: {severity: critical, switchboard_cluster: chat, switchboard_cluster_id: a}
            exp_annotations:
              summary: No directory node of chat has a majority.
              runbook: docs/operate/runbook.md#switchboardnoquorum
      - alertname: SwitchboardProcessDown
        eval_time: 31d
        exp_alerts:
          - exp_labels: {severity: warning, job: sb, instance: s}
            exp_annotations:
              summary: s does not answer Prometheus.
              runbook: docs/operate/runbook.md#switchboardprocessdown
      - {alertname: SwitchboardNoQuorum, eval_time: 32d, exp_alerts: []}
      - {alertname: SwitchboardProcessDown, eval_time: 32d, exp_alerts: []}

  - name: A cluster whose pods have vanished stays critical, and a restored or retired one stays forgotten
    interval: 1h
    input_series:
      - series: 'switchboard_process_info{namespace="prod", job="sb", instance="n1", role="directory", switchboard_cluster="chat", switchboard_cluster_id="a"}'
        values: 1 1 stale
      - series: 'switchboard_raft_has_quorum{namespace="prod", job="sb", instance="n1"}'
        values: 1 1 stale
      - series: 'switchboard_process_info{namespace="staging", job="sb", instance="n1", role="directory", switchboard_cluster="chat", switchboard_cluster_id="b"}'
        values: 1 1 stale
      - series: 'switchboard_raft_has_quorum{namespace="staging", job="sb", instance="n1"}'
        values: 1 1 stale
      - series: 'switchboard_process_info{namespace="staging", job="sb", instance="n2", role="directory", switchboard_cluster="chat", switchboard_cluster_id="c"}'
        values: _x3 1x760
      - series: 'switchboard_raft_has_quorum{namespace="staging", job="sb", instance="n2"}'
        values: _x3 1x760
      - series: 'switchboard_process_info{namespace="test", job="sb", instance="n1", role="directory", switchboard_cluster="chat", switchboard_cluster_id="d"}'
        values: 1 1 stale
      - series: 'switchboard_raft_has_quorum{namespace="test", job="sb", instance="n1"}'
        values: 1 1 stale
      - series: 'switchboard:cluster:retired{switchboard_cluster_id="d"}'
        values: _x3 1x25
    alert_rule_test:
      - alertname: SwitchboardNoQuorum
        eval_time: 28h
        exp_alerts:
          - exp_labels: {severity: critical, namespace: prod, switchboard_cluster: chat, switchboard_cluster_id: a}
            exp_annotations:
              summary: No directory node of chat has a majority.
              runbook: docs/operate/runbook.md#switchboardnoquorum
      - alertname: SwitchboardNoQuorum
        eval_time: 31d
        exp_alerts:
          - exp_labels: {severity: critical, namespace: prod, switchboard_cluster: chat, switchboard_cluster_id: a}
            exp_annotations:
              summary: No directory node of chat has a majority.
              runbook: docs/operate/runbook.md#switchboardnoquorum

  - name: Gateways that have vanished, or are down beside custom ones, stay critical
    interval: 1h
    input_series:
      - series: 'switchboard_process_info{namespace="prod", job="sb", instance="n1", role="directory", switchboard_cluster="chat", switchboard_cluster_id="a"}'
        values: 1x760
      - series: 'switchboard_raft_has_quorum{namespace="prod", job="sb", instance="n1"}'
        values: 1x760
      - series: 'switchboard_gateways_undrained{namespace="prod", job="sb", instance="n1"}'
        values: 1 1 0x760
      - series: 'switchboard_process_info{namespace="prod", job="sb", instance="g1", role="gateway", switchboard_cluster="chat", switchboard_cluster_id="a"}'
        values: 1 1 stale
      - series: 'switchboard_ready{namespace="prod", job="sb", instance="g1"}'
        values: 1 1 stale
      - series: 'switchboard_process_info{job="sb", instance="n1", role="directory", switchboard_cluster="chat", switchboard_cluster_id="b"}'
        values: 1x760
      - series: 'switchboard_raft_has_quorum{job="sb", instance="n1"}'
        values: 1x760
      - series: 'switchboard_gateways_undrained{job="sb", instance="n1"}'
        values: 2 2 1x760
      - series: 'switchboard_process_info{job="sb", instance="g1", role="gateway", switchboard_cluster="chat", switchboard_cluster_id="b"}'
        values: 1 1 stale
      - series: 'switchboard_ready{job="sb", instance="g1"}'
        values: 1 1 stale
      - series: 'up{job="sb", instance="g1"}'
        values: 1 1 0x760
    alert_rule_test:
      - alertname: SwitchboardNoGateway
        eval_time: 28h
        exp_alerts:
          - exp_labels: {severity: critical, namespace: prod, switchboard_cluster: chat, switchboard_cluster_id: a}
            exp_annotations:
              summary: No gateway of chat takes clients.
              runbook: docs/operate/runbook.md#switchboardnogateway
          - exp_labels: {severity: critical, switchboard_cluster: chat, switchboard_cluster_id: b}
            exp_annotations:
              summary: No gateway of chat takes clients.
              runbook: docs/operate/runbook.md#switchboardnogateway
      - alertname: SwitchboardNoGateway
        eval_time: 31d
        exp_alerts:
          - exp_labels: {severity: critical, namespace: prod, switchboard_cluster: chat, switchboard_cluster_id: a}
            exp_annotations:
              summary: No gateway of chat takes clients.
              runbook: docs/operate/runbook.md#switchboardnogateway
          - exp_labels: {severity: critical, switchboard_cluster: chat, switchboard_cluster_id: b}
            exp_annotations:
              summary: No gateway of chat takes clients.
              runbook: docs/operate/runbook.md#switchboardnogateway

  - name: A full or dead store is critical in each of its 50 hours, beside ready and unknown ones
    interval: 1h
    input_series:
      - series: 'switchboard_process_info{namespace="ready", job="sb", instance="g1", role="gateway", switchboard_cluster="chat", switchboard_cluster_id="a"}'
        values: 1x60
      - series: 'switchboard_store_state{namespace="ready", job="sb", instance="g1", state="ready"}'
        values: 1x60
      - series: 'switchboard_process_info{namespace="full", job="sb", instance="g1", role="gateway", switchboard_cluster="chat", switchboard_cluster_id="c"}'
        values: 1x60
      - series: 'switchboard_store_state{namespace="full", job="sb", instance="g1", state="full"}'
        values: 1x50 0x9
      - series: 'switchboard_process_info{namespace="down", job="sb", instance="g1", role="gateway", switchboard_cluster="chat", switchboard_cluster_id="d"}'
        values: 1x60
      - series: 'switchboard_store_state{namespace="down", job="sb", instance="g1", state="unavailable"}'
        values: 1x50 0x9
      - series: 'switchboard_process_info{namespace="unknown", job="sb", instance="g1", role="gateway", switchboard_cluster="chat", switchboard_cluster_id="e"}'
        values: 1x60
      - series: 'switchboard_store_state{namespace="unknown", job="sb", instance="g1", state="unknown"}'
        values: 1x60
    promql_expr_test:
      - expr: sum by (namespace, alertname) (count_over_time(ALERTS{alertname=~"SwitchboardStore.*", alertstate="firing", severity="critical"}[3d]))
        eval_time: 60h
        exp_samples:
          - {labels: '{namespace="full", alertname="SwitchboardStoreFull"}', value: 50}
          - {labels: '{namespace="down", alertname="SwitchboardStoreUnavailable"}', value: 50}
