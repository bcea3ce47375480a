//! Gives the events of a change log the present columns of their table.
//!
//! ```text
//! a value of the present type ─────────────────────────────────────────► copied
//! a value of an earlier type, or in the rest column ─► JSON ─► the decoder of loads ─► its column, or else the rest column
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use arrow_array::cast::AsArray as _;
use arrow_array::{Array, ArrayRef, RecordBatch, StringArray, new_null_array};
use arrow_schema::{ArrowError, Field, SchemaRef};
use arrow_select::interleave::interleave;

use crate::columns::source_table::FieldAliases;
use crate::columns::source_table::types::promotes;
use crate::columns::{Column, ColumnType, KEY_FIELD, TableSchema};
use crate::conform::{Matching, conform_array, field_id};
use crate::decode::json::{FieldLookup, has_key, lookup, members};
use crate::decode::{Decoder, Leniency};
use crate::merge::{member, merged_json, write_stored};

/// The places of nulls and of decoded values among the arrays from which a column is picked. Its sources follow them.
const NULL: (usize, usize) = (0, 0);
const DECODED: usize = 1;
const FIRST_SOURCE: usize = 2;

#[derive(Debug)]
pub struct Projection {
    /// All columns of the current-state table. The targets come first, then the rest column.
    schema: SchemaRef,
    targets: Vec<TargetColumn>,
    /// The log's position of each column after the targets.
    others: Vec<Option<usize>>,
    /// The fields that a target reads, or that were dropped.
    known_fields: BTreeSet<String>,
    decoder: Decoder,
}

#[derive(Debug)]
struct TargetColumn {
    column: Column,
    /// Its field, and that one's earlier names.
    fields: Vec<String>,
    sources: Vec<LogColumn>,
}

#[derive(Debug)]
struct LogColumn {
    position: usize,
    /// The type as which it is read. It is the target's if the values need no conversion.
    column_type: ColumnType,
    field: Field,
}

/// The sources of a target in one batch.
struct SourceValues<'a> {
    target: &'a TargetColumn,
    /// Only those that have a value.
    arrays: Vec<(&'a LogColumn, ArrayRef)>,
    /// The rows whose value is decoded, each with its row in the decoder.
    decoded: Vec<(usize, usize)>,
}

type RestMembers<'a> = [(std::borrow::Cow<'a, str>, &'a str)];

impl Projection {
    /// `written` has the columns that runs have had, by their ids in the `log`. `last` are all fields of the last run.
    pub fn new(
        present: &TableSchema,
        aliases: &FieldAliases,
        schema: SchemaRef,
        written: &BTreeMap<i32, Column>,
        log: &SchemaRef,
        last: &SchemaRef,
    ) -> Self {
        let table = present.source_table.clone().unwrap_or_default();
        let positions: BTreeMap<_, _> = log
            .fields()
            .iter()
            .enumerate()
            .filter_map(|(at, field)| Some((field_id(field)?, at)))
            .collect();
        let target = |column: &Column| {
            let fields = table.names_of(column.json_key(), aliases);
            let own = fields.iter().flat_map(|field| {
                written
                    .iter()
                    .filter(move |(_, source)| source.json_key() == *field)
            });
            let sources = own.filter_map(|(id, source)| {
                let is_alike = promotes(&source.column_type, &column.column_type);
                let column_type = if is_alike {
                    &column.column_type
                } else {
                    &source.column_type
                };
                Some(LogColumn {
                    position: *positions.get(id)?,
                    column_type: column_type.clone(),
                    field: Field::new("", column_type.to_arrow(), true),
                })
            });
            TargetColumn {
                column: column.clone(),
                sources: sources.collect(),
                fields: fields.into_iter().map(str::to_owned).collect(),
            }
        };
        let targets: Vec<_> = present.columns.iter().map(target).collect();
        let others = schema.fields().iter().skip(targets.len());

        let mut decoder = Decoder::for_json(present)
            .with_leniency(Leniency {
                coerces: true,
                has_batches: false,
            })
            .reading_any_unit(false);
        decoder.mark_guessed(
            present,
            &present
                .columns
                .iter()
                .map(|column| column.name.clone())
                .collect(),
        );
        Self {
            others: others
                .map(|field| {
                    positions
                        .get(&field_id(last.field_with_name(field.name()).ok()?)?)
                        .copied()
                })
                .collect(),
            known_fields: targets
                .iter()
                .flat_map(|target| target.fields.clone())
                .chain(table.dropped)
                .collect(),
            schema,
            targets,
            decoder,
        }
    }

    /// Takes rows that begin with the log's columns.
    pub fn project(&mut self, rows: &RecordBatch) -> Result<RecordBatch, ArrowError> {
        let count = rows.num_rows();
        let mut sources = self
            .targets
            .iter()
            .map(|target| SourceValues::of(target, rows))
            .collect::<Result<Vec<_>, _>>()?;
        let rests = self
            .others
            .first()
            .and_then(|at| rows.column((*at)?).as_string_opt::<i32>());
        let converted: Vec<_> = sources
            .iter()
            .enumerate()
            .filter(|(_, values)| values.may_need_decoding())
            .map(|(at, _)| at)
            .collect();

        let mut rest_picks = vec![NULL; count];
        for (row, rest_pick) in rest_picks.iter_mut().enumerate() {
            let rest = rests
                .filter(|rests| rests.is_valid(row))
                .and_then(|rests| members(rests.value(row).as_bytes()))
                .unwrap_or_default();
            if rest.is_empty()
                && !converted
                    .iter()
                    .filter_map(|at| sources.get(*at))
                    .any(|values| values.needs_decoding(row, &[]))
            {
                continue;
            }
            let mut object = decoded_members(&mut sources, row, &rest, self.decoder.rows());
            object.extend(
                rest.iter()
                    .filter(|(field, _)| !self.known_fields.contains(&**field))
                    .map(|(field, json)| member(field, json)),
            );
            *rest_pick = (DECODED, self.decoder.rows());
            self.decoder
                .decode_json(format!("{{{}}}", object.join(",")).as_bytes())
                .map_err(|reject| ArrowError::CastError(reject.reason))?;
        }

        let decoded = self.decoder.finish()?;
        let new_rests = decoded.get(sources.len()).ok_or_else(|| {
            ArrowError::SchemaError("the change log has no rest column".to_owned())
        })?;
        let mut arrays = Vec::new();
        for (values, decoded) in sources.iter().zip(&decoded) {
            arrays.push(Some(values.pick(count, decoded, new_rests.as_string())?));
        }
        arrays.push(Some(interleave(
            &[&new_null_array(new_rests.data_type(), 1), new_rests],
            &rest_picks,
        )?));
        arrays.extend(
            self.others
                .iter()
                .skip(1)
                .map(|at| at.map(|at| Arc::clone(rows.column(at)))),
        );

        let conformed =
            arrays
                .iter()
                .zip(self.schema.fields())
                .map(|(values, field)| match values {
                    Some(values) => conform_array(values, field.data_type(), Matching::Position),
                    None => Ok(new_null_array(field.data_type(), count)),
                });
        RecordBatch::try_new(
            Arc::clone(&self.schema),
            conformed.collect::<Result<_, _>>()?,
        )
    }
}

/// Returns the members for the values of a row that need the decoder, in which it will be `decoded_row`.
fn decoded_members(
    sources: &mut [SourceValues<'_>],
    row: usize,
    rest: &RestMembers<'_>,
    decoded_row: usize,
) -> Vec<String> {
    let found = |values: &SourceValues<'_>| match values.key_fields() {
        _ if !values.needs_decoding(row, rest) => None,
        Some(fields) => Some(key_json(
            fields,
            values.json(row, rest).as_deref(),
            sources,
            row,
            rest,
        )),
        None => values.json(row, rest),
    };
    let all: Vec<_> = sources.iter().map(found).collect();

    let mut object = Vec::new();
    for (values, json) in sources.iter_mut().zip(all) {
        if let Some(json) = json {
            values.decoded.push((row, decoded_row));
            object.push(member(values.target.column.json_key(), &json));
        }
    }
    object
}

/// Returns a key with exactly the present fields. One that the old key lacks is taken from the row.
fn key_json(
    fields: &[Column],
    old: Option<&str>,
    sources: &[SourceValues<'_>],
    row: usize,
    rest: &RestMembers<'_>,
) -> String {
    let part = |field: &Column| {
        let json = match lookup(old.unwrap_or_default(), &field.name) {
            FieldLookup::Found(json) => json.to_owned(),
            _ => sources
                .iter()
                .find(|values| values.target.column.json_key() == field.name)?
                .json(row, rest)?,
        };
        Some(member(&field.name, &json))
    };
    match Vec::from_iter(fields.iter().filter_map(part)) {
        parts if parts.is_empty() => "null".to_owned(),
        parts => format!("{{{}}}", parts.join(",")),
    }
}

impl<'a> SourceValues<'a> {
    fn of(target: &'a TargetColumn, rows: &RecordBatch) -> Result<Self, ArrowError> {
        let mut arrays = Vec::new();
        for source in &target.sources {
            let values = rows.column(source.position);
            if values.null_count() < values.len() {
                arrays.push((
                    source,
                    conform_array(values, source.field.data_type(), Matching::Identity)?,
                ));
            }
        }
        Ok(Self {
            target,
            arrays,
            decoded: Vec::new(),
        })
    }

    fn is_key(&self) -> bool {
        self.target.column.json_key() == KEY_FIELD
    }

    fn key_fields(&self) -> Option<&'a [Column]> {
        match &self.target.column.column_type {
            ColumnType::Struct(fields) if self.is_key() => Some(fields),
            _ => None,
        }
    }

    fn is_copied(&self, source: &LogColumn) -> bool {
        source.column_type == self.target.column.column_type
    }

    fn stored(&self, row: usize) -> Option<&(&'a LogColumn, ArrayRef)> {
        self.arrays.iter().find(|(_, values)| values.is_valid(row))
    }

    fn in_rest<'j>(&self, rest: &RestMembers<'j>) -> Option<&'j str> {
        self.target
            .fields
            .iter()
            .find_map(|field| Some(rest.iter().find(|(key, _)| key == field)?.1))
    }

    /// Returns false if only the rest column can make [`Self::needs_decoding`] true.
    fn may_need_decoding(&self) -> bool {
        self.is_key()
            || self
                .arrays
                .iter()
                .any(|(source, _)| !self.is_copied(source))
    }

    fn needs_decoding(&self, row: usize, rest: &RestMembers<'_>) -> bool {
        let stored = self.stored(row);
        let is_whole = |keys: &ArrayRef| {
            keys.as_struct_opt()
                .is_some_and(|keys| keys.columns().iter().all(|part| part.is_valid(row)))
        };
        stored.is_some_and(|(source, _)| !self.is_copied(source))
            || self.in_rest(rest).is_some()
            || (self.key_fields().is_some() && !stored.is_some_and(|(_, keys)| is_whole(keys)))
    }

    fn json(&self, row: usize, rest: &RestMembers<'_>) -> Option<String> {
        let stored = self.stored(row).and_then(|(source, values)| {
            let mut json = String::new();
            write_stored(&source.column_type, &source.field, values, row, &mut json).map(|()| json)
        });
        merged_json(stored.as_deref(), self.in_rest(rest))
    }

    /// Joins the copied and the decoded values. `rests` are the leftovers of the decoded rows.
    fn pick(
        &self,
        count: usize,
        decoded: &ArrayRef,
        rests: &StringArray,
    ) -> Result<ArrayRef, ArrowError> {
        let copied: Vec<_> = self
            .arrays
            .iter()
            .filter(|(source, _)| self.is_copied(source))
            .map(|(_, values)| values)
            .collect();
        if let ([only], []) = (&copied[..], &self.decoded[..]) {
            return Ok(Arc::clone(only));
        }
        let place = |row| {
            copied
                .iter()
                .position(|values| values.is_valid(row))
                .map_or(NULL, |at| (FIRST_SOURCE + at, row))
        };
        let mut picks: Vec<_> = (0..count).map(place).collect();
        for &(row, decoded_row) in &self.decoded {
            // A key that has lost a value would equal other keys.
            let is_lost = self.is_key()
                && rests.is_valid(decoded_row)
                && has_key(rests.value(decoded_row), KEY_FIELD);
            if let Some(pick) = picks.get_mut(row) {
                *pick = if is_lost {
                    NULL
                } else {
                    (DECODED, decoded_row)
                };
            }
        }
        let nulls = new_null_array(decoded.data_type(), 1);
        let arrays: Vec<&dyn Array> = [&nulls, decoded]
            .into_iter()
            .chain(copied)
            .map(|values| &**values)
            .collect();
        interleave(&arrays, &picks)
    }
}
