//! A plan is not all or nothing: finished tasks outlast kills, bad records and retention.

use std::collections::BTreeSet;
use std::ops::Range;

use crate::audit::delete_records_of;
use crate::harness::{
    Job, Loaded, OurBroker, asleep_at, assert_has, assert_success, events, logferry, wake,
};

/// Many tasks, one at a time, under the usual lease of a minute.
const SMALL_TASKS: &str = "[limits]\ntask_bytes = '1KiB'\n[engine]\nthreads = 1\n";

fn add(broker: &OurBroker, offsets: Range<u64>) {
    broker.add(&events(offsets.start, offsets.end, 1_000));
}

fn job_with_200_records(more: &str) -> (OurBroker, Job) {
    let broker = OurBroker::holding(&events(0, 200, 1_000));
    let job = Job::new(&broker.address, "t", &format!("{SMALL_TASKS}{more}"));
    (broker, job)
}

fn kill_after_a_task(job: &Job) {
    assert_eq!(
        job.load_killed_at("task.done=return(kill)").status.code(),
        None
    );
}

/// Loads with progress on standard error, and asserts that earlier work was used.
#[track_caller]
fn resume(job: &Job, more: &[&str]) {
    let loaded = Loaded::from(job.command("load").args(more).output().unwrap());
    assert_has(&loaded.expect(0).stderr, "an earlier load finished");
    assert!(job.staging().is_empty());
}

/// Asserts that the dataset has some first offsets of `lost`, all others up to `end`, and a record of the rest.
#[track_caller]
fn assert_only_lacks_a_part_of(job: &Job, lost: Range<i64>, end: i64) {
    let (rows, found) = job.coordinates();
    let first_missing = (0..).find(|at| !found.contains(&(0, *at))).unwrap();
    assert!(lost.start < first_missing, "the finished task was dropped");
    let expected = BTreeSet::from_iter((0..first_missing).chain(lost.end..end).map(|at| (0, at)));
    assert_eq!((rows, found), (expected.len(), expected));
    assert_eq!(job.verify()["counts"]["skipped"], lost.end - first_missing);
}

#[test]
fn a_load_right_after_a_kill_publishes_the_finished_tasks_and_the_newer_records() {
    for more in ["", "# inferred\n", "[iceberg]\n"] {
        let (broker, job) = job_with_200_records(more);
        kill_after_a_task(&job);
        add(&broker, 200..300);
        assert_eq!(
            job.load_killed_at("assemble.manifest_in=return(kill)")
                .status
                .code(),
            None
        );
        assert_success(&broker.topics(&["grow", "t", "--partitions", "2"]));
        broker.produce("t", 1, &events(300, 400, 1_000));
        resume(&job, &[]);
        assert_eq!((job.runs(), job.rows()), (1, 400), "{more}");
    }
}

#[test]
fn a_field_that_appears_after_the_kill_is_kept() {
    let (broker, job) = job_with_200_records("# inferred\n");
    kill_after_a_task(&job);
    broker.add(&[events(200, 201, 1_000)[0].replace('{', r#"{"added":"needle","#)]);
    resume(&job, &[]);
    assert!(job.select("*").to_string().contains("needle"));
}

#[test]
fn a_bad_record_and_a_mistyped_skip_cost_no_finished_task() {
    let (broker, job) = job_with_200_records("");
    broker.add(&["not JSON"]);
    job.load().expect(65);
    job.load_with(&["--skip", "t-0@2000"]).expect(2);
    resume(&job, &["--skip", "t-0@200"]);
    assert_eq!(job.rows(), 200);
}

#[test]
fn a_skip_within_a_finished_task_is_obeyed() {
    let (_broker, job) = job_with_200_records("");
    kill_after_a_task(&job);
    assert_eq!(job.load_with(&["--skip", "t-0@0"]).expect(0).rows(), 199);
}

#[test]
fn a_first_load_publishes_what_retention_leaves_it() {
    let (broker, job) = job_with_200_records("");
    let load = asleep_at(job.load_command(&[]), "task.done");
    delete_records_of(&broker.address, "t", 150);
    wake(load).expect(0);
    assert_only_lacks_a_part_of(&job, 0..150, 200);
}

#[test]
fn tasks_in_other_processes_pass_over_expired_offsets_too() {
    let (broker, job) = job_with_200_records("");
    for line in job.prints("load", &["--create", "--plan-only"]).lines() {
        let task = logferry()
            .args(["load", "task"])
            .args(line.split(' '))
            .output();
        assert_success(&task.unwrap());
        delete_records_of(&broker.address, "t", 150);
    }
    resume(&job, &[]);
    assert_only_lacks_a_part_of(&job, 0..150, 200);
}

#[test]
fn a_catch_up_that_retention_overtakes_keeps_its_tasks_until_the_gap_is_accepted() {
    for log_start in [350, 450, 500] {
        let (broker, job) = job_with_200_records("");
        job.load().expect(0);
        add(&broker, 200..400);
        let load = asleep_at(job.load_command(&[]), "task.done");
        add(&broker, 400..500);
        delete_records_of(&broker.address, "t", log_start);
        wake(load).expect(66).says(&["--accept-gap"]);
        job.load().expect(66);
        resume(&job, &["--accept-gap"]);
        add(&broker, 500..510);
        job.load().expect(0);
        assert_only_lacks_a_part_of(&job, 200..log_start, 510);
    }
}

#[test]
fn after_an_outage_beyond_retention_the_advised_command_works_on_a_live_topic() {
    let broker = OurBroker::start_with(&[("LOGFERRY__BROKER__RETENTION_CHECK_INTERVAL", "50ms")]);
    broker.create_topic("t", 1, &["retention.ms=1500", "segment.ms=50"]);
    let job = Job::new(&broker.address, "t", SMALL_TASKS);
    job.load().expect(0);
    let mut end = 0;
    let mut produce_until_expired = |offset: i64| {
        test_support::wait_until(std::time::Duration::from_secs(60), || {
            add(&broker, end..end + 20);
            end += 20;
            job.status()["partitions"][0]["log_start"].as_i64() > Some(offset)
        })
        .unwrap();
        end.cast_signed()
    };
    let planned = produce_until_expired(0);
    job.load().expect(66).says(&["run once with --accept-gap"]);
    let load = asleep_at(job.load_command(&["--accept-gap"]), "plan.settled");
    produce_until_expired(planned - 40);
    assert_eq!(
        wake(load).expect(0).manifest()["partitions"][0]["end"],
        planned
    );
    job.verify();
}
