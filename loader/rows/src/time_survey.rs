//! Finds the event time in sampled rows, by comparing each time in them with its record's timestamp.
//!
//! This module is internal to logferry.

use std::ops::RangeInclusive;

use arrow_array::ArrayRef;
use arrow_array::cast::AsArray as _;
use jiff::tz::TimeZone;

use crate::columns::time_names::TimeName;
use crate::columns::{Column, ColumnType};
use crate::decode::time_spellings::{epoch_unit, zone_of};
use crate::field_counts::{field_arrays, fields};
use crate::partitioner::{EventTimeSource, TimeLookup, TimeUnit, TimeValues};

const MINUTE_MS: i64 = 60_000;
/// The delays from an event to its record that count as evidence. A producer's clock may be a little fast.
const USUAL_DELAY_MS: RangeInclusive<i64> = -5 * MINUTE_MS..=24 * 60 * MINUTE_MS;
/// A delay below this cannot come from another zone, and two times that differ by less belong to the same event.
const SHORT_DELAY_MS: i64 = 10 * MINUTE_MS;

/// The times in the rows so far.
#[derive(Debug)]
pub struct TimeSurvey {
    columns: Vec<Column>,
    /// One for each of their [`fields`] that may be the event time.
    candidates: Vec<Option<TimeCandidate>>,
    rows: usize,
}

/// A field that holds times.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct TimeCandidate {
    /// The name of its column, or its path inside one.
    pub column: String,
    pub times_ms: Vec<i64>,
    /// True if its times have no offset.
    pub is_local: bool,
    name: TimeName,
    depth: usize,
    /// True if a time of another object fits the samples just as well.
    is_tied: bool,
    /// Set for plain numbers, by the size of the first.
    unit: Option<TimeUnit>,
    /// The time from each value to its record's timestamp.
    delays_ms: Vec<i64>,
}

impl TimeSurvey {
    #[must_use]
    pub fn new(columns: &[Column]) -> Self {
        let mut candidates = Vec::new();
        for column in columns {
            for (path, column_type) in fields(std::slice::from_ref(column)) {
                candidates.push(TimeCandidate::new(column, &path, column_type));
            }
        }
        Self {
            columns: columns.to_vec(),
            candidates,
            rows: 0,
        }
    }

    /// Takes the arrays of the columns, and the timestamp of each row's record.
    pub fn add(&mut self, arrays: &[ArrayRef], timestamps_ms: &[i64]) {
        self.rows += timestamps_ms.len();
        for (candidate, values) in self
            .candidates
            .iter_mut()
            .zip(field_arrays(&self.columns, arrays))
        {
            if let Some(candidate) = candidate {
                candidate.add(values, timestamps_ms);
            }
        }
    }

    /// Returns the fields that have a time in at least half of the rows, the likeliest event time first.
    #[must_use]
    pub fn candidates(self) -> Vec<TimeCandidate> {
        let mut all: Vec<_> = self.candidates.into_iter().flatten().collect();
        all.retain(|candidate| 2 * candidate.times_ms.len() >= self.rows.max(1));
        for candidate in &mut all {
            candidate.delays_ms.sort_unstable();
        }

        // An event is the latest thing that has happened, whereas the things that it concerns were created earlier.
        let proven = all
            .iter()
            .filter(|candidate| candidate.has_evidence() && candidate.name != TimeName::Transport);
        let least_delay_ms = proven
            .map(TimeCandidate::median_delay_ms)
            .min()
            .unwrap_or(i64::MAX);
        all.sort_by_cached_key(|candidate| {
            let delay_ms = candidate.median_delay_ms();
            let is_earlier = candidate.name != TimeName::Event
                && delay_ms > least_delay_ms.saturating_add(SHORT_DELAY_MS);
            let is_sparse = 10 * candidate.times_ms.len() < 9 * self.rows;
            (
                !candidate.has_evidence(),
                candidate.name == TimeName::Transport,
                is_earlier,
                is_sparse,
                candidate.depth,
                candidate.name,
                candidate.is_of_device(),
                delay_ms,
            )
        });
        if let Some((best, others)) = all.split_first_mut() {
            best.is_tied = others.iter().any(|other| best.ties_with(other));
        }
        all
    }
}

impl TimeCandidate {
    fn new(column: &Column, path: &str, column_type: &ColumnType) -> Option<Self> {
        let name = TimeName::of(path.rsplit('.').next()?);
        let is_local = match column_type {
            _ if name >= TimeName::Unrelated => return None,
            ColumnType::LocalTimestampMs
            | ColumnType::LocalTimestampUs
            | ColumnType::LocalTimestampNs => true,
            ColumnType::TimestampMs
            | ColumnType::TimestampUs
            | ColumnType::TimestampNs
            | ColumnType::Int32
            | ColumnType::Int64
            | ColumnType::Float64 => false,
            ColumnType::String if name.is_of_time() => false,
            _ => return None,
        };
        Some(Self {
            column: path.replacen(column.json_key(), &column.name, 1),
            times_ms: Vec::new(),
            is_local,
            name,
            depth: path.matches('.').count(),
            unit: None,
            is_tied: false,
            delays_ms: Vec::new(),
        })
    }

    fn add(&mut self, values: &ArrayRef, timestamps_ms: &[i64]) {
        let time_at = |row, unit| match TimeValues::of_column(values, unit).at(row, &TimeZone::UTC)
        {
            TimeLookup::Time(ms) => Some(ms),
            _ => None,
        };
        for (row, timestamp_ms) in timestamps_ms.iter().enumerate() {
            let mut time_ms = time_at(row, TimeUnit::Milliseconds);
            if values.data_type().is_numeric() {
                let unit = time_ms.and_then(epoch_unit).map(|(unit, _)| unit);
                self.unit = self.unit.or(unit);
                time_ms = unit
                    .filter(|_| unit == self.unit)
                    .and_then(|unit| time_at(row, unit));
            }
            if let Some(time_ms) = time_ms {
                self.is_local |= values
                    .as_string_opt::<i32>()
                    .is_some_and(|texts| zone_of(texts.value(row)).is_none());
                self.times_ms.push(time_ms);
                self.delays_ms.push(timestamp_ms.saturating_sub(time_ms));
            }
        }
    }

    /// The clock of a user's device is often wrong, so trackers add a corrected time.
    fn is_of_device(&self) -> bool {
        let name = self.column.to_lowercase();
        ["client", "device", "dvce"]
            .iter()
            .any(|word| name.starts_with(word))
    }

    /// Equal times of two objects, such as an issue and its comment, may differ in later records.
    fn ties_with(&self, other: &Self) -> bool {
        let [own_object, other_object] =
            [self, other].map(|time| time.column.rsplit_once('.').map(|(object, _)| object));
        self.name != TimeName::Event
            && own_object != other_object
            && (self.depth, self.name, self.median_delay_ms())
                == (other.depth, other.name, other.median_delay_ms())
    }

    fn median_delay_ms(&self) -> i64 {
        self.delays_ms
            .get(self.delays_ms.len() / 2)
            .map_or(i64::MAX, |delay| delay.saturating_abs())
    }

    /// Returns true if nine in ten values lie shortly before their records' timestamps, and cannot be something else.
    #[must_use]
    pub fn has_evidence(&self) -> bool {
        let usual = self
            .delays_ms
            .iter()
            .filter(|delay| USUAL_DELAY_MS.contains(delay))
            .count();
        let may_be_id = self.unit.is_some() && !self.name.is_of_time();
        let needs_short_delay = self.is_local || self.name == TimeName::Unknown;
        10 * usual >= 9 * self.delays_ms.len()
            && !may_be_id
            && !self.is_tied
            && (!needs_short_delay || self.median_delay_ms() < SHORT_DELAY_MS)
    }

    #[must_use]
    pub fn source(&self) -> EventTimeSource {
        EventTimeSource::Column {
            column: self.column.clone(),
            unit: self.unit.unwrap_or_default(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::columns::{Sampler, TableSchema};
    use crate::decode::{Decoder, Leniency};

    /// Returns the candidates in a record of 2026-11-30T13:00Z. Those without evidence have a question mark.
    fn candidates(record: &str) -> String {
        let mut sampler = Sampler::default().guessing(true);
        sampler.add(record.as_bytes());
        let schema = TableSchema::default().grown(&sampler, []);
        let mut decoder = Decoder::for_json(&schema).with_leniency(Leniency {
            coerces: true,
            has_batches: false,
        });
        decoder.decode_json(record.as_bytes()).unwrap();

        let mut survey = TimeSurvey::new(&schema.columns);
        survey.add(&decoder.finish().unwrap(), &[1_796_043_600_000]);
        let shown = |found: &TimeCandidate| {
            found.column.clone() + if found.has_evidence() { "" } else { "?" }
        };
        Vec::from_iter(survey.candidates().iter().map(shown)).join(" ")
    }

    #[test]
    fn the_event_time_is_chosen_only_on_evidence() {
        for (record, expected) in [
            (
                r#"{"receivedAt":1796043599,"timestamp":1796040000}"#,
                "timestamp receivedAt",
            ),
            (
                r#"{"created_at":1796000000,"order":{"updated_at":1796043590}}"#,
                "order.updated_at created_at",
            ),
            (r#"{"@timestamp":"2026-11-30T14:59:00+02:00"}"#, "timestamp"),
            (r#"{"id":1796043599,"order":1796043599000}"#, "order?"),
            (
                r#"{"birth_date":"2026-11-30T12:59:00Z","last_login":"2026-11-30T12:59:00Z"}"#,
                "",
            ),
            (r#"{"time":"2013-01-01T10:00:00Z"}"#, "time?"),
            (r#"{"time":"2026-11-30 07:59:00"}"#, "time?"),
            (r#"{"time":"2026-11-30 12:59:00"}"#, "time"),
            (
                r#"{"issue":{"created":1796043590},"comment":{"created":1796043590}}"#,
                "issue.created? comment.created",
            ),
            (
                r#"{"cancelled_at":1796043590,"created_at":1796043590}"#,
                "created_at cancelled_at",
            ),
            (
                r#"{"dvce_created_tstamp":1796043599,"derived_tstamp":1796043590}"#,
                "derived_tstamp dvce_created_tstamp",
            ),
            (r#"{"ends_at":"2026-11-30T14:00:00Z"}"#, "ends_at?"),
        ] {
            assert_eq!(candidates(record), expected, "{record}");
        }
    }
}
