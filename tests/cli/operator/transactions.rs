//! `logferry transactions`

use std::time::Duration;

use broker_client::{ProducerConfig, ProducerRecord};
use test_support::wait_until;

use super::{Node, PATIENCE, advice, has, new_cluster, printed};
use crate::ends;

/// Starts a broker on which the open transaction `pay` holds back the record `after` of `t`.
fn with_open_transaction() -> Node {
    let node = Node::start("");
    node.ok("topics create t");
    node.with_client(async |client| {
        let open = client
            .transaction("pay", Duration::from_secs(600), ProducerConfig::default())
            .await
            .unwrap();
        let record = ProducerRecord::new("t".parse().unwrap(), "open");
        open.producer().send(record).await.unwrap().await.unwrap();
    });
    ends(&node.pipe("after\n", "produce t"), 0, &[]);
    node
}

/// Runs a recommended command, which must release the record only with `--execute`.
fn ends_it(node: &Node, line: &str) {
    has(&node.ok(line), "would abort");
    assert_eq!(node.ok("cat t"), "");
    node.ok(&format!("{line} --execute"));
    wait_until(PATIENCE, || node.ok("cat t") == "after\n").unwrap();
    ends(&node.run(line), 2, &["transactions hanging"]);
}

#[test]
fn a_transaction_with_a_coordinator_is_aborted_only_as_a_whole() {
    let node = with_open_transaction();
    assert_eq!(
        node.json("transactions")["transactions"][0]["state"],
        "Ongoing"
    );
    assert_eq!(node.ok("transactions hanging"), "no transaction hangs\n");
    let abort = node.run("transactions abort --topic t -p 0 --start-offset 0 --execute");
    ends_it(&node, advice(&ends(&abort, 2, &["does not hang"])));
    assert!(!node.ok("transactions").contains("pay"));
    has(&node.ok("transactions list --all"), "pay");
}

#[test]
fn a_hanging_transaction_is_found_and_aborted() {
    let (mut node, cluster) = (with_open_transaction(), new_cluster());
    node.stop();
    node.ok(&format!(
        "cluster join --config {}",
        node.configure(&cluster)
    ));
    // The coordinator loses its log. A single broker would abort the transaction at its start, but a cluster cannot.
    let files = |dir| {
        std::fs::read_dir(dir)
            .unwrap()
            .map(|entry| entry.unwrap().path())
    };
    let state = files(node.dir.path().join("data"))
        .filter(|dir| dir.to_str().unwrap().contains("__transaction_state-"));
    for file in state
        .flat_map(files)
        .filter(|file| !file.ends_with("partition.metadata"))
    {
        std::fs::remove_file(file).unwrap();
    }
    node.restart(&cluster);
    let found = || printed(&node.run("transactions hanging"), 76);
    wait_until(PATIENCE, || found().contains("at offset 0 of t-0 hangs")).unwrap();
    ends_it(&node, advice(&found()));
    assert_eq!(node.ok("transactions hanging"), "no transaction hangs\n");
}
