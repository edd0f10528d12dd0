# Prometheus alerts for a Rollcall cluster. One `job` is one cluster; each node is one `instance`.
# docs/OPERATIONS.md has a section on each alert, under its name.
groups:
  - name: rollcall-cluster
    rules:
      # The other rules need metrics, so they cannot fire for a cluster without any. The last line covers a cluster that never
      # had metrics. It finds that cluster by the name of its job.
      - alert: RollcallSilent
        expr: |
          count by (job) (last_over_time(rollcall_build_info[1d])) unless count by (job) (rollcall_build_info)
            or max by (job) (up{job=~"rollcall.*"}) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{$labels.job}}: Prometheus gets no metrics from any node"
          description: All nodes are down, unreachable, or refuse Prometheus. No other alert can fire meanwhile.
          runbook: docs/OPERATIONS.md#rollcallsilent

      - alert: RollcallNoLeader
        expr: sum by (job) (rollcall_raft_is_leader) == 0
        for: 15s
        labels: {severity: critical}
        annotations:
          summary: "{{$labels.job}} has no leader: nothing can be written"
          description: No node that answers is the leader. Writes and heartbeats fail after a wait. No lease expires.
          runbook: docs/OPERATIONS.md#rollcallnoleader

      - alert: RollcallClusterTimeStands
        expr: max by (job) (delta(rollcall_cluster_time_seconds[1m])) < 30
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{$labels.job}}'s cluster time stands still: its leader has no quorum"
          description: Cluster time moved {{$value | humanize}} s in a minute. No write commits, and no lease expires.
          runbook: docs/OPERATIONS.md#rollcallclustertimestands

      - alert: RollcallQuorumAtRisk
        expr: |
          (sum by (job, instance) (rollcall_raft_peer_answers{role="voter"}) + 1)
            <= (floor(max by (job, instance) (rollcall_raft_members{role="voter"}) / 2) + 1)
          and max by (job, instance) (rollcall_raft_members{role="voter"}) > 2
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{$labels.job}} loses its quorum if one more voter fails"
          description: Only {{$value}} voters are up, including the leader {{$labels.instance}}. That is just a quorum.
          runbook: docs/OPERATIONS.md#rollcallquorumatrisk

      - alert: RollcallMemberUnreachable
        expr: rollcall_raft_peer_answers == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{$labels.job}}: node {{$labels.peer}} does not answer its leader"
          description: The leader {{$labels.instance}} gets no answer from {{$labels.role}} {{$labels.peer}} for two minutes.
          runbook: docs/OPERATIONS.md#rollcallmemberunreachable

      - alert: RollcallPeerLags
        expr: rollcall_raft_peer_lag_entries > 10000
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{$labels.job}}: node {{$labels.peer}} is {{$value}} entries behind"
          description: It is slower than the leader {{$labels.instance}}. If it falls too far behind, it needs a snapshot.
          runbook: docs/OPERATIONS.md#rollcallpeerlags

      - alert: RollcallLeaderChanges
        expr: max by (job) (increase(rollcall_leader_changes_total[10m])) > 5
        labels: {severity: warning}
        annotations:
          summary: "{{$labels.job}} changed its leader {{$value | humanize}} times in ten minutes"
          description: Slow disks, overloaded machines or a bad network cause elections.
          runbook: docs/OPERATIONS.md#rollcallleaderchanges

      - alert: RollcallUpgradeUnfinished
        expr: max by (job) (rollcall_program_feature_level) > max by (job) (rollcall_feature_level)
        for: 3d
        labels: {severity: warning}
        annotations:
          summary: "{{$labels.job}}: the upgrade to feature level {{$value}} has not been finished for three days"
          description: Until an operator finishes it, the cluster refuses requests that need the new level.
          runbook: docs/OPERATIONS.md#rollcallupgradeunfinished

      - alert: RollcallMassExpiry
        expr: |
          max by (job) (increase(rollcall_expiries_total[5m]) + increase(rollcall_lapses_total[5m])) > 20
          and max by (job) (increase(rollcall_expiries_total[5m]) + increase(rollcall_lapses_total[5m]))
            > 0.2 * max by (job) (max_over_time(rollcall_instances[5m]))
        labels: {severity: warning}
        annotations:
          summary: "{{$labels.job}}: {{$value | humanize}} instances stopped sending heartbeats in five minutes"
          description: More than a fifth of all instances lapsed. Their machines failed, or cannot reach Rollcall.
          runbook: docs/OPERATIONS.md#rollcallmassexpiry

      - alert: RollcallRenewalsLate
        expr: |
          sum by (job) (rate(rollcall_renewal_margin_ratio_bucket{le="0.2"}[5m]))
            / sum by (job) (rate(rollcall_renewal_margin_ratio_count[5m])) > 0.1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{$labels.job}}: {{$value | humanizePercentage}} of the heartbeats arrive late"
          description: They arrive with at most a fifth of the TTL left. A short delay would expire healthy instances.
          runbook: docs/OPERATIONS.md#rollcallrenewalslate

      - alert: RollcallBackupOld
        expr: |
          min by (job) (rollcall_backup_age_seconds) > 2 * max by (job) (rollcall_backup_interval_seconds)
          and max by (job) (rollcall_backup_interval_seconds) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{$labels.job}}: the last backup is {{$value | humanizeDuration}} old"
          description: The nodes should have made at least two backups since then. Their warnings say what prevents them.
          runbook: docs/OPERATIONS.md#rollcallbackupold

  - name: rollcall-node
    rules:
      - alert: RollcallNotCaughtUp
        expr: rollcall_caught_up == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{$labels.instance}} has not caught up for five minutes"
          description: It refuses reads until it has caught up once since its start.
          runbook: docs/OPERATIONS.md#rollcallnotcaughtup

      - alert: RollcallStale
        expr: rollcall_staleness_seconds > 10
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{$labels.instance}} answers local reads with data up to {{$value | humanizeDuration}} old"
          description: It has had no contact with a leader that has a quorum. It still answers local reads.
          runbook: docs/OPERATIONS.md#rollcallstale

      - alert: RollcallDiskHangs
        expr: rollcall_log_flush_waiting_seconds > 10
        labels: {severity: critical}
        annotations:
          summary: "{{$labels.instance}} has waited {{$value | humanizeDuration}} for a flush of its log"
          description: The node acknowledges no write, and counts towards no quorum. Stop no other node.
          runbook: docs/OPERATIONS.md#rollcalldiskhangs

      - alert: RollcallAuditHangs
        expr: rollcall_audit_waiting_seconds > 10
        labels: {severity: critical}
        annotations:
          summary: "{{$labels.instance}} has waited {{$value | humanizeDuration}} for its audit log"
          description: Changes at this node fail. Lookups and heartbeats go on.
          runbook: docs/OPERATIONS.md#rollcallaudithangs

      - alert: RollcallFlushSlow
        expr: |
          histogram_quantile(0.99,
            sum by (job, instance, le) (rate(rollcall_log_flush_duration_seconds_bucket[5m]))) > 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{$labels.instance}} flushes its log slowly: {{$value | humanizeDuration}} at the 99th percentile"
          description: Every write waits for a majority to flush. One longer than the election timeout causes an election.
          runbook: docs/OPERATIONS.md#rollcallflushslow

      - alert: RollcallRefuses
        expr: |
          sum by (job, instance)
            (rate(rollcall_refusals_total{code=~"overloaded|no_leader|not_ready|outcome_unknown|too_stale|too_many_watchers"}[5m]))
            / sum by (job, instance) (rate(rollcall_http_requests_total[5m])) > 0.01
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{$labels.instance}} refuses {{$value | humanizePercentage}} of its requests"
          description: The requests are valid. The node is overloaded, has no leader, or its state is too old.
          runbook: docs/OPERATIONS.md#rollcallrefuses

      - alert: RollcallQueueFills
        expr: rollcall_queue_bytes > 64 * 1024 * 1024
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{$labels.instance}}: {{$value | humanize1024}}B of writes are queued"
          description: The node refuses registrations from 96 MiB on, and heartbeats from 128 MiB on.
          runbook: docs/OPERATIONS.md#rollcallqueuefills

      - alert: RollcallResyncs
        expr: increase(rollcall_watch_resyncs_total[10m]) > 100
        labels: {severity: warning}
        annotations:
          summary: "{{$labels.instance}} disconnected {{$value | humanize}} slow watchers in ten minutes"
          description: They read more slowly than the registry changes. They reconnect and resume.
          runbook: docs/OPERATIONS.md#rollcallresyncs

      - alert: RollcallDiskFills
        expr: |
          rollcall_data_filesystem_free_bytes / rollcall_data_filesystem_size_bytes < 0.1
            and rollcall_data_filesystem_free_bytes < 20 * 1024 * 1024 * 1024
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{$labels.instance}} has {{$value | humanizePercentage}} of its data disk left"
          description: A node whose disk is full stops.
          runbook: docs/OPERATIONS.md#rollcalldiskfills

      - alert: RollcallFewFiles
        expr: (process_open_fds / process_max_fds > 0.8) and on (job, instance) rollcall_build_info
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{$labels.instance}} uses {{$value | humanizePercentage}} of its file descriptors"
          description: Without free descriptors, it cannot accept connections.
          runbook: docs/OPERATIONS.md#rollcallfewfiles

      - alert: RollcallStateDiffers
        expr: rollcall_digest_mismatches > 0
        labels: {severity: critical}
        annotations:
          summary: "{{$labels.instance}} has another registry than {{$value}} of its peers"
          description: Their digests differ at the same log index, so answers depend on the node. Keep the data of all.
          runbook: docs/OPERATIONS.md#rollcallstatediffers

      - alert: RollcallIssuerFailing
        expr: rollcall_issuers_failing > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{$labels.instance}} cannot fetch the keys of {{$value}} of its issuers"
          description: It uses the last keys. Tokens with a new key do not work, and those with a withdrawn one still do.
          runbook: docs/OPERATIONS.md#rollcallissuerfailing

      - alert: RollcallChecksContradicted
        expr: rollcall_checks_contradicted > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{$labels.instance}} fails {{$value}} health checks whose instances answer other nodes"
          description: The others have taken these checks over. With a second such node, healthy instances can be hidden.
          runbook: docs/OPERATIONS.md#rollcallcheckscontradicted

      - alert: RollcallChecksWithoutResult
        expr: rollcall_checks_without_result > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{$labels.instance}} has {{$value}} health checks without a result"
          description: Their instances keep their last status, also if they have failed since.
          runbook: docs/OPERATIONS.md#rollcallcheckswithoutresult

      - alert: RollcallClockOff
        expr: abs(rollcall_clock_offset_seconds) > 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{$labels.instance}} has a clock that differs from a peer's by {{$value}} s"
          description: Leases do not depend on this clock, but displayed times do.
          runbook: docs/OPERATIONS.md#rollcallclockoff

      - alert: RollcallReadersOverloaded
        expr: >-
          rate(rollcall_reader_cpu_seconds_total[5m]) / rollcall_reader_threads > 0.8
          or rate(rollcall_readers_refused_total[5m]) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{$labels.instance}}: clients ask for more long lists than the node can make"
          description: These reads wait or get 503. Heartbeats go first, so no lease is at risk.
          runbook: docs/OPERATIONS.md#rollcallreadersoverloaded

      - alert: RollcallRestarts
        expr: (changes(process_start_time_seconds[1h]) > 3) and on (job, instance) rollcall_build_info
        labels: {severity: warning}
        annotations:
          summary: "{{$labels.instance}} was started {{$value}} times in an hour"
          description: Its log has the reason.
          runbook: docs/OPERATIONS.md#rollcallrestarts

      - alert: RollcallCertificateExpires
        expr: rollcall_tls_certificate_expiry_timestamp_seconds - time() < 7 * 86400
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{$labels.instance}}: the certificate of the {{$labels.port}} port expires in {{$value | humanizeDuration}}"
          description: After that, clients and peers refuse to connect to the node.
          runbook: docs/OPERATIONS.md#rollcallcertificateexpires

      - alert: RollcallCertificateStale
        expr: rollcall_tls_certificate_stale == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{$labels.instance}}: the new certificate of the {{$labels.port}} port cannot be used"
          description: The node still uses the old certificate. A restart would fail.
          runbook: docs/OPERATIONS.md#rollcallcertificatestale

      - alert: RollcallTokenExpires
        expr: min by (job) (rollcall_token_expiry_timestamp_seconds) - time() < 7 * 86400
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{$labels.job}}: a token in use ends in {{$value | humanizeDuration}}"
          description: After that, the instances of its clients expire together. `rollcall doctor` names the token.
          runbook: docs/OPERATIONS.md#rollcalltokenexpires

  - name: rollcall-services
    rules:
      # A node without a leader has old data. The minute lets the last replica of a Eureka service stop in order.
      - alert: RollcallServiceOutage
        expr: max by (job, tenant, service) (rollcall_service_down and on (job, instance) rollcall_raft_leader_known == 1) == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{$labels.job}}: the service {{$labels.service}} of the tenant {{$labels.tenant}} is down"
          description: It has served, and none of its instances works now.
          runbook: docs/OPERATIONS.md#rollcallserviceoutage

      - alert: RollcallServiceSeriesTruncated
        expr: max by (job) (rollcall_service_series_truncated) == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{$labels.job}} has too many services for all to have metrics"
          description: The tenants with the most services lose series. Their outages may fire no RollcallServiceOutage.
          runbook: docs/OPERATIONS.md#rollcallserviceseriestruncated

      - alert: RollcallAlertTargetFailing
        expr: max by (job) (rollcall_alert_targets_failing) > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{$labels.job}} cannot send alerts to {{$value}} of its targets"
          description: A service can go down meanwhile, and these targets page nobody.
          runbook: docs/OPERATIONS.md#rollcallalerttargetfailing
