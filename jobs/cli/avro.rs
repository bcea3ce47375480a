//! Avro for the commands that people run by hand: its arguments, encoding JSON lines, and decoding records.

use std::collections::BTreeMap;
use std::path::Path;

use broker_avro::framing::{SchemaId, WireFormat};
use broker_avro::schema::Schema;
use broker_avro::{from_json, to_json};
use broker_client::ClientConfig;
use broker_client::protocol::ids::TopicName;
use broker_client::protocol::record::{Headers, Records};
use broker_registry::client::{
    RegistryClient, RegistrySettings, Timeouts, parsed, read_schema_file,
};
use clap::{Args, ValueEnum};

use super::Brokers;
use crate::failure::Failure;

/// The number of schemas that a decoder keeps.
const MAX_KNOWN: usize = 1_000;

/// The arguments that say where Avro schemas are.
#[derive(Debug, Args)]
pub(super) struct SchemaSource {
    /// URL of the schema registry. Its other settings are in `[registry]` of the client's file.
    #[arg(long, value_name = "URL")]
    registry: Option<String>,
    /// The way in which a record names its Avro schema. `single-object` and `bare` need no registry
    /// [default: registry].
    #[arg(long)]
    framing: Option<FramingArgument>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum FramingArgument {
    Registry,
    SingleObject,
    Bare,
}

impl SchemaSource {
    /// Returns true if one of the arguments was given.
    pub(super) const fn is_given(&self) -> bool {
        self.registry.is_some() || self.framing.is_some()
    }

    fn open(&self, brokers: &Brokers) -> Result<(WireFormat, Option<RegistryClient>), Failure> {
        let config = registry_config(brokers, self.registry.as_deref())?;
        let framing = match (self.framing.unwrap_or(FramingArgument::Registry), &config) {
            (FramingArgument::Bare, _) => WireFormat::Bare,
            (FramingArgument::SingleObject, _) => WireFormat::SingleObject,
            (FramingArgument::Registry, Some(config)) => config.wire_format(),
            (FramingArgument::Registry, None) => {
                return Err(
                    Failure::usage("Avro records need a schema registry").try_this(
                        "add --registry URL, or --framing bare or single-object with --schema FILE",
                    ),
                );
            }
        };
        Ok((framing, config.map(registry_client)))
    }
}

/// Returns a client that gives up as soon as a command gives up on a broker.
pub(super) fn registry_client(config: RegistrySettings) -> RegistryClient {
    let defaults = ClientConfig::default();
    let timeouts = Timeouts {
        request: defaults.request_timeout,
        retries: defaults.connect_timeout,
    };
    RegistryClient::new(config, timeouts)
}

/// Returns the registry of the client's file, with `url` instead of its own address.
pub(super) fn registry_config(
    brokers: &Brokers,
    url: Option<&str>,
) -> Result<Option<RegistrySettings>, Failure> {
    let mut config = brokers.security()?.registry;
    if let Some(url) = url {
        config.get_or_insert_default().url = Some(url.to_owned());
    }
    match config.iter().flat_map(RegistrySettings::problems).next() {
        Some(problem) => Err(Failure::usage(format!("the registry {problem}"))),
        None => Ok(config),
    }
}

/// Encodes JSON lines with one schema.
#[derive(Debug)]
pub(super) struct Encoder {
    schema: Schema,
    prefix: Vec<u8>,
}

impl Encoder {
    /// Takes the latest schema of the subject `name`, or registers the file `name` under `subject`.
    pub(super) async fn open(
        source: &SchemaSource,
        brokers: &Brokers,
        name: &str,
        subject: Option<&str>,
        topic: &TopicName,
    ) -> Result<Self, Failure> {
        let (framing, registry) = source.open(brokers)?;
        let path = Path::new(name);
        let is_file = path.is_file()
            || path
                .extension()
                .is_some_and(|end| end == "avsc" || end == "json");
        let (schema, id) = match registry {
            Some(registry) if !is_file => {
                let latest = registry.subject(name, None).await?;
                (
                    latest.schema.parse().map_err(Failure::usage)?,
                    Some(latest.id),
                )
            }
            Some(registry) if !matches!(framing, WireFormat::Bare | WireFormat::SingleObject) => {
                let (text, schema) = read_schema_file(path).await?;
                let subject = subject.map_or_else(|| format!("{topic}-value"), str::to_owned);
                (schema, Some(registry.register(&subject, &text.text).await?))
            }
            _ => (read_schema_file(path).await?.1, None),
        };
        schema
            .ignored_logical_types()
            .iter()
            .for_each(|note| super::warn(note));
        Self::new(schema, framing, id)
    }

    /// `id` is the registry's, if the framing has one.
    pub(super) fn new(
        schema: Schema,
        framing: WireFormat,
        id: Option<SchemaId>,
    ) -> Result<Self, Failure> {
        let own = || framing.prefix_of(SchemaId::Fingerprint(schema.fingerprint()));
        let prefix = id.and_then(|id| framing.prefix_of(id)).or_else(own);
        let prefix =
            prefix.ok_or_else(|| Failure::usage("the schema's id does not fit the framing"))?;
        Ok(Self { schema, prefix })
    }

    pub(super) fn encode(&self, json: &str) -> Result<Vec<u8>, from_json::Misfit> {
        let mut value = self.prefix.clone();
        from_json::encode(&self.schema, json, &mut value)?;
        Ok(value)
    }
}

/// Decodes records to JSON, each by its own schema.
#[derive(Debug)]
pub(super) struct Decoder {
    framing: WireFormat,
    registry: Option<RegistryClient>,
    /// The schema of `--schema`, with the id that records have for it.
    file: Option<(SchemaId, Schema)>,
    /// By topic, because its subject decides the context of an id.
    known: BTreeMap<TopicName, BTreeMap<SchemaId, Result<Schema, String>>>,
}

impl Decoder {
    pub(super) async fn open(
        source: &SchemaSource,
        brokers: &Brokers,
        file: Option<&Path>,
    ) -> Result<Self, Failure> {
        let (framing, registry) = source.open(brokers)?;
        let file = match (framing, file) {
            (WireFormat::Bare, Some(path)) => {
                Some((SchemaId::Only, read_schema_file(path).await?.1))
            }
            (WireFormat::SingleObject, Some(path)) => {
                let (_, schema) = read_schema_file(path).await?;
                Some((SchemaId::Fingerprint(schema.fingerprint()), schema))
            }
            (_, Some(_)) => {
                return Err(Failure::usage(
                    "--schema needs --framing bare or single-object",
                ));
            }
            (_, None) if framing == WireFormat::Bare || registry.is_none() => {
                return Err(Failure::usage("this --framing needs --schema FILE"));
            }
            (_, None) => None,
        };
        Ok(Self {
            framing,
            registry,
            file,
            known: BTreeMap::new(),
        })
    }

    /// Looks up the schemas that the records name.
    pub(super) async fn learn(
        &mut self,
        topic: &TopicName,
        records: &Records,
    ) -> Result<(), Failure> {
        let Some(registry) = &self.registry else {
            return Ok(());
        };
        if self.known.values().map(BTreeMap::len).sum::<usize>() >= MAX_KNOWN {
            self.known.clear();
        }
        let known = self.known.entry(topic.clone()).or_default();
        for record in records.iter().flatten() {
            if let Some(Ok((id, _))) = record
                .value
                .map(|value| self.framing.split(value, record.headers))
                && !known.contains_key(&id)
            {
                known.insert(
                    id,
                    parsed(id, registry.lookup(id, &[format!("{topic}-value")]).await?),
                );
            }
        }
        Ok(())
    }

    /// Returns a record's value as JSON, or the reason that it is not Avro.
    pub(super) fn decode(
        &self,
        topic: &TopicName,
        value: &[u8],
        headers: Headers<'_>,
    ) -> Result<String, String> {
        let (id, datum) = self.framing.split(value, headers)?;
        let known = self.known.get(topic).and_then(|known| known.get(&id));
        let schema = match (&self.file, known) {
            (Some((own, schema)), _) if *own == id => schema,
            (_, Some(known)) => known.as_ref()?,
            (_, None) => return Err(format!("the schema file is not {id}")),
        };
        to_json::datum(schema, datum).map_err(|why| format!("not a datum of {id}: {why}"))
    }
}
