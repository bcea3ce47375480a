//! Settings of brokers changed while they run.

use std::sync::Arc;

use broker_protocol::{TopicId, topic_settings::INHERITED_PREFIX};
use broker_server::MirroredTopic;

use crate::configs::{BROKER, Change, DELETE, SET, alter, changes, setting};
use crate::support::{TestBroker, Wire, batch, name};

const WEEK: &str = "604800000";

async fn change(wire: &mut Wire, broker: &str, of_it: &[Change<'_>]) -> (&'static str, String) {
    alter(wire, vec![changes(BROKER, broker, of_it)], false)
        .await
        .remove(0)
}

#[tokio::test]
async fn a_default_holds_for_existing_topics_at_once_and_after_a_crash() {
    let broker =
        TestBroker::start_with(|config| config.max_message_bytes = bytesize::ByteSize::b(9000))
            .await;
    let mut wire = broker.connect().await;
    wire.create_topic("orders", 1).await;
    let large = batch(&[&"x".repeat(2000)]);

    assert_eq!(
        change(&mut wire, "", &[("message.max.bytes", SET, Some("1000"))])
            .await
            .0,
        "NONE"
    );
    assert_eq!(
        setting(&mut wire, "orders", "max.message.bytes").await,
        ("1000".to_owned(), 3, vec![3, 4, 5])
    );
    assert_eq!(
        name(wire.produce("orders", 0, large.clone()).await.error_code),
        "MESSAGE_TOO_LARGE"
    );

    let broker = TestBroker::start_on(broker.kill().await, |_| {}).await;
    let mut wire = broker.connect().await;
    assert_eq!(
        name(wire.produce("orders", 0, large.clone()).await.error_code),
        "MESSAGE_TOO_LARGE"
    );

    change(&mut wire, "1", &[("message.max.bytes", SET, Some("3000"))]).await;
    assert_eq!(
        setting(&mut wire, "orders", "max.message.bytes").await,
        ("3000".to_owned(), 2, vec![2, 3, 5])
    );
    wire.append("orders", 0, large).await;

    // Without any such setting, earlier releases can read the file again.
    for scope in ["", "1"] {
        change(&mut wire, scope, &[("message.max.bytes", DELETE, None)]).await;
    }
    let folder = broker.stop().await;
    let stored = std::fs::read_to_string(
        crate::support::config(folder.path(), |_| {})
            .data_dir
            .join("access.json"),
    )
    .unwrap();
    assert!(!stored.contains("broker_settings"), "{stored}");
}

#[tokio::test]
async fn a_change_with_one_bad_setting_is_refused_whole() {
    let broker = TestBroker::start().await;
    let mut wire = broker.connect().await;
    wire.create_topic("orders", 1).await;
    for (scope, key, value, cause) in [
        (
            "",
            "log.retention.mss",
            "1",
            "cannot be changed while the broker runs",
        ),
        ("1", "log.dirs", "/elsewhere", "configuration file"),
        ("", "log.segment.bytes", "soon", "whole number"),
        ("1", "leader.replication.throttled.rate", "-5", "above 0"),
        ("1", "min.insync.replicas", "2", "--entity-default"),
        ("one", "log.roll.ms", "5", "not the id of a broker"),
    ] {
        let both = [
            ("log.retention.ms", SET, Some("7")),
            (key, SET, Some(value)),
        ];
        let (code, message) = change(&mut wire, scope, &both).await;
        assert!(
            code.starts_with("INVALID_") && message.contains(cause),
            "{code}: {message}"
        );
    }

    let only_checked = vec![changes(BROKER, "", &[("log.retention.ms", SET, Some("7"))])];
    assert_eq!(alter(&mut wire, only_checked, true).await[0].0, "NONE");
    assert_eq!(setting(&mut wire, "orders", "retention.ms").await.0, WEEK);
}

#[tokio::test]
async fn the_stored_sample_opens() {
    let folder = TestBroker::start().await.stop().await;
    let data_dir = crate::support::config(folder.path(), |_| {}).data_dir;
    std::fs::write(
        data_dir.join("access.json"),
        include_bytes!("../data/0.11.0/access.json"),
    )
    .unwrap();

    let broker = TestBroker::start_on(Arc::clone(&folder), |_| {}).await;
    let mut wire = broker.connect().await;
    wire.create_topic("orders", 1).await;
    assert_eq!(setting(&mut wire, "orders", "retention.ms").await.0, "5000");
    assert_eq!(
        setting(&mut wire, "orders", "max.message.bytes").await.0,
        "2000"
    );
}

#[tokio::test]
async fn a_default_never_makes_a_copy_keep_less_than_its_source() {
    let broker = TestBroker::start().await;
    let mut wire = broker.connect().await;
    let inherited =
        |name: &str, value: &str| (format!("{INHERITED_PREFIX}{name}"), value.to_owned());
    let copy = MirroredTopic {
        name: "copy".parse().unwrap(),
        topic_id: TopicId(uuid::Uuid::from_u128(7)),
        cluster_id: "source".to_owned(),
        partitions: 1,
        settings: Some(vec![
            inherited("retention.ms", WEEK),
            inherited("cleanup.policy", "delete"),
        ]),
    };
    broker.mirror.follow(copy.clone()).await.unwrap();

    change(&mut wire, "", &[("log.retention.ms", SET, Some("-1"))]).await;
    assert_eq!(setting(&mut wire, "copy", "retention.ms").await.0, "-1");
    change(
        &mut wire,
        "",
        &[
            ("log.retention.ms", SET, Some("1")),
            ("log.cleanup.policy", SET, Some("compact")),
        ],
    )
    .await;
    assert_eq!(setting(&mut wire, "copy", "retention.ms").await.0, WEEK);
    assert_eq!(
        setting(&mut wire, "copy", "cleanup.policy").await.0,
        "delete"
    );

    // The mirror's next request makes them the topic's own, so that they outlast a promotion.
    broker.mirror.follow(copy).await.unwrap();
    assert_eq!(setting(&mut wire, "copy", "retention.ms").await.1, 1);
}
