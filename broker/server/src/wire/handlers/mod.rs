//! Request handlers, one file per API or family of APIs. This module lists the supported versions, `dispatch` and
//! `routes` take frames to handlers, `authorize` and `throttle` apply ACLs and quotas, and `reply` encodes responses.
//!
//! A handler turns a decoded request into a response, including per-topic and per-partition error codes. A
//! malformed request or an unsupported API or version closes the connection, as in Apache Kafka; clients
//! learn the supported versions from `ApiVersions`.

use std::{collections::HashSet, hash::Hash, net::SocketAddr, sync::Arc};

use broker_protocol::{ByteString, ErrorCode, messages::ApiKey};
use tokio_util::sync::CancellationToken;

use self::authorize::Resource;
use crate::{
    access::acl::Operation,
    cluster::metadata::{BrokerAddress, ClusterMetadata},
    config::{self, security::ListenerConfig},
    mirrored::Caller,
    security::Principal,
    shared::Shared,
};

mod acls;
mod add_to_txn;
mod alter_broker_configs;
mod alter_configs;
mod alter_partition_reassignments;
mod alter_replica_log_dirs;
mod api_versions;
mod authorize;
mod client_quotas;
mod consumer_group_describe;
mod consumer_group_heartbeat;
mod create_partitions;
mod create_topics;
mod delete_groups;
mod delete_records;
mod delete_topics;
mod describe_cluster;
mod describe_configs;
mod describe_groups;
mod describe_log_dirs;
mod describe_producers;
mod describe_topic_partitions;
mod describe_transactions;
mod dispatch;
mod elect_leaders;
mod end_txn;
mod fetch;
mod fetch_roles;
mod find_coordinator;
mod heartbeat;
mod incremental_alter_configs;
mod init_producer_id;
mod join_group;
mod leave_group;
mod list_groups;
mod list_offsets;
mod list_partition_reassignments;
mod list_transactions;
mod metadata;
mod mirror_append;
mod mirror_begin;
mod mirror_move_start;
mod mirror_source_ends;
mod offset_commit;
mod offset_delete;
mod offset_fetch;
mod offset_for_leader_epoch;
mod produce;
mod refusal;
mod reply;
mod routes;
mod sasl_authenticate;
mod sasl_handshake;
mod scram_users;
mod sync_group;
mod throttle;
mod txn_offset_commit;
mod write_txn_markers;

pub(crate) use dispatch::{Responses, authenticate, dispatch_all, has_records, is_produce};
pub(crate) use reply::{FatalRequestError, Reply};

/// The most characters of a client id in a message.
const MAX_SHOWN_ID_CHARS: usize = 64;

/// One row of the table of served versions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ServedApi {
    pub(crate) api: ApiKey,
    /// Lowest supported version.
    pub(crate) min: i16,
    /// Highest supported version.
    pub(crate) max: i16,
}

const fn served(api: ApiKey, min: i16, max: i16) -> ServedApi {
    ServedApi { api, min, max }
}

/// The APIs that `ApiVersions` advertises and [`dispatch`] handles. logferry's own APIs are advertised only
/// to its own client. Produce below version 3 returns an error, but is advertised because clients choose
/// codecs by the minimum version.
pub(crate) const SERVED: &[ServedApi] = &[
    served(ApiKey::Produce, 0, produce::MAX_VERSION),
    served(ApiKey::Fetch, 4, 18),
    served(ApiKey::ListOffsets, 1, 10),
    served(ApiKey::Metadata, 0, 13),
    served(ApiKey::OffsetCommit, 2, 9),
    served(ApiKey::OffsetFetch, 1, 9),
    served(ApiKey::FindCoordinator, 0, 4),
    served(ApiKey::JoinGroup, 0, 9),
    served(ApiKey::Heartbeat, 0, 4),
    served(ApiKey::LeaveGroup, 0, 5),
    served(ApiKey::SyncGroup, 0, 5),
    served(ApiKey::DescribeGroups, 0, 6),
    served(ApiKey::ListGroups, 0, 5),
    served(ApiKey::SaslHandshake, 0, 1),
    served(ApiKey::ApiVersions, 0, 4),
    served(ApiKey::CreateTopics, 2, 7),
    served(ApiKey::DeleteTopics, 1, 6),
    served(ApiKey::DeleteRecords, 0, 2),
    served(ApiKey::InitProducerId, 0, 5),
    served(ApiKey::OffsetForLeaderEpoch, 2, 4),
    served(ApiKey::AddPartitionsToTxn, 0, 5),
    served(ApiKey::AddOffsetsToTxn, 0, 4),
    served(ApiKey::EndTxn, 0, 5),
    served(ApiKey::WriteTxnMarkers, 1, 2),
    served(ApiKey::TxnOffsetCommit, 0, 5),
    served(ApiKey::DescribeAcls, 1, 3),
    served(ApiKey::CreateAcls, 1, 3),
    served(ApiKey::DeleteAcls, 1, 3),
    served(ApiKey::DescribeConfigs, 1, 4),
    served(ApiKey::AlterConfigs, 0, 2),
    served(ApiKey::AlterReplicaLogDirs, 1, 2),
    served(ApiKey::DescribeLogDirs, 1, 4),
    served(ApiKey::SaslAuthenticate, 0, 2),
    served(ApiKey::CreatePartitions, 0, 3),
    served(ApiKey::DeleteGroups, 0, 2),
    served(ApiKey::ElectLeaders, 0, 2),
    served(ApiKey::IncrementalAlterConfigs, 0, 1),
    served(ApiKey::AlterPartitionReassignments, 0, 1),
    served(ApiKey::ListPartitionReassignments, 0, 0),
    served(ApiKey::OffsetDelete, 0, 0),
    served(ApiKey::DescribeClientQuotas, 0, 1),
    served(ApiKey::AlterClientQuotas, 0, 1),
    served(ApiKey::DescribeUserScramCredentials, 0, 0),
    served(ApiKey::AlterUserScramCredentials, 0, 0),
    served(ApiKey::DescribeCluster, 0, 2),
    served(ApiKey::DescribeProducers, 0, 0),
    served(ApiKey::DescribeTransactions, 0, 0),
    served(ApiKey::ListTransactions, 0, 2),
    served(ApiKey::ConsumerGroupHeartbeat, 0, 1),
    served(ApiKey::ConsumerGroupDescribe, 0, 1),
    served(ApiKey::DescribeTopicPartitions, 0, 0),
    served(ApiKey::MirrorBegin, 0, 0),
    served(ApiKey::MirrorAppend, 0, 0),
    served(ApiKey::MirrorMoveStart, 0, 0),
    served(ApiKey::MirrorSourceEnds, 0, 0),
];

/// A request's origin and the resources available to it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Context<'a> {
    /// The shared broker state.
    pub(crate) broker: &'a Arc<Shared>,
    /// Cancelled at shutdown; waiting handlers then respond immediately.
    pub(crate) stop: &'a CancellationToken,
    /// The listener that the client connected to.
    pub(crate) listener: &'a ListenerConfig,
    /// The client's identity.
    pub(crate) principal: &'a Principal,
    /// The address of this broker that the client reached.
    pub(crate) local: SocketAddr,
    /// The client's address.
    pub(crate) peer: SocketAddr,
}

impl Context<'_> {
    /// Returns the client's identity for mirror permission checks.
    fn caller(&self) -> Caller<'_> {
        Caller {
            principal: self.principal,
            listener: &self.listener.name,
            address: self.peer.ip(),
        }
    }

    /// Returns the user and the address by which clients take turns.
    fn client(&self) -> (String, std::net::IpAddr) {
        (self.principal.name().to_owned(), self.peer.ip())
    }

    /// Names the client in a message for an operator.
    fn describe_client(&self, client_id: &str) -> String {
        let client_id: String = client_id.chars().take(MAX_SHOWN_ID_CHARS).collect();
        let address = self.peer.ip().to_canonical();
        format!("client {client_id:?} of {} at {address}", self.principal)
    }

    /// Returns the client's address as descriptions of groups show it.
    fn client_host(&self) -> ByteString {
        format!("/{}", self.peer.ip().to_canonical()).into()
    }

    /// Returns the live brokers as this client reaches them.
    fn layout(&self) -> ClusterMetadata {
        let Some(member) = &self.broker.member else {
            let (id, (host, port)) = (self.broker.config.node_id, self.advertised());
            return ClusterMetadata {
                nodes: vec![BrokerAddress {
                    id,
                    host,
                    port,
                    rack: None,
                }],
                controller: id,
                peer_placements: None,
            };
        };
        let view = member.view();
        let nodes = view.brokers.iter().filter_map(|(id, broker)| {
            let (host, port) = broker.node.host_and_port(&self.listener.name)?;
            Some(BrokerAddress {
                id: *id,
                host: host.to_owned(),
                port: port.into(),
                rack: broker.node.rack.clone(),
            })
        });
        // Without ZooKeeper nobody is known to be the controller, which tells operators of the outage.
        let controller = view.controller.filter(|_| member.has_live_session());
        ClusterMetadata {
            nodes: nodes.collect(),
            peer_placements: member.peer_placements(),
            controller: controller.map_or(-1, |(node, _)| node.brokerid),
        }
    }

    /// Returns the advertised host and port of the client's listener.
    fn advertised(&self) -> (String, i32) {
        let configured = self
            .listener
            .advertised
            .as_deref()
            .and_then(config::host_and_port);
        configured.map_or_else(
            || {
                (
                    self.local.ip().to_canonical().to_string(),
                    i32::from(self.local.port()),
                )
            },
            |(host, port)| (host.to_owned(), i32::from(port)),
        )
    }
}

/// Returns the code of an outcome, 0 for success.
fn code_of<T>(outcome: &Result<T, ErrorCode>) -> i16 {
    outcome.as_ref().err().map_or(0, |code| code.code())
}

/// Replaces `PRODUCER_FENCED` by its predecessor unless the client `knows` it.
fn fenced_as<T>(knows: bool, outcome: Result<T, ErrorCode>) -> Result<T, ErrorCode> {
    outcome.map_err(|code| {
        if code == ErrorCode::ProducerFenced && !knows {
            ErrorCode::InvalidProducerEpoch
        } else {
            code
        }
    })
}

/// Deduplicates a request's items, so a small request cannot produce an arbitrarily large response. Apache
/// Kafka mostly responds once per occurrence.
fn once_each<T, K: Eq + Hash>(mut named: Vec<T>, key: impl Fn(&T) -> K) -> Vec<T> {
    let mut seen = HashSet::new();
    named.retain(|one| seen.insert(key(one)));
    named
}

#[cfg(test)]
mod tests {
    use broker_protocol::messages::TABLE;

    use super::*;

    #[test]
    fn the_table_is_sorted_and_lies_within_what_the_codec_knows() {
        assert!(SERVED.is_sorted_by_key(|row| row.api));
        for row in SERVED {
            let (_, min, max, _) = TABLE.iter().find(|known| known.0 == row.api).unwrap();
            let lowest = if row.api == ApiKey::Produce {
                produce::MIN_VERSION
            } else {
                row.min
            };
            assert!(
                *min <= lowest && row.max <= *max && row.min <= row.max,
                "{row:?}"
            );
        }
    }
}
