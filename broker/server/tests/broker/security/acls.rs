//! ACLs through Kafka's API. `tests/long acls` compares the verdicts with Apache Kafka's.

use broker_protocol::{
    messages::{
        self as api, CreateAclsRequest, DeleteAclsRequest, InitProducerIdRequest, MetadataRequest,
        Request, create_acls::AclCreation, delete_acls::DeleteAclsFilter,
    },
    sasl::{Secret, plain},
};
use broker_server::{BrokerConfig, SecurityProtocol};

use super::{
    PASSWORD, USER, listener, sasl,
    wire::{connect, handshake, token},
};
use crate::{
    groups::commit_request,
    support::{TestBroker, Wire, batch, error_in, errors, errors_in, name},
    transactions::{Producer, loaded},
};

const ALL: i8 = 2;
const READ: i8 = 3;
const WRITE: i8 = 4;
const ALTER: i8 = 7;
const DENY: i8 = 2;
const ALLOW: i8 = 3;
const DENIED: &str = "TOPIC_AUTHORIZATION_FAILED";

/// Makes clients without a login the administrators, and adds a listener for [`USER`].
pub(crate) fn guarded(config: &mut BrokerConfig) {
    (config.listeners, config.sasl) = (
        vec![listener(SecurityProtocol::SaslPlaintext)],
        Some(sasl()),
    );
    (config.acls.enabled, config.acls.super_users) = (true, vec!["User:ANONYMOUS".to_owned()]);
}

pub(crate) async fn as_user(broker: &TestBroker) -> Wire {
    let mut wire = connect(broker).await;
    handshake(&mut wire, "PLAIN", 1).await;
    assert_eq!(
        token(&mut wire, &plain::encode(USER, &Secret::new(PASSWORD)), 2).await,
        "NONE"
    );
    wire
}

/// Returns a broker with the topic `orders`, and the connections of an administrator and of [`USER`].
async fn with_orders(edit: impl FnOnce(&mut BrokerConfig)) -> (TestBroker, Wire, Wire) {
    let broker = TestBroker::start_with(|config| {
        guarded(config);
        edit(config);
    })
    .await;
    let (mut admin, user) = (loaded(&broker).await, as_user(&broker).await);
    admin.create_topic("orders", 1).await;
    (broker, admin, user)
}

pub(crate) fn topic_acl(topic: &str, operation: i8, permission_type: i8) -> AclCreation {
    AclCreation {
        resource_type: 2,
        resource_name: topic.into(),
        resource_pattern_type: 3,
        principal: format!("User:{USER}").into(),
        host: "*".into(),
        operation,
        permission_type,
    }
}

fn cluster_acl(operation: i8, permission_type: i8) -> AclCreation {
    AclCreation {
        resource_type: 4,
        ..topic_acl("kafka-cluster", operation, permission_type)
    }
}

pub(crate) fn any_acl() -> DeleteAclsFilter {
    DeleteAclsFilter {
        resource_type_filter: 1,
        resource_name_filter: None,
        pattern_type_filter: 1,
        principal_filter: None,
        host_filter: None,
        operation: 1,
        permission_type: 1,
    }
}

async fn try_create(wire: &mut Wire, acl: AclCreation) -> &'static str {
    error_in(
        &wire
            .call(
                &CreateAclsRequest {
                    creations: vec![acl],
                },
                3,
            )
            .await,
    )
}

pub(crate) async fn create(wire: &mut Wire, acl: AclCreation) {
    assert_eq!(try_create(wire, acl).await, "NONE");
}

/// Returns the letters of the operations that succeed on `orders`: write, read, describe.
async fn rights(wire: &mut Wire) -> String {
    let codes = [
        wire.produce("orders", 0, batch(&["x"])).await.error_code,
        wire.fetch("orders", 0, 0).await.error_code,
        wire.list_offset("orders", 0, -1).await.error_code,
    ];
    assert!(
        codes
            .iter()
            .all(|code| ["NONE", DENIED].contains(&name(*code))),
        "{codes:?}"
    );
    "wrd"
        .chars()
        .zip(codes)
        .filter(|(_, code)| *code == 0)
        .map(|(letter, _)| letter)
        .collect()
}

#[tokio::test]
async fn patterns_hosts_denials_and_implied_operations_decide_as_in_kafka() {
    let prefixed = |acl| AclCreation {
        resource_pattern_type: 4,
        ..acl
    };
    let from = |host: &str| AclCreation {
        host: host.into(),
        ..topic_acl("orders", READ, ALLOW)
    };
    let of = |principal: &str| AclCreation {
        principal: principal.into(),
        ..topic_acl("orders", READ, ALLOW)
    };
    // The ACLs, then the rights without and with allow_everyone_if_no_acl_found.
    let cases = [
        (vec![], ["", "wrd"]),
        (vec![topic_acl("orders", WRITE, ALLOW)], ["wd", "wd"]),
        (vec![topic_acl("ord", ALL, ALLOW)], ["", "wrd"]),
        (vec![prefixed(topic_acl("ord", READ, ALLOW))], ["rd", "rd"]),
        (vec![prefixed(topic_acl("*", ALL, ALLOW))], ["", "wrd"]),
        (
            vec![
                topic_acl("*", ALL, ALLOW),
                prefixed(topic_acl("o", WRITE, DENY)),
            ],
            ["rd", "rd"],
        ),
        (
            vec![topic_acl("orders", READ, ALLOW), topic_acl("*", ALL, DENY)],
            ["", ""],
        ),
        (vec![of("User:*")], ["rd", "rd"]),
        (vec![of("User:bob"), of("Group:alice")], ["", ""]),
        (vec![from("127.0.0.1")], ["rd", "rd"]),
        (vec![from("127.0.0.2")], ["", ""]),
    ];
    for (column, is_open) in [false, true].into_iter().enumerate() {
        let (_broker, mut admin, mut user) =
            with_orders(|config| config.acls.allow_everyone_if_no_acl_found = is_open).await;
        for (creations, expected) in cases.clone() {
            assert_eq!(
                error_in(
                    &admin
                        .call(
                            &CreateAclsRequest {
                                creations: creations.clone()
                            },
                            3
                        )
                        .await
                ),
                "NONE"
            );
            assert_eq!(rights(&mut user).await, expected[column], "{creations:?}");
            let deleted = admin
                .call(
                    &DeleteAclsRequest {
                        filters: vec![any_acl()],
                    },
                    3,
                )
                .await;
            assert_eq!(
                deleted.filter_results[0].matching_acls.len(),
                creations.len()
            );
        }
    }
}

/// Sends a request, and notes its API if the response has only refusals by the ACLs.
async fn note<R: Request>(refused: &mut Vec<i16>, wire: &mut Wire, version: i16, request: R) {
    let found = errors_in(&wire.call(&request, version).await);
    assert!(
        !found.is_empty()
            && found
                .iter()
                .all(|error| error.ends_with("_AUTHORIZATION_FAILED")),
        "{}: {found:?}",
        R::NAME
    );
    refused.push(R::API_KEY);
}

/// Sends each listed request, with these fields and the others' defaults.
macro_rules! refuse_all {
    ($refused:ident, $wire:ident; $($request:ident $version:literal { $($field:ident: $value:expr),* })+) => {
        $(note(&mut $refused, &mut $wire, $version, { let mut request = api::$request::default(); $(request.$field = $value;)* request }).await;)+
    };
}

/// Returns a list of one item with a default value, changed by `edit`.
fn one<T: Default>(edit: impl FnOnce(&mut T)) -> Vec<T> {
    let mut item = T::default();
    edit(&mut item);
    vec![item]
}

/// Like [`one`], for a topic named `orders` with one partition.
macro_rules! orders {
    ($topic:ty, $name:ident $(, $partitions:ident)?) => {
        one::<$topic>(|topic| { topic.$name = "orders".into(); $(topic.$partitions = one(|_| {});)? })
    };
}

#[tokio::test]
#[expect(
    unused_mut,
    clippy::too_many_lines,
    reason = "one row for each API, of which some set no field"
)]
async fn a_user_without_any_right_gets_nothing_from_any_api() {
    let (_broker, mut admin, mut wire) = with_orders(|_| {}).await;
    Producer::begin(&mut admin, true)
        .await
        .send(&mut admin, "orders", 0, "secret")
        .await;
    admin.call(&commit_request("readers", 1, &[0]), 9).await;
    let mut refused = Vec::new();
    refuse_all! { refused, wire;
        ProduceRequest 9 { transactional_id: None, acks: 1, topic_data: orders!(api::produce::TopicProduceData, name, partition_data) }
        FetchRequest 12 { topics: orders!(api::fetch::FetchTopic, topic, partitions) }
        ListOffsetsRequest 7 { topics: orders!(api::list_offsets::ListOffsetsTopic, name, partitions) }
        MetadataRequest 12 { topics: Some(one(|topic: &mut api::metadata::MetadataRequestTopic| topic.name = Some("new".into()))) }
        OffsetCommitRequest 9 { topics: orders!(api::offset_commit::OffsetCommitRequestTopic, name, partitions) }
        OffsetFetchRequest 9 { groups: one(|_| {}) }
        FindCoordinatorRequest 3 {}
        JoinGroupRequest 9 {}
        HeartbeatRequest 4 {}
        LeaveGroupRequest 5 {}
        SyncGroupRequest 5 {}
        DescribeGroupsRequest 6 { groups: one(|_| {}) }
        CreateTopicsRequest 7 { topics: orders!(api::create_topics::CreatableTopic, name) }
        DeleteTopicsRequest 5 { topic_names: vec!["orders".into()] }
        DeleteRecordsRequest 2 { topics: orders!(api::delete_records::DeleteRecordsTopic, name, partitions) }
        InitProducerIdRequest 5 { transactional_id: None }
        OffsetForLeaderEpochRequest 4 { topics: orders!(api::offset_for_leader_epoch::OffsetForLeaderTopic, topic, partitions) }
        AddPartitionsToTxnRequest 5 {}
        AddOffsetsToTxnRequest 4 {}
        EndTxnRequest 5 {}
        WriteTxnMarkersRequest 2 { markers: one(|marker: &mut api::write_txn_markers::WritableTxnMarker| marker.topics = orders!(api::write_txn_markers::WritableTxnMarkerTopic, name, partition_indexes)) }
        TxnOffsetCommitRequest 5 { topics: orders!(api::txn_offset_commit::TxnOffsetCommitRequestTopic, name, partitions) }
        DescribeAclsRequest 3 {}
        CreateAclsRequest 3 { creations: one(|_| {}) }
        DeleteAclsRequest 3 { filters: one(|_| {}) }
        DescribeConfigsRequest 4 { resources: one(|_| {}) }
        AlterConfigsRequest 2 { resources: one(|_| {}) }
        AlterReplicaLogDirsRequest 2 { dirs: one(|dir: &mut api::alter_replica_log_dirs::AlterReplicaLogDir| dir.topics = orders!(api::alter_replica_log_dirs::AlterReplicaLogDirTopic, name, partitions)) }
        DescribeLogDirsRequest 4 {}
        CreatePartitionsRequest 3 { topics: orders!(api::create_partitions::CreatePartitionsTopic, name) }
        DeleteGroupsRequest 2 { groups_names: one(|_| {}) }
        ElectLeadersRequest 2 {}
        IncrementalAlterConfigsRequest 1 { resources: one(|_| {}) }
        AlterPartitionReassignmentsRequest 1 {}
        ListPartitionReassignmentsRequest 0 {}
        OffsetDeleteRequest 0 {}
        DescribeClientQuotasRequest 1 {}
        AlterClientQuotasRequest 1 { entries: one(|_| {}) }
        DescribeUserScramCredentialsRequest 0 {}
        AlterUserScramCredentialsRequest 0 { deletions: one(|_| {}) }
        DescribeProducersRequest 0 { topics: orders!(api::describe_producers::TopicRequest, name, partition_indexes) }
        DescribeTransactionsRequest 0 { transactional_ids: one(|_| {}) }
        ConsumerGroupHeartbeatRequest 1 {}
        ConsumerGroupDescribeRequest 1 { group_ids: one(|_| {}) }
        DescribeTopicPartitionsRequest 0 { topics: orders!(api::describe_topic_partitions::TopicRequest, name) }
    }
    let begin = api::MirrorBeginRequest {
        topic: "copy".into(),
        ..api::MirrorBeginRequest::default()
    };
    assert_eq!(error_in(&wire.call(&begin, 0).await), DENIED);
    assert!(
        wire.call(
            &MetadataRequest {
                topics: None,
                ..MetadataRequest::default()
            },
            12
        )
        .await
        .topics
        .is_empty()
    );
    assert!(
        wire.call(&api::ListGroupsRequest::default(), 5)
            .await
            .groups
            .is_empty()
    );
    assert!(
        wire.call(&api::ListTransactionsRequest::default(), 2)
            .await
            .transaction_states
            .is_empty()
    );
    // A new API must be added above, or to these: the two lists, SASL, ApiVersions and DescribeCluster.
    let served = wire
        .call(&api::ApiVersionsRequest::default(), 0)
        .await
        .api_keys;
    let others: Vec<i16> = served
        .iter()
        .map(|api| api.api_key)
        .filter(|key| !refused.contains(key))
        .collect();
    assert_eq!(others, [16, 17, 18, 36, 60, 66]);
    assert_eq!(rights(&mut admin).await, "wrd");
}

#[tokio::test]
async fn a_refusal_does_not_repeat_a_long_name() {
    let (_broker, _, mut user) = with_orders(|_| {}).await;
    let request = api::ProduceRequest {
        transactional_id: Some("x".repeat(32_000).into()),
        ..crate::support::produce_request("orders", 0, batch(&["x"]))
    };
    let refused = user
        .call(&request, 9)
        .await
        .responses
        .remove(0)
        .partition_responses
        .remove(0);
    assert!(refused.error_message.unwrap().len() < 200);
}

#[tokio::test]
async fn an_idempotent_producer_needs_some_topic_that_it_may_write() {
    let (_broker, mut admin, mut user) = with_orders(|_| {}).await;
    let denial = AclCreation {
        resource_pattern_type: 4,
        ..topic_acl("ord", WRITE, DENY)
    };
    for (acl, expected) in [
        (topic_acl("orders", WRITE, ALLOW), 0),
        (denial, 1),
        (topic_acl("other", ALL, ALLOW), 0),
    ] {
        create(&mut admin, acl).await;
        assert_eq!(
            errors::<InitProducerIdRequest>(&mut user, |request| request.transactional_id = None)
                .await
                .len(),
            expected
        );
    }
}

#[tokio::test]
async fn a_user_can_lock_itself_out_but_not_the_super_users() {
    let (broker, mut admin, mut user) = with_orders(|_| {}).await;
    create(&mut admin, cluster_acl(ALTER, ALLOW)).await;
    create(&mut user, topic_acl("orders", READ, ALLOW)).await;
    create(
        &mut user,
        AclCreation {
            principal: "User:*".into(),
            ..cluster_acl(ALL, DENY)
        },
    )
    .await;
    let broker = TestBroker::start_on(broker.kill().await, guarded).await;
    let (mut admin, mut user) = (broker.connect().await, as_user(&broker).await);
    assert_eq!(rights(&mut user).await, "rd");
    assert_eq!(
        try_create(&mut user, cluster_acl(ALL, ALLOW)).await,
        "CLUSTER_AUTHORIZATION_FAILED"
    );
    let denials = DeleteAclsFilter {
        permission_type: DENY,
        ..any_acl()
    };
    assert!(
        errors::<DeleteAclsRequest>(&mut admin, |request| request.filters = vec![denials])
            .await
            .is_empty()
    );
    create(&mut user, cluster_acl(ALL, ALLOW)).await;

    let mut alone = BrokerConfig::default();
    alone.acls.enabled = true;
    assert_eq!(alone.validate().unwrap_err()[0].key, "acls.super_users");
}

#[tokio::test]
async fn acls_that_could_never_match_or_be_stored_are_refused() {
    let (broker, mut admin, _) = with_orders(|_| {}).await;
    let good = || topic_acl("orders", READ, ALLOW);
    for bad in [
        topic_acl("", READ, ALLOW),
        topic_acl("orders", 1, ALLOW),
        AclCreation {
            principal: "alice".into(),
            ..good()
        },
        AclCreation {
            host: "localhost".into(),
            ..good()
        },
        AclCreation {
            resource_type: 4,
            ..good()
        },
        AclCreation {
            resource_pattern_type: 2,
            ..good()
        },
    ] {
        assert_eq!(
            try_create(&mut admin, bad.clone()).await,
            "INVALID_REQUEST",
            "{bad:?}"
        );
    }
    let many = (0..20_000).map(|number| topic_acl(&format!("orders-{number}"), READ, ALLOW));
    assert_eq!(
        error_in(
            &admin
                .call(
                    &CreateAclsRequest {
                        creations: many.collect()
                    },
                    3
                )
                .await
        ),
        "POLICY_VIOLATION"
    );
    create(&mut admin, good()).await;
    let folder = broker.stop().await;
    std::fs::write(folder.path().join("data/access.json"), "{").unwrap();
    let error =
        broker_server::Broker::new(crate::support::config(folder.path(), guarded)).unwrap_err();
    assert!(error.to_string().contains("access.json"), "{error}");
}
