//! The broker's metrics.
//!
//! Every metric is a [`MetricSpec`]: name with its unit, kind, labels, help. `docs/broker/broker-metrics.md` has the
//! same as rows for operators, and tests compare both with what is exported. Values of labels are bounded:
//! `api` is one of the served APIs, `error` one of Kafka's names of errors, `direction`, `reason` and `state`
//! are listed below; `topic` and `partition` appear only with `metrics_per_partition`.
//!
//! The request path updates atomics in an array indexed by API, and looks up labels only for errors. Sizes,
//! groups and free space are sampled on each scrape; see `admin`.

use std::sync::OnceLock;

use broker_protocol::messages::TABLE;
use broker_protocol::{ErrorCode, messages::ApiKey};
use prometheus::{
    Gauge, GaugeVec, Histogram, HistogramOpts, HistogramVec, IntCounter, IntCounterVec, IntGauge,
    IntGaugeVec, Opts, Registry, core::Collector,
};

mod clients;
pub(crate) mod cluster;

/// A Prometheus metric type.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum MetricKind {
    /// Only grows.
    Counter,
    /// Goes up and down.
    Gauge,
    /// Counts observations in buckets.
    Histogram,
}

/// One metric.
#[derive(Debug, Clone, Copy)]
pub(crate) struct MetricSpec {
    /// Ends in its unit, and in `_total` if it only grows.
    pub(crate) name: &'static str,
    /// The metric type.
    pub(crate) kind: MetricKind,
    /// Names of its labels.
    pub(crate) labels: &'static [&'static str],
    /// The help text.
    pub(crate) help: &'static str,
}

const fn define(
    name: &'static str,
    kind: MetricKind,
    labels: &'static [&'static str],
    help: &'static str,
) -> MetricSpec {
    MetricSpec {
        name,
        kind,
        labels,
        help,
    }
}

/// Received from clients, or sent to them.
const DIRECTIONS: [&str; 2] = ["in", "out"];
/// Limits that a new connection can meet.
const TURNED_AWAY: [&str; 2] = ["max_connections", "max_connections_per_address"];
/// The states of a partition.
const STATES: [&str; 2] = ["online", "offline"];

const REQUESTS: MetricSpec = define(
    "broker_requests_total",
    MetricKind::Counter,
    &["api"],
    "Requests completed",
);
const ERRORS: MetricSpec = define(
    "broker_request_errors_total",
    MetricKind::Counter,
    &["api", "error"],
    "Error codes in responses; one response may have several",
);
const REQUEST_SECONDS: MetricSpec = define(
    "broker_request_duration_seconds",
    MetricKind::Histogram,
    &["api"],
    "Time from the last byte of a request to its response, including the wait for records",
);
const REFUSED: MetricSpec = define(
    "broker_requests_refused_total",
    MetricKind::Counter,
    &[],
    "Requests that closed the connection instead of getting a response",
);
const NETWORK_BYTES: MetricSpec = define(
    "broker_network_bytes_total",
    MetricKind::Counter,
    &["direction"],
    "Bytes of requests and responses, excluding TLS overhead",
);
const PRODUCE_BYTES: MetricSpec = define(
    "broker_produce_bytes_total",
    MetricKind::Counter,
    &[],
    "Bytes of record batches appended, as received",
);
const PRODUCE_RECORDS: MetricSpec = define(
    "broker_produce_records_total",
    MetricKind::Counter,
    &[],
    "Records appended, counted from batch headers",
);
const FETCH_BYTES: MetricSpec = define(
    "broker_fetch_bytes_total",
    MetricKind::Counter,
    &[],
    "Bytes of record batches in Fetch responses",
);
const CONNECTIONS: MetricSpec = define(
    "broker_connections",
    MetricKind::Gauge,
    &[],
    "Open client connections",
);
const ACCEPTED: MetricSpec = define(
    "broker_connections_accepted_total",
    MetricKind::Counter,
    &[],
    "Connections accepted",
);
const REJECTED: MetricSpec = define(
    "broker_connections_rejected_total",
    MetricKind::Counter,
    &["reason"],
    "Connections rejected, by the limit that was reached",
);
const UNAUTHENTICATED: MetricSpec = define(
    "broker_authentication_failures_total",
    MetricKind::Counter,
    &[],
    "Connections closed because the TLS handshake or the authentication failed",
);
const CERTIFICATE_END: MetricSpec = define(
    "broker_tls_certificate_end_timestamp_seconds",
    MetricKind::Gauge,
    &[],
    "Earliest expiry of a certificate in certificate_file, in seconds since the Unix epoch; absent without TLS",
);
const FLUSH_SECONDS: MetricSpec = define(
    "broker_log_flush_duration_seconds",
    MetricKind::Histogram,
    &[],
    "Time to flush a log to disk",
);
const LOG_BYTES: MetricSpec = define(
    "broker_log_size_bytes",
    MetricKind::Gauge,
    &[],
    "Bytes of all segments, without indexes",
);
const LOG_SEGMENTS: MetricSpec = define(
    "broker_log_segments",
    MetricKind::Gauge,
    &[],
    "Segments of all logs",
);
const UNFLUSHED_BYTES: MetricSpec = define(
    "broker_log_unflushed_bytes",
    MetricKind::Gauge,
    &[],
    "Bytes of segments that are not fully flushed: an upper bound on the loss in a machine crash",
);
const FREE_BYTES: MetricSpec = define(
    "broker_disk_free_bytes",
    MetricKind::Gauge,
    &[],
    "Free bytes on the disk that holds the logs",
);
const TOPICS: MetricSpec = define("broker_topics", MetricKind::Gauge, &[], "Topics");
const PARTITIONS: MetricSpec = define(
    "broker_partitions",
    MetricKind::Gauge,
    &["state"],
    "Partitions, by state: online, or offline after a failure",
);
const GROUPS: MetricSpec = define("broker_groups", MetricKind::Gauge, &[], "Consumer groups");
const MEMBERS: MetricSpec = define(
    "broker_group_members",
    MetricKind::Gauge,
    &[],
    "Members of all consumer groups",
);
const RECOVERY_SECONDS: MetricSpec = define(
    "broker_recovery_duration_seconds",
    MetricKind::Gauge,
    &[],
    "Time taken to open the logs at startup",
);
const OPEN_FILES: MetricSpec = define(
    "process_open_fds",
    MetricKind::Gauge,
    &[],
    "Open file descriptors",
);
const MAX_FILES: MetricSpec = define(
    "process_max_fds",
    MetricKind::Gauge,
    &[],
    "Limit of open file descriptors",
);
const PARTITION_START: MetricSpec = define(
    "broker_partition_log_start_offset",
    MetricKind::Gauge,
    &["topic", "partition"],
    "First offset; with metrics_per_partition",
);
const PARTITION_END: MetricSpec = define(
    "broker_partition_log_end_offset",
    MetricKind::Gauge,
    &["topic", "partition"],
    "Next offset to be written; with metrics_per_partition",
);
const PARTITION_BYTES: MetricSpec = define(
    "broker_partition_size_bytes",
    MetricKind::Gauge,
    &["topic", "partition"],
    "Bytes of all segments; with metrics_per_partition",
);

const MIRROR_PARTITIONS: MetricSpec = define(
    "broker_mirror_partitions",
    MetricKind::Gauge,
    &["state"],
    "Mirrored partitions, by state",
);
const MIRROR_LAG_RECORDS: MetricSpec = define(
    "broker_mirror_lag_records",
    MetricKind::Gauge,
    &[],
    "Mirror lag in offsets, summed over all partitions",
);
const MIRROR_FAILING_SOURCES: MetricSpec = define(
    "broker_mirror_failing_sources",
    MetricKind::Gauge,
    &[],
    "Mirrors whose source does not respond or denies access",
);
const MIRROR_LAG_BYTES: MetricSpec = define(
    "broker_mirror_lag_bytes",
    MetricKind::Gauge,
    &[],
    "Mirror lag in bytes, estimated from the size of the records copied so far",
);
const MIRROR_LAG_SECONDS: MetricSpec = define(
    "broker_mirror_lag_seconds",
    MetricKind::Gauge,
    &[],
    "Largest time lag of any partition: the age of the last batch copied, or 0 if caught up",
);
const MIRROR_GROUP_SYNC_AGE: MetricSpec = define(
    "broker_mirror_group_sync_age_seconds",
    MetricKind::Gauge,
    &[],
    "Time since all consumer groups were last in sync; 0 without sync_groups",
);
const MIRROR_BYTES: MetricSpec = define(
    "broker_mirror_copied_bytes_total",
    MetricKind::Counter,
    &[],
    "Bytes of record batches that mirrors have appended",
);
const MIRROR_PARTITION_STATE: MetricSpec = define(
    "broker_mirror_partition_state",
    MetricKind::Gauge,
    &["topic", "partition", "state"],
    "1 for the current state of the mirrored partition; with metrics_per_partition",
);
const MIRROR_PARTITION_LAG_RECORDS: MetricSpec = define(
    "broker_mirror_partition_lag_records",
    MetricKind::Gauge,
    &["topic", "partition"],
    "Lag of the copy in offsets; with metrics_per_partition",
);
const MIRROR_PARTITION_LAG_SECONDS: MetricSpec = define(
    "broker_mirror_partition_lag_seconds",
    MetricKind::Gauge,
    &["topic", "partition"],
    "Lag of the copy in seconds; with metrics_per_partition",
);
const MIRROR_PARTITION_SILENT_SECONDS: MetricSpec = define(
    "broker_mirror_partition_silent_seconds",
    MetricKind::Gauge,
    &["topic", "partition"],
    "Time since the source last responded for the partition; with metrics_per_partition",
);
const MIRROR_PARTITION_BYTES: MetricSpec = define(
    "broker_mirror_partition_copied_bytes_total",
    MetricKind::Counter,
    &["topic", "partition"],
    "Bytes of record batches copied; with metrics_per_partition",
);

/// All metrics but those in `clients` and `cluster`. A test compares this list with the registered ones.
#[cfg(test)]
const METRICS: &[MetricSpec] = &[
    REQUESTS,
    ERRORS,
    REQUEST_SECONDS,
    REFUSED,
    NETWORK_BYTES,
    PRODUCE_BYTES,
    PRODUCE_RECORDS,
    FETCH_BYTES,
    CONNECTIONS,
    ACCEPTED,
    REJECTED,
    UNAUTHENTICATED,
    CERTIFICATE_END,
    FLUSH_SECONDS,
    LOG_BYTES,
    LOG_SEGMENTS,
    UNFLUSHED_BYTES,
    FREE_BYTES,
    TOPICS,
    PARTITIONS,
    GROUPS,
    MEMBERS,
    RECOVERY_SECONDS,
    OPEN_FILES,
    MAX_FILES,
    PARTITION_START,
    PARTITION_END,
    PARTITION_BYTES,
    MIRROR_PARTITIONS,
    MIRROR_LAG_RECORDS,
    MIRROR_FAILING_SOURCES,
    MIRROR_LAG_BYTES,
    MIRROR_LAG_SECONDS,
    MIRROR_GROUP_SYNC_AGE,
    MIRROR_BYTES,
    MIRROR_PARTITION_STATE,
    MIRROR_PARTITION_LAG_RECORDS,
    MIRROR_PARTITION_LAG_SECONDS,
    MIRROR_PARTITION_SILENT_SECONDS,
    MIRROR_PARTITION_BYTES,
];

/// Upper bounds in seconds, for requests and flushes.
const SECONDS: [f64; 14] = [
    0.000_25, 0.000_5, 0.001, 0.002_5, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 10.0,
];

#[derive(Debug)]
pub(crate) struct ApiMetrics {
    /// Requests completed.
    pub(crate) requests: IntCounter,
    /// Request duration.
    pub(crate) seconds: Histogram,
}

/// All counters of a broker.
#[derive(Debug)]
pub(crate) struct Metrics {
    registry: Registry,
    /// Indexed like [`TABLE`]; created on first use.
    apis: Vec<OnceLock<ApiMetrics>>,
    requests: IntCounterVec,
    request_seconds: HistogramVec,
    errors: IntCounterVec,
    /// Requests refused without a response.
    pub(crate) refused: IntCounter,
    /// Bytes received.
    pub(crate) bytes_in: IntCounter,
    /// Bytes sent.
    pub(crate) bytes_out: IntCounter,
    /// Bytes appended.
    pub(crate) produce_bytes: IntCounter,
    /// Records appended.
    pub(crate) produce_records: IntCounter,
    /// Bytes fetched.
    pub(crate) fetch_bytes: IntCounter,
    /// Open connections.
    pub(crate) connections: IntGauge,
    /// Connections accepted.
    pub(crate) accepted: IntCounter,
    /// Connections above `max_connections`.
    pub(crate) above_limit: IntCounter,
    /// Connections above `max_connections_per_address`.
    pub(crate) above_address_limit: IntCounter,
    /// Authentication failures.
    pub(crate) unauthenticated: IntCounter,
    /// Flush duration.
    pub(crate) flush_seconds: Histogram,
    /// Bytes that mirrors appended.
    pub(crate) mirror_bytes: IntCounter,
    pub(crate) state: SampledMetrics,
}

/// Metrics that are sampled on each scrape.
#[derive(Debug)]
pub(crate) struct SampledMetrics {
    pub(crate) log_bytes: IntGauge,
    pub(crate) log_segments: IntGauge,
    /// Bytes not flushed.
    pub(crate) unflushed_bytes: IntGauge,
    pub(crate) free_bytes: IntGauge,
    pub(crate) topics: IntGauge,
    /// Partitions online.
    pub(crate) online: IntGauge,
    /// Partitions offline.
    pub(crate) offline: IntGauge,
    pub(crate) groups: IntGauge,
    /// Members of groups.
    pub(crate) members: IntGauge,
    /// Time taken to open the logs.
    pub(crate) recovery_seconds: Gauge,
    /// Open descriptors.
    pub(crate) open_files: IntGauge,
    /// The descriptor limit.
    pub(crate) max_files: IntGauge,
    /// Certificate expiry; has no labels.
    pub(crate) certificate_end: IntGaugeVec,
    /// By topic and partition.
    pub(crate) partition_start: IntGaugeVec,
    /// By topic and partition.
    pub(crate) partition_end: IntGaugeVec,
    /// By topic and partition.
    pub(crate) partition_bytes: IntGaugeVec,
    /// Cluster metrics.
    pub(crate) cluster: cluster::ClusterState,
    /// Transactions and quotas.
    pub(crate) clients: clients::ClientState,
    /// Mirror metrics.
    pub(crate) mirrors: MirrorState,
}

/// Mirror metrics that are sampled on each scrape.
#[derive(Debug)]
pub(crate) struct MirrorState {
    /// By state.
    pub(crate) partitions: IntGaugeVec,
    /// Total lag in offsets.
    pub(crate) lag_records: IntGauge,
    /// Mirrors whose source is unavailable.
    pub(crate) failing_sources: IntGauge,
    /// Total lag in bytes.
    pub(crate) lag_bytes: IntGauge,
    /// The largest time lag.
    pub(crate) lag_seconds: Gauge,
    /// The largest sync age of any mirror.
    pub(crate) group_sync_age: Gauge,
    /// By topic, partition and state.
    pub(crate) partition_state: IntGaugeVec,
    /// By topic and partition.
    pub(crate) partition_lag_records: IntGaugeVec,
    /// By topic and partition.
    pub(crate) partition_lag_seconds: GaugeVec,
    /// By topic and partition.
    pub(crate) partition_silent_seconds: GaugeVec,
    /// By topic and partition.
    pub(crate) partition_bytes: IntCounterVec,
}

impl Metrics {
    /// All at zero.
    pub(crate) fn new() -> Self {
        let registry = Registry::new();
        let requests = counters(&registry, &REQUESTS);
        let network = counters(&registry, &NETWORK_BYTES);
        let rejected = counters(&registry, &REJECTED);
        let [inward, outward] = DIRECTIONS;
        let [limit, address_limit] = TURNED_AWAY;
        Self {
            apis: TABLE.iter().map(|_| OnceLock::new()).collect(),
            requests,
            request_seconds: histograms(&registry, &REQUEST_SECONDS),
            errors: counters(&registry, &ERRORS),
            refused: counter(&registry, &REFUSED),
            bytes_in: network.with_label_values(&[inward]),
            bytes_out: network.with_label_values(&[outward]),
            produce_bytes: counter(&registry, &PRODUCE_BYTES),
            produce_records: counter(&registry, &PRODUCE_RECORDS),
            fetch_bytes: counter(&registry, &FETCH_BYTES),
            connections: gauge(&registry, &CONNECTIONS),
            accepted: counter(&registry, &ACCEPTED),
            above_limit: rejected.with_label_values(&[limit]),
            above_address_limit: rejected.with_label_values(&[address_limit]),
            unauthenticated: counter(&registry, &UNAUTHENTICATED),
            flush_seconds: histograms(&registry, &FLUSH_SECONDS).with_label_values::<&str>(&[]),
            mirror_bytes: mirror_bytes(&registry),
            state: SampledMetrics::new(&registry),
            registry,
        }
    }

    /// The counters of a served API.
    pub(crate) fn api(&self, api: ApiKey) -> Option<&ApiMetrics> {
        let row = TABLE.iter().position(|row| row.0 == api)?;
        let made = self.apis.get(row)?.get_or_init(|| ApiMetrics {
            requests: self.requests.with_label_values(&[api.name()]),
            seconds: self.request_seconds.with_label_values(&[api.name()]),
        });
        Some(made)
    }

    /// Counts the error codes of a response.
    pub(crate) fn count_errors(&self, api: ApiKey, codes: &[i16]) {
        for &code in codes {
            let error = ErrorCode::from_i16(code).name();
            self.errors.with_label_values(&[api.name(), error]).inc();
        }
    }

    /// Everything in Prometheus' text format.
    ///
    /// # Errors
    /// A metric is malformed, which is a bug.
    pub(crate) fn text(&self) -> prometheus::Result<String> {
        text(&self.registry)
    }
}

/// All that is registered, in Prometheus' text format.
///
/// # Errors
/// A metric is malformed, which is a bug.
pub(crate) fn text(registry: &Registry) -> prometheus::Result<String> {
    prometheus::TextEncoder::new().encode_to_string(&registry.gather())
}

/// Bytes that mirrors appended.
pub(crate) fn mirror_bytes(registry: &Registry) -> IntCounter {
    counter(registry, &MIRROR_BYTES)
}

impl SampledMetrics {
    fn new(registry: &Registry) -> Self {
        let partitions = gauges(registry, &PARTITIONS);
        let [online, offline] = STATES;
        let gauge = |definition| gauge(registry, definition);
        Self {
            log_bytes: gauge(&LOG_BYTES),
            log_segments: gauge(&LOG_SEGMENTS),
            unflushed_bytes: gauge(&UNFLUSHED_BYTES),
            free_bytes: gauge(&FREE_BYTES),
            topics: gauge(&TOPICS),
            online: partitions.with_label_values(&[online]),
            offline: partitions.with_label_values(&[offline]),
            groups: gauge(&GROUPS),
            members: gauge(&MEMBERS),
            recovery_seconds: float_gauge(registry, &RECOVERY_SECONDS),
            open_files: gauge(&OPEN_FILES),
            max_files: gauge(&MAX_FILES),
            certificate_end: gauges(registry, &CERTIFICATE_END),
            partition_start: gauges(registry, &PARTITION_START),
            partition_end: gauges(registry, &PARTITION_END),
            partition_bytes: gauges(registry, &PARTITION_BYTES),
            mirrors: MirrorState::new(registry),
            cluster: cluster::ClusterState::new(registry),
            clients: clients::ClientState::new(registry),
        }
    }
}

impl MirrorState {
    pub(crate) fn new(registry: &Registry) -> Self {
        Self {
            partitions: gauges(registry, &MIRROR_PARTITIONS),
            lag_records: gauge(registry, &MIRROR_LAG_RECORDS),
            failing_sources: gauge(registry, &MIRROR_FAILING_SOURCES),
            lag_bytes: gauge(registry, &MIRROR_LAG_BYTES),
            lag_seconds: float_gauge(registry, &MIRROR_LAG_SECONDS),
            group_sync_age: float_gauge(registry, &MIRROR_GROUP_SYNC_AGE),
            partition_state: gauges(registry, &MIRROR_PARTITION_STATE),
            partition_lag_records: gauges(registry, &MIRROR_PARTITION_LAG_RECORDS),
            partition_lag_seconds: float_gauges(registry, &MIRROR_PARTITION_LAG_SECONDS),
            partition_silent_seconds: float_gauges(registry, &MIRROR_PARTITION_SILENT_SECONDS),
            partition_bytes: counters(registry, &MIRROR_PARTITION_BYTES),
        }
    }
}

#[expect(
    clippy::expect_used,
    reason = "names and labels are constants, and a test registers them all"
)]
fn registered<M: Collector + Clone + 'static>(
    registry: &Registry,
    made: prometheus::Result<M>,
) -> M {
    let metric = made.expect("a definition is well formed");
    let registered = registry.register(Box::new(metric.clone()));
    registered.expect("metric names are unique");
    metric
}

fn opts(definition: &MetricSpec) -> Opts {
    Opts::new(definition.name, definition.help)
}

fn counter(registry: &Registry, definition: &MetricSpec) -> IntCounter {
    counters(registry, definition).with_label_values::<&str>(&[])
}

fn counters(registry: &Registry, definition: &MetricSpec) -> IntCounterVec {
    debug_assert_eq!(definition.kind, MetricKind::Counter, "{}", definition.name);
    let made = IntCounterVec::new(opts(definition), definition.labels);
    registered(registry, made)
}

fn gauge(registry: &Registry, definition: &MetricSpec) -> IntGauge {
    gauges(registry, definition).with_label_values::<&str>(&[])
}

fn gauges(registry: &Registry, definition: &MetricSpec) -> IntGaugeVec {
    debug_assert_eq!(definition.kind, MetricKind::Gauge, "{}", definition.name);
    let made = IntGaugeVec::new(opts(definition), definition.labels);
    registered(registry, made)
}

fn float_gauge(registry: &Registry, definition: &MetricSpec) -> Gauge {
    float_gauges(registry, definition).with_label_values::<&str>(&[])
}

fn float_gauges(registry: &Registry, definition: &MetricSpec) -> GaugeVec {
    debug_assert_eq!(definition.kind, MetricKind::Gauge, "{}", definition.name);
    let made = GaugeVec::new(opts(definition), definition.labels);
    registered(registry, made)
}

fn histograms(registry: &Registry, definition: &MetricSpec) -> HistogramVec {
    debug_assert_eq!(
        definition.kind,
        MetricKind::Histogram,
        "{}",
        definition.name
    );
    let opts = HistogramOpts::new(definition.name, definition.help).buckets(SECONDS.to_vec());
    registered(registry, HistogramVec::new(opts, definition.labels))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn all() -> impl Iterator<Item = &'static MetricSpec> {
        METRICS
            .iter()
            .chain(&clients::METRICS)
            .chain(&cluster::METRICS)
    }

    /// Returns the cells of each table row in the documentation that begins with `start`.
    fn rows(start: &str) -> Vec<Vec<String>> {
        let path = concat!(
            env!("CARGO_MANIFEST_DIR"),
            "/../../docs/broker/broker-metrics.md"
        );
        let text = std::fs::read_to_string(path).unwrap();
        let lines = text.lines().filter(|line| line.starts_with(start));
        let cells = |line: &str| line.split('|').map(|cell| cell.trim().to_owned()).collect();
        lines.map(cells).collect()
    }

    #[test]
    fn the_handbook_names_every_metric_with_its_kind_and_labels() {
        let documented: BTreeSet<(String, String, String)> = ["| `broker_", "| `process_"]
            .into_iter()
            .flat_map(rows)
            .map(|cells| (cells[1].clone(), cells[2].clone(), cells[3].clone()))
            .collect();
        let defined = all().map(|metric| {
            let labels = metric.labels.iter().map(|label| format!("`{label}`"));
            let labels: Vec<_> = labels.collect();
            (
                format!("`{}`", metric.name),
                format!("{:?}", metric.kind).to_lowercase(),
                labels.join(", "),
            )
        });
        assert_eq!(documented, defined.collect());
    }

    #[test]
    fn exported_metrics_match_their_definitions() {
        let metrics = Metrics::new();
        metrics.api(ApiKey::Fetch).unwrap().requests.inc();
        metrics.count_errors(ApiKey::Fetch, &[3, -7]);
        for vec in [
            &metrics.state.partition_start,
            &metrics.state.partition_end,
            &metrics.state.partition_bytes,
        ] {
            vec.with_label_values(&["orders", "0"]).set(1);
        }
        let mirrors = &metrics.state.mirrors;
        let labels = ["orders", "0"];
        mirrors.partitions.with_label_values(&["stopped"]).set(1);
        let state = ["orders", "0", "stopped"];
        mirrors.partition_state.with_label_values(&state).set(1);
        mirrors
            .partition_lag_records
            .with_label_values(&labels)
            .set(1);
        mirrors
            .partition_lag_seconds
            .with_label_values(&labels)
            .set(1.0);
        mirrors
            .partition_silent_seconds
            .with_label_values(&labels)
            .set(1.0);
        mirrors.partition_bytes.with_label_values(&labels).inc();
        let end = &metrics.state.certificate_end;
        end.with_label_values::<&str>(&[]).set(1);
        metrics.state.cluster.set([1; _]);
        for lag in &metrics.state.clients.group_lag {
            lag.with_label_values(&["billing", "orders"]).set(1);
        }
        let text = metrics.text().unwrap();
        let exported: BTreeSet<(&str, &str)> = text
            .lines()
            .filter_map(|line| line.strip_prefix("# TYPE ")?.split_once(' '))
            .collect();
        let kinds: Vec<_> = all()
            .map(|metric| (metric.name, format!("{:?}", metric.kind).to_lowercase()))
            .collect();
        let defined = kinds.iter().map(|(name, kind)| (*name, kind.as_str()));
        assert_eq!(exported, defined.collect());
        for line in [
            "broker_request_errors_total{api=\"Fetch\",error=\"UNKNOWN_TOPIC_OR_PARTITION\"} 1",
            "broker_request_errors_total{api=\"Fetch\",error=\"UNKNOWN\"} 1",
            "broker_requests_total{api=\"Fetch\"} 1",
            "broker_connections_rejected_total{reason=\"max_connections\"} 0",
        ] {
            assert!(text.contains(line), "{line} in {text}");
        }
    }

    #[test]
    fn names_end_in_their_unit_and_say_whether_they_only_grow() {
        for metric in all() {
            let total = metric.name.ends_with("_total");
            assert_eq!(total, metric.kind == MetricKind::Counter, "{}", metric.name);
            let seconds = metric.name.ends_with("_seconds");
            assert!(
                seconds || metric.kind != MetricKind::Histogram,
                "{} has no unit",
                metric.name
            );
        }
    }
}
