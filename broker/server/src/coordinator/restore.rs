//! Rebuilds groups from the live entries of `__consumer_offsets`.

use std::collections::{BTreeMap, HashMap};

use broker_protocol::ByteString;
use bytes::Bytes;
use tokio::time::Instant;

use super::{
    consumers::GroupPart,
    journal::UndecidedEntries,
    offsets::GroupOffsets,
    records::{JournalEntry, StoredGroup},
    state::Group,
};
use crate::config::groups::GroupConfig;

/// One group's entries.
#[derive(Default)]
struct GroupEntries {
    classic: Option<StoredGroup>,
    parts: BTreeMap<GroupPart, Bytes>,
    offsets: GroupOffsets,
}

/// Returns the groups that have members or offsets. Their members must send a heartbeat within their session timeout.
pub(super) fn restore(
    entries: impl Iterator<Item = JournalEntry>,
    undecided: UndecidedEntries,
    config: &GroupConfig,
    wall_ms: i64,
) -> impl Iterator<Item = Group> {
    let mut found: HashMap<ByteString, GroupEntries> = HashMap::new();
    let decided = entries.map(|entry| (None, entry));
    for (producer_id, entry) in
        decided.chain(undecided.into_iter().map(|(id, entry)| (Some(id), entry)))
    {
        match entry {
            JournalEntry::Group { group, stored } => {
                found.entry(group).or_default().classic = stored;
            }
            JournalEntry::Consumers { group, part, value } => {
                found
                    .entry(group)
                    .or_default()
                    .parts
                    .extend(value.map(|value| (part, value)));
            }
            JournalEntry::Offset {
                group,
                topic,
                partition,
                committed,
            } => {
                let offsets = &mut found.entry(group).or_default().offsets;
                match (producer_id, committed) {
                    (Some(id), Some(committed)) => {
                        offsets.pending.stage(id, (topic, partition), committed);
                    }
                    (None, Some(committed)) => offsets.insert(topic, partition, committed),
                    (_, None) => {}
                }
            }
        }
    }
    let now = Instant::now();
    let groups = found.into_iter().map(
        move |(
            id,
            GroupEntries {
                classic,
                parts,
                offsets,
            },
        )| {
            let mut group = match classic {
                Some(stored) => Group::restored(id, stored, now),
                None => Group::new(id, wall_ms),
            };
            group.restore_consumers(parts, now, config);
            group.offsets = offsets;
            group
        },
    );
    groups.filter(|group| !group.is_vacant())
}
