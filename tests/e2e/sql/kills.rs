//! Statements that write into topics, through kills, second instances and an outage of a mirror.

use std::process::Command;
use std::time::Duration;

use serde_json::{Value, json};
use test_support::{kafka, random_topic, wait_until};

use super::{Running, printed, rows, sql, while_repeating};
use crate::harness::{Job, OurBroker, assert_success, create_topic, now_ms, pause, produce, seeds};
use crate::mirror::process;
use crate::mirror::{PATIENCE, end_of};
use crate::rng::Rng;

const KEYS: u64 = 5;
const RECORDS_PER_ROUND: u64 = 60;
/// The event time between two records, in milliseconds.
const STEP_MS: u64 = 100;

/// A followed statement, and the batch query that gives its rows from the records that were not late.
struct Case {
    options: &'static [&'static str],
    followed: &'static str,
    batch: &'static str,
}

/// Every result has the columns `w`, `a`, `b` and `c`. Names in capitals stand for topics.
const CASES: [Case; 3] = [
    Case {
        options: &["--hop", "5s"],
        followed: "select to_unixtime(window_start) w, k a, count(*) b, sum(id) c from VIEWS group by k",
        batch: "select (ts / 5000 - back) * 5, k, count(*), sum(id) from timely_views, (values (0), (1)) hops(back) group by 1, 2",
    },
    Case {
        options: &["--refresh", "1s"],
        followed: "select to_unixtime(window_start) w, label a, name b, sum(id) c \
                   from VIEWS v join LABELS l on v.k = l.k join job on v.k = n group by label, name",
        batch: "select ts / 10000 * 10, 'new ' || k, 'name ' || k, sum(id) from timely_views group by 1, 2, 3",
    },
    Case {
        options: &["--within", "1s"],
        followed: "select to_unixtime(window_start) w, v.k a, v.id b, c.id c \
                   from VIEWS v join CLICKS c on v.k = c.k and abs(v.ts - c.ts) <= 1000",
        batch: "select v.ts / 10000 * 10, v.k, v.id, c.id \
                from timely_views v join timely_clicks c on v.k = c.k and abs(v.ts - c.ts) <= 1000",
    },
];

#[test]
fn windows_and_joins_equal_the_batch_query_after_kills() {
    check_kills(&OurBroker::start().address, 0, 3);
}

#[test]
#[ignore = "Hopping windows and both kinds of join give the results of a batch query, through 100 kills and second \
            instances. Run: tests/long sql_kills"]
fn long_sql_kills_on_our_broker() {
    seeds(0..1).for_each(|seed| check_kills(&OurBroker::start().address, seed, 100));
}

#[test]
#[ignore = "minutes: tests/long sql_kills"]
fn long_sql_kills_on_apache_kafka() {
    seeds(0..1).for_each(|seed| check_kills(kafka().bootstrap(), seed, 100));
}

#[test]
fn a_mirror_that_is_down_makes_no_row_late() {
    check_outage(kafka().bootstrap(), Duration::from_secs(3));
}

#[test]
#[ignore = "A mirror that is down for ten minutes makes no row late. Run: tests/long sql_outage"]
fn long_sql_outage_on_our_broker() {
    check_outage(&OurBroker::start().address, Duration::from_secs(600));
}

#[test]
#[ignore = "ten minutes: tests/long sql_outage"]
fn long_sql_outage_on_apache_kafka() {
    check_outage(kafka().bootstrap(), Duration::from_secs(600));
}

/// The topics of one run, whose names share a prefix.
struct Topics<'a> {
    brokers: &'a str,
    prefix: String,
}

impl<'a> Topics<'a> {
    fn new(brokers: &'a str) -> Self {
        let prefix = random_topic("sql").replace('-', "_");
        Self { brokers, prefix }
    }

    /// Replaces the names in capitals.
    fn expand(&self, text: &str) -> String {
        let names = ["VIEWS", "CLICKS", "LABELS", "OUT", "LATE"].into_iter();
        names.fold(text.to_owned(), |text, name| {
            text.replace(name, &format!("{}_{}", self.prefix, name.to_lowercase()))
        })
    }

    fn create(&self, name: &str, partitions: i32, config: &[&str]) {
        create_topic(self.brokers, &self.expand(name), partitions, config);
    }

    fn produce(&self, name: &str, key: &str, records: impl IntoIterator<Item = Value>) {
        let lines: Vec<_> = records
            .into_iter()
            .map(|record| record.to_string())
            .collect();
        let options = ["--format", "json", "--key", key];
        assert_success(&produce(self.brokers, &self.expand(name), &options, &lines));
    }

    fn sql(&self, options: &[&str], statement: &str) -> Command {
        let mut command = sql(self.brokers, &[], &self.expand(statement));
        command.args(options.iter().map(|option| self.expand(option)));
        command
    }

    fn rows(&self, statement: &str) -> Vec<Value> {
        serde_json::from_value(rows(self.sql(&[], statement))).unwrap()
    }

    /// The end of a topic's first partition, with uncommitted records.
    fn end(&self, name: &str) -> i64 {
        end_of(self.brokers, &self.expand(name), 0)
    }

    /// Produces records with rising times. Some are marked, and delayed by up to a minute.
    fn produce_round(&self, round: u64, rng: &mut Rng) {
        for (name, side) in [("VIEWS", 0), ("CLICKS", 1)] {
            let record = |index| {
                let delay = if rng.chance(5) {
                    1 + rng.below(60_000)
                } else {
                    0
                };
                let ts = 1_000_000_000_000 + index * STEP_MS - delay;
                json!({"id": 2 * index + side, "k": rng.below(KEYS), "ts": ts, "delayed": delay > 0})
            };
            let indexes = round * RECORDS_PER_ROUND..(round + 1) * RECORDS_PER_ROUND;
            self.produce(name, "id", indexes.map(record));
        }
    }

    /// Creates a compacted topic with replaced values, and a job that has half of its rows in the tail.
    fn lookup_tables(&self) -> Job {
        self.create("LABELS", 2, &["cleanup.policy=compact"]);
        for version in ["old", "new"] {
            let label = |k| json!({"k": k, "label": format!("{version} {k}")});
            self.produce("LABELS", "k", (0..KEYS).map(label));
        }
        self.create("LABELS_job", 1, &[]);
        let job = Job::new(self.brokers, &self.expand("LABELS_job"), "[grouping]\n");
        let name = |n| json!({"n": n, "name": format!("name {n}")});
        self.produce("LABELS_job", "n", (0..KEYS / 2).map(name));
        job.load().expect(0);
        self.produce("LABELS_job", "n", (KEYS / 2..KEYS).map(name));
        job
    }
}

fn check_kills(brokers: &str, seed: u64, kills: u64) {
    for (number, case) in CASES.iter().enumerate() {
        let (topics, mut rng) = (Topics::new(brokers), Rng(seed));
        for (name, partitions) in [("VIEWS", 3), ("CLICKS", 2), ("OUT", 1), ("LATE", 1)] {
            topics.create(name, partitions, &[]);
        }
        let job = topics.lookup_tables();
        let instance = |more: &[&str]| {
            let usual = [
                "--window", "10s", "--grace", "2s", "--time", "ts", "--into", "OUT", "--late",
                "LATE",
            ];
            let job = ["--job", job.file.to_str().unwrap()];
            topics.sql(
                &[&usual[..], &job, case.options, more].concat(),
                case.followed,
            )
        };
        topics.produce_round(0, &mut rng);
        let mut fenced = 0;
        while_repeating(
            Duration::from_millis(100),
            |round| topics.produce_round(round, &mut rng),
            || fenced = kill_instances(&topics, || instance(&["--idle", "wait"]), seed, kills),
        );
        // The clock closes the last windows, so that a record which is sent again is late.
        printed(instance(&["--once"]));
        topics.produce(
            "VIEWS",
            "id",
            [json!({"id": -1, "k": 0, "ts": 1_000_000_000_000_i64, "delayed": true})],
        );
        printed(instance(&["--once"]));

        let about = format!("seed {seed}, statement {number}");
        let timely = |name| format!("(select * from {name} where id not in (select id from LATE))");
        let (views, clicks) = (timely("VIEWS"), timely("CLICKS"));
        let batch = format!(
            "with timely_views as {views}, timely_clicks as {clicks} {} order by 1, 2, 3, 4",
            case.batch
        );
        let (found, expected) = (
            topics.rows("select w, a, b, c from OUT order by 1, 2, 3, 4"),
            topics.rows(&batch),
        );
        let difference = found
            .iter()
            .zip(&expected)
            .find(|(found, expected)| found != expected);
        assert_eq!((found.len(), difference), (expected.len(), None), "{about}");
        let stored = "select body.late_rows from \"OUT.checkpoints\" order by _offset desc limit 1";
        let late = &topics.rows(stored)[0][0];
        let counts =
            "select count(*), count(distinct id), count(*) filter (where delayed) from LATE";
        assert_eq!(topics.rows(counts), [json!([late, late, late])], "{about}");
        println!(
            "{about}: {} equal rows and {late} late ones after {kills} kills; {fenced} instances were fenced",
            found.len()
        );
    }
}

/// Kills instances at a random time, right after a write, or after they have fenced another. Returns the number fenced.
fn kill_instances(
    topics: &Topics<'_>,
    instance: impl Fn() -> Command,
    seed: u64,
    kills: u64,
) -> u64 {
    let mut rng = Rng(!seed);
    let wait_for_write = |running: &mut Running| {
        // The first record may be the marker that aborts the predecessor's transaction.
        let end = topics.end("OUT") + 1;
        wait_until(PATIENCE, || running.has_ended() || topics.end("OUT") > end).unwrap();
    };
    let mut fenced = 0;
    for kill in 0..kills {
        let mut running = Running::start(instance());
        match kill % 3 {
            0 => wait_for_write(&mut running),
            1 => pause(Duration::from_millis(rng.below(1_000))),
            _ => {
                wait_for_write(&mut running);
                let first = std::mem::replace(&mut running, Running::start(instance()));
                first.end().expect(75).says(&["another instance"]);
                fenced += 1;
            }
        }
        assert!(
            !running.has_ended(),
            "seed {seed}: an instance gave up: {:?}",
            running.end()
        );
    }
    fenced
}

/// Counts a mirror's copy by the second. The same statement with `--idle clock` shows that the outage is long enough.
fn check_outage(target: &str, outage: Duration) {
    let (source, copies) = (OurBroker::start(), Topics::new(target));
    let originals = Topics {
        brokers: &source.address,
        prefix: copies.prefix.clone(),
    };
    originals.create("VIEWS", 2, &[]);
    let produce = |_| originals.produce("VIEWS", "id", (0..10).map(|id| json!({"id": id})));
    produce(0);
    let mut mirror =
        process::Process::start(&source.address, target, &[&copies.expand("VIEWS")], "");
    let has_rows = |name: &str, least: u64| {
        let count = copies
            .sql(
                &[],
                &format!("select 1 from {name} limit 1 offset {}", least - 1),
            )
            .output();
        !count.unwrap().stdout.is_empty()
    };
    wait_until(PATIENCE, || has_rows("VIEWS", 10)).unwrap();
    let instance = |suffix: &str, more: &[&str]| {
        let (out, late) = (format!("OUT{suffix}"), format!("LATE{suffix}"));
        let options = [
            "--window", "1s", "--grace", "1s", "--into", &out, "--late", &late,
        ];
        copies.sql(
            &[&options[..], more].concat(),
            "select count(*) n from VIEWS",
        )
    };
    for name in ["OUT", "LATE", "OUT_clock", "LATE_clock"] {
        copies.create(name, 1, &[]);
    }
    let running = [instance("", &[]), instance("_clock", &["--idle", "clock"])].map(Running::start);
    let rounds = while_repeating(Duration::from_millis(100), produce, || {
        wait_until(PATIENCE, || has_rows("OUT", 1) && has_rows("OUT_clock", 1)).unwrap();
        // A kill could leave a transaction open on Apache Kafka, and the clock closes no window behind one.
        assert_eq!(mirror.stop(), Some(0));
        pause(outage);
        mirror.start_again();
        let later = format!(
            "select 1 from OUT where to_unixtime(window_start) > {}",
            now_ms() / 1_000
        );
        wait_until(PATIENCE, || !copies.rows(&later).is_empty()).unwrap();
        wait_until(PATIENCE, || has_rows("LATE_clock", 1)).unwrap();
    });
    let records = 10 * (rounds + 1);
    wait_until(PATIENCE, || has_rows("VIEWS", records)).unwrap();
    drop(running);
    pause(Duration::from_secs(2));
    printed(instance("", &["--idle", "clock", "--once"]));
    assert_eq!(copies.rows("select count(*) from LATE"), [json!([0])]);
    assert_eq!(copies.rows("select sum(n) from OUT"), [json!([records])]);
    println!("{records} records and none late, after an outage of {outage:?}");
}
