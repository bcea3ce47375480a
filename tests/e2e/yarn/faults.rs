//! Kills every part of a load on YARN in turn.

use std::process::Child;
use std::time::Instant;

use rustix::process::Signal;
use test_support::process::send;
use test_support::{Contained, Hdfs, HdfsOptions, Kdc, wait_until};

use super::{PATIENCE, Site, another_job_reads_splits, ended, start};
use crate::harness::{Job, assert_has, assert_success};

const RECORDS: u64 = 30_000;

impl Site<'_> {
    /// Starts a load, and returns one of its task processes, stopped so that it cannot finish.
    fn caught(&self, job: &Job) -> (Child, Contained) {
        let load = start(job);
        let mut task = None;
        let find = || {
            let mut all = self.yarn.contained().into_iter();
            let mut tasks = all
                .by_ref()
                .filter(|process| process.command.ends_with("logferry load task "));
            task = tasks.find(|task| send(task.pid, Signal::STOP).is_ok());
            task.is_some()
        };
        wait_until(PATIENCE, find).unwrap();
        (load, task.unwrap())
    }

    /// Like [`Self::caught`], once the task has created its directory.
    fn caught_loading(&self, job: &Job) -> (Child, Contained) {
        let (load, task) = self.caught(job);
        let staging = format!("{}/.logferry/staging", self.path(job));
        while !self
            .hdfs
            .dfs(&["-ls", "-R", &staging])
            .unwrap()
            .contains("/tasks/0")
        {
            send(task.pid, Signal::CONT).unwrap();
            crate::harness::pause(std::time::Duration::from_millis(20));
            send(task.pid, Signal::STOP).unwrap();
        }
        (load, task)
    }

    fn newest_application(&self) -> (String, String) {
        self.yarn.applications().unwrap().pop().unwrap()
    }

    fn wait_idle(&self) {
        wait_until(PATIENCE, || self.yarn.contained().is_empty()).unwrap();
    }

    fn kill_application(&self) {
        let mut kill = self.yarn.kill_command(&self.newest_application().0);
        if let Some(kdc) = self.kdc {
            kill.env("KRB5CCNAME", kdc.kinit("alice").unwrap());
        }
        assert_success(&kill.output().unwrap());
    }
}

/// Without speculation, only a retry can finish a task that was killed.
const NO_TWINS: &str = "properties = { 'mapreduce.map.speculative' = 'false' }";

fn each_part_is_killed(hdfs: &Hdfs, kdc: Option<&Kdc>) {
    let mut site = Site::start(hdfs, kdc, 18, RECORDS);
    let mut clock = Instant::now();
    let mut passed = |site: &Site<'_>, job: &Job, what: &str| {
        site.assert_complete(job);
        println!(
            "secure: {}; {what}: {} identical files, {:?}",
            kdc.is_some(),
            site.expected.len(),
            clock.elapsed()
        );
        site.wait_idle();
        clock = Instant::now();
    };

    let job = site.job(NO_TWINS);
    let (load, task) = site.caught(&job);
    send(task.pid, Signal::KILL).unwrap();
    assert_has(&ended(load).expect(0).stderr, "the task exited with 137");
    passed(&site, &job, "a child process killed");

    let job = site.job(NO_TWINS);
    let (load, task) = site.caught(&job);
    site.yarn.kill_below(&task.folder);
    assert_has(&ended(load).expect(0).stderr, "attempt_");
    passed(&site, &job, "a container killed");

    let job = site.job("");
    let (load, _) = site.caught(&job);
    site.kill_application();
    ended(load)
        .expect(69)
        .says(&["ended before its tasks were done", "KILLED"]);
    let id = site.newest_application().0.replace("application", "job");
    assert!(
        !hdfs
            .dfs(&["-ls", "-R", "/tmp/staging"])
            .unwrap()
            .contains(&format!(".staging/{id}"))
    );
    site.assert_tidy(&job);
    site.wait_idle();
    ended(start(&job)).expect(0);
    passed(&site, &job, "the application killed, and loaded again");

    let job = site.job("");
    let (load, task) = site.caught(&job);
    let node = usize::from(task.folder.starts_with(site.yarn.node_folder(1)));
    site.yarn.kill_node(node).unwrap();
    ended(load).expect(0);
    passed(&site, &job, "a NodeManager killed");
}

#[test]
#[ignore = "18 tasks run on two NodeManagers, while a task, a container, the application and a node are killed in \
            turn. Run: tests/long yarn_plain"]
fn long_yarn_plain() {
    each_part_is_killed(test_support::hdfs(), None);
}

#[test]
#[ignore = "The same kills as in `yarn_plain` hit a cluster with Kerberos. Run: tests/long yarn_secure"]
fn long_yarn_secure() {
    let kdc = Kdc::start().unwrap();
    let hdfs = Hdfs::start_secure(
        &HdfsOptions {
            datanodes: 1,
            ..HdfsOptions::default()
        },
        &kdc,
    )
    .unwrap();
    each_part_is_killed(&hdfs, Some(&kdc));
}

#[test]
#[ignore = "Loads on YARN meet a wrong queue, too little memory, signals, a restart of the ResourceManager and bad \
            data. Run: tests/long yarn_mistakes"]
fn long_yarn_mistakes() {
    let mut site = Site::start(test_support::hdfs(), None, 2, RECORDS);
    another_job_reads_splits(&site, RECORDS);

    let job = site.job("queue = 'nowhere'");
    ended(start(&job))
        .expect(2)
        .says(&["nowhere", "`yarn.queue`"]);
    site.assert_tidy(&job);

    let job = site.job("properties = { 'mapreduce.map.memory.mb' = '64' }");
    ended(start(&job))
        .expect(69)
        .says(&["'PHYSICAL' memory limit", "raise `yarn.memory`"]);
    site.wait_idle();

    // The stopped task would keep the application running for ten minutes.
    let shipped = concat!(env!("CARGO_MANIFEST_DIR"), "/README.md");
    let job = site.job(&format!("{NO_TWINS}\nfiles = [{shipped:?}]"));
    let (load, task) = site.caught(&job);
    assert!(task.folder.join("README.md").is_file());
    send(load.id(), Signal::TERM).unwrap();
    ended(load).expect(143);
    wait_until(PATIENCE / 10, || site.newest_application().1 != "RUNNING").unwrap();
    site.assert_tidy(&job);
    site.wait_idle();

    // The lease outlasts its timeout, so another load leaves the run alone. After a kill, it takes the run over.
    let job = site.job(NO_TWINS);
    let (mut load, task) = site.caught(&job);
    crate::harness::pause(std::time::Duration::from_secs(12));
    assert!(!job.prints("load", &["--plan-only"]).is_empty());
    assert_eq!(job.status()["staging"].as_array().unwrap().len(), 2);
    load.kill().unwrap();
    load.wait().unwrap();
    crate::harness::pause(std::time::Duration::from_secs(12));
    job.load().expect(0);
    send(task.pid, Signal::CONT).unwrap();
    site.wait_idle();
    job.load().expect(0);
    site.assert_complete(&job);

    // The budget ends while the first task runs, and the second cannot start beside it.
    let job = site.job("properties = { 'mapreduce.job.running.map.limit' = '1', 'mapreduce.map.speculative' = 'false' }");
    job.edit("[limits]", "[limits]\ntime_budget = '60s'");
    let (load, task) = site.caught_loading(&job);
    crate::harness::pause(std::time::Duration::from_secs(60));
    // The process may be gone, because a finished task is killed with its application. If it was killed before it
    // finished, the row count below fails.
    send(task.pid, Signal::CONT).ok();
    let load = ended(load);
    // The second task may still finish while the application is being killed.
    assert!(
        [(76, RECORDS), (0, 2 * RECORDS)].contains(&(load.code, job.rows())),
        "{}",
        load.stderr
    );
    site.wait_idle();

    let job = site.job("");
    let (load, _) = site.caught(&job);
    site.yarn.restart_manager().unwrap();
    ended(load)
        .expect(69)
        .says(&["ended before its tasks were done"]);
    site.yarn.wait_ready(2).unwrap();
    site.wait_idle();
    ended(start(&job)).expect(0);
    site.assert_complete(&job);

    site.broker.produce("t", 1, &["not JSON".to_owned()]);
    ended(start(&job)).expect(65).says(&[
        "task 0 failed on localhost",
        "offset 30000",
        "bad_records",
    ]);
    site.assert_tidy(&job);
    site.wait_idle();
}
