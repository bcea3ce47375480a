//! Rewinding runs and skipping corrupt offsets.

use std::fs;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use serde_json::json;

use crate::harness::{
    Job, Loaded, OurBroker, Reader, asleep_at, assert_has, assert_success, events, files_below,
    list, logferry, produce, wake,
};

/// The fail-points of a rewind, in the order in which it passes them.
pub(crate) const STEPS: &[&str] = &[
    "staging.made",
    "rewind.checked",
    "assemble.out_made",
    "assemble.manifest_in",
    "publish.before",
    "publish.after",
    "rewind.confirmed",
    "prune.before_mark",
    "prune.marker_beside",
    "prune.marked",
    "prune.moved",
    "staging.before_discard",
];

const TEN_A_RUN: &str = "[limits]\nmax_offsets_per_partition = 10\n";

/// Loads three runs of ten offsets, and lifts that limit.
fn three_runs(job: Job) -> Job {
    for _ in 0..3 {
        job.load().expect(0);
    }
    job.edit(TEN_A_RUN, "");
    job
}

/// A broker with 40 records, and a dataset with 30 of them.
fn loaded() -> (OurBroker, Job) {
    let broker = OurBroker::holding(&events(0, 40, 4));
    let job = three_runs(Job::new(&broker.address, "t", TEN_A_RUN));
    (broker, job)
}

fn command(job: &Job, arguments: &str) -> Command {
    let mut command = job.command("rewind");
    command.arg("--json").args(arguments.split(' '));
    command
}

fn rewind(job: &Job, arguments: &str) -> Loaded {
    command(job, arguments).output().unwrap().into()
}

#[test]
fn runs_are_taken_back_and_loaded_again_on_disk_and_hdfs() {
    let (broker, local) = loaded();
    for job in [
        local,
        three_runs(Job::on_hdfs(&broker.address, "t", TEN_A_RUN)),
    ] {
        assert_eq!(rewind(&job, "--to 1 --dry-run").expect(0).json["rows"], 20);
        assert_eq!(job.rows(), 30);
        assert_eq!(
            rewind(&job, "--to run=000001").expect(0).json["taken_back"],
            json!([2, 3])
        );
        assert_eq!(job.rows(), 10);
        assert_eq!(
            rewind(&job, "--to 1").expect(0).json["taken_back"],
            json!([])
        );
        assert_eq!(job.load().expect(0).rows(), 30);
        rewind(&job, "--to 2")
            .expect(2)
            .says(&["it was rewound by run=000004", "--to 1"]);
        rewind(&job, "--to 9").expect(2).says(&["no such run"]);
        assert_eq!(
            rewind(&job, "--to 4").expect(0).json["taken_back"],
            json!([4, 5])
        );
        job.load().expect(0);
        assert_eq!(job.rows(), 40);
    }
}

#[test]
fn a_rewind_of_all_runs_frees_columns_and_grouping_and_keeps_the_first_offsets() {
    let (_broker, job) = loaded();
    job.edit("int64", "float64");
    job.edit("[grouping]", "[grouping]\nzone = 'Asia/Tokyo'");
    job.edit("[source]", "[source]\nstart = 'latest'");
    job.load().expect(2);
    rewind(&job, "--to 0").expect(0);
    job.load().expect(0);
    job.prove(40, "loaded again");
}

#[test]
fn a_rewind_killed_at_any_step_is_nothing_or_is_finished_by_the_next_load() {
    let broker = OurBroker::holding(&events(0, 40, 4));
    let mut is_published = false;
    for step in STEPS {
        let job = three_runs(Job::new(&broker.address, "t", TEN_A_RUN));
        let reader = Reader::start(&job.dataset);
        let killed = command(&job, "--to 1")
            .env("FAILPOINTS", format!("{step}=return(kill)"))
            .output();
        assert_eq!(killed.unwrap().status.code(), None, "{step} was not passed");
        is_published |= *step == "publish.after";
        let is_unfinished = is_published && *step != "staging.before_discard";
        assert_eq!(
            job.verify_report().0,
            if is_unfinished { 65 } else { 0 },
            "{step}"
        );
        // Killed at its rename, the load has no chance to remove anything afterwards.
        job.load_killed_at("publish.after=return(kill)");
        job.prove(40, step);
        assert_eq!(
            job.verify()["rewound_runs"],
            if is_published { 2 } else { 0 },
            "{step}"
        );
        reader.finish();
    }
}

#[test]
fn a_rewind_that_sleeps_at_any_step_harms_no_later_run() {
    let broker = OurBroker::holding(&events(0, 40, 4));
    let mut is_published = false;
    for step in STEPS {
        let job = three_runs(Job::new(&broker.address, "t", TEN_A_RUN));
        let sleeper = asleep_at(command(&job, "--to 1"), step);
        job.hide_repairs();
        is_published |= *step == "publish.after";
        job.load().expect(0);
        rewind(&job, "--to 1").expect(0);
        job.load().expect(0);
        if *step == "staging.made" {
            // It has read nothing yet, so it is an ordinary rewind of the present runs.
            wake(sleeper).expect(0);
            job.load().expect(0);
        } else {
            wake(sleeper).expect(if is_published { 0 } else { 75 });
        }
        job.prove(40, step);
    }
}

#[test]
fn a_load_planned_before_a_rewind_is_fenced_even_if_its_offsets_fit_again() {
    let (_broker, job) = loaded();
    let sleeper = asleep_at(job.load_command(&[]), "publish.before");
    job.load().expect(0);
    job.expire_leases();
    rewind(&job, "--to 3").expect(0);
    wake(sleeper).expect(75).says(&["rewound"]);
    job.prove(30, "after the rewind");
}

#[test]
fn claims_of_rewound_runs_are_withdrawn_even_for_a_suspended_load() {
    let broker = OurBroker::holding(&events(0, 5, 4));
    let job = Job::new(&broker.address, "t", "[completeness]\ngrace = '1m'\n");
    let claims = || files_below(&Path::new(&job.dataset).join(".logferry/complete")).len();
    job.load().expect(0);
    assert!(claims() > 0);
    rewind(&job, "--to 0").expect(0);
    assert_eq!(claims(), 0);
    let sleeper = asleep_at(job.load_command(&[]), "publish.after");
    job.expire_leases();
    rewind(&job, "--to 0").expect(0);
    wake(sleeper).expect(0);
    assert_eq!(claims(), 0);
}

#[test]
fn prune_does_not_count_empty_runs_of_a_rewind_among_those_it_keeps() {
    let (_broker, job) = loaded();
    rewind(&job, "--to 2").expect(0);
    for keep in ["--keep-runs=1", "--older-than=0s"] {
        job.prints("prune", &[keep]);
        assert_eq!(
            job.coordinates().1,
            (10..20).map(|offset| (0, offset)).collect()
        );
    }
    job.load().expect(0);
    job.prints("prune", &["--keep-runs=1"]);
    assert_eq!((job.rows(), job.coordinates().0), (40, 20));
}

#[test]
fn a_marker_does_not_excuse_a_run_that_no_rewind_took_back() {
    let (_broker, job) = loaded();
    rewind(&job, "--to 2").expect(0);
    let marker = |run: u8| format!("{}/run=00000{run}/_rewound.json", job.dataset);
    fs::copy(marker(3), marker(1)).unwrap();
    assert_has(
        &job.verify_report().1.to_string(),
        "no rewind lists this run",
    );
}

#[test]
fn a_rewind_is_refused_after_retention_and_in_another_topic() {
    let (kafka, topic) = (test_support::kafka(), &test_support::random_topic("rewind"));
    kafka.create_topic(topic, 1, 1, &[]).unwrap();
    assert_success(&produce(kafka.bootstrap(), topic, &[], &events(0, 40, 4)));
    let job = three_runs(Job::new(kafka.bootstrap(), topic, TEN_A_RUN));
    kafka.delete_records(topic, 0, 11).unwrap();
    rewind(&job, "--to 1")
        .expect(66)
        .says(&["offsets 10..20", "now starts at 11"]);
    assert_eq!(job.rows(), 30);
    rewind(&job, "--to 2").expect(0);

    let (broker, job) = loaded();
    assert_success(&broker.topics(&["delete", "t"]));
    broker.create_topic("t", 1, &[]);
    broker.add(&events(0, 40, 4));
    rewind(&job, "--to 1")
        .expect(66)
        .says(&["deleted and recreated"]);
    job.load_with(&["--accept-gap"]).expect(0);
    rewind(&job, "--to 1").expect(66).says(&["accepted a gap"]);
}

#[test]
fn a_rewind_is_refused_after_compaction() {
    let broker = OurBroker::start();
    broker.create_topic(
        "t",
        1,
        &[
            "cleanup.policy=compact",
            "segment.ms=1",
            "max.compaction.lag.ms=100",
        ],
    );
    let add = |from| {
        assert_success(&produce(
            &broker.address,
            "t",
            &["--format", "json", "--key", "n"],
            &events(from, 3, 50),
        ));
    };
    add(0);
    let job = Job::new(&broker.address, "t", "");
    job.load().expect(0);
    test_support::wait_until(Duration::from_secs(120), || {
        add(1);
        rewind(&job, "--to 0 --dry-run").code != 0
    })
    .unwrap();
    rewind(&job, "--to 0")
        .expect(66)
        .says(&["only 1 of their 3 records"]);
    assert_eq!(job.rows(), 3);
}

#[test]
fn a_load_from_the_wrong_cluster_is_undone() {
    let (right, job) = loaded();
    let wrong = OurBroker::holding(&events(0, 5, 4));
    let file = job.dir.path().join("wrong.toml");
    fs::write(
        &file,
        fs::read_to_string(&job.file)
            .unwrap()
            .replace(&right.address, &wrong.address),
    )
    .unwrap();
    assert_success(&logferry().arg("load").arg(&file).output().unwrap());
    job.load().expect(0);
    rewind(&job, "--to 3").expect(2).says(&["--also"]);
    rewind(&job, &format!("--to 3 --forget --also {}", file.display())).expect(0);
    assert_eq!(
        job.load().expect(0).manifest()["partitions"]
            .as_array()
            .unwrap()
            .len(),
        1
    );
    job.prove(40, "without the wrong cluster");
}

#[test]
fn a_damaged_batch_is_skipped_by_the_offsets_that_the_error_names() {
    let broker = OurBroker::holding(&events(0, 10, 50));
    let segment = broker.folder().join("data/t-0/00000000000000000000.log");
    let batch = usize::try_from(fs::metadata(&segment).unwrap().len()).unwrap();
    broker.add(&events(10, 17, 50));
    broker.add(&events(17, 30, 50));
    // The last byte of the header is the low byte of the number of records.
    let damaged = u64::from(fs::read(&segment).unwrap()[batch + 60]);
    let file = fs::File::options().write(true).open(&segment).unwrap();
    file.write_all_at(b"rot", batch as u64 + 70).unwrap();

    let job = Job::smallest(&broker.address, "t");
    let skip = format!("t-0@10..{}", 10 + damaged);
    job.load().expect(65).says(&[&format!("--skip {skip}\n")]);
    for wrong in ["t-0@10..170", "t-1@10", "u-0@10"] {
        job.load_with(&["--skip", wrong])
            .expect(2)
            .says(&["cannot skip"]);
    }
    assert_eq!(list(Path::new(&job.dataset)), [".logferry"]);
    let loaded = job
        .load_with(&["--skip", &skip, "--skip", "t-0@29"])
        .expect(0);
    assert_eq!(
        loaded.manifest()["untaken"]["skipped_offsets"],
        json!({skip: {"count": damaged}, "t-0@29..30": {"count": 1}})
    );
    broker.add(&events(30, 32, 50));
    job.load().expect(0);
    job.prove(31 - damaged, "all others");
    assert_eq!(job.verify()["counts"]["skipped"], damaged + 1);
    rewind(&job, "--to 0").expect(0);
}
