//! Orders what the samples of several partitions show by the time of their records.

use crate::columns::source_table::{RecordTime, SampledEvent};
use crate::current::EventSource;

#[derive(Debug)]
pub(super) struct Timeline<T>(Vec<Segment<T>>);

/// Consecutive samples with one value.
#[derive(Debug)]
struct Segment<T> {
    first: RecordTime,
    last: RecordTime,
    /// That of the first. Its position orders the records of one millisecond across partitions.
    source: EventSource,
    value: T,
}

impl<T> Default for Timeline<T> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

impl<T: PartialEq> Timeline<T> {
    pub(super) const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn add(&mut self, time: RecordTime, value: T, source: impl FnOnce() -> EventSource) {
        match self.0.last_mut() {
            Some(segment) if segment.value == value && segment.last.offset < time.offset => {
                segment.first = segment.first.min(time);
                segment.last = segment.last.max(time);
            }
            _ => self.0.push(Segment {
                first: time,
                last: time,
                source: source(),
                value,
            }),
        }
    }

    /// Returns the first shard and the value at both ends of each segment.
    pub(super) fn in_order(&self) -> Vec<(SampledEvent, &str, &T)> {
        let mut ends: Vec<_> = self
            .0
            .iter()
            .flat_map(|segment| [(segment.first, segment), (segment.last, segment)])
            .collect();
        let has_positions = self
            .0
            .iter()
            .all(|segment| segment.source.position.is_some());
        ends.sort_by_key(|(time, segment)| {
            (
                time.timestamp_ms,
                segment.source.position.as_ref().filter(|_| has_positions),
                time.offset,
            )
        });
        ends.into_iter()
            .map(|(time, segment)| {
                (
                    SampledEvent {
                        time,
                        position: segment.source.position.clone(),
                    },
                    &*segment.source.shard,
                    &segment.value,
                )
            })
            .collect()
    }
}
