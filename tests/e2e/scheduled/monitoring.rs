//! The packaged alert rules and dashboard: in `promtool`, and in a Prometheus that scrapes real processes.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use serde_json::Value;
use test_support::Process;

use crate::harness::{Job, OurBroker, assert_has, assert_success, events, logferry, pause};

const SETTINGS: &str = include_str!("../../../jobs/package/examples/monitoring/prometheus.yml");
const RULES: &str = include_str!("../../../jobs/package/examples/monitoring/alerts.yml");
const DASHBOARD: &str = include_str!("../../../jobs/package/examples/monitoring/dashboard.json");

const PATIENCE: Duration = Duration::from_secs(60);

#[test]
fn every_rule_passes_its_cases() {
    let cases = "tests/e2e/scheduled/alert_cases.yml";
    let mut promtool = Command::new("promtool");
    assert_success(&promtool.args(["test", "rules", cases]).output().unwrap());
    let cases = fs::read_to_string(cases).unwrap();
    for (_, alert) in RULES
        .lines()
        .filter_map(|line| line.split_once("- alert: "))
    {
        assert_has(&cases, &format!("alertname=\"{alert}\""));
    }
}

#[test]
fn prometheus_answers_the_dashboard_and_alerts_on_a_stopped_load_and_mirror() {
    let addresses = Addresses::free();
    let source = OurBroker::holding(&events(0, 10, 10));
    let target = OurBroker::start_with(&[("LOGFERRY__BROKER__ADMIN_LISTEN", &addresses.broker)]);
    let job = Job::new(&target.address, "t", "[iceberg]\n");
    let dir = job.dir.path();
    let prometheus = Prometheus::start(dir, &addresses);
    let mut mirror = start_mirror(dir, &source, &target, &addresses.mirror);
    prometheus.wait_for("broker_mirror_copied_bytes_total > 0");
    prometheus.wait_for_alert("LogferryDown", "job='logferry-load'");
    let mut command = job.command("load");
    command.args(["--create", "--every", "1s", "--listen", &addresses.load]);
    let mut load = Process::start("load", &command, &dir.join("load.log")).unwrap();

    prometheus.wait_for("logferry_load_last_success_timestamp_seconds > 0");
    // The machine's disk may really be low.
    prometheus.wait_for("absent(ALERTS{alertname!='LogferryDiskLow'})");

    let valid = fs::read_to_string(&job.file).unwrap();
    fs::write(&job.file, "[source").unwrap();
    prometheus.wait_for_alert("LogferryProblem", "name='job-invalid', severity='critical'");
    prometheus.wait_for("absent(ALERTS{alertname='LogferryLoadNotReady'})");
    for metric in metrics_of_the_rules() {
        // Only members of a cluster and brokers with TLS export these.
        if metric.starts_with("broker_cluster_") || metric.starts_with("broker_tls_") {
            let page = test_support::page("docs/reference/broker-metrics.md");
            assert_has(page, &format!("`{metric}`"));
        } else {
            prometheus.wait_for(metric);
        }
    }
    fs::write(&job.file, valid).unwrap();
    prometheus.wait_for("absent(logferry_dataset_problem)");

    let queries = dashboard_queries();
    for query in queries.iter().filter(|query| !query.contains("ALERTS")) {
        prometheus.wait_for(query);
    }

    load.terminate(PATIENCE).unwrap();
    prometheus.wait_for_alert("LogferryLoadStopped", "load='job'");
    prometheus.wait_for_alert("LogferryDown", "job='logferry-load'");
    prometheus.wait_for("absent(ALERTS{job='logferry-mirror'})");
    mirror.terminate(PATIENCE).unwrap();
    prometheus.wait_for_alert("LogferryMirrorStopped", "mirror='dc1'");
    for query in queries.iter().filter(|query| query.contains("ALERTS")) {
        prometheus.wait_for(query);
    }
}

fn metrics_of_the_rules() -> impl Iterator<Item = &'static str> {
    let words = RULES.split(|c: char| !c.is_alphanumeric() && c != '_');
    words.filter(|word| {
        matches!(
            word.split_once('_'),
            Some(("logferry" | "broker" | "process", _))
        )
    })
}

/// Returns the dashboard's queries, each with a comparison that drops NaN.
fn dashboard_queries() -> Vec<String> {
    let dashboard: Value = serde_json::from_str(DASHBOARD).unwrap();
    let panels = dashboard["panels"].as_array().unwrap().iter();
    panels
        .filter(|panel| panel["type"] != "row")
        .flat_map(|panel| panel["targets"].as_array().unwrap())
        .map(|target| format!("({}) > -Inf", target["expr"].as_str().unwrap()))
        .map(|query| query.replace("$__rate_interval", "1m"))
        .collect()
}

fn start_mirror(dir: &Path, source: &OurBroker, target: &OurBroker, admin: &str) -> Process {
    let file = dir.join("mirror.toml");
    let settings = format!(
        "[target]\nbrokers = ['{}']\n[admin]\nlisten = '{admin}'\n[[mirror]]\nbrokers = ['{}']\ntopics = ['t']\n",
        target.address, source.address
    );
    fs::write(&file, settings).unwrap();
    Process::start(
        "mirror",
        logferry().arg("mirror").arg(file),
        &dir.join("mirror.log"),
    )
    .unwrap()
}

/// The HTTP address of each process.
struct Addresses {
    broker: String,
    mirror: String,
    load: String,
    prometheus: String,
}

impl Addresses {
    fn free() -> Self {
        let mut ports = test_support::free_ports(4).unwrap();
        let mut next = || format!("127.0.0.1:{}", ports.pop().unwrap());
        Self {
            broker: next(),
            mirror: next(),
            load: next(),
            prometheus: next(),
        }
    }
}

struct Prometheus {
    process: Process,
    address: String,
}

impl Prometheus {
    /// Starts with the packaged settings and rules, but with short intervals and without the rules' waiting times.
    fn start(dir: &Path, addresses: &Addresses) -> Self {
        let settings = SETTINGS
            .replace("15s", "1s")
            .replace("127.0.0.1:9464", &addresses.broker)
            .replace("127.0.0.1:9465", &addresses.mirror)
            .replace("127.0.0.1:9466", &addresses.load);
        fs::write(dir.join("prometheus.yml"), settings).unwrap();
        fs::write(
            dir.join("alerts.yml"),
            RULES.replace("  for: ", "  # for: "),
        )
        .unwrap();
        let mut command = Command::new("prometheus");
        command
            .current_dir(dir)
            .args([
                "--config.file=prometheus.yml",
                "--storage.tsdb.path=samples",
            ])
            .args(["--web.listen-address", &addresses.prometheus]);
        Self {
            process: Process::start("prometheus", &command, &dir.join("prometheus.log")).unwrap(),
            address: addresses.prometheus.clone(),
        }
    }

    /// Returns the response, or null while Prometheus starts.
    fn query(&self, query: &str) -> Value {
        let output = Command::new("curl")
            .args(["--silent", "--noproxy", "*", "--max-time", "10"])
            .args(["--data-urlencode", &format!("query={query}")])
            .arg(format!("http://{}/api/v1/query", self.address))
            .output()
            .unwrap();
        serde_json::from_slice(&output.stdout).unwrap_or_default()
    }

    /// Waits until a query returns a sample.
    #[track_caller]
    fn wait_for(&self, query: &str) {
        let waited = self.process.wait_ready(PATIENCE, |_| {
            let has_sample = self.query(query)["data"]["result"][0].is_object();
            if !has_sample {
                pause(Duration::from_millis(200));
            }
            Ok(has_sample)
        });
        assert!(
            waited.is_ok(),
            "{query} returns {}\nalerts: {}\n{waited:?}",
            self.query(query),
            self.query("ALERTS")
        );
    }

    #[track_caller]
    fn wait_for_alert(&self, name: &str, label: &str) {
        self.wait_for(&format!(
            "ALERTS{{alertname='{name}', alertstate='firing', {label}}}"
        ));
    }
}
