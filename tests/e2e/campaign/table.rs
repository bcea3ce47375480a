//! The campaign on an Iceberg table, with maintenance, erasures, and Spark's compaction and expiry beside the loads.
//!
//! After each step Spark reads every new snapshot: it has exactly the acknowledged rows below its offsets, except for
//! those that were to be erased.

use std::collections::{BTreeMap, BTreeSet};
use std::process::{Child, Command};

use serde_json::{Value, json};
use test_support::{RestCatalog, jars};

use super::ledger::Ledger;
use super::plan::{Kind, Moment, Plan, Step};
use super::step::PATIENCE;
use super::world::World;
use crate::harness::{Job, Loaded, now_ms, seeds, spawn, wait};
use crate::rng::Rng;
use crate::tables::COMMIT_STEPS;
use crate::tables::clients::{self, LineClient};

/// A catalog, and Spark as its client.
pub(super) struct Catalog {
    /// The address and the namespace; `None` for tables by path.
    server: Option<(String, &'static str)>,
    spark: LineClient,
    snapshots: usize,
    /// The snapshots whose offsets were unknown, so that a lack of their last rows would pass.
    without_offsets: usize,
    compactions: u64,
}

/// The table of one seed.
pub(super) struct Table<'a> {
    catalog: &'a mut Catalog,
    /// Its name in Spark's catalog.
    name: String,
    random: Rng,
    /// The maintenance and the erasure that are running.
    commands: Vec<Child>,
    /// The numbers of the rows that an erasure was started for.
    erased: BTreeSet<u64>,
    /// The next offset of each partition, for each snapshot that was read.
    ends: BTreeMap<i64, Value>,
    /// The start of the last check. Only older snapshots may expire.
    checked_ms: i64,
}

impl<'a> Table<'a> {
    pub(super) fn new(catalog: &'a mut Catalog, topic: &str, seed: u64) -> Self {
        Self {
            name: match &catalog.server {
                Some((_, namespace)) => format!("{namespace}.seed{seed}"),
                None => format!("`{topic}`.dataset._iceberg"),
            },
            catalog,
            random: Rng(seed),
            commands: Vec::new(),
            erased: BTreeSet::new(),
            ends: BTreeMap::new(),
            checked_ms: now_ms(),
        }
    }

    /// The part of the job file.
    pub(super) fn section(&self) -> String {
        let server = self.catalog.server.as_ref();
        let keys =
            server.map(|(address, _)| format!("catalog = '{address}'\ntable = '{}'\n", self.name));
        format!("[iceberg]\nmin_age = '0s'\n{}", keys.unwrap_or_default())
    }

    fn erasure(&self, job: &Job) -> Command {
        let mut erase = job.command("erase");
        erase.args(["--field", "n", "--execute", "--json"]);
        erase.args(self.erased.iter().map(|number| format!("--value={number}")));
        erase
    }

    /// Starts a maintenance, and the erasure of one more row.
    pub(super) fn start_commands(&mut self, job: &Job, ledger: &Ledger) {
        let numbers: Vec<u64> = ledger.numbers().into_values().collect();
        let mut maintain = job.command("maintain");
        maintain.arg(format!("--snapshot-age={}ms", now_ms() - self.checked_ms));
        self.commands.push(spawn(maintain));
        if !numbers.is_empty() {
            self.erased.insert(self.random.pick(&numbers));
            self.commands.push(spawn(self.erasure(job)));
        }
    }

    /// Waits for the commands, and repeats the erasure, which a fault may have interrupted.
    pub(super) fn finish_commands(&mut self, job: &Job, step: &Step) {
        for command in self.commands.drain(..) {
            let ended = Loaded::from(wait(command, PATIENCE));
            let is_unavailable = ended.code == 69 && step.any(Kind::needs_hdfs);
            assert!(
                matches!(ended.code, 0 | 75 | 76) || is_unavailable,
                "{ended:?}"
            );
        }
        self.erase(job);
    }

    /// Unfinished loads, and rejected records that mention a number, give 76.
    fn erase(&self, job: &Job) {
        if !self.erased.is_empty() {
            let ended = Loaded::from(wait(spawn(self.erasure(job)), PATIENCE));
            assert!(matches!(ended.code, 0 | 76), "{ended:?}");
        }
    }

    /// Spark's commits may lose against the commands.
    pub(super) fn compact_and_expire(&mut self) {
        let (name, spark) = (&self.name, &mut self.catalog.spark);
        let compacted = spark.sql(&format!(
            "call c.system.rewrite_data_files('{name}', options => map('rewrite-all', 'true'))"
        ));
        self.catalog.compactions += u64::from(compacted.is_ok_and(|rows| rows[0][0] != 0));
        let before = jiff::Timestamp::from_millisecond(self.checked_ms).unwrap();
        drop(spark.sql(&format!(
            "call c.system.expire_snapshots('{name}', timestamp '{before}')"
        )));
    }

    /// Tries twice, because Spark's first call to HDFS can fail after a restart of the NameNode. A missing file would fail
    /// both times.
    fn rows(&mut self, statement: &str) -> Vec<Value> {
        let spark = &mut self.catalog.spark;
        let rows = spark.sql(statement).or_else(|error| {
            eprintln!("repeating a query: {error}");
            spark.sql(statement)
        });
        serde_json::from_value(rows.unwrap()).unwrap()
    }

    pub(super) fn check_snapshots(&mut self, ledger: &Ledger) {
        self.checked_ms = now_ms();
        let (name, numbers) = (self.name.clone(), ledger.numbers());
        let listed = format!(
            "select snapshot_id, parent_id, summary['logferry.offsets'] from c.{name}.snapshots"
        );
        for snapshot in self.rows(&listed) {
            let id = snapshot[0].as_i64().unwrap();
            if self.ends.contains_key(&id) {
                continue;
            }
            let rows = self.rows(&format!(
                "select _kafka_partition, _offset, n from c.{name} version as of {id}"
            ));
            let ends = match (
                snapshot[2].as_str(),
                snapshot[1]
                    .as_i64()
                    .and_then(|parent| self.ends.get(&parent)),
            ) {
                (Some(own), _) => serde_json::from_str(own).unwrap(),
                (None, Some(of_parent)) => of_parent.clone(),
                // A slow maintenance has expired the parent before it was read.
                (None, None) => {
                    self.catalog.without_offsets += 1;
                    ends_of(&rows, &ledger.topic)
                }
            };
            let mut expected = numbers.clone();
            expected.retain(|(partition, offset), _| {
                Some(*offset) < ends[format!("{}-{partition}", ledger.topic)].as_i64()
            });
            for row in rows {
                let (partition, offset, number) = serde_json::from_value(row.clone()).unwrap();
                assert_eq!(
                    expected.remove(&(partition, offset)),
                    Some(number),
                    "snapshot {id} has {row} twice or too early"
                );
            }
            expected.retain(|_, number| !self.erased.contains(number));
            assert_eq!(expected, BTreeMap::new(), "snapshot {id} lacks rows");
            self.ends.insert(id, ends);
            self.catalog.snapshots += 1;
        }
    }

    /// Finishes the erasures, deletes every file that the current snapshot lacks, and returns its rows.
    pub(super) fn final_rows(&mut self, job: &Job, ledger: &mut Ledger) -> Vec<Value> {
        self.erase(job);
        self.check_snapshots(ledger);
        ledger.erase(&self.erased);
        let maintained = job.command("maintain").arg("--snapshot-age=0s").output();
        crate::harness::assert_success(&maintained.unwrap());
        job.verify();
        self.rows(&format!(
            "select _kafka_partition, _offset, n, name, unix_millis(ts), g from c.{}",
            self.name
        ))
    }
}

/// Returns the offset after the last of these rows in each partition, as a snapshot's summary has it.
fn ends_of(rows: &[Value], topic: &str) -> Value {
    let mut ends = BTreeMap::new();
    for row in rows {
        let end = ends.entry(format!("{topic}-{}", row[0])).or_insert(0);
        *end = (row[1].as_i64().unwrap() + 1).max(*end);
    }
    json!(ends)
}

/// Moves a plan to HDFS, where Spark may write too. The seed's own fault comes once the table exists, and some faults
/// hit the table's commit.
fn plan(seed: u64) -> Plan {
    let (mut plan, mut random) = (Plan::of(seed), Rng(!seed));
    plan.on_hdfs = true;
    plan.steps.swap(0, 1);
    plan.steps[0].settle = true;
    for step in &mut plan.steps {
        if matches!(step.moment, Moment::Step(..)) && random.chance(40) {
            step.moment = Moment::Step(random.pick(COMMIT_STEPS), 0);
        }
    }
    plan
}

fn campaign(kind: &str, server: Option<(String, &'static str)>) {
    let world = World::start();
    let place = match &server {
        Some((address, _)) => format!("uri={address}"),
        None => format!("warehouse={}", world.uri()),
    };
    let mut catalog = Catalog {
        server,
        spark: LineClient::spark(&[format!("type={kind}"), place]),
        snapshots: 0,
        without_offsets: 0,
        compactions: 0,
    };
    super::campaign(seeds(0..17).map(plan), world, Some(&mut catalog));
    eprintln!(
        "{kind}: {} snapshots, {} of them without known offsets; {} compactions by Spark",
        catalog.snapshots, catalog.without_offsets, catalog.compactions
    );
    assert!(catalog.compactions > 0, "Spark has never compacted");
}

#[test]
#[ignore = "The fault campaign runs on a table without a catalog, beside maintenance, erasures and Spark. \
            Run: tests/long table_faults_by_path"]
fn long_table_faults_by_path() {
    campaign("hadoop", None);
}

#[test]
#[ignore = "The fault campaign runs on a table in a REST catalog, beside maintenance, erasures and Spark. \
            Run: tests/long table_faults_in_rest_catalog"]
fn long_table_faults_in_rest_catalog() {
    let catalog = RestCatalog::start().unwrap();
    campaign("rest", Some((catalog.url(), "db")));
}

#[test]
#[ignore = "The fault campaign runs on a table in Metastore 3, beside maintenance, erasures and Spark. \
            Run: tests/long table_faults_in_hive_3"]
fn long_table_faults_in_hive_3() {
    // Nothing can be fetched in the Metastore's network.
    clients::install();
    for jars in [jars::KAFKA, jars::HADOOP] {
        jars.fetch().unwrap();
    }
    if let Some(metastore) = crate::hive::isolated_metastore_3("long_table_faults_in_hive_3") {
        campaign("hive", Some((metastore.uri(), "default")));
    }
}
