//! The reader schema and the record types of a run, in any schema language.

use std::collections::BTreeSet;

use broker_avro::schema::{SchemaText, short_name};
use broker_registry::client::read_bundle_file;

use super::{InferenceInput, PinnedSchema, RowFormat};
use crate::columns::TableSchema;
use crate::columns::avro::{AvroColumns, is_among, record_types};
use crate::decode::{SchemaBundle, ValueFormat};
use crate::error::{Error, config, refused};

impl InferenceInput<'_> {
    /// Returns true if the schema that the job names gives the columns.
    pub(super) fn follows_reader(&self) -> bool {
        let declared = self.job.schema.as_ref();
        self.job.records.has_reader_schema()
            && declared.is_none_or(|schema| schema.columns.is_empty())
    }

    /// Returns `base` with the columns that the writers' schemas add. None of them makes a record bad.
    pub(super) fn grown(
        &self,
        format: ValueFormat,
        base: &TableSchema,
        mut columns: AvroColumns,
    ) -> RowFormat {
        let is_new = |pinned: PinnedSchema<'_>| {
            let mut types = base.record_types.iter();
            types.any(|name| !is_among(&pinned.schema.record_types, name))
        };
        if self.pinned.is_some_and(is_new) {
            columns.add_type_column();
        }
        let warnings = columns.rescaled(base).into_iter().map(|(column, needed)| {
            let (name, field, held) = (&column.name, column.json_key(), &column.column_type);
            format!(
                "field `{field}` now needs a {needed}, but readers cannot change the scale of column `{name}`, a {held}, so \
                 finer values go to the rest column. While the topic has all records, run `logferry rewind JOB --to 0` and \
                 load again. Otherwise paste the output of `logferry schema JOB` into the job, and replace that column with \
                 {{ name = \"{name}_2\", field = \"{field}\", type = \"{needed}\" }}"
            )
        });
        let warnings = warnings.collect();

        // The structs in an envelope are a database's own types, or the connector's notes.
        let schema = if self.job.leniency().coerces && !self.job.records.has_envelope() {
            columns.growing_with_paths(base, Vec::from_iter(self.job.path_keys()))
        } else {
            columns.growing(base, self.job.path_keys())
        };
        RowFormat {
            warnings,
            ..RowFormat::guessed(format, schema)
        }
    }

    /// Returns the reader schema, unless the run has no records. Several Avro subjects give the union of their records.
    pub(super) async fn reader(&self) -> Result<Option<SchemaBundle>, Error> {
        let reader = self.reader.get_or_try_init(|| self.fetch_reader()).await;
        reader.cloned()
    }

    async fn fetch_reader(&self) -> Result<Option<SchemaBundle>, Error> {
        let records = &self.job.records;
        let language = records.format.language().unwrap_or_default();
        if self.is_idle() && language.is_avro() {
            return Ok(None);
        }
        if let Some(path) = &records.schema_file {
            return Ok(Some(read_bundle_file(path, language).await?));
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
            if schema.language != language {
                return Err(refused(
                    format!(
                        "cannot use the subject `{subject}`: it is {}, not {language}",
                        schema.language
                    ),
                    format!(
                        "use the format \"{}\", or name another subject",
                        schema.language.format()
                    ),
                ));
            }
            if !found.contains(&schema) {
                found.push(schema);
            }
        }
        if found.len() < 2 {
            return Ok(found.pop());
        }
        let (mut names, mut references) = (Vec::new(), Vec::new());
        let different = |name: &str| {
            refused(
                format!("the subjects {subjects:?} have different schemas for {name}"),
                "name one with `records.subject`, or give each topic its own dataset with `{topic}`",
            )
        };
        for schema in found {
            let schema = schema.into_avro().map_err(|_| different("their records"))?;
            names.extend(schema.parse().iter().flat_map(record_types));
            references.extend(schema.references.into_iter().chain([schema.text]));
        }
        let mut seen = BTreeSet::new();
        if let Some(twice) = names.iter().find(|name| !seen.insert(*name)) {
            return Err(different(&format!("`{twice}`")));
        }
        let text = serde_json::Value::from(names).to_string();
        Ok(Some(SchemaText { text, references }.into()))
    }

    /// Returns the record types of the run. Only the job or its reader schema can name a second one.
    ///
    /// `offered` are the types of the reader schema, if there is one, and `found` those in the samples.
    pub(super) fn types(
        &self,
        base: &TableSchema,
        offered: Option<Vec<String>>,
        found: Vec<String>,
    ) -> Result<Vec<String>, Error> {
        let (listed, has_reader) = (&self.job.records.types, offered.is_some());
        let offered = offered.unwrap_or_default();
        if let Some(unknown) = listed.iter().find(|name| !is_among(&offered, name)) {
            return Err(config(format!(
                "`records.types` lists `{unknown}`, which the reader schema lacks"
            )));
        }
        let pinned = self
            .pinned
            .map_or(&[][..], |pinned| &pinned.schema.record_types);
        if !has_reader && !listed.is_empty() {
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
        Err(refused(
            format!("the records have several types: {}", found.join(", ")),
            format!(
                "list the ones to load, such as `records.types = {}`; records of other types are bad",
                serde_json::Value::from(found)
            ),
        ))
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

/// Returns the error of a first run whose samples give no columns. `obstacle` is the reason, if there are samples.
pub(super) fn no_samples(obstacle: Option<String>) -> Error {
    Error::Refused {
        problem: format!(
            "the columns cannot be determined from the first and newest records: {}",
            obstacle.unwrap_or_else(|| "there are none".to_owned())
        ),
        remedy: "check the format, the registry's address and the framing; if there are no records yet, produce some, \
                 or name the schema in the job file with `records.subject` or `records.schema_file`"
            .to_owned(),
    }
}

pub(super) fn no_columns(why: impl std::fmt::Display) -> Error {
    Error::Refused {
        problem: format!("the schema cannot become a table: {why}"),
        remedy: "declare the columns in `[schema]`; one of type \"json\" holds any value"
            .to_owned(),
    }
}
