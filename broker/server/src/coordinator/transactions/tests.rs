//! The cases that a socket cannot reach in time: the last epoch, expiry, and a marker that overtakes a batch.

use std::sync::Arc;

use broker_log::Marker;
use broker_protocol::{
    ErrorCode, TopicName,
    record::{BatchBuilder, Compression, RecordBatch},
};

use super::{
    state::{Transition, TransitionContext, TransitionError},
    *,
};
use crate::{
    Broker,
    cluster::topic_config::Overrides,
    replica::partition::{Precondition, ProducerEpoch},
    shared::Shared,
};

const AT: TransitionContext = TransitionContext {
    wall_ms: 5,
    fresh_id: None,
};
const LAST: ProducerEpoch = ProducerEpoch {
    id: 7,
    epoch: i16::MAX - 1,
};

fn orders() -> Partitions {
    [("orders".into(), [0].into())].into()
}

fn to(step: Result<Transition, TransitionError>) -> Transaction {
    let Ok(Transition::To(next)) = step else {
        panic!("{step:?}")
    };
    let (key, value) = (record::key(&"id".into()), record::value(&next));
    assert_eq!(
        record::decode(Some(&key), Some(&value)).unwrap(),
        ("id".into(), Some(next.clone()))
    );
    next
}

#[test]
fn the_last_epoch_goes_to_the_markers_and_the_producer_gets_a_new_id() {
    let with_id = TransitionContext {
        fresh_id: Some(8),
        ..AT
    };
    let idle = Transaction {
        producer: LAST,
        ..to(Transaction::init(None, None, 1000, with_id))
    };
    let successor = ProducerEpoch { id: 8, epoch: 0 };
    assert_eq!(
        to(Transaction::init(Some(&idle), Some(LAST), 1000, with_id)).producer,
        successor
    );

    let ongoing = to(idle.add(LAST, &orders(), AT));
    assert_eq!(
        ongoing.end(LAST, true, true, AT),
        Err(TransitionError::NeedsId)
    );
    let decided = to(ongoing.end(LAST, true, true, with_id));
    assert_eq!(
        (decided.producer.epoch, decided.successor()),
        (i16::MAX, successor)
    );
    assert_eq!(
        decided.add(successor, &orders(), AT),
        Err(TransitionError::Busy)
    );
    let complete = to(Ok(Transition::To(decided.complete(6))));
    assert_eq!(
        complete.end(LAST, true, true, AT),
        Ok(Transition::Unchanged)
    );
    assert_eq!(
        complete.add(LAST, &orders(), AT),
        Err(TransitionError::Refused(ErrorCode::ProducerFenced))
    );
    assert_eq!(
        to(complete.add(successor, &orders(), AT)).phase,
        TxnPhase::Ongoing
    );
}

#[test]
fn kafkas_first_record_version_is_read() {
    let value = [
        &[0, 0][..],
        &9_i64.to_be_bytes(),
        &[0, 3],
        &1000_i32.to_be_bytes(),
        &[2],
        b"\0\0\0\x01\0\x06orders\0\0\0\x01\0\0\0\0",
        &[0; 16],
    ]
    .concat();
    let read = record::decode(Some(b"\0\0\0\x02id"), Some(&value))
        .unwrap()
        .1
        .unwrap();
    assert_eq!(
        (read.producer, read.phase.name(), read.partitions),
        (ProducerEpoch { id: 9, epoch: 3 }, "PrepareCommit", orders())
    );
}

async fn open(folder: &std::path::Path) -> Arc<Shared> {
    let config = crate::BrokerConfig {
        data_dir: folder.to_owned(),
        ..crate::BrokerConfig::default()
    };
    let broker = Arc::clone(Broker::new(config).unwrap().shared());
    drop(
        broker
            .topics
            .create(&TopicName::new("orders").unwrap(), 1, Overrides::default()),
    );
    load(&broker.transactions).await;
    broker
}

#[tokio::test]
async fn an_idle_id_expires_for_good_and_an_open_one_stays() {
    let folder = tempfile::tempdir().unwrap();
    let broker = open(folder.path()).await;
    init(&broker.transactions, &"idle".into(), None, 60_000)
        .await
        .unwrap();
    let producer = init(&broker.transactions, &"open".into(), None, 60_000)
        .await
        .unwrap();
    add(&broker.transactions, "open", producer, &orders())
        .await
        .unwrap();
    let day_ms = 24 * 3600 * 1000;
    for (days, left) in [(6, (2, 1)), (8, (1, 1))] {
        expire(&broker.transactions, broker.clock.now_ms() + days * day_ms);
        assert_eq!(broker.transactions.count(), left);
    }
    drop(broker);
    assert_eq!(open(folder.path()).await.transactions.count(), (1, 1));
}

#[tokio::test]
async fn a_batch_that_its_marker_has_overtaken_is_refused() {
    let folder = tempfile::tempdir().unwrap();
    let broker = open(folder.path()).await;
    let (partition, producer) = (
        broker.topics.partition("orders", 0).unwrap(),
        ProducerEpoch { id: 7, epoch: 0 },
    );
    let mut builder = BatchBuilder::new(Compression::None)
        .with_producer(7, 0, 0)
        .transactional(true);
    builder.push(1, None, None, &[]).unwrap();
    let batch = RecordBatch::parse(builder.build().unwrap()).unwrap();
    let marker = Marker {
        producer_id: 7,
        producer_epoch: 0,
        commits: false,
        coordinator_epoch: 0,
        raises_epoch: false,
    };
    for (ended, expected) in [(7, Err(ErrorCode::InvalidTxnState)), (8, Ok(()))] {
        let guard = partition.verification_guard(producer).await.unwrap();
        write_marker(
            &broker.transactions,
            "orders",
            0,
            &Marker {
                producer_id: ended,
                ..marker
            },
        )
        .await
        .unwrap();
        let appended = partition.append_one(
            batch.clone(),
            Precondition {
                leader_epoch: None,
                guards: &[&guard],
            },
            broker.now(),
        );
        assert_eq!(
            appended.map(drop).map_err(|error| error.error_code()),
            expected
        );
    }
    let age = |seconds| {
        partition
            .oldest_transaction(Duration::from_secs(seconds))
            .map(|(_, age)| age.as_secs())
    };
    assert_eq!([age(10), age(70)], [Some(0), Some(60)]);
}
