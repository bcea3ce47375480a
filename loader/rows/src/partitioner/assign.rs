//! Assigns each row of a decoded batch to a group.

use std::collections::HashMap;
use std::fmt::Write as _;
use std::sync::Arc;

use arrow_array::cast::AsArray;
use arrow_array::types::{Date32Type, Int32Type, Int64Type};
use arrow_array::{
    Array, ArrayRef, BooleanArray, Date32Array, Int32Array, Int64Array, StringArray,
};
use arrow_schema::DataType;
use jiff::Timestamp;
use jiff::civil::Date;
use jiff::tz::TimeZone;

use super::directories::{TimeSegments, escape_into, segment};
use super::event_time::{TimeLookup, TimeValues};
use super::{
    DEFAULT_PARTITION, EventTimeSource, Grouping, GroupingProblem, GroupingProblems, TimeUnit,
    time_zone,
};
use crate::columns::{Positions, TableSchema, nested_array};

/// The maximum length of a directory name on HDFS and Linux, in bytes.
pub(super) const MAX_SEGMENT_BYTES: usize = 255;

/// Assigns rows to directories.
#[derive(Debug)]
pub(crate) struct Partitioner {
    levels: Vec<DirectoryLevel>,
    sources: Vec<TimeReader>,
    segments: TimeSegments,
    pub(crate) zone: TimeZone,
    /// True if any level needs the event time.
    pub(crate) by_time: bool,
    /// True if all levels are times, so the index of the time segments alone determines the directory.
    only_time: bool,
    /// True if a directory must give its values back exactly, and its time in UTC.
    is_for_table: bool,
    earliest_ms: i64,
    latest_ms: i64,
    /// True if a time outside the window falls through to the next source.
    pub(crate) keeps_bad_times: bool,
}

#[derive(Debug)]
enum DirectoryLevel {
    /// The n-th of the time segments; the name for rows without a time.
    Time {
        position: usize,
        default: String,
    },
    Column {
        name: String,
        positions: Positions,
    },
}

#[derive(Debug)]
struct TimeReader {
    /// None is the record timestamp.
    column: Option<(String, Positions)>,
    unit: TimeUnit,
    shown: String,
}

/// The per-row result of [`Partitioner::assign`].
#[derive(Debug, Default)]
pub(crate) struct Assignment {
    /// Directories in order of their first row.
    pub(crate) directories: Vec<Arc<str>>,
    /// The directory index of each row; [`Assignment::REJECTED`] for rejected rows.
    pub(crate) group_of_row: Vec<u32>,
    /// The event time of each row, if it has one.
    pub(crate) event_time_ms: Vec<Option<i64>>,
    /// The index of each row's time source, or one past the last source if it has no time.
    pub(crate) source_of_row: Vec<u8>,
    /// Rejected rows in ascending order, with their reasons.
    pub(crate) rejects: Vec<(usize, String)>,
    /// The row and the index of the source of each unparsable event time.
    pub(crate) unreadable: Vec<(usize, usize)>,
    /// The same for the first time of each row that was outside the window, and fell through.
    pub(crate) bad_times: Vec<(usize, usize)>,
}

impl Assignment {
    pub(crate) const REJECTED: u32 = u32::MAX;

    /// Rejects further rows, and keeps the rejects in order.
    pub(crate) fn reject_all(&mut self, rows: Vec<usize>, reason: &dyn Fn() -> String) {
        for row in rows {
            if let Some(group) = self
                .group_of_row
                .get_mut(row)
                .filter(|group| **group != Self::REJECTED)
            {
                *group = Self::REJECTED;
                self.rejects.push((row, reason()));
            }
        }
        self.rejects.sort_by_key(|(row, _)| *row);
    }
}

/// A column as a source of directory names.
enum KeyValues<'a> {
    Boolean(&'a BooleanArray),
    Int32(&'a Int32Array),
    Int64(&'a Int64Array),
    Date(&'a Date32Array),
    Text(&'a StringArray),
    Nothing,
}

impl Partitioner {
    pub(crate) fn new(
        grouping: &Grouping,
        schema: &TableSchema,
        plan_time_ms: i64,
        is_for_table: bool,
    ) -> Result<Self, GroupingProblems> {
        grouping.check(schema)?;
        let position_of = |name: &str| {
            schema
                .locate(name)
                .map(|(positions, _)| positions)
                .ok_or_else(|| {
                    let column = name.to_owned();
                    GroupingProblems(vec![GroupingProblem::NoColumn { column }])
                })
        };
        let zone = time_zone(&grouping.zone).ok_or_else(|| {
            let zone = grouping.zone.clone();
            GroupingProblems(vec![GroupingProblem::Zone { zone }])
        })?;
        let mut formats = Vec::new();
        let mut levels = Vec::new();
        for key in &grouping.keys {
            if let Some(format) = &key.time {
                let default = segment(&key.name, DEFAULT_PARTITION);
                levels.push(DirectoryLevel::Time {
                    position: formats.len(),
                    default,
                });
                formats.push((key.name.clone(), format.clone()));
            } else if let Some(column) = &key.column {
                let positions = position_of(column)?;
                levels.push(DirectoryLevel::Column {
                    name: key.name.clone(),
                    positions,
                });
            }
        }
        let mut sources = Vec::new();
        for source in &grouping.event_time {
            let (column, unit) = match source {
                EventTimeSource::RecordTimestamp => (None, TimeUnit::Milliseconds),
                EventTimeSource::Column { column, unit } => {
                    (Some((column.clone(), position_of(column)?)), *unit)
                }
            };
            sources.push(TimeReader {
                column,
                unit,
                shown: source.to_string(),
            });
        }
        Ok(Self {
            by_time: !formats.is_empty(),
            only_time: formats.len() == levels.len(),
            levels,
            sources,
            segments: TimeSegments::new(
                formats,
                if is_for_table {
                    TimeZone::UTC
                } else {
                    zone.clone()
                },
            ),
            is_for_table,
            zone,
            keeps_bad_times: false,
            earliest_ms: plan_time_ms.saturating_sub(grouping.max_past.as_ms()),
            latest_ms: plan_time_ms.saturating_add(grouping.max_future.as_ms()),
        })
    }

    /// Replaces the window. With `None`, no time is outside it.
    pub(crate) fn keep_bad_times_outside(&mut self, window_ms: Option<(i64, i64)>) {
        self.keeps_bad_times = window_ms.is_some();
        self.set_window(window_ms.unwrap_or((i64::MIN / 1_000, i64::MAX / 1_000)));
    }

    pub(crate) const fn set_window(&mut self, window_ms: (i64, i64)) {
        (self.earliest_ms, self.latest_ms) = window_ms;
    }

    /// Assigns every row. `columns` are in schema order; the record timestamps have
    /// one entry per row, -1 for none.
    pub(crate) fn assign(&mut self, columns: &[ArrayRef], record_timestamps: &[i64]) -> Assignment {
        self.segments.forget_if_large();
        let times: Vec<TimeValues<'_>> = self
            .sources
            .iter()
            .map(|source| match source.array(columns) {
                Some(column) => TimeValues::of_column(column, source.unit),
                None => TimeValues::of_records(record_timestamps),
            })
            .collect();
        let keys: Vec<KeyValues<'_>> = self
            .levels
            .iter()
            .map(|level| KeyValues::new(level, columns))
            .collect();
        let rows = record_timestamps.len();
        let mut groups = AssignmentBuilder::new(rows);
        while groups.rows() < rows {
            let row = groups.rows();
            let (source, time) = match self.event_time(&times, row, &mut groups.found) {
                Ok(found) => found,
                Err(reason) => {
                    groups.reject(row, reason);
                    continue;
                }
            };
            let number = time.and_then(|time| self.segments.find(time));
            let group = if self.is_for_table && self.by_time && number.is_none() && time.is_some() {
                Err("the event time is beyond the years that a table's partitions have".to_owned())
            } else if self.only_time {
                groups.of_time(number, |path| self.path(path, number, &keys, row))
            } else {
                groups.of_path(|path| self.path(path, number, &keys, row))
            };
            let time_group = group
                .as_ref()
                .ok()
                .copied()
                .filter(|_| self.only_time && number.is_some());
            groups.push(row, group, time, source);
            // Most rows have the same directory as the one before them.
            if let Some((group, first_source)) = time_group.zip(times.first()) {
                let span = self.segments.last_span();
                let span = span.start.max(self.earliest_ms)..span.end.min(self.latest_ms);
                groups.push_run(group, first_source.run_within(row + 1, span));
            }
        }
        groups.found
    }

    /// Returns the name and the values of the column that is the event time source at `index`.
    pub(crate) fn time_column<'a>(
        &self,
        index: usize,
        columns: &'a [ArrayRef],
    ) -> Option<(&str, &'a ArrayRef)> {
        let source = self.sources.get(index)?;
        Some((&source.column.as_ref()?.0, source.array(columns)?))
    }

    /// The first usable time and the index of its source; an error is the reason to reject the row.
    #[inline]
    fn event_time(
        &self,
        times: &[TimeValues<'_>],
        row: usize,
        found: &mut Assignment,
    ) -> Result<(usize, Option<i64>), String> {
        for (index, (source, values)) in self.sources.iter().zip(times).enumerate() {
            match values.at(row, &self.zone) {
                TimeLookup::Nothing => {}
                TimeLookup::Unreadable => {
                    found.unreadable.push((row, index));
                }
                TimeLookup::Time(time) if (self.earliest_ms..=self.latest_ms).contains(&time) => {
                    return Ok((index, Some(time)));
                }
                // The window applies only if a grouping key uses the time.
                TimeLookup::Time(_) | TimeLookup::Beyond if !self.by_time => {}
                TimeLookup::Time(_) | TimeLookup::Beyond if self.keeps_bad_times => {
                    if found.bad_times.last().is_none_or(|(last, _)| *last != row) {
                        found.bad_times.push((row, index));
                    }
                }
                TimeLookup::Time(time) => return Err(self.outside(time, &source.shown)),
                TimeLookup::Beyond => {
                    return Err(format!(
                        "the event time ({}) is beyond all years",
                        source.shown
                    ));
                }
            }
        }
        Ok((self.sources.len(), None))
    }

    #[cold]
    fn outside(&self, time_ms: i64, source: &str) -> String {
        let (side, bound, option) = if time_ms < self.earliest_ms {
            ("before", self.earliest_ms, "max_past")
        } else {
            ("after", self.latest_ms, "max_future")
        };
        let (time, bound) = (instant_text(time_ms), instant_text(bound));
        format!("the event time {time} ({source}) is {side} the window's bound {bound} ({option})")
    }

    /// Writes the row's directory; an error is the reason to reject the row.
    fn path(
        &self,
        path: &mut String,
        time: Option<usize>,
        keys: &[KeyValues<'_>],
        row: usize,
    ) -> Result<(), String> {
        let times = time.map(|number| self.segments.segments(number));
        for (level, values) in self.levels.iter().zip(keys) {
            if !path.is_empty() {
                path.push('/');
            }
            match level {
                DirectoryLevel::Time { position, default } => {
                    let text = times.and_then(|times| times.get(*position));
                    path.push_str(text.unwrap_or(default));
                }
                DirectoryLevel::Column { name, .. } => {
                    let start = path.len();
                    path.push_str(name);
                    path.push('=');
                    match self.is_for_table {
                        true => values.write_exactly(row, path),
                        false => values.write(row, path),
                    }
                    let length = path.len() - start;
                    if length > MAX_SEGMENT_BYTES {
                        return Err(format!(
                            "the directory for `{name}` would need {length} bytes, more than \
                             {MAX_SEGMENT_BYTES}"
                        ));
                    }
                }
            }
        }
        Ok(())
    }
}

impl TimeReader {
    fn array<'a>(&self, columns: &'a [ArrayRef]) -> Option<&'a ArrayRef> {
        nested_array(columns, &self.column.as_ref()?.1)
    }
}

struct AssignmentBuilder {
    found: Assignment,
    by_path: HashMap<Arc<str>, u32>,
    /// Group per time number, for paths made of times only.
    by_time: HashMap<Option<usize>, u32>,
    last_time: Option<(Option<usize>, u32)>,
    path: String,
}

impl AssignmentBuilder {
    fn new(rows: usize) -> Self {
        let found = Assignment {
            group_of_row: Vec::with_capacity(rows),
            event_time_ms: Vec::with_capacity(rows),
            source_of_row: Vec::with_capacity(rows),
            ..Assignment::default()
        };
        let (by_path, by_time) = (HashMap::new(), HashMap::new());
        Self {
            found,
            by_path,
            by_time,
            last_time: None,
            path: String::new(),
        }
    }

    const fn rows(&self) -> usize {
        self.found.group_of_row.len()
    }

    #[inline]
    fn of_time(
        &mut self,
        number: Option<usize>,
        write: impl FnOnce(&mut String) -> Result<(), String>,
    ) -> Result<u32, String> {
        if let Some((last, group)) = self.last_time
            && last == number
        {
            return Ok(group);
        }
        let group = match self.by_time.get(&number) {
            Some(group) => *group,
            None => {
                let group = self.of_path(write)?;
                self.by_time.insert(number, group);
                group
            }
        };
        self.last_time = Some((number, group));
        Ok(group)
    }

    fn of_path(
        &mut self,
        write: impl FnOnce(&mut String) -> Result<(), String>,
    ) -> Result<u32, String> {
        self.path.clear();
        write(&mut self.path)?;
        if let Some(group) = self.by_path.get(self.path.as_str()) {
            return Ok(*group);
        }
        let directory: Arc<str> = Arc::from(self.path.as_str());
        let group = u32::try_from(self.found.directories.len()).unwrap_or(Assignment::REJECTED);
        self.found.directories.push(Arc::clone(&directory));
        self.by_path.insert(directory, group);
        Ok(group)
    }

    #[inline]
    fn push(&mut self, row: usize, group: Result<u32, String>, time: Option<i64>, source: usize) {
        match group {
            Ok(group) => {
                self.found.group_of_row.push(group);
                self.found.event_time_ms.push(time);
                self.found
                    .source_of_row
                    .push(u8::try_from(source).unwrap_or(u8::MAX));
            }
            Err(reason) => self.reject(row, reason),
        }
    }

    /// Adds rows of one group, whose times come from the first source.
    #[inline]
    fn push_run(&mut self, group: u32, times: &[i64]) {
        if times.is_empty() {
            return;
        }
        let rows = self.rows() + times.len();
        self.found.group_of_row.resize(rows, group);
        self.found
            .event_time_ms
            .extend(times.iter().copied().map(Some));
        self.found.source_of_row.resize(rows, 0);
    }

    #[cold]
    fn reject(&mut self, row: usize, reason: String) {
        self.found.group_of_row.push(Assignment::REJECTED);
        self.found.event_time_ms.push(None);
        self.found.source_of_row.push(u8::MAX);
        self.found.rejects.push((row, reason));
    }
}

impl<'a> KeyValues<'a> {
    fn new(level: &DirectoryLevel, columns: &'a [ArrayRef]) -> Self {
        let DirectoryLevel::Column { positions, .. } = level else {
            return Self::Nothing;
        };
        let Some(array) = nested_array(columns, positions) else {
            return Self::Nothing;
        };
        match array.data_type() {
            DataType::Boolean => Self::Boolean(array.as_boolean()),
            DataType::Int32 => Self::Int32(array.as_primitive::<Int32Type>()),
            DataType::Int64 => Self::Int64(array.as_primitive::<Int64Type>()),
            DataType::Date32 => Self::Date(array.as_primitive::<Date32Type>()),
            DataType::Utf8 => Self::Text(array.as_string::<i32>()),
            _ => Self::Nothing,
        }
    }

    /// Like [`Self::write`], but only null is Hive's default. A date beyond the calendar is its number of days.
    fn write_exactly(&self, row: usize, path: &mut String) {
        match self {
            Self::Text(values) if values.is_valid(row) => write_exact_text(values.value(row), path),
            Self::Date(values) if values.is_valid(row) && date_of(values.value(row)).is_none() => {
                path.push_str(&values.value(row).to_string());
            }
            _ => self.write(row, path),
        }
    }

    /// Appends the row's value; null and the empty string are Hive's default.
    fn write(&self, row: usize, path: &mut String) {
        // Writing to a String cannot fail.
        let _infallible = match self {
            Self::Boolean(values) if values.is_valid(row) => write!(path, "{}", values.value(row)),
            Self::Int32(values) if values.is_valid(row) => write!(path, "{}", values.value(row)),
            Self::Int64(values) if values.is_valid(row) => write!(path, "{}", values.value(row)),
            Self::Date(values) if values.is_valid(row) => match date_of(values.value(row)) {
                Some(date) => write!(path, "{date}"),
                None => write!(path, "{DEFAULT_PARTITION}"),
            },
            Self::Text(values) if values.is_valid(row) && !values.value(row).is_empty() => {
                escape_into(values.value(row), path);
                Ok(())
            }
            Self::Boolean(_)
            | Self::Int32(_)
            | Self::Int64(_)
            | Self::Date(_)
            | Self::Text(_)
            | Self::Nothing => write!(path, "{DEFAULT_PARTITION}"),
        };
    }
}

pub(super) fn date_of(days: i32) -> Option<Date> {
    let time = Timestamp::from_second(i64::from(days) * 86_400).ok()?;
    Some(jiff::tz::Offset::UTC.to_datetime(time).date())
}

fn instant_text(time_ms: i64) -> String {
    match Timestamp::from_millisecond(time_ms) {
        Ok(time) => time.to_string(),
        Err(_) => format!("{time_ms} ms since 1970"),
    }
}

/// Writes text so that it differs from null, and from any other text.
pub(super) fn write_exact_text(text: &str, path: &mut String) {
    match text {
        DEFAULT_PARTITION => path.push_str(&DEFAULT_PARTITION.replacen('_', "%5F", 1)),
        text => escape_into(text, path),
    }
}
