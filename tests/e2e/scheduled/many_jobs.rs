//! `status` on a directory: many jobs on one screen, and services that never answer.

use std::fs;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use broker_client::{ProducerConfig, ProducerRecord};
use tempfile::TempDir;
use test_support::DelayProxy;

use crate::audit::sites::expire;
use crate::harness::{
    EVENT_SCHEMA, Job, Loaded, OurBroker, assert_has, assert_success, at_time, events, files_below,
    logferry, spawn, wait,
};
use crate::mirror::{block_on, connect};

const JOBS: usize = 30;
const TOPICS: usize = 200;
const SCREEN_LINES: usize = 24;

/// A directory of job files. Job `jNN` loads the topics `jNN.tNNN`, of which it has six or seven.
struct Site {
    broker: OurBroker,
    dir: TempDir,
}

impl Site {
    fn new() -> Self {
        let (broker, dir) = (OurBroker::start(), TempDir::new().unwrap());
        block_on(async {
            let client = connect(&broker.address).await;
            let producer = client.producer(ProducerConfig::default()).unwrap();
            for number in 0..TOPICS {
                let topic = topic(number).parse().unwrap();
                client.create_topic(&topic, 1, 1, &[]).await.unwrap();
                let record = ProducerRecord::new(topic, events(0, 1, 1).concat());
                drop(producer.send(record).await.unwrap());
            }
            producer.close().await.unwrap();
        });

        let site = Self { broker, dir };
        for job in 0..JOBS {
            let text = site.job_text(&site.broker.address, &format!("j{job:02}.*"));
            fs::write(site.file(job), text).unwrap();
        }
        site
    }

    fn job_text(&self, brokers: &str, pattern: &str) -> String {
        format!(
            "[source]\nbrokers = ['{brokers}']\ntopics = ['{pattern}']\n[output]\ndataset = '{}/data/{{topic}}'\n\
             {EVENT_SCHEMA}[grouping]\nevent_time = ['ts']\n[health]\nmax_age = '2h'\n",
            self.dir.path().display()
        )
    }

    fn file(&self, job: usize) -> PathBuf {
        self.dir.path().join(format!("j{job:02}.toml"))
    }

    fn edit(&self, job: usize, from: &str, to: &str) {
        let text = fs::read_to_string(self.file(job)).unwrap();
        assert_has(&text, from);
        fs::write(self.file(job), text.replace(from, to)).unwrap();
    }

    fn load_command(&self, job: usize) -> Command {
        let mut load = logferry();
        load.args(["load", "--create"]).arg(self.file(job));
        load
    }

    #[track_caller]
    fn load(&self, job: usize, exit: i32) {
        Loaded::from(self.load_command(job).output().unwrap()).expect(exit);
    }

    /// Damages the last file with this end in the first dataset of a job.
    fn damage(&self, job: usize, end: &str) {
        let files = files_below(&self.dir.path().join("data").join(topic(job))).into_iter();
        let file = files
            .filter(|file| file.to_string_lossy().ends_with(end))
            .max();
        fs::write(file.unwrap(), "damaged").unwrap();
    }

    /// Returns the requests to the broker with which `status` judges the datasets that a pattern selects.
    fn requests_for(&self, pattern: &str, datasets: usize) -> u32 {
        let proxy = DelayProxy::start(&self.broker.address, Duration::ZERO).unwrap();
        let directory = TempDir::new().unwrap();
        let text = self.job_text(&proxy.address(), pattern);
        fs::write(directory.path().join("all.toml"), text).unwrap();

        let (_, text) = status(directory.path(), &[]);
        assert_has(&text, &format!(" in {datasets} datasets of 1 job\n"));
        proxy.take_counts().total
    }

    /// Loads all jobs, and gives twelve of them a fault. Returns those jobs with their problems.
    fn load_with_faults(&self, closed_port: u16) -> [(usize, &'static str); 12] {
        self.edit(7, "[health]", "[health]\nmax_silence = '1h'");
        self.edit(9, "[health]", "[iceberg]\n[health]");
        self.edit(21, "[health]", "[quarantine]\n[health]");
        for job in 0..JOBS {
            let time = if [5, 7].contains(&job) {
                "-3 hours"
            } else {
                "now"
            };
            assert_success(&at_time(time, &self.load_command(job)).output().unwrap());
        }
        self.load(7, 0);

        self.edit(1, "[source]", "[source");
        self.edit(3, "'j03.*'", "'j03.*', 'typo.*'");
        self.damage(9, ".metadata.json");
        self.damage(11, "_manifest.json");

        self.broker.produce(&topic(13), 0, &["not JSON".to_owned()]);
        self.load(13, 65);
        self.broker.produce(&topic(15), 0, &events(1, 2, 1));
        expire(&self.broker, &topic(15));
        self.edit(17, "[health]", "[health]\nmax_lag = 5");
        self.broker.produce(&topic(17), 0, &events(1, 9, 1));
        self.edit(19, "[health]", "[hooks]\non_success = 'false'\n[health]");
        self.load(19, 76);
        self.broker
            .produce(&topic(21), 0, &vec!["not JSON".to_owned(); 30]);
        self.load(21, 76);

        self.edit(
            29,
            &self.broker.address,
            &format!("127.0.0.1:{closed_port}"),
        );
        self.edit(29, "[source]", "[source]\nretry_deadline = '100ms'");
        [
            (1, "job-invalid"),
            (3, "job-invalid"),
            (5, "load-overdue"),
            (7, "topic-silent"),
            (9, "table-unusable"),
            (11, "dataset-unreadable"),
            (13, "load-failed"),
            (15, "source-gap"),
            (17, "falling-behind"),
            (19, "reporting-failed"),
            (21, "records-rejected"),
            (29, "lag-unknown"),
        ]
    }
}

fn topic(number: usize) -> String {
    format!("j{:02}.t{number:03}", number % JOBS)
}

/// Returns the exit code and the standard output.
fn status(directory: &Path, more: &[&str]) -> (i32, String) {
    let mut command = logferry();
    command.arg("status").arg(directory).args(more);
    let output = wait(spawn(command), Duration::from_secs(120));
    (
        output.status.code().unwrap(),
        String::from_utf8(output.stdout).unwrap(),
    )
}

/// Returns true if a line begins with a verdict and this job, and names this problem.
fn names(line: &str, job: &str, problem: &str) -> bool {
    let words = Vec::from_iter(line.split_whitespace());
    words.get(1) == Some(&job) && words.contains(&problem)
}

#[test]
#[ignore = "200 datasets: tests/long further"]
fn long_further_first_screen_names_twelve_faults_among_200_topics() {
    let site = Site::new();
    let faults = site.load_with_faults(test_support::free_ports(1).unwrap()[0]);

    let (code, text) = status(site.dir.path(), &[]);
    let screen = Vec::from_iter(text.lines().take(SCREEN_LINES));
    println!("{}", screen.join("\n"));
    assert_eq!(code, 2);
    for (job, problem) in faults {
        let job = format!("j{job:02}");
        let is_named = screen.iter().any(|line| names(line, &job, problem));
        assert!(is_named, "{job} with {problem} is missing in:\n{text}");
    }

    // The three faults of whole jobs affect 20 datasets, and seven others one each. The invalid file hides its seven.
    let healthy = text.lines().filter(|line| line.starts_with("OK "));
    assert_eq!(healthy.count(), TOPICS - 20 - 7 - 7, "{text}");

    let few = site.requests_for("*0", TOPICS / 10);
    let many = site.requests_for("j*", TOPICS);
    println!(
        "{few} requests for {} datasets, and {many} for {TOPICS}",
        TOPICS / 10
    );
    assert!(many <= 12 * few, "{few} requests became {many}");
}

#[test]
fn a_broker_and_a_store_that_never_answer_hide_no_other_job() {
    // The kernel accepts its connections, and nobody reads from them.
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = silent.local_addr().unwrap().to_string();
    let broker = OurBroker::holding(&events(0, 3, 10));
    let job = Job::new(&broker.address, "t", "");
    job.load().expect(0);

    let text = fs::read_to_string(&job.file).unwrap();
    let write = |name: &str, text: String| fs::write(job.dir.path().join(name), text).unwrap();
    write("broker.toml", text.replace(&broker.address, &address));
    write(
        "store.toml",
        text.replace(&job.dataset, &format!("hdfs://{address}/data")),
    );

    let (code, text) = status(job.dir.path(), &["--timeout=6s"]);
    let lines = Vec::from_iter(text.lines());
    assert_eq!(code, 2, "{text}");
    assert!(names(lines[2], "store", "dataset-unreadable"), "{text}");
    assert!(names(lines[3], "broker", "lag-unknown"), "{text}");
    assert!(lines[4].starts_with("OK        job "), "{text}");
    assert_has(&text, "there was no answer within 6s");
}

#[test]
fn a_job_that_fills_the_screen_with_one_problem_hides_no_other() {
    let (broker, dir) = (
        OurBroker::holding(&events(0, 3, 10)),
        TempDir::new().unwrap(),
    );
    let topics = Vec::from_iter((0..SCREEN_LINES).map(topic));
    block_on(async {
        let client = connect(&broker.address).await;
        for topic in &topics {
            client
                .create_topic(&topic.parse().unwrap(), 1, 1, &[])
                .await
                .unwrap();
        }
    });

    // None of its datasets exists.
    let dataset = format!("{}/data/{{topic}}", dir.path().display());
    let topics = Vec::from_iter(topics.iter().map(String::as_str));
    let job = Job::at(dir, &broker.address, &topics, dataset, "");
    fs::write(job.dir.path().join("last.toml"), "[source").unwrap();

    let (_, text) = status(job.dir.path(), &[]);
    let lines = Vec::from_iter(text.lines());
    assert!(names(lines[2], "job", "dataset-unreadable"), "{text}");
    assert!(lines[2].ends_with("j02.t002 and 21 more"), "{text}");
    assert!(names(lines[3], "last", "job-invalid"), "{text}");
}
