//! Loads that begin while brokers are down.

use std::fs::{self, File};
use std::net::TcpListener;
use std::time::Duration;

use rustix::process::Signal;
use test_support::process::send;

use crate::harness::{Job, Loaded, OurBroker, events, logferry, pause, spawn, wait};

/// Other commands give up after ten seconds.
const OUTAGE: Duration = Duration::from_secs(12);
const PATIENCE: Duration = Duration::from_secs(120);

#[test]
fn loads_and_tasks_wait_for_a_restarting_broker_until_they_are_stopped() {
    let mut broker = OurBroker::holding(&events(0, 3, 10));
    let [whole, planned, stopped, in_tasks] = [(); 4].map(|()| Job::new(&broker.address, "t", ""));
    let tasks = in_tasks.dir.path().join("tasks");
    fs::write(
        &tasks,
        in_tasks.prints("load", &["--create", "--plan-only"]),
    )
    .unwrap();
    stopped.edit("[source]\n", "[source]\nretry_deadline = '1h'\n");

    broker.kill();
    let load = spawn(whole.load_command(&[]));
    let mut planner = planned.command("load");
    planner.args(["--create", "--plan-only"]);
    let planner = spawn(planner);
    let unwanted = spawn(stopped.load_command(&[]));
    let mut task = logferry();
    task.args(["load", "task"])
        .stdin(File::open(&tasks).unwrap());
    let task = spawn(task);
    pause(OUTAGE);

    send(unwanted.id(), Signal::TERM).unwrap();
    Loaded::from(wait(unwanted, PATIENCE))
        .expect(143)
        .says(&["stopped"]);

    broker.start_again();
    assert_eq!(Loaded::from(wait(load, PATIENCE)).expect(0).rows(), 3);
    for child in [planner, task] {
        Loaded::from(wait(child, PATIENCE)).expect(0);
    }
}

#[test]
fn a_silent_first_broker_fails_no_command() {
    // The kernel accepts the connections, and nothing ever answers them.
    let frozen = TcpListener::bind("127.0.0.1:0").unwrap();
    let silent = frozen.local_addr().unwrap();
    let broker = OurBroker::holding(&events(0, 3, 10));
    let job = Job::new(&broker.address, "t", "");
    job.edit("brokers = [", &format!("brokers = ['{silent}', "));

    assert_eq!(job.load().expect(0).rows(), 3);
    job.run("check", &[]).expect(0);
}
