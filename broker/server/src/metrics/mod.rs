//! The broker's metrics.
//!
//! A test compares the `definitions` with `docs/reference/broker-metrics.md`. Values of labels are bounded: `api` is one
//! of the served APIs, and `error` one of Kafka's names of errors; `partition` appears only with `metrics_per_partition`.
//!
//! The request path updates atomics in an array indexed by API, and looks up labels only for errors. Sizes,
//! groups and free space are sampled on each scrape; see `admin`.

use std::sync::OnceLock;

use broker_protocol::messages::TABLE;
use broker_protocol::{ErrorCode, messages::ApiKey};
use prometheus::{Histogram, IntCounter, Registry};

pub(crate) use self::definitions::{ClusterMetrics, EventMetrics, MirrorMetrics, SampledMetrics};

mod definitions;
mod set;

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
    pub(crate) events: EventMetrics,
    pub(crate) state: SampledMetrics,
    pub(crate) mirrors: MirrorMetrics,
    pub(crate) cluster: ClusterMetrics,
}

impl Metrics {
    pub(crate) fn new() -> Self {
        let registry = Registry::new();
        Self {
            apis: TABLE.iter().map(|_| OnceLock::new()).collect(),
            events: EventMetrics::new(&registry),
            state: SampledMetrics::new(&registry),
            mirrors: MirrorMetrics::new(&registry),
            cluster: ClusterMetrics::new(&registry),
            registry,
        }
    }

    /// The counters of a served API.
    pub(crate) fn api(&self, api: ApiKey) -> Option<&ApiMetrics> {
        let row = TABLE.iter().position(|row| row.0 == api)?;
        let made = self.apis.get(row)?.get_or_init(|| ApiMetrics {
            requests: self.events.requests.with_label_values(&[api.name()]),
            seconds: self.events.request_seconds.with_label_values(&[api.name()]),
        });
        Some(made)
    }

    /// Counts the error codes of a response.
    pub(crate) fn count_errors(&self, api: ApiKey, codes: &[i16]) {
        for &code in codes {
            let error = ErrorCode::from_i16(code).name();
            self.events
                .errors
                .with_label_values(&[api.name(), error])
                .inc();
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

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    /// Returns the name, Prometheus' type and the labels of each metric.
    fn all() -> impl Iterator<Item = (&'static str, String, &'static [&'static str])> {
        let sets = [
            EventMetrics::DEFINITIONS,
            SampledMetrics::DEFINITIONS,
            MirrorMetrics::DEFINITIONS,
            ClusterMetrics::DEFINITIONS,
        ];
        sets.concat().into_iter().map(|(name, kind, labels)| {
            let kind = kind.trim_start_matches("Int").trim_end_matches("Vec");
            (name, kind.to_lowercase(), labels)
        })
    }

    /// Returns the cells of each table row in the documentation that begins with `start`.
    fn rows(start: &str) -> Vec<Vec<String>> {
        let path = concat!(
            env!("CARGO_MANIFEST_DIR"),
            "/../../docs/reference/broker-metrics.md"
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
        let defined = all().map(|(name, kind, labels)| {
            let labels: Vec<_> = labels.iter().map(|label| format!("`{label}`")).collect();
            (format!("`{name}`"), kind, labels.join(", "))
        });
        assert_eq!(documented, defined.collect());
    }

    #[test]
    fn exports_labelled_series_and_omits_unset_ones() {
        let metrics = Metrics::new();
        metrics.api(ApiKey::Fetch).unwrap().requests.inc();
        metrics.count_errors(ApiKey::Fetch, &[3, -7]);
        let text = metrics.text().unwrap();
        assert_eq!(
            text.matches("# TYPE broker_network_bytes_total counter")
                .count(),
            1
        );
        assert!(!text.contains("broker_cluster_"), "{text}");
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
        for (name, kind, _) in all() {
            assert_eq!(name.ends_with("_total"), kind == "counter", "{name}");
            assert!(
                name.ends_with("_seconds") || kind != "histogram",
                "{name} has no unit"
            );
        }
    }
}
