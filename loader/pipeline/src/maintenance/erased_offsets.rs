//! The erased offsets of one partition of a table. Another writer's rewrite drops a row's run, so an erasure may find a row
//! both with and without it.

use std::collections::BTreeMap;

use loader_dataset::data_file::RowScope;
use loader_dataset::layout::RunNumber;
use roaring::RoaringTreemap;

#[derive(Debug, Default)]
pub(super) struct ErasedOffsets(BTreeMap<RowScope, RoaringTreemap>);

impl ErasedOffsets {
    pub(super) fn add(&mut self, scope: RowScope, offsets: RoaringTreemap) {
        *self.0.entry(scope).or_default() |= offsets;
    }

    /// Returns the offsets of each run in the cluster and the hour of `scope`.
    pub(super) fn by_run(
        &self,
        scope: RowScope,
    ) -> impl Iterator<Item = (Option<RunNumber>, &RoaringTreemap)> {
        let mut first = scope;
        first.run = None;
        let later = self.0.range(first.clone()..);
        later
            .take_while(move |(other, _)| {
                (&other.cluster, other.hour_ms) == (&first.cluster, first.hour_ms)
            })
            .map(|(scope, offsets)| (scope.run, offsets))
    }

    /// Counts each row once.
    pub(super) fn rows(&self) -> u64 {
        let count = |(scope, offsets): (&RowScope, &RoaringTreemap)| match scope.run {
            Some(_) => offsets.len(),
            None => {
                let with_runs = self.by_run(scope.clone()).filter(|(run, _)| run.is_some());
                with_runs
                    .fold(offsets.clone(), |left, (_, known)| left - known)
                    .len()
            }
        };
        self.0.iter().map(count).sum()
    }
}
