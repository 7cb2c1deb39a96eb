# Tests of alerts.yaml: promtool test rules alerts.test.yaml
# Series have one sample a minute. `1x4` stands for five samples, `0+2x3` for 0 2 4 6.
rule_files: [alerts.yaml]
tests:
  - name: SwitchboardProcessDown fires for a target of Switchboard that stops, and no other target
    interval: 1m
    input_series:
      - series: 'up{job="sb", instance="n1"}'
        values: 1x4 0x20
      - series: 'switchboard_build_info{job="sb", instance="n1"}'
        values: 1x4 stale
      - series: 'up{job="sb", instance="n2"}'
        values: 1x25
      - series: 'switchboard_build_info{job="sb", instance="n2"}'
        values: 1x25
      - series: 'up{job="sb", instance="other"}'
        values: 0x25
    alert_rule_test:
      - {alertname: SwitchboardProcessDown, eval_time: 6m, exp_alerts: []}
      - alertname: SwitchboardProcessDown
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: warning, job: sb, instance: n1}
            exp_annotations:
              summary: n1 does not answer Prometheus.
              runbook: docs/operate/runbook.md#switchboardprocessdown

  - name: SwitchboardNotReady fires for a process that stays unready, but no draining gateway
    interval: 1m
    input_series:
      - series: 'switchboard_ready{job="sb", instance="n1"}'
        values: 0x20
      - series: 'switchboard_ready{job="sb", instance="n2"}'
        values: 1x20
      - series: 'switchboard_ready{job="sb", instance="g1"}'
        values: 0x20
      - series: 'switchboard_gateway_draining{job="sb", instance="g1"}'
        values: 1x20
    alert_rule_test:
      - {alertname: SwitchboardNotReady, eval_time: 4m, exp_alerts: []}
      - alertname: SwitchboardNotReady
        eval_time: 6m
        exp_alerts:
          - exp_labels: {severity: warning, job: sb, instance: n1}
            exp_annotations:
              summary: n1 runs, but is not ready.
              runbook: docs/operate/runbook.md#switchboardnotready

  - name: SwitchboardNotReady fires for a load that keeps beginning again, but no long one
    interval: 1m
    input_series:
      - series: 'switchboard_ready{job="sb", instance="n1"}'
        values: 0x45
      - series: 'switchboard_raft_loading{job="sb", instance="n1"}'
        values: 1x45
      - series: 'switchboard_process_start_time_seconds{job="sb", instance="n1"}'
        values: 1x10 2x10 3x10 4x12
    alert_rule_test:
      - {alertname: SwitchboardNotReady, eval_time: 30m, exp_alerts: []}
      - alertname: SwitchboardNotReady
        eval_time: 40m
        exp_alerts:
          - exp_labels: {severity: warning, job: sb, instance: n1}
            exp_annotations:
              summary: n1 runs, but is not ready.
              runbook: docs/operate/runbook.md#switchboardnotready

  - name: SwitchboardLoadStalled fires when neither the snapshot nor the log advances
    interval: 1m
    input_series:
      - series: 'switchboard_raft_loading{job="sb", instance="n1"}'
        values: 1x30
      - series: 'switchboard_raft_load_read_bytes{job="sb", instance="n1"}'
        values: 0+10x10 100x19
      - series: 'switchboard_raft_load_applied_entries{job="sb", instance="n1"}'
        values: 0x10 1+1x9 10x9
      - series: 'switchboard_raft_loading{job="sb", instance="n2"}'
        values: 0x30
    alert_rule_test:
      - {alertname: SwitchboardLoadStalled, eval_time: 9m, exp_alerts: []}
      - {alertname: SwitchboardLoadStalled, eval_time: 19m, exp_alerts: []}
      - alertname: SwitchboardLoadStalled
        eval_time: 27m
        exp_alerts:
          - exp_labels: {severity: warning, job: sb, instance: n1}
            exp_annotations:
              summary: n1 loads its state, and makes no progress.
              runbook: docs/operate/runbook.md#switchboardloadstalled

  - name: SwitchboardNoSuccessor fires while both followers load, but not one
    interval: 1m
    input_series:
      - series: 'switchboard_process_info{job="sb", instance="n1", role="directory", switchboard_cluster="prod", switchboard_cluster_id="a"}'
        values: 1x20
      - series: 'switchboard_raft_member_answering{job="sb", instance="n1", member="1", role="voter"}'
        values: 1x20
      - series: 'switchboard_raft_member_loading{job="sb", instance="n1", member="1", role="voter"}'
        values: 0x20
      - series: 'switchboard_raft_member_answering{job="sb", instance="n1", member="2", role="voter"}'
        values: 1x20
      - series: 'switchboard_raft_member_loading{job="sb", instance="n1", member="2", role="voter"}'
        values: 1x20
      - series: 'switchboard_raft_member_answering{job="sb", instance="n1", member="3", role="voter"}'
        values: 1x20
      - series: 'switchboard_raft_member_loading{job="sb", instance="n1", member="3", role="voter"}'
        values: 0x10 1x9
    alert_rule_test:
      - {alertname: SwitchboardNoSuccessor, eval_time: 10m, exp_alerts: []}
      - alertname: SwitchboardNoSuccessor
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: critical, switchboard_cluster: prod, switchboard_cluster_id: a}
            exp_annotations:
              summary: The leader of prod is its only voter that can lead.
              runbook: docs/operate/runbook.md#switchboardnosuccessor

  - name: SwitchboardRestarting fires for four restarts, but not one
    interval: 1m
    input_series:
      - series: 'switchboard_process_start_time_seconds{job="sb", instance="n1"}'
        values: 1 2 3 4 5x10
      - series: 'switchboard_process_start_time_seconds{job="sb", instance="n2"}'
        values: 1 2x13
    alert_rule_test:
      - {alertname: SwitchboardRestarting, eval_time: 3m, exp_alerts: []}
      - alertname: SwitchboardRestarting
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning, job: sb, instance: n1}
            exp_annotations:
              summary: n1 has restarted 4 times in 30 minutes.
              runbook: docs/operate/runbook.md#switchboardrestarting

  - name: SwitchboardPeersRefused fires for lasting refusals, but no single one
    interval: 1m
    input_series:
      - series: 'switchboard_peers_refused_total{job="sb", instance="n1", reason="denied"}'
        values: 0+9x30
      - series: 'switchboard_peers_refused_total{job="sb", instance="n2", reason="denied"}'
        values: 0 1x30
    alert_rule_test:
      - {alertname: SwitchboardPeersRefused, eval_time: 10m, exp_alerts: []}
      - alertname: SwitchboardPeersRefused
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: warning, job: sb, instance: n1}
            exp_annotations:
              summary: n1 keeps refusing callers at its peer listener.
              runbook: docs/operate/runbook.md#switchboardpeersrefused

  - name: SwitchboardUndecodableFrames fires for the first such frame
    interval: 1m
    input_series:
      - series: 'switchboard_undecodable_frames_total{job="sb", instance="g1", stream="watch"}'
        values: 0x4 1x30
    alert_rule_test:
      - {alertname: SwitchboardUndecodableFrames, eval_time: 4m, exp_alerts: []}
      - alertname: SwitchboardUndecodableFrames
        eval_time: 6m
        exp_alerts:
          - exp_labels: {severity: warning, job: sb, instance: g1, stream: watch}
            exp_annotations:
              summary: g1 can't decode frames of a watch stream.
              runbook: docs/operate/runbook.md#switchboardundecodableframes

  - name: SwitchboardAuditRecordsLost fires for the first lost record
    interval: 1m
    input_series:
      - series: 'switchboard_audit_lost_total{job="sb", instance="g1"}'
        values: 0x4 1x30
    alert_rule_test:
      - {alertname: SwitchboardAuditRecordsLost, eval_time: 4m, exp_alerts: []}
      - alertname: SwitchboardAuditRecordsLost
        eval_time: 6m
        exp_alerts:
          - exp_labels: {severity: warning, job: sb, instance: g1}
            exp_annotations:
              summary: The audit log lacks requests that g1 has served.
              runbook: docs/operate/runbook.md#switchboardauditrecordslost

  - name: SwitchboardLogLinesDropped fires for the first dropped line
    interval: 1m
    input_series:
      - series: 'switchboard_log_lines_dropped_total{job="sb", instance="g1"}'
        values: 0x4 1x30
    alert_rule_test:
      - {alertname: SwitchboardLogLinesDropped, eval_time: 4m, exp_alerts: []}
      - alertname: SwitchboardLogLinesDropped
        eval_time: 6m
        exp_alerts:
          - exp_labels: {severity: warning, job: sb, instance: g1}
            exp_annotations:
              summary: The log of g1 is read too slowly, and lines are dropped.
              runbook: docs/operate/runbook.md#switchboardloglinesdropped

  - name: SwitchboardNodeStalled fires by the report of a node or of its leader, but not for a moment
    interval: 1m
    input_series:
      - series: 'switchboard_raft_stalled{job="sb", instance="n1"}'
        values: 0 1 0x3 1x10
      - series: 'switchboard_raft_member_stalled{job="sb", instance="n2", address="n3:7200"}'
        values: 0x5 1x10
    alert_rule_test:
      - {alertname: SwitchboardNodeStalled, eval_time: 2m, exp_alerts: []}
      - alertname: SwitchboardNodeStalled
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: critical, job: sb, instance: n1}
            exp_annotations:
              summary: The directory node at n1 runs, but makes no progress.
              runbook: docs/operate/runbook.md#switchboardnodestalled
          - exp_labels: {severity: critical, job: sb, instance: n2, address: "n3:7200"}
            exp_annotations:
              summary: The directory node at n3:7200 runs, but makes no progress.
              runbook: docs/operate/runbook.md#switchboardnodestalled

  - name: SwitchboardNoQuorum fires for a cluster of which only a gateway is left, beside one of its name with one node cut off
    interval: 1m
    input_series:
      - series: 'switchboard_process_info{job="sb", instance="n1", role="directory", switchboard_cluster="chat", switchboard_cluster_id="a"}'
        values: 1x9 stale
      - series: 'switchboard_raft_has_quorum{job="sb", instance="n1"}'
        values: 1x4 0x4 stale
      - series: 'switchboard_process_info{job="sb", instance="g1", role="gateway", switchboard_cluster="chat", switchboard_cluster_id="a"}'
        values: 1x120
      - series: 'switchboard_process_info{job="sb", instance="m1", role="directory", switchboard_cluster="chat", switchboard_cluster_id="b"}'
        values: 1x120
      - series: 'switchboard_raft_has_quorum{job="sb", instance="m1"}'
        values: 0x30
      - series: 'switchboard_process_info{job="sb", instance="m2", role="directory", switchboard_cluster="chat", switchboard_cluster_id="b"}'
        values: 1x120
      - series: 'switchboard_raft_has_quorum{job="sb", instance="m2"}'
        values: 1x30
      - series: 'switchboard_process_info{job="sb", instance="joins", role="directory", switchboard_cluster="chat", switchboard_cluster_id=""}'
        values: 1x120
      - series: 'switchboard_raft_has_quorum{job="sb", instance="joins"}'
        values: 0x30
    alert_rule_test:
      - {alertname: SwitchboardNoQuorum, eval_time: 5m, exp_alerts: []}
      - alertname: SwitchboardNoQuorum
        eval_time: 7m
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

  - name: SwitchboardMemberSilent fires for a silent voter, across a change of leader
    interval: 1m
    input_series:
      - series: 'switchboard_process_info{job="sb", instance="n1", role="directory", switchboard_cluster="chat", switchboard_cluster_id="a"}'
        values: 1x120
      - series: 'switchboard_process_info{job="sb", instance="n2", role="directory", switchboard_cluster="chat", switchboard_cluster_id="a"}'
        values: 1x120
      - series: 'switchboard_raft_member_answering{job="sb", instance="n1", member="480112733", address="sb-2:7200", role="voter"}'
        values: 1 0 0 stale
      - series: 'switchboard_raft_member_answering{job="sb", instance="n2", member="480112733", address="sb-2:7200", role="voter"}'
        values: _ _ _ 0x9
      - series: 'switchboard_raft_member_answering{job="sb", instance="n2", member="7", address="sb-1:7200", role="voter"}'
        values: _ _ _ 1x9
    alert_rule_test:
      - {alertname: SwitchboardMemberSilent, eval_time: 2m, exp_alerts: []}
      - alertname: SwitchboardMemberSilent
        eval_time: 3m
        exp_alerts:
          - exp_labels: {severity: warning, switchboard_cluster: chat, switchboard_cluster_id: a, member: "480112733", address: "sb-2:7200", role: voter}
            exp_annotations:
              summary: The voter 480112733 at sb-2:7200 does not answer the leader of chat.
              runbook: docs/operate/runbook.md#switchboardmembersilent

  - name: SwitchboardNoFailureTolerated fires for three voters without a spare one, but no single node
    interval: 1m
    input_series:
      - series: 'switchboard_process_info{job="sb", instance="n1", role="directory", switchboard_cluster="chat", switchboard_cluster_id="a"}'
        values: 1x120
      - series: 'switchboard_raft_failures_tolerated{job="sb", instance="n1"}'
        values: 1x4 0x20
      - series: 'switchboard_raft_voters{job="sb", instance="n1"}'
        values: 3x25
      - series: 'switchboard_process_info{job="sb", instance="alone", role="directory", switchboard_cluster="chat", switchboard_cluster_id="b"}'
        values: 1x120
      - series: 'switchboard_raft_failures_tolerated{job="sb", instance="alone"}'
        values: 0x25
      - series: 'switchboard_raft_voters{job="sb", instance="alone"}'
        values: 1x25
    alert_rule_test:
      - {alertname: SwitchboardNoFailureTolerated, eval_time: 14m, exp_alerts: []}
      - alertname: SwitchboardNoFailureTolerated
        eval_time: 16m
        exp_alerts:
          - exp_labels: {severity: critical, switchboard_cluster: chat, switchboard_cluster_id: a}
            exp_annotations:
              summary: chat loses its majority if one more voter fails.
              runbook: docs/operate/runbook.md#switchboardnofailuretolerated

  - name: SwitchboardLeaderChanges fires for an election every minute, but no rolling restart
    interval: 1m
    input_series:
      - series: 'switchboard_process_info{job="sb", instance="n1", role="directory", switchboard_cluster="chat", switchboard_cluster_id="a"}'
        values: 1x120
      - series: 'switchboard_raft_leader_changes_total{job="sb", instance="n1"}'
        values: 0+2x30
      - series: 'switchboard_process_info{job="sb", instance="m1", role="directory", switchboard_cluster="chat", switchboard_cluster_id="b"}'
        values: 1x120
      - series: 'switchboard_raft_leader_changes_total{job="sb", instance="m1"}'
        values: 0+2x5 10x25
    alert_rule_test:
      - {alertname: SwitchboardLeaderChanges, eval_time: 5m, exp_alerts: []}
      - alertname: SwitchboardLeaderChanges
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, switchboard_cluster: chat, switchboard_cluster_id: a}
            exp_annotations:
              summary: The leader of chat keeps changing.
              runbook: docs/operate/runbook.md#switchboardleaderchanges

  - name: SwitchboardSlowDisk fires for a tenth of slow flushes
    interval: 1m
    input_series:
      - series: 'switchboard_raft_fsync_duration_seconds_bucket{job="sb", instance="n1", le="0.5"}'
        values: 0+90x30
      - series: 'switchboard_raft_fsync_duration_seconds_bucket{job="sb", instance="n1", le="2.5"}'
        values: 0+100x30
      - series: 'switchboard_raft_fsync_duration_seconds_bucket{job="sb", instance="n1", le="+Inf"}'
        values: 0+100x30
      - series: 'switchboard_raft_fsync_duration_seconds_bucket{job="sb", instance="n2", le="0.5"}'
        values: 0+100x30
      - series: 'switchboard_raft_fsync_duration_seconds_bucket{job="sb", instance="n2", le="2.5"}'
        values: 0+100x30
      - series: 'switchboard_raft_fsync_duration_seconds_bucket{job="sb", instance="n2", le="+Inf"}'
        values: 0+100x30
    alert_rule_test:
      - {alertname: SwitchboardSlowDisk, eval_time: 5m, exp_alerts: []}
      - alertname: SwitchboardSlowDisk
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, job: sb, instance: n1}
            exp_annotations:
              summary: More than 1 % of the disk flushes of n1 take over 0.5 s.
              runbook: docs/operate/runbook.md#switchboardslowdisk

  - name: SwitchboardDiskLow fires for little space, unless the disk is full already
    interval: 1m
    input_series:
      - series: 'switchboard_disk_free_bytes{job="sb", instance="n1"}'
        values: 104857600x20
      - series: 'switchboard_disk_refusing{job="sb", instance="n1"}'
        values: 0x20
      - series: 'switchboard_disk_free_bytes{job="sb", instance="n2"}'
        values: 1000x20
      - series: 'switchboard_disk_refusing{job="sb", instance="n2"}'
        values: 1x20
      - series: 'switchboard_disk_free_bytes{job="sb", instance="n3"}'
        values: 9000000000x20
    alert_rule_test:
      - {alertname: SwitchboardDiskLow, eval_time: 9m, exp_alerts: []}
      - alertname: SwitchboardDiskLow
        eval_time: 11m
        exp_alerts:
          - exp_labels: {severity: warning, job: sb, instance: n1}
            exp_annotations:
              summary: n1 has 100MiB of disk space left.
              runbook: docs/operate/runbook.md#switchboarddisklow

  - name: SwitchboardDiskFull fires for a node that refuses changes
    interval: 1m
    input_series:
      - series: 'switchboard_disk_refusing{job="sb", instance="n1"}'
        values: 0x4 1x9
    alert_rule_test:
      - {alertname: SwitchboardDiskFull, eval_time: 4m, exp_alerts: []}
      - alertname: SwitchboardDiskFull
        eval_time: 7m
        exp_alerts:
          - exp_labels: {severity: critical, job: sb, instance: n1}
            exp_annotations:
              summary: n1 refuses changes for lack of disk space.
              runbook: docs/operate/runbook.md#switchboarddiskfull

  - name: SwitchboardStatesDiffer fires for two hashes of one revision, but not those of two revisions or clusters
    interval: 1m
    input_series:
      - series: 'switchboard_process_info{job="sb", instance="n1", role="directory", switchboard_cluster="chat", switchboard_cluster_id="a"}'
        values: 1x120
      - series: 'switchboard_state_hash{job="sb", instance="n1"}'
        values: 4503599627370495x20
      - series: 'switchboard_state_hash_revision{job="sb", instance="n1"}'
        values: 1048576x20
      - series: 'switchboard_process_info{job="sb", instance="n2", role="directory", switchboard_cluster="chat", switchboard_cluster_id="a"}'
        values: 1x120
      - series: 'switchboard_state_hash{job="sb", instance="n2"}'
        values: 77x9 4503599627370494x10
      - series: 'switchboard_state_hash_revision{job="sb", instance="n2"}'
        values: 524288x9 1048576x10
      - series: 'switchboard_process_info{job="sb", instance="m1", role="directory", switchboard_cluster="chat", switchboard_cluster_id="b"}'
        values: 1x120
      - series: 'switchboard_state_hash{job="sb", instance="m1"}'
        values: 5x20
      - series: 'switchboard_state_hash_revision{job="sb", instance="m1"}'
        values: 1048576x20
    alert_rule_test:
      - {alertname: SwitchboardStatesDiffer, eval_time: 9m, exp_alerts: []}
      - alertname: SwitchboardStatesDiffer
        eval_time: 12m
        exp_alerts:
          - exp_labels: {severity: critical, switchboard_cluster: chat, switchboard_cluster_id: a}
            exp_annotations:
              summary: Directory nodes of chat have different states at one revision.
              runbook: docs/operate/runbook.md#switchboardstatesdiffer

  - name: SwitchboardBackupFailing fires for a failure, unless a later attempt has succeeded
    interval: 1m
    input_series:
      - series: 'switchboard_backup_failures_total{job="sb", instance="n1"}'
        values: 0x9 1+1x30
      - series: 'switchboard_backup_last_success_timestamp_seconds{job="sb", instance="n1"}'
        values: 0x40
      - series: 'switchboard_backup_interval_seconds{job="sb", instance="n1"}'
        values: 600x40
      - series: 'switchboard_backup_failures_total{job="sb", instance="n2"}'
        values: 0x9 1x30
      - series: 'switchboard_backup_last_success_timestamp_seconds{job="sb", instance="n2"}'
        values: 0+60x40
      - series: 'switchboard_backup_interval_seconds{job="sb", instance="n2"}'
        values: 600x40
    alert_rule_test:
      - {alertname: SwitchboardBackupFailing, eval_time: 15m, exp_alerts: []}
      - alertname: SwitchboardBackupFailing
        eval_time: 25m
        exp_alerts:
          - exp_labels: {severity: warning, job: sb, instance: n1}
            exp_annotations:
              summary: Scheduled backups of n1 fail.
              runbook: docs/operate/runbook.md#switchboardbackupfailing

  - name: SwitchboardBackupOverdue fires for backups that stop
    interval: 1m
    input_series:
      - series: 'switchboard_backup_last_success_timestamp_seconds{job="sb", instance="n1"}'
        values: 60x60
      - series: 'switchboard_backup_interval_seconds{job="sb", instance="n1"}'
        values: 600x60
      - series: 'switchboard_backup_last_success_timestamp_seconds{job="sb", instance="n2"}'
        values: 0+60x60
      - series: 'switchboard_backup_interval_seconds{job="sb", instance="n2"}'
        values: 600x60
    alert_rule_test:
      - {alertname: SwitchboardBackupOverdue, eval_time: 30m, exp_alerts: []}
      - alertname: SwitchboardBackupOverdue
        eval_time: 40m
        exp_alerts:
          - exp_labels: {severity: critical, job: sb, instance: n1}
            exp_annotations:
              summary: n1 has no backup of the last two intervals.
              runbook: docs/operate/runbook.md#switchboardbackupoverdue

  - name: SwitchboardReplicaStale fires for a replica that stays stale
    interval: 1m
    input_series:
      - series: 'switchboard_cache_stale{job="sb", instance="g1"}'
        values: 0x4 1x9
      - series: 'switchboard_cache_stale{job="sb", instance="g2"}'
        values: 0x4 1 0x9
    alert_rule_test:
      - {alertname: SwitchboardReplicaStale, eval_time: 5m, exp_alerts: []}
      - alertname: SwitchboardReplicaStale
        eval_time: 7m
        exp_alerts:
          - exp_labels: {severity: critical, job: sb, instance: g1}
            exp_annotations:
              summary: The copy of the directory at g1 does not follow the majority.
              runbook: docs/operate/runbook.md#switchboardreplicastale

  - name: SwitchboardLeaseLost fires for the first lost lease
    interval: 1m
    input_series:
      - series: 'switchboard_gateway_self_fenced_total{job="sb", instance="g1"}'
        values: 0x4 1x30
    alert_rule_test:
      - {alertname: SwitchboardLeaseLost, eval_time: 4m, exp_alerts: []}
      - alertname: SwitchboardLeaseLost
        eval_time: 6m
        exp_alerts:
          - exp_labels: {severity: warning, job: sb, instance: g1}
            exp_annotations:
              summary: g1 could not renew its lease in time.
              runbook: docs/operate/runbook.md#switchboardleaselost

  - name: SwitchboardConnectionsNearLimit fires for 95 % of the limit, but not 80 %
    interval: 1m
    input_series:
      - series: 'switchboard_gateway_connections{job="sb", instance="g1"}'
        values: 950x9
      - series: 'switchboard_gateway_connections_max{job="sb", instance="g1"}'
        values: 1000x9
      - series: 'switchboard_gateway_connections{job="sb", instance="g2"}'
        values: 800x9
      - series: 'switchboard_gateway_connections_max{job="sb", instance="g2"}'
        values: 1000x9
    alert_rule_test:
      - {alertname: SwitchboardConnectionsNearLimit, eval_time: 4m, exp_alerts: []}
      - alertname: SwitchboardConnectionsNearLimit
        eval_time: 6m
        exp_alerts:
          - exp_labels: {severity: warning, job: sb, instance: g1}
            exp_annotations:
              summary: g1 uses 95% of its connections.
              runbook: docs/operate/runbook.md#switchboardconnectionsnearlimit

  - name: SwitchboardKeySetFailing fires for failed loads without a good one
    interval: 1m
    input_series:
      - series: 'switchboard_client_jwks_reads_total{job="sb", instance="g1", result="failed"}'
        values: 0+1x20
      - series: 'switchboard_client_jwks_reads_total{job="sb", instance="g1", result="ok"}'
        values: 0x20
      - series: 'switchboard_client_jwks_reads_total{job="sb", instance="g2", result="failed"}'
        values: 0 1x20
      - series: 'switchboard_client_jwks_reads_total{job="sb", instance="g2", result="ok"}'
        values: 0 0 1x20
    alert_rule_test:
      - {alertname: SwitchboardKeySetFailing, eval_time: 4m, exp_alerts: []}
      - alertname: SwitchboardKeySetFailing
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning, job: sb, instance: g1, result: failed}
            exp_annotations:
              summary: g1 can't load the key set for the tokens of clients.
              runbook: docs/operate/runbook.md#switchboardkeysetfailing

  - name: SwitchboardPushesFailing fires for a quarter of failures, but neither offline users nor an idle process
    interval: 1m
    input_series:
      - series: 'switchboard_push_requests_total{job="sb", instance="g1", route="user", outcome="unavailable"}'
        values: 0+60x30
      - series: 'switchboard_push_requests_total{job="sb", instance="g1", route="user", outcome="delivered"}'
        values: 0+180x30
      - series: 'switchboard_push_requests_total{job="sb", instance="g2", route="user", outcome="offline"}'
        values: 0+60x30
      - series: 'switchboard_push_requests_total{job="sb", instance="g2", route="user", outcome="failed"}'
        values: 0x30
      - series: 'switchboard_push_requests_total{job="sb", instance="g3", route="user", outcome="failed"}'
        values: 0x30
    alert_rule_test:
      - {alertname: SwitchboardPushesFailing, eval_time: 5m, exp_alerts: []}
      - alertname: SwitchboardPushesFailing
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: critical, job: sb, instance: g1}
            exp_annotations:
              summary: 25% of the pushes at g1 fail.
              runbook: docs/operate/runbook.md#switchboardpushesfailing

  - name: SwitchboardUpstreamFailing fires for requests without an answer, but no refused ones
    interval: 1m
    input_series:
      - series: 'switchboard_upstream_requests_total{job="sb", instance="g1", type="send", result="timeout"}'
        values: 0+60x30
      - series: 'switchboard_upstream_requests_total{job="sb", instance="g1", type="send", result="ok"}'
        values: 0+60x30
      - series: 'switchboard_upstream_requests_total{job="sb", instance="g2", type="send", result="refused"}'
        values: 0+60x30
      - series: 'switchboard_upstream_requests_total{job="sb", instance="g2", type="send", result="timeout"}'
        values: 0x30
    alert_rule_test:
      - {alertname: SwitchboardUpstreamFailing, eval_time: 5m, exp_alerts: []}
      - alertname: SwitchboardUpstreamFailing
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, job: sb, instance: g1}
            exp_annotations:
              summary: 50% of the requests of g1 to your services fail.
              runbook: docs/operate/runbook.md#switchboardupstreamfailing

  - name: SwitchboardStoreFailing fires for lasting failures, but not for a restart or reused keys
    interval: 1m
    input_series:
      - series: 'switchboard_store_requests_total{job="sb", instance="g1", operation="append", result="full"}'
        values: 0+5x20
      - series: 'switchboard_store_requests_total{job="sb", instance="g2", operation="read", result="unavailable"}'
        values: 0x4 90x15
      - series: 'switchboard_store_requests_total{job="sb", instance="g2", operation="append", result="key_reused"}'
        values: 0+5x20
    alert_rule_test:
      - {alertname: SwitchboardStoreFailing, eval_time: 4m, exp_alerts: []}
      - alertname: SwitchboardStoreFailing
        eval_time: 11m
        exp_alerts:
          - exp_labels: {severity: critical, job: sb, instance: g1}
            exp_annotations:
              summary: Requests of g1 to the message store fail.
              runbook: docs/operate/runbook.md#switchboardstorefailing

  - name: SwitchboardStoreFailing fires if all of few stored pushes fail, but not for one outage or beside stored ones
    interval: 1m
    input_series:
      - series: 'switchboard_store_requests_total{job="sb", instance="g1", operation="append", result="unavailable"}'
        values: 0x9 1x19 2x19 3x19 4x19 5x19
      - series: 'switchboard_store_requests_total{job="sb", instance="g1", operation="append", result="ok"}'
        values: 7x99 8x9
      - series: 'switchboard_store_requests_total{job="sb", instance="g1", operation="read", result="ok"}'
        values: 0+1x109
      - series: 'switchboard_store_requests_total{job="sb", instance="g2", operation="append", result="unavailable"}'
        values: 0x9 3 6 9x97
      - series: 'switchboard_store_requests_total{job="sb", instance="g3", operation="append", result="unknown"}'
        values: 0x9 1x19 2x19 3x19 4x19 5x19
      - series: 'switchboard_store_requests_total{job="sb", instance="g3", operation="append", result="ok"}'
        values: 0+1x109
    promql_expr_test:
      - expr: count by (instance) (count_over_time(ALERTS{alertname="SwitchboardStoreFailing", alertstate="firing"}[2h]))
        eval_time: 105m
        exp_samples: [{labels: '{instance="g1"}', value: 1}]
      - expr: count_over_time(ALERTS{alertname="SwitchboardStoreFailing", alertstate="firing"}[49m30s]) == 50
        eval_time: 99m
        exp_samples:
          - labels: '{alertname="SwitchboardStoreFailing", alertstate="firing", severity="critical", job="sb", instance="g1"}'
            value: 50
    alert_rule_test:
      - {alertname: SwitchboardStoreFailing, eval_time: 100m, exp_alerts: []}

  - name: SwitchboardStoreNearlyFull fires above 85 % of the limit
    interval: 1m
    input_series:
      - series: 'switchboard_process_info{job="sb", instance="n1", role="directory", switchboard_cluster="chat", switchboard_cluster_id="a"}'
        values: 1x20
      - series: 'switchboard_store_used_ratio{job="sb", instance="n1", engine="embedded"}'
        values: 0.8x9 0.9x10
    alert_rule_test:
      - {alertname: SwitchboardStoreNearlyFull, eval_time: 9m, exp_alerts: []}
      - alertname: SwitchboardStoreNearlyFull
        eval_time: 16m
        exp_alerts:
          - exp_labels: {severity: warning, switchboard_cluster: chat, switchboard_cluster_id: a}
            exp_annotations:
              summary: The message store of chat is nearly full.
              runbook: docs/operate/runbook.md#switchboardstorenearlyfull

  - name: SwitchboardWebhookFailing fires once for the nodes of a cluster
    interval: 1m
    input_series:
      - series: 'switchboard_process_info{job="sb", instance="n1", role="directory", switchboard_cluster="chat", switchboard_cluster_id="a"}'
        values: 1x120
      - series: 'switchboard_webhooks_failing{job="sb", instance="n1"}'
        values: 0x4 1x20
      - series: 'switchboard_process_info{job="sb", instance="n2", role="directory", switchboard_cluster="chat", switchboard_cluster_id="a"}'
        values: 1x120
      - series: 'switchboard_webhooks_failing{job="sb", instance="n2"}'
        values: 0x4 1x20
      - series: 'switchboard_process_info{job="sb", instance="m1", role="directory", switchboard_cluster="chat", switchboard_cluster_id="b"}'
        values: 1x120
      - series: 'switchboard_webhooks_failing{job="sb", instance="m1"}'
        values: 0x25
    alert_rule_test:
      - {alertname: SwitchboardWebhookFailing, eval_time: 9m, exp_alerts: []}
      - alertname: SwitchboardWebhookFailing
        eval_time: 11m
        exp_alerts:
          - exp_labels: {severity: warning, switchboard_cluster: chat, switchboard_cluster_id: a}
            exp_annotations:
              summary: Webhooks of chat refuse their events.
              runbook: docs/operate/runbook.md#switchboardwebhookfailing

  - name: SwitchboardAppWebhookFailing fires for lasting refusals, but no single one
    interval: 1m
    input_series:
      - series: 'switchboard_app_webhook_events_total{job="sb", instance="n1", app="shop", result="failed"}'
        values: 0+1x30
      - series: 'switchboard_app_webhook_events_total{job="sb", instance="n1", app="blog", result="failed"}'
        values: 0 1x30
    alert_rule_test:
      - {alertname: SwitchboardAppWebhookFailing, eval_time: 10m, exp_alerts: []}
      - alertname: SwitchboardAppWebhookFailing
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: warning, job: sb, instance: n1, app: shop}
            exp_annotations:
              summary: A webhook of the app shop refuses events of n1.
              runbook: docs/operate/runbook.md#switchboardappwebhookfailing

  - name: SwitchboardWebhookEventsLost fires for the first dead letter, and the first dropped event of an app
    interval: 1m
    input_series:
      - series: 'switchboard_webhook_events_total{job="sb", instance="n1", outcome="dead"}'
        values: 0x4 1x30
      - series: 'switchboard_webhook_events_total{job="sb", instance="n2", outcome="delivered"}'
        values: 0+9x30
      - series: 'switchboard_app_webhook_events_total{job="sb", instance="n1", app="shop", result="dropped"}'
        values: 0x4 1x30
    alert_rule_test:
      - {alertname: SwitchboardWebhookEventsLost, eval_time: 4m, exp_alerts: []}
      - alertname: SwitchboardWebhookEventsLost
        eval_time: 6m
        exp_alerts:
          - exp_labels: {severity: warning, job: sb, instance: n1}
            exp_annotations:
              summary: n1 has given up events of a webhook.
              runbook: docs/operate/runbook.md#switchboardwebhookeventslost
          - exp_labels: {severity: warning, job: sb, instance: n1, app: shop}
            exp_annotations:
              summary: n1 has given up events of a webhook.
              runbook: docs/operate/runbook.md#switchboardwebhookeventslost

  - name: SwitchboardBridgeLosesMessages fires for the first dead letter, but no offline receiver
    interval: 1m
    input_series:
      - series: 'switchboard_bridge_messages_total{job="sb", instance="b1", outcome="dead"}'
        values: 0x4 1x30
      - series: 'switchboard_bridge_gaps_total{job="sb", instance="b1"}'
        values: 0x4 1x30
      - series: 'switchboard_bridge_messages_total{job="sb", instance="b2", outcome="offline"}'
        values: 0+9x30
    alert_rule_test:
      - {alertname: SwitchboardBridgeLosesMessages, eval_time: 4m, exp_alerts: []}
      - alertname: SwitchboardBridgeLosesMessages
        eval_time: 6m
        exp_alerts:
          - exp_labels: {severity: warning, job: sb, instance: b1}
            exp_annotations:
              summary: The bridge b1 has given up or missed messages.
              runbook: docs/operate/runbook.md#switchboardbridgelosesmessages

  - name: SwitchboardCertificateEnds fires for 13 days, but not 15
    interval: 1m
    input_series:
      - series: 'switchboard_certificate_expiry_timestamp_seconds{job="sb", instance="g1", certificate="chat.example.com"}'
        values: 1123200x20
      - series: 'switchboard_certificate_expiry_timestamp_seconds{job="sb", instance="g1", certificate="api.example.com"}'
        values: 1296000x20
    alert_rule_test:
      - {alertname: SwitchboardCertificateEnds, eval_time: 9m, exp_alerts: []}
      - alertname: SwitchboardCertificateEnds
        eval_time: 11m
        exp_alerts:
          - exp_labels: {severity: warning, job: sb, instance: g1, certificate: chat.example.com}
            exp_annotations:
              summary: The certificate for chat.example.com at g1 ends within 14 days, or has ended.
              runbook: docs/operate/runbook.md#switchboardcertificateends

  - name: SwitchboardAuthorityEnds fires for 29 days, but not 31
    interval: 1m
    input_series:
      - series: 'switchboard_authority_expiry_timestamp_seconds{job="sb", instance="n1", authority="CN=old", setting="peer-ca-file"}'
        values: 2505600x20
      - series: 'switchboard_authority_expiry_timestamp_seconds{job="sb", instance="n1", authority="CN=new", setting="peer-ca-file"}'
        values: 2678400x20
    alert_rule_test:
      - {alertname: SwitchboardAuthorityEnds, eval_time: 9m, exp_alerts: []}
      - alertname: SwitchboardAuthorityEnds
        eval_time: 11m
        exp_alerts:
          - exp_labels: {severity: warning, job: sb, instance: n1, authority: "CN=old", setting: peer-ca-file}
            exp_annotations:
              summary: CN=old in --peer-ca-file of n1 ends within 30 days, or has ended.
              runbook: docs/operate/runbook.md#switchboardauthorityends

  - name: SwitchboardKeyEnds fires for 6 days of 90, but neither 8 days nor a key made for one day
    interval: 1m
    input_series:
      - series: 'switchboard_process_info{job="sb", instance="n1", role="directory", switchboard_cluster="chat", switchboard_cluster_id="a"}'
        values: 1x120
      - series: 'switchboard_key_expiry_timestamp_seconds{job="sb", instance="n1", key="shop"}'
        values: 518400x20
      - series: 'switchboard_key_lifetime_seconds{job="sb", instance="n1", key="shop"}'
        values: 7776000x20
      - series: 'switchboard_key_expiry_timestamp_seconds{job="sb", instance="n1", key="blog"}'
        values: 691200x20
      - series: 'switchboard_key_lifetime_seconds{job="sb", instance="n1", key="blog"}'
        values: 7776000x20
      - series: 'switchboard_key_expiry_timestamp_seconds{job="sb", instance="n1", key="trial"}'
        values: 86400x20
      - series: 'switchboard_key_lifetime_seconds{job="sb", instance="n1", key="trial"}'
        values: 86400x20
    alert_rule_test:
      - {alertname: SwitchboardKeyEnds, eval_time: 9m, exp_alerts: []}
      - alertname: SwitchboardKeyEnds
        eval_time: 11m
        exp_alerts:
          - exp_labels: {severity: warning, switchboard_cluster: chat, switchboard_cluster_id: a, key: shop}
            exp_annotations:
              summary: The key shop of chat ends within 7 days, or has ended.
              runbook: docs/operate/runbook.md#switchboardkeyends

  - name: SwitchboardReloadFailing fires for a file that stays unusable
    interval: 1m
    input_series:
      - series: 'switchboard_credentials_reload_failing{job="sb", instance="g1", credential="listener"}'
        values: 0 1x20
      - series: 'switchboard_credentials_reload_failing{job="sb", instance="g1", credential="peer"}'
        values: 0 1 0x20
    alert_rule_test:
      - {alertname: SwitchboardReloadFailing, eval_time: 5m, exp_alerts: []}
      - alertname: SwitchboardReloadFailing
        eval_time: 7m
        exp_alerts:
          - exp_labels: {severity: warning, job: sb, instance: g1, credential: listener}
            exp_annotations:
              summary: g1 can't use the files of a credential (listener).
              runbook: docs/operate/runbook.md#switchboardreloadfailing

  - name: SwitchboardSecretsDiffer fires for a gateway that has missed a step, but neither a rotation nor two clusters
    interval: 1m
    input_series:
      - series: 'switchboard_process_info{job="sb", instance="n1", role="directory", switchboard_cluster="chat", switchboard_cluster_id="a"}'
        values: 1x120
      - series: 'switchboard_cluster_secrets_checksum{job="sb", instance="n1"}'
        values: 7x4 9x30
      - series: 'switchboard_process_info{job="sb", instance="g1", role="gateway", switchboard_cluster="chat", switchboard_cluster_id="a"}'
        values: 1x120
      - series: 'switchboard_cluster_secrets_checksum{job="sb", instance="g1"}'
        values: 7x35
      - series: 'switchboard_process_info{job="sb", instance="m1", role="directory", switchboard_cluster="chat", switchboard_cluster_id="b"}'
        values: 1x120
      - series: 'switchboard_cluster_secrets_checksum{job="sb", instance="m1"}'
        values: 3 4x35
      - series: 'switchboard_process_info{job="sb", instance="m2", role="directory", switchboard_cluster="chat", switchboard_cluster_id="b"}'
        values: 1x120
      - series: 'switchboard_cluster_secrets_checksum{job="sb", instance="m2"}'
        values: 3x2 4x35
    alert_rule_test:
      - {alertname: SwitchboardSecretsDiffer, eval_time: 19m, exp_alerts: []}
      - alertname: SwitchboardSecretsDiffer
        eval_time: 21m
        exp_alerts:
          - exp_labels: {severity: warning, switchboard_cluster: chat, switchboard_cluster_id: a}
            exp_annotations:
              summary: Processes of chat have different cluster secrets.
              runbook: docs/operate/runbook.md#switchboardsecretsdiffer

  - name: SwitchboardAppSecretUnreadable fires for one node that lacks the cluster secret
    interval: 1m
    input_series:
      - series: 'switchboard_process_info{job="sb", instance="n1", role="directory", switchboard_cluster="chat", switchboard_cluster_id="a"}'
        values: 1x120
      - series: 'switchboard_app_secrets_unreadable{job="sb", instance="n1"}'
        values: 0x4 2x20
      - series: 'switchboard_process_info{job="sb", instance="n2", role="directory", switchboard_cluster="chat", switchboard_cluster_id="a"}'
        values: 1x120
      - series: 'switchboard_app_secrets_unreadable{job="sb", instance="n2"}'
        values: 0x25
    alert_rule_test:
      - {alertname: SwitchboardAppSecretUnreadable, eval_time: 9m, exp_alerts: []}
      - alertname: SwitchboardAppSecretUnreadable
        eval_time: 11m
        exp_alerts:
          - exp_labels: {severity: critical, switchboard_cluster: chat, switchboard_cluster_id: a}
            exp_annotations:
              summary: Directory nodes of chat can't decrypt the secret of an app.
              runbook: docs/operate/runbook.md#switchboardappsecretunreadable

  - name: SwitchboardNoKeySet fires for a gateway that has never loaded its key set
    interval: 1m
    input_series:
      - series: 'switchboard_client_jwks_reads_total{job="sb", instance="g1", result="failed"}'
        values: 1x20
      - series: 'switchboard_client_jwks_reads_total{job="sb", instance="g1", result="ok"}'
        values: 0x20
      - series: 'switchboard_client_jwks_reads_total{job="sb", instance="g2", result="failed"}'
        values: 0+1x20
      - series: 'switchboard_client_jwks_reads_total{job="sb", instance="g2", result="ok"}'
        values: 1x20
    alert_rule_test:
      - {alertname: SwitchboardNoKeySet, eval_time: 4m, exp_alerts: []}
      - alertname: SwitchboardNoKeySet
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: critical, job: sb, instance: g1, result: failed}
            exp_annotations:
              summary: g1 has no key set, and refuses the tokens of clients.
              runbook: docs/operate/runbook.md#switchboardnokeyset

  - name: SwitchboardClientsRefused fires for a silent authorization service, but neither a rare timeout nor bad tokens
    interval: 1m
    input_series:
      - series: 'switchboard_auth_failures_total{job="sb", instance="g1", reason="no_answer"}'
        values: 0+3x20
      - series: 'switchboard_gateway_connects_total{job="sb", instance="g1", result="unavailable"}'
        values: 0+3x20
      - series: 'switchboard_auth_failures_total{job="sb", instance="g2", reason="no_answer"}'
        values: 0+1x20
      - series: 'switchboard_auth_failures_total{job="sb", instance="g2", reason="signature"}'
        values: 0+50x20
      - series: 'switchboard_gateway_connects_total{job="sb", instance="g2", result="welcomed"}'
        values: 0+100x20
    alert_rule_test:
      - {alertname: SwitchboardClientsRefused, eval_time: 4m, exp_alerts: []}
      - alertname: SwitchboardClientsRefused
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: critical, job: sb, instance: g1}
            exp_annotations:
              summary: g1 refuses clients, because it can't check their credentials.
              runbook: docs/operate/runbook.md#switchboardclientsrefused

  - name: SwitchboardClientsLockedOut fires for a wrong secret, but neither for strangers nor for a few expired tokens
    interval: 1m
    input_series:
      - series: 'switchboard_auth_failures_total{job="sb", instance="g1", reason="signature"}'
        values: 0+30x20
      - series: 'switchboard_gateway_connects_total{job="sb", instance="g1", result="welcomed"}'
        values: 500x20
      - series: 'switchboard_auth_failures_total{job="sb", instance="g2", reason="malformed"}'
        values: 0+500x20
      - series: 'switchboard_auth_failures_total{job="sb", instance="g2", reason="expired"}'
        values: 0+8x20
      - series: 'switchboard_gateway_connects_total{job="sb", instance="g2", result="welcomed"}'
        values: 500x20
      - series: 'switchboard_auth_failures_total{job="sb", instance="g3", reason="signature"}'
        values: 0+100x20
      - series: 'switchboard_gateway_connects_total{job="sb", instance="g3", result="welcomed"}'
        values: 0+100x20
    alert_rule_test:
      - {alertname: SwitchboardClientsLockedOut, eval_time: 4m, exp_alerts: []}
      - alertname: SwitchboardClientsLockedOut
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: critical, job: sb, instance: g1}
            exp_annotations:
              summary: g1 refuses the credentials of most new clients.
              runbook: docs/operate/runbook.md#switchboardclientslockedout

  - name: SwitchboardRegistrationsFailing fires if most clients get 4100, but not for some of them or for a burst
    interval: 1m
    input_series:
      - series: 'switchboard_gateway_connects_total{job="sb", instance="g1", result="overloaded"}'
        values: 0+3x20
      - series: 'switchboard_gateway_connects_total{job="sb", instance="g1", result="welcomed"}'
        values: 500x20
      - series: 'switchboard_gateway_connects_total{job="sb", instance="g1", result="unauthorized"}'
        values: 0+50x20
      - series: 'switchboard_gateway_connects_total{job="sb", instance="g2", result="overloaded"}'
        values: 0+1x5 9000+1x14
      - series: 'switchboard_gateway_connects_total{job="sb", instance="g2", result="welcomed"}'
        values: 0+10x20
    alert_rule_test:
      - {alertname: SwitchboardRegistrationsFailing, eval_time: 4m, exp_alerts: []}
      - alertname: SwitchboardRegistrationsFailing
        eval_time: 11m
        exp_alerts:
          - exp_labels: {severity: critical, job: sb, instance: g1}
            exp_annotations:
              summary: g1 can't register most of its new clients.
              runbook: docs/operate/runbook.md#switchboardregistrationsfailing

  - name: SwitchboardCertificateEnded fires for a certificate in use, but no former authority
    interval: 1m
    input_series:
      - series: 'switchboard_certificate_expiry_timestamp_seconds{job="sb", instance="g1", certificate="chat"}'
        values: 300x20
      - series: 'switchboard_authority_expiry_timestamp_seconds{job="sb", instance="n1", authority="old", setting="peer-ca-file"}'
        values: 0x20
    alert_rule_test:
      - {alertname: SwitchboardCertificateEnded, eval_time: 5m, exp_alerts: []}
      - alertname: SwitchboardCertificateEnded
        eval_time: 8m
        exp_alerts:
          - exp_labels: {severity: critical, job: sb, instance: g1, certificate: chat}
            exp_annotations:
              summary: g1 presents a certificate that has ended.
              runbook: docs/operate/runbook.md#switchboardcertificateended

  - name: SwitchboardStoreUnavailable fires without pushes for one process, but no restart or upgrade
    interval: 1m
    input_series:
      - series: 'switchboard_process_info{job="sb", instance="g1", role="gateway", switchboard_cluster="chat", switchboard_cluster_id="a"}'
        values: 1x20
      - series: 'switchboard_store_state{job="sb", instance="g1", state="unavailable"}'
        values: 0x4 1x15
      - series: 'switchboard_process_info{job="sb", instance="n1", role="directory", switchboard_cluster="chat", switchboard_cluster_id="a"}'
        values: 1x20
      - series: 'switchboard_store_state{job="sb", instance="n1", state="ready"}'
        values: 1x20
      - series: 'switchboard_process_info{job="sb", instance="g2", role="gateway", switchboard_cluster="chat", switchboard_cluster_id="b"}'
        values: 1x20
      - series: 'switchboard_store_state{job="sb", instance="g2", state="unavailable"}'
        values: 0x4 1x15
      - series: 'switchboard_process_info{job="sb", instance="m1", role="directory", switchboard_cluster="chat", switchboard_cluster_id="c"}'
        values: 1x20
      - series: 'switchboard_store_state{job="sb", instance="m1", state="unavailable"}'
        values: 0x5 1 0x13
      - series: 'switchboard_store_state{job="sb", instance="m1", state="unknown"}'
        values: 0x6 1x13
    alert_rule_test:
      - {alertname: SwitchboardStoreUnavailable, eval_time: 6m, exp_alerts: []}
      - alertname: SwitchboardStoreUnavailable
        eval_time: 7m
        exp_alerts:
          - exp_labels: {severity: critical, switchboard_cluster: chat, switchboard_cluster_id: a}
            exp_annotations:
              summary: Processes of chat can't use the message store.
              runbook: docs/operate/runbook.md#switchboardstoreunavailable
          - exp_labels: {severity: critical, switchboard_cluster: chat, switchboard_cluster_id: b}
            exp_annotations:
              summary: Processes of chat can't use the message store.
              runbook: docs/operate/runbook.md#switchboardstoreunavailable

  - name: SwitchboardStoreFull and SwitchboardStoreNearlyFull fire once for a cluster, and not for the node that the store has left
    interval: 1m
    input_series:
      - series: 'switchboard_process_info{job="sb", instance="g1", role="gateway", switchboard_cluster="chat", switchboard_cluster_id="a"}'
        values: 1x20
      - series: 'switchboard_store_state{job="sb", instance="g1", state="full"}'
        values: 0x9 1x10
      - series: 'switchboard_store_used_ratio{job="sb", instance="g1", engine="redis"}'
        values: 0.9x20
      - series: 'switchboard_process_info{job="sb", instance="n1", role="directory", switchboard_cluster="chat", switchboard_cluster_id="a"}'
        values: 1x20
      - series: 'switchboard_store_state{job="sb", instance="n1", state="full"}'
        values: 0x9 1x10
      - series: 'switchboard_store_used_ratio{job="sb", instance="n1", engine="redis"}'
        values: 0.9x20
      - series: 'switchboard_process_info{job="sb", instance="m1", role="directory", switchboard_cluster="chat", switchboard_cluster_id="b"}'
        values: 1x20
      - series: 'switchboard_store_used_ratio{job="sb", instance="m1", engine="embedded"}'
        values: 0.1x20
      - series: 'switchboard_store_size_bytes{job="sb", instance="m1"}'
        values: 99x20
      - series: 'switchboard_store_size_max_bytes{job="sb", instance="m1"}'
        values: 100x20
    alert_rule_test:
      - alertname: SwitchboardStoreNearlyFull
        eval_time: 6m
        exp_alerts:
          - exp_labels: {severity: warning, switchboard_cluster: chat, switchboard_cluster_id: a}
            exp_annotations:
              summary: The message store of chat is nearly full.
              runbook: docs/operate/runbook.md#switchboardstorenearlyfull
      - {alertname: SwitchboardStoreFull, eval_time: 9m, exp_alerts: []}
      - alertname: SwitchboardStoreFull
        eval_time: 12m
        exp_alerts:
          - exp_labels: {severity: critical, switchboard_cluster: chat, switchboard_cluster_id: a}
            exp_annotations:
              summary: The message store of chat refuses messages for lack of room.
              runbook: docs/operate/runbook.md#switchboardstorefull

  - name: SwitchboardStoreEvicts fires for the first evicted record
    interval: 1m
    input_series:
      - series: 'switchboard_store_evicted_total{job="sb", instance="n1", kind="message"}'
        values: 0x4 1x9
    alert_rule_test:
      - {alertname: SwitchboardStoreEvicts, eval_time: 4m, exp_alerts: []}
      - alertname: SwitchboardStoreEvicts
        eval_time: 6m
        exp_alerts:
          - exp_labels: {severity: warning, job: sb, instance: n1}
            exp_annotations:
              summary: The message store of n1 removes records to make room.
              runbook: docs/operate/runbook.md#switchboardstoreevicts
