//! `logferry convert`

use std::path::PathBuf;

use clap::Args;
use loader_dataset::layout::RunNumber;
use loader_pipeline::maintenance::convert::ConversionReport;

use super::job_bar::JobBar;
use super::out;
use crate::failure::Outcome;
use crate::text::counted;

/// Copy a plain dataset or a table into a new Iceberg table, positions included.
///
/// The old dataset is only read. Run the command again to take the runs that it has gained meanwhile.
#[derive(Debug, Args)]
pub(super) struct Convert {
    /// Job file of the new dataset, with `[iceberg]`.
    job: PathBuf,
    /// Location of the old dataset, with the job's placeholder if it has one.
    #[arg(long, value_name = "LOCATION")]
    from: String,
    /// Print the result as JSON, and no progress.
    #[arg(long)]
    json: bool,
}

impl Convert {
    pub(super) async fn run(self) -> Outcome {
        let (job, _) = JobBar::open(&self.job, self.json)?;
        out::reports(job.convert(&self.from), (self.json, None), print).await
    }
}

fn print(location: &str, report: &ConversionReport) -> std::io::Result<()> {
    let (runs, rows) = (counted(report.runs, "run"), counted(report.rows, "row"));
    let (name, from) = (report.table.as_deref().unwrap_or(location), &report.from);
    let through = report.through.map(RunNumber::directory).unwrap_or_default();
    out::line(&format!(
        "{name}: copied {runs} with {rows}; it has {from} up to {through}"
    ))
}
