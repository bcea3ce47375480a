//! `logferry cat`

mod group;

use std::io::IsTerminal as _;
use std::ops::Range;
use std::path::PathBuf;

use broker_client::protocol::ids::TopicName;
use broker_client::protocol::record::{self, Record, RecordBatch};
use broker_client::{BatchKind, Client, FetchOptions, IsolationLevel, RangeFetch};
use clap::{Args, ValueEnum};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use loader_pipeline::error::Exit;
use serde::Serialize;
use serde_json::Value;
use serde_json::value::RawValue;
use tokio::io::{AsyncBufReadExt as _, BufReader};

use super::avro::{Decoder, SchemaSource};
use super::out::Out;
use super::ranges::RangeArgs;
use super::topics::topic_name;
use super::{Brokers, splits, warn};
use crate::failure::{Failure, Outcome};
use crate::shutdown;
use crate::text::{counted, is_visible};

/// The size limit of a decompressed batch.
const MAX_DECOMPRESSED: usize = 256 << 20;

/// Print the records of a topic.
///
/// Partitions are read at the same time; within a partition the order is the log's. Only committed
/// records are printed. On a terminal, control characters are escaped; a pipe or a file gets the exact bytes.
#[derive(Debug, Args)]
pub(super) struct Cat {
    #[command(flatten)]
    brokers: Brokers,
    /// Topic.
    #[arg(required_unless_present = "split")]
    topic: Option<String>,
    /// Read the ranges that `logferry splits` prints from standard input, as the mapper of a streaming job does.
    #[arg(long, conflicts_with_all = ["topic", "partition", "follow"])]
    split: bool,
    #[command(flatten)]
    ranges: RangeArgs,
    /// Keep printing new records until interrupted.
    #[arg(long, short, conflicts_with = "to")]
    follow: bool,
    /// Stop after this many records.
    #[arg(long, short = 'n')]
    count: Option<u64>,
    /// `raw`: one value per line. `json`: one object per record, with coordinates, key, value and headers.
    #[arg(long, default_value = "raw")]
    output: OutputFormat,
    /// Decode Avro values and print them as JSON. --registry, --framing and --schema imply it.
    #[arg(long)]
    avro: bool,
    /// The Avro schema, for the framings `bare` and `single-object`.
    #[arg(long, value_name = "FILE")]
    schema: Option<PathBuf>,
    #[command(flatten)]
    schemas: SchemaSource,
    #[command(flatten)]
    membership: group::Membership,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum OutputFormat {
    Raw,
    Json,
}

impl Cat {
    pub(super) async fn run(self) -> Outcome {
        let record_times = self.ranges.record_times()?;
        if self.split {
            self.ranges.check_for_splits()?;
        }
        let client = self.brokers.connect().await?;
        let topic = self.topic.as_deref().map(topic_name).transpose()?;
        let mut decoder = None;
        if self.avro || self.schema.is_some() || self.schemas.is_given() {
            decoder =
                Some(Decoder::open(&self.schemas, &self.brokers, self.schema.as_deref()).await?);
        }
        let mut printer = Printer {
            out: Out::new(),
            output: self.output,
            is_terminal: std::io::stdout().is_terminal(),
            record_times,
            passed_over: 0,
            left: self.count,
            decoder,
            undecodable: 0,
            skips_undecodable: true,
            printed_end: 0,
        };
        if let Some(topic) = topic {
            let stop = shutdown::on_signal()?;
            if let Some(mut config) = self.membership.config(&topic, &self.brokers)? {
                (config.start, config.end) = self.ranges.of_group(self.follow);
                Box::pin(group::print(&client, config, &mut printer, &stop)).await?;
            } else {
                let ranges = self.ranges.resolve(&client, &topic, self.follow).await?;
                let printed = stop
                    .run_until_cancelled(self.print(&client, &topic, ranges, &mut printer))
                    .await;
                let is_whole = printed.transpose()? == Some(true);
                if is_whole && printer.passed_over > 0 && printer.printed_end == 0 {
                    warn(&format!(
                        "nothing is selected in {topic}: --from and --to exclude the times of the {} read",
                        counted(printer.passed_over, "record")
                    ));
                }
            }
        } else {
            // A signal ends the process, because a part of a split must not pass for all of it.
            let mut lines = BufReader::new(tokio::io::stdin()).lines();
            while let Some(line) = lines.next_line().await? {
                let Some(split) = splits::checked(&client, &line).await? else {
                    continue;
                };
                let range = vec![(split.partition, split.start..split.end)];
                if !self
                    .print(&client, &split.topic, range, &mut printer)
                    .await?
                {
                    break;
                }
            }
        }
        printer.out.flush()?;
        if printer.undecodable > 0 {
            let error = anyhow::anyhow!(
                "{} could not be decoded",
                counted(printer.undecodable, "record")
            );
            return Err(Failure::new(Exit::Data, error)
                .try_this("print the bytes with --output json and no Avro option"));
        }
        Ok(None)
    }

    /// Prints ranges of one topic. Returns false once the count is reached or the reader has closed the pipe.
    async fn print(
        &self,
        client: &Client,
        topic: &TopicName,
        ranges: Vec<(i32, Range<i64>)>,
        printer: &mut Printer,
    ) -> Result<bool, Failure> {
        let mut fetches = FuturesUnordered::new();
        for (partition, range) in ranges {
            let options = FetchOptions {
                isolation: IsolationLevel::ReadCommitted,
                prefetch_bytes: None,
            };
            let fetch = client.fetch_range(topic.clone(), partition, range.clone(), options);
            let part = PartitionRange {
                topic: topic.clone(),
                partition,
                range,
            };
            fetches.push(next(OpenRange { part, fetch }));
        }
        while let Some((reading, fetched)) = fetches.next().await {
            let Some(fetched) = fetched? else { continue };
            let is_read = fetched.kind != BatchKind::Data
                || printer.print(&reading.part, &fetched.batch).await?;
            if !is_read || (self.follow && !printer.out.flush()?) {
                return Ok(false);
            }
            fetches.push(next(reading));
        }
        Ok(true)
    }
}

/// The offsets of a partition that are to be printed.
struct PartitionRange {
    topic: TopicName,
    partition: i32,
    range: Range<i64>,
}

struct OpenRange {
    part: PartitionRange,
    fetch: RangeFetch,
}

type FetchResult = Result<Option<broker_client::FetchedBatch>, broker_client::Error>;

async fn next(mut reading: OpenRange) -> (OpenRange, FetchResult) {
    let fetched = reading.fetch.next().await;
    (reading, fetched)
}

struct Printer {
    out: Out,
    output: OutputFormat,
    is_terminal: bool,
    /// The timestamps to print, if they matter.
    record_times: Option<Range<i64>>,
    /// The records with other timestamps.
    passed_over: u64,
    left: Option<u64>,
    decoder: Option<Decoder>,
    undecodable: u64,
    skips_undecodable: bool,
    /// The offset after the last record that was written to `out`.
    printed_end: i64,
}

impl Printer {
    /// Prints a batch. Returns false if the count, a closed pipe or an undecodable record ends the output.
    async fn print(&mut self, part: &PartitionRange, batch: &RecordBatch) -> Result<bool, Failure> {
        let damaged = |source: record::Error| {
            Failure::from(broker_client::Error::CorruptBatch {
                topic: part.topic.clone(),
                partition: part.partition,
                offset: batch.header().base_offset,
                source: source.into(),
            })
        };
        let records = batch.records(MAX_DECOMPRESSED).map_err(damaged)?;
        if let Some(decoder) = &mut self.decoder {
            decoder.learn(&part.topic, &records).await?;
        }
        let is_plain =
            self.output == OutputFormat::Raw && self.decoder.is_none() && !self.is_terminal;
        for record in &records {
            let record = record.map_err(damaged)?;
            if !part.range.contains(&record.offset) {
                continue;
            }
            if let Some(times) = &self.record_times
                && !times.contains(&record.timestamp)
            {
                self.passed_over += 1;
                continue;
            }
            match &mut self.left {
                Some(0) => return Ok(false),
                Some(left) => *left -= 1,
                None => {}
            }
            let is_read = match is_plain {
                true => self.out.write_line(record.value.unwrap_or_default())?,
                false => self.print_converted(part, &record)?,
            };
            if !is_read {
                return Ok(false);
            }
            self.printed_end = record.offset.saturating_add(1);
        }
        Ok(true)
    }

    /// Prints a record that needs decoding, JSON or escapes. Returns false if the output ends before it.
    fn print_converted(
        &mut self,
        part: &PartitionRange,
        record: &Record<'_>,
    ) -> Result<bool, Failure> {
        let PartitionRange {
            topic, partition, ..
        } = part;
        let avro = self.decoder.as_ref().zip(record.value);
        let decoded = match avro
            .map(|(decoder, value)| decoder.decode(topic, value, record.headers))
            .transpose()
        {
            Ok(decoded) => decoded,
            Err(reason) => {
                warn(&format!(
                    "{topic}-{partition} at offset {}: {reason}",
                    record.offset
                ));
                self.undecodable += 1;
                return Ok(self.skips_undecodable);
            }
        };
        let json;
        let line = match (self.output, &decoded) {
            (OutputFormat::Raw, Some(decoded)) => decoded.as_bytes(),
            (OutputFormat::Raw, None) => record.value.unwrap_or_default(),
            (OutputFormat::Json, _) => {
                json = serde_json::to_vec(&JsonRecord::new(
                    topic,
                    *partition,
                    record,
                    decoded.as_deref(),
                )?)?;
                &json
            }
        };
        Ok(match self.is_terminal {
            true => self
                .out
                .write_line(for_terminal(line, self.output).as_bytes())?,
            false => self.out.write_line(line)?,
        })
    }
}

/// Escapes everything that a terminal would obey or hide, except tabs. JSON stays valid JSON.
fn for_terminal(line: &[u8], output: OutputFormat) -> String {
    let mut shown = String::with_capacity(line.len());
    for chunk in line.utf8_chunks() {
        for c in chunk.valid().chars() {
            if c == '\t' || is_visible(c) {
                shown.push(c);
            } else if output == OutputFormat::Json {
                for unit in c.encode_utf16(&mut [0; 2]) {
                    shown.push_str(&format!("\\u{unit:04x}"));
                }
            } else {
                shown.extend(c.escape_default());
            }
        }
        shown.extend(chunk.invalid().escape_ascii().map(char::from));
    }
    shown
}

/// A record as one JSON object. A value that is JSON stays JSON, other text is a string, and other bytes are
/// `{"hex": "…"}`.
#[derive(Serialize)]
struct JsonRecord<'a> {
    topic: &'a str,
    partition: i32,
    offset: i64,
    timestamp: i64,
    key: Value,
    headers: Vec<[Value; 2]>,
    value: PrintedValue<'a>,
}

#[derive(Serialize)]
#[serde(untagged)]
enum PrintedValue<'a> {
    Text(Value),
    Json(Box<RawValue>),
    Decoded(&'a RawValue),
}

impl<'a> JsonRecord<'a> {
    fn new(
        topic: &'a TopicName,
        partition: i32,
        record: &Record<'_>,
        decoded: Option<&'a str>,
    ) -> serde_json::Result<Self> {
        let headers = record.headers.iter();
        let value = match decoded {
            Some(decoded) => PrintedValue::Decoded(serde_json::from_str(decoded)?),
            None => match record.value.and_then(compact_json) {
                Some(json) => PrintedValue::Json(json),
                None => PrintedValue::Text(text(record.value)),
            },
        };
        Ok(Self {
            topic: topic.as_str(),
            partition,
            offset: record.offset,
            timestamp: record.timestamp,
            key: text(record.key),
            headers: headers
                .map(|(name, value)| [text(Some(name)), text(value)])
                .collect(),
            value,
        })
    }
}

/// Returns a JSON value without the whitespace between its tokens. Numbers and repeated keys stay as they are written.
fn compact_json(bytes: &[u8]) -> Option<Box<RawValue>> {
    let mut json = str::from_utf8(bytes).ok()?.to_owned();
    // This also refuses what many readers would: lone surrogates and very deep nesting.
    json.parse::<Value>().ok()?;
    let (mut is_in_string, mut is_escaped) = (false, false);
    json.retain(|c| {
        is_in_string ^= c == '"' && !is_escaped;
        is_escaped = c == '\\' && !is_escaped;
        is_in_string || !c.is_ascii_whitespace()
    });
    RawValue::from_string(json).ok()
}

fn text(bytes: Option<&[u8]>) -> Value {
    match bytes.map(|bytes| (std::str::from_utf8(bytes), bytes)) {
        None => Value::Null,
        Some((Ok(text), _)) => text.into(),
        Some((Err(_), bytes)) => {
            let hex: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
            serde_json::json!({ "hex": hex })
        }
    }
}
