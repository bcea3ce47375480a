//! Tests that many callers wait for an unresponsive broker concurrently, not one after another.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use broker_protocol::messages::{ApiKey, MetadataRequest};
use futures::future::join_all;

use super::peer::{Peer, Reaction, topic};
use crate::pool::ConnectionPurpose;
use crate::{Client, ClientConfig};

/// The timeout of one caller.
const LIMIT: Duration = Duration::from_millis(300);
const CALLERS: usize = 10;

#[tokio::test]
async fn callers_of_a_broker_that_does_not_answer_fail_together() {
    let alive = Peer::start(|_| None).await;
    let silent = Peer::start(|_| Some(Reaction::Ignore)).await;
    let settings = ClientConfig {
        connect_timeout: LIMIT,
        ..alive.config()
    };
    let client = Client::connect(settings).await.unwrap();
    let address = Arc::from(silent.address.as_str());
    let connect = || {
        client
            .inner
            .pool
            .shared(&address, ConnectionPurpose::Control)
    };
    let outcomes = join_all((0..CALLERS).map(|_| connect())).await;
    assert!(outcomes.iter().all(Result::is_err));
    assert_eq!(silent.connections(), 1);

    assert!(connect().await.is_err());
    assert_eq!(silent.connections(), 2, "a later caller tries again");
}

#[tokio::test]
async fn callers_waiting_for_unavailable_topic_metadata_fail_together() {
    static REQUESTS: AtomicUsize = AtomicUsize::new(0);
    let peer = Peer::start(|incoming| {
        let is_about_topic = incoming.key() == ApiKey::Metadata && {
            let request: MetadataRequest = incoming.decode();
            request.topics.is_some_and(|topics| !topics.is_empty())
        };
        REQUESTS.fetch_add(is_about_topic.into(), Ordering::Relaxed);
        is_about_topic.then_some(Reaction::Ignore)
    })
    .await;
    let settings = ClientConfig {
        request_timeout: LIMIT,
        ..peer.config()
    };
    let client = Client::connect(settings).await.unwrap();
    let topic = topic();
    let outcomes = join_all((0..CALLERS).map(|_| client.topic(&topic))).await;
    assert!(outcomes.iter().all(Result::is_err));
    assert!(
        (1..3).contains(&REQUESTS.load(Ordering::Relaxed)),
        "{REQUESTS:?}"
    );
}
