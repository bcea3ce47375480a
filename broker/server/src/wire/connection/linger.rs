//! Decides when a connection waits a moment for more produce requests, to handle them together.
//!
//! In a cluster, each append costs a fetch and a write on every follower, almost whatever its size. A producer that
//! streams at a high rate is therefore read in pieces of up to [`TARGET_BYTES`] bytes. An idempotent producer sends only
//! [`WINDOW`] requests before it waits for a response, so for it a short wait ends at that number. Any other client that waits for
//! its responses would only be slowed down, so each kind of lingering backs off after a few wasted waits.
//!
//! ```text
//!  low rate ◄─► lingering ─ too many wasted waits ─► backoff ─► lingering
//! ```

use std::time::Duration;

use tokio::time::Instant;

/// A wait ends at this many bytes, after `produce_linger`, or when nothing arrives for [`SILENCE`].
pub(super) const TARGET_BYTES: usize = 1024 * 1024;
pub(super) const SILENCE: Duration = Duration::from_millis(4);

/// The requests that idempotent producers, and Java's by default, keep in flight at most.
pub(super) const WINDOW: usize = 5;
/// The longest wait for that many.
pub(super) const WINDOW_WAIT: Duration = Duration::from_millis(5);
/// A wait for [`TARGET_BYTES`] counts as useful only if at least this many requests arrive.
pub(super) const MIN_REQUESTS: usize = WINDOW + 1;

/// The bytes within [`PERIOD`] that make a high rate: 20 MB a second.
pub(super) const HIGH_RATE: usize = 1_000_000;
/// The same for a wait for the window: 10 MB a second.
pub(super) const WINDOW_RATE: usize = HIGH_RATE / 2;
const PERIOD: Duration = Duration::from_millis(50);

/// The initial and the maximum number of wasted waits before lingering is switched off. Each useful wait allows
/// [`FIRST_CREDIT`] more.
const FIRST_CREDIT: u8 = 4;
const FULL_CREDIT: u8 = 16;

/// The initial and the maximum backoff. It doubles until the client earns the full credit.
const FIRST_REST: Duration = Duration::from_millis(50);
const LONGEST_REST: Duration = Duration::from_secs(10);

/// One connection's recent history.
#[derive(Debug)]
pub(super) struct Linger {
    /// The bytes within [`PERIOD`] from which it is on.
    high_rate: usize,
    /// The start of the present period, and its bytes.
    period: (Instant, usize),
    /// The moment until which the rate counts as high.
    busy_until: Instant,
    /// The number of wasted waits left before the next backoff.
    credit: u8,
    /// The end of the last backoff, and the length of the next.
    backoff: (Instant, Duration),
}

impl Linger {
    pub(super) fn new(high_rate: usize, now: Instant) -> Self {
        Self {
            high_rate,
            period: (now, 0),
            busy_until: now,
            credit: FIRST_CREDIT,
            backoff: (now, FIRST_REST),
        }
    }

    /// Returns true if the connection should wait for more requests.
    pub(super) fn is_on(&self, now: Instant) -> bool {
        (self.backoff.0..self.busy_until).contains(&now)
    }

    /// Counts the bytes of produce requests.
    pub(super) fn count(&mut self, bytes: usize, now: Instant) {
        if now - self.period.0 > PERIOD {
            self.period = (now, 0);
        }
        self.period.1 += bytes;
        if self.period.1 >= self.high_rate {
            (self.period, self.busy_until) = ((now, 0), now + 2 * PERIOD);
        }
    }

    /// Records a useful wait, during which the client went on sending.
    pub(super) fn useful_wait(&mut self) {
        self.credit = FULL_CREDIT.min(self.credit + FIRST_CREDIT);
        if self.credit == FULL_CREDIT {
            self.backoff.1 = FIRST_REST;
        }
    }

    /// Records a wasted wait, which may have held the client up.
    pub(super) fn wasted_wait(&mut self, now: Instant) {
        self.credit -= 1;
        if self.credit == 0 {
            let (_, length) = self.backoff;
            self.backoff = (now + length, LONGEST_REST.min(length * 2));
            self.credit = FIRST_CREDIT;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    /// Feeds `bytes` each millisecond for ten seconds, and returns the number of waits, which `end` judges.
    fn waits(bytes: usize, mut end: impl FnMut(&mut Linger, Instant)) -> usize {
        let start = Instant::now();
        let mut linger = Linger::new(HIGH_RATE, start);
        let mut waits = 0;
        for now in (0..10_000).map(|step| start + step * MS) {
            if linger.is_on(now) {
                waits += 1;
                end(&mut linger, now);
            }
            linger.count(bytes, now);
        }
        waits
    }

    #[test]
    fn a_client_below_the_high_rate_never_waits() {
        assert_eq!(waits(19_000, |linger, _| linger.useful_wait()), 0);
    }

    #[test]
    fn a_fast_client_is_gathered_although_its_bursts_end_in_misses() {
        let mut turn = 0;
        let every_third_hits = |linger: &mut Linger, now| {
            turn += 1;
            if turn % 3 == 0 {
                linger.useful_wait();
            } else {
                linger.wasted_wait(now);
            }
        };
        assert!(waits(100_000, every_third_hits) > 9_900);
    }

    #[test]
    fn a_fast_client_that_waits_for_responses_is_seldom_held_up() {
        assert_eq!(waits(100_000, Linger::wasted_wait), 32);
    }

    #[test]
    fn a_wait_for_the_window_begins_at_half_the_rate() {
        let start = Instant::now();
        let is_on = |rate, bytes| {
            let mut linger = Linger::new(rate, start);
            linger.count(bytes, start);
            linger.is_on(start)
        };
        assert!(is_on(WINDOW_RATE, HIGH_RATE / 2) && !is_on(HIGH_RATE, HIGH_RATE / 2));
        assert!(!is_on(WINDOW_RATE, HIGH_RATE / 2 - 1));
    }

    #[test]
    fn gathering_ends_with_the_high_rate() {
        let start = Instant::now();
        let mut linger = Linger::new(HIGH_RATE, start);
        linger.count(HIGH_RATE, start);
        assert!(linger.is_on(start + PERIOD) && !linger.is_on(start + 2 * PERIOD));
    }
}
