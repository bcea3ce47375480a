//! `logferry cluster`, and a load from a cluster, by the steps of `docs/cluster.md`.

use std::path::Path;
use std::process::Output;
use std::time::Duration;

use serde_json::{Value, json};
use tempfile::TempDir;
use test_support::{Process, free_ports, random_topic, wait_until, zookeeper};

use crate::{ends, logferry, write};

const PATIENCE: Duration = Duration::from_secs(40);

fn start(file: &str) -> Process {
    let mut command = logferry();
    command.args(["broker", "--config", file]);
    Process::start("broker", &command, &Path::new(file).with_extension("log")).unwrap()
}

fn printed(output: &Output) -> String {
    String::from_utf8_lossy(&output.stdout).into_owned()
}

#[test]
fn a_single_broker_grows_into_a_cluster_and_its_dataset_continues_from_another_broker() {
    let (dir, ports) = (TempDir::new().unwrap(), free_ports(2).unwrap());
    let cluster = format!(
        "[broker.cluster]\nzookeeper = '{}/{}'\n",
        zookeeper().address(),
        random_topic("cli")
    );
    let file = |id: usize, more: &str| {
        let (port, data) = (
            ports.get(id - 1).unwrap(),
            dir.path().join(format!("data{id}")),
        );
        let text = format!(
            "[broker]\nnode_id = {id}\nlisten = '127.0.0.1:{port}'\ndata_dir = '{}'\n{more}",
            data.display()
        );
        write(dir.path(), &format!("broker{id}.toml"), text)
    };
    let brokers: Vec<String> = ports
        .iter()
        .map(|port| format!("127.0.0.1:{port}"))
        .collect();
    let run = |line: &str| {
        let mut command = logferry();
        command
            .args(line.split(' '))
            .env("LOGFERRY_BROKERS", brokers.join(","));
        command.current_dir(dir.path()).output().unwrap()
    };
    let ok = |line: &str| {
        let output = run(line);
        ends(&output, 0, &[]);
        printed(&output)
    };
    let status_shows = |text: &str| {
        wait_until(PATIENCE, || printed(&run("cluster status")).contains(text)).unwrap()
    };
    write(dir.path(), "events", "{\"n\": 1}\n{\"n\": 2}\n");

    let mut first = start(&file(1, ""));
    ok("topics create views");
    ok("produce views --format json --file events");
    ok("init views");
    ok("load views.toml --create");
    ends(
        &run("cluster join --config broker1.toml"),
        2,
        &["[broker.cluster]"],
    );
    first.terminate(PATIENCE).unwrap();
    file(1, &cluster);
    ends(
        &run("broker --config broker1.toml"),
        2,
        &["logferry cluster join"],
    );
    assert!(ok("cluster join --config broker1.toml").starts_with("1 partition of 1 topic entered"));

    let (mut first, mut second) = (start(&file(1, &cluster)), start(&file(2, &cluster)));
    status_shows("broker 2: 127.0.0.1");
    ends(
        &run("cluster reassign views --to 1,2 --replication-factor 3"),
        2,
        &["3 replicas cannot lie on the 2 brokers"],
    );
    ends(
        &run("cluster reassign views --to 2 --partition 1"),
        2,
        &["has no partition 1"],
    );
    wait_until(PATIENCE, || {
        run("cluster reassign views --to 1,2 --replication-factor 2")
            .status
            .success()
    })
    .unwrap();
    status_shows("leads 0 of its 1 partition\n1 partition, every replica in sync");
    ok("produce views --format json --file events");

    first.terminate(PATIENCE).unwrap();
    status_shows("views-0: 1 of 2 in sync; heals when broker 1 has returned and caught up");
    let status = run("cluster status --json");
    ends(&status, 76, &[]);
    let status: Value = serde_json::from_slice(&status.stdout).unwrap();
    assert_eq!(
        status.pointer("/ailing/0/in_sync"),
        Some(&json!([2])),
        "{status}"
    );
    ok("load views.toml");
    let verified = ok("verify views.toml");
    assert!(verified.contains("4 rows"), "{verified}");

    second.terminate(PATIENCE).unwrap();
    let _first = start(&file(1, &cluster));
    status_shows("views-0: no leader");
    ends(&run("cluster status"), 69, &[]);
    ends(
        &run("cluster elect views --partition 0"),
        2,
        &["--accept-loss"],
    );
    ok("cluster elect views --partition 0 --accept-loss");
    status_shows("views-0: 1 of 2 in sync");
}
