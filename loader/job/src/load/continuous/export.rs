//! Exports a dataset beside its next turns, which must not wait for an hour to be copied.

use std::sync::Arc;

use tokio::task::JoinSet;

use super::backoff::Backoff;
use super::context::TurnContext;
use crate::Report;
use crate::failure::Worst;
use crate::load::{LoadReport, LoadSummary};

#[derive(Debug, Default)]
pub(super) struct BackgroundExport {
    /// At most one task.
    running: JoinSet<Attempt>,
    backoff: Backoff,
    /// True if an export has caught up since the last turn that completed an hour.
    is_current: bool,
    is_wanted: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Attempt {
    Done,
    /// Another command had the lock.
    Postponed,
    Failed,
}

impl BackgroundExport {
    /// Makes the next turn try again, because the job has changed.
    pub(super) fn reset(&mut self) {
        self.backoff = Backoff::default();
        self.is_current = false;
    }

    /// Begins an export if one may be due. The report must still have its manifest.
    pub(super) fn after_turn(&mut self, context: &TurnContext, report: &Report<LoadReport>) {
        if let Some(ended) = self.running.try_join_next() {
            let attempt = ended.unwrap_or(Attempt::Failed);
            self.backoff
                .record(attempt == Attempt::Failed, context.every);
            self.is_current &= attempt == Attempt::Done;
        }

        let run = report.details.manifest.as_ref();
        self.is_current &= run.is_none_or(|run| run.complete_hours.is_empty());
        self.is_wanted |= context.job.has_export(report);
        if self.is_wanted && !self.is_current && self.running.is_empty() && self.backoff.is_over() {
            self.is_current = true;
            let is_first_failure = !self.backoff.has_failed();
            self.running
                .spawn(export(context.clone(), report.clone(), is_first_failure));
        }
    }
}

async fn export(context: TurnContext, report: Report<LoadReport>, runs_hook: bool) -> Attempt {
    let lock = Arc::clone(&context.maintenance_lock).lock_owned().await;
    let exported = context
        .job
        .export_after_load(&context.session, &report.dataset)
        .await;
    drop(lock);

    let failure = match exported {
        Ok(true) => return Attempt::Done,
        Ok(false) => return Attempt::Postponed,
        Err(failure) => failure,
    };
    context.listener.failed(&failure);
    if runs_hook {
        let mut worst = Worst::default();
        worst.add_aside(Err(failure));
        context
            .run_hook(
                &LoadSummary {
                    datasets: vec![report],
                },
                &worst,
            )
            .await;
    }
    Attempt::Failed
}
