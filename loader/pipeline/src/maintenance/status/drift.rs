//! The drift of a dataset whose manifests carry no sums, because its job has no `drift.alert`.

use futures::{StreamExt as _, stream};
use loader_dataset::commit::latest::read_manifest;
use loader_dataset::layout::RunNumber;
use loader_dataset::manifest::{Drift, DriftSum, JudgedRun, Manifest};
use loader_rows::field_counts::FieldCounts;
use loader_rows::untaken::Kind;

use crate::dataset::OpenDataset;

/// The loads that are summed, unless a repair lies among them.
const RUNS: usize = 24;
const CONCURRENT_READS: usize = 8;

impl OpenDataset {
    /// Returns the sums that exceed the limits of the alert. If the newest run stores no sums, it adds up the last loads.
    #[doc(hidden)]
    pub async fn drift(&self, newest: RunNumber) -> Vec<DriftSum> {
        let job = self.session.job();
        let numbers = (1..=newest.0)
            .rev()
            .take(if job.alerts_on_drift() { 1 } else { RUNS });
        let mut runs = stream::iter(numbers)
            .map(|number| read_manifest(&self.place, RunNumber(number)))
            .buffered(CONCURRENT_READS);
        let mut loads = Vec::new();
        let mut drift = Drift::default();
        while let Some(Ok(mut run)) = runs.next().await {
            if run.drift.is_some() || !run.kind().is_load() {
                drift = run.drift.unwrap_or_default();
                break;
            }
            run.files = Vec::new();
            run.partitions = Vec::new();
            loads.push(run);
        }

        let mut base = None;
        for run in loads.iter().rev() {
            drift.add_load(
                JudgedRun {
                    run,
                    fields: &estimated_counts(run),
                    rules: job.drift_rules(),
                },
                base,
            );
            base = Some(run);
        }
        drift.raised()
    }
}

/// Such a manifest only says which columns are empty, so the others count as full.
fn estimated_counts(run: &Manifest) -> FieldCounts {
    let mut counts = FieldCounts::default();
    counts.rows = run.counts().rows;
    for column in &run.schema.columns {
        let is_empty = run
            .untaken
            .names(Kind::EmptyColumns)
            .any(|(name, _)| *name == column.name);
        counts.values.insert(
            column.json_key().to_owned(),
            if is_empty { 0 } else { counts.rows },
        );
    }
    counts
}
