//! Settled hours: past hours whose counts equal their records. The ledger keeps one window that sums up each of them,
//! under the hour's start, and their own windows lie in another file.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{DETAIL_BYTES, ENTRY_BYTES, Ledger, Window};
use crate::settings::AuditSettings;
use crate::{HOUR_MS, floor};

/// The windows of one hour, by their start.
pub(crate) type HourWindows = BTreeMap<i64, Box<Window>>;

#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct SettledHours {
    /// By their start.
    pub(crate) hours: BTreeMap<i64, SettledHour>,
    /// True if the stored windows have records that the ledger has forgotten. It means nothing while `hours` is empty.
    pub(crate) are_outdated: bool,
    /// The checksums of the hours that this pass has reopened. The stored ledger needs them until it is replaced.
    #[serde(skip)]
    reopened: BTreeMap<i64, u32>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct SettledHour {
    /// The checksum of its stored windows.
    pub(crate) crc: u32,
    /// The memory that they would take.
    bytes: usize,
    /// Each window's distance from the hour's start, a partition, and the window's end offset there. Lateness depends on
    /// them.
    pub(crate) ends: Vec<(i64, i32, u64)>,
}

impl SettledHours {
    #[inline]
    pub(crate) fn contains(&self, time_ms: i64) -> bool {
        self.end_ms().is_some_and(|end_ms| time_ms < end_ms)
            && self.hours.contains_key(&floor(time_ms, HOUR_MS))
    }

    /// The end of the newest one.
    #[inline]
    pub(crate) fn end_ms(&self) -> Option<i64> {
        self.hours
            .last_key_value()
            .map(|(start, _)| start + HOUR_MS)
    }

    /// Returns true if no stored windows are needed.
    pub(crate) fn is_unused(&self) -> bool {
        self.hours.is_empty() && self.reopened.is_empty()
    }

    /// Returns true if the stored windows with this start and checksum must stay.
    pub(crate) fn needs(&self, (start, crc): (i64, u32)) -> bool {
        self.hours.get(&start).is_some_and(|hour| hour.crc == crc)
            || self.reopened.get(&start) == Some(&crc)
    }

    pub(super) fn bytes(&self) -> usize {
        self.hours.values().map(|hour| hour.bytes).sum()
    }
}

impl Ledger {
    /// Replaces the windows of the hours that have settled by their sums. `store` gets them, and returns their checksum.
    pub(crate) fn settle<E>(
        &mut self,
        settings: &AuditSettings,
        mut store: impl FnMut(i64, &HourWindows) -> Result<u32, E>,
    ) -> Result<(), E> {
        let until_ms = floor(settings.due_before(settings.now_ms), HOUR_MS);
        let past = self.windows.range(..until_ms);
        let mut starts: Vec<_> = past.map(|(start, _)| floor(*start, HOUR_MS)).collect();
        starts.dedup();
        starts.retain(|start| !self.settled.contains(*start));
        // Settled windows escape coarsening, so their memory is limited.
        let mut room = DETAIL_BYTES.saturating_sub(self.settled.bytes());
        for start in starts {
            let hour = start..start + HOUR_MS;
            let windows = self.windows.range_mut(hour.clone());
            let bytes = windows
                .map(|(_, window)| {
                    window.compact_trails() + window.compact() + window.entries() * ENTRY_BYTES
                })
                .sum();
            if bytes > room {
                break;
            }
            let windows = self
                .windows
                .range(hour.clone())
                .map(|(_, window)| &**window);
            let Some(sum) = Window::sum_of(windows, &self.servers) else {
                continue;
            };
            let mut ends = Vec::new();
            for (own, window) in self.windows.range(hour.clone()) {
                let parts = window.parts.iter();
                ends.extend(
                    parts.map(|part| (own - start, part.partition, part.firsts.hull().end)),
                );
            }
            let crc = store(start, &self.windows.extract_if(hour, |_, _| true).collect())?;
            // The flag concerns only the hours that were stored earlier.
            self.settled.are_outdated &= !self.settled.hours.is_empty();
            self.settled
                .hours
                .insert(start, SettledHour { crc, bytes, ends });
            self.windows.insert(start, Box::new(sum));
            room -= bytes;
        }
        Ok(())
    }

    /// Gives a settled hour its own windows back.
    pub(crate) fn reopen(&mut self, start: i64, mut windows: HourWindows) {
        if self.settled.are_outdated {
            windows
                .values_mut()
                .for_each(|window| window.forget_records());
        }
        self.windows.remove(&start);
        self.windows.extend(windows);
        if let Some(hour) = self.settled.hours.remove(&start) {
            self.settled.reopened.entry(start).or_insert(hour.crc);
        }
    }
}
