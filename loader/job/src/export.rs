//! `logferry export`, and the export with which a load ends.

use loader_pipeline::dataset::OpenDataset;
use loader_pipeline::maintenance::export::after_load;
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

    /// Returns true if a load's dataset has an export. Once a job has asked for one, the manifests say so.
    pub(crate) fn has_export(&self, loaded: &Report<LoadReport>) -> bool {
        let LoadReport {
            outcome, manifest, ..
        } = &loaded.details;
        *outcome != LoadOutcome::Failed
            && (self.config.of_dataset(&loaded.dataset).export.is_some()
                || manifest.as_ref().is_some_and(|run| run.exported))
    }

    /// Returns false if another command has the lock.
    pub(crate) async fn export_after_load(
        &self,
        session: &Session,
        location: &str,
    ) -> Result<bool, Failure> {
        let report = after_load(&self.dataset(session, location).await?).await;
        self.progress.end_steps();

        let report = report.map_err(|error| {
            Failure::from(error).concerning(format!("cannot export {location}"))
        })?;
        if let Some(report) = report.as_ref().filter(|report| !report.steps.is_empty()) {
            self.progress.exported(report);
        }
        Ok(report.is_some())
    }
}
