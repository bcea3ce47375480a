//! Members of three clients come and go in one group, with the protocol of KIP-848 and with the classic one.
//!
//! No partition may have two owners, every record must arrive, and the group must settle with even shares after each
//! change. The times and the numbers of revoked partitions are printed, not asserted.

mod group;
mod ledger;

use std::sync::{Mutex, PoisonError};

use self::group::{Group, Protocol};
use crate::feed::seeds;
use crate::programs::Client;
use crate::target::Target;

const CLIENTS: [Client; 3] = [Client::Java, Client::ConfluentKafka, Client::Franz];

/// Keeps the long tests from disturbing each other's times.
static TURN: Mutex<()> = Mutex::new(());

#[test]
#[ignore = "further cases: tests/long further"]
fn long_further_members_of_three_clients_move_to_the_new_protocol_and_back() {
    let target = Target::ours_with("[broker.groups]\nconsumer_heartbeat_interval = '500ms'\n");
    let mut group = Group::start(&target, 0, 12, &CLIENTS);
    group.step("3 join", |group| group.join(3, Protocol::Classic));
    group.step("3 more join", |group| group.join(3, Protocol::Consumer));
    group.step("those leave", |group| group.leave(3, Protocol::Consumer));
    group.finish();
}

#[test]
#[ignore = "100 members of three clients come and go under each group protocol, and a live group moves to the new \
            protocol and back. Run: tests/long churn"]
fn long_churn_ours() {
    campaign("our broker", Target::ours);
}

#[test]
#[ignore = "minutes: tests/long churn"]
fn long_churn_apache_kafka() {
    campaign("Apache Kafka", || Target::ApacheKafka);
}

#[test]
#[ignore = "Members of a consumer group come and go on a cluster of three brokers. Run: tests/long cluster_churn"]
fn long_cluster_churn() {
    campaign("three of our brokers", Target::our_cluster);
}

fn campaign(broker: &str, target: fn() -> Target) {
    let _turn = TURN.lock().unwrap_or_else(PoisonError::into_inner);
    let target = target();
    for seed in seeds() {
        for protocol in [Protocol::Consumer, Protocol::Classic] {
            println!("--- {broker}, seed {seed}, protocol {protocol:?}");
            churn(&target, seed, protocol);
        }
        println!("--- {broker}, seed {seed}, rolling move");
        rolling_move(&target, seed);
    }
}

fn churn(target: &Target, seed: u64, protocol: Protocol) {
    let mut group = Group::start(target, seed, 256, &CLIENTS);
    group.step("100 join", |group| group.join(100, protocol));
    group.step("1 leaves", |group| group.leave(1, protocol));
    group.step("1 joins", |group| group.join(1, protocol));
    group.step("30 leave", |group| group.leave(30, protocol));
    group.step("30 join", |group| group.join(30, protocol));
    group.step("100 are replaced in turn", |group| {
        for _ in 0..100 {
            group.leave(1, protocol);
            group.join(1, protocol);
            group.pass(20);
        }
    });
    group.step("90 leave", |group| group.leave(90, protocol));
    group.finish();
}

/// Restarts the members of a live group one by one with the new protocol, and then with the classic one.
fn rolling_move(target: &Target, seed: u64) {
    const MEMBERS: usize = 4;
    let (classic, consumer) = (Protocol::Classic, Protocol::Consumer);
    let mut group = Group::start(target, seed, 24, &[Client::Java]);
    group.step("4 join", |group| group.join(MEMBERS, classic));
    for (from, to) in [(classic, consumer), (consumer, classic)] {
        for moved in 1..=MEMBERS {
            group.step(&format!("{moved} moved to {to:?}"), |group| {
                group.leave(1, from);
                group.join(1, to);
            });
        }
    }
    group.finish();
}
