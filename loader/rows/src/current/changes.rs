//! Finds the last event of each key, and fills its placeholders from earlier events or from the row that it replaces.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use arrow_array::cast::AsArray;
use arrow_array::types::UInt64Type;
use arrow_array::{Array, ArrayRef, BooleanArray, RecordBatch, UInt64Array, new_null_array};
use arrow_schema::{ArrowError, DataType, Field, Fields, Schema};
use arrow_select::filter::filter_record_batch;
use arrow_select::interleave::{interleave, interleave_record_batch};
use foldhash::fast::RandomState;
use serde::{Deserialize, Serialize};

use super::contradictions::{JUDGED_EVENTS, KeyHistories, Occurrences, Trace};
use super::values::ValueEncoder;
use super::{ChangeColumns, KeylessDeletes};
use crate::conform::{Matching, conform};
use crate::decode::is_placeholder;

/// The size of the batches of new rows.
const BATCH_BYTES: usize = 2 << 20;

/// A batch, and a row in it.
type RowIndex = (usize, usize);
/// Numbers the keys from 0.
type KeyNumbers = HashMap<Box<[u8]>, usize, RandomState>;

/// The load that has read an event, and the last run of its step.
#[derive(Debug, Clone, Copy, Default)]
pub struct EventOrigin {
    pub step: u64,
    pub run: u64,
}

impl EventOrigin {
    /// Returns the rows that have an origin, with the table's columns followed by two for that origin.
    pub fn attach(
        columns: &ChangeColumns,
        rows: &RecordBatch,
        origins: &[Option<Self>],
    ) -> Result<RecordBatch, ArrowError> {
        let numbers = |part: fn(Self) -> u64| {
            Arc::new(UInt64Array::from_iter_values(
                origins
                    .iter()
                    .map(|origin| part(origin.unwrap_or_default())),
            )) as ArrayRef
        };
        let own = ["step", "run"].map(|name| Arc::new(Field::new(name, DataType::UInt64, false)));
        let fields = columns.all.fields();
        let arrays = rows
            .columns()
            .iter()
            .take(fields.len())
            .cloned()
            .chain([numbers(|origin| origin.step), numbers(|origin| origin.run)]);
        let all = RecordBatch::try_new(
            Arc::new(Schema::new(Fields::from_iter(
                fields.iter().cloned().chain(own),
            ))),
            arrays.collect(),
        )?;
        filter_record_batch(
            &all,
            &BooleanArray::from(Vec::from_iter(origins.iter().map(Option::is_some))),
        )
    }
}

/// The order of the fields is that of the events.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Event {
    key: usize,
    step: u64,
    /// The timestamp of the key's last event in this step and partition.
    last_ms: i64,
    partition: i32,
    run: u64,
    offset: i64,
    timestamp_ms: i64,
    at: RowIndex,
    has_row: bool,
}

impl Event {
    const fn group(&self) -> (usize, u64, i32) {
        (self.key, self.step, self.partition)
    }
}

/// Returns the events by key, each key's oldest first.
fn ordered(
    columns: &ChangeColumns,
    deletes: &KeylessDeletes,
    batches: &[RecordBatch],
) -> Result<(Vec<Event>, KeyNumbers), ArrowError> {
    let mut events = Vec::with_capacity(batches.iter().map(RecordBatch::num_rows).sum());
    let (mut numbers, mut bytes) = (KeyNumbers::default(), Vec::new());
    for (batch, rows) in batches.iter().enumerate() {
        let (headers, keys) = (
            columns.headers_of(rows)?,
            ValueEncoder::of_columns(columns.keys_of(rows)?.columns()),
        );
        let [steps, runs] = [0, 1].map(|at| {
            rows.column(columns.all.fields().len() + at)
                .as_primitive::<UInt64Type>()
        });
        for row in 0..rows.num_rows() {
            let (next, (partition, offset)) =
                (numbers.len(), headers.coordinates(row).unwrap_or_default());
            let origin = EventOrigin {
                step: steps.value(row),
                run: runs.value(row),
            };
            events.push(Event {
                key: *numbers
                    .entry(keys.encode(row, &mut bytes).into())
                    .or_insert(next),
                step: origin.step,
                last_ms: 0,
                partition,
                run: origin.run,
                offset,
                timestamp_ms: headers.timestamp_ms(row),
                at: (batch, row),
                has_row: !columns.is_delete(rows, &headers, row)
                    && !deletes.remove(&headers, row, origin),
            });
        }
    }
    events.sort_unstable();
    for group in events.chunk_by_mut(|one, next| one.group() == next.group()) {
        let last_ms = group.last().map_or(0, |last| last.timestamp_ms);
        group.iter_mut().for_each(|event| event.last_ms = last_ms);
    }
    events.sort_unstable();
    Ok((events, numbers))
}

/// Returns the newest events of each key, or nothing if they cannot be judged.
fn histories(
    columns: &ChangeColumns,
    deletes: &KeylessDeletes,
    batches: &[RecordBatch],
    events: &[Event],
) -> Result<KeyHistories, ArrowError> {
    let mut histories = KeyHistories::default();
    if !has_log_places(columns, batches)? {
        return Ok(histories);
    }

    let parts = |rows| Ok((columns.headers_of(rows)?, columns.keys_of(rows)?));
    let parts = batches
        .iter()
        .map(parts)
        .collect::<Result<Vec<_>, ArrowError>>()?;
    let trace = |event: &Event| {
        let ((batch, row), Event { step, run, .. }) = (event.at, *event);
        let (headers, keys) = parts.get(batch)?;
        let is_void = !event.has_row && deletes.remove(headers, row, EventOrigin { step, run });
        Some(Trace::of((headers, keys.columns()), row, run, is_void))
    };
    for events in events.chunk_by(|one, next| one.key == next.key) {
        let newest = events.rchunks(JUDGED_EVENTS).next().unwrap_or_default();
        histories.push(newest.iter().filter_map(trace));
    }
    Ok(histories)
}

fn has_log_places(columns: &ChangeColumns, batches: &[RecordBatch]) -> Result<bool, ArrowError> {
    batches.first().map_or(Ok(false), |rows| {
        Ok(columns.headers_of(rows)?.has_log_places())
    })
}

/// Returns the columns in which an event has a placeholder.
fn placeholders(
    columns: &ChangeColumns,
    batches: &[RecordBatch],
    (batch, row): RowIndex,
) -> Vec<usize> {
    let Some(rows) = batches.get(batch) else {
        return Vec::new();
    };
    columns
        .values
        .iter()
        .copied()
        .filter(|column| is_placeholder(rows.column(*column), row))
        .collect()
}

/// Drops the events that can neither give a row nor be judged, whichever others follow. That bounds the memory for a key
/// that changes often.
pub fn without_superseded(
    columns: &ChangeColumns,
    batches: &[RecordBatch],
) -> Result<RecordBatch, ArrowError> {
    let (mut events, _) = ordered(columns, &KeylessDeletes::default(), batches)?;
    events.reverse();
    let judged = if has_log_places(columns, batches)? {
        JUDGED_EVENTS
    } else {
        0
    };
    let mut newer = 0;
    events.dedup_by(|earlier, later| {
        newer = if earlier.key == later.key {
            newer + 1
        } else {
            0
        };
        if earlier.key != later.key || newer < judged {
            return false;
        }
        let needed = placeholders(columns, batches, later.at);
        if needed.is_empty() {
            return earlier.step < later.step || earlier.partition == later.partition;
        }
        let lacking = placeholders(columns, batches, earlier.at);
        earlier.group() == later.group()
            && earlier.has_row
            && needed.iter().all(|column| lacking.contains(column))
    });
    interleave_record_batch(
        &Vec::from_iter(batches),
        &Vec::from_iter(events.iter().map(|event| event.at)),
    )
}

/// The origin of a value for which an event has a placeholder.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ValueSource {
    Event(RowIndex),
    ReplacedRow,
    Unavailable,
}

/// A row that has nulls in place of placeholders.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct IncompleteRow {
    /// The partition and the offset of its event.
    pub event: (i32, i64),
    /// The number of those nulls.
    pub values: u64,
}

#[derive(Debug)]
struct NewRow {
    run: u64,
    event: (i32, i64),
    at: RowIndex,
    /// By column.
    filled: Vec<(usize, ValueSource)>,
}

impl NewRow {
    fn inherited_columns(&self) -> impl Iterator<Item = usize> {
        self.filled
            .iter()
            .filter(|(_, source)| *source == ValueSource::ReplacedRow)
            .map(|(column, _)| *column)
    }
}

/// The effect of all events of some keys.
#[derive(Debug)]
pub struct Changes<'a> {
    columns: &'a ChangeColumns,
    batches: Vec<RecordBatch>,
    keys: KeyNumbers,
    /// By key; `None` once the row was handed out, or if the key has none.
    rows: Vec<Option<NewRow>>,
    /// The first key that [`Self::next_rows`] has not passed.
    next: usize,
    batch_rows: usize,
    /// The placeholders that have become nulls, and their rows.
    pub unavailable_values: Occurrences,
    pub incomplete_rows: Vec<IncompleteRow>,
    pub histories: KeyHistories,
}

impl<'a> Changes<'a> {
    /// Takes batches from [`EventOrigin::attach`], which have about `bytes`.
    pub fn new(
        columns: &'a ChangeColumns,
        deletes: &KeylessDeletes,
        batches: Vec<RecordBatch>,
        bytes: usize,
    ) -> Result<Self, ArrowError> {
        let (events, keys) = ordered(columns, deletes, &batches)?;
        let new_row = |events: &[Event]| {
            let (last, earlier) = events.split_last().filter(|(last, _)| last.has_row)?;
            let source = |column| match earlier.iter().rfind(|event| {
                !event.has_row || !placeholders(columns, &batches, event.at).contains(&column)
            }) {
                Some(event) if event.has_row => (column, ValueSource::Event(event.at)),
                Some(_) => (column, ValueSource::Unavailable),
                None => (column, ValueSource::ReplacedRow),
            };
            Some(NewRow {
                at: last.at,
                run: last.run,
                event: (last.partition, last.offset),
                filled: placeholders(columns, &batches, last.at)
                    .into_iter()
                    .map(source)
                    .collect(),
            })
        };
        let rows = events
            .chunk_by(|one, next| one.key == next.key)
            .map(new_row)
            .collect();
        Ok(Self {
            histories: histories(columns, deletes, &batches, &events)?,
            columns,
            batches,
            keys,
            rows,
            next: 0,
            batch_rows: events.len() / (bytes / BATCH_BYTES + 1) + 1,
            unavailable_values: Occurrences::default(),
            incomplete_rows: Vec::new(),
        })
    }

    /// Returns the stored rows whose keys have changed, each with the number of its key.
    pub fn replaced_in(&self, stored: &RecordBatch) -> Result<Vec<(usize, usize)>, ArrowError> {
        let (keys, mut bytes) = (
            ValueEncoder::of_columns(self.columns.keys_of(stored)?.columns()),
            Vec::new(),
        );
        Ok((0..stored.num_rows())
            .filter_map(|row| Some((row, *self.keys.get(keys.encode(row, &mut bytes))?)))
            .collect())
    }

    /// Returns the columns that the new rows of these keys take from the rows that they replace.
    pub fn inherited_columns(&self, keys: &[usize]) -> Fields {
        let rows = keys.iter().filter_map(|key| self.rows.get(*key)?.as_ref());
        BTreeSet::from_iter(rows.flat_map(NewRow::inherited_columns))
            .into_iter()
            .map(|at| self.columns.all.field(at).clone())
            .collect()
    }

    /// Hands out the new rows for pairs of a row in `stored`, which has the inherited columns, and its key.
    pub fn inherit(
        &mut self,
        stored: &RecordBatch,
        replaced: &[(usize, usize)],
    ) -> Result<RecordBatch, ArrowError> {
        let rows = Vec::from_iter(
            replaced
                .iter()
                .filter_map(|(row, key)| Some((self.rows.get_mut(*key)?.take()?, *row))),
        );
        self.assemble(&rows, Some(stored))
    }

    /// Hands out some of the remaining rows.
    pub fn next_rows(&mut self) -> Result<Option<RecordBatch>, ArrowError> {
        let mut rows = Vec::new();
        while rows.len() < self.batch_rows
            && let Some(row) = self.rows.get_mut(self.next)
        {
            rows.extend(row.take().map(|row| (row, 0)));
            self.next += 1;
        }
        (!rows.is_empty())
            .then(|| self.assemble(&rows, None))
            .transpose()
    }

    fn assemble(
        &mut self,
        rows: &[(NewRow, usize)],
        stored: Option<&RecordBatch>,
    ) -> Result<RecordBatch, ArrowError> {
        let (null_at, mut arrays) = (self.batches.len(), Vec::new());
        for (column, field) in self.columns.all.fields().iter().enumerate() {
            let place = |(row, replaced): &(NewRow, usize)| match row
                .filled
                .iter()
                .find(|(at, _)| *at == column)
            {
                None => row.at,
                Some((_, ValueSource::Event(at))) => *at,
                Some((_, ValueSource::ReplacedRow)) if stored.is_some() => (null_at + 1, *replaced),
                Some(_) => (null_at, 0),
            };
            let places = Vec::from_iter(rows.iter().map(place));

            let mut others = vec![new_null_array(field.data_type(), 1)];
            if let Some(stored) =
                stored.filter(|_| places.iter().any(|(batch, _)| *batch > null_at))
            {
                others.extend_from_slice(
                    conform(
                        stored,
                        &Arc::new(Schema::new([Arc::clone(field)])),
                        Matching::Identity,
                    )?
                    .columns(),
                );
            }
            let sources = self
                .batches
                .iter()
                .map(|batch| batch.column(column))
                .chain(&others);
            arrays.push(interleave(
                &Vec::from_iter(sources.map(|values| &**values as &dyn Array)),
                &places,
            )?);
        }

        // A placeholder never stands for null, so the earlier row of a renamed column does not fill it.
        for (at, (row, _)) in rows.iter().enumerate() {
            let is_null =
                |column: usize| arrays.get(column).is_some_and(|values| values.is_null(at));
            let values = row
                .filled
                .iter()
                .filter(|(column, _)| is_null(*column))
                .count() as u64;
            if values > 0 {
                self.unavailable_values.add(values, row.run);
                self.incomplete_rows.push(IncompleteRow {
                    event: row.event,
                    values,
                });
            }
        }
        RecordBatch::try_new(Arc::clone(&self.columns.all), arrays)
    }
}

#[cfg(test)]
mod tests {
    use arrow_array::{Int64Array, StringArray};

    use super::*;
    use crate::columns::{Column, ColumnType, KEY, OFFSET, TableSchema};

    #[test]
    fn a_busy_key_keeps_only_its_last_event_and_the_one_with_its_large_value() {
        let mut run = TableSchema::default();
        run.columns.push(Column::new("text", ColumnType::String));
        let ids = Vec::from_iter(1..99);
        let all = Arc::new(Schema::new(Fields::from_iter(
            run.table_arrow(&ids)
                .fields()
                .iter()
                .map(|field| Field::clone(field).with_nullable(true)),
        )));
        let texts = (0..100).map(|n| {
            if n < 2 {
                "large"
            } else {
                "__debezium_unavailable_value"
            }
        });
        let arrays = all
            .fields()
            .iter()
            .map(|field| match field.name().as_str() {
                "text" => Arc::new(StringArray::from_iter_values(texts.clone())) as ArrayRef,
                OFFSET => Arc::new(Int64Array::from_iter_values(0..100)),
                _ => new_null_array(field.data_type(), 100),
            });
        let rows = RecordBatch::try_new(Arc::clone(&all), arrays.collect()).unwrap();
        let columns = ChangeColumns::new(all, (&run, &ids), &[KEY.to_owned()]).unwrap();
        let events =
            EventOrigin::attach(&columns, &rows, &[Some(EventOrigin::default()); 100]).unwrap();
        let kept = without_superseded(&columns, &[events]).unwrap();
        assert_eq!(kept[OFFSET].as_primitive(), &Int64Array::from(vec![99, 1]));
    }
}
