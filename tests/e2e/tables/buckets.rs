//! Tables in object storage, by the rules of docs/internals/bucket-protocol.md.

mod access;
mod backup;
mod catalogs;
mod causes;
mod connect_sink;
mod faults;
mod roles;
mod trino;

use std::path::Path;

use serde_json::json;
use test_support::{HttpProxy, HttpRequest, RestCatalog, S3Kind, S3Server};

use super::{Fixture, KEEP_ONE_SNAPSHOT, SHORT_LEASE, TABLE};
use crate::harness::{Job, asleep_at, assert_success, events, files_below, spawn, wake};

/// Files in which a search finds each value, and bad records that are kept.
pub(super) const SEARCHABLE: &str = "[output.parquet]\ncompression = 'none'\n[records]\nbad_records = 'reject'\n[limits]\nmax_rejected_percent = 100\n";

fn minio() -> S3Server {
    S3Server::start(S3Kind::Minio).unwrap()
}

impl Fixture {
    /// Moves the dataset to `s3://lake/NAME`.
    pub(super) fn in_bucket(mut self, server: &S3Server, name: &str) -> Self {
        let dataset = format!("s3://lake/{name}");
        self.job.edit(&self.job.dataset, &dataset);
        self.table[0] += &format!("#{}", json!(server.iceberg_properties()));
        self.table[1] = self.table[1].replace(&self.job.dataset, &dataset);
        self.job.dataset = dataset;
        for (name, value) in server.variables() {
            self.job.set(name, &value);
        }
        self
    }

    /// Sends the job's requests to `answer`, together with the server's address.
    pub(super) fn behind(
        &mut self,
        server: &S3Server,
        answer: impl Fn(HttpRequest, &str) -> Vec<u8> + Send + Sync + 'static,
    ) -> HttpProxy {
        let address = server.address();
        let proxy = HttpProxy::start(move |request| answer(request, &address)).unwrap();
        self.job.set("AWS_ENDPOINT_URL_S3", &proxy.url());
        proxy
    }
}

pub(super) fn keys_holding(server: &S3Server, value: &str) -> Vec<String> {
    let mut keys = server.keys().unwrap();
    keys.retain(|key| {
        String::from_utf8_lossy(&server.request("GET", key, &[]).unwrap()).contains(value)
    });
    keys
}

/// Copies all objects into a directory.
pub(super) fn download(server: &S3Server, directory: &Path) {
    for key in server.keys().unwrap() {
        let file = directory.join(key.replace("%3D", "="));
        server
            .request(
                "GET",
                &key,
                &["--create-dirs", "-o", file.to_str().unwrap()],
            )
            .unwrap();
    }
}

fn data_keys(server: &S3Server) -> Vec<String> {
    server
        .keys()
        .unwrap()
        .into_iter()
        .filter(|key| key.contains("/data/"))
        .collect()
}

/// `keys` replace the administrator's.
fn every_command_works(server: &S3Server, fixture: Fixture, keys: Option<&[String; 3]>) {
    let mut fixture = fixture.in_bucket(server, "views");
    if let Some(keys) = keys {
        access::set_keys(&mut fixture.job, keys);
    }
    assert!(fixture.add().prints("check", &[]).contains("claimed"));
    fixture.load_runs(3);
    fixture.prove("loaded");
    assert_eq!(fixture.stored_numbers(), fixture.numbers());
    fixture.run("rewind", &["--to", "1"]).expect(0);
    fixture.load_runs(1);
    assert_ne!(
        fixture.run("maintain", &KEEP_ONE_SNAPSHOT).expect(0).json["merged_files"],
        0
    );
    fixture.prove("rewound and merged");
    assert_eq!(
        fixture.job.status()["table"]["files"],
        data_keys(server).len()
    );

    let private = [
        json!({"n": 100, "name": "Private"}),
        json!({"n": "bad", "name": "Private"}),
        json!({"n": "bad", "name": "stays"}),
    ];
    fixture.broker.add(&private);
    fixture.job.load().expect(0);
    fixture.broker.add(&private);
    fixture.kill_at("publish.before", "load", &[]);
    let erase = ["--field", "name", "--value", "Private", "--execute"];
    assert_eq!(fixture.run("erase", &erase).expect(0).json["rejected"], 1);
    fixture.run("maintain", &KEEP_ONE_SNAPSHOT).expect(0);
    assert_eq!(keys_holding(server, "Private"), [""; 0]);
    assert_eq!(keys_holding(server, "stays").len(), 1);
    assert!(
        fixture
            .job
            .prints("files", &["--rejected"])
            .contains("/rejected/run=000006/2-")
    );
    assert!(fixture.job.prints("retry", &["--dry-run"]).contains("1 "));
    for name in ["history", "schema", "check"] {
        fixture.job.prints(name, &[]);
    }
    fixture.prove("erased");
}

#[test]
#[ignore = "further cases: tests/long further"]
fn long_further_every_command_works_by_path_on_seaweedfs() {
    every_command_works(
        &S3Server::start(S3Kind::SeaweedFs).unwrap(),
        Fixture::new(&[SHORT_LEASE, TABLE, SEARCHABLE].concat()),
        None,
    );
}

#[test]
fn every_command_works_in_a_catalog_on_minio_under_the_manuals_policy() {
    let server = minio();
    let catalog = RestCatalog::in_bucket(&server).unwrap();
    let page = test_support::page("docs/reference/object-storage.md")
        .replace("raw/page_views", "db/t")
        .replace("page_views", "views");
    let policy: serde_json::Value = serde_json::from_str(
        page.split("```")
            .find_map(|block| block.strip_prefix("json\n"))
            .unwrap(),
    )
    .unwrap();
    let keys = server
        .temporary_keys(&policy["Statement"].to_string())
        .unwrap();
    every_command_works(
        &server,
        Fixture::in_catalog(&catalog.url(), "db.t", SEARCHABLE),
        Some(&keys),
    );
    assert!(
        data_keys(&server)
            .iter()
            .all(|key| key.starts_with("lake/warehouse/db/t/"))
    );
}

#[test]
fn a_killed_load_is_resumed_and_a_paused_one_publishes_nothing_twice() {
    let server = minio();
    let mut fixture = Fixture::new(SHORT_LEASE).in_bucket(&server, "views");
    fixture.load_runs(1);
    fixture.add();
    fixture.kill_at("task.done", "load", &[]);
    let written = data_keys(&server);
    fixture.job.load().expect(0);
    assert_eq!(data_keys(&server), written);
    for step in [
        "staging.made",
        "plan.written",
        "task.reported",
        "publish.before",
        "publish.after",
        "table.metadata_written",
    ] {
        fixture.add();
        fixture.kill_at(step, "load", &[]);
        let sleeper = asleep_at(fixture.add().load_command(&[]), step);
        fixture.load_runs(1);
        fixture.run("maintain", &KEEP_ONE_SNAPSHOT).expect(0);
        let woken = wake(sleeper);
        assert!(matches!(woken.code, 0 | 75), "{step}: {woken:?}");
    }
    fixture.run("maintain", &KEEP_ONE_SNAPSHOT).expect(0);
    fixture.prove("all steps");
    assert_eq!(
        fixture.job.status()["table"]["files"],
        data_keys(&server).len()
    );
}

#[test]
fn a_load_whose_number_or_files_are_taken_begins_again() {
    let server = minio();
    // The erasure waits for the paused load until its lease has expired.
    let mut fixture = Fixture::new("[engine]\nlease_timeout = '3s'\n").in_bucket(&server, "views");
    fixture.load_runs(1);
    let sleeper = asleep_at(fixture.add().load_command(&[]), "publish.before");
    fixture.run("erase", &["--field", "n", "--value", "999", "--execute"]);
    wake(sleeper).expect(0).warns(&["has published run=000002"]);
    let sleeper = asleep_at(fixture.add().load_command(&[]), "task.done");
    server
        .request("DELETE", &data_keys(&server).pop().unwrap(), &[])
        .unwrap();
    wake(sleeper).expect(0).warns(&["was deleted"]);
    fixture.prove("twice again");
}

#[test]
fn a_lost_manifest_stops_loads_until_it_is_given_up() {
    let server = minio();
    let mut fixture = Fixture::new("").in_bucket(&server, "views");
    fixture.load_runs(3);
    server
        .request("DELETE", "lake/views/run%3D000003/_manifest.json", &[])
        .unwrap();
    fixture.add().load().expect(1).says(&["--missing"]);
    fixture.run("prune", &["--missing", "--execute"]).expect(0);
    fixture.load_runs(1);
    assert_eq!(fixture.numbers(), Vec::from_iter(0..fixture.records));
}

#[test]
fn a_forgotten_scheme_a_bucket_in_the_endpoint_and_an_empty_secret_are_named() {
    let mut fixture = Fixture::new(
        "[s3]\nendpoint = 'http://127.0.0.1:1/lake'\naccess_key_id = 'a'\nsecret_access_key_file = '/dev/null'\n",
    );
    let job = fixture.add();
    job.load().expect(0).warns(&["begins with s3://"]);
    job.edit(&job.dataset, "s3://lake/views");
    job.load().expect(2).says(&["without the bucket"]);
    job.edit(":1/lake", ":1");
    job.load().expect(2).says(&["is empty"]);
}

#[test]
fn the_stored_sample_opens() {
    let (server, sample) = (minio(), Path::new("tests/samples/bucket-1"));
    for file in files_below(sample) {
        let key = file
            .strip_prefix(sample)
            .unwrap()
            .to_str()
            .unwrap()
            .replace('=', "%3D");
        server
            .request("PUT", &key, &["-T", file.to_str().unwrap()])
            .unwrap();
    }
    let mut fixture = Fixture::new(TABLE).in_bucket(&server, "views");
    fixture.records = 30;
    fixture.prove("as stored");
    assert_eq!(
        fixture.run("files", &["--rejected"]).expect(0).json["rows"],
        1
    );
    fixture
        .run("erase", &["--field", "n", "--value", "0", "--execute"])
        .expect(0);
    assert_eq!(fixture.stored_numbers(), Vec::from_iter(1..30));
}

#[test]
#[ignore = "further cases: tests/long further"]
fn long_further_a_table_moves_from_hdfs_while_a_producer_writes() {
    let server = minio();
    let mut new = Fixture::new(TABLE).in_bucket(&server, "views");
    let old = Job::on_hdfs(&new.broker.address, "t", TABLE);
    new.job.set(
        "HADOOP_CONF_DIR",
        test_support::hdfs().conf_dir().to_str().unwrap(),
    );
    new.add();
    let mut records = new.records;
    std::thread::scope(|scope| {
        let moving = scope.spawn(|| {
            for _ in 0..2 {
                old.load().expect(0);
                old.load().expect(0);
                old.prints("maintain", &KEEP_ONE_SNAPSHOT);
                old.load().expect(0);
                let converted = new.run("convert", &["--from", &old.dataset]).expect(0);
                assert!(!converted.stderr.contains("compare both"), "{converted:?}");
            }
            new.job.load().expect(0);
        });
        while !moving.is_finished() && records < 9_000 {
            new.broker.add(&events(records, records + 3, 900));
            records += 3;
        }
    });
    new.records = records;
    new.job.load().expect(0);
    new.prove("moved");
}

#[test]
fn two_jobs_share_a_dataset_and_retry_brings_rejects_in() {
    let server = minio();
    let mut one = Fixture::new(SEARCHABLE).in_bucket(&server, "views");
    let other = Fixture::new(SEARCHABLE).in_bucket(&server, "views");
    other.job.edit(&other.broker.address, &one.broker.address);
    other.job.edit("[source]", "name = 'other'\n[source]");
    other.job.edit("[\"t\"]", "['u']");
    one.broker.create_topic("u", 1, &[]);
    one.load_runs(1);
    for _ in 0..3 {
        one.broker.produce("u", 0, &events(0, 6, 9));
        let loading = spawn(other.job.load_command(&[]));
        one.load_runs(1);
        assert_success(&loading.wait_with_output().unwrap());
    }
    one.broker.add(&[json!({"name": "no number"})]);
    assert_eq!(one.job.load().expect(0).rows(), 0);
    one.job.edit("type='int64', nullable=false", "type='int64'");
    one.job.prints("retry", &[]);
    assert_eq!(one.job.verify()["table"]["rows"], 7 * 6 + 1);
}

#[test]
fn two_thousand_open_groups_stay_within_the_memory() {
    let server = minio();
    let more = "[grouping]\nkeys = [{name='k', column='name'}]\n[engine]\nmemory = '256MiB'\n[limits]\nmax_groups = 2000\n";
    let fixture = Fixture::new(more).in_bucket(&server, "views");
    fixture.broker.add(&Vec::from_iter(
        (0..20_000).map(|n| json!({"n": n, "name": (n % 2_000).to_string()})),
    ));
    let load = asleep_at(fixture.job.load_command(&[]), "table.marked");
    let peak = test_support::probe::usage(load.id())
        .unwrap()
        .peak_rss_bytes;
    assert_eq!(wake(load).expect(0).rows(), 20_000);
    assert_eq!(data_keys(&server).len(), 2_000);
    assert!(peak < 256 << 20, "{peak} bytes");
}

fn run_remote_tasks(job: &Job, server: &S3Server) {
    let lines = job.dir.path().join("tasks");
    std::fs::write(&lines, job.prints("load", &["--create", "--plan-only"])).unwrap();
    let mut task = crate::harness::logferry();
    task.args(["load", "task"])
        .envs(server.variables())
        .env("AWS_ENDPOINT_URL_S3", "http://127.0.0.1:1");
    assert_success(
        &task
            .stdin(std::fs::File::open(lines).unwrap())
            .output()
            .unwrap(),
    );
}

#[test]
fn a_task_elsewhere_gets_the_endpoint_but_no_secret() {
    let server = minio();
    let mut fixture = Fixture::new("").in_bucket(&server, "views");
    run_remote_tasks(fixture.add(), &server);
    assert_eq!(keys_holding(&server, S3Server::SECRET), [""; 0]);
    let written = data_keys(&server);
    fixture.job.load().expect(0);
    assert_eq!(data_keys(&server), written);
    fixture.prove("assembled");
}

/// Counts the requests of a load after so many runs, of which all but a few are copies of one manifest.
fn a_small_load_makes_at_most_100_requests(runs: u64) {
    use loader_dataset::{envelope, layout::RunNumber, manifest::Manifest};
    let server = minio();
    let mut fixture = Fixture::new("[completeness]\ngrace = '5m'\n").in_bucket(&server, "views");
    fixture.load_runs(12);
    let read = |key: &str| {
        server
            .request("GET", &format!("lake/views/{key}"), &[])
            .unwrap()
    };
    let write = |key: &str, text: &str| {
        drop(
            server
                .request(
                    "PUT",
                    &format!("lake/views/{key}"),
                    &["--data-binary", text],
                )
                .unwrap(),
        );
    };
    let mut run: Manifest = envelope::decode(&read("run%3D000012/_manifest.json")).unwrap();
    run.number = RunNumber(runs);
    write(
        &format!("run%3D[000013-{runs:06}]/_manifest.json"),
        str::from_utf8(&envelope::encode(&run).unwrap()).unwrap(),
    );
    for name in ["last", "followed"] {
        write(&format!(".logferry/{name}"), &runs.to_string());
    }
    let metadata = format!(
        "_iceberg/metadata/v{}.metadata.json",
        String::from_utf8(read("_iceberg/metadata/version-hint.text")).unwrap()
    );
    write(
        &metadata,
        &String::from_utf8(read(&metadata))
            .unwrap()
            .replace(r#"\"run\":12"#, &format!(r#"\"run\":{runs}"#)),
    );
    let proxy = fixture.behind(&server, |request, server| request.forward(server));
    assert_eq!(
        fixture.add().load().expect(0).manifest()["number"],
        runs + 1
    );
    let requests = proxy.take_lines();
    println!("run {}: {} requests", runs + 1, requests.len());
    assert!(
        requests.len() <= 100 && !requests.concat().contains("continuation"),
        "{requests:#?}"
    );
    assert_eq!(fixture.numbers().len(), 78);
}

#[test]
fn requests_do_not_grow_beyond_one_page_of_runs() {
    a_small_load_makes_at_most_100_requests(1_100);
}

#[test]
#[ignore = "The requests of the 8,760th load into a bucket are counted. Run: tests/long bucket_requests"]
fn long_bucket_requests() {
    a_small_load_makes_at_most_100_requests(8_759);
}

#[test]
fn a_current_state_table_and_a_backup_live_in_a_bucket() {
    let server = minio();
    super::current::follows_a_compacted_topic(
        &Fixture::new(&[SHORT_LEASE, TABLE, super::current::CURRENT].concat())
            .in_bucket(&server, "changes"),
    );
    let mut backup = Fixture::new(crate::maintenance::restore::RAW).in_bucket(&server, "backup");
    backup.load_runs(2);
    assert_eq!(
        backup.run("restore", &["--into=copy"]).expect(0).json["records"],
        12
    );
}
