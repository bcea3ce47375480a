use std::panic::{AssertUnwindSafe, catch_unwind};

use broker_protocol::record::{BatchBuilder, Compression, RecordBatch};
use futures::FutureExt as _;
use tempfile::TempDir;

use super::*;
use crate::Broker;
use crate::clock::SystemClock;
use crate::replica::partition::Replication;

fn open(dir: &TempDir) -> Broker {
    Broker::new(BrokerConfig {
        data_dir: dir.path().join("data"),
        ..BrokerConfig::default()
    })
    .unwrap()
}

#[test]
fn a_topic_that_a_panic_has_left_in_doubt_is_deleted_for_good() {
    let dir = TempDir::new().unwrap();
    let broker = open(&dir);
    let topics = &broker.shared().topics;
    let name = TopicName::new("orders").unwrap();
    let topic = topics.create(&name, 1, Overrides::default()).unwrap();
    let partition = topic.partition(0).unwrap();
    let mut builder = BatchBuilder::new(Compression::None);
    builder
        .push(1_000, Default::default(), Some(b"value"), &[])
        .unwrap();
    let batch = RecordBatch::parse(builder.build().unwrap()).unwrap();
    partition
        .append_one(batch, Default::default(), broker.shared().now())
        .unwrap();
    let fail = || partition.with_log::<()>(|_| panic!("as a test"));
    assert!(catch_unwind(AssertUnwindSafe(fail)).is_err());
    topics.delete("orders").unwrap();
    drop((topic, broker));
    assert!(open(&dir).shared().topics.get("orders").is_none());
}

#[test]
fn a_panic_under_the_lock_of_a_replicated_log_wakes_the_member_at_once() {
    let dir = TempDir::new().unwrap();
    let broker = open(&dir);
    let topics = &broker.shared().topics;
    let name = TopicName::new("orders").unwrap();
    let topic = topics.create(&name, 1, Overrides::default()).unwrap();
    let log = topic.partition(0).unwrap().close().unwrap();
    let replication = Arc::new(Replication::new(Arc::new(SystemClock), Duration::ZERO));
    let partition = Partition::replicated(
        log,
        (None, 0),
        Arc::clone(&replication),
        topics.flush_seconds.clone(),
    );
    let is_woken = || replication.log_broke.notified().now_or_never().is_some();
    partition.with_log(|_| Ok(())).unwrap();
    assert!(!is_woken());
    let fail = || partition.with_log::<()>(|_| panic!("as a test"));
    assert!(catch_unwind(AssertUnwindSafe(fail)).is_err());
    assert!(is_woken());
}
