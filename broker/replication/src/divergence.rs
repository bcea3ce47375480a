//! The comparison of a follower's log with its leader's, by leader epochs (R8).

/// The end of a leader epoch's records in a log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct EpochEnd {
    /// The leader epoch.
    pub epoch: i32,
    /// The offset after its last record.
    pub end: i64,
}

/// The end of a log. A greater position is a longer log in the sense of R7.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Position {
    /// The leader epoch of the last record; `None` for a log without records.
    pub last_epoch: Option<i32>,
    /// The log end offset.
    pub end: i64,
}

/// The facts about a log that replication needs.
pub trait Log {
    /// Returns the log start offset.
    fn start(&self) -> i64;
    /// Returns the log's end.
    fn position(&self) -> Position;
    /// Returns the largest epoch with records that is not above `epoch`, and its end.
    fn end_of(&self, epoch: i32) -> Option<EpochEnd>;

    /// Returns the end that the log would have without the records of epochs after `epoch`.
    fn position_until(&self, epoch: i32) -> Position {
        let found = self.end_of(epoch);
        Position {
            last_epoch: found.map(|found| found.epoch),
            end: found.map_or_else(|| self.start(), |found| found.end),
        }
    }
}

/// A leader's answer to a follower's position.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Verdict {
    /// The follower's log is a prefix of the leader's.
    Continue,
    /// The logs differ at or before this point of the leader's log; the follower calls [`cut`].
    Diverges(EpochEnd),
    /// The logs have no record in common; the follower starts again at the leader's log start.
    Restart,
}

/// Compares a follower's position with the leader's log.
#[must_use]
pub fn compare(leader: &impl Log, follower: Position) -> Verdict {
    if follower.end < leader.start() {
        return Verdict::Restart;
    }
    let Some(last_epoch) = follower.last_epoch else {
        // An empty log lacks only what retention has deleted. A restart would take a member of the in-sync set
        // back below the high watermark.
        return if follower.end <= leader.position().end {
            Verdict::Continue
        } else {
            Verdict::Restart
        };
    };
    match leader.end_of(last_epoch) {
        None => Verdict::Restart,
        Some(common) if common.epoch == last_epoch && common.end >= follower.end => {
            Verdict::Continue
        }
        Some(common) => Verdict::Diverges(common),
    }
}

/// Returns the offset at which a follower truncates its log after [`Verdict::Diverges`]. An offset at or below the
/// follower's log start empties the log.
#[must_use]
pub fn cut(follower: &impl Log, leader: EpochEnd) -> i64 {
    let own = follower.end_of(leader.epoch);
    own.map_or_else(|| follower.start(), |own| own.end)
        .min(leader.end)
}
