# `promtool test rules upgrade.test.yml`: tests the alert that takes days. It has a file of its own, because all tests of a
# file share one interval.
rule_files: [alerts.yml]
evaluation_interval: 1h
tests:
  - name: an upgrade that nobody finished, and one that was finished after a day
    interval: 1h
    input_series:
      - {series: 'rollcall_program_feature_level{job="open", instance="a"}', values: "10x8 11x90"}
      - {series: 'rollcall_program_feature_level{job="open", instance="b"}', values: "10x99"}
      - {series: 'rollcall_feature_level{job="open", instance="a"}', values: "10x99"}
      - {series: 'rollcall_program_feature_level{job="done", instance="c"}', values: "10x8 11x90"}
      - {series: 'rollcall_feature_level{job="done", instance="c"}', values: "10x32 11x66"}
    alert_rule_test:
      - {eval_time: 80h, alertname: RollcallUpgradeUnfinished, exp_alerts: []}
      - eval_time: 90h
        alertname: RollcallUpgradeUnfinished
        exp_alerts:
          - exp_labels: {severity: warning, job: open}
            exp_annotations:
              summary: "open: the upgrade to feature level 11 has not been finished for three days"
              description: Until an operator finishes it, the cluster refuses requests that need the new level.
              runbook: docs/OPERATIONS.md#rollcallupgradeunfinished
