//! Loads, rewinds, maintenance and erasures are killed and paused at random steps, while Spark compacts and expires.
//!
//! After each action Spark reads every new snapshot: no offset twice, and none missing unless its record was to be erased.
//! Odd seeds have packs of two runs.

use std::collections::{BTreeMap, BTreeSet};
use std::process::{Child, Command};
use std::sync::Mutex;
use std::time::Duration;

use rustix::process::Signal;
use serde_json::{Value, from_value, json};
use test_support::{HttpRequest, RestCatalog, S3Kind, S3Server, probe, wait_until};

use super::buckets::download;
use super::clients::{self, LineClient};
use super::{
    COMMIT_STEPS, ERASE_STEPS, Fixture, KEEP_ONE_SNAPSHOT, LOAD_STEPS, MAINTAIN_STEPS, PACK_STEPS,
    SHORT_LEASE, TABLE,
};
use crate::harness::{Job, Loaded, pause, seeds, spawn, wait};
use crate::rng::Rng;

const ACTIONS: u64 = 50;
/// More snapshots than one action and Spark can make before they are read.
const KEPT_SNAPSHOTS: usize = 25;
const PATIENCE: Duration = Duration::from_secs(300);

struct Campaign<'a> {
    fixture: Fixture,
    /// Without it, pyiceberg reads, and no other program writes.
    spark: Option<&'a mut LineClient>,
    /// The table's name in Spark's catalog.
    name: String,
    random: Rng,
    has_packs: bool,
    sleepers: Vec<Child>,
    /// The offsets that an erasure was started for.
    erased: BTreeSet<u64>,
    /// The next offset of each snapshot that was read.
    ends: BTreeMap<i64, u64>,
    /// The commands that were killed or paused, and Spark's compactions.
    faults: u64,
    compactions: u64,
}

impl Campaign<'_> {
    fn next_command(&mut self) -> (Command, &'static str) {
        let random = &mut self.random;
        let (command, steps) = match random.below(10) {
            0..5 => (
                self.fixture.add().load_command(&[]),
                [
                    LOAD_STEPS,
                    random.pick(&[&[][..], crate::commit::kills::STEPS]),
                ]
                .concat(),
            ),
            5..7 => (
                self.fixture.command("maintain", &[]),
                [
                    MAINTAIN_STEPS,
                    if self.has_packs { PACK_STEPS } else { &[] },
                ]
                .concat(),
            ),
            7..9 => {
                let number = random.below(self.fixture.records);
                self.erased.insert(number);
                let arguments = ["--field", "n", "--value", &number.to_string(), "--execute"];
                (
                    self.fixture.command("erase", &arguments),
                    [ERASE_STEPS, &["rewrite.written"]].concat(),
                )
            }
            _ => {
                let runs = self.fixture.run("status", &[]).json["runs"]
                    .as_u64()
                    .unwrap();
                let to = runs.saturating_sub(1 + random.below(3)).max(1).to_string();
                (
                    self.fixture
                        .command("rewind", &["--to", &to, "--allow-erased"]),
                    crate::maintenance::rewind::STEPS.to_vec(),
                )
            }
        };
        (command, random.pick(&[COMMIT_STEPS, &steps].concat()))
    }

    fn act(&mut self) {
        let (mut command, step) = self.next_command();
        if let Some(fault) = self.random.pick(&[None, Some("kill"), Some("stop")]) {
            command.env("FAILPOINTS", format!("{step}=1*return({fault})"));
        }
        let running = spawn(command);
        let name = &self.name;
        // Spark's own commit may lose against the command.
        match (self.random.below(4), &mut self.spark) {
            (0, Some(spark)) => {
                let compacted = spark.sql(&format!("call c.system.rewrite_data_files('{name}', options => map('min-input-files', '2'))"));
                self.compactions += u64::from(compacted.is_ok_and(|rows| rows[0][0] != 0));
            }
            (1, Some(spark)) => drop(spark.sql(&format!(
                "call c.system.expire_snapshots('{name}', timestamp '2100-01-01', {KEPT_SNAPSHOTS})"
            ))),
            _ => {}
        }
        wait_until(PATIENCE, || {
            matches!(probe::state(running.id()), Some('T' | 'Z') | None)
        })
        .unwrap();
        match probe::state(running.id()) {
            Some('T') => {
                self.faults += 1;
                self.sleepers.push(running);
            }
            _ => self.finish(running),
        }
        if self.sleepers.len() > 2 || (!self.sleepers.is_empty() && self.random.chance(30)) {
            self.check_snapshots();
            let sleeper = self.sleepers.remove(0);
            self.finish(sleeper);
        }
        self.check_snapshots();
    }

    fn finish(&mut self, running: Child) {
        test_support::process::send(running.id(), Signal::CONT).unwrap();
        let ended = Loaded::from(wait(running, PATIENCE));
        self.faults += u64::from(ended.code == -1);
        let is_expected =
            matches!(ended.code, -1 | 0 | 75 | 76) || ended.stderr.contains("cannot rewind to");
        assert!(is_expected, "{ended:?}");
    }

    /// Returns the `id`, the `parent`, the `ends` and the `offsets` of each new snapshot.
    fn new_snapshots(&mut self) -> Vec<Value> {
        let (name, Some(spark)) = (&self.name, &mut self.spark) else {
            let question = [json!("snapshots")]
                .into_iter()
                .chain(self.ends.keys().map(|id| json!(id)));
            return from_value(self.fixture.ask(&question.collect())).unwrap();
        };
        let listed = format!(
            "select snapshot_id, parent_id, summary['logferry.offsets'] from c.{name}.snapshots"
        );
        let mut listed: Vec<(i64, Value, Value)> = from_value(spark.sql(&listed).unwrap()).unwrap();
        listed.retain(|(id, ..)| !self.ends.contains_key(id));
        let read = |(id, parent, ends)| {
            let offsets = format!(
                "select collect_list(if(n = _offset, n, -1)) from c.{name} version as of {id}"
            );
            json!({"id": id, "parent": parent, "ends": ends, "offsets": spark.sql(&offsets).unwrap()[0][0]})
        };
        listed.into_iter().map(read).collect()
    }

    fn check_snapshots(&mut self) {
        for snapshot in self.new_snapshots() {
            let id = snapshot["id"].as_i64().unwrap();
            let own = snapshot["ends"].as_str().map(|ends| {
                serde_json::from_str::<Value>(ends).unwrap()["t-0"]
                    .as_u64()
                    .unwrap()
            });
            let end = own.unwrap_or_else(|| self.ends[&snapshot["parent"].as_i64().unwrap()]);
            let mut offsets = BTreeSet::new();
            for offset in from_value::<Vec<u64>>(snapshot["offsets"].clone()).unwrap() {
                assert!(
                    offset < end && offsets.insert(offset),
                    "snapshot {id} has {offset} twice or too early"
                );
            }
            let missing: Vec<_> = (0..end)
                .filter(|offset| !offsets.contains(offset) && !self.erased.contains(offset))
                .collect();
            assert_eq!(missing, [0; 0], "snapshot {id}");
            self.ends.insert(id, end);
        }
    }

    /// Repeats all commands without faults, and returns the number of rows.
    fn settle(&self, seed: u64) -> u64 {
        pause(Duration::from_millis(1_100));
        let fixture = &self.fixture;
        let erased = self.erased.iter().map(|number| format!("--value={number}"));
        fixture.job.load().expect(0);
        crate::harness::assert_success(
            &fixture
                .command("erase", &["--field", "n", "--execute"])
                .args(erased)
                .output()
                .unwrap(),
        );
        fixture.run("maintain", &[]).expect(0);
        let left = fixture.records - self.erased.len() as u64;
        let report = fixture.job.verify();
        assert_eq!(
            [&report["table"]["rows"], &report["table"]["deleted_rows"]],
            [left, 0],
            "seed {seed}"
        );
        left
    }

    /// Expires all snapshots but one, and searches the table's objects for the erased records.
    fn search_bucket(&self, server: &S3Server) {
        self.fixture
            .job
            .edit(&format!("keep' = '{KEPT_SNAPSHOTS}'"), "keep' = '1'");
        self.fixture
            .broker
            .add(&[json!({"n": -1, "name": "stays"})]);
        self.fixture.job.load().expect(0);
        self.fixture.run("maintain", &KEEP_ONE_SNAPSHOT).expect(0);
        let copy = tempfile::tempdir().unwrap();
        download(server, copy.path());
        let own = self.fixture.job.dataset.rsplit('/').next().unwrap();
        let holding = |value: &str| {
            let mut files: Vec<String> =
                from_value(self.fixture.ask(&json!(["holding", copy.path(), value]))).unwrap();
            files.retain(|file| file.contains(&format!("/{own}/")));
            files
        };
        assert_ne!(holding("'stays'"), [""; 0]);
        for number in &self.erased {
            assert_eq!(holding(&format!("'event {number}'")), [""; 0], "{number}");
        }
    }
}

/// `fixture` takes a word for a table, and returns the table with its name in Spark.
fn run(catalog: &[String], bucket: Option<&S3Server>, fixture: impl Fn(&str) -> (Fixture, String)) {
    let mut spark = (!catalog.is_empty()).then(|| LineClient::spark(catalog));
    for seed in seeds(0..2) {
        let (mut fixture, name) = fixture(&format!("seed{seed}"));
        let retention = format!(
            "'history.expire.max-snapshot-age-ms' = '1', 'history.expire.min-snapshots-to-keep' = '{KEPT_SNAPSHOTS}'"
        );
        fixture.job.edit(
            "[iceberg]",
            &format!("[iceberg]\nproperties = {{ {retention} }}"),
        );
        let has_packs = seed % 2 == 1;
        if has_packs {
            fixture.job.edit("[iceberg]", "[iceberg]\npack_runs = 2");
        }
        let _proxy = bucket.map(|server| fixture.behind(server, unreliable_network(seed)));
        fixture.load_runs(1);
        let mut campaign = Campaign {
            fixture,
            spark: spark.as_mut(),
            name,
            random: Rng(seed),
            has_packs,
            sleepers: Vec::new(),
            erased: BTreeSet::new(),
            ends: BTreeMap::new(),
            faults: 0,
            compactions: 0,
        };
        for _ in 0..ACTIONS {
            campaign.act();
        }
        for sleeper in std::mem::take(&mut campaign.sleepers) {
            campaign.finish(sleeper);
            campaign.check_snapshots();
        }
        let left = campaign.settle(seed);
        campaign.check_snapshots();
        let Campaign {
            ref ends,
            faults,
            compactions,
            ref name,
            ..
        } = campaign;
        if let Some(spark) = &mut campaign.spark {
            assert_eq!(
                spark.sql(&format!("select count(*) from c.{name}")),
                Ok(json!([[left]]))
            );
        }
        bucket.inspect(|server| campaign.search_bucket(server));
        println!(
            "{}, seed {seed}: {} exact snapshots beside {faults} kills and pauses, and {compactions} compactions by Spark",
            catalog.first().map_or("by path", String::as_str),
            ends.len()
        );
    }
}

/// Loses some responses, delays some, and delivers some requests only after their senders have given up.
fn unreliable_network(seed: u64) -> impl Fn(HttpRequest, &str) -> Vec<u8> {
    let (random, delay) = (Mutex::new(Rng(seed)), Duration::from_millis(400));
    move |request, server| {
        let (fault, server) = (
            random
                .lock()
                .unwrap()
                .below(if request.line().starts_with("PUT") {
                    40
                } else {
                    400
                }),
            server.to_owned(),
        );
        if fault == 0 {
            std::thread::spawn(move || {
                pause(delay);
                request.forward(&server)
            });
            return Vec::new();
        }
        let mut response = request.forward(&server);
        match fault {
            1 | 2 => response.clear(),
            3 => pause(delay),
            _ => {}
        }
        response
    }
}

fn run_in_bucket(kind: S3Kind, has_catalog: bool) {
    let server = S3Server::start(kind).unwrap();
    let catalog = has_catalog.then(|| RestCatalog::in_bucket(&server).unwrap());
    let settings = catalog.iter().flat_map(|catalog| {
        [("type", "rest".to_owned()), ("uri", catalog.url())]
            .into_iter()
            .chain(server.iceberg_properties())
    });
    let settings = Vec::from_iter(settings.map(|(key, value)| format!("{key}={value}")));
    run(&settings, Some(&server), |table| {
        let (fixture, name) = match &catalog {
            Some(catalog) => in_catalog(&catalog.url(), "db")(table),
            None => (Fixture::new(&[SHORT_LEASE, TABLE].concat()), String::new()),
        };
        fixture.job.edit("300ms", "1s");
        (fixture.in_bucket(&server, table), name)
    });
}

#[test]
#[ignore = "The table campaign runs on MinIO and SeaweedFS, with lost and late responses. \
            Run: tests/long bucket_campaign"]
fn long_bucket_campaign_by_path_on_minio() {
    run_in_bucket(S3Kind::Minio, false);
}

#[test]
#[ignore = "tests/long bucket_campaign"]
fn long_bucket_campaign_in_rest_catalog_on_minio() {
    run_in_bucket(S3Kind::Minio, true);
}

#[test]
#[ignore = "tests/long bucket_campaign"]
fn long_bucket_campaign_by_path_on_seaweedfs() {
    run_in_bucket(S3Kind::SeaweedFs, false);
}

#[test]
#[ignore = "tests/long bucket_campaign"]
fn long_bucket_campaign_in_rest_catalog_on_seaweedfs() {
    run_in_bucket(S3Kind::SeaweedFs, true);
}

fn in_catalog<'a>(address: &'a str, namespace: &'a str) -> impl Fn(&str) -> (Fixture, String) + 'a {
    move |table| {
        let name = format!("{namespace}.{table}");
        (Fixture::in_catalog(address, &name, ""), name)
    }
}

#[test]
#[ignore = "Loads, rewinds, maintenance and erasures of a table are killed and paused at every step, beside Spark's \
            compaction and expiry, by path and in each catalog. Run: tests/long table_campaign"]
fn long_table_campaign_by_path() {
    let hdfs = test_support::hdfs();
    run(
        &[
            "type=hadoop".to_owned(),
            format!("warehouse={}", hdfs.uri()),
        ],
        None,
        |_| {
            let mut fixture = Fixture::new("");
            fixture.job = Job::on_hdfs(
                &fixture.broker.address,
                "t",
                &format!("{}{TABLE}", SHORT_LEASE.replace("300ms", "1s")),
            );
            let name = format!(
                "`{}`._iceberg",
                fixture.job.dataset.rsplit('/').next().unwrap()
            );
            (fixture, name)
        },
    );
}

#[test]
#[ignore = "fetches Spark, 450 MB: tests/long table_campaign"]
fn long_table_campaign_in_rest_catalog() {
    let catalog = RestCatalog::start().unwrap();
    run(
        &["type=rest".to_owned(), format!("uri={}", catalog.url())],
        None,
        in_catalog(&catalog.url(), "db"),
    );
}

/// Hive 4 has no such campaign, because Spark's client fails to read a table from its Metastore.
#[test]
#[ignore = "fetches Spark, 450 MB: tests/long table_campaign"]
fn long_table_campaign_in_hive_3() {
    clients::install();
    if let Some(metastore) = crate::hive::isolated_metastore_3("long_table_campaign_in_hive_3") {
        super::catalogs::an_expiry_hides_no_rollback(&metastore.uri(), "default.expired");
        run(
            &["type=hive".to_owned(), format!("uri={}", metastore.uri())],
            None,
            in_catalog(&metastore.uri(), "default"),
        );
    }
}
