//! The size of a seed's cluster, and the troubles that it goes through.

use crate::network::Time;
use crate::random::Random;

/// A rule that the driver breaks on purpose.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fault {
    /// R7: a broker conceals its power cuts.
    AlwaysIntact,
    /// R6: a new leader shows its high watermark before that has reached the start of its epoch.
    EarlyOffsets,
    /// R8: a follower keeps a log that diverges.
    NoCut,
    /// A leader appends a retry that its log has already.
    NoDeduplication,
}

#[derive(Debug, Clone, Copy)]
pub(crate) enum Trouble {
    Kill,
    PowerCut,
    LostDisk,
    Pause,
    Shutdown,
    OneWayCut,
    CutFromZooKeeper,
    Weather,
    Outage,
    StaleView,
    Reassign,
    Cancel,
    MinIsr,
    Retention,
}

const TROUBLES: [Trouble; 14] = {
    use Trouble::*;
    [
        Kill,
        PowerCut,
        LostDisk,
        Pause,
        Shutdown,
        OneWayCut,
        CutFromZooKeeper,
        Weather,
        Outage,
        StaleView,
        Reassign,
        Cancel,
        MinIsr,
        Retention,
    ]
};

#[derive(Debug)]
pub(crate) struct Plan {
    pub(crate) brokers: usize,
    pub(crate) racks: usize,
    pub(crate) partitions: usize,
    /// The chance of a producer's new record in each round, in percent.
    pub(crate) load: u64,
    /// The troubles to pick from. Each seed has its own mix, so that some seeds go deep into a few kinds.
    pub(crate) troubles: Vec<Trouble>,
    /// The longest time between two troubles.
    pub(crate) gap: Time,
    /// The time at which the troubles end.
    pub(crate) end: Time,
}

/// Returns true for the seeds with 50 brokers and 5,000 partitions.
pub(crate) fn is_large(seed: u64) -> bool {
    seed % 2_500 == 2_499
}

impl Plan {
    pub(crate) fn new(seed: u64, random: &mut Random) -> Self {
        let mut troubles = vec![random.pick(&TROUBLES)];
        for trouble in TROUBLES {
            let weight = if is_large(seed) {
                1
            } else {
                random.pick(&[0, 0, 1, 1, 4])
            };
            troubles.extend(std::iter::repeat_n(trouble, weight));
        }
        let small = Self {
            brokers: 3 + random.below(5),
            racks: 1 + random.below(3),
            partitions: 1 + random.below(10),
            load: random.pick(&[5, 30, 100]),
            troubles,
            gap: random.pick(&[150, 500, 1_500]),
            end: 30_000,
        };
        if is_large(seed) {
            return Self {
                brokers: 50,
                partitions: 5_000,
                load: 5,
                gap: 150,
                end: 15_000,
                ..small
            };
        }
        small
    }
}
