//! Idempotent producers with acks=all. Each repeats one record until it is acknowledged.

use broker_replication::Life;

use crate::log::{PRODUCERS, Record};
use crate::network::{Address, Message, Network, Node, Produce};
use crate::oracle::{Checked, Oracle};

#[derive(Clone, Copy, Default)]
struct Producer {
    /// The last sequence that it has sent.
    sent: u32,
    acknowledged: u32,
    /// The last sequence that retention has deleted somewhere.
    expired: u32,
    /// The leader by its metadata, which may be old.
    leader: Option<Life>,
}

pub(crate) struct Producers {
    partitions: Vec<[Producer; PRODUCERS]>,
    /// The chance of a new record in each round, in percent.
    pub(crate) load: u64,
}

impl Producers {
    pub(crate) fn new(partitions: usize, load: u64) -> Self {
        Self {
            partitions: vec![Default::default(); partitions],
            load,
        }
    }

    pub(crate) fn tick(&mut self, network: &mut Network, nodes: &[Node]) {
        for (partition, producers) in self.partitions.iter_mut().enumerate() {
            for (producer, me) in producers.iter_mut().enumerate() {
                if me.sent == me.acknowledged {
                    if !network.random.percent(self.load) {
                        continue;
                    }
                    me.sent += 1;
                } else if network.random.percent(40) {
                    let state = &nodes[partition].state;
                    me.leader = state.leader.and_then(|id| state.member(id));
                } else {
                    continue;
                }
                if let Some(leader) = me.leader {
                    let produce = Produce {
                        partition,
                        producer,
                        sequence: me.sent,
                    };
                    network.send(
                        Address::Producers,
                        Address::Broker(leader),
                        Message::Produce(produce),
                    );
                }
            }
        }
    }

    pub(crate) fn acknowledge(
        &mut self,
        oracle: &mut Oracle,
        produce: Produce,
        offset: i64,
    ) -> Checked {
        let me = &mut self.partitions[produce.partition][produce.producer];
        if produce.sequence <= me.acknowledged {
            return Ok(());
        }
        me.acknowledged = produce.sequence;
        oracle.acknowledged(produce, offset)
    }

    pub(crate) fn is_done(&self, partition: usize) -> bool {
        self.partitions[partition]
            .iter()
            .all(|me| me.sent == me.acknowledged)
    }

    /// Lets retention delete a record, unless it is still being repeated: retention outlasts every request.
    pub(crate) fn expire(&mut self, partition: usize, record: Record) -> bool {
        let me = &mut self.partitions[partition][record.producer];
        let is_settled = record.sequence <= me.acknowledged;
        if is_settled {
            me.expired = me.expired.max(record.sequence);
        }
        is_settled
    }

    /// Returns true for a request that would have outlasted retention.
    pub(crate) fn has_expired(&self, produce: Produce) -> bool {
        produce.sequence <= self.partitions[produce.partition][produce.producer].expired
    }
}
