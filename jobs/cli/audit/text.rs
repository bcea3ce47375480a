//! An audit as text.

use std::io;

use loader_audit::{Delay, Finding, Span, Summary, TopicReport};

use crate::cli::{out, warn};
use crate::text::{counted, time};

/// The findings that are printed for a topic.
const MAX_FINDINGS: usize = 30;

pub(in crate::cli) fn print_topic(topic: &TopicReport) -> io::Result<()> {
    let mut lines = vec![format!("{}: {}", topic.topic, headline(&topic.total))];
    lines.extend(table(&topic.total, "  "));
    lines.extend(topic.delays.iter().map(delay));
    for window in &topic.windows {
        lines.push(format!(
            "  {}: {}",
            span(window.from_ms, window.to_ms),
            headline(window)
        ));
        lines.extend(table(window, "    "));
    }
    lines.extend(findings(topic));
    out::lines(lines)
}

/// Prints a topic's verdict and findings, without its numbers.
pub(in crate::cli) fn print_findings(topic: &TopicReport) -> io::Result<()> {
    let first = format!("{}: {}", topic.topic, headline(&topic.total));
    let lines: Vec<String> = [first].into_iter().chain(findings(topic)).collect();
    out::lines(lines)
}

pub(in crate::cli) fn print_summary(summary: &Summary) -> io::Result<()> {
    summary.warnings.iter().for_each(|text| warn(text));
    let verdicts = summary.verdicts.each();
    let all = summary.verdicts.total();
    let some = verdicts
        .iter()
        .filter(|(_, topics)| (1..all).contains(topics));
    let parts: Vec<_> = some
        .map(|(verdict, topics)| format!("{topics} {verdict}"))
        .collect();
    let parts = if parts.is_empty() {
        String::new()
    } else {
        format!(" ({})", parts.join(", "))
    };
    let watermark = match summary.complete_through_ms {
        Some(ms) => format!("complete through {}", time(Some(ms))),
        None => "no watermark".to_owned(),
    };
    out::line(&format!(
        "{}: {}{parts}, {} counted, {}; {watermark}",
        summary.verdict,
        counted(all, "topic"),
        counted(summary.produced, "record"),
        span(summary.from_ms, summary.to_ms),
    ))
}

fn headline(span: &Span) -> String {
    format!(
        "{}, {} counted",
        span.verdict,
        counted(span.produced, "record")
    )
}

/// Returns a heading and one line per tier.
fn table(span: &Span, indent: &str) -> Vec<String> {
    let Some(first) = span.tiers.first() else {
        return Vec::new();
    };
    let names = span.tiers.iter().map(|tier| &tier.tier);
    let width = names
        .clone()
        .map(|name| name.chars().count())
        .fold(4, usize::max);
    let line = |name: &str, cells: [String; 6]| {
        let cells = cells.map(|cell| format!(" {cell:>11}")).concat();
        format!("{indent}{name:width$}{cells}")
    };
    let heading = line("tier", first.each().map(|(name, _)| name.replace('_', " ")));
    let numbers = span
        .tiers
        .iter()
        .map(|tier| tier.each().map(|(_, number)| number.to_string()));
    let rows = names
        .zip(numbers)
        .map(|(name, numbers)| line(name, numbers));
    [heading].into_iter().chain(rows).collect()
}

fn delay(delay: &Delay) -> String {
    let [p50, p99, most, resolution] = [
        delay.p50_ms,
        delay.p99_ms,
        delay.most_ms,
        delay.resolution_ms,
    ]
    .map(|ms| format!("{}.{} s", ms / 1000, ms % 1000 / 100));
    let hop = format!("{} to {}", delay.from, delay.to);
    format!("  delay from {hop}: p50 {p50}, p99 {p99}, maximum {most} (accurate to {resolution})")
}

fn findings(topic: &TopicReport) -> impl Iterator<Item = String> {
    let line = |finding: &Finding| {
        let time = span(finding.from_ms, finding.to_ms);
        format!("  {:8}  {time}  {}", finding.kind.to_string(), finding.text)
    };
    let more = topic.findings.len().saturating_sub(MAX_FINDINGS) + topic.findings_left_out;
    let more = (more > 0).then(|| format!("  and {more} more; see --json, or --hour"));
    topic
        .findings
        .iter()
        .take(MAX_FINDINGS)
        .map(line)
        .chain(more)
}

/// Returns two times, the second without its day if that is the same.
fn span(from_ms: i64, to_ms: i64) -> String {
    let (from, to) = (time(Some(from_ms)), time(Some(to_ms)));
    match to.split_once('T') {
        Some((day, clock)) if from.starts_with(day) => format!("{from} to {clock}"),
        _ => format!("{from} to {to}"),
    }
}
