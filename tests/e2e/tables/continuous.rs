//! `load --every`, and the waiting between loads and repairs.

mod endurance;

use std::fs;
use std::io::{BufRead as _, BufReader};
use std::process::{Child, Command};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use rustix::process::Signal;
use serde_json::Value;
use tempfile::NamedTempFile;
use test_support::{HttpProxy, S3Kind, S3Server, process, wait_until};

use super::{Fixture, TABLE, table_name};
use crate::harness::{Job, Loaded, asleep_at, assert_has, pause, spawn, wait, wake};

const PATIENCE: Duration = Duration::from_secs(120);

/// A `load --every` that is killed when dropped.
struct Service {
    child: Child,
    output: NamedTempFile,
    address: String,
}

impl Service {
    fn start(job: &Job, more: &[&str]) -> Self {
        Self::with_interval(job, "200ms", more)
    }

    fn with_interval(job: &Job, every: &str, more: &[&str]) -> Self {
        let address = format!("127.0.0.1:{}", test_support::free_ports(1).unwrap()[0]);
        let output = NamedTempFile::new().unwrap();
        let file = || output.as_file().try_clone().unwrap();
        let mut load = job.command("load");
        load.args(["--create", "--every", every, "--listen", &address])
            .args(more);
        let child = load.stdout(file()).stderr(file()).spawn().unwrap();
        Self {
            child,
            output,
            address,
        }
    }

    fn output(&self) -> String {
        fs::read_to_string(&self.output).unwrap()
    }

    #[track_caller]
    fn wait_until(&self, condition: impl FnMut() -> bool) {
        assert!(wait_until(PATIENCE, condition).is_ok(), "{}", self.output());
    }

    #[track_caller]
    fn prints(&self, text: &str) {
        self.wait_until(|| self.output().contains(text));
    }

    fn page(&self, page: &str) -> String {
        let mut curl = Command::new("curl");
        curl.args([
            "-s",
            "--noproxy",
            "*",
            &format!("http://{}/{page}", self.address),
        ]);
        String::from_utf8(curl.output().unwrap().stdout).unwrap()
    }

    #[track_caller]
    fn serves(&self, page: &str, text: &str) {
        self.wait_until(|| self.page(page).contains(text));
    }

    /// Adds records, and waits until the table has them.
    #[track_caller]
    fn loads_more(&self, table: &mut Fixture) {
        table.add();
        self.wait_until(|| {
            pause(Duration::from_millis(100));
            table.run("status", &[]).json["table"]["rows"] == table.records
        });
    }

    fn stop(mut self) {
        process::send(self.child.id(), Signal::TERM).unwrap();
        wait_until(PATIENCE, || self.child.try_wait().unwrap().is_some()).unwrap();
        assert!(self.child.wait().unwrap().success(), "{}", self.output());
    }
}

impl Drop for Service {
    fn drop(&mut self) {
        drop(self.child.kill());
        drop(self.child.wait());
    }
}

#[test]
fn a_loop_loads_merges_packs_and_runs_a_hook_for_each_run() {
    let calls = NamedTempFile::new().unwrap();
    let mut table = Fixture::new(&format!(
        "[iceberg]\nmaintain_runs = 2\npack_runs = 2\n[hooks]\non_success = 'echo $LOAD_PUBLISHED >>{}'\n",
        calls.path().display()
    ));
    let service = Service::start(&table.job, &[]);
    service.wait_until(|| {
        service.loads_more(&mut table);
        service.output().contains("packed ") && service.output().contains("files into")
    });
    service.serves("readyz", "ready");
    service.serves("metrics", "logferry_load_problems{load=\"job\"} 0");
    service.stop();
    table.prove("after the loop");
    assert_eq!(
        fs::read_to_string(calls).unwrap(),
        "1\n".repeat(table.job.runs().try_into().unwrap())
    );
}

#[test]
fn a_loop_with_a_backlog_still_maintains_its_table_and_reports_a_failing_hook() {
    let table = Fixture::new(
        "[iceberg]\nmaintain_runs = 3\n[limits]\nmax_offsets_per_partition = 1\n[hooks]\non_success = 'exit 3'\n",
    );
    table.broker.add(&crate::harness::events(0, 9, 100));
    let service = Service::with_interval(&table.job, "10ms", &[]);
    service.prints("has run=000009");
    assert_has(
        service.output().split("run=000008").next().unwrap(),
        "merged 4 files into 1",
    );
    service.serves("readyz", "`hooks.on_success` failed");
}

#[test]
fn status_shows_a_loops_failed_hook_through_idle_turns_until_it_succeeds() {
    let mut table = Fixture::new("[iceberg]\n[hooks]\non_success = 'false'\n");
    let service = Service::start(table.add(), &[]);
    let has_failed = |status: &Value| status["problems"][0]["name"] == "reporting-failed";
    service.serves("readyz", "[reporting-failed]");

    // The turn that finds nothing to do runs no hook.
    let is_idle =
        |status: Value| status["last_load_ms"].as_i64() > status["planned_at_ms"].as_i64();
    service.wait_until(|| is_idle(table.job.status()));
    assert!(has_failed(&table.job.status()));

    table.job.edit("'false'", "'true'");
    service.loads_more(&mut table);
    service.wait_until(|| !has_failed(&table.job.status()));
}

#[test]
fn a_failing_maintenance_runs_the_hook_once_while_loads_go_on() {
    let calls = NamedTempFile::new().unwrap();
    let mut table = Fixture::new(&format!(
        "[iceberg]\nmaintain_runs = 1\nmin_age = '0s'\n[hooks]\non_failure = 'echo $LOAD_EXIT >>{}'\n",
        calls.path().display()
    ));
    table.add();
    table.job.load().expect(0);
    for file in crate::harness::files_below(table.job.dataset.as_ref()) {
        if file
            .extension()
            .is_some_and(|extension| extension == "parquet")
        {
            fs::write(file, "damaged").unwrap();
        }
    }

    let service = Service::start(&table.job, &[]);
    service.wait_until(|| {
        service.loads_more(&mut table);
        service.output().matches("cannot maintain").count() >= 2
    });
    service.serves("readyz", "the last maintenance failed with 65");
    assert_eq!(fs::read_to_string(calls).unwrap(), "76\n");
}

#[test]
fn a_loop_that_cannot_keep_up_is_not_ready() {
    let table = Fixture::new(
        "[iceberg]\n[limits]\nmax_offsets_per_partition = 1\n[health]\nmax_age = '2s'\n",
    );
    table.broker.add(&crate::harness::events(0, 1_000, 1_000));
    let service = Service::start(&table.job, &[]);
    service.serves("readyz", "[falling-behind]");
    service.serves(
        "metrics",
        "name=\"falling-behind\",severity=\"critical\"} 1",
    );
    service.serves("metrics", "logferry_dataset_lag_records{");
}

#[test]
fn one_time_flags_and_frequent_plain_loads_are_refused() {
    let job = Job::new("127.0.0.1:1", "t", "");
    job.load_with(&["--every=10s"])
        .expect(2)
        .says(&["plain dataset", "--every 5m"]);
    job.load_with(&["--every=0s"]).expect(2).says(&["--every"]);
    for flag in [
        "--accept-gap",
        "--accept-table",
        "--accept-cluster",
        "--skip=t-0@0..1",
        "--continue-at=f",
        "--plan-only",
        "--on=yarn",
    ] {
        assert_has(
            &job.load_with(&["--every=1h", flag]).expect(2).stderr,
            "cannot be used with",
        );
    }
}

#[test]
fn an_invalid_edit_pauses_the_loop_and_a_valid_one_applies() {
    let mut table = Fixture::new(TABLE);
    let service = Service::start(&table.job, &[]);
    service.loads_more(&mut table);
    table.job.edit("[iceberg]", "[icebreg]");
    service.serves("readyz", "loading pauses");
    service.prints("icebreg");
    service.prints("6 rows in");
    let runs = || service.output().matches(" rows in ").count();
    pause(Duration::from_secs(1));
    let before = runs();
    table.add();
    pause(Duration::from_secs(1));
    assert_eq!(runs(), before);
    table.job.edit(
        "[icebreg]",
        "[limits]\nmax_offsets_per_partition = 5\n[iceberg]",
    );
    service.prints("5 rows in");
    service.loads_more(&mut table);
    service.serves("readyz", "ready");
}

/// `set_away` begins and ends an outage.
fn outlive(table: &mut Fixture, set_away: impl Fn(&mut Fixture, bool)) {
    let service = Service::start(&table.job, &["--max-age=2s"]);
    service.loads_more(table);
    // The table has the rows before the turn ends, and only a turn that has ended has an age.
    service.serves("metrics", "logferry_load_exit_code{load=\"job\"} 0");
    set_away(table, true);
    service.wait_until(|| service.output().matches("\nerror: ").count() >= 3);
    // A run may still be published before its catalog is missed.
    service.wait_until(|| {
        let page = service.page("readyz");
        page.contains("is older than 2s") || page.contains("[table-unusable]")
    });
    set_away(table, false);
    service.loads_more(table);
    service.serves("metrics", "logferry_load_exit_code{load=\"job\"} 0");
    service.stop();
    table.prove("after the outage");
}

/// Returns a proxy, and the switch that makes it close all connections.
fn switchable_proxy(server: String) -> (HttpProxy, impl Fn(&mut Fixture, bool)) {
    let switch = Arc::new(AtomicBool::new(false));
    let is_away = Arc::clone(&switch);
    let proxy = HttpProxy::start(move |request| match is_away.load(Ordering::SeqCst) {
        true => Vec::new(),
        false => request.forward(&server),
    });
    (proxy.unwrap(), move |table: &mut Fixture, is_away| {
        switch.store(is_away, Ordering::SeqCst);
        table.add();
    })
}

#[test]
fn a_loop_outlives_its_broker() {
    let mut table = Fixture::new(TABLE);
    table.job.edit(
        "[source]",
        "[source]\nretry_deadline = '1s'\nrequest_timeout = '1s'",
    );
    outlive(&mut table, |table, is_away| match is_away {
        true => table.broker.kill(),
        false => table.broker.start_without_settings(),
    });
}

#[test]
fn a_loop_outlives_its_catalog() {
    let (proxy, set_away) = switchable_proxy(test_support::rest_catalog().address());
    let mut table = Fixture::in_catalog(&proxy.url(), &table_name(), "");
    table.job.edit("300ms", "1m");
    outlive(&mut table, set_away);
}

mod buckets {
    use super::*;

    #[test]
    fn a_loop_outlives_its_store() {
        let server = S3Server::start(S3Kind::Minio).unwrap();
        let (proxy, set_away) = switchable_proxy(server.address());
        let mut table =
            Fixture::new("[engine]\nstore_patience = '1s'\n").in_bucket(&server, "away");
        table.job.set("AWS_ENDPOINT_URL_S3", &proxy.url());
        outlive(&mut table, set_away);
    }

    #[test]
    #[ignore = "The requests of a continuous load without new records are counted. Run: tests/long idle_loop"]
    fn long_idle_loop_makes_few_requests() {
        let server = S3Server::start(S3Kind::Minio).unwrap();
        let mut table = Fixture::new("").in_bucket(&server, "idle");
        let proxy = table.behind(&server, |request, server| request.forward(server));
        let service = Service::start(&table.job, &[]);
        service.loads_more(&mut table);
        service.loads_more(&mut table);
        pause(Duration::from_secs(20));
        drop(proxy.take_lines());
        pause(Duration::from_secs(120));
        let requests = proxy.take_lines();
        println!("{} requests in two minutes", requests.len());

        // Two checks for changes may take ten requests each. The health is read only every five minutes, with up to 30.
        let readings = requests.iter().filter(|line| line.ends_with("/failed"));
        let readings = readings.count();
        assert!(readings <= 1, "{requests:#?}");
        let most = 20 + 30 * readings;
        assert!((1..=most).contains(&requests.len()), "{requests:#?}");
        table.job.prints("status", &["--max-age=70s"]);
    }
}

#[test]
fn two_loops_and_a_single_load_share_a_dataset() {
    let mut table = Fixture::new("[iceberg]\nmaintain_runs = 2\npack_runs = 2\n");
    table.load_runs(1);
    let services = [(); 2].map(|()| Service::start(&table.job, &[]));
    for _ in 0..8 {
        let loaded = table.add().load();
        assert!(matches!(loaded.code, 0 | 75), "{loaded:?}");
    }
    for service in services {
        service.loads_more(&mut table);
        service.stop();
    }
    table.prove("after the races");
}

#[test]
fn a_standby_loads_only_after_the_active_loop_has_gone() {
    let mut table = Fixture::new(TABLE);
    let active = Service::start(&table.job, &["--standby"]);
    active.prints("elected");
    let standby = Service::start(&table.job, &["--standby"]);
    standby.prints("standing by");
    standby.serves("metrics", "logferry_load_active{load=\"job\"} 0");
    active.loads_more(&mut table);
    assert_eq!(standby.output(), "standing by\n");
    active.stop();
    standby.loads_more(&mut table);
}

/// Starts a command, and returns when it says that it waits.
fn waiting(command: Command) -> Child {
    let mut child = spawn(command);
    let mut lines = BufReader::new(child.stderr.as_mut().unwrap()).lines();
    assert!(lines.any(|line| line.unwrap().contains("waiting for")));
    child
}

#[test]
fn loads_and_repairs_wait_for_each_other() {
    let mut table = Fixture::new(TABLE);
    table.load_runs(2);
    let rewind = asleep_at(table.command("rewind", &["--to=1"]), "rewind.checked");
    let load = waiting(table.add().load_command(&[]));
    wake(rewind).expect(0);
    assert_eq!(Loaded::from(wait(load, PATIENCE)).expect(0).rows(), 12);
    for (name, more) in [
        ("rewind", &["--to=1"][..]),
        ("retry", &[]),
        ("erase", &["--field=n", "--value=35", "--execute"]),
    ] {
        let load = asleep_at(table.add().load_command(&[]), "publish.before");
        let repair = waiting(table.command(name, more));
        wake(load).expect(0);
        Loaded::from(wait(repair, PATIENCE)).expect(0);
    }
    assert_eq!(table.numbers(), Vec::from_iter(0..35));
}

#[test]
fn check_says_when_a_table_without_a_catalog_fills_its_directory() {
    let table = Fixture::new("");
    let job = Job::on_hdfs(&table.broker.address, "t", TABLE);
    assert_has(&job.prints("check", &["--every=10s"]), "within 121 days");
    assert!(!job.prints("check", &[]).contains("iceberg.catalog"));
}
