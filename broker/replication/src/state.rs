//! A partition's stored state, and the brokers' registrations that decisions about it rest on.

use std::collections::BTreeMap;

/// A broker's `node_id`.
pub type BrokerId = i32;

/// A broker incarnation: one run of one broker's process.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Life {
    /// The broker.
    pub broker: BrokerId,
    /// The broker epoch, which rises with each start of the process.
    pub epoch: i64,
}

/// The data that a live broker registers about itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Registration {
    /// The present broker epoch.
    pub epoch: i64,
    /// The broker epoch since which the broker has lost no data (R7).
    pub intact_since: i64,
    /// True if the broker is about to stop, or its disk is full (R10).
    pub leaving: bool,
}

/// The registrations of all live brokers.
pub type Brokers = BTreeMap<BrokerId, Registration>;

/// The replicas and the leader of a partition.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct State {
    /// The brokers that keep the partition, the preferred leader first.
    pub replicas: Vec<BrokerId>,
    /// The replicas that a reassignment is adding.
    pub adding: Vec<BrokerId>,
    /// The replicas that a reassignment will remove.
    pub removing: Vec<BrokerId>,
    /// The leader, which is a member of `isr`.
    pub leader: Option<BrokerId>,
    /// Rises with each election and each change of `replicas`.
    pub leader_epoch: i32,
    /// The in-sync replicas, ordered by broker.
    pub isr: Vec<Life>,
    /// Former members of `isr` that had every committed record when they left (R5), ordered by broker.
    pub eligible: Vec<Life>,
}

impl State {
    /// Returns a broker's entry in the in-sync set.
    #[must_use]
    pub fn member(&self, broker: BrokerId) -> Option<Life> {
        self.isr.iter().copied().find(|life| life.broker == broker)
    }

    /// Returns true if this incarnation leads. A later incarnation of the named broker does not (R2).
    #[must_use]
    pub fn is_led_by(&self, life: Life) -> bool {
        self.leader == Some(life.broker) && self.isr.contains(&life)
    }

    /// Returns the size of the in-sync set that commits records: `min_isr`, or all replicas if there are fewer.
    #[must_use]
    pub fn quorum(&self, min_isr: usize) -> usize {
        let settled = self.replicas.len().saturating_sub(self.adding.len());
        min_isr.min(settled).max(1)
    }

    /// Returns true while a reassignment is in progress.
    #[must_use]
    pub fn is_moving(&self) -> bool {
        !self.adding.is_empty() || !self.removing.is_empty()
    }

    /// Returns the replicas that remain after the reassignment.
    #[must_use]
    pub fn target(&self) -> Vec<BrokerId> {
        without(&self.replicas, &self.removing)
    }

    /// Returns the replicas from before the reassignment.
    #[must_use]
    pub fn origin(&self) -> Vec<BrokerId> {
        without(&self.replicas, &self.adding)
    }
}

/// Returns the brokers of `all` that are not in `some`, in order.
pub(crate) fn without(all: &[BrokerId], some: &[BrokerId]) -> Vec<BrokerId> {
    let kept = all.iter().filter(|broker| !some.contains(broker));
    kept.copied().collect()
}
