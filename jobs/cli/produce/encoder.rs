//! Encodes JSON lines with one schema.

use std::path::Path;
use std::sync::Arc;

use broker_avro::framing::{SchemaId, WireFormat};
use broker_avro::from_json;
use broker_avro::logical::{Logical, Unit};
use broker_avro::schema::Kind;
use broker_client::protocol::ids::TopicName;
use broker_registry::client::{Error as RegistryError, read_bundle_file};
use broker_schema::protobuf::{self, MessageId, WellKnown, indexes};
use broker_schema::{Language, ParsedSchema};
use clap::Args;
use loader_pipeline::job::{RecordFormat, RecordFraming};

use crate::cli::formats::{SchemaSource, format_of_file, registry_client, registry_config};
use crate::cli::{Brokers, warn};
use crate::failure::Failure;

/// The arguments that name the schema of the records.
#[derive(Debug, Args)]
pub(super) struct SchemaArguments {
    /// Encode each line, which is JSON, with the schema in this file, which is registered first, or with the latest
    /// schema of this subject.
    #[arg(long, value_name = "FILE|SUBJECT", conflicts_with = "key_separator")]
    pub(super) schema: Option<String>,
    /// The language of that file [default: protobuf for .proto and descriptor sets, otherwise avro].
    #[arg(long, value_name = "LANGUAGE", requires = "schema", value_parser = ["avro", "protobuf", "json"])]
    schema_type: Option<String>,
    /// The subject under which a schema file is registered [default: TOPIC-value].
    #[arg(long, requires = "schema")]
    subject: Option<String>,
    #[command(flatten)]
    pub(super) source: SchemaSource,
}

#[derive(Debug)]
pub(in crate::cli) struct Encoder {
    encoding: Encoding,
    /// The bytes before each datum.
    prefix: Vec<u8>,
    pub(super) reads_base64: bool,
    pub(super) keeps_nanoseconds: bool,
}

#[derive(Debug)]
enum Encoding {
    Avro(Arc<broker_avro::schema::Schema>),
    Protobuf(Arc<protobuf::Schema>, MessageId),
    Json,
}

impl Encoding {
    /// Returns true if the schema has bytes, for which text is read as base64.
    fn reads_base64(&self) -> bool {
        match self {
            Self::Avro(schema) => schema.types().any(|own| {
                own.logical.is_none() && matches!(own.kind, Kind::Bytes | Kind::Fixed(..))
            }),
            Self::Protobuf(schema, id) => {
                let mut fields = schema.with_parts(*id).flat_map(|message| &message.fields);
                fields.any(|field| field.kind == protobuf::Kind::Bytes)
            }
            Self::Json => false,
        }
    }

    /// Returns true if the schema can hold the nanoseconds of a time.
    fn keeps_nanoseconds(&self) -> bool {
        match self {
            Self::Avro(schema) => schema.types().any(|own| {
                matches!(
                    own.logical,
                    Some(Logical::Timestamp(Unit::Nanos) | Logical::LocalTimestamp(Unit::Nanos))
                )
            }),
            Self::Protobuf(schema, id) => schema
                .with_parts(*id)
                .any(|message| message.meaning == Some(WellKnown::Timestamp)),
            Self::Json => true,
        }
    }
}

impl SchemaArguments {
    /// Takes the latest schema of the subject, or registers the file. Returns `None` without either.
    pub(super) async fn encoder(
        &self,
        brokers: &Brokers,
        topic: &TopicName,
    ) -> Result<Option<Encoder>, Failure> {
        let Some(name) = &self.schema else {
            return Ok(None);
        };
        let path = Path::new(name);
        let format = self
            .schema_type
            .as_deref()
            .and_then(RecordFormat::named)
            .unwrap_or_else(|| format_of_file(path));
        let language = format.language().unwrap_or_default();
        let is_file = path.is_file()
            || !language.is_avro()
            || path
                .extension()
                .is_some_and(|end| end == "avsc" || end == "json");
        let config = registry_config(brokers, self.source.registry.as_deref())?;
        let framing = match (self.source.framing(), &config) {
            (None, None) if language == Language::Protobuf => WireFormat::Bare,
            (None | Some(RecordFraming::Registry), None) => {
                return Err(
                    Failure::usage(format!("{language} records need a schema registry")).try_this(
                        "add --registry URL, or --framing bare or single-object with --schema FILE",
                    ),
                );
            }
            (framing, config) => framing.unwrap_or_default().wire_format(config.as_ref()),
        };
        let (bundle, id) = match config.map(registry_client) {
            Some(registry) if !is_file => {
                let latest = registry
                    .subject_bundle(name, None)
                    .await
                    .map_err(|error| or_a_file(name, error))?;
                (latest.bundle, Some(latest.id))
            }
            Some(registry) if framing.uses_registry() => {
                let bundle = read_bundle_file(path, language).await?;
                // A mistake in --type must not leave a subject behind.
                Encoder::new(
                    bundle.parse().map_err(Failure::usage)?,
                    self.source.message.as_deref(),
                    WireFormat::Bare,
                    None,
                )?;
                let subject = self
                    .subject
                    .clone()
                    .unwrap_or_else(|| format!("{topic}-value"));
                let id = registry.register_bundle(&subject, &bundle).await?;
                (bundle, Some(id))
            }
            _ => (read_bundle_file(path, language).await?, None),
        };
        let schema = bundle.parse().map_err(Failure::usage)?;
        if let ParsedSchema::Avro(schema) = &schema {
            schema
                .ignored_logical_types()
                .iter()
                .for_each(|note| warn(note));
        }
        Encoder::new(schema, self.source.message.as_deref(), framing, id).map(Some)
    }
}

/// Explains the failure to get the subject `name`, which may be the mistyped path of a file.
fn or_a_file(name: &str, error: RegistryError) -> Failure {
    let may_be_file = matches!(error, RegistryError::Subject { .. }) && name.contains(['.', '/']);
    let failure = Failure::from(error);
    match may_be_file {
        true => failure.and_then_try(&format!("if you meant a file, there is none at `{name}`")),
        false => failure,
    }
}

impl Encoder {
    /// `id` is the registry's, if the framing has one.
    pub(in crate::cli) fn new(
        schema: ParsedSchema,
        message: Option<&str>,
        framing: WireFormat,
        id: Option<SchemaId>,
    ) -> Result<Self, Failure> {
        let own = match &schema {
            ParsedSchema::Avro(schema) => SchemaId::Fingerprint(schema.fingerprint()),
            _ => SchemaId::Only,
        };
        let prefix = id
            .and_then(|id| framing.prefix_of(id))
            .or_else(|| framing.prefix_of(own));
        let mut prefix =
            prefix.ok_or_else(|| Failure::usage("the schema's id does not fit the framing"))?;
        let encoding = match schema {
            ParsedSchema::Protobuf(schema) => {
                let unclear = |why: String| {
                    Failure::usage(why).try_this("name one of the file's messages with --type")
                };
                let id = schema.chosen(message).map_err(unclear)?;
                if framing != WireFormat::Bare {
                    let declared = schema.declared().into_iter().find(|(_, own)| *own == id);
                    indexes::put(
                        &declared
                            .ok_or_else(|| unclear("the message is an import's".to_owned()))?
                            .0,
                        &mut prefix,
                    );
                }
                Encoding::Protobuf(schema, id)
            }
            _ if message.is_some() => return Err(Failure::usage("--type needs a Protobuf schema")),
            ParsedSchema::Avro(schema) => Encoding::Avro(schema),
            _ => Encoding::Json,
        };
        Ok(Self {
            reads_base64: encoding.reads_base64(),
            keeps_nanoseconds: encoding.keeps_nanoseconds(),
            encoding,
            prefix,
        })
    }

    /// Returns the record's value, or the reason that the JSON does not fit. A JSON Schema is not checked.
    pub(in crate::cli) fn encode(&self, json: &str) -> Result<Vec<u8>, String> {
        let mut value = self.prefix.clone();
        match &self.encoding {
            Encoding::Avro(schema) => {
                from_json::encode(schema, json, &mut value).map_err(|misfit| misfit.to_string())?;
            }
            Encoding::Protobuf(schema, message) => schema.encode(*message, json, &mut value)?,
            Encoding::Json => {
                serde_json::from_str::<serde::de::IgnoredAny>(json)
                    .map_err(|error| error.to_string())?;
                value.extend(json.as_bytes());
            }
        }
        Ok(value)
    }
}
