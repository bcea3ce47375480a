//! The rate limit for reading from the source.

use std::num::NonZeroU64;
use std::time::Duration;

use broker_common::sync::Mutex;
use tokio::time::Instant;

/// Minimum responses per second, to keep the flow smooth.
const ANSWERS_A_SECOND: u64 = 4;

/// A rate limit shared by all fetchers. Each read is paid for by waiting before the next fetch.
#[derive(Debug)]
pub(crate) struct RateLimit {
    bytes_per_second: Option<NonZeroU64>,
    /// The time at which all reads so far are paid for.
    paid_at: Mutex<Instant>,
}

impl RateLimit {
    /// `None` is no limit.
    pub(crate) fn new(bytes_per_second: Option<NonZeroU64>) -> Self {
        Self {
            bytes_per_second,
            paid_at: Mutex::new(Instant::now()),
        }
    }

    /// Returns the size limit of one response, at most `most`. A single batch may exceed it.
    pub(crate) fn answer_bytes(&self, most: usize) -> usize {
        let Some(rate) = self.bytes_per_second else {
            return most;
        };
        let share = usize::try_from(rate.get() / ANSWERS_A_SECOND);
        share.map_or(most, |share| share.clamp(1, most))
    }

    /// Returns true if more may be read now.
    pub(crate) fn is_paid(&self) -> bool {
        self.bytes_per_second.is_none() || *self.paid_at.lock() <= Instant::now()
    }

    /// Waits until more may be read. Cancel safe.
    pub(crate) async fn paid(&self) {
        if !self.is_paid() {
            let paid_at = *self.paid_at.lock();
            tokio::time::sleep_until(paid_at).await;
        }
    }

    /// Charges `bytes` against the limit.
    pub(crate) fn spend(&self, bytes: usize) {
        let Some(rate) = self.bytes_per_second else {
            return;
        };
        let takes = Duration::from_secs_f64(bytes as f64 / rate.get() as f64);
        let mut paid_at = self.paid_at.lock();
        // Unused budget does not accumulate.
        *paid_at = (*paid_at).max(Instant::now()) + takes;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn reads_are_throttled() {
        let rate_limit = RateLimit::new(NonZeroU64::new(1_000));
        assert_eq!(
            (rate_limit.answer_bytes(100), rate_limit.answer_bytes(900)),
            (100, 250)
        );
        let begin = Instant::now();
        for _ in 0..8 {
            rate_limit.paid().await;
            rate_limit.spend(250);
        }
        rate_limit.paid().await;
        assert_eq!(begin.elapsed().as_secs(), 2);
        // An hour without a byte does not allow more afterwards.
        tokio::time::advance(Duration::from_secs(3_600)).await;
        let begin = Instant::now();
        rate_limit.spend(500);
        rate_limit.paid().await;
        assert_eq!(begin.elapsed().as_millis(), 500);
    }

    #[tokio::test(start_paused = true)]
    async fn without_a_limit_reads_do_not_wait() {
        let rate_limit = RateLimit::new(None);
        rate_limit.spend(usize::MAX);
        let begin = Instant::now();
        rate_limit.paid().await;
        assert_eq!(
            (begin.elapsed(), rate_limit.answer_bytes(7)),
            (Duration::ZERO, 7)
        );
    }
}
