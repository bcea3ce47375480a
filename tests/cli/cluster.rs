//! `logferry cluster`, and a load from a cluster, by the steps of `docs/reference/cluster.md`.

mod backup;
mod broker_settings;
mod certificates;
mod clients;
mod copies;
mod credentials;
mod disk_moves;
mod disks;
mod losses;
mod migration;
mod mirror_maker;
mod moved_source;
mod moves;
mod rebuild;
mod registries;
mod retention;
mod standby;
mod synced_groups;
mod tombstones;
mod year;

use std::io::Write as _;
use std::net::TcpStream;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use serde_json::{Value, json};
use tempfile::TempDir;
use test_support::{Process, free_ports, random_topic, wait_until, zookeeper};

use crate::{ends, logferry, write};

const PATIENCE: Duration = Duration::from_secs(40);

const QUICK_RETENTION: &str = "retention_check_interval = '200ms'\n";
/// The checks that the manual gives to a monitor.
const JOB_CHECK: &str = "status job.toml --max-age 2h --max-lag 1000000";
const MIRROR_CHECK: &str = "mirror status mirror.toml --max-lag 5m";

fn start(file: &str) -> Process {
    let mut command = logferry();
    command.args(["broker", "--config", file]);
    Process::start("broker", &command, &Path::new(file).with_extension("log")).unwrap()
}

/// Returns the settings of a new cluster's members.
fn new_cluster() -> String {
    format!(
        "[broker.cluster]\nzookeeper = '{}/{}'\n",
        zookeeper().address(),
        random_topic("cli")
    )
}

fn free_address() -> String {
    format!("127.0.0.1:{}", free_ports(1).unwrap().pop().unwrap())
}

/// Returns the address and the settings of a further listener, `SAFE`.
fn listener(protocol: &str) -> (String, String) {
    let port = free_ports(1).unwrap().pop().unwrap();
    let settings = format!(
        "[[broker.listeners]]\nname = 'SAFE'\nlisten = '127.0.0.1:{port}'\nadvertised = 'localhost:{port}'\nprotocol = '{protocol}'\n"
    );
    (format!("localhost:{port}"), settings)
}

/// Calls `step` twice a second while `work` runs. Returns the number of calls, and the work's result.
fn repeating<T>(step: impl Fn(usize) + Send, work: impl FnOnce() -> T) -> (usize, T) {
    std::thread::scope(|scope| {
        let (running, ended) = mpsc::channel::<()>();
        let goes_on = move |_: &usize| {
            ended.recv_timeout(Duration::from_millis(500)) == Err(RecvTimeoutError::Timeout)
        };
        let steps = scope.spawn(move || {
            (0..)
                .take_while(goes_on)
                .inspect(|round| step(*round))
                .last()
                .map_or(0, |last| last + 1)
        });
        let result = work();
        drop(running);
        (steps.join().unwrap(), result)
    })
}

fn printed(output: &Output) -> String {
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// A folder with the files of some brokers and a job.
struct Site {
    dir: TempDir,
    brokers: Vec<String>,
}

impl Site {
    fn new(brokers: usize) -> Self {
        let ports = free_ports(brokers).unwrap().into_iter();
        Self {
            dir: TempDir::new().unwrap(),
            brokers: ports.map(|port| format!("127.0.0.1:{port}")).collect(),
        }
    }

    /// Writes the configuration of a broker, and returns its path.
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
        self.command(line).output().unwrap()
    }

    fn spawn(&self, name: &str, line: &str) -> Process {
        let log = self.path(&format!("{name}.log"));
        Process::start(name, &self.command(line), &log).unwrap()
    }

    fn command(&self, line: &str) -> Command {
        let mut command = logferry();
        command
            .args(line.split(' '))
            .env("LOGFERRY_BROKERS", self.brokers.join(","));
        command.current_dir(self.dir.path());
        command
    }

    #[track_caller]
    fn ok(&self, line: &str) -> String {
        let output = self.run(line);
        ends(&output, 0, &[]);
        printed(&output)
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    #[track_caller]
    fn wait_for(&self, condition: impl FnMut() -> bool) {
        assert!(wait_until(PATIENCE, condition).is_ok(), "{}", self.logs());
    }

    /// Creates `views` with eight partitions once enough brokers run, and produces to it.
    fn fill(&self) {
        self.wait_for(|| {
            self.run("topics create views --partitions 8")
                .status
                .success()
        });
        write(
            self.dir.path(),
            "events",
            Vec::from_iter((0..200).map(|n| json!({"n": n}).to_string())).join("\n") + "\n",
        );
        self.produce();
    }

    fn produce(&self) {
        self.ok("produce views --format json --key n --file events");
    }

    /// Starts a single broker that applies retention at once, with an empty `views`.
    fn with_views(partitions: usize) -> (Self, Process) {
        let site = Self::new(1);
        let broker = start(&site.file(1, QUICK_RETENTION));
        site.ok(&format!("topics create views --partitions {partitions}"));
        (site, broker)
    }

    /// Produces a record for each number.
    fn send(&self, topic_and_flags: &str, numbers: Range<usize>) {
        let lines: String = numbers
            .map(|n| json!({"n": n}).to_string() + "\n")
            .collect();
        write(self.dir.path(), "numbers", lines);
        self.ok(&format!(
            "produce {topic_and_flags} --format json --key n --file numbers"
        ));
    }

    /// Waits until a topic has so many records.
    #[track_caller]
    fn holds(&self, topic: &str, records: usize) {
        self.wait_for(|| {
            let output = self.run(&format!("cat {topic} --output json"));
            output.status.success() && printed(&output).lines().count() == records
        });
    }

    /// Lets retention delete all records of a topic.
    fn expire(&self, topic: &str) {
        self.ok(&format!("topics config {topic} --set retention.ms=1"));
        self.holds(topic, 0);
        self.ok(&format!("topics config {topic} --unset retention.ms"));
    }

    /// Asserts that `DuckDB` finds so many rows, each with another number.
    #[track_caller]
    fn has_loaded(&self, rows: usize) {
        assert_eq!(
            self.select("select count(*), count(distinct n) from loaded"),
            json!([[rows, rows]])
        );
    }

    /// Waits for the records of so many calls of [`Self::produce`].
    #[track_caller]
    fn has_records(&self, times: usize) {
        self.wait_for(|| printed(&self.run("cat views")).lines().count() == 200 * times);
    }

    /// Starts a mirror of `views` into this site.
    fn mirror(&self, source: &Self) -> Process {
        self.named_mirror("mirror", source, "")
    }

    /// The same with the file `NAME.toml`, which has `more` keys and an admin address.
    fn named_mirror(&self, name: &str, source: &Self, more: &str) -> Process {
        self.start_mirror(name, &self.mirror_of_views(source, more))
    }

    fn mirror_of_views(&self, source: &Self, more: &str) -> String {
        format!(
            "[target]\nbrokers = {:?}\n[[mirror]]\nbrokers = {:?}\ntopics = ['views']\n{more}",
            self.brokers, source.brokers
        )
    }

    /// Writes `NAME.toml` with an admin address, and returns its path.
    fn mirror_file(&self, name: &str, text: &str) -> String {
        write(
            self.dir.path(),
            &format!("{name}.toml"),
            format!("admin.listen = '{}'\n{text}", free_address()),
        )
    }

    fn start_mirror(&self, name: &str, text: &str) -> Process {
        let file = self.mirror_file(name, text);
        Process::start(
            name,
            logferry().args(["mirror", &file]),
            &self.path(&format!("{name}.log")),
        )
        .unwrap()
    }

    /// Writes `job.toml`, with `more` at the end of its `[source]`.
    fn job(&self, topics: &str, more: &str) {
        write(
            self.dir.path(),
            "job.toml",
            format!(
                "output.dataset = '{}'\n[source]\nbrokers = {:?}\ntopics = ['{topics}']\n{more}",
                self.path("dataset").display(),
                self.brokers
            ),
        );
    }

    /// Queries the job's dataset, named `loaded`, with `DuckDB`.
    fn select(&self, query: &str) -> Value {
        let program = "
import sys, json, duckdb
duckdb.sql('set enable_progress_bar = false')
loaded = duckdb.read_parquet(sys.argv[1] + '/run=*/dt=*/*/*.parquet', union_by_name=True)
print(json.dumps(duckdb.sql(sys.argv[2]).fetchall()))";
        serde_json::from_str(
            &test_support::python()
                .run(program, &[self.path("dataset").to_str().unwrap(), query])
                .unwrap(),
        )
        .unwrap()
    }

    /// Waits until a command prints this text.
    #[track_caller]
    fn shows(&self, line: &str, text: &str) {
        let shown = wait_until(PATIENCE, || printed(&self.run(line)).contains(text));
        assert!(shown.is_ok(), "{:?}{}", self.run(line), self.logs());
    }

    /// Waits for a log line with all these parts. A broker logs from a thread of its own, so its answer may come first.
    #[track_caller]
    fn logs_line(&self, parts: &[&str]) {
        let has_all = |line: &str| parts.iter().all(|part| line.contains(part));
        self.wait_for(|| self.logs().lines().any(has_all));
    }

    /// Waits until this site has so many records of `views`, and compares them with the source's.
    #[track_caller]
    fn catches_up(&self, source: &Self, records: usize) {
        let copied = wait_until(PATIENCE, || {
            printed(&self.run("cat views")).lines().count() == records
        });
        assert!(copied.is_ok(), "{}", self.logs());
        self.ok(&format!(
            "mirror verify views --source {}",
            source.brokers.join(",")
        ));
    }

    #[track_caller]
    fn status_shows(&self, text: &str) {
        self.shows("cluster status", text);
    }

    /// Returns the end of each process's log.
    fn logs(&self) -> String {
        let paths = std::fs::read_dir(self.dir.path())
            .unwrap()
            .map(|entry| entry.unwrap().path());
        let logs =
            paths.filter(|path| path.extension().is_some_and(|extension| extension == "log"));
        let tail = |path| test_support::process::tail(&std::fs::read_to_string(path).unwrap(), 30);
        logs.map(|path| {
            [
                String::new(),
                path.display().to_string(),
                tail(path.clone()),
            ]
            .join("\n")
        })
        .collect()
    }
}

#[test]
fn a_single_broker_grows_into_a_cluster_and_its_dataset_continues_from_another_broker() {
    let site = Site::new(2);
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
    assert_eq!(
        site.ok("cluster replicas views"),
        "views-0: leader 1, replicas 1,2, in sync 1,2\n"
    );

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
fn a_mirror_copies_into_a_cluster_whose_brokers_are_killed_and_the_copy_fails_back() {
    let (source, target) = (Site::new(1), Site::new(3));
    let address = format!("{}/{}", zookeeper().address(), random_topic("cli"));
    let cluster = format!("[broker.cluster]\nzookeeper = '{address}'\n");
    let mut origin = start(&source.file(1, ""));
    let mut brokers = [1, 2, 3].map(|id| start(&target.file(id, &cluster)));
    (1..=3).for_each(|id| target.status_shows(&format!("broker {id}: 127.0.0.1")));
    source.ok("topics create views --partitions 6");
    let mut mirror = target.mirror(&source);

    let events: Vec<_> = (0..20_000).map(|n| format!("{{\"n\": {n}}}")).collect();
    write(source.dir.path(), "events", events.join("\n"));
    for (id, broker) in (1..).zip(&mut brokers) {
        source.ok("produce views --format json --file events");
        broker.kill().unwrap();
        *broker = start(&target.file(id, &cluster));
        // A restart gives the source's next records a new leader epoch.
        origin.terminate(PATIENCE).unwrap();
        origin = start(&source.file(1, ""));
        target.status_shows("6 partitions, every replica in sync");
    }
    target.catches_up(&source, 60_000);
    mirror.kill().unwrap();
    source.ok("produce views --format json --file events");
    mirror = target.mirror(&source);
    target.catches_up(&source, 80_000);
    assert!(
        target
            .ok("mirror check mirror.toml")
            .contains("would continue")
    );

    // A promotion is undone.
    target.ok("mirror promote views");
    target.ok(&format!(
        "mirror demote views --source {}",
        source.brokers.join(",")
    ));
    mirror.kill().unwrap();
    mirror = target.mirror(&source);
    source.ok("produce views --format json --file events");
    target.catches_up(&source, 100_000);
    mirror.kill().unwrap();

    target.ok("mirror promote views");
    write(target.dir.path(), "events", events.join("\n"));
    target.ok("produce views --format json --file events");
    source.ok(&format!(
        "mirror demote views --source {}",
        target.brokers.join(",")
    ));
    let _back = source.mirror(&target);
    source.catches_up(&target, 120_000);
}

#[test]
fn a_dataset_moves_from_the_source_to_its_copy_in_a_cluster_unless_the_copy_was_promoted_too_early()
{
    let (source, target) = (Site::new(1), Site::new(1));
    let address = format!("{}/{}", zookeeper().address(), random_topic("cli"));
    let cluster = format!("[broker.cluster]\nzookeeper = '{address}'\nreplication_factor = 1\n");
    let _target = start(&target.file(1, &cluster));
    let mut origin = start(&source.file(1, ""));
    source.ok("topics create views");
    // The second start gives the source a leader epoch that the cluster never reaches.
    origin.terminate(PATIENCE).unwrap();
    let _origin = start(&source.file(1, ""));
    let produce = |site: &Site| {
        write(site.dir.path(), "events", "{\"n\": 1}\n{\"n\": 2}\n");
        site.ok("produce views --format json --file events");
    };
    let status: Value = serde_json::from_str(&source.ok("cluster status --json")).unwrap();
    let job = |name: &str, site: &Site| {
        let (brokers, id) = (&site.brokers, &status["cluster_id"]);
        let continues = if site.brokers == source.brokers {
            String::new()
        } else {
            format!("continues_cluster = {id}")
        };
        let text = format!(
            "[source]\nbrokers = {brokers:?}\ntopics = ['views']\n{continues}\n[output]\ndataset = '{}'\n",
            source.dir.path().join(name).display()
        );
        site.run(&format!(
            "load --create {}",
            write(site.dir.path(), &format!("{name}.toml"), text)
        ))
    };
    produce(&source);
    for name in ["early", "late", "ahead"] {
        ends(&job(name, &source), 0, &[]);
    }
    produce(&source);
    let mut mirror = target.mirror(&source);
    target.catches_up(&source, 4);
    mirror.kill().unwrap();
    produce(&source);
    ends(&job("ahead", &source), 0, &[]);

    ends(&job("early", &target), 0, &[]);
    assert!(target.ok("verify early.toml").contains("4 rows"));
    target.ok("mirror promote views");
    produce(&target);
    ends(&job("late", &target), 0, &[]);
    assert!(target.ok("verify late.toml").contains("6 rows"));
    ends(&job("ahead", &target), 66, &["truncated to offset 4"]);
}

#[test]
fn a_copy_of_a_recreated_copy_continues_only_if_it_has_the_same_records() {
    let [source, middle, last] = [1; 3].map(Site::new);
    let address = format!("{}/{}", zookeeper().address(), random_topic("cli"));
    let cluster = format!("[broker.cluster]\nzookeeper = '{address}'\nreplication_factor = 1\n");
    let own_mirror = format!(
        "[[mirror]]\nbrokers = {:?}\ntopics = ['views']\n",
        middle.brokers
    );
    let _middle = start(&middle.file(1, &cluster));
    let mut origin = start(&source.file(1, ""));
    source.ok("topics create views");
    write(source.dir.path(), "events", "{\"n\": 1}\n");
    let produce = || source.ok("produce views --format json --file events");
    let copy_again = |records| {
        middle.run("topics delete views");
        let _mirror = middle.mirror(&source);
        middle.catches_up(&source, records);
        start(&last.file(1, &own_mirror))
    };
    produce();
    let mut end = copy_again(1);
    last.catches_up(&middle, 1);
    end.terminate(PATIENCE).unwrap();
    origin.terminate(PATIENCE).unwrap();
    let (data, backup) = (
        source.dir.path().join("data1"),
        source.dir.path().join("backup"),
    );
    let copied = Command::new("cp").arg("-a").args([&data, &backup]).status();
    assert!(copied.unwrap().success());

    origin = start(&source.file(1, ""));
    produce();
    end = copy_again(2);
    last.catches_up(&middle, 2);
    end.terminate(PATIENCE).unwrap();
    origin.terminate(PATIENCE).unwrap();

    std::fs::remove_dir_all(&data).unwrap();
    std::fs::rename(&backup, &data).unwrap();
    let _origin = start(&source.file(1, ""));
    (0..2).for_each(|_| drop(produce()));
    let end = copy_again(3);
    wait_until(PATIENCE, || {
        end.output().unwrap().contains("copying has stopped")
    })
    .unwrap();
    assert_eq!(last.ok("cat views").lines().count(), 2);
}

#[test]
fn a_member_refuses_a_mirror_at_the_start() {
    let dir = TempDir::new().unwrap();
    let text = "[broker.cluster]\nzookeeper = '127.0.0.1:1'\n[[mirror]]\nbrokers = ['127.0.0.1:1']\ntopics = ['a']\n";
    let mut command = logferry();
    command.args([
        "broker",
        "--config",
        &write(dir.path(), "broker.toml", text),
    ]);
    ends(&command.output().unwrap(), 2, &["logferry mirror"]);
}

#[test]
fn a_client_does_not_create_the_topic_of_a_deleted_copy() {
    let (source, target) = (Site::new(1), Site::new(1));
    let _brokers = [&source, &target].map(|site| start(&site.file(1, "auto_create_topics = true")));
    source.fill();
    let mut mirror = target.mirror(&source);
    target.has_records(1);
    mirror.terminate(PATIENCE).unwrap();
    target.ok("topics delete views --execute");
    for (topic, is_created) in [("other", true), ("views", false)] {
        let asking = [
            "-L",
            "-Xallow.auto.create.topics=true",
            "-t",
            topic,
            "-b",
            &target.brokers.join(","),
        ];
        Command::new("kcat").args(asking).output().unwrap();
        assert_eq!(target.ok("topics").contains(topic), is_created);
    }
    let _mirror = target.mirror(&source);
    target.has_records(1);
}

#[test]
fn a_client_with_a_dropped_api_version_is_logged() {
    let site = Site::new(1);
    let _broker = start(&site.file(1, ""));
    site.ok("topics");
    let fetch_0 = b"\0\0\0\x0d\0\x01\0\0\0\0\0\x01\0\x03old";
    TcpStream::connect(site.brokers.concat())
        .unwrap()
        .write_all(fetch_0)
        .unwrap();
    site.logs_line(&[r#"client_id="old" api="Fetch" version=0"#]);
}
