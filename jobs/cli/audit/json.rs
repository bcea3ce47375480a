//! An audit as JSON: whole on standard output, or its worst topics for the web page.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::io;

use broker_server::{AUDIT_FORMAT, AUDIT_VERSION, MAX_AUDIT_BYTES};
use loader_audit::{Summary, TopicReport, Verdict};
use serde::Serialize;

use crate::cli::out::Out;

/// The topics on the page.
const MAX_TOPICS: usize = 500;
/// The size of their JSON, which leaves a broker room for several reports.
const MAX_BYTES: usize = MAX_AUDIT_BYTES / 4;
/// The findings per topic on the page.
const MAX_FINDINGS: usize = 200;

/// Prints a report topic by topic, so that it is never in memory as a whole.
#[derive(Debug, Default)]
pub(super) struct JsonPrinter {
    has_begun: bool,
    buffer: Vec<u8>,
}

/// Keeps the worst topics of a report.
#[derive(Debug, Default)]
pub(super) struct SavedReport {
    topics: BTreeMap<(Reverse<Verdict>, String), String>,
    bytes: usize,
    left_out: usize,
}

fn start() -> String {
    format!(r#"{{"format":"{AUDIT_FORMAT}","version":{AUDIT_VERSION},"topics":["#)
}

fn end(summary: &Summary, topics_left_out: usize) -> io::Result<String> {
    #[derive(Serialize)]
    struct End<'a> {
        topics_left_out: usize,
        #[serde(flatten)]
        summary: &'a Summary,
    }
    let object = serde_json::to_string(&End {
        topics_left_out,
        summary,
    })?;
    Ok(object.replacen('{', "],", 1))
}

impl JsonPrinter {
    pub(super) fn print_topic(&mut self, topic: &TopicReport) -> io::Result<()> {
        self.buffer.clear();
        match std::mem::replace(&mut self.has_begun, true) {
            true => self.buffer.push(b','),
            false => self.buffer.extend(start().bytes()),
        }
        topic.append_json(&mut self.buffer)?;
        let mut out = Out::new();
        out.write(&self.buffer)?;
        out.flush().map(drop)
    }

    pub(super) fn print_end(self, summary: &Summary) -> io::Result<()> {
        let start = if self.has_begun {
            String::new()
        } else {
            start()
        };
        crate::cli::out::verbatim(&(start + &end(summary, 0)?))
    }
}

impl SavedReport {
    pub(super) fn add(&mut self, mut topic: TopicReport) -> io::Result<()> {
        let key = (Reverse(topic.total.verdict), topic.topic.clone());
        if self.left_out > 0
            && self
                .topics
                .last_key_value()
                .is_some_and(|(last, _)| key > *last)
        {
            self.left_out += 1;
            return Ok(());
        }
        topic.windows.clear();
        topic.findings_left_out += topic.findings.len().saturating_sub(MAX_FINDINGS);
        topic.findings.truncate(MAX_FINDINGS);
        // The page shows only the sentences.
        for finding in &mut topic.findings {
            (finding.servers, finding.offsets) = Default::default();
        }
        let json = serde_json::to_string(&topic)?;
        self.bytes += json.len();
        self.topics.insert(key, json);
        while (self.topics.len() > MAX_TOPICS || self.bytes > MAX_BYTES)
            && let Some((_, best)) = self.topics.pop_last()
        {
            self.bytes -= best.len();
            self.left_out += 1;
        }
        Ok(())
    }

    pub(super) fn json(self, summary: &Summary) -> io::Result<String> {
        let topics: Vec<String> = self.topics.into_values().collect();
        Ok(start() + &topics.join(",") + &end(summary, self.left_out)? + "\n")
    }
}
