//! Fuzzes every request and response in every version. The input is an API byte, a version byte and the
//! message. A decoded message must survive a round trip.

use broker_protocol::frame::RequestHeader;
use broker_protocol::messages::*;
use bytes::{Bytes, BytesMut};

fn round<M: Message>(bytes: &Bytes, version: i16) {
    let mut rest = bytes.clone();
    let Ok(message) = M::decode(&mut rest, version) else {
        return;
    };
    assert!(rest.len() <= bytes.len());
    let mut out = BytesMut::new();
    // NaN is not equal to itself; everything else must round-trip.
    let text = format!("{message:?}");
    message
        .encode(&mut out, version)
        .expect("decoded data encodes");
    let mut out = out.freeze();
    let again = M::decode(&mut out, version).expect("encoded data decodes");
    assert!(out.is_empty());
    assert_eq!(format!("{again:?}"), text);
}

macro_rules! both {
    ($api:expr, $bytes:expr, $version:expr; $($key:ident = $request:ident, $response:ident;)+) => {
        match $api {
            $(ApiKey::$key => {
                round::<$request>($bytes, $version);
                round::<$response>($bytes, $version);
            })+
            // A new API needs a row below.
            api => panic!("{api:?} is not fuzzed"),
        }
    };
}

/// Checks one input.
pub fn run(input: &[u8]) {
    let Some(([api, version], rest)) = input.split_first_chunk::<2>() else {
        return;
    };
    let bytes = Bytes::copy_from_slice(rest);
    let mut header = bytes.clone();
    drop(RequestHeader::decode(&mut header));
    let (api, min, max, _) = TABLE[usize::from(*api) % TABLE.len()];
    let version = min + i16::from(*version) % (max - min + 1);
    both!(api, &bytes, version;
        Produce = ProduceRequest, ProduceResponse;
        Fetch = FetchRequest, FetchResponse;
        ListOffsets = ListOffsetsRequest, ListOffsetsResponse;
        Metadata = MetadataRequest, MetadataResponse;
        OffsetCommit = OffsetCommitRequest, OffsetCommitResponse;
        OffsetFetch = OffsetFetchRequest, OffsetFetchResponse;
        FindCoordinator = FindCoordinatorRequest, FindCoordinatorResponse;
        JoinGroup = JoinGroupRequest, JoinGroupResponse;
        Heartbeat = HeartbeatRequest, HeartbeatResponse;
        LeaveGroup = LeaveGroupRequest, LeaveGroupResponse;
        SyncGroup = SyncGroupRequest, SyncGroupResponse;
        DescribeGroups = DescribeGroupsRequest, DescribeGroupsResponse;
        ListGroups = ListGroupsRequest, ListGroupsResponse;
        SaslHandshake = SaslHandshakeRequest, SaslHandshakeResponse;
        ApiVersions = ApiVersionsRequest, ApiVersionsResponse;
        CreateTopics = CreateTopicsRequest, CreateTopicsResponse;
        DeleteTopics = DeleteTopicsRequest, DeleteTopicsResponse;
        DeleteRecords = DeleteRecordsRequest, DeleteRecordsResponse;
        InitProducerId = InitProducerIdRequest, InitProducerIdResponse;
        OffsetForLeaderEpoch = OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse;
        AddPartitionsToTxn = AddPartitionsToTxnRequest, AddPartitionsToTxnResponse;
        AddOffsetsToTxn = AddOffsetsToTxnRequest, AddOffsetsToTxnResponse;
        EndTxn = EndTxnRequest, EndTxnResponse;
        TxnOffsetCommit = TxnOffsetCommitRequest, TxnOffsetCommitResponse;
        DescribeAcls = DescribeAclsRequest, DescribeAclsResponse;
        CreateAcls = CreateAclsRequest, CreateAclsResponse;
        DeleteAcls = DeleteAclsRequest, DeleteAclsResponse;
        DescribeConfigs = DescribeConfigsRequest, DescribeConfigsResponse;
        AlterConfigs = AlterConfigsRequest, AlterConfigsResponse;
        AlterReplicaLogDirs = AlterReplicaLogDirsRequest, AlterReplicaLogDirsResponse;
        DescribeLogDirs = DescribeLogDirsRequest, DescribeLogDirsResponse;
        SaslAuthenticate = SaslAuthenticateRequest, SaslAuthenticateResponse;
        CreatePartitions = CreatePartitionsRequest, CreatePartitionsResponse;
        DeleteGroups = DeleteGroupsRequest, DeleteGroupsResponse;
        ElectLeaders = ElectLeadersRequest, ElectLeadersResponse;
        IncrementalAlterConfigs = IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse;
        AlterPartitionReassignments = AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse;
        ListPartitionReassignments = ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse;
        OffsetDelete = OffsetDeleteRequest, OffsetDeleteResponse;
        DescribeClientQuotas = DescribeClientQuotasRequest, DescribeClientQuotasResponse;
        AlterClientQuotas = AlterClientQuotasRequest, AlterClientQuotasResponse;
        DescribeUserScramCredentials = DescribeUserScramCredentialsRequest, DescribeUserScramCredentialsResponse;
        AlterUserScramCredentials = AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse;
        DescribeCluster = DescribeClusterRequest, DescribeClusterResponse;
        DescribeProducers = DescribeProducersRequest, DescribeProducersResponse;
        WriteTxnMarkers = WriteTxnMarkersRequest, WriteTxnMarkersResponse;
        DescribeTransactions = DescribeTransactionsRequest, DescribeTransactionsResponse;
        ListTransactions = ListTransactionsRequest, ListTransactionsResponse;
        ConsumerGroupHeartbeat = ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse;
        ConsumerGroupDescribe = ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse;
        DescribeTopicPartitions = DescribeTopicPartitionsRequest, DescribeTopicPartitionsResponse;
        MirrorBegin = MirrorBeginRequest, MirrorBeginResponse;
        MirrorAppend = MirrorAppendRequest, MirrorAppendResponse;
        MirrorMoveStart = MirrorMoveStartRequest, MirrorMoveStartResponse;
        MirrorSourceEnds = MirrorSourceEndsRequest, MirrorSourceEndsResponse;
    );
}
