//! Commits, aborts, timeouts, and the requests of operators.

use broker_protocol::messages::{ApiVersionsRequest, ListTransactionsRequest};

use super::{ID, ORDERS, Producer, committed, describe, init_request, only, with_orders};
use crate::support::{TestBroker, error_in, eventually};

#[tokio::test]
async fn consumers_get_all_records_of_a_commit_and_none_of_an_abort() {
    for is_new in [false, true] {
        let (_broker, mut wire) = with_orders().await;
        let mut producer = Producer::begin(&mut wire, is_new).await;
        let mut shown = Vec::new();
        for (value, commits) in [("a", true), ("b", false), ("c", true)] {
            for partition in [0, 1] {
                producer.send(&mut wire, ORDERS, partition, value).await;
                assert_eq!(
                    committed(&mut wire, ORDERS, partition).await,
                    (shown.join(" "), true)
                );
            }
            assert_eq!(producer.end(&mut wire, commits).await, "NONE");
            shown.extend(commits.then_some(value));
            for partition in [0, 1] {
                assert_eq!(
                    committed(&mut wire, ORDERS, partition).await,
                    only(&shown.join(" "))
                );
            }
        }
        assert_eq!(producer.epoch, if is_new { 3 } else { 0 });
    }
}

#[tokio::test]
async fn a_silent_producer_is_aborted_and_may_ask_for_a_new_epoch() {
    for is_new in [false, true] {
        let (_broker, mut wire) = with_orders().await;
        let mut producer = Producer::of(&mut wire, &init_request(ID, 1500), is_new).await;
        producer.send(&mut wire, ORDERS, 0, "late").await;
        eventually("the abort", async || {
            (committed(&mut wire, ORDERS, 0).await == only("")).then_some(())
        })
        .await;
        assert_eq!(
            producer.produce(&mut wire, ORDERS, 0, "later").await,
            "INVALID_PRODUCER_EPOCH"
        );
        assert_eq!(producer.end(&mut wire, true).await, "PRODUCER_FENCED");
        let mut producer = Producer::of(&mut wire, &producer.renewal(), is_new).await;
        producer.send(&mut wire, ORDERS, 0, "again").await;
        assert_eq!(producer.end(&mut wire, true).await, "NONE");
        assert_eq!(committed(&mut wire, ORDERS, 0).await, only("again"));
    }
}

#[tokio::test]
async fn operators_list_and_describe_transactions() {
    let (_broker, mut wire) = with_orders().await;
    let mut producer = Producer::begin(&mut wire, true).await;
    let idle = Producer::of(&mut wire, &init_request("idle", 1000), true).await;
    producer.send(&mut wire, ORDERS, 1, "open").await;
    let state = describe(&mut wire, ID).await;
    assert_eq!(
        (
            &*state.transaction_state,
            state.transaction_timeout_ms,
            state.transaction_start_time_ms
        ),
        ("Ongoing", 600_000, 1_700_000_000_000)
    );
    assert_eq!(
        (&*state.topics[0].topic, &state.topics[0].partitions[..]),
        (ORDERS, &[1][..])
    );
    assert_eq!(describe(&mut wire, "other").await.error_code, 105);

    let any = ListTransactionsRequest::default;
    let pattern = |pattern: &str| ListTransactionsRequest {
        transactional_id_pattern: Some(pattern.into()),
        ..any()
    };
    for (request, expected) in [
        (any(), "billing idle"),
        (
            ListTransactionsRequest {
                state_filters: vec!["Ongoing".into()],
                ..any()
            },
            "billing",
        ),
        (
            ListTransactionsRequest {
                producer_id_filters: vec![idle.producer_id],
                ..any()
            },
            "idle",
        ),
        (pattern("b.*g|dle"), "billing"),
    ] {
        let listed = wire.call(&request, 2).await.transaction_states;
        let mut ids: Vec<&str> = listed
            .iter()
            .map(|state| &*state.transactional_id)
            .collect();
        ids.sort_unstable();
        assert_eq!(ids.join(" "), expected);
    }
    for bad in ["a)|(b", &"()".repeat(101), "a{1000}{1000}"] {
        assert_eq!(
            error_in(&wire.call(&pattern(bad), 2).await),
            "INVALID_REGULAR_EXPRESSION"
        );
    }
    let unknown = ListTransactionsRequest {
        state_filters: vec!["Dead".into(), "Odd".into()],
        ..any()
    };
    assert_eq!(wire.call(&unknown, 2).await.unknown_state_filters, ["Odd"]);
}

#[tokio::test]
async fn the_configuration_chooses_the_version_that_clients_are_offered() {
    for version in [1, 2] {
        let broker = TestBroker::start_with(|config| config.transactions.version = version).await;
        let request = ApiVersionsRequest {
            client_software_name: "test".into(),
            client_software_version: "1".into(),
        };
        let features = broker
            .connect()
            .await
            .call(&request, 4)
            .await
            .finalized_features;
        let offered = features
            .iter()
            .find(|feature| feature.name == "transaction.version");
        assert_eq!(offered.unwrap().max_version_level, version);
    }
}
