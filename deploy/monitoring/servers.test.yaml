# Tests of alerts.yaml for own servers: promtool test rules servers.test.yaml
# Series have one sample a minute, unless a test says otherwise.
rule_files: [alerts.yaml]
evaluation_interval: 1m
tests:
  - name: One server with a wrong key is one alert for all its gateways, also during a deploy
    interval: 1m
    input_series:
      - series: 'switchboard_process_info{job="sb", instance="n1", role="directory", switchboard_cluster="chat", switchboard_cluster_id="a"}'
        values: 1x40
      - series: 'switchboard_process_info{job="sb", instance="g1", role="gateway", switchboard_cluster="chat", switchboard_cluster_id="a"}'
        values: 1x40
      - series: 'switchboard_process_info{job="sb", instance="g2", role="gateway", switchboard_cluster="chat", switchboard_cluster_id="a"}'
        values: 1x40
      - series: 'switchboard_server_ends_total{job="sb", instance="n1", cause="closed"}'
        values: 0+60x40
      - series: 'switchboard_session_stream_refusals_total{job="sb", instance="g1", cause="key"}'
        values: 0x4 12+12x9 120x20
      - series: 'switchboard_session_stream_refusals_total{job="sb", instance="g2", cause="key"}'
        values: 0x4 12+12x9 120x20
    alert_rule_test:
      - {alertname: SwitchboardStreamsRefused, eval_time: 7m, exp_alerts: []}
      - alertname: SwitchboardStreamsRefused
        eval_time: 8m
        exp_alerts:
          - exp_labels: {severity: critical, switchboard_cluster: chat, switchboard_cluster_id: a, cause: key}
            exp_annotations:
              summary: chat keeps refusing the streams of your servers (key).
              runbook: docs/operate/runbook.md#switchboardstreamsrefused
      - {alertname: SwitchboardStreamsRefused, eval_time: 17m, exp_alerts: []}

  - name: Servers that know only a node are refused, whatever another cluster deploys
    interval: 1m
    input_series:
      - series: 'switchboard_process_info{job="sb", instance="n1", role="directory", switchboard_cluster="chat", switchboard_cluster_id="a"}'
        values: 1x40
      - series: 'switchboard_process_info{job="sb", instance="n2", role="directory", switchboard_cluster="chat", switchboard_cluster_id="b"}'
        values: 1x40
      - series: 'switchboard_server_ends_total{job="sb", instance="n1", cause="closed"}'
        values: 0x40
      - series: 'switchboard_server_ends_total{job="sb", instance="n2", cause="closed"}'
        values: 0+60x40
      - series: 'switchboard_session_stream_refusals_total{job="sb", instance="n1", cause="not_a_gateway"}'
        values: 0+30x40
    alert_rule_test:
      - alertname: SwitchboardStreamsRefused
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: critical, switchboard_cluster: chat, switchboard_cluster_id: a, cause: not_a_gateway}
            exp_annotations:
              summary: chat keeps refusing the streams of your servers (not_a_gateway).
              runbook: docs/operate/runbook.md#switchboardstreamsrefused

  - name: A process of `serve` has two processes at one target
    interval: 1m
    input_series:
      - series: 'switchboard_process_info{job="sb", instance="s", process="node", role="directory", switchboard_cluster="chat", switchboard_cluster_id="a"}'
        values: 1x40
      - series: 'switchboard_process_info{job="sb", instance="s", process="gateway", role="gateway", switchboard_cluster="chat", switchboard_cluster_id="a"}'
        values: 1x40
      - series: 'switchboard_session_stream_refusals_total{job="sb", instance="s", process="gateway", cause="role"}'
        values: 0+30x40
      - series: 'switchboard_server_ends_total{job="sb", instance="s", process="node", cause="crashed"}'
        values: 0+1x40
    alert_rule_test:
      - alertname: SwitchboardStreamsRefused
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: critical, switchboard_cluster: chat, switchboard_cluster_id: a, cause: role}
            exp_annotations:
              summary: chat keeps refusing the streams of your servers (role).
              runbook: docs/operate/runbook.md#switchboardstreamsrefused
      - alertname: SwitchboardServersCrashing
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning, switchboard_cluster: chat, switchboard_cluster_id: a}
            exp_annotations:
              summary: Several servers of chat have crashed.
              runbook: docs/operate/runbook.md#switchboardserverscrashing

  - name: Streams stay at a drained gateway until the undrain
    interval: 1m
    input_series:
      - series: 'switchboard_gateway_draining{job="sb", instance="g1"}'
        values: 0x4 1x9 0x20
      - series: 'switchboard_session_streams{job="sb", instance="g1"}'
        values: 4x40
    alert_rule_test:
      - {alertname: SwitchboardStreamsStranded, eval_time: 7m, exp_alerts: []}
      - alertname: SwitchboardStreamsStranded
        eval_time: 8m
        exp_alerts:
          - exp_labels: {severity: critical, job: sb, instance: g1}
            exp_annotations:
              summary: g1 is drained, but servers find no other carrier.
              runbook: docs/operate/runbook.md#switchboardstreamsstranded
      - {alertname: SwitchboardStreamsStranded, eval_time: 15m, exp_alerts: []}

  - name: Servers know only a gateway that has restarted with its drain
    interval: 1m
    input_series:
      - series: 'switchboard_process_info{job="sb", instance="g1", role="gateway", switchboard_cluster="chat", switchboard_cluster_id="a"}'
        values: 1x40
      - series: 'switchboard_gateway_draining{job="sb", instance="g1"}'
        values: 1x40
      - series: 'switchboard_session_streams{job="sb", instance="g1"}'
        values: 0x40
      - series: 'switchboard_session_stream_refusals_total{job="sb", instance="g1", cause="draining"}'
        values: 0+30x40
    alert_rule_test:
      - alertname: SwitchboardStreamsStranded
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: critical, job: sb, instance: g1}
            exp_annotations:
              summary: g1 is drained, but servers find no other carrier.
              runbook: docs/operate/runbook.md#switchboardstreamsstranded
      - {alertname: SwitchboardStreamsRefused, eval_time: 10m, exp_alerts: []}

  - name: The third crash fires, although each leader has counted fewer
    interval: 1m
    input_series:
      - series: 'switchboard_process_info{job="sb", instance="n1", role="directory", switchboard_cluster="chat", switchboard_cluster_id="a"}'
        values: 1x40
      - series: 'switchboard_process_info{job="sb", instance="n2", role="directory", switchboard_cluster="chat", switchboard_cluster_id="a"}'
        values: 1x40
      - series: 'switchboard_server_ends_total{job="sb", instance="n1", cause="crashed"}'
        values: 0x4 1x4 2x30
      - series: 'switchboard_server_ends_total{job="sb", instance="n2", cause="crashed"}'
        values: 0x14 1x25
    alert_rule_test:
      - {alertname: SwitchboardServersCrashing, eval_time: 14m, exp_alerts: []}
      - alertname: SwitchboardServersCrashing
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, switchboard_cluster: chat, switchboard_cluster_id: a}
            exp_annotations:
              summary: Several servers of chat have crashed.
              runbook: docs/operate/runbook.md#switchboardserverscrashing
      - {alertname: SwitchboardServersCutOff, eval_time: 15m, exp_alerts: []}
      - {alertname: SwitchboardServersCrashing, eval_time: 21m, exp_alerts: []}

  - name: 300 crashes are one alert, and the restart of the node is no further crash
    interval: 1m
    input_series:
      - series: 'switchboard_process_info{job="sb", instance="n1", role="directory", switchboard_cluster="chat", switchboard_cluster_id="a"}'
        values: 1x40
      - series: 'switchboard_server_ends_total{job="sb", instance="n1", cause="crashed"}'
        values: 0 150 300x20 0x17
    alert_rule_test:
      - alertname: SwitchboardServersCrashing
        eval_time: 2m
        exp_alerts:
          - exp_labels: {severity: warning, switchboard_cluster: chat, switchboard_cluster_id: a}
            exp_annotations:
              summary: Several servers of chat have crashed.
              runbook: docs/operate/runbook.md#switchboardserverscrashing
      - {alertname: SwitchboardServersCrashing, eval_time: 25m, exp_alerts: []}

  - name: A server loses its lease
    interval: 1m
    input_series:
      - series: 'switchboard_process_info{job="sb", instance="n1", role="directory", switchboard_cluster="chat", switchboard_cluster_id="a"}'
        values: 1x40
      - series: 'switchboard_server_ends_total{job="sb", instance="n1", cause="cut_off"}'
        values: 0x4 1x35
    alert_rule_test:
      - {alertname: SwitchboardServersCutOff, eval_time: 4m, exp_alerts: []}
      - alertname: SwitchboardServersCutOff
        eval_time: 5m
        exp_alerts:
          - exp_labels: {severity: warning, switchboard_cluster: chat, switchboard_cluster_id: a}
            exp_annotations:
              summary: Servers of chat have lost their leases.
              runbook: docs/operate/runbook.md#switchboardserverscutoff
      - {alertname: SwitchboardServersCrashing, eval_time: 5m, exp_alerts: []}
      - {alertname: SwitchboardServersCutOff, eval_time: 16m, exp_alerts: []}

  - name: One stall raises nothing, and one in every third scrape does
    interval: 15s
    input_series:
      - series: 'switchboard_process_info{job="sb", instance="g1", role="gateway", switchboard_cluster="chat", switchboard_cluster_id="a"}'
        values: 1x100
      - series: 'switchboard_session_streams_stalled{job="sb", instance="g1"}'
        values: 0x8 3 0x29 1 0 0 1 0 0 1 0 0 1 0 0 1 0 0 1 0 0 1 0 0 1 0 0 1 0 0 1 0 0 0x30
    alert_rule_test:
      - {alertname: SwitchboardServersStalled, eval_time: 5m, exp_alerts: []}
      - alertname: SwitchboardServersStalled
        eval_time: 17m
        exp_alerts:
          - exp_labels: {severity: warning, switchboard_cluster: chat, switchboard_cluster_id: a}
            exp_annotations:
              summary: Servers of chat often do not read their pushes.
              runbook: docs/operate/runbook.md#switchboardserversstalled
      - {alertname: SwitchboardServersStalled, eval_time: 23m, exp_alerts: []}

  - name: Servers do not count as gateways that Prometheus does not scrape
    interval: 1m
    input_series:
      - series: 'switchboard_process_info{job="sb", instance="n1", role="directory", switchboard_cluster="chat", switchboard_cluster_id="a"}'
        values: 1x40
      - series: 'switchboard_raft_has_quorum{job="sb", instance="n1"}'
        values: 1x40
      - series: 'switchboard_sessions_undrained{job="sb", instance="n1"}'
        values: 6x4 4x9 5x20
      - series: 'switchboard_gateways_undrained{job="sb", instance="n1"}'
        values: 2x4 0x9 1x20
      - series: 'switchboard_carriers_undrained{job="sb", instance="n1"}'
        values: 2x4 0x9 1x20
      - series: 'switchboard_servers{job="sb", instance="n1"}'
        values: 4x40
    alert_rule_test:
      - {alertname: SwitchboardNoGateway, eval_time: 4m, exp_alerts: []}
      - alertname: SwitchboardNoGateway
        eval_time: 7m
        exp_alerts:
          - exp_labels: {severity: critical, switchboard_cluster: chat, switchboard_cluster_id: a}
            exp_annotations:
              summary: No gateway of chat takes clients.
              runbook: docs/operate/runbook.md#switchboardnogateway
      - {alertname: SwitchboardNoGateway, eval_time: 15m, exp_alerts: []}

  - name: A custom gateway carries no servers, also after they have lost their sessions
    interval: 1m
    input_series:
      - series: 'switchboard_process_info{job="sb", instance="n1", role="directory", switchboard_cluster="chat", switchboard_cluster_id="a"}'
        values: 1x40
      - series: 'switchboard_raft_has_quorum{job="sb", instance="n1"}'
        values: 1x40
      - series: 'switchboard_sessions_undrained{job="sb", instance="n1"}'
        values: 7x4 1x35
      - series: 'switchboard_gateways_undrained{job="sb", instance="n1"}'
        values: 3x4 1x35
      - series: 'switchboard_carriers_undrained{job="sb", instance="n1"}'
        values: 2x4 0x35
      - series: 'switchboard_servers{job="sb", instance="n1"}'
        values: 4x4 0x35
    alert_rule_test:
      - alertname: SwitchboardNoGateway
        eval_time: 30m
        exp_alerts:
          - exp_labels: {severity: critical, switchboard_cluster: chat, switchboard_cluster_id: a}
            exp_annotations:
              summary: No gateway of chat takes clients.
              runbook: docs/operate/runbook.md#switchboardnogateway

  - name: Custom gateways without servers need no carrier
    interval: 1m
    input_series:
      - series: 'switchboard_process_info{job="sb", instance="n1", role="directory", switchboard_cluster="chat", switchboard_cluster_id="a"}'
        values: 1x40
      - series: 'switchboard_raft_has_quorum{job="sb", instance="n1"}'
        values: 1x40
      - series: 'switchboard_sessions_undrained{job="sb", instance="n1"}'
        values: 1x40
      - series: 'switchboard_gateways_undrained{job="sb", instance="n1"}'
        values: 1x40
      - series: 'switchboard_carriers_undrained{job="sb", instance="n1"}'
        values: 0x40
      - series: 'switchboard_servers{job="sb", instance="n1"}'
        values: 0x40
    promql_expr_test:
      - expr: max_over_time(ALERTS{alertstate="firing"}[20m])
        eval_time: 20m
        exp_samples: []

  - name: A long deploy or rotation raises nothing, also beside a drained gateway and with a node in `apis`
    interval: 1m
    input_series:
      - series: 'switchboard_process_info{job="sb", instance="n1", role="directory", switchboard_cluster="chat", switchboard_cluster_id="a"}'
        values: 1x40
      - series: 'switchboard_raft_has_quorum{job="sb", instance="n1"}'
        values: 1x40
      - series: 'switchboard_process_info{job="sb", instance="g1", role="gateway", switchboard_cluster="chat", switchboard_cluster_id="a"}'
        values: 1x40
      - series: 'switchboard_process_info{job="sb", instance="g2", role="gateway", switchboard_cluster="chat", switchboard_cluster_id="a"}'
        values: 1x40
      - series: 'switchboard_ready{job="sb", instance="g2"}'
        values: 1x40
      - series: 'switchboard_gateway_draining{job="sb", instance="g1"}'
        values: 1x40
      - series: 'switchboard_session_streams{job="sb", instance="g1"}'
        values: 0x40
      - series: 'switchboard_server_ends_total{job="sb", instance="n1", cause="closed"}'
        values: 0+100x10 1000x29
      - series: 'switchboard_session_stream_refusals_total{job="sb", instance="g1", cause="draining"}'
        values: 0+50x10 500x29
      - series: 'switchboard_session_stream_refusals_total{job="sb", instance="n1", cause="not_a_gateway"}'
        values: 0+30x10 300x29
    promql_expr_test:
      - expr: max_over_time(ALERTS{alertstate="firing"}[20m])
        eval_time: 20m
        exp_samples: []

  - name: A restart of both carriers raises nothing, and neither does a stray request with a wrong key
    interval: 1m
    input_series:
      - series: 'switchboard_process_info{job="sb", instance="n1", role="directory", switchboard_cluster="chat", switchboard_cluster_id="a"}'
        values: 1x40
      - series: 'switchboard_raft_has_quorum{job="sb", instance="n1"}'
        values: 1x40
      - series: 'switchboard_process_info{job="sb", instance="g1", role="gateway", switchboard_cluster="chat", switchboard_cluster_id="a"}'
        values: 1x40
      - series: 'switchboard_process_info{job="sb", instance="g2", role="gateway", switchboard_cluster="chat", switchboard_cluster_id="a"}'
        values: 1x40
      - series: 'switchboard_ready{job="sb", instance="g1"}'
        values: 1 0x5 1x33
      - series: 'switchboard_gateway_draining{job="sb", instance="g1"}'
        values: 0 1x5 0x33
      - series: 'switchboard_session_streams{job="sb", instance="g1"}'
        values: 500 200 0x5 1000x32
      - series: 'switchboard_session_stream_refusals_total{job="sb", instance="g1", cause="draining"}'
        values: 0 80x5 0x33
      - series: 'switchboard_ready{job="sb", instance="g2"}'
        values: 1x7 0x5 1x26
      - series: 'switchboard_gateway_draining{job="sb", instance="g2"}'
        values: 0x7 1x5 0x26
      - series: 'switchboard_session_streams{job="sb", instance="g2"}'
        values: 500 800 1000x5 0x32
      - series: 'switchboard_session_stream_refusals_total{job="sb", instance="g2", cause="key"}'
        values: 0+1x40
    promql_expr_test:
      - expr: max_over_time(ALERTS{alertstate="firing"}[20m])
        eval_time: 20m
        exp_samples: []
