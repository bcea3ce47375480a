//! A dataset's newest loads, and the state of the steps that follow them.

use loader_dataset::commit::latest::read_manifest;
use loader_dataset::layout::RunNumber;
use serde::Serialize;

use super::Status;
use crate::dataset::OpenDataset;
use crate::followers::hive;
use crate::run::step_failure::{Step, StepFailure};

/// A load that has published a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct RecentLoad {
    /// Its plan time, in milliseconds since the epoch.
    pub planned_at_ms: i64,
    /// Its rows.
    pub rows: u64,
}

impl OpenDataset {
    /// Fills in up to `count` of the newest loads. It reads further back until one has records, but not beyond `since_ms`.
    #[doc(hidden)]
    pub async fn add_recent_loads(&self, status: &mut Status, count: usize, since_ms: Option<i64>) {
        let mut next = status.newest_run;
        let mut seeks_records = since_ms.is_some();
        while let Some(number) = next
            && (seeks_records || status.recent_loads.len() < count)
            && let Ok(run) = read_manifest(&self.place, number).await
        {
            next = run.previous.map(|previous| previous.number);
            if !run.kind().is_load() {
                continue;
            }

            let planned_at_ms = run.planned_at_ms;
            let counts = run.counts();
            if status.recent_loads.len() < count {
                let rows = counts.rows;
                status.recent_loads.insert(
                    0,
                    RecentLoad {
                        planned_at_ms,
                        rows,
                    },
                );
            }
            if seeks_records
                && (counts.records() > 0 || next.is_none() || Some(planned_at_ms) < since_ms)
            {
                status.no_records_since_ms = Some(planned_at_ms);
                seeks_records = false;
            }
        }
    }

    /// Fills in the state of the steps that the job has.
    pub(super) async fn add_steps(&self, status: &mut Status) {
        let job = self.session.job();
        let steps = [
            (Step::Maintenance, job.table().is_some()),
            (Step::Export, status.export.is_some()),
            (Step::SmallMerge, job.current.is_some()),
            (
                Step::Reporting,
                job.hooks.is_some() || job.metrics.is_some(),
            ),
        ];
        for (step, _) in steps.into_iter().filter(|(_, is_used)| *is_used) {
            // Every load tries the hook and the metrics again, so a note from before the last load no longer counts.
            let is_open = |note: &StepFailure| {
                step != Step::Reporting || Some(note.at_ms) >= status.last_load_ms
            };
            let note = StepFailure::read(&self.place, step).await.filter(is_open);
            status.failed_steps.extend(note);
        }

        if let Some(newest) = status.newest_run.filter(|_| job.hive.is_some()) {
            self.add_hive(status, newest).await;
        }
    }

    async fn add_hive(&self, status: &mut Status, newest: RunNumber) {
        let first = hive::first_unregistered(&self.place).await;
        if first > Some(newest) {
            return;
        }

        // Without a comparison on record, only a failure shows that the table lacks anything.
        let failure = StepFailure::read(&self.place, Step::Hive).await;
        let Some(first) = first.or_else(|| failure.as_ref().map(|_| RunNumber(1))) else {
            return;
        };
        let run = read_manifest(&self.place, first).await;
        let since_ms = run
            .map(|run| run.planned_at_ms)
            .ok()
            .or(status.planned_at_ms);
        status.hive_pending_since_ms = since_ms;
        status
            .failed_steps
            .extend(failure.filter(|note| Some(note.at_ms) >= since_ms));
    }
}
