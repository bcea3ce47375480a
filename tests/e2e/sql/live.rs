//! A job's table has each record once while producers, loads, kills and rewinds go on.

use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::time::{Duration, Instant};

use super::{rows, while_repeating};
use crate::harness::{Job, OurBroker, events, pause, seeds, spawn};
use crate::rng::Rng;

const COUNTS: &str = "select count(*), count(distinct _offset * 3 + _partition), count(distinct n), count(run) from job";
const RECORDS_PER_REQUEST: u64 = 20;

#[test]
fn counts_are_exact_beside_loads_kills_and_rewinds() {
    check(0, 8);
}

#[test]
#[ignore = "Counts over a job stay exact beside producers and 200 loads, kills and rewinds per seed. \
            Run: tests/long sql_live"]
fn long_sql_live() {
    for seed in seeds(0..2) {
        check(seed, 200);
    }
}

/// Queries until the dataset has been changed `changes` times. Odd seeds load into HDFS.
fn check(seed: u64, changes: u64) {
    let broker = OurBroker::start();
    broker.create_topic("t", 3, &[]);
    let job = match seed % 2 {
        0 => Job::new(&broker.address, "t", ""),
        _ => Job::on_hdfs(&broker.address, "t", ""),
    };
    let acknowledged = AtomicU64::new(0);
    let produce = |round: u64| {
        let partition = i32::try_from(round % 3).unwrap();
        let from = acknowledged.load(SeqCst);
        broker.produce(
            "t",
            partition,
            &events(from, from + RECORDS_PER_REQUEST, 5_000),
        );
        acknowledged.fetch_add(RECORDS_PER_REQUEST, SeqCst);
    };
    produce(0);
    job.load().expect(0);
    let (mut queries, mut with_tail) = (0, 0);
    let query = |_| {
        let before = acknowledged.load(SeqCst);
        let counts = rows(job.sql(&[], COUNTS));
        let [all, offsets, numbers, loaded] =
            [0, 1, 2, 3].map(|at| counts[0][at].as_u64().unwrap());
        assert_eq!((offsets, numbers), (all, all), "seed {seed}");
        assert!(all >= before, "seed {seed}: {all} rows of {before}");
        queries += 1;
        with_tail += u64::from(loaded < all);
    };
    while_repeating(Duration::from_millis(50), produce, || {
        while_repeating(Duration::ZERO, query, || {
            change_dataset(&job, seed, changes);
        });
    });
    assert!(with_tail > 0, "seed {seed}: no query met a tail");
    job.verify();
    println!(
        "seed {seed}: {queries} exact counts, {with_tail} of them with a tail, beside {changes} loads, kills and rewinds"
    );
}

/// Loads, kills a load at a random time, loads, and rewinds, in turn.
fn change_dataset(job: &Job, seed: u64, changes: u64) {
    let (mut rng, mut load_time) = (Rng(seed), Duration::ZERO);
    let mut runs = vec![1];
    for change in 0..changes {
        match change % 4 {
            1 => {
                let mut load = spawn(job.load_command(&[]));
                pause(load_time * u32::try_from(rng.below(100)).unwrap() / 100);
                load.kill().unwrap();
                load.wait().unwrap();
            }
            3 if runs.len() > 1 => {
                let dropped = usize::try_from(1 + rng.below(2)).unwrap();
                runs.truncate((runs.len() - dropped).max(1));
                job.prints("rewind", &["--to", &runs.last().unwrap().to_string()]);
            }
            _ => {
                let began = Instant::now();
                runs.extend(job.load().expect(0).json["run"].as_u64());
                load_time = began.elapsed().min(Duration::from_secs(2));
            }
        }
    }
}
