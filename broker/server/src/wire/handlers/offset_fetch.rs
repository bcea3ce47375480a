//! `OffsetFetch` 1–9: a group's committed offsets, or −1 if there is none. Version 8 adds multiple groups.
//!
//! A client that requires stable offsets gets `UNSTABLE_OFFSET_COMMIT` for a partition with an offset in an open
//! transaction, and retries (KIP-447).

use std::collections::{BTreeMap, BTreeSet};

use broker_protocol::{
    ByteString, ErrorCode,
    messages::{
        OffsetFetchRequest, OffsetFetchResponse,
        offset_fetch::{
            OffsetFetchRequestGroup, OffsetFetchRequestTopics, OffsetFetchResponseGroup,
            OffsetFetchResponsePartition, OffsetFetchResponsePartitions, OffsetFetchResponseTopic,
            OffsetFetchResponseTopics,
        },
    },
};

use super::{Context, Operation, Resource, code_of, once_each};
use crate::coordinator::Group;

/// First version that asks for several groups.
const SEVERAL: i16 = 8;
/// First version with an error of the group as a whole.
const GROUP_ERROR: i16 = 2;

pub(super) fn handle(
    context: &Context<'_>,
    version: i16,
    request: OffsetFetchRequest,
) -> OffsetFetchResponse {
    let reading = OffsetReader {
        context,
        is_stable: request.require_stable,
    };
    if version >= SEVERAL {
        let groups = once_each(request.groups, |group| group.group_id.clone());
        let groups = groups.into_iter().map(|group| reading.fetch(&once(group)));
        return OffsetFetchResponse {
            groups: groups.collect(),
            ..OffsetFetchResponse::default()
        };
    }
    let topics = request.topics.map(|topics| {
        let topics = topics.into_iter().map(|topic| OffsetFetchRequestTopics {
            name: topic.name,
            partition_indexes: topic.partition_indexes,
        });
        topics.collect()
    });
    let group = once(OffsetFetchRequestGroup {
        group_id: request.group_id,
        topics,
        ..OffsetFetchRequestGroup::default()
    });
    respond_to_one(&reading, version, &group, reading.fetch(&group))
}

/// Deduplicates a group's topics and partitions.
fn once(group: OffsetFetchRequestGroup) -> OffsetFetchRequestGroup {
    let topics = group.topics.map(|topics| {
        let mut topics = once_each(topics, |topic| topic.name.clone());
        for topic in &mut topics {
            topic.partition_indexes =
                once_each(std::mem::take(&mut topic.partition_indexes), |index| *index);
        }
        topics
    });
    OffsetFetchRequestGroup { topics, ..group }
}

/// One request's terms.
struct OffsetReader<'a> {
    context: &'a Context<'a>,
    is_stable: bool,
}

impl OffsetReader<'_> {
    fn fetch(&self, wanted: &OffsetFetchRequestGroup) -> OffsetFetchResponseGroup {
        let read = |group: &Group| {
            group.check_reader(
                wanted.member_id.as_deref().unwrap_or_default(),
                wanted.member_epoch,
            )?;
            Ok(self.topics(Some(group), wanted))
        };
        let allowed = self
            .context
            .check(Operation::Describe, Resource::Group(&wanted.group_id));
        let found = allowed.and_then(|()| self.context.broker.groups.look(&wanted.group_id, read));
        let topics = found.and_then(|found| found.unwrap_or_else(|| Ok(self.topics(None, wanted))));
        OffsetFetchResponseGroup {
            group_id: wanted.group_id.clone(),
            error_code: code_of(&topics),
            topics: topics.unwrap_or_default(),
        }
    }

    fn topics(
        &self,
        group: Option<&Group>,
        wanted: &OffsetFetchRequestGroup,
    ) -> Vec<OffsetFetchResponseTopics> {
        if let Some(named) = &wanted.topics {
            return named
                .iter()
                .map(|topic| self.topic(group, &topic.name, &topic.partition_indexes))
                .collect();
        }
        let mut all: BTreeMap<&ByteString, BTreeSet<i32>> = BTreeMap::new();
        if let Some(group) = group {
            all.extend(
                group
                    .offsets
                    .topics()
                    .map(|(name, partitions)| (name, partitions.keys().copied().collect())),
            );
            for (name, index) in group.offsets.pending.keys().filter(|_| self.is_stable) {
                all.entry(name).or_default().insert(*index);
            }
        }
        all.retain(|name, _| self.context.may(Operation::Describe, Resource::Topic(name)));
        all.iter()
            .map(|(name, indexes)| self.topic(group, name, indexes))
            .collect()
    }

    fn topic<'i>(
        &self,
        group: Option<&Group>,
        name: &ByteString,
        indexes: impl IntoIterator<Item = &'i i32>,
    ) -> OffsetFetchResponseTopics {
        let allowed = self
            .context
            .check(Operation::Describe, Resource::Topic(name));
        let partitions = indexes.into_iter().map(|&partition_index| {
            let found = allowed.and_then(|()| match group {
                Some(group)
                    if self.is_stable
                        && group
                            .offsets
                            .pending
                            .contains(&(name.clone(), partition_index)) =>
                {
                    Err(ErrorCode::UnstableOffsetCommit)
                }
                _ => Ok(group.and_then(|group| group.offsets.get(name, partition_index))),
            });
            let committed = found.unwrap_or_default();
            OffsetFetchResponsePartitions {
                partition_index,
                committed_offset: committed.map_or(-1, |committed| committed.offset),
                committed_leader_epoch: committed.map_or(-1, |committed| committed.leader_epoch),
                metadata: Some(
                    committed.map_or_else(ByteString::new, |committed| committed.metadata.clone()),
                ),
                error_code: code_of(&found),
            }
        });
        OffsetFetchResponseTopics {
            name: name.clone(),
            partitions: partitions.collect(),
        }
    }
}

/// The form of versions 1–7. Version 1 has no error of the group, so each partition carries it.
fn respond_to_one(
    reading: &OffsetReader<'_>,
    version: i16,
    wanted: &OffsetFetchRequestGroup,
    group: OffsetFetchResponseGroup,
) -> OffsetFetchResponse {
    let error_code = group.error_code;
    let failed = version < GROUP_ERROR && error_code != ErrorCode::None.code();
    let topics = if failed {
        reading.topics(None, wanted)
    } else {
        group.topics
    };
    let topics = topics.into_iter().map(|topic| {
        let partitions = topic.partitions.into_iter();
        let partitions = partitions.map(|partition| OffsetFetchResponsePartition {
            partition_index: partition.partition_index,
            committed_offset: partition.committed_offset,
            committed_leader_epoch: partition.committed_leader_epoch,
            metadata: partition.metadata,
            error_code: if failed {
                error_code
            } else {
                partition.error_code
            },
        });
        OffsetFetchResponseTopic {
            name: topic.name,
            partitions: partitions.collect(),
        }
    });
    OffsetFetchResponse {
        topics: topics.collect(),
        error_code,
        ..OffsetFetchResponse::default()
    }
}
