# Like alerts.yml, for the alerts that take hours or days to fire.
rule_files: [rules.yml]
evaluation_interval: 30m
tests:
  - name: daily full scans stop completing, and the scanners restart
    interval: 5m
    input_series:
      - { series: 'trimtab_scan_interval_seconds{job="a", instance="i"}', values: '86400x2400' }
      - { series: 'trimtab_scan_interval_seconds{job="b", instance="i"}', values: '0x2400' }
      - { series: 'trimtab_scan_last_complete_timestamp_seconds{job="a", instance="i"}', values: '1x287 86400x287 172800x131 0x1600' }
      - { series: 'trimtab_scan_last_complete_timestamp_seconds{job="b", instance="i"}', values: '1x2400' }
    alert_rule_test:
      - { eval_time: 50h, alertname: TrimtabNoCompleteScan, exp_alerts: [] }
      - { eval_time: 90h, alertname: TrimtabNoCompleteScan, exp_alerts: [] }
      - { eval_time: 98h, alertname: TrimtabNoCompleteScan, exp_alerts: [] }
      - { eval_time: 106h, alertname: TrimtabNoCompleteScan, exp_alerts: [{ exp_labels: { severity: warning, job: a } }] }

  - name: the first full scan is still running
    interval: 5m
    input_series:
      - { series: 'trimtab_scan_interval_seconds{job="a", instance="i"}', values: '60x100' }
      - { series: 'trimtab_scan_last_complete_timestamp_seconds{job="a", instance="i"}', values: '0x100' }
    alert_rule_test:
      - { eval_time: 6h, alertname: TrimtabNoCompleteScan, exp_alerts: [] }
      - { eval_time: 8h, alertname: TrimtabNoCompleteScan, exp_alerts: [{ exp_labels: { severity: warning, job: a } }] }

  - name: a few topics are not evaluated, then most
    interval: 10m
    input_series:
      - { series: 'trimtab_scan_topics_total{job="a", instance="i"}', values: '0+100x400' }
      - { series: 'trimtab_scan_unknown_total{job="a", instance="i"}', values: '0+5x200 1000+90x200' }
    alert_rule_test:
      - { eval_time: 30h, alertname: TrimtabMuchUnknown, exp_alerts: [] }
      - { eval_time: 60h, alertname: TrimtabMuchUnknown, exp_alerts: [{ exp_labels: { severity: warning, job: a } }] }

  - name: one cluster accepts actions but frees nothing, another frees data
    interval: 30m
    input_series:
      - { series: 'trimtab_outcomes_total{job="a", instance="i", status="pending"}', values: '0+2x100' }
      - { series: 'trimtab_freed_bytes_total{job="a", instance="i"}', values: '0x100' }
      - { series: 'trimtab_outcomes_total{job="b", instance="i", status="pending"}', values: '0+2x100' }
      - { series: 'trimtab_freed_bytes_total{job="b", instance="i"}', values: '0+9x100' }
    alert_rule_test:
      - { eval_time: 2h, alertname: TrimtabNothingFreed, exp_alerts: [] }
      - { eval_time: 30h, alertname: TrimtabNothingFreed, exp_alerts: [{ exp_labels: { severity: warning, job: a } }] }

  - name: due work is done on some targets only
    interval: 30m
    input_series:
      # Every scrape falls between a scan and its actions.
      - { series: 'trimtab_work_due_timestamp_seconds{job="a", instance="scanner", target="busy"}', values: '0+1800x24' }
      - { series: 'trimtab_work_done_timestamp_seconds{job="a", instance="audit", target="busy"}', values: '_ 10+1800x23' }
      # The audit worker exits, and the executor's clock is behind.
      - { series: 'trimtab_work_due_timestamp_seconds{job="a", instance="scanner", target="finished"}', values: '_ 1000x23' }
      - { series: 'trimtab_work_done_timestamp_seconds{job="a", instance="audit", target="finished"}', values: '_ 990' }
      # One scan, a restart of the scanner, and no executor or audit worker.
      - { series: 'trimtab_work_due_timestamp_seconds{job="a", instance="scanner", target="alone"}', values: '_ 1000' }
      - { series: 'trimtab_work_due_timestamp_seconds{job="a", instance="scanner", target="stalls"}', values: '0+1800x24' }
      - { series: 'trimtab_work_done_timestamp_seconds{job="a", instance="audit", target="stalls"}', values: '0+1800x4 7200x13 34200+1800x5' }
    alert_rule_test:
      - eval_time: 3h
        alertname: TrimtabDueWorkNotDone
        exp_alerts: []
      - eval_time: 4h
        alertname: TrimtabDueWorkNotDone
        exp_alerts:
          - { exp_labels: { severity: warning, job: a, target: alone } }
      - eval_time: 8h
        alertname: TrimtabDueWorkNotDone
        exp_alerts:
          - { exp_labels: { severity: warning, job: a, target: alone } }
          - { exp_labels: { severity: warning, job: a, target: stalls } }
      - eval_time: 11h
        alertname: TrimtabDueWorkNotDone
        exp_alerts:
          - { exp_labels: { severity: warning, job: a, target: alone } }
