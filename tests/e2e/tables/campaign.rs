//! Loads, rewinds, maintenance and erasures are killed and paused at random steps, while Spark compacts and expires.
//!
//! After each action Spark reads every new snapshot: no offset twice, and none missing unless its record was to be erased.

use std::collections::{BTreeMap, BTreeSet};
use std::process::{Child, Command};
use std::time::Duration;

use rustix::process::Signal;
use serde_json::{Value, json};
use test_support::{RestCatalog, jars, probe, wait_until};

use super::clients::{LineClient, program};
use super::{COMMIT_STEPS, ERASE_STEPS, Fixture, LOAD_STEPS, MAINTAIN_STEPS, SHORT_LEASE, TABLE};
use crate::harness::{Job, Loaded, pause, seeds, spawn, wait};
use crate::rng::Rng;

const ACTIONS: u64 = 50;
/// More snapshots than one action and Spark can make before they are read.
const KEPT_SNAPSHOTS: usize = 25;
const PATIENCE: Duration = Duration::from_secs(300);

struct Campaign<'a> {
    fixture: Fixture,
    spark: &'a mut LineClient,
    /// The table's name in Spark's catalog.
    name: String,
    random: Rng,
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
                [LOAD_STEPS, random.pick(&[&[][..], crate::kills::STEPS])].concat(),
            ),
            5..7 => (
                self.fixture.command("maintain", &[]),
                MAINTAIN_STEPS.to_vec(),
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
                    crate::rewind::STEPS.to_vec(),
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
        match self.random.below(4) {
            0 => {
                let compacted = self.spark.sql(&format!("call c.system.rewrite_data_files('{name}', options => map('min-input-files', '2'))"));
                self.compactions += u64::from(compacted.is_ok_and(|rows| rows[0][0] != 0));
            }
            1 => drop(self.spark.sql(&format!(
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

    fn check_snapshots(&mut self) {
        let name = &self.name;
        let listed = format!(
            "select snapshot_id, parent_id, summary['logferry.offsets'] from c.{name}.snapshots"
        );
        for snapshot in self.spark.sql(&listed).unwrap().as_array().unwrap() {
            let id = snapshot[0].as_i64().unwrap();
            if self.ends.contains_key(&id) {
                continue;
            }
            let own = snapshot[2].as_str().map(|ends| {
                serde_json::from_str::<Value>(ends).unwrap()["t-0"]
                    .as_u64()
                    .unwrap()
            });
            let end = own.unwrap_or_else(|| self.ends[&snapshot[1].as_i64().unwrap()]);
            let rows = self
                .spark
                .sql(&format!(
                    "select _offset, n from c.{name} version as of {id}"
                ))
                .unwrap();
            let mut offsets = BTreeSet::new();
            for row in rows.as_array().unwrap() {
                let offset = row[0].as_u64().unwrap();
                assert!(
                    offset < end && row[1] == offset && offsets.insert(offset),
                    "snapshot {id} has {row} twice or too early"
                );
            }
            let missing: Vec<_> = (0..end)
                .filter(|offset| !offsets.contains(offset) && !self.erased.contains(offset))
                .collect();
            assert_eq!(missing, [0; 0], "snapshot {id}");
            self.ends.insert(id, end);
        }
    }
}

/// `fixture` takes a word for a table, and returns the table with its name in Spark.
#[expect(clippy::print_stdout, reason = "a long test prints its results")]
fn run(catalog: &[String], fixture: impl Fn(&str) -> (Fixture, String)) {
    let mut spark = LineClient::spark(catalog);
    for seed in seeds(0..1) {
        let (mut fixture, name) = fixture(&format!("seed{seed}"));
        fixture.load_runs(1);
        let retention = format!(
            "'history.expire.max-snapshot-age-ms' = '1', 'history.expire.min-snapshots-to-keep' = '{KEPT_SNAPSHOTS}'"
        );
        spark
            .sql(&format!(
                "alter table c.{name} set tblproperties ({retention})"
            ))
            .unwrap();
        let mut campaign = Campaign {
            fixture,
            spark: &mut spark,
            name,
            random: Rng(seed),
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
        pause(Duration::from_millis(350));
        let (fixture, erased) = (
            &campaign.fixture,
            campaign
                .erased
                .iter()
                .map(|number| format!("--value={number}"))
                .collect::<Vec<_>>(),
        );
        fixture.job.load().expect(0);
        crate::harness::assert_success(
            &fixture
                .command("erase", &["--field", "n", "--execute"])
                .args(erased)
                .output()
                .unwrap(),
        );
        fixture.run("maintain", &[]).expect(0);
        let (left, report) = (
            fixture.records - campaign.erased.len() as u64,
            fixture.job.verify(),
        );
        assert_eq!(
            [&report["table"]["rows"], &report["table"]["deleted_rows"]],
            [left, 0],
            "seed {seed}"
        );
        campaign.check_snapshots();
        let Campaign {
            ends,
            faults,
            compactions,
            name,
            ..
        } = campaign;
        assert_eq!(
            spark.sql(&format!("select count(*) from c.{name}")),
            Ok(json!([[left]]))
        );
        println!(
            "{}, seed {seed}: {} exact snapshots beside {faults} kills and pauses, and {compactions} compactions by Spark",
            catalog[0],
            ends.len()
        );
    }
}

fn in_catalog<'a>(address: &'a str, namespace: &'a str) -> impl Fn(&str) -> (Fixture, String) + 'a {
    move |table| {
        let name = format!("{namespace}.{table}");
        (Fixture::in_catalog(address, &name, ""), name)
    }
}

#[test]
#[ignore = "fetches Spark, 450 MB: tests/long table_campaign"]
fn long_table_campaign_by_path() {
    let hdfs = test_support::hdfs();
    run(
        &[
            "type=hadoop".to_owned(),
            format!("warehouse={}", hdfs.uri()),
        ],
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
        in_catalog(&catalog.url(), "db"),
    );
}

/// Hive 4 has no such campaign, because Spark's client fails to read a table from its Metastore.
#[test]
#[ignore = "fetches Spark, 450 MB: tests/long table_campaign"]
fn long_table_campaign_in_hive_3() {
    drop((program("", true), jars::ICEBERG_SPARK.fetch().unwrap()));
    if let Some(metastore) = crate::hive::isolated_metastore_3("long_table_campaign_in_hive_3") {
        super::catalogs::an_expiry_hides_no_rollback(&metastore.uri(), "default.expired");
        run(
            &["type=hive".to_owned(), format!("uri={}", metastore.uri())],
            in_catalog(&metastore.uri(), "default"),
        );
    }
}
