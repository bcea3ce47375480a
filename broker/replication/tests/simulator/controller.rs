//! The controller's duties.

use std::collections::BTreeMap;

use broker_replication::{BrokerId, Event, Life, Position, longest_log, needs_longest_log, next};

use crate::network::{Address, Author, Message, Node, Question, Write};
use crate::replica::Context;

/// The targets of the reassignments that no controller has taken up yet, by partition.
pub(crate) type Wishes = BTreeMap<usize, Vec<BrokerId>>;

pub(crate) struct Controller {
    pub(crate) epoch: u64,
    /// The answers of replicas.
    positions: BTreeMap<(Question, Life), Position>,
}

impl Controller {
    pub(crate) fn new(epoch: u64) -> Self {
        Self {
            epoch,
            positions: BTreeMap::new(),
        }
    }

    pub(crate) fn answered(&mut self, question: Question, life: Life, position: Position) {
        self.positions.insert((question, life), position);
    }

    /// Writes the next state of each partition that needs one.
    pub(crate) fn tick(&self, context: &mut Context<'_>, nodes: &[Node], wishes: &mut Wishes) {
        for (partition, node) in nodes.iter().enumerate() {
            let after = |event: Event<'_>| next(&node.state, event, node.min_isr);
            let mut state = match wishes.remove(&partition) {
                Some(target) => after(Event::Reassign(&target)),
                None => (*node.state).clone(),
            };
            if state == *node.state {
                state = after(Event::Brokers(context.brokers));
            }
            let is_by_longest_log =
                state == *node.state && needs_longest_log(&state, context.brokers);
            if is_by_longest_log && let Some(winner) = self.compare_logs(context, partition, node) {
                state = after(Event::Elect(winner));
            }
            if state != *node.state {
                let author = Author::Controller {
                    epoch: self.epoch,
                    is_by_longest_log,
                };
                context.write(Write {
                    partition,
                    version: node.version,
                    state,
                    author,
                });
            }
        }
    }

    /// Returns the longest log once all live replicas have answered, and asks those that have not.
    fn compare_logs(
        &self,
        context: &mut Context<'_>,
        partition: usize,
        node: &Node,
    ) -> Option<Life> {
        let (state, version, brokers) = (&node.state, node.version, context.brokers);
        let mut until = |life, epoch| {
            let question = Question {
                partition,
                version,
                epoch,
            };
            let answer = self.positions.get(&(question, life)).copied();
            if answer.is_none() {
                context.send(Address::Broker(life), Message::AskPosition(question));
            }
            answer
        };
        let (mut logs, mut is_complete) = (Vec::new(), true);
        for &broker in &state.replicas {
            let Some(found) = brokers.get(&broker) else {
                continue;
            };
            let life = Life {
                broker,
                epoch: found.epoch,
            };
            match until(life, state.leader_epoch) {
                Some(position) => logs.push((life, position)),
                None => is_complete = false,
            }
        }
        is_complete.then(|| longest_log(state, &logs, until))?
    }
}
