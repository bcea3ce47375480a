//! Group offsets are synced from source to copy, so that consumers can move there.

use std::collections::BTreeMap;
use std::process::{Command, Stdio};

use broker_client::protocol::ids::TopicName;
use test_support::{kafka, random_topic, wait_until};

use crate::harness::{OurBroker, spawn};
use crate::mirror::process::{Process, file};
use crate::mirror::{PATIENCE, block_on, connect, fill, records_of};

/// A group's committed offsets in both partitions; −1 if there is none.
pub(crate) fn offsets(brokers: &str, group: &str, topic: &str) -> [i64; 2] {
    let topic = TopicName::new(topic.to_owned()).unwrap();
    let committed = block_on(async {
        let client = connect(brokers).await;
        client.committed_offsets(group, &topic, &[0, 1]).await
    });
    let committed = committed.unwrap();
    [0, 1].map(|partition| committed[&partition].unwrap_or(-1))
}

pub(crate) fn commit(brokers: &str, group: &str, topic: &str, offsets: &[(i32, i64)]) {
    let topic = TopicName::new(topic.to_owned()).unwrap();
    let offsets: BTreeMap<i32, i64> = offsets.iter().copied().collect();
    block_on(async {
        let client = connect(brokers).await;
        client.commit_offsets(group, &topic, &offsets).await
    })
    .unwrap();
}

#[test]
fn groups_without_members_follow_their_source_and_never_go_back() {
    let source = kafka().bootstrap();
    let topic = random_topic("with-groups");
    kafka().create_topic(&topic, 2, 1, &[]).unwrap();
    for partition in 0..2 {
        fill(kafka(), &topic, partition, 100);
    }
    // One copy starts after the group's offset.
    kafka().delete_records(&topic, 1, 20).unwrap();
    let [group, busy] = ["followed", "busy"].map(random_topic);
    commit(source, &group, &topic, &[(0, 60), (1, 7)]);
    let groups = format!("sync_groups = [{group:?}, {busy:?}]");
    let section = format!("[{{brokers=[{source:?}], topics=[{topic:?}], {groups}}}]");
    let embedded = OurBroker::start_with(&[("LOGFERRY__MIRROR", &section)]);
    let other = OurBroker::start();
    let text = file(source, &other.address, &[&topic], "");
    let process = Process::of(&format!("{text}{groups}\n"));
    let targets = [embedded.address.as_str(), other.address.as_str()];
    for target in targets {
        let there = || offsets(target, &group, &topic) == [60, 20];
        wait_until(PATIENCE, there).unwrap_or_else(|_| {
            let found = offsets(target, &group, &topic);
            panic!("{found:?}\n{}\n{}", embedded.log(), process.log())
        });
    }
    // At the target, one group reads ahead and another has an active member.
    let members = targets.map(|target| {
        commit(target, &group, &topic, &[(1, 90)]);
        let mut member = Command::new("kcat");
        member.args([
            "-b",
            target,
            "-X",
            "enable.auto.commit=false",
            "-G",
            &busy,
            &topic,
        ]);
        member.stdin(Stdio::null()).stderr(Stdio::null());
        spawn(member)
    });
    for target in targets {
        let is_logged = || {
            let groups = block_on(async { connect(target).await.groups().await });
            groups.unwrap().0.contains(&busy)
        };
        wait_until(PATIENCE, is_logged).unwrap();
    }
    commit(source, &busy, &topic, &[(0, 50), (1, 50)]);
    commit(source, &group, &topic, &[(0, 80), (1, 40)]);
    for target in targets {
        let there = || offsets(target, &group, &topic)[0] == 80;
        wait_until(PATIENCE, there).unwrap();
        assert_eq!(offsets(target, &group, &topic), [80, 90]);
        assert_eq!(offsets(target, &busy, &topic), [-1, -1]);
    }
    for mut member in members {
        member.kill().unwrap();
        member.wait().unwrap();
    }
}

#[test]
#[ignore = "further cases: tests/long further"]
fn long_further_in_kafka_clusters_groups_miss_nothing_though_offsets_are_others() {
    let source = OurBroker::start();
    source.create_topic("events", 2, &[]);
    let target = kafka().bootstrap();
    let [group, name] = ["moved", "copies"].map(random_topic);
    let text = file(&source.address, target, &["events"], "");
    let more = format!("sync_groups = [{group:?}]\nrename = '{name}.{{topic}}'\n");
    let process = Process::of(&format!("{text}{more}"));
    let copy = format!("{name}.events");
    let copied = |partition| values(target, &copy, partition);
    for round in 0..10 {
        source.produce("events", 0, &numbers(round * 100..round * 100 + 100));
        let there = || copied(0).len() == usize::try_from(round + 1).unwrap() * 100;
        wait_until(PATIENCE, there).unwrap_or_else(|error| panic!("{error}\n{}", process.log()));
    }
    // Positions inside a set of records copied together, and at the log end.
    for position in [50, 850, 1_000] {
        commit(&source.address, &group, "events", &[(0, position)]);
        let rest = || {
            let from = offsets(target, &group, &copy)[0];
            let rest = copied(0)
                .into_iter()
                .filter(move |(offset, _)| *offset >= from);
            rest.map(|(_, number)| number).collect::<Vec<i64>>()
        };
        let last: Vec<i64> = (position..1_000).collect();
        let misses_nothing = || {
            let rest = rest();
            rest.len() < READ_AGAIN_AT_MOST + last.len() && rest.ends_with(&last)
        };
        wait_until(PATIENCE, misses_nothing)
            .unwrap_or_else(|error| panic!("{error}: {:?}\n{}", rest(), process.log()));
    }
    let at_end = || offsets(target, &group, &copy)[0] > copied(0)[999].0;
    wait_until(PATIENCE, at_end).unwrap();
    assert_eq!(
        offsets(target, &group, &copy)[1],
        -1,
        "nothing was committed there"
    );
}

/// The most records that a group may read twice: its lag plus one transaction.
const READ_AGAIN_AT_MOST: usize = 300;

fn numbers(range: std::ops::Range<i64>) -> Vec<String> {
    range.map(|number| number.to_string()).collect()
}

/// Offset and number of each record.
fn values(brokers: &str, topic: &str, partition: i32) -> Vec<(i64, i64)> {
    let records = records_of(brokers, topic, partition).into_iter();
    let number = |value: Vec<u8>| String::from_utf8(value).unwrap().parse().unwrap();
    records
        .map(|(offset, value)| (offset, number(value)))
        .collect()
}

#[test]
fn a_mirror_warns_of_topics_and_groups_that_acls_hide() {
    let acls = [(
        "LOGFERRY__BROKER__ACLS",
        r#"{enabled=true, super_users=["User:admin"]}"#,
    )];
    let (source, target) = (OurBroker::start_with(&acls), OurBroker::start());
    let mirror = Process::of(
        &(file(&source.address, &target.address, &["page_*"], "") + "sync_groups = ['billing']"),
    );
    let has_warned = || {
        ["topics that match `page_*`", "groups that match `billing`"]
            .iter()
            .all(|text| mirror.log().contains(text))
    };
    assert!(wait_until(PATIENCE, has_warned).is_ok(), "{}", mirror.log());
}
