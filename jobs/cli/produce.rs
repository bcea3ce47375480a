//! `logferry produce`

mod csv;
mod deliveries;
mod encoder;
mod files;
mod input;
mod lines;
mod misread_ids;
mod once;
mod origins;
mod record;
mod replay;
mod rules;
mod sender;
mod time;
mod transaction;

use std::path::PathBuf;

use broker_client::audit::AuditOptions;
use broker_client::protocol::ids::TopicName;
use broker_client::protocol::record::Compression;
use broker_client::{Client, Producer, ProducerConfig};
use clap::{Args, ValueEnum};
use loader_pipeline::error::Exit;
use loader_pipeline::quantity::Period;
use tokio_util::sync::CancellationToken;

use self::csv::CsvArguments;
use self::deliveries::Deliveries;
pub(super) use self::encoder::Encoder;
use self::encoder::SchemaArguments;
use self::input::Separator;
use self::lines::Lines;
use self::once::NamedInput;
use self::rules::TopicRules;
use self::sender::LineSender;
use self::time::Unit;
use self::transaction::TransactionArgs;
use super::formats::JAVA_TYPES;
use super::topics::{existing, topic_name};
use super::{Brokers, out};
use crate::failure::{Failure, Outcome};
use crate::shutdown;
use crate::text::counted;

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
    /// Produce the files exactly once. Repeating the command with the same name sends only what is still missing.
    #[arg(long, value_name = "NAME", requires = "file", conflicts_with_all = ["transactional", "audit"], value_parser = clap::builder::NonEmptyStringValueParser::new())]
    once: Option<String>,
    /// `lines`: any text. `json`: every line must be a JSON object; blank lines are skipped. `csv`: a table with a
    /// header, whose rows become JSON objects. `records`: the lines of `logferry cat --output json`, with keys, headers and times.
    #[arg(long, default_value = "lines")]
    format: InputFormat,
    /// With `json` and `csv`: the field or path whose value is the record's key. Same keys go to the same partition.
    #[arg(long, value_name = "FIELD", conflicts_with = "key_separator")]
    key: Option<String>,
    /// Write each key as Java's serializer for this type does. Default: as text.
    #[arg(long, value_name = "TYPE", value_parser = JAVA_TYPES)]
    key_format: Option<String>,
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
    /// With `records`: send each record to the partition that its line names. Default: the key decides.
    #[arg(long, conflicts_with = "partition")]
    keep_partitions: bool,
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
    Records,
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

        if self.schemas.schema.is_none() && self.schemas.source.is_given() {
            return Err(Failure::usage(
                "--registry, --framing and --type need --schema",
            ));
        }

        if self.format == InputFormat::Records {
            return self.check_replay(&input).map(|()| input);
        }
        if self.keep_partitions {
            return Err(Failure::usage("--keep-partitions needs --format records"));
        }

        // All of these are read as JSON objects, so the checks below must treat them as JSON.
        if is_csv || input.is_parquet || self.schemas.schema.is_some() {
            self.format = InputFormat::Json;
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

    fn check_replay(&self, input: &Lines) -> Result<(), Failure> {
        if input.is_parquet {
            return Err(
                Failure::usage("the input is Parquet").try_this("leave out --format records")
            );
        }
        let picks_parts =
            self.key.is_some() || self.key_separator.is_some() || self.timestamp.is_some();
        if picks_parts {
            return Err(Failure::usage(
                "with --format records, each line has its own key and timestamp",
            )
            .try_this("leave out --key, --key-separator and --timestamp"));
        }
        Ok(())
    }

    pub(super) async fn run(mut self) -> Outcome {
        let mut input = Box::pin(self.find_input()).await?;
        let topic = topic_name(&self.topic)?;
        let client = self.brokers.connect().await?;
        // With --once, the checkpoint first decides where the input begins.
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
        let mut sender = LineSender::new(&self, &topic, rules);
        if let Some(name) = &self.once {
            existing(&client, &topic).await?;
            let resuming = NamedInput::resume(&client, &topic, name, config, &mut input);
            let named = Box::pin(resuming).await?;
            return Box::pin(sender.send_once(input, named)).await;
        }

        let transaction = self
            .transactional
            .begin(&client, &topic, config.clone())
            .await?;
        let mut deliveries = Deliveries::new(match &transaction {
            Some(transaction) => transaction.producer(),
            None => self.producer(&client, &topic, config).await?,
        });

        // An audited producer must send its closing count, and a transaction must end, also after a signal.
        let stop = match self.audit || transaction.is_some() {
            true => shutdown::on_signal()?,
            false => CancellationToken::new(),
        };
        let sending = sender.send_lines(&mut input, &mut deliveries, None);
        let sent = stop.run_until_cancelled(sending).await;

        let failed_line = sent
            .and_then(Result::err)
            .map(|failure| (input.position.line, input.locating(failure)));
        let produced = match &transaction {
            Some(transaction) => deliveries.finish_in(transaction, &stop, failed_line).await,
            None => deliveries
                .finish(failed_line, sender.origins.take())
                .await
                .map(|count| (count, stop.is_cancelled())),
        };
        sender.warnings.print_totals();

        let (count, is_stopped) = produced?;
        out::line(&format!("{} produced to {topic}", counted(count, "record")))?;
        Ok(is_stopped.then_some(Exit::Stopped))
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

        let host_name = || {
            rustix::system::uname()
                .nodename()
                .to_string_lossy()
                .into_owned()
        };
        let mut options = AuditOptions::new(self.audit_host.clone().unwrap_or_else(host_name));
        options.window = self
            .audit_window
            .map_or(options.window, Period::as_duration);
        let producer = client.audited_producer(config, options).await;
        producer.map_err(|error| {
            Failure::from(error).concerning("cannot begin to publish audit counts")
        })
    }
}
