//! A conversion beside the commands that cron runs: loads wait for it, and prunes find the rows as old as they were.

use std::fs::File;
use std::time::Duration;

use tempfile::TempDir;

use crate::harness::{Job, Loaded, OurBroker, asleep_at, assert_has, assert_success, events, wake};

/// Loads ten events into each of three runs, which a conversion copies one by one because their columns differ.
fn old_job(broker: &OurBroker) -> Job {
    broker.create_topic("t", 1, &[]);
    let old = Job::new(&broker.address, "t", "");
    for run in 0..3 {
        old.edit(
            "columns = [",
            &format!("columns = [{{name='c{run}', type='string'}}, "),
        );
        load_ten(broker, &old, run);
    }
    old
}

fn load_ten(broker: &OurBroker, job: &Job, run: u64) {
    broker.add(&events(run * 10, run * 10 + 10, 100));
    job.load().expect(0);
}

/// Deletes the records of `t` before an offset, as retention does.
fn expire(broker: &OurBroker, before: i64) {
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let config = broker_client::ClientConfig::new(&broker.address);
        let client = broker_client::Client::connect(config).await.unwrap();
        client
            .delete_records(&"t".parse().unwrap(), 0, before)
            .await
            .unwrap();
    });
}

fn convert(new: &Job, old: &Job) -> std::process::Command {
    let mut convert = new.command("convert");
    convert.args(["--reshape", "--from", &old.dataset]);
    convert
}

#[track_caller]
fn assert_waits(result: Loaded) {
    result
        .expect(75)
        .says(&["the conversion from", "let `logferry convert` finish"]);
}

#[test]
fn a_load_waits_for_a_conversion_at_each_of_its_steps() {
    let broker = OurBroker::start();
    let old = old_job(&broker);
    expire(&broker, 25);
    broker.add(&events(30, 40, 100));

    for step in ["convert.written", "convert.published"] {
        let new = old.copy();
        let conversion = asleep_at(convert(&new, &old), step);
        let results = [
            new.load(),
            new.load_with(&["--accept-gap"]),
            new.run("retry", &[]),
            new.run("verify", &[]),
            new.run("rewind", &["--to=0"]),
            new.run("erase", &["--field=n", "--value=29"]),
        ];
        let status = new.command("status").arg("--max-age=1h").output().unwrap();
        let converted = wake(conversion);
        assert_has(
            &String::from_utf8_lossy(&status.stdout),
            "has not copied all runs",
        );
        results.into_iter().for_each(assert_waits);
        converted.expect(0);
        new.load().expect(0);
        new.prove(40, step);
    }
}

#[test]
fn a_killed_conversion_is_unfinished_work_in_every_presentation() {
    let broker = OurBroker::start();
    let old = old_job(&broker);
    let new = old.copy();
    let mut conversion = convert(&new, &old);
    let killed = conversion.env("FAILPOINTS", "convert.published=return(kill)");
    assert_eq!(killed.output().unwrap().status.code(), None);
    new.watch().shows(75, &["warning: work-unfinished"]);

    new.watch().advises("let `logferry convert` finish");
    new.reshape(&old).expect(0);
    new.watch().shows(0, &[]);
}

#[test]
fn runs_that_the_old_job_adds_later_hold_a_load_back_only_if_the_topic_has_lost_them() {
    let broker = OurBroker::start();
    let old = old_job(&broker);
    let [in_time, late, abandoned] = [(); 3].map(|()| old.copy());
    for new in [&in_time, &late, &abandoned] {
        new.reshape(&old).expect(0);
    }
    load_ten(&broker, &old, 3);
    in_time.load().expect(0);
    in_time.prove(40, "from the topic");

    expire(&broker, 35);
    assert_waits(late.load_with(&["--accept-gap"]));
    late.reshape(&old).expect(0);
    late.load().expect(0);
    late.prove(40, "from the old dataset");

    let note = format!("{}/.logferry/conversion.json", abandoned.dataset);
    assert_has(&abandoned.load().expect(75).stderr, &note);
    std::fs::remove_file(note).unwrap();
    abandoned.load().expect(66);
}

#[test]
fn a_pattern_does_not_begin_the_datasets_that_a_conversion_has_yet_to_reach() {
    let broker = OurBroker::start();
    let [old, new] = [(); 2].map(|()| {
        let dir = TempDir::new().unwrap();
        let dataset = format!("{}/data/{{topic}}", dir.path().display());
        Job::at(dir, &broker.address, &["*"], dataset, "")
    });
    for topic in ["s", "t"] {
        broker.create_topic(topic, 1, &[]);
        broker.produce(topic, 0, &events(0, 10, 100));
    }
    old.load().expect(0);
    expire(&broker, 5);

    assert_success(&convert(&new, &old).arg("--topic=s").output().unwrap());
    assert_waits(new.run("load", &[]));
    assert_waits(new.run("erase", &["--field=n", "--value=1"]));
    assert_waits(new.run("verify", &[]));

    // The old dataset's absence is no sign that it has been copied.
    let (home, away) = (old.dir.path().join("data"), old.dir.path().join("away"));
    std::fs::rename(&home, &away).unwrap();
    assert_waits(new.run("load", &[]));
    std::fs::rename(away, home).unwrap();

    assert_success(&convert(&new, &old).output().unwrap());
    new.run("load", &[]).expect(0);
    assert_eq!(new.run("verify", &["--topic=t"]).json["counts"]["rows"], 10);
}

#[test]
fn converted_rows_keep_their_age() {
    let broker = OurBroker::start();
    broker.create_topic("t", 1, &[]);
    let old = Job::new(&broker.address, "t", "");
    for (run, days) in (0..).zip([100, 100, 91, 89, 0]) {
        load_ten(&broker, &old, run);
        let manifest = format!("{}/run={:06}/_manifest.json", old.dataset, run + 1);
        let file = File::open(manifest).unwrap();
        let written = file.metadata().unwrap().modified().unwrap();
        file.set_modified(written - Duration::from_secs(days * 86_400))
            .unwrap();
    }

    let new = old.copy();
    new.reshape(&old).expect(0);
    for job in [&old, &new] {
        job.prints("prune", &["--older-than=90d"]);
        assert_eq!(job.select("n").as_array().unwrap().len(), 20);
    }
}
