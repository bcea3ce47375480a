//! Logs with pre-0.11 Kafka messages, written by legacy client code and served by a current Apache Kafka.

use std::fs;
use std::path::Path;

use test_support::{Kafka, KafkaOptions, Python, TestRecords, wait_until};

use crate::harness::{Job, OurBroker, assert_success, events, logferry};
use crate::mirror::{PATIENCE, end_of, records_of};

/// Converts each line of a file to a message: a quarter each in formats 0 and 1, plain and compressed.
const OLD_SEGMENT: &str = "
import struct, sys
from kafka.record.legacy_records import LegacyRecordBatchBuilder as Builder
lines = open(sys.argv[1], 'rb').read().splitlines()
quarter, segment = len(lines) // 4, b''
for number, (magic, codec) in enumerate([(0, 0), (0, 1), (1, 0), (1, 1)]):
    first = number * quarter
    builder = Builder(magic=magic, compression_type=codec, batch_size=1 << 24)
    for at in range(quarter):
        # Those within a message of format 1 are numbered from 0.
        offset = at if (magic, codec) == (1, 1) else first + at
        builder.append(offset, 1500000000000 + first + at, b'key', lines[first + at])
    messages = bytes(builder.build())
    if codec:
        # The broker gave the whole the offset of its last.
        messages = struct.pack('>q', first + quarter - 1) + messages[8:]
    segment += messages
open(sys.argv[2], 'wb').write(segment)
";

/// Puts a segment of legacy messages at the start of a topic's only partition.
fn begin_with_old(kafka: &mut Kafka, topic: &str, lines: &[String]) {
    kafka.create_topic(topic, 1, 1, &[]).unwrap();
    kafka.stop().unwrap();
    let partition = kafka.folder().join(format!("node1/{topic}-0"));
    for file in fs::read_dir(&partition).unwrap() {
        let path = file.unwrap().path();
        let index = path.extension().is_some_and(|kind| kind != "metadata");
        if index {
            fs::remove_file(path).unwrap();
        }
    }
    let text = kafka.folder().join("lines");
    fs::write(&text, lines.join("\n")).unwrap();
    let requirements = include_str!("../../compat/clients/python/requirements.txt");
    let python = Python::with_requirements("python-clients", requirements).unwrap();
    let segment = partition.join("00000000000000000000.log");
    let paths = [text.as_path(), &segment].map(|path: &Path| path.to_str().unwrap().to_owned());
    python.run(OLD_SEGMENT, &[&paths[0], &paths[1]]).unwrap();
    kafka.restart(0).unwrap();
}

#[test]
#[ignore = "further cases: tests/long further"]
fn long_further_messages_of_old_formats_are_read_copied_and_loaded() {
    let mut kafka = Kafka::start(&KafkaOptions::default()).unwrap();
    let lines = events(0, 400, 100);
    begin_with_old(&mut kafka, "old", &lines);
    let new = TestRecords {
        count: 10,
        ..TestRecords::default()
    };
    let expected: Vec<(i64, Vec<u8>)> = (0..)
        .zip(lines.into_iter().map(String::into_bytes))
        .collect();
    assert_eq!(records_of(kafka.bootstrap(), "old", 0), expected);

    let job = Job::new(kafka.bootstrap(), "old", "");
    assert_eq!(job.load().expect(0).rows(), 400);
    job.prove(400, "old messages");

    let section = format!("[{{brokers=[{:?}], topics=[\"old\"]}}]", kafka.bootstrap());
    let mut copy = OurBroker::start_with(&[("LOGFERRY__MIRROR", &section)]);
    let wait_for = |copy: &OurBroker, end| {
        wait_until(PATIENCE, || end_of(&copy.address, "old", 0) == end)
            .unwrap_or_else(|error| panic!("not at {end}: {error}\n{}", copy.log()));
    };
    wait_for(&copy, 400);
    let log_line = "converting pre-0.11 Kafka messages";
    wait_until(PATIENCE, || copy.log().contains(log_line)).unwrap();
    assert_eq!(records_of(&copy.address, "old", 0), expected);
    // The source has no leader epoch for these messages, but copying still resumes.
    copy.kill();
    kafka.produce("old", 0, &new).unwrap();
    copy.start_again();
    wait_for(&copy, 410);
    assert_eq!(
        records_of(&copy.address, "old", 0),
        records_of(kafka.bootstrap(), "old", 0)
    );
    let mut verify = logferry();
    verify.args(["mirror", "verify", "old", "--source", kafka.bootstrap()]);
    verify.args(["--brokers", &copy.address]);
    assert_success(&verify.output().unwrap());
}
