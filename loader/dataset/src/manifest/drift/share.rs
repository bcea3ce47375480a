//! Follows the share of the rows that have a field, and notices when it falls short.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::DAY_MS;
use crate::layout::RunNumber;

/// A new field is watched for this long, which includes nights and a weekend. A shortfall that lasts as long is normal.
pub(super) const WATCH_MS: i64 = 8 * DAY_MS;
/// A field that has had no pause for this long does not just come in bursts.
const STEADY_MS: i64 = DAY_MS / 4;
/// A difference of fewer values than this may be chance.
const CHANCE: u64 = 10;

/// Some rows, and how many of them have a field.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Presence {
    pub(super) rows: u64,
    pub(super) values: u64,
}

/// The history of one field.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct FieldShare {
    /// The plan time of its first run; `None` if the dataset began with it, or if its arrival was acknowledged.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) appeared_ms: Option<i64>,
    /// The rows since the last change of its share.
    pub(super) usual: Presence,
    /// The plan time of the run that ended its last pause.
    steady_since_ms: i64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) shortfall: Option<Shortfall>,
}

/// The latest runs, if together they lack a quarter of a field's usual values.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Shortfall {
    pub(super) first_run: RunNumber,
    pub(super) since_ms: i64,
    pub(super) seen: Presence,
    /// The rows of the runs since the last one with a value.
    pub(super) empty_rows: u64,
    /// The new fields that might have replaced it.
    pub(super) newcomers: BTreeMap<String, Newcomer>,
}

/// A new field, from its first value during a shortfall on.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Newcomer {
    pub(super) values: u64,
    /// The field that falls short, in the same runs.
    pub(super) old: Presence,
}

impl Presence {
    pub(super) const fn add(&mut self, other: Self) {
        self.rows = self.rows.saturating_add(other.rows);
        self.values = self.values.saturating_add(other.values);
    }

    /// Returns the values that so many rows would have at this share.
    pub(super) fn expected_in(self, rows: u64) -> u64 {
        let values = (u128::from(rows) * u128::from(self.values)).checked_div(self.rows.into());
        values.map_or(0, |values| values.try_into().unwrap_or(u64::MAX))
    }

    /// Returns the values that `seen` lacks, compared with this share.
    pub(super) fn missing_in(self, seen: Self) -> u64 {
        self.expected_in(seen.rows).saturating_sub(seen.values)
    }

    /// Returns true if `seen` has at most half of this share, beyond chance.
    pub(super) fn is_halved_in(self, seen: Self) -> bool {
        let missing = self.missing_in(seen);
        missing >= seen.values && missing > CHANCE
    }

    /// Returns true if nearly all rows have the field.
    pub(super) fn is_full(self) -> bool {
        self.values > CHANCE && self.expected_in(100) >= 99
    }

    /// Compares without rounding, since a run may have a single row.
    fn is_short_in(self, seen: Self) -> bool {
        4 * u128::from(seen.values) * u128::from(self.rows)
            < 3 * u128::from(self.values) * u128::from(seen.rows)
    }
}

impl FieldShare {
    pub(super) const fn new(usual: Presence, steady_since_ms: i64) -> Self {
        Self {
            appeared_ms: None,
            usual,
            steady_since_ms,
            shortfall: None,
        }
    }

    /// Returns true if the field occurred without a pause in the hours before its shortfall.
    pub(super) fn was_steady(&self) -> bool {
        let shortfall = self.shortfall.as_ref();
        shortfall.is_some_and(|short| short.since_ms - self.steady_since_ms >= STEADY_MS)
    }

    /// Returns true if a steady field has lacked several times as many values in a row as raise an alert.
    pub(super) fn has_stopped(&self, alert_records: u64) -> bool {
        let empty_rows = self.shortfall.as_ref().map_or(0, |short| short.empty_rows);
        self.was_steady() && self.usual.expected_in(empty_rows) > alert_records.saturating_mul(3)
    }

    pub(super) const fn renumber(&mut self, first_run: RunNumber) {
        if let Some(shortfall) = &mut self.shortfall {
            shortfall.first_run = first_run;
        }
    }

    /// Adds a run.
    pub(super) fn add(&mut self, seen: Presence, run: RunNumber, now_ms: i64) {
        let usual = self.usual;
        if usual.values == 0 {
            self.steady_since_ms = now_ms;
        }
        if self.shortfall.is_none() && !usual.is_short_in(seen) {
            let has_risen = seen.values > 2 * usual.expected_in(seen.rows) + CHANCE;
            return self.settle(seen, has_risen);
        }

        let shortfall = self.shortfall.get_or_insert_with(|| Shortfall {
            first_run: run,
            since_ms: now_ms,
            seen: Presence::default(),
            empty_rows: 0,
            newcomers: BTreeMap::new(),
        });
        shortfall.seen.add(seen);
        if seen.values > 0 && usual.expected_in(shortfall.empty_rows) > CHANCE {
            self.steady_since_ms = now_ms;
        }
        shortfall.empty_rows = match seen.values {
            0 => shortfall.empty_rows.saturating_add(seen.rows),
            _ => 0,
        };

        // A large run shows by itself that the values are back. Small ones must make up for the shortfall.
        let all = shortfall.seen;
        let is_back = !usual.is_short_in(all) || (seen.values > CHANCE && !usual.is_short_in(seen));
        if is_back || now_ms - shortfall.since_ms > WATCH_MS {
            // Counts that vary by chance stay within three standard deviations.
            let deviation = usual.expected_in(all.rows).isqrt();
            self.settle(all, usual.missing_in(all) > CHANCE.max(3 * deviation));
        }
    }

    /// Takes some rows for usual. If the share `has_changed`, the earlier ones no longer count.
    fn settle(&mut self, seen: Presence, has_changed: bool) {
        self.shortfall = None;
        if has_changed {
            self.usual = seen;
        } else {
            self.usual.add(seen);
        }
    }
}
