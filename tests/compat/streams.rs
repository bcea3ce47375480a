//! Runs a word count of Kafka Streams with `exactly_once_v2` while its instances and the brokers are killed.
//!
//! The application publishes every count, so a reader with `read_committed` must see 1, 2, 3, … for each word, up to
//! the word's number in the input.

use std::collections::BTreeMap;
use std::process::Command;
use std::time::Duration;

use broker_client::protocol::TopicName;
use broker_client::{ProducerConfig, ProducerRecord};
use test_support::process::tail;
use test_support::{Process, Scratch, jars, random_topic, wait_until};

use crate::brokers::ask;
use crate::feed::{Feed, seeds};
use crate::programs;
use crate::rng::Rng;
use crate::target::Target;

const PARTITIONS: i32 = 4;
const VOCABULARY: u64 = 200;
const WORDS_PER_LINE: usize = 8;
const PATIENCE: Duration = Duration::from_secs(180);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kill {
    /// An instance restarts at once, and fences its predecessor.
    Instance,
    /// An instance stays away until the other has taken over, so the broker must time its transaction out.
    InstanceForLong,
    Broker,
    /// A broker restarts while the transaction of a dead instance is open.
    Both,
}

#[test]
#[ignore = "further cases: tests/long further"]
fn long_further_word_count_is_exact_after_one_kill() {
    check(&mut Target::ours(), 0, 1, &[Kill::Both]);
}

#[test]
#[ignore = "Kafka Streams counts words exactly once through 12 rounds of kills of its instances and the broker. \
            Run: tests/long streams"]
fn long_streams_ours() {
    campaign(Target::ours());
}

#[test]
#[ignore = "minutes: tests/long streams"]
fn long_streams_apache_kafka() {
    campaign(Target::ApacheKafka);
}

#[test]
#[ignore = "Kafka Streams counts words exactly once on three brokers, while its instances and the brokers are \
            killed. Run: tests/long cluster_streams"]
fn long_cluster_streams() {
    campaign(Target::our_cluster());
}

fn campaign(mut target: Target) {
    let mut kills = vec![Kill::Instance, Kill::InstanceForLong];
    if target.is_ours() {
        kills.extend([Kill::Broker, Kill::Both]);
    }
    for seed in seeds() {
        let aborted = check(&mut target, seed, 2, &kills.repeat(3));
        assert!(aborted > 0, "seed {seed}: no kill hit a transaction");
    }
}

/// Returns the number of aborted records in the output.
fn check(target: &mut Target, seed: u64, instances: usize, kills: &[Kill]) -> usize {
    let mut run = Run::start(target, seed, instances);
    let topic = run.input();
    let mut feed = Feed::start(run.target.address(), move |number| {
        let partition = i32::try_from(number).unwrap() % PARTITIONS;
        ProducerRecord::new(topic.clone(), line(seed, number)).with_partition(partition)
    });
    let mut rng = Rng(seed);
    for (turn, kill) in kills.iter().enumerate() {
        run.catch_up(&feed, 50 + rng.below(200));
        let victim = usize::try_from(rng.below(instances as u64)).unwrap();
        println!("seed {seed}, line {}: {kill:?}", feed.sent());
        if *kill != Kill::Broker {
            run.instances[victim] = None;
        }
        match kill {
            Kill::Instance => {}
            Kill::InstanceForLong => run.catch_up(&feed, 50),
            Kill::Broker | Kill::Both => run.target.kill_and_restart(turn),
        }
        run.launch();
    }
    run.catch_up(&feed, 50);
    let lines = feed.finish();
    let expected = run.conclude(count_words((0..lines).map(|number| line(seed, number))));
    let committed = run.read("read_committed");
    for printed in [&run.watcher.output().unwrap(), &committed] {
        let found = counts(printed).unwrap_or_else(|wrong| panic!("seed {seed}: {wrong}"));
        for word in found.keys().chain(expected.keys()) {
            assert_eq!(found.get(word), expected.get(word), "seed {seed}: {word}");
        }
    }
    let words = updates(&committed).count();
    let aborted = updates(&run.read("read_uncommitted")).count() - words;
    println!(
        "seed {seed}: {words} words counted exactly after {} kills; {aborted} counts were aborted",
        kills.len()
    );
    aborted
}

fn line(seed: u64, number: u64) -> String {
    let mut rng = Rng(seed << 32 | number);
    let words = [(); WORDS_PER_LINE].map(|()| format!("w{}", rng.below(VOCABULARY)));
    words.join(" ")
}

type Counts = BTreeMap<String, u64>;

fn count_words(lines: impl Iterator<Item = String>) -> Counts {
    let mut counts = Counts::new();
    for line in lines {
        for word in line.split(' ') {
            *counts.entry(word.to_owned()).or_default() += 1;
        }
    }
    counts
}

/// The words and counts in kcat's complete lines.
fn updates(printed: &str) -> impl Iterator<Item = (&str, &str)> {
    let lines = printed.split_inclusive('\n');
    lines.filter_map(|line| {
        let update = line.strip_prefix("count ")?.strip_suffix('\n')?;
        update.split_once(' ')
    })
}

/// Returns the last count of each word, or the first count that does not follow its predecessor.
fn counts(printed: &str) -> Result<Counts, String> {
    let mut counts = Counts::new();
    for (word, count) in updates(printed) {
        let last = counts.entry(word.to_owned()).or_default();
        if count.parse() != Ok(*last + 1) {
            return Err(format!("{word}: count {count} after {last}"));
        }
        *last += 1;
    }
    Ok(counts)
}

struct Run<'a> {
    target: &'a mut Target,
    seed: u64,
    name: String,
    /// Dropping an instance sends it SIGKILL.
    instances: Vec<Option<Process>>,
    /// A kcat that follows the committed output through all kills.
    watcher: Process,
    // Declared after the processes so that it is dropped last.
    folder: Scratch,
}

impl<'a> Run<'a> {
    fn start(target: &'a mut Target, seed: u64, instances: usize) -> Self {
        let name = random_topic("words");
        target.create_topic(&format!("{name}-lines"), PARTITIONS);
        target.create_topic(&format!("{name}-counts"), PARTITIONS);
        let folder = Scratch::new("logferry-streams-").unwrap();
        let mut command = kcat(target, &name, "read_committed");
        command.args(["-u", "-E"]);
        let watcher = Process::start("kcat", &command, &folder.path().join("counts")).unwrap();
        let mut run = Self {
            target,
            seed,
            name,
            instances: (0..instances).map(|_| None).collect(),
            watcher,
            folder,
        };
        run.launch();
        run
    }

    fn input(&self) -> TopicName {
        TopicName::new(format!("{}-lines", self.name)).unwrap()
    }

    /// Starts the missing instances on their old folders, and waits until each has joined the group.
    fn launch(&mut self) {
        for (index, instance) in self.instances.iter_mut().enumerate() {
            if instance.is_none() {
                let name = format!("instance{index}");
                let state = self.folder.path().join(&name);
                let mut command = programs::word_count(self.folder.path());
                command.args([self.target.address(), &self.name]);
                command.arg(&state);
                let process = Process::start(&name, &command, &state.with_extension("log"));
                let process = instance.insert(process.unwrap());
                self.folder.used_by(process).unwrap();
            }
        }
        let runs = |instance: &Process| instance.output().unwrap().contains("state RUNNING");
        self.wait("the start of all instances", |_| {
            self.instances.iter().flatten().all(runs)
        });
    }

    /// Waits until the output has the words of all lines so far, and of `more` lines.
    fn catch_up(&self, feed: &Feed, more: u64) {
        let lines = feed.sent() + more;
        let least = count_words((0..lines).map(|number| line(self.seed, number)));
        self.wait_for(&least);
    }

    /// Ends each input partition with a line whose words reach all counting tasks, so that no count can follow
    /// theirs. Waits for those counts, and returns `expected` with them.
    fn conclude(&self, mut expected: Counts) -> Counts {
        let words: Vec<String> = (0..64).map(|number| format!("end{number}")).collect();
        let sent = ask(self.target.address(), async |client| {
            let producer = client.producer(ProducerConfig::default())?;
            for partition in 0..PARTITIONS {
                let record = ProducerRecord::new(self.input(), words.join(" "));
                drop(producer.send(record.with_partition(partition)).await?);
            }
            Ok(producer.close().await?)
        });
        sent.unwrap();
        let ends = count_words((0..PARTITIONS).map(|_| words.join(" ")));
        self.wait_for(&ends);
        expected.extend(ends);
        expected
    }

    fn wait_for(&self, least: &Counts) {
        self.wait("the counts of all lines", |counts| {
            let reached = |(word, count)| counts.get(word) >= Some(count);
            least.iter().all(reached)
        });
    }

    /// Waits until `done` accepts the committed counts. Fails early after a wrong count or the end of a process.
    fn wait(&self, what: &str, done: impl Fn(&Counts) -> bool) {
        let processes = || self.instances.iter().flatten().chain([&self.watcher]);
        let mut outcome = Ok(false);
        let mut polls = 0;
        let ended = wait_until(PATIENCE, || {
            // Parsing the output at every poll would take the processor from the application.
            polls += 1;
            if polls % 10 == 0 {
                outcome = counts(&self.watcher.output().unwrap()).map(|counts| done(&counts));
            }
            if let Some(ended) = processes().find(|process| !process.is_running()) {
                outcome = Err(format!("{} gave up", ended.name()));
            }
            outcome != Ok(false)
        });
        let end =
            |one: &Process| format!("{}:\n{}\n", one.name(), tail(&one.output().unwrap(), 40));
        assert!(
            outcome == Ok(true),
            "seed {}, waiting for {what}: {outcome:?}, {ended:?}\n{}the broker's log:\n{}",
            self.seed,
            processes().map(end).collect::<String>(),
            self.target.log()
        );
    }

    /// Reads the whole output with a new consumer.
    fn read(&self, isolation: &str) -> String {
        let mut command = kcat(self.target, &self.name, isolation);
        let log = self.folder.path().join(isolation);
        let reader = Process::start("kcat", command.arg("-e"), &log).unwrap();
        wait_until(PATIENCE, || !reader.is_running()).unwrap();
        reader.output().unwrap()
    }
}

fn kcat(target: &Target, name: &str, isolation: &str) -> Command {
    let mut command = Command::new("kcat");
    command
        .args(["-b", target.address(), "-t", &format!("{name}-counts")])
        .args(["-C", "-q", "-o", "beginning", "-f", "count %k %s\n"])
        .args(["-X", "log_level=0", "-X", "reconnect.backoff.max.ms=500"])
        .args(["-X", &format!("isolation.level={isolation}")]);
    command
}

#[test]
fn a_repeated_and_a_skipped_count_are_named() {
    let found = counts("count a 1\n% a message\ncount b 1\ncount a 2\ncount b 7");
    assert_eq!(found, Ok(count_words(["a b a".to_owned()].into_iter())));
    let repeated = counts("count a 1\ncount a 1\n");
    assert_eq!(repeated.unwrap_err(), "a: count 1 after 1");
    let skipped = counts("count a 1\ncount a 3\n");
    assert_eq!(skipped.unwrap_err(), "a: count 3 after 1");
}

#[test]
fn the_benchmarks_application_compiles_without_a_warning() {
    let source = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/tests/speed/sql/WindowCount.java"
    );
    let jars = jars::KAFKA_STREAMS.fetch().unwrap();
    test_support::compile_java_strictly(source.as_ref(), &jars).unwrap();
}
