//! Finds the events of `PostgreSQL` that one row for each key cannot explain.
//!
//! ```text
//! a deferrable key:     row ─► insert ─► delete    one transaction had two rows with the key, and has kept one
//! another identity:  no row ─► delete of key 0     the database has not logged the key, so the connector made one up
//! ```
//! The values of a delete prove nothing, since the connector makes up those that were not logged too.

use std::collections::BTreeSet;
use std::ops::Range;

use arrow_array::cast::AsArray as _;
use arrow_array::{Array, ArrayRef};
use arrow_schema::DataType;
use serde::{Deserialize, Serialize};

use super::{DELETE, EventHeaders, READ};

/// The number of each key's newest events that are judged.
pub(super) const JUDGED_EVENTS: usize = 32;
/// The number of transactions that an update hands on to the next.
const MAX_OPEN_TRANSACTIONS: usize = 16;

/// An event's place in `PostgreSQL`'s log.
#[derive(Debug, Clone, Copy)]
pub(super) struct LogPlace {
    pub(super) lsn: i64,
    pub(super) transaction: i64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Effect {
    Insert,
    Update,
    Delete {
        has_blank_key: bool,
    },
    Read,
    Tombstone,
    /// A truncate or a snapshot has removed the event's row.
    Void,
}

/// The part of an event that is judged.
#[derive(Debug, Clone, Copy)]
pub(super) struct Trace {
    effect: Effect,
    place: Option<LogPlace>,
    run: u64,
}

impl Trace {
    pub(super) fn of(
        (events, keys): (&EventHeaders, &[ArrayRef]),
        row: usize,
        run: u64,
        is_void: bool,
    ) -> Self {
        let effect = match events.operation(row) {
            _ if is_void => Effect::Void,
            Some(DELETE) if events.sources.is_null(row) => Effect::Tombstone,
            Some(DELETE) => Effect::Delete {
                has_blank_key: keys.iter().any(|values| is_blank(values, row)),
            },
            Some(READ) => Effect::Read,
            Some("c") => Effect::Insert,
            _ => Effect::Update,
        };
        Self {
            effect,
            place: events.log_place(row),
            run,
        }
    }
}

/// Returns true if a value, or one of its fields, is one that the connector writes for a column that was not logged.
fn is_blank(values: &dyn Array, row: usize) -> bool {
    match values.data_type() {
        _ if values.is_null(row) => true,
        DataType::Struct(_) => {
            (values.as_struct().columns().iter()).any(|part| is_blank(part, row))
        }
        DataType::Utf8 => {
            let text = values.as_string::<i32>().value(row);
            text.trim_matches(['0', '-', '.']).is_empty() || text.starts_with("1970-01-01")
        }
        other => other.primitive_width().is_some_and(|width| {
            let value = values.slice(row, 1).to_data();
            let bytes = value.buffers().first().and_then(|bytes| bytes.get(..width));
            bytes.is_some_and(|bytes| bytes.iter().all(|byte| *byte == 0))
        }),
    }
}

/// The facts about earlier events by which later ones are judged.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct StreamMarks {
    /// The highest position so far. A restarted connector may repeat any event up to it.
    highest_lsn: Option<i64>,
    /// The transactions that have inserted a key that had a row, and may still delete one of the two.
    open_transactions: BTreeSet<i64>,
}

impl StreamMarks {
    /// Returns the marks before a table's first event. With the default ones, any event may be a repetition.
    pub fn of_empty_table() -> Self {
        Self {
            highest_lsn: Some(-1),
            ..Self::default()
        }
    }
}

/// The number of times that something has happened, and the last run in which it has.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Occurrences {
    pub count: u64,
    pub last_run: u64,
}

impl Occurrences {
    pub(super) fn add(&mut self, count: u64, run: u64) {
        self.count += count;
        self.last_run = self.last_run.max(run);
    }
}

/// The contradictions among the events of one update.
#[derive(Debug)]
pub struct Contradictions {
    earlier: StreamMarks,
    /// `None` until an event has had a position.
    marks: Option<StreamMarks>,
    /// The keys that two rows have had, and whose remaining row the table lacks.
    pub shared_keys: Occurrences,
    /// The deletes of a blank key without a row.
    pub blank_keys: Occurrences,
}

impl Contradictions {
    pub fn after(earlier: StreamMarks) -> Self {
        Self {
            earlier,
            marks: None,
            shared_keys: Occurrences::default(),
            blank_keys: Occurrences::default(),
        }
    }

    /// Returns the marks for the next update.
    pub fn into_marks(self) -> StreamMarks {
        let Some(mut marks) = self.marks else {
            return self.earlier;
        };
        marks.highest_lsn = marks.highest_lsn.max(self.earlier.highest_lsn);
        while marks.open_transactions.len() > MAX_OPEN_TRANSACTIONS {
            marks.open_transactions.pop_first();
        }
        marks
    }

    fn note(&mut self, place: LogPlace) {
        let marks = self.marks.get_or_insert_default();
        marks.highest_lsn = marks.highest_lsn.max(Some(place.lsn));
        if self.earlier.open_transactions.contains(&place.transaction) {
            marks.open_transactions.insert(place.transaction);
        }
    }

    /// Counts the rows of one key through its events, which follow `stored`.
    fn judge(&mut self, stored: StoredRow, events: &[Trace]) {
        let is_open = |place: LogPlace| self.earlier.open_transactions.contains(&place.transaction);
        let (mut rows, mut last) = match stored {
            StoredRow::Absent => (0, None),
            StoredRow::Present(place) => (1 + u32::from(place.is_some_and(is_open)), place),
        };
        // If older events were cut off, the key is taken to have had the row that the first one expects.
        if events.len() == JUDGED_EVENTS {
            let is_insert = events
                .first()
                .is_some_and(|first| first.effect == Effect::Insert);
            (rows, last) = ((!is_insert).into(), None);
        }

        // The run of the last event, if that is a delete.
        let mut deleted_in = None;
        for event in events {
            event.place.into_iter().for_each(|place| self.note(place));
            let place = match (event.effect, event.place) {
                (Effect::Tombstone, _) if deleted_in.is_some() => continue,
                (Effect::Insert | Effect::Update | Effect::Delete { .. }, Some(place)) => place,
                (effect, _) => {
                    rows = matches!(effect, Effect::Insert | Effect::Update | Effect::Read).into();
                    (last, deleted_in) = (None, None);
                    continue;
                }
            };
            if last.is_some_and(|last| place.lsn <= last.lsn) {
                continue;
            }

            // A key is unique whenever a transaction ends.
            if last.is_none_or(|last| last.transaction != place.transaction) {
                rows = rows.min(1);
            }
            (last, deleted_in) = (Some(place), None);
            match event.effect {
                Effect::Insert => rows += 1,
                Effect::Delete { has_blank_key } => {
                    let is_new = self.earlier.highest_lsn.is_some_and(|lsn| lsn < place.lsn);
                    if rows == 0 && has_blank_key && is_new {
                        self.blank_keys.add(1, event.run);
                    }
                    (rows, deleted_in) = (rows.saturating_sub(1), Some(event.run));
                }
                _ => rows = rows.max(1),
            }
        }

        match (deleted_in, last) {
            (Some(run), _) if rows > 0 => self.shared_keys.add(1, run),
            (None, Some(last)) if rows > 1 => {
                let marks = self.marks.get_or_insert_default();
                marks.open_transactions.insert(last.transaction);
            }
            _ => {}
        }
    }
}

#[derive(Debug, Clone, Copy)]
enum StoredRow {
    Absent,
    /// With the place of its event, if that was read and is a change.
    Present(Option<LogPlace>),
}

/// The newest events of some keys, by the numbers of those.
#[derive(Debug, Default)]
pub struct KeyHistories {
    traces: Vec<Trace>,
    keys: Vec<(StoredRow, Range<usize>)>,
}

impl KeyHistories {
    /// Adds the next key, with at most [`JUDGED_EVENTS`].
    pub(super) fn push(&mut self, events: impl Iterator<Item = Trace>) {
        let start = self.traces.len();
        self.traces.extend(events);
        self.keys
            .push((StoredRow::Absent, start..self.traces.len()));
    }

    /// Notes that the table has a row with a key. Returns true if its verdict needs [`Self::add_stored_event`] too.
    pub fn add_stored_row(&mut self, key: usize, found: &Contradictions) -> bool {
        let Some((stored, events)) = self.keys.get_mut(key) else {
            return false;
        };
        *stored = StoredRow::Present(None);
        self.traces.get(events.start).is_some_and(|first| {
            let is_open =
                |place: LogPlace| found.earlier.open_transactions.contains(&place.transaction);
            first.effect == Effect::Insert || first.place.is_some_and(is_open)
        })
    }

    /// Notes the event that has written the stored row of a key.
    pub fn add_stored_event(&mut self, key: usize, stored: &EventHeaders, row: usize) {
        if let Some((known, _)) = self.keys.get_mut(key) {
            let is_change = stored.operation(row) != Some(READ);
            *known = StoredRow::Present(stored.log_place(row).filter(|_| is_change));
        }
    }

    /// Call it once all stored rows were added.
    pub fn judge(&self, found: &mut Contradictions) {
        for (stored, events) in &self.keys {
            found.judge(*stored, self.traces.get(events.clone()).unwrap_or_default());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the shared and the blank keys for events such as `c10`, in which each ten positions are one transaction.
    /// `b` is the delete of a blank key, `-` a tombstone, and `x` an event before a truncate.
    fn judge(events: &str) -> [u64; 2] {
        let trace = |word: &str| {
            let (letter, lsn) = word.split_at(1);
            Trace {
                effect: match letter {
                    "c" => Effect::Insert,
                    "u" => Effect::Update,
                    "r" => Effect::Read,
                    "-" => Effect::Tombstone,
                    "x" => Effect::Void,
                    _ => Effect::Delete {
                        has_blank_key: letter == "b",
                    },
                },
                place: lsn.parse().ok().map(|lsn| LogPlace {
                    lsn,
                    transaction: lsn / 10,
                }),
                run: 1,
            }
        };
        let mut histories = KeyHistories::default();
        let newest = events
            .split_whitespace()
            .rev()
            .take(JUDGED_EVENTS)
            .map(trace);
        histories.push(Vec::from_iter(newest).into_iter().rev());
        let mut found = Contradictions::after(StreamMarks::of_empty_table());
        histories.judge(&mut found);
        [found.shared_keys.count, found.blank_keys.count]
    }

    #[test]
    fn a_row_is_lost_if_a_transaction_deletes_fewer_rows_than_its_key_has() {
        for events in [
            "r1 c10 d11 -",
            "r15 c10 d11",
            "c1 c10 u11 d12 -",
            "c1 c10 c11 d12 - d13 -",
            "c1 c10 d11 - c10 d11 -",
            "c1 c10 d11 - c12 d13 -",
        ] {
            assert_eq!(judge(events), [1, 0], "{events}");
        }
    }

    #[test]
    fn repetitions_snapshots_and_later_events_contradict_nothing() {
        for events in [
            "c10 d11 -",
            "c10 c10 d11 -",
            "c10 b11 - b11 -",
            "c10 d11 - c20 c10 d11 -",
            "r1 c10 d20 -",
            "r1 d10 - c11 d12 -",
            "r1 c10 d11 - u20",
            "r1 c10 d11 - d20 -",
            "r1 c10 d11 - d12 -",
            "c1 - c10 d11",
            "x1 c10 d11",
            "c c d",
            "d10 - d20 -",
        ] {
            assert_eq!(judge(events), [0, 0], "{events}");
        }
    }

    #[test]
    fn a_busy_key_is_judged_by_its_newest_events() {
        let repeated = |event: fn(usize) -> String, count| String::from_iter((1..count).map(event));
        for count in 10..40 {
            assert_eq!(
                judge(&repeated(|n| format!("c{n}0 b{n}1 - "), count)),
                [0, 0]
            );
            assert_eq!(judge(&repeated(|n| format!("c{n}0 b{n}1 "), count)), [0, 0]);
            assert!(judge(&repeated(|n| format!("b{n}0 - "), count))[1] > 0);
        }
    }
}
