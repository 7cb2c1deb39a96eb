# Tests of alerts.yaml for whole clusters: promtool test rules clusters.test.yaml
# Series have one sample a minute. All clusters have the same name.
rule_files: [alerts.yaml]
tests:
  - name: A dead `serve` without peers is critical beside a living one, and a restart is not
    interval: 1m
    input_series:
      - series: 'switchboard_process_info{job="sb", instance="s", process="directory/1", role="directory", switchboard_cluster="chat", switchboard_cluster_id="a"}'
        values: 1x4 stale
      - series: 'switchboard_raft_has_quorum{job="sb", instance="s", process="directory/1"}'
        values: 1x4 stale
      - series: 'switchboard_ready{job="sb", instance="s", process="directory/1"}'
        values: 1x4 stale
      - series: 'switchboard_process_info{job="sb", instance="s", process="gateway/s", role="gateway", switchboard_cluster="chat", switchboard_cluster_id="a"}'
        values: 1x4 stale
      - series: 'switchboard_ready{job="sb", instance="s", process="gateway/s"}'
        values: 1x4 stale
      - series: 'switchboard_build_info{job="sb", instance="s"}'
        values: 1x4 stale
      - series: 'up{job="sb", instance="s"}'
        values: 1x4 0x20
      - series: 'switchboard_process_info{job="sb", instance="other", process="directory/1", role="directory", switchboard_cluster="chat", switchboard_cluster_id="b"}'
        values: 1x4 stale 1x19
      - series: 'switchboard_raft_has_quorum{job="sb", instance="other", process="directory/1"}'
        values: 1x4 stale 1x19
      - series: 'switchboard_ready{job="sb", instance="other", process="directory/1"}'
        values: 1x4 stale 1x19
      - series: 'switchboard_process_info{job="sb", instance="other", process="gateway/s", role="gateway", switchboard_cluster="chat", switchboard_cluster_id="b"}'
        values: 1x4 stale 1x19
      - series: 'switchboard_ready{job="sb", instance="other", process="gateway/s"}'
        values: 1x4 stale 1x19
      - series: 'switchboard_build_info{job="sb", instance="other"}'
        values: 1x4 stale 1x19
      - series: 'up{job="sb", instance="other"}'
        values: 1x4 0 1x19
    alert_rule_test:
      - {alertname: SwitchboardNoQuorum, eval_time: 5m, exp_alerts: []}
      - alertname: SwitchboardNoQuorum
        eval_time: 6m
        exp_alerts:
          - exp_labels: {severity: critical, switchboard_cluster: chat, switchboard_cluster_id: a}
            exp_annotations:
              summary: No directory node of chat has a majority.
              runbook: docs/operate/runbook.md#switchboardnoquorum
      - alertname: SwitchboardNoQuorum
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: critical, switchboard_cluster: chat, switchboard_cluster_id: a}
            exp_annotations:
              summary: No directory node of chat has a majority.
              runbook: docs/operate/runbook.md#switchboardnoquorum
      - {alertname: SwitchboardNoGateway, eval_time: 7m, exp_alerts: []}

  - name: A cluster that is never founded is critical, and a bridge is no such cluster
    interval: 1m
    input_series:
      - series: 'switchboard_process_info{job="bridges", instance="b1", role="bridge"}'
        values: 1x9
      - series: 'switchboard_process_info{job="sb", instance="n1", role="directory", switchboard_cluster="chat", switchboard_cluster_id=""}'
        values: 1x9
      - series: 'switchboard_raft_has_quorum{job="sb", instance="n1"}'
        values: 0x9
    alert_rule_test:
      - alertname: SwitchboardNoQuorum
        eval_time: 3m
        exp_alerts:
          - exp_labels: {severity: critical, switchboard_cluster: chat}
            exp_annotations:
              summary: No directory node of chat has a majority.
              runbook: docs/operate/runbook.md#switchboardnoquorum

  - name: A restored cluster takes the place of the former one, also at other addresses and beside a node of the former one
    interval: 1m
    input_series:
      - series: 'switchboard_process_info{job="sb", instance="n1", role="directory", switchboard_cluster="chat", switchboard_cluster_id="a"}'
        values: 1x4 stale
      - series: 'switchboard_raft_has_quorum{job="sb", instance="n1"}'
        values: 1x4 stale _x4 1x20
      - series: 'up{job="sb", instance="n1"}'
        values: 1x4 0x4 1x20
      - series: 'switchboard_process_info{job="sb", instance="n1", role="directory", switchboard_cluster="chat", switchboard_cluster_id="b"}'
        values: _x10 1x20
      - series: 'switchboard_process_info{job="sb", instance="n2", role="directory", switchboard_cluster="chat", switchboard_cluster_id="a"}'
        values: 1x14 stale
      - series: 'switchboard_raft_has_quorum{job="sb", instance="n2"}'
        values: 1x4 0x9 stale
      - series: 'switchboard_process_info{namespace="k8s", job="sb", instance="10.0.0.1", role="directory", switchboard_cluster="chat", switchboard_cluster_id="c"}'
        values: 1x4 stale
      - series: 'switchboard_raft_has_quorum{namespace="k8s", job="sb", instance="10.0.0.1"}'
        values: 1x4 stale
      - series: 'switchboard_process_info{namespace="k8s", job="sb", instance="10.0.0.2", role="directory", switchboard_cluster="chat", switchboard_cluster_id="d"}'
        values: _x10 1x20
      - series: 'switchboard_raft_has_quorum{namespace="k8s", job="sb", instance="10.0.0.2"}'
        values: _x10 1x20
    alert_rule_test:
      - alertname: SwitchboardNoQuorum
        eval_time: 9m
        exp_alerts:
          - exp_labels: {severity: critical, switchboard_cluster: chat, switchboard_cluster_id: a}
            exp_annotations:
              summary: No directory node of chat has a majority.
              runbook: docs/operate/runbook.md#switchboardnoquorum
          - exp_labels: {severity: critical, namespace: k8s, switchboard_cluster: chat, switchboard_cluster_id: c}
            exp_annotations:
              summary: No directory node of chat has a majority.
              runbook: docs/operate/runbook.md#switchboardnoquorum
      - {alertname: SwitchboardNoQuorum, eval_time: 17m, exp_alerts: []}
      - {alertname: SwitchboardNoQuorum, eval_time: 29m, exp_alerts: []}

  - name: A new cluster hides neither one whose target is down nor one that has vanished later
    interval: 1m
    input_series:
      - series: 'switchboard_process_info{job="sb", instance="n1", role="directory", switchboard_cluster="chat", switchboard_cluster_id="a"}'
        values: 1x4 stale
      - series: 'switchboard_raft_has_quorum{job="sb", instance="n1"}'
        values: 1x4 stale
      - series: 'up{job="sb", instance="n1"}'
        values: 1x4 0x25
      - series: 'switchboard_process_info{job="sb", instance="n2", role="directory", switchboard_cluster="chat", switchboard_cluster_id="b"}'
        values: 1x14 stale
      - series: 'switchboard_raft_has_quorum{job="sb", instance="n2"}'
        values: 1x14 stale
      - series: 'switchboard_process_info{job="sb", instance="m1", role="directory", switchboard_cluster="chat", switchboard_cluster_id="c"}'
        values: _x10 1x20
      - series: 'switchboard_raft_has_quorum{job="sb", instance="m1"}'
        values: _x10 1x20
    alert_rule_test:
      - alertname: SwitchboardNoQuorum
        eval_time: 25m
        exp_alerts:
          - exp_labels: {severity: critical, switchboard_cluster: chat, switchboard_cluster_id: a}
            exp_annotations:
              summary: No directory node of chat has a majority.
              runbook: docs/operate/runbook.md#switchboardnoquorum
          - exp_labels: {severity: critical, switchboard_cluster: chat, switchboard_cluster_id: b}
            exp_annotations:
              summary: No directory node of chat has a majority.
              runbook: docs/operate/runbook.md#switchboardnoquorum

  - name: A retired cluster raises nothing
    interval: 1m
    input_series:
      - series: 'switchboard_process_info{job="sb", instance="n1", role="directory", switchboard_cluster="chat", switchboard_cluster_id="a"}'
        values: 1x4 stale
      - series: 'switchboard_raft_has_quorum{job="sb", instance="n1"}'
        values: 1x4 stale
      - series: 'switchboard_process_info{job="sb", instance="m1", role="directory", switchboard_cluster="chat", switchboard_cluster_id="b"}'
        values: 1x4 stale
      - series: 'switchboard_raft_has_quorum{job="sb", instance="m1"}'
        values: 1x4 stale
      - series: 'switchboard:cluster:retired{switchboard_cluster_id="a"}'
        values: _x10 1x20
    alert_rule_test:
      - alertname: SwitchboardNoQuorum
        eval_time: 9m
        exp_alerts:
          - exp_labels: {severity: critical, switchboard_cluster: chat, switchboard_cluster_id: a}
            exp_annotations:
              summary: No directory node of chat has a majority.
              runbook: docs/operate/runbook.md#switchboardnoquorum
          - exp_labels: {severity: critical, switchboard_cluster: chat, switchboard_cluster_id: b}
            exp_annotations:
              summary: No directory node of chat has a majority.
              runbook: docs/operate/runbook.md#switchboardnoquorum
      - alertname: SwitchboardNoQuorum
        eval_time: 11m
        exp_alerts:
          - exp_labels: {severity: critical, switchboard_cluster: chat, switchboard_cluster_id: b}
            exp_annotations:
              summary: No directory node of chat has a majority.
              runbook: docs/operate/runbook.md#switchboardnoquorum

  - name: SwitchboardNoGateway fires if each gateway is dead, drained, unready or full, and not while one takes clients
    interval: 1m
    input_series:
      - series: 'switchboard_process_info{job="sb", instance="n1", role="directory", switchboard_cluster="chat", switchboard_cluster_id="a"}'
        values: 1x20
      - series: 'switchboard_raft_has_quorum{job="sb", instance="n1"}'
        values: 1x20
      - series: 'switchboard_ready{job="sb", instance="n1"}'
        values: 1x20
      - series: 'switchboard_gateways_undrained{job="sb", instance="n1"}'
        values: 3x20
      - series: 'switchboard_process_info{job="sb", instance="g1", role="gateway", switchboard_cluster="chat", switchboard_cluster_id="a"}'
        values: 1x2 stale
      - series: 'switchboard_ready{job="sb", instance="g1"}'
        values: 1x2 stale
      - series: 'up{job="sb", instance="g1"}'
        values: 1x2 0x17
      - series: 'switchboard_process_info{job="sb", instance="g2", role="gateway", switchboard_cluster="chat", switchboard_cluster_id="a"}'
        values: 1x20
      - series: 'switchboard_ready{job="sb", instance="g2"}'
        values: 1x2 0x17
      - series: 'switchboard_process_info{job="sb", instance="g3", role="gateway", switchboard_cluster="chat", switchboard_cluster_id="a"}'
        values: 1x20
      - series: 'switchboard_ready{job="sb", instance="g3"}'
        values: 1x20
      - series: 'switchboard_gateway_connections{job="sb", instance="g3"}'
        values: 1000x20
      - series: 'switchboard_gateway_connections_max{job="sb", instance="g3"}'
        values: 1000x20
      - series: 'switchboard_process_info{job="sb", instance="g4", role="gateway", switchboard_cluster="chat", switchboard_cluster_id="a"}'
        values: 1x20
      - series: 'switchboard_ready{job="sb", instance="g4"}'
        values: 1x20
      - series: 'switchboard_gateway_connections{job="sb", instance="g4"}'
        values: 999x20
      - series: 'switchboard_gateway_connections_max{job="sb", instance="g4"}'
        values: 1000x20
      - series: 'switchboard_gateway_connects_total{job="sb", instance="g4", result="gateway_full"}'
        values: 0x9 9+9x10
      - series: 'switchboard_process_info{job="sb", instance="m1", role="directory", switchboard_cluster="chat", switchboard_cluster_id="b"}'
        values: 1x20
      - series: 'switchboard_raft_has_quorum{job="sb", instance="m1"}'
        values: 1x20
      - series: 'switchboard_process_info{job="sb", instance="h1", role="gateway", switchboard_cluster="chat", switchboard_cluster_id="b"}'
        values: 1x20
      - series: 'switchboard_ready{job="sb", instance="h1"}'
        values: 1x9 0 0 1x8
    alert_rule_test:
      - {alertname: SwitchboardNoGateway, eval_time: 11m, exp_alerts: []}
      - alertname: SwitchboardNoGateway
        eval_time: 12m
        exp_alerts:
          - exp_labels: {severity: critical, switchboard_cluster: chat, switchboard_cluster_id: a}
            exp_annotations:
              summary: No gateway of chat takes clients.
              runbook: docs/operate/runbook.md#switchboardnogateway

  - name: SwitchboardNoGateway fires for a drained `serve` without peers, although its node is ready
    interval: 1m
    input_series:
      - series: 'switchboard_process_info{job="sb", instance="s", process="directory/1", role="directory", switchboard_cluster="chat", switchboard_cluster_id="a"}'
        values: 1x9
      - series: 'switchboard_raft_has_quorum{job="sb", instance="s", process="directory/1"}'
        values: 1x9
      - series: 'switchboard_ready{job="sb", instance="s", process="directory/1"}'
        values: 1x9
      - series: 'switchboard_process_info{job="sb", instance="s", process="gateway/s", role="gateway", switchboard_cluster="chat", switchboard_cluster_id="a"}'
        values: 1x9
      - series: 'switchboard_ready{job="sb", instance="s", process="gateway/s"}'
        values: 1x2 0x6
      - series: 'switchboard_build_info{job="sb", instance="s"}'
        values: 1x9
    alert_rule_test:
      - alertname: SwitchboardNoGateway
        eval_time: 6m
        exp_alerts:
          - exp_labels: {severity: critical, switchboard_cluster: chat, switchboard_cluster_id: a}
            exp_annotations:
              summary: No gateway of chat takes clients.
              runbook: docs/operate/runbook.md#switchboardnogateway

  - name: SwitchboardNoGateway follows the sessions of a cluster without scraped gateways
    interval: 1m
    input_series:
      - series: 'switchboard_process_info{job="sb", instance="n1", role="directory", switchboard_cluster="chat", switchboard_cluster_id="a"}'
        values: 1x20
      - series: 'switchboard_raft_has_quorum{job="sb", instance="n1"}'
        values: 1x20
      - series: 'switchboard_sessions{job="sb", instance="n1"}'
        values: 2x20
      - series: 'switchboard_gateways_undrained{job="sb", instance="n1"}'
        values: 2x9 0x10
    alert_rule_test:
      - {alertname: SwitchboardNoGateway, eval_time: 9m, exp_alerts: []}
      - alertname: SwitchboardNoGateway
        eval_time: 13m
        exp_alerts:
          - exp_labels: {severity: critical, switchboard_cluster: chat, switchboard_cluster_id: a}
            exp_annotations:
              summary: No gateway of chat takes clients.
              runbook: docs/operate/runbook.md#switchboardnogateway

  - name: A healthy cluster hides no outage of one with the same job and instances in another namespace
    interval: 1m
    input_series:
      - series: 'switchboard_process_info{namespace="prod", job="sb", instance="n1", role="directory", switchboard_cluster="chat", switchboard_cluster_id="a"}'
        values: 1x20
      - series: 'switchboard_raft_has_quorum{namespace="prod", job="sb", instance="n1"}'
        values: 0x20
      - series: 'switchboard_process_info{namespace="staging", job="sb", instance="n1", role="directory", switchboard_cluster="chat", switchboard_cluster_id="b"}'
        values: 1x20
      - series: 'switchboard_raft_has_quorum{namespace="staging", job="sb", instance="n1"}'
        values: 1x20
      - series: 'switchboard_process_info{namespace="staging", job="sb", instance="g1", role="gateway", switchboard_cluster="chat", switchboard_cluster_id="b"}'
        values: 1x20
      - series: 'switchboard_ready{namespace="staging", job="sb", instance="g1"}'
        values: 1x20
      - series: 'switchboard_process_info{namespace="test", job="sb", instance="n1", role="directory", switchboard_cluster="chat", switchboard_cluster_id="c"}'
        values: 1x20
      - series: 'switchboard_raft_has_quorum{namespace="test", job="sb", instance="n1"}'
        values: 1x20
      - series: 'switchboard_process_info{namespace="test", job="sb", instance="g1", role="gateway", switchboard_cluster="chat", switchboard_cluster_id="c"}'
        values: 1x20
      - series: 'switchboard_ready{namespace="test", job="sb", instance="g1"}'
        values: 0x20
      - series: 'switchboard_store_state{namespace="test", job="sb", instance="g1", state="unavailable"}'
        values: 1x20
      - series: 'up{namespace="prod", job="sb", instance="n2"}'
        values: 0x20
      - series: 'switchboard_build_info{namespace="staging", job="sb", instance="n2"}'
        values: 1x20
    alert_rule_test:
      - alertname: SwitchboardNoQuorum
        eval_time: 5m
        exp_alerts:
          - exp_labels: {severity: critical, namespace: prod, switchboard_cluster: chat, switchboard_cluster_id: a}
            exp_annotations:
              summary: No directory node of chat has a majority.
              runbook: docs/operate/runbook.md#switchboardnoquorum
      - alertname: SwitchboardNoGateway
        eval_time: 5m
        exp_alerts:
          - exp_labels: {severity: critical, namespace: test, switchboard_cluster: chat, switchboard_cluster_id: c}
            exp_annotations:
              summary: No gateway of chat takes clients.
              runbook: docs/operate/runbook.md#switchboardnogateway
      - alertname: SwitchboardStoreUnavailable
        eval_time: 5m
        exp_alerts:
          - exp_labels: {severity: critical, namespace: test, switchboard_cluster: chat, switchboard_cluster_id: c}
            exp_annotations:
              summary: Processes of chat can't use the message store.
              runbook: docs/operate/runbook.md#switchboardstoreunavailable
      - {alertname: SwitchboardProcessDown, eval_time: 5m, exp_alerts: []}

  - name: Every join works with equal jobs and instances in two namespaces, and with two series of one process
    interval: 1m
    input_series:
      - series: 'switchboard_process_info{namespace="prod", job="sb", instance="n1", role="directory", switchboard_cluster="chat", switchboard_cluster_id="a"}'
        values: 1x30
      - series: 'switchboard_process_info{namespace="prod", job="sb", instance="n1", pod="former", role="directory", switchboard_cluster="chat", switchboard_cluster_id="a"}'
        values: 1x30
      - series: 'switchboard_process_info{namespace="prod", job="sb", instance="n2", role="directory", switchboard_cluster="chat", switchboard_cluster_id="a"}'
        values: 1x30
      - series: 'switchboard_process_info{namespace="staging", job="sb", instance="n1", role="directory", switchboard_cluster="chat", switchboard_cluster_id="b"}'
        values: 1x30
      - series: 'switchboard_raft_member_answering{namespace="prod", job="sb", instance="n1", member="2", address="n2:7200", role="voter"}'
        values: 0x30
      - series: 'switchboard_raft_member_answering{namespace="staging", job="sb", instance="n1", member="2", address="n2:7200", role="voter"}'
        values: 1x30
      - series: 'switchboard_raft_failures_tolerated{namespace="prod", job="sb", instance="n1"}'
        values: 0x30
      - series: 'switchboard_raft_failures_tolerated{namespace="staging", job="sb", instance="n1"}'
        values: 1x30
      - series: 'switchboard_raft_voters{namespace="prod", job="sb", instance="n1"}'
        values: 3x30
      - series: 'switchboard_raft_voters{namespace="staging", job="sb", instance="n1"}'
        values: 3x30
      - series: 'switchboard_raft_leader_changes_total{namespace="prod", job="sb", instance="n1"}'
        values: 0+2x30
      - series: 'switchboard_raft_leader_changes_total{namespace="staging", job="sb", instance="n1"}'
        values: 0x30
      - series: 'switchboard_state_hash{namespace="prod", job="sb", instance="n1"}'
        values: 1x30
      - series: 'switchboard_state_hash{namespace="staging", job="sb", instance="n1"}'
        values: 3x30
      - series: 'switchboard_state_hash_revision{namespace="prod", job="sb", instance="n1"}'
        values: 524288x30
      - series: 'switchboard_state_hash_revision{namespace="staging", job="sb", instance="n1"}'
        values: 1048576x30
      - series: 'switchboard_state_hash{namespace="prod", job="sb", instance="n2"}'
        values: 2x30
      - series: 'switchboard_state_hash_revision{namespace="prod", job="sb", instance="n2"}'
        values: 524288x30
      - series: 'switchboard_webhooks_failing{namespace="prod", job="sb", instance="n1"}'
        values: 1x30
      - series: 'switchboard_webhooks_failing{namespace="staging", job="sb", instance="n1"}'
        values: 0x30
      - series: 'switchboard_key_expiry_timestamp_seconds{namespace="prod", job="sb", instance="n1", key="shop"}'
        values: 518400x30
      - series: 'switchboard_key_expiry_timestamp_seconds{namespace="staging", job="sb", instance="n1", key="shop"}'
        values: 7776000x30
      - series: 'switchboard_key_lifetime_seconds{namespace="prod", job="sb", instance="n1", key="shop"}'
        values: 7776000x30
      - series: 'switchboard_key_lifetime_seconds{namespace="staging", job="sb", instance="n1", key="shop"}'
        values: 7776000x30
      - series: 'switchboard_cluster_secrets_checksum{namespace="prod", job="sb", instance="n1"}'
        values: 1x30
      - series: 'switchboard_cluster_secrets_checksum{namespace="staging", job="sb", instance="n1"}'
        values: 9x30
      - series: 'switchboard_cluster_secrets_checksum{namespace="prod", job="sb", instance="n2"}'
        values: 9x30
      - series: 'switchboard_app_secrets_unreadable{namespace="prod", job="sb", instance="n1"}'
        values: 1x30
      - series: 'switchboard_app_secrets_unreadable{namespace="staging", job="sb", instance="n1"}'
        values: 0x30
    alert_rule_test:
      - alertname: SwitchboardMemberSilent
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: warning, namespace: prod, switchboard_cluster: chat, switchboard_cluster_id: a, member: "2", address: "n2:7200", role: voter}
            exp_annotations:
              summary: The voter 2 at n2:7200 does not answer the leader of chat.
              runbook: docs/operate/runbook.md#switchboardmembersilent
      - alertname: SwitchboardNoFailureTolerated
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: critical, namespace: prod, switchboard_cluster: chat, switchboard_cluster_id: a}
            exp_annotations:
              summary: chat loses its majority if one more voter fails.
              runbook: docs/operate/runbook.md#switchboardnofailuretolerated
      - alertname: SwitchboardLeaderChanges
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: warning, namespace: prod, switchboard_cluster: chat, switchboard_cluster_id: a}
            exp_annotations:
              summary: The leader of chat keeps changing.
              runbook: docs/operate/runbook.md#switchboardleaderchanges
      - alertname: SwitchboardStatesDiffer
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: critical, namespace: prod, switchboard_cluster: chat, switchboard_cluster_id: a}
            exp_annotations:
              summary: Directory nodes of chat have different states at one revision.
              runbook: docs/operate/runbook.md#switchboardstatesdiffer
      - alertname: SwitchboardWebhookFailing
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: warning, namespace: prod, switchboard_cluster: chat, switchboard_cluster_id: a}
            exp_annotations:
              summary: Webhooks of chat refuse their events.
              runbook: docs/operate/runbook.md#switchboardwebhookfailing
      - alertname: SwitchboardKeyEnds
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: warning, namespace: prod, switchboard_cluster: chat, switchboard_cluster_id: a, key: shop}
            exp_annotations:
              summary: The key shop of chat ends within 7 days, or has ended.
              runbook: docs/operate/runbook.md#switchboardkeyends
      - alertname: SwitchboardSecretsDiffer
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: warning, namespace: prod, switchboard_cluster: chat, switchboard_cluster_id: a}
            exp_annotations:
              summary: Processes of chat have different cluster secrets.
              runbook: docs/operate/runbook.md#switchboardsecretsdiffer
      - alertname: SwitchboardAppSecretUnreadable
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: critical, namespace: prod, switchboard_cluster: chat, switchboard_cluster_id: a}
            exp_annotations:
              summary: Directory nodes of chat can't decrypt the secret of an app.
              runbook: docs/operate/runbook.md#switchboardappsecretunreadable
