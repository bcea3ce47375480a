//! The clients that may write copies and turn topics into copies.

use broker_protocol::sasl::Secret;
use broker_server::{BrokerConfig, SecurityProtocol};

use super::{PASSWORD, USER, access::logged_in, listener, sasl};
use crate::{
    configs::{alter, changes},
    mirror::{append_one, at, begin, move_start, piece},
    support::{TestBroker, Wire, batch, name},
};

const REFUSED: &str = "CLUSTER_AUTHORIZATION_FAILED";

fn two_users(config: &mut BrokerConfig) {
    config.listeners = vec![listener(SecurityProtocol::SaslPlaintext)];
    config
        .sasl
        .insert(sasl())
        .users
        .insert("mirror".to_owned(), Secret::new(PASSWORD));
}

/// Sets `logferry.mirror`, or deletes it.
async fn set_source(wire: &mut Wire, topic: &str, source: Option<&str>) -> &'static str {
    let change = changes(
        2,
        topic,
        &[("logferry.mirror", i8::from(source.is_none()), source)],
    );
    let (code, message) = alter(wire, vec![change], false).await.remove(0);
    assert_eq!(
        code == REFUSED,
        message.contains("broker.mirror_users"),
        "{message}"
    );
    code
}

#[tokio::test]
async fn by_default_a_copy_belongs_to_the_user_who_began_it() {
    let broker = TestBroker::start_with(two_users).await;
    assert_eq!(
        begin(&mut logged_in(&broker, "mirror").await, "orders", 1)
            .await
            .error_code,
        0
    );
    let broker = TestBroker::start_on(broker.kill().await, two_users).await;
    let mut other = logged_in(&broker, USER).await;
    let refused = begin(&mut other, "orders", 1).await;
    assert_eq!(name(refused.error_code), REFUSED);
    assert!(
        refused
            .error_message
            .unwrap()
            .contains("broker.mirror_users")
    );

    let mut mirror = logged_in(&broker, "mirror").await;
    let epoch = begin(&mut mirror, "orders", 1).await.mirror_epoch;
    let records = || piece(0, 0, at(0, &batch(&["a"])));
    assert_eq!(append_one(&mut other, epoch, records()).await.0, REFUSED);
    assert_eq!(append_one(&mut mirror, epoch, records()).await.0, "NONE");
    assert_eq!(move_start(&mut other, epoch, 1, false).await, REFUSED);
}

#[tokio::test]
async fn by_default_only_a_local_listener_turns_a_topic_into_a_copy() {
    let broker = TestBroker::start_with(two_users).await;
    let mut user = logged_in(&broker, USER).await;
    user.create_topic("orders", 1).await;
    assert_eq!(
        set_source(&mut user, "orders", Some("there")).await,
        REFUSED
    );
    user.append("orders", 0, batch(&["still a topic"])).await;
    assert_eq!(
        set_source(&mut broker.connect().await, "orders", Some("there")).await,
        "NONE"
    );
    assert_eq!(set_source(&mut user, "orders", None).await, "NONE");
}

#[tokio::test]
async fn named_users_and_listeners_are_the_only_mirrors() {
    for by_user in [true, false] {
        let broker = TestBroker::start_with(|config| {
            two_users(config);
            if by_user {
                config.mirror_users = vec!["mirror".to_owned()];
            } else {
                config.mirror_listeners = vec!["SASL_PLAINTEXT".to_owned()];
            }
        })
        .await;
        let mut local = broker.connect().await;
        let mut mirror = logged_in(&broker, "mirror").await;
        assert_eq!(
            name(begin(&mut local, "orders", 1).await.error_code),
            REFUSED
        );
        assert_eq!(begin(&mut mirror, "orders", 1).await.error_code, 0);
        let second = begin(&mut logged_in(&broker, USER).await, "orders", 1).await;
        assert_eq!(
            name(second.error_code),
            if by_user { REFUSED } else { "NONE" }
        );
        for source in [None, Some("there")] {
            assert_eq!(set_source(&mut local, "orders", source).await, REFUSED);
            assert_eq!(set_source(&mut mirror, "orders", source).await, "NONE");
        }
    }
}
