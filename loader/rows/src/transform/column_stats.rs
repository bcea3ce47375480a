//! Finds empty columns and missing event times in decoded rows.

use std::collections::BTreeMap;

use arrow_array::cast::AsArray;
use arrow_array::{ArrayRef, RecordBatch};

use super::groups::RowOrigin;
use crate::columns::Column;
use crate::field_counts::{FieldCounts, field_arrays, fields};
use crate::field_names::FieldName;
use crate::partitioner::{Assignment, Partitioner, RECORD_TIMESTAMP};
use crate::untaken::{Kind, Untaken};

/// Characters of an unreadable time that its sample shows.
const SHOWN: usize = 40;

/// The findings in all rows of a task so far.
#[derive(Debug, Default)]
pub(super) struct ColumnStats {
    times: Untaken,
    rows: u64,
    tombstones: u64,
    /// The number of values in each of the schema's [`fields`]; empty before the first row.
    values: Vec<u64>,
    /// The groups of those fields whose names are spellings of one name.
    spellings: Vec<Vec<Spelling>>,
}

/// One of several fields such as `user_id` and `userId`.
#[derive(Debug)]
struct Spelling {
    path: String,
    /// Its position among the schema's [`fields`].
    position: usize,
    /// The rows that have this field and none of the others.
    sole_rows: u64,
}

fn spelling_groups(columns: &[Column]) -> Vec<Vec<Spelling>> {
    let mut groups: BTreeMap<_, Vec<Spelling>> = BTreeMap::new();
    for (position, (path, _)) in fields(columns).into_iter().enumerate() {
        let Some(key) = FieldName::new(&path).spelling_key().map(str::to_owned) else {
            continue;
        };
        let group = groups.entry(key).or_default();
        if group.iter().all(|known| known.path != path) {
            group.push(Spelling {
                path,
                position,
                sole_rows: 0,
            });
        }
    }
    groups.into_values().filter(|all| all.len() > 1).collect()
}

/// The rows of one drain, in input order.
pub(super) struct DecodedRows<'a> {
    pub(super) partitioner: &'a Partitioner,
    pub(super) columns: &'a [ArrayRef],
    pub(super) assignment: &'a Assignment,
    pub(super) pieces: &'a [RowOrigin],
    pub(super) offsets: &'a [i64],
}

/// Names a record in a sample.
pub(crate) fn record_name(topic: &str, partition: i32, offset: i64) -> String {
    format!("{topic}-{partition}@{offset}")
}

impl DecodedRows<'_> {
    fn name_of(&self, row: usize) -> Option<String> {
        let index = self.pieces.partition_point(|piece| piece.rows.end <= row);
        let piece = self.pieces.get(index)?;
        Some(record_name(
            &piece.topic,
            piece.partition,
            *self.offsets.get(row)?,
        ))
    }

    fn is_kept(&self, row: usize) -> bool {
        self.assignment.group_of_row.get(row) != Some(&Assignment::REJECTED)
    }
}

impl ColumnStats {
    /// Counts the values in rows that are kept. `rows` begins with the arrays of `columns`.
    pub(super) fn note_filled(&mut self, columns: &[Column], rows: &RecordBatch, tombstones: u64) {
        if rows.num_rows() == 0 {
            return;
        }
        if self.rows == 0 {
            self.spellings = spelling_groups(columns);
        }
        self.rows += rows.num_rows() as u64;
        self.tombstones += tombstones;

        let arrays = field_arrays(columns, rows.columns());
        self.values.resize(arrays.len(), 0);
        for (sum, array) in self.values.iter_mut().zip(&arrays) {
            *sum += (array.len() - array.null_count()) as u64;
        }

        for group in &mut self.spellings {
            for row in 0..rows.num_rows() {
                let is_filled = |at| {
                    arrays
                        .get(at)
                        .is_some_and(|one: &&ArrayRef| one.is_valid(row))
                };
                let mut filled = group.iter_mut().filter(|one| is_filled(one.position));
                if let (Some(only), None) = (filled.next(), filled.next()) {
                    only.sole_rows += 1;
                }
            }
        }
    }

    pub(super) fn field_counts(&self, columns: &[Column]) -> FieldCounts {
        let mut counts = FieldCounts {
            rows: self.rows.saturating_sub(self.tombstones),
            ..FieldCounts::default()
        };
        for ((path, _), values) in fields(columns).into_iter().zip(&self.values) {
            // A field of a struct may also have a column of its own, which aliases fill further.
            let most = counts.values.entry(path).or_default();
            *most = (*most).max(*values);
        }
        for spelling in self.spellings.iter().flatten() {
            let path = spelling.path.clone();
            counts.sole_spellings.insert(path, spelling.sole_rows);
        }
        counts
    }

    /// Counts unparsable times, times outside the window, and rows without a time.
    pub(super) fn note_times(&mut self, rows: &DecodedRows<'_>) {
        for &(row, index) in &rows.assignment.unreadable {
            let Some((name, column)) = rows
                .partitioner
                .time_column(index, rows.columns)
                .filter(|_| rows.is_kept(row))
            else {
                continue;
            };
            self.times.add(Kind::UnreadableTimes, name, 1, || {
                let text = column.as_string_opt::<i32>()?.value(row);
                let text: String = text.chars().take(SHOWN).collect();
                Some(format!("{}: {text:?}", rows.name_of(row)?))
            });
        }
        for &(row, index) in rows
            .assignment
            .bad_times
            .iter()
            .filter(|(row, _)| rows.is_kept(*row))
        {
            let column = rows.partitioner.time_column(index, rows.columns);
            let source = column.map_or(RECORD_TIMESTAMP, |(name, _)| name);
            self.times
                .add(Kind::BadTimes, source, 1, || rows.name_of(row));
        }
        for piece in rows.pieces {
            let times = &rows.assignment.event_time_ms;
            let lacks_time = |row: &usize| times.get(*row) == Some(&None) && rows.is_kept(*row);
            let mut without = piece.rows.clone().filter(lacks_time);
            if let Some(first) = without.next() {
                let count = 1 + without.count() as u64;
                self.times
                    .add(Kind::RowsWithoutTime, &piece.topic, count, || {
                        rows.name_of(first)
                    });
            }
        }
    }

    /// Returns the findings as an account.
    pub(super) fn account(&self, schema: &[Column]) -> Untaken {
        let mut account = self.times.clone();
        let values = self.field_counts(schema).values;
        for column in schema
            .iter()
            .filter(|column| values.get(column.json_key()) == Some(&0))
        {
            account.add(Kind::EmptyColumns, &column.name, 1, || None);
        }
        account
    }
}
