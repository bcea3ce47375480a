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

/// A folder with the files of two brokers and a job.
struct Site {
    dir: TempDir,
    brokers: Vec<String>,
}

impl Site {
    /// Writes the configuration of broker 1 or 2, and returns its path.
    fn file(&self, id: usize, more: &str) -> String {
        let (listen, data) = (
            self.brokers.get(id - 1).unwrap(),
            self.dir.path().join(format!("data{id}")),
        );
        let text = format!(
            "[broker]\nnode_id = {id}\nlisten = '{listen}'\ndata_dir = '{}'\n{more}",
            data.display()
        );
        write(self.dir.path(), &format!("broker{id}.toml"), text)
    }

    fn run(&self, line: &str) -> Output {
        let mut command = logferry();
        command
            .args(line.split(' '))
            .env("LOGFERRY_BROKERS", self.brokers.join(","));
        command.current_dir(self.dir.path()).output().unwrap()
    }

    #[track_caller]
    fn ok(&self, line: &str) -> String {
        let output = self.run(line);
        ends(&output, 0, &[]);
        printed(&output)
    }

    #[track_caller]
    fn status_shows(&self, text: &str) {
        wait_until(PATIENCE, || {
            printed(&self.run("cluster status")).contains(text)
        })
        .unwrap();
    }
}

#[test]
fn a_single_broker_grows_into_a_cluster_and_its_dataset_continues_from_another_broker() {
    let ports = free_ports(2).unwrap().into_iter();
    let brokers = ports.map(|port| format!("127.0.0.1:{port}")).collect();
    let site = Site {
        dir: TempDir::new().unwrap(),
        brokers,
    };
    let address = format!("{}/{}", zookeeper().address(), random_topic("cli"));
    let cluster = format!("[broker.cluster]\nzookeeper = '{address}'\n");
    write(site.dir.path(), "events", "{\"n\": 1}\n{\"n\": 2}\n");

    let mut first = start(&site.file(1, ""));
    site.ok("topics create views");
    site.ok("produce views --format json --file events");
    site.ok("init views");
    site.ok("load views.toml --create");
    ends(
        &site.run("cluster join --config broker1.toml"),
        2,
        &["[broker.cluster]"],
    );
    first.terminate(PATIENCE).unwrap();
    site.file(1, &cluster);
    ends(
        &site.run("broker --config broker1.toml"),
        2,
        &["logferry cluster join"],
    );
    assert!(
        site.ok("cluster join --config broker1.toml")
            .starts_with("1 partition of 1 topic entered")
    );

    let (mut first, mut second) = (
        start(&site.file(1, &cluster)),
        start(&site.file(2, &cluster)),
    );
    site.status_shows("broker 2: 127.0.0.1");
    for (arguments, mistake) in [
        ("--to 1,2 --replication-factor 3", "3 replicas cannot lie"),
        ("--to 2 --partition 1", "has no partition 1"),
        ("--to 9", "broker 9 is not running"),
    ] {
        let line = format!("cluster reassign views {arguments}");
        ends(&site.run(&line), 2, &[mistake]);
    }
    wait_until(PATIENCE, || {
        site.run("cluster reassign views --to 1,2 --replication-factor 2")
            .status
            .success()
    })
    .unwrap();
    site.status_shows("leads 0 of its 1 partition\n1 partition, every replica in sync");
    site.ok("produce views --format json --file events");

    first.terminate(PATIENCE).unwrap();
    site.status_shows("views-0: 1 of 2 in sync; heals when broker 1 has returned and caught up");
    let status = site.run("cluster status --json");
    ends(&status, 76, &[]);
    let status: Value = serde_json::from_slice(&status.stdout).unwrap();
    assert_eq!(
        status.pointer("/ailing/0/in_sync"),
        Some(&json!([2])),
        "{status}"
    );
    site.ok("load views.toml");
    let verified = site.ok("verify views.toml");
    assert!(verified.contains("4 rows"), "{verified}");

    second.terminate(PATIENCE).unwrap();
    only_an_operator_elects_the_outdated_replica(&site, &cluster);
}

fn only_an_operator_elects_the_outdated_replica(site: &Site, cluster: &str) {
    let _first = start(&site.file(1, cluster));
    site.status_shows("views-0: no leader");
    ends(&site.run("cluster status"), 69, &[]);
    ends(
        &site.run("cluster elect views --partition 0"),
        2,
        &["--accept-loss"],
    );
    site.ok("cluster elect views --partition 0 --accept-loss");
    site.status_shows("views-0: 1 of 2 in sync");
}

#[test]
fn a_member_refuses_a_registry_and_a_mirror_at_the_start() {
    let dir = TempDir::new().unwrap();
    let text = "[broker.cluster]\nzookeeper = '127.0.0.1:1'\n[registry]\n[[mirror]]\nbrokers = ['127.0.0.1:1']\ntopics = ['a']\n";
    let mut command = logferry();
    command.args([
        "broker",
        "--config",
        &write(dir.path(), "broker.toml", text),
    ]);
    ends(
        &command.output().unwrap(),
        2,
        &["logferry registry", "mirror's target"],
    );
}
