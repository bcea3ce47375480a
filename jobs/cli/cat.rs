//! `logferry cat`

use std::io::IsTerminal as _;
use std::ops::Range;
use std::path::PathBuf;

use broker_client::protocol::ids::TopicName;
use broker_client::protocol::record::{self, Record, RecordBatch};
use broker_client::{BatchKind, Client, FetchOptions, IsolationLevel, OffsetSpec, RangeFetch};
use clap::{Args, ValueEnum};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use jiff::civil::Date;
use jiff::tz::TimeZone;
use loader_pipeline::error::Exit;
use serde::Serialize;
use serde_json::Value;
use serde_json::value::RawValue;

use super::avro::{Decoder, SchemaSource};
use super::out::Out;
use super::topics::{existing, topic_name};
use super::{Brokers, warn};
use crate::failure::{Failure, Outcome};
use crate::shutdown;
use crate::words::{counted, is_visible};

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
    topic: String,
    /// Read only this partition; may be repeated.
    #[arg(long, short)]
    partition: Vec<i32>,
    /// First record: `earliest`, `latest`, an offset, an RFC 3339 time, or a day such as 2026-11-30, which begins at
    /// midnight UTC.
    #[arg(long, default_value = "earliest")]
    from: Position,
    /// End of the range (exclusive): `latest` (the current end), an offset, an RFC 3339 time, or the start of
    /// a day.
    #[arg(long, default_value = "latest", conflicts_with = "follow")]
    to: Position,
    /// Keep printing new records until interrupted.
    #[arg(long, short)]
    follow: bool,
    /// Stop after this many records.
    #[arg(long, short = 'n')]
    count: Option<u64>,
    /// `raw`: one value per line. `json`: one object per record, with coordinates, key, value and headers.
    #[arg(long, default_value = "raw")]
    output: Output,
    /// Decode Avro values and print them as JSON. --registry, --framing and --schema imply it.
    #[arg(long)]
    avro: bool,
    /// The Avro schema, for the framings `bare` and `single-object`.
    #[arg(long, value_name = "FILE")]
    schema: Option<PathBuf>,
    #[command(flatten)]
    schemas: SchemaSource,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Output {
    Raw,
    Json,
}

/// A place in a log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Position {
    Earliest,
    Latest,
    Offset(i64),
    Time(jiff::Timestamp),
}

impl std::str::FromStr for Position {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text {
            "earliest" => return Ok(Self::Earliest),
            "latest" => return Ok(Self::Latest),
            _ => {}
        }
        if let Ok(offset) = text.parse::<i64>() {
            return if offset >= 0 {
                Ok(Self::Offset(offset))
            } else {
                Err("an offset is 0 or more".to_owned())
            };
        }
        // `Date`'s own parser would also accept a time without an offset, and drop the time.
        let midnight = |day: Date| TimeZone::UTC.to_timestamp(day.at(0, 0, 0, 0)).ok();
        let day = Date::strptime("%Y-%m-%d", text).ok().and_then(midnight);
        day.or_else(|| text.parse().ok())
            .map(Self::Time)
            .ok_or_else(|| {
                "expected earliest, latest, an offset, a time such as 2026-11-30T12:00:00Z or a day such as 2026-11-30"
                    .to_owned()
            })
    }
}

impl Cat {
    pub(super) async fn run(self) -> Outcome {
        let client = self.brokers.connect().await?;
        let topic = topic_name(&self.topic)?;
        let mut decoder = None;
        if self.avro || self.schema.is_some() || self.schemas.is_given() {
            decoder =
                Some(Decoder::open(&self.schemas, &self.brokers, self.schema.as_deref()).await?);
        }
        let stop = shutdown::on_signal()?;
        let mut fetches = FuturesUnordered::new();
        for (partition, range) in self.ranges(&client, &topic).await? {
            let options = FetchOptions {
                isolation: IsolationLevel::ReadCommitted,
                prefetch_bytes: None,
            };
            let fetch = client.fetch_range(topic.clone(), partition, range.clone(), options);
            fetches.push(next(Reading {
                partition,
                range,
                fetch,
            }));
        }
        let mut printer = Printer {
            out: Out::new(),
            output: self.output,
            is_terminal: std::io::stdout().is_terminal(),
            left: self.count,
            topic,
            decoder,
            undecodable: 0,
        };
        loop {
            let (reading, fetched) = tokio::select! {
                next = fetches.next() => match next { Some(next) => next, None => break },
                () = stop.cancelled() => break,
            };
            let Some(fetched) = fetched? else { continue };
            if fetched.kind == BatchKind::Data {
                let printed = stop
                    .run_until_cancelled(printer.print(&reading, &fetched.batch))
                    .await;
                if printed.transpose()? != Some(true) {
                    break;
                }
            }
            if self.follow && !printer.out.flush()? {
                break;
            }
            fetches.push(next(reading));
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

    async fn ranges(
        &self,
        client: &Client,
        topic: &TopicName,
    ) -> Result<Vec<(i32, Range<i64>)>, Failure> {
        let metadata = existing(client, topic).await?;
        let all: Vec<i32> = metadata.partitions.iter().map(|p| p.partition).collect();
        if let Some(unknown) = self.partition.iter().find(|p| !all.contains(p)) {
            let partition = *unknown;
            return Err(broker_client::Error::UnknownPartition {
                topic: topic.clone(),
                partition,
            }
            .into());
        }
        let wanted = if self.partition.is_empty() {
            all
        } else {
            self.partition.clone()
        };
        let level = IsolationLevel::ReadCommitted;
        let mut logs = client.log_ranges(topic, &wanted, level).await?;
        let mut ranges = Vec::new();
        for partition in wanted {
            let Some(log) = logs.remove(&partition).transpose()? else {
                continue;
            };
            let place = async |at: Position| -> Result<i64, Failure> {
                Ok(match at {
                    Position::Earliest => log.start,
                    Position::Latest => log.end,
                    Position::Offset(offset) => offset,
                    Position::Time(time) => {
                        let at = OffsetSpec::Timestamp(time.as_millisecond());
                        let mut listed =
                            client.list_offsets(topic, &[partition], at, level).await?;
                        match listed.remove(&partition).transpose()? {
                            Some(listed) if listed.offset >= 0 => listed.offset,
                            _ => log.end,
                        }
                    }
                })
            };
            let start = place(self.from).await?.max(log.start);
            let end = if self.follow {
                i64::MAX
            } else {
                place(self.to).await?.min(log.end)
            };
            if start < end {
                ranges.push((partition, start..end));
            }
        }
        Ok(ranges)
    }
}

struct Reading {
    partition: i32,
    range: Range<i64>,
    fetch: RangeFetch,
}

type Fetched = Result<Option<broker_client::FetchedBatch>, broker_client::Error>;

async fn next(mut reading: Reading) -> (Reading, Fetched) {
    let fetched = reading.fetch.next().await;
    (reading, fetched)
}

struct Printer {
    out: Out,
    output: Output,
    is_terminal: bool,
    left: Option<u64>,
    topic: TopicName,
    decoder: Option<Decoder>,
    undecodable: u64,
}

impl Printer {
    /// Prints a batch. Returns false once the count is reached or the reader has closed the pipe.
    async fn print(&mut self, reading: &Reading, batch: &RecordBatch) -> Result<bool, Failure> {
        let topic = self.topic.clone();
        let damaged = |source: record::Error| {
            Failure::from(broker_client::Error::CorruptBatch {
                topic: topic.clone(),
                partition: reading.partition,
                offset: batch.header().base_offset,
                source: source.into(),
            })
        };
        let records = batch.records(MAX_DECOMPRESSED).map_err(damaged)?;
        if let Some(decoder) = &mut self.decoder {
            decoder.learn(&records).await?;
        }
        let is_plain = self.output == Output::Raw && self.decoder.is_none() && !self.is_terminal;
        for record in &records {
            let record = record.map_err(damaged)?;
            if !reading.range.contains(&record.offset) {
                continue;
            }
            match &mut self.left {
                Some(0) => return Ok(false),
                Some(left) => *left -= 1,
                None => {}
            }
            let is_read = match is_plain {
                true => self.out.write_line(record.value.unwrap_or_default())?,
                false => self.print_converted(reading.partition, &record)?,
            };
            if !is_read {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Prints a record that needs decoding, JSON or escapes. Returns false if the reader has closed the pipe.
    fn print_converted(&mut self, partition: i32, record: &Record<'_>) -> Result<bool, Failure> {
        let avro = self.decoder.as_ref().zip(record.value);
        let decoded = match avro
            .map(|(decoder, value)| decoder.decode(value, record.headers))
            .transpose()
        {
            Ok(decoded) => decoded,
            Err(reason) => {
                warn(&format!(
                    "{}-{partition} at offset {}: {reason}",
                    self.topic, record.offset
                ));
                self.undecodable += 1;
                return Ok(true);
            }
        };
        let json;
        let line = match (self.output, &decoded) {
            (Output::Raw, Some(decoded)) => decoded.as_bytes(),
            (Output::Raw, None) => record.value.unwrap_or_default(),
            (Output::Json, _) => {
                json = serde_json::to_vec(&JsonRecord::new(
                    &self.topic,
                    partition,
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
fn for_terminal(line: &[u8], output: Output) -> String {
    let mut shown = String::with_capacity(line.len());
    for chunk in line.utf8_chunks() {
        for c in chunk.valid().chars() {
            if c == '\t' || is_visible(c) {
                shown.push(c);
            } else if output == Output::Json {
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
    value: Content<'a>,
}

#[derive(Serialize)]
#[serde(untagged)]
enum Content<'a> {
    Parsed(Value),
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
        let json = || str::from_utf8(record.value?).ok()?.parse().ok();
        let value = match decoded {
            Some(decoded) => Content::Decoded(serde_json::from_str(decoded)?),
            None => Content::Parsed(json().unwrap_or_else(|| text(record.value))),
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_day_begins_at_midnight_utc_and_a_time_needs_its_offset() {
        let time = Position::Time("2026-12-17T00:00:00Z".parse().unwrap());
        assert_eq!("2026-12-17".parse(), Ok(time));
        assert_eq!("2026-12-17T01:00:00+01:00".parse(), Ok(time));
        assert_eq!("20261217".parse(), Ok(Position::Offset(20_261_217)));
        for wrong in ["2026-12-17T10:00", "2026-12", "2026-02-30", "yesterday"] {
            assert!(wrong.parse::<Position>().is_err(), "{wrong}");
        }
    }
}
