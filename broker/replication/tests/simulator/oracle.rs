//! An observer that sees every commit, election and loss, and checks K1 to K5.

use std::collections::BTreeMap;

use broker_replication::{BrokerId, Life};

use crate::log::{PRODUCERS, Record, Records};
use crate::network::{Author, Node, Produce};

/// The description of a violated invariant.
pub(crate) type Checked = Result<(), String>;

/// Returns a violation from the function unless a condition holds.
macro_rules! must {
    ($holds:expr, $($violation:tt)+) => {
        if !$holds {
            return Err(format!($($violation)+));
        }
    };
}

/// The history of a run.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Tally {
    pub(crate) acknowledged: u64,
    pub(crate) leaderships: u64,
    pub(crate) by_longest_log: u64,
    /// The elections that lost records after `min.insync.replicas` brokers had lost data.
    pub(crate) excused: u64,
}

/// The truth about one partition.
#[derive(Default)]
struct Truth {
    /// The records that were below a leader's high watermark.
    committed: Records,
    /// The leader epoch in which each of them was committed, by offset.
    committed_in: BTreeMap<i64, i32>,
    /// The stored leader epoch.
    epoch: i32,
    leaders: BTreeMap<i32, Life>,
    /// The offset below which retention has deleted records on some replica.
    expired: i64,
    /// The brokers that have lost data and have not been in sync since, with the last life before the loss.
    losers: BTreeMap<BrokerId, i64>,
    /// The smallest number of copies that has ever sufficed to commit.
    weakest_quorum: usize,
    /// The leader epoch of the last election by the longest log. Earlier epochs are not judged any more.
    recovered_in: i32,
    /// True until a leader has begun after that election.
    is_recovering: bool,
    /// True once committed records are lost for good, which ends the checks of the producers.
    is_damaged: bool,
    /// The last committed sequence of each producer.
    sequences: [u32; PRODUCERS],
}

#[derive(Default)]
pub(crate) struct Oracle {
    partitions: Vec<Truth>,
    pub(crate) tally: Tally,
}

impl Oracle {
    pub(crate) fn created(&mut self, node: &Node) {
        let weakest_quorum = node.state.quorum(node.min_isr);
        self.partitions.push(Truth {
            weakest_quorum,
            ..Truth::default()
        });
    }

    /// Notes the quorum under which a leader commits.
    pub(crate) fn required(&mut self, partition: usize, node: &Node) {
        let truth = &mut self.partitions[partition];
        truth.weakest_quorum = truth.weakest_quorum.min(node.state.quorum(node.min_isr));
    }

    pub(crate) fn stored(&mut self, partition: usize, node: &Node, author: Author) -> Checked {
        self.required(partition, node);
        let (truth, state) = (&mut self.partitions[partition], &node.state);
        let mut holders = state.isr.iter().chain(&state.eligible);
        must!(
            holders.all(|life| state.replicas.contains(&life.broker))
                && state.leader.is_none_or(|id| state.member(id).is_some())
                && state.leader_epoch >= truth.epoch,
            "partition {partition} has a malformed state: {state:?}"
        );
        truth.epoch = state.leader_epoch;
        match author {
            Author::Leader => {
                let is_behind = |id, epoch| state.member(id).is_none_or(|life| life.epoch <= epoch);
                truth
                    .losers
                    .retain(|id, epoch| state.replicas.contains(id) && is_behind(*id, *epoch));
            }
            Author::Controller {
                is_by_longest_log: true,
                ..
            } => {
                (truth.recovered_in, truth.is_recovering) = (state.leader_epoch, true);
                self.tally.by_longest_log += 1;
            }
            Author::Controller { .. } => {}
        }
        Ok(())
    }

    pub(crate) fn lost(&mut self, partition: usize, last_life: Life) {
        self.partitions[partition]
            .losers
            .insert(last_life.broker, last_life.epoch);
    }

    pub(crate) fn expired(&mut self, partition: usize, offset: i64) {
        let truth = &mut self.partitions[partition];
        truth.expired = truth.expired.max(offset);
    }

    /// Checks a new leader: it is the only one (K3), and it has all that earlier leaders committed (K1).
    pub(crate) fn began(
        &mut self,
        partition: usize,
        epoch: i32,
        leader: Life,
        log: &Records,
    ) -> Checked {
        self.tally.leaderships += 1;
        let truth = &mut self.partitions[partition];
        let rival = truth.leaders.insert(epoch, leader);
        must!(
            rival.is_none(),
            "K3: {rival:?} and {leader:?} lead partition {partition} in epoch {epoch}"
        );
        if epoch < truth.recovered_in {
            return Ok(());
        }
        let missing = truth.first_missing(epoch, log);
        let is_recovery = std::mem::take(&mut truth.is_recovering);
        if let Some(offset) = missing {
            if is_recovery && truth.losers.len() >= truth.weakest_quorum {
                self.tally.excused += 1;
            } else {
                return Err(format!(
                    "K1: {leader:?} leads partition {partition} in epoch {epoch} without offset {offset}; its log is {}..{}",
                    log.start,
                    log.end()
                ));
            }
        }
        if is_recovery {
            truth.adopt(log, missing);
        }
        Ok(())
    }

    /// Takes the records that a leader commits, and checks their order (K5).
    pub(crate) fn committed(
        &mut self,
        partition: usize,
        epoch: i32,
        log: &Records,
        high_watermark: i64,
    ) -> Checked {
        let truth = &mut self.partitions[partition];
        if epoch < truth.recovered_in {
            // A deposed leader may commit a record by old fetches after all other copies are lost.
            let last = log.get(high_watermark - 1);
            truth.is_damaged |= last.is_some() && last != truth.committed.get(high_watermark - 1);
            return Ok(());
        }
        for offset in truth.committed.end()..high_watermark {
            let Some(record) = log.get(offset) else {
                return Err(format!(
                    "K1: partition {partition} has a gap at offset {offset}"
                ));
            };
            let last = std::mem::replace(&mut truth.sequences[record.producer], record.sequence);
            must!(
                truth.is_damaged || record.sequence == last + 1,
                "K5: partition {partition} commits {record:?} after sequence {last}"
            );
            truth.committed.records.push(record);
            truth.committed_in.insert(offset, epoch);
        }
        Ok(())
    }

    /// Checks the records that a replica's high watermark has passed against the committed ones (K2).
    pub(crate) fn passed(
        &self,
        partition: usize,
        epoch: i32,
        log: &Records,
        offsets: std::ops::Range<i64>,
    ) -> Checked {
        let truth = &self.partitions[partition];
        for offset in
            offsets.filter(|offset| epoch >= truth.recovered_in && *offset >= truth.committed.start)
        {
            let (own, committed) = (log.get(offset), truth.committed.get(offset));
            must!(
                own == committed,
                "K2: partition {partition} has {own:?} and {committed:?} at offset {offset}"
            );
        }
        Ok(())
    }

    /// Checks a high watermark that a leader shows to consumers (K4).
    pub(crate) fn shown(&self, partition: usize, epoch: i32, high_watermark: i64) -> Checked {
        let truth = &self.partitions[partition];
        let highest = truth.committed.end();
        must!(
            epoch < truth.epoch || high_watermark >= highest,
            "K4: the high watermark of partition {partition} went from {highest} to {high_watermark}"
        );
        Ok(())
    }

    /// Checks that an acknowledgement names the offset of its committed record (K1, K5).
    pub(crate) fn acknowledged(&mut self, produce: Produce, offset: i64) -> Checked {
        self.tally.acknowledged += 1;
        let truth = &self.partitions[produce.partition];
        let is_it = |record: Record| {
            (record.producer, record.sequence) == (produce.producer, produce.sequence)
        };
        must!(
            truth.is_damaged
                || offset < truth.committed.start
                || truth.committed.get(offset).is_some_and(is_it),
            "K5: {produce:?} is not committed at offset {offset}"
        );
        Ok(())
    }
}

impl Truth {
    /// Returns the first offset, committed before `epoch`, that a log lacks. Retention may take a record, but its offset
    /// must stay used.
    fn first_missing(&self, epoch: i32, log: &Records) -> Option<i64> {
        let owed = self.committed_in.range(self.expired.min(log.end())..);
        let mut owed = owed
            .filter(|(_, committed_in)| **committed_in < epoch)
            .map(|(offset, _)| *offset);
        owed.find(|offset| log.get(*offset) != self.committed.get(*offset))
    }

    /// Goes on from the log that an election by the longest log has chosen.
    fn adopt(&mut self, log: &Records, missing: Option<i64>) {
        let end = missing
            .unwrap_or_else(|| self.committed.end())
            .max(log.start);
        let differs = (log.start.max(self.committed.start)..end)
            .any(|at| log.get(at) != self.committed.get(at));
        self.is_damaged |= differs || end != self.committed.end();
        self.committed = log.clone();
        self.committed.truncate(end);
        self.committed_in = (log.start..end).map(|offset| (offset, -1)).collect();
    }
}
