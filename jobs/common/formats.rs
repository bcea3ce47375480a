//! The arguments with which commands that people run by hand describe records, and the registry that they name.

use std::path::PathBuf;

use broker_client::ClientConfig;
use broker_registry::client::{RegistryClient, RegistrySettings, Timeouts};
use clap::builder::PossibleValuesParser;
use clap::{Args, ValueEnum};
use loader_job::failure::Failure;
use loader_pipeline::decode::Envelope;
use loader_pipeline::job::{RecordFormat, RecordFraming, RecordsConfig};

use crate::brokers::Brokers;

const FORMATS: [&str; 11] = [
    "json",
    "avro",
    "protobuf",
    "csv",
    "regex",
    "common_log",
    "combined_log",
    "syslog",
    "bsd_syslog",
    "text",
    "raw",
];

/// The formats of keys that Java's serializers write.
pub const JAVA_TYPES: [&str; 6] = ["short", "integer", "long", "float", "double", "uuid"];

/// The arguments that say where schemas are.
#[derive(Debug, Args)]
pub struct SchemaSource {
    /// URL of the schema registry. Its other settings are in `[registry]` of the client's file.
    #[arg(long, value_name = "URL")]
    pub registry: Option<String>,
    /// How a record identifies its schema. `single-object` and `bare` need no registry
    /// [default: registry, if there is one].
    #[arg(long)]
    framing: Option<FramingArgument>,
    /// The Protobuf message of the records, if the schema has several.
    #[arg(long = "type", value_name = "MESSAGE")]
    pub message: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum FramingArgument {
    Registry,
    SingleObject,
    Bare,
}

/// The arguments for the keys of a job's `[records]`; see `logferry docs formats`.
#[derive(Debug, Args)]
#[command(next_help_heading = "Format of the records")]
pub struct FormatArguments {
    /// Format of the values [default: the one that the other arguments imply; `init` and `sql` detect it].
    #[arg(long, value_parser = FORMATS)]
    format: Option<String>,
    /// The schema: an Avro file, a .proto file or a descriptor set, or with --format json a JSON Schema.
    #[arg(long, value_name = "FILE")]
    schema: Option<PathBuf>,
    #[command(flatten)]
    pub source: SchemaSource,
    /// The envelope that wraps each row, such as Debezium's [default: `init` and `sql` detect it].
    #[arg(long, value_parser = ["none", "connect", "debezium"])]
    envelope: Option<String>,
    /// Decode the keys in this format. The formats from `short` to `uuid` read what Java's serializers write.
    #[arg(long, value_name = "FORMAT", value_parser = PossibleValuesParser::new(["json", "avro", "protobuf", "text"].iter().chain(&JAVA_TYPES)))]
    key_format: Option<String>,
    /// A regular expression for the whole line, whose named groups are the fields.
    #[arg(long, value_name = "REGEX")]
    pattern: Option<String>,
    /// The names of a line's delimited values, separated by commas.
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    fields: Vec<String>,
    /// The separator of those values; `\t` is a tab [default: a comma].
    #[arg(long, value_name = "CHARACTER", value_parser = delimiter)]
    delimiter: Option<char>,
}

pub fn delimiter(text: &str) -> Result<char, String> {
    let parsed = text.replace("\\t", "\t").parse::<char>().ok();
    parsed
        .filter(|found| found.is_ascii() && *found != '"')
        .ok_or_else(|| "expected one ASCII character, or \\t".to_owned())
}

/// Returns Protobuf for its file extensions, and otherwise Avro.
pub fn format_of_file(path: &std::path::Path) -> RecordFormat {
    match path.extension().and_then(|end| end.to_str()) {
        Some("proto" | "desc" | "pb" | "binpb" | "protoset") => RecordFormat::Protobuf,
        _ => RecordFormat::Avro,
    }
}

impl SchemaSource {
    /// Returns true if one of the arguments was given.
    pub const fn is_given(&self) -> bool {
        self.registry.is_some() || self.framing.is_some() || self.message.is_some()
    }

    pub fn framing(&self) -> Option<RecordFraming> {
        self.framing.map(|framing| match framing {
            FramingArgument::Registry => RecordFraming::Registry,
            FramingArgument::SingleObject => RecordFraming::SingleObject,
            FramingArgument::Bare => RecordFraming::Bare,
        })
    }
}

impl FormatArguments {
    /// Returns the format that the arguments name or imply.
    pub fn format(&self) -> Option<RecordFormat> {
        let implied = [
            self.schema.as_deref().map(format_of_file),
            self.pattern.as_ref().map(|_| RecordFormat::Regex),
            self.fields.first().map(|_| RecordFormat::Csv),
        ];
        let named = self.format.as_deref().and_then(RecordFormat::named);
        named.or_else(|| implied.into_iter().flatten().next())
    }

    /// Returns the settings as a job has them, with JSON for a format that is still open.
    pub fn records(&self) -> Result<RecordsConfig, Failure> {
        let mut records = RecordsConfig::default();
        records.format = self.format().unwrap_or_default();
        records.schema_file = self
            .schema
            .as_deref()
            .map(std::path::absolute)
            .transpose()?;
        (records.framing, records.types) = (
            self.source.framing(),
            self.source.message.iter().cloned().collect(),
        );
        records.envelope =
            serde_json::from_value::<Option<Envelope>>(self.envelope.clone().into())?;
        records.key_format = self.key_format.as_deref().and_then(RecordFormat::named);
        (records.pattern, records.fields, records.delimiter) =
            (self.pattern.clone(), self.fields.clone(), self.delimiter);
        Ok(records)
    }
}

/// Refuses settings that contradict each other, and names them as arguments.
pub fn check(records: &RecordsConfig, registry: Option<&RegistrySettings>) -> Result<(), Failure> {
    let uses_registry = records.format.language().is_some() || records.key_format.is_some();
    let mut records = records.clone();
    if records.format == RecordFormat::Json && records.schema_file.is_none() {
        // A registry in the client's file does not mean that JSON has a framing.
        records.framing.get_or_insert(RecordFraming::Bare);
    }
    let Some(mut problem) = records
        .problems(registry.filter(|_| uses_registry))
        .into_iter()
        .next()
    else {
        return Ok(());
    };
    for (key, argument) in [
        ("source.registry.url", "--registry URL"),
        ("source.registry.directory", "registry.directory"),
        ("source.registry", "--registry"),
        ("records.schema_file", "--schema FILE"),
        ("records.types", "--type"),
        ("records.key_format", "--key-format"),
        ("`records`: ", ""),
        ("records.", "--"),
        (" = \"", " "),
        ("\"`", "`"),
        ("single_object", "single-object"),
    ] {
        problem = problem.replace(key, argument);
    }
    Err(Failure::usage(problem.replace('`', "")).try_this("see `logferry docs formats`"))
}

/// Returns a client that gives up as soon as a command gives up on a broker.
pub fn registry_client(config: RegistrySettings) -> RegistryClient {
    let defaults = ClientConfig::default();
    let timeouts = Timeouts {
        request: defaults.request_timeout,
        retries: defaults.connect_timeout,
    };
    RegistryClient::new(config, timeouts)
}

/// Returns the registry of the client's file, with `url` instead of its own address.
pub fn registry_config(
    brokers: &Brokers,
    url: Option<&str>,
) -> Result<Option<RegistrySettings>, Failure> {
    let mut config = brokers.security()?.registry;
    if let Some(url) = url {
        let config = config.get_or_insert_default();
        config.url = Some(url.to_owned());
        config.origins.clear();
    }
    match config.iter().flat_map(RegistrySettings::problems).next() {
        Some(problem) => Err(Failure::usage(format!("the registry {problem}"))),
        None => Ok(config),
    }
}
