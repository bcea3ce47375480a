//! Runs the steps of one seed's plan, with a dedicated topic and dataset.

use std::fs;
use std::path::PathBuf;
use std::process::{Child, Command};
use std::time::{Duration, Instant};

use rustix::process::Signal;
use serde_json::Value;
use tempfile::TempDir;

use super::ledger::Ledger;
use super::plan::{Kind, Moment, Plan, Step};
use super::registry::ShakyRegistry;
use super::table::{Catalog, Table};
use super::watch::{HdfsReader, Watch};
use super::world::{Target, World, fake_clock};
use crate::harness::{Job, Loaded, Reader, pause, spawn, wait};

/// The timeout for a load under faults. The load's own timeouts are shorter.
pub(super) const PATIENCE: Duration = Duration::from_secs(300);

/// The maximum number of loads to catch up. Limits and leader changes can require several.
const MOST_LOADS: usize = 60;

const COLUMNS: &str = "[schema]\ncolumns = [{name='n', type='int64', nullable=false}, {name='name', type='string'}, \
     {name='ts', type='timestamp_ms'}, {name='g', type='string'}]\n";

/// The outcome of a step.
#[derive(Debug, Default)]
pub(super) struct Outcome {
    /// Exit codes of the loads under the fault, -1 if killed. Later loads are not counted.
    pub(super) exits: Vec<i32>,
    /// True if the load was still running when the fault hit.
    pub(super) struck: bool,
    pub(super) took: Duration,
}

pub(super) struct Run<'a> {
    world: &'a mut World,
    plan: &'a Plan,
    job: Job,
    ledger: Ledger,
    folder: String,
    clock: PathBuf,
    /// Runs seen published so far.
    runs: u64,
    table: Option<Table<'a>>,
}

impl<'a> Run<'a> {
    pub(super) fn new(
        world: &'a mut World,
        plan: &'a Plan,
        catalog: Option<&'a mut Catalog>,
    ) -> Self {
        let topic = test_support::random_topic(&format!("campaign-{}", plan.seed));
        let partitions = i32::try_from(plan.partitions).unwrap();
        world
            .kafka
            .create_topic(&topic, partitions, plan.replication, &[])
            .unwrap();
        let dir = TempDir::new().unwrap();
        let folder = format!("/{topic}");
        let dataset = if plan.on_hdfs {
            world.make_folder(&folder);
            format!("{}{folder}/dataset", world.uri())
        } else {
            dir.path().join("dataset").to_str().unwrap().to_owned()
        };
        let clock = dir.path().join("clock");
        let mut job = Job::without_file(dir, dataset);
        job.set("HADOOP_CONF_DIR", world.conf.to_str().unwrap());
        Self {
            world,
            plan,
            job,
            table: catalog.map(|catalog| Table::new(catalog, &topic, plan.seed)),
            ledger: Ledger::new(
                topic,
                plan.partitions,
                plan.is_avro.then(|| ShakyRegistry::start(plan.seed)),
            ),
            folder,
            clock,
            runs: 0,
        }
    }

    /// Runs all steps, calling `done` after each, then verifies the dataset. Returns the number of records.
    pub(super) fn all(&mut self, mut done: impl FnMut(usize, &Step, &Outcome)) -> u64 {
        let plan = self.plan;
        // The model of a table's snapshots knows no retries. `crate::maintenance::retry` has a campaign for those.
        self.ledger.has_old_times = self.table.is_none();
        // The files of a table leave their runs, so its snapshots are checked instead.
        let watch = self.table.is_none().then(|| match plan.on_hdfs {
            true => Watch::Hdfs(HdfsReader::start(
                self.world.web(),
                format!("{}/dataset", self.folder),
            )),
            false => Watch::Local(Reader::start(&self.job.dataset)),
        });
        for (number, step) in plan.steps.iter().enumerate() {
            let begin = Instant::now();
            self.write_job(step, false);
            let mut outcome = if step.has(Kind::Retention) {
                self.overtaken(step)
            } else {
                self.step(step)
            };
            if step.settle || number + 1 == plan.steps.len() {
                self.settle();
            } else {
                self.verify();
            }
            if let Some(table) = self.table.as_mut().filter(|_| self.runs > 0) {
                table.check_snapshots(&self.ledger);
            }
            outcome.took = begin.elapsed();
            done(number, step, &outcome);
        }
        Loaded::from(self.retry().output().unwrap()).expect(0);
        self.settle();
        watch.into_iter().for_each(Watch::finish);
        self.prove()
    }

    /// Writes the job file. Loads without faults get longer timeouts.
    fn write_job(&self, step: &Step, is_calm: bool) {
        let tuning = &step.tuning;

        let source_fails = !is_calm && step.any(Kind::is_at_source);
        let store_fails = !is_calm && step.any(Kind::needs_hdfs);
        let avro = self
            .ledger
            .registry
            .as_ref()
            .map_or_else(String::new, |registry| {
                format!(
                    "format = 'avro'\n[source.registry]\nurl = '{}'\n",
                    registry.url
                )
            });
        let text = format!(
            "name = 'campaign'\n[source]\nbrokers = [{}]\ntopics = ['{}']\n{}{}[output]\ndataset = '{}'\n\
             [output.parquet]\n{}{COLUMNS}[grouping]\n{}[records]\nbad_records = 'reject'\n{avro}\
             [limits]\nmax_rejected_percent = 100.0\n{}{}[engine]\n{}{}{}",
            self.world.brokers(),
            self.ledger.topic,
            tuning.source,
            only_if(source_fails, &tuning.source_patience),
            self.job.dataset,
            tuning.parquet,
            self.plan.grouping,
            tuning.limits,
            only_if(!is_calm, &tuning.budget),
            tuning.engine,
            only_if(store_fails, &tuning.store_timeout),
            self.table.as_ref().map(Table::section).unwrap_or_default(),
        );
        fs::write(&self.job.file, text).unwrap();
    }

    /// Loads under faults.
    fn step(&mut self, step: &Step) -> Outcome {
        for batch in &step.before {
            self.ledger.produce(&self.world.kafka, batch, step.padding);
        }
        let mut loads = vec![spawn(self.victim(step))];
        loads.extend((1..step.loads).map(|_| spawn(self.job.load_command(&[]))));
        let has_run = self.runs > 0;
        if let Some(table) = self.table.as_mut().filter(|_| has_run) {
            table.start_commands(&self.job, &self.ledger);
        }
        let retry = (has_run && self.ledger.has_old_times).then(|| {
            let mut retry = self.retry();
            if let (Moment::Step(name, _), true) = (step.moment, step.has(Kind::KilledAtStep)) {
                retry.env("FAILPOINTS", format!("{name}=return(kill)"));
            }
            spawn(retry)
        });
        let struck = self.strike(step, &mut loads);
        // Spark's own commits are not safe against the lost responses of HDFS.
        if let Some(table) = self
            .table
            .as_mut()
            .filter(|_| has_run && !step.any(Kind::needs_hdfs))
        {
            table.compact_and_expire();
        }
        self.last(step, &mut loads);
        let exits = self.end(step, loads, retry);
        let struck = if step.any(Kind::kills_loads) {
            exits[0] == -1
        } else {
            struck
        };
        Outcome {
            exits,
            struck,
            ..Outcome::default()
        }
    }

    /// A retry whose window admits the old records.
    fn retry(&self) -> Command {
        let mut retry = self.job.command("retry");
        retry
            .arg("--json")
            .env("LOGFERRY__JOB__GROUPING__MAX_PAST", "40000d");
        retry
    }

    /// The load that faults are aimed at.
    fn victim(&self, step: &Step) -> Command {
        let mut command = self.job.load_command(&[]);
        if let Moment::Step(name, before) = step.moment {
            let action = if step.has(Kind::KilledAtStep) {
                "kill"
            } else {
                "stop"
            };
            let failpoint = format!("{name}={before}*off->1*return({action})");
            command.env("FAILPOINTS", failpoint);
        }
        if step.has(Kind::ClockStepped) {
            fake_clock(&mut command, &self.clock, step.clock[0]);
        }
        command
    }

    /// Injects the faults at the planned moment. Returns true if the victim was still running.
    fn strike(&mut self, step: &Step, loads: &mut [Child]) -> bool {
        let victim = &mut loads[0];
        let kills_itself = step.has(Kind::KilledAtStep);
        match step.moment {
            Moment::After(time) => pause(time),
            Moment::Step(..) if kills_itself => pause(step.lasting / 4),
            Moment::Step(..) => {
                test_support::wait_until(PATIENCE, || is_stopped(victim) || has_ended(victim))
                    .unwrap();
            }
        }
        let struck = !has_ended(victim);
        for kind in step.kinds.iter().copied() {
            let target = Target {
                topic: &self.ledger.topic,
                folder: &self.folder,
                clock: &self.clock,
            };
            self.world.strike(kind, step, &target);
        }
        if step.has(Kind::KilledAnyTime) {
            // It may have ended already.
            drop(test_support::process::send(victim.id(), Signal::KILL));
        }
        if step.has(Kind::SleepsAnyTime) && struck {
            test_support::process::send(victim.id(), Signal::STOP).unwrap();
        }
        if step.has(Kind::PartitionAdded) && self.has_leaders(step) {
            self.ledger.partitions += 1;
            let total = i32::try_from(self.ledger.partitions).unwrap();
            let kafka = &self.world.kafka;
            kafka.create_partitions(&self.ledger.topic, total).unwrap();
        }
        if !step.any(Kind::puts_loads_to_sleep) && is_stopped(victim) {
            test_support::process::send(victim.id(), Signal::CONT).unwrap();
        }
        struck
    }

    /// Returns true if every partition keeps or regains a leader despite the faults.
    fn has_leaders(&self, step: &Step) -> bool {
        self.plan.replication > 1 || !step.has(Kind::LeaderKilled)
    }

    /// Produces and loads while the fault lasts.
    fn last(&mut self, step: &Step, loads: &mut Vec<Child>) {
        let begin = Instant::now();
        // Without a leader, a producer would wait for its return.
        let can_produce = self.has_leaders(step);
        for batch in step.meanwhile.iter().filter(|_| can_produce) {
            self.ledger.produce(&self.world.kafka, batch, step.padding);
        }
        if step.any(Kind::puts_loads_to_sleep) {
            // Other loads overtake the paused one.
            loads.push(spawn(self.job.load_command(&[])));
        }
        while begin.elapsed() < step.lasting && !loads.iter_mut().all(has_ended) {
            pause(Duration::from_millis(10));
        }
        for kind in step.kinds.iter().copied() {
            let target = Target {
                topic: &self.ledger.topic,
                folder: &self.folder,
                clock: &self.clock,
            };
            self.world.lift(kind, step, &target);
        }
    }

    /// Resumes the paused load, waits for all loads and checks their exit codes.
    fn end(&mut self, step: &Step, mut loads: Vec<Child>, retry: Option<Child>) -> Vec<i32> {
        if step.any(Kind::puts_loads_to_sleep) && is_stopped(&loads[0]) {
            test_support::process::send(loads[0].id(), Signal::CONT).unwrap();
        }
        let retry = retry.map(|retry| Loaded::from(wait(retry, PATIENCE)));
        if let Some(retry) = &retry {
            eprintln!(
                "a retry beside the loads: exit {}, run {}",
                retry.code, retry.json["published"]
            );
            let is_allowed = allowed(step, false, 2).contains(&retry.code)
                || (retry.code == -1 && step.has(Kind::KilledAtStep));
            assert!(is_allowed, "{retry:?}");
        }
        let mut ended = Vec::new();
        for load in loads.drain(..) {
            ended.push(Loaded::from(wait(load, PATIENCE)));
        }
        self.world
            .wait_ready(&self.ledger.topic, self.ledger.partitions);
        let kafka = &self.world.kafka;
        self.ledger.finish_open(kafka, step.open_ends);
        for (number, load) in ended.iter().enumerate() {
            let mut allowed = allowed(step, number == 0, ended.len() + retry.iter().len());
            if self.table.is_some() {
                // Maintenance removes a load whose lease has expired.
                allowed.push(75);
                allowed.extend([69, 76].iter().filter(|_| step.any(Kind::needs_hdfs)));
                // A dead or paused load may hold the Metastore's lock.
                allowed.extend(
                    step.any(|kind| kind.kills_loads() || kind.puts_loads_to_sleep())
                        .then_some(76),
                );
            }
            assert!(
                allowed.contains(&load.code),
                "load {number} ended with {}, allowed are {allowed:?}:\n{}{:#}",
                load.code,
                load.stderr,
                load.json
            );
        }
        // The short timeouts were for the loads; verification may take longer.
        self.write_job(step, true);
        if let Some(table) = &mut self.table {
            table.finish_commands(&self.job, step);
        }
        self.check_runs(&Vec::from_iter(ended.iter().chain(&retry)));
        ended.iter().map(|load| load.code).collect()
    }

    /// Asserts that the loads' reports match the dataset.
    fn check_runs(&mut self, ended: &[&Loaded]) {
        let said = ended
            .iter()
            .filter(|l| l.json["outcome"] == "published" || l.json["published"].is_u64());
        let certain = said.count() as u64;
        // The load was killed after the rename, or the response was lost and the store was unreachable.
        let unknown = ended.iter().filter(|load| [-1, 69].contains(&load.code));
        let most = certain + unknown.count() as u64;
        let before = self.runs;
        let report = self.verify();
        let more = self.runs - before;
        assert!(
            (certain..=most).contains(&more),
            "{certain} loads said that they published and at most {most} did, but there are {more} runs more: {report:#}"
        );
    }

    /// Asserts that `verify` reports a healthy dataset. Returns null if no dataset exists yet.
    fn verify(&mut self) -> Value {
        let output = self.job.command("verify").arg("--json").output().unwrap();
        if output.status.code() == Some(2) && self.runs == 0 {
            return Value::Null;
        }
        let stderr = String::from_utf8_lossy(&output.stderr);
        let report: Value = serde_json::from_slice(&output.stdout)
            .unwrap_or_else(|_| panic!("no report: {:?} {stderr}", output.status));
        assert_eq!(output.status.code(), Some(0), "{report:#} {stderr}");
        assert_eq!(report["problems"], serde_json::json!([]), "{report:#}");
        let runs = report["runs"].as_u64().unwrap();
        assert!(runs == 0 || report["offsets_proved"] == true, "{report:#}");
        assert!(runs >= self.runs, "runs have gone: {report:#}");
        self.runs = runs;
        report
    }

    /// Loads all remaining records once the faults are lifted.
    fn settle(&mut self) {
        for _ in 0..MOST_LOADS {
            let loaded = self.job.load().expect(0);
            if loaded.json["outcome"] == "nothing" {
                let report = self.verify();
                self.ledger.check_counts(&report["counts"]);
                return;
            }
        }
        panic!("not everything is loaded after {MOST_LOADS} loads");
    }

    /// Retention overtakes the load, which exits with 66. The gap is then accepted.
    fn overtaken(&mut self, step: &Step) -> Outcome {
        let Some(first) = step.before.first() else {
            panic!("a step without records");
        };
        let partition = self.ledger.partition(first);
        self.ledger.produce(&self.world.kafka, first, step.padding);
        self.write_job(step, true);
        self.settle();
        let kafka = &self.world.kafka;
        // Nothing was produced since: the log end is where the dataset ends.
        let loaded_to = kafka.offsets(&self.ledger.topic, partition).unwrap().end;
        for batch in &step.before {
            self.ledger.produce(kafka, batch, step.padding);
        }
        let log_end = kafka.offsets(&self.ledger.topic, partition).unwrap().end;
        let span = log_end - loaded_to;
        let to = loaded_to + 1 + i64::try_from(step.lasting.as_millis()).unwrap() % span;
        // Delete during the load if the moment is a fail-point, otherwise before it starts.
        let before = !matches!(step.moment, Moment::Step(..));
        if before {
            self.ledger.delete(&self.world.kafka, partition, to);
        }
        let mut loads = vec![spawn(self.victim(step))];
        let mut struck = true;
        if !before {
            let victim = &mut loads[0];
            test_support::wait_until(PATIENCE, || is_stopped(victim) || has_ended(victim)).unwrap();
            struck = !has_ended(victim);
            self.ledger.delete(&self.world.kafka, partition, to);
            if struck {
                test_support::process::send(victim.id(), Signal::CONT).unwrap();
            }
        }
        loads.extend((1..step.loads).map(|_| spawn(self.job.load_command(&[]))));
        let exits = self.end(step, loads, None);
        if before {
            assert!(exits.iter().all(|exit| *exit == 66), "{exits:?}");
        }
        self.accept(before);
        Outcome {
            exits,
            struck,
            ..Outcome::default()
        }
    }

    /// Accepts the gap if a load reports one.
    fn accept(&mut self, must: bool) {
        let next = self.job.load();
        if !must && next.code == 0 {
            return;
        }
        next.expect(66).says(&["are lost", "--accept-gap"]);
        let accepted = self.job.load_with(&["--accept-gap"]).expect(0);
        let gaps = &accepted.manifest()["accepted_gaps"];
        assert_eq!(gaps.as_array().unwrap().len(), 1, "{gaps}");
        self.ledger.lose(gaps);
    }

    fn prove(&mut self) -> u64 {
        let in_table = self
            .table
            .as_mut()
            .map(|table| table.final_rows(&self.job, &mut self.ledger))
            .unwrap_or_default();
        if !self.plan.on_hdfs {
            return self
                .ledger
                .prove(std::path::Path::new(&self.job.dataset), &in_table);
        }
        let copy = TempDir::new().unwrap();
        let dataset = format!("{}/dataset", self.folder);
        self.world.copy_out(&dataset, copy.path());
        let proved = self.ledger.prove(&copy.path().join("dataset"), &in_table);
        self.world.remove_folder(&self.folder);
        proved
    }
}

/// Returns the allowed exit codes of a load.
fn allowed(step: &Step, is_victim: bool, loads: usize) -> Vec<i32> {
    let mut allowed = vec![0];
    if is_victim && step.any(Kind::kills_loads) {
        allowed.push(-1);
    }
    if loads > 1 {
        allowed.push(75);
    }
    let at_source = step.any(Kind::is_at_source);
    if at_source || step.any(Kind::needs_hdfs) && !(is_victim && waits_for_hdfs(step)) {
        allowed.push(69);
    }
    if step.any(Kind::is_at_source) || !step.tuning.budget.is_empty() {
        allowed.push(76);
    }
    if step.has(Kind::Retention) {
        allowed.push(66);
    }
    allowed
}

/// Returns true if the victim must outlast a transient HDFS fault, because it has already written there.
fn waits_for_hdfs(step: &Step) -> bool {
    let is_well_known = matches!(step.moment, Moment::Step(..));
    is_well_known && !step.has(Kind::SpaceQuota) && !step.any(Kind::puts_loads_to_sleep)
}

const fn only_if(is: bool, text: &str) -> &str {
    if is { text } else { "" }
}

fn is_stopped(load: &Child) -> bool {
    test_support::probe::state(load.id()) == Some('T')
}

fn has_ended(load: &mut Child) -> bool {
    load.try_wait().unwrap().is_some()
}
