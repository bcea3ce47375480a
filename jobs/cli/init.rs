//! `logferry init`

mod policies;

use std::fs::File;
use std::io::Write as _;
use std::path::{Path, PathBuf};

use broker_client::protocol::ids::TopicName;
use broker_client::{Client, ClientConfig};
use clap::Args;
use loader_pipeline::columns::TableSchema;
use loader_pipeline::job::{JobConfig, RecordFormat};
use loader_pipeline::source::infer;
use serde_json::{Value, json};

use self::policies::Policies;
use super::avro::registry_config;
use super::columns::{as_toml, quoted};
use super::{Brokers, out, warn};
use crate::failure::{Failure, Outcome};
use crate::text::{counted, shell_quoted};

/// Write a commented job file for a topic, with columns inferred from its records.
#[derive(Debug, Args)]
pub(super) struct Init {
    /// Topic.
    topic: TopicName,
    /// Format of the records [default: avro with --registry, otherwise json].
    #[arg(long, value_parser = ["json", "avro", "text", "raw"])]
    format: Option<String>,
    /// URL of the schema registry. Its other settings are in `[registry]` of the client's file.
    #[arg(long, value_name = "URL")]
    registry: Option<String>,
    /// Directory of the dataset, local or on HDFS [default: warehouse/TOPIC in this directory].
    #[arg(long, value_name = "LOCATION")]
    dataset: Option<String>,
    /// The file to write, which must not exist; - is standard output [default: TOPIC.toml].
    #[arg(long, short, value_name = "FILE")]
    output: Option<PathBuf>,
    #[command(flatten)]
    brokers: Brokers,
}

impl Init {
    pub(super) async fn run(self) -> Outcome {
        let topic = self.topic.as_str();
        let dataset = match self.dataset {
            Some(dataset) => dataset,
            None => std::path::absolute(Path::new("warehouse").join(topic))?
                .display()
                .to_string(),
        };
        let config = self.brokers.config()?;
        let implied = if self.registry.is_some() {
            "avro"
        } else {
            "json"
        };
        let format = self.format.as_deref().unwrap_or(implied);
        let registry = match (format, self.registry.as_deref()) {
            ("avro", url) => Some(
                registry_config(&self.brokers, url)?
                    .ok_or_else(|| Failure::usage("--format avro needs --registry URL"))?,
            ),
            (_, Some(_)) => return Err(Failure::usage("--registry needs --format avro")),
            (_, None) => None,
        };
        let mut job: JobConfig = serde_json::from_value(json!({
            "source": { "brokers": config.bootstrap, "topics": [topic] },
            "output": { "dataset": dataset },
            "records": { "format": format },
        }))?;
        job.source.registry = registry;
        let client = Client::connect(config.clone()).await?;
        let found = infer::propose(&client, &job, std::slice::from_ref(&self.topic)).await?;
        let policies = Policies::of(&found, jiff::Timestamp::now().as_millisecond());
        policies.warnings.iter().for_each(|warning| warn(warning));
        let schema = found.schema;
        let text = job_text(&config, &job, format, &schema, &policies);

        let file = self
            .output
            .unwrap_or_else(|| format!("{topic}.toml").into());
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
        let columns = counted(schema.columns.len(), "column");
        out::line(&format!(
            "wrote {name} with {columns}; check it, then run: logferry load {name} --create"
        ))?;
        Ok(None)
    }
}

fn job_text(
    config: &ClientConfig,
    job: &JobConfig,
    format: &str,
    schema: &TableSchema,
    policies: &Policies,
) -> String {
    let brokers: Vec<_> = config
        .bootstrap
        .iter()
        .map(|broker| quoted(broker))
        .collect();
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
    format!(
        include_str!("init.toml.in"),
        brokers = brokers.join(", "),
        topic = quoted(&job.source.topics.concat()),
        security = table("source.tls", &json!(config.tls))
            + &table("source.sasl", &json!(sasl))
            + command
            + &registry_tables(job),
        dataset = quoted(&job.output.dataset),
        schema = schema_text(job.records.format, schema),
        format = quoted(format),
        window = policies.window,
        records = policies.records,
        bad_records = policies.bad_records,
        limits = policies.limits,
    )
    .trim_end()
    .to_owned()
}

fn schema_text(format: RecordFormat, schema: &TableSchema) -> String {
    const INFERRED: &str = r#"# These columns come from the first and the newest records of every partition. Check the types now,
# because a published column can only be widened: times look like "string" or "int64" here and may be
# "timestamp_ms"; amounts may be "decimal(12,2)". The rest column keeps all other fields as JSON.
# Without this table, new fields become columns by themselves.
"#;
    const GOVERNED: &str = "# The columns follow the Avro schemas. A new top-level field becomes a column; a new nested field goes to the\n# rest column, unless `subject` in [records] names the schema. To fix today's columns, remove the # below.\n#\n# ";
    let table = as_toml(schema);
    match format {
        RecordFormat::Json => format!("{INFERRED}{table}"),
        RecordFormat::Avro => format!("{GOVERNED}{}", table.replace('\n', "\n# ")),
        _ => table,
    }
}

fn registry_tables(job: &JobConfig) -> String {
    let Some(mut registry) = job.source.registry.clone() else {
        return String::new();
    };
    if registry.password.is_some() {
        registry.password_env = Some("REGISTRY_PASSWORD".to_owned());
    }
    table("source.registry", &json!(registry)) + &table("source.registry.tls", &json!(registry.tls))
}

/// Returns an object of strings as a TOML table, and nothing for null.
fn table(name: &str, settings: &Value) -> String {
    let Some(settings) = settings.as_object() else {
        return String::new();
    };
    let line =
        |(key, value): (&String, &Value)| Some(format!("{key} = {}\n", quoted(value.as_str()?)));
    format!(
        "\n[{name}]\n{}",
        settings.iter().filter_map(line).collect::<String>()
    )
}
