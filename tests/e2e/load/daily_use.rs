//! The output of `load` and `status`, a wrong cluster, and a principal with few permissions.

use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use loader_dataset::manifest::Manifest;
use loader_dataset::plan::Plan;
use loader_pipeline::error::Error;
use loader_pipeline::run::load::Load;
use loader_pipeline::run::session::Session;
use loader_pipeline::run::targets::Target;
use loader_pipeline::scan::progress::Progress;
use loader_store::Patience;
use serde_json::Value;
use test_support::{Kafka, KafkaOptions, wait_until};

use crate::commit::kills::QUICK;
use crate::harness::{
    Job, OurBroker, assert_has, assert_success, events, logferry, now_ms, pause, produce,
};

#[test]
fn a_job_that_meets_another_cluster_is_refused_until_that_is_confirmed() {
    let [one, two] = [3, 5].map(|count| OurBroker::holding(&events(0, count, 50)));
    let job = Job::new(&one.address, "t", "");
    let first = job.load().expect(0);
    let cluster = first.manifest()["cluster_id"].as_str().unwrap();
    job.edit(&one.address, &two.address);
    job.load().expect(2).says(&[cluster, "--accept-cluster"]);
    assert_eq!(job.load_with(&["--accept-cluster"]).expect(0).rows(), 5);
    job.load().expect(0);
    assert_has(
        &job.prints("status", &[]),
        &format!("t-0 of cluster {cluster}: loaded to 3"),
    );
}

#[test]
fn json_of_several_datasets_is_one_object_a_line() {
    let broker = OurBroker::holding(&events(0, 3, 50));
    broker.create_topic("u", 1, &[]);
    let job = Job::new(&broker.address, "t", "");
    job.edit(r#"["t"]"#, "['t', 'u']");
    job.edit("/dataset'", "/{topic}'");
    for call in [
        "load --dry-run",
        "load --create",
        "status",
        "verify",
        "prune --keep-runs=1",
    ] {
        let words: Vec<_> = call.split(' ').chain(["--json"]).collect();
        let printed = job.prints(words[0], &words[1..]);
        let objects: Vec<_> = printed
            .lines()
            .map(|line| serde_json::from_str::<Value>(line).is_ok())
            .collect();
        assert_eq!(objects, [true; 2], "{call}");
    }
}

#[test]
fn a_load_says_that_it_waits_for_a_dead_one() {
    let broker = OurBroker::holding(&events(0, 3, 50));
    let job = Job::new(&broker.address, "t", QUICK);
    job.load_killed_at("task.done=return(kill)");
    job.move_leases_to_another_machine();
    pause(Duration::from_millis(300));
    assert_has(
        &job.load().expect(0).stderr,
        "an earlier load did not finish; waiting",
    );
}

#[derive(Debug, Default)]
struct Offsets(AtomicU64);

impl Progress for Offsets {
    fn planned(&self, _: &Plan, finished: usize) {
        assert!(finished > 0, "nothing was resumed");
    }
    fn advanced(&self, offsets: u64, _: u64) {
        self.0.fetch_add(offsets, Ordering::Relaxed);
    }
    fn task_done(&self, _: u32) {}
    fn task_retried(&self, _: u32, _: &Error) {}
    fn assembling(&self) {}
    fn published(&self, _: &Manifest) {}
}

#[tokio::test(flavor = "multi_thread")]
async fn the_progress_of_a_resumed_run_includes_its_finished_tasks() {
    let broker = OurBroker::holding(&events(0, 400, 50));
    let job = Job::new(&broker.address, "t", QUICK);
    job.load_killed_at("task.done=return(kill)");
    pause(Duration::from_millis(300));
    let config = jobs::config::read_job_file(&job.file).unwrap();
    let offsets = Arc::new(Offsets::default());
    let target = Target {
        location: job.dataset.clone(),
        topics: vec!["t".parse().unwrap()],
    };
    let mut load = Load::new(&config, &target, now_ms());
    load.progress = Arc::<Offsets>::clone(&offsets);
    load.run(&Session::new(&config, Patience::default()))
        .await
        .unwrap();
    assert_eq!(offsets.0.load(Ordering::Relaxed), 400);
}

#[test]
fn status_knows_the_last_load_that_found_nothing_to_do() {
    let broker = OurBroker::holding(&events(0, 3, 50));
    let job = Job::new(&broker.address, "t", "");
    let planned = job.load().expect(0).manifest()["planned_at_ms"].as_i64();
    assert_eq!(job.status()["last_load_ms"].as_i64(), planned);
    job.load().expect(0);
    assert!(job.status()["last_load_ms"].as_i64() > planned);
    assert_eq!(job.status()["planned_at_ms"].as_i64(), planned);
}

#[test]
fn a_shell_reads_the_printed_tasks_of_an_awkward_path() {
    let broker = OurBroker::holding(&events(0, 3, 50));
    let job = Job::new(&broker.address, "t", "");
    job.edit("/dataset'", "/my (new) data'");
    let task = job.prints("load", &["--create", "--plan-only"]);
    let line = format!("\"$0\" load task {task}");
    assert_success(
        &Command::new("sh")
            .args(["-c", &line])
            .arg(logferry().get_program())
            .output()
            .unwrap(),
    );
}

#[test]
fn one_of_a_thing_is_singular() {
    let broker = OurBroker::holding(&events(0, 1, 50));
    let job = Job::new(&broker.address, "t", "");
    assert_has(&job.prints("load", &["--create"]), " 1 row in 1 file,");
    assert_has(&job.prints("status", &[]), " 1 row in 1 file,");
    assert_has(
        &job.prints("verify", &[]),
        " 1 run, 0 pruned, 1 file, 1 offset: 1 row,",
    );
    assert_has(&job.prints("prune", &["--keep-runs=1"]), " 1 run kept");
}

#[test]
fn a_principal_that_may_not_read_settings_loads_and_a_hole_names_the_right() {
    let properties = [
        (
            "authorizer.class.name",
            "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        ),
        ("allow.everyone.if.no.acl.found", "true"),
        ("log.cleaner.backoff.ms", "100"),
    ];
    let properties = properties
        .map(|(name, value)| (name.to_owned(), value.to_owned()))
        .to_vec();
    let kafka = Kafka::start(&KafkaOptions {
        properties,
        ..KafkaOptions::default()
    })
    .unwrap();
    let at = kafka.bootstrap();
    let compacted = [
        ("cleanup.policy", "compact"),
        ("segment.ms", "1"),
        ("min.cleanable.dirty.ratio", "0"),
    ];
    kafka.create_topic("t", 1, 1, &compacted).unwrap();
    let allow = format!(
        "--bootstrap-server {at} --add --allow-principal User:ANONYMOUS --topic t \
         --operation Read --operation Describe --operation Write"
    );
    assert_success(
        &kafka
            .run_tool(
                "org.apache.kafka.tools.AclCommand",
                &allow.split(' ').collect::<Vec<_>>(),
            )
            .unwrap(),
    );
    let same_keys = || {
        assert_success(&produce(
            at,
            "t",
            &["--format", "json", "--key", "n"],
            &events(0, 3, 50),
        ));
    };
    same_keys();
    assert_eq!(Job::new(at, "t", "").load().expect(0).rows(), 3);
    wait_until(Duration::from_secs(90), || {
        same_keys();
        Job::new(at, "t", "").load().code != 0
    })
    .unwrap();
    let job = Job::new(at, "t", "");
    job.load()
        .expect(65)
        .says(&["DescribeConfigs", "allow_holes"]);
    job.edit("[source]", "[source]\nallow_holes = true");
    job.load().expect(0);
}

#[test]
fn a_rewind_does_not_count_as_a_load() {
    let broker = OurBroker::holding(&events(0, 3, 50));
    let job = Job::new(&broker.address, "t", "");
    let check = || {
        job.command("status")
            .args(["--max-age", "2h"])
            .output()
            .unwrap()
            .status
            .code()
    };
    job.load().expect(0);
    let loaded_at = job.status()["last_load_ms"].clone();
    broker.add(&["not JSON"]);
    job.load().expect(65);

    job.prints("rewind", &["--to", "0"]);
    assert_eq!(check(), Some(2));
    assert_eq!(job.status()["last_load_ms"], loaded_at);
    job.load_with(&["--skip", "t-0@3"]).expect(0);
    assert_eq!(check(), Some(0));
}

#[test]
fn a_name_in_braces_is_refused_for_a_new_dataset_and_tolerated_for_an_old_one() {
    let broker = OurBroker::holding(&events(0, 3, 50));
    let job = Job::new(&broker.address, "t", "");
    job.load().expect(0);
    let literal = format!("{}-{{event}}", job.dataset);
    job.edit(&job.dataset, &literal);
    job.load()
        .expect(2)
        .says(&["`{event}`", "no placeholder", "filter"]);
    assert_has(
        &format!("{:?}", job.command("check").output().unwrap()),
        "no placeholder",
    );
    assert!(!std::fs::exists(&literal).unwrap());

    std::fs::rename(&job.dataset, literal).unwrap();
    job.load().expect(0);
    assert_has(&job.prints("check", &[]), "no placeholder");
}
