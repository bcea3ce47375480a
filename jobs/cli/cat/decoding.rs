//! Decodes the values and keys of records to JSON, each by its own schema.

use std::collections::BTreeMap;
use std::sync::Arc;

use broker_avro::framing::{SchemaId, WireFormat};
use broker_client::protocol::ids::TopicName;
use broker_client::protocol::record::{Record, Records};
use broker_registry::client::{RegistryClient, read_bundle_file};
use loader_pipeline::decode::{
    Decoder, FoundSchema, ParsedSchema, RecordPart, Refusal, ValueFormat,
};
use loader_pipeline::job::RecordFormat;

use crate::cli::formats::{self, FormatArguments};
use crate::cli::{Brokers, warn};
use crate::failure::Failure;
use crate::text::counted;

/// The number of topics whose schemas are kept.
const MAX_TOPICS: usize = 100;

#[derive(Debug)]
pub(super) struct RecordDecoder {
    formats: BTreeMap<RecordPart, ValueFormat>,
    /// True if each value has the language of its schema.
    takes_any_language: bool,
    registry: Option<RegistryClient>,
    /// By topic, because its subject decides the context of an id.
    decoders: BTreeMap<TopicName, BTreeMap<RecordPart, Decoder>>,
    has_warned_of_key: bool,
}

impl RecordDecoder {
    /// Returns `None` if the arguments ask for no decoding.
    pub(super) async fn open(
        arguments: &FormatArguments,
        is_avro: bool,
        brokers: &Brokers,
    ) -> Result<Option<Self>, Failure> {
        let (mut records, stated) = (arguments.records()?, arguments.format());
        let is_framed = is_avro || (stated.is_none() && arguments.source.is_given());
        let decodes_values = is_framed || records.has_envelope() || stated.is_some();
        if !decodes_values && records.key_format.is_none() {
            return Ok(None);
        }
        if is_framed {
            records.format = RecordFormat::Avro;
        }
        let registry = formats::registry_config(brokers, arguments.source.registry.as_deref())?;
        let is_plain_json = records.format == RecordFormat::Json && !arguments.source.is_given();
        let of_values = registry.as_ref().filter(|_| !is_plain_json);
        formats::check(&records, registry.as_ref())?;
        let reader = match (&records.schema_file, records.format.language()) {
            (Some(path), Some(language)) => Some(read_bundle_file(path, language).await?),
            _ => None,
        };
        let values =
            decodes_values.then(|| (RecordPart::Value, records.value_format(of_values, reader)));
        let keys = records
            .decoded_key_format(registry.as_ref())
            .map(|format| (RecordPart::Key, format));
        let formats: BTreeMap<_, _> = values.into_iter().chain(keys).collect();
        for format in formats.values() {
            Decoder::for_rendering(format).map_err(Failure::usage)?;
            let is_named = format.framing().is_some_and(WireFormat::uses_registry);
            if is_named && matches!(format.reader(), Ok(Some(_))) {
                return Err(Failure::usage(
                    "--schema needs --framing bare or single-object",
                ));
            }
        }
        Ok(Some(Self {
            formats,
            takes_any_language: is_framed && !is_avro,
            registry: registry.map(formats::registry_client),
            decoders: BTreeMap::new(),
            has_warned_of_key: false,
        }))
    }

    /// Returns the decoder for keys alone, if they have a format.
    pub(super) fn for_keys(mut self) -> Option<Self> {
        self.formats.remove(&RecordPart::Value);
        (!self.formats.is_empty()).then_some(self)
    }

    /// Looks up the schemas that the records name.
    pub(super) async fn learn(
        &mut self,
        topic: &TopicName,
        records: &Records,
    ) -> Result<(), Failure> {
        if self.decoders.len() >= MAX_TOPICS && !self.decoders.contains_key(topic) {
            self.decoders.clear();
        }
        let decoders = self.decoders.entry(topic.clone()).or_default();
        for (part, format) in &self.formats {
            if !decoders.contains_key(part) {
                let decoder = Decoder::for_rendering(format).map_err(Failure::usage)?;
                decoders.insert(
                    *part,
                    if self.takes_any_language {
                        decoder.in_any_language()
                    } else {
                        decoder
                    },
                );
            }
            let Some(decoder) = decoders
                .get_mut(part)
                .filter(|_| format.framing().is_some())
            else {
                continue;
            };
            for record in records.iter().flatten() {
                if let Some(Err(Refusal::Needs(id))) =
                    part.of(&record).map(|payload| decoder.row_schema(payload))
                {
                    let subject = format!("{topic}-{}", part.subject_suffix());
                    let registry = self
                        .registry
                        .as_ref()
                        .map(|all| all.of_topic(topic.as_str()).map(Box::new))
                        .transpose()?;
                    decoder
                        .learn_schema(id, look_up(registry.as_deref(), format, subject, id).await?);
                }
            }
        }
        Ok(())
    }

    pub(super) fn has_java_keys(&self) -> bool {
        matches!(
            self.formats.get(&RecordPart::Key),
            Some(ValueFormat::Scalar(_))
        )
    }

    /// Warns of the first key that the stated serializer cannot have written.
    pub(super) fn check_key(&mut self, record: &Record<'_>, place: impl FnOnce() -> String) {
        if !self.has_warned_of_key
            && let Some(ValueFormat::Scalar(format)) = self.formats.get(&RecordPart::Key)
            && let Some(key) = record.key.filter(|key| format.decode(key).is_none())
        {
            self.has_warned_of_key = true;
            warn(&format!(
                "{}: the key of {} does not fit --key-format; such keys are shown as bytes",
                place(),
                counted(key.len() as u64, "byte")
            ));
        }
    }

    /// Returns one part of a record as JSON; `None` if it is null or is not decoded. An error is the reason that it is bad.
    pub(super) fn decode(
        &mut self,
        topic: &TopicName,
        part: RecordPart,
        record: &Record<'_>,
    ) -> Result<Option<String>, String> {
        let decoder = self
            .decoders
            .get_mut(topic)
            .and_then(|decoders| decoders.get_mut(&part));
        match decoder
            .zip(part.of(record))
            .map(|(decoder, payload)| decoder.render(payload))
        {
            None => Ok(None),
            // JSON from a record may span lines, and a line break is never part of a JSON string.
            Some(Ok(json)) => Ok(Some(json.replace(['\n', '\r'], " "))),
            Some(Err(Refusal::Bad(reject))) if part == RecordPart::Key => {
                Err(format!("the key: {}", reject.reason))
            }
            Some(Err(Refusal::Bad(reject))) => Err(reject.reason),
            Some(Err(Refusal::Needs(id))) => {
                Err(format!("its batch has too many schemas to keep {id}"))
            }
        }
    }
}

async fn look_up(
    registry: Option<&RegistryClient>,
    format: &ValueFormat,
    subject: String,
    id: SchemaId,
) -> Result<FoundSchema, Failure> {
    let own = format.reader().ok().flatten();
    if let Some(own) =
        own.filter(|own| id == SchemaId::Only || id == SchemaId::Fingerprint(own.fingerprint()))
    {
        return Ok(Ok(ParsedSchema::Avro(Arc::new(own))));
    }
    let Some(registry) = registry else {
        return Ok(Err(format!("the schema file is not {id}")));
    };
    let found = match registry.bundle_file(id, format.language()).await? {
        Some(bundle) => Ok(bundle),
        None => registry.fetch_bundle(id, &[subject]).await?,
    };
    Ok(found.and_then(|bundle| {
        bundle
            .parse()
            .map_err(|why| format!("{id} is invalid: {why}"))
    }))
}
