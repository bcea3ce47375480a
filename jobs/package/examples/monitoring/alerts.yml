# Prometheus alert rules for loads, mirrors and brokers; see `logferry docs monitor-with-prometheus`.
# Rules with [1d] report a series for one day after it has disappeared.
groups:
  - name: logferry-processes
    rules:
      - alert: LogferryDown
        expr: up{job=~"logferry.*"} == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} of {{ $labels.job }} does not serve its metrics."
          description: "Check the process and its log."

      - alert: LogferryNoMetrics
        expr: |
          absent(logferry_load_exit_code) and absent(logferry_load_active) and absent(broker_mirror_failing_sources)
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "Prometheus has no metrics of any load, mirror or broker."
          description: "Check the targets of Prometheus."

      - alert: LogferryWrongTarget
        expr: |
          up{job=~"logferry-(broker|mirror|load)"} == 1
          unless on (job, instance) (logferry_load_active or broker_mirror_failing_sources)
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} answers without the metrics of logferry."
          description: "Check the address of the target, and rules that drop metrics."

      - alert: LogferryTargetsMissing
        expr: |
          group by (job, cluster) (present_over_time(up{job=~"logferry.*"}[1d]))
          unless on (job, cluster) up
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }} has lost all targets, or those of one cluster."
          description: "Check the service discovery of Prometheus."

  - name: logferry-loads
    rules:
      # A load judges its datasets as `logferry status` does. The rules below keep quiet about what this one reports.
      - alert: LogferryProblem
        expr: logferry_dataset_problem
        for: 5m
        annotations:
          summary: "The load {{ $labels.load }} has the problem {{ $labels.name }} in {{ or $labels.dataset \"its job\" }}."
          description: "`logferry status` on its job file prints the remedy; see `logferry docs problems`."

      # A load that no longer starts cannot report that. The limit suits hourly loads.
      # A load that has never succeeded reports the time 0.
      - alert: LogferryLoadOverdue
        expr: |
          (
            time() - max by (load) (logferry_load_last_success_timestamp_seconds) > 2 * 3600
            unless on (load) (logferry_dataset_problem{severity="critical"} unless on (load) logferry_load_exit_code == 69)
            or time() - max by (load) (logferry_load_timestamp_seconds) > 2 * 3600
          )
          unless on (load) logferry_load_interval_seconds
        for: 15m
        labels: {severity: critical}
        annotations:
          summary: "The scheduled load {{ $labels.load }} has not succeeded for two hours."
          description: "Check its timer, and run `logferry status` on its job file."

      - alert: LogferryLoadMissing
        expr: |
          group by (load) (present_over_time(logferry_load_last_success_timestamp_seconds[1d]))
          unless on (load) (logferry_load_last_success_timestamp_seconds or present_over_time(logferry_load_active[1d]))
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "The metrics of the scheduled load {{ $labels.load }} have disappeared."
          description: "Check its `metrics.file` and the node exporter."

      - alert: LogferryLoadStopped
        expr: |
          group by (load) (present_over_time(logferry_load_active[1d]))
          unless on (load) logferry_load_active == 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "No process runs the continuous load {{ $labels.load }}."
          description: "Start it. If only standbys run, read their logs."

      # An idle load reports a success only once a minute. An active load that reports none counts as stalled.
      - alert: LogferryLoadStalled
        expr: |
          time() - max by (load) (logferry_load_last_success_timestamp_seconds or 0 * (logferry_load_active == 1))
          > 2 * max by (load) (logferry_load_interval_seconds) + 120
          unless on (load) logferry_dataset_problem{severity="critical"}
          or time() - max by (load) (logferry_load_timestamp_seconds)
          > 2 * max by (load) (logferry_load_interval_seconds) + 120
          unless on (load) logferry_dataset_problem{name=~"load-overdue|load-failed|job-invalid|dataset-unreadable"}
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "The continuous load {{ $labels.load }} runs without a recent success."
          description: "Read its /readyz and its log."

      - alert: LogferryLoadNotReady
        expr: logferry_load_problems > 0 unless on (load, instance) logferry_dataset_problem
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The continuous load {{ $labels.load }} on {{ $labels.instance }} has problems."
          description: "Its /readyz lists them."

      # The next load may overcome the excepted codes. If they persist, the load becomes overdue or stalled.
      - alert: LogferryLoadFailed
        expr: |
          (logferry_dataset_exit_code != 0 != 69 != 75 != 76 != 143 unless on (load, dataset) logferry_dataset_problem{severity="critical"})
          or on (load) (logferry_load_exit_code != 0 != 69 != 75 != 76 != 143 unless on (load) logferry_dataset_problem{severity="critical"})
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "The load {{ $labels.load }} exited with {{ $value }}."
          description: "A retry does not help; see `logferry docs errors`."

      - alert: LogferryBadRecords
        expr: logferry_dataset_alert_records > 0 unless on (load, dataset) logferry_dataset_problem
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.dataset }} has {{ $value }} bad records or missed values."
          description: "See `logferry docs retry-bad-records`."

      - alert: LogferryStaleCopies
        expr: logferry_dataset_stale_copies > 0 unless on (load, dataset) logferry_dataset_problem{name="lag-unknown"}
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.dataset }} is loaded from copies that no mirror keeps current."
          description: "Run `logferry mirror list` against the source of the load."

  - name: logferry-mirrors
    rules:
      # The second selector covers mirrors in brokers, and targets that have disappeared.
      - alert: LogferryMirrorStopped
        expr: |
          group by (job, mirror) (up{job="logferry-mirror"} or max_over_time(broker_mirror_active[1d]) > 0)
          unless on (job, mirror) broker_mirror_active > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "No process of {{ $labels.job }} runs the mirror {{ $labels.mirror }}."
          description: "Start it. If only standbys run, read their /mirrors."

      - alert: LogferryMirrorSourceFailing
        expr: broker_mirror_failing_sources > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "A source of the mirror on {{ $labels.instance }} does not respond or denies access."
          description: "Its /mirrors has the error."

      - alert: LogferryMirrorPartitions
        expr: sum without (state) (broker_mirror_partitions{state!~"beginning|following"}) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} partitions of the mirror on {{ $labels.instance }} need attention."
          description: "Read its /mirrors, and see `logferry docs mirror-monitoring`."

      - alert: LogferryMirrorLag
        expr: broker_mirror_lag_seconds > 300
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The mirror on {{ $labels.instance }} is {{ $value | humanizeDuration }} behind."
          description: "Its /mirrors has the lag of each partition."

      - alert: LogferryMirrorGroupsBehind
        expr: broker_mirror_group_sync_age_seconds > 60
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The mirror on {{ $labels.instance }} does not keep consumer groups in sync."
          description: "Read its log."

  - name: logferry-brokers
    rules:
      - alert: LogferryPartitionsOffline
        expr: broker_partitions{state="offline"} > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} partitions on {{ $labels.instance }} are offline."
          description: "Check the disk and the log, then restart the broker."

      - alert: LogferryDiskLow
        expr: broker_disk_free_bytes < 2 ^ 30 or broker_disk_free_bytes < broker_log_size_bytes / 10
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has {{ $value | humanize1024 }}B of free disk space."
          description: "Add space or shorten the retention. The broker refuses records below `min_free_bytes`."

      - alert: LogferryOpenFiles
        expr: process_open_fds / process_max_fds > 0.8 and broker_topics
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} uses over 80 % of its file descriptors."
          description: "Raise LimitNOFILE."

      - alert: LogferryCertificateExpires
        expr: broker_tls_certificate_end_timestamp_seconds - time() < 14 * 86400
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A certificate of {{ $labels.instance }} has expired, or does so within 14 days."
          description: "Replace it, and reload the broker."

      - alert: LogferryHangingTransactions
        expr: broker_hanging_transaction_partitions > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A transaction on {{ $labels.instance }} holds back readers of committed records."
          description: "See `logferry docs transactions`."

      - alert: LogferryNoZooKeeper
        expr: broker_cluster_zookeeper_session == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has no session with ZooKeeper."
          description: "Check ZooKeeper and the network."

      - alert: LogferryControllers
        expr: sum by (job, cluster) (broker_cluster_controller) != 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "The cluster {{ $labels.cluster }} has {{ $value }} controllers instead of one."
          description: "Check ZooKeeper, and that each cluster has its own label `cluster`."

      - alert: LogferryPartitionsLeaderless
        expr: max by (job, cluster) (broker_cluster_leaderless_partitions) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} partitions of the cluster {{ $labels.cluster }} have no leader."
          description: "Start the brokers that hold their replicas."

      - alert: LogferryUnderMinIsr
        expr: broker_cluster_under_min_isr_partitions > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} partitions on {{ $labels.instance }} refuse acks=all."
          description: "Start the brokers that hold their replicas."

      - alert: LogferryUnderReplicated
        expr: broker_cluster_under_replicated_partitions > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} partitions on {{ $labels.instance }} have a replica that is not in sync."
          description: "Check /in-sync on the other brokers."
