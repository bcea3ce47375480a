//! Each metric with its type, name, labels and help text. A name ends in its unit, and in `_total` if it only grows.

use prometheus::{
    Gauge, GaugeVec, Histogram, HistogramVec, IntCounter, IntCounterVec, IntGauge, IntGaugeVec,
};

use super::set::metric_set;

metric_set! {
    /// The metrics that are updated with each event.
    EventMetrics {
        requests: IntCounterVec = "broker_requests_total" ["api"],
            "Requests completed";
        errors: IntCounterVec = "broker_request_errors_total" ["api", "error"],
            "Error codes in responses; one response may have several";
        request_seconds: HistogramVec = "broker_request_duration_seconds" ["api"],
            "Time from the last byte of a request to its response, including the wait for records";
        refused: IntCounter = "broker_requests_refused_total",
            "Requests that closed the connection instead of getting a response";
        bytes_in: IntCounter = "broker_network_bytes_total" {"direction" = "in"},
            "Bytes of requests and responses, excluding TLS overhead";
        bytes_out: IntCounter = "broker_network_bytes_total" {"direction" = "out"},
            "Bytes of requests and responses, excluding TLS overhead";
        produce_bytes: IntCounter = "broker_produce_bytes_total",
            "Bytes of record batches appended, as received";
        produce_records: IntCounter = "broker_produce_records_total",
            "Records appended, counted from batch headers";
        fetch_bytes: IntCounter = "broker_fetch_bytes_total",
            "Bytes of record batches in Fetch responses";
        connections: IntGauge = "broker_connections",
            "Open client connections";
        accepted: IntCounter = "broker_connections_accepted_total",
            "Connections accepted";
        above_limit: IntCounter = "broker_connections_rejected_total" {"reason" = "max_connections"},
            "Connections rejected, by the limit that was reached";
        above_address_limit: IntCounter = "broker_connections_rejected_total" {"reason" = "max_connections_per_address"},
            "Connections rejected, by the limit that was reached";
        unauthenticated: IntCounter = "broker_authentication_failures_total",
            "Connections closed because the TLS handshake or the authentication failed";
        throttled: IntCounter = "broker_throttled_requests_total",
            "Requests after which a quota made the client pause";
        flush_seconds: Histogram = "broker_log_flush_duration_seconds",
            "Time to flush a log to disk";
    }
}

metric_set! {
    /// The broker's state, most of which is sampled on each scrape.
    SampledMetrics {
        log_bytes: IntGauge = "broker_log_size_bytes",
            "Bytes of all segments, without indexes";
        log_segments: IntGauge = "broker_log_segments",
            "Segments of all logs";
        unflushed_bytes: IntGauge = "broker_log_unflushed_bytes",
            "Bytes of segments that are not fully flushed: an upper bound on the loss in a machine crash";
        free_bytes: IntGauge = "broker_disk_free_bytes",
            "Free bytes on the disk that holds the logs";
        directory_free_bytes: IntGaugeVec = "broker_directory_free_bytes" ["directory"],
            "Free bytes on the disk of a data directory";
        directory_topic_bytes: IntGaugeVec = "broker_directory_topic_bytes" ["directory", "topic"],
            "Bytes of segments, for the ten largest topics of a data directory";
        directory_writes: IntGaugeVec = "broker_directory_recent_writes_percent" ["directory", "topic", "writer"],
            "Estimated share of the last few GiB that were appended to a data directory, for its ten largest writers";
        topics: IntGauge = "broker_topics",
            "Topics";
        online: IntGauge = "broker_partitions" {"state" = "online"},
            "Partitions, by state: online, or offline after a failure";
        offline: IntGauge = "broker_partitions" {"state" = "offline"},
            "Partitions, by state: online, or offline after a failure";
        groups: IntGauge = "broker_groups",
            "Consumer groups";
        members: IntGauge = "broker_group_members",
            "Members of all consumer groups";
        recovery_seconds: Gauge = "broker_recovery_duration_seconds",
            "Time taken to open the logs at startup";
        open_files: IntGauge = "process_open_fds",
            "Open file descriptors";
        max_files: IntGauge = "process_max_fds",
            "Limit of open file descriptors";
        certificate_end: IntGaugeVec = "broker_tls_certificate_end_timestamp_seconds",
            "Earliest expiry of a certificate in certificate_file, in seconds since the Unix epoch; absent without TLS";
        partition_start: IntGaugeVec = "broker_partition_log_start_offset" ["topic", "partition"],
            "First offset; with metrics_per_partition";
        partition_end: IntGaugeVec = "broker_partition_log_end_offset" ["topic", "partition"],
            "Next offset to be written; with metrics_per_partition";
        partition_bytes: IntGaugeVec = "broker_partition_size_bytes" ["topic", "partition"],
            "Bytes of all segments; with metrics_per_partition";
        transactional_ids: IntGauge = "broker_transactional_ids",
            "Transactional ids that this broker coordinates";
        open_transactions: IntGauge = "broker_open_transactions",
            "Transactions that have begun and still lack a marker";
        hanging: IntGauge = "broker_hanging_transaction_partitions",
            "Led partitions with a transaction that has been open for five minutes beyond transactions.max_timeout";
        group_lag: IntGaugeVec = "broker_group_lag_records" ["group", "topic"],
            "Offsets after the group's commits; absent while one of those partitions is unknown";
        uncommitted_partitions: IntGaugeVec = "broker_group_uncommitted_partitions" ["group", "topic"],
            "Partitions in which the group has no commit";
        uncommitted_records: IntGaugeVec = "broker_group_uncommitted_records" ["group", "topic"],
            "Offsets in the partitions without a commit, which the lag leaves out";
        unknown_partitions: IntGaugeVec = "broker_group_unknown_partitions" ["group", "topic"],
            "Partitions whose leader did not tell its offsets";
    }
}

metric_set! {
    /// The metrics of mirrors, in a broker or in a process of their own.
    MirrorMetrics {
        copied_bytes: IntCounter = "broker_mirror_copied_bytes_total",
            "Bytes of record batches that mirrors have appended";
        partitions: IntGaugeVec = "broker_mirror_partitions" ["state"],
            "Mirrored partitions, by state";
        lag_records: IntGauge = "broker_mirror_lag_records",
            "Mirror lag in offsets, summed over all partitions";
        active: IntGauge = "broker_mirror_active",
            "Mirrors that this process runs, without those that stand by";
        failing_sources: IntGauge = "broker_mirror_failing_sources",
            "Mirrors whose source does not respond or denies access";
        lag_bytes: IntGauge = "broker_mirror_lag_bytes",
            "Mirror lag in bytes, estimated from the size of the records copied so far";
        lag_seconds: Gauge = "broker_mirror_lag_seconds",
            "Largest time lag of any partition: the age of the last batch copied, or 0 if caught up";
        group_sync_age: Gauge = "broker_mirror_group_sync_age_seconds",
            "Time since all consumer groups were last in sync; 0 without sync_groups";
        partition_state: IntGaugeVec = "broker_mirror_partition_state" ["topic", "partition", "state"],
            "1 for the current state of the mirrored partition; with metrics_per_partition";
        partition_lag_records: IntGaugeVec = "broker_mirror_partition_lag_records" ["topic", "partition"],
            "Lag of the copy in offsets; with metrics_per_partition";
        partition_lag_seconds: GaugeVec = "broker_mirror_partition_lag_seconds" ["topic", "partition"],
            "Lag of the copy in seconds; with metrics_per_partition";
        partition_silent_seconds: GaugeVec = "broker_mirror_partition_silent_seconds" ["topic", "partition"],
            "Time since the source last responded for the partition; with metrics_per_partition";
        partition_bytes: IntCounterVec = "broker_mirror_partition_copied_bytes_total" ["topic", "partition"],
            "Bytes of record batches copied; with metrics_per_partition";
    }
}

metric_set! {
    /// The metrics of a cluster's member. They are vectors, so that a single broker exports none of them.
    ClusterMetrics {
        zookeeper_session: IntGaugeVec = "broker_cluster_zookeeper_session",
            "1 while this broker has a session with ZooKeeper";
        controller: IntGaugeVec = "broker_cluster_controller",
            "1 on the controller";
        brokers: IntGaugeVec = "broker_cluster_brokers",
            "Live brokers";
        leaderless: IntGaugeVec = "broker_cluster_leaderless_partitions",
            "Partitions of the cluster without a leader";
        led: IntGaugeVec = "broker_cluster_led_partitions",
            "Partitions that this broker leads";
        under_replicated: IntGaugeVec = "broker_cluster_under_replicated_partitions",
            "Led partitions with a replica that is not in sync";
        under_min_isr: IntGaugeVec = "broker_cluster_under_min_isr_partitions",
            "Led partitions with fewer in-sync replicas than min.insync.replicas";
        reassigning: IntGaugeVec = "broker_cluster_reassigning_partitions",
            "Led partitions that are moving";
    }
}
