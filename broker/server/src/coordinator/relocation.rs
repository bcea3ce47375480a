//! Moves the records of groups into the partition of `__consumer_offsets` that Kafka's rule gives them.
//!
//! Older data directories place groups by a different rule. At startup the broker copies the live records,
//! flushes the copies, and only then writes tombstones for the originals. After a crash in between, a key is
//! live in two partitions and the newer value wins.

use std::collections::HashMap;

use broker_protocol::ErrorCode;
use tracing::{info, warn};

use super::{
    journal::{OffsetsTopic, UndecidedEntries},
    records::{JournalEntry, RecordKey},
};

/// Reads every partition, moves misplaced records, and returns the live and the undecided entries. Blocks on the disk.
pub(super) fn read_and_relocate(
    topic: &OffsetsTopic,
) -> (impl Iterator<Item = JournalEntry>, UndecidedEntries) {
    let (mut placed, mut misplaced) = (HashMap::new(), HashMap::new());
    let undecided = topic.read_all(|index, entry| {
        let key = entry.key();
        match (
            topic.state.partition_for(key.group()) == index,
            entry.written_ms().is_some(),
        ) {
            (true, true) => placed.insert(key, entry),
            (true, false) => placed.remove(&key),
            (false, true) => misplaced.insert((index, key), entry),
            (false, false) => misplaced.remove(&(index, key)),
        };
    });
    let mut moves = Vec::new();
    for ((index, key), entry) in misplaced {
        // A partition that was not read whole may hold a newer value.
        if topic.check(key.group()).is_err() {
            continue;
        }
        if placed.get(&key).and_then(JournalEntry::written_ms) < entry.written_ms() {
            placed.insert(key.clone(), entry);
        }
        moves.push((index, key));
    }
    if !moves.is_empty() {
        match relocate(topic, &moves, &placed) {
            Ok(()) => info!(
                records = moves.len(),
                "groups moved to their partitions of __consumer_offsets"
            ),
            Err(code) => warn!(
                ?code,
                "cannot move groups to their partitions of __consumer_offsets; nothing is lost, and the next \
                 start retries"
            ),
        }
    }
    (placed.into_values(), undecided)
}

fn relocate(
    topic: &OffsetsTopic,
    moves: &[(i32, RecordKey)],
    placed: &HashMap<RecordKey, JournalEntry>,
) -> Result<(), ErrorCode> {
    for (_, key) in moves {
        let value = placed.get(key).and_then(JournalEntry::value);
        topic.append(
            topic.state.partition_for(key.group()),
            &[(key.clone(), value)],
            None,
        )?;
    }
    topic.flush()?;
    for (index, key) in moves {
        topic.append(*index, &[(key.clone(), None)], None)?;
    }
    topic.flush()
}
