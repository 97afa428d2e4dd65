# Alert rules for Prometheus. `tidegate doctor` says how to mend what they report; docs/operate/monitoring.md has the metrics.
groups:
  - name: tidegate
    rules:
      - alert: TidegateNoLeader
        expr: max by (job) (tidegate_has_leader) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "No controller leads: a majority of them is down or cut off, and no run starts."
      - alert: TidegateAbsent
        expr: absent(tidegate_has_leader)
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "No controller can be scraped."
      - alert: TidegateScrapeFails
        expr: up == 0 and on (job, instance) max_over_time(tidegate_build_info[1d])
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The controller at {{ $labels.instance }} cannot be scraped. If it leads, the alerts of its cluster are blind."
      - alert: TidegateControllerClockWrong
        expr: abs(tidegate_clock_timestamp_seconds - timestamp(tidegate_clock_timestamp_seconds)) > 5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The clock of the controller at {{ $labels.instance }} differs from that of Prometheus."
      - alert: TidegateControllerDown
        expr: min by (job, controller) (tidegate_controller_up) == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The leader does not hear controller {{ $labels.controller }}."
      - alert: TidegateDiskHangs
        expr: tidegate_disk_overdue_seconds > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The disk of the controller at {{ $labels.instance }} does not answer."
      - alert: TidegateDataDamaged
        expr: tidegate_history_damaged > 0 or tidegate_damaged_files{state=~"lost|pending"} > 0
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "The controller at {{ $labels.instance }} has damaged or lost data that it cannot repair."
      - alert: TidegateLeaderFlaps
        expr: max by (job) (delta(tidegate_raft_term[15m])) > 5
        labels: {severity: warning}
        annotations:
          summary: "Elections are frequent: look at the network and the disks of the controllers."
      - alert: TidegateUnfitToLead
        expr: tidegate_fit_to_lead == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The controller at {{ $labels.instance }} is not fit to lead."
      - alert: TidegateControllersFarApart
        expr: max by (job) (tidegate_round_trip_seconds) > 0.5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "A round trip between the controllers takes {{ $value }} seconds: look at their network and their load."
      - alert: TidegateSubmissionsSlow
        expr: >-
          histogram_quantile(0.9, sum by (job, le)
            (rate(tidegate_request_duration_seconds_bucket{method="POST", route="/api/v1/runs"}[10m]))) > 2
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "One submission in ten takes more than two seconds."
      - alert: TidegateControllerMemoryHigh
        expr: tidegate_memory_resident_bytes / tidegate_memory_size_bytes > 0.8
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The controller at {{ $labels.instance }} uses most of its machine's memory. Set or lower `retention.runs`, or add memory."
      - alert: TidegateBackupOld
        expr: time() - max by (job) (tidegate_backup_timestamp_seconds) > 2 * 86400
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "The cluster has stored no complete backup for two days."
      - alert: TidegateAttemptsStuck
        expr: max by (job, workspace, pool) (tidegate_stuck_attempts) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Pool {{ $labels.pool }} has {{ $value }} stuck attempts."
      - alert: TidegateConditionLasts
        expr: max by (job, kind, subject) (tidegate_condition{result="failed"}) == 1
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.subject }} has had the condition {{ $labels.kind }} for half an hour."
      - alert: TidegateNodeSilent
        expr: sum by (job, workspace, pool) (tidegate_pool_nodes{state=~"silent|unusable"}) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "Pool {{ $labels.pool }} has {{ $value }} silent or unusable nodes."
      - alert: TidegateRefusesRuns
        expr: max by (job) (tidegate_refusing) == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "New runs are refused for lack of disk space."
      - alert: TidegateControllerDiskLow
        expr: tidegate_disk_free_bytes / tidegate_disk_size_bytes < 0.05
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The disk of the controller at {{ $labels.instance }} is nearly full."
      - alert: TidegateMachineDiskLow
        expr: min by (job, machine) (tidegate_machine_disk_free_bytes / tidegate_machine_disk_size_bytes) < 0.05
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The disk of machine {{ $labels.machine }} is nearly full."
      - alert: TidegateMachineClockWrong
        expr: max by (job, machine) (abs(tidegate_machine_clock_offset_seconds)) > 5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The clock of machine {{ $labels.machine }} differs from the leader's."
      - alert: TidegateCertificateExpires
        expr: tidegate_certificate_expiry_timestamp_seconds - time() < 7 * 86400
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The {{ $labels.kind }} certificate at {{ $labels.instance }} expires within a week, or its files cannot be used."
      - alert: TidegatePoolCannotGrow
        expr: >-
          max by (job, workspace, pool) (tidegate_pool_queued_elements) > 0
          and (max by (job, workspace, pool) (tidegate_pool_boot_failures) > 0
            or sum by (job, workspace, pool) (tidegate_pool_nodes{state=~"requested|booting|idle|running"}) == 0)
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Runs wait in pool {{ $labels.pool }}, which gets no node."
      - alert: TidegateProviderFails
        expr: min by (job, provider) (tidegate_provider_up) == 0
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "VMs of provider {{ $labels.provider }} cannot be listed or deleted, and may go on costing."
      - alert: TidegateVmNotDeleted
        expr: max by (job, provider) (tidegate_provider_longest_deletion_seconds) >= 900
        labels: {severity: critical}
        annotations:
          summary: "A VM of provider {{ $labels.provider }} is still billed 15 minutes after its release."
      - alert: TidegateMoneyNearlySpent
        expr: max without (instance) (tidegate_monthly_cost_dollars / tidegate_monthly_cost_limit_dollars) > 0.9
        labels: {severity: warning}
        annotations:
          summary: "The {{ $labels.scope }} {{ $labels.pool }}{{ $labels.provider }} has spent nine tenths of its money for this month."
      - alert: TidegateGpusHeldByStalledRuns
        expr: tidegate_pool_stalled_gpus > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "Runs that have stopped advancing hold {{ $value }} GPUs of pool {{ $labels.pool }}."
      - alert: TidegateReconcilerFails
        expr: increase(tidegate_reconciler_failures_total[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "The {{ $labels.reconciler }} reconciler at {{ $labels.instance }} has panicked or ended."
      - alert: TidegateReconcilerBlocked
        expr: tidegate_reconciler_blockages > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The {{ $labels.reconciler }} reconciler at {{ $labels.instance }} makes no progress on some of its work."
      - alert: TidegateGpuUnhealthy
        expr: tidegate_gpu_state{state="unhealthy"} == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "GPU {{ $labels.gpu }} of {{ or $labels.machine $labels.node }} is unhealthy. `tidegate gpu list` gives the reason."
      - alert: TidegateGpuThrottled
        expr: tidegate_gpu_throttled{reason!="power_cap"} == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "GPU {{ $labels.gpu }} of {{ or $labels.machine $labels.node }} is throttled ({{ $labels.reason }}). Check its cooling and power supply."
      - alert: TidegateGpuHot
        expr: tidegate_gpu_temperature_celsius > 88
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "GPU {{ $labels.gpu }} of {{ or $labels.machine $labels.node }} is at {{ $value }} °C."
      - alert: TidegateGpuHeldButIdle
        expr: tidegate_gpu_held_ratio > 0 and ignoring (user) tidegate_gpu_load_ratio < 0.05
        for: 1h
        labels: {severity: info}
        annotations:
          summary: "GPU {{ $labels.gpu }} of {{ or $labels.machine $labels.node }} is held by {{ $labels.user }}, but idle."
