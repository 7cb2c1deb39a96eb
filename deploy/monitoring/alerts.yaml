# Alert rules of Switchboard: a rule file for Prometheus, and the `spec` of a PrometheusRule.
# docs/operate/runbook.md has an entry for each, and the files *.test.yaml have tests.
#
# The rules name no job. The labels `namespace`, `job` and `instance` identify a process, and the
# label `switchboard_cluster_id` of `switchboard_process_info` its cluster, so one Prometheus can
# watch many clusters. `topk` keeps a join working while a process has an old and a new series.
groups:
  - name: switchboard-processes
    rules:
      # A target belongs to Switchboard if it has shown its metrics, or has had this alert, within a
      # day. So the alert lasts beyond the retention of the metrics.
      - alert: SwitchboardProcessDown
        expr: |
          up == 0 and on (namespace, job, instance) (
            last_over_time(switchboard_build_info[1d])
            or last_over_time(ALERTS{alertname="SwitchboardProcessDown"}[1d])
          )
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.instance }} does not answer Prometheus.
          runbook: docs/operate/runbook.md#switchboardprocessdown

      # A load may take longer than this alert waits. One that keeps beginning again is no excuse.
      - alert: SwitchboardNotReady
        expr: |
          switchboard_ready == 0
          unless switchboard_gateway_draining == 1
          unless on (namespace, job, instance) (
            switchboard_raft_loading == 1
            unless on (namespace, job, instance) changes(switchboard_process_start_time_seconds[1h]) > 2
            unless increase(switchboard_raft_snapshots_installed_total[1h]) > 2
          )
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.instance }} runs, but is not ready.
          runbook: docs/operate/runbook.md#switchboardnotready

      - alert: SwitchboardRestarting
        expr: changes(switchboard_process_start_time_seconds[30m]) > 3
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.instance }} has restarted {{ $value }} times in 30 minutes.
          runbook: docs/operate/runbook.md#switchboardrestarting

      - alert: SwitchboardPeersRefused
        expr: sum without (reason) (increase(switchboard_peers_refused_total[5m])) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.instance }} keeps refusing callers at its peer listener.
          runbook: docs/operate/runbook.md#switchboardpeersrefused

      - alert: SwitchboardUndecodableFrames
        expr: increase(switchboard_undecodable_frames_total[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.instance }} can't decode frames of a {{ $labels.stream }} stream.
          runbook: docs/operate/runbook.md#switchboardundecodableframes

      - alert: SwitchboardAuditRecordsLost
        expr: increase(switchboard_audit_lost_total[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: The audit log lacks requests that {{ $labels.instance }} has served.
          runbook: docs/operate/runbook.md#switchboardauditrecordslost

      - alert: SwitchboardLogLinesDropped
        expr: increase(switchboard_log_lines_dropped_total[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: The log of {{ $labels.instance }} is read too slowly, and lines are dropped.
          runbook: docs/operate/runbook.md#switchboardloglinesdropped

  # A dead cluster has no metrics, so three recorded series remember the clusters. Each reads its own
  # last sample, and so outlasts the retention. Their order matters, and their values are times.
  - name: switchboard-clusters
    rules:
      # Latest cluster of each target, for as long as Prometheus tries to scrape the target.
      - record: switchboard:target:last_seen
        expr: |
          topk by (namespace, job, instance, role) (1,
            time() * group by (namespace, job, instance, role, switchboard_cluster, switchboard_cluster_id) (
              switchboard_process_info{switchboard_cluster_id!=""}
            )
            or last_over_time(switchboard:target:last_seen[1d]) and on (namespace, job, instance) up == 0
          )

      # Every cluster, until the operator retires it or a successor replaces it, as after a restore.
      # A successor has the same namespace, job and name, has appeared after the last majority of the
      # cluster, and has left none of its nodes down among the targets.
      - record: switchboard:cluster:last_quorum
        expr: |
          time() * group by (namespace, job, switchboard_cluster, switchboard_cluster_id) (
            switchboard_process_info{role="directory", switchboard_cluster_id!=""}
            and on (namespace, job, instance) switchboard_raft_has_quorum == 1
          )
          or (
            last_over_time(switchboard:cluster:last_quorum[1d])
            or max without (instance, role) (switchboard:target:last_seen{role="directory"})
          )
          unless on (switchboard_cluster_id) switchboard:cluster:retired
          unless (
            last_over_time(switchboard:cluster:last_quorum[1d])
            < on (namespace, job, switchboard_cluster) group_left ()
              max by (namespace, job, switchboard_cluster) (last_over_time(switchboard:cluster:first_seen[1d]))
            unless on (switchboard_cluster_id) (
              switchboard:target:last_seen{role="directory"} and on (namespace, job, instance) up == 0
            )
          )

      - record: switchboard:cluster:first_seen
        expr: |
          last_over_time(switchboard:cluster:first_seen[1d]) and switchboard:cluster:last_quorum
          or switchboard:cluster:last_quorum

      # The part after the last `or` is a cluster that was never founded, and so has no id.
      - alert: SwitchboardNoQuorum
        expr: |
          group by (namespace, switchboard_cluster, switchboard_cluster_id) (
            switchboard_process_info{switchboard_cluster_id!=""} or switchboard:cluster:last_quorum
          )
          unless on (switchboard_cluster_id) (
            switchboard_process_info{role="directory"}
            and on (namespace, job, instance) switchboard_raft_has_quorum == 1
          )
          or group by (namespace, switchboard_cluster) (
            switchboard_process_info{role!="bridge", switchboard_cluster_id=""}
          )
          unless on (namespace, switchboard_cluster) (
            switchboard_process_info{switchboard_cluster_id!=""} or switchboard:cluster:last_quorum
          )
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: No directory node of {{ $labels.switchboard_cluster }} has a majority.
          runbook: docs/operate/runbook.md#switchboardnoquorum

      # A cluster with a majority, of which no scraped gateway takes clients. If no gateway was among
      # the targets for a day, as with custom gateways, the sessions in the directory decide. Own
      # servers are no gateways, and need one of ours.
      - alert: SwitchboardNoGateway
        expr: |
          group by (namespace, switchboard_cluster, switchboard_cluster_id) (
            switchboard_process_info{role="directory"}
            and on (namespace, job, instance) switchboard_raft_has_quorum == 1
          )
          and on (switchboard_cluster_id) (
            last_over_time(switchboard:target:last_seen{role="gateway"}[1d])
            or switchboard_process_info{role="directory"} and on (namespace, job, instance) (
              switchboard_raft_has_quorum == 1 and (
                switchboard_gateways_undrained == 0
                or switchboard_carriers_undrained == 0 and max_over_time(switchboard_servers[1d]) > 0
              )
            )
          )
          unless on (switchboard_cluster_id) (
            switchboard_process_info{role="gateway"} and on (namespace, job, instance, process) (
              switchboard_ready == 1
              unless switchboard_gateway_connections >= switchboard_gateway_connections_max
              unless (
                switchboard_gateway_connections > 0.9 * switchboard_gateway_connections_max
                and ignoring (result) increase(switchboard_gateway_connects_total{result="gateway_full"}[2m]) > 0
              )
            )
          )
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: No gateway of {{ $labels.switchboard_cluster }} takes clients.
          runbook: docs/operate/runbook.md#switchboardnogateway

  - name: switchboard-directory
    rules:
      - alert: SwitchboardMemberSilent
        expr: |
          max by (namespace, switchboard_cluster, switchboard_cluster_id, member, address, role) (
            switchboard_raft_member_answering
            * on (namespace, job, instance) group_left (switchboard_cluster, switchboard_cluster_id)
              topk by (namespace, job, instance) (1, switchboard_process_info{role="directory"})
          ) == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: >-
            The {{ $labels.role }} {{ $labels.member }} at {{ $labels.address }} does not answer
            the leader of {{ $labels.switchboard_cluster }}.
          runbook: docs/operate/runbook.md#switchboardmembersilent

      # A node whose threads for requests stand still serves no metrics, so its leader reports it.
      - alert: SwitchboardNodeStalled
        expr: switchboard_raft_stalled == 1 or switchboard_raft_member_stalled == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: >-
            The directory node at {{ or $labels.address $labels.instance }} runs, but makes no
            progress.
          runbook: docs/operate/runbook.md#switchboardnodestalled

      - alert: SwitchboardNoFailureTolerated
        expr: |
          max by (namespace, switchboard_cluster, switchboard_cluster_id) (
            (switchboard_raft_failures_tolerated and switchboard_raft_voters > 1)
            * on (namespace, job, instance) group_left (switchboard_cluster, switchboard_cluster_id)
              topk by (namespace, job, instance) (1, switchboard_process_info{role="directory"})
          ) == 0
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: >-
            {{ $labels.switchboard_cluster }} loses its majority if one more voter fails.
          runbook: docs/operate/runbook.md#switchboardnofailuretolerated

      # A loading voter counts for the majority, so the alert above stays silent.
      - alert: SwitchboardNoSuccessor
        expr: |
          max by (namespace, switchboard_cluster, switchboard_cluster_id) (
            (
              count by (namespace, job, instance) (
                switchboard_raft_member_answering{role="voter"} == 1 unless switchboard_raft_member_loading == 1
              ) == 1
              and on (namespace, job, instance) switchboard_raft_member_loading{role="voter"} == 1
            )
            * on (namespace, job, instance) group_left (switchboard_cluster, switchboard_cluster_id)
              topk by (namespace, job, instance) (1, switchboard_process_info{role="directory"})
          )
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: The leader of {{ $labels.switchboard_cluster }} is its only voter that can lead.
          runbook: docs/operate/runbook.md#switchboardnosuccessor

      - alert: SwitchboardLoadStalled
        expr: |
          switchboard_raft_loading == 1
          unless changes(switchboard_raft_load_read_bytes[3m]) > 0
          unless changes(switchboard_raft_load_applied_entries[3m]) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.instance }} loads its state, and makes no progress.
          runbook: docs/operate/runbook.md#switchboardloadstalled

      # An election counts up to twice, so a rolling restart of five nodes stays below.
      - alert: SwitchboardLeaderChanges
        expr: |
          max by (namespace, switchboard_cluster, switchboard_cluster_id) (
            increase(switchboard_raft_leader_changes_total[15m])
            * on (namespace, job, instance) group_left (switchboard_cluster, switchboard_cluster_id)
              topk by (namespace, job, instance) (1, switchboard_process_info{role="directory"})
          ) > 12
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The leader of {{ $labels.switchboard_cluster }} keeps changing.
          runbook: docs/operate/runbook.md#switchboardleaderchanges

      - alert: SwitchboardSlowDisk
        expr: |
          histogram_quantile(0.99, rate(switchboard_raft_fsync_duration_seconds_bucket[5m])) > 0.5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: More than 1 % of the disk flushes of {{ $labels.instance }} take over 0.5 s.
          runbook: docs/operate/runbook.md#switchboardslowdisk

      - alert: SwitchboardDiskLow
        expr: switchboard_disk_free_bytes < 256 * 1024 * 1024 unless switchboard_disk_refusing == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.instance }} has {{ $value | humanize1024 }}B of disk space left.
          runbook: docs/operate/runbook.md#switchboarddisklow

      - alert: SwitchboardDiskFull
        expr: switchboard_disk_refusing == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: >-
            {{ $labels.instance }} refuses changes for lack of disk space.
          runbook: docs/operate/runbook.md#switchboarddiskfull

      - alert: SwitchboardStatesDiffer
        expr: |
          count by (namespace, switchboard_cluster, switchboard_cluster_id) (
            count by (namespace, switchboard_cluster, switchboard_cluster_id, revision) (
              count_values by (namespace, switchboard_cluster, switchboard_cluster_id, revision) (
                "hash",
                switchboard_state_hash
                * on (namespace, job, instance) group_left (revision)
                  count_values by (namespace, job, instance) (
                    "revision", max by (namespace, job, instance) (switchboard_state_hash_revision)
                  )
                * on (namespace, job, instance) group_left (switchboard_cluster, switchboard_cluster_id)
                  topk by (namespace, job, instance) (1, switchboard_process_info{role="directory"})
              )
            ) > 1
          )
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: >-
            Directory nodes of {{ $labels.switchboard_cluster }} have different states at one
            revision.
          runbook: docs/operate/runbook.md#switchboardstatesdiffer

      - alert: SwitchboardBackupFailing
        expr: |
          increase(switchboard_backup_failures_total[1h]) > 0
          and time() - switchboard_backup_last_success_timestamp_seconds > switchboard_backup_interval_seconds
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Scheduled backups of {{ $labels.instance }} fail.
          runbook: docs/operate/runbook.md#switchboardbackupfailing

      - alert: SwitchboardBackupOverdue
        expr: |
          time() - switchboard_backup_last_success_timestamp_seconds > 2 * switchboard_backup_interval_seconds
        for: 15m
        labels: {severity: critical}
        annotations:
          summary: >-
            {{ $labels.instance }} has no backup of the last two intervals.
          runbook: docs/operate/runbook.md#switchboardbackupoverdue

  - name: switchboard-gateways
    rules:
      - alert: SwitchboardReplicaStale
        expr: switchboard_cache_stale == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: >-
            The copy of the directory at {{ $labels.instance }} does not follow the majority.
          runbook: docs/operate/runbook.md#switchboardreplicastale

      - alert: SwitchboardLeaseLost
        expr: increase(switchboard_gateway_self_fenced_total[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.instance }} could not renew its lease in time.
          runbook: docs/operate/runbook.md#switchboardleaselost

      - alert: SwitchboardConnectionsNearLimit
        expr: switchboard_gateway_connections / switchboard_gateway_connections_max > 0.9
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.instance }} uses {{ $value | humanizePercentage }} of its connections.
          runbook: docs/operate/runbook.md#switchboardconnectionsnearlimit

      - alert: SwitchboardKeySetFailing
        expr: |
          increase(switchboard_client_jwks_reads_total{result="failed"}[30m]) > 0
          unless ignoring (result) increase(switchboard_client_jwks_reads_total{result="ok"}[30m]) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.instance }} can't load the key set for the tokens of clients.
          runbook: docs/operate/runbook.md#switchboardkeysetfailing

      - alert: SwitchboardNoKeySet
        expr: |
          switchboard_client_jwks_reads_total{result="failed"} > 0
          unless ignoring (result) switchboard_client_jwks_reads_total{result="ok"} > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: >-
            {{ $labels.instance }} has no key set, and refuses the tokens of clients.
          runbook: docs/operate/runbook.md#switchboardnokeyset

      # Strangers cause the other reasons, too.
      - alert: SwitchboardClientsRefused
        expr: |
          sum without (reason) (
            increase(switchboard_auth_failures_total{reason=~"no_keys|no_answer|overloaded"}[2m])
          )
          > 0.05 * sum without (result) (increase(switchboard_gateway_connects_total[2m]))
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: >-
            {{ $labels.instance }} refuses clients, because it can't check their credentials.
          runbook: docs/operate/runbook.md#switchboardclientsrefused

      # Strangers bring no token at all, and a few devices with old tokens stay below the threshold.
      - alert: SwitchboardClientsLockedOut
        expr: |
          sum without (reason) (increase(switchboard_auth_failures_total{
            reason!~"missing|malformed|too_large|no_keys|no_answer|overloaded"
          }[5m]))
          > 50 + 3 * sum without (result) (increase(switchboard_gateway_connects_total{result="welcomed"}[5m]))
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: >-
            {{ $labels.instance }} refuses the credentials of most new clients.
          runbook: docs/operate/runbook.md#switchboardclientslockedout

      - alert: SwitchboardRegistrationsFailing
        expr: |
          sum without (result) (increase(switchboard_gateway_connects_total{result="overloaded"}[2m]))
          > sum without (result) (increase(switchboard_gateway_connects_total{result="welcomed"}[2m]))
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: >-
            {{ $labels.instance }} can't register most of its new clients.
          runbook: docs/operate/runbook.md#switchboardregistrationsfailing

  - name: switchboard-servers
    rules:
      # Refusals per second. A server that is shut out tries again every few seconds.
      - record: switchboard:target:stream_refusals
        expr: |
          (rate(switchboard_session_stream_refusals_total[2m]) > 0)
          * on (namespace, job, instance) group_left (switchboard_cluster, switchboard_cluster_id)
            topk by (namespace, job, instance) (1, switchboard_process_info)

      # Refusals per second that a deploy explains: the successor of each closed server may try some
      # addresses in vain before it finds its carrier.
      - record: switchboard:cluster:deploy_refusals
        expr: |
          5 * sum by (switchboard_cluster_id) (
            rate(switchboard_server_ends_total{cause="closed"}[2m])
            * on (namespace, job, instance) group_left (switchboard_cluster_id)
              topk by (namespace, job, instance) (1, switchboard_process_info{role="directory"})
          )

      - alert: SwitchboardStreamsRefused
        expr: |
          sum by (namespace, switchboard_cluster, switchboard_cluster_id, cause) (
            switchboard:target:stream_refusals{cause!="draining"}
            unless switchboard:target:stream_refusals{cause=~"limit|not_a_gateway"}
              < on (switchboard_cluster_id) group_left () switchboard:cluster:deploy_refusals
          ) > 0.05
        for: 3m
        labels: {severity: critical}
        annotations:
          summary: >-
            {{ $labels.switchboard_cluster }} keeps refusing the streams of your servers
            ({{ $labels.cause }}).
          runbook: docs/operate/runbook.md#switchboardstreamsrefused

      # The part after `or` is for servers that have lost their streams, as by a restart.
      - alert: SwitchboardStreamsStranded
        expr: |
          switchboard_gateway_draining == 1 and on (namespace, job, instance) (
            switchboard_session_streams > 0
            or switchboard:target:stream_refusals{cause="draining"} > 0.05
            unless switchboard:target:stream_refusals
              < on (switchboard_cluster_id) group_left () switchboard:cluster:deploy_refusals
          )
        for: 3m
        labels: {severity: critical}
        annotations:
          summary: >-
            {{ $labels.instance }} is drained, but servers find no other carrier.
          runbook: docs/operate/runbook.md#switchboardstreamsstranded

      # Three crashes; `increase` extrapolates two to a little more. Only the leader of the moment
      # counts an end, so the rule adds up all nodes.
      - alert: SwitchboardServersCrashing
        expr: |
          sum by (namespace, switchboard_cluster, switchboard_cluster_id) (
            increase(switchboard_server_ends_total{cause="crashed"}[15m])
            * on (namespace, job, instance) group_left (switchboard_cluster, switchboard_cluster_id)
              topk by (namespace, job, instance) (1, switchboard_process_info{role="directory"})
          ) > 2.5
        labels: {severity: warning}
        annotations:
          summary: Several servers of {{ $labels.switchboard_cluster }} have crashed.
          runbook: docs/operate/runbook.md#switchboardserverscrashing

      - alert: SwitchboardServersCutOff
        expr: |
          sum by (namespace, switchboard_cluster, switchboard_cluster_id) (
            increase(switchboard_server_ends_total{cause="cut_off"}[10m])
            * on (namespace, job, instance) group_left (switchboard_cluster, switchboard_cluster_id)
              topk by (namespace, job, instance) (1, switchboard_process_info{role="directory"})
          ) > 0
        labels: {severity: warning}
        annotations:
          summary: Servers of {{ $labels.switchboard_cluster }} have lost their leases.
          runbook: docs/operate/runbook.md#switchboardserverscutoff

      # A stall ends with the lease at the latest, so the rule looks for one in a quarter of the
      # scrapes.
      - alert: SwitchboardServersStalled
        expr: |
          group by (namespace, switchboard_cluster, switchboard_cluster_id) (
            switchboard_process_info{role="gateway"} and on (namespace, job, instance)
              quantile_over_time(0.75, switchboard_session_streams_stalled[5m]) > 0
          )
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: Servers of {{ $labels.switchboard_cluster }} often do not read their pushes.
          runbook: docs/operate/runbook.md#switchboardserversstalled

  - name: switchboard-deliveries
    rules:
      - alert: SwitchboardPushesFailing
        expr: |
          sum without (route, outcome) (
            rate(switchboard_push_requests_total{outcome=~"failed|unavailable|timeout"}[5m])
          )
          / sum without (route, outcome) (rate(switchboard_push_requests_total[5m])) > 0.05
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: >-
            {{ $value | humanizePercentage }} of the pushes at {{ $labels.instance }} fail.
          runbook: docs/operate/runbook.md#switchboardpushesfailing

      - alert: SwitchboardStoreUnavailable
        expr: |
          group by (namespace, switchboard_cluster, switchboard_cluster_id) (
            switchboard_process_info
            and on (namespace, job, instance) switchboard_store_state{state="unavailable"} == 1
          )
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: >-
            Processes of {{ $labels.switchboard_cluster }} can't use the message store.
          runbook: docs/operate/runbook.md#switchboardstoreunavailable

      - alert: SwitchboardStoreFull
        expr: |
          group by (namespace, switchboard_cluster, switchboard_cluster_id) (
            switchboard_process_info
            and on (namespace, job, instance) switchboard_store_state{state="full"} == 1
          )
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: >-
            The message store of {{ $labels.switchboard_cluster }} refuses messages for lack of room.
          runbook: docs/operate/runbook.md#switchboardstorefull

      # The part after `or` is for rare pushes: failures in both halves of an hour without a success.
      - alert: SwitchboardStoreFailing
        expr: |
          sum without (operation, result) (
            increase(switchboard_store_requests_total{result=~"unavailable|unknown|full"}[2m])
          ) > 0
          or sum without (operation, result) (
            increase(switchboard_store_requests_total{operation="append", result=~"unavailable|unknown|full"}[30m])
          ) > 0
          and sum without (operation, result) (
            increase(switchboard_store_requests_total{operation="append", result=~"unavailable|unknown|full"}[30m] offset 30m)
          ) > 0
          unless sum without (operation, result) (
            increase(switchboard_store_requests_total{operation="append", result="ok"}[1h])
          ) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: Requests of {{ $labels.instance }} to the message store fail.
          runbook: docs/operate/runbook.md#switchboardstorefailing

      - alert: SwitchboardStoreNearlyFull
        expr: |
          group by (namespace, switchboard_cluster, switchboard_cluster_id) (
            switchboard_process_info and on (namespace, job, instance) switchboard_store_used_ratio > 0.85
          )
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The message store of {{ $labels.switchboard_cluster }} is nearly full.
          runbook: docs/operate/runbook.md#switchboardstorenearlyfull

      - alert: SwitchboardStoreEvicts
        expr: sum without (kind) (increase(switchboard_store_evicted_total[15m])) > 0
        labels: {severity: warning}
        annotations:
          summary: The message store of {{ $labels.instance }} removes records to make room.
          runbook: docs/operate/runbook.md#switchboardstoreevicts

      - alert: SwitchboardUpstreamFailing
        expr: |
          sum without (type, result) (
            rate(switchboard_upstream_requests_total{
              result=~"timeout|unreachable|broken|overloaded|repeated|dropped|no_answer"
            }[5m])
          )
          / sum without (type, result) (rate(switchboard_upstream_requests_total[5m])) > 0.05
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $value | humanizePercentage }} of the requests of {{ $labels.instance }} to your
            services fail.
          runbook: docs/operate/runbook.md#switchboardupstreamfailing

      - alert: SwitchboardWebhookFailing
        expr: |
          max by (namespace, switchboard_cluster, switchboard_cluster_id) (
            switchboard_webhooks_failing
            * on (namespace, job, instance) group_left (switchboard_cluster, switchboard_cluster_id)
              topk by (namespace, job, instance) (1, switchboard_process_info{role="directory"})
          ) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Webhooks of {{ $labels.switchboard_cluster }} refuse their events.
          runbook: docs/operate/runbook.md#switchboardwebhookfailing

      - alert: SwitchboardAppWebhookFailing
        expr: |
          sum without (result) (increase(switchboard_app_webhook_events_total{result="failed"}[5m])) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: >-
            A webhook of the app {{ $labels.app }} refuses events of {{ $labels.instance }}.
          runbook: docs/operate/runbook.md#switchboardappwebhookfailing

      - alert: SwitchboardWebhookEventsLost
        expr: |
          sum without (outcome) (increase(switchboard_webhook_events_total{outcome="dead"}[15m])) > 0
          or sum without (result) (increase(switchboard_app_webhook_events_total{result="dropped"}[15m])) > 0
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.instance }} has given up events of a webhook.
          runbook: docs/operate/runbook.md#switchboardwebhookeventslost

      - alert: SwitchboardBridgeLosesMessages
        expr: |
          sum without (outcome) (
            increase(switchboard_bridge_messages_total{outcome=~"dead|dropped|trimmed"}[15m])
          ) > 0
          or increase(switchboard_bridge_gaps_total[15m]) > 0
          or increase(switchboard_bridge_interruptions_total[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: The bridge {{ $labels.instance }} has given up or missed messages.
          runbook: docs/operate/runbook.md#switchboardbridgelosesmessages

  - name: switchboard-credentials
    rules:
      - alert: SwitchboardCertificateEnds
        expr: switchboard_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: >-
            The certificate for {{ $labels.certificate }} at {{ $labels.instance }} ends within 14
            days, or has ended.
          runbook: docs/operate/runbook.md#switchboardcertificateends

      - alert: SwitchboardCertificateEnded
        expr: |
          switchboard_certificate_expiry_timestamp_seconds < time()
          or switchboard_authority_expiry_timestamp_seconds{setting=~"tls-cert-file|peer-cert-file"} < time()
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: >-
            {{ $labels.instance }} presents a certificate that has ended.
          runbook: docs/operate/runbook.md#switchboardcertificateended

      - alert: SwitchboardAuthorityEnds
        expr: switchboard_authority_expiry_timestamp_seconds - time() < 30 * 86400
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.authority }} in --{{ $labels.setting }} of {{ $labels.instance }} ends
            within 30 days, or has ended.
          runbook: docs/operate/runbook.md#switchboardauthorityends

      # A key that was made for 14 days or less is meant to end.
      - alert: SwitchboardKeyEnds
        expr: |
          max by (namespace, switchboard_cluster, switchboard_cluster_id, app, key) (
            (switchboard_key_expiry_timestamp_seconds and switchboard_key_lifetime_seconds > 14 * 86400)
            * on (namespace, job, instance) group_left (switchboard_cluster, switchboard_cluster_id)
              topk by (namespace, job, instance) (1, switchboard_process_info{role="directory"})
          ) - time() < 7 * 86400
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: >-
            The key {{ $labels.key }} of {{ $labels.switchboard_cluster }} ends within 7 days, or
            has ended.
          runbook: docs/operate/runbook.md#switchboardkeyends

      - alert: SwitchboardReloadFailing
        expr: switchboard_credentials_reload_failing == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.instance }} can't use the files of a credential ({{ $labels.credential }}).
          runbook: docs/operate/runbook.md#switchboardreloadfailing

      - alert: SwitchboardSecretsDiffer
        expr: |
          group by (namespace, switchboard_cluster, switchboard_cluster_id) (switchboard_process_info)
          and on (switchboard_cluster_id) stddev by (switchboard_cluster_id) (
            switchboard_process_info{switchboard_cluster_id!=""}
            * on (namespace, job, instance) group_left ()
              max by (namespace, job, instance) (switchboard_cluster_secrets_checksum)
          ) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: Processes of {{ $labels.switchboard_cluster }} have different cluster secrets.
          runbook: docs/operate/runbook.md#switchboardsecretsdiffer

      - alert: SwitchboardAppSecretUnreadable
        expr: |
          max by (namespace, switchboard_cluster, switchboard_cluster_id) (
            switchboard_app_secrets_unreadable
            * on (namespace, job, instance) group_left (switchboard_cluster, switchboard_cluster_id)
              topk by (namespace, job, instance) (1, switchboard_process_info{role="directory"})
          ) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: >-
            Directory nodes of {{ $labels.switchboard_cluster }} can't decrypt the secret of an
            app.
          runbook: docs/operate/runbook.md#switchboardappsecretunreadable
