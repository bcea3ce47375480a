//! The distribution of the delay between two tiers, by hour.

use std::collections::BTreeMap;
use std::ops::Range;

use serde::{Deserialize, Serialize};

use crate::{HOUR_MS, floor};

/// The leading bits of a delay that are kept. Quantiles are at most a sixteenth too high.
const PRECISION: u32 = 5;

#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Delays(BTreeMap<i64, Histogram>);

#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Histogram {
    /// The records by their delay, rounded up.
    records: BTreeMap<u64, u64>,
    pub(crate) most_ms: u64,
    /// The longest time between two observations. A delay may be wrong by this much.
    pub(crate) resolution_ms: u64,
}

impl Delays {
    /// Returns the histogram for measurements at this time and of this resolution.
    pub(crate) fn at(&mut self, time_ms: i64, resolution_ms: i64) -> &mut Histogram {
        let hour = self.0.entry(floor(time_ms, HOUR_MS)).or_default();
        hour.resolution_ms = hour
            .resolution_ms
            .max(resolution_ms.try_into().unwrap_or(0));
        hour
    }

    /// Adds up the hours that overlap a range.
    pub(crate) fn sum(&self, range: &Range<i64>) -> Histogram {
        let mut sum = Histogram::default();
        let later = self.0.range(floor(range.start, HOUR_MS)..);
        for (_, hour) in later.take_while(|(start, _)| **start < range.end) {
            for (delay, records) in &hour.records {
                *sum.records.entry(*delay).or_default() += records;
            }
            sum.most_ms = sum.most_ms.max(hour.most_ms);
            sum.resolution_ms = sum.resolution_ms.max(hour.resolution_ms);
        }
        sum
    }

    pub(super) fn expire(&mut self, since_ms: i64) {
        self.0 = self.0.split_off(&since_ms);
    }
}

impl Histogram {
    /// Adds records. A negative delay counts as 0.
    pub(crate) fn add(&mut self, delay_ms: i64, records: u64) {
        let delay_ms = u64::try_from(delay_ms).unwrap_or(0);
        let dropped = (u64::BITS - delay_ms.leading_zeros()).saturating_sub(PRECISION);
        *self
            .records
            .entry(delay_ms | ((1 << dropped) - 1))
            .or_default() += records;
        self.most_ms = self.most_ms.max(delay_ms);
    }

    /// Returns the delay that this percentage of the records did not exceed, or `None` without records.
    pub(crate) fn percentile(&self, percent: u64) -> Option<u64> {
        let mut wanted = (self.records.values().sum::<u64>() * percent).div_ceil(100);
        let (delay, _) = self.records.iter().find(|(_, records)| {
            wanted = wanted.saturating_sub(**records);
            wanted == 0
        })?;
        Some(self.most_ms.min(*delay))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_are_close_and_cover_only_the_hours_asked_for() {
        let mut delays = Delays::default();
        (1..=1000).for_each(|ms| delays.at(HOUR_MS, 10).add(ms, 1));
        delays.at(2 * HOUR_MS, 99).add(50_000, 1);
        let sum = delays.sum(&(HOUR_MS + 1..2 * HOUR_MS));
        let found = (
            sum.percentile(50),
            sum.percentile(99),
            sum.most_ms,
            sum.resolution_ms,
        );
        assert_eq!(found, (Some(511), Some(991), 1000, 10));
        assert_eq!(delays.sum(&(0..HOUR_MS)).percentile(50), None);
    }
}
