//! `logferry groups`, the lag on the admin pages, and the cost of a group's pattern to others.

use std::time::Duration;

use broker_client::protocol::messages::ConsumerGroupHeartbeatRequest;
use broker_client::{ProducerConfig, ProducerRecord};
use futures::stream::{FuturesUnordered, StreamExt as _};
use serde_json::{Value, json};
use test_support::wait_until;

use super::{Node, PATIENCE, advice, block_on, has, new_cluster, printed};
use crate::ends;

/// Creates `t` with ten records in each of two partitions, one a second from 2020 on. Group `g` has read 4 of the first.
fn fill(node: &Node) {
    node.ok("topics create t --partitions 2 --replication-factor 1 --config retention.ms=-1");
    node.with_client(async |client| {
        let producer = client.producer(ProducerConfig::default()).unwrap();
        for n in 0..20 {
            let record = ProducerRecord::new("t".parse().unwrap(), "x").with_partition(n % 2);
            let time = 1_577_836_800_000 + i64::from(n / 2) * 1000;
            drop(producer.send(record.with_timestamp_ms(time)).await.unwrap());
        }
        producer.close().await.unwrap();
        client
            .commit_offsets("g", &"t".parse().unwrap(), &[(0, 4)].into())
            .await
            .unwrap();
    });
}

fn column(node: &Node, field: &str) -> Value {
    let report = node.json("groups lag g");
    report["partitions"]
        .as_array()
        .unwrap()
        .iter()
        .map(|row| row[field].clone())
        .collect()
}

fn joining(pattern: &str) -> ConsumerGroupHeartbeatRequest {
    ConsumerGroupHeartbeatRequest {
        group_id: "g".into(),
        member_id: "m".into(),
        rebalance_timeout_ms: 60_000,
        subscribed_topic_regex: Some(pattern.into()),
        topic_partitions: Some(Vec::new()),
        ..Default::default()
    }
}

#[test]
fn a_group_is_reset_and_deleted_only_when_confirmed() {
    let node = Node::start("");
    fill(&node);
    assert_eq!(column(&node, "lag"), json!([6, null]));
    has(&node.ok("groups lag g"), "no commit");
    has(
        &node.ok("groups reset g --to latest"),
        "would move group g in t-0 from offset 4 to 10",
    );
    assert_eq!(node.json("groups delete g")["dry_run"], true);
    ends(
        &node.run("groups reset g --to 0 --topic t --topic u --execute"),
        2,
        &["topic u does not exist"],
    );
    ends(
        &node.run("groups reset g --to 0 --topic t -p 0 -p 2 --execute"),
        2,
        &["no partition 2"],
    );
    assert_eq!(column(&node, "committed"), json!([4, null]));
    for (to, offsets) in [
        ("latest", [10, 10]),
        ("2020-01-01T00:00:02.5Z", [3, 3]),
        ("7 --topic t -p 1", [3, 7]),
        ("2021-01-01", [10, 10]),
        ("earliest", [0, 0]),
        ("99", [10, 10]),
    ] {
        node.ok(&format!("groups reset g --to {to} --execute"));
        assert_eq!(column(&node, "committed"), json!(offsets), "{to}");
    }
    node.ok("groups reset \x1b[2J --topic t --to 0 --execute");
    node.ok("groups delete g --execute");
    let said = ends(&node.run("groups lag g"), 2, &["does not exist"]);
    assert_eq!(
        node.ok(advice(&said)),
        "GROUP      STATE\n\\u{1b}[2J  Empty\n"
    );
}

#[test]
fn a_reset_of_a_group_that_has_members_is_refused() {
    let node = Node::start("");
    fill(&node);
    assert_eq!(block_on(node.call(joining("t"))).error_code, 0);
    for line in [
        "reset g --to 0",
        "reset g --to 0 --execute",
        "delete g --execute",
    ] {
        let said = ends(
            &node.run(&format!("groups {line}")),
            2,
            &["has 1 member", "stop its consumers"],
        );
        has(&node.ok(advice(&said)), " at 127.0.0.1");
    }
    assert_eq!(column(&node, "committed"), json!([4, null]));
    block_on(node.call(ConsumerGroupHeartbeatRequest {
        member_epoch: -1,
        ..joining("t")
    }));
    has(&node.ok("groups lag g"), "0 members");
    node.ok("groups reset g --to 0 --execute");
}

fn series(name: &str, value: i64) -> String {
    format!("broker_group_{name}{{group=\"g\",topic=\"t\"}} {value}\n")
}

#[test]
fn the_page_and_the_metrics_show_lag_and_partitions_without_a_commit() {
    let node = Node::start("");
    fill(&node);
    for (name, value) in [
        ("lag_records", 6),
        ("uncommitted_partitions", 1),
        ("uncommitted_records", 10),
    ] {
        has(&node.get("/metrics"), &series(name, value));
    }
    has(
        &node.get("/audit"),
        r#""lag":6,"uncommitted_partitions":1,"uncommitted_records":10"#,
    );
    has(&node.get("/"), "302 Found");
    has(&node.get("/"), "location: audit\r\n");
    node.ok("groups delete g --execute");
    assert!(!node.get("/metrics").contains("group=\"g\""));
}

#[test]
fn lag_includes_the_partitions_of_other_brokers_and_is_unknown_without_them() {
    let cluster = new_cluster();
    let mut nodes = [1, 2].map(|id| Node::start(&format!("node_id = {id}\n{cluster}")));
    wait_until(PATIENCE, || {
        String::from_utf8_lossy(&nodes[0].run("cluster status").stdout).contains("broker 2")
    })
    .unwrap();
    fill(&nodes[0]);
    nodes[0].with_client(async |client| {
        client
            .commit_offsets("g", &"t".parse().unwrap(), &[(1, 9)].into())
            .await
            .unwrap();
    });
    nodes.sort_by_cached_key(|node| node.get("/audit").contains(r#""group":"g""#));
    let [other, coordinator] = &mut nodes;
    has(&coordinator.get("/metrics"), &series("lag_records", 7));
    other.stop();
    let metrics = coordinator.get("/metrics");
    has(&metrics, &series("unknown_partitions", 1));
    assert!(!metrics.contains("broker_group_lag_records{"));
    wait_until(PATIENCE, || {
        coordinator.ok("cluster replicas t").contains("no leader")
    })
    .unwrap();
    has(&printed(&coordinator.run("groups lag g"), 76), "unknown");
    ends(
        &coordinator.run("groups"),
        76,
        &["a coordinator is missing"],
    );
    ends(
        &coordinator.run("groups reset g --to 0 --execute"),
        69,
        &["has no leader"],
    );
    assert_eq!(printed(&coordinator.run("transactions hanging"), 76), "");
}

#[test]
fn slow_patterns_delay_no_write() {
    let node = Node::start("");
    node.ok("topics create t --config cleanup.policy=compact");
    node.with_client(async |client| {
        for n in 0..60 {
            client
                .create_topic(&format!("{n:a>240}").parse().unwrap(), 1, 1, &[])
                .await
                .unwrap();
        }
        let producer = client.producer(ProducerConfig::default()).unwrap();
        let write = async || {
            let record = ProducerRecord::new("t".parse().unwrap(), "x");
            producer
                .send(record.with_key("k"))
                .await
                .unwrap()
                .await
                .unwrap();
        };
        write().await;
        let heartbeats: FuturesUnordered<_> = (0..10).map(|_| node.call(joining("(?:.*a){500}"))).collect();
        let later = async {
            tokio::time::sleep(Duration::from_millis(500)).await;
            write().await;
        };
        tokio::select! {
            _ = heartbeats.take(5).count() => panic!("the write waited for the patterns, or they are not slow"),
            () = later => {}
        }
    });
}
