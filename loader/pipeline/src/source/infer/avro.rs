//! Columns for Avro records: from the reader schema, or else from the writer schemas in the samples.

use std::collections::BTreeSet;

use broker_avro::schema::Schema;

use super::reader_schema::{no_columns, no_samples};
use super::writers::WriterSchemas;
use super::{InferenceInput, RowFormat};
use crate::columns::TableSchema;
use crate::columns::avro::{AvroColumns, is_among, record_types};
use crate::decode::{RecordPart, ValueFormat};
use crate::error::{Error, refused};

impl InferenceInput<'_> {
    pub(super) async fn avro(&self) -> Result<RowFormat, Error> {
        let format = self.format_with(self.reader().await?);
        let reader = format.reader().map_err(|problem| {
            refused(
                problem.to_string(),
                "correct the schema, or name another one in `records`",
            )
        })?;
        let writers = self.writers(&format, RecordPart::Value).await?;
        let mut found = match self.avro_columns(format.clone(), reader.as_ref(), &writers) {
            Err(Error::Refused { .. }) if reader.is_none() && writers.avro().next().is_none() => {
                return Err(no_samples(
                    self.sample_as_json(&format, RecordPart::Value, &mut |_| {})
                        .await?,
                ));
            }
            found => found?,
        };
        self.add_units(&mut found, reader.as_ref(), &writers)
            .await?;
        let ignored = writers
            .iter()
            .chain(&reader)
            .flat_map(Schema::ignored_logical_types);
        found.warnings.extend(ignored.collect::<BTreeSet<_>>());
        Ok(found)
    }

    fn avro_columns(
        &self,
        format: ValueFormat,
        reader: Option<&Schema>,
        writers: &WriterSchemas,
    ) -> Result<RowFormat, Error> {
        let (mut base, declared) = (self.base(), self.job.schema.as_ref());
        base.record_types = self.types(&base, reader.map(record_types), writers.record_types())?;
        let follows_reader = self.follows_reader();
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
                Ok(self.grown(format, &base, columns))
            }
            _ => Ok(RowFormat::exact(format, base)),
        }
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
        if self.needs_samples() && !writers.iter().any(is_wanted) {
            let other = writers.iter().flat_map(record_types).next();
            return Err(no_samples(other.map(|name| {
                format!("the type `{name}` is not in `records.types`")
            })));
        }
        for (id, schema) in writers.avro() {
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
