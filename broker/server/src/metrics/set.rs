//! Declares a struct of Prometheus metrics together with their registration.

use prometheus::{
    Gauge, GaugeVec, Histogram, HistogramOpts, HistogramVec, IntCounter, IntCounterVec, IntGauge,
    IntGaugeVec, Opts, Registry, core::Collector,
};

/// Upper bounds in seconds, for requests and flushes.
const BUCKETS: [f64; 14] = [
    0.000_25, 0.000_5, 0.001, 0.002_5, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 10.0,
];

/// Defines a struct and its `new`. A vector's labels stand in brackets, and a constant label stands in braces.
macro_rules! metric_set {
    ($(#[$doc:meta])* $set:ident {
        $($field:ident: $type:ident = $name:literal $([$($label:literal),+])? $({$key:literal = $value:literal})?, $help:literal;)+
    }) => {
        $(#[$doc])*
        #[derive(Debug)]
        pub(crate) struct $set {
            $(pub(crate) $field: $type,)+
        }

        impl $set {
            /// The name, type and labels of each metric.
            #[cfg(test)]
            pub(super) const DEFINITIONS: &[(&str, &str, &[&str])] =
                &[$(($name, stringify!($type), &[$($($label),+)? $($key)?])),+];

            pub(crate) fn new(registry: &prometheus::Registry) -> Self {
                Self {$($field: {
                    let options = prometheus::Opts::new($name, $help)$(.const_label($key, $value))?;
                    $crate::metrics::set::register(registry, options, &[$($($label),+)?])
                },)+}
            }
        }
    };
}
pub(super) use metric_set;

/// Gives all types of metrics one constructor.
pub(super) trait Metric: Collector + Clone + 'static {
    const NEW: fn(Opts, &[&str]) -> prometheus::Result<Self>;
}

macro_rules! impl_metric {
    ($single:ty, $vector:ty, $adapt:expr) => {
        impl Metric for $single {
            const NEW: fn(Opts, &[&str]) -> prometheus::Result<Self> =
                |options, _| Self::with_opts($adapt(options));
        }
        impl Metric for $vector {
            const NEW: fn(Opts, &[&str]) -> prometheus::Result<Self> =
                |options, labels| Self::new($adapt(options), labels);
        }
    };
}
impl_metric!(IntCounter, IntCounterVec, Opts::from);
impl_metric!(IntGauge, IntGaugeVec, Opts::from);
impl_metric!(Gauge, GaugeVec, Opts::from);
impl_metric!(Histogram, HistogramVec, with_buckets);

fn with_buckets(options: Opts) -> HistogramOpts {
    HistogramOpts::from(options).buckets(BUCKETS.to_vec())
}

#[expect(clippy::expect_used, reason = "a test registers every definition")]
pub(super) fn register<M: Metric>(registry: &Registry, options: Opts, labels: &[&str]) -> M {
    let metric = M::NEW(options, labels).expect("a definition is well formed");
    debug_assert!(
        metric
            .desc()
            .iter()
            .all(|one| one.variable_labels == labels)
    );
    let registered = registry.register(Box::new(metric.clone()));
    registered.expect("name and constant label are unique");
    metric
}
