//! Injects each `NameNode` and `DataNode` fault at each step of the commit protocol. The load must recover or
//! exit with 69, and never publish a partial run. After the next load, `verify` must find every record
//! exactly once.
//!
//! ```text
//! load ──step──► stops itself │ the fault strikes │ load resumes ──► 0, or 69
//!                                    └ lifted while the load waits, or after it has ended
//! ```
//! Faults of one kind of node share an HDFS; the three kinds run side by side. `tests/long hdfs_faults` runs all
//! and prints the exit code for each fault and step; a seed is a step. `Fault::exit_at` has the expected codes.

use std::collections::BTreeMap;
use std::process::{Child, Stdio};
use std::sync::Mutex;
use std::time::{Duration, Instant};

use rustix::process::Signal;
use tempfile::TempDir;
use test_support::{Fault as Network, Hdfs, HdfsNode, HdfsOptions, TcpProxy, wait_until};

use crate::commit::kills::STEPS;
use crate::harness::{Job, Loaded, OurBroker, catching, events, pause, wait, wait_asleep};

const RECORDS: u64 = 200;
/// The timeout for a load that is no longer blocked.
const PATIENCE: Duration = Duration::from_secs(150);
/// The number of loads that share one fault, each at a different step. Starting nodes dominates the run time.
const AT_ONCE: usize = 9;
/// The `[engine]` settings of a load that outlasts every transient fault.
const PATIENT: &str = "store_timeout = '30s'\nstore_patience = '10m'";
const LEASE: Duration = Duration::from_millis(1_000);

/// Steps of a load that takes a dead run over.
const TAKING_OVER: &[&str] = &["takeover.before_claim", "takeover.claimed"];

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Fault {
    NameNodeSleeps,
    NameNodeRestarts,
    NameNodeGone,
    SafeModePasses,
    SafeModeStays,
    ConnectionsCut,
    AnswersLost,
    DataNodeDies,
    DataNodesRestart,
    DataNodesGone,
    SpaceQuota,
    NameQuota,
    Permission,
}

use Fault::{
    AnswersLost, ConnectionsCut, DataNodeDies, DataNodesGone, DataNodesRestart, NameNodeGone,
    NameNodeRestarts, NameNodeSleeps, NameQuota, Permission, SafeModePasses, SafeModeStays,
    SpaceQuota,
};

/// The faults are grouped by the HDFS cluster that they need.
const OF_THE_NAMENODE: &[Fault] = &[
    NameNodeSleeps,
    NameNodeRestarts,
    NameNodeGone,
    SafeModePasses,
    SafeModeStays,
];
const OF_DATANODES: &[Fault] = &[DataNodeDies, DataNodesRestart, DataNodesGone];
const OF_ONE_CLIENT: &[Fault] = &[
    ConnectionsCut,
    AnswersLost,
    SpaceQuota,
    NameQuota,
    Permission,
];

impl Fault {
    /// Returns true if the fault lasts until the load exits.
    fn stays(self) -> bool {
        matches!(
            self,
            NameNodeGone | SafeModeStays | DataNodesGone | SpaceQuota | NameQuota | Permission
        )
    }

    /// The last step at which a lasting fault fails the load. Later steps do not need the failed resource.
    fn last_ended_at(self) -> &'static str {
        match self {
            DataNodesGone | SpaceQuota => "assemble.moved",
            NameQuota => "assemble.manifest_in",
            NameNodeSleeps | NameNodeRestarts | NameNodeGone | SafeModePasses | SafeModeStays
            | ConnectionsCut | AnswersLost | DataNodeDies | DataNodesRestart | Permission => {
                "publish.before"
            }
        }
    }

    /// The expected exit code of a load that hits the fault at `step`.
    fn exit_at(self, step: &str) -> i32 {
        let place = |step| STEPS.iter().position(|known| *known == step);
        let is_needed = TAKING_OVER.contains(&step) || place(step) <= place(self.last_ended_at());
        if self.stays() && is_needed { 69 } else { 0 }
    }

    /// The error of a failed load must contain one of these strings.
    fn named(self) -> &'static [&'static str] {
        match self {
            NameNodeGone => &["no usable namenode", "no response from"],
            SafeModeStays => &["safe mode"],
            DataNodesGone => &["datanode"],
            SpaceQuota | NameQuota => &["quota"],
            Permission => &["permission"],
            NameNodeSleeps | NameNodeRestarts | SafeModePasses | ConnectionsCut | AnswersLost
            | DataNodeDies | DataNodesRestart => &[],
        }
    }

    /// Returns true if a load is certain to wait for the fault to pass. Otherwise another thread's call may
    /// hit the fault, or no call may hit it in time.
    fn is_felt_at(self, step: &str) -> bool {
        let stops_calls = matches!(self, NameNodeSleeps | NameNodeRestarts | SafeModePasses);
        stops_calls && step == "assemble.file_moved"
    }

    /// Returns true if only a timeout reveals the fault.
    fn is_silent(self) -> bool {
        matches!(self, NameNodeSleeps | AnswersLost)
    }

    /// The `[engine]` settings of the faulted load. With a short timeout and little patience together, a node that a
    /// busy machine has held up would fail the load.
    fn store_settings(self) -> &'static str {
        match (self.stays(), self.is_silent()) {
            (true, _) => "store_timeout = '30s'\nstore_patience = '2s'",
            (_, true) => "store_timeout = '2s'\nstore_patience = '10m'",
            _ => PATIENT,
        }
    }

    /// The duration of a transient fault.
    fn lasts(self) -> Duration {
        if self.is_silent() {
            // Beyond `store_timeout`.
            return Duration::from_millis(2_500);
        }
        Duration::from_secs(1)
    }
}

/// The outcome of one fault at one step.
type Outcome = Result<i32, String>;

/// A load that is paused at a step.
struct Meeting {
    step: String,
    job: Job,
    /// The directory above its dataset.
    parent: String,
    load: Child,
}

struct Bench<'a> {
    hdfs: Cluster,
    network: TcpProxy,
    broker: &'a OurBroker,
    _runtime: tokio::runtime::Runtime,
}

enum Cluster {
    Shared(&'static Hdfs),
    Own(Box<Hdfs>),
}

impl Cluster {
    fn get(&self) -> &Hdfs {
        match self {
            Self::Shared(hdfs) => hdfs,
            Self::Own(hdfs) => hdfs,
        }
    }

    #[track_caller]
    fn own(&mut self) -> &mut Hdfs {
        match self {
            Self::Own(hdfs) => hdfs,
            Self::Shared(_) => panic!("the shared HDFS must not be stopped"),
        }
    }
}

impl<'a> Bench<'a> {
    /// Starts a dedicated HDFS, or uses the shared one.
    fn new(broker: &'a OurBroker, datanodes: Option<usize>) -> Self {
        let hdfs = match datanodes {
            None => Cluster::Shared(test_support::hdfs()),
            Some(datanodes) => {
                let options = HdfsOptions {
                    ha: false,
                    proxied: false,
                    datanodes,
                    // Detect a dead DataNode after 3 s instead of 12. An allocated but unwritten block counts
                    // against its DataNodes at full size for ten minutes, so with large blocks the retries
                    // would exhaust the disk.
                    properties: [
                        ("dfs.blocksize", "1048576"),
                        ("dfs.namenode.avoid.write.stale.datanode", "true"),
                        ("dfs.namenode.stale.datanode.interval", "3000"),
                    ]
                    .map(|(key, value)| (key.to_owned(), value.to_owned()))
                    .into(),
                };
                Cluster::Own(Box::new(Hdfs::start(&options).unwrap()))
            }
        };
        let runtime = tokio::runtime::Runtime::new().unwrap();
        let network = runtime
            .block_on(TcpProxy::start(&hdfs.get().address()))
            .unwrap();
        Self {
            hdfs,
            network,
            broker,
            _runtime: runtime,
        }
    }

    /// A job of an ordinary user, and the directory above its dataset.
    fn job(&self, fault: Fault) -> (Job, String) {
        let hdfs = self.hdfs.get();
        let parent = format!("/{}", test_support::random_topic("faults"));
        hdfs.dfs(&["-mkdir", &parent]).unwrap();
        hdfs.dfs(&["-chown", "loader", &parent]).unwrap();
        let settings = format!(
            "[limits]\ntask_bytes = '4KiB'\n[engine]\nlease_timeout = '{}ms'\nthreads = 2\n{}\n",
            LEASE.as_millis(),
            fault.store_settings()
        );
        // A proxy in front of a dead NameNode would still accept connections.
        let address = match &self.hdfs {
            Cluster::Own(hdfs) => hdfs.address(),
            Cluster::Shared(_) => self.network.address().to_string(),
        };
        let mut job = Job::at(
            TempDir::new().unwrap(),
            &self.broker.address,
            &["events"],
            format!("hdfs://{address}{parent}/dataset"),
            &settings,
        );
        let conf = hdfs.conf_dir_for(&address).unwrap();
        job.set("HADOOP_CONF_DIR", conf.to_str().unwrap());
        job.set("HADOOP_USER_NAME", "loader");
        (job, parent)
    }

    fn strike(&mut self, fault: Fault, parents: &[String]) {
        match fault {
            NameNodeSleeps => self.hdfs.own().pause(HdfsNode::NameNode).unwrap(),
            NameNodeRestarts | NameNodeGone => self.hdfs.own().kill(HdfsNode::NameNode).unwrap(),
            SafeModePasses | SafeModeStays => self.dfsadmin(&["-safemode", "enter"]),
            ConnectionsCut => self.network.set(Network::CutAnswersAfter(0)),
            AnswersLost => self.network.set(Network::DropAnswers),
            DataNodeDies => self.hdfs.own().kill(HdfsNode::DataNode(0)).unwrap(),
            DataNodesRestart | DataNodesGone => {
                for node in 0..self.hdfs.get().datanodes() {
                    self.hdfs.own().kill(HdfsNode::DataNode(node)).unwrap();
                }
            }
            SpaceQuota => parents
                .iter()
                .for_each(|parent| self.dfsadmin(&["-setSpaceQuota", "1", parent])),
            NameQuota => parents
                .iter()
                .for_each(|parent| self.dfsadmin(&["-setQuota", "1", parent])),
            Permission => parents
                .iter()
                .for_each(|parent| self.change_mode("555", parent)),
        }
    }

    fn lift(&mut self, fault: Fault, parents: &[String]) {
        match fault {
            NameNodeSleeps => self.hdfs.own().resume(HdfsNode::NameNode).unwrap(),
            NameNodeRestarts | NameNodeGone => {
                self.hdfs.own().restart(HdfsNode::NameNode).unwrap();
            }
            SafeModePasses | SafeModeStays => self.dfsadmin(&["-safemode", "leave"]),
            ConnectionsCut | AnswersLost => self.network.set(Network::None),
            DataNodeDies => self.hdfs.own().restart(HdfsNode::DataNode(0)).unwrap(),
            DataNodesRestart | DataNodesGone => {
                for node in 0..self.hdfs.get().datanodes() {
                    self.hdfs.own().restart(HdfsNode::DataNode(node)).unwrap();
                }
            }
            SpaceQuota => parents
                .iter()
                .for_each(|parent| self.dfsadmin(&["-clrSpaceQuota", parent])),
            NameQuota => parents
                .iter()
                .for_each(|parent| self.dfsadmin(&["-clrQuota", parent])),
            Permission => parents
                .iter()
                .for_each(|parent| self.change_mode("755", parent)),
        }
    }

    fn dfsadmin(&self, arguments: &[&str]) {
        self.hdfs.get().dfsadmin(arguments).unwrap();
    }

    fn change_mode(&self, mode: &str, parent: &str) {
        self.hdfs
            .get()
            .dfs(&["-chmod", "-R", mode, parent])
            .unwrap();
    }

    fn well_again(&self) {
        if let Cluster::Own(hdfs) = &self.hdfs {
            let all = hdfs.datanodes();
            hdfs.wait_ready(all).unwrap();
        }
    }

    /// Starts a load and pauses it at a step.
    fn bring_to(&self, step: &str, fault: Fault) -> Meeting {
        let (job, parent) = self.job(fault);
        if TAKING_OVER.contains(&step) {
            let killed = job.load_killed_at("assemble.out_made=return(kill)");
            assert_eq!(killed.status.code(), None, "no run died");
            pause(LEASE + Duration::from_millis(200));
        }
        let mut load = job.load_command(&[]);
        load.env("FAILPOINTS", format!("{step}=1*return(stop)->off"));
        // Use a file: a failing load logs a lot, and nothing would drain a pipe while the test waits.
        let said = std::fs::File::create(job.dir.path().join("said")).unwrap();
        load.stdout(Stdio::null()).stderr(said);
        let load = load.spawn().unwrap();
        wait_asleep(&load);
        let step = step.to_owned();
        Meeting {
            step,
            job,
            parent,
            load,
        }
    }

    /// Pauses one load at each step, injects the fault, and then checks recovery. Returns the loads' exit
    /// codes.
    fn meet(&mut self, steps: &[&str], fault: Fault) -> Vec<Outcome> {
        let met: Vec<_> = steps
            .iter()
            .map(|step| self.bring_to(step, fault))
            .collect();
        let parents: Vec<_> = met.iter().map(|m| m.parent.clone()).collect();
        self.strike(fault, &parents);
        for meeting in &met {
            test_support::process::send(meeting.load.id(), Signal::CONT).unwrap();
        }
        // A dead DataNode stays dead. The load waits until the NameNode notices.
        let passes = !fault.stays() && fault != DataNodeDies;
        if passes {
            pause(fault.lasts());
            if let Some(meeting) = met.iter().find(|met| fault.is_felt_at(&met.step)) {
                // The result is checked below.
                let _felt = wait_until(LEASE * 20, || said_in(&meeting.job).contains(WAITED));
            }
            self.lift(fault, &parents);
        }
        let ended: Vec<_> = met
            .into_iter()
            .map(|meeting| {
                let code = wait(meeting.load, PATIENCE).status.code();
                let said = said_in(&meeting.job);
                let load = Loaded {
                    code: code.unwrap_or(-1),
                    stderr: said,
                    json: serde_json::Value::Null,
                };
                (meeting.step, meeting.job, meeting.parent, load)
            })
            .collect();
        if !passes {
            self.lift(fault, &parents);
        }
        self.well_again();
        let judged = ended.iter().map(|(step, job, parent, load)| {
            catching(|| {
                check(load, fault, step);
                job.edit(fault.store_settings(), PATIENT);
                self.put_right(job, parent, load);
                load.code
            })
        });
        judged.collect()
    }

    /// Asserts that the next load completes the dataset without duplicates or leftovers.
    fn put_right(&self, job: &Job, parent: &str, met: &Loaded) {
        job.load().expect(0);
        assert_eq!(job.rows(), RECORDS, "after\n{}", met.stderr);
        // Leftovers that could not be deleted during the fault are removed once their lease expires.
        if !self.litter(parent).is_empty() {
            pause(LEASE + Duration::from_millis(200));
            job.load().expect(0);
        }
        let litter = self.litter(parent);
        assert!(litter.is_empty(), "{litter} after\n{}", met.stderr);
        self.hdfs
            .get()
            .dfs(&["-rm", "-r", "-skipTrash", parent])
            .unwrap();
    }

    /// Lists the files that should exist only while a load is running.
    fn litter(&self, parent: &str) -> String {
        let hidden = format!("{parent}/dataset/.logferry");
        let list = |path: &str| self.hdfs.get().dfs(&["-ls", "-C", path]).unwrap();
        let mut litter = list(&format!("{hidden}/staging")) + &list(&format!("{hidden}/trash"));
        for line in list(&hidden).lines().filter(|line| line.contains("/new-")) {
            litter.push_str(line);
        }
        litter.trim().to_owned()
    }
}

/// Returns the output of the faulted load so far.
fn said_in(job: &Job) -> String {
    std::fs::read_to_string(job.dir.path().join("said")).unwrap()
}

fn check(met: &Loaded, fault: Fault, step: &str) {
    let expected = fault.exit_at(step);
    assert_eq!(met.code, expected, "at {step}:\n{}", met.stderr);
    if met.code == 69 {
        let named = fault.named();
        let says = named.iter().any(|word| met.stderr.contains(word));
        assert!(says, "none of {named:?} in:\n{}", met.stderr);
        met.says(&[]);
    }
    if fault.is_felt_at(step) {
        assert!(met.stderr.contains(WAITED), "did not wait:\n{}", met.stderr);
    }
}

/// The message that a load logs while it waits for the store.
const WAITED: &str = "transient store error, retrying";

/// Runs all faults of one bench at these steps, continuing after a failure.
fn meet_all(
    mut bench: Bench<'_>,
    faults: &[Fault],
    steps: &[&'static str],
    table: &Mutex<BTreeMap<(usize, Fault), Outcome>>,
) {
    for (batch, some) in steps.chunks(AT_ONCE).enumerate() {
        for fault in faults {
            let begun = Instant::now();
            let outcomes = match catching(|| bench.meet(some, *fault)) {
                Ok(outcomes) => outcomes,
                Err(error) => {
                    // The cluster may be in any state, so replace it.
                    bench = bench.again();
                    vec![Err(error); some.len()]
                }
            };
            let took = begun.elapsed().as_secs_f32();
            eprintln!("{fault:?} at {some:?}: {outcomes:?} after {took:.1} s");
            for (row, outcome) in outcomes.into_iter().enumerate() {
                let row = batch * AT_ONCE + row;
                table.lock().unwrap().insert((row, *fault), outcome);
            }
        }
    }
}

impl Bench<'_> {
    /// Another HDFS of the same kind.
    fn again(self) -> Self {
        let datanodes = match &self.hdfs {
            Cluster::Shared(_) => None,
            Cluster::Own(hdfs) => Some(hdfs.datanodes()),
        };
        Self::new(self.broker, datanodes)
    }
}

fn faults_at(steps: &[&'static str]) {
    let broker = OurBroker::start();
    broker.create_topic("events", 2, &[]);
    broker.produce("events", 0, &events(0, RECORDS / 2, 50));
    broker.produce("events", 1, &events(RECORDS / 2, RECORDS, 50));
    let table = Mutex::new(BTreeMap::new());
    std::thread::scope(|scope| {
        for (faults, datanodes) in [
            (OF_THE_NAMENODE, Some(1)),
            (OF_DATANODES, Some(3)),
            (OF_ONE_CLIENT, None),
        ] {
            let (broker, table) = (&broker, &table);
            scope.spawn(move || meet_all(Bench::new(broker, datanodes), faults, steps, table));
        }
    });
    let table = table.into_inner().unwrap();
    print_table(steps, &table);
    let wrong: Vec<_> = table
        .iter()
        .filter_map(|((row, fault), outcome)| {
            let error = outcome.as_ref().err()?;
            Some(format!("{} {fault:?}: {error}", steps[*row]))
        })
        .collect();
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    assert_eq!(
        table.len(),
        steps.len() * (OF_THE_NAMENODE.len() + OF_DATANODES.len() + OF_ONE_CLIENT.len())
    );
}

fn print_table(steps: &[&str], table: &BTreeMap<(usize, Fault), Outcome>) {
    let faults = || {
        OF_THE_NAMENODE
            .iter()
            .chain(OF_DATANODES)
            .chain(OF_ONE_CLIENT)
    };
    let cells = |row: usize| {
        faults()
            .map(|fault| match table.get(&(row, *fault)) {
                Some(Ok(code)) => format!("| {code} "),
                Some(Err(_)) => "| wrong ".to_owned(),
                None => "| - ".to_owned(),
            })
            .collect::<String>()
    };
    let heads: String = faults().map(|fault| format!("| {fault:?} ")).collect();
    eprintln!("| step {heads}|\n|---{}|", "|---".repeat(faults().count()));
    for (row, step) in steps.iter().enumerate() {
        eprintln!("| `{step}` {}|", cells(row));
    }
}

#[test]
#[ignore = "further cases: tests/long further"]
fn long_further_faults_of_hdfs_while_writing_and_publishing() {
    faults_at(&["task.started", "publish.before"]);
}

#[test]
#[ignore = "Each fault of HDFS is injected at each step of the commit protocol. A seed is a step. \
            Run: tests/long hdfs_faults [--seeds A..B]"]
fn long_hdfs_faults() {
    let all: Vec<&'static str> = STEPS.iter().chain(TAKING_OVER).copied().collect();
    let seeds = crate::harness::seeds(0..all.len() as u64);
    let (from, to) = (
        usize::try_from(seeds.start).unwrap(),
        usize::try_from(seeds.end).unwrap().min(all.len()),
    );
    faults_at(&all[from..to]);
}
