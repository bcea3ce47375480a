//! `logferry mirror verify` detects manual changes to a copy.

use std::process::Output;

use broker_client::protocol::record::{RecordBatch, batches, stamp};
use test_support::{Kafka, TestRecords, kafka, random_topic};

use crate::harness::{OurBroker, logferry};
use crate::mirror::{mirror_of, wait_for};

/// Six batches of ten records, and their copy.
fn copy_of_sixty(kafka: &Kafka, compression: &str) -> (String, OurBroker) {
    let topic = random_topic("verified");
    kafka.create_topic(&topic, 1, 1, &[]).unwrap();
    for round in 0..6 {
        let records = TestRecords {
            count: 10,
            prefix: &format!("round {round} "),
            compression,
            ..TestRecords::default()
        };
        kafka.produce(&topic, 0, &records).unwrap();
    }
    let broker = mirror_of(kafka, &[&topic]);
    wait_for(&broker, &topic, 0, 60);
    (topic, broker)
}

fn verify(kafka: &Kafka, broker: &OurBroker, more: &[&str]) -> Output {
    let mut command = logferry();
    command.args(["mirror", "verify", "--source", kafka.bootstrap()]);
    command.args(["--brokers", &broker.address]).args(more);
    command.output().unwrap()
}

/// The exit code and output.
fn code_and_text(output: &Output) -> (i32, String) {
    let text = [&output.stdout[..], &output.stderr[..]].concat();
    let text = String::from_utf8(text).unwrap();
    (output.status.code().unwrap(), text)
}

/// A batch with a different base offset.
fn moved(batch: &RecordBatch, base_offset: i64) -> Vec<u8> {
    let mut bytes = batch.bytes().to_vec();
    stamp(
        &mut bytes,
        base_offset,
        batch.header().partition_leader_epoch,
    )
    .unwrap();
    bytes
}

/// A batch with the last byte of its last value changed, and a matching checksum.
fn altered(batch: &RecordBatch) -> Vec<u8> {
    let mut bytes = batch.bytes().to_vec();
    // The final byte is the header count.
    let value = bytes.len() - 2;
    bytes[value] ^= 1;
    let crc = crc32c::crc32c(&bytes[21..]);
    bytes[17..21].copy_from_slice(&crc.to_be_bytes());
    bytes
}

/// Kills the broker, rewrites the copy's only segment, and restarts the broker.
fn edit(broker: &mut OurBroker, topic: &str, edit: impl Fn(&[RecordBatch]) -> Vec<Vec<u8>>) {
    broker.kill();
    let partition = broker.folder().join("data").join(format!("{topic}-0"));
    let segment = partition.join(format!("{:020}.log", 0));
    let bytes = std::fs::read(&segment).unwrap();
    let there: Vec<RecordBatch> = batches(bytes.into()).map(Result::unwrap).collect();
    assert_eq!(there.len(), 6);
    std::fs::write(&segment, edit(&there).concat()).unwrap();
    for entry in std::fs::read_dir(&partition).unwrap() {
        let path = entry.unwrap().path();
        if path
            .extension()
            .is_some_and(|end| end == "index" || end == "timeindex" || end == "snapshot")
        {
            std::fs::remove_file(path).unwrap();
        }
    }
    broker.start_again();
    wait_for(broker, topic, 0, 60);
}

fn bytes_of(batches: &[RecordBatch]) -> Vec<Vec<u8>> {
    batches.iter().map(|batch| batch.bytes().to_vec()).collect()
}

#[test]
fn a_copy_matches_its_source() {
    let kafka = kafka();
    let (topic, broker) = copy_of_sixty(kafka, "zstd");
    let (code, text) = code_and_text(&verify(kafka, &broker, &[]));
    let expected = format!("{topic}-0: 60 records, 6 batches are the same, of offsets 0 to 59");
    assert!(code == 0 && text.contains(&expected), "{code} {text}");
    let (code, json) = code_and_text(&verify(kafka, &broker, &["--json", &topic]));
    let row: serde_json::Value = serde_json::from_str(&json).unwrap();
    assert_eq!(code, 0);
    assert_eq!((&row["same"], &row["records"]), (&true.into(), &60.into()));
    assert_eq!(row["decompressed_batches"], 0, "nothing was decompressed");
}

#[test]
fn manual_changes_to_a_copy_are_detected() {
    type Edit = fn(&[RecordBatch]) -> Vec<Vec<u8>>;
    let edits: [(&str, Edit, &str); 5] = [
        (
            "dropped",
            |there| {
                let mut left = bytes_of(there);
                left.remove(2);
                left
            },
            "offsets 20 to 29 missing in the copy",
        ),
        (
            "altered",
            |there| {
                let mut other = bytes_of(there);
                other[3] = altered(&there[3]);
                other
            },
            "offset 39 not the same on both sides",
        ),
        (
            "reordered",
            |there| {
                let mut other = bytes_of(there);
                (other[1], other[2]) = (moved(&there[2], 10), moved(&there[1], 20));
                other
            },
            "offsets 10 to 29 not the same on both sides",
        ),
        (
            "duplicated in another's place",
            |there| {
                let mut other = bytes_of(there);
                other[5] = moved(&there[4], 50);
                other
            },
            "offsets 50 to 59 not the same on both sides",
        ),
        (
            "duplicated at the end",
            |there| {
                let mut more = bytes_of(there);
                more.push(moved(&there[5], 60));
                more
            },
            "offsets 60 to 69 only in the copy",
        ),
    ];
    let kafka = kafka();
    for (name, change, expected) in edits {
        let (topic, mut broker) = copy_of_sixty(kafka, "none");
        edit(&mut broker, &topic, change);
        let (code, text) = code_and_text(&verify(kafka, &broker, &[&topic]));
        assert!(
            code == 65 && text.contains(expected),
            "{name}: {code} {text}"
        );
        assert_eq!(text.lines().count(), 2, "nothing else: {name}: {text}");
    }
}

#[test]
fn a_copy_with_a_damaged_batch_is_reported_by_offset() {
    let kafka = kafka();
    let (topic, broker) = copy_of_sixty(kafka, "lz4");
    let (address, dir) = broker.stop_cleanly();
    let segment = dir.path().join(format!("data/{topic}-0/{:020}.log", 0));
    let mut bytes = std::fs::read(&segment).unwrap();
    let fourth = batches(bytes.clone().into())
        .take(3)
        .map(|batch| batch.unwrap().bytes().len())
        .sum::<usize>();
    bytes[fourth + 70] ^= 1;
    std::fs::write(&segment, bytes).unwrap();
    let broker = OurBroker::restart(&address, dir);
    let (code, text) = code_and_text(&verify(kafka, &broker, &[&topic]));
    let expected = "offsets 30 to 59 not compared, the copy cannot be read";
    assert!(code == 65 && text.contains(expected), "{code} {text}");
    assert!(
        text.contains("30 records, 3 batches are the same"),
        "{text}"
    );
}

#[test]
fn records_that_were_deleted_before_they_were_copied_are_named() {
    let kafka = kafka();
    let (topic, mut broker) = copy_of_sixty(kafka, "none");
    broker.kill();
    let more = TestRecords {
        count: 40,
        ..TestRecords::default()
    };
    kafka.produce(&topic, 0, &more).unwrap();
    kafka.delete_records(&topic, 0, 80).unwrap();
    broker.start_without_settings();
    let (code, text) = code_and_text(&verify(kafka, &broker, &[&topic]));
    let lost = "offsets 60 to 79 deleted at the source before they were copied";
    assert!(code == 65 && text.contains(lost), "{code} {text}");
    broker.kill();
}

#[test]
fn a_topic_that_is_not_a_copy_is_not_compared() {
    let kafka = kafka();
    let (topic, mut broker) = copy_of_sixty(kafka, "none");
    kafka.delete_topic(&topic).unwrap();
    kafka.create_topic(&topic, 1, 1, &[]).unwrap();
    let (code, text) = code_and_text(&verify(kafka, &broker, &[&topic]));
    assert!(
        code == 65 && text.contains("has different ids"),
        "{code} {text}"
    );
    let (code, text) = code_and_text(&verify(kafka, &broker, &["nothing-here"]));
    assert!(
        code == 2 && text.contains("there is no topic nothing-here at the copy"),
        "{code} {text}"
    );
    broker.kill();
}
