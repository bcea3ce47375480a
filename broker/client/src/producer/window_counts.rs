//! Numbers the records of one topic and counts them by window. No I/O.

use std::collections::BTreeMap;

/// The records of one window that are not published yet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct WindowCount {
    pub(super) window_start_ms: i64,
    pub(super) records: u64,
    pub(super) bytes: u64,
    pub(super) first: i64,
    pub(super) last: i64,
}

/// The sequence of a topic, and its open windows.
#[derive(Debug, Default)]
pub(super) struct TopicCounts {
    /// The sequence of the latest record.
    sequence: i64,
    /// The window of the latest record, which nearly always is the next one's too.
    current: Option<WindowCount>,
    others: BTreeMap<i64, WindowCount>,
}

impl TopicCounts {
    /// Counts a record and returns its sequence.
    #[inline]
    pub(super) fn add(&mut self, timestamp_ms: i64, bytes: usize, window_ms: i64) -> i64 {
        let counted = match &mut self.current {
            Some(current)
                if (0..window_ms)
                    .contains(&timestamp_ms.saturating_sub(current.window_start_ms)) =>
            {
                current
            }
            current => {
                let start = window_start(timestamp_ms, window_ms);
                let earlier = self.others.remove(&start);
                self.others
                    .extend(current.map(|left| (left.window_start_ms, left)));
                current.insert(earlier.unwrap_or_else(|| WindowCount::empty(start, self.sequence)))
            }
        };
        self.sequence += 1;
        counted.records += 1;
        counted.bytes += bytes as u64;
        counted.last = self.sequence;
        self.sequence
    }

    /// The number of open windows besides the current one.
    pub(super) fn other_windows(&self) -> usize {
        self.others.len()
    }

    /// Closes all windows. Without records, it returns an empty count for the window at `idle_start_ms`, which tells
    /// the audit that the server is alive.
    pub(super) fn take(&mut self, idle_start_ms: i64) -> Vec<WindowCount> {
        let others = std::mem::take(&mut self.others).into_values();
        let mut counts: Vec<WindowCount> = others.chain(self.current.take()).collect();
        if counts.is_empty() {
            counts.push(WindowCount::empty(idle_start_ms, self.sequence));
        }
        counts
    }
}

impl WindowCount {
    const fn empty(window_start_ms: i64, last: i64) -> Self {
        Self {
            window_start_ms,
            records: 0,
            bytes: 0,
            first: last + 1,
            last,
        }
    }
}

pub(super) const fn window_start(ms: i64, window_ms: i64) -> i64 {
    ms.saturating_sub(ms.rem_euclid(window_ms))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn taken(tally: &mut TopicCounts) -> Vec<(i64, u64, u64, i64, i64)> {
        let counts = tally.take(9000).into_iter();
        counts
            .map(|c| (c.window_start_ms, c.records, c.bytes, c.first, c.last))
            .collect()
    }

    #[test]
    fn records_are_numbered_across_windows_and_counted_in_their_own() {
        let mut tally = TopicCounts::default();
        let sequences = [1000, 1999, 2000, 1500, 999].map(|ms| tally.add(ms, 10, 1000));
        assert_eq!(sequences, [1, 2, 3, 4, 5]);
        assert_eq!(
            taken(&mut tally),
            [(1000, 3, 30, 1, 4), (2000, 1, 10, 3, 3), (0, 1, 10, 5, 5)]
        );
        assert_eq!(taken(&mut tally), [(9000, 0, 0, 6, 5)]);
        tally.add(1000, 7, 1000);
        assert_eq!(taken(&mut tally), [(1000, 1, 7, 6, 6)]);
    }
}
