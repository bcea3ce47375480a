//! The state machine of one transactional id, without I/O.
//!
//! ```text
//!            InitProducerId         a partition is added        EndTxn, the timeout,
//!  (none) ─────────────────► Empty ─────────────────► Ongoing ─ or a new producer ─► Decided
//!                              ▲                         ▲                              │ all markers
//!                              └─────────────────────────┴──────── Complete ◄───────────┘
//! ```
//! A higher epoch fences the earlier producer. It rises with each `InitProducerId` and each abort by the coordinator
//! (KIP-360), and in version 2 of the protocol with each `EndTxn` (KIP-890).

use std::collections::{BTreeMap, BTreeSet};

use broker_protocol::{ByteString, ErrorCode};

use crate::{coordinator::own, replica::partition::ProducerEpoch};

/// Partition indexes by topic name.
pub(crate) type Partitions = BTreeMap<ByteString, BTreeSet<i32>>;

/// The progress of the last transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum TxnPhase {
    Empty,
    Ongoing,
    /// The outcome is fixed, and the markers are being written.
    Decided {
        commits: bool,
    },
    Complete {
        commits: bool,
    },
}

impl TxnPhase {
    /// The phases with Kafka's names, in the order of Kafka's codes.
    pub(crate) const NAMED: [(Self, &str); 6] = [
        (Self::Empty, "Empty"),
        (Self::Ongoing, "Ongoing"),
        (Self::Decided { commits: true }, "PrepareCommit"),
        (Self::Decided { commits: false }, "PrepareAbort"),
        (Self::Complete { commits: true }, "CompleteCommit"),
        (Self::Complete { commits: false }, "CompleteAbort"),
    ];

    pub(crate) fn name(self) -> &'static str {
        Self::NAMED
            .iter()
            .find(|(phase, _)| *phase == self)
            .map_or("", |(_, name)| name)
    }

    /// Returns true while the transaction holds `read_committed` consumers back.
    pub(crate) fn is_open(self) -> bool {
        matches!(self, Self::Ongoing | Self::Decided { .. })
    }
}

/// The state of a transactional id.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Transaction {
    /// The producer; in [`TxnPhase::Decided`], the one that the markers name.
    pub(crate) producer: ProducerEpoch,
    /// The producer id to use after the markers, if they exhaust the current id's epochs.
    pub(super) next_id: Option<i64>,
    /// The producer before the last epoch bump, if it may have missed the bump and may retry its request.
    pub(super) earlier: Option<ProducerEpoch>,
    /// True if the epoch rose with the decision.
    pub(super) raised: bool,
    pub(crate) timeout_ms: i32,
    pub(crate) phase: TxnPhase,
    pub(crate) partitions: Partitions,
    /// The wall clock at the start of the last transaction; −1 for none.
    pub(crate) started_ms: i64,
    pub(super) updated_ms: i64,
}

/// The input of a transition beside its request.
#[derive(Debug, Clone, Copy)]
pub(super) struct TransitionContext {
    pub(super) wall_ms: i64,
    /// An unused producer id, after [`TransitionError::NeedsId`].
    pub(super) fresh_id: Option<i64>,
}

/// The result of a transition.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Transition {
    Unchanged,
    To(Transaction),
    /// The request must be repeated once this abort is complete.
    AbortFirst(Transaction),
}

/// The reason that a transition did not happen.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum TransitionError {
    Refused(ErrorCode),
    /// The markers of the last transaction are still being written.
    Busy,
    NeedsId,
}

const FENCED: TransitionError = TransitionError::Refused(ErrorCode::ProducerFenced);
const INVALID: TransitionError = TransitionError::Refused(ErrorCode::InvalidTxnState);

impl TransitionContext {
    fn fresh(self) -> Result<ProducerEpoch, TransitionError> {
        Ok(ProducerEpoch {
            id: self.fresh_id.ok_or(TransitionError::NeedsId)?,
            epoch: 0,
        })
    }
}

impl Transaction {
    /// Gives a transactional id to a producer. A `claimed` id and epoch is fenced if another producer has taken over.
    pub(super) fn init(
        known: Option<&Self>,
        claimed: Option<ProducerEpoch>,
        timeout_ms: i32,
        at: TransitionContext,
    ) -> Result<Transition, TransitionError> {
        let producer = match known {
            None => at.fresh()?,
            Some(known) => {
                let repeats = claimed.is_some() && claimed == known.earlier;
                if claimed.is_some_and(|claimed| claimed != known.successor()) && !repeats {
                    return Err(FENCED);
                }
                match known.phase {
                    TxnPhase::Decided { .. } => return Err(TransitionError::Busy),
                    TxnPhase::Ongoing => {
                        return Ok(Transition::AbortFirst(Self {
                            earlier: claimed,
                            ..known.decide_raising(false, at)?
                        }));
                    }
                    TxnPhase::Empty | TxnPhase::Complete { .. } if repeats => known.producer,
                    TxnPhase::Empty | TxnPhase::Complete { .. } => {
                        known.decide_raising(false, at)?.successor()
                    }
                }
            }
        };
        Ok(Transition::To(Self {
            producer,
            next_id: None,
            earlier: claimed,
            raised: false,
            timeout_ms,
            phase: TxnPhase::Empty,
            partitions: Partitions::new(),
            started_ms: -1,
            updated_ms: at.wall_ms,
        }))
    }

    /// Returns the producer that may begin the next transaction.
    pub(super) fn successor(&self) -> ProducerEpoch {
        self.next_id
            .map_or(self.producer, |id| ProducerEpoch { id, epoch: 0 })
    }

    fn check(&self, producer: ProducerEpoch) -> Result<(), TransitionError> {
        let ids = [
            Some(self.producer.id),
            self.next_id,
            self.earlier.map(|earlier| earlier.id),
        ];
        if producer == self.successor() {
            Ok(())
        } else if ids.contains(&Some(producer.id)) {
            Err(FENCED)
        } else {
            Err(TransitionError::Refused(
                ErrorCode::InvalidProducerIdMapping,
            ))
        }
    }

    /// Returns true if the open transaction includes a partition.
    pub(super) fn includes(&self, topic: &str, index: i32) -> bool {
        self.partitions
            .get(topic)
            .is_some_and(|indexes| indexes.contains(&index))
    }

    /// Checks that the producer is in a transaction that includes all these partitions.
    pub(super) fn verify(
        &self,
        producer: ProducerEpoch,
        partitions: &Partitions,
    ) -> Result<Transition, TransitionError> {
        self.check(producer)?;
        let includes_all = partitions
            .iter()
            .all(|(topic, indexes)| indexes.iter().all(|index| self.includes(topic, *index)));
        if self.phase == TxnPhase::Ongoing && includes_all {
            Ok(Transition::Unchanged)
        } else {
            Err(INVALID)
        }
    }

    /// Adds partitions; the first ones begin a transaction.
    pub(super) fn add(
        &self,
        producer: ProducerEpoch,
        partitions: &Partitions,
        at: TransitionContext,
    ) -> Result<Transition, TransitionError> {
        match self.verify(producer, partitions) {
            Err(INVALID) => {}
            verified => return verified,
        }
        let started_ms = match self.phase {
            TxnPhase::Decided { .. } => return Err(TransitionError::Busy),
            TxnPhase::Ongoing => self.started_ms,
            TxnPhase::Empty | TxnPhase::Complete { .. } => at.wall_ms,
        };
        let mut next = Self {
            earlier: None,
            raised: false,
            phase: TxnPhase::Ongoing,
            started_ms,
            updated_ms: at.wall_ms,
            ..self.clone()
        };
        for (topic, indexes) in partitions {
            next.partitions
                .entry(own(topic))
                .or_default()
                .extend(indexes);
        }
        Ok(Transition::To(next))
    }

    /// Decides the transaction. If the request `raises` the epoch, a retry carries the previous epoch.
    pub(super) fn end(
        &self,
        producer: ProducerEpoch,
        commits: bool,
        raises: bool,
        at: TransitionContext,
    ) -> Result<Transition, TransitionError> {
        let repeats = raises && Some(producer) == self.earlier;
        if !repeats {
            self.check(producer)?;
        }
        match self.phase {
            TxnPhase::Decided { commits: decided } | TxnPhase::Complete { commits: decided }
                if repeats || !raises =>
            {
                match (decided, commits) {
                    _ if decided == commits => Ok(Transition::Unchanged),
                    // The timeout came first. Clients treat that like fencing, and start over.
                    (false, true) if repeats => Err(FENCED),
                    _ => Err(INVALID),
                }
            }
            _ if repeats => Err(FENCED),
            TxnPhase::Decided { .. } => Err(TransitionError::Busy),
            TxnPhase::Ongoing if raises => self.decide_raising(commits, at).map(Transition::To),
            TxnPhase::Ongoing => Ok(Transition::To(Self {
                phase: TxnPhase::Decided { commits },
                updated_ms: at.wall_ms,
                ..self.clone()
            })),
            // The producer cannot know whether its first batch has reached a partition, and the new epoch fences that.
            TxnPhase::Empty | TxnPhase::Complete { .. } if raises && !commits => Ok(
                Transition::To(self.decide_raising(false, at)?.complete(at.wall_ms)),
            ),
            TxnPhase::Empty | TxnPhase::Complete { .. } => Err(INVALID),
        }
    }

    /// Decides the transaction under the next epoch. Only markers get the last epoch, so an id can always be fenced.
    pub(super) fn decide_raising(
        &self,
        commits: bool,
        at: TransitionContext,
    ) -> Result<Self, TransitionError> {
        let epoch = self.producer.epoch.saturating_add(1);
        Ok(Self {
            producer: ProducerEpoch {
                epoch,
                ..self.producer
            },
            next_id: (epoch == i16::MAX)
                .then(|| at.fresh())
                .transpose()?
                .map(|fresh| fresh.id),
            earlier: Some(self.producer),
            raised: true,
            phase: TxnPhase::Decided { commits },
            updated_ms: at.wall_ms,
            ..self.clone()
        })
    }

    /// Returns the state after the last marker.
    pub(super) fn complete(&self, wall_ms: i64) -> Self {
        Self {
            producer: self.successor(),
            next_id: None,
            phase: TxnPhase::Complete {
                commits: self.phase == TxnPhase::Decided { commits: true },
            },
            partitions: Partitions::new(),
            updated_ms: wall_ms,
            ..*self
        }
    }
}
