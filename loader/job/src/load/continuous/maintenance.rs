//! Maintains a table beside its next turns, because a merge costs more than the load of its rows.

use std::sync::Arc;

use loader_pipeline::dataset::OpenDataset;
use loader_pipeline::maintenance::maintain::Maintenance;
use tokio::task::JoinSet;

use super::backoff::Backoff;
use super::context::TurnContext;
use crate::Report;
use crate::failure::{Failure, Worst};
use crate::load::{LoadReport, LoadSummary};

#[derive(Debug, Default)]
pub(super) struct TableMaintenance {
    /// At most one task, which returns true if it has failed.
    running: JoinSet<bool>,
    backoff: Backoff,
}

impl TableMaintenance {
    pub(super) fn end_pause(&mut self) {
        self.backoff = Backoff::default();
    }

    /// Begins the maintenance that is due. `is_behind` says that the turn has taken longer than the interval.
    pub(super) async fn after_turn(
        &mut self,
        context: &TurnContext,
        report: Report<LoadReport>,
        is_behind: bool,
    ) {
        // Its commits would lose against turns without a gap, and the merge of a current-state table against any turn.
        let must_wait =
            is_behind || report.details.tables.current.is_some() || self.backoff.has_failed();
        if self.running.is_empty() && self.backoff.is_over() {
            self.begin_if_due(context, report).await;
        }

        let ended = match must_wait {
            true => self.running.join_next().await,
            false => self.running.try_join_next(),
        };
        if let Some(has_failed) = ended {
            self.backoff
                .record(has_failed.unwrap_or(true), context.every);
        }
    }

    async fn begin_if_due(&mut self, context: &TurnContext, report: Report<LoadReport>) {
        let Some((maintenance, dataset)) =
            context.job.due_maintenance(&context.session, &report).await
        else {
            return;
        };
        let shared = context.clone();
        if maintenance.is_small_merge() {
            // It counts as a part of the turn, so that no other table's maintenance holds it up.
            self.running.spawn(async move {
                let _permit = shared.permits.acquire().await;
                maintain(&shared, maintenance, &dataset, report).await
            });
        } else if let Ok(lock) = Arc::clone(&context.maintenance_lock).try_lock_owned() {
            // While another table is maintained, this one stays due and its turns go on.
            self.running.spawn(async move {
                let _lock = lock;
                maintain(&shared, maintenance, &dataset, report).await
            });
        }
    }
}

/// Returns true if it has failed.
async fn maintain(
    context: &TurnContext,
    maintenance: Maintenance,
    dataset: &OpenDataset,
    report: Report<LoadReport>,
) -> bool {
    let location = &report.dataset;
    let maintained = context
        .job
        .maintain_after_load(maintenance, dataset, location);
    let failure = maintained.await.err();
    let exit = failure.as_ref().map(Failure::exit);
    let health = &context.health;
    let previous = health.set_maintenance_failure(location, maintenance.is_small_merge(), exit);
    let Some(failure) = failure else { return false };

    context.listener.failed(&failure);
    if previous != exit {
        let mut worst = Worst::default();
        worst.add_aside(Err(failure));
        let datasets = vec![report];
        context.run_hook(&LoadSummary { datasets }, &worst).await;
    }
    true
}
