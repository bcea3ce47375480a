//! Kills and stops a mirror and its source, and cuts the network between them, under idempotent load.
//!
//! ```text
//!  seed ─► writers ─► source ─► proxy ─► broker with a mirror of it
//!            ten times: some load ─► one of them is killed, stopped, paused or cut off ─► restored
//!            finally: the load ends ─► the mirror catches up ─► proof on the copy, and `mirror verify`
//! ```
//! Every record that the source acknowledged must be in the copy exactly once, at the same offset and in its
//! producer's order.

use std::time::Duration;

use broker_client::Client;
use broker_client::protocol::ids::TopicName;
use rustix::process::Signal;
use test_support::{Fault, TcpProxy, wait_until};
use tokio::runtime::Runtime;

use crate::broker::kills::load::{self, Load};
use crate::broker::kills::proof::{self, Proof};
use crate::broker::kills::{Topics, connect};
use crate::harness::{OurBroker, catching, logferry, pause, seeds};
use crate::mirror::end_of;
use crate::rng::Rng;

/// Faults per seed.
const TROUBLES: u32 = 10;
const PATIENCE: Duration = Duration::from_secs(90);

#[test]
fn ten_troubles_of_a_mirror_lose_double_and_disorder_nothing() {
    campaign(0..1);
}

#[test]
#[ignore = "A mirror and its source are killed, paused or cut off 100 times under load. \
            Run: tests/long mirror_kills [--seeds A..B]"]
fn long_mirror_kills() {
    campaign(seeds(0..10));
}

fn campaign(seeds: std::ops::Range<u64>) {
    let mut failed = Vec::new();
    let (mut troubles, mut total) = (0, Proof::default());
    for seed in seeds {
        match catching(|| Run::start(seed).finish()) {
            Ok(proof) => {
                eprintln!("seed {seed}: {proof}");
                troubles += TROUBLES;
                total += proof;
            }
            Err(panic) => {
                eprintln!(
                    "seed {seed} FAILED: {panic}\nagain: tests/long mirror_kills --seeds {seed}..{}",
                    seed + 1
                );
                failed.push(seed);
            }
        }
    }
    eprintln!("{troubles} kills, stops and cuts: {total}");
    assert!(failed.is_empty(), "seeds that failed: {failed:?}");
}

/// A kind of fault.
#[derive(Debug, Clone, Copy)]
enum Trouble {
    KillMirror,
    KillSource,
    KillBoth,
    StopMirror,
    PauseMirror,
    PauseSource,
    /// Connections are closed, and new ones are refused.
    Cut,
    /// Connections stay open but carry no data.
    Stall,
    /// A response is truncated.
    CutAnswers,
}

const ALL: [Trouble; 9] = [
    Trouble::KillMirror,
    Trouble::KillSource,
    Trouble::KillBoth,
    Trouble::StopMirror,
    Trouble::PauseMirror,
    Trouble::PauseSource,
    Trouble::Cut,
    Trouble::Stall,
    Trouble::CutAnswers,
];

struct Run {
    seed: u64,
    rng: Rng,
    source: OurBroker,
    proxy: TcpProxy,
    mirror: OurBroker,
    runtime: Runtime,
    topics: Topics,
    load: Load,
}

impl Run {
    fn start(seed: u64) -> Self {
        let mut rng = Rng(seed);
        let runtime = Runtime::new().unwrap();
        let port = test_support::free_ports(1).unwrap()[0];
        let source = OurBroker::start_with(&[
            ("LOGFERRY__BROKER__ADVERTISED", &format!("127.0.0.1:{port}")),
            ("LOGFERRY__BROKER__RETENTION_AGE", "0s"),
        ]);
        let proxy = TcpProxy::start_on(port, &source.address);
        let proxy = runtime.block_on(proxy).unwrap();
        let topics = Topics {
            flushed: TopicName::new("flushed").unwrap(),
            default: TopicName::new("default").unwrap(),
            compacted: TopicName::new("compacted").unwrap(),
            partitions: rng.pick(&[2, 3, 5]),
        };
        let segment = rng.pick(&["segment.bytes=65536", "segment.bytes=300000"]);
        source.create_topic("flushed", topics.partitions, &["flush.messages=1", segment]);
        source.create_topic("default", topics.partitions, &[segment]);
        source.create_topic("compacted", topics.partitions, &["cleanup.policy=compact"]);
        let section = format!("[{{brokers=[\"127.0.0.1:{port}\"], topics=[\"*\"]}}]");
        let mirror = OurBroker::start_with(&[
            ("LOGFERRY__MIRROR", &section),
            (
                "LOGFERRY__BROKER__FLUSH_INTERVAL",
                rng.pick(&["50ms", "60s"]),
            ),
        ]);
        let clients: Vec<Client> = (0..load::WRITERS)
            .map(|_| runtime.block_on(connect(&source.address)))
            .collect();
        let entered = runtime.enter();
        let load = Load::start(&mut rng, &clients, &topics);
        drop(entered);
        Self {
            seed,
            rng,
            source,
            proxy,
            mirror,
            runtime,
            topics,
            load,
        }
    }

    fn finish(mut self) -> Proof {
        for number in 1..=TROUBLES {
            self.let_it_write();
            let trouble = self.rng.pick(&ALL);
            self.make(trouble);
            eprintln!(
                "seed {} {number}: {trouble:?}, {} acknowledged",
                self.seed,
                self.load.acked()
            );
        }
        self.let_it_write();
        self.runtime.block_on(self.load.stop());
        self.catch_up();
        let proof = self.prove();
        self.verify();
        self.mirror.stop_cleanly();
        proof
    }

    fn let_it_write(&mut self) {
        let enough = self.load.acked() + self.rng.below(3000);
        let written = wait_until(PATIENCE, || {
            self.load.check();
            self.load.acked() >= enough
        });
        written.unwrap_or_else(|error| panic!("{error}; the source says:\n{}", self.source.log()));
        pause(Duration::from_millis(self.rng.below(200)));
    }

    /// Injects the fault, then lifts it.
    fn make(&mut self, trouble: Trouble) {
        let moment = Duration::from_millis(self.rng.below(700));
        match trouble {
            Trouble::KillMirror => again(&mut self.mirror, moment),
            Trouble::KillSource => again(&mut self.source, moment),
            Trouble::KillBoth => {
                self.mirror.kill();
                again(&mut self.source, moment);
                self.mirror.start_again();
            }
            Trouble::StopMirror => {
                self.mirror.signal(Signal::TERM);
                assert_eq!(self.mirror.exit_code(), Some(0));
                self.mirror.start_again();
            }
            Trouble::PauseMirror => paused(&self.mirror, moment),
            Trouble::PauseSource => paused(&self.source, moment),
            Trouble::Cut => self.through(Fault::Refuse, moment),
            Trouble::Stall => self.through(Fault::Stall, moment),
            Trouble::CutAnswers => {
                let bytes = self.rng.below(200_000);
                self.through(Fault::CutAnswersAfter(bytes), moment);
            }
        }
    }

    fn through(&self, fault: Fault, moment: Duration) {
        self.proxy.set(fault);
        pause(moment);
        self.proxy.set(Fault::None);
    }

    /// Waits until the copy has caught up.
    fn catch_up(&self) {
        for topic in [
            &self.topics.flushed,
            &self.topics.default,
            &self.topics.compacted,
        ] {
            for partition in 0..self.topics.partitions {
                let end = end_of(&self.source.address, topic.as_str(), partition);
                let there = || end_of(&self.mirror.address, topic.as_str(), partition) == end;
                wait_until(PATIENCE, there).unwrap_or_else(|error| {
                    panic!(
                        "{topic}-{partition}, {end}: {error}; the mirror says:\n{}",
                        self.mirror.log()
                    )
                });
            }
        }
    }

    fn prove(&self) -> Proof {
        let mut proof = Proof::default();
        self.runtime.block_on(async {
            let copy = connect(&self.mirror.address).await;
            for topic in [&self.topics.flushed, &self.topics.default] {
                for partition in 0..self.topics.partitions {
                    let read = proof::read(&copy, topic, partition).await;
                    self.load
                        .with_acked(|acked| proof.appended(acked, topic, partition, &read));
                }
            }
        });
        proof
    }

    fn verify(&self) {
        let mut command = logferry();
        command.args(["mirror", "verify", "--source", &self.source.address]);
        let output = command
            .args(["--brokers", &self.mirror.address])
            .output()
            .unwrap();
        assert!(output.status.success(), "{output:?}");
        let partitions = usize::try_from(self.topics.partitions).unwrap();
        let lines = String::from_utf8(output.stdout).unwrap().lines().count();
        assert_eq!(lines, 3 * partitions, "every partition was compared");
    }
}

fn again(broker: &mut OurBroker, moment: Duration) {
    broker.kill();
    pause(moment);
    broker.start_again();
}

fn paused(broker: &OurBroker, moment: Duration) {
    broker.signal(Signal::STOP);
    pause(moment);
    broker.signal(Signal::CONT);
}
