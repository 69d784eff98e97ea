# Alerts for trimtab. Use one Prometheus job per target, because the rules aggregate all processes by job.
#
#   scrape_configs:
#     - job_name: trimtab
#       static_configs: [{ targets: [scanner:8480, decider:8480, executor:8480, audit:8480] }]
#   rule_files: [rules.yml]
#
# `severity` is critical (respond now), warning (respond today) or info. Each alert has a section in docs/runbook.md;
# prefix `runbook_url` with the address where you host it. docs/metrics.md describes the metrics.
groups:
  - name: trimtab
    rules:
      - alert: TrimtabAbsent
        expr: absent(trimtab_build_info)
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "No trimtab process is being scraped"
          description: >-
            No metrics were scraped for 10 minutes. No storage is reclaimed while trimtab is down; data is not at risk.
          runbook_url: docs/runbook.md#trimtababsent

      - alert: TrimtabNotReady
        expr: min by (job, instance, target, check) (trimtab_check) == 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} is not ready: check {{ $labels.check }} fails"
          description: "See /readyz?verbose on {{ $labels.instance }} for the cause."
          runbook_url: docs/runbook.md#trimtabnotready

      - alert: TrimtabProtectionsUnverified
        expr: min by (job, instance, target) (trimtab_check{check="protections"}) == 0
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} runs no action, because protections may be lost"
          description: "Keep its state directory, which has a copy of them. `trimtab status` gives the cause."
          runbook_url: docs/runbook.md#trimtabprotectionsunverified

      - alert: TrimtabTargetStopped
        expr: max by (job, target) (trimtab_target_stopped) == 1
        labels: { severity: critical }
        annotations:
          summary: "An action on {{ $labels.job }} had an effect that its plan did not list"
          description: "Data may be lost. No action starts until an operator confirms. `trimtab status` names the change."
          runbook_url: docs/runbook.md#trimtabtargetstopped

      - alert: TrimtabFreedMoreThanPredicted
        expr: sum by (job) (increase(trimtab_outcomes_beyond_total[15m])) > 0
        labels: { severity: critical }
        annotations:
          summary: "An action on {{ $labels.job }} freed more than predicted"
          description: "Pause the executors until you know what deleted the additional data."
          runbook_url: docs/runbook.md#trimtabfreedmorethanpredicted

      - alert: TrimtabRecordNotWritten
        expr: sum by (job, instance) (increase(trimtab_record_failures_total[5m])) > 0
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} cannot write its audit log"
          description: "The disk is full or failing. No action starts unless it can be logged first."
          runbook_url: docs/runbook.md#trimtabrecordnotwritten

      - alert: TrimtabGivenUp
        expr: sum by (job, role) (increase(trimtab_events_dead_total[15m])) > 0
        labels: { severity: warning }
        annotations:
          summary: "The {{ $labels.role }} of {{ $labels.job }} dead-lettered {{ $value | humanize }} events"
          description: "These events are not retried automatically. See `trimtab dead list`."
          runbook_url: docs/runbook.md#trimtabgivenup

      - alert: TrimtabActsFail
        expr: |
          sum by (job) (increase(trimtab_outcomes_total{status="failed"}[30m]))
            > 0.1 * sum by (job) (increase(trimtab_outcomes_total{status=~"done|pending|failed"}[30m]))
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "More than 10% of the actions on {{ $labels.job }} fail"
          description: "{{ $value | humanize }} actions failed in the last 30 minutes."
          runbook_url: docs/runbook.md#trimtabactsfail

      - alert: TrimtabScanStopped
        expr: max by (job, target) (trimtab_scan_stopped) == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "A scan of {{ $labels.job }} exceeded a safety limit and needs review"
          description: "No action runs until an operator confirms the scan or a later scan stays within the limits."
          runbook_url: docs/runbook.md#trimtabscanstopped

      - alert: TrimtabLimitReached
        expr: |
          (sum by (job) (increase(trimtab_outcomes_skipped_total{why="caps"}[1h])) > 0)
            unless on (job) (max by (job) (max_over_time(trimtab_scan_stopped[2h])) == 1)
        labels: { severity: info }
        annotations:
          summary: "{{ $labels.job }} skipped {{ $value | humanize }} actions because the scan's budget was used up"
          description: "The scan reached max_acts or max_bytes. The next scan finds the skipped actions again."
          runbook_url: docs/runbook.md#trimtablimitreached

      - alert: TrimtabClockSkew
        expr: sum by (job, instance) (increase(trimtab_outcomes_skipped_total{why="clock"}[1h])) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} skips actions because its clock differs from the target's"
          description: "The difference exceeds max_clock_skew, so the age of data is uncertain."
          runbook_url: docs/runbook.md#trimtabclockskew

      - alert: TrimtabNoCompleteScan
        expr: |
          (time() - max by (job, target) (max_over_time(trimtab_scan_last_complete_timestamp_seconds[15d]))
            > 2 * max by (job, target) (trimtab_scan_interval_seconds) + 3600)
            and on (job, target) max by (job, target) (trimtab_scan_interval_seconds) > 0
        for: 6h
        labels: { severity: warning }
        annotations:
          summary: "The last complete full scan of {{ $labels.job }} ended {{ $value | humanizeDuration }} ago"
          description: "No full scan has completed within the safety limits for more than twice the scan interval."
          runbook_url: docs/runbook.md#trimtabnocompletescan

      - alert: TrimtabMuchUnknown
        expr: |
          sum by (job) (increase(trimtab_scan_unknown_total[1d])) > 0.1 * sum by (job) (increase(trimtab_scan_topics_total[1d]))
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: "More than 10% of the topics of {{ $labels.job }} could not be evaluated"
          description: "These topics are kept. The usual causes are a missing permission or a newer metadata format."
          runbook_url: docs/runbook.md#trimtabmuchunknown

      - alert: TrimtabQueueStands
        expr: |
          (max by (job, role) (min_over_time(trimtab_queue_depth[30m])) > 0)
            unless on (job, role) (sum by (job, role) (increase(trimtab_events_handled_total[30m])) > 0)
            unless on (job) (sum by (job) (increase(trimtab_metadata_operations_total[30m])) > 0)
            unless on (job) (max by (job) (trimtab_scan_stopped) == 1)
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The {{ $labels.role }} queue of {{ $labels.job }} is stalled with {{ $value }} events"
          description: "No event was handled for 30 minutes, although no scan is running or stopped by a safety limit."
          runbook_url: docs/runbook.md#trimtabqueuestands

      - alert: TrimtabNothingFreed
        expr: |
          (sum by (job) (increase(trimtab_outcomes_total{status="pending"}[1d])) > 10)
            and on (job) (sum by (job) (increase(trimtab_freed_bytes_total[1d])) == 0)
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.job }} accepted {{ $value | humanize }} actions in 24 hours, but nothing was freed"
          description: "The brokers accepted the calls, but the metadata shows no effect."
          runbook_url: docs/runbook.md#trimtabnothingfreed

      # `unless` also fires if no process reports outcomes. The 300 s allow for different clocks.
      - alert: TrimtabDueWorkNotDone
        expr: |
          (max by (job, target) (max_over_time(trimtab_work_due_timestamp_seconds[1d])) > time() - 7 * 86400)
            unless (max by (job, target) (max_over_time(trimtab_work_done_timestamp_seconds[8d]))
              > max by (job, target) (max_over_time(trimtab_work_due_timestamp_seconds[1d])) - 300)
            unless (max by (job, target) (max_over_time(trimtab_work_done_timestamp_seconds[1h])) > time() - 3600)
        for: 3h
        labels: { severity: warning }
        annotations:
          summary: "Work is due on target {{ $labels.target }} of {{ $labels.job }}, and nothing was freed"
          description: "A scan proposed actions, and none is known to have had an effect for 3 hours. See `trimtab status`."
          runbook_url: docs/runbook.md#trimtabdueworknotdone

      - alert: TrimtabNotFollowing
        expr: max by (job, target) (trimtab_follow_watching) == 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "No scanner is following the changes of {{ $labels.job }}"
          description: "Changes are not found until the next full scan."
          runbook_url: docs/runbook.md#trimtabnotfollowing

      - alert: TrimtabFollowLag
        expr: max by (job, target) (trimtab_follow_lag_seconds) > 1800
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "Changes of {{ $labels.job }} have been waiting for {{ $value | humanizeDuration }}"
          description: "Changes arrive faster than they can be scanned."
          runbook_url: docs/runbook.md#trimtabfollowlag

      - alert: TrimtabFollowCatchesUp
        expr: sum by (job) (increase(trimtab_follow_catch_ups_total[6h])) > 3
        labels: { severity: info }
        annotations:
          summary: "{{ $labels.job }} needed {{ $value | humanize }} catch-up scans in 6 hours"
          description: "Change notifications may have been missed. Each catch-up costs a full scan."
          runbook_url: docs/runbook.md#trimtabfollowcatchesup

      - alert: TrimtabBookieDiskFilling
        expr: max by (job, instance_id, bookie) (trimtab_bookie_disk_used_ratio) > 0.85
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "A ledger disk of bookie {{ $labels.bookie }} is {{ $value | humanizePercentage }} full"
          description: "By default, a bookie suspends major compaction above 90% and becomes read-only above 95%."
          runbook_url: docs/runbook.md#trimtabbookiediskfilling

      - alert: TrimtabRecoveryStands
        expr: |
          (trimtab_recovery_done_bytes < trimtab_recovery_size_bytes) and (trimtab_recovery_rate_bytes_per_second == 0)
        for: 10m
        labels: { severity: critical }
        annotations:
          summary: "The recovery of {{ $labels.log_dir }} on {{ $labels.instance }} is stalled"
          description: "The broker cannot start until the recovery ends."
          runbook_url: docs/runbook.md#trimtabrecoverystands

      - alert: TrimtabReportNotBelieved
        expr: sum by (job, instance) (increase(trimtab_recovery_reports_refused_total{why="not-believed"}[15m])) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} rejected a segment report without a trusted signature"
          description: >-
            The report was not used. Either a worker's key is not trusted, or an unauthorised client writes to the
            queue.
          runbook_url: docs/runbook.md#trimtabreportnotbelieved
