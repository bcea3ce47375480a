//! A broker's machine and its process, which hands each message to the right replica.

use std::collections::BTreeMap;
use std::rc::Rc;

use broker_replication::{BrokerId, Brokers, Life, Log, Registration};

use crate::controller::{Controller, Wishes};
use crate::log::Records;
use crate::network::{Address, Fetch, Message, News, Node, Time};
use crate::oracle::Checked;
use crate::plan::Fault;
use crate::replica::{Context, Replica};

/// The state that outlasts a process.
pub(crate) struct Broker {
    /// The present or last life.
    pub(crate) life: Life,
    pub(crate) intact_since: i64,
    pub(crate) replicas: BTreeMap<usize, Replica>,
    pub(crate) process: Option<Process>,
    /// The time at which a process that is down starts, or one that is paused goes on.
    pub(crate) resumes: Time,
}

/// The knowledge of a process.
#[derive(Default)]
pub(crate) struct Process {
    /// The number of ZooKeeper's changes that it has read.
    seen: usize,
    nodes: Vec<Node>,
    pub(crate) brokers: Rc<Brokers>,
    brokers_version: u64,
    /// The time until which it reads no registrations.
    pub(crate) stale_until: Time,
    controller: Option<Controller>,
    /// The time at which a leaving process ends even if it still leads (R10).
    pub(crate) leaves: Option<Time>,
}

impl Broker {
    pub(crate) fn new(broker: BrokerId) -> Self {
        Self {
            life: Life { broker, epoch: 0 },
            intact_since: 1,
            replicas: BTreeMap::new(),
            process: None,
            resumes: 0,
        }
    }

    pub(crate) fn start(&mut self) {
        self.life.epoch += 1;
        self.process = Some(Process::default());
    }

    /// Ends the process. The logs stay, and the high watermarks do not.
    pub(crate) fn stop(&mut self, resumes: Time) {
        (self.process, self.resumes) = (None, resumes);
        for (partition, replica) in &mut self.replicas {
            *replica = Replica::open(*partition, std::mem::take(&mut replica.log));
        }
    }

    pub(crate) fn tick(&mut self, context: &mut Context<'_>, wishes: &mut Wishes) -> Checked {
        let (process, now) = (self.process.as_mut().unwrap(), context.network.now);
        let leads = || {
            self.replicas
                .values()
                .any(|replica| replica.leadership.is_some())
        };
        if process.leaves.is_some_and(|limit| now >= limit || !leads()) {
            self.stop(now + context.network.random.within(0..2_000));
            return Ok(());
        }
        let registration = Registration {
            epoch: self.life.epoch,
            intact_since: if context.fault == Some(Fault::AlwaysIntact) {
                0
            } else {
                self.intact_since
            },
            leaving: process.leaves.is_some(),
        };
        context.send(
            Address::ZooKeeper,
            Message::Poll {
                registration,
                seen: process.seen,
            },
        );
        if let Some(controller) = &process.controller {
            controller.tick(context, &process.nodes, wishes);
        }
        let mut fetches: BTreeMap<Life, Vec<Fetch>> = BTreeMap::new();
        for replica in self.replicas.values_mut() {
            if let Some((leader, fetch)) = replica.tick(context)? {
                fetches.entry(leader).or_default().push(fetch);
            }
        }
        for (leader, fetches) in fetches {
            context.send(Address::Broker(leader), Message::Fetch(fetches));
        }
        context.network.wake(Address::Broker(self.life));
        Ok(())
    }

    pub(crate) fn receive(
        &mut self,
        context: &mut Context<'_>,
        from: Address,
        message: Message,
    ) -> Checked {
        let process = self.process.as_mut().unwrap();
        match (from, message) {
            (_, Message::News(news)) => self.read(context, news)?,
            (Address::Broker(follower), Message::Fetch(requests)) => {
                let mut answers = Vec::with_capacity(requests.len());
                for request in requests {
                    if let Some(replica) = self.replicas.get_mut(&request.partition) {
                        answers.extend(replica.serve(context, follower, request)?);
                    }
                }
                context.send(from, Message::Fetched(answers));
            }
            (_, Message::Fetched(answers)) => {
                for answer in answers {
                    if let Some(replica) = self.replicas.get_mut(&answer.request.partition) {
                        replica.follow(context, answer)?;
                    }
                }
            }
            (_, Message::Produce(produce)) => {
                if let Some(replica) = self.replicas.get_mut(&produce.partition) {
                    replica.produce(context, produce)?;
                }
            }
            (_, Message::AskPosition(question)) => {
                let node = process.nodes.get(question.partition);
                if node.is_some_and(|node| node.version == question.version) {
                    let log = &self.replicas[&question.partition].log;
                    let position = log.position_until(question.epoch);
                    context.send(from, Message::Position(question, position));
                }
            }
            (Address::Broker(life), Message::Position(question, position)) => {
                if let Some(controller) = &mut process.controller {
                    controller.answered(question, life, position);
                }
            }
            _ => panic!("a broker got a message for somebody else from {from:?}"),
        }
        Ok(())
    }

    /// Takes ZooKeeper's news. A view may be old, but it never goes back.
    fn read(&mut self, context: &mut Context<'_>, news: News) -> Checked {
        let process = self.process.as_mut().unwrap();
        if news.brokers.0 > process.brokers_version && context.network.now >= process.stale_until {
            (process.brokers_version, process.brokers) = news.brokers;
        }
        if news.controller
            != process
                .controller
                .as_ref()
                .map(|controller| controller.epoch)
        {
            process.controller = news.controller.map(Controller::new);
        }
        if news.changes <= process.seen {
            return Ok(());
        }
        process.seen = news.changes;
        for (partition, node) in news.nodes {
            if node.state.replicas.contains(&self.life.broker) {
                let empty = || Replica::open(partition, Records::default());
                self.replicas
                    .entry(partition)
                    .or_insert_with(empty)
                    .read(context, &node)?;
            } else {
                self.replicas.remove(&partition);
            }
            match process.nodes.get_mut(partition) {
                Some(known) => *known = node,
                None => process.nodes.push(node),
            }
        }
        Ok(())
    }
}
