# The tests of alerts.yml, for `promtool test rules`. Each compares all alerts that fire, so it also
# shows that the others stay silent.
rule_files: [alerts.yml]
evaluation_interval: 1m
tests:
  - name: a healthy store, with growth that retention takes back and faults that pass
    interval: 1m
    input_series:
      - {series: 'up{job="spanlog"}', values: 1x9 0 1x170}
      - {series: 'spanlog_directory_online{directory="/a"}', values: 1x9 0 1x170}
      - {series: 'spanlog_problems{kind="move_blocked"}', values: 1x10 0x170}
      - {series: 'spanlog_problems{kind="draining"}', values: 1x180}
      - {series: spanlog_headroom_bytes, values: 9000-1x59 9000-1x59 9000-1x60}
      - {series: spanlog_refused_appends_total, values: 7x90 0x90}
      - {series: spanlog_lost_messages, values: 0x180}
      - {series: spanlog_root_online, values: 1x180}
      - {series: 'spanlog_disk_read_errors_total{directory="/a"}', values: 7x90 0x90}
      - {series: 'spanlog_directory_slow{directory="/a"}', values: 0x60 1x5 0x115}
      - {series: 'spanlog_lag_seconds{cursor="c"}', values: 4000x5 3000x175}
      - {series: spanlog_replication_lag_bytes, values: 1e6x180}
      - {series: 'spanlog_replication_followers{in_sync="false"}', values: 1x5 0x175}
      - {series: spanlog_replication_epoch, values: 1x60 2 3 4x118}
    promql_expr_test:
      - {expr: 'count_over_time(ALERTS{alertstate="firing"}[3h])', eval_time: 3h, exp_samples: []}

  - name: a disk fails, and is abandoned
    interval: 1m
    input_series:
      - {series: 'spanlog_directory_online{directory="/a"}', values: 1x20}
      - {series: 'spanlog_directory_online{directory="/b",instance="h"}', values: 1 0x9 stale}
      - {series: 'spanlog_problems{kind="loss"}', values: 0 1x9 0x10}
      - {series: spanlog_lost_messages, values: 0x10 4096x10}
    alert_rule_test:
      - eval_time: 3m
        alertname: SpanlogDiskOffline
        exp_alerts:
          - exp_labels: {severity: critical, directory: /b, instance: h}
            exp_annotations:
              summary: /b on h is offline
              description: The disk is missing, hangs or fails. `spanlog disks` names the next step.
    promql_expr_test:
      - expr: &firing count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 3m
        exp_samples:
          - {labels: '{alertname="SpanlogDiskOffline"}', value: 1}
          - {labels: '{alertname="SpanlogMessagesMissing"}', value: 1}
      - expr: *firing
        eval_time: 15m
        exp_samples: [{labels: '{alertname="SpanlogMessagesLost"}', value: 1}]

  - name: a store fills up, and then deletes early
    interval: 1m
    input_series:
      - {series: spanlog_headroom_bytes, values: 600-10x60 0 10 0 10x60}
      - {series: 'spanlog_problems{kind="full"}', values: 0x60 1x60}
    promql_expr_test:
      - expr: *firing
        eval_time: 45m
        exp_samples: [{labels: '{alertname="SpanlogFullSoon"}', value: 1}]
      - expr: *firing
        eval_time: 80m
        exp_samples: [{labels: '{alertname="SpanlogFull"}', value: 1}]

  - name: appends are refused at a scrape, between scrapes, or both
    interval: 1m
    input_series:
      - {series: 'spanlog_problems{kind="refused",instance="a"}', values: 0 1x5}
      - {series: 'spanlog_refused_appends_total{instance="b"}', values: 0 0 3x4}
      - {series: 'spanlog_problems{kind="refused",instance="c"}', values: 0 1x5}
      - {series: 'spanlog_refused_appends_total{instance="c"}', values: 0 0 3x4}
    promql_expr_test:
      - expr: *firing
        eval_time: 3m
        exp_samples: [{labels: '{alertname="SpanlogAppendsRefused"}', value: 3}]

  - name: lasting faults
    interval: 1m
    input_series:
      - {series: 'up{job="spanlog"}', values: 0x20}
      - {series: 'up{job="other"}', values: 0x20}
      - {series: 'spanlog_problems{kind="unreadable"}', values: 1x20}
      - {series: 'spanlog_problems{kind="unresponsive"}', values: 1x20}
      - {series: 'spanlog_problems{kind="poisoned"}', values: 1x20}
      - {series: 'spanlog_problems{kind="move_blocked"}', values: 1x20}
      - {series: 'spanlog_problems{kind="replication"}', values: 1x20}
      - {series: 'spanlog_protection{state="degraded"}', values: 1x20}
      - {series: 'spanlog_protection{state="protected"}', values: 1x20}
      - {series: 'spanlog_lag_seconds{cursor="c"}', values: 3500+60x20}
      - {series: 'spanlog_jobs{state="dead"}', values: 1x20}
      - {series: 'spanlog_jobs{state="ready"}', values: 1x20}
      - {series: spanlog_replication_lag_bytes, values: 1e9x20}
      - {series: 'spanlog_replication_followers{in_sync="false"}', values: 1x20}
      - {series: spanlog_replication_epoch, values: 1+1x20}
      - {series: spanlog_root_online, values: 0x20}
      - {series: 'spanlog_disk_read_errors_total{directory="/a"}', values: 0 1x19}
      - {series: 'spanlog_disk_write_errors_total{directory="/b"}', values: 0 1x19}
      - {series: 'spanlog_directory_slow{directory="/a"}', values: 1x20}
      - {series: 'spanlog_directory_damaged_bytes{directory="/a"}', values: 300x20}
      - {series: spanlog_scrub_age_seconds, values: 3000x20}
      - {series: spanlog_scrub_interval_seconds, values: 1000x20}
    promql_expr_test:
      - expr: *firing
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="SpanlogExporterDown"}', value: 1}
          - {labels: '{alertname="SpanlogStoreUnavailable"}', value: 2}
          - {labels: '{alertname="SpanlogPoisoned"}', value: 1}
          - {labels: '{alertname="SpanlogDegraded"}', value: 1}
          - {labels: '{alertname="SpanlogMoveBlocked"}', value: 1}
          - {labels: '{alertname="SpanlogReplicationStopped"}', value: 1}
          - {labels: '{alertname="SpanlogCursorLag"}', value: 1}
          - {labels: '{alertname="SpanlogDeadJobs"}', value: 1}
          - {labels: '{alertname="SpanlogReplicationLag"}', value: 1}
          - {labels: '{alertname="SpanlogFollowerOutOfSync"}', value: 1}
          - {labels: '{alertname="SpanlogFrequentFailovers"}', value: 1}
          - {labels: '{alertname="SpanlogRootOffline"}', value: 1}
          - {labels: '{alertname="SpanlogDiskErrors"}', value: 2}
          - {labels: '{alertname="SpanlogDiskSlow"}', value: 1}
          - {labels: '{alertname="SpanlogRecordsDamaged"}', value: 1}
          - {labels: '{alertname="SpanlogScrubOverdue"}', value: 1}
