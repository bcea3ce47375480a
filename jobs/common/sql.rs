//! `logferry sql`: its arguments, and the start of the program `logferry-sql`, which has the engine.

use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use broker_client::ClientConfig;
use broker_client::protocol::ids::TopicName;
use broker_common::quantity::{duration, size};
use broker_registry::client::RegistrySettings;
use bytesize::ByteSize;

use clap::{ArgGroup, Args, FromArgMatches as _, ValueEnum};
use loader_job::config;
use loader_job::failure::{Failure, Outcome};
use loader_pipeline::job::{JobConfig, RecordFormat, RecordsConfig};
use loader_pipeline::partitioner::{EventTimeSource, TimeUnit};
use tokio::runtime::Builder;

use crate::brokers::Brokers;
use crate::formats::{self, FormatArguments, registry_config};
use crate::position::Position;
use crate::process::{raise_open_file_limit, refuse_arguments, run_to_exit};
use crate::shutdown;
use crate::telemetry::{self, Lines};

const PROGRAM: &str = "logferry-sql";
/// Planning recurses once for each level of a statement.
pub const STACK_BYTES: usize = 64 << 20;

/// Query topics and datasets with SQL, once or continuously.
///
/// A topic is a table by its name. With --job, the job's name is a table of its dataset and of the records that are
/// not loaded yet, each record once. `logferry docs sql` and `logferry docs streams` have examples.
#[derive(Debug, Args)]
#[command(group = ArgGroup::new("endless").multiple(true))]
#[non_exhaustive]
pub struct Sql {
    /// The statement. Without it, statements are read from a prompt or from standard input.
    #[arg(group = "text")]
    pub statement: Option<String>,
    /// Read the statement from this file.
    #[arg(long, group = "text")]
    file: Option<PathBuf>,
    /// The value of `$NAME` in the statement: a plain number, or else text; may be repeated.
    #[arg(long, value_name = "NAME=VALUE", value_parser = parameter)]
    pub param: Vec<(String, String)>,
    /// Job file whose name becomes a table; may be repeated. Its source is the default for --brokers.
    #[arg(long, short, value_name = "FILE")]
    job: Vec<PathBuf>,
    /// Local file of CSV, JSON or Parquet that becomes a table; may be repeated.
    #[arg(long, value_name = "NAME=FILE", value_parser = named_file)]
    pub table: Vec<(String, PathBuf)>,
    /// Return text that holds times or dates with those types.
    #[arg(long)]
    pub typed_times: bool,
    /// Read only the datasets of the jobs, without a broker.
    #[arg(long, requires = "job", conflicts_with = "endless")]
    pub no_tail: bool,
    /// Format of the result [default: table on a terminal, otherwise json].
    #[arg(long, short, conflicts_with = "into")]
    pub output: Option<OutputFormat>,
    /// In CSV, leave text as it is even if a spreadsheet would run it as a formula.
    #[arg(long, requires = "output")]
    pub exact: bool,
    /// Print all bytes in JSON as tagged base64, and compute times in nanoseconds, so that `produce --schema` gets the exact values.
    #[arg(long)]
    pub lossless: bool,
    /// Exit with 76 if the answer is incomplete, as the warnings say.
    #[arg(long)]
    pub strict: bool,
    /// Zone of times, days and windows, such as Europe/Berlin.
    #[arg(long, value_name = "ZONE", default_value = "UTC")]
    pub time_zone: String,
    /// Give each tombstone of a topic a row, in which `_value` is null.
    #[arg(long)]
    pub tombstones: bool,
    /// The most rows that the prompt shows of one answer.
    #[arg(long, value_name = "N", default_value = "100", conflicts_with = "text")]
    pub max_rows: usize,
    /// Memory for sorts, groups, joins and windows.
    #[arg(long, value_name = "SIZE", default_value = "1GiB", value_parser = size)]
    pub memory: ByteSize,
    /// Directory for rows that do not fit into memory [default: the temporary directory].
    #[arg(long, value_name = "DIRECTORY")]
    pub spill_dir: Option<PathBuf>,
    /// Threads of a query [default: all cores].
    #[arg(long, value_name = "N")]
    pub threads: Option<usize>,
    /// Keep running the statement on new records. It may filter, compute columns and join lookup tables.
    #[arg(long, short, group = "endless", requires = "text")]
    pub follow: bool,
    /// Keep running the statement, once for each closed window of this length.
    #[arg(long, short, group = "endless", requires = "text", value_name = "DURATION", value_parser = duration)]
    pub window: Option<Duration>,
    /// Distance between the starts of overlapping windows [default: --window].
    #[arg(long, requires = "window", value_name = "DURATION", value_parser = duration)]
    pub hop: Option<Duration>,
    /// Also run the statement for windows without rows.
    #[arg(long, requires = "window")]
    pub empty_windows: bool,
    /// Time for which a window stays open after its end [default: 10s].
    #[arg(long, requires = "window", value_name = "DURATION", value_parser = duration)]
    pub grace: Option<Duration>,
    /// Time before and after a window from which a second stream supplies rows.
    #[arg(long, requires = "window", value_name = "DURATION", value_parser = duration)]
    pub within: Option<Duration>,
    /// Column with the event time; numbers are milliseconds, or the unit in `ts:s`. Each stream takes the first
    /// that it has [default: a job's event time, or _timestamp].
    #[arg(long, requires = "window", value_name = "COLUMN", value_parser = event_time)]
    pub time: Vec<EventTimeSource>,
    /// Whether the clock closes the windows of a partition without new records [default: wait for a mirror's copy,
    /// otherwise clock].
    #[arg(long, requires = "window", value_parser = ["clock", "wait"])]
    pub idle: Option<String>,
    /// A record whose event time is further ahead of the clock is bad [default: 1d].
    #[arg(long, requires = "window", value_name = "DURATION", value_parser = duration)]
    pub max_future: Option<Duration>,
    /// How far the event time may be ahead of its record's timestamp, so that --from can skip older records
    /// [default: read them all].
    #[arg(long, requires_all = ["window", "from"], value_name = "DURATION", value_parser = duration)]
    pub max_lead: Option<Duration>,
    /// First record or window, unless there is a checkpoint: `earliest`, `latest` or a time as for `cat`
    /// [default: earliest].
    #[arg(long, allow_hyphen_values = true)]
    from: Option<Position>,
    /// Read only this partition of the streams; may be repeated.
    #[arg(long, short, requires = "endless")]
    pub partition: Vec<i32>,
    /// Time after which lookup tables are read again [default: 5m].
    #[arg(long, requires = "endless", value_name = "DURATION", value_parser = duration)]
    pub refresh: Option<Duration>,
    /// Stop at the present ends of the logs. Open windows give no result.
    #[arg(long, requires = "endless")]
    pub once: bool,
    /// With --follow or --window: write the rows into this topic as JSON, exactly once. A later run continues at the checkpoint.
    #[arg(long, requires = "endless", value_name = "TOPIC")]
    pub into: Option<TopicName>,
    /// With --into: write late rows into this topic.
    #[arg(long, requires_all = ["into", "window"], value_name = "TOPIC")]
    pub late: Option<TopicName>,
    /// Name of the checkpoint, for several statements that write into one topic [default: default].
    #[arg(long, requires = "into")]
    pub name: Option<String>,
    #[command(flatten)]
    brokers: Brokers,
    #[command(flatten)]
    records: FormatArguments,
}

/// The format of a result.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
#[non_exhaustive]
pub enum OutputFormat {
    /// Aligned columns.
    Table,
    /// One object per line.
    Json,
    /// Comma-separated values with a header.
    Csv,
    /// Arrow's IPC stream.
    Arrow,
    /// One Parquet file.
    Parquet,
    /// One line for each value, for wide rows.
    Vertical,
}

/// The settings that the arguments name in files and variables.
#[derive(Debug)]
#[non_exhaustive]
pub struct Sources {
    /// The cluster whose topics are tables.
    pub client: ClientConfig,
    /// Its schema registry.
    pub registry: Option<RegistrySettings>,
    /// The format of its topics.
    pub format: Option<RecordFormat>,
    /// The other settings of that format.
    pub records: RecordsConfig,
    /// The jobs whose names are tables.
    pub jobs: Vec<JobConfig>,
}

/// The value of `--from`.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub enum StartArgument {
    /// The oldest records.
    Earliest,
    /// The next records.
    Latest,
    /// The records from a time on.
    Time(jiff::Timestamp),
}

impl Sql {
    fn read_file(&mut self) -> Result<(), Failure> {
        let Some(file) = &self.file else {
            return Ok(());
        };
        let unreadable = |error| {
            Failure::usage(format!("cannot read {}: {error}", file.display()))
                .try_this("give --file one statement, saved as UTF-8")
        };
        self.statement = Some(std::fs::read_to_string(file).map_err(unreadable)?);
        Ok(())
    }

    fn sources(&self) -> Result<Sources, Failure> {
        let jobs = self.job.iter().map(|file| config::read_job_file(file));
        let jobs = jobs.collect::<Result<Vec<_>, _>>()?;
        let mut client = self.brokers.config()?;
        let mut registry = registry_config(&self.brokers, self.records.source.registry.as_deref())?;
        if let Some(job) = jobs.first().filter(|_| self.brokers.brokers.is_none()) {
            client = loader_pipeline::job::clients::client_config(job);
            registry = registry.or_else(|| job.source.registry.clone());
        }
        let (format, records) = (self.records.format(), self.records.records()?);
        if format.is_some() {
            formats::check(&records, registry.as_ref())?;
        }
        Ok(Sources {
            client,
            registry,
            format,
            records,
            jobs,
        })
    }

    /// Returns the value of `--from`.
    ///
    /// # Errors
    /// It is an offset, or the statement runs only once.
    pub fn start(&self) -> Result<StartArgument, Failure> {
        if self.from.is_some() && !self.follow && self.window.is_none() {
            return Err(
                Failure::usage("--from needs --follow or --window").try_this(
                    "for a single answer, add `where _timestamp >= now() - interval '1 hour'`",
                ),
            );
        }
        match self.from.unwrap_or(Position::Earliest) {
            Position::Earliest => Ok(StartArgument::Earliest),
            Position::Latest => Ok(StartArgument::Latest),
            Position::Time(time) => Ok(StartArgument::Time(time)),
            Position::Offset(offset) => Err(Failure::usage("--from takes no offset here")
                .try_this(format!("give a time, or add `where _offset >= {offset}`"))),
        }
    }
}

fn parameter(text: &str) -> Result<(String, String), &'static str> {
    let (name, value) = text
        .split_once('=')
        .ok_or("expected a name and a value, such as day=2026-11-30")?;
    Ok((name.to_owned(), value.to_owned()))
}

fn named_file(text: &str) -> Result<(String, PathBuf), &'static str> {
    let (name, path) = text
        .split_once('=')
        .ok_or("expected a name and a file, such as regions=regions.csv")?;
    Ok((name.to_owned(), path.into()))
}

fn event_time(text: &str) -> Result<EventTimeSource, String> {
    if text == loader_pipeline::columns::TIMESTAMP {
        return Ok(EventTimeSource::RecordTimestamp);
    }
    let with_unit = text.rsplit_once(':').and_then(|(column, unit)| {
        Some((
            column,
            serde_json::from_value::<TimeUnit>(unit.into()).ok()?,
        ))
    });
    let (column, unit) = with_unit.unwrap_or((text, TimeUnit::Milliseconds));
    match column {
        "" => Err("expected a column, such as `ts` or `ts:s`".to_owned()),
        _ => Ok(EventTimeSource::Column {
            column: column.to_owned(),
            unit,
        }),
    }
}

/// Replaces this process by the program beside it, with the same arguments. It returns only if that fails.
pub fn start_program() -> Failure {
    let program = match std::env::current_exe() {
        Ok(own) => own.with_file_name(PROGRAM),
        Err(error) => {
            return Failure::from(error).concerning("cannot find this program's directory");
        }
    };
    let error = std::process::Command::new(&program)
        .args(std::env::args_os().skip(2))
        .exec();
    let profile = if cfg!(debug_assertions) {
        ""
    } else {
        " --release"
    };
    Failure::usage(format!("cannot start {}: {error}", program.display())).try_this(format!(
        "build it with `cargo build{profile} -p logferry-sql`, and keep it beside `logferry`"
    ))
}

/// Parses the command line of `logferry-sql`, calls `run`, and reports its failure.
pub fn main(run: impl AsyncFnOnce(Sql, Sources) -> Outcome + Send) -> ExitCode {
    let command = clap::Command::new("logferry sql").bin_name("logferry sql");
    let parsed = Sql::augment_args(command.version(env!("CARGO_PKG_VERSION"))).try_get_matches();
    let parsed = parsed.and_then(|matches| Sql::from_arg_matches(&matches));
    let mut arguments = match parsed {
        Ok(parsed) => parsed,
        Err(error) => return refuse_arguments(error),
    };
    raise_open_file_limit();
    telemetry::start("warn", Lines::Direct);
    let body = move || {
        run_to_exit(Builder::new_current_thread(), async {
            shutdown::outlive_large_files()?;
            arguments.read_file()?;
            let sources = arguments.sources()?;
            run(arguments, sources).await
        })
    };
    std::thread::scope(|scope| {
        match std::thread::Builder::new()
            .stack_size(STACK_BYTES)
            .spawn_scoped(scope, body)
        {
            Ok(thread) => thread.join().unwrap_or(ExitCode::FAILURE),
            Err(error) => {
                Failure::from(error)
                    .concerning("cannot start a thread")
                    .print();
                ExitCode::FAILURE
            }
        }
    })
}
