//! The schemas that sampled records name, and decoders that know them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use broker_avro::framing::{SchemaId, WireFormat};
use broker_avro::schema::{Schema, short_name};
use broker_client::protocol::ids::TopicName;
use broker_client::protocol::record::Record;

use super::InferenceInput;
use crate::columns::avro::record_types;
use crate::decode::{Decoder, FoundSchema, ParsedSchema, RecordPart, Refusal, ValueFormat};
use crate::error::Error;
use crate::source::schemas::SchemaResolver;
use crate::transform::TransformError;

/// The limit on the schemas that a plan looks at. The tasks fetch any others.
const MAX_SAMPLED_IDS: usize = 1_000;

/// The writer schemas in the samples.
#[derive(Default)]
pub(super) struct WriterSchemas {
    /// In the order of their ids, which is the order of their registration.
    pub(super) found: Vec<(SchemaId, FoundSchema)>,
    by_topic: SchemasByTopic,
}

type SchemasByTopic = BTreeMap<TopicName, Vec<(SchemaId, FoundSchema)>>;

/// Decodes the samples of several topics, in which one id may stand for different schemas.
pub(super) struct SampleDecoder {
    decoder: Decoder,
    schemas: SchemasByTopic,
    topic: Option<TopicName>,
}

impl SampleDecoder {
    pub(super) fn new(decoder: Decoder, writers: &WriterSchemas) -> Self {
        Self {
            decoder,
            schemas: writers.by_topic.clone(),
            topic: None,
        }
    }

    /// Returns the decoder, which then knows the schemas of this topic.
    pub(super) fn of(&mut self, topic: &TopicName) -> &mut Decoder {
        if self.topic.as_ref() != Some(topic) {
            if self.topic.replace(topic.clone()).is_some() {
                self.decoder.forget_schemas();
            }
            for (id, found) in self.schemas.get(topic).into_iter().flatten() {
                self.decoder.learn_schema(*id, found.clone());
            }
        }
        &mut self.decoder
    }
}

impl WriterSchemas {
    /// The Avro schemas with their ids.
    pub(super) fn avro(&self) -> impl Iterator<Item = (SchemaId, &Arc<Schema>)> {
        self.found.iter().filter_map(|(id, found)| match found {
            Ok(ParsedSchema::Avro(schema)) => Some((*id, schema)),
            _ => None,
        })
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Schema> {
        self.avro().map(|(_, schema)| &**schema)
    }

    /// The full names of the Avro record types.
    pub(super) fn record_types(&self) -> Vec<String> {
        by_short_name(self.iter().flat_map(record_types).collect())
    }
}

/// Sorts full names by their short names, and keeps each once.
pub(super) fn by_short_name(mut names: Vec<String>) -> Vec<String> {
    names.sort_by(|one, other| (short_name(one), one).cmp(&(short_name(other), other)));
    names.dedup();
    names
}

/// The schema ids in one part of the sampled records.
pub(super) struct SampledIds {
    framing: WireFormat,
    part: RecordPart,
    ids: BTreeSet<(SchemaId, TopicName)>,
}

impl SampledIds {
    pub(super) const fn new(framing: WireFormat, part: RecordPart) -> Self {
        Self {
            framing,
            part,
            ids: BTreeSet::new(),
        }
    }

    pub(super) fn add(&mut self, topic: &TopicName, record: &Record<'_>) {
        let id = self
            .part
            .of(record)
            .and_then(|payload| payload.schema_id(self.framing).ok());
        if let Some(id) = id.filter(|_| self.ids.len() < MAX_SAMPLED_IDS) {
            self.ids.insert((id, topic.clone()));
        }
    }

    pub(super) async fn look_up(
        self,
        schemas: &SchemaResolver<'_>,
        format: &ValueFormat,
    ) -> Result<WriterSchemas, Error> {
        let ids: Vec<_> = self.ids.into_iter().collect();
        schemas.refuse_reused_ids(format, self.part, &ids).await?;
        let mut writers = WriterSchemas::default();
        for (id, topic) in ids {
            let found = (id, schemas.writer(format, &topic, self.part, id).await?);
            writers
                .by_topic
                .entry(topic)
                .or_default()
                .push(found.clone());
            writers.found.push(found);
        }
        Ok(writers)
    }
}

impl InferenceInput<'_> {
    /// Looks up the schemas that one part of the sampled records names. `format` is that part's.
    pub(super) async fn writers(
        &self,
        format: &ValueFormat,
        part: RecordPart,
    ) -> Result<WriterSchemas, Error> {
        let Some(framing) = format.framing() else {
            return Ok(WriterSchemas::default());
        };
        let mut ids = SampledIds::new(framing, part);
        self.try_to_sample(&mut |topic, record| ids.add(topic, record))
            .await?;
        ids.look_up(&self.schemas, format).await
    }

    /// Returns a decoder without columns that knows these schemas.
    pub(super) fn renderer(
        &self,
        format: &ValueFormat,
        writers: &WriterSchemas,
    ) -> Result<SampleDecoder, Error> {
        let decoder = Decoder::for_rendering(format).map_err(TransformError::from)?;
        let decoder = decoder
            .withholding(self.job.privacy.is_some())
            .with_connect_types(self.has_connect_types())
            .with_leniency(self.job.leniency());
        Ok(SampleDecoder::new(decoder, writers))
    }

    /// Calls `visit` with one part of each sampled record as JSON. Returns the reason of the first bad one.
    pub(super) async fn sample_as_json(
        &self,
        format: &ValueFormat,
        part: RecordPart,
        visit: &mut (dyn FnMut(&str) + Send),
    ) -> Result<Option<String>, Error> {
        let mut decoder = self.renderer(format, &self.writers(format, part).await?)?;
        let mut obstacle = None;
        self.try_to_sample(
            &mut |topic, record| match part.of(record).map(|payload| match part {
                RecordPart::Key => decoder.of(topic).render(payload),
                _ => decoder.of(topic).render_row(payload),
            }) {
                Some(Ok(json)) => visit(&json),
                Some(Err(Refusal::Bad(reject))) => drop(obstacle.get_or_insert(reject.reason)),
                Some(Err(Refusal::Needs(_))) | None => {}
            },
        )
        .await?;
        Ok(obstacle)
    }
}
