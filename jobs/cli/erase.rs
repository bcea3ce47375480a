//! `logferry erase`

mod values;

use std::path::PathBuf;

use clap::{ArgGroup, Args};
use loader_pipeline::job::JobConfig;
use loader_pipeline::maintenance::erase::{Erasure, ErasureReport, RetainedFiles};

use super::change::ExecuteFlag;
use super::dataset::TopicFlag;
use super::out;
use crate::failure::Outcome;
use crate::text::{counted, shell_quoted, time};

/// Remove the rows of some users, or of any other values of a field, from a job's datasets.
///
/// It searches columns, nested fields, the rest column and rejected records. The values are never stored or printed.
///
/// If a field such as `id` matches in several tables of a database, choose among them with --topic, or take all with --topic '*'.
#[derive(Debug, Args)]
#[command(group = ArgGroup::new("wanted").required(true).multiple(true).args(["value", "values"]))]
pub(super) struct Erase {
    /// Job file.
    job: PathBuf,
    #[command(flatten)]
    topics: TopicFlag,
    /// A column, or the path of a field such as user.id; _key is the record's key. May be repeated.
    #[arg(long, required = true, value_name = "NAME")]
    field: Vec<String>,
    /// A value whose rows are removed. May be repeated.
    #[arg(long, allow_hyphen_values = true)]
    value: Vec<String>,
    /// A file with one value on each line; - is standard input.
    #[arg(long, value_name = "FILE")]
    values: Option<PathBuf>,
    /// A file with a secret that `[privacy]` had before its present one. May be repeated.
    #[arg(long, value_name = "FILE")]
    earlier_secret: Vec<PathBuf>,
    /// Also remove the doubtful cases: rows in which the field is an object that contains the value, and rejected
    /// records that are binary or have the value in another field.
    #[arg(long)]
    unjudged: bool,
    /// Confirm that you have repeated all erasures that a rollback of the table may have undone. Without --execute, it has no effect.
    #[arg(long)]
    after_rollback: bool,
    #[command(flatten)]
    confirmation: ExecuteFlag,
    /// Print the result as JSON, and no progress.
    #[arg(long)]
    json: bool,
}

impl Erase {
    pub(super) async fn run(self) -> Outcome {
        let values = values::read(&self.value, self.values.as_deref()).await?;
        let job = self.topics.open_with_bar(&self.job, self.json)?;
        let mut erasure = Erasure::new(&self.field, &values);
        (erasure.dry_run, erasure.erases_unjudged) = (!self.confirmation.execute, self.unjudged);
        erasure.earlier_secrets.clone_from(&self.earlier_secret);
        erasure.after_rollback = self.after_rollback;
        let form = (self.json, Some(erasure.dry_run));
        let text =
            |location: &str, report: &_| self.print(&job.config, location, report, values.len());
        let exit = out::reports(job.erase(erasure), form, text).await?;
        if !self.json {
            out::line(match self.confirmation.execute {
                true => {
                    "not erased: the records in the topics and their mirrors, which later loads may still store; backups and HDFS snapshots; copies that readers have made"
                }
                false => "nothing has changed; only --execute erases",
            })?;
        }
        Ok(exit)
    }

    fn print(
        &self,
        job: &JobConfig,
        dataset: &str,
        report: &ErasureReport,
        values: usize,
    ) -> std::io::Result<()> {
        let execute = self.confirmation.execute;
        out::line(&format!(
            "{dataset}: {} {} and {} in {}",
            if execute { "erased" } else { "would erase" },
            counted(report.rows, "row"),
            counted(report.rejected, "rejected record"),
            counted(report.files, "file")
        ))?;
        if report.exported_rows > 0 {
            out::line(&format!(
                "  and in its export, {} in {}",
                counted(report.exported_rows, "row"),
                counted(report.exported_files, "file")
            ))?;
        }
        if report.unmatched_values > 0 {
            out::line(&format!(
                "  found nowhere: {} of {}",
                report.unmatched_values,
                counted(values, "value")
            ))?;
        }
        if report.unfinished_loads > 0 {
            let loads = counted(report.unfinished_loads, "unfinished load");
            out::line(&format!(
                "  not searched: the files of {loads}; erase again after the next load, or after engine.lease_timeout"
            ))?;
        }
        if report.other_secrets > 0 {
            let secrets = counted(report.other_secrets, "other secret");
            out::line(&format!(
                "  not searched: the hashes of {secrets}; erase again with --earlier-secret for each"
            ))?;
        }
        if report.unjudged > 0 {
            let records = counted(report.unjudged, "record");
            let samples = report.unjudged_samples.join(", ");
            out::line(&format!(
                "  cannot judge {records}, such as {samples}; --unjudged removes them too, although they may be other people's"
            ))?;
        }
        if report.is_unconfirmed {
            out::line(
                "  --after-rollback had no effect, because the search missed a field, a secret, a file or a run, or the table was rolled back again; fix that, and repeat the command",
            )?;
        }
        let Some(RetainedFiles { until_ms, refs, .. }) = &report.table else {
            return Ok(());
        };
        if !execute {
            return out::line(
                "  not searched: older snapshots, which keep erased rows until they expire",
            );
        }

        // Without the topic, the advice would also expire the snapshots of the job's other tables.
        let arguments = shell_quoted(&self.job.to_string_lossy()) + &job.topic_flag(dataset);
        out::line(&match until_ms {
            Some(_) => format!("  the erased data stays in older snapshots until maintenance expires them, which is not before {}; `logferry maintain {arguments} --snapshot-age 0s` deletes them now", time(*until_ms)),
            None => "  the erased data stays in older snapshots for as long as the table has 'gc.enabled' = 'false'".to_owned(),
        })?;
        match refs.is_empty() {
            true => Ok(()),
            false => out::line(&format!(
                "  these tags and branches keep the rows until they are dropped: {}",
                refs.join(", ")
            )),
        }
    }
}
