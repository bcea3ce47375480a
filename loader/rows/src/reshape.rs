//! Gives stored rows other columns. This module is internal to logferry.
//!
//! ```text
//! unchanged columns ───────────────────────────────────────► copied
//! other columns and the rest column ─► JSON of the record ─► the decoder of loads ─► new columns and a new rest column
//! ```
//! Columns are compared by their *root*, the top-level field that they read.

mod misread;
mod source_column;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use arrow_array::cast::AsArray as _;
use arrow_array::types::{Int32Type, Int64Type};
use arrow_array::{Array as _, ArrayRef, RecordBatch, RecordBatchOptions, new_null_array};
use arrow_schema::{ArrowError, Field, Schema};
use jiff::tz::TimeZone;

use self::misread::with_seconds_as_times;
pub use self::misread::{narrow_floats, with_digits_of_floats};
use self::source_column::SourceColumn;
use crate::column_change::{is_leftover, roots};
use crate::columns::iceberg::{EVENT_TIME, KAFKA_PARTITION};
use crate::columns::{Column, OFFSET, PARTITION, TOPIC, TableSchema};
use crate::decode::{Decoder, Leniency};
use crate::field_counts::{MisfitKinds, root};
use crate::merge::merge;
use crate::transform::column_stats::record_name;
use crate::transform::{TransformError, TransformSettings};
use crate::untaken::{Kind, OTHERS, Untaken};

/// Turns rows with one set of columns into rows with another.
#[derive(Debug)]
pub struct Reshaping {
    fields: Vec<Field>,
    /// The old name of each column that is copied, by its new name.
    copied: BTreeMap<String, String>,
    /// The roots of those.
    copied_roots: BTreeSet<String>,
    /// The roots that are decoded again.
    changed_roots: BTreeSet<String>,
    /// The other old columns.
    sources: Vec<SourceColumn>,
    old_rest: Option<String>,
    /// The new columns, if they find the unit of a time by its size.
    with_any_unit: Option<TableSchema>,
    decoder: Decoder,
    /// The names of the decoder's columns.
    decoded: Vec<String>,
    /// The counts of the old rows that the decoder cannot repeat.
    inherited: Untaken,
}

/// Returns true if two columns take the same values.
#[must_use]
pub fn reads_alike(old: &Column, new: &Column) -> bool {
    old.fields().eq(new.fields())
        && old.column_type == new.column_type
        && (new.nullable || !old.nullable)
}

/// Returns the roots whose columns differ, or have values in the rest column that may now convert.
#[must_use]
pub fn changed_roots<'a>(
    old: &'a TableSchema,
    new: &'a TableSchema,
    untaken: &'a Untaken,
) -> BTreeSet<&'a str> {
    let gone = old
        .columns
        .iter()
        .filter(|column| !new.columns.iter().any(|other| reads_alike(column, other)));
    let added = new
        .columns
        .iter()
        .filter(|column| !old.columns.iter().any(|other| reads_alike(other, column)));
    let misfits = untaken.names(Kind::MisfitValues).map(|(path, _)| path);
    let paths = misfits
        .chain(old.paths.symmetric_difference(&new.paths))
        .map(String::as_str);
    let mut changed: BTreeSet<_> = gone
        .chain(added)
        .flat_map(Column::fields)
        .chain(paths)
        .map(root)
        .collect();

    // A column with aliases ties their roots together.
    loop {
        let known = changed.len();
        for column in &new.columns {
            if column.fields().any(|field| changed.contains(root(field))) {
                changed.extend(column.fields().map(root));
            }
        }
        if changed.len() == known {
            return changed;
        }
    }
}

impl Reshaping {
    /// `untaken` is the account of the old rows.
    #[must_use]
    pub fn new(old: &TableSchema, untaken: &Untaken, settings: &TransformSettings) -> Self {
        let changed = changed_roots(old, &settings.schema, untaken);
        Self::of_roots(old, untaken, settings, &changed)
    }

    /// Decodes every column again, also one that has not changed.
    #[must_use]
    pub fn of_all_columns(old: &TableSchema, settings: &TransformSettings) -> Self {
        let all = roots(old.columns.iter().chain(&settings.schema.columns));
        Self::of_roots(old, &Untaken::default(), settings, &all)
    }

    fn of_roots(
        old: &TableSchema,
        untaken: &Untaken,
        settings: &TransformSettings,
        changed: &BTreeSet<&str>,
    ) -> Self {
        let new = &settings.schema;
        let is_changed = |column: &Column| changed.contains(root(column.json_key()));

        let mut copied = BTreeMap::new();
        let mut copied_roots = BTreeSet::new();
        let mut sources = Vec::new();
        let mut source_roots = BTreeSet::new();
        for column in &old.columns {
            match new.columns.iter().find(|other| reads_alike(column, other)) {
                Some(same) if !is_changed(column) => {
                    copied.insert(same.name.clone(), column.name.clone());
                    copied_roots.extend(column.fields().map(|field| root(field).to_owned()));
                }
                _ => sources.push(SourceColumn::new(
                    column,
                    old,
                    new,
                    !source_roots.insert(root(column.json_key())),
                )),
            }
        }

        let mut part = new.clone();
        part.columns.retain(is_changed);
        let decoded: Vec<_> = part
            .columns
            .iter()
            .map(|column| &column.name)
            .chain(&part.rest_column)
            .cloned()
            .collect();
        let mut decoder = Decoder::for_json(&part)
            .with_leniency(Leniency {
                coerces: true,
                has_batches: false,
            })
            .keeping_everything()
            .reading_any_unit(settings.leniency.coerces)
            .with_owner(&settings.owner)
            .in_zone(settings.grouping.time_zone().unwrap_or(TimeZone::UTC));
        decoder.mark_guessed(&part, &decoded.iter().cloned().collect());

        let mut inherited = untaken.clone();
        inherited.retain(|kind, path| match kind {
            Kind::RestFields | Kind::EmptyFields if path == OTHERS => new.rest_column.is_some(),
            Kind::RestFields | Kind::EmptyFields | Kind::RoundedTimes => {
                new.rest_column.is_some() && copied_roots.contains(root(path))
            }
            Kind::RoundedIntegers => old.rest_column.is_none() || copied_roots.contains(root(path)),
            Kind::DroppedFields
            | Kind::SkippedOffsets
            | Kind::UnopenedValues
            | Kind::UnavailableValues
            | Kind::ContradictedKeys => true,
            Kind::MisfitValues
            | Kind::EmptyColumns
            | Kind::UnreadableTimes
            | Kind::RowsWithoutTime
            | Kind::BadTimes => false,
        });
        Self {
            fields: new.decoded_fields(),
            copied,
            copied_roots,
            changed_roots: changed.iter().copied().map(str::to_owned).collect(),
            sources,
            old_rest: old.rest_column.clone(),
            with_any_unit: settings.leniency.coerces.then_some(part),
            decoder,
            decoded,
            inherited,
        }
    }

    /// Returns the rows with the new columns. A table's event time stays the last column.
    ///
    /// # Errors
    /// [`TransformError::BadRecord`] for a value that fits neither its column nor a rest column.
    pub fn reshape(&mut self, rows: &RecordBatch) -> Result<RecordBatch, TransformError> {
        let arrays = self.decode(rows)?;
        let decoded: BTreeMap<_, _> = self.decoded.iter().zip(&arrays).collect();
        let stored: BTreeMap<_, _> = rows
            .schema_ref()
            .fields()
            .iter()
            .map(|field| field.name())
            .zip(rows.columns())
            .collect();

        let mut fields = self.fields.clone();
        let event_time = rows
            .schema_ref()
            .fields()
            .last()
            .filter(|field| field.name() == EVENT_TIME);
        fields.extend(event_time.map(|field| Field::clone(field)));
        let columns = fields
            .iter()
            .map(|field| {
                let name = field.name();
                let found = decoded
                    .get(name)
                    .or_else(|| stored.get(self.copied.get(name).unwrap_or(name)));
                found.map_or_else(
                    || new_null_array(field.data_type(), rows.num_rows()),
                    |values| Arc::clone(values),
                )
            })
            .collect();
        let options = RecordBatchOptions::new().with_row_count(Some(rows.num_rows()));
        Ok(RecordBatch::try_new_with_options(
            Arc::new(Schema::new(fields)),
            columns,
            &options,
        )?)
    }

    fn decode(&mut self, rows: &RecordBatch) -> Result<Vec<ArrayRef>, TransformError> {
        let rests = self
            .old_rest
            .as_ref()
            .and_then(|name| rows.column_by_name(name)?.as_string_opt::<i32>());
        let mut sources = Vec::new();
        for source in &self.sources {
            let at = rows.schema_ref().index_of(&source.column.name)?;
            let field = (rows.schema_ref().field(at), source.column.json_key());
            let values = match &self.with_any_unit {
                Some(new) => with_seconds_as_times(field, rows.column(at), new)?,
                None => Arc::clone(rows.column(at)),
            };
            sources.push((source, values));
        }

        let mut object = String::new();
        let mut merged = String::new();
        for row in 0..rows.num_rows() {
            let rest = rests
                .filter(|rests| rests.is_valid(row))
                .map(|rests| rests.value(row));
            "{}".clone_into(&mut object);
            for (source, values) in sources.iter().filter(|(_, values)| values.is_valid(row)) {
                let unreadable = || {
                    ArrowError::CastError(format!(
                        "a value of `{}` has no JSON",
                        source.column.name
                    ))
                };
                source
                    .add_to(&mut object, values, row, rest)
                    .ok_or_else(unreadable)?;
            }
            let record = match rest {
                None => &object,
                Some(rest) if object == "{}" => rest,
                Some(rest) => {
                    merged.clear();
                    merge(&object, rest, &mut merged);
                    &merged
                }
            };

            if let Err(reject) = self.decoder.decode_json(record.as_bytes()) {
                let (topic, partition, offset) = coordinates(rows, row).unwrap_or_default();
                return Err(TransformError::BadRecord {
                    topic: topic.into(),
                    partition,
                    offset,
                    reason: reject.reason,
                });
            }
            self.decoder
                .count_leftovers(|| match coordinates(rows, row) {
                    Some((topic, partition, offset)) => record_name(topic, partition, offset),
                    None => "a row without coordinates".to_owned(),
                });
        }
        Ok(self.decoder.finish()?)
    }

    /// Returns the account of all rows so far, without empty columns and event times.
    #[must_use]
    pub fn untaken(&self) -> Untaken {
        let mut account = Untaken::default();
        self.decoder.report(&mut account);
        // To the decoder, the leftovers of a copied column look like a field without one.
        account.retain(|kind, path| {
            kind == Kind::DroppedFields || !self.copied_roots.contains(root(path))
        });
        account.merge(&self.inherited);
        account
    }

    /// Returns the values of the changed roots that are in the rest column now.
    #[must_use]
    pub fn leftovers(&self) -> Untaken {
        let mut account = Untaken::default();
        self.decoder.report(&mut account);
        account.retain(|kind, path| is_leftover(kind) && self.changed_roots.contains(root(path)));
        account
    }

    #[must_use]
    pub const fn misfit_kinds(&self) -> &MisfitKinds {
        self.decoder.misfit_kinds()
    }
}

/// Returns a path whose numbers have a unit that the new column would read as another.
#[must_use]
pub fn changed_unit<'a>(old: &'a TableSchema, new: &TableSchema) -> Option<&'a String> {
    let is_misread =
        |path: &&String| new.units.get(*path) != old.units.get(*path) && new.locate(path).is_some();
    old.units.keys().find(is_misread)
}

fn coordinates(rows: &RecordBatch, row: usize) -> Option<(&str, i32, i64)> {
    Some((
        rows.column_by_name(TOPIC)?
            .as_string_opt::<i32>()?
            .value(row),
        rows.column_by_name(PARTITION)
            .or_else(|| rows.column_by_name(KAFKA_PARTITION))?
            .as_primitive_opt::<Int32Type>()?
            .value(row),
        rows.column_by_name(OFFSET)?
            .as_primitive_opt::<Int64Type>()?
            .value(row),
    ))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::partitioner::Grouping;

    const RECORDS: [&str; 5] = [
        r#"{"n":1,"user":{"id":1,"name":"a"},"items":[{"k":1},{"k":2.5,"gift":true}]}"#,
        r#"{"n":2.5,"user":{"id":"x"},"tags":{"a":1,"b":"z"}}"#,
        r#"{"n":9007199254740993,"user":{"id":3,"geo":{"lat":1.5}},"items":[]}"#,
        r#"{"n":"n/a","user":7,"at":"2026-11-30T15:00:00+02:00"}"#,
        "{}",
    ];

    /// Parses `path=type; …`.
    fn schema(columns: &str) -> TableSchema {
        let mut schema = TableSchema {
            rest_column: Some("_rest".to_owned()),
            coordinates: false,
            ..TableSchema::default()
        };
        for (path, column_type) in columns
            .split("; ")
            .filter_map(|column| column.split_once('='))
        {
            let mut column = Column::new(path.replace('.', "_"), column_type.parse().unwrap());
            column.field = Some(path.to_owned());
            schema
                .paths
                .extend(column.field.clone().filter(|path| path.contains('.')));
            schema.columns.push(column);
        }
        schema
    }

    fn load(schema: &TableSchema) -> (RecordBatch, Untaken) {
        let mut decoder = Decoder::for_json(schema).with_leniency(Leniency {
            coerces: true,
            has_batches: false,
        });
        decoder.mark_guessed(
            schema,
            &schema
                .columns
                .iter()
                .map(|column| column.name.clone())
                .collect(),
        );
        for record in RECORDS {
            decoder.decode_json(record.as_bytes()).unwrap();
            decoder.count_leftovers(|| "a row without coordinates".to_owned());
        }
        let mut untaken = Untaken::default();
        decoder.report(&mut untaken);
        (
            RecordBatch::try_new(schema.to_arrow(), decoder.finish().unwrap()).unwrap(),
            untaken,
        )
    }

    /// Returns the rows with their JSON text parsed, because the order of keys may differ.
    fn values(rows: &RecordBatch) -> Vec<Value> {
        let lines = crate::encode::json::lines(rows).unwrap();
        let mut rows: Vec<Value> = lines.lines().map(|line| line.parse().unwrap()).collect();
        for value in rows
            .iter_mut()
            .flat_map(|row| row.as_object_mut().unwrap().values_mut())
        {
            if let Some(Ok(parsed)) = value.as_str().map(str::parse) {
                *value = parsed;
            }
        }
        rows
    }

    /// Loads the records with the columns `old`, gives them the `new` ones, and returns one of those.
    fn reshaped(records: &[&str], old: &TableSchema, new: &TableSchema, column: &str) -> Value {
        let mut decoder = Decoder::for_json(old);
        decoder.mark_guessed(
            old,
            &old.columns
                .iter()
                .map(|column| column.name.clone())
                .collect(),
        );
        for record in records {
            decoder.decode_json(record.as_bytes()).unwrap();
        }
        let rows = RecordBatch::try_new(old.to_arrow(), decoder.finish().unwrap()).unwrap();

        let settings = TransformSettings::new(new.clone(), Grouping::none(), 0);
        let mut reshaping = Reshaping::new(old, &Untaken::default(), &settings);
        let rows = values(&reshaping.reshape(&rows).unwrap());
        Value::from_iter(rows.iter().map(|row| row[column].clone()))
    }

    #[test]
    fn a_fraction_that_a_float_rounds_stays_in_the_rest_column() {
        let records = [r#"{"n":0.1}"#, r#"{"n":1234567.89}"#, r#"{"n":-2.5e-7}"#];
        assert_eq!(
            reshaped(
                &records,
                &schema("n=float64"),
                &schema("n=float32"),
                "_rest"
            ),
            json!([null, {"n": 1_234_567.89}, null])
        );

        // C prints a double with 17 digits, which say no more than the shortest spelling does.
        let records = [
            r#"{"n":0.10000000000000001}"#,
            r#"{"n":"0.1234567890123456789"}"#,
        ];
        let rests = reshaped(&records, &schema(""), &schema("n=float64"), "_rest");
        assert_eq!([rests[0].is_null(), rests[1].is_null()], [true, false]);
    }

    #[test]
    fn an_alias_that_loses_to_another_field_stays_in_the_rest_column() {
        let mut new = schema("a=int64");
        new.columns[0].aliases = vec!["b".to_owned(), "c.d".to_owned()];
        let records = [
            r#"{"a":1,"b":1}"#,
            r#"{"a":1,"b":2,"c":{"d":3,"e":4}}"#,
            r#"{"b":2}"#,
        ];
        assert_eq!(
            reshaped(&records, &schema("a=int64; b=int64"), &new, "_rest"),
            json!([null, {"b": 2, "c": {"d": 3, "e": 4}}, null])
        );
    }

    #[test]
    fn the_value_of_an_alias_survives_a_misfit_in_the_field_before_it() {
        let [old, new] = ["a=int64", "a=float64"].map(|columns| {
            let mut schema = schema(columns);
            schema.columns[0].aliases = vec!["b".to_owned()];
            schema
        });
        let records = [r#"{"a":"x","b":6}"#, r#"{"a":1.5,"b":7}"#];
        assert_eq!(reshaped(&records, &old, &new, "a"), json!([6.0, 1.5]));
        assert_eq!(
            reshaped(&records, &old, &new, "_rest"),
            json!([{"a": "x"}, {"b": 7.0}])
        );
        assert_eq!(
            reshaped(&records, &old, &schema("b=int64"), "b"),
            json!([6, 7])
        );
    }

    #[test]
    fn a_whole_float_becomes_the_text_of_an_integer() {
        let records = [r#"{"n":3}"#, r#"{"n":3.5}"#];
        let texts = reshaped(&records, &schema("n=float64"), &schema("n=string"), "n");
        assert_eq!(texts.to_string(), "[3,3.5]");
    }

    #[test]
    fn reshaped_rows_and_their_counts_equal_those_of_a_load() {
        let schemas = [
            "",
            "n=int64; user=struct<id: int64>; items=list<struct<k: int64>>; tags=map<int64>; at=timestamp_us",
            "n=json; user=json; items=list<struct<k: json>>; at=string",
            "user.id=int64; user.geo.lat=float64; items=list<struct<k: json>>; at=timestamp_us",
            "user=struct<id: int64, name: string>; user.id=int64; tags=struct<b: string>",
        ].map(schema);
        let float = schema("n=float64; user=struct<id: string>");
        for old in &schemas {
            let (rows, untaken) = load(old);
            for new in schemas.iter().chain([&float]) {
                let mut reshaping = Reshaping::new(
                    old,
                    &untaken,
                    &TransformSettings::new(new.clone(), Grouping::none(), 0),
                );
                let (loaded, counted) = load(new);
                assert_eq!(values(&reshaping.reshape(&rows).unwrap()), values(&loaded));
                assert_eq!(reshaping.untaken(), counted);
            }
        }
    }
}
