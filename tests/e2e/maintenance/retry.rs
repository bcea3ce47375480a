//! `logferry retry`: each rejected record comes back once, whatever happens around it.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use serde_json::{Value, json};

use crate::harness::{
    Job, Loaded, OurBroker, asleep_at, assert_has, assert_success, at_time, events, files_below,
    now_ms, produce, seeds, wake,
};
use crate::rng::Rng;
use crate::tables::clients::pyiceberg;

/// The fail-points that a retry passes.
pub(crate) const STEPS: &[&str] = &[
    "staging.made",
    "plan.written",
    "retry.tried",
    "task.started",
    "task.reported",
    "retry.written",
    "assemble.file_moved",
    "assemble.manifest_in",
    "publish.before",
    "publish.after",
    "staging.before_discard",
];
const KINDS: [&str; 2] = ["", "[iceberg]\nmin_age = '0s'\n"];
const ERASE: [&str; 5] = ["--field", "n", "--value", "3", "--execute"];

/// A topic in which the offsets that end in 3 have a number as their name, and those that end in 7 a text as `n`.
struct Fixture {
    broker: OurBroker,
    job: Job,
    end: u64,
}

impl Fixture {
    /// Loads two runs of 20 records.
    fn new(more: &str) -> Self {
        let broker = OurBroker::start();
        broker.create_topic("t", 1, &[]);
        let job = Job::new(
            &broker.address,
            "t",
            &format!(
                "[output.parquet]\ncompression = 'none'\n[quarantine]\n[engine]\nlease_timeout = '20s'\n[records]\nmisfits = 'bad'\n{more}"
            ),
        );
        job.edit("[schema]", "[schema]\nrest_column = '_rest'");
        let mut fixture = Self {
            broker,
            job,
            end: 0,
        };
        for _ in 0..2 {
            fixture.add().load().expect(0);
        }
        fixture
    }

    fn add(&mut self) -> &Job {
        let spoil = |(n, event): (u64, String)| match n % 10 {
            3 => event.replace(&format!(r#""event {n}""#), &format!("777000{n}777")),
            7 => event.replace(&format!(r#""n":{n}"#), r#""n":"seven""#),
            _ => event,
        };
        self.broker.add(&Vec::from_iter(
            (self.end..)
                .zip(events(self.end, self.end + 20, 15))
                .map(spoil),
        ));
        self.end += 20;
        &self.job
    }

    /// A retry that lets the wrong names in. Loads still reject them.
    fn command(&self, more: &[&str]) -> std::process::Command {
        let mut command = self.job.command("retry");
        command
            .args(more)
            .arg("--json")
            .env("LOGFERRY__JOB__RECORDS__MISFITS", "rest");
        command
    }

    #[track_caller]
    fn retry(&self) -> Value {
        Loaded::from(self.command(&[]).output().unwrap())
            .expect(0)
            .json
    }

    fn retry_killed_at(&self, step: &str) -> bool {
        self.command(&[])
            .env("FAILPOINTS", format!("{step}=return(kill)"))
            .output()
            .unwrap()
            .status
            .code()
            .is_none()
    }

    /// The offsets of the rows, as another program reads them.
    fn offsets(&self) -> Vec<u64> {
        let table = format!("{}/_iceberg", self.job.dataset);
        let rows = match Path::new(&table).try_exists().unwrap() {
            true => pyiceberg(&json!(["", table, "select", ["_offset"]])),
            false => self.job.select("_offset"),
        };
        rows.as_array()
            .unwrap()
            .iter()
            .map(|row| row[0].as_u64().unwrap())
            .collect()
    }

    /// Asserts that all readers agree on the rows and the rejected records.
    #[track_caller]
    fn prove(&self, is_rejected: impl Fn(u64) -> bool) {
        let rows = Vec::from_iter((0..self.end).filter(|n| !is_rejected(*n)));
        assert_eq!(self.offsets(), rows);
        let (counts, rejected) = (&self.job.verify()["counts"], self.end - rows.len() as u64);
        assert_eq!(
            [&counts["rows"], &counts["rejected"]],
            [rows.len() as u64, rejected]
        );
        let files = self.job.prints("files", &["--rejected", "--json"]);
        let listed = files.lines().map(|line| {
            serde_json::from_str::<Value>(line).unwrap()["rows"]
                .as_u64()
                .unwrap()
        });
        assert_eq!(listed.sum::<u64>(), rejected);
        let answer = Loaded::from(
            self.job
                .sql(&["--no-tail"], "select count(*) as n from job")
                .output()
                .unwrap(),
        )
        .expect(0);
        assert_eq!(answer.json["n"], rows.len());
        let warning = answer
            .stderr
            .lines()
            .find(|line| line.contains("loads rejected"));
        assert_eq!(
            warning.map(|line| line.contains(&rejected.to_string())),
            (rejected > 0).then_some(true),
            "{warning:?}"
        );
    }

    fn stores(&self, below: &str, text: &str) -> bool {
        files_below(&Path::new(&self.job.dataset).join(below))
            .iter()
            .any(|file| String::from_utf8_lossy(&fs::read(file).unwrap()).contains(text))
    }
}

const fn sevens(n: u64) -> bool {
    n % 10 == 7
}

const fn threes_and_sevens(n: u64) -> bool {
    n % 10 == 3 || sevens(n)
}

#[test]
fn each_correction_brings_its_records_in_once_without_the_broker() {
    for kind in KINDS {
        let mut fixture = Fixture::new(kind);
        fixture.broker.kill();
        let tried = fixture.job.run("retry", &["--dry-run"]).expect(0).json;
        let groups = tried["reasons"]
            .as_array()
            .unwrap()
            .iter()
            .map(|group| json!([group["records"], group["example"]]));
        assert_eq!(
            Value::from_iter(groups),
            json!([[4, "t-0@3"], [4, "t-0@7"]])
        );
        assert_has(
            &fixture.job.prints("retry", &[]),
            "no record could be recovered, 8 still rejected",
        );
        assert_eq!(
            Loaded::from(fixture.command(&["--dry-run"]).output().unwrap()).json["counts"]["rows"],
            4
        );
        assert_eq!(fixture.retry()["published"], 3);
        assert_eq!(fixture.retry()["published"], Value::Null);
        fixture.prove(sevens);
        fixture.job.edit(", nullable=false", "");
        assert_eq!(fixture.retry()["counts"]["rows"], 4);
        fixture.prove(|_| false);
        assert_has(&fixture.job.prints("retry", &[]), "nothing to retry");
        assert_has(&fixture.job.prints("history", &[]), "a retry");
    }
}

#[test]
fn a_recovered_row_equals_the_row_of_a_load() {
    let broker = OurBroker::start();
    broker.create_topic("t", 2, &[]);
    assert_success(&produce(
        &broker.address,
        "t",
        &["--format", "json", "--key", "name"],
        &events(0, 8, 3),
    ));
    let [direct, retried] = ["30d", "1h"].map(|past| Job::new(&broker.address, "t", &format!("[quarantine]\n[records]\nheaders = true\n[grouping]\nevent_time = ['ts']\nmax_past = '{past}'\n")));
    direct.load().expect(0);
    assert_eq!(retried.load().expect(0).json["rejected"], 8);
    retried.edit("'1h'", "'30d'");
    // By then the records are outside the window, but they were inside it when they were loaded.
    assert_success(
        &at_time("100 days", &retried.command("retry"))
            .output()
            .unwrap(),
    );
    let columns = "columns(* exclude run)::varchar";
    assert_eq!(retried.select(columns), direct.select(columns));
}

#[test]
fn a_retry_killed_at_any_step_is_nothing_or_whole() {
    for kind in KINDS {
        let mut fixture = Fixture::new(kind);
        for step in STEPS {
            assert!(fixture.retry_killed_at(step), "{step}");
            fixture.job.verify();
            fixture.add().load().expect(0);
        }
        fixture.retry();
        fixture.prove(sevens);
    }
}

#[test]
fn a_load_rebases_on_a_retry_and_a_retry_on_nothing() {
    for kind in KINDS {
        let mut fixture = Fixture::new(kind);
        let load = asleep_at(fixture.add().load_command(&[]), "publish.before");
        fixture.job.expire_leases();
        let twin = asleep_at(fixture.command(&[]), "publish.before");
        fixture.retry();
        wake(twin).expect(75).says(&["retry again"]);
        wake(load).expect(0);
        let retry = asleep_at(fixture.command(&[]), "retry.written");
        fixture.job.hide_repairs();
        fixture.add().load().expect(0);
        wake(retry).expect(75);
        fixture.retry();
        fixture.prove(sevens);
    }
}

#[test]
fn a_rewind_makes_the_old_files_count_again_unless_one_is_gone() {
    let fixture = Fixture::new("");
    fixture.retry();
    fixture.job.run("rewind", &["--to", "2"]).expect(0);
    fixture.prove(threes_and_sevens);
    fixture.retry();
    fixture.job.run("prune", &["--keep-runs", "2"]).expect(0);
    fixture
        .job
        .run("rewind", &["--to", "2"])
        .expect(66)
        .says(&["run=000001/_rejected"]);
    fixture.job.verify();
}

#[test]
fn a_rewind_finds_recovered_rows_that_another_engine_has_rewritten() {
    let (catalog, name) = (
        test_support::rest_catalog().url(),
        crate::tables::table_name(),
    );
    let fixture = Fixture::new(&format!(
        "[iceberg]\ncatalog = '{catalog}'\ntable = '{name}'\n"
    ));
    let rows = || pyiceberg(&json!([catalog, name, "select", ["n"]]));
    let before = rows();
    fixture.retry();
    pyiceberg(&json!([catalog, name, "compact"]));
    assert_ne!(rows(), before);
    fixture.job.run("rewind", &["--to", "2"]).expect(0);
    assert_eq!(rows(), before);
}

#[test]
fn pruned_and_damaged_files_hold_no_other_back() {
    let mut fixture = Fixture::new("");
    fixture.add().load().expect(0);
    fixture.job.run("prune", &["--keep-runs", "2"]).expect(0);
    let files = fixture.job.prints("files", &["--rejected"]);
    fs::write(
        files.lines().next().unwrap().trim_start_matches("file://"),
        "damage",
    )
    .unwrap();
    let report = fixture.retry();
    assert_eq!(report["counts"]["rows"], 2);
    assert_has(&report["not_tried"].to_string(), "missing or damaged");
}

#[test]
fn an_erased_record_stays_erased_before_and_after_a_retry() {
    for erases_first in [true, false] {
        let fixture = Fixture::new("");
        if !erases_first {
            fixture.retry();
        }
        assert!(fixture.stores("", "7770003777"));
        fixture.job.run("erase", &ERASE).expect(0);
        fixture.retry();
        assert!(!fixture.stores("", "7770003777"));
        assert_eq!(
            fixture.offsets(),
            Vec::from_iter((0..40).filter(|n| *n != 3 && !sevens(*n)))
        );
        fixture.job.verify();
    }
}

#[test]
fn an_erasure_and_a_retry_notice_each_other() {
    let fixture = Fixture::new("");
    let retry = asleep_at(fixture.command(&[]), "publish.before");
    assert_eq!(
        fixture.job.run("erase", &ERASE).expect(76).json["unfinished_loads"],
        1
    );
    wake(retry).expect(0);
    let mut erase = fixture.job.command("erase");
    erase.args(ERASE);
    let erase = asleep_at(erase, "erase.alone");
    fixture
        .job
        .run("retry", &[])
        .expect(75)
        .says(&["the last step of a fix is at work"]);
    wake(erase).expect(0);
    assert!(!fixture.stores("", "7770003777"));
    fixture.job.verify();
}

#[test]
fn a_new_filter_and_a_new_mask_apply() {
    let mut fixture = Fixture::new("");
    fixture
        .job
        .set("SECRET", "a secret that is long enough to be accepted");
    fixture
        .job
        .edit("{name='name',", "{name='hashed', field='name',");
    fixture.job.edit("misfits = 'bad'", "filter = [{ field = 'n', is = [3, 13, 'seven'] }]\n[privacy]\nmask = ['name']\nsecret_env = 'SECRET'");
    assert_has(
        &fixture.retry()["not_tried"].to_string(),
        "would lose their bytes",
    );
    fixture
        .job
        .edit("[records]", "[records]\nbad_records = 'reject'");
    let counts = &fixture.retry()["counts"];
    assert_eq!(
        [&counts["rows"], &counts["filtered"], &counts["rejected"]],
        [2, 2, 4]
    );
    assert!(
        !fixture.stores("run=000003", "7770003777") && !fixture.stores("run=000003", "event 7")
    );
    assert_has(
        &fixture.retry()["not_tried"].to_string(),
        "kept none of their bytes",
    );
    fixture.job.verify();
}

#[test]
fn a_converted_dataset_retries_only_what_is_left() {
    let mut fixture = Fixture::new("bad_times = 'keep'\n");
    fixture.retry();
    fixture.broker.add(&[json!({"n": 40, "ts": now_ms() * 2})]);
    fixture.end += 1;
    fixture.job.load().expect(0);
    let old = fixture.job.dataset.clone();
    fixture.job.dataset += "-table";
    fixture.job.edit(&old, &fixture.job.dataset);
    fixture.job.edit("[quarantine]", "[iceberg]\n[quarantine]");
    fixture.job.run("convert", &["--from", &old]).expect(0);
    let undated = fixture
        .job
        .sql(&["--no-tail"], "select n from job where dt is null")
        .output()
        .unwrap();
    assert_eq!(Loaded::from(undated).expect(0).json["n"], 40);
    assert_eq!(fixture.retry()["published"], Value::Null);
    fixture.prove(sevens);
    fixture.job.edit(", nullable=false", "");
    fixture.retry();
    fixture.prove(|_| false);
}

#[test]
fn each_job_retries_its_own_cluster() {
    let (east, west) = (Fixture::new(""), Fixture::new(""));
    west.job.edit(&west.job.dataset, &east.job.dataset);
    west.job.edit("[source]", "name = 'west'\n[source]");
    west.job.load().expect(0);
    assert_has(&east.retry()["not_tried"].to_string(), "another job");
    assert_eq!(west.retry()["counts"]["rows"], 4);
}

#[test]
fn an_offset_that_one_retry_has_from_two_logs_can_be_erased() {
    let mut fixture = Fixture::new("");
    assert_success(&fixture.broker.topics(&["delete", "t"]));
    fixture.broker.create_topic("t", 1, &[]);
    fixture.add().load_with(&["--accept-gap"]).expect(0);
    assert_eq!(fixture.retry()["counts"]["rows"], 6);
    assert_eq!(fixture.job.run("erase", &ERASE).expect(0).json["rows"], 1);
    fixture.job.verify();
}

#[test]
fn a_retry_in_another_format_costs_later_loads_no_field() {
    let broker = OurBroker::holding(&[r#"{"id":1}"#, "a line"]);
    let job = Job::new(
        &broker.address,
        "t",
        "[grouping]\n[quarantine]\n# inferred\n",
    );
    job.load().expect(0);
    let usual = fs::read(&job.file).unwrap();
    job.edit(
        "# inferred",
        "[records]\nformat = 'text'\n[schema]\ncolumns = [{name='value', type='string'}]",
    );
    job.run("retry", &[])
        .expect(2)
        .says(&["schema.rest_column"]);
    job.edit("[schema]", "[schema]\nrest_column = '_rest'");
    job.run("retry", &[]).expect(0);
    fs::write(&job.file, usual).unwrap();
    broker.add(&[r#"{"id":2}"#]);
    job.load().expect(0);
    assert_eq!(
        job.select("id, value"),
        json!([[1, null], [null, "a line"], [2, null]])
    );
}

#[test]
fn an_alert_follows_the_bad_times_of_a_retry_and_a_prune_warns_of_it() {
    let broker = OurBroker::holding(&[r#"{"ts":1000}"#; 20]);
    let job = Job::new(
        &broker.address,
        "t",
        "[quarantine]\n[records]\nbad_times = 'keep'\n",
    );
    job.load().expect(76);
    broker.add(&events(0, 1, 1));
    job.load().expect(0);
    assert_has(
        &job.run("prune", &["--keep-runs", "1", "--dry-run"]).stderr,
        "under an open alert",
    );
    job.edit(", nullable=false", "");
    assert_eq!(
        job.run("retry", &[]).expect(76).json["alert"]["bad_times"],
        20
    );
    job.edit("[quarantine]", "[quarantine]\nalert_records = 20");
    job.run("retry", &[]).expect(0);
    assert!(job.status()["alert"].is_null());
}

/// Follows random commands with a model: the loaded end and the recovered offsets after each run that counts.
fn follow_the_model(seed: u64, steps: usize) {
    let (mut rng, is_table) = (Rng(seed), seed % 2 == 1);
    let mut fixture = Fixture::new(KINDS[usize::from(is_table)]);
    let mut states = vec![(1, 20, BTreeSet::new()), (2, 40, BTreeSet::new())];
    for _ in 0..steps {
        let runs = fixture.job.runs();
        match rng.below(6) {
            0 => drop(fixture.add()),
            1 => drop(fixture.retry()),
            2 | 3 => drop(fixture.retry_killed_at(rng.pick(STEPS))),
            4 if is_table => drop(fixture.job.run("maintain", &[]).expect(0)),
            _ => {
                states.truncate(1 + usize::try_from(rng.below(states.len() as u64)).unwrap());
                fixture
                    .job
                    .run("rewind", &["--to", &states.last().unwrap().0.to_string()])
                    .expect(0);
            }
        }
        let (_, end, mut recovered) = states.last().unwrap().clone();
        if fixture.job.runs() > runs && fixture.job.status()["rewind"].is_null() {
            recovered = (3..end).step_by(10).collect();
            states.push((runs + 1, end, recovered.clone()));
        }
        let loaded = fixture.job.load();
        assert!([0, 76].contains(&loaded.code), "seed {seed}: {loaded:?}");
        states.extend(
            loaded.json["run"]
                .as_u64()
                .map(|run| (run, fixture.end, recovered.clone())),
        );
        fixture.job.run("retry", &["--acknowledge"]).expect(0);
        fixture.prove(|n| threes_and_sevens(n) && !recovered.contains(&n));
    }
}

#[test]
fn loads_retries_kills_and_rewinds_agree_with_a_model() {
    follow_the_model(0, 8);
}

#[test]
#[ignore = "Loads, retries, kills, merges and rewinds are compared with a model, for ten seeds. \
            Run: tests/long retries [--seeds A..B]"]
fn long_retries() {
    seeds(0..10).for_each(|seed| follow_the_model(seed, 20));
}
