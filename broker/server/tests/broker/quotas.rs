//! Quotas, under a monotonic clock that stands still, so that each throttle time is exact.

use std::{sync::Arc, time::Duration};

use broker_protocol::messages::{
    AlterClientQuotasRequest, DescribeClientQuotasRequest, MetadataRequest,
    alter_client_quotas::{EntityData, EntryData, OpData},
    describe_client_quotas::ComponentData,
};
use broker_server::Clock;

use crate::support::{
    TestBroker, Wire, batch, error_in, fetch_request, only_partition, produce_request, values_of,
};

#[derive(Debug)]
struct Frozen;

impl Clock for Frozen {
    fn now_ms(&self) -> i64 {
        1_700_000_000_000
    }

    fn monotonic(&self) -> Duration {
        Duration::from_secs(1)
    }
}

async fn broker() -> TestBroker {
    let broker = TestBroker::start_clocked(
        tempfile::tempdir().unwrap().into(),
        |_| {},
        Arc::new(Frozen),
    )
    .await;
    broker.connect().await.create_topic("orders", 1).await;
    broker
}

/// Sets a quota for an entity such as `user=alice client-id`, where a type without a name is the default.
async fn set(wire: &mut Wire, entity: &str, key: &str, value: Option<f64>) -> &'static str {
    let part = |part: &str| {
        let (kind, name) = part.split_once('=').unzip();
        EntityData {
            entity_type: kind.unwrap_or(part).into(),
            entity_name: name.map(Into::into),
        }
    };
    let ops = vec![OpData {
        key: key.into(),
        value: value.unwrap_or(0.0),
        remove: value.is_none(),
    }];
    let entries = vec![EntryData {
        entity: entity.split_whitespace().map(part).collect(),
        ops,
    }];
    error_in(
        &wire
            .call(
                &AlterClientQuotasRequest {
                    entries,
                    validate_only: false,
                },
                1,
            )
            .await,
    )
}

/// Produces a little over 100,000 bytes on a new connection, and returns the throttle time in whole seconds.
async fn produce(broker: &TestBroker) -> i32 {
    let response = broker
        .connect()
        .await
        .call(
            &produce_request("orders", 0, batch(&[&"x".repeat(100_000)])),
            9,
        )
        .await;
    assert_eq!(error_in(&response), "NONE");
    response.throttle_time_ms / 1000
}

#[tokio::test]
async fn the_most_specific_quota_applies_and_connections_share_it() {
    let broker = broker().await;
    let mut admin = broker.connect().await;
    assert_eq!(
        set(
            &mut admin,
            "client-id=other",
            "producer_byte_rate",
            Some(1.0)
        )
        .await,
        "NONE"
    );
    assert_eq!(
        set(&mut admin, "user=bob", "producer_byte_rate", Some(1.0)).await,
        "NONE"
    );
    assert_eq!(produce(&broker).await, 0);
    let rising = [
        "client-id",
        "client-id=test",
        "user",
        "user client-id",
        "user client-id=test",
        "user=ANONYMOUS",
        "user=ANONYMOUS client-id",
        "user=ANONYMOUS client-id=test",
    ];
    for (seconds, entity) in (2..).zip(rising) {
        assert_eq!(
            set(
                &mut admin,
                entity,
                "producer_byte_rate",
                Some(f64::from(100_000 / seconds))
            )
            .await,
            "NONE"
        );
        // The first second is free.
        assert_eq!(
            [produce(&broker).await, produce(&broker).await],
            [seconds - 1, 2 * seconds - 1],
            "{entity}"
        );
    }
}

#[tokio::test]
async fn a_throttled_connection_is_not_served_before_its_pause_ends() {
    let broker = broker().await;
    let (mut throttled, mut other) = (broker.connect().await, broker.connect().await);
    assert_eq!(
        set(&mut other, "client-id", "producer_byte_rate", Some(1.0)).await,
        "NONE"
    );
    let request = produce_request("orders", 0, batch(&["x"]));
    assert_eq!(throttled.call(&request, 9).await.throttle_time_ms, 20_000);
    throttled.send(&request, 9).await;
    for _ in 0..200 {
        assert_eq!(other.list_offset("orders", 0, -1).await.offset, 1);
    }
}

#[tokio::test]
async fn a_new_connection_gets_no_records_past_a_fetch_quota() {
    let broker = broker().await;
    produce(&broker).await;
    let mut admin = broker.connect().await;
    assert_eq!(
        set(&mut admin, "user", "consumer_byte_rate", Some(25_000.0)).await,
        "NONE"
    );
    for records in [1, 0] {
        let response = broker
            .connect()
            .await
            .call(&fetch_request("orders", 0, 0), 12)
            .await;
        assert_eq!(response.throttle_time_ms / 1000, 3);
        assert_eq!(values_of(&only_partition(response)).len(), records);
    }
}

#[tokio::test]
async fn a_fetch_is_cut_to_its_quota_and_requests_count_their_time() {
    let broker = broker().await;
    for _ in 0..3 {
        produce(&broker).await;
    }
    assert_eq!(
        set(
            &mut broker.connect().await,
            "user",
            "consumer_byte_rate",
            Some(25_000.0)
        )
        .await,
        "NONE"
    );
    let response = broker
        .connect()
        .await
        .call(&fetch_request("orders", 0, 0), 12)
        .await;
    assert_eq!(
        (
            response.throttle_time_ms / 1000,
            values_of(&only_partition(response)).len()
        ),
        (3, 1)
    );

    let mut wire = broker.connect().await;
    assert_eq!(
        set(&mut wire, "user", "request_percentage", Some(1e-9)).await,
        "NONE"
    );
    wire.call(&MetadataRequest::default(), 12).await;
    assert_eq!(
        broker
            .connect()
            .await
            .call(&MetadataRequest::default(), 12)
            .await
            .throttle_time_ms,
        20_000
    );
}

#[tokio::test]
async fn quotas_are_validated_stored_and_found() {
    let broker = broker().await;
    let mut wire = broker.connect().await;
    let rate = "producer_byte_rate";
    for (entity, key, value) in [
        ("", rate, 1.0),
        ("ip=127.0.0.1", rate, 1.0),
        ("user user=a", rate, 1.0),
        ("user", "controller_mutation_rate", 1.0),
        ("user", rate, 0.0),
        ("user", rate, 1.5),
        ("user", rate, f64::NAN),
    ] {
        assert_eq!(
            set(&mut wire, entity, key, Some(value)).await,
            "INVALID_REQUEST",
            "{entity} {key} {value}"
        );
    }
    for (entity, value) in [
        ("user=a", Some(1.0)),
        ("user", Some(2.0)),
        ("user=a client-id=c", Some(4.0)),
        ("client-id=c", Some(8.0)),
        ("user=b", Some(16.0)),
        ("user=b", None),
    ] {
        assert_eq!(set(&mut wire, entity, rate, value).await, "NONE");
    }
    let broker = TestBroker::start_on(broker.kill().await, |_| {}).await;
    let user = |match_type, name: Option<&str>| {
        vec![ComponentData {
            entity_type: "user".into(),
            match_type,
            _match: name.map(Into::into),
        }]
    };
    for (components, strict, sum) in [
        (vec![], false, "15"),
        (user(0, Some("a")), false, "5"),
        (user(0, Some("a")), true, "1"),
        (user(1, None), false, "2"),
        (user(2, None), true, "3"),
    ] {
        let entries = broker
            .connect()
            .await
            .call(&DescribeClientQuotasRequest { components, strict }, 1)
            .await
            .entries
            .unwrap();
        assert_eq!(
            entries
                .iter()
                .map(|entry| entry.values[0].value)
                .sum::<f64>()
                .to_string(),
            sum
        );
    }
}
