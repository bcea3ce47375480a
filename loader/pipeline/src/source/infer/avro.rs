//! Columns for Avro records: from the reader schema, or else from the writer schemas in the samples.

use std::collections::BTreeSet;
use std::sync::Arc;

use broker_avro::framing::{SchemaId, WireFormat};
use broker_avro::schema::{Schema, SchemaText, short_name};
use broker_client::protocol::ids::TopicName;
use broker_client::protocol::record::Record;
use broker_registry::client::read_schema_file;

use super::{InferenceInput, PinnedSchema, RowFormat};
use crate::columns::TableSchema;
use crate::columns::avro::{AvroColumns, is_among, record_types};
use crate::decode::ValueFormat;
use crate::error::Error;
use crate::source::schemas::SchemaResolver;

/// The limit on the schemas that a plan looks at. The tasks fetch any others.
const MAX_SAMPLED_IDS: usize = 1_000;

/// The writer schemas in the samples.
#[derive(Default)]
pub(super) struct WriterSchemas {
    /// In the order of their ids, which is the order of their registration.
    pub(super) schemas: Vec<(SchemaId, Arc<Schema>)>,
    /// The ids without a schema, each with the reason.
    pub(super) unusable: Vec<(SchemaId, String)>,
    /// The reason that the first record without an id has none.
    obstacle: Option<String>,
}

impl WriterSchemas {
    pub(super) fn iter(&self) -> impl Iterator<Item = &Schema> {
        self.schemas.iter().map(|(_, schema)| &**schema)
    }

    /// The full names of the record types, sorted by their short names.
    pub(super) fn record_types(&self) -> Vec<String> {
        let mut found: Vec<_> = self.iter().flat_map(record_types).collect();
        found.sort_by(|one, other| (short_name(one), one).cmp(&(short_name(other), other)));
        found.dedup();
        found
    }
}

/// The schema ids in the samples.
pub(super) struct SampledIds {
    framing: WireFormat,
    ids: BTreeSet<(SchemaId, TopicName)>,
    obstacle: Option<String>,
}

impl SampledIds {
    pub(super) const fn new(framing: WireFormat) -> Self {
        Self {
            framing,
            ids: BTreeSet::new(),
            obstacle: None,
        }
    }

    pub(super) fn add(&mut self, topic: &TopicName, record: &Record<'_>) {
        match record
            .value
            .map(|value| self.framing.split(value, record.headers))
        {
            Some(Ok((id, _))) if self.ids.len() < MAX_SAMPLED_IDS => {
                self.ids.insert((id, topic.clone()));
            }
            Some(Err(reason)) => drop(self.obstacle.get_or_insert(reason)),
            Some(Ok(_)) | None => {}
        }
    }

    pub(super) async fn look_up(
        self,
        schemas: &SchemaResolver<'_>,
        format: &ValueFormat,
    ) -> Result<WriterSchemas, Error> {
        let mut writers = WriterSchemas {
            obstacle: self.obstacle,
            ..WriterSchemas::default()
        };
        let ids: Vec<_> = self.ids.into_iter().collect();
        schemas.refuse_reused_ids(&ids).await?;
        for (id, topic) in ids {
            match schemas.writer(format, &topic, id).await? {
                Ok(schema) => writers.schemas.push((id, schema)),
                Err(reason) => writers.unusable.push((id, reason)),
            }
        }
        Ok(writers)
    }
}

impl InferenceInput<'_> {
    pub(super) async fn avro(&self) -> Result<RowFormat, Error> {
        let framing = self.framing();
        let reader = if self.is_idle() {
            None
        } else {
            self.reader().await?
        };
        let format = ValueFormat::Avro { framing, reader };
        let reader = format.reader().map_err(|problem| Error::Refused {
            problem: problem.to_string(),
            remedy: "correct the schema, or name another one in `records`".to_owned(),
        })?;
        let writers = self.writers(&format, framing).await?;
        let mut found = self.avro_columns(format, reader.as_ref(), &writers)?;
        self.add_units(&mut found, framing, reader.as_ref(), &writers)
            .await?;
        let ignored = writers
            .iter()
            .chain(&reader)
            .flat_map(Schema::ignored_logical_types);
        found.warnings.extend(ignored.collect::<BTreeSet<_>>());
        Ok(found)
    }

    pub(super) fn framing(&self) -> WireFormat {
        let framing = self.job.records.framing.unwrap_or_default();
        framing.wire_format(self.job.source.registry.as_ref())
    }

    fn is_idle(&self) -> bool {
        self.pinned
            .is_some_and(|pinned| pinned.partitions.iter().all(|p| p.start == p.end))
    }

    fn avro_columns(
        &self,
        format: ValueFormat,
        reader: Option<&Schema>,
        writers: &WriterSchemas,
    ) -> Result<RowFormat, Error> {
        let (mut base, declared) = (self.base(), self.job.schema.as_ref());
        base.record_types = self.types(&base, reader, writers)?;
        let follows_reader = self.job.records.has_reader_schema()
            && declared.is_none_or(|schema| schema.columns.is_empty());
        let mut columns = AvroColumns::default();
        if let Some(pinned) = self.pinned {
            columns = AvroColumns::after(pinned.schema);
            if follows_reader {
                base.columns.clone_from(&pinned.schema.columns);
            }
        }
        match reader {
            Some(reader) if follows_reader => {
                columns
                    .add(reader, &base.record_types)
                    .map_err(no_columns)?;
                if let Some(field) = columns.conflict() {
                    return Err(no_columns(format!(
                        "its record types give the field `{field}` different types"
                    )));
                }
                let mut schema = columns.replacing(&base, self.job.path_keys());
                schema.rest_column = declared.and_then(|declared| declared.rest_column.clone());
                Ok(RowFormat::exact(format, schema))
            }
            None if self.may_grow() && !self.is_idle() => {
                self.unite(writers, &base, &mut columns)?;
                let is_new = |pinned: PinnedSchema<'_>| {
                    let mut types = base.record_types.iter();
                    types.any(|name| !is_among(&pinned.schema.record_types, name))
                };
                if self.pinned.is_some_and(is_new) {
                    columns.add_type_column();
                }
                let mut found =
                    RowFormat::exact(format, columns.growing(&base, self.job.path_keys()));
                found.guessed = found
                    .schema
                    .columns
                    .iter()
                    .map(|column| column.name.clone())
                    .collect();
                Ok(found)
            }
            _ => Ok(RowFormat::exact(format, base)),
        }
    }

    /// Returns the reader schema. Several subjects give the union of their records.
    async fn reader(&self) -> Result<Option<SchemaText>, Error> {
        let records = &self.job.records;
        if let Some(path) = &records.schema_file {
            return Ok(Some(read_schema_file(path).await?.0));
        }
        let mut found = Vec::new();
        let originals = self
            .source
            .topics
            .iter()
            .map(|topic| topic.original_name().clone());
        let subjects = records.subjects(&originals.collect::<Vec<_>>());
        for subject in &subjects {
            let schema = self
                .schemas
                .subject(subject, records.subject_version)
                .await?;
            if !found.contains(&schema) {
                found.push(schema);
            }
        }
        if found.len() < 2 {
            return Ok(found.pop());
        }
        let (mut names, mut references) = (Vec::new(), Vec::new());
        for schema in found {
            names.extend(schema.parse().iter().flat_map(record_types));
            references.extend(schema.references.into_iter().chain([schema.text]));
        }
        let mut seen = BTreeSet::new();
        if let Some(twice) = names.iter().find(|name| !seen.insert(*name)) {
            return Err(Error::Refused {
                problem: format!("the subjects {subjects:?} have different schemas for `{twice}`"),
                remedy: "name one with `records.subject`, or give each topic its own dataset with `{topic}`".to_owned(),
            });
        }
        let text = serde_json::Value::from(names).to_string();
        Ok(Some(SchemaText { text, references }))
    }

    pub(super) async fn writers(
        &self,
        format: &ValueFormat,
        framing: WireFormat,
    ) -> Result<WriterSchemas, Error> {
        let mut ids = SampledIds::new(framing);
        self.try_to_sample(&mut |topic, record| ids.add(topic, record))
            .await?;
        ids.look_up(&self.schemas, format).await
    }

    /// Returns the record types of the run. Only the job or its reader schema can name a second one.
    fn types(
        &self,
        base: &TableSchema,
        reader: Option<&Schema>,
        writers: &WriterSchemas,
    ) -> Result<Vec<String>, Error> {
        let listed = &self.job.records.types;
        let offered = reader.map(record_types).unwrap_or_default();
        if let Some(unknown) = listed.iter().find(|name| !is_among(&offered, name)) {
            return Err(Error::Config {
                problems: vec![format!(
                    "`records.types` lists `{unknown}`, which the reader schema lacks"
                )],
            });
        }
        let pinned = self
            .pinned
            .map_or(&[][..], |pinned| &pinned.schema.record_types);
        let found = writers.record_types();
        if reader.is_none() && !listed.is_empty() {
            return Ok(listed
                .iter()
                .flat_map(|name| full_names(name, [pinned, &found]))
                .collect());
        }
        let choices: [&[String]; 4] = [listed, &offered, &base.record_types, pinned];
        if let Some(known) = choices.into_iter().find(|types| !types.is_empty()) {
            return Ok(known.to_vec());
        }
        if found.first().map(|name| short_name(name)) == found.last().map(|name| short_name(name)) {
            return Ok(found);
        }
        Err(Error::Refused {
            problem: format!("the records have several types: {}", found.join(", ")),
            remedy: format!(
                "list the ones to load, such as `records.types = {}`; records of other types are bad",
                serde_json::Value::from(found)
            ),
        })
    }

    fn unite(
        &self,
        writers: &WriterSchemas,
        base: &TableSchema,
        columns: &mut AvroColumns,
    ) -> Result<(), Error> {
        let is_wanted = |schema: &Schema| {
            record_types(schema)
                .iter()
                .any(|name| is_among(&base.record_types, name))
        };
        if self.pinned.is_none() && !writers.schemas.iter().any(|(_, schema)| is_wanted(schema)) {
            let other = writers
                .schemas
                .iter()
                .flat_map(|(_, schema)| record_types(schema))
                .next();
            let other = other.map(|name| format!("the type `{name}` is not in `records.types`"));
            let unusable = writers.unusable.first().map(|(_, reason)| reason);
            let reason = other.or_else(|| writers.obstacle.as_ref().or(unusable).cloned());
            return Err(Error::Refused {
                problem: format!(
                    "the columns cannot be determined from the first and newest records: {}",
                    reason.as_deref().unwrap_or("there are none")
                ),
                remedy: "check the registry's address and the framing; if there are no records yet, produce some, \
                         or name the schema in the job file with `records.subject` or `records.schema_file`"
                    .to_owned(),
            });
        }
        for (id, schema) in &writers.schemas {
            match columns.add(schema, &base.record_types) {
                Err(why) if self.pinned.is_some() => {
                    tracing::warn!(%why, "{id} adds no columns; the rest column keeps its new fields");
                }
                added => added.map_err(no_columns)?,
            }
        }
        Ok(())
    }
}

/// Returns the full names for which a listed name without a namespace stands in the first of `known` that has any.
fn full_names(listed: &str, known: [&[String]; 2]) -> Vec<String> {
    let among = |types: &[String]| {
        let matching: Vec<_> = types
            .iter()
            .filter(|name| short_name(name) == listed)
            .cloned()
            .collect();
        matching
            .iter()
            .any(|name| name != listed)
            .then_some(matching)
    };
    known
        .into_iter()
        .find_map(among)
        .unwrap_or_else(|| vec![listed.to_owned()])
}

fn no_columns(why: impl std::fmt::Display) -> Error {
    Error::Refused {
        problem: format!("the Avro schema cannot become a table: {why}"),
        remedy: "declare the columns in `[schema]`; one of type \"json\" holds any value"
            .to_owned(),
    }
}
