# Alerts for Prometheus on the metrics of `spanlog serve --http`: see "Monitoring" in
# docs/guides/hosting.md. They expect the scrape job to be named spanlog.
# alerts.test.yml has their tests.
groups:
  - name: spanlog
    rules:
      - alert: SpanlogExporterDown
        expr: up{job="spanlog"} == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: spanlog serve --http does not answer on {{ $labels.instance }}
          description: No other alert of this store can fire. Check the service.

      - alert: SpanlogStoreUnavailable
        expr: spanlog_problems{kind=~"unreadable|unresponsive"} > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: The store on {{ $labels.instance }} is {{ $labels.kind }}
          description: Its program or one of its disks hangs, or its root is missing. /healthz has the reason.

      - alert: SpanlogDiskOffline
        expr: spanlog_directory_online == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.directory }} on {{ $labels.instance }} is offline"
          description: The disk is missing, hangs or fails. `spanlog disks` names the next step.

      - alert: SpanlogRootOffline
        expr: spanlog_root_online == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: The root of the store on {{ $labels.instance }} is offline
          description: Cursors and state cannot be saved, and the program could not start again.

      - alert: SpanlogDiskErrors
        expr: >-
          increase(spanlog_disk_read_errors_total[1h]) > 0
          or increase(spanlog_disk_write_errors_total[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: The disk of {{ $labels.directory }} on {{ $labels.instance }} has had errors
          description: Check the kernel's log, run `spanlog scrub`, and plan to replace the disk.

      - alert: SpanlogRecordsDamaged
        expr: spanlog_directory_damaged_bytes > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.directory }} on {{ $labels.instance }} has damaged records"
          description: Their messages cannot be read. `spanlog disks` has the remedies.

      # Two intervals can pass between the end of a requested pass and that of the next one.
      - alert: SpanlogScrubOverdue
        expr: >-
          spanlog_scrub_age_seconds > 2.5 * spanlog_scrub_interval_seconds
          or spanlog_scrub_skipped_bytes > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: The log on {{ $labels.instance }} was not scrubbed completely in time
          description: Damage may go unnoticed. Check `spanlog disks`, and run `spanlog scrub`.

      - alert: SpanlogDiskSlow
        expr: avg_over_time(spanlog_directory_slow[1h]) > 0.2
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.directory }} on {{ $labels.instance }} is much slower than the other disks"
          description: The store avoids it. `spanlog disks` has the flush times.

      - alert: SpanlogMessagesMissing
        expr: spanlog_problems{kind="loss"} > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: Messages of the store on {{ $labels.instance }} cannot be read
          description: Mount their disk again, or restore them with `spanlog disks replace`.

      - alert: SpanlogMessagesLost
        expr: spanlog_lost_messages > 0
        labels: {severity: warning}
        annotations:
          summary: The store on {{ $labels.instance }} has lost {{ $value | humanize }} messages
          description: "`spanlog disks` lists them, and `spanlog disks restore` gets them back from a backup."

      - alert: SpanlogAppendsRefused
        expr: >-
          spanlog_problems{kind="refused"} > 0
          or ignoring (kind) increase(spanlog_refused_appends_total[5m]) > 0
        labels: {severity: critical}
        annotations:
          summary: The store on {{ $labels.instance }} refuses appends
          description: Add a disk, or keep fewer messages. `spanlog disks` has the reason.

      - alert: SpanlogPoisoned
        expr: spanlog_problems{kind="poisoned"} > 0
        labels: {severity: critical}
        annotations:
          summary: A flush of the store on {{ $labels.instance }} has failed
          description: The latest appends may be lost. Repair or abandon the disk, and then restart the program.

      - alert: SpanlogFullSoon
        expr: >-
          predict_linear(spanlog_headroom_bytes[6h], 24 * 3600) < 0
          unless ignoring (kind) max_over_time(spanlog_problems{kind="full"}[6h]) > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: The store on {{ $labels.instance }} will be full within a day
          description: It then deletes segments before they expire, or refuses appends. Add a disk.

      - alert: SpanlogFull
        expr: spanlog_problems{kind="full"} > 0
        labels: {severity: warning}
        annotations:
          summary: The store on {{ $labels.instance }} is full
          description: It deletes segments early, or that frees no space. See `spanlog disks`.

      - alert: SpanlogDegraded
        expr: spanlog_protection{state="degraded"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The store on {{ $labels.instance }} cannot restore its redundancy
          description: Another dead disk would lose messages. `spanlog disks` has the reason.

      - alert: SpanlogMoveBlocked
        expr: spanlog_problems{kind="move_blocked"} > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: The store on {{ $labels.instance }} cannot move segments
          description: A disk is not being drained or relieved. `spanlog disks` has the reason.

      - alert: SpanlogCursorLag
        expr: spanlog_lag_seconds > 3600
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Cursor {{ $labels.cursor }} of {{ $labels.topic }} lags by more than an hour
          description: Its consumer has stopped or is too slow.

      - alert: SpanlogDeadJobs
        expr: spanlog_jobs{state="dead"} > 0
        labels: {severity: warning}
        annotations:
          summary: Cursor {{ $labels.cursor }} of {{ $labels.topic }} has dead letters
          description: They expire like other messages. `spanlog cursors` lists and sends them back.

      - alert: SpanlogReplicationLag
        expr: spanlog_replication_lag_bytes > 256 * 1024 * 1024
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Replication on {{ $labels.instance }} lags by more than 256 MiB
          description: "`spanlog replication` shows the followers."

      - alert: SpanlogReplicationStopped
        expr: spanlog_problems{kind="replication"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The store on {{ $labels.instance }} has no role, or lacks followers or etcd
          description: "`spanlog replication` has the reason."

      - alert: SpanlogFollowerOutOfSync
        expr: spanlog_replication_followers{in_sync="false"} > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: A follower of {{ $labels.instance }} is not in sync
          description: It cannot take over. Its disk may be full or slow.

      - alert: SpanlogFrequentFailovers
        expr: changes(spanlog_replication_epoch[30m]) > 5
        labels: {severity: warning}
        annotations:
          summary: The group of {{ $labels.instance }} keeps changing its leader
          description: Check the network, the disks and etcd, or use a longer --lease.
