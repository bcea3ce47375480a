//! The numbers of the runs whose rows a table must not have.

use std::collections::BTreeSet;

use loader_dataset::layout::RunNumber;

#[derive(Debug, Default)]
pub(super) struct RewoundRuns {
    /// All runs after this one are among them.
    target: RunNumber,
    earlier: BTreeSet<RunNumber>,
}

impl RewoundRuns {
    pub(super) const fn after(target: RunNumber) -> Self {
        Self {
            target,
            earlier: BTreeSet::new(),
        }
    }

    /// Adds a run, and returns true if it is new.
    pub(super) fn insert(&mut self, run: RunNumber) -> bool {
        run <= self.target && self.earlier.insert(run)
    }

    /// Returns true if `run`, which is not among them, comes after one that is.
    pub(super) fn has_run_before(&self, run: RunNumber) -> bool {
        self.earlier.first().is_some_and(|first| *first < run)
    }

    pub(super) fn contains(&self, run: RunNumber) -> bool {
        run > self.target || self.earlier.contains(&run)
    }
}
