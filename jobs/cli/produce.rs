//! `logferry produce`

mod csv;
mod deliveries;
mod encoder;
mod files;
mod input;
mod lines;
mod once;
mod rules;
mod time;
mod transaction;

use std::path::PathBuf;

use broker_client::audit::AuditOptions;
use broker_client::protocol::ids::TopicName;
use broker_client::protocol::record::Compression;
use broker_client::{Client, Producer, ProducerConfig, ProducerRecord};
use broker_common::saved_text::bytes_without_bom;
use bytes::{Bytes, BytesMut};
use clap::{Args, ValueEnum};
use loader_pipeline::decode::json;
use loader_pipeline::error::Exit;
use loader_pipeline::quantity::Period;
use serde::de::IgnoredAny;
use serde_json::{Map, Value};
use tokio_util::sync::CancellationToken;

use self::csv::CsvArguments;
use self::deliveries::Deliveries;
pub(super) use self::encoder::Encoder;
use self::encoder::SchemaArguments;
use self::input::{BadLine, Separator, json_object};
use self::lines::Lines;
use self::once::NamedInput;
use self::rules::TopicRules;
use self::time::{Unit, time_ms};
use self::transaction::TransactionArgs;
use super::topics::{existing, topic_name};
use super::{Brokers, out, warn};
use crate::failure::{Failure, Outcome};
use crate::shutdown;
use crate::text::counted;

/// Lines are copied into shared blocks of this size, which saves an allocation for each.
const BLOCK_BYTES: usize = 64 << 10;

/// Produce one record per line or row from files or standard input.
///
/// The topic must exist: create it with `logferry topics create TOPIC`. The command stops at the first bad
/// line and prints how to continue. See `logferry docs tools`.
#[derive(Debug, Args)]
pub(super) struct Produce {
    #[command(flatten)]
    brokers: Brokers,
    /// Topic.
    topic: String,
    /// File of lines or Parquet, or a directory of them with `_SUCCESS`: local, `hdfs://` or `s3://`. Default: standard input.
    #[arg(long, short)]
    file: Option<PathBuf>,
    /// Produce the files exactly once under this name: a repetition continues, or does nothing.
    #[arg(long, value_name = "NAME", requires = "file", conflicts_with_all = ["transactional", "audit"], value_parser = clap::builder::NonEmptyStringValueParser::new())]
    once: Option<String>,
    /// `lines`: any text. `json`: every line must be a JSON object; blank lines are skipped. `csv`: a table with a
    /// header, whose rows become JSON objects.
    #[arg(long, default_value = "lines")]
    format: InputFormat,
    /// With `json` and `csv`: the field or path whose value is the record's key. Same keys go to the same partition.
    #[arg(long, value_name = "FIELD", conflicts_with = "key_separator")]
    key: Option<String>,
    /// With `lines`: text that separates key and value. Understands `\t`, `\0`, `\xHH` and `\\`.
    #[arg(long, value_name = "TEXT")]
    key_separator: Option<Separator>,
    /// With `json` and `csv`: the field or path with the record's timestamp, in milliseconds since the epoch or
    /// RFC 3339. Default: now.
    #[arg(long, value_name = "FIELD")]
    timestamp: Option<String>,
    /// Unit of the numbers in that field. Default: `ms`, and numbers that look like another unit are refused.
    #[arg(long, value_name = "UNIT", requires = "timestamp")]
    timestamp_unit: Option<Unit>,
    /// Zone of the times in that field that have no offset, such as UTC or Europe/Berlin.
    #[arg(long, value_name = "ZONE", requires = "timestamp", value_parser = time::zone)]
    timestamp_zone: Option<jiff::tz::TimeZone>,
    /// The timestamp of all records, such as 2026-11-30T12:00:00Z. It gives an old log's lines their year.
    #[arg(long, value_name = "TIME", conflicts_with = "timestamp")]
    time: Option<jiff::Timestamp>,
    /// Skip the first N lines of the input, to continue after a bad line.
    #[arg(long, value_name = "N", default_value_t = 0)]
    skip_lines: u64,
    /// Send everything to this partition.
    #[arg(long, short)]
    partition: Option<i32>,
    /// Codec of the batches: none, gzip, snappy, lz4 or zstd.
    #[arg(long, default_value = "none")]
    compression: Compression,
    #[command(flatten)]
    schemas: SchemaArguments,
    /// Mark and count the records for `logferry audit`.
    #[arg(long)]
    audit: bool,
    /// The name of this producer in the audit [default: the host name].
    #[arg(long, value_name = "NAME", requires = "audit")]
    audit_host: Option<String>,
    /// The length of a window of the counts [default: 10m].
    #[arg(long, value_name = "PERIOD", requires = "audit")]
    audit_window: Option<Period>,
    #[command(flatten)]
    transactional: TransactionArgs,
    #[command(flatten)]
    csv: CsvArguments,
    #[arg(skip)]
    encoder: Option<Encoder>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum InputFormat {
    Lines,
    Json,
    Csv,
}

/// Lines that were skipped, or sent with a warning.
#[derive(Debug, Default)]
struct LineWarnings {
    blank: u64,
    keyless: u64,
    expired: u64,
}

impl LineWarnings {
    /// Counts a line, and warns of the first of its kind at once: a stream may never end.
    fn count(kind: &mut u64, warning: impl FnOnce() -> String) {
        if *kind == 0 {
            warn(&warning());
        }
        *kind += 1;
    }

    fn print_totals(&self) {
        if self.blank > 0 {
            warn(&format!("skipped {}", counted(self.blank, "blank line")));
        }
        if self.keyless > 1 {
            warn(&format!("{} lines had no key separator", self.keyless));
        }
        if self.expired > 1 {
            warn(&format!(
                "{} records were older than the topic keeps",
                self.expired
            ));
        }
    }
}

impl Produce {
    /// Finds the input, and checks the arguments against it.
    async fn find_input(&mut self) -> Result<Lines, Failure> {
        let mut input = Lines::find(self.file.as_deref(), self.skip_lines).await?;
        let is_csv = self.format == InputFormat::Csv;
        if input.is_parquet && (is_csv || self.key_separator.is_some()) {
            return Err(Failure::usage("the input is Parquet")
                .try_this("leave out --format and --key-separator; --key names a column"));
        }
        if is_csv && self.key_separator.is_some() {
            return Err(
                Failure::usage("--key-separator cannot be used with --format csv")
                    .try_this("name a column with --key"),
            );
        }
        if !is_csv && self.csv.is_given() {
            return Err(Failure::usage(
                "--delimiter, --header-line, --fields, --null, --decimal-mark and --time-format need --format csv",
            ));
        }
        if is_csv || input.is_parquet || self.schemas.schema.is_some() {
            self.format = InputFormat::Json;
        }
        if self.schemas.schema.is_none() && self.schemas.source.is_given() {
            return Err(Failure::usage(
                "--registry, --framing and --type need --schema",
            ));
        }
        if self.format == InputFormat::Lines && (self.key.is_some() || self.timestamp.is_some()) {
            return Err(
                Failure::usage("--key and --timestamp need --format json or csv")
                    .try_this("for lines, use --key-separator, or --time for one timestamp"),
            );
        }
        self.key_separator.take_if(|separator| separator.is_empty());
        input.is_json = self.format == InputFormat::Json;
        if is_csv {
            input.read_as_csv(&self.csv).await?;
        }
        Ok(input)
    }

    pub(super) async fn run(mut self) -> Outcome {
        let mut input = Box::pin(self.find_input()).await?;
        let topic = topic_name(&self.topic)?;
        let client = self.brokers.connect().await?;
        if self.once.is_none() {
            input.open().await?;
        }
        if self.schemas.schema.is_some() {
            // A misspelt topic must not leave a subject behind.
            existing(&client, &topic).await?;
            self.encoder = self.schemas.encoder(&self.brokers, &topic).await?;
        }
        let rules = TopicRules::ask(&client, &topic).await;
        let defaults = ProducerConfig::default();
        let config = ProducerConfig {
            compression: self.compression,
            batch_bytes: defaults.batch_bytes.min(rules.safe_bytes()),
            ..defaults
        };
        if let Some(name) = &self.once {
            existing(&client, &topic).await?;
            let named = Box::pin(NamedInput::resume(
                &client,
                (&topic, name),
                config,
                &mut input,
            ))
            .await?;
            return Box::pin(self.send_once(&topic, &rules, input, named)).await;
        }
        let transaction = self
            .transactional
            .begin(&client, &topic, config.clone())
            .await?;
        let mut deliveries = Deliveries::new(match &transaction {
            Some(transaction) => transaction.producer(),
            None => self.producer(&client, &topic, config).await?,
        });
        let mut notes = LineWarnings::default();
        let sent = self.send_lines(
            &topic,
            &rules,
            &mut input,
            (&mut deliveries, None),
            &mut notes,
        );
        // An audited producer must send its closing count, and a transaction must end, also after a signal.
        let stop = match self.audit || transaction.is_some() {
            true => shutdown::on_signal()?,
            false => CancellationToken::new(),
        };
        let sent = stop.run_until_cancelled(sent).await;

        let stopped = sent
            .and_then(Result::err)
            .map(|failure| (input.position.line, input.locating(failure)));
        let produced = match &transaction {
            Some(transaction) => deliveries.finish_in(transaction, &stop, stopped).await,
            None => deliveries
                .finish(stopped)
                .await
                .map(|count| (count, stop.is_cancelled())),
        };
        notes.print_totals();
        let (count, is_stopped) = produced?;
        out::line(&format!("{} produced to {topic}", counted(count, "record")))?;
        Ok(is_stopped.then_some(Exit::Stopped))
    }

    async fn send_once(
        &self,
        topic: &TopicName,
        rules: &TopicRules,
        mut input: Lines,
        mut named: NamedInput,
    ) -> Outcome {
        input.open().await?;
        let (mut deliveries, mut notes) =
            (Deliveries::new(named.producer()), LineWarnings::default());
        let sending = self.send_lines(
            topic,
            rules,
            &mut input,
            (&mut deliveries, Some(&mut named)),
            &mut notes,
        );
        let sent = shutdown::on_signal()?.run_until_cancelled(sending).await;
        let exit = sent.is_none().then_some(Exit::Stopped);
        notes.print_totals();
        let count = named
            .finish(
                &mut deliveries,
                sent.map(|sent| {
                    sent.map(|()| input.position)
                        .map_err(|failure| input.locating(failure))
                }),
            )
            .await?;
        let earlier = match named.earlier_records {
            0 => String::new(),
            records => format!(", after {records} by earlier attempts"),
        };
        out::line(&format!(
            "{} produced to {topic}{earlier}",
            counted(count, "record")
        ))?;
        Ok(exit)
    }

    async fn producer(
        &self,
        client: &Client,
        topic: &TopicName,
        config: ProducerConfig,
    ) -> Result<Producer, Failure> {
        if !self.audit {
            return Ok(client.producer(config)?);
        }
        // A misspelt topic must not create the topic of the counts.
        existing(client, topic).await?;
        let own = || {
            rustix::system::uname()
                .nodename()
                .to_string_lossy()
                .into_owned()
        };
        let mut options = AuditOptions::new(self.audit_host.clone().unwrap_or_else(own));
        options.window = self
            .audit_window
            .map_or(options.window, Period::as_duration);
        let producer = client.audited_producer(config, options).await;
        producer.map_err(|error| {
            Failure::from(error).concerning("cannot begin to publish audit counts")
        })
    }

    /// Sends line by line, until the input ends or a delivery fails. An error is about the current line.
    async fn send_lines(
        &self,
        topic: &TopicName,
        rules: &TopicRules,
        input: &mut Lines,
        (deliveries, mut once): (&mut Deliveries, Option<&mut NamedInput>),
        notes: &mut LineWarnings,
    ) -> Result<(), Failure> {
        let (mut buffer, mut block) = (Vec::new(), BytesMut::new());
        while !deliveries.has_failed() && input.read(&mut buffer).await? {
            let (number, in_file) = (input.position.line, input.line_in_file());
            let is_json = self.format == InputFormat::Json;
            // Files joined by `cat` have byte-order marks in the middle too.
            let line = if is_json || in_file == 1 {
                bytes_without_bom(&buffer)
            } else {
                &buffer
            };
            if is_json && line.trim_ascii().is_empty() {
                notes.blank += 1;
                continue;
            }
            if block.capacity() < line.len() {
                block.reserve(line.len().max(BLOCK_BYTES));
            }
            block.extend_from_slice(line);
            let record = self
                .record(topic, block.split().freeze())
                .map_err(|bad| bad.at(in_file))?;
            if self.key_separator.is_some() && record.key.is_none() {
                LineWarnings::count(&mut notes.keyless, || {
                    format!("line {number} has no key separator: its record gets no key")
                });
            }
            if let Some(retention_ms) = rules.retention_exceeded_by(&record) {
                LineWarnings::count(&mut notes.expired, || {
                    format!(
                        "line {number} is older than topic {topic} keeps records (retention.ms={retention_ms}): \
                         the broker may delete it within minutes; raise retention.ms, or leave out --timestamp and --time"
                    )
                });
            }
            if rules.may_refuse(&record) {
                deliveries.send_alone(number, record).await?;
            } else {
                deliveries.send(number, record).await?;
            }
            if let Some(once) = once.as_mut().filter(|once| once.is_due(input.position)) {
                Box::pin(once.commit(deliveries, input.position)).await?;
            }
        }
        Ok(())
    }

    fn record(&self, topic: &TopicName, line: Bytes) -> Result<ProducerRecord, BadLine> {
        let separator = self.key_separator.as_ref();
        let (key, value) = match separator.and_then(|separator| separator.split(&line)) {
            Some((key, value)) => (Some(line.slice_ref(key)), line.slice_ref(value)),
            None => (None, line),
        };
        let mut record = ProducerRecord::new(topic.clone(), value);
        record.partition = self.partition;
        if let Some(time) = self.time {
            record = record.with_timestamp_ms(time.as_millisecond());
        }
        record.key = key;
        if self.format == InputFormat::Lines {
            return Ok(record);
        }
        let value = &*record.value.clone().unwrap_or_default();
        if let Some(encoder) = &self.encoder {
            let bad = |why: String| {
                BadLine::new(
                    format!("does not fit the schema: {why}"),
                    "correct the line or the schema",
                )
            };
            let text = str::from_utf8(value).map_err(|_| bad("it is not UTF-8".to_owned()))?;
            let encoded = encoder.encode(text);
            if encoded.is_err() && serde_json::from_str::<IgnoredAny>(text).is_err() {
                // This has advice for arrays and pretty-printed JSON.
                json_object(value)?;
            }
            record.value = Some(encoded.map_err(bad)?.into());
        }
        let is_object = || value.trim_ascii().starts_with(b"{") && json::is_json(value);
        if self.key.is_none() && self.timestamp.is_none() && (self.encoder.is_some() || is_object())
        {
            return Ok(record);
        }
        let object = json_object(value)?;
        let field = |name: &str| {
            let missing = || {
                BadLine::new(
                    format!("has no field `{name}`"),
                    "correct the line, or the field's name",
                )
            };
            field_at(&object, name).ok_or_else(missing)
        };
        if let Some(name) = &self.key {
            record.key = match field(name)? {
                Value::Null => None,
                Value::String(text) => Some(text.clone().into()),
                other => Some(other.to_string().into()),
            };
        }
        if let Some(name) = &self.timestamp {
            record.timestamp_ms = Some(time_ms(
                name,
                field(name)?,
                self.timestamp_unit,
                self.timestamp_zone.as_ref(),
            )?);
        }
        Ok(record)
    }
}

/// Finds a field by its key, or else by its path.
fn field_at<'a>(object: &'a Map<String, Value>, path: &str) -> Option<&'a Value> {
    object.get(path).or_else(|| {
        path.match_indices('.').find_map(|(at, _)| {
            field_at(
                object.get(path.get(..at)?)?.as_object()?,
                path.get(at + 1..)?,
            )
        })
    })
}
