//! Evidence that is forbidden, unreadable, late, rolled back or compacted.

use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::time::Duration;

use broker_client::protocol::TopicName;
use broker_client::{Client, Transaction};
use tokio::runtime::Runtime;

use super::sites::{Offline, Right, WITH_ACLS, back_up, expire, recreate, restore, restrict};
use super::*;
use crate::harness::{
    asleep_at, assert_has, assert_success, events, produce, read_partition, wake,
};
use crate::mirror::wait_for;

fn of_past_hour(job: &Job) -> Loaded {
    audit(job, &["--hour", &directory(*PAST_MS)])
}

#[test]
fn a_topic_that_the_user_may_not_see_is_an_error() {
    let broker = broker_with(WITH_ACLS);
    let (known, fresh) = (job(&broker, ""), job(&broker, ""));
    of_past_hour(&known).expect(0);
    Server::new(&broker, "web/1").count(*PAST_MS, 1..=3);
    restrict(&broker, COUNTS_TOPIC, &[]);
    for job in [&fresh, &known] {
        let denied = of_past_hour(job).expect(2);
        denied.says(&["cannot read topic logferry.audit", "docs security"]);
        assert_eq!(denied.json["topics"][0]["verdict"], "not_yet");
        let mut wait = job.command("wait");
        wait.args(["--complete", &directory(*PAST_MS)]);
        let waited = crate::harness::wait(crate::harness::spawn(wait), PATIENCE);
        Loaded::from(waited).expect(2).says(&[COUNTS_TOPIC]);
    }
    restrict(&broker, COUNTS_TOPIC, &[Right::Read]);
    let lost = of_past_hour(&fresh).expect(65);
    assert_eq!(findings(&lost), ["lost source 3 web:[[1,3]]"]);
}

#[test]
fn an_audited_topic_that_becomes_hidden_does_not_pass_for_deleted() {
    let broker = broker_with(WITH_ACLS);
    let job = job(&broker, "");
    Server::new(&broker, "web/1").send_and_count(*PAST_MS, 1..=3);
    job.load().expect(0);
    of_past_hour(&job).expect(0);
    Server::new(&broker, "web/2").send(*PAST_MS, 1..=3);
    restrict(&broker, "t", &[]);
    of_past_hour(&job).expect(2).says(&["cannot read topic t "]);
}

#[test]
fn the_rights_in_the_manual_are_enough_and_a_missing_one_is_named() {
    let broker = OurBroker::start_with(WITH_ACLS);
    broker.create_topic("t", 1, &[]);
    restrict(&broker, "t", &[Right::Write]);
    let audited = ["--audit", "--audit-window=1s"];
    let produce = || produce(&broker.address, "t", &audited, &events(0, 3, 50));
    for rights in [&[Right::Write, Right::Create][..], &[Right::Write]] {
        restrict(&broker, COUNTS_TOPIC, rights);
        assert_success(&produce());
    }

    restrict(&broker, COUNTS_TOPIC, &[Right::Read]);
    restrict(&broker, "t", &[Right::Read]);
    let denied = audit(&job(&broker, ""), &["--window=1s"]).expect(2);
    denied.says(&["is a mirror's copy, which needs DescribeConfigs"]);
    restrict(&broker, "t", &[Right::Read, Right::DescribeConfigs]);
    complete(&broker.address, "t", 6);
}

#[test]
fn a_count_that_cannot_be_read_leaves_the_windows_before_it_unproven() {
    let in_seconds = json!({
        "topic": "t", "server": "web/1", "window_start_ms": *PAST_MS / 1000, "window_end_ms": *PAST_MS / 1000 + 600,
        "count": 3, "first_sequence": 1, "last_sequence": 3, "closing": true,
    });
    for (count, expected) in [
        (r#"{"topic": "other", "count": "3"}"#, &[][..]),
        (
            r#"{"topic": "t", "count": "3"}"#,
            &["invalid_count source 0"],
        ),
        (&*in_seconds.to_string(), &["invalid_count source 0"]),
        (r#"{"topic": "t", "server": "we"#, &["unread source 0"]),
    ] {
        let broker = broker_with(&[]);
        let job = job(&broker, "");
        broker.produce(COUNTS_TOPIC, 0, &[count.to_owned()]);
        let report = of_past_hour(&job);
        assert_eq!(findings(&report), expected, "{count}");
        assert_has(&report.json["warnings"].to_string(), "at offset 0");
        let mut next_hour = job.command("audit");
        next_hour.args(["--hour", &directory(now_ms() + HOUR_MS)]);
        assert_success(&at_time("+3 hours", &next_hour).output().unwrap());
    }
}

#[test]
fn a_late_count_that_is_deleted_unread_leaves_its_window_unproven() {
    let broker = broker_with(&[]);
    let job = job(&broker, "");
    of_past_hour(&job).expect(0);
    Server::new(&broker, "web/1").count(*PAST_MS, 1..=3);
    expire(&broker, COUNTS_TOPIC);
    assert_eq!(
        findings(&of_past_hour(&job).expect(65)),
        ["unread source 0"]
    );
}

#[test]
fn a_last_record_and_its_count_may_be_overtaken_within_the_grace() {
    let broker = broker_with(&[]);
    let (job, web) = (job(&broker, ""), Server::new(&broker, "web/1"));
    let end_ms = *PAST_MS + HOUR_MS;
    let audit_after = |seconds: i64| {
        let mut audit = job.command("audit");
        audit.args(["--json", "--hour", &directory(*PAST_MS)]);
        let time = format!("@{}", end_ms / 1000 + seconds);
        Loaded::from(at_time(&time, &audit).output().unwrap())
    };
    web.send(end_ms - 1000, 1..=2);
    web.send(end_ms, [4]);
    audit_after(10).expect(76);
    web.send(end_ms - 1000, [3]);
    web.count(end_ms - 1000, 1..=3);
    job.load().expect(0);
    audit_after(301).expect(0);
}

/// Begins a transaction with one record in a topic.
async fn begin(client: &Client, topic: &str, value: &str) -> Transaction {
    let timeout = Duration::from_secs(600);
    let transaction = client.transaction(topic, timeout, ProducerConfig::default());
    let transaction = transaction.await.unwrap();
    let record = ProducerRecord::new(topic.parse().unwrap(), value.to_owned());
    let producer = transaction.producer();
    producer
        .send(record.with_timestamp_ms(*PAST_MS))
        .await
        .unwrap();
    producer.flush().await.unwrap();
    transaction
}

#[test]
fn records_and_counts_behind_an_open_transaction_are_awaited() {
    for topic in ["t", COUNTS_TOPIC] {
        let broker = broker_with(&[]);
        let (job, runtime) = (job(&broker, ""), Runtime::new().unwrap());
        let client = runtime.block_on(connect(&broker.address));
        let transaction = runtime.block_on(begin(&client, topic, "aborted"));
        let web = Server::new(&broker, "web/1");
        match topic {
            "t" => web.send_and_count(*PAST_MS, 1..=3),
            _ => web.count(*PAST_MS, 1..=3),
        }
        let held = of_past_hour(&job).expect(76);
        assert_has(&held.json.to_string(), "is open, and hides later records");

        runtime.block_on(transaction.abort()).unwrap();
        let expected = if topic == "t" { 0 } else { 65 };
        let is_decided = || {
            job.load().expect(0);
            audit(&job, &["--grace=0s", "--hour", &directory(*PAST_MS)]).code == expected
        };
        wait_until(PATIENCE, is_decided).unwrap();
    }
}

#[test]
fn a_transaction_that_ends_during_a_pass_hides_no_count() {
    let broker = broker_with(&[]);
    let (job, runtime) = (job(&broker, ""), Runtime::new().unwrap());
    let client = runtime.block_on(connect(&broker.address));
    let transaction = runtime.block_on(begin(&client, COUNTS_TOPIC, "aborted"));
    Server::new(&broker, "web/1").count(*PAST_MS, 1..=3);
    let mut command = job.command("audit");
    command.args(["--json", "--hour", &directory(*PAST_MS)]);
    let paused = asleep_at(command, "audit.logs_listed");
    runtime.block_on(transaction.abort()).unwrap();
    wait_for(&broker, COUNTS_TOPIC, 0, 3);
    wake(paused).expect(76);
}

#[test]
fn a_damaged_batch_of_counts_leaves_later_counts_readable() {
    let broker = broker_with(&[]);
    let job = job(&broker, "");
    Server::new(&broker, "web/1").count(*PAST_MS - 2 * HOUR_MS, 1..=3);
    Server::new(&broker, "web/2").count(*PAST_MS - HOUR_MS, RangeInclusive::new(1, 0));
    Server::new(&broker, "web/3").send_and_count(*PAST_MS, 1..=3);
    job.load().expect(0);
    let segment = format!("data/{COUNTS_TOPIC}-0/{:020}.log", 0);
    let segment = File::options()
        .write(true)
        .open(broker.folder().join(segment));
    segment.unwrap().write_all_at(b"??", 80).unwrap();

    let report = of_past_hour(&job).expect(0);
    assert_has(&report.json["warnings"].to_string(), "at offset 0");
    let earlier = audit(&job, &["--hour", &directory(*PAST_MS - 2 * HOUR_MS)]);
    assert_eq!(findings(&earlier), ["unread source 0"]);
}

#[test]
fn a_record_that_is_repeated_after_a_restore_does_not_hide_an_unloaded_one() {
    let mut broker = broker_with(&[]);
    let job = job(&broker, "[audit]\nallow_unmarked = true\n");
    let event = |n: u32| {
        ProducerRecord::new("t".parse().unwrap(), format!(r#"{{"n":{n}}}"#))
            .with_timestamp_ms(*PAST_MS)
    };
    send(&broker.address, vec![event(1)]);
    back_up(&mut broker);
    send(&broker.address, vec![event(3), event(4)]);
    job.load().expect(0);
    // Broker starts are distinguished with a resolution of one second.
    crate::harness::pause(Duration::from_secs(3));
    restore(&mut broker);
    send(&broker.address, vec![event(99), event(4)]);
    assert_eq!(
        findings(&of_past_hour(&job).expect(65)),
        ["uncertain dataset 2", "replaced source 0"]
    );
}

#[test]
fn loaded_records_that_the_log_has_lost_are_unproven_with_and_without_state() {
    let faults: [fn(&mut OurBroker); 2] = [restore, |broker| recreate(broker, "t")];
    for fault in faults {
        let mut broker = broker_with(&[]);
        let job = job(&broker, "[audit]\ngrace = '0s'\n");
        back_up(&mut broker);
        Server::new(&broker, "web/1").send_and_count(*PAST_MS, 1..=3);
        job.load().expect(0);
        of_past_hour(&job).expect(0);
        fault(&mut broker);
        for _before_and_after_the_load in 0..2 {
            let state = TempDir::new().unwrap();
            let fresh = audit(
                &job,
                &[
                    "--hour",
                    &directory(*PAST_MS),
                    "--state",
                    state.path().to_str().unwrap(),
                ],
            );
            for report in [of_past_hour(&job), fresh] {
                assert_eq!(
                    report.json["verdict"],
                    "unproven",
                    "{:?}",
                    findings(&report)
                );
            }
            job.load_with(&["--accept-gap"]).expect(0);
        }
    }
}

#[test]
fn counts_that_take_the_offsets_of_rolled_back_ones_are_read() {
    let mut broker = broker_with(&[]);
    let job = job(&broker, "");
    Server::new(&broker, "web/1").send_and_count(*PAST_MS, 1..=5);
    job.load().expect(0);
    back_up(&mut broker);
    Server::new(&broker, "web/2").count(*PAST_MS, RangeInclusive::new(1, 0));
    of_past_hour(&job).expect(0);

    restore(&mut broker);
    Server::new(&broker, "web/3").count(*PAST_MS, 1..=3);
    Server::new(&broker, "web/4").count(*PAST_MS, RangeInclusive::new(1, 0));
    let report = audit(&job, &["--grace=0s", "--hour", &directory(*PAST_MS)]);
    assert_eq!(findings(&report.expect(65)), ["lost source 3 web:[[1,3]]"]);
}

#[test]
fn a_log_that_was_rolled_back_and_has_its_old_length_is_read_again() {
    let mut broker = broker_with(&[]);
    let job = job(&broker, "[audit]\nallow_unmarked = true\n");
    let event = |ms| ProducerRecord::new("t".parse().unwrap(), r#"{"n":1}"#).with_timestamp_ms(ms);
    back_up(&mut broker);
    send(&broker.address, vec![event(*PAST_MS - HOUR_MS)]);
    job.load().expect(0);
    of_past_hour(&job).expect(0);

    restore(&mut broker);
    send(&broker.address, vec![event(*PAST_MS)]);
    assert_eq!(
        findings(&of_past_hour(&job).expect(65)),
        ["uncertain dataset 1"]
    );
}

#[test]
fn records_that_the_audit_read_before_the_mirror_did_are_complete_after_the_load() {
    let live = broker_with(&[]);
    let mut offline = Offline::start(&live);
    let job = offline.job();
    Server::new(&live, "web/1").send_and_count(*PAST_MS, 1..=100);
    offline.settle();
    job.load().expect(0);
    of_past_hour(&job).expect(0);

    offline.roll(false);
    Server::new(&live, "web/2").send_and_count(*PAST_MS, 1..=100);
    assert_eq!(
        findings(&of_past_hour(&job).expect(76))[0],
        "behind source 100"
    );
    offline.roll(true);
    job.load().expect(0);
    assert_eq!(of_past_hour(&job).expect(0).json["produced"], 200);
}

fn compacting_broker() -> OurBroker {
    broker_with(&[("LOGFERRY__BROKER__COMPACTION_INTERVAL", "100ms")])
}

/// Turns compaction on, and produces until it has left fewer than `records` below the offset `records`.
fn compact(broker: &OurBroker, topic: &str, records: i32, mut produce: impl FnMut()) {
    let settings = [
        "cleanup.policy=compact",
        "segment.ms=1",
        "min.cleanable.dirty.ratio=0",
    ];
    let settings = settings.iter().flat_map(|setting| ["--set", setting]);
    let arguments: Vec<&str> = ["config", topic].into_iter().chain(settings).collect();
    assert_success(&broker.topics(&arguments));
    let topic: TopicName = topic.parse().unwrap();
    let is_compacted = || {
        produce();
        let batches =
            block_on(async { read_partition(&connect(&broker.address).await, &topic, 0).await });
        let headers = batches.iter().map(|fetched| fetched.batch.header());
        let early = headers.filter(|header| header.base_offset < records.into());
        early.map(|header| header.records_count).sum::<i32>() < records
    };
    wait_until(PATIENCE, is_compacted).unwrap();
}

#[test]
fn compaction_of_records_that_were_read_is_no_rewrite() {
    let broker = compacting_broker();
    let (job, web) = (job(&broker, ""), Server::new(&broker, "web/1"));
    let event = |sequence| {
        web.record(*PAST_MS, sequence, r#"{"n":1}"#.to_owned())
            .with_key("k")
    };
    send(&broker.address, (1..=3).map(event).collect());
    web.count(*PAST_MS, 1..=3);
    job.load().expect(0);
    of_past_hour(&job).expect(0);

    let mut keys = 0..;
    compact(&broker, "t", 3, || {
        let later = ProducerRecord::new("t".parse().unwrap(), r#"{"n":2}"#);
        send(
            &broker.address,
            vec![later.with_key(keys.next().unwrap().to_string())],
        );
    });
    assert_eq!(of_past_hour(&job).expect(0).json["produced"], 3);
}

#[test]
fn counts_that_compaction_removed_unread_leave_their_windows_unproven() {
    let broker = compacting_broker();
    let (job, web) = (job(&broker, ""), Server::new(&broker, "web/1"));
    web.count(*PAST_MS, 1..=3);
    let mut time_ms = *PAST_MS + HOUR_MS;
    compact(&broker, COUNTS_TOPIC, 1, || {
        time_ms += 10;
        web.count(time_ms, RangeInclusive::new(4, 3));
    });
    assert_eq!(
        findings(&of_past_hour(&job).expect(65)),
        ["unread source 0"]
    );
}
