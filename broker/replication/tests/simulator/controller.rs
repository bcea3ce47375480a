//! The controller's duties.

use std::collections::BTreeMap;

use broker_replication::{BrokerId, Event, Life, Position, longest_log, needs_longest_log, next};

use crate::network::{Address, Author, Message, Node, Write};
use crate::replica::Context;

/// The targets of the reassignments that no controller has taken up yet, by partition.
pub(crate) type Wishes = BTreeMap<usize, Vec<BrokerId>>;

pub(crate) struct Controller {
    pub(crate) epoch: u64,
    /// The answers of replicas, by partition and version.
    positions: BTreeMap<(usize, i32, Life), Position>,
}

impl Controller {
    pub(crate) fn new(epoch: u64) -> Self {
        Self {
            epoch,
            positions: BTreeMap::new(),
        }
    }

    pub(crate) fn answered(
        &mut self,
        partition: usize,
        version: i32,
        life: Life,
        position: Position,
    ) {
        self.positions.insert((partition, version, life), position);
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
        let (version, mut logs, mut is_complete) = (node.version, Vec::new(), true);
        for &broker in &node.state.replicas {
            let Some(found) = context.brokers.get(&broker) else {
                continue;
            };
            let life = Life {
                broker,
                epoch: found.epoch,
            };
            if let Some(position) = self.positions.get(&(partition, version, life)) {
                logs.push((life, *position));
            } else {
                is_complete = false;
                context.send(
                    Address::Broker(life),
                    Message::AskPosition { partition, version },
                );
            }
        }
        longest_log(&logs).filter(|_| is_complete)
    }
}
