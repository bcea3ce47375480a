//! Requests and responses, one file per API, each a table that reads like Kafka's own message JSON.
//!
//! Names, versions, defaults and order of fields are Kafka's. Three things to know:
//! - [`Default`] gives Kafka's default values. A nullable field without a default of its own starts *empty*, not null:
//!   `InitProducerIdRequest::default().transactional_id` is `Some("")`, so say `None` where null is meant.
//! - The `mirror_…` APIs are logferry extensions. Their keys are far above Kafka's, and they follow the same
//!   rules ([`ApiKey::is_ours`]).
//! - Encoding fails if the requested version cannot express a value, unless Kafka marks the field as
//!   ignorable. No other value is silently dropped.

use std::fmt::Debug;

use bytes::{Bytes, BytesMut};

pub use self::payload::{Hole, Payload};
use crate::primitives::{DecodeError, EncodeError};

mod payload;
#[macro_use]
mod table;
#[cfg(test)]
pub(crate) mod sample;
#[cfg(test)]
mod tests;
pub(crate) mod wire;

/// The imports that the generated code needs.
mod prelude {
    pub(super) use bytes::{Bytes, BytesMut};
    pub(super) use bytestring::ByteString;
    pub(super) use uuid::Uuid;

    pub(super) use super::wire::{Form, TaggedFields, Wire, read_tagged_fields, read_whole};
    pub(super) use crate::primitives::{DecodeError, DecodeFault, EncodeError, EncodeFault};
}

/// One request or response, in all its versions.
pub trait Message: Default + Clone + Debug + PartialEq + Send + Sync + 'static {
    /// Kafka's number of the API.
    const API_KEY: i16;
    /// Kafka's name of the message, such as `FetchRequest`.
    const NAME: &'static str;
    /// Lowest version known.
    const MIN_VERSION: i16;
    /// Highest version known.
    const MAX_VERSION: i16;
    /// First version with compact lengths and tagged fields.
    const FIRST_FLEXIBLE_VERSION: i16;

    /// Returns true if the version has compact lengths and tagged fields.
    fn flexible(version: i16) -> bool {
        version >= Self::FIRST_FLEXIBLE_VERSION
    }

    /// Appends the message, without header or length prefix. On an error `out` holds a part of it.
    ///
    /// # Errors
    /// The version is unknown or cannot express a value, or a length exceeds its field.
    fn encode(&self, out: &mut BytesMut, version: i16) -> Result<(), EncodeError>;

    /// Decodes the message and leaves any following bytes in `buf`. Strings and byte strings share memory
    /// with `buf`. Never panics, and never preallocates more than the size of `buf`.
    ///
    /// # Errors
    /// The version is unknown, or the bytes are not such a message.
    fn decode(buf: &mut Bytes, version: i16) -> Result<Self, DecodeError>;

    /// Calls `note` with every error code in the message, at any nesting level, including 0 for success.
    fn error_codes(&self, note: &mut dyn FnMut(i16));

    /// Sets the field `throttle_time_ms`, if the message has one.
    fn set_throttle_time_ms(&mut self, _milliseconds: i32) {}

    /// Returns the field `throttle_time_ms`; 0 if the message has none.
    fn throttle_time_ms(&self) -> i32 {
        0
    }
}

/// A message that has a response.
pub trait Request: Message {
    /// The response type.
    type Response: Message;
}

macro_rules! apis {
    ($($api:ident = $module:ident, $request:ident => $response:ident;)+) => {
        $(
            pub mod $module;
            pub use $module::{$request, $response};
        )+

        /// The APIs this crate has messages for.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[repr(i16)]
        #[non_exhaustive]
        pub enum ApiKey {
            $(
                #[doc = concat!("[`", stringify!($request), "`]")]
                $api = <$request as Message>::API_KEY,
            )+
        }

        impl ApiKey {
            /// The API with this number, if known here.
            pub const fn from_i16(key: i16) -> Option<Self> {
                match key {
                    $(<$request as Message>::API_KEY => Some(Self::$api),)+
                    _ => None,
                }
            }

            /// Kafka's name, such as `Fetch`.
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$api => stringify!($api),)+
                }
            }

            /// First version with compact lengths, tagged fields and flexible headers.
            pub const fn first_flexible_version(self) -> i16 {
                match self {
                    $(Self::$api => $module::FIRST_FLEXIBLE_VERSION,)+
                }
            }
        }

        /// Every API: key, lowest and highest version known here, first flexible version. In order of the key.
        pub const TABLE: &[(ApiKey, i16, i16, i16)] = &[
            $((
                ApiKey::$api,
                $module::MIN_VERSION,
                $module::MAX_VERSION,
                $module::FIRST_FLEXIBLE_VERSION,
            ),)+
        ];

        #[cfg(test)]
        pub(crate) const MESSAGE_NAMES: &[&str] =
            &[$(<$request as Message>::NAME, <$response as Message>::NAME),+];
    };
}

apis! {
    Produce = produce, ProduceRequest => ProduceResponse;
    Fetch = fetch, FetchRequest => FetchResponse;
    ListOffsets = list_offsets, ListOffsetsRequest => ListOffsetsResponse;
    Metadata = metadata, MetadataRequest => MetadataResponse;
    OffsetCommit = offset_commit, OffsetCommitRequest => OffsetCommitResponse;
    OffsetFetch = offset_fetch, OffsetFetchRequest => OffsetFetchResponse;
    FindCoordinator = find_coordinator, FindCoordinatorRequest => FindCoordinatorResponse;
    JoinGroup = join_group, JoinGroupRequest => JoinGroupResponse;
    Heartbeat = heartbeat, HeartbeatRequest => HeartbeatResponse;
    LeaveGroup = leave_group, LeaveGroupRequest => LeaveGroupResponse;
    SyncGroup = sync_group, SyncGroupRequest => SyncGroupResponse;
    DescribeGroups = describe_groups, DescribeGroupsRequest => DescribeGroupsResponse;
    ListGroups = list_groups, ListGroupsRequest => ListGroupsResponse;
    SaslHandshake = sasl_handshake, SaslHandshakeRequest => SaslHandshakeResponse;
    ApiVersions = api_versions, ApiVersionsRequest => ApiVersionsResponse;
    CreateTopics = create_topics, CreateTopicsRequest => CreateTopicsResponse;
    DeleteTopics = delete_topics, DeleteTopicsRequest => DeleteTopicsResponse;
    DeleteRecords = delete_records, DeleteRecordsRequest => DeleteRecordsResponse;
    InitProducerId = init_producer_id, InitProducerIdRequest => InitProducerIdResponse;
    OffsetForLeaderEpoch = offset_for_leader_epoch,
        OffsetForLeaderEpochRequest => OffsetForLeaderEpochResponse;
    AddPartitionsToTxn = add_partitions_to_txn, AddPartitionsToTxnRequest => AddPartitionsToTxnResponse;
    AddOffsetsToTxn = add_offsets_to_txn, AddOffsetsToTxnRequest => AddOffsetsToTxnResponse;
    EndTxn = end_txn, EndTxnRequest => EndTxnResponse;
    WriteTxnMarkers = write_txn_markers, WriteTxnMarkersRequest => WriteTxnMarkersResponse;
    TxnOffsetCommit = txn_offset_commit, TxnOffsetCommitRequest => TxnOffsetCommitResponse;
    DescribeAcls = describe_acls, DescribeAclsRequest => DescribeAclsResponse;
    CreateAcls = create_acls, CreateAclsRequest => CreateAclsResponse;
    DeleteAcls = delete_acls, DeleteAclsRequest => DeleteAclsResponse;
    DescribeConfigs = describe_configs, DescribeConfigsRequest => DescribeConfigsResponse;
    AlterConfigs = alter_configs, AlterConfigsRequest => AlterConfigsResponse;
    AlterReplicaLogDirs = alter_replica_log_dirs,
        AlterReplicaLogDirsRequest => AlterReplicaLogDirsResponse;
    DescribeLogDirs = describe_log_dirs, DescribeLogDirsRequest => DescribeLogDirsResponse;
    SaslAuthenticate = sasl_authenticate, SaslAuthenticateRequest => SaslAuthenticateResponse;
    CreatePartitions = create_partitions, CreatePartitionsRequest => CreatePartitionsResponse;
    DeleteGroups = delete_groups, DeleteGroupsRequest => DeleteGroupsResponse;
    ElectLeaders = elect_leaders, ElectLeadersRequest => ElectLeadersResponse;
    IncrementalAlterConfigs = incremental_alter_configs,
        IncrementalAlterConfigsRequest => IncrementalAlterConfigsResponse;
    AlterPartitionReassignments = alter_partition_reassignments,
        AlterPartitionReassignmentsRequest => AlterPartitionReassignmentsResponse;
    ListPartitionReassignments = list_partition_reassignments,
        ListPartitionReassignmentsRequest => ListPartitionReassignmentsResponse;
    OffsetDelete = offset_delete, OffsetDeleteRequest => OffsetDeleteResponse;
    DescribeClientQuotas = describe_client_quotas,
        DescribeClientQuotasRequest => DescribeClientQuotasResponse;
    AlterClientQuotas = alter_client_quotas,
        AlterClientQuotasRequest => AlterClientQuotasResponse;
    DescribeUserScramCredentials = describe_user_scram_credentials,
        DescribeUserScramCredentialsRequest => DescribeUserScramCredentialsResponse;
    AlterUserScramCredentials = alter_user_scram_credentials,
        AlterUserScramCredentialsRequest => AlterUserScramCredentialsResponse;
    DescribeCluster = describe_cluster, DescribeClusterRequest => DescribeClusterResponse;
    DescribeProducers = describe_producers, DescribeProducersRequest => DescribeProducersResponse;
    DescribeTransactions = describe_transactions,
        DescribeTransactionsRequest => DescribeTransactionsResponse;
    ListTransactions = list_transactions, ListTransactionsRequest => ListTransactionsResponse;
    ConsumerGroupHeartbeat = consumer_group_heartbeat,
        ConsumerGroupHeartbeatRequest => ConsumerGroupHeartbeatResponse;
    ConsumerGroupDescribe = consumer_group_describe,
        ConsumerGroupDescribeRequest => ConsumerGroupDescribeResponse;
    DescribeTopicPartitions = describe_topic_partitions,
        DescribeTopicPartitionsRequest => DescribeTopicPartitionsResponse;
    MirrorBegin = mirror_begin, MirrorBeginRequest => MirrorBeginResponse;
    MirrorAppend = mirror_append, MirrorAppendRequest => MirrorAppendResponse;
    MirrorMoveStart = mirror_move_start, MirrorMoveStartRequest => MirrorMoveStartResponse;
    MirrorSourceEnds = mirror_source_ends, MirrorSourceEndsRequest => MirrorSourceEndsResponse;
}

/// The first API key of logferry's extensions.
const FIRST_OF_OURS: i16 = 20_000;

impl ApiKey {
    /// The number on the wire.
    pub const fn code(self) -> i16 {
        self as i16
    }

    /// Returns true for a logferry extension, which Kafka does not have.
    pub const fn is_ours(self) -> bool {
        self.code() >= FIRST_OF_OURS
    }
}
