//! Zombies, repeated requests, stray markers and limits.

use broker_protocol::messages::{
    DeleteTopicsRequest, InitProducerIdRequest, ListTransactionsRequest, WriteTxnMarkersRequest,
    write_txn_markers::{WritableTxnMarker, WritableTxnMarkerTopic},
};
use bytesize::ByteSize;

use super::{ID, ORDERS, Producer, committed, describe, init_request, loaded, only, with_orders};
use crate::support::{TestBroker, Wire, batch, error_in, name, sequenced};

#[tokio::test]
async fn a_second_producer_with_the_id_aborts_and_fences_the_first() {
    for is_new in [false, true] {
        let (_broker, mut wire) = with_orders().await;
        let mut zombie = Producer::begin(&mut wire, is_new).await;
        zombie.send(&mut wire, ORDERS, 0, "zombie").await;
        let mut second = Producer::begin(&mut wire, is_new).await;
        second.send(&mut wire, ORDERS, 0, "second").await;
        for partition in [0, 1] {
            assert_eq!(
                zombie.produce(&mut wire, ORDERS, partition, "late").await,
                "INVALID_PRODUCER_EPOCH"
            );
        }
        assert_eq!(zombie.add(&mut wire, ORDERS, 1).await, "PRODUCER_FENCED");
        for commits in [true, false] {
            assert_eq!(zombie.end(&mut wire, commits).await, "PRODUCER_FENCED");
        }
        assert_eq!(
            error_in(&wire.call(&zombie.renewal(), 4).await),
            "PRODUCER_FENCED"
        );
        assert_eq!(
            error_in(&wire.call(&zombie.renewal(), 3).await),
            "INVALID_PRODUCER_EPOCH"
        );
        assert_eq!(second.end(&mut wire, true).await, "NONE");
        assert_eq!(committed(&mut wire, ORDERS, 0).await, only("second"));
        assert_eq!(committed(&mut wire, ORDERS, 1).await, only(""));
    }
}

#[tokio::test]
async fn a_batch_outside_its_transaction_opens_none() {
    let (_broker, mut wire) = with_orders().await;
    let mut producer = Producer::begin(&mut wire, false).await;
    assert_eq!(
        producer.produce(&mut wire, ORDERS, 0, "early").await,
        "INVALID_TXN_STATE"
    );
    producer.send(&mut wire, ORDERS, 0, "inside").await;
    assert_eq!(
        producer.produce(&mut wire, ORDERS, 1, "beside").await,
        "INVALID_TXN_STATE"
    );
    let plain = wire
        .produce(
            ORDERS,
            0,
            sequenced(producer.producer_id, producer.epoch, 1, &["plain"]),
        )
        .await;
    assert_eq!(name(plain.error_code), "INVALID_TXN_STATE");
    assert_eq!(producer.end(&mut wire, true).await, "NONE");
    assert_eq!(
        producer.produce(&mut wire, ORDERS, 0, "late").await,
        "INVALID_TXN_STATE"
    );
    producer.id = "unknown".to_owned();
    assert_eq!(
        producer.produce(&mut wire, ORDERS, 0, "stranger").await,
        "INVALID_PRODUCER_ID_MAPPING"
    );
    assert_eq!(committed(&mut wire, ORDERS, 0).await, only("inside"));
    assert_eq!(committed(&mut wire, ORDERS, 1).await, only(""));
}

#[tokio::test]
async fn a_batch_is_a_duplicate_only_within_its_own_transaction_also_after_a_kill() {
    let (broker, mut wire) = with_orders().await;
    let mut producer = Producer::begin(&mut wire, false).await;
    let mut rewound = producer.clone();
    producer.send(&mut wire, ORDERS, 0, "aborted").await;
    assert_eq!(producer.end(&mut wire, false).await, "NONE");

    // The sequence of the aborted batch is refused, both before and after the partition has opened the next transaction.
    assert_eq!(producer.add(&mut wire, ORDERS, 0).await, "NONE");
    let refused = "OUT_OF_ORDER_SEQUENCE_NUMBER";
    assert_eq!(rewound.produce(&mut wire, ORDERS, 0, "new").await, refused);
    let mut retrying = producer.clone();
    producer.send(&mut wire, ORDERS, 0, "once").await;
    let broker = TestBroker::start_on(broker.kill().await, |_| {}).await;
    let mut wire = loaded(&broker).await;
    assert_eq!(rewound.produce(&mut wire, ORDERS, 0, "new").await, refused);

    retrying.send(&mut wire, ORDERS, 0, "once").await;
    assert_eq!(producer.end(&mut wire, true).await, "NONE");
    assert_eq!(committed(&mut wire, ORDERS, 0).await, only("once"));
}

#[tokio::test]
async fn an_end_whose_response_was_lost_can_be_repeated_also_after_a_kill() {
    for is_new in [false, true] {
        let (broker, mut wire) = with_orders().await;
        let mut producer = Producer::begin(&mut wire, is_new).await;
        producer.send(&mut wire, ORDERS, 0, "once").await;
        let unaware = producer.clone();
        assert_eq!(producer.end(&mut wire, true).await, "NONE");
        let broker = TestBroker::start_on(broker.kill().await, |_| {}).await;
        let mut wire = loaded(&broker).await;
        assert_eq!(
            unaware.clone().end(&mut wire, false).await,
            "INVALID_TXN_STATE"
        );
        let mut repeating = unaware.clone();
        assert_eq!(repeating.end(&mut wire, true).await, "NONE");
        assert_eq!(repeating.epoch, producer.epoch);
        assert_eq!(
            wire.list_offset(ORDERS, 0, -1).await.offset,
            2,
            "one record and one marker"
        );
        if is_new {
            producer.send(&mut wire, ORDERS, 0, "next").await;
            assert_eq!(
                unaware.clone().end(&mut wire, true).await,
                "PRODUCER_FENCED"
            );
            assert_eq!(
                committed(&mut wire, ORDERS, 0).await,
                ("once".to_owned(), true)
            );
        }
    }
}

#[tokio::test]
async fn a_second_batch_waits_for_the_first_in_version_2() {
    let (_broker, mut wire) = with_orders().await;
    let mut first = Producer::begin(&mut wire, true).await;
    let mut second = Producer {
        sent: vec![(ORDERS.to_owned(), 0)],
        ..first.clone()
    };
    assert_eq!(
        second.produce(&mut wire, ORDERS, 0, "two").await,
        "OUT_OF_ORDER_SEQUENCE_NUMBER"
    );
    first.send(&mut wire, ORDERS, 0, "one").await;
    second.send(&mut wire, ORDERS, 0, "two").await;
}

#[tokio::test]
async fn a_transaction_stops_growing_while_its_decision_still_fits() {
    let broker = TestBroker::start_with(|config| config.max_message_bytes = ByteSize::b(400)).await;
    let mut wire = loaded(&broker).await;
    wire.create_topic(ORDERS, 100).await;
    let (mut producer, mut added) = (Producer::begin(&mut wire, true).await, 0);
    while producer.add(&mut wire, ORDERS, added).await == "NONE" {
        added += 1;
    }
    assert_eq!(
        producer.add(&mut wire, ORDERS, added).await,
        "POLICY_VIOLATION"
    );
    assert_eq!(
        producer.produce(&mut wire, ORDERS, added, "adds").await,
        "POLICY_VIOLATION"
    );
    assert_eq!(producer.end(&mut wire, true).await, "NONE");
}

async fn abort_marker(
    wire: &mut Wire,
    topic: &str,
    edit: impl FnOnce(&mut WritableTxnMarker),
) -> &'static str {
    let topics = vec![WritableTxnMarkerTopic {
        name: topic.into(),
        partition_indexes: vec![0],
    }];
    let mut marker = WritableTxnMarker {
        topics,
        ..WritableTxnMarker::default()
    };
    edit(&mut marker);
    error_in(
        &wire
            .call(
                &WriteTxnMarkersRequest {
                    markers: vec![marker],
                },
                2,
            )
            .await,
    )
}

#[tokio::test]
async fn only_a_current_marker_of_its_own_producer_ends_a_transaction() {
    let (_broker, mut wire) = with_orders().await;
    let mut producer = Producer::begin(&mut wire, true).await;
    producer.send(&mut wire, ORDERS, 0, "first").await;
    assert_eq!(producer.end(&mut wire, true).await, "NONE");
    producer.send(&mut wire, ORDERS, 0, "hanging").await;
    wire.append(ORDERS, 0, batch(&["plain"])).await;
    let id = producer.producer_id;
    for (stray, expected) in [
        ((777, 0, 0, 1), "NONE"),
        ((-1, 0, 0, 1), "INVALID_REQUEST"),
        ((id, 0, 0, 1), "INVALID_PRODUCER_EPOCH"),
        // The first transaction's marker, repeated.
        ((id, 1, 0, 2), "INVALID_PRODUCER_EPOCH"),
        ((id, 1, -1, 1), "TRANSACTION_COORDINATOR_FENCED"),
    ] {
        let edit = |marker: &mut WritableTxnMarker| {
            (
                marker.producer_id,
                marker.producer_epoch,
                marker.coordinator_epoch,
                marker.transaction_version,
            ) = stray;
        };
        assert_eq!(abort_marker(&mut wire, ORDERS, edit).await, expected);
        assert_eq!(
            committed(&mut wire, ORDERS, 0).await,
            ("first".to_owned(), true),
            "{stray:?}"
        );
    }
    assert_eq!(
        abort_marker(&mut wire, "other", |_| {}).await,
        "UNKNOWN_TOPIC_OR_PARTITION"
    );
    assert_eq!(
        abort_marker(&mut wire, "__transaction_state", |_| {}).await,
        "INVALID_TOPIC_EXCEPTION"
    );
    let by_hand =
        |marker: &mut WritableTxnMarker| (marker.producer_id, marker.producer_epoch) = (id, 1);
    assert_eq!(abort_marker(&mut wire, ORDERS, by_hand).await, "NONE");
    assert_eq!(committed(&mut wire, ORDERS, 0).await, only("first plain"));
}

#[tokio::test]
async fn a_transaction_outlives_one_of_its_topics() {
    let (_broker, mut wire) = with_orders().await;
    wire.create_topic("brief", 1).await;
    let mut producer = Producer::begin(&mut wire, false).await;
    producer.send(&mut wire, "brief", 0, "gone").await;
    producer.send(&mut wire, ORDERS, 0, "kept").await;
    let delete = DeleteTopicsRequest {
        topic_names: vec!["brief".into()],
        ..DeleteTopicsRequest::default()
    };
    assert_eq!(error_in(&wire.call(&delete, 5).await), "NONE");
    assert_eq!(
        producer.add(&mut wire, "brief", 0).await,
        "UNKNOWN_TOPIC_OR_PARTITION"
    );
    assert_eq!(
        producer.add(&mut wire, "__transaction_state", 0).await,
        "INVALID_TOPIC_EXCEPTION"
    );
    assert_eq!(producer.end(&mut wire, true).await, "NONE");
    assert_eq!(
        describe(&mut wire, ID).await.transaction_state,
        "CompleteCommit"
    );
    assert_eq!(committed(&mut wire, ORDERS, 0).await, only("kept"));
}

#[tokio::test]
async fn timeouts_and_ids_beyond_the_limits_are_refused() {
    let broker =
        TestBroker::start_with(|config| config.transactions.max_ids_bytes = ByteSize::kib(1)).await;
    let mut wire = loaded(&broker).await;

    for (id, timeout_ms, expected) in [
        ("a", 900_001, "INVALID_TRANSACTION_TIMEOUT"),
        ("a", 0, "INVALID_TRANSACTION_TIMEOUT"),
        ("", 1000, "INVALID_REQUEST"),
        ("a", 900_000, "NONE"),
        ("b", 1000, "NONE"),
        ("c", 1000, "POLICY_VIOLATION"),
        ("a", 1000, "NONE"),
    ] {
        assert_eq!(
            error_in(&wire.call(&init_request(id, timeout_ms), 5).await),
            expected
        );
    }
}

#[tokio::test]
#[ignore = "Ordinary tests run with larger inputs, more codecs and other servers. Run this group before a release. \
            Run: tests/long further"]
async fn long_further_a_hundred_thousand_ids_are_loaded_again() {
    const IDS: usize = 100_000;
    let (broker, mut wire) = with_orders().await;
    for first in (0..IDS).step_by(500) {
        for number in first..first + 500 {
            wire.send(&init_request(&format!("task-{number}"), 60_000), 5)
                .await;
        }
        for _ in 0..500 {
            assert_eq!(
                wire.receive::<InitProducerIdRequest>(5).await.1.error_code,
                0
            );
        }
    }
    let broker = TestBroker::start_on(broker.kill().await, |_| {}).await;
    let mut wire = loaded(&broker).await;
    let listed = wire
        .call(&ListTransactionsRequest::default(), 2)
        .await
        .transaction_states;
    assert_eq!(
        listed
            .iter()
            .map(|state| state.producer_id)
            .collect::<std::collections::HashSet<_>>()
            .len(),
        IDS
    );
    assert_eq!(
        Producer::of(&mut wire, &init_request("task-7", 60_000), true)
            .await
            .epoch,
        1
    );
}
