//! The figures of a cluster's page that only the other brokers have: the sizes of their logs, and their groups.

use std::collections::HashMap;

use broker_protocol::messages::describe_log_dirs::DescribeLogDirsRequest;
use broker_protocol::messages::list_groups::ListGroupsRequest;
use broker_protocol::messages::offset_fetch::{OffsetFetchRequest, OffsetFetchRequestGroup};
use broker_replication::BrokerId;
use futures::future::join_all;
use tokio::runtime::Handle;
use tokio::time::timeout;

use super::lag::{GroupCommits, PEER_TIMEOUT};
use crate::cluster::member::Member;
use crate::shared::Shared;

#[derive(Default)]
pub(super) struct PeerFigures {
    /// The bytes of the partitions that they lead, by topic.
    pub(super) bytes: HashMap<String, u64>,
    pub(super) commits: Vec<GroupCommits>,
    /// The brokers that did not answer.
    pub(super) silent: Vec<BrokerId>,
}

impl PeerFigures {
    /// Blocks, so it must run on the pool.
    pub(super) fn collect(shared: &Shared) -> Self {
        let mut all = Self::default();
        let (Some(member), Ok(runtime)) = (&shared.member, Handle::try_current()) else {
            return all;
        };
        let view = member.view();
        let others = view.brokers.keys().filter(|id| **id != member.id());
        let asked = others.map(async |id| {
            (
                *id,
                timeout(PEER_TIMEOUT / 2, Self::of(shared, member, *id)).await,
            )
        });
        for (id, answer) in runtime.block_on(join_all(asked)) {
            let Ok(Some(figures)) = answer else {
                all.silent.push(id);
                continue;
            };
            all.commits.extend(figures.commits);
            for (topic, bytes) in figures.bytes {
                *all.bytes.entry(topic).or_default() += bytes;
            }
        }
        all
    }

    async fn of(shared: &Shared, member: &Member, id: BrokerId) -> Option<Self> {
        let mut figures = Self::default();
        let described = member
            .call(id, DescribeLogDirsRequest { topics: None }, PEER_TIMEOUT)
            .await
            .filter(|response| response.error_code == 0)?;
        for topic in described.results.iter().flat_map(|dir| &dir.topics) {
            let led = topic
                .partitions
                .iter()
                .filter(|log| !log.is_future_key)
                .filter(|log| shared.other_leader(&topic.name, log.partition_index) == Some(id));
            *figures.bytes.entry(topic.name.to_string()).or_default() += led
                .map(|log| log.partition_size.unsigned_abs())
                .sum::<u64>();
        }
        let listed = member
            .call(id, ListGroupsRequest::default(), PEER_TIMEOUT)
            .await?
            .groups
            .into_iter();
        let groups = listed.map(|group| OffsetFetchRequestGroup {
            group_id: group.group_id,
            topics: None,
            ..Default::default()
        });
        let request = OffsetFetchRequest {
            groups: groups.collect(),
            ..Default::default()
        };
        for group in member.call(id, request, PEER_TIMEOUT).await?.groups {
            for commits in group.topics {
                let topic = shared.topics.get(&commits.name);
                let offsets = commits
                    .partitions
                    .iter()
                    .map(|one| (one.partition_index, one.committed_offset));
                figures
                    .commits
                    .extend(topic.map(|topic| (group.group_id.clone(), topic, offsets.collect())));
            }
        }
        Some(figures)
    }
}
