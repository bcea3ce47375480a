//! Compares the replicas' files with each other (K2) and with the acknowledgements (K1, K5).

use std::collections::BTreeMap;

use anyhow::{Context, Result, ensure};
use broker_client::protocol::record::RecordBatch;

use crate::brokers::Broker;
use crate::disk::read_log;
use crate::writers::{Ledger, RECORDS_PER_PRODUCER, Written};

/// A writer's record as it lies in a log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Stored {
    offset: i64,
    epoch: i32,
    producer_id: i64,
    writer: usize,
    number: usize,
}

/// Returns the offset after the last acknowledged record of a partition.
pub(crate) fn acknowledged_end(ledger: &Ledger, partition: i32) -> i64 {
    let here = ledger.iter().filter(|((of, _), _)| *of == partition);
    let offsets = here.flat_map(|(_, written)| &written.offsets);
    offsets.max().map_or(0, |last| last + 1)
}

/// Returns a partition's batches below `end`, after checking that every broker has the same bytes.
pub(crate) fn replicated(brokers: &[Broker], folder: &str, end: i64) -> Result<Vec<RecordBatch>> {
    let read = |broker: &Broker| read_log(&broker.data().join(folder), end);
    let first = read(&brokers[0])?;
    for other in &brokers[1..] {
        same(&first, &read(other)?).with_context(|| {
            let (one, other) = (brokers[0].id, other.id);
            format!("K2: {folder} differs between brokers {one} and {other} below {end}")
        })?;
    }
    Ok(first)
}

/// Checks that two logs are equal, byte for byte.
pub(crate) fn same(one: &[RecordBatch], other: &[RecordBatch]) -> Result<()> {
    for at in 0..one.len().max(other.len()) {
        let (one, other) = (one.get(at), other.get(at));
        ensure!(
            one.map(RecordBatch::bytes) == other.map(RecordBatch::bytes),
            "{:?} against {:?}",
            one.map(RecordBatch::header),
            other.map(RecordBatch::header),
        );
    }
    Ok(())
}

/// Checks the logs of a topic, given in the order of their partitions. Returns the number of acknowledged records.
pub(crate) fn acknowledged(ledger: &Ledger, logs: &[Vec<RecordBatch>]) -> Result<usize> {
    let stored = logs.iter().map(|log| records(log));
    check(ledger, &stored.collect::<Result<Vec<_>>>()?)
}

fn records(log: &[RecordBatch]) -> Result<Vec<Stored>> {
    let mut stored = Vec::new();
    for batch in log {
        for record in &batch.records(1 << 24)? {
            let record = record?;
            let mut words = str::from_utf8(record.value.unwrap_or_default())?.split(' ');
            stored.push(Stored {
                offset: record.offset,
                epoch: batch.header().partition_leader_epoch,
                producer_id: batch.header().producer_id,
                writer: words.next().unwrap_or_default().parse()?,
                number: words.next().unwrap_or_default().parse()?,
            });
        }
    }
    Ok(stored)
}

fn check(ledger: &Ledger, logs: &[Vec<Stored>]) -> Result<usize> {
    let mut found: BTreeMap<(i32, usize), Vec<i64>> = BTreeMap::new();
    let mut producers = BTreeMap::new();
    for (partition, log) in (0..).zip(logs) {
        let mut epoch = 0;
        for (offset, record) in (0..).zip(log) {
            let place = || format!("partition {partition} has {record:?}");
            ensure!(record.offset == offset, "K1: {} at {offset}", place());
            ensure!(record.epoch >= epoch, "K3: {} after {epoch}", place());
            epoch = record.epoch;
            let offsets = found.entry((partition, record.writer)).or_default();
            let next = offsets.len();
            ensure!(record.number >= next, "K5: {} twice", place());
            ensure!(record.number == next, "K5: {} before {next}", place());
            offsets.push(offset);
            let producer = (partition, record.writer, next / RECORDS_PER_PRODUCER);
            let first = *producers.entry(record.producer_id).or_insert(producer);
            ensure!(first == producer, "K5: {}, the id of {first:?}", place());
        }
    }
    for (place, Written { offsets, .. }) in ledger {
        let found = found.remove(place).unwrap_or_default();
        // A duplicate has no offset, so the last ones may lie beyond the part of the log that was read.
        for (number, offset) in offsets.iter().enumerate().filter(|(_, it)| **it >= 0) {
            ensure!(
                found.get(number) == Some(offset),
                "K1: record {number} of {place:?} was acknowledged at {offset} and is at {:?}",
                found.get(number)
            );
        }
    }
    Ok(ledger.values().map(|written| written.offsets.len()).sum())
}

#[test]
fn lost_doubled_and_reordered_records_are_noticed() {
    let mut ledger = Ledger::new();
    ledger.entry((0, 0)).or_default().offsets = vec![0, -1, 2];
    let log = |numbers: &[usize]| -> Vec<Stored> {
        let stored = |(offset, number): (i64, &usize)| Stored {
            offset,
            epoch: 1,
            producer_id: 7,
            writer: 0,
            number: *number,
        };
        (0..).zip(numbers).map(stored).collect()
    };
    assert_eq!(check(&ledger, &[log(&[0, 1, 2, 3])]).unwrap(), 3);
    let mut older_epoch = log(&[0, 1, 2]);
    older_epoch[2].epoch = 0;
    for (logs, says) in [
        (vec![log(&[0, 1])], "is at None"),
        (vec![log(&[0, 1, 1, 2])], "twice"),
        (vec![log(&[0, 2, 1])], "before 1"),
        (vec![log(&[0, 1, 2]).split_off(1)], "at 0"),
        (vec![older_epoch], "after 1"),
        (vec![log(&[0, 1, 2]), log(&[0])], "the id of"),
    ] {
        let said = check(&ledger, &logs).unwrap_err().to_string();
        assert!(said.contains(says), "{says}: {said}");
    }
}
