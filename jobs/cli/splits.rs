//! `logferry splits`, and the reading of its lines.

use broker_client::{Client, IsolationLevel};
use broker_common::saved_text::without_bom;
use clap::Args;
use loader_dataset::skip::Skip;
use loader_pipeline::error::Exit;

use super::Brokers;
use super::out::Out;
use super::ranges::RangeArgs;
use super::topics::topic_name;
use crate::failure::{Failure, Outcome};
use crate::stderr;

/// A range of one partition. It has the text form of `load --skip`.
type Split = Skip;

/// Cut a topic into fixed ranges, one per line, for `cat --split` in MapReduce or any other scheduler.
#[derive(Debug, Args)]
pub(super) struct Splits {
    #[command(flatten)]
    brokers: Brokers,
    /// Topic.
    topic: String,
    #[command(flatten)]
    ranges: RangeArgs,
    /// Maximum number of offsets in a range.
    #[arg(long, value_name = "N", default_value_t = 1_000_000, value_parser = clap::value_parser!(i64).range(1..))]
    records: i64,
}

impl Splits {
    pub(super) async fn run(self) -> Outcome {
        let client = self.brokers.connect().await?;
        let topic = topic_name(&self.topic)?;
        let ranges = self.ranges.resolve(&client, &topic, false).await?;
        if self.ranges.record_times()?.is_some() {
            stderr::line(
                "note: the ranges also hold records of other times; give `cat --split` the same times and --by-record-time",
            );
        }
        let mut out = Out::new();
        for (partition, mut range) in ranges {
            while !range.is_empty() {
                let end = range.start.saturating_add(self.records).min(range.end);
                let split = Split {
                    topic: topic.clone(),
                    partition,
                    start: range.start,
                    end,
                };
                if !out.write_line(split.to_string().as_bytes())? {
                    return Ok(None);
                }
                range.start = end;
            }
        }
        out.flush()?;
        Ok(None)
    }
}

/// Trims a mapper's input line, and removes the byte position that Hadoop puts before it by default.
pub(super) fn without_key(line: &str) -> &str {
    let line = without_bom(line).trim();
    match line.split_once('\t') {
        Some((key, rest)) if key.bytes().all(|byte| byte.is_ascii_digit()) => rest.trim_start(),
        _ => line,
    }
}

/// Reads a line of `splits`, and checks that the log still holds all of its range. Returns `None` for a blank line.
pub(super) async fn checked(client: &Client, line: &str) -> Result<Option<Split>, Failure> {
    let text = without_key(line);
    if text.is_empty() {
        return Ok(None);
    }
    let split: Split = text.parse().map_err(|_| {
        Failure::usage(format!("`{text:.200}` is not TOPIC-PARTITION@FIRST..END"))
            .try_this("pass the lines of `logferry splits TOPIC`")
    })?;
    let mut logs = client
        .log_ranges(
            &split.topic,
            &[split.partition],
            IsolationLevel::ReadCommitted,
        )
        .await?;
    let log = logs
        .remove(&split.partition)
        .transpose()?
        .unwrap_or_default();
    if split.start < log.start || split.end > log.end {
        let error = anyhow::anyhow!(
            "cannot read {split}: the log holds offsets {} to {}",
            log.start,
            log.end
        );
        return Err(Failure::new(Exit::OffsetsGone, error)
            .try_this("check --brokers, or run `logferry splits` again"));
    }
    Ok(Some(split))
}
