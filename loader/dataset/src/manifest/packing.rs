//! The division of a table's runs into packs.

use std::num::NonZeroU32;
use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};

use crate::layout::RunNumber;

/// The runs whose manifests move into packs. Once a run has it, every later run does.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct Packing {
    /// The first run that has asked for packs. Only later runs are packed.
    pub after: RunNumber,
    /// The runs in each pack.
    pub runs: NonZeroU32,
    /// The last run of the highest pack that a load has seen, or else `after`.
    pub through: RunNumber,
}

impl Packing {
    pub(crate) const fn new(after: RunNumber, runs: NonZeroU32) -> Self {
        Self {
            after,
            runs,
            through: after,
        }
    }

    /// Returns the runs of the pack that has this run, or will have it.
    #[must_use]
    pub fn pack_of(self, run: RunNumber) -> Option<RangeInclusive<RunNumber>> {
        let runs = u64::from(self.runs.get());
        let first = run.0 - run.0.checked_sub(self.after.0)?.checked_sub(1)? % runs;
        Some(RunNumber(first)..=RunNumber(first.saturating_add(runs - 1)))
    }

    /// Returns true if the run's name may have been freed.
    #[must_use]
    pub fn has_packed(self, run: RunNumber) -> bool {
        self.after < run && run <= self.through
    }

    /// Returns the packs after a run that are followed by a pack's worth of runs up to `newest`.
    pub(crate) fn due_packs(
        self,
        after: RunNumber,
        newest: RunNumber,
    ) -> impl Iterator<Item = RangeInclusive<RunNumber>> {
        std::iter::successors(self.pack_of(after.next()), move |pack| {
            self.pack_of(pack.end().next())
        })
        .take_while(move |pack| newest.0.saturating_sub(pack.end().0) >= self.runs.get().into())
    }
}
