//! One seed's run: the event loop, the troubles, and the healing afterwards (K6).

use std::rc::Rc;

use broker_replication::{BrokerId, Brokers, Host, Registration, first_state, place};

use crate::broker::Broker;
use crate::controller::Wishes;
use crate::network::{Address, Letter, Message, Network, Node, TICK, Time};
use crate::oracle::{Checked, Oracle, Tally};
use crate::plan::{Fault, Plan};
use crate::producers::Producers;
use crate::random::Random;
use crate::replica::Context;
use crate::zookeeper::ZooKeeper;

/// The time within which a cluster must heal.
const PATIENCE: Time = 30_000;

pub(crate) struct Cluster {
    pub(crate) network: Network,
    pub(crate) zookeeper: ZooKeeper,
    pub(crate) brokers: Vec<Broker>,
    pub(crate) producers: Producers,
    pub(crate) wishes: Wishes,
    pub(crate) oracle: Oracle,
    fault: Option<Fault>,
}

/// Runs one seed, and returns what happened or the invariant that failed.
pub(crate) fn run(seed: u64, fault: Option<Fault>) -> Result<Tally, String> {
    let mut random = Random(seed);
    let plan = Plan::new(seed, &mut random);
    let mut cluster = Cluster::new(&plan, random, fault);
    let outcome = cluster.go_through(&plan);
    let tally = outcome.map(|()| cluster.oracle.tally);
    tally.map_err(|violation| format!("{violation} (seed {seed}, at {} ms)", cluster.network.now))
}

impl Cluster {
    fn new(plan: &Plan, random: Random, fault: Option<Fault>) -> Self {
        let ids = 0..plan.brokers as BrokerId;
        let mut cluster = Self {
            network: Network::new(random),
            zookeeper: ZooKeeper::default(),
            brokers: ids.clone().map(Broker::new).collect(),
            producers: Producers::new(plan.partitions, plan.load),
            wishes: Wishes::new(),
            oracle: Oracle::default(),
            fault,
        };
        let host = |broker| Host {
            broker,
            rack: Some((broker as usize % plan.racks).to_string()),
            leaders: 0,
            replicas: 0,
        };
        let mut hosts: Vec<Host> = ids.clone().map(host).collect();
        let first = Registration {
            epoch: 1,
            intact_since: 1,
            leaving: false,
        };
        let brokers: Brokers = ids.map(|id| (id, first)).collect();
        for _ in 0..plan.partitions {
            let random = &mut cluster.network.random;
            let replicas = place(
                &mut hosts,
                random.pick(&[1, 2, 3, 3, 3, 5]).min(plan.brokers),
            )
            .unwrap();
            let state = Rc::new(first_state(&replicas, &brokers).unwrap());
            let node = Node {
                state,
                version: 0,
                min_isr: random.pick(&[1, 2, 2, 2, 3]),
            };
            cluster.oracle.created(&node);
            cluster.zookeeper.create(node);
        }
        cluster.network.wake(Address::ZooKeeper);
        cluster.network.wake(Address::Producers);
        cluster
    }

    fn go_through(&mut self, plan: &Plan) -> Checked {
        while self.network.now < plan.end {
            let gap = self.network.random.within(1..plan.gap);
            self.run_for(gap)?;
            let trouble = self.network.random.pick(&plan.troubles);
            self.suffer(trouble);
        }
        (self.network.loss, self.network.stragglers) = (0, 0);
        self.wait_until("a full in-sync set under load", Self::is_whole)?;
        self.producers.load = 0;
        self.wait_until("equal logs and all acknowledgements", Self::is_settled)
    }

    fn wait_until(&mut self, goal: &str, holds: fn(&Self, usize) -> bool) -> Checked {
        let limit = self.network.now + PATIENCE;
        while let Some(partition) = (0..self.zookeeper.nodes.len()).find(|at| !holds(self, *at)) {
            if self.network.now > limit {
                let node = &self.zookeeper.nodes[partition];
                return Err(format!(
                    "K6: partition {partition} does not reach {goal}: {node:?}"
                ));
            }
            self.run_for(2 * TICK)?;
        }
        Ok(())
    }

    /// Returns true if the preferred leader leads, no move is left, and all replicas are up and in sync.
    fn is_whole(&self, partition: usize) -> bool {
        let state = &self.zookeeper.nodes[partition].state;
        let is_member = |id: &BrokerId| {
            let broker = &self.brokers[*id as usize];
            broker.process.is_some() && state.isr.contains(&broker.life)
        };
        !state.is_moving()
            && state.leader == state.replicas.first().copied()
            && state.replicas.iter().all(is_member)
    }

    /// Returns true if all high watermarks stand at one log end, and the producers have their answers.
    fn is_settled(&self, partition: usize) -> bool {
        let ids = self.zookeeper.nodes[partition].state.replicas.iter();
        let mut replicas = ids.map(|id| self.brokers[*id as usize].replicas.get(&partition));
        let end = replicas
            .clone()
            .flatten()
            .map(|replica| replica.log.end())
            .max();
        self.is_whole(partition)
            && self.producers.is_done(partition)
            && replicas.all(|replica| replica.map(|replica| replica.high_watermark) == end)
    }

    fn run_for(&mut self, span: Time) -> Checked {
        let end = self.network.now + span;
        while let Some(letter) = self.network.receive(end) {
            self.deliver(letter)?;
        }
        Ok(())
    }

    fn deliver(&mut self, letter: Letter) -> Checked {
        let (network, zookeeper) = (&mut self.network, &mut self.zookeeper);
        match (letter.from, letter.to, letter.message) {
            (from, Address::Broker(life), message) => {
                return self.deliver_to_broker(
                    life.broker as usize,
                    Letter {
                        from,
                        to: letter.to,
                        message,
                    },
                );
            }
            (_, Address::Producers, Message::Acknowledge(produce, offset)) => {
                self.producers
                    .acknowledge(&mut self.oracle, produce, offset)?;
            }
            (_, Address::Producers, Message::Tick) => {
                self.producers.tick(network, &zookeeper.nodes);
                network.wake(Address::Producers);
            }
            (_, Address::ZooKeeper, Message::Tick) => {
                zookeeper.tick(network.now);
                network.wake(Address::ZooKeeper);
                self.start_brokers();
            }
            (_, Address::ZooKeeper, _) if network.now < zookeeper.down_until => {}
            (Address::Broker(from), _, Message::Poll { registration, seen }) => {
                zookeeper.poll(network, from, registration, seen);
            }
            (Address::Broker(from), _, Message::Write(write)) => {
                zookeeper.write(&mut self.oracle, from, *write)?;
            }
            (from, to, _) => panic!("{to:?} got a message for somebody else from {from:?}"),
        }
        Ok(())
    }

    /// Starts the processes whose time has come.
    fn start_brokers(&mut self) {
        for broker in &mut self.brokers {
            if broker.process.is_none() && broker.resumes <= self.network.now {
                broker.start();
                self.network.wake(Address::Broker(broker.life));
            }
        }
    }

    fn deliver_to_broker(&mut self, at: usize, letter: Letter) -> Checked {
        let broker = &mut self.brokers[at];
        let Some(process) = broker
            .process
            .as_ref()
            .filter(|_| letter.to == Address::Broker(broker.life))
        else {
            return Ok(());
        };
        if self.network.now < broker.resumes {
            self.network.deliver_at(broker.resumes, letter);
            return Ok(());
        }
        let context = &mut Context {
            network: &mut self.network,
            oracle: &mut self.oracle,
            life: broker.life,
            brokers: &Rc::clone(&process.brokers),
            fault: self.fault,
        };
        if matches!(letter.message, Message::Produce(produce) if self.producers.has_expired(produce))
        {
            return Ok(());
        }
        if matches!(letter.message, Message::Tick) {
            broker.tick(context, &mut self.wishes)
        } else {
            broker.receive(context, letter.from, letter.message)
        }
    }
}
