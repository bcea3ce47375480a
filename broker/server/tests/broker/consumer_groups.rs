//! Groups whose coordinator assigns (KIP-848), through the socket. `tests/compat` runs real clients.

use std::time::Duration;

use broker_protocol::messages::{
    ConsumerGroupDescribeRequest, ConsumerGroupHeartbeatRequest, DeleteGroupsRequest,
    FindCoordinatorRequest, ListGroupsRequest, OffsetCommitRequest,
    consumer_group_heartbeat::TopicPartitions,
};

use crate::{
    groups::{commit, commit_request, heartbeat, join, sync_request},
    support::{TestBroker, Wire, error_in, eventually, loaded_groups},
};

/// A member of `readers` that takes each assignment at once.
#[derive(Debug, Clone)]
struct Member(ConsumerGroupHeartbeatRequest);

impl Member {
    fn new(id: &str) -> Self {
        Self(ConsumerGroupHeartbeatRequest {
            group_id: "readers".into(),
            member_id: id.into(),
            rebalance_timeout_ms: 60_000,
            subscribed_topic_names: Some(vec!["orders".into()]),
            topic_partitions: Some(Vec::new()),
            ..ConsumerGroupHeartbeatRequest::default()
        })
    }

    /// Sends a heartbeat, and returns the number of the member's partitions.
    async fn heartbeat(&mut self, wire: &mut Wire) -> Result<usize, &'static str> {
        let response = wire.call(&self.0, 1).await;
        if response.error_code != 0 {
            return Err(error_in(&response));
        }
        self.0.member_epoch = response.member_epoch;
        if let Some(assignment) = response.assignment {
            self.0.topic_partitions = Some(assignment.topic_partitions);
        }
        Ok(self
            .0
            .topic_partitions
            .iter()
            .flatten()
            .map(|topic: &TopicPartitions| topic.partitions.len())
            .sum())
    }

    fn commit(&self, partitions: &[i32]) -> OffsetCommitRequest {
        OffsetCommitRequest {
            member_id: self.0.member_id.clone(),
            generation_id_or_member_epoch: self.0.member_epoch,
            ..commit_request("readers", 1, partitions)
        }
    }
}

async fn with_orders(edit: impl FnOnce(&mut broker_server::GroupConfig)) -> (TestBroker, Wire) {
    let broker = TestBroker::start_with(|config| {
        config.groups.initial_rebalance_delay = Duration::ZERO;
        edit(&mut config.groups);
    })
    .await;
    let mut wire = broker.connect().await;
    wire.create_topic("orders", 4).await;
    loaded_groups(&mut wire).await;
    (broker, wire)
}

async fn listed(wire: &mut Wire) -> String {
    let group = wire
        .call(&ListGroupsRequest::default(), 5)
        .await
        .groups
        .remove(0);
    format!("{} {}", group.group_type, group.group_state)
}

#[tokio::test]
async fn a_partition_moves_only_after_its_owner_has_given_it_up_also_across_a_kill() {
    let (broker, mut wire) = with_orders(|_| {}).await;
    let (mut first, mut second) = (Member::new("first"), Member::new("second"));
    assert_eq!(first.heartbeat(&mut wire).await, Ok(4));
    assert_eq!(second.heartbeat(&mut wire).await, Ok(0));
    assert_eq!(first.heartbeat(&mut wire).await, Ok(2));
    let before = first.clone();

    let broker = TestBroker::start_on(broker.kill().await, |_| {}).await;
    let mut wire = broker.connect().await;
    loaded_groups(&mut wire).await;
    assert_eq!(second.heartbeat(&mut wire).await, Ok(0));
    assert_eq!(listed(&mut wire).await, "consumer Reconciling");
    assert_eq!(first.heartbeat(&mut wire).await, Ok(2));
    assert_eq!(second.heartbeat(&mut wire).await, Ok(2));
    assert_eq!(listed(&mut wire).await, "consumer Stable");

    assert_eq!(
        commit(&mut wire, &before.commit(&[0, 1])).await,
        ["NONE"; 2],
        "it has had these since that epoch"
    );
    assert_eq!(
        commit(&mut wire, &before.commit(&[3])).await,
        ["STALE_MEMBER_EPOCH"]
    );
    assert_eq!(
        commit(&mut wire, &commit_request("readers", 1, &[0])).await,
        ["UNKNOWN_MEMBER_ID"]
    );
    assert_eq!(
        before.clone().heartbeat(&mut wire).await,
        Ok(2),
        "a lost response"
    );
    first.0.member_epoch += 1;
    assert_eq!(first.heartbeat(&mut wire).await, Err("FENCED_MEMBER_EPOCH"));
}

#[tokio::test]
async fn members_that_fall_silent_or_keep_partitions_are_removed() {
    let (_broker, mut wire) = with_orders(|groups| {
        (
            groups.consumer_session_timeout,
            groups.consumer_heartbeat_interval,
        ) = (Duration::from_secs(2), Duration::from_millis(100));
    })
    .await;
    let [mut silent, mut stubborn, mut last] = ["silent", "stubborn", "last"].map(Member::new);
    stubborn.0.rebalance_timeout_ms = 300;
    assert_eq!(silent.heartbeat(&mut wire).await, Ok(4));
    eventually("the silent member's end", async || {
        (stubborn.heartbeat(&mut wire).await == Ok(4)).then_some(())
    })
    .await;
    assert_eq!(silent.heartbeat(&mut wire).await, Err("UNKNOWN_MEMBER_ID"));
    eventually("the stubborn member's end", async || {
        last.heartbeat(&mut wire).await.unwrap();
        stubborn.clone().heartbeat(&mut wire).await.err()
    })
    .await;
    assert_eq!(last.heartbeat(&mut wire).await, Ok(4));
}

#[tokio::test]
async fn a_static_member_keeps_its_partitions_for_its_successor() {
    let (_broker, mut wire) = with_orders(|_| {}).await;
    let [mut first, mut successor] = ["first", "successor"].map(|id| {
        Member(ConsumerGroupHeartbeatRequest {
            instance_id: Some("one".into()),
            ..Member::new(id).0
        })
    });
    assert_eq!(first.heartbeat(&mut wire).await, Ok(4));
    assert_eq!(
        successor.heartbeat(&mut wire).await,
        Err("UNRELEASED_INSTANCE_ID")
    );
    let epoch = std::mem::replace(&mut first.0.member_epoch, -2);
    first.heartbeat(&mut wire).await.unwrap();
    assert_eq!(
        (
            successor.heartbeat(&mut wire).await,
            successor.0.member_epoch
        ),
        (Ok(4), epoch)
    );
    assert_eq!(first.heartbeat(&mut wire).await, Err("FENCED_INSTANCE_ID"));
}

#[tokio::test]
async fn a_pattern_follows_the_topics_and_an_empty_group_can_be_deleted() {
    let (broker, mut wire) = with_orders(|_| {}).await;
    let mut member = Member::new("member");
    (
        member.0.subscribed_topic_names,
        member.0.subscribed_topic_regex,
    ) = (None, Some("[a-z]+s".into()));
    assert_eq!(member.heartbeat(&mut wire).await, Ok(4));
    // Clients state a pattern only when it changes.
    member.0.subscribed_topic_regex = None;
    wire.create_topic("users", 2).await;
    wire.create_topic("usersx", 8).await;
    assert_eq!(member.heartbeat(&mut wire).await, Ok(6));
    let describe = ConsumerGroupDescribeRequest {
        group_ids: vec!["readers".into()],
        include_authorized_operations: false,
    };
    let group = wire.call(&describe, 1).await.groups.remove(0);
    assert_eq!(
        (
            &*group.assignor_name,
            group.members[0].assignment.topic_partitions.len()
        ),
        ("uniform", 2)
    );
    let delete = DeleteGroupsRequest {
        groups_names: vec!["readers".into()],
    };
    assert_eq!(error_in(&wire.call(&delete, 2).await), "NON_EMPTY_GROUP");
    member.0.member_epoch = -1;
    member.heartbeat(&mut wire).await.unwrap();
    assert_eq!(listed(&mut wire).await, "consumer Empty");
    assert_eq!(error_in(&wire.call(&delete, 2).await), "NONE");
    let broker = TestBroker::start_on(broker.kill().await, |_| {}).await;
    assert!(loaded_groups(&mut broker.connect().await).await.is_empty());
}

#[tokio::test]
async fn a_classic_member_keeps_its_partitions_when_the_group_is_converted() {
    let (broker, mut wire) = with_orders(|_| {}).await;
    let (joined, mut new) = (join(&mut wire).await, Member::new("new"));
    assert_eq!(
        new.heartbeat(&mut wire).await,
        Err("COORDINATOR_LOAD_IN_PROGRESS")
    );
    let all = "\0\0\0\0\0\x01\0\x06orders\0\0\0\x04\0\0\0\0\0\0\0\x01\0\0\0\x02\0\0\0\x03\0\0\0\0";
    wire.call(&sync_request(&joined, &[(&joined.member_id, all)]), 5)
        .await;
    assert_eq!(new.heartbeat(&mut wire).await, Ok(0));
    let broker = TestBroker::start_on(broker.kill().await, |_| {}).await;
    let mut wire = broker.connect().await;
    loaded_groups(&mut wire).await;
    assert_eq!(
        heartbeat(&mut wire, &joined.member_id, joined.generation_id).await,
        "REBALANCE_IN_PROGRESS"
    );
    assert_eq!(new.heartbeat(&mut wire).await, Ok(0));
    let rejoin = async |wire: &mut Wire| {
        wire.call(&crate::groups::join_request(&joined.member_id), 9)
            .await
    };
    assert_eq!(rejoin(&mut wire).await.leader, "");
    assert_eq!(new.heartbeat(&mut wire).await, Ok(2));

    new.0.member_epoch = -1;
    new.heartbeat(&mut wire).await.unwrap();
    rejoin(&mut wire).await;
    assert_eq!(listed(&mut wire).await, "classic PreparingRebalance");
    assert_eq!(rejoin(&mut wire).await.leader, joined.member_id);
}

#[tokio::test]
async fn a_refused_joiner_leaves_a_classic_group_alone() {
    let (_broker, mut wire) = with_orders(|groups| groups.max_members = 1).await;
    let joined = join(&mut wire).await;
    let nothing = "\0\0\0\0\0\0\0\0\0\0";
    wire.call(&sync_request(&joined, &[(&joined.member_id, nothing)]), 5)
        .await;
    let refused = Member::new("new").heartbeat(&mut wire).await;
    assert_eq!(refused, Err("GROUP_MAX_SIZE_REACHED"));
    assert_eq!(listed(&mut wire).await, "classic Stable");
}

#[tokio::test]
async fn a_classic_members_subscription_is_stored_once_for_all_its_protocols() {
    let (_broker, mut wire) = with_orders(|_| {}).await;
    Member::new("new").heartbeat(&mut wire).await.unwrap();
    let mut request = crate::groups::join_request("");
    request.protocols[0].metadata = [&[0, 0, 0, 0, 0, 1, 0x10, 0][..], &[b'x'; 0x1000], &[0; 4]]
        .concat()
        .into();
    request.protocols.resize(1000, Default::default());
    assert_eq!(error_in(&wire.call(&request, 3).await), "NONE");
}

#[tokio::test]
async fn malformed_heartbeats_and_share_groups_are_refused_with_a_reason() {
    type Edit = fn(&mut ConsumerGroupHeartbeatRequest);
    let (_broker, mut wire) = with_orders(|groups| groups.max_members = 1).await;
    Member::new("first").heartbeat(&mut wire).await.unwrap();
    let cases: [(Edit, &str); 7] = [
        (|request| request.member_id = "".into(), "INVALID_REQUEST"),
        (|request| request.member_epoch = -2, "INVALID_REQUEST"),
        (
            |request| request.subscribed_topic_names = None,
            "INVALID_REQUEST",
        ),
        (
            |request| {
                request.subscribed_topic_names = Some(
                    (0..10_000)
                        .map(|number| format!("{number:0200}").into())
                        .collect(),
                );
            },
            "INVALID_REQUEST",
        ),
        (
            |request| request.server_assignor = Some("sticky".into()),
            "UNSUPPORTED_ASSIGNOR",
        ),
        (
            |request| request.subscribed_topic_regex = Some("[".into()),
            "INVALID_REGULAR_EXPRESSION",
        ),
        (|_| {}, "GROUP_MAX_SIZE_REACHED"),
    ];
    for (edit, expected) in cases {
        let mut request = Member::new("second").0;
        edit(&mut request);
        let response = wire.call(&request, 1).await;
        assert_eq!(
            (error_in(&response), response.error_message.is_some()),
            (expected, true)
        );
    }
    let share = FindCoordinatorRequest {
        key_type: 2,
        ..FindCoordinatorRequest::default()
    };
    assert!(
        wire.call(&share, 3)
            .await
            .error_message
            .unwrap()
            .contains("no share groups")
    );
}
