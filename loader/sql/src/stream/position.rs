//! The position of a statement in one partition, and the class of each row that it reads there. No I/O and no clock.
//!
//! After a restart, the rows from `resume` to `seen` are read again. Each must be held exactly if it was held before.

use std::collections::VecDeque;
use std::ops::Range;

use serde::{Deserialize, Serialize};

use super::schedule::Limits;

/// The number of records whose median time is a partition's progress.
const PROGRESS_RECORDS: usize = 100;

/// The part of a [`Position`] that a checkpoint holds.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct StoredPosition {
    /// The first offset that an open window may need.
    pub(super) resume: i64,
    /// The offset up to which every row has been classified, exclusive.
    pub(super) seen: i64,
    progress_ms: i64,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    exclusions: Vec<Exclusion>,
}

/// Among these offsets, the rows with other times than `accepted` were late or bad, although open windows span them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Exclusion {
    offsets: Range<i64>,
    accepted: Range<i64>,
}

#[derive(Debug)]
pub(super) struct Position {
    /// The next offset to read.
    pub(super) next: i64,
    seen: i64,
    /// In the order of their offsets.
    exclusions: Vec<Exclusion>,
    /// The bounds of the last exclusion, while all rows since then have been classified by them.
    extendable: Option<Range<i64>>,
    /// The times of the last records. The first is the progress at the start, so one odd time moves nothing.
    recent: VecDeque<i64>,
    progress_ms: i64,
}

/// Some rows by their classes. A row is given by its index.
#[derive(Debug, Default)]
pub(super) struct RowClasses {
    /// Each with its time.
    pub(super) held: Vec<(u32, i64)>,
    pub(super) late: Vec<u32>,
    /// The offsets of the rows whose time is too far ahead.
    pub(super) future: Vec<i64>,
    /// The offsets of the rows without a time.
    pub(super) untimed: Vec<i64>,
}

impl Position {
    pub(super) fn at(offset: i64) -> Self {
        Self::restore(StoredPosition {
            resume: offset,
            seen: offset,
            progress_ms: i64::MIN,
            exclusions: Vec::new(),
        })
    }

    pub(super) fn restore(stored: StoredPosition) -> Self {
        Self {
            next: stored.resume,
            seen: stored.seen,
            exclusions: stored.exclusions,
            extendable: None,
            recent: VecDeque::from([stored.progress_ms]),
            progress_ms: stored.progress_ms,
        }
    }

    /// Returns the state to store, given the offset of the oldest row that is held.
    pub(super) fn stored(&self, oldest_held: Option<i64>) -> StoredPosition {
        let resume = oldest_held.unwrap_or(self.next);
        let needed = self
            .exclusions
            .iter()
            .filter(|exclusion| exclusion.offsets.end > resume);
        StoredPosition {
            resume,
            seen: self.seen(),
            progress_ms: self.progress_ms,
            exclusions: needed.cloned().collect(),
        }
    }

    /// Forgets the exclusions that no restart will read again.
    pub(super) fn forget_before(&mut self, oldest_held: Option<i64>) {
        let resume = oldest_held.unwrap_or(self.next);
        self.exclusions
            .retain(|exclusion| exclusion.offsets.end > resume);
    }

    pub(super) fn seen(&self) -> i64 {
        self.seen.max(self.next)
    }

    /// Returns true while rows are read again after a restart.
    pub(super) const fn is_replaying(&self) -> bool {
        self.next < self.seen
    }

    /// The median time of the last records.
    pub(super) const fn progress_ms(&self) -> i64 {
        self.progress_ms
    }

    /// Classifies rows with these offsets and times, which follow all earlier ones.
    pub(super) fn classify(
        &mut self,
        offsets: &[i64],
        times: &[Option<i64>],
        limits: &Limits,
    ) -> RowClasses {
        self.extendable.take_if(|bounds| *bounds != limits.accepted);
        let mut classes = RowClasses::default();
        classes.held.reserve(offsets.len());
        for ((row, &offset), &time) in (0..).zip(offsets).zip(times) {
            match time {
                Some(time) if offset < self.seen => {
                    if time >= limits.needed_from && !self.was_excluded(offset, time) {
                        classes.held.push((row, time));
                    }
                }
                None if offset < self.seen => {}
                None => classes.untimed.push(offset),
                Some(time) if time < limits.first => {}
                Some(time) if limits.accepted.contains(&time) => classes.held.push((row, time)),
                Some(time) => {
                    match time < limits.accepted.start {
                        true => classes.late.push(row),
                        false => classes.future.push(offset),
                    }
                    if time >= limits.needed_from {
                        self.exclude(offset, &limits.accepted);
                    }
                }
            }
        }
        self.note_times(times, limits.accepted.end);
        classes
    }

    /// Updates the progress with the times of new rows, except those from `future` on.
    pub(super) fn note_times(&mut self, times: &[Option<i64>], future: i64) {
        let newest = times.iter().rev().flatten().filter(|time| **time < future);
        let newest: Vec<i64> = newest.take(PROGRESS_RECORDS).copied().collect();
        self.recent.extend(newest.into_iter().rev());
        self.recent
            .drain(..self.recent.len().saturating_sub(PROGRESS_RECORDS));
        let mut sorted = Vec::from(self.recent.clone());
        let lower_median = (sorted.len() - 1) / 2;
        self.progress_ms = *sorted.select_nth_unstable(lower_median).1;
    }

    fn was_excluded(&self, offset: i64, time: i64) -> bool {
        let index = self
            .exclusions
            .partition_point(|exclusion| exclusion.offsets.end <= offset);
        let found = self.exclusions.get(index);
        found
            .is_some_and(|found| found.offsets.contains(&offset) && !found.accepted.contains(&time))
    }

    fn exclude(&mut self, offset: i64, accepted: &Range<i64>) {
        let is_extendable = self.extendable.replace(accepted.clone()).is_some();
        match self.exclusions.last_mut() {
            Some(last) if is_extendable => last.offsets.end = offset + 1,
            _ => self.exclusions.push(Exclusion {
                offsets: offset..offset + 1,
                accepted: accepted.clone(),
            }),
        }
    }
}

#[cfg(test)]
mod tests;
