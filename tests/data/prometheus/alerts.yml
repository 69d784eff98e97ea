# For `promtool test rules`: each alert fires in its case, and stays quiet in a similar one.
rule_files: [rules.yml]
evaluation_interval: 1m
tests:
  - name: no process is scraped
    interval: 1m
    input_series: []
    alert_rule_test:
      - { eval_time: 9m, alertname: TrimtabAbsent, exp_alerts: [] }
      - { eval_time: 11m, alertname: TrimtabAbsent, exp_alerts: [{ exp_labels: { severity: warning } }] }

  - name: a process is scraped
    interval: 1m
    input_series:
      - { series: 'trimtab_build_info{job="a", instance="i", version="1", role="scanner"}', values: '1x60' }
    alert_rule_test:
      - { eval_time: 30m, alertname: TrimtabAbsent, exp_alerts: [] }

  - name: a check fails briefly, then permanently
    interval: 1m
    input_series:
      - { series: 'trimtab_check{job="a", instance="i", check="bus"}', values: '1x10 0x5 1x10 0x20' }
      - { series: 'trimtab_check{job="a", instance="i", check="work"}', values: '1x60' }
    alert_rule_test:
      - { eval_time: 25m, alertname: TrimtabNotReady, exp_alerts: [] }
      - eval_time: 40m
        alertname: TrimtabNotReady
        exp_alerts: [{ exp_labels: { severity: warning, job: a, instance: i, check: bus } }]

  - name: the store loses its protections, and they are restored
    interval: 1m
    input_series:
      - { series: 'trimtab_check{job="a", instance="i", check="protections"}', values: '1x10 0x20 1x10' }
    alert_rule_test:
      - { eval_time: 12m, alertname: TrimtabProtectionsUnverified, exp_alerts: [] }
      - eval_time: 20m
        alertname: TrimtabProtectionsUnverified
        exp_alerts: [{ exp_labels: { severity: critical, job: a, instance: i } }]
      - { eval_time: 35m, alertname: TrimtabProtectionsUnverified, exp_alerts: [] }

  - name: an unplanned change stops a target until it is confirmed
    interval: 1m
    input_series:
      - { series: 'trimtab_target_stopped{job="a", instance="i", target="east"}', values: '0x10 1x60 0x20' }
    alert_rule_test:
      - { eval_time: 10m, alertname: TrimtabTargetStopped, exp_alerts: [] }
      - { eval_time: 70m, alertname: TrimtabTargetStopped, exp_alerts: [{ exp_labels: { severity: critical, job: a, target: east } }] }
      - { eval_time: 75m, alertname: TrimtabTargetStopped, exp_alerts: [] }

  - name: an action frees more than predicted
    interval: 1m
    input_series:
      - { series: 'trimtab_outcomes_beyond_total{job="a", instance="i"}', values: '0x20 1x60' }
    alert_rule_test:
      - { eval_time: 20m, alertname: TrimtabFreedMoreThanPredicted, exp_alerts: [] }
      - { eval_time: 25m, alertname: TrimtabFreedMoreThanPredicted, exp_alerts: [{ exp_labels: { severity: critical, job: a } }] }
      - { eval_time: 40m, alertname: TrimtabFreedMoreThanPredicted, exp_alerts: [] }

  - name: the audit log cannot be written
    interval: 1m
    input_series:
      - { series: 'trimtab_record_failures_total{job="a", instance="i"}', values: '0x10 3x20' }
    alert_rule_test:
      - { eval_time: 10m, alertname: TrimtabRecordNotWritten, exp_alerts: [] }
      - eval_time: 12m
        alertname: TrimtabRecordNotWritten
        exp_alerts: [{ exp_labels: { severity: critical, job: a, instance: i } }]
      - { eval_time: 20m, alertname: TrimtabRecordNotWritten, exp_alerts: [] }

  - name: an event is dead-lettered
    interval: 1m
    input_series:
      - { series: 'trimtab_events_dead_total{job="a", instance="i", role="decider"}', values: '0x10 1x40' }
      - { series: 'trimtab_events_dead_total{job="a", instance="i", role="audit"}', values: '5x50' }
    alert_rule_test:
      - { eval_time: 10m, alertname: TrimtabGivenUp, exp_alerts: [] }
      - { eval_time: 12m, alertname: TrimtabGivenUp, exp_alerts: [{ exp_labels: { severity: warning, job: a, role: decider } }] }
      - { eval_time: 30m, alertname: TrimtabGivenUp, exp_alerts: [] }

  - name: one action fails, then many
    interval: 1m
    input_series:
      - { series: 'trimtab_outcomes_total{job="a", instance="i", status="done"}', values: '0+10x60 600x120' }
      - { series: 'trimtab_outcomes_total{job="a", instance="i", status="pending"}', values: '0x180' }
      - { series: 'trimtab_outcomes_total{job="a", instance="i", status="skipped"}', values: '0+50x180' }
      - { series: 'trimtab_outcomes_total{job="a", instance="i", status="failed"}', values: '0x30 1x30 2+5x60' }
    alert_rule_test:
      - { eval_time: 59m, alertname: TrimtabActsFail, exp_alerts: [] }
      - { eval_time: 95m, alertname: TrimtabActsFail, exp_alerts: [{ exp_labels: { severity: warning, job: a } }] }

  - name: no new outcomes
    interval: 1m
    input_series:
      - { series: 'trimtab_outcomes_total{job="a", instance="i", status="done"}', values: '7x60' }
      - { series: 'trimtab_outcomes_total{job="a", instance="i", status="failed"}', values: '7x60' }
    alert_rule_test:
      - { eval_time: 59m, alertname: TrimtabActsFail, exp_alerts: [] }

  - name: a safety limit stops a scan until it is confirmed
    interval: 1m
    input_series:
      - { series: 'trimtab_scan_stopped{job="a", instance="i"}', values: '0x10 1x20 0x60' }
      - { series: 'trimtab_outcomes_skipped_total{job="a", instance="i", why="caps"}', values: '0x10 9x80' }
    alert_rule_test:
      - { eval_time: 12m, alertname: TrimtabScanStopped, exp_alerts: [] }
      - { eval_time: 20m, alertname: TrimtabScanStopped, exp_alerts: [{ exp_labels: { severity: warning, job: a } }] }
      - { eval_time: 20m, alertname: TrimtabLimitReached, exp_alerts: [] }
      - { eval_time: 35m, alertname: TrimtabScanStopped, exp_alerts: [] }

  - name: a scan's budget is used up
    interval: 1m
    input_series:
      - { series: 'trimtab_scan_stopped{job="a", instance="i"}', values: '0x180' }
      - { series: 'trimtab_outcomes_skipped_total{job="a", instance="i", why="caps"}', values: '0x10 9x170' }
      - { series: 'trimtab_outcomes_skipped_total{job="a", instance="i", why="changed"}', values: '0+1x180' }
    alert_rule_test:
      - { eval_time: 10m, alertname: TrimtabLimitReached, exp_alerts: [] }
      - { eval_time: 15m, alertname: TrimtabLimitReached, exp_alerts: [{ exp_labels: { severity: info, job: a } }] }
      - { eval_time: 90m, alertname: TrimtabLimitReached, exp_alerts: [] }

  - name: an executor's clock is wrong
    interval: 1m
    input_series:
      - { series: 'trimtab_outcomes_skipped_total{job="a", instance="i", why="clock"}', values: '0x10 9x80' }
    alert_rule_test:
      - { eval_time: 15m, alertname: TrimtabClockSkew, exp_alerts: [{ exp_labels: { severity: warning, job: a, instance: i } }] }
      - { eval_time: 90m, alertname: TrimtabClockSkew, exp_alerts: [] }

  - name: decisions wait for a scan to end, then the queue stalls
    interval: 1m
    input_series:
      - { series: 'trimtab_queue_depth{job="a", instance="i", role="executor"}', values: '40x200' }
      - { series: 'trimtab_queue_depth{job="a", instance="i", role="audit"}', values: '3x200' }
      - { series: 'trimtab_events_handled_total{job="a", instance="i", role="executor", result="done"}', values: '0x200' }
      - { series: 'trimtab_events_handled_total{job="a", instance="i", role="audit", result="done"}', values: '0+1x200' }
      - { series: 'trimtab_metadata_operations_total{job="a", instance="i"}', values: '0+900x100 90000x100' }
      - { series: 'trimtab_scan_stopped{job="a", instance="i"}', values: '0x200' }
    alert_rule_test:
      - { eval_time: 100m, alertname: TrimtabQueueStands, exp_alerts: [] }
      - { eval_time: 135m, alertname: TrimtabQueueStands, exp_alerts: [] }
      - { eval_time: 150m, alertname: TrimtabQueueStands, exp_alerts: [{ exp_labels: { severity: warning, job: a, role: executor } }] }

  - name: decisions wait for confirmation
    interval: 1m
    input_series:
      - { series: 'trimtab_queue_depth{job="a", instance="i", role="executor"}', values: '40x200' }
      - { series: 'trimtab_events_handled_total{job="a", instance="i", role="executor", result="done"}', values: '0x200' }
      - { series: 'trimtab_metadata_operations_total{job="a", instance="i"}', values: '9x200' }
      - { series: 'trimtab_scan_stopped{job="a", instance="i"}', values: '1x200' }
    alert_rule_test:
      - { eval_time: 150m, alertname: TrimtabQueueStands, exp_alerts: [] }

  - name: one of two scanners follows changes, then neither
    interval: 1m
    input_series:
      - { series: 'trimtab_follow_watching{job="a", instance="i"}', values: '1x20 0x60' }
      - { series: 'trimtab_follow_watching{job="a", instance="j"}', values: '0x20 1x20 0x60' }
      - { series: 'trimtab_follow_lag_seconds{job="a", instance="i"}', values: '60x40 3600x60' }
    alert_rule_test:
      - { eval_time: 39m, alertname: TrimtabNotFollowing, exp_alerts: [] }
      - { eval_time: 60m, alertname: TrimtabNotFollowing, exp_alerts: [{ exp_labels: { severity: warning, job: a } }] }
      - { eval_time: 39m, alertname: TrimtabFollowLag, exp_alerts: [] }
      - { eval_time: 60m, alertname: TrimtabFollowLag, exp_alerts: [{ exp_labels: { severity: warning, job: a } }] }

  - name: repeated catch-up scans
    interval: 10m
    input_series:
      - { series: 'trimtab_follow_catch_ups_total{job="a", instance="i"}', values: '1x35 3+2x10' }
    alert_rule_test:
      - { eval_time: 5h, alertname: TrimtabFollowCatchesUp, exp_alerts: [] }
      - { eval_time: 7h, alertname: TrimtabFollowCatchesUp, exp_alerts: [{ exp_labels: { severity: info, job: a } }] }

  - name: one bookie's disk fills, and that of its namesake in another cluster does not
    interval: 1m
    input_series:
      - { series: 'trimtab_bookie_disk_used_ratio{job="a", instance="i", instance_id="x", bookie="b:3181"}', values: '0.8x10 0.88x30 0.6x20' }
      - { series: 'trimtab_bookie_disk_used_ratio{job="a", instance="j", instance_id="x", bookie="b:3181"}', values: '0.8x10 0.88x30 0.6x20' }
      - { series: 'trimtab_bookie_disk_used_ratio{job="a", instance="i", instance_id="y", bookie="b:3181"}', values: '0.84x62' }
    alert_rule_test:
      - { eval_time: 20m, alertname: TrimtabBookieDiskFilling, exp_alerts: [] }
      - eval_time: 30m
        alertname: TrimtabBookieDiskFilling
        exp_alerts: [{ exp_labels: { severity: warning, job: a, instance_id: x, bookie: 'b:3181' } }]
      - { eval_time: 45m, alertname: TrimtabBookieDiskFilling, exp_alerts: [] }

  - name: one recovery stalls and another has finished
    interval: 1m
    input_series:
      - { series: 'trimtab_recovery_done_bytes{job="a", instance="i", log_dir="/d"}', values: '0+9x20 180x40' }
      - { series: 'trimtab_recovery_size_bytes{job="a", instance="i", log_dir="/d"}', values: '1000x60' }
      - { series: 'trimtab_recovery_rate_bytes_per_second{job="a", instance="i", log_dir="/d"}', values: '3x20 0x40' }
      - { series: 'trimtab_recovery_done_bytes{job="a", instance="i", log_dir="/e"}', values: '1000x60' }
      - { series: 'trimtab_recovery_size_bytes{job="a", instance="i", log_dir="/e"}', values: '1000x60' }
      - { series: 'trimtab_recovery_rate_bytes_per_second{job="a", instance="i", log_dir="/e"}', values: '0x60' }
    alert_rule_test:
      - { eval_time: 25m, alertname: TrimtabRecoveryStands, exp_alerts: [] }
      - eval_time: 40m
        alertname: TrimtabRecoveryStands
        exp_alerts: [{ exp_labels: { severity: critical, job: a, instance: i, log_dir: /d } }]

  - name: a segment report is forged
    interval: 1m
    input_series:
      - { series: 'trimtab_recovery_reports_refused_total{job="a", instance="i", why="not-believed"}', values: '0x10 1x40' }
      - { series: 'trimtab_recovery_reports_refused_total{job="a", instance="i", why="failed"}', values: '0+1x50' }
    alert_rule_test:
      - { eval_time: 10m, alertname: TrimtabReportNotBelieved, exp_alerts: [] }
      - eval_time: 12m
        alertname: TrimtabReportNotBelieved
        exp_alerts: [{ exp_labels: { severity: warning, job: a, instance: i } }]
