//! An audit as a text file for Prometheus' node exporter.

#![expect(clippy::cast_precision_loss, reason = "samples are floats")]

use loader_audit::{Summary, TopicReport};

use crate::textfile::{Gauge, Textfile};

const TIME: Gauge = (
    "logferry_audit_timestamp_seconds",
    "The start of the last audit.",
);
const THROUGH: Gauge = (
    "logferry_audit_complete_through_timestamp_seconds",
    "The watermark of all topics, or 0.",
);
const PROBLEMS: Gauge = (
    "logferry_audit_problems",
    "The clusters, datasets and topics that could not be read.",
);
const TOPICS: Gauge = ("logferry_audit_topics", "The topics with each verdict.");
const TOPIC_THROUGH: Gauge = (
    "logferry_audit_topic_complete_through_timestamp_seconds",
    "The watermark of a topic, or 0.",
);
const PRODUCED: Gauge = (
    "logferry_audit_produced_records",
    "The records that producers counted in the report's hours.",
);
const RECORDS: Gauge = (
    "logferry_audit_records",
    "The records of these hours in a tier, by state. Zeros are left out.",
);
const DELAY: Gauge = (
    "logferry_audit_delay_seconds",
    "The delay from the tier before.",
);

/// The gauges of one audit.
#[derive(Debug)]
pub(super) struct Metrics<'a> {
    audit: &'a str,
    file: Textfile,
}

impl<'a> Metrics<'a> {
    pub(super) fn new(audit: &'a str) -> Self {
        let file = Textfile::default();
        Self { audit, file }
    }

    fn set(&mut self, gauge: Gauge, labels: &[(&str, &str)], value: f64) {
        let labels = [&[("audit", self.audit)], labels].concat();
        self.file.add(gauge, &labels, value);
    }

    pub(super) fn add(&mut self, report: &TopicReport) {
        let topic = ("topic", &*report.topic);
        self.set(TOPIC_THROUGH, &[topic], seconds(report.complete_through_ms));
        self.set(PRODUCED, &[topic], report.total.produced as f64);
        for tier in &report.total.tiers {
            for (state, records) in tier.each().into_iter().filter(|(_, records)| *records > 0) {
                let labels = [topic, ("tier", &tier.tier), ("state", state)];
                self.set(RECORDS, &labels, records as f64);
            }
        }
        for delay in &report.delays {
            for (quantile, ms) in [
                ("0.5", delay.p50_ms),
                ("0.99", delay.p99_ms),
                ("1", delay.most_ms),
            ] {
                let labels = [topic, ("tier", &delay.to), ("quantile", quantile)];
                self.set(DELAY, &labels, ms as f64 / 1000.0);
            }
        }
    }

    pub(super) fn text(mut self, summary: &Summary) -> String {
        self.set(TIME, &[], seconds(Some(summary.audited_at_ms)));
        self.set(THROUGH, &[], seconds(summary.complete_through_ms));
        self.set(PROBLEMS, &[], summary.problems.len() as f64);
        for (verdict, topics) in summary.verdicts.each() {
            let verdict = verdict.to_string().replace(' ', "_");
            self.set(TOPICS, &[("verdict", &verdict)], topics as f64);
        }
        self.file.into_text()
    }
}

fn seconds(time_ms: Option<i64>) -> f64 {
    (time_ms.unwrap_or(0) / 1000) as f64
}
