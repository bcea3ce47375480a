//! Tests faults that cannot be triggered on demand in real sources and targets. See `tests/e2e/mirror/mod.rs` for
//! tests with real ones.

mod source;
mod target;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use broker_client::protocol::ids::TopicName;
use broker_client::{Client, ClientConfig};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use self::source::Source;
use self::target::Memory;
use crate::{Board, Error, Mirror, MirrorConfig, PartitionStatus, Selection, Start, State};

/// Timeout for each expected result.
const PATIENCE: Duration = Duration::from_secs(30);

fn config() -> MirrorConfig {
    MirrorConfig {
        selection: Selection::new(&["*".to_owned()], &[]).unwrap(),
        refresh_interval: Duration::from_millis(50),
        follow_log_start: true,
        sync_configs: true,
        start: Start::Earliest,
        max_bytes_per_second: None,
        sync_groups: Vec::new(),
    }
}

async fn client(source: &Source) -> Client {
    let config = ClientConfig {
        unknown_topic_grace: Duration::from_millis(10),
        metadata_max_age: Duration::from_millis(10),
        ..ClientConfig::new(&source.bootstrap)
    };
    Client::connect(config).await.unwrap()
}

/// Returns a partition for tests that never write to it.
pub(crate) fn unused_partition() -> crate::dyn_target::TargetPartition {
    crate::dyn_target::bind(&Arc::new(Memory::default()), Default::default())
}

/// A running mirror.
struct Running {
    board: Arc<Board>,
    stop: CancellationToken,
    task: JoinSet<()>,
}

impl Running {
    async fn start(source: &Source, target: &Memory, config: MirrorConfig) -> Self {
        let client = client(source).await;
        let (board, stop) = (Arc::default(), CancellationToken::new());
        let mirror = Mirror::new(client, target.clone(), config, &board);
        let mirror = mirror.await.unwrap();
        let mut task = JoinSet::new();
        task.spawn(mirror.run(stop.clone()));
        Self { board, stop, task }
    }

    fn all(&self) -> BTreeMap<(TopicName, i32), PartitionStatus> {
        self.board.all()
    }

    fn state(&self, topic: &str, partition: i32) -> Option<State> {
        let id = (TopicName::new(topic).unwrap(), partition);
        self.all().remove(&id).map(|status| status.state)
    }

    fn stopped(&self, topic: &str, partition: i32) -> Option<String> {
        let Some(State::Stopped { reason }) = self.state(topic, partition) else {
            return None;
        };
        Some(reason)
    }

    async fn stop(mut self) {
        self.stop.cancel();
        let ended = tokio::time::timeout(PATIENCE / 3, self.task.join_next()).await;
        ended.expect("it ends without waiting for the source");
    }
}

/// Waits until a condition holds.
async fn until(what: &str, mut is_so: impl FnMut() -> bool) {
    let waiting = async {
        while !is_so() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    let waited = tokio::time::timeout(PATIENCE, waiting).await;
    assert!(waited.is_ok(), "not so: {what}");
}

async fn until_at(target: &Memory, topic: &str, partition: usize, end: i64) {
    let what = format!("{topic}-{partition} is at {end}");
    until(&what, || target.end(topic, partition) == end).await;
}

#[tokio::test]
async fn a_topic_that_does_not_begin_holds_up_no_other() {
    let (source, target) = (Source::start().await, Memory::default());
    source.create("good", &[1]);
    source.create("of-a-silent-leader", &[2, 1]);
    source.create("silent-at-the-target", &[1]);
    let silent = "silent-at-the-target".to_owned();
    target.state().silent.insert(silent);
    target.state().refused.insert("refused".to_owned());
    source.create("refused", &[1]);
    source.append("good", 0, 10);
    source.append("of-a-silent-leader", 1, 10);
    let mirror = Running::start(&source, &target, config()).await;
    until_at(&target, "good", 0, 10).await;
    // Partitions of the same topic continue if their leader responds.
    until_at(&target, "of-a-silent-leader", 1, 10).await;
    let connections = source.connections.load(Ordering::SeqCst);
    for end in [20, 30] {
        let seen = target.state().followed["refused"];
        until("it is retried", || {
            target.state().followed["refused"] > seen
        })
        .await;
        source.append("good", 0, 10);
        until_at(&target, "good", 0, end).await;
    }
    assert_eq!(
        source.connections.load(Ordering::SeqCst),
        connections,
        "no follower was restarted"
    );
    assert_eq!(mirror.state("good", 0), Some(State::Following));
    // The lookups in flight would wait for a minute.
    mirror.stop().await;
}

#[tokio::test]
async fn a_deleted_copy_is_recreated() {
    let (source, target) = (Source::start().await, Memory::default());
    source.create("busy", &[1]);
    source.create("quiet", &[1]);
    source.append("busy", 0, 10);
    source.append("quiet", 0, 10);
    let mirror = Running::start(&source, &target, config()).await;
    until_at(&target, "busy", 0, 10).await;
    until_at(&target, "quiet", 0, 10).await;
    target.state().topics.clear();
    source.append("busy", 0, 5);
    until_at(&target, "busy", 0, 15).await;
    until_at(&target, "quiet", 0, 10).await;
    assert_eq!(target.copied("busy", 0).batches.len(), 2);
    mirror.stop().await;
}

#[tokio::test]
async fn a_conflict_that_is_gone_lets_the_topic_continue() {
    let (source, target) = (Source::start().await, Memory::default());
    source.create("t", &[1]);
    source.append("t", 0, 10);
    target.state().refused.insert("t".to_owned());
    let mirror = Running::start(&source, &target, config()).await;
    until("the failure is reported", || {
        mirror
            .stopped("t", 0)
            .is_some_and(|why| why.contains("here already"))
    })
    .await;
    target.state().refused.clear();
    until_at(&target, "t", 0, 10).await;
    // And again, while it is followed.
    target.state().refused.insert("t".to_owned());
    until("the failure is reported again", || {
        mirror.stopped("t", 0).is_some()
    })
    .await;
    source.append("t", 0, 10);
    target.state().refused.clear();
    until_at(&target, "t", 0, 20).await;
    mirror.stop().await;
}

#[tokio::test]
async fn a_partition_that_is_offline_stands_still_alone() {
    let (source, target) = (Source::start().await, Memory::default());
    source.create("t", &[1, 1]);
    source.append("t", 0, 10);
    source.append("t", 1, 10);
    target.state().offline.insert(("t".to_owned(), 0));
    let mirror = Running::start(&source, &target, config()).await;
    until_at(&target, "t", 1, 10).await;
    until("the failure is reported", || {
        mirror.stopped("t", 0).is_some()
    })
    .await;
    assert_eq!(target.end("t", 0), 0);
    target.state().offline.clear();
    until_at(&target, "t", 0, 10).await;
    mirror.stop().await;
}

#[tokio::test]
async fn a_log_that_begins_inside_a_batch_is_copied_with_that_batch() {
    let (source, target) = (Source::start().await, Memory::default());
    source.create("t", &[1]);
    source.append("t", 0, 10);
    source.append("t", 0, 10);
    source.change("t", |topic| topic.partitions[0].log_start = 4);
    let mirror = Running::start(&source, &target, config()).await;
    until_at(&target, "t", 0, 20).await;
    until("its log start matches the source's", || {
        target.copied("t", 0).log_start == 4
    })
    .await;
    let copied = target.copied("t", 0);
    assert_eq!(copied.batches[0].header().base_offset, 0);
    assert_eq!(copied.batches.len(), 2);
    mirror.stop().await;
}

#[tokio::test]
async fn a_copy_that_holds_nothing_begins_where_its_source_does_now() {
    let (source, target) = (Source::start().await, Memory::default());
    source.create("t", &[1]);
    let mirror = Running::start(&source, &target, config()).await;
    until_at(&target, "t", 0, 0).await;
    mirror.stop().await;
    source.append("t", 0, 10);
    source.append("t", 0, 10);
    source.change("t", |topic| topic.partitions[0].log_start = 10);
    let mirror = Running::start(&source, &target, config()).await;
    until_at(&target, "t", 0, 20).await;
    let copied = target.copied("t", 0);
    assert_eq!((copied.log_start, copied.batches.len()), (10, 1));
    mirror.stop().await;
}

#[tokio::test]
async fn batches_before_a_bad_one_are_copied_and_the_bad_one_is_named() {
    let (source, target) = (Source::start().await, Memory::default());
    source.create("t", &[1]);
    for _ in 0..3 {
        source.append("t", 0, 10);
    }
    target.state().bad.insert(20);
    let mirror = Running::start(&source, &target, config()).await;
    until("the failure is reported", || {
        mirror.stopped("t", 0).is_some()
    })
    .await;
    assert_eq!(target.end("t", 0), 20);
    let stop_reason = mirror.stopped("t", 0).unwrap();
    assert!(
        stop_reason.contains("the batch at offset 20"),
        "{stop_reason}"
    );
    // Once the batch is repaired, a retry resumes copying.
    target.state().bad.clear();
    until_at(&target, "t", 0, 30).await;
    assert_eq!(target.copied("t", 0).batches.len(), 3);
    mirror.stop().await;
}

#[tokio::test]
async fn after_a_failed_append_the_target_says_where_it_continues() {
    let (source, target) = (Source::start().await, Memory::default());
    source.create("t", &[1]);
    for _ in 0..3 {
        source.append("t", 0, 10);
    }
    target.state().half = true;
    let mirror = Running::start(&source, &target, config()).await;
    until_at(&target, "t", 0, 30).await;
    assert_eq!(target.copied("t", 0).batches.len(), 3);
    until("it follows", || {
        mirror.state("t", 0) == Some(State::Following)
    })
    .await;
    let status = mirror.all().into_values().next().unwrap();
    let last = status.last_error.map(|(reason, _)| reason);
    assert_eq!(last.as_deref(), Some("the disk is full"));
    mirror.stop().await;
}

#[tokio::test]
async fn a_source_that_has_lost_copied_or_pending_records_stops_its_partition() {
    let (source, target) = (Source::start().await, Memory::default());
    source.create("t", &[1, 1]);
    source.append("t", 0, 10);
    source.append("t", 1, 10);
    let mirror = Running::start(&source, &target, config()).await;
    until_at(&target, "t", 0, 10).await;
    until_at(&target, "t", 1, 10).await;
    mirror.stop().await;
    source.change("t", |topic| {
        topic.partitions[0].epoch_end = Some(7);
        topic.partitions[1].batches = vec![source::batch(50, 10)];
        topic.partitions[1].log_start = 50;
    });
    let mirror = Running::start(&source, &target, config()).await;
    until("both are reported", || {
        mirror.stopped("t", 0).is_some() && mirror.stopped("t", 1).is_some()
    })
    .await;
    let why = [mirror.stopped("t", 0), mirror.stopped("t", 1)].map(Option::unwrap);
    assert!(why[0].contains("ends at offset 7"), "{}", why[0]);
    assert!(why[1].contains("begins at offset 50"), "{}", why[1]);
    // While it runs, too.
    source.change("t", |topic| {
        topic.partitions[0].epoch_end = None;
        topic.partitions[1].log_start = 0;
        topic.partitions[1].batches = vec![source::batch(0, 10)];
    });
    until("both resume", || {
        (0..2).all(|partition| mirror.state("t", partition) == Some(State::Following))
    })
    .await;
    source.change("t", |topic| {
        topic.partitions[1].batches = vec![source::batch(50, 10)];
        topic.partitions[1].log_start = 50;
    });
    until("the failure is reported", || {
        mirror.stopped("t", 1).is_some()
    })
    .await;
    assert_eq!(target.end("t", 1), 10);
    mirror.stop().await;
}

#[tokio::test]
async fn a_partition_moves_with_its_leader() {
    let (source, target) = (Source::start().await, Memory::default());
    source.create("t", &[2]);
    source.append("t", 0, 10);
    let mirror = Running::start(&source, &target, config()).await;
    until("it is known", || mirror.state("t", 0).is_some()).await;
    source.change("t", |topic| {
        (topic.partitions[0].leader, topic.partitions[0].leader_epoch) = (1, 1);
    });
    until_at(&target, "t", 0, 10).await;
    // Then the partition loses its leader.
    source.change("t", |topic| {
        (topic.partitions[0].leader, topic.partitions[0].leader_epoch) = (2, 2);
    });
    until("it waits", || {
        mirror.state("t", 0) != Some(State::Following)
    })
    .await;
    source.append("t", 0, 10);
    source.change("t", |topic| {
        (topic.partitions[0].leader, topic.partitions[0].leader_epoch) = (1, 3);
    });
    until_at(&target, "t", 0, 20).await;
    assert_eq!(target.copied("t", 0).batches.len(), 2);
    mirror.stop().await;
}

#[tokio::test]
async fn new_copies_begin_as_configured_and_existing_ones_resume() {
    for start in [Start::Latest, Start::Time(1)] {
        let (source, target) = (Source::start().await, Memory::default());
        source.create("t", &[1]);
        source.append("t", 0, 10);
        let config = || MirrorConfig { start, ..config() };
        let mirror = Running::start(&source, &target, config()).await;
        until_at(&target, "t", 0, 10).await;
        mirror.stop().await;
        // Neither records produced during the downtime nor later partitions are skipped.
        source.append("t", 0, 10);
        let mirror = Running::start(&source, &target, config()).await;
        until_at(&target, "t", 0, 20).await;
        source.change("t", |topic| {
            let mut added = topic.partitions[0].clone();
            added.batches = vec![source::batch(0, 5)];
            topic.partitions.push(added);
        });
        until_at(&target, "t", 1, 5).await;
        let copied = target.copied("t", 0);
        assert_eq!((copied.log_start, copied.batches.len()), (10, 1));
        assert_eq!(target.copied("t", 1).batches.len(), 1);
        mirror.stop().await;
    }
}

#[tokio::test]
async fn a_copy_has_the_settings_of_its_source_from_the_first_and_is_kept_in_step() {
    let (source, target) = (Source::start().await, Memory::default());
    source.create("t", &[1]);
    let set = |value: &str| {
        let value = value.to_owned();
        source.change("t", |topic| {
            topic.settings = vec![("segment.bytes".to_owned(), value)];
        });
    };
    set("4096");
    let mirror = Running::start(&source, &target, config()).await;
    let has = |value: &str| {
        let state = target.state();
        let settings = state
            .topics
            .get("t")
            .and_then(|topic| topic.settings.as_ref());
        let pair = ("segment.bytes".to_owned(), value.to_owned());
        settings.map(|settings| settings.contains(&pair))
    };
    until("it is created", || has("4096").is_some()).await;
    assert_eq!(has("4096"), Some(true), "not before it is set");
    set("8192");
    until("it is kept in sync", || has("8192") == Some(true)).await;
    mirror.stop().await;
}

#[tokio::test]
async fn a_cluster_is_not_mirrored_into_itself() {
    let source = Source::start().await;
    let itself = Memory::default();
    itself.state().is_the_source = true;
    let client = client(&source).await;
    let refused = Mirror::new(client, itself, config(), &Arc::default()).await;
    let error = refused.unwrap_err();
    assert!(matches!(error, Error::SameCluster { .. }), "{error}");
    assert!(!error.is_retriable());
}

#[tokio::test]
async fn partitions_missing_from_a_recreated_topic_are_forgotten() {
    let (source, target) = (Source::start().await, Memory::default());
    source.create("t", &[1, 1, 1]);
    let mirror = Running::start(&source, &target, config()).await;
    until("all are known", || mirror.all().len() == 3).await;
    source.create("t", &[1]);
    until("one is left", || mirror.all().len() == 1).await;
    mirror.stop().await;
}
