//! Estimates who fills a disk, from samples of its appends.
//!
//! The counts are halved after each GiB of appends, not after a time. A full disk takes no appends, so it keeps its counts.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};

use broker_common::sync::Mutex;
use broker_protocol::TopicName;

/// The bytes for which one sample stands.
const SAMPLE_BYTES: u64 = 256 << 10;
/// The bytes after which all samples count half. It also bounds their number.
const HALF_LIFE_BYTES: u64 = 1 << 30;

#[derive(Debug, Default)]
pub(crate) struct RecentWrites {
    bytes: AtomicU64,
    /// The number of samples by topic and writer.
    samples: Mutex<HashMap<(TopicName, String), u64>>,
}

/// One writer's part of the recent appends.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct WriteShare {
    pub(crate) topic: TopicName,
    pub(crate) writer: String,
    pub(crate) percent: u64,
}

impl RecentWrites {
    /// Counts an append. `writer` is called only for a sample.
    pub(crate) fn add(&self, topic: &TopicName, bytes: usize, writer: impl FnOnce() -> String) {
        let before = self.bytes.fetch_add(bytes as u64, Ordering::Relaxed);
        let crossings = |step: u64| (before % step + bytes as u64) / step;
        if crossings(SAMPLE_BYTES) == 0 {
            return;
        }

        let key = (topic.clone(), writer());
        let mut samples = self.samples.lock();
        if crossings(HALF_LIFE_BYTES) > 0 {
            samples.values_mut().for_each(|count| *count /= 2);
            samples.retain(|_, count| *count > 0);
        }
        *samples.entry(key).or_default() += crossings(SAMPLE_BYTES);
    }

    /// Returns the `count` largest shares, the largest first.
    pub(crate) fn largest(&self, count: usize) -> Vec<WriteShare> {
        let samples = self.samples.lock();
        let total: u64 = samples.values().sum();
        let mut ranked = Vec::from_iter(samples.iter());
        ranked.sort_by_key(|(key, samples)| (Reverse(**samples), *key));
        ranked
            .into_iter()
            .take(count)
            .map(|((topic, writer), samples)| WriteShare {
                topic: topic.clone(),
                writer: writer.clone(),
                percent: samples * 100 / total,
            })
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shares_follow_the_bytes_and_old_writers_are_forgotten() {
        let writes = RecentWrites::default();
        let topic = TopicName::new("t").unwrap();
        let shares = || {
            let largest = writes.largest(9).into_iter();
            Vec::from_iter(largest.map(|share| (share.writer, (share.percent + 5) / 10)))
        };
        for _ in 0..100_000 {
            writes.add(&topic, 901, || "large".to_owned());
            writes.add(&topic, 100, || "small".to_owned());
        }
        assert_eq!(shares(), [("large".to_owned(), 9), ("small".to_owned(), 1)]);

        for _ in 0..10_000 {
            writes.add(&topic, 1 << 20, || "new".to_owned());
        }
        assert_eq!(shares(), [("new".to_owned(), 10)]);
    }
}
