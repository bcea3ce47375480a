//! Idempotent producer state, used to detect duplicates, sequence gaps and fenced epochs.
//!
//! Like Kafka, the log keeps the newest epoch and the last five batches per producer id. A producer has at
//! most five requests in flight, so a retried batch is one of them and is acknowledged with its original
//! offset, unless its transaction has ended. On open, the state is rebuilt from the newest snapshot
//! (`snapshots.rs`) and the batch headers after it. Memory: about 200 bytes per producer id that wrote within
//! `producer_id_expiration_ms` or has an open transaction.

use std::collections::{BTreeSet, HashMap, VecDeque};

use broker_protocol::record::{BatchHeader, ControlRecord, ControlType};

use crate::error::Rejected;
use crate::scan::end_offset_of;
use crate::transactions::{CompletedTxn, Marker};

mod snapshot;

/// Batches remembered per producer.
const WINDOW: usize = 5;

/// One remembered batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct SentBatch {
    first_sequence: i32,
    last_sequence: i32,
    base_offset: i64,
    end_offset: i64,
    timestamp_ms: i64,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct ProducerEntry {
    epoch: i16,
    batches: VecDeque<SentBatch>,
    /// The broker's time of the last append; an estimate if the state was rebuilt.
    seen_ms: i64,
    /// First offset of its open transaction.
    transaction: Option<i64>,
    /// Epoch of the coordinator that ended its last transaction, -1 if none did.
    coordinator_epoch: i32,
}

/// The decision on an idempotent batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SequenceCheck {
    /// It is new.
    Append,
    /// It is in the log already, at these offsets.
    Duplicate {
        /// Its first offset.
        base_offset: i64,
        /// The offset after its last record.
        end_offset: i64,
        /// The largest timestamp it was stored with.
        timestamp_ms: i64,
    },
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct ProducerStates {
    producers: HashMap<i64, ProducerEntry>,
    /// First offsets of their open transactions.
    open: BTreeSet<i64>,
}

/// An idempotent producer that a partition remembers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ActiveProducer {
    /// Its id.
    pub producer_id: i64,
    /// The newest epoch it wrote under.
    pub producer_epoch: i16,
    /// Sequence of its last record under that epoch, if it wrote one.
    pub last_sequence: Option<i32>,
    /// The max timestamp of its last batch or, if it has none, the time it was last seen. In milliseconds
    /// since 1970.
    pub last_timestamp_ms: i64,
    /// First offset of its open transaction.
    pub transaction_start: Option<i64>,
    /// Epoch of the coordinator that ended its last transaction, -1 if none did.
    pub coordinator_epoch: i32,
}

/// Sequences wrap from `i32::MAX` to 0.
fn add_sequence(sequence: i32, records: i32) -> i32 {
    let sum = (i64::from(sequence) + i64::from(records)) & i64::from(i32::MAX);
    i32::try_from(sum).unwrap_or(0)
}

impl ProducerEntry {
    /// Checks that a batch is not fenced, and belongs to the open transaction if there is one.
    fn judge_epoch(&self, header: &BatchHeader) -> Result<(), Rejected> {
        if header.producer_epoch < self.epoch {
            return Err(Rejected::FencedProducer {
                producer_id: header.producer_id,
                producer_epoch: header.producer_epoch,
                current_epoch: self.epoch,
            });
        }
        let continues = header.is_transactional() && header.producer_epoch == self.epoch;
        if self.transaction.is_some() && !continues {
            return Err(Rejected::OpenTransaction {
                producer_id: header.producer_id,
            });
        }
        Ok(())
    }

    /// Returns true if a batch with the sequences of `sent` can be its retry.
    ///
    /// No producer waits for a batch whose transaction has ended. After an abort, however, librdkafka gives new records
    /// the sequences of a batch that it was about to retry. Acknowledging them as a duplicate would lose them.
    fn may_repeat(&self, sent: &SentBatch, header: &BatchHeader) -> bool {
        let is_open = |first| first <= sent.base_offset;
        !header.is_transactional() || self.transaction.is_some_and(is_open)
    }
}

impl ProducerStates {
    /// Checks a batch against the recorded state. Batches without a producer id are always new.
    pub(crate) fn check_sequence(&self, header: &BatchHeader) -> Result<SequenceCheck, Rejected> {
        let Some(producer) = self.producers.get(&header.producer_id) else {
            return Ok(SequenceCheck::Append);
        };
        producer.judge_epoch(header)?;
        let first = header.base_sequence;
        let expected = if header.producer_epoch > producer.epoch {
            0
        } else {
            let last = add_sequence(first, header.last_offset_delta);
            let same =
                |sent: &&SentBatch| sent.first_sequence == first && sent.last_sequence == last;
            let repeated = producer.batches.iter().find(same);
            if let Some(sent) = repeated.filter(|sent| producer.may_repeat(sent, header)) {
                let SentBatch {
                    base_offset,
                    end_offset,
                    timestamp_ms,
                    ..
                } = *sent;
                return Ok(SequenceCheck::Duplicate {
                    base_offset,
                    end_offset,
                    timestamp_ms,
                });
            }
            match producer.batches.back() {
                Some(sent) => add_sequence(sent.last_sequence, 1),
                None => return Ok(SequenceCheck::Append),
            }
        };
        if first == expected {
            Ok(SequenceCheck::Append)
        } else {
            Err(Rejected::OutOfOrderSequence {
                producer_id: header.producer_id,
                producer_epoch: header.producer_epoch,
                expected,
                got: first,
            })
        }
    }

    /// Like [`Self::check_sequence`], for a batch without a sequence.
    pub(crate) fn judge_epoch(&self, header: &BatchHeader) -> Result<(), Rejected> {
        let producer = self.producers.get(&header.producer_id);
        producer.map_or(Ok(()), |producer| producer.judge_epoch(header))
    }

    /// Checks that a marker is not left over from an earlier transaction or coordinator.
    pub(crate) fn judge_marker(&self, marker: &Marker) -> Result<(), Rejected> {
        let Some(producer) = self.producers.get(&marker.producer_id) else {
            return Ok(());
        };
        let is_of_next = marker.raises_epoch
            && marker.producer_epoch == producer.epoch
            && producer.transaction.is_some();
        if marker.producer_epoch < producer.epoch || is_of_next {
            return Err(Rejected::FencedProducer {
                producer_id: marker.producer_id,
                producer_epoch: marker.producer_epoch,
                current_epoch: producer.epoch,
            });
        }
        if marker.coordinator_epoch < producer.coordinator_epoch {
            return Err(Rejected::FencedCoordinator {
                coordinator_epoch: marker.coordinator_epoch,
                current_epoch: producer.coordinator_epoch,
            });
        }
        Ok(())
    }

    /// Returns the epoch of a producer's open transaction.
    pub(crate) fn open_epoch(&self, producer_id: i64) -> Option<i16> {
        let producer = self.producers.get(&producer_id)?;
        producer.transaction.map(|_| producer.epoch)
    }

    /// Records a batch at `header.base_offset`; `control` is its control record, if any. Returns the
    /// transaction that it ends, if any.
    pub(crate) fn record(
        &mut self,
        header: &BatchHeader,
        control: Option<ControlRecord>,
        seen_ms: i64,
    ) -> Option<CompletedTxn> {
        if header.producer_id < 0 {
            return None;
        }
        let epoch = header.producer_epoch;
        let producer = self
            .producers
            .entry(header.producer_id)
            .or_insert_with(|| ProducerEntry {
                epoch,
                batches: VecDeque::new(),
                seen_ms,
                transaction: None,
                coordinator_epoch: -1,
            });
        if producer.epoch != epoch {
            producer.epoch = epoch;
            producer.batches.clear();
            producer.seen_ms = seen_ms;
        }
        producer.seen_ms = producer.seen_ms.max(seen_ms);
        // A control batch fences by its epoch but has no sequence.
        if header.base_sequence >= 0 {
            if producer.batches.len() == WINDOW {
                producer.batches.pop_front();
            }
            producer.batches.push_back(SentBatch {
                first_sequence: header.base_sequence,
                last_sequence: add_sequence(header.base_sequence, header.last_offset_delta),
                base_offset: header.base_offset,
                end_offset: end_offset_of(header),
                timestamp_ms: header.max_timestamp,
            });
        }
        if header.is_control() {
            return self.end_transaction(header, control?);
        }
        if header.is_transactional() && producer.transaction.is_none() {
            producer.transaction = Some(header.base_offset);
            self.open.insert(header.base_offset);
        }
        None
    }

    fn end_transaction(
        &mut self,
        header: &BatchHeader,
        control: ControlRecord,
    ) -> Option<CompletedTxn> {
        let is_aborted = match control.control_type {
            ControlType::Abort => true,
            ControlType::Commit => false,
            ControlType::Other(_) => return None,
        };
        let producer = self.producers.get_mut(&header.producer_id)?;
        producer.coordinator_epoch = control.coordinator_epoch.unwrap_or(-1);
        let first_offset = producer.transaction.take()?;
        self.open.remove(&first_offset);
        let last_offset = header.last_offset();
        let last_stable_offset = self.first_open().unwrap_or(last_offset + 1);
        Some(CompletedTxn {
            producer_id: header.producer_id,
            first_offset,
            last_offset,
            last_stable_offset,
            is_aborted,
        })
    }

    /// Forgets the batches below `offset`, the producers that have no others and no open transaction, and all
    /// coordinator epochs, which may be another cluster's.
    pub(crate) fn forget_before(&mut self, offset: i64) {
        self.producers.retain(|_, producer| {
            producer.batches.retain(|sent| sent.base_offset >= offset);
            producer.coordinator_epoch = -1;
            !producer.batches.is_empty() || producer.transaction.is_some()
        });
    }

    /// The least first offset of an open transaction.
    pub(crate) fn first_open(&self) -> Option<i64> {
        self.open.first().copied()
    }

    /// The state of one producer, to put back with [`ProducerStates::restore`].
    pub(crate) fn save(&self, producer_id: i64) -> SavedProducer {
        SavedProducer {
            producer_id,
            producer: self.producers.get(&producer_id).cloned(),
        }
    }

    /// Restores a producer's state from [`ProducerStates::save`].
    pub(crate) fn restore(&mut self, saved: SavedProducer) {
        let id = saved.producer_id;
        if let Some(first) = self.producers.get(&id).and_then(|now| now.transaction) {
            self.open.remove(&first);
        }
        match saved.producer {
            Some(producer) => {
                self.open.extend(producer.transaction);
                self.producers.insert(id, producer);
            }
            None => {
                self.producers.remove(&id);
            }
        }
    }

    /// The offset after the last batch of each producer.
    pub(crate) fn last_ends(&self) -> HashMap<i64, i64> {
        let ends = self.producers.iter().filter_map(|(id, producer)| {
            let last = producer.batches.back()?;
            Some((*id, last.end_offset))
        });
        ends.collect()
    }

    /// Returns all tracked producers, unordered.
    pub(crate) fn active(&self) -> Vec<ActiveProducer> {
        let producers = self.producers.iter();
        let active = producers.map(|(&producer_id, producer)| {
            let last = producer.batches.back();
            ActiveProducer {
                producer_id,
                producer_epoch: producer.epoch,
                last_sequence: last.map(|sent| sent.last_sequence),
                last_timestamp_ms: last.map_or(producer.seen_ms, |sent| sent.timestamp_ms),
                transaction_start: producer.transaction,
                coordinator_epoch: producer.coordinator_epoch,
            }
        });
        active.collect()
    }

    /// Forgets producers that have been idle since before `since_ms`, unless they have an open transaction.
    pub(crate) fn expire(&mut self, since_ms: i64) {
        self.producers
            .retain(|_, producer| producer.seen_ms >= since_ms || producer.transaction.is_some());
    }

    pub(crate) fn clear(&mut self) {
        self.producers.clear();
        self.open.clear();
    }
}

/// A producer's state before a batch was recorded.
#[derive(Debug, Clone)]
pub(crate) struct SavedProducer {
    producer_id: i64,
    producer: Option<ProducerEntry>,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn batch(epoch: i16, sequence: i32, records: i32, base_offset: i64) -> BatchHeader {
        BatchHeader {
            base_offset,
            batch_length: 49,
            partition_leader_epoch: 0,
            magic: 2,
            crc: 0,
            attributes: 0,
            last_offset_delta: records - 1,
            base_timestamp: 5,
            max_timestamp: 5,
            producer_id: 9,
            producer_epoch: epoch,
            base_sequence: sequence,
            records_count: records,
        }
    }

    fn sent(batches: &[BatchHeader]) -> ProducerStates {
        let mut states = ProducerStates::default();
        for batch in batches {
            assert_eq!(states.check_sequence(batch).unwrap(), SequenceCheck::Append);
            states.record(batch, None, 5);
        }
        states
    }

    #[test]
    fn one_of_the_last_five_repeated_returns_its_offsets() {
        let batches: Vec<_> = (0..6)
            .map(|i| batch(0, i * 10, 10, 100 + i64::from(i) * 10))
            .collect();
        let states = sent(&batches);
        for (i, repeated) in batches.iter().enumerate().skip(1) {
            let base_offset = 100 + i64::try_from(i).unwrap() * 10;
            let expected = SequenceCheck::Duplicate {
                base_offset,
                end_offset: base_offset + 10,
                timestamp_ms: 5,
            };
            assert_eq!(states.check_sequence(repeated).unwrap(), expected);
        }
        let outside = states.check_sequence(&batches[0]).unwrap_err();
        assert!(
            matches!(
                outside,
                Rejected::OutOfOrderSequence {
                    expected: 60,
                    got: 0,
                    ..
                }
            ),
            "{outside:?}"
        );
        let other_length = states.check_sequence(&batch(0, 50, 9, 0)).unwrap_err();
        assert!(
            matches!(other_length, Rejected::OutOfOrderSequence { .. }),
            "{other_length:?}"
        );
    }

    #[test]
    fn gaps_and_old_epochs_are_refused_and_new_epochs_start_at_zero() {
        let states = sent(&[batch(3, 0, 2, 0)]);
        let judged = |epoch, sequence| states.check_sequence(&batch(epoch, sequence, 1, 0));
        assert_eq!(judged(3, 2).unwrap(), SequenceCheck::Append);
        assert!(matches!(
            judged(3, 3),
            Err(Rejected::OutOfOrderSequence {
                expected: 2,
                got: 3,
                ..
            })
        ));
        assert!(matches!(
            judged(2, 2),
            Err(Rejected::FencedProducer {
                current_epoch: 3,
                ..
            })
        ));
        assert_eq!(judged(4, 0).unwrap(), SequenceCheck::Append);
        assert!(matches!(
            judged(4, 2),
            Err(Rejected::OutOfOrderSequence { expected: 0, .. })
        ));
    }

    #[test]
    fn an_unknown_producer_may_start_anywhere() {
        // Its earlier records may have been deleted by retention, or it expired.
        let mut states = sent(&[batch(0, 77, 2, 0)]);
        states.expire(6);
        assert_eq!(
            states.check_sequence(&batch(0, 1234, 1, 0)).unwrap(),
            SequenceCheck::Append
        );
    }

    #[test]
    fn sequences_wrap_to_zero() {
        let states = sent(&[batch(0, i32::MAX - 1, 3, 0)]);
        assert_eq!(
            states.check_sequence(&batch(0, 1, 1, 0)).unwrap(),
            SequenceCheck::Append
        );
    }

    #[test]
    fn restore_undoes_a_record() {
        let mut states = sent(&[batch(0, 0, 2, 0)]);
        let before = states.clone();
        let saved = states.save(9);
        states.record(&batch(0, 2, 2, 2), None, 5);
        assert_ne!(states, before);
        states.restore(saved);
        assert_eq!(states, before);
    }
}
