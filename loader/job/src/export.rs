//! `logferry export`, and the export with which a load ends.

use loader_pipeline::dataset::OpenDataset;
use loader_pipeline::maintenance::export::{after_load, is_due};
use loader_pipeline::run::conversion::require_finished;
use loader_pipeline::run::session::Session;

use crate::failure::Failure;
use crate::operation::{Operation, Report};
use crate::{ExportOptions, ExportReport, Job, LoadOutcome, LoadReport};

impl Job {
    /// Copies the complete hours of each dataset into the directories of `[export]`. It needs no broker.
    pub fn export(&self, options: ExportOptions) -> Operation<'_, Report<ExportReport>> {
        Operation::new(move |results| async move {
            // Each dataset numbers its own runs.
            let datasets = match options.back_to {
                Some(_) => vec![self.only_dataset(None).await?],
                None => self.datasets(None).await?,
            };
            let export = move |_, dataset: OpenDataset| async move {
                require_finished(&dataset.session, &dataset.place).await?;
                Ok((options.run(&dataset).await?, Ok(None)))
            };
            Ok(self.in_turn("export", datasets, results, export).await)
        })
    }

    /// Returns true if an export should follow the load of a dataset.
    pub(crate) fn exports_after(&self, location: &str, loaded: &LoadReport) -> bool {
        loaded.outcome != LoadOutcome::Failed
            && (loaded.may_be_exported || self.config.of_dataset(location).export.is_some())
    }

    /// Exports the hours that are due, if there are any. Before that it awaits `turn`, and holds what that returns.
    pub(crate) async fn export_after_load<T: Send>(
        &self,
        session: &Session,
        location: &str,
        turn: impl Future<Output = T> + Send,
    ) -> Result<(), Failure> {
        let dataset = self.dataset(session, location).await?;
        let report = async {
            if !is_due(&dataset).await? {
                return Ok(ExportReport::default());
            }
            let _turn = turn.await;
            after_load(&dataset).await
        };
        let report = report.await;
        self.progress.end_steps();

        let report = report.map_err(|error| {
            Failure::from(error).concerning(format!("cannot export {location}"))
        })?;
        if !report.steps.is_empty() {
            self.progress.exported(&report);
        }
        Ok(())
    }
}
