//! The bounds of a search, and the rules that a search can break on purpose.

use crate::steps::Step;

/// A broken rule. The driver breaks it, or wraps the inputs and outputs of the real functions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fault {
    /// R1: a leader writes without looking at the version.
    BlindWrite,
    /// R1: a leader takes a write without an answer for refused.
    ForgottenWrite,
    /// R1: a new session accepts a state that is older than its registration and its log.
    OldFirstRead,
    /// R2: an entry in the in-sync set counts whatever its broker epoch.
    OldLifeCounts,
    /// R2: a broker leads although its entry has an old broker epoch.
    OldLifeLeads,
    /// R2: the high watermark does not wait for an entry with an old broker epoch.
    OldLifeIgnored,
    /// R3: a removal counts before it is stored.
    EarlyRemoval,
    /// R3: an addition counts only when it is stored.
    LateAddition,
    /// R3: the high watermark moves with too few members.
    SmallIsr,
    /// R3: the high watermark moves while a broker is eligible.
    EligibleIgnored,
    /// R4: a follower joins before it has reached the start of the leader epoch.
    NoEpochStart,
    /// R4: fetches of an earlier leader epoch count.
    OldFetches,
    /// R5: the eligible set is never emptied.
    EligibleStays,
    /// R5: the controller removes brokers that are gone, not lives that are over.
    GoneById,
    /// R6: an eligible broker is elected, intact or not.
    AnyEligible,
    /// R7: a registration tells of the last stop only.
    LastStopIntact,
    /// R7: the first replica is taken, not the longest log.
    AnyLast,
    /// R7: only the last members are asked for their logs.
    LastOnly,
    /// R7: the longest of all logs is taken, whether or not it continues a last member's.
    AnyLongest,
    /// R8: fetches do not compare leader epochs.
    UnfencedFetch,
    /// R8: the log end of a diverging follower counts.
    DivergingCounts,
}

/// The limits of a search.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Bounds {
    /// The controller's `min.insync.replicas`.
    pub(crate) min_isr: usize,
    /// The leaders' value, which differs while a change spreads.
    pub(crate) leaders_min_isr: usize,
    pub(crate) records: usize,
    /// The number of kills, power cuts and expired sessions.
    pub(crate) failures: u8,
    /// The failures that may occur.
    pub(crate) kinds: &'static [Failure],
    /// The number of leaderships that move because the leader is leaving.
    pub(crate) moves: u8,
    /// The number of the controller's writes that rest on outdated registrations.
    pub(crate) stale_views: u8,
    /// True if a broker may read the version before the newest.
    pub(crate) stale_reads: bool,
    /// True if a high watermark outlasts its process (R13).
    pub(crate) checkpoints: bool,
    /// The steps before the search begins. They count towards the limits.
    pub(crate) opening: &'static [Step],
    pub(crate) fault: Option<Fault>,
}

/// A kind of failure.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Failure {
    Kill,
    PowerCut,
    Expiry,
}

impl Bounds {
    /// Returns bounds with all kinds of failures and `min.insync.replicas` 2.
    pub(crate) const fn new(records: usize, failures: u8) -> Self {
        Self {
            min_isr: 2,
            leaders_min_isr: 2,
            records,
            failures,
            kinds: &[Failure::Kill, Failure::PowerCut, Failure::Expiry],
            moves: 0,
            stale_views: 0,
            stale_reads: false,
            checkpoints: false,
            opening: &[],
            fault: None,
        }
    }

    pub(crate) const fn min_isr(mut self, controller: usize, leaders: usize) -> Self {
        (self.min_isr, self.leaders_min_isr) = (controller, leaders);
        self
    }

    pub(crate) const fn only(mut self, kinds: &'static [Failure]) -> Self {
        self.kinds = kinds;
        self
    }

    pub(crate) const fn moves(mut self, moves: u8) -> Self {
        self.moves = moves;
        self
    }

    pub(crate) const fn stale_views(mut self, stale_views: u8) -> Self {
        self.stale_views = stale_views;
        self
    }

    pub(crate) const fn stale_reads(mut self) -> Self {
        self.stale_reads = true;
        self
    }

    pub(crate) const fn checkpoints(mut self) -> Self {
        self.checkpoints = true;
        self
    }

    pub(crate) const fn after(mut self, opening: &'static [Step]) -> Self {
        self.opening = opening;
        self
    }

    pub(crate) fn breaks(&self, fault: Fault) -> bool {
        self.fault == Some(fault)
    }
}
