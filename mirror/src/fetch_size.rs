//! Sizes each fetch to one second of the target's throughput, so that quiet partitions do not wait for busy
//! ones on a slow link.

use std::time::Duration;

/// The minimum and initial response size, over all partitions.
const MIN_BYTES: usize = 64 << 10;
/// The maximum response size of a near source.
const MAX_BYTES: usize = 8 << 20;
/// The same for a distant one.
const MAX_DISTANT_BYTES: usize = 32 << 20;
/// The intended time to deliver one response. Nothing else from that leader is delivered meanwhile.
const ROUND: Duration = Duration::from_secs(1);

/// The pacing state of one leader.
#[derive(Debug)]
pub(crate) struct FetchPacing {
    answer_bytes: usize,
    /// The size that the delay to the source calls for.
    pub(crate) useful_bytes: usize,
    /// The target's base latency: round trips and transactions.
    base_latency: Duration,
}

impl Default for FetchPacing {
    fn default() -> Self {
        Self {
            answer_bytes: MIN_BYTES,
            useful_bytes: 0,
            base_latency: Duration::ZERO,
        }
    }
}

impl FetchPacing {
    /// Bytes of the next response.
    pub(crate) const fn answer_bytes(&self) -> usize {
        self.answer_bytes
    }

    /// The bytes to allow each partition, if this many had records in the last response.
    pub(crate) fn partition_bytes(&self, busy: usize) -> usize {
        self.answer_bytes.min(self.useful_bytes) / busy.max(1)
    }

    /// Records the time that the target took to append `bytes`.
    pub(crate) fn note(&mut self, bytes: u64, took: Duration) {
        if bytes <= MIN_BYTES as u64 {
            self.base_latency = took;
        }
        let for_bytes = took.saturating_sub(self.base_latency);
        let is_filled = bytes >= self.answer_bytes as u64 / 2;
        if for_bytes > ROUND {
            self.answer_bytes = (self.answer_bytes / 2).max(MIN_BYTES);
        } else if for_bytes < ROUND / 4 && is_filled {
            self.answer_bytes *= 2;
        }
        self.answer_bytes = self
            .answer_bytes
            .min(self.useful_bytes.clamp(MAX_BYTES, MAX_DISTANT_BYTES));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the response size after many full responses on a link with this delay and rate.
    fn settled(delay: Duration, rate: f64) -> usize {
        let mut pace = FetchPacing::default();
        for _ in 0..40 {
            let bytes = pace.answer_bytes();
            let took = delay + Duration::from_secs_f64(bytes as f64 / rate);
            pace.note(bytes as u64, took);
        }
        pace.answer_bytes()
    }

    #[test]
    fn answers_are_as_large_as_the_line_takes_in_a_second() {
        let near = Duration::from_millis(2);
        assert_eq!(settled(near, 1e9), MAX_BYTES);
        assert!((100_000..600_000).contains(&settled(near, 3e5)));
        assert_eq!(settled(near, 1e3), MIN_BYTES);
        // High latency is not low bandwidth.
        assert_eq!(settled(Duration::from_millis(1_500), 1e9), MAX_BYTES);
    }

    #[test]
    fn little_says_nothing() {
        let mut pace = FetchPacing::default();
        pace.note(100, Duration::from_millis(1));
        assert_eq!(pace.answer_bytes(), MIN_BYTES);
    }
}
