//! The script of `docs/reference/distributed.md` and its Job template, with a stand-in for `kubectl` instead of a cluster.

use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use serde_json::{Value, json};
use tempfile::TempDir;
use test_support::Python;

use crate::harness::{Job, Loaded, OurBroker, assert_has, events, logferry, spawn, wait};

const TEMPLATE: &str = include_str!("../../../jobs/package/examples/kubernetes-job.yaml");

/// Functions take precedence over the `PATH`, so the script cannot reach a real `kubectl`.
const FUNCTIONS: &str = r#"
logferry() { "$LOGFERRY" "$@"; }
kubectl() {
  if [ "$1" = create ]; then eval "$MEANWHILE" </dev/null >&2; fi
  "$PYTHON" "$KUBECTL" "$@"
}
"#;

#[test]
fn pods_run_every_task_and_the_script_publishes() {
    let (_broker, job) = three_tasks(&events(1, 2, 10));
    let (script, pods) = run_script(&job, TEMPLATE, "");
    assert_has(&script.expect(0).stderr, "an earlier load finished 3 tasks");
    let succeeded = json!([0, "Succeeded"]);
    assert_eq!(pods, json!([succeeded, succeeded, succeeded]));
    job.prove(3, "after the pods");

    let (script, pods) = run_script(&job, TEMPLATE, "");
    script.expect(0);
    assert_eq!(pods, Value::Null, "nothing to load needs no Job");
}

#[test]
fn a_bad_record_fails_its_index_for_good() {
    let (_broker, job) = three_tasks(&["not json".to_owned()]);
    let (script, pods) = run_script(&job, TEMPLATE, "");
    script.expect(65).says(&["bad record in t-1 at offset 0"]);
    assert_eq!(
        pods,
        json!([[0, "Succeeded"], [65, "FailIndex"], [0, "Succeeded"]])
    );
    assert_eq!(job.rows(), 0);
}

#[test]
fn an_index_without_a_task_fails_the_job() {
    let (_broker, job) = three_tasks(&events(1, 2, 10));
    let (script, pods) = run_script(&job, &TEMPLATE.replace("@TASKS@", "4"), "");
    script.expect(0);
    assert_eq!(pods[3], json!([2, "FailJob"]));
}

#[test]
fn another_load_in_between_fails_the_pods_and_duplicates_nothing() {
    let (_broker, job) = three_tasks(&events(1, 2, 10));
    let (script, pods) = run_script(&job, TEMPLATE, r#"logferry load "$job""#);
    assert_has(&script.expect(0).stderr, "FailureTarget Failed");
    let failed = json!([75, "FailJob"]);
    assert_eq!(pods, json!([failed, failed, failed]));
    job.prove(3, "after two loads");
}

#[test]
fn a_misspelled_field_fails_the_validation() {
    let (_broker, job) = three_tasks(&events(1, 2, 10));
    let template = TEMPLATE.replace(
        "mountPath: /spill",
        "mountPath: /spill\n              readonly: false",
    );
    let (script, pods) = run_script(&job, &template, "");
    assert_has(&script.expect(1).stderr, "'readonly' was unexpected");
    assert_eq!(pods, Value::Null);
}

/// Creates an empty dataset, and then one record in each of three partitions; `second` goes to partition 1.
fn three_tasks(second: &[String]) -> (OurBroker, Job) {
    let broker = OurBroker::start();
    broker.create_topic("t", 3, &[]);
    let dir = TempDir::new().unwrap();
    // These characters are special to the shell or to YAML.
    let dataset = format!("{}/a b&c: #d", dir.path().display());
    let limits = "[limits]\ntask_bytes = 1\n";
    let job = Job::at(dir, &broker.address, &["t"], dataset, limits);
    job.load().expect(0);
    broker.produce("t", 0, &events(0, 1, 10));
    broker.produce("t", 1, second);
    broker.produce("t", 2, &events(2, 3, 10));
    (broker, job)
}

/// Runs the page's script, and the shell command `meanwhile` between its plan and its Job. Also returns the exit code
/// and the policy's action for each index, or null if no Job ran.
fn run_script(job: &Job, template: &str, meanwhile: &str) -> (Loaded, Value) {
    let page = test_support::page("docs/reference/distributed.md");
    let (_, rest) = page.split_once("```bash\n").unwrap();
    let (script, _) = rest.split_once("```").unwrap();
    let python =
        Python::with_packages("python-kubernetes", &["kubernetes-validate==1.37.0"]).unwrap();
    let kubectl = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/e2e/kubernetes/kubectl.py");
    let cluster = TempDir::new().unwrap();
    let template_file = cluster.path().join("template.yaml");
    fs::write(&template_file, template).unwrap();

    let mut bash = Command::new("bash");
    bash.arg("-c")
        .arg(format!("{FUNCTIONS}{script}"))
        .arg("load-on-kubernetes")
        .arg(&job.file)
        .arg(template_file)
        .env("LOGFERRY", logferry().get_program())
        .env("PYTHON", python.command().get_program())
        .env("KUBECTL", kubectl)
        .env("CLUSTER", cluster.path())
        .env("MEANWHILE", meanwhile)
        .stdin(Stdio::null());
    let output = wait(spawn(bash), Duration::from_secs(120));
    let pods = match fs::read_to_string(cluster.path().join("pods.json")) {
        Ok(text) => serde_json::from_str(&text).unwrap(),
        Err(_) => Value::Null,
    };
    (Loaded::from(output), pods)
}
