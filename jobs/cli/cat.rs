//! `logferry cat`

mod decoding;
mod filter;
mod format;
mod group;
mod last;
mod printer;
mod reading;
mod script;

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt as _;
use std::pin::pin;

use broker_client::protocol::ids::TopicName;
use broker_client::selection::{Selection, is_pattern, similar_topics};
use broker_client::{Client, TopicMetadata};
use clap::Args;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use loader_pipeline::error::Exit;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::sync::Mutex;

use self::decoding::RecordDecoder;
use self::filter::Filter;
use self::format::OutputFormat;
use self::printer::Printer;
use self::reading::{MAX_OPEN, OpenRange, PartitionRange, added_partitions, reading_ahead};
use super::formats::FormatArguments;
use super::ranges::RangeArgs;
use super::topics::topic_name;
use super::{Brokers, splits};
use crate::failure::{Failure, Outcome};
use crate::shutdown;

/// Print the records of topics.
///
/// Partitions are read at the same time; within a partition the order is the log's. Only committed
/// records are printed. On a terminal, control characters are escaped; a pipe or a file gets the exact bytes.
#[derive(Debug, Args)]
pub(super) struct Cat {
    #[command(flatten)]
    brokers: Brokers,
    /// Topics, or quoted patterns in which `*` matches any characters and `?` matches one.
    #[arg(value_name = "TOPIC", required_unless_present = "split")]
    topics: Vec<String>,
    /// Read the ranges that `logferry splits` prints from standard input, as the mapper of a streaming job does.
    #[arg(long, conflicts_with_all = ["topics", "partition", "follow", "last"])]
    split: bool,
    #[command(flatten)]
    ranges: RangeArgs,
    /// Print only the newest N of the selected records, counted over all partitions, oldest first.
    #[arg(long, value_name = "N")]
    last: Option<usize>,
    /// Print only the records with exactly this key, from any partition; may be repeated. With --key-format, also
    /// the decoded key: its JSON, its text, or the value of its only field.
    #[arg(long, allow_negative_numbers = true)]
    key: Vec<OsString>,
    /// Keep printing new records until interrupted.
    #[arg(long, short, conflicts_with = "to")]
    follow: bool,
    /// Stop after this many records.
    #[arg(long, short = 'n')]
    count: Option<u64>,
    /// `raw`: one value per line. `json`: one object per record, with coordinates, key, value and headers.
    #[arg(long, short, default_value = "raw")]
    output: OutputFormat,
    /// The same as --format avro. Any format argument makes `cat` print the values as JSON.
    #[arg(long, conflicts_with = "format")]
    avro: bool,
    #[command(flatten)]
    membership: group::GroupArguments,
    #[command(flatten)]
    records: FormatArguments,
}

/// Names the topics that a misspelled name or pattern may have meant.
fn suggestion(wanted: &str, all: &[TopicMetadata]) -> Option<String> {
    let visible = all.iter().filter(|topic| !topic.internal);
    let similar = similar_topics(wanted, visible.map(|topic| topic.name.as_str()));
    (!similar.is_empty()).then(|| format!("similar topics are {}", similar.join(", ")))
}

/// Adds a suggestion to a failure if one of the `topics` does not exist.
async fn with_similar_topics(client: &Client, topics: &[TopicName], failure: Failure) -> Failure {
    if failure.exit() != Exit::Usage {
        return failure;
    }

    let all = client.topics(None).await.unwrap_or_default();
    let missing = topics
        .iter()
        .find(|name| all.iter().all(|topic| topic.name != **name));
    match missing.and_then(|name| suggestion(name.as_str(), &all)) {
        Some(similar) => failure.and_then_try(&similar),
        None => failure,
    }
}

impl Cat {
    pub(super) async fn run(self) -> Outcome {
        let mut filter = Filter {
            key_decoder: None,
            times: self.ranges.record_times()?,
            keys: self.key.iter().map(|key| key.as_bytes().to_vec()).collect(),
        };
        if self.split {
            self.ranges.check_for_splits()?;
        }
        let client = self.brokers.connect().await?;
        let topics = self.select_topics(&client).await?;
        let open_decoder = || RecordDecoder::open(&self.records, self.avro, &self.brokers);
        let decoder = open_decoder().await?;
        if !self.key.is_empty() {
            filter.key_decoder = open_decoder()
                .await?
                .and_then(RecordDecoder::for_keys)
                .map(Mutex::new);
        }
        let mut printer = Printer::new(self.output, filter, self.count, decoder);
        if self.split {
            // A signal ends the process, because a part of a split must not pass for all of it.
            self.print_splits(&client, &mut printer).await?;
        } else {
            let stop = shutdown::on_signal()?;
            let bounds = || self.ranges.of_group(self.follow);
            if let Some(config) = self.membership.config(&topics, &self.brokers, bounds)? {
                Box::pin(group::print(
                    &client,
                    config,
                    self.membership.exec.as_deref(),
                    &mut printer,
                    &stop,
                ))
                .await?;
            } else {
                let printing = Box::pin(self.print_topics(&client, &topics, &mut printer));
                match stop.run_until_cancelled(printing).await {
                    Some(Err(failure)) => {
                        return Err(with_similar_topics(&client, &topics, failure).await);
                    }
                    Some(Ok(true)) => printer.warn_if_all_are_excluded(&self.topics.join(", ")),
                    Some(Ok(false)) | None => {}
                }
            }
        }
        printer.finish()
    }

    /// Returns the named topics and those that a pattern matches now, each once.
    async fn select_topics(&self, client: &Client) -> Result<Vec<TopicName>, Failure> {
        let (patterns, names): (Vec<_>, Vec<_>) =
            self.topics.iter().partition(|text| is_pattern(text));
        let mut topics = names
            .into_iter()
            .map(|name| topic_name(name))
            .collect::<Result<BTreeSet<_>, _>>()?;
        let all = match patterns.is_empty() {
            true => Vec::new(),
            false => client.topics(None).await?,
        };
        for pattern in patterns {
            let selection =
                Selection::new(std::slice::from_ref(pattern), &[]).map_err(Failure::usage)?;
            let mut matching = all.iter().filter(|topic| selection.takes(topic)).peekable();
            if matching.peek().is_none() {
                let remedy = suggestion(pattern, &all).unwrap_or_else(|| {
                    "`logferry topics` lists the topics that you may see; an internal one needs its full name".to_owned()
                });
                return Err(
                    Failure::usage(format!("no topic matches `{pattern}`")).try_this(remedy)
                );
            }
            topics.extend(matching.map(|topic| topic.name.clone()));
        }
        Ok(topics.into_iter().collect())
    }

    async fn print_splits(&self, client: &Client, printer: &mut Printer) -> Result<(), Failure> {
        let mut lines = BufReader::new(tokio::io::stdin()).lines();
        while let Some(line) = lines.next_line().await? {
            let Some(split) = splits::checked(client, &line).await? else {
                continue;
            };
            let part = PartitionRange {
                topic: split.topic,
                partition: split.partition,
                range: split.start..split.end,
            };
            if !self.print(client, vec![part], &[], printer).await? {
                break;
            }
        }
        Ok(())
    }

    /// Returns false once the count is reached or the reader has closed the pipe.
    async fn print_topics(
        &self,
        client: &Client,
        topics: &[TopicName],
        printer: &mut Printer,
    ) -> Result<bool, Failure> {
        let mut parts = Vec::new();
        for topic in topics {
            let ranges = self.ranges.resolve(client, topic, self.follow).await?;
            parts.extend(ranges.into_iter().map(|(partition, range)| PartitionRange {
                topic: topic.clone(),
                partition,
                range,
            }));
        }
        if let Some(count) = self.last {
            let stored = match self.follow {
                true => last::split_off_stored(client, &mut parts).await?,
                false => std::mem::take(&mut parts),
            };
            if !last::print(client, stored, count, printer).await? {
                return Ok(false);
            }
        }
        let grows = self.follow && self.ranges.takes_all_partitions();
        self.print(client, parts, if grows { topics } else { &[] }, printer)
            .await
    }

    /// Prints ranges as their batches arrive, and the partitions that are added to the topics in `watched`. Returns
    /// false once the count is reached or the reader has closed the pipe.
    async fn print(
        &self,
        client: &Client,
        parts: Vec<PartitionRange>,
        watched: &[TopicName],
        printer: &mut Printer,
    ) -> Result<bool, Failure> {
        let next = |mut open: OpenRange| async move { (open.next().await, open) };
        let mut added = pin!(added_partitions(client, watched, &parts));
        let sharing = reading_ahead(client, parts.iter().filter(|_| !self.follow).cloned());
        let mut waiting = parts
            .into_iter()
            .map(|part| next(part.open(&sharing, None)));
        let at_once = if self.follow { usize::MAX } else { MAX_OPEN };
        let mut fetches: FuturesUnordered<_> = waiting.by_ref().take(at_once).collect();
        while !printer.has_reached_count() {
            let fetched = tokio::select! {
                fetched = fetches.next() => fetched,
                Some(part) = added.next() => {
                    fetches.push(next(part?.open(client, None)));
                    continue;
                }
            };
            let Some((batch, open)) = fetched else {
                return Ok(true);
            };
            let Some(batch) = batch? else {
                fetches.extend(waiting.next());
                continue;
            };
            if !printer.print(&open.part, &batch).await? || (self.follow && !printer.flush()?) {
                break;
            }
            fetches.push(next(open));
        }
        Ok(false)
    }
}
