//! `logferry init`

mod backup;
mod pattern;
mod policies;
mod topic;
mod traffic;

use std::fs::File;
use std::io::Write as _;
use std::path::{Path, PathBuf};

use broker_client::protocol::ids::TopicName;
use broker_client::selection::is_pattern;
use broker_client::{Client, ClientConfig};
use broker_registry::client::RegistrySettings;
use clap::Args;
use loader_pipeline::columns::TableSchema;
use loader_pipeline::decode::ValueFormat;
use loader_pipeline::job::DriftConfig;
use loader_pipeline::job::placeholders::{ORIGINAL, TOPIC};
use loader_pipeline::job::{
    CurrentConfig, IcebergConfig, JobConfig, OutputConfig, RecordFormat, RecordFraming,
    RecordsConfig, SourceConfig,
};
use loader_pipeline::joined;
use loader_pipeline::source::infer::connector_warnings;
use serde_json::{Value, json};

use self::policies::Policies;
use self::topic::TopicSettings;
use super::columns::{as_toml, quoted};
use super::formats::{self, FormatArguments, registry_config};
use super::{Brokers, out, warn};
use crate::failure::{Failure, Outcome};
use crate::text::{counted, shell_quoted};

const ICEBERG: &str = r#"
[iceberg]
# The table lies in the dataset's `_iceberg`. For a catalog, and for expiry, see `logferry docs tables`.
maintain_every = "1d"
maintain_runs = 100
"#;

const DRIFT: &str = "[drift]
# Values such as 10.0 fill an integer column, new fields get columns, and other changes raise an alert.
# A time's offset stays in the rest column. See `logferry docs when-the-data-changes`.

";

const QUARANTINE: &str = "[quarantine]
# Bad records are set aside, and `logferry retry` brings them in after you have corrected the job.
# A run with more than both limits still publishes, but exits with 76, and `logferry status` reports it.
alert_percent = 1
alert_records = 10";

const CURRENT: &str = r#"[current]
# A second table has one row for each record key; see `logferry docs current-state`. To use other columns:
# key = ["id"]
# A bad record stops the load, because its row would be outdated."#;

const FOLLOW_SCHEMA: &str = "
# The table has the columns that the database has now, and loads exit with 76 while it may differ.
follow_schema = true";

const SILENCE: &str = r#"# The topic has had records in every six hours of the last week, so a day without one is a problem.
max_silence = "1d""#;

const NO_SILENCE: &str = r#"# If records arrive every day, this limit reports a dead producer.
# max_silence = "1d""#;

/// Write a commented job file for a topic, with columns inferred from its records.
#[derive(Debug, Args)]
pub(super) struct Init {
    /// Topic, or a pattern such as `app.*`, whose topics each get a dataset.
    topic: String,
    /// Directory of the dataset, local, on HDFS or at `s3://` [default: warehouse/TOPIC in this directory, or
    /// backup/TOPIC].
    #[arg(long, value_name = "LOCATION")]
    dataset: Option<String>,
    /// The file to write, which must not exist; - is standard output [default: TOPIC.toml, or backup.toml].
    #[arg(long, short, value_name = "FILE")]
    output: Option<PathBuf>,
    /// Keep the dataset as an Iceberg table, whose files can be merged and expired.
    #[arg(long)]
    iceberg: bool,
    /// Also keep a table with the newest row of each key. It implies --iceberg.
    #[arg(long)]
    current: bool,
    /// Write a backup: the whole records, the topics' settings and the groups' offsets, for `logferry restore`.
    #[arg(long, conflicts_with_all = ["current", "no_guess", "format", "registry", "schema", "envelope", "key_format"])]
    backup: bool,
    /// Keep JSON's own types and names, guess no event time, and leave `[drift]` out.
    #[arg(long)]
    no_guess: bool,
    #[command(flatten)]
    brokers: Brokers,
    #[command(flatten)]
    records: FormatArguments,
}

impl Init {
    /// Gives the job the format and the registry that the arguments name.
    fn describe_records(&self, job: &mut JobConfig) -> Result<(), Failure> {
        let stated = self.records.format();
        // Properties that name a registry stand for --registry, unless the format is stated.
        let of_file = self
            .brokers
            .properties()
            .and_then(|(_, file)| file.registry?.url)
            .filter(|_| stated.is_none());
        let url = self
            .records
            .source
            .registry
            .as_deref()
            .or(of_file.as_deref());
        job.records = self.records.records()?;
        let needs_registry =
            |format| matches!(format, Some(RecordFormat::Avro | RecordFormat::Protobuf));
        let is_bare = job.records.schema_file.is_some()
            && job
                .records
                .framing
                .is_some_and(|framing| framing != RecordFraming::Registry);
        if url.is_some()
            || (needs_registry(stated) && !is_bare)
            || needs_registry(job.records.key_format)
        {
            job.source.registry = registry_config(&self.brokers, url)?;
        }
        if stated.is_none() && url.is_some() {
            job.records.format = RecordFormat::Avro;
        } else {
            formats::check(&job.records, job.source.registry.as_ref())?;
        }
        if url.is_some()
            && job.records.format.language().is_none()
            && job.records.key_format.is_none()
        {
            return Err(Failure::usage(
                "--registry needs --format avro, protobuf or json",
            ));
        }
        Ok(())
    }

    fn dataset(&self) -> std::io::Result<String> {
        let is_pattern = is_pattern(&self.topic);
        match &self.dataset {
            Some(dataset)
                if is_pattern && ![TOPIC, ORIGINAL].iter().any(|name| dataset.contains(name)) =>
            {
                Ok(format!("{}/{TOPIC}", dataset.trim_end_matches('/')))
            }
            Some(dataset) => Ok(dataset.clone()),
            None => {
                let parent = Path::new(if self.backup { "backup" } else { "warehouse" });
                let directory = parent.join(if is_pattern { TOPIC } else { &self.topic });
                Ok(std::path::absolute(directory)?.display().to_string())
            }
        }
    }

    fn default_file(&self) -> PathBuf {
        let prefix = self.topic.split_once(['*', '?']);
        let stem = match prefix.map(|(prefix, _)| prefix.trim_end_matches(['.', '-', '_'])) {
            _ if self.backup => "backup",
            Some("") => "topics",
            prefix => prefix.unwrap_or(&self.topic),
        };
        format!("{stem}.toml").into()
    }

    async fn draft(&self) -> Result<Draft, Failure> {
        let config = self.brokers.config()?;
        let mut source = SourceConfig::new(config.bootstrap.clone(), vec![self.topic.clone()]);
        source.tls.clone_from(&config.tls);
        source.sasl.clone_from(&config.sasl);
        let mut job = JobConfig::new(String::new(), source, OutputConfig::new(self.dataset()?));
        if self.backup {
            return self.draft_backup(&config, job).await;
        }

        job.iceberg = (self.iceberg || self.current).then(IcebergConfig::default);
        self.describe_records(&mut job)?;
        job.current = self.current.then(CurrentConfig::default);
        job.drift = (!self.no_guess).then(DriftConfig::default);
        match is_pattern(&self.topic) {
            true => self.draft_for_pattern(&config, job).await,
            false => self.draft_for_topic(&config, job).await,
        }
    }

    pub(super) async fn run(self) -> Outcome {
        let Draft {
            text,
            contents,
            preview,
        } = Box::pin(self.draft()).await?;
        let file = self.output.clone().unwrap_or_else(|| self.default_file());
        if file == Path::new("-") {
            out::verbatim(&text)?;
            return Ok(None);
        }
        let name = shell_quoted(&file.to_string_lossy());
        File::create_new(&file)
            .and_then(|mut file| writeln!(file, "{text}"))
            .map_err(|error| {
                Failure::usage(format!("cannot write {name}: {error}"))
                    .try_this("name a new file with --output, or print the job with --output -")
            })?;

        out::line(&format!(
            "wrote {name} with {contents}; check it, then run: logferry load {name} --create"
        ))?;
        out::lines(preview.iter().map(|line| format!("  {line}")))?;
        Ok(None)
    }

    async fn draft_for_topic(
        &self,
        config: &ClientConfig,
        job: JobConfig,
    ) -> Result<Draft, Failure> {
        let topic: TopicName = self
            .topic
            .parse()
            .map_err(|error| Failure::usage(format!("invalid topic: {error}")))?;
        let client = Client::connect(config.clone()).await?;
        let mut own = TopicSettings::find(&client, job, &topic, self.records.format()).await?;
        let now_ms = jiff::Timestamp::now().as_millisecond();
        own.policies.has_steady_traffic = traffic::is_steady(&client, &topic, now_ms).await;

        own.policies
            .warnings
            .iter()
            .for_each(|warning| warn(warning));
        for warning in connector_warnings(&client, &own.job, &[topic]).await {
            warn(&warning);
        }
        if own.lacks_keys {
            warn(
                "no sampled record has a key; name the columns that identify a row in `current.key`",
            );
        }
        Ok(Draft {
            text: job_text(
                &self.brokers,
                config,
                &own.job,
                &schema_text(&own.job, &own.schema),
                &own.policies,
            ),
            contents: counted(own.schema.columns.len(), "column"),
            preview: own.preview,
        })
    }
}

/// A job file, and what `init` prints about it.
struct Draft {
    text: String,
    contents: String,
    preview: Vec<String>,
}

/// Returns the first keys of `[source]`, and the tables that follow it.
fn cluster_keys(arguments: &Brokers, config: &ClientConfig, job: &JobConfig) -> (String, String) {
    let brokers = format!(
        "brokers = [{}]",
        joined(config.bootstrap.iter().map(|broker| quoted(broker)), ", ")
    );
    if let Some((path, file)) = arguments.properties() {
        let reference = format!("client_config = {}", quoted(&path.to_string_lossy()));
        let registry = match file.registry.is_some() && job.source.registry == file.registry {
            true => "\n[source.registry]\n# Its keys come from `client_config`.\n".to_owned(),
            false => registry_tables(job),
        };
        return (
            if file.brokers == config.bootstrap {
                reference
            } else {
                format!("{brokers}\n{reference}")
            },
            registry,
        );
    }
    let mut sasl = config.sasl.clone();
    if let Some(sasl) = sasl.as_mut().filter(|sasl| sasl.password.is_some()) {
        // A password is never copied into another file.
        sasl.password_env = Some("KAFKA_PASSWORD".to_owned());
    }
    let command = match sasl
        .as_ref()
        .is_some_and(|sasl| sasl.token_command.is_some())
    {
        true => {
            "# token_command = [\"…\"]  # copy it from the client's file; it may hold a secret\n"
        }
        false => "",
    };
    (
        brokers,
        table("source.tls", &json!(config.tls))
            + &table("source.sasl", &json!(sasl))
            + command
            + &registry_tables(job),
    )
}

fn job_text(
    arguments: &Brokers,
    config: &ClientConfig,
    job: &JobConfig,
    schema: &str,
    policies: &Policies,
) -> String {
    let (cluster, security) = cluster_keys(arguments, config, job);
    format!(
        include_str!("init.toml.in"),
        cluster = cluster,
        topic = quoted(&job.source.topics.concat()),
        security = security,
        dataset = quoted(&job.output.dataset),
        iceberg = if job.table().is_some() { ICEBERG } else { "" },
        schema = schema,
        other_times = policies.other_times,
        drift = if job.drift.is_some() { DRIFT } else { "" },
        format = format_keys(&job.records),
        time_column = policies.time_column,
        window = policies.window,
        records = policies.records,
        bad_records = match &job.current {
            Some(current) if current.follow_schema => [CURRENT, FOLLOW_SCHEMA].concat(),
            Some(_) => CURRENT.to_owned(),
            None => QUARANTINE.to_owned(),
        },
        exclude = match &job.source.exclude[..] {
            [] => String::new(),
            topics => format!(
                "\nexclude = [{}]",
                joined(topics.iter().map(|topic| quoted(topic)), ", ")
            ),
        },
        silence = if policies.has_steady_traffic {
            SILENCE
        } else {
            NO_SILENCE
        },
        limits = policies.limits,
    )
    .trim_end()
    .to_owned()
}

/// Returns the lines of `[records]` that describe the format.
fn format_keys(records: &RecordsConfig) -> String {
    const KEYS: [&str; 8] = [
        "format",
        "framing",
        "schema_file",
        "envelope",
        "key_format",
        "pattern",
        "fields",
        "delimiter",
    ];
    let settings = json!(records);
    let line = |key| {
        let value = match settings.get(key)? {
            Value::Array(names) => format!(
                "[{}]",
                joined(names.iter().filter_map(Value::as_str).map(quoted), ", ")
            ),
            text => quoted(text.as_str()?),
        };
        Some(format!("{key} = {value}\n"))
    };
    KEYS.into_iter().filter_map(line).collect()
}

fn schema_text(job: &JobConfig, schema: &TableSchema) -> String {
    const INFERRED: &str = r#"# These columns come from the first and the newest records of every partition. Check the types now:
# amounts may be "decimal(12,2)", and a later change needs `logferry fix`.
# The rest column keeps all other values as JSON.
"#;
    const GOVERNED: &str = "# The columns follow the records' schemas. A new top-level field becomes a column; a new nested field goes to the\n# rest column, unless the job has a `subject` or a `schema_file`. To fix today's columns, remove the # below.\n#\n# ";
    const LINES: &str = "# The columns follow the lines. To fix or to change their types, remove the # below.\n#\n# ";
    if schema.source_table.is_some() {
        return "# The columns follow the database.".to_owned();
    }
    let table = as_toml(schema);
    match job.records.value_format(job.source.registry.as_ref(), None) {
        ValueFormat::Json if job.records.schema_file.is_none() => format!("{INFERRED}{table}"),
        ValueFormat::Text | ValueFormat::Raw => table,
        ValueFormat::Lines(_) => format!("{LINES}{}", table.replace('\n', "\n# ")),
        _ => format!("{GOVERNED}{}", table.replace('\n', "\n# ")),
    }
}

fn registry_tables(job: &JobConfig) -> String {
    let registry = job.source.registry.clone();
    registry
        .map(|all| tables_of_registry("source.registry", all))
        .unwrap_or_default()
}

fn tables_of_registry(name: &str, mut registry: RegistrySettings) -> String {
    if registry.password.is_some() {
        registry.password_env = Some("REGISTRY_PASSWORD".to_owned());
    }
    let mut text =
        table(name, &json!(registry)) + &table(&format!("{name}.tls"), &json!(registry.tls));
    for (pattern, origin) in registry.origins {
        text += &tables_of_registry(&format!("{name}.origins.{}", quoted(&pattern)), origin);
    }
    text
}

/// Returns the simple values of an object as a TOML table, and nothing for null.
fn table(name: &str, settings: &Value) -> String {
    let Some(settings) = settings.as_object() else {
        return String::new();
    };
    let line = |(key, value): (&String, &Value)| match value {
        Value::Bool(_) | Value::Number(_) => Some(format!("{key} = {value}\n")),
        _ => Some(format!("{key} = {}\n", quoted(value.as_str()?))),
    };
    format!(
        "\n[{name}]\n{}",
        settings.iter().filter_map(line).collect::<String>()
    )
}
