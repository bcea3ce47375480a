//! Loads and other people's jobs on a real YARN.

mod faults;

use std::collections::BTreeMap;
use std::fs;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use tempfile::TempDir;
use test_support::{Hdfs, Kdc, S3Kind, S3Server, Yarn};

use crate::harness::{
    Job, Loaded, OurBroker, assert_has, assert_success, events, files_below, logferry, spawn, wait,
};

const PATIENCE: Duration = Duration::from_secs(600);

/// A cluster, and a topic with one task for each partition.
struct Site<'a> {
    hdfs: &'a Hdfs,
    kdc: Option<&'a Kdc>,
    yarn: Yarn,
    broker: OurBroker,
    task_bytes: u64,
    /// The files of a load by the local engine.
    expected: BTreeMap<String, Vec<u8>>,
}

impl<'a> Site<'a> {
    fn start(hdfs: &'a Hdfs, kdc: Option<&'a Kdc>, tasks: i32, records: u64) -> Self {
        let broker = OurBroker::start();
        broker.create_topic("t", tasks, &[]);
        let lines = events(0, records, records / 3);
        let bytes: usize = lines.iter().map(String::len).sum();
        for partition in 0..tasks {
            let flags = [
                "--partition",
                &partition.to_string(),
                "--compression",
                "none",
            ];
            assert_success(&crate::harness::produce(
                &broker.address,
                "t",
                &flags,
                &lines,
            ));
        }
        hdfs.dfs(&["-mkdir", "-p", "/tmp"]).unwrap();
        hdfs.dfs(&["-chmod", "1777", "/tmp"]).unwrap();
        let yarn = Yarn::start(hdfs, kdc).unwrap();
        let mut site = Self {
            hdfs,
            kdc,
            yarn,
            broker,
            task_bytes: bytes as u64 * 3 / 2,
            expected: BTreeMap::new(),
        };
        let local = site.job("");
        let plan = local.load_with(&["--dry-run"]).expect(0).json;
        assert_eq!(
            plan["tasks"].as_array().unwrap().len(),
            usize::try_from(tasks).unwrap()
        );
        local.load().expect(0);
        site.expected = site.data_files(&local);
        site
    }

    /// A job with containers of 512 MiB. `more` continues the table `[yarn]`.
    fn job(&self, more: &str) -> Job {
        let mut text = format!(
            "[limits]\ntask_bytes = {}\n[engine]\nlease_timeout = '10s'\n",
            self.task_bytes
        );
        text.extend(
            self.kdc
                .map(|kdc| format!("[hadoop]\nkeytab = {:?}\n", kdc.keytab("alice"))),
        );
        text += &format!(
            "[yarn]\nmapred = {:?}\nmemory = '512MiB'\n{more}\n",
            self.yarn.mapred()
        );
        let dataset = format!(
            "{}/tmp/{}",
            self.hdfs.uri(),
            test_support::random_topic("it is")
        );
        let mut job = Job::at(
            TempDir::new().unwrap(),
            &self.broker.address,
            &["t"],
            dataset,
            &text,
        );
        job.set("HADOOP_CONF_DIR", self.yarn.conf_dir().to_str().unwrap());
        if let Some(kdc) = self.kdc {
            job.set("KRB5_CONFIG", kdc.krb5_conf().to_str().unwrap());
        }
        job
    }

    /// Returns the path of a job's dataset as Hadoop's shell takes it.
    fn path(&self, job: &Job) -> String {
        job.dataset
            .strip_prefix(&self.hdfs.uri())
            .unwrap()
            .to_owned()
    }

    fn data_files(&self, job: &Job) -> BTreeMap<String, Vec<u8>> {
        let copy = job.dir.path().join("copy");
        self.hdfs
            .dfs(&[
                "-get",
                &format!("{}/run=000001", self.path(job)),
                copy.to_str().unwrap(),
            ])
            .unwrap();
        let files = files_below(&copy)
            .into_iter()
            .filter(|file| file.extension().is_some_and(|end| end == "parquet"));
        files
            .map(|file| {
                (
                    file.strip_prefix(&copy).unwrap().display().to_string(),
                    fs::read(file).unwrap(),
                )
            })
            .collect()
    }

    /// Asserts that the job's dataset equals the local engine's, and that no scratch file is left.
    #[track_caller]
    fn assert_complete(&self, job: &Job) {
        assert!(
            !self.expected.is_empty() && self.data_files(job) == self.expected,
            "the files differ"
        );
        job.verify();
        self.assert_tidy(job);
    }

    #[track_caller]
    fn assert_tidy(&self, job: &Job) {
        let left = self
            .hdfs
            .dfs(&["-ls", &format!("{}/.logferry", self.path(job))])
            .unwrap();
        assert!(!left.contains("yarn-"), "{left}");
    }
}

fn start(job: &Job) -> Child {
    let mut command = job.command("load");
    command.args(["--create", "--on", "yarn"]);
    spawn(command)
}

fn ended(load: Child) -> Loaded {
    Loaded::from(wait(load, PATIENCE))
}

#[test]
fn containers_write_the_bytes_of_the_local_engine() {
    let site = Site::start(test_support::hdfs(), None, 2, 3_000);
    let job = site.job("");
    let load = ended(start(&job)).expect(0);
    for line in [
        "running as application_",
        "task 1 done",
        "published run=000001",
    ] {
        assert_has(&load.stderr, line);
    }
    site.assert_complete(&job);
    ended(start(&job)).expect(0);
    assert_eq!(
        site.yarn.applications().unwrap().len(),
        1,
        "a load without tasks needs no application"
    );
}

#[test]
fn a_job_that_cannot_run_in_containers_is_refused() {
    let broker = OurBroker::holding(&events(0, 1, 1));
    ended(start(&Job::new(&broker.address, "t", "")))
        .expect(2)
        .says(&["containers cannot reach a local dataset"]);
    let job = Job::on_hdfs(
        &broker.address,
        "t",
        "[yarn]\nmapred = '/nonexistent/mapred'\n",
    );
    ended(start(&job))
        .expect(2)
        .says(&["cannot run /nonexistent/mapred", "`yarn.mapred`"]);
}

/// Runs `cat --split` on these lines.
fn cat_split(broker: &OurBroker, lines: &str) -> (Loaded, String) {
    let dir = TempDir::new().unwrap();
    fs::write(dir.path().join("splits"), lines).unwrap();
    let mut cat = logferry();
    cat.args(["cat", "--split", "-b", &broker.address])
        .stdin(fs::File::open(dir.path().join("splits")).unwrap());
    let output = cat.output().unwrap();
    let printed = String::from_utf8_lossy(&output.stdout).into_owned();
    (Loaded::from(output), printed)
}

fn splits(broker: &OurBroker, more: &[&str]) -> String {
    let output = logferry()
        .args(["splits", "t", "-b", &broker.address])
        .args(more)
        .output()
        .unwrap();
    assert_success(&output);
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn splits_cover_a_range_once_and_are_read_whole_or_refused() {
    let broker = OurBroker::holding(&(0..10).collect::<Vec<_>>());
    let lines = splits(&broker, &["--from", "1", "--records", "4"]);
    assert_eq!(lines, "t-0@1..5\nt-0@5..9\nt-0@9..10\n");
    assert_eq!(cat_split(&broker, &lines).1, "1\n2\n3\n4\n5\n6\n7\n8\n9\n");
    assert_eq!(
        cat_split(&broker, "\u{feff}t-0@0..1\r\n\n9\tt-0@8..10\t\n").1,
        "0\n8\n9\n"
    );
    cat_split(&broker, "t-0@8..11")
        .0
        .expect(66)
        .says(&["the log holds offsets 0 to 10"]);
    cat_split(&broker, "t 0 8 11")
        .0
        .expect(2)
        .says(&["logferry splits"]);
}

/// Counts records with the streaming job that the manual shows.
fn another_job_reads_splits(site: &Site<'_>, records: u64) {
    let dir = TempDir::new().unwrap();
    let (file, folder) = (
        dir.path().join("splits"),
        format!("/tmp/{}", test_support::random_topic("count")),
    );
    fs::write(
        &file,
        splits(
            &site.broker,
            &["--partition", "0", "--records", &(records / 2).to_string()],
        ),
    )
    .unwrap();
    site.hdfs
        .dfs(&["-put", file.to_str().unwrap(), &format!("{folder}.splits")])
        .unwrap();
    let mut job = Command::new(site.yarn.mapred());
    job.args([
        "streaming",
        "-D",
        "mapreduce.map.memory.mb=512",
        "-D",
        "mapreduce.task.io.sort.mb=16",
    ])
    .args([
        "-files",
        env!("CARGO_BIN_EXE_logferry"),
        "-inputformat",
        "org.apache.hadoop.mapred.lib.NLineInputFormat",
    ])
    .args([
        "-input",
        &format!("{folder}.splits"),
        "-output",
        &folder,
        "-reducer",
        "wc -l",
    ])
    .args([
        "-mapper",
        &format!("./logferry cat --split --brokers {}", site.broker.address),
    ])
    .stdin(Stdio::null());
    assert_success(&wait(spawn(job), PATIENCE));
    assert_eq!(
        site.hdfs
            .dfs(&["-cat", &format!("{folder}/part-00000")])
            .unwrap()
            .trim(),
        records.to_string()
    );
}

#[test]
#[ignore = "The tasks of a load into a table run on YARN. Run: tests/long table_yarn"]
fn long_table_yarn() {
    let site = Site::start(test_support::hdfs(), None, 2, 300);
    let job = site.job("[iceberg]");
    assert_eq!(
        job.load_with(&["--on", "yarn"]).expect(0).json["iceberg"]["run"],
        1
    );
    assert_eq!(job.verify()["table"]["rows"], 600);

    let (server, secret) = (
        S3Server::start(S3Kind::Minio).unwrap(),
        job.dir.path().join("secret"),
    );
    fs::write(&secret, S3Server::SECRET).unwrap();
    let in_bucket = site.job(&format!(
        "[s3]\nendpoint = '{}'\naccess_key_id = '{}'\nsecret_access_key_file = {secret:?}",
        server.url(),
        S3Server::KEY_ID
    ));
    in_bucket.edit(&in_bucket.dataset, "s3a://lake/views");
    in_bucket.load_with(&["--on", "yarn"]).expect(0);
    assert_eq!(in_bucket.verify()["table"]["rows"], 600);
}
