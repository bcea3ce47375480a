//! Data directories that earlier builds wrote; a README beside each in `tests/data` lists its content.

use std::{collections::BTreeSet, fs, path::Path, sync::Arc, time::Duration};

use broker_protocol::messages::{
    ConsumerGroupDescribeRequest, DescribeClientQuotasRequest, DescribeUserScramCredentialsRequest,
};
use tempfile::TempDir;
use tokio::time::timeout;

use crate::{
    configs::{alter, changes},
    groups::{commit, commit_request, fetch},
    security::acls::{as_user, guarded},
    support::{PATIENCE, TestBroker, Wire, batches_of, loaded_groups, read_all},
    transactions::{ID, Producer, committed, describe, loaded, only},
};

/// Each group with the partition of five that Kafka gives it.
const GROUPS: [(&str, i32); 6] = [
    ("billing", 4),
    ("audit", 0),
    ("search", 1),
    ("shipping", 3),
    ("analytics", 0),
    ("polygenelubricants", 0),
];

fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        if entry.path().is_dir() {
            copy(&entry.path(), &to.join(entry.file_name()));
        } else {
            fs::copy(entry.path(), to.join(entry.file_name())).unwrap();
        }
    }
}

fn old_directory() -> Arc<TempDir> {
    sample("c8fb79b")
}

fn sample(name: &str) -> Arc<TempDir> {
    let folder = tempfile::tempdir().unwrap();
    copy(
        &Path::new(env!("CARGO_MANIFEST_DIR"))
            .join("tests/data")
            .join(name),
        folder.path(),
    );
    Arc::new(folder)
}

#[tokio::test]
async fn old_batches_without_a_max_timestamp_are_found_by_time() {
    let mut folder = old_directory();
    for _ in 0..2 {
        let broker = TestBroker::start_on(folder, |_| {}).await;
        let mut wire = broker.connect().await;
        assert_eq!(read_all(&mut wire, "orders", 0).await.len(), 6);
        for (partition, time, offset) in [
            (1, 0, 0),
            (1, 1500, 1),
            (1, 2001, -1),
            (0, 500, 0),
            (0, 1500, 1),
            (0, 4000, 2),
            (0, 5500, 4),
            (0, 7000, 5),
            (0, -3, 5),
        ] {
            let found = wire.list_offset("orders", partition, time).await;
            assert_eq!(found.offset, offset, "time {time} in partition {partition}");
        }
        folder = broker.stop().await;
    }
}

#[tokio::test]
async fn retention_keeps_young_records_of_old_batches_without_a_max_timestamp() {
    let broker = TestBroker::start_on(old_directory(), |config| {
        config.retention_check_interval = Duration::from_millis(5);
    })
    .await;
    let mut wire = broker.connect().await;
    let day = changes(2, "orders", &[("retention.ms", 0, Some("86400000"))]);
    assert_eq!(alter(&mut wire, vec![day], false).await[0].0, "NONE");
    // Retention visits topics by name: two deletions here enclose a visit to `orders`.
    wire.create_topic("witness", 1).await;
    for end in 1..=2 {
        wire.append("witness", 0, crate::support::batch(&["old"]))
            .await;
        let deleted = async { while wire.list_offset("witness", 0, -2).await.offset < end {} };
        timeout(PATIENCE, deleted).await.unwrap();
    }
    assert_eq!(wire.list_offset("orders", 0, -2).await.offset, 0);
}

/// The groups that have a live record, with the partition that holds it.
async fn placement(wire: &mut Wire) -> BTreeSet<(String, i32)> {
    let mut live = BTreeSet::new();
    for partition in 0..5 {
        for batch in batches_of(&wire.fetch("__consumer_offsets", partition, 0).await) {
            for record in &batch.records(1 << 20).unwrap() {
                let record = record.unwrap();
                let key = (record.key.unwrap().to_vec(), partition);
                if record.value.is_some() {
                    live.insert(key);
                } else {
                    live.remove(&key);
                }
            }
        }
    }
    let group = |key: &[u8]| String::from_utf8(key[4..][..usize::from(key[3])].to_vec()).unwrap();
    live.iter()
        .map(|(key, partition)| (group(key), *partition))
        .collect()
}

/// Checks position and partition of every group, then moves each on by 100.
async fn check_and_advance(broker: &TestBroker, first: i64) {
    let mut wire = broker.connect().await;
    assert_eq!(loaded_groups(&mut wire).await.len(), GROUPS.len());
    let expected = GROUPS.map(|(group, partition)| (group.to_owned(), partition));
    assert_eq!(placement(&mut wire).await, expected.into());
    for (offset, (group, _)) in (first..).zip(GROUPS) {
        let found = fetch(&mut wire, group, &[0, 1]).await;
        assert_eq!(
            (found[0].committed_offset, found[1].committed_offset),
            (offset, 1),
            "{group}"
        );
        assert_eq!(
            commit(&mut wire, &commit_request(group, offset + 100, &[0])).await,
            ["NONE"]
        );
    }
}

#[tokio::test]
async fn groups_move_to_kafkas_partition_and_keep_their_offsets() {
    let mut folder = old_directory();
    for first in [10, 110, 210] {
        let broker = TestBroker::start_on(folder, |_| {}).await;
        check_and_advance(&broker, first).await;
        folder = broker.kill().await;
    }
}

#[tokio::test]
async fn a_move_that_a_crash_cut_short_is_finished_and_newer_commits_count() {
    // The broker has copied the records of `search` from partition 2 to 1, and its tombstones are lost.
    let broker = TestBroker::start_on(old_directory(), |_| {}).await;
    check_and_advance(&broker, 10).await;
    let folder = broker.kill().await;
    let partition = "data/__consumer_offsets-2";
    fs::remove_dir_all(folder.path().join(partition)).unwrap();
    copy(
        &old_directory().path().join(partition),
        &folder.path().join(partition),
    );
    check_and_advance(&TestBroker::start_on(folder, |_| {}).await, 110).await;
}

#[tokio::test]
async fn transactions_groups_and_access_rules_of_their_first_version_open() {
    let broker = TestBroker::start_on(sample("0.7.0"), guarded).await;
    let mut wire = loaded(&broker).await;
    assert_eq!(describe(&mut wire, ID).await.transaction_state, "Ongoing");
    let request = ConsumerGroupDescribeRequest {
        group_ids: vec!["readers".into()],
        include_authorized_operations: false,
    };
    let group = wire.call(&request, 1).await.groups.remove(0);
    assert_eq!(
        (
            &*group.group_state,
            &*group.members[0].assignment.topic_partitions[0].topic_name
        ),
        ("Stable", "orders")
    );
    assert_eq!(
        wire.call(&DescribeUserScramCredentialsRequest::default(), 0)
            .await
            .results[0]
            .credential_infos
            .len(),
        1
    );
    assert_eq!(
        wire.call(&DescribeClientQuotasRequest::default(), 1)
            .await
            .entries
            .unwrap()[0]
            .values[0]
            .key,
        "consumer_byte_rate"
    );
    Producer::begin(&mut wire, true).await;
    assert_eq!(
        fetch(&mut wire, "readers", &[0]).await[0].committed_offset,
        1
    );
    assert_eq!(
        committed(&mut as_user(&broker).await, "orders", 0).await,
        only("committed")
    );
}
