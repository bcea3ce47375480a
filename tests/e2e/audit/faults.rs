//! Logs, clusters, state and arguments that are not as they should be.

use std::fs;
use std::path::Path;

use super::sites::copy_directory;
use super::*;
use crate::harness::{assert_has, assert_success, files_below, list};
use crate::mirror::wait_for;

#[test]
fn a_log_that_lost_its_tail_and_grew_again_is_read_again() {
    let mut broker = broker_with(&[]);
    let (job, backup) = (job(&broker, ""), TempDir::new().unwrap());
    let log = files_below(broker.folder())
        .into_iter()
        .find(|file| file.to_string_lossy().contains("/t-0/"));
    let log = log.unwrap().parent().unwrap().to_owned();
    Server::new(&broker, "web/1").send_and_count(*PAST_MS, 1..=5);
    copy_directory(&log, &backup.path().join("log"));
    Server::new(&broker, "web/2").send_and_count(*PAST_MS, 1..=3);
    job.load().expect(0);
    audit(&job, &[]).expect(0);

    broker.kill();
    copy_directory(&backup.path().join("log"), &log);
    broker.start_again();
    wait_for(&broker, "t", 0, 5);
    Server::new(&broker, "web/3").send_and_count(*PAST_MS + HOUR_MS, 1..=4);
    // The dataset holds the offsets of web/3's first records, but not these records.
    let next = ["--hour", &directory(*PAST_MS + HOUR_MS)];
    assert_eq!(
        findings(&audit(&job, &next).expect(65)),
        ["uncertain dataset 3 web:[[1,3]]", "behind dataset 1"]
    );
    assert_has(
        &findings(&audit(&job, &[])).join("; "),
        "replaced source 3 web:[[1,3]]",
    );
    job.load_with(&["--accept-gap"]).expect(0);
    audit(&job, &next).expect(0);
}

#[test]
fn the_dataset_of_a_deleted_topic_does_not_vouch_for_its_successor() {
    let broker = broker_with(&[]);
    let job = job(&broker, "");
    Server::new(&broker, "web/1").send_and_count(*PAST_MS, 1..=5);
    job.load().expect(0);
    audit(&job, &[]).expect(0);
    assert_success(&broker.topics(&["delete", "t"]));
    audit(&job, &[]).expect(0);

    broker.create_topic("t", 1, &[]);
    Server::new(&broker, "web/2").send_and_count(*PAST_MS + HOUR_MS, 1..=5);
    let expected = [
        "replaced source 0",
        "replaced source 5 web:[[1,5]]",
        "behind dataset 5",
    ];
    assert_eq!(findings(&audit(&job, &[]).expect(65)), expected);
}

#[test]
fn records_that_come_and_go_between_two_audits_leave_their_windows_unproven() {
    let broker = broker_with(&[]);
    let job = job(&broker, "[audit]\nallow_unmarked = true\n");
    let event = |ms| ProducerRecord::new("t".parse().unwrap(), r#"{"n":1}"#).with_timestamp_ms(ms);
    send(&broker.address, vec![event(*PAST_MS)]);
    job.load().expect(0);
    audit(&job, &[]).expect(0);
    send(&broker.address, vec![event(*PAST_MS + HOUR_MS)]);
    delete_records(&broker, 2);
    let next = audit(&job, &["--hour", &directory(*PAST_MS + HOUR_MS)]).expect(65);
    assert_eq!(findings(&next), ["unread source 0"]);
}

#[test]
fn a_live_cluster_that_is_down_or_has_another_topic_proves_nothing() {
    let mut live = broker_with(&[]);
    let mirror = format!("[{{brokers=[\"{}\"], topics=[\"t\"]}}]", live.address);
    let offline = OurBroker::start_with(&[("LOGFERRY__MIRROR", &mirror)]);
    let job = job(
        &offline,
        &format!(
            "[[audit.upstream]]\nname = 'dc1'\nbrokers = ['{}']\n",
            live.address
        ),
    );
    job.edit("[output]", "retry_deadline = '3s'\n[output]");
    Server::new(&live, "web/1").send_and_count(*PAST_MS, 1..=5);
    wait_for(&offline, "t", 0, 5);
    job.load().expect(0);
    assert_eq!(
        numbers(&audit(&job, &[]).expect(0).json["topics"][0]),
        [[5, 0, 0, 0, 0, 0]; 3]
    );

    live.kill();
    let down = at_time("+1 hour", job.command("audit").arg("--json"))
        .output()
        .unwrap();
    let down = Loaded::from(down).expect(69);
    down.says(&["cannot read the topics from the tier dc1"]);
    assert_eq!(findings(&down), ["unobserved dc1 0"]);
    assert_eq!(numbers(&down.json["topics"][0]), [[5, 0, 0, 0, 0, 0]; 3]);
    assert_eq!(down.json["complete_through_ms"], Value::Null);

    let unrelated = broker_with(&[]);
    job.edit(&live.address, &unrelated.address);
    assert_eq!(findings(&audit(&job, &[]).expect(65)), ["not_a_copy dc1 0"]);
    job.edit("name = 'dc1'", "name = 'dc1'\ntopics = ['other*']");
    let alone = audit(&job, &[]).expect(65);
    assert_eq!(findings(&alone), ["no_original source 0"]);
    assert_has(
        &alone.json["warnings"].to_string(),
        "dc1 has none of the job's topics",
    );
}

#[test]
fn state_that_is_damaged_absent_or_outdated_is_noticed_and_rebuilt() {
    let broker = broker_with(&[]);
    let job = job(&broker, "");
    let state = job.dir.path().join("own");
    let run = || audit(&job, &["--grace=0s", "--state", state.to_str().unwrap()]);
    run().expect(0);
    let state = state.join(&list(&state)[0]);
    let ledger = state.join("topics/t");
    let outdated = fs::read(&ledger).unwrap();
    // Only the count knows of these records.
    Server::new(&broker, "web/1").count(*PAST_MS, 1..=5);
    let lost = ["lost source 5 web:[[1,5]]"];
    assert_eq!(findings(&run().expect(65)), lost);

    let mut damaged = fs::read(&ledger).unwrap();
    *damaged.last_mut().unwrap() ^= 1;
    for content in [Some(outdated), Some(damaged), Some(Vec::new()), None] {
        match content {
            Some(content) => fs::write(&ledger, content).unwrap(),
            None => fs::remove_file(&ledger).unwrap(),
        }
        run()
            .expect(69)
            .says(&["state of topic t was lost or damaged"]);
        assert_eq!(findings(&run().expect(65)), lost);
    }
    fs::write(state.join("head"), "garbage").unwrap();
    assert_eq!(findings(&run().expect(65)), lost);
}

#[test]
fn an_audit_with_a_wrong_clock_or_other_settings_erases_no_loss() {
    let broker = broker_with(&[]);
    let web = Server::new(&broker, "web/1");
    web.send(*PAST_MS, 1..=2);
    web.count(*PAST_MS, 1..=3);
    for time in ["+4 days", "-2 days"] {
        let job = job(&broker, "");
        job.load().expect(0);
        at_time(time, &job.command("audit")).output().unwrap();
        let lost = || findings(&audit(&job, &[]).expect(65));
        assert_eq!(lost(), ["lost source 1 web:[[3,3]]"], "{time}");
        if time.starts_with('-') {
            delete_records(&broker, 2);
            audit(&job, &["--window=5m"]).expect(65);
            assert_eq!(lost(), ["lost source 1 web:[[3,3]]"]);
        }
    }
}

#[test]
fn deleted_counts_and_deleted_runs_are_noticed() {
    let broker = broker_with(&[]);
    let (job, web) = (job(&broker, ""), Server::new(&broker, "web/1"));
    for sequence in 1..=2 {
        web.send_and_count(*PAST_MS, sequence..=sequence);
        job.load().expect(0);
    }
    audit(&job, &[]).expect(0);
    fs::remove_dir_all(Path::new(&job.dataset).join("run=000001")).unwrap();
    let dropped = "dropped dataset 1 web:[[1,1]]";
    assert_eq!(findings(&audit(&job, &[]).expect(65)), [dropped]);

    Server::new(&broker, "web/2").count(now_ms(), 1..=9);
    block_on(async {
        let client = connect(&broker.address).await;
        client
            .delete_records(&COUNTS_TOPIC.parse().unwrap(), 0, 3)
            .await
            .unwrap();
    });
    let later = at_time("+1 hour", job.command("audit").arg("--json"))
        .output()
        .unwrap();
    assert_eq!(findings(&Loaded::from(later)), [dropped, "unread source 0"]);
}

#[test]
fn a_recreated_counts_topic_is_noticed() {
    let broker = broker_with(&[]);
    let (job, web) = (job(&broker, ""), Server::new(&broker, "web/1"));
    web.send_and_count(*PAST_MS, 1..=1);
    job.load().expect(0);
    audit(&job, &[]).expect(0);
    Server::new(&broker, "web/2").count(now_ms(), 1..=9);
    block_on(async {
        let client = connect(&broker.address).await;
        client
            .delete_topic(&COUNTS_TOPIC.parse().unwrap())
            .await
            .unwrap();
    });
    broker.create_topic(COUNTS_TOPIC, 1, &[]);
    let later = at_time("+1 hour", job.command("audit").arg("--json")).output();
    assert_eq!(findings(&Loaded::from(later.unwrap())), ["unread source 0"]);
}

#[test]
fn the_state_the_report_and_the_count_of_version_1_still_open() {
    let sample = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/samples/audit-1");
    let broker = OurBroker::start();
    broker.create_topic(COUNTS_TOPIC, 1, &["retention.ms=-1"]);
    broker.produce(
        COUNTS_TOPIC,
        0,
        &[fs::read_to_string(sample.join("count.json"))
            .unwrap()
            .trim()
            .to_owned()],
    );
    let state = broker.folder().join("state");
    copy_directory(&sample.join("state"), &state);
    let mut audit = logferry();
    audit
        .args([
            "audit",
            "t",
            "--json",
            "--brokers",
            &broker.address,
            "--state",
        ])
        .arg(&state);
    let run = || Loaded::from(at_time("2026-11-30 15:00 UTC", &audit).output().unwrap());
    let report = run().expect(65);
    // The sample was made with another counts topic, whose later counts are unknown.
    assert_eq!(
        findings(&report)[..4],
        [
            "lost source 1 web:[[4,4]]",
            "unread source 0",
            "in_flight source 2 other:[[1,2]]",
            "doubled source 1 web:[[2,2]]"
        ]
    );
    assert_eq!(numbers(&report.json["topics"][0]), [[4, 1, 1, 0, 0, 2]]);

    let mut page = broker_server::AuditPage::new(0);
    page.add_report(&fs::read_to_string(sample.join("report.json")).unwrap())
        .unwrap();
    fs::write(state.join(&list(&state)[0]).join("head"), b"LFA\x03").unwrap();
    run()
        .expect(2)
        .says(&["has version 3, but this build reads up to version 2"]);
}

#[test]
fn wrong_arguments_and_settings_are_named() {
    let broker = broker_with(&[]);
    let job = job(&broker, "");
    for (arguments, code, cause) in [
        (&["--hour", "13"][..], 2, "`13` is not an hour"),
        (
            &["--window", "7m"],
            2,
            "must be whole seconds that divide an hour",
        ),
        (
            &["--html", "/nowhere/page.html"],
            2,
            "cannot write /nowhere/page.html",
        ),
        (
            &["--state", "/dev/null/state"],
            69,
            "cannot use the audit's state at /dev/null/state",
        ),
    ] {
        audit(&job, arguments).expect(code).says(&[cause]);
    }
    assert_eq!(
        findings(&audit(&job, &["--hour", "2020-01-01T00"]).expect(65)),
        ["forgotten source 0"]
    );

    let by_name = |topic| {
        let mut wait = logferry();
        wait.args([
            "wait",
            topic,
            "--complete",
            &directory(*PAST_MS),
            "--brokers",
            &broker.address,
        ]);
        Loaded::from(wait.arg("--state").arg(job.dir.path()).output().unwrap())
    };
    by_name("u").expect(2).says(&["no such topic: u"]);
    by_name("u*").expect(2).says(&["no topic matches"]);
    by_name("<b>t").expect(2).says(&["<b>t"]);

    job.edit(
        "[grouping]",
        "[audit]\nkeep = '1m'\nupstream = [{ name = 'source', brokers = [] }]\n[grouping]",
    );
    let refused = audit(&job, &[]).expect(2).stderr;
    for cause in ["between 1h and 90d", "the name `source`", "has no brokers"] {
        assert_has(&refused, cause);
    }
}
