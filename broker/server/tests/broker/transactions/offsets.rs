//! A group's offsets within transactions.

use broker_protocol::messages::{OffsetFetchRequest, TxnOffsetCommitRequest};

use super::{Producer, loaded, with_orders};
use crate::{
    groups::{commit, commit_request, fetch, join},
    support::{TestBroker, Wire, error_in},
};

/// Returns the group's offset, and the error of a consumer that requires stable offsets.
async fn offset(wire: &mut Wire) -> (i64, &'static str) {
    let stable = OffsetFetchRequest {
        group_id: "readers".into(),
        topics: None,
        require_stable: true,
        ..OffsetFetchRequest::default()
    };
    (
        fetch(wire, "readers", &[0]).await[0].committed_offset,
        error_in(&wire.call(&stable, 7).await),
    )
}

#[tokio::test]
async fn offsets_count_from_the_commit_on_across_kills() {
    for is_new in [false, true] {
        let (mut broker, mut wire) = with_orders().await;
        let (mut producer, mut expected) = (Producer::begin(&mut wire, is_new).await, -1);
        for (sent, commits) in [(5, true), (6, false), (7, true), (8, false)] {
            assert_eq!(
                producer
                    .send_offset(&mut wire, &producer.offset_request(sent))
                    .await,
                "NONE"
            );
            assert_eq!(
                offset(&mut wire).await,
                (expected, "UNSTABLE_OFFSET_COMMIT")
            );
            if sent > 6 {
                broker = TestBroker::start_on(broker.kill().await, |_| {}).await;
                wire = loaded(&broker).await;
                assert_eq!(
                    offset(&mut wire).await,
                    (expected, "UNSTABLE_OFFSET_COMMIT")
                );
            }
            assert_eq!(producer.end(&mut wire, commits).await, "NONE");
            expected = if commits { sent } else { expected };
            assert_eq!(offset(&mut wire).await, (expected, "NONE"));
        }
    }
}

#[tokio::test]
async fn a_later_plain_commit_wins_before_and_after_a_restart() {
    let (broker, mut wire) = with_orders().await;
    let mut producer = Producer::begin(&mut wire, true).await;
    assert_eq!(
        producer
            .send_offset(&mut wire, &producer.offset_request(5))
            .await,
        "NONE"
    );
    assert_eq!(
        commit(&mut wire, &commit_request("readers", 9, &[0])).await,
        ["NONE"]
    );
    assert_eq!(producer.end(&mut wire, true).await, "NONE");
    assert_eq!(offset(&mut wire).await, (9, "NONE"));
    let broker = TestBroker::start_on(broker.stop().await, |_| {}).await;
    assert_eq!(offset(&mut loaded(&broker).await).await, (9, "NONE"));
}

#[tokio::test]
async fn an_outdated_member_and_a_producer_outside_a_transaction_commit_nothing() {
    let broker = TestBroker::start_with(|config| {
        config.groups.initial_rebalance_delay = std::time::Duration::ZERO;
    })
    .await;
    let mut wire = loaded(&broker).await;
    wire.create_topic("orders", 1).await;
    let (joined, mut producer) = (
        join(&mut wire).await,
        Producer::begin(&mut wire, false).await,
    );
    assert_eq!(
        error_in(&wire.call(&producer.offset_request(1), 3).await),
        "INVALID_TXN_STATE"
    );
    for (sent, member_id, generation_id, expected) in [
        (2, &*joined.member_id, joined.generation_id, "NONE"),
        (
            3,
            &*joined.member_id,
            joined.generation_id - 1,
            "ILLEGAL_GENERATION",
        ),
        (4, "stranger", joined.generation_id, "UNKNOWN_MEMBER_ID"),
    ] {
        let request = TxnOffsetCommitRequest {
            member_id: member_id.into(),
            generation_id,
            ..producer.offset_request(sent)
        };
        assert_eq!(producer.send_offset(&mut wire, &request).await, expected);
    }
    assert_eq!(producer.end(&mut wire, true).await, "NONE");
    assert_eq!(offset(&mut wire).await, (2, "NONE"));
}
