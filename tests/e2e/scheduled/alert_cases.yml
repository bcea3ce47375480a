# Cases for `promtool test rules`. Each check lists all alerts that fire at its time.
rule_files:
  - ../../../jobs/package/examples/monitoring/alerts.yml

tests:
  - name: no metrics at all
    interval: 1m
    promql_expr_test:
      - expr: &firing count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="LogferryNoMetrics"}', value: 1}

  - name: a broker restarts, stops, and leaves the service discovery
    interval: 1m
    input_series:
      - {series: 'broker_mirror_failing_sources', values: 0x200}
      - {series: 'up{job="logferry-broker"}', values: 1 0 1x7 0x9 stale}
      - {series: 'broker_mirror_failing_sources{job="logferry-broker"}', values: 0 stale 0x7 stale}
    promql_expr_test:
      - {expr: *firing, eval_time: 1m, exp_samples: []}
      - {expr: *firing, eval_time: 9m, exp_samples: []}
      - expr: *firing
        eval_time: 15m
        exp_samples:
          - {labels: '{alertname="LogferryDown"}', value: 1}
      - expr: *firing
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="LogferryTargetsMissing"}', value: 1}

  - name: another program answers
    interval: 1m
    input_series:
      - {series: 'broker_mirror_failing_sources', values: 0x200}
      - {series: 'up{job="logferry-load"}', values: 1x10}
      - {series: 'up{job="other"}', values: 0x10}
    promql_expr_test:
      - expr: *firing
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="LogferryWrongTarget"}', value: 1}

  - name: an hourly load no longer starts, beside one that does
    interval: 1m
    input_series:
      - {series: 'broker_mirror_failing_sources', values: 0x200}
      - {series: 'logferry_load_last_success_timestamp_seconds{load="a", instance="1"}', values: 0x200}
      - {series: 'logferry_load_last_success_timestamp_seconds{load="b", instance="1"}', values: 0x59 3600x59 7200x59}
    promql_expr_test:
      - {expr: *firing, eval_time: 125m, exp_samples: []}
      - expr: *firing
        eval_time: 140m
        exp_samples:
          - {labels: '{alertname="LogferryLoadOverdue"}', value: 1}

  - name: a metrics file disappears
    interval: 1m
    input_series:
      - {series: 'broker_mirror_failing_sources', values: 0x200}
      - {series: 'logferry_load_last_success_timestamp_seconds{load="a", instance="1"}', values: 0x9 stale}
    promql_expr_test:
      - {expr: *firing, eval_time: 9m, exp_samples: []}
      - expr: *firing
        eval_time: 25m
        exp_samples:
          - {labels: '{alertname="LogferryLoadMissing"}', value: 1}

  - name: a standby takes over an idle load, then stops too
    interval: 1m
    input_series:
      - {series: 'broker_mirror_failing_sources', values: 0x200}
      - {series: 'logferry_load_active{load="a", instance="1"}', values: 1x9 stale}
      - {series: 'logferry_load_last_success_timestamp_seconds{load="a", instance="1"}', values: 0+60x9 stale}
      - {series: 'logferry_load_interval_seconds{load="a", instance="1"}', values: 10x9 stale}
      - {series: 'logferry_load_active{load="a", instance="2"}', values: 0x10 1x18 stale}
      - {series: 'logferry_load_last_success_timestamp_seconds{load="a", instance="2"}', values: _x11 600+60x18 stale}
      - {series: 'logferry_load_interval_seconds{load="a", instance="2"}', values: 10x29 stale}
    promql_expr_test:
      - {expr: *firing, eval_time: 10m, exp_samples: []}
      - {expr: *firing, eval_time: 29m, exp_samples: []}
      - expr: *firing
        eval_time: 45m
        exp_samples:
          - {labels: '{alertname="LogferryLoadStopped"}', value: 1}

  - name: only a standby runs
    interval: 1m
    input_series:
      - {series: 'logferry_load_active{load="a", instance="1"}', values: 0x20}
      - {series: 'logferry_load_interval_seconds{load="a", instance="1"}', values: 10x20}
    promql_expr_test:
      - expr: *firing
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="LogferryLoadStopped"}', value: 1}

  - name: a continuous load hangs
    interval: 1m
    input_series:
      - {series: 'logferry_load_active{load="a", instance="1"}', values: 1x200}
      - {series: 'logferry_load_interval_seconds{load="a", instance="1"}', values: 10x200}
      - {series: 'logferry_load_last_success_timestamp_seconds{load="a", instance="1"}', values: 0+60x10 600x190}
    promql_expr_test:
      - {expr: *firing, eval_time: 15m, exp_samples: []}
      - expr: *firing
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="LogferryLoadStalled"}', value: 1}
      - expr: *firing
        eval_time: 180m
        exp_samples:
          - {labels: '{alertname="LogferryLoadStalled"}', value: 1}

  - name: an active load never reports a result
    interval: 1m
    input_series:
      - {series: 'logferry_load_active{load="a", instance="1"}', values: 1x20}
      - {series: 'logferry_load_interval_seconds{load="a", instance="1"}', values: 10x20}
    promql_expr_test:
      - expr: *firing
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="LogferryLoadStalled"}', value: 1}

  - name: a continuous load has a long interval
    interval: 1m
    input_series:
      - {series: 'logferry_load_active{load="a", instance="1"}', values: 1x200}
      - {series: 'logferry_load_interval_seconds{load="a", instance="1"}', values: 21600x200}
      - {series: 'logferry_load_last_success_timestamp_seconds{load="a", instance="1"}', values: 0x200}
    promql_expr_test:
      - {expr: *firing, eval_time: 180m, exp_samples: []}

  - name: only lasting exit codes alert, once for a dataset and its load
    interval: 1m
    input_series:
      - {series: 'logferry_load_exit_code{load="a"}', values: 0x4 69x4 75x4 76x4 143x4 65x4 2x4}
      - {series: 'logferry_dataset_exit_code{load="a", dataset="d"}', values: 0x4 69x4 75x4 76x4 143x4 65x4 stale}
    promql_expr_test:
      - {expr: *firing, eval_time: 4m, exp_samples: []}
      - {expr: *firing, eval_time: 9m, exp_samples: []}
      - {expr: *firing, eval_time: 14m, exp_samples: []}
      - {expr: *firing, eval_time: 19m, exp_samples: []}
      - {expr: *firing, eval_time: 24m, exp_samples: []}
      - expr: *firing
        eval_time: 29m
        exp_samples:
          - {labels: '{alertname="LogferryLoadFailed"}', value: 1}
      - expr: *firing
        eval_time: 34m
        exp_samples:
          - {labels: '{alertname="LogferryLoadFailed"}', value: 1}

  - name: a load reports problems
    interval: 1m
    input_series:
      - {series: 'broker_mirror_failing_sources', values: 0x200}
      - {series: 'logferry_load_problems', values: 0x19 1x30}
      - {series: 'logferry_dataset_alert_records', values: 0x19 7x30}
      - {series: 'logferry_dataset_stale_copies', values: 0x19 1x30}
    promql_expr_test:
      - {expr: *firing, eval_time: 19m, exp_samples: []}
      - expr: *firing
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="LogferryLoadNotReady"}', value: 1}
          - {labels: '{alertname="LogferryBadRecords"}', value: 1}
          - {labels: '{alertname="LogferryStaleCopies"}', value: 1}

  - name: one table of a database has a finding, and later the hourly load no longer starts
    interval: 1m
    input_series:
      - {series: 'logferry_load_exit_code{load="a"}', values: 65x400}
      - {series: 'logferry_load_last_success_timestamp_seconds{load="a"}', values: 0x400}
      - {series: 'logferry_load_timestamp_seconds{load="a"}', values: 0+60x200 12000x200}
      - {series: 'logferry_dataset_exit_code{load="a", dataset="d"}', values: 65x400}
      - {series: 'logferry_dataset_alert_records{load="a", dataset="d"}', values: 7x400}
      - {series: 'logferry_dataset_problem{load="a", dataset="d", name="current-differs", severity="critical"}', values: 1x400}
    promql_expr_test:
      - expr: *firing
        eval_time: 200m
        exp_samples:
          - {labels: '{alertname="LogferryProblem"}', value: 1}
      - expr: *firing
        eval_time: 350m
        exp_samples:
          - {labels: '{alertname="LogferryProblem"}', value: 1}
          - {labels: '{alertname="LogferryLoadOverdue"}', value: 1}

  - name: an old problem does not hide an outage
    interval: 1m
    input_series:
      - {series: 'logferry_load_exit_code{load="a"}', values: 69x200}
      - {series: 'logferry_load_last_success_timestamp_seconds{load="a"}', values: 0x200}
      - {series: 'logferry_load_timestamp_seconds{load="a"}', values: 0+60x200}
      - {series: 'logferry_dataset_problem{load="a", dataset="d", name="records-rejected", severity="critical"}', values: 1x200}
    promql_expr_test:
      - expr: *firing
        eval_time: 150m
        exp_samples:
          - {labels: '{alertname="LogferryProblem"}', value: 1}
          - {labels: '{alertname="LogferryLoadOverdue"}', value: 1}

  - name: one table of a continuous load has a finding, and later the process hangs
    interval: 1m
    input_series:
      - {series: 'logferry_load_active{load="a"}', values: 1x60}
      - {series: 'logferry_load_problems{load="a"}', values: 1x60}
      - {series: 'logferry_load_interval_seconds{load="a"}', values: 10x60}
      - {series: 'logferry_load_last_success_timestamp_seconds{load="a"}', values: 0x60}
      - {series: 'logferry_load_timestamp_seconds{load="a"}', values: 0+60x30 1800x30}
      - {series: 'logferry_dataset_problem{load="a", dataset="d", name="current-differs", severity="critical"}', values: 1x60}
    promql_expr_test:
      - expr: *firing
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="LogferryProblem"}', value: 1}
      - expr: *firing
        eval_time: 50m
        exp_samples:
          - {labels: '{alertname="LogferryProblem"}', value: 1}
          - {labels: '{alertname="LogferryLoadStalled"}', value: 1}

  - name: a standby takes over a mirror, then disappears, beside another mirror
    interval: 1m
    input_series:
      - {series: 'broker_mirror_failing_sources', values: 0x200}
      - {series: 'broker_mirror_active{job="logferry-mirror", mirror="a", instance="1"}', values: 1x9 0x30}
      - {series: 'broker_mirror_active{job="logferry-mirror", mirror="a", instance="2"}', values: 0x10 1x8 stale}
      - {series: 'broker_mirror_active{job="logferry-mirror", mirror="b", instance="3"}', values: 1x40}
      - {series: 'broker_mirror_active{job="logferry-broker"}', values: 0x40}
    promql_expr_test:
      - {expr: *firing, eval_time: 19m, exp_samples: []}
      - expr: *firing
        eval_time: 25m
        exp_samples:
          - {labels: '{alertname="LogferryMirrorStopped"}', value: 1}

  - name: a mirror has never started
    interval: 1m
    input_series:
      - {series: 'broker_mirror_failing_sources', values: 0x200}
      - {series: 'up{job="logferry-mirror", mirror="a", instance="1"}', values: 0x10}
    promql_expr_test:
      - expr: *firing
        eval_time: 5m
        exp_samples:
          - {labels: '{alertname="LogferryDown"}', value: 1}
          - {labels: '{alertname="LogferryMirrorStopped"}', value: 1}

  - name: a mirror reports problems
    interval: 1m
    input_series:
      - {series: 'broker_mirror_failing_sources', values: 0x19 1x30}
      - {series: 'broker_mirror_partitions{state="following"}', values: 2x19 1x30}
      - {series: 'broker_mirror_partitions{state="stopped"}', values: 0x19 1x30}
      - {series: 'broker_mirror_lag_seconds', values: 300x19 301x30}
      - {series: 'broker_mirror_group_sync_age_seconds', values: 10x19 61x30}
    promql_expr_test:
      - {expr: *firing, eval_time: 19m, exp_samples: []}
      - expr: *firing
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="LogferryMirrorSourceFailing"}', value: 1}
          - {labels: '{alertname="LogferryMirrorPartitions"}', value: 1}
          - {labels: '{alertname="LogferryMirrorLag"}', value: 1}
          - {labels: '{alertname="LogferryMirrorGroupsBehind"}', value: 1}

  - name: a broker reports problems
    interval: 1m
    input_series:
      - {series: 'broker_mirror_failing_sources', values: 0x200}
      - {series: 'broker_topics', values: 1x50}
      - {series: 'process_max_fds', values: 100x50}
      - {series: 'process_max_fds{job="other"}', values: 100x50}
      - {series: 'process_open_fds{job="other"}', values: 99x50}
      - {series: 'broker_partitions{state="online"}', values: 2x19 1x30}
      - {series: 'broker_partitions{state="offline"}', values: 0x19 1x30}
      - {series: 'broker_disk_free_bytes', values: 2e9x19 1e9x30}
      - {series: 'process_open_fds', values: 80x19 81x30}
      - {series: 'broker_tls_certificate_end_timestamp_seconds', values: 2e6x19 1e6x30}
      - {series: 'broker_hanging_transaction_partitions', values: 0x19 1x30}
    promql_expr_test:
      - {expr: *firing, eval_time: 19m, exp_samples: []}
      - expr: *firing
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="LogferryPartitionsOffline"}', value: 1}
          - {labels: '{alertname="LogferryDiskLow"}', value: 1}
          - {labels: '{alertname="LogferryOpenFiles"}', value: 1}
          - {labels: '{alertname="LogferryCertificateExpires"}', value: 1}
          - {labels: '{alertname="LogferryHangingTransactions"}', value: 1}

  - name: a large disk fills
    interval: 1m
    input_series:
      - {series: 'broker_mirror_failing_sources', values: 0x200}
      - {series: 'broker_log_size_bytes', values: 1e12x50}
      - {series: 'broker_disk_free_bytes', values: 2e11x19 9e10x30}
    promql_expr_test:
      - {expr: *firing, eval_time: 19m, exp_samples: []}
      - expr: *firing
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="LogferryDiskLow"}', value: 1}

  - name: one of two clusters fails
    interval: 1m
    input_series:
      - {series: 'broker_mirror_failing_sources', values: 0x200}
      - {series: 'broker_cluster_controller{cluster="b"}', values: 1x50}
      - {series: 'broker_cluster_controller{cluster="a"}', values: 1x19 0x30}
      - {series: 'broker_cluster_zookeeper_session', values: 1x19 0x30}
      - {series: 'broker_cluster_leaderless_partitions', values: 0x19 1x30}
      - {series: 'broker_cluster_under_min_isr_partitions', values: 0x19 1x30}
      - {series: 'broker_cluster_under_replicated_partitions', values: 0x19 1x30}
    promql_expr_test:
      - {expr: *firing, eval_time: 19m, exp_samples: []}
      - expr: *firing
        eval_time: 40m
        exp_samples:
          - {labels: '{alertname="LogferryNoZooKeeper"}', value: 1}
          - {labels: '{alertname="LogferryControllers"}', value: 1}
          - {labels: '{alertname="LogferryPartitionsLeaderless"}', value: 1}
          - {labels: '{alertname="LogferryUnderMinIsr"}', value: 1}
          - {labels: '{alertname="LogferryUnderReplicated"}', value: 1}
