//! An audit as a text file for Prometheus' node exporter.

use std::collections::BTreeMap;
use std::fmt::{Display, Write as _};

use loader_audit::{Summary, TopicReport};

use crate::words::label;

/// The name of each gauge after `logferry_audit_`, and its help.
type Gauge = (&'static str, &'static str);

const TIME: Gauge = ("timestamp_seconds", "The start of the last audit.");
const THROUGH: Gauge = (
    "complete_through_timestamp_seconds",
    "The watermark of all topics, or 0.",
);
const PROBLEMS: Gauge = (
    "problems",
    "The clusters, datasets and topics that could not be read.",
);
const TOPICS: Gauge = ("topics", "The topics with each verdict.");
const TOPIC_THROUGH: Gauge = (
    "topic_complete_through_timestamp_seconds",
    "The watermark of a topic, or 0.",
);
const PRODUCED: Gauge = (
    "produced_records",
    "The records that producers counted in the report's hours.",
);
const RECORDS: Gauge = (
    "records",
    "The records of these hours in a tier, by state. Zeros are left out.",
);
const DELAY: Gauge = ("delay_seconds", "The delay from the tier before.");

/// The samples of each gauge, as lines that lack the name and the first label.
#[derive(Debug, Default)]
pub(super) struct Metrics(BTreeMap<Gauge, String>);

impl Metrics {
    fn set(&mut self, gauge: Gauge, labels: &[(&str, &str)], value: impl Display) {
        let lines = self.0.entry(gauge).or_default();
        for (name, text) in labels {
            let _infallible = write!(lines, ",{name}=\"{}\"", label(text));
        }
        let _infallible = writeln!(lines, "}} {value}");
    }

    pub(super) fn add(&mut self, report: &TopicReport) {
        let topic = ("topic", &*report.topic);
        self.set(
            TOPIC_THROUGH,
            &[topic],
            report.complete_through_ms.unwrap_or(0) / 1000,
        );
        self.set(PRODUCED, &[topic], report.total.produced);
        for tier in &report.total.tiers {
            for (state, records) in tier.each().into_iter().filter(|(_, records)| *records > 0) {
                self.set(
                    RECORDS,
                    &[topic, ("tier", &tier.tier), ("state", state)],
                    records,
                );
            }
        }
        for delay in &report.delays {
            for (quantile, ms) in [
                ("0.5", delay.p50_ms),
                ("0.99", delay.p99_ms),
                ("1", delay.most_ms),
            ] {
                let labels = [topic, ("tier", &delay.to), ("quantile", quantile)];
                self.set(
                    DELAY,
                    &labels,
                    format_args!("{}.{:03}", ms / 1000, ms % 1000),
                );
            }
        }
    }

    pub(super) fn text(mut self, summary: &Summary) -> String {
        self.set(TIME, &[], summary.audited_at_ms / 1000);
        self.set(
            THROUGH,
            &[],
            summary.complete_through_ms.unwrap_or(0) / 1000,
        );
        self.set(PROBLEMS, &[], summary.problems.len());
        for (verdict, topics) in summary.verdicts.each() {
            self.set(
                TOPICS,
                &[("verdict", &verdict.to_string().replace(' ', "_"))],
                topics,
            );
        }
        let (mut text, audit) = (String::new(), label(&summary.name));
        for ((name, help), lines) in self.0 {
            let name = format!("logferry_audit_{name}");
            let _infallible = writeln!(text, "# HELP {name} {help}\n# TYPE {name} gauge");
            for rest in lines.lines() {
                let _infallible = writeln!(text, "{name}{{audit=\"{audit}\"{rest}");
            }
        }
        text
    }
}
