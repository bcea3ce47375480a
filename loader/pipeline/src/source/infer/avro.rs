//! Columns for Avro records: from the reader schema, or else from the writer schemas in the samples.

use std::collections::BTreeSet;
use std::sync::Arc;

use broker_avro::framing::{Framing, SchemaId};
use broker_avro::schema::{Schema, SchemaText, short_name};
use broker_registry::client::read_schema_file;

use super::{Description, Survey};
use crate::columns::TableSchema;
use crate::columns::avro::{AvroColumns, is_among, record_types};
use crate::decode::ValueFormat;
use crate::error::Error;

/// The limit on the schemas that a plan looks at. The tasks fetch any others.
const MAX_SAMPLED_IDS: usize = 1_000;

/// The writer schemas in the samples.
#[derive(Default)]
struct Writers {
    /// In the order of their ids, which is the order of their registration.
    schemas: Vec<(SchemaId, Arc<Schema>)>,
    /// The reason that the first record without a schema has none.
    obstacle: Option<String>,
}

impl Survey<'_> {
    pub(super) async fn avro(&self) -> Result<Description, Error> {
        let records = &self.job.records;
        let framing = records
            .framing
            .unwrap_or_default()
            .with(self.job.source.registry.as_ref());
        let mut base = self.base();
        let is_idle = self
            .pinned
            .is_some_and(|pinned| pinned.partitions.iter().all(|p| p.start == p.end));
        let reader = if is_idle { None } else { self.reader().await? };
        let format = ValueFormat::Avro { framing, reader };
        let reader = format.reader().map_err(|problem| Error::Refused {
            problem: problem.to_string(),
            remedy: "correct the schema, or name another one in `records`".to_owned(),
        })?;
        let writers = self.writers(&format, framing).await?;
        base.record_types = self.types(&base, reader.as_ref(), &writers)?;
        let mut columns = AvroColumns::default();
        match reader {
            Some(reader) if self.job.schema.is_none() => {
                columns
                    .add(&reader, &base.record_types)
                    .map_err(no_columns)?;
                if let Some(field) = columns.conflict() {
                    return Err(no_columns(format!(
                        "its record types give the field `{field}` different types"
                    )));
                }
                Ok(Description::exact(
                    format,
                    columns.replacing(&base, self.job.path_keys()),
                ))
            }
            None if self.may_grow() && !is_idle => {
                self.unite(&writers, &base, &mut columns)?;
                let schema = columns.growing(&base, self.job.path_keys());
                let guessed = schema
                    .columns
                    .iter()
                    .map(|column| column.name.clone())
                    .collect();
                Ok(Description {
                    format,
                    schema,
                    guessed,
                })
            }
            _ => Ok(Description::exact(format, base)),
        }
    }

    /// Returns the reader schema. Several subjects give the union of their records.
    async fn reader(&self) -> Result<Option<SchemaText>, Error> {
        let records = &self.job.records;
        if let Some(path) = &records.schema_file {
            return Ok(Some(read_schema_file(path).await?.0));
        }
        let mut found = Vec::new();
        for subject in records.subjects(self.topics) {
            let schema = self
                .schemas
                .subject(&subject, records.subject_version)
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
                problem: format!("the subjects {:?} have different schemas for `{twice}`", records.subjects(self.topics)),
                remedy: "name one with `records.subject`, or give each topic its own dataset with `{topic}`".to_owned(),
            });
        }
        let text = serde_json::Value::from(names).to_string();
        Ok(Some(SchemaText { text, references }))
    }

    async fn writers(&self, format: &ValueFormat, framing: Framing) -> Result<Writers, Error> {
        let (mut ids, mut writers) = (BTreeSet::new(), Writers::default());
        self.try_to_sample(&mut |value, headers| match framing.split(value, headers) {
            Ok((id, _)) => ids.extend(Some(id).filter(|_| ids.len() < MAX_SAMPLED_IDS)),
            Err(reason) => drop(writers.obstacle.get_or_insert(reason)),
        })
        .await?;
        let ids: Vec<_> = ids.into_iter().collect();
        self.schemas.refuse_reused_ids(&ids).await?;
        for id in ids {
            match self.schemas.writer(format, id).await? {
                Ok(schema) => writers.schemas.push((id, schema)),
                Err(reason) => drop(writers.obstacle.get_or_insert(reason)),
            }
        }
        Ok(writers)
    }

    /// Returns the record types of the run. Only the job or its reader schema can name a second one.
    fn types(
        &self,
        base: &TableSchema,
        reader: Option<&Schema>,
        writers: &Writers,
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
        let pinned = self.pinned.map(|pinned| &pinned.schema.record_types);
        let mut choices = [listed, &offered, &base.record_types]
            .into_iter()
            .chain(pinned);
        if let Some(known) = choices.find(|types| !types.is_empty()) {
            return Ok(known.clone());
        }
        let mut found: Vec<_> = writers
            .schemas
            .iter()
            .flat_map(|(_, schema)| record_types(schema))
            .collect();
        found.sort_by(|one, other| short_name(one).cmp(short_name(other)));
        found.dedup_by(|one, other| short_name(one) == short_name(other));
        if found.len() < 2 {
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
        writers: &Writers,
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
            let reason = other.or_else(|| writers.obstacle.clone());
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

fn no_columns(why: impl std::fmt::Display) -> Error {
    Error::Refused {
        problem: format!("the Avro schema cannot become a table: {why}"),
        remedy: "declare the columns in `[schema]`; one of type \"json\" holds any value"
            .to_owned(),
    }
}
