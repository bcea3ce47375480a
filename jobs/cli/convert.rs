//! `logferry convert`

use std::path::PathBuf;

use clap::Args;
use loader_dataset::layout::RunNumber;
use loader_pipeline::maintenance::convert::ConversionReport;

use super::dataset::TopicFlag;
use super::out;
use crate::failure::Outcome;
use crate::text::counted;

/// Copy a dataset into a new Iceberg table, or into other columns. Loads into the copy continue at the same offsets.
///
/// The old dataset is only read. Run the command again to take the runs that it has gained meanwhile.
#[derive(Debug, Args)]
pub(super) struct Convert {
    /// Job file of the new dataset, with `[iceberg]` unless it is reshaped.
    job: PathBuf,
    /// Location of the old dataset, with the job's placeholder if it has one.
    #[arg(long, value_name = "LOCATION")]
    from: String,
    /// Give the rows the job's columns, also from the rest column, and decode raw and rejected records.
    #[arg(long)]
    reshape: bool,
    #[command(flatten)]
    topics: TopicFlag,
    /// Print the result as JSON, and no progress.
    #[arg(long)]
    json: bool,
}

impl Convert {
    pub(super) async fn run(self) -> Outcome {
        let job = self.topics.open_with_bar(&self.job, self.json)?;
        let copies = if self.reshape {
            job.reshape(&self.from, None)
        } else {
            job.convert(&self.from)
        };
        out::reports(copies, (self.json, None), print).await
    }
}

fn print(location: &str, report: &ConversionReport) -> std::io::Result<()> {
    let (runs, rows) = (counted(report.runs, "run"), counted(report.rows, "row"));
    let (name, from) = (report.table.as_deref().unwrap_or(location), &report.from);
    let through = report.through.map(RunNumber::directory).unwrap_or_default();
    out::line(&format!(
        "{name}: copied {runs} with {rows}; it has {from} up to {through}"
    ))?;
    super::columns::print_untaken(&report.untaken)?;
    if report.runs_without_rest > 0 {
        out::line(&format!(
            "{} had no rest column, so fields without a column were never stored; only a load from the topic brings them back",
            counted(report.runs_without_rest, "run")
        ))?;
    }
    out::lines(report.alert.map(|alert| alert.to_string()))
}
