//! Mirroring into Apache Kafka copies each committed record exactly once and in order, despite faults.

use broker_client::protocol::ids::TopicName;
use broker_client::{BatchKind, FetchOptions, IsolationLevel, OffsetSpec};
use rustix::process::Signal;
use test_support::{
    Kafka, KafkaOptions, TestRecords, TransactionEnd, kafka, random_topic, wait_until,
};

use crate::harness::{OurBroker, assert_success, events, pause, produce};
use crate::mirror::process::{Process, file, run};
use crate::mirror::{CODECS, PATIENCE, block_on, connect, end_of, topic_of_ten};
use crate::rng::Rng;

/// A record as consumers see it, without its offset.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Seen {
    key: Option<Vec<u8>>,
    value: Option<Vec<u8>>,
    headers: Vec<(Vec<u8>, Option<Vec<u8>>)>,
    timestamp: i64,
}

/// The committed records of a partition.
fn committed(brokers: &str, topic: &str, partition: i32) -> Vec<Seen> {
    block_on(async {
        let client = connect(brokers).await;
        let topic = TopicName::new(topic.to_owned()).unwrap();
        let mut ends = Vec::new();
        for at in [OffsetSpec::Earliest, OffsetSpec::Latest] {
            let isolation = IsolationLevel::ReadCommitted;
            let of = [partition];
            let listed = client.list_offsets(&topic, &of, at, isolation);
            let Ok(Some(Ok(listed))) = listed.await.map(|mut all| all.remove(&partition)) else {
                return Vec::new();
            };
            ends.push(listed.offset);
        }
        let options = FetchOptions::default();
        let mut range = client.fetch_range(topic, partition, ends[0]..ends[1], options);
        let mut seen = Vec::new();
        while let Some(fetched) = range.next().await.unwrap() {
            if fetched.kind != BatchKind::Data {
                continue;
            }
            let records = fetched.batch.records(64 << 20).unwrap();
            let records = records.iter().map(Result::unwrap);
            let records = records.filter(|record| record.offset >= ends[0]);
            seen.extend(records.map(|record| {
                Seen {
                    key: record.key.map(<[u8]>::to_vec),
                    value: record.value.map(<[u8]>::to_vec),
                    headers: record
                        .headers
                        .iter()
                        .map(|(name, value)| (name.to_vec(), value.map(<[u8]>::to_vec)))
                        .collect(),
                    timestamp: record.timestamp,
                }
            }));
        }
        seen
    })
}

/// Waits until the copy has caught up, and compares each record.
fn assert_copied(process: &Process, source: (&str, &str), target: (&str, &str), partition: i32) {
    let expected = committed(source.0, source.1, partition);
    assert!(!expected.is_empty());
    let there = || committed(target.0, target.1, partition).len() >= expected.len();
    wait_until(PATIENCE, there).unwrap_or_else(|error| {
        let found = committed(target.0, target.1, partition).len();
        panic!(
            "{}-{partition} has {found} of {} records: {error}\n{}",
            target.1,
            expected.len(),
            process.log()
        )
    });
    let found = committed(target.0, target.1, partition);
    assert_eq!(found.len(), expected.len(), "{}-{partition}", target.1);
    for (number, (found, expected)) in found.iter().zip(&expected).enumerate() {
        assert_eq!(
            found, expected,
            "record {number} of {}-{partition}",
            target.1
        );
    }
}

/// Produces batches of every codec, interleaved with committed and aborted transactions.
fn fill(source: &Kafka, topic: &str, partition: i32) {
    for (round, codec) in CODECS.into_iter().enumerate() {
        let records = TestRecords {
            count: 40,
            prefix: &format!("{codec} "),
            compression: codec,
            ..TestRecords::default()
        };
        source.produce(topic, partition, &records).unwrap();
        let end = [TransactionEnd::Commit, TransactionEnd::Abort][round % 2];
        let prefix = format!("{end:?} {round} ");
        source
            .transaction(topic, partition, 7, &prefix, end)
            .unwrap();
    }
}

#[test]
fn codecs_transactions_and_times_arrive_once_over_kills_of_the_process() {
    let source = Kafka::start(&KafkaOptions::default()).unwrap();
    let target = kafka().bootstrap();
    let (plain, stamped) = (random_topic("into-kafka"), random_topic("stamped"));
    source.create_topic(&plain, 3, 1, &[]).unwrap();
    let by_broker = [("message.timestamp.type", "LogAppendTime")];
    source.create_topic(&stamped, 1, 1, &by_broker).unwrap();
    fill(&source, &plain, 0);
    fill(&source, &plain, 1);
    fill(&source, &stamped, 0);
    // A log that begins inside a batch.
    source.delete_records(&plain, 1, 13).unwrap();
    let text = file(source.bootstrap(), target, &[&plain, &stamped], "");
    let text = format!("{text}rename = 'dc1.{{topic}}'\n");
    let copies = [format!("dc1.{plain}"), format!("dc1.{stamped}")];
    let mut process = Process::of(&text);
    for round in 0..3 {
        pause(std::time::Duration::from_millis(300 + 400 * round));
        process.kill();
        fill(&source, &plain, 2);
        process.start_again();
    }
    let there = source.bootstrap();
    for partition in 0..3 {
        assert_copied(&process, (there, &plain), (target, &copies[0]), partition);
    }
    assert_copied(&process, (there, &stamped), (target, &copies[1]), 0);
    // An open transaction is not copied yet.
    let open = TransactionEnd::Open;
    source.transaction(&plain, 0, 5, "open ", open).unwrap();
    fill(&source, &plain, 2);
    assert_copied(&process, (there, &plain), (target, &copies[0]), 2);
    assert_copied(&process, (there, &plain), (target, &copies[0]), 0);
    source
        .finish_transactions(&plain, TransactionEnd::Commit)
        .unwrap();
    assert_copied(&process, (there, &plain), (target, &copies[0]), 0);
    assert_eq!(process.stop(), Some(0), "{}", process.log());
    let (output, said) = run(&["check"], &text);
    assert_eq!(output.status.code(), Some(0), "{said}");
    let reported = format!(
        "would continue as {}, with 3 of its partitions started",
        copies[0]
    );
    assert!(said.contains(&reported), "{said}");
}

#[test]
fn a_compacted_topic_is_copied_without_its_gaps() {
    let mut source = OurBroker::start_with(&[
        // Only flushed records are compacted.
        ("LOGFERRY__BROKER__FLUSH_INTERVAL", "100ms"),
        ("LOGFERRY__BROKER__COMPACTION_INTERVAL", "100ms"),
    ]);
    let topic = random_topic("gaps");
    let compact = [
        "cleanup.policy=compact",
        "segment.bytes=16384",
        "min.cleanable.dirty.ratio=0.01",
    ];
    source.create_topic(&topic, 1, &compact);
    let mut noise = Rng(5);
    for (round, codec) in CODECS.into_iter().enumerate() {
        let lines = (0..400).map(|number| {
            // Add noise so that each round fills segments even when compressed.
            let noise = [(); 6].map(|()| format!("{:x}", noise.next())).concat();
            // Half of the keys appear only once.
            let key = if number % 2 == 0 {
                number % 20
            } else {
                round * 400 + number
            };
            format!(r#"{{"key":"{key}","value":"{round} {number} {noise}"}}"#)
        });
        let lines: Vec<String> = lines.collect();
        let extra = ["--format", "json", "--key", "key", "--compression", codec];
        assert_success(&produce(&source.address, &topic, &extra, &lines));
    }
    let compacted = || committed(&source.address, &topic, 0).len() < 1_500;
    wait_until(PATIENCE, compacted).unwrap();
    // Neither side may change during the comparison.
    source.kill();
    source.start_again_with(&[("LOGFERRY__BROKER__COMPACTION_INTERVAL", "1h")]);
    let there = (source.address.as_str(), topic.as_str());
    // Kafka must not compact the copy during the comparison.
    let target = kafka().bootstrap();
    let text = file(&source.address, target, &[&topic], "");
    let process = Process::of(&format!("{text}sync_configs = false\n"));
    assert_copied(&process, there, (target, &topic), 0);
}

#[test]
fn the_later_of_two_processes_into_kafka_continues() {
    let (source, target) = (OurBroker::start(), kafka().bootstrap());
    let topic = random_topic("two-into-kafka");
    source.create_topic(&topic, 1, &[]);
    source.produce(&topic, 0, &events(0, 500, 10));
    let there = (source.address.as_str(), topic.as_str());
    let here = (target, topic.as_str());
    let earlier = Process::start(&source.address, target, &[&topic], "");
    assert_copied(&earlier, there, here, 0);
    let later = Process::start(&source.address, target, &[&topic], "");
    wait_until(PATIENCE, || later.log().contains("copying a topic")).unwrap();
    for round in 1..5 {
        source.produce(&topic, 0, &events(round * 500, (round + 1) * 500, 10));
        assert_copied(&later, there, here, 0);
    }
    let reported = || earlier.log().contains("another mirror has taken over");
    wait_until(PATIENCE, reported).unwrap_or_else(|_| panic!("{}", earlier.log()));
    assert!(
        !later.log().contains("copying has stopped"),
        "{}",
        later.log()
    );
}

#[test]
fn kills_stops_and_pauses_of_both_sides_under_load_lose_and_double_nothing() {
    let (mut source, target) = (OurBroker::start(), kafka().bootstrap());
    let topic = random_topic("killed-into-kafka");
    source.create_topic(&topic, 2, &[]);
    let mut process = Process::start(&source.address, target, &[&topic], "");
    let mut numbers = Rng(7);
    for round in 0..10 {
        for partition in 0..2 {
            source.produce(
                &topic,
                partition,
                &events(round * 400, (round + 1) * 400, 10),
            );
        }
        pause(std::time::Duration::from_millis(numbers.below(400)));
        match round % 4 {
            0 => {
                process.kill();
                process.start_again();
            }
            1 => {
                source.kill();
                source.start_again();
            }
            2 => {
                assert_eq!(process.stop(), Some(0), "{}", process.log());
                process.start_again();
            }
            _ => {
                let id = process.child.id();
                test_support::process::send(id, Signal::STOP).unwrap();
                pause(std::time::Duration::from_millis(500));
                test_support::process::send(id, Signal::CONT).unwrap();
            }
        }
    }
    for partition in 0..2 {
        let (there, here) = ((source.address.as_str(), &*topic), (target, &*topic));
        assert_copied(&process, there, here, partition);
        assert_eq!(committed(target, &topic, partition).len(), 4_000);
    }
}

#[test]
fn a_copy_that_is_deleted_under_load_is_recreated_and_whole() {
    let (source, target) = (OurBroker::start(), kafka());
    let topic = random_topic("deleted-in-kafka");
    source.create_topic(&topic, 2, &[]);
    let process = Process::start(&source.address, target.bootstrap(), &[&topic], "");
    let there = (source.address.as_str(), topic.as_str());
    let here = (target.bootstrap(), topic.as_str());
    for round in 0..12 {
        for partition in 0..2 {
            let lines = events(round * 200, (round + 1) * 200, 10);
            source.produce(&topic, partition, &lines);
        }
        if round % 6 == 3 {
            assert_copied(&process, there, here, 1);
            target.delete_topic(&topic).unwrap();
        }
        pause(std::time::Duration::from_millis(200));
    }
    assert_copied(&process, there, here, 0);
    assert_copied(&process, there, here, 1);
}

#[test]
fn a_marker_meant_for_a_deleted_copy_does_not_make_the_new_one_foreign() {
    let (source, target) = (OurBroker::start(), kafka());
    let topic = random_topic("marker-only");
    source.create_topic(&topic, 1, &[]);
    source.produce(&topic, 0, &events(0, 100, 10));
    let open = TransactionEnd::Open;
    target.create_topic(&topic, 1, 1, &[]).unwrap();
    target
        .transaction(&topic, 0, 5, "of before ", open)
        .unwrap();
    target.delete_topic(&topic).unwrap();
    target.create_topic(&topic, 1, 1, &[]).unwrap();
    target
        .finish_transactions(&topic, TransactionEnd::Abort)
        .unwrap();
    assert_eq!(target.offsets(&topic, 0).unwrap(), 0..1, "Kafka's marker");
    let process = Process::start(&source.address, target.bootstrap(), &[&topic], "");
    let (there, here) = (
        (source.address.as_str(), &*topic),
        (target.bootstrap(), &*topic),
    );
    assert_copied(&process, there, here, 0);
}

#[test]
fn a_deleted_topic_does_not_come_back_from_its_copy_in_kafka() {
    let (broker, copies) = (OurBroker::start(), kafka());
    let (topic, other) = (random_topic("deleted"), topic_of_ten(copies));
    broker.create_topic(&topic, 1, &[]);
    broker.produce(&topic, 0, &events(0, 20, 10));
    let there = Process::start(&broker.address, copies.bootstrap(), &[&topic], "");
    let (source, target) = (broker.address.as_str(), copies.bootstrap());
    assert_copied(&there, (source, &topic), (target, &topic), 0);
    assert_success(&broker.topics(&["delete", &topic]));
    let back = Process::start(target, source, &[&topic, &other], "");
    wait_until(PATIENCE, || committed(source, &other, 0).len() == 10)
        .unwrap_or_else(|_| panic!("{}", back.log()));
    let reported = || back.log().contains("would create a cycle");
    wait_until(PATIENCE, reported).unwrap_or_else(|_| panic!("{}", back.log()));
    assert_eq!(end_of(source, &topic, 0), -1, "{}", back.log());
}

#[test]
fn mirror_cycles_and_foreign_records_are_refused() {
    let broker = OurBroker::start();
    let (first, second) = (kafka().bootstrap(), broker.address.as_str());
    let topic = random_topic("circle");
    kafka().create_topic(&topic, 1, 1, &[]).unwrap();
    kafka().produce(&topic, 0, &TestRecords::default()).unwrap();
    let there = Process::start(first, second, &[&topic], "");
    wait_until(PATIENCE, || !committed(second, &topic, 0).is_empty()).unwrap();
    let back = file(second, first, &[&topic], "");
    let (output, said) = run(&["check"], &format!("{back}rename = 'back.{{topic}}'\n"));
    assert_eq!(output.status.code(), Some(2), "{said}\n{}", there.log());
    assert!(said.contains("would create a cycle"), "{said}");
    // A topic with the same name that no mirror created.
    let stranger = random_topic("stranger");
    let settings = [("retention.ms", "987654321")];
    kafka().create_topic(&stranger, 2, 1, &settings).unwrap();
    let one = TestRecords::default();
    kafka().produce(&stranger, 1, &one).unwrap();
    broker.create_topic(&stranger, 3, &["retention.ms=1000000"]);
    broker.produce(&stranger, 0, &events(0, 10, 10));
    let process = Process::start(second, first, &[&stranger], "");
    let reported = || {
        process
            .log()
            .contains("has records but no stored mirror position")
    };
    wait_until(PATIENCE, reported).unwrap_or_else(|_| panic!("{}", process.log()));
    // The topic is unchanged.
    assert_eq!(committed(first, &stranger, 0), []);
    assert_eq!(committed(first, &stranger, 1).len(), 1);
    let name = TopicName::new(stranger).unwrap();
    let (topics, retention) = block_on(async {
        let client = connect(first).await;
        let topics = client.topics(Some(std::slice::from_ref(&name))).await;
        let retention = client.topic_config(&name, "retention.ms").await;
        (topics.unwrap(), retention.unwrap())
    });
    assert_eq!(topics[0].partitions.len(), 2);
    assert_eq!(retention.as_deref(), Some("987654321"));
}
