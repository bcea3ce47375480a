//! The handler of each API, with the decoding before it and the quota and the encoding after it.

use broker_protocol::{
    frame::{self, RequestHeader},
    messages::{ApiKey, FetchRequest, Message},
};
use bytes::{Bytes, BytesMut};

use super::{
    Context, acls, add_to_txn, alter_configs, alter_partition_reassignments,
    alter_replica_log_dirs, api_versions, client_quotas, consumer_group_describe,
    consumer_group_heartbeat, create_partitions, create_topics, delete_groups, delete_records,
    delete_topics, describe_cluster, describe_configs, describe_groups, describe_log_dirs,
    describe_producers, describe_topic_partitions, describe_transactions, elect_leaders, end_txn,
    fetch, find_coordinator, heartbeat, incremental_alter_configs, init_producer_id, join_group,
    leave_group, list_groups, list_offsets, list_partition_reassignments, list_transactions,
    metadata, mirror_append, mirror_begin, mirror_move_start, mirror_source_ends, offset_commit,
    offset_delete, offset_fetch, offset_for_leader_epoch,
    reply::{FatalRequestError, Reply, reply, reply_into},
    sasl_authenticate, sasl_handshake, scram_users, sync_group,
    throttle::{Throttle, announce},
    txn_offset_commit, write_txn_markers,
};
use crate::access::quota::QuotaKind;

/// A request in a version that is served.
pub(super) struct RoutedRequest<'a> {
    pub(super) context: &'a Context<'a>,
    pub(super) header: &'a RequestHeader,
    pub(super) throttle: &'a Throttle<'a>,
}

/// Returns the reply if the API is among the listed ones. The request is each handler's last argument.
macro_rules! route {
    ($call:ident, $api:ident, $body:ident; $($name:ident => $module:ident::$handler:ident($($argument:expr),*)$(.$await:tt)?,)+) => {$(
        if $api == ApiKey::$name {
            let request = Message::decode(&mut $body, $call.header.api_version)?;
            return $call.answer($module::$handler($call.context, $($argument,)* request)$(.$await)?, None);
        }
    )+};
}

impl RoutedRequest<'_> {
    /// Handles any request but Produce, which `dispatch` handles in batches.
    pub(super) async fn run(
        &self,
        api: ApiKey,
        mut body: Bytes,
    ) -> Result<Reply, FatalRequestError> {
        let version = self.header.api_version;
        if api == ApiKey::Fetch {
            return self.fetch(Message::decode(&mut body, version)?).await;
        }
        if api == ApiKey::MirrorAppend {
            let bytes = Some((QuotaKind::BytesIn, body.len()));
            return self.answer(
                mirror_append::handle(self.context, Message::decode(&mut body, version)?).await,
                bytes,
            );
        }
        // Only requests with records may enlarge every connection's future.
        Box::pin(self.coordinate(api, body)).await
    }

    async fn coordinate(&self, api: ApiKey, mut body: Bytes) -> Result<Reply, FatalRequestError> {
        let (version, client_id) = (self.header.api_version, self.header.client_id.as_ref());
        route! { self, api, body;
            ListOffsets => list_offsets::handle(version).await,
            Metadata => metadata::handle(version).await,
            ApiVersions => api_versions::handle(version),
            OffsetForLeaderEpoch => offset_for_leader_epoch::handle(),
            FindCoordinator => find_coordinator::handle(version).await,
            OffsetCommit => offset_commit::handle().await,
            OffsetFetch => offset_fetch::handle(version),
            JoinGroup => join_group::handle(version, client_id).await,
            Heartbeat => heartbeat::handle(),
            LeaveGroup => leave_group::handle(version),
            SyncGroup => sync_group::handle().await,
            ConsumerGroupHeartbeat => consumer_group_heartbeat::handle(version, client_id).await,
            InitProducerId => init_producer_id::handle(version).await,
            AddPartitionsToTxn => add_to_txn::partitions(version).await,
            AddOffsetsToTxn => add_to_txn::offsets(version).await,
            TxnOffsetCommit => txn_offset_commit::handle(version).await,
            EndTxn => end_txn::handle(version).await,
            WriteTxnMarkers => write_txn_markers::handle().await,
        }

        Box::pin(self.administer(api, body)).await
    }

    async fn administer(&self, api: ApiKey, mut body: Bytes) -> Result<Reply, FatalRequestError> {
        let version = self.header.api_version;
        route! { self, api, body;
            CreateTopics => create_topics::handle().await,
            DeleteTopics => delete_topics::handle(version).await,
            CreatePartitions => create_partitions::handle().await,
            DeleteRecords => delete_records::handle().await,
            DescribeTopicPartitions => describe_topic_partitions::handle(),
            DescribeConfigs => describe_configs::handle(),
            AlterConfigs => alter_configs::handle().await,
            IncrementalAlterConfigs => incremental_alter_configs::handle().await,
            DescribeGroups => describe_groups::handle(version),
            ConsumerGroupDescribe => consumer_group_describe::handle(),
            ListGroups => list_groups::handle(),
            DeleteGroups => delete_groups::handle().await,
            OffsetDelete => offset_delete::handle().await,
            DescribeProducers => describe_producers::handle(),
            DescribeTransactions => describe_transactions::handle(),
            ListTransactions => list_transactions::handle().await,
            DescribeCluster => describe_cluster::handle(),
            DescribeLogDirs => describe_log_dirs::handle().await,
            AlterReplicaLogDirs => alter_replica_log_dirs::handle().await,
            ElectLeaders => elect_leaders::handle(version).await,
            AlterPartitionReassignments => alter_partition_reassignments::handle().await,
            ListPartitionReassignments => list_partition_reassignments::handle(),
            DescribeAcls => acls::describe(),
            CreateAcls => acls::create().await,
            DeleteAcls => acls::delete().await,
            DescribeClientQuotas => client_quotas::describe(),
            AlterClientQuotas => client_quotas::alter().await,
            DescribeUserScramCredentials => scram_users::describe(),
            AlterUserScramCredentials => scram_users::alter().await,
            MirrorBegin => mirror_begin::handle().await,
            MirrorMoveStart => mirror_move_start::handle().await,
            MirrorSourceEnds => mirror_source_ends::handle().await,
        }
        if api == ApiKey::SaslHandshake {
            self.answer(sasl_handshake::too_late(), None)
        } else if api == ApiKey::SaslAuthenticate {
            self.answer(sasl_authenticate::too_late(), None)
        } else {
            Err(FatalRequestError::NotServed { api, version })
        }
    }

    async fn fetch(&self, mut request: FetchRequest) -> Result<Reply, FatalRequestError> {
        let version = self.header.api_version;
        request.max_bytes = self.throttle.limit_bytes_out(request.max_bytes);
        let is_throttled = self.throttle.holds_records_back();
        let mut fetched = fetch::handle(self.context, version, request, is_throttled).await;
        let pause = self
            .throttle
            .pause(Some((QuotaKind::BytesOut, fetched.record_bytes)));
        announce(&mut fetched.response, pause);
        let frame = BytesMut::with_capacity(fetch::size_of(&fetched.response));
        let mut reply = reply_into(frame, &fetched.response, version, self.header)?;
        reply.files = fetched.files();
        let missing = reply.files.iter().map(|(_, slice)| slice.len()).sum();
        frame::lengthen(&mut reply.frame, missing)?;
        Ok(Reply {
            permits: fetched.permits,
            pause,
            ..reply
        })
    }

    fn answer(
        &self,
        mut response: impl Message,
        bytes: Option<(QuotaKind, usize)>,
    ) -> Result<Reply, FatalRequestError> {
        let pause = self.throttle.pause(bytes);
        announce(&mut response, pause);
        Ok(Reply {
            pause,
            ..reply(&response, self.header.api_version, self.header)?
        })
    }
}
