//! Tests against a broker in this process.

#![expect(clippy::future_not_send, reason = "a test runs on one thread")]

use broker_client::ClientConfig;
use broker_client::protocol::ids::TopicName;
use broker_client::protocol::record::{BatchBuilder, Compression};
use broker_server::{Broker, BrokerConfig, MirrorTarget, MirroredTopic};
use futures::future::join_all;
use tempfile::TempDir;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::*;

/// A broker that is served while a test runs.
struct Served {
    config: BrokerConfig,
    address: String,
    targets: Box<dyn Fn(String) -> MirrorTarget>,
    stop: CancellationToken,
    serving: JoinSet<Result<(), broker_server::Error>>,
    _folder: TempDir,
}

impl Served {
    async fn start(edit: impl FnOnce(&mut BrokerConfig)) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let mut config = BrokerConfig::default();
        config.listen = "127.0.0.1:0".to_owned();
        config.data_dir = folder.path().join("data");
        edit(&mut config);
        let mut served = Self {
            config,
            address: String::new(),
            targets: Box::new(|_| unreachable!()),
            stop: CancellationToken::new(),
            serving: JoinSet::new(),
            _folder: folder,
        };
        served.open().await;
        served
    }

    async fn open(&mut self) {
        let broker = Broker::new(self.config.clone()).unwrap();
        self.targets = Box::new(broker.mirror_targets());
        let listeners = broker.bind().await.unwrap();
        self.address = listeners.addresses()[0].1.to_string();
        self.stop = CancellationToken::new();
        let token = self.stop.clone();
        self.serving
            .spawn(async move { broker.serve(listeners, token).await });
    }

    /// Restarts the broker at the same address.
    async fn restart(&mut self) {
        self.close().await;
        self.config.listen.clone_from(&self.address);
        self.open().await;
    }

    async fn close(&mut self) {
        self.stop.cancel();
        self.targets = Box::new(|_| unreachable!());
        self.serving.join_next().await.unwrap().unwrap().unwrap();
    }

    async fn remote(&self) -> Remote {
        let client = Client::connect(ClientConfig::new(&self.address)).await;
        let ends = Ends {
            stop: CancellationToken::new(),
            too_late: CancellationToken::new(),
        };
        Remote::new(client.unwrap(), "here".to_owned(), 0, ends)
    }

    async fn end(mut self) {
        self.close().await;
    }
}

fn orders(partitions: usize) -> SourceTopic {
    SourceTopic {
        name: TopicName::new("orders").unwrap(),
        topic_id: "AAAAAAAAAAAAAAAAAAAABw".parse().unwrap(),
        cluster_id: "source".to_owned(),
        partitions,
        settings: None,
    }
}

async fn follow(remote: &Remote, partitions: usize) -> Vec<RemotePartition> {
    let followed = remote.follow(orders(partitions)).await.unwrap();
    let partitions = followed.partitions.into_iter();
    partitions.map(Result::unwrap).collect()
}

/// Batches of one record of `size` bytes at these offsets.
fn batches(offsets: std::ops::Range<i64>, size: usize) -> Vec<RecordBatch> {
    let one = |offset: i64| {
        let mut builder = BatchBuilder::new(Compression::None);
        let value = vec![b'x'; size];
        builder.push(1_000, None, Some(&value), &[]).unwrap();
        let mut bytes = builder.build().unwrap().to_vec();
        bytes[..8].copy_from_slice(&offset.to_be_bytes());
        RecordBatch::parse(bytes.into()).unwrap()
    };
    offsets.map(one).collect()
}

#[tokio::test]
async fn an_append_whose_response_was_lost_is_not_duplicated() {
    let served = Served::start(|_| {}).await;
    let remote = served.remote().await;
    let to = follow(&remote, 1).await.remove(0);
    assert_eq!(remote.append(&to, batches(0..10, 10)).await.unwrap(), 10);
    // Simulate a lost response: send the same batches again, followed by more.
    to.log_end.store(0, Ordering::Release);
    assert_eq!(remote.append(&to, batches(0..10, 10)).await.unwrap(), 10);
    to.log_end.store(4, Ordering::Release);
    assert_eq!(remote.append(&to, batches(4..15, 10)).await.unwrap(), 15);
    // Simulate one more retry.
    assert_eq!(remote.append(&to, batches(0..15, 10)).await.unwrap(), 15);
    served.end().await;
}

#[tokio::test]
async fn a_target_that_has_lost_records_is_inspected_again() {
    let served = Served::start(|_| {}).await;
    let remote = served.remote().await;
    let to = follow(&remote, 1).await.remove(0);
    remote.append(&to, batches(0..10, 10)).await.unwrap();
    to.log_end.store(20, Ordering::Release);
    let error = remote.append(&to, batches(20..30, 10)).await.unwrap_err();
    assert!(matches!(error, TargetError::Gone(_)), "{error}");
    assert_eq!(remote.look(&to).await.unwrap().log_end_offset, 10);
    assert_eq!(remote.append(&to, batches(10..20, 10)).await.unwrap(), 20);
    served.end().await;
}

#[tokio::test]
async fn a_later_mirror_fences_this_one_for_good() {
    let served = Served::start(|_| {}).await;
    let remote = served.remote().await;
    let to = follow(&remote, 1).await.remove(0);
    let later = served.remote().await;
    let later_to = follow(&later, 1).await.remove(0);
    let errors = [
        remote.append(&to, batches(0..1, 10)).await.unwrap_err(),
        remote.begin_at(&to, 5).await.unwrap_err(),
        remote.look(&to).await.unwrap_err(),
    ];
    // Following the topic reports the other mirror, every time.
    assert!(
        errors
            .iter()
            .all(|error| matches!(error, TargetError::Gone(_))),
        "{errors:?}"
    );
    for _ in 0..2 {
        let error = remote.follow(orders(1)).await.unwrap_err();
        assert!(!error.is_retriable(), "{error}");
        assert!(
            error
                .to_string()
                .contains("another mirror took over, or the topic was promoted")
        );
    }
    let end = later.append(&later_to, batches(0..1, 10)).await;
    assert_eq!(end.unwrap(), 1, "it must not fence the other");
    served.end().await;
}

#[tokio::test]
async fn appends_at_the_same_time_and_larger_than_a_request_all_arrive() {
    let served = Served::start(|config| {
        config.max_request_bytes = "100KiB".parse().unwrap();
        config.max_message_bytes = "50KiB".parse().unwrap();
    })
    .await;
    let remote = served.remote().await;
    let partitions = follow(&remote, 40).await;
    let appends = partitions.iter().zip(1..).map(|(to, count)| {
        let remote = &remote;
        async move { remote.append(to, batches(0..count, 20_000)).await.unwrap() }
    });
    let ends = join_all(appends).await;
    assert_eq!(ends, (1..=40).collect::<Vec<i64>>());
    let first = &partitions[0];
    let error = remote
        .append(first, batches(1..2, 110_000))
        .await
        .unwrap_err();
    assert!(!error.is_retriable());
    assert!(
        error.to_string().contains("raise max_request_bytes there"),
        "{error}"
    );
    served.end().await;
}

#[tokio::test]
async fn an_empty_copy_begins_at_the_requested_offset() {
    let served = Served::start(|_| {}).await;
    let remote = served.remote().await;
    let to = follow(&remote, 1).await.remove(0);
    remote.begin_at(&to, 100).await.unwrap();
    assert_eq!(
        remote.append(&to, batches(100..105, 10)).await.unwrap(),
        105
    );
    remote.advance_log_start(&to, 103).await.unwrap();
    let again = follow(&remote, 1).await.remove(0);
    assert_eq!(again.log_end.load(Ordering::Acquire), 105);
    served.end().await;
}

#[tokio::test]
async fn repeated_requests_return_the_same_copy_until_it_is_recreated() {
    let served = Served::start(|_| {}).await;
    let remote = served.remote().await;
    let first = follow(&remote, 1).await;
    let again = follow(&remote, 2).await;
    assert!(again[0] == first[0] && again[1] != again[0]);
    remote.append(&first[0], batches(0..5, 10)).await.unwrap();
    let topic = TopicName::new("orders").unwrap();
    remote.inner.client.delete_topic(&topic).await.unwrap();
    let gone = remote.append(&first[0], batches(5..6, 10)).await;
    let gone = gone.unwrap_err();
    assert!(matches!(gone, TargetError::Gone(_)), "{gone}");
    let followed = remote.follow(orders(1)).await.unwrap();
    let is_new = followed.is_new;
    let fresh = followed.partitions.into_iter().next().unwrap().unwrap();
    assert!(is_new && fresh != first[0]);
    // Another mirror recreates the copy. This mirror stays fenced, however low the new epoch is.
    remote.inner.client.delete_topic(&topic).await.unwrap();
    let other = served.remote().await;
    let theirs = follow(&other, 1).await;
    let refused = remote.append(&fresh, batches(0..5, 10)).await;
    assert!(refused.is_err());
    let refused = remote.follow(orders(1)).await.unwrap_err();
    assert!(matches!(refused, TargetError::Refused(_)), "{refused}");
    other.append(&theirs[0], batches(0..5, 10)).await.unwrap();
    served.end().await;
}

#[tokio::test]
async fn a_target_that_was_restarted_is_written_by_a_new_right() {
    let mut served = Served::start(|_| {}).await;
    let remote = served.remote().await;
    let first = follow(&remote, 2).await;
    remote.append(&first[0], batches(0..5, 10)).await.unwrap();
    served.restart().await;
    let gone = remote.append(&first[0], batches(5..6, 10)).await;
    let gone = gone.unwrap_err();
    assert!(matches!(gone, TargetError::Gone(_)), "{gone}");
    let again = follow(&remote, 2).await;
    assert!(again[0] != first[0] && again[1] != first[1]);
    let end = remote.append(&again[0], batches(5..6, 10)).await;
    assert_eq!(end.unwrap(), 6);
    let same = follow(&remote, 2).await;
    assert!(same == again);
    served.end().await;
}

#[tokio::test]
async fn a_topic_that_a_mirror_of_the_broker_has_is_refused_by_name() {
    let served = Served::start(|_| {}).await;
    let embedded = (served.targets)("mirror[0] (a:1)".to_owned());
    let topic = MirroredTopic {
        name: TopicName::new("orders").unwrap(),
        topic_id: orders(1).topic_id,
        cluster_id: "source".to_owned(),
        partitions: 1,
        settings: None,
    };
    embedded.follow(topic).await.unwrap();
    let remote = served.remote().await;
    let error = remote.follow(orders(1)).await.unwrap_err();
    assert!(!error.is_retriable());
    let expected_text = "topic orders is already copied by mirror[0] (a:1)";
    assert!(error.to_string().contains(expected_text), "{error}");
    drop(embedded);
    follow(&remote, 1).await;
    served.end().await;
}

#[tokio::test]
async fn settings_are_copied_and_omitted_ones_are_reported() {
    let served = Served::start(|_| {}).await;
    let remote = served.remote().await;
    let pair = |name: &str, value: &str| (name.to_owned(), value.to_owned());
    let topic = SourceTopic {
        settings: Some(vec![pair("segment.bytes", "4096"), pair("strange", "1")]),
        ..orders(1)
    };
    let followed = remote.follow(topic).await.unwrap();
    assert!(followed.is_new);
    assert_eq!(followed.left_out.len(), 1);
    assert!(followed.left_out[0].starts_with("strange = 1"));
    let name = TopicName::new("orders").unwrap();
    let config = remote.inner.client.topic_config(&name, "segment.bytes");
    assert_eq!(config.await.unwrap().as_deref(), Some("4096"));
    served.end().await;
}

#[tokio::test]
async fn partitions_that_cannot_be_created_do_not_stop_existing_ones() {
    let served = Served::start(|config| config.max_partitions = 3).await;
    let remote = served.remote().await;
    let first = follow(&remote, 2).await;
    let followed = remote.follow(orders(6)).await.unwrap();
    let made = followed.partitions.iter().map(Result::is_ok);
    let expected = [true, true, false, false, false, false];
    assert_eq!(made.collect::<Vec<_>>(), expected);
    assert!(*followed.partitions[0].as_ref().unwrap() == first[0]);
    served.end().await;
}
