//! `logferry convert`

use std::path::PathBuf;

use clap::Args;
use loader_pipeline::job::placeholders::placeholder;
use loader_pipeline::maintenance::convert::{Conversion, ConversionReport};
use loader_pipeline::run::session::Session;
use loader_store::Patience;
use serde::Serialize;

use super::out::{self, ReportFormat};
use super::{dataset, load};
use crate::config;
use crate::failure::{Failure, Outcome, Worst};
use crate::progress::StepBar;
use crate::text::counted;

/// Copy a plain dataset into a new one with an Iceberg table, positions included.
///
/// The old dataset is only read. Run the command again to take the runs that it has gained meanwhile.
#[derive(Debug, Args)]
pub(super) struct Convert {
    /// Job file of the new dataset, with `[iceberg]`.
    job: PathBuf,
    /// Location of the plain dataset, with the job's placeholder if it has one.
    #[arg(long, value_name = "LOCATION")]
    from: String,
    /// Print the result as JSON, and no progress.
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Serialize)]
struct ConvertOutput<'a> {
    dataset: &'a str,
    from: &'a str,
    #[serde(flatten)]
    report: &'a ConversionReport,
}

impl Convert {
    pub(super) async fn run(self) -> Outcome {
        let job = config::read_job_file(&self.job)?;
        let mut old_job = job.clone();
        old_job.output.dataset.clone_from(&self.from);
        let name = placeholder(&job);
        if placeholder(&old_job) != name {
            return Err(Failure::usage(
                "--from and `output.dataset` must both have the same placeholder, or none",
            )
            .try_this("pass the old job's `output.dataset` as it is"));
        }
        let old = dataset::in_store(&Session::new(&old_job, Patience::default())).await?;
        let session = Session::new(&job, Patience::default());
        let (form, mut worst) = (
            ReportFormat::of_job(self.json, &job, old.len()),
            Worst::default(),
        );
        for from in old.iter().map(|target| &target.location) {
            let value = name.and_then(|name| {
                Some((
                    name,
                    broker_client::selection::placeholder_value(&self.from, name, from)?,
                ))
            });
            let to = value.map_or_else(
                || job.output.dataset.clone(),
                |(name, value)| job.output.dataset.replace(name, value),
            );
            let done = self.one(&session, [from, &to], form).await;
            worst.add(done.map_err(|failure| dataset::naming(failure, "convert", from, old.len())));
        }
        worst.outcome()
    }

    async fn one(
        &self,
        session: &Session,
        [from, dataset]: [&str; 2],
        form: ReportFormat,
    ) -> Outcome {
        let (old, new, bar) = (
            session.locate(from).await?,
            session.locate(dataset).await?,
            StepBar::new(self.json),
        );
        let report = Conversion::new(session, [&old, &new], &bar, load::now_ms())
            .run()
            .await;
        bar.clear();
        let report = &report?;
        form.print(
            &ConvertOutput {
                dataset,
                from,
                report,
            },
            || {
                let (runs, rows) = (counted(report.runs, "run"), counted(report.rows, "row"));
                let through = report
                    .through
                    .map(|run| run.directory())
                    .unwrap_or_default();
                out::line(&format!(
                    "{}: copied {runs} with {rows}; it has {from} up to {through}",
                    report.table.as_deref().unwrap_or(dataset)
                ))
            },
        )?;
        Ok(None)
    }
}
