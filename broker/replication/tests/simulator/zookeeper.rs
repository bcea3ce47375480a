//! ZooKeeper: sessions, the choice of the controller, and versioned nodes.

use std::collections::BTreeMap;
use std::rc::Rc;

use broker_replication::{BrokerId, Brokers, Life, Registration};

use crate::network::{Address, Author, Message, Network, News, Node, Time, Write};
use crate::oracle::{Checked, Oracle};

const SESSION_TIMEOUT: Time = 800;

#[derive(Default)]
pub(crate) struct ZooKeeper {
    pub(crate) nodes: Vec<Node>,
    /// The partition of each change.
    journal: Vec<usize>,
    pub(crate) brokers: Rc<Brokers>,
    brokers_version: u64,
    /// The newest broker epoch of each broker, and the time of its last heartbeat.
    heard: BTreeMap<BrokerId, (i64, Time)>,
    controller: Option<Life>,
    controller_epoch: u64,
    /// The end of an outage.
    pub(crate) down_until: Time,
}

impl ZooKeeper {
    pub(crate) fn create(&mut self, node: Node) {
        self.journal.push(self.nodes.len());
        self.nodes.push(node);
    }

    pub(crate) fn set_min_isr(&mut self, partition: usize, min_isr: usize) {
        self.nodes[partition].min_isr = min_isr;
        self.journal.push(partition);
    }

    fn has_session(&self, life: Life) -> bool {
        self.brokers
            .get(&life.broker)
            .is_some_and(|found| found.epoch == life.epoch)
    }

    /// Ends the sessions without heartbeats. After an outage, each session has its whole time-out again.
    pub(crate) fn tick(&mut self, now: Time) {
        for (broker, (_, heard)) in &self.heard {
            let is_over = now > self.down_until.max(*heard) + SESSION_TIMEOUT;
            if is_over && self.brokers.contains_key(broker) {
                Rc::make_mut(&mut self.brokers).remove(broker);
                self.brokers_version += 1;
            }
        }
    }

    /// Registers a life, in place of an older one (R9), and then tells it what has changed (R1).
    pub(crate) fn poll(
        &mut self,
        network: &mut Network,
        from: Life,
        registration: Registration,
        seen: usize,
    ) {
        let heard = self.heard.entry(from.broker).or_default();
        if heard.0 > from.epoch {
            return;
        }
        *heard = (from.epoch, network.now);
        if self.brokers.get(&from.broker) != Some(&registration) {
            Rc::make_mut(&mut self.brokers).insert(from.broker, registration);
            self.brokers_version += 1;
        }
        if !self.controller.is_some_and(|life| self.has_session(life)) {
            self.controller = Some(from);
            self.controller_epoch += 1;
        }
        let changed = self.journal[seen..].iter();
        let news = News {
            changes: self.journal.len(),
            nodes: changed.map(|at| (*at, self.nodes[*at].clone())).collect(),
            brokers: (self.brokers_version, Rc::clone(&self.brokers)),
            controller: (self.controller == Some(from)).then_some(self.controller_epoch),
        };
        network.send(
            Address::ZooKeeper,
            Address::Broker(from),
            Message::News(news),
        );
    }

    /// Carries out a compare-and-set. Its author learns the outcome only by reading.
    pub(crate) fn write(&mut self, oracle: &mut Oracle, from: Life, write: Write) -> Checked {
        let is_deposed = matches!(write.author, Author::Controller { epoch, .. } if epoch != self.controller_epoch);
        if is_deposed
            || !self.has_session(from)
            || self.nodes[write.partition].version != write.version
        {
            return Ok(());
        }
        let node = &mut self.nodes[write.partition];
        (node.state, node.version) = (Rc::new(write.state), node.version + 1);
        self.journal.push(write.partition);
        oracle.stored(write.partition, node, write.author)
    }
}
