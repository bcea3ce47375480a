//! A position names a place in one log: its last record tells that log from any other.

use std::time::Duration;

use test_support::{Kafka, KafkaOptions, TransactionEnd, kafka, random_topic, wait_until};

use crate::audit::sites::{Offline, back_up, copy_directory, restore};
use crate::harness::{
    Job, Loaded, OurBroker, asleep_at, assert_success, events, logferry, now_ms, pause, produce,
    wake,
};
use crate::mirror::load::cluster_id;
use crate::mirror::{end_of, mirror_of, wait_for};

fn fill(brokers: &str, topic: &str, from: u64, to: u64) {
    assert_success(&produce(
        brokers,
        topic,
        &["--partition", "0"],
        &events(from, to, 100),
    ));
}

fn recreate(kafka: &Kafka, from: u64, to: u64) {
    kafka.delete_topic("t").unwrap();
    let is_created = || kafka.create_topic("t", 1, 1, &[]).is_ok();
    wait_until(Duration::from_secs(60), is_created).unwrap();
    fill(kafka.bootstrap(), "t", from, to);
}

#[test]
fn a_topic_without_an_id_that_was_recreated_and_refilled_stops_the_load() {
    let options = KafkaOptions {
        properties: [("auto.create.topics.enable".to_owned(), "false".to_owned())].into(),
        ..KafkaOptions::default()
    };
    let kafka = Kafka::start_old("2.5.1", &options).unwrap();
    kafka.create_topic("t", 1, 1, &[]).unwrap();
    fill(kafka.bootstrap(), "t", 0, 10);
    let job = Job::new(kafka.bootstrap(), "t", "");
    assert_eq!(job.load().expect(0).rows(), 10);

    recreate(&kafka, 10, 40);
    job.load()
        .expect(66)
        .says(&["t-0", "deleted and recreated", "--accept-gap"]);
    assert_eq!(job.load_with(&["--accept-gap"]).expect(0).rows(), 30);
    assert_eq!(job.load().expect(0).json["outcome"], "nothing");

    // The same between a plan and its tasks.
    fill(kafka.bootstrap(), "t", 40, 50);
    let planned = asleep_at(job.load_command(&[]), "plan.settled");
    recreate(&kafka, 50, 100);
    wake(planned).expect(66);
    assert_eq!(job.rows(), 40);
}

#[test]
fn a_dataset_moves_from_a_copy_with_its_own_epochs_to_the_source_and_back() {
    let live = OurBroker::holding(&events(0, 100, 100));
    let mut offline = Offline::start(&live);
    offline.roll(true);
    fill(&live.address, "t", 100, 200);
    offline.settle();
    let copy = offline.broker.address.clone();
    let job = Job::new(&copy, "t", "");
    assert_eq!(job.load().expect(0).rows(), 200);

    let (of_copy, of_live) = (cluster_id(&copy), cluster_id(&live.address));
    move_job(&job, &copy, &live.address);
    fill(&live.address, "t", 200, 300);
    assert_eq!(job.load().expect(0).rows(), 100);

    job.edit(&live.address, &copy);
    job.edit(&of_copy, &of_live);
    fill(&live.address, "t", 300, 400);
    offline.settle();
    assert_eq!(job.load().expect(0).rows(), 100);
    job.prove(400, "after two moves");
}

/// Points a job at the brokers `to`, whose cluster continues that of `from`.
fn move_job(job: &Job, from: &str, to: &str) {
    job.edit(from, to);
    let continues = format!("[source]\ncontinues_cluster = '{}'\n", cluster_id(from));
    job.edit("[source]\n", &continues);
}

fn promote(copy: &OurBroker, topic: &str) {
    let mut promote = logferry();
    promote.args(["mirror", "promote", "--brokers", &copy.address, topic]);
    assert_success(&promote.output().unwrap());
}

#[test]
fn a_failover_to_a_copy_that_has_outgrown_the_position_resumes_where_the_copying_ended() {
    let (kafka, topic) = (kafka(), random_topic("failover"));
    kafka.create_topic(&topic, 1, 1, &[]).unwrap();
    fill(kafka.bootstrap(), &topic, 0, 100);
    let copy = mirror_of(kafka, &[&topic]);
    wait_for(&copy, &topic, 0, 100);
    promote(&copy, &topic);
    fill(kafka.bootstrap(), &topic, 100, 110);
    let job = Job::new(kafka.bootstrap(), &topic, "");
    job.load().expect(0);
    fill(&copy.address, &topic, 200, 230);
    move_job(&job, kafka.bootstrap(), &copy.address);
    job.load().expect(66).says(&["truncated to offset 100"]);
    assert_eq!(job.load_with(&["--accept-gap"]).expect(0).rows(), 30);
}

#[test]
fn a_move_back_from_a_promoted_copy_skips_nothing_that_only_the_source_has() {
    let mut live = OurBroker::holding(&events(0, 100, 100));
    let mut offline = Offline::start(&live);
    offline.settle();
    let job = Job::new(&offline.broker.address, "t", "");
    job.load().expect(0);
    offline.roll(false);
    fill(&live.address, "t", 100, 110);
    promote(&offline.broker, "t");
    fill(&offline.broker.address, "t", 110, 140);
    job.load().expect(0);

    back_up(&mut live);
    fill(&live.address, "t", 140, 145);
    move_job(&job, &offline.broker.address, &live.address);
    job.load().expect(66).says(&["truncated to offset 100"]);
    assert_eq!(job.load_with(&["--accept-gap"]).expect(0).rows(), 15);
}

#[test]
fn a_restore_of_a_newer_backup_skips_nothing_that_an_older_one_lacked() {
    let mut broker = OurBroker::holding(&events(0, 10, 100));
    let job = Job::new(&broker.address, "t", "");
    job.load().expect(0);
    let [backup, older, newer] =
        ["backup", "older", "newer"].map(|name| broker.folder().join(name));
    back_up(&mut broker);
    copy_directory(&backup, &older);
    fill(&broker.address, "t", 10, 15);
    back_up(&mut broker);
    copy_directory(&backup, &newer);
    for (restored, from, exit) in [(older, 100, 0), (newer, 200, 66)] {
        // Broker starts are distinguished with a resolution of one second.
        pause(Duration::from_secs(2));
        copy_directory(&restored, &backup);
        restore(&mut broker);
        fill(&broker.address, "t", from, from + 20);
        job.load().expect(exit);
    }
    assert_eq!(job.load_with(&["--accept-gap"]).expect(0).rows(), 25);
}

#[test]
fn a_move_back_notices_a_transaction_that_only_the_promoted_copy_aborted() {
    let (kafka, topic) = (kafka(), random_topic("aborted"));
    kafka.create_topic(&topic, 1, 1, &[]).unwrap();
    fill(kafka.bootstrap(), &topic, 0, 10);
    let open = TransactionEnd::Open;
    kafka
        .transaction_of(&topic, 0, &events(10, 15, 100), open)
        .unwrap();
    fill(kafka.bootstrap(), &topic, 15, 16);
    let copy = mirror_of(kafka, &[&topic]);
    wait_for(&copy, &topic, 0, 16);
    promote(&copy, &topic);
    wait_for(&copy, &topic, 0, 17);
    let job = Job::new(&copy.address, &topic, "");
    assert_eq!(job.load().expect(0).rows(), 11);

    kafka
        .finish_transactions(&topic, TransactionEnd::Commit)
        .unwrap();
    let is_committed = || end_of(kafka.bootstrap(), &topic, 0) == 17;
    wait_until(Duration::from_secs(60), is_committed).unwrap();
    move_job(&job, &copy.address, kafka.bootstrap());
    job.load().expect(66).says(&["truncated to offset 0"]);
    job.edit("[source]", "[audit]\nallow_unmarked = true\n[source]");
    let mut audit = job.command("audit");
    audit
        .args(["--window", "1s", "--grace", "1s", "--state"])
        .arg(job.dir.path().join("state"));
    let doubts = || String::from_utf8_lossy(&audit.output().unwrap().stdout).contains("may lack");
    wait_until(Duration::from_secs(30), doubts).unwrap();
    assert_eq!(job.load_with(&["--accept-gap"]).expect(0).rows(), 16);
    assert_eq!(job.verify()["reread_offsets"], 17);
}

#[test]
fn status_counts_the_records_behind_an_open_transaction() {
    let (kafka, topic) = (kafka(), random_topic("held"));
    kafka.create_topic(&topic, 1, 1, &[]).unwrap();
    fill(kafka.bootstrap(), &topic, 0, 10);
    let job = Job::new(kafka.bootstrap(), &topic, "");
    job.load().expect(0);
    let open = TransactionEnd::Open;
    kafka
        .transaction_of(&topic, 0, &events(10, 11, 100), open)
        .unwrap();
    fill(kafka.bootstrap(), &topic, 11, 510);
    assert_eq!(job.status()["partitions"][0]["lag"], 500);
    let status = job
        .command("status")
        .args(["--max-lag", "100"])
        .output()
        .unwrap();
    assert_ne!(Loaded::from(status).code, 0);

    // Its turns succeed and find nothing to do, but a continuous load notes the records that wait.
    job.watch().loop_shows(&[]);
    let later = job.watch().at_hour(3);
    later.loop_shows(&["falling-behind"]);
    assert!(later.metrics().lines().any(|line| {
        line.starts_with("logferry_dataset_lag_records{") && line.ends_with(" 500")
    }));
    later.load_shows(0, &["falling-behind"]);

    later.advises("end an open transaction");
    kafka
        .finish_transactions(&topic, TransactionEnd::Commit)
        .unwrap();
    // The broker writes the marker after it has answered.
    wait_until(Duration::from_secs(30), || {
        job.load().expect(0).manifest().is_object()
    })
    .unwrap();
    later.shows(0, &[]);
}

#[test]
fn a_load_does_not_wait_for_a_dead_run_that_it_cannot_resume() {
    let broker = OurBroker::holding(&events(0, 10, 100));
    let job = Job::new(&broker.address, "t", "[engine]\nlease_timeout = '2s'\n");
    let overtaken = asleep_at(job.load_command(&[]), "publish.before");
    job.edit("[engine]", "[limits]\nmax_groups = 1999\n[engine]");
    assert_eq!(job.load().expect(0).rows(), 10);
    pause(Duration::from_millis(2_100));
    let next = job.load().expect(0);
    assert!(!next.stderr.contains("waiting"), "{}", next.stderr);
    assert_eq!(job.staging(), [""; 0]);
    wake(overtaken).expect(75);
    job.prove(10, "after the dead run was removed");
}

#[test]
fn accept_gap_says_that_it_goes_back_and_verify_reports_it() {
    let mut broker = OurBroker::holding(&events(0, 50, 100));
    back_up(&mut broker);
    fill(&broker.address, "t", 50, 100);
    let job = Job::new(&broker.address, "t", "");
    job.load().expect(0);
    restore(&mut broker);
    job.load()
        .expect(66)
        .says(&["truncated to offset 50", "--accept-gap, which goes back"]);
    job.load_with(&["--accept-gap"]).expect(0);
    assert_eq!(job.verify()["reread_offsets"], 50);
}

#[test]
fn a_record_that_is_repeated_after_a_restore_does_not_hide_the_truncation() {
    let mut broker = OurBroker::holding(&events(0, 2, 100));
    let time = now_ms();
    let send = |broker: &OurBroker, values: &[u32]| {
        let lines: Vec<_> = values
            .iter()
            .map(|n| format!(r#"{{"n":{n},"t":{time}}}"#))
            .collect();
        let timed = ["--format", "json", "--timestamp", "t"];
        assert_success(&produce(&broker.address, "t", &timed, &lines));
    };
    back_up(&mut broker);
    send(&broker, &[3, 4]);
    let job = Job::smallest(&broker.address, "t");
    job.load().expect(0);
    // Broker starts are distinguished with a resolution of one second.
    pause(Duration::from_secs(3));
    restore(&mut broker);
    send(&broker, &[99, 4, 5]);
    job.load().expect(66).says(&["truncated to offset 2"]);
}
