# promtool test rules alerts.test.yml
rule_files: [alerts.yml]
evaluation_interval: 30s

tests:
  - name: a cause fires one alert while it lasts, however many nodes report it
    interval: 1m
    input_series:
      - series: kommander_findings{job="k", node_id="a", cause="node-down", severity="critical", subject="c"}
        values: 1x4 stale
      - series: kommander_findings{job="k", node_id="a", cause="node-unreachable", severity="critical", subject="c"}
        values: 1x4 stale
      - series: kommander_findings{job="k", node_id="a", cause="link-cut", severity="critical", subject="c"}
        values: 1x4 stale
      - series: kommander_findings{job="k", node_id="a", cause="quorum-lost", severity="critical", subject="c"}
        values: 1x4 stale
      - series: kommander_findings{job="k", node_id="a", cause="quorum-unreachable", severity="critical", subject="c"}
        values: 1x4 stale
      - series: kommander_findings{job="k", node_id="a", cause="disk-full", severity="critical", subject="c"}
        values: 1x4 stale
      - series: kommander_findings{job="k", node_id="a", cause="disk-slow", severity="critical", subject="c"}
        values: 1x4 stale
      - series: kommander_findings{job="k", node_id="a", cause="clock-off", severity="critical", subject="c"}
        values: 1x4 stale
      - series: kommander_findings{job="k", node_id="a", cause="certificate-expired", severity="critical", subject="c"}
        values: 1x4 stale
      - series: kommander_findings{job="k", node_id="a", cause="certificate-unusable", severity="warning", subject="c"}
        values: 1x4 stale
      - series: kommander_findings{job="k", node_id="a", cause="wrong-secret", severity="critical", subject="c"}
        values: 1x4 stale
      - series: kommander_findings{job="k", node_id="a", cause="node-removed", severity="critical", subject="c"}
        values: 1x4 stale
      - series: kommander_findings{job="k", node_id="a", cause="directory-emptied", severity="critical", subject="c"}
        values: 1x4 stale
      - series: kommander_findings{job="k", node_id="a", cause="replica-stopped", severity="critical", subject="c"}
        values: 1x4 stale
      - series: kommander_findings{job="k", node_id="b", cause="node-down", severity="critical", subject="c"}
        values: 1x4 0x5
      - series: kommander_findings{job="k", node_id="a", cause="no-report", severity="info", subject="c"}
        values: 1x9
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 0m
        exp_samples: []
      - expr: count by (alertname, cause) (ALERTS{alertstate="firing"})
        eval_time: 3m
        exp_samples:
          - { labels: '{alertname="KommanderNodeDown", cause="node-down"}', value: 1 }
          - { labels: '{alertname="KommanderNetworkCut", cause="node-unreachable"}', value: 1 }
          - { labels: '{alertname="KommanderNetworkCut", cause="link-cut"}', value: 1 }
          - { labels: '{alertname="KommanderQuorumLost", cause="quorum-lost"}', value: 1 }
          - { labels: '{alertname="KommanderQuorumLost", cause="quorum-unreachable"}', value: 1 }
          - { labels: '{alertname="KommanderDiskFull", cause="disk-full"}', value: 1 }
          - { labels: '{alertname="KommanderDiskSlow", cause="disk-slow"}', value: 1 }
          - { labels: '{alertname="KommanderClockOff", cause="clock-off"}', value: 1 }
          - {
              labels: '{alertname="KommanderCertificateExpired", cause="certificate-expired"}',
              value: 1,
            }
          - {
              labels: '{alertname="KommanderCertificateUnusable", cause="certificate-unusable"}',
              value: 1,
            }
          - { labels: '{alertname="KommanderWrongSecret", cause="wrong-secret"}', value: 1 }
          - { labels: '{alertname="KommanderNodeRemoved", cause="node-removed"}', value: 1 }
          - {
              labels: '{alertname="KommanderDirectoryEmptied", cause="directory-emptied"}',
              value: 1,
            }
          - { labels: '{alertname="KommanderFinding", cause="replica-stopped"}', value: 1 }
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 6m
        exp_samples: []
    alert_rule_test:
      - alertname: KommanderFinding
        eval_time: 3m
        exp_alerts:
          - exp_labels: { job: k, cause: replica-stopped, severity: critical, subject: c }
            exp_annotations:
              summary: The cluster reports replica-stopped on node c
              description: Run `kommander explain` for the evidence and the next step.

  - name: symptoms fire for the sick cluster only
    interval: 1m
    input_series:
      - series: up{job="other"}
        values: 0x30
      - series: up{job="kommander"}
        values: 0x30
      - series: up{job="sick"}
        values: 1 0x29
      - series: up{job="well"}
        values: 1x30
      - series: kommander_info{job="sick"}
        values: 1 stale
      - series: kommander_info{job="well"}
        values: 1x30
      - series: kommander_writes_total{job="sick"}
        values: 0+100x30
      - series: kommander_writes_total{job="well"}
        values: 0+100x30
      - series: kommander_write_failures_total{job="sick", error_type="NO_LEADER"}
        values: 0+6x30
      - series: kommander_write_failures_total{job="well", error_type="NO_LEADER"}
        values: 0+4x30
      - series: kommander_write_duration_seconds_bucket{job="sick", le="0.5"}
        values: 0+98x30
      - series: kommander_write_duration_seconds_bucket{job="well", le="0.5"}
        values: 0+100x30
      - series: kommander_write_duration_seconds_bucket{job="sick", le="1"}
        values: 0+100x30
      - series: kommander_write_duration_seconds_bucket{job="well", le="1"}
        values: 0+100x30
      - series: kommander_write_duration_seconds_bucket{job="sick", le="+Inf"}
        values: 0+100x30
      - series: kommander_write_duration_seconds_bucket{job="well", le="+Inf"}
        values: 0+100x30
      - series: kommander_partitions{job="sick"}
        values: 2x30
      - series: kommander_partitions{job="well"}
        values: 100x30
      - series: kommander_elections_won_total{job="sick"}
        values: 0+1x30
      - series: kommander_elections_won_total{job="well"}
        values: 0+1x30
      - series: kommander_disk_size_bytes{job="sick"}
        values: 1000x30
      - series: kommander_disk_size_bytes{job="well"}
        values: 1000x30
      - series: kommander_disk_free_bytes{job="sick"}
        values: 390-3x30
      - series: kommander_disk_free_bytes{job="well"}
        values: 390-1x30
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 25m
        exp_samples:
          - { labels: '{alertname="KommanderScrapeFailing", job="kommander"}', value: 1 }
          - { labels: '{alertname="KommanderScrapeFailing", job="sick"}', value: 1 }
          - { labels: '{alertname="KommanderWritesFailing", job="sick"}', value: 1 }
          - { labels: '{alertname="KommanderWritesSlow", job="sick"}', value: 1 }
          - { labels: '{alertname="KommanderLeadersUnstable", job="sick"}', value: 1 }
          - { labels: '{alertname="KommanderDiskFillingUp", job="sick"}', value: 1 }

  - name: a fault of the state fires one alert, whichever nodes report it and are suspected
    interval: 1m
    input_series:
      - series: kommander_findings{job="k", node_id="a", cause="replicas-differ", severity="critical", subject="b"}
        values: 1x4 stale
      - series: kommander_findings{job="k", node_id="a", cause="replicas-differ", severity="critical"}
        values: 1x4 stale
      - series: kommander_findings{job="k", node_id="b", cause="replicas-differ", severity="critical", subject="c"}
        values: 1x4 0x5
      - series: kommander_findings{job="k", node_id="a", cause="apply-bug", severity="warning"}
        values: 1x4 stale
      - series: kommander_findings{job="k", node_id="b", cause="apply-bug", severity="warning"}
        values: 1x4 stale
      - series: kommander_findings{job="k", node_id="a", cause="digest-failed", severity="warning"}
        values: 1x4 stale
      - series: kommander_findings{job="k", node_id="b", cause="digest-failed", severity="warning"}
        values: 1x4 stale
      - series: kommander_findings{job="k", node_id="a", cause="consumer-stuck", severity="warning"}
        values: 1x4 stale
      - series: kommander_findings{job="k", node_id="b", cause="consumer-stuck", severity="warning"}
        values: 1x4 stale
      - series: kommander_findings{job="k", node_id="a", cause="backup-behind", severity="warning"}
        values: 1x4 stale
    promql_expr_test:
      - expr: count by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 3m
        exp_samples:
          - { labels: '{alertname="KommanderReplicasDiffer", severity="critical"}', value: 1 }
          - { labels: '{alertname="KommanderApplyBug", severity="warning"}', value: 1 }
          - { labels: '{alertname="KommanderDigestFailed", severity="warning"}', value: 1 }
          - { labels: '{alertname="KommanderConsumerStuck", severity="warning"}', value: 1 }
          - { labels: '{alertname="KommanderBackupBehind", severity="warning"}', value: 1 }
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 6m
        exp_samples: []

  - name: memory that fills up has one alert at a time, and none once it is freed
    interval: 1m
    input_series:
      - series: kommander_memory_fullness{job="k", node_id="a"}
        values: 0.4+0.005x120 1x19 0.3x10
      - series: kommander_findings{job="k", node_id="a", cause="memory-nearly-full", severity="warning", subject="a"}
        values: _x80 1x39 stale
      - series: kommander_findings{job="k", node_id="a", cause="memory-full", severity="critical", subject="a"}
        values: _x120 1x20 stale
      - series: kommander_writes_total{job="k"}
        values: 0+100x150
      - series: kommander_write_failures_total{job="k", error_type="MEMORY_FULL"}
        values: 0x119 50+50x20 1050x9
      # This node is fuller at first, but does not grow.
      - series: kommander_memory_fullness{job="k", node_id="b"}
        values: 0.7x150
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 15m
        exp_samples: []
      - expr: count by (alertname, node_id) (ALERTS{alertstate="firing"})
        eval_time: 40m
        exp_samples:
          - { labels: '{alertname="KommanderMemoryFillingUp", node_id="a"}', value: 1 }
      - expr: count by (alertname, subject) (ALERTS{alertstate="firing"})
        eval_time: 100m
        exp_samples:
          - { labels: '{alertname="KommanderMemoryNearlyFull", subject="a"}', value: 1 }
      - expr: count by (alertname, subject) (ALERTS{alertstate="firing"})
        eval_time: 135m
        exp_samples:
          - { labels: '{alertname="KommanderMemoryFull", subject="a"}', value: 1 }
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 144m
        exp_samples: []

  - name: a node that is full and nearly full by turns is full, and hides no other node
    interval: 1m
    input_series:
      - series: kommander_findings{job="k", node_id="a", cause="memory-full", severity="critical", subject="a"}
        values: 1 stale 1 stale 1 stale
      - series: kommander_findings{job="k", node_id="a", cause="memory-nearly-full", severity="warning", subject="a"}
        values: _ 1 stale 1 stale 1
      - series: kommander_findings{job="k", node_id="b", cause="memory-nearly-full", severity="warning", subject="b"}
        values: 1x5
    promql_expr_test:
      - expr: count by (alertname, subject) (ALERTS{alertstate="firing"})
        eval_time: 3m30s
        exp_samples:
          - { labels: '{alertname="KommanderMemoryFull", subject="a"}', value: 1 }
          - { labels: '{alertname="KommanderMemoryNearlyFull", subject="b"}', value: 1 }
      - expr: count by (alertname, subject) (ALERTS{alertstate="firing"})
        eval_time: 4m
        exp_samples:
          - { labels: '{alertname="KommanderMemoryFull", subject="a"}', value: 1 }
          - { labels: '{alertname="KommanderMemoryNearlyFull", subject="b"}', value: 1 }

  - name: each trouble of queues and schedules has one alert, and a paused queue has none
    interval: 1m
    input_series:
      - series: kommander_findings{job="k", node_id="a", cause="jobs-failed", severity="warning"}
        values: 1x4
      - series: kommander_findings{job="k", node_id="a", cause="jobs-waiting", severity="warning"}
        values: 1x4
      - series: kommander_findings{job="k", node_id="a", cause="queues-nearly-full", severity="warning"}
        values: 1x4
      - series: kommander_findings{job="k", node_id="a", cause="schedule-overdue", severity="warning"}
        values: 1x4
      - series: kommander_findings{job="k", node_id="a", cause="schedule-failed", severity="warning"}
        values: 1x4
      - series: kommander_findings{job="k", node_id="a", cause="messages-waiting", severity="warning"}
        values: 1x4
      - series: kommander_findings{job="k", node_id="a", cause="queue-paused", severity="info"}
        values: 1x4
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 3m
        exp_samples:
          - { labels: '{alertname="KommanderJobsFailed"}', value: 1 }
          - { labels: '{alertname="KommanderJobsWaiting"}', value: 1 }
          - { labels: '{alertname="KommanderMessagesStuck"}', value: 1 }
          - { labels: '{alertname="KommanderQueuesNearlyFull"}', value: 1 }
          - { labels: '{alertname="KommanderScheduleOverdue"}', value: 1 }
          - { labels: '{alertname="KommanderScheduleFailed"}', value: 1 }

  - name: failed writes have their alert unless a full node explains them
    interval: 1m
    input_series:
      - series: kommander_writes_total{job="full"}
        values: 0+100x10
      - series: kommander_write_failures_total{job="full", error_type="MEMORY_FULL"}
        values: 0+50x10
      - series: kommander_writes_total{job="bursts"}
        values: 0+100x10
      - series: kommander_write_failures_total{job="bursts", error_type="MEMORY_FULL"}
        values: 0+50x10
      - series: kommander_write_failures_total{job="full", error_type="NO_LEADER"}
        values: 0+50x10
      - series: kommander_findings{job="full", node_id="a", cause="memory-full", severity="critical", subject="a"}
        values: 1x10
    promql_expr_test:
      - expr: count by (job, error_type) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - { labels: '{job="full"}', value: 1 }
          - { labels: '{job="full", error_type="NO_LEADER"}', value: 1 }
          - { labels: '{job="bursts", error_type="MEMORY_FULL"}', value: 1 }
