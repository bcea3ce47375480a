//! Gauges in Prometheus' text format, for the node exporter's textfile collector.

use std::collections::BTreeMap;

use prometheus::TextEncoder;
use prometheus::proto::{self, LabelPair, Metric, MetricFamily, MetricType};

/// A gauge's name and its help.
pub type Gauge = (&'static str, &'static str);

/// The lines of each gauge. Samples are encoded at once, because their text is much smaller than their structs.
#[derive(Debug, Default)]
pub struct Textfile(BTreeMap<Gauge, String>);

impl Textfile {
    pub fn add(&mut self, gauge: Gauge, labels: &[(&str, &str)], value: f64) {
        let (header, sample) = encode(gauge, labels, value);
        self.0
            .entry(gauge)
            .or_insert(header)
            .extend(["\n", &sample]);
    }

    pub fn into_text(self) -> String {
        self.0.into_values().map(|lines| lines + "\n").collect()
    }
}

/// Returns `name{labels}`, with which a sample's line begins.
pub fn series(gauge: Gauge, labels: &[(&str, &str)]) -> String {
    encode(gauge, labels, 0.0)
        .1
        .trim_end_matches(" 0")
        .to_owned()
}

/// Returns a gauge's HELP and TYPE lines, and the line of one sample.
fn encode((name, help): Gauge, labels: &[(&str, &str)], value: f64) -> (String, String) {
    let labels = labels.iter().map(|&(name, value)| {
        let mut pair = LabelPair::default();
        pair.set_name(name.to_owned());
        pair.set_value(value.to_owned());
        pair
    });
    let mut metric = Metric::from_label(labels.collect());
    let mut gauge = proto::Gauge::default();
    gauge.set_value(value);
    metric.set_gauge(gauge);
    let mut family = MetricFamily::default();
    family.set_name(name.to_owned());
    family.set_help(help.to_owned());
    family.set_field_type(MetricType::GAUGE);
    family.set_metric(vec![metric]);
    // The encoder refuses only a family without a name or without samples.
    let text = TextEncoder.encode_to_string(&[family]).unwrap_or_default();
    let (header, sample) = text.trim_end().rsplit_once('\n').unwrap_or_default();
    (header.to_owned(), sample.to_owned())
}
