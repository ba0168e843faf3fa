# Alerts for clusters of Kommander, with one job per cluster. See docs/operate/monitoring.md.
# The unit in a name is optional, because OpenTelemetry's Prometheus exporter for JavaScript adds none.
groups:
  # The nodes name the cause and the severity. `subject` is the node at fault.
  - name: kommander-causes
    rules:
      - alert: KommanderNodeDown
        expr: max by (job, cause, severity, subject) (kommander_findings{cause="node-down"}) > 0
        for: 1m
        annotations:
          summary: Node {{ $labels.subject }} is down
          description: &explain Run `kommander explain` for the evidence and the next step.
      - alert: KommanderNetworkCut
        expr: max by (job, cause, severity, subject) (kommander_findings{cause=~"node-unreachable|link-cut"}) > 0
        for: 1m
        annotations:
          summary: The network is cut, or a computer is off{{ with $labels.subject }}, at node {{ . }}{{ end }}
          description: *explain
      - alert: KommanderQuorumLost
        expr: max by (job, cause, severity, subject) (kommander_findings{cause=~"quorum-lost|quorum-unreachable"}) > 0
        for: 30s
        annotations:
          summary: Partitions cannot reach a majority of their voters
          description: *explain
      - alert: KommanderDiskFull
        expr: max by (job, cause, severity, subject) (kommander_findings{cause="disk-full"}) > 0
        for: 30s
        annotations:
          summary: The disk of node {{ $labels.subject }} is full
          description: *explain
      - alert: KommanderDiskSlow
        expr: max by (job, cause, severity, subject) (kommander_findings{cause="disk-slow"}) > 0
        for: 2m
        annotations:
          summary: The disk of node {{ $labels.subject }} is slow
          description: *explain
      # A node at its limit is full and nearly full by turns, so a refusal is remembered for two minutes.
      - alert: KommanderMemoryFull
        expr: max by (job, cause, severity, subject) (max_over_time(kommander_findings{cause="memory-full"}[2m])) > 0
        annotations:
          summary: The memory of node {{ $labels.subject }} is full, so writes that may add data are refused
          description: *explain
      - alert: KommanderMemoryNearlyFull
        expr: |
          max by (job, cause, severity, subject) (kommander_findings{cause="memory-nearly-full"}) > 0
            unless on (job, subject) max_over_time(kommander_findings{cause="memory-full"}[2m]) > 0
        for: 1m
        annotations:
          summary: The memory of node {{ $labels.subject }} is nearly full
          description: *explain
      # One mistake makes the replicas of many partitions differ, each with another suspect, so there is no `subject`.
      - alert: KommanderReplicasDiffer
        expr: max by (job, cause, severity) (kommander_findings{cause="replicas-differ"}) > 0
        for: 30s
        annotations:
          summary: The replicas of a partition hold different states
          description: *explain
      - alert: KommanderApplyBug
        expr: max by (job, cause, severity) (kommander_findings{cause="apply-bug"}) > 0
        for: 30s
        annotations:
          summary: A state machine has met a bug in apply within the last hour
          description: *explain
      - alert: KommanderDigestFailed
        expr: max by (job, cause, severity) (kommander_findings{cause="digest-failed"}) > 0
        for: 30s
        annotations:
          summary: The state of a partition cannot be compared, and perhaps not stored
          description: *explain
      # kommander_consumer_fullness names the consumer.
      - alert: KommanderConsumerStuck
        expr: max by (job, cause, severity) (kommander_findings{cause=~"consumer-stuck|consumer-overtaken"}) > 0
        for: 30s
        annotations:
          summary: A consumer does not keep up with its events, or has lost some
          description: *explain
      # kommander_messages names the service.
      - alert: KommanderMessagesStuck
        expr: max by (job, cause, severity) (kommander_findings{cause=~"messages-waiting|messages-failed"}) > 0
        for: 1m
        annotations:
          summary: Messages do not arrive, or have failed and wait to be retried or removed
          description: *explain
      # kommander_queue_jobs names the queue.
      - alert: KommanderJobsFailed
        expr: max by (job, cause, severity) (kommander_findings{cause="jobs-failed"}) > 0
        for: 1m
        annotations:
          summary: Jobs have failed for good, and wait to be retried or removed
          description: *explain
      - alert: KommanderJobsWaiting
        expr: max by (job, cause, severity) (kommander_findings{cause="jobs-waiting"}) > 0
        for: 1m
        annotations:
          summary: A ready job has waited more than 5 minutes for a worker
          description: *explain
      - alert: KommanderQueuesNearlyFull
        expr: max by (job, cause, severity) (kommander_findings{cause="queues-nearly-full"}) > 0
        for: 1m
        annotations:
          summary: The queues are so long that pushes will soon be refused
          description: *explain
      - alert: KommanderScheduleOverdue
        expr: max by (job, cause, severity) (kommander_findings{cause="schedule-overdue"}) > 0
        for: 1m
        annotations:
          summary: A schedule is due, and no process runs it
          description: *explain
      - alert: KommanderScheduleFailed
        expr: max by (job, cause, severity) (kommander_findings{cause="schedule-failed"}) > 0
        for: 1m
        annotations:
          summary: The last run of a schedule has failed
      - alert: KommanderBackupBehind
        expr: max by (job, cause, severity) (kommander_findings{cause="backup-behind"}) > 0
        for: 1m
        annotations:
          summary: The continuous backup does not advance
          description: *explain
      - alert: KommanderClockOff
        expr: max by (job, cause, severity, subject) (kommander_findings{cause="clock-off"}) > 0
        for: 2m
        annotations:
          summary: A clock is wrong{{ with $labels.subject }} on node {{ . }}{{ end }}
          description: *explain
      - alert: KommanderCertificateExpired
        expr: max by (job, cause, severity, subject) (kommander_findings{cause="certificate-expired"}) > 0
        for: 30s
        annotations:
          summary: The certificate of node {{ $labels.subject }} has expired
          description: *explain
      # The cluster works, until a connection breaks or a node restarts.
      - alert: KommanderCertificateUnusable
        expr: max by (job, cause, severity, subject) (kommander_findings{cause="certificate-unusable"}) > 0
        for: 2m
        annotations:
          summary: New connections with node {{ $labels.subject }} will fail because of certificates; restart no node
          description: *explain
      - alert: KommanderWrongSecret
        expr: max by (job, cause, severity, subject) (kommander_findings{cause="wrong-secret"}) > 0
        for: 1m
        annotations:
          summary: The cluster secret differs{{ with $labels.subject }} on node {{ . }}{{ end }}
          description: *explain
      - alert: KommanderNodeRemoved
        expr: max by (job, cause, severity, subject) (kommander_findings{cause="node-removed"}) > 0
        for: 30s
        annotations:
          summary: Node {{ $labels.subject }} was removed from the cluster
          description: *explain
      - alert: KommanderDirectoryEmptied
        expr: max by (job, cause, severity, subject) (kommander_findings{cause="directory-emptied"}) > 0
        for: 30s
        annotations:
          summary: Node {{ $labels.subject }} has lost its data, and must be readmitted
          description: *explain
      # All other causes, also those of later releases.
      - alert: KommanderFinding
        expr: |
          max by (job, cause, severity, subject) (kommander_findings{
            severity!="info",
            cause!~"node-down|node-unreachable|link-cut|quorum-lost|quorum-unreachable|disk-full|disk-slow",
            cause!~"clock-off|certificate-expired|certificate-unusable|wrong-secret|node-removed|directory-emptied",
            cause!~"memory-full|memory-nearly-full|replicas-differ|apply-bug|digest-failed",
            cause!~"jobs-failed|jobs-waiting|queues-nearly-full|schedule-overdue|schedule-failed",
            cause!~"messages-waiting|messages-failed",
            cause!~"consumer-stuck|consumer-overtaken|backup-behind"
          }) > 0
        for: 2m
        annotations:
          summary: The cluster reports {{ $labels.cause }}{{ with $labels.subject }} on node {{ . }}{{ end }}
          description: *explain

  # What only shows from outside, or over time.
  - name: kommander-symptoms
    rules:
      - alert: KommanderScrapeFailing
        expr: up == 0 and on (job) (up{job=~".*kommander.*"} or last_over_time(kommander_info[1d]))
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: Prometheus gets no metrics from {{ $labels.instance }}
          description: Check that the node runs, and the error on Prometheus' page of targets.
      # The refusals of a full node have their own alert.
      - alert: KommanderWritesFailing
        expr: |
          sum by (job, error_type) (rate(kommander_write_failures_total[5m]))
            / on (job) group_left sum by (job) (rate(kommander_writes_total[5m])) > 0.05
            unless on (job, error_type) (
              kommander_write_failures_total{error_type="MEMORY_FULL"}
                and on (job) max_over_time(kommander_findings{cause="memory-full"}[5m]) > 0
            )
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: More than 5% of the writes fail with {{ $labels.error_type }}
          description: *explain
      - alert: KommanderWritesSlow
        expr: histogram_quantile(0.99, sum by (job, le) (rate({__name__=~"kommander_write_duration(_seconds)?_bucket"}[5m]))) > 0.5
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: More than 1% of the writes take over 500 ms
          description: *explain
      - alert: KommanderLeadersUnstable
        expr: sum by (job) (increase(kommander_elections_won_total[15m])) / max by (job) (kommander_partitions) > 5
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: Partitions have changed their leader more than 5 times each in 15 minutes
          description: *explain
      - alert: KommanderDiskFillingUp
        expr: |
          predict_linear({__name__=~"kommander_disk_free(_bytes)?"}[1h], 4 * 3600) < 0
            and {__name__=~"kommander_disk_free(_bytes)?"} < 0.4 * {__name__=~"kommander_disk_size(_bytes)?"}
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: The disk of node {{ $labels.node_id }} will be full within 4 hours
          description: Make room, or see in kommander_log_entries what keeps the log.
      # From 0.8 on, the node reports that its memory is nearly full.
      - alert: KommanderMemoryFillingUp
        expr: |
          predict_linear(kommander_memory_fullness[1h], 4 * 3600) > 1
            and kommander_memory_fullness > 0.5 < 0.8
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: The memory of node {{ $labels.node_id }} will be full within 4 hours
          description: Raise its limit, split partitions and add nodes, or delete data. kommander_partition_state_size_bytes shows what grows.
