//! Orders what the samples of several partitions show by the time of their records.

use crate::columns::source_table::{RecordTime, SampledEvent, SourcePosition};

#[derive(Debug)]
pub(super) struct Timeline<T>(Vec<Segment<T>>);

/// Consecutive samples with one value.
#[derive(Debug)]
struct Segment<T> {
    first: RecordTime,
    last: RecordTime,
    /// The database's position of the first, which orders the records of one millisecond across partitions.
    position: Option<SourcePosition>,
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

    pub(super) fn add(
        &mut self,
        time: RecordTime,
        value: T,
        position: impl FnOnce() -> Option<SourcePosition>,
    ) {
        match self.0.last_mut() {
            Some(segment) if segment.value == value && segment.last.offset < time.offset => {
                segment.first = segment.first.min(time);
                segment.last = segment.last.max(time);
            }
            _ => self.0.push(Segment {
                first: time,
                last: time,
                position: position(),
                value,
            }),
        }
    }

    /// Returns the value at both ends of each segment.
    pub(super) fn in_order(&self) -> Vec<(SampledEvent, &T)> {
        let mut ends: Vec<_> = self
            .0
            .iter()
            .flat_map(|segment| [(segment.first, segment), (segment.last, segment)])
            .collect();
        let has_positions = self.0.iter().all(|segment| segment.position.is_some());
        ends.sort_by_key(|(time, segment)| {
            (
                time.timestamp_ms,
                segment.position.as_ref().filter(|_| has_positions),
                time.offset,
            )
        });
        ends.into_iter()
            .map(|(time, segment)| {
                (
                    SampledEvent {
                        time,
                        position: segment.position.clone(),
                    },
                    &segment.value,
                )
            })
            .collect()
    }
}
