//! Tombstones that lack the columns of `current.key`. Each deletes the rows of the earlier records with its key's bytes.

use std::collections::HashMap;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use arrow_array::Array;
use arrow_array::cast::AsArray;
use foldhash::fast::RandomState;

use super::{EventHeaders, EventOrigin};

type KeyDigest = [u64; 2];

/// The last of them for each record key.
#[derive(Debug, Default)]
pub struct Tombstones(HashMap<KeyDigest, EventPlace, RandomState>);

#[derive(Debug, Clone, Copy)]
struct EventPlace {
    step: u64,
    run: u64,
    partition: i32,
    offset: i64,
    timestamp_ms: i64,
}

impl EventPlace {
    fn precedes(&self, other: &Self) -> bool {
        match self.partition == other.partition {
            true => (self.run, self.offset) < (other.run, other.offset),
            false => (self.step, self.timestamp_ms) <= (other.step, other.timestamp_ms),
        }
    }
}

fn locate(
    events: &EventHeaders,
    row: usize,
    origin: EventOrigin,
) -> Option<(KeyDigest, EventPlace)> {
    let keys = events
        .record_keys
        .as_binary_opt::<i32>()
        .filter(|keys| keys.is_valid(row))?;
    let hash =
        |seed: u8| BuildHasherDefault::<DefaultHasher>::new().hash_one((seed, keys.value(row)));
    let (partition, offset) = events.coordinates(row)?;
    let place = EventPlace {
        step: origin.step,
        run: origin.run,
        partition,
        offset,
        timestamp_ms: events.timestamp_ms(row),
    };
    Some(([0, 1].map(hash), place))
}

impl Tombstones {
    /// Returns false if the record's key was not stored.
    pub fn add(&mut self, events: &EventHeaders, row: usize, origin: EventOrigin) -> bool {
        let Some((key, place)) = locate(events, row, origin) else {
            return false;
        };
        if self.0.get(&key).is_none_or(|last| last.precedes(&place)) {
            self.0.insert(key, place);
        }
        true
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn bytes(&self) -> usize {
        self.0.capacity() * size_of::<(KeyDigest, EventPlace)>()
    }

    pub(super) fn remove(&self, events: &EventHeaders, row: usize, origin: EventOrigin) -> bool {
        let is_followed = |(key, place): (KeyDigest, EventPlace)| {
            self.0.get(&key).is_some_and(|last| place.precedes(last))
        };
        !self.is_empty() && locate(events, row, origin).is_some_and(is_followed)
    }
}
