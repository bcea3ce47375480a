//! A model checker: it visits every world of three brokers and one partition within bounds, runs the real rules in each,
//! and checks K1 to K4 and K6.
//!
//! The model cuts reality down as follows.
//! - ZooKeeper is a linearizable store. A read is one step at any time, and a lost answer is a write whose author has
//!   not read since. A deposed controller writes nothing, but the controller may act on any earlier registrations.
//! - A fetch is one step, and its answer may be lost. A clean stop equals a kill that leaves the page cache.
//! - Time does not exist: any follower that lacks a record may be slow, and any life may seem live to a leader.
//! - A broker with a full disk is one that is leaving and slow. A leader that stops serving (R12) only omits steps.
//! - Two worlds with the same 64-bit fingerprint count as one.
//!
//! Reassignment, retention, delayed messages and K5 are left to the simulator.

#![cfg(test)]
#![expect(
    clippy::cast_possible_truncation,
    clippy::cast_possible_wrap,
    clippy::cast_sign_loss,
    reason = "broker ids, epochs and offsets fit into a byte"
)]

mod faults;
mod hash;
mod invariants;
mod log;
mod real;
mod search;
mod steps;
mod world;

use faults::Failure::{Expiry, Kill, PowerCut};
use faults::{Bounds, Fault};
use search::{replay, search};
use steps::Step;

/// Returns bounds with one record and one kind of failure or two.
const fn small(failures: u8, kinds: &'static [faults::Failure]) -> Bounds {
    Bounds::new(1, failures).only(kinds)
}

/// Two leaders lose their sessions in turn. Broker 1 is left with a record of epoch 1 at the offset at which the others
/// have one of epoch 0.
const FORK: &[Step] = {
    use Step::*;
    &[
        Append(0),
        Fetch(2),
        Expire(0),
        Look,
        Read(1),
        Append(1),
        Expire(1),
        Look,
    ]
};

/// Two power cuts at any time after [`FORK`].
const FORKED: Bounds = Bounds::new(2, 4).only(&[PowerCut]).after(FORK);

/// Each fault, bounds that reveal it, and the invariant that fails.
const FAULTS: &[(Fault, Bounds, &str)] = &[
    (Fault::BlindWrite, small(1, &[Expiry]), "K6"),
    (Fault::ForgottenWrite, small(1, &[Kill]), "K1"),
    (
        Fault::OldLifeCounts,
        Bounds::new(2, 1).only(&[PowerCut]),
        "K3",
    ),
    (
        Fault::OldLifeLeads,
        Bounds::new(2, 1).only(&[PowerCut]),
        "K3",
    ),
    (Fault::OldLifeIgnored, small(2, &[PowerCut]), "K1"),
    (Fault::EarlyRemoval, small(1, &[Kill]), "K1"),
    (Fault::LateAddition, small(1, &[Kill]), "K1"),
    (Fault::SmallIsr, small(1, &[PowerCut]), "K1"),
    (
        Fault::EligibleIgnored,
        small(2, &[Kill]).min_isr(2, 1),
        "K1",
    ),
    (Fault::NoEpochStart, small(1, &[PowerCut]), "K1"),
    (Fault::EligibleStays, small(2, &[PowerCut]), "K1"),
    (Fault::GoneById, small(1, &[Kill]), "K6"),
    (Fault::AnyEligible, small(1, &[PowerCut]), "K1"),
    (Fault::LastStopIntact, small(2, &[Kill, PowerCut]), "K1"),
    (Fault::AnyLast, small(2, &[PowerCut]), "K1"),
    (Fault::LastOnly, small(2, &[PowerCut]), "K1"),
    (
        Fault::DivergingCounts,
        Bounds::new(2, 1).only(&[Kill]),
        "K1",
    ),
];

/// The faults whose searches take a second or more.
const DEEP_FAULTS: &[(Fault, Bounds, &str)] = &[
    (Fault::OldFirstRead, small(2, &[Kill, Expiry]), "K1"),
    (Fault::AnyLongest, FORKED, "K1"),
    (Fault::OldFetches, small(1, &[Kill]).moves(1), "K1"),
    (Fault::UnfencedFetch, small(1, &[Kill]).moves(1), "K1"),
];

fn assert_safe(bounds: Bounds) {
    let outcome = search(bounds);
    println!("{} worlds in {bounds:?}", outcome.worlds);
    assert_eq!(outcome.violation, None, "{bounds:?}");
    assert!(outcome.worlds > 10_000, "the search ended too early");
}

fn assert_caught(faults: &[(Fault, Bounds, &str)]) {
    for &(fault, bounds, expected) in faults {
        let outcome = search(Bounds {
            fault: Some(fault),
            ..bounds
        });
        let (invariant, trace) = outcome
            .violation
            .unwrap_or_else(|| panic!("{fault:?} is not caught"));
        println!("{fault:?}: {invariant}, after {} steps", trace.len());
        assert!(
            invariant.starts_with(expected),
            "{fault:?}: {invariant} after {trace:?}"
        );
    }
}

#[test]
fn the_rules_hold_within_small_bounds() {
    assert_safe(Bounds::new(1, 1).stale_reads());
    assert_safe(Bounds::new(2, 1).only(&[PowerCut]));
    assert_safe(Bounds::new(1, 1).min_isr(1, 1));
    assert_safe(Bounds::new(1, 1).min_isr(2, 1));
    assert_safe(Bounds::new(1, 1).checkpoints());
    assert_safe(Bounds::new(1, 0).moves(1));
    assert_safe(Bounds::new(1, 0).stale_views(1));
}

#[test]
fn broken_rules_are_caught() {
    assert_caught(FAULTS);
}

/// A leader commits an older epoch's record without one of its own, so a log with an uncommitted record of an epoch in
/// between is the longest.
#[test]
fn after_power_cuts_at_all_members_a_later_epoch_does_not_outrank_a_committed_record() {
    use Step::*;
    let join = Propose {
        at: 2,
        slow: 0,
        live: 0b001,
    };
    let trace = [
        FORK,
        &[
            Read(2),
            Register(0),
            Read(0),
            Fetch(0),
            join,
            Store(2),
            Read(2),
        ],
        &[PowerCut { at: 0, kept: 1 }, PowerCut { at: 2, kept: 1 }],
    ]
    .concat();
    let bounds = Bounds::new(2, 4);
    assert_eq!(replay(bounds, &trace), Ok(()));
    let broken = replay(
        Bounds {
            fault: Some(Fault::AnyLongest),
            ..bounds
        },
        &trace,
    );
    assert!(
        broken.is_err_and(|invariant| invariant.starts_with("K1")),
        "{broken:?}"
    );
}

#[test]
#[ignore = "The rules of replication are checked in every state within the model's bounds. Run: tests/long model"]
fn long_model() {
    assert_caught(DEEP_FAULTS);
    assert_safe(FORKED);
    assert_safe(FORKED.checkpoints());
    assert_safe(Bounds::new(1, 2).checkpoints());
    assert_safe(Bounds::new(1, 2));
    assert_safe(Bounds::new(2, 1).stale_reads());
    assert_safe(Bounds::new(2, 2).only(&[PowerCut]));
    assert_safe(Bounds::new(1, 1).moves(1));
    assert_safe(Bounds::new(1, 1).stale_views(1));
    assert_safe(Bounds::new(1, 2).min_isr(1, 1));
    assert_safe(Bounds::new(1, 2).only(&[Kill]).min_isr(2, 1));
    assert_safe(Bounds::new(2, 1).min_isr(3, 3));
}
