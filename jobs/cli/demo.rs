//! `logferry demo`

mod datacentres;

use std::fmt::Write as _;
use std::path::{Path, PathBuf};

use broker_avro::framing::WireFormat;
use broker_avro::schema::SchemaText;
use broker_client::protocol::ids::TopicName;
use broker_client::{Client, ClientConfig, Producer, ProducerConfig, ProducerRecord};
use broker_registry::client::{RegistryClient, RegistrySettings, Timeouts};
use broker_registry::server::{DEFAULT_TOPIC, Server};
use broker_schema::ParsedSchema;
use broker_server::Broker;
use clap::Args;
use loader_job::{Job, LoadOptions};
use loader_pipeline::error::Exit;
use loader_pipeline::maintenance::maintain::Maintenance;
use loader_pipeline::maintenance::verify::VerifyOptions;
use loader_pipeline::quantity::Period;
use tokio_util::sync::CancellationToken;

use super::broker::broker_failure;
use super::produce::Encoder;
use super::topics::topic_name;
use super::{columns, out};
use crate::failure::{Failure, Outcome};
use crate::text::shell_quoted;

const TOPIC: &str = "page_views";
const JOB_FILE: &str = "page_views.toml";
const PARTITIONS: i32 = 6;
/// The number of past hours over which event times are spread.
const HOURS: i64 = 3;

const ICEBERG: &str = "\n[iceberg]\nmin_age = \"0s\"\n";

/// The events as Avro.
const AVRO_SCHEMA: &str = r#"{"type": "record", "name": "PageView", "fields": [
  {"name": "event", "type": "string"},
  {"name": "user_id", "type": "long"},
  {"name": "ts", "type": {"type": "long", "logicalType": "timestamp-millis"}},
  {"name": "server", "type": ["null", "string"], "default": null},
  {"name": "url", "type": ["null", "string"], "default": null}
]}"#;

/// Try logferry on this machine: start a broker, produce events, load them in two runs, and verify the
/// result.
///
/// All files stay in one directory, which you can explore afterwards.
#[derive(Debug, Args)]
pub(super) struct Demo {
    /// Directory for all files; must be new, empty, or from an earlier demo.
    #[arg(
        long,
        default_value = "logferry-demo",
        default_value_if("avro", "true", "logferry-demo-avro"),
        default_value_if("iceberg", "true", "logferry-demo-iceberg"),
        default_value_if("datacentres", "true", "logferry-demo-datacentres")
    )]
    dir: PathBuf,
    /// Number of events to produce.
    #[arg(long, default_value_t = 200_000, value_parser = clap::value_parser!(u64).range(2..))]
    events: u64,
    /// Produce Avro instead of JSON, with a schema registry.
    #[arg(long)]
    avro: bool,
    /// Load into an Iceberg table, and merge its files.
    #[arg(long)]
    iceberg: bool,
    /// Mirror two live brokers into an offline one, load both into one dataset, and audit it.
    #[arg(long, alias = "datacenters", conflicts_with_all = ["avro", "iceberg"])]
    datacentres: bool,
}

impl Demo {
    pub(super) async fn run(self) -> Outcome {
        self.refuse_foreign_directory()?;
        std::fs::create_dir_all(&self.dir).map_err(|error| {
            let what =
                anyhow::Error::new(error).context(format!("cannot create {}", self.dir.display()));
            Failure::new(Exit::Unavailable, what)
        })?;
        let dir = std::fs::canonicalize(&self.dir)?;
        if cfg!(debug_assertions) {
            out::line(
                "build        unoptimised; for real work, `cargo build --release` makes the fast one",
            )?;
        }
        if self.datacentres {
            return Box::pin(datacentres::run(&dir, self.events)).await;
        }
        with_brokers(&dir, ["broker"], async |[address]| match self.avro {
            true => self.work_with_registry(&dir, &address).await,
            false => self.work(&dir, &address, None).await,
        })
        .await?;
        Ok(None)
    }

    fn refuse_foreign_directory(&self) -> Result<(), Failure> {
        let Ok(entries) = std::fs::read_dir(&self.dir) else {
            return Ok(());
        };
        let names: Vec<_> = entries.flatten().map(|entry| entry.file_name()).collect();
        // One topic cannot hold both formats.
        let job = std::fs::read_to_string(self.dir.join(JOB_FILE));
        if names.is_empty()
            || job.is_ok_and(|job| {
                job.contains("[source.registry]") == self.avro
                    && job.contains("[iceberg]") == self.iceberg
                    && job.contains("[audit]") == self.datacentres
            })
        {
            return Ok(());
        }
        Err(Failure::usage(format!(
            "{} is not empty and does not belong to an earlier demo with the same format",
            self.dir.display()
        ))
        .try_this("name another directory with --dir"))
    }

    async fn work_with_registry(&self, dir: &Path, address: &str) -> Result<(), Failure> {
        let server = Server::bind("127.0.0.1:0").await?;
        let listen = server.address().to_string();
        out::line(&format!("registry     http://{listen}"))?;
        let serving = server.serve(
            ClientConfig::new(address),
            topic_name(DEFAULT_TOPIC)?,
            CancellationToken::new(),
        );
        tokio::select! {
            served = serving => Ok(served?),
            done = self.work(dir, address, Some(&listen)) => done,
        }
    }

    /// `registry` is the address of the registry, for Avro.
    async fn work(&self, dir: &Path, address: &str, registry: Option<&str>) -> Result<(), Failure> {
        let client = Client::connect(ClientConfig::new(address)).await?;
        let topic = create_topic(&client).await?;
        let job_file = dir.join(JOB_FILE);
        std::fs::write(
            &job_file,
            job_text(dir, address, registry) + if self.iceberg { ICEBERG } else { "" },
        )?;
        let job = Job::open(&job_file)?;
        out::line(&format!("job          {}", job_file.display()))?;
        let encoder = match &job.config.source.registry {
            Some(registry) => Some(avro_encoder(registry).await?),
            None => None,
        };
        for part in 0..2 {
            let from = self.events * part / 2;
            let until = self.events * (part + 1) / 2;
            produce(
                &client.producer(ProducerConfig::default())?,
                &topic,
                from..until,
                encoder.as_ref(),
            )
            .await?;
            out::line(&format!("produced     {} events to {TOPIC}", until - from))?;
            load_once(&job).await?;
        }
        if self.iceberg {
            merge_files(&job).await?;
        }
        verify_dataset(&job).await?;
        for (path, length) in files(dir)? {
            out::line(&format!("  {path}  {length} bytes"))?;
        }
        let dataset = dir.join("warehouse").join(TOPIC);
        let reader = match self.iceberg {
            true => format!("python -c {}", shell_double_quoted(&table_script(&dataset))),
            false => format!(
                "duckdb -c {}",
                shell_double_quoted(&query("dt, hour", &dataset))
            ),
        };
        Ok(out::verbatim(&format!(
            "\nread it      {reader}\n{}",
            hints(dir, &job_file, address, registry)
        ))?)
    }
}

/// Runs one broker for each name, with its logs in a directory of that name, while `work` uses their addresses.
async fn with_brokers<const N: usize, T>(
    dir: &Path,
    names: [&str; N],
    work: impl AsyncFnOnce([String; N]) -> Result<T, Failure>,
) -> Result<T, Failure> {
    let stop = CancellationToken::new();
    let mut serving = Vec::new();
    let mut addresses = names.map(|_| String::new());
    for (name, address) in names.iter().zip(&mut addresses) {
        let mut config = broker_server::BrokerConfig::default();
        config.listen = "127.0.0.1:0".to_owned();
        config.data_dir = dir.join(name);
        let broker = Broker::new(config).map_err(broker_failure)?;
        let listener = broker.bind().await.map_err(broker_failure)?;
        *address = listener.local_addr()?.to_string();
        out::line(&format!(
            "broker       {address}, its logs in {}",
            dir.join(name).display()
        ))?;
        let stop = stop.clone();
        serving.push(async move { broker.serve(listener, stop).await });
    }
    let working = Box::pin(async {
        let done = work(addresses).await;
        stop.cancel();
        done
    });
    let (served, done) = tokio::join!(futures::future::try_join_all(serving), working);
    let done = done?;
    served.map_err(broker_failure)?;
    Ok(done)
}

async fn create_topic(client: &Client) -> Result<TopicName, Failure> {
    let topic = TopicName::new(TOPIC).map_err(Failure::usage)?;
    let known = client.topics(Some(std::slice::from_ref(&topic))).await?;
    if known.iter().all(|t| t.error.is_some()) {
        client.create_topic(&topic, PARTITIONS, 1, &[]).await?;
    }
    Ok(topic)
}

async fn load_once(job: &Job) -> Result<(), Failure> {
    let mut options = LoadOptions::default();
    options.create = true;
    let reports = job.load(options).await?.into_iter();
    Ok(out::lines(reports.filter_map(|report| {
        let run = report.details.manifest?;
        let (name, rows, files) = (run.number.directory(), run.counts().rows, run.files.len());
        Some(format!("published    {name}: {rows} rows in {files} files"))
    }))?)
}

async fn merge_files(job: &Job) -> Result<(), Failure> {
    let mut maintenance = Maintenance::default();
    maintenance.snapshot_age = Some(Period::from_ms(0));
    let reports = job.maintain(maintenance).await?;
    Ok(out::lines(reports.iter().map(|report| {
        let (merged, written) = (report.details.merged_files, report.details.written_files);
        format!("maintained   {merged} files merged into {written}")
    }))?)
}

/// Returns a program for pyiceberg.
fn table_script(dataset: &Path) -> String {
    let table = dataset
        .join("_iceberg")
        .to_string_lossy()
        .replace('\\', "\\\\")
        .replace('\'', "\\'");
    format!(
        "from pyiceberg.table import StaticTable; print(StaticTable.from_metadata('{table}').scan(limit=5).to_arrow())"
    )
}

async fn verify_dataset(job: &Job) -> Result<(), Failure> {
    let options = VerifyOptions {
        threads: 2,
        ..VerifyOptions::default()
    };
    Ok(out::lines(job.verify(options).await?.iter().map(
        |report| {
            let (runs, rows) = (report.details.runs, report.details.counts.rows);
            format!("verified     {runs} runs, {rows} rows: every offset is there once")
        },
    ))?)
}

async fn avro_encoder(config: &RegistrySettings) -> Result<Encoder, Failure> {
    let patience = ClientConfig::default().request_timeout;
    let registry = RegistryClient::new(
        config.clone(),
        Timeouts {
            request: patience,
            retries: patience,
        },
    );
    let id = registry
        .register(&format!("{TOPIC}-value"), AVRO_SCHEMA)
        .await?;
    let schema = SchemaText::new(AVRO_SCHEMA)
        .parse()
        .map_err(Failure::usage)?;
    Encoder::new(
        ParsedSchema::Avro(schema.into()),
        None,
        WireFormat::Confluent,
        Some(id),
    )
}

fn job_text(dir: &Path, address: &str, registry: Option<&str>) -> String {
    const COLUMNS: &str = r#"[schema]
columns = [
  { name = "event", type = "string", nullable = false },
  { name = "user_id", type = "int64", nullable = false },
  { name = "ts", type = "timestamp_ms", nullable = false },
  { name = "server", type = "string" },
  { name = "url", type = "string" },
]"#;
    let avro = |listen| {
        format!("[source.registry]\nurl = \"http://{listen}\"\n\n[records]\nformat = \"avro\"")
    };
    format!(
        "# Written by `logferry demo`. `logferry docs job-file` describes every key.\n\
         [source]\n\
         brokers = [\"{address}\"]\n\
         topics = [\"{TOPIC}\"]\n\n\
         [output]\n\
         dataset = {}\n\n\
         {}\n\n\
         [grouping]\n\
         event_time = [\"ts\"]\n",
        columns::quoted(&dir.join("warehouse").join(TOPIC).to_string_lossy()),
        registry.map_or_else(|| COLUMNS.to_owned(), avro),
    )
}

/// Returns a query for `DuckDB`. Without `union_by_name` it would cast every file to the types of the first one.
fn query(groups: &str, dataset: &Path) -> String {
    let escape = |c: char| match c {
        '\'' => "''".to_owned(),
        '*' | '?' | '[' => format!("[{c}]"),
        _ => c.to_string(),
    };
    let dataset: String = dataset.to_string_lossy().chars().map(escape).collect();
    format!(
        "select {groups}, count(*) from read_parquet('{dataset}/run=*/dt=*/hour=*/*.parquet', union_by_name = true) \
         group by all"
    )
}

/// Returns `text` as one word for a shell, in double quotes if they protect it, so that SQL's quotes stay readable.
fn shell_double_quoted(text: &str) -> String {
    match text.contains(['"', '$', '`', '\\', '!']) {
        true => shell_quoted(text),
        false => format!("\"{text}\""),
    }
}

fn hints(dir: &Path, job: &Path, address: &str, registry: Option<&str>) -> String {
    let binary = std::env::current_exe().unwrap_or_else(|_| PathBuf::from("logferry"));
    let quoted = |path: &Path| shell_quoted(&path.to_string_lossy());
    let (logferry, job) = (quoted(&binary), quoted(job));
    let (mut setting, mut avro) = (String::new(), String::new());
    if let Some(listen) = registry {
        setting = format!("LOGFERRY__REGISTRY__LISTEN={listen} ");
        avro = format!(" --registry http://{listen} --schema {TOPIC}-value");
    }
    format!(
        "try next     {setting}{logferry} broker --data-dir {} --listen {address} &\n\
         \x20            echo '{{\"event\":\"login\",\"user_id\":1,\"ts\":{}}}' | {logferry} produce --brokers {address} {TOPIC}{avro}\n\
         \x20            {logferry} load {job}\n\
         \x20            {logferry} status {job}",
        quoted(&dir.join("broker")),
        jiff::Timestamp::now().as_millisecond(),
    )
}

async fn produce(
    producer: &Producer,
    topic: &TopicName,
    numbers: std::ops::Range<u64>,
    encoder: Option<&Encoder>,
) -> Result<(), Failure> {
    let now = jiff::Timestamp::now().as_millisecond();
    let total = i64::try_from(numbers.end - numbers.start)
        .unwrap_or(i64::MAX)
        .max(1);
    let mut deliveries = Vec::new();
    let mut value = String::new();
    for (at, number) in numbers.enumerate() {
        let at = i64::try_from(at).unwrap_or(i64::MAX);
        event(
            number,
            now - HOURS * 3_600_000 * (total - at) / total,
            &mut value,
        );
        let bytes = match encoder {
            Some(encoder) => encoder.encode(&value).map_err(Failure::usage)?,
            None => value.clone().into_bytes(),
        };
        let record = ProducerRecord::new(topic.clone(), bytes);
        deliveries.push(producer.send(record).await?);
    }
    producer.flush().await?;
    for delivery in deliveries {
        delivery.await?;
    }
    Ok(())
}

/// Generates an event. The same number gives the same event.
fn event(number: u64, time_ms: i64, into: &mut String) {
    const EVENTS: [&str; 5] = ["page_view", "click", "add_to_cart", "search", "purchase"];
    let mixed = mix(number);
    let event = EVENTS
        .get(usize::try_from(mixed % 5).unwrap_or(0))
        .copied()
        .unwrap_or("page_view");
    into.clear();
    let written = write!(
        into,
        r#"{{"event":"{event}","user_id":{},"ts":{time_ms},"server":"web-{:02}.example.com","url":"https://www.example.com/item/{:06x}"}}"#,
        (mixed >> 8) % 1_000_000,
        (mixed >> 32) % 40,
        (mixed >> 40) & 0xff_ffff,
    );
    debug_assert!(written.is_ok(), "writing to a string cannot fail");
}

/// Scrambles a number with the finalizer of `SplitMix64`.
const fn mix(number: u64) -> u64 {
    let mut z = number.wrapping_add(0x9e37_79b9_7f4a_7c15);
    z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    z ^ (z >> 31)
}

/// Lists the published files in the warehouse, with their lengths.
fn files(dir: &Path) -> std::io::Result<Vec<(String, u64)>> {
    let mut found = Vec::new();
    let mut open = vec![dir.join("warehouse")];
    while let Some(at) = open.pop() {
        for entry in std::fs::read_dir(at)? {
            let entry = entry?;
            if entry.file_name().to_string_lossy().starts_with('.')
                || entry.path().ends_with("_iceberg/metadata")
            {
                continue;
            }
            let metadata = entry.metadata()?;
            if metadata.is_dir() {
                open.push(entry.path());
            } else {
                found.push((entry.path().display().to_string(), metadata.len()));
            }
        }
    }
    found.sort();
    Ok(found)
}
