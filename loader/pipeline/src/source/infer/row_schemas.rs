//! Columns for Protobuf, for JSON with a JSON Schema, for rows in envelopes, and for lines.

use std::collections::HashSet;
use std::sync::Arc;

use super::reader_schema::{no_columns, no_samples};
use super::writers::by_short_name;
use super::{InferenceInput, RowFormat};
use crate::columns::avro::{AvroColumns, NoColumns, is_among};
use crate::columns::{Column, REST, Sampler, TableSchema, json_schema, protobuf};
use crate::decode::{
    Envelope, ParsedSchema, RecordPart, Refusal, RowSchema, SchemaBundle, ValueFormat,
    change_columns, source_example,
};
use crate::error::Error;
use crate::transform::TransformError;

/// The limit on the schemas of rows that a plan looks at.
const MAX_ROW_SCHEMAS: usize = 1_000;

/// The columns that the schemas of the sampled records give.
struct Samples {
    /// In the order of their first records.
    schemas: Vec<RowSchema>,
    /// The fields of the JSON records.
    sampler: Sampler,
    /// The reason of the first bad record.
    obstacle: Option<String>,
}

impl Samples {
    /// The full names of the message types.
    fn types(&self) -> Vec<String> {
        by_short_name(message_names(&self.schemas))
    }
}

fn message_name(schema: &RowSchema) -> Option<&str> {
    match schema {
        RowSchema::Protobuf(schema, id) => Some(&schema.message(*id).name),
        _ => None,
    }
}

fn message_names(schemas: &[RowSchema]) -> Vec<String> {
    let names = schemas.iter().filter_map(message_name);
    names.map(str::to_owned).collect()
}

fn add_columns(schema: &RowSchema, columns: &mut AvroColumns) -> Result<(), NoColumns> {
    match schema {
        RowSchema::Avro(schema) => columns.add(schema, &[])?,
        RowSchema::Json(schema) => columns.add_columns(json_schema::columns(schema)?),
        RowSchema::Protobuf(schema, id) => columns.add_columns(protobuf::columns(schema, *id)?),
        _ => {}
    }
    Ok(())
}

impl InferenceInput<'_> {
    pub(super) async fn by_row_schemas(&self) -> Result<RowFormat, Error> {
        let reader = self.reader().await?;
        let (format, mut base) = (self.format_with(reader.clone()), self.base());
        let read = self.reader_rows(&format, reader.as_ref())?;
        let samples = self.samples(&format, &base).await?;
        let offered = Some(message_names(&read)).filter(|types| !types.is_empty());
        base.record_types = self.types(&base, offered, samples.types())?;
        let mut columns = AvroColumns::default();
        columns.read_zoned_times();
        let mut found = if self.follows_reader() && !read.is_empty() {
            read.iter()
                .try_for_each(|schema| add_columns(schema, &mut columns))
                .map_err(no_columns)?;
            if let Some(pinned) = self.pinned {
                base.columns.clone_from(&pinned.schema.columns);
            }
            let mut schema = columns.replacing(&base, self.job.path_keys());
            schema.rest_column = base.rest_column.or_else(|| Some(REST.to_owned()));
            RowFormat::guessed(format, schema)
        } else if self.may_grow() {
            self.unite_samples(&samples, &base, &mut columns)?;
            self.grown(format, &base, columns)
        } else {
            RowFormat::exact(format, base)
        };
        if let Some(pinned) = self.pinned {
            found.schema.adopt_units(&pinned.schema.units);
        }
        let in_avro = samples.schemas.iter().filter_map(|schema| match schema {
            RowSchema::Avro(schema) => Some(&**schema),
            _ => None,
        });
        let units = found.schema.units_in(in_avro);
        found.schema.adopt_units(&units);
        Ok(found)
    }

    /// Returns the full names of the message types in the samples.
    pub(super) async fn message_types(&self) -> Result<Vec<String>, Error> {
        let format = self.format_with(self.reader().await?);
        Ok(self.samples(&format, &self.base()).await?.types())
    }

    /// Returns the rows that the job's own Protobuf schema or JSON Schema describes.
    fn reader_rows(
        &self,
        format: &ValueFormat,
        reader: Option<&SchemaBundle>,
    ) -> Result<Vec<RowSchema>, Error> {
        let parsed = reader.map(SchemaBundle::parse).transpose();
        match (parsed.map_err(no_columns)?, format) {
            (
                Some(ParsedSchema::Json(schema)),
                ValueFormat::Json | ValueFormat::FramedJson { .. },
            ) => Ok(vec![RowSchema::Json(schema)]),
            (Some(ParsedSchema::Protobuf(schema)), ValueFormat::Protobuf(protobuf)) => {
                let first = protobuf.message_of(&schema).map_err(TransformError::from)?;
                let others = self
                    .job
                    .records
                    .types
                    .iter()
                    .skip(1)
                    .map(|name| schema.named(name).map_err(no_columns));
                let all = [Ok(first)].into_iter().chain(others);
                all.map(|id| Ok(RowSchema::Protobuf(Arc::clone(&schema), id?)))
                    .collect()
            }
            _ => Ok(Vec::new()),
        }
    }

    async fn samples(&self, format: &ValueFormat, base: &TableSchema) -> Result<Samples, Error> {
        let mut decoder = self.renderer(format, &self.writers(format, RecordPart::Value).await?)?;
        let mut found = Samples {
            schemas: Vec::new(),
            sampler: Sampler::beside(&base.columns),
            obstacle: None,
        };
        self.try_to_sample(&mut |topic, record| {
            let decoder = decoder.of(topic);
            let Some(value) = RecordPart::Value.of(record) else {
                return;
            };
            let read = decoder.row_schema(value).and_then(|schema| {
                if let None | Some(RowSchema::Json(_)) = schema {
                    let json = decoder.render(value)?;
                    found.sampler.add(json.as_bytes());
                    if self.job.records.envelope == Some(Envelope::Debezium)
                        && found.sampler.used() == 1
                        && let Some(example) = source_example(&json)
                    {
                        found.sampler.add(example.as_bytes());
                    }
                }
                Ok(schema)
            });
            match read {
                Ok(Some(schema))
                    if found.schemas.len() < MAX_ROW_SCHEMAS
                        && !found.schemas.iter().any(|known| known.is_same(&schema)) =>
                {
                    found.schemas.push(schema);
                }
                Err(Refusal::Bad(reject)) => drop(found.obstacle.get_or_insert(reject.reason)),
                Ok(_) | Err(Refusal::Needs(_)) => {}
            }
        })
        .await?;
        Ok(found)
    }

    /// Adds the columns of the wanted schemas, and then those of the JSON fields that no schema has.
    fn unite_samples(
        &self,
        samples: &Samples,
        base: &TableSchema,
        columns: &mut AvroColumns,
    ) -> Result<(), Error> {
        let is_wanted = |schema: &&RowSchema| {
            message_name(schema).is_none_or(|name| is_among(&base.record_types, name))
        };
        let wanted: Vec<_> = samples.schemas.iter().filter(is_wanted).collect();
        if self.needs_samples() && wanted.is_empty() && samples.sampler.used() == 0 {
            let other = samples
                .types()
                .first()
                .map(|name| format!("the type `{name}` is not in `records.types`"));
            return Err(no_samples(other.or_else(|| samples.obstacle.clone())));
        }
        for schema in wanted {
            match add_columns(schema, columns) {
                Err(why) if self.pinned.is_some() => {
                    tracing::warn!(%why, "a schema adds no columns; the rest column keeps its new fields");
                }
                added => added.map_err(no_columns)?,
            }
        }
        let typed: HashSet<_> = columns.keys().map(str::to_owned).collect();
        let mut untyped: Vec<Column> = samples.sampler.columns();
        untyped.retain(|column| !typed.contains(column.json_key()));
        for own in change_columns()
            .into_iter()
            .filter(|_| self.job.records.envelope == Some(Envelope::Debezium))
        {
            if let Some(column) = untyped.iter_mut().find(|column| column.name == own.name) {
                *column = own;
            }
        }
        columns.add_columns(untyped);
        Ok(())
    }
}
