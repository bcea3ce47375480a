//! Sizes fetches by the delay to their broker.
//!
//! The next fetch of a partition can begin only when the last has ended, so its size and the round trip limit the
//! throughput. A near broker gets small fetches, which stay in the processor's cache.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use broker_common::sync::Mutex;

/// The size for a near broker, and the first size for any other.
pub(crate) const MIN_BYTES: usize = 2 << 20;
/// The throughput that the round trip alone should allow: 500 MB/s.
const BYTES_PER_MICROSECOND: u128 = 500;
/// The intended limit on the time of one response, which keeps a slow link far from the request timeout.
const MAX_TRANSFER: Duration = Duration::from_secs(1);

/// The sizes for the brokers of one client, by address.
#[derive(Debug, Default)]
pub(crate) struct FetchSizes(Mutex<HashMap<Arc<str>, Link>>);

#[derive(Debug)]
struct Link {
    /// The shortest one so far.
    round_trip: Duration,
    fetch_bytes: usize,
}

impl FetchSizes {
    /// Returns the size of the next fetch, before the caller's own limits.
    pub(crate) fn of(&self, address: &str) -> usize {
        self.0
            .lock()
            .get(address)
            .map_or(MIN_BYTES, |link| link.fetch_bytes)
    }

    /// Notes the size and the time of a response, or `None` for a failure.
    pub(crate) fn note(
        &self,
        address: &Arc<str>,
        round_trip: Duration,
        response: Option<(usize, Duration)>,
    ) {
        let mut links = self.0.lock();
        let link = links.entry(Arc::clone(address)).or_insert(Link {
            round_trip,
            fetch_bytes: MIN_BYTES,
        });
        let Some((bytes, took)) = response else {
            link.fetch_bytes = MIN_BYTES;
            return;
        };
        link.round_trip = link.round_trip.min(round_trip).min(took);
        let size = |bytes: u128| usize::try_from(bytes).unwrap_or(usize::MAX).max(MIN_BYTES);
        let mut possible = size(bytes as u128 * MAX_TRANSFER.as_micros() / took.as_micros().max(1));
        if took <= MAX_TRANSFER {
            // A small response does not show that the link is slow.
            possible = possible.max(link.fetch_bytes);
        }
        link.fetch_bytes = possible.min(size(link.round_trip.as_micros() * BYTES_PER_MICROSECOND));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_follow_the_delay_as_far_as_the_link_allows() {
        let (sizes, ms) = (FetchSizes::default(), Duration::from_millis);
        let next = |address: &str, round_trip, response| {
            sizes.note(&address.into(), ms(round_trip), response);
            sizes.of(address)
        };
        assert_eq!(next("near", 1, Some((MIN_BYTES, ms(3)))), MIN_BYTES);
        assert_eq!(next("slow", 30, Some((MIN_BYTES, ms(2_000)))), MIN_BYTES);
        assert_eq!(next("far", 30, Some((MIN_BYTES, ms(40)))), 15_000_000);
        assert_eq!(next("far", 30, Some((100, ms(500)))), 15_000_000);
        assert_eq!(next("far", 30, Some((15_000_000, ms(3_000)))), 5_000_000);
        assert_eq!(next("far", 30, None), MIN_BYTES);
    }
}
