# `promtool test rules alerts.test.yml`: tests when the most important alerts fire, and when they do not.
rule_files: [alerts.yml]
evaluation_interval: 15s
tests:
  - name: a cluster without metrics, one that always refused Prometheus, and one with one node left
    interval: 15s
    input_series:
      - {series: 'rollcall_build_info{job="gone", instance="a"}', values: "1x8 stale"}
      - {series: 'rollcall_build_info{job="gone", instance="b"}', values: "1x9 stale"}
      - {series: 'up{job="rollcall-guarded", instance="c"}', values: "0x20"}
      - {series: 'rollcall_build_info{job="rollcall-half", instance="d"}', values: "1x8 stale"}
      - {series: 'rollcall_build_info{job="rollcall-half", instance="e"}', values: "1x20"}
      - {series: 'up{job="rollcall-half", instance="d"}', values: "1x8 0x12"}
      - {series: 'up{job="rollcall-half", instance="e"}', values: "1x20"}
    alert_rule_test:
      - eval_time: 4m
        alertname: RollcallSilent
        exp_alerts:
          - exp_labels: {severity: critical, job: gone}
            exp_annotations:
              summary: "gone: Prometheus gets no metrics from any node"
              description: All nodes are down, unreachable, or refuse Prometheus. No other alert can fire meanwhile.
              runbook: docs/OPERATIONS.md#rollcallsilent
          - exp_labels: {severity: critical, job: rollcall-guarded}
            exp_annotations:
              summary: "rollcall-guarded: Prometheus gets no metrics from any node"
              description: All nodes are down, unreachable, or refuse Prometheus. No other alert can fire meanwhile.
              runbook: docs/OPERATIONS.md#rollcallsilent

  - name: a disk that hangs, and one that is only slow
    interval: 15s
    input_series:
      - {series: 'rollcall_log_flush_waiting_seconds{job="rollcall", instance="a"}', values: "0 0 15 30 0"}
      - {series: 'rollcall_log_flush_waiting_seconds{job="rollcall", instance="b"}', values: "2x4"}
    alert_rule_test:
      - eval_time: 30s
        alertname: RollcallDiskHangs
        exp_alerts:
          - exp_labels: {severity: critical, job: rollcall, instance: a}
            exp_annotations:
              summary: a has waited 15s for a flush of its log
              description: The node acknowledges no write, and counts towards no quorum. Stop no other node.
              runbook: docs/OPERATIONS.md#rollcalldiskhangs
      - {eval_time: 1m, alertname: RollcallDiskHangs, exp_alerts: []}

  - name: a cluster that lost its leader
    interval: 15s
    input_series:
      - {series: 'rollcall_raft_is_leader{job="rollcall", instance="a"}', values: "1x8 0x20"}
      - {series: 'rollcall_raft_is_leader{job="rollcall", instance="b"}', values: "0x28"}
    alert_rule_test:
      - {eval_time: 2m, alertname: RollcallNoLeader, exp_alerts: []}
      - eval_time: 4m
        alertname: RollcallNoLeader
        exp_alerts:
          - exp_labels: {severity: critical, job: rollcall}
            exp_annotations:
              summary: "rollcall has no leader: nothing can be written"
              description: No node that answers is the leader. Writes and heartbeats fail after a wait. No lease expires.
              runbook: docs/OPERATIONS.md#rollcallnoleader

  - name: one of three voters down, and one of five
    interval: 15s
    input_series:
      - {series: 'rollcall_raft_members{job="three", instance="a", role="voter"}', values: "3x20"}
      - {series: 'rollcall_raft_peer_answers{job="three", instance="a", role="voter", peer="2"}', values: "1x20"}
      - {series: 'rollcall_raft_peer_answers{job="three", instance="a", role="voter", peer="3"}', values: "0x20"}
      - {series: 'rollcall_raft_members{job="five", instance="v", role="voter"}', values: "5x20"}
      - {series: 'rollcall_raft_peer_answers{job="five", instance="v", role="voter", peer="2"}', values: "1x20"}
      - {series: 'rollcall_raft_peer_answers{job="five", instance="v", role="voter", peer="3"}', values: "1x20"}
      - {series: 'rollcall_raft_peer_answers{job="five", instance="v", role="voter", peer="4"}', values: "1x20"}
      - {series: 'rollcall_raft_peer_answers{job="five", instance="v", role="voter", peer="5"}', values: "0x20"}
    alert_rule_test:
      - eval_time: 4m
        alertname: RollcallQuorumAtRisk
        exp_alerts:
          - exp_labels: {severity: critical, job: three, instance: a}
            exp_annotations:
              summary: "three loses its quorum if one more voter fails"
              description: Only 2 voters are up, including the leader a. That is just a quorum.
              runbook: docs/OPERATIONS.md#rollcallquorumatrisk

  - name: many instances expire in one cluster, and a few in another
    interval: 15s
    input_series:
      - {series: 'rollcall_expiries_total{job="rack", instance="a"}', values: "0x8 400x20"}
      - {series: 'rollcall_lapses_total{job="rack", instance="a"}', values: "0x28"}
      - {series: 'rollcall_instances{job="rack", instance="a"}', values: "1000x8 600x20"}
      - {series: 'rollcall_expiries_total{job="few", instance="b"}', values: "0x8 30x20"}
      - {series: 'rollcall_lapses_total{job="few", instance="b"}', values: "0x28"}
      - {series: 'rollcall_instances{job="few", instance="b"}', values: "1000x8 970x20"}
    alert_rule_test:
      - eval_time: 4m
        alertname: RollcallMassExpiry
        exp_alerts:
          - exp_labels: {severity: warning, job: rack}
            exp_annotations:
              summary: "rack: 400 instances stopped sending heartbeats in five minutes"
              description: More than a fifth of all instances lapsed. Their machines failed, or cannot reach Rollcall.
              runbook: docs/OPERATIONS.md#rollcallmassexpiry

  - name: a cluster that makes no backups any more, one that does, and one that never should
    interval: 15s
    input_series:
      - {series: 'rollcall_backup_age_seconds{job="late", instance="a"}', values: "90000x80"}
      - {series: 'rollcall_backup_age_seconds{job="late", instance="b"}', values: "99000x80"}
      - {series: 'rollcall_backup_interval_seconds{job="late", instance="a"}', values: "21600x80"}
      - {series: 'rollcall_backup_interval_seconds{job="late", instance="b"}', values: "0x80"}
      - {series: 'rollcall_backup_age_seconds{job="fresh", instance="c"}', values: "20000x80"}
      - {series: 'rollcall_backup_age_seconds{job="fresh", instance="d"}', values: "90000x80"}
      - {series: 'rollcall_backup_interval_seconds{job="fresh", instance="c"}', values: "21600x80"}
      - {series: 'rollcall_backup_age_seconds{job="off", instance="e"}', values: "90000x80"}
      - {series: 'rollcall_backup_interval_seconds{job="off", instance="e"}', values: "0x80"}
    alert_rule_test:
      - {eval_time: 10m, alertname: RollcallBackupOld, exp_alerts: []}
      - eval_time: 18m
        alertname: RollcallBackupOld
        exp_alerts:
          - exp_labels: {severity: warning, job: late}
            exp_annotations:
              summary: "late: the last backup is 1d 1h 0m 0s old"
              description: The nodes should have made at least two backups since then. Their warnings say what prevents them.
              runbook: docs/OPERATIONS.md#rollcallbackupold

  - name: a node whose readers' threads are busy, and one that has more of them
    interval: 15s
    input_series:
      - {series: 'rollcall_reader_cpu_seconds_total{instance="a"}', values: "0+14x80"}
      - {series: 'rollcall_reader_cpu_seconds_total{instance="b"}', values: "0+14x80"}
      - {series: 'rollcall_reader_threads{instance="a"}', values: "1x80"}
      - {series: 'rollcall_reader_threads{instance="b"}', values: "4x80"}
    alert_rule_test:
      - eval_time: 18m
        alertname: RollcallReadersOverloaded
        exp_alerts:
          - exp_labels: {severity: warning, instance: a}
            exp_annotations:
              summary: "a: clients ask for more long lists than the node can make"
              description: These reads wait or get 503. Heartbeats go first, so no lease is at risk.
              runbook: docs/OPERATIONS.md#rollcallreadersoverloaded

  - name: a node whose state begins to differ
    interval: 15s
    input_series:
      - {series: 'rollcall_digest_mismatches{job="rollcall", instance="a"}', values: "0x8 2x8"}
    alert_rule_test:
      - {eval_time: 1m, alertname: RollcallStateDiffers, exp_alerts: []}
      - eval_time: 3m
        alertname: RollcallStateDiffers
        exp_alerts:
          - exp_labels: {severity: critical, job: rollcall, instance: a}
            exp_annotations:
              summary: a has another registry than 2 of its peers
              description: Their digests differ at the same log index, so answers depend on the node. Keep the data of all.
              runbook: docs/OPERATIONS.md#rollcallstatediffers

  - name: an issuer that fails for a moment, and then for long
    interval: 1m
    input_series:
      - {series: 'rollcall_issuers_failing{job="rollcall", instance="a"}', values: "0 1 1 0 1x10"}
    alert_rule_test:
      - {eval_time: 7m, alertname: RollcallIssuerFailing, exp_alerts: []}
      - eval_time: 10m
        alertname: RollcallIssuerFailing
        exp_alerts:
          - exp_labels: {severity: warning, job: rollcall, instance: a}
            exp_annotations:
              summary: a cannot fetch the keys of 1 of its issuers
              description: It uses the last keys. Tokens with a new key do not work, and those with a withdrawn one still do.
              runbook: docs/OPERATIONS.md#rollcallissuerfailing

  - name: checks contradicted for a moment, and then for long
    interval: 1m
    input_series:
      - {series: 'rollcall_checks_contradicted{job="rollcall", instance="a"}', values: "0 1 0 9x10"}
    alert_rule_test:
      - {eval_time: 4m, alertname: RollcallChecksContradicted, exp_alerts: []}
      - eval_time: 6m
        alertname: RollcallChecksContradicted
        exp_alerts:
          - exp_labels: {severity: warning, job: rollcall, instance: a}
            exp_annotations:
              summary: a fails 9 health checks whose instances answer other nodes
              description: The others have taken these checks over. With a second such node, healthy instances can be hidden.
              runbook: docs/OPERATIONS.md#rollcallcheckscontradicted

  - name: checks without a result for a moment, and then for long
    interval: 1m
    input_series:
      - {series: 'rollcall_checks_without_result{job="rollcall", instance="a"}', values: "0 1 0 9x10"}
    alert_rule_test:
      - {eval_time: 4m, alertname: RollcallChecksWithoutResult, exp_alerts: []}
      - eval_time: 6m
        alertname: RollcallChecksWithoutResult
        exp_alerts:
          - exp_labels: {severity: warning, job: rollcall, instance: a}
            exp_annotations:
              summary: a has 9 health checks without a result
              description: Their instances keep their last status, also if they have failed since.
              runbook: docs/OPERATIONS.md#rollcallcheckswithoutresult

  - name: a service that is down at all nodes, and one that is down only at a node without a leader
    interval: 1m
    input_series:
      - {series: 'rollcall_raft_leader_known{job="rollcall", instance="a"}', values: "1x10"}
      - {series: 'rollcall_raft_leader_known{job="rollcall", instance="b"}', values: "0x10"}
      - {series: 'rollcall_service_down{job="rollcall", instance="a", tenant="shop", service="web"}', values: "_ _ 1x8"}
      - {series: 'rollcall_service_down{job="rollcall", instance="b", tenant="shop", service="web"}', values: "_ _ 1x8"}
      - {series: 'rollcall_service_down{job="rollcall", instance="b", tenant="shop", service="old"}', values: "1x10"}
    alert_rule_test:
      - {eval_time: 2m, alertname: RollcallServiceOutage, exp_alerts: []}
      - eval_time: 4m
        alertname: RollcallServiceOutage
        exp_alerts:
          - exp_labels: {severity: critical, job: rollcall, tenant: shop, service: web}
            exp_annotations:
              summary: "rollcall: the service web of the tenant shop is down"
              description: It has served, and none of its instances works now.
              runbook: docs/OPERATIONS.md#rollcallserviceoutage

  - name: more services than series, at two nodes
    interval: 1m
    input_series:
      - {series: 'rollcall_service_series_truncated{job="rollcall", instance="a"}', values: "0x4 1x20"}
      - {series: 'rollcall_service_series_truncated{job="rollcall", instance="b"}', values: "0x4 1x20"}
    alert_rule_test:
      - {eval_time: 4m, alertname: RollcallServiceSeriesTruncated, exp_alerts: []}
      - eval_time: 7m
        alertname: RollcallServiceSeriesTruncated
        exp_alerts:
          - exp_labels: {severity: warning, job: rollcall}
            exp_annotations:
              summary: rollcall has too many services for all to have metrics
              description: The tenants with the most services lose series. Their outages may fire no RollcallServiceOutage.
              runbook: docs/OPERATIONS.md#rollcallserviceseriestruncated

  - name: an alert target that fails for a moment, and then for long
    interval: 1m
    input_series:
      - {series: 'rollcall_alert_targets_failing{job="rollcall", instance="a"}', values: "0 1 0 1x10"}
    alert_rule_test:
      - {eval_time: 4m, alertname: RollcallAlertTargetFailing, exp_alerts: []}
      - eval_time: 6m
        alertname: RollcallAlertTargetFailing
        exp_alerts:
          - exp_labels: {severity: critical, job: rollcall}
            exp_annotations:
              summary: rollcall cannot send alerts to 1 of its targets
              description: A service can go down meanwhile, and these targets page nobody.
              runbook: docs/OPERATIONS.md#rollcallalerttargetfailing

  - name: a token that ends in eight days, and then one that ends in two
    interval: 1m
    input_series:
      - {series: 'rollcall_token_expiry_timestamp_seconds{job="rollcall", instance="a"}', values: "691200x9 174000x10"}
    alert_rule_test:
      - {eval_time: 9m, alertname: RollcallTokenExpires, exp_alerts: []}
      - eval_time: 20m
        alertname: RollcallTokenExpires
        exp_alerts:
          - exp_labels: {severity: warning, job: rollcall}
            exp_annotations:
              summary: "rollcall: a token in use ends in 2d 0h 0m 0s"
              description: After that, the instances of its clients expire together. `rollcall doctor` names the token.
              runbook: docs/OPERATIONS.md#rollcalltokenexpires
