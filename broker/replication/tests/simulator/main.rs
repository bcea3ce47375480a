//! A discrete-event simulation of whole clusters that run the real rules, checked against K1 to K6.
//!
//! The simulator is our own because the rules have no I/O. The crates turmoil and madsim replace tokio's sockets, timers
//! and tasks, of which the rules use none; a queue of messages in virtual time is all that they need. A seed fixes a
//! run completely: `LOGFERRY_TEST_SEEDS=7..8` makes `long_simulator` repeat seed 7.
//!
//! The driver around the rules (sessions, fetches, the table of producers) is a model of the broker, not its code.

#![cfg(test)]
#![expect(
    clippy::cast_possible_truncation,
    clippy::cast_possible_wrap,
    clippy::cast_sign_loss,
    reason = "broker ids, counts and offsets are small and not negative"
)]

mod broker;
mod cluster;
mod controller;
mod log;
mod network;
mod oracle;
mod plan;
mod producers;
mod random;
mod replica;
mod troubles;
mod zookeeper;

use std::ops::Range;

use cluster::run;
use oracle::Tally;
use plan::Fault;

/// The seeds that have ever failed. A change to the simulator's use of random numbers gives them other runs, so each
/// bug in the rules also has an example in `rules.rs`.
const REGRESSIONS: &[&[u64]] = &[
    // `compare` sent a member whose log retention had emptied back to the leader's log start.
    &[
        35, 53, 94, 124, 132, 178, 280, 319, 328, 350, 369, 419, 424, 506, 564, 565, 570, 596, 629,
        631, 671, 672, 684, 686, 707, 731, 859, 873, 909, 913, 975, 1062, 1064, 1080, 1112, 1121,
        1162, 1172, 1198, 1206, 1212, 1253, 1283, 1284, 1285, 1296, 1304, 1316, 1355, 1373, 1377,
        1378, 1455, 1465,
    ],
    // `longest_log` preferred an outdated log to one that retention had emptied.
    &[
        166, 1074, 2900, 3765, 3931, 4781, 5286, 6423, 7183, 8428, 8522, 9541,
    ],
    // The oracle did not expect a deposed leader's commit after an excused loss.
    &[2107],
    // The two bugs above, in the runs that the present `place` gives.
    &[29, 65, 82, 684, 2054, 2582],
    // Seeds that fail if a reassignment keeps the leader epoch, and if the high watermark ignores eligible brokers.
    &[1062, 1144],
];

/// The seeds of every CI run.
const FEW: Range<u64> = 0..100;

/// Runs seeds, fails if any of them does, and returns the sum of what happened.
fn run_all(seeds: impl Iterator<Item = u64>) -> Tally {
    let (mut sum, mut failures) = (Tally::default(), Vec::new());
    for seed in seeds {
        match run(seed, None) {
            Ok(tally) => {
                sum.acknowledged += tally.acknowledged;
                sum.leaderships += tally.leaderships;
                sum.by_longest_log += tally.by_longest_log;
                sum.excused += tally.excused;
            }
            Err(violation) => failures.push(violation),
        }
    }
    assert!(
        failures.is_empty(),
        "{} seeds failed:\n{}",
        failures.len(),
        failures.join("\n")
    );
    sum
}

#[test]
fn a_few_seeds_keep_the_invariants() {
    let sum = run_all(FEW);
    assert!(
        sum.acknowledged > 10_000 && sum.leaderships > 1_000 && sum.by_longest_log > 10,
        "too little happened: {sum:?}"
    );
}

#[test]
fn the_seeds_that_once_failed_pass() {
    run_all(REGRESSIONS.concat().into_iter());
}

#[test]
fn a_seed_fixes_the_run() {
    assert_eq!(run(1, None), run(1, None));
    assert_ne!(run(1, None), run(2, None));
}

#[test]
fn broken_rules_are_caught() {
    for (fault, invariant) in [
        (Fault::AlwaysIntact, "K1"),
        (Fault::EarlyOffsets, "K4"),
        (Fault::NoDeduplication, "K5"),
        (Fault::NoCut, "K6"),
    ] {
        let violation = FEW
            .into_iter()
            .find_map(|seed| run(seed, Some(fault)).err());
        println!("{fault:?}: {violation:?}");
        assert!(
            violation.is_some_and(|text| text.starts_with(invariant)),
            "{fault:?} must violate {invariant}"
        );
    }
}

#[test]
#[ignore = "The rules of replication are simulated under 10,000 seeds. Run: tests/long simulator"]
fn long_simulator() {
    let seeds = std::env::var("LOGFERRY_TEST_SEEDS").map_or(0..10_000, |named| {
        let (from, to) = named.split_once("..").expect("seeds are A..B");
        from.parse().expect("a number")..to.parse().expect("a number")
    });
    println!("seeds {seeds:?}: {:?}", run_all(seeds.clone()));
}
