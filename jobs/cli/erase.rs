//! `logferry erase`

mod values;

use std::path::PathBuf;

use clap::{ArgGroup, Args};
use loader_dataset::DatasetLocation;
use loader_pipeline::error::Exit;
use loader_pipeline::maintenance::erase::{Erasure, ErasureReport, RetainedFiles};
use serde::Serialize;

use super::change::ExecuteFlag;
use super::dataset::open_job;
use super::out::{self, ReportFormat};
use super::{dataset, load};
use crate::failure::{Failure, Outcome, Worst};
use crate::progress::StepBar;
use crate::text::{counted, shell_quoted, time};

/// Remove the rows of some users, or of any other values of a field, from a job's datasets.
///
/// It searches columns, nested fields, the rest column and rejected records. The values are never stored or printed.
#[derive(Debug, Args)]
#[command(group = ArgGroup::new("wanted").required(true).multiple(true).args(["value", "values"]))]
pub(super) struct Erase {
    /// Job file.
    job: PathBuf,
    /// A column, or the path of a field such as user.id; _key is the record's key. May be repeated.
    #[arg(long, required = true, value_name = "NAME")]
    field: Vec<String>,
    /// A value whose rows go. May be repeated.
    #[arg(long, allow_hyphen_values = true)]
    value: Vec<String>,
    /// A file with one value on each line; - is standard input.
    #[arg(long, value_name = "FILE")]
    values: Option<PathBuf>,
    /// A file with a secret that `[privacy]` had before its present one. May be repeated.
    #[arg(long, value_name = "FILE")]
    earlier_secret: Vec<PathBuf>,
    /// Also remove what cannot be judged: rows with a value inside an object at the end of the path, and rejected records
    /// that are binary or have a value outside the field.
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

#[derive(Debug, Serialize)]
struct EraseOutput<'a> {
    dataset: &'a str,
    dry_run: bool,
    #[serde(flatten)]
    report: &'a ErasureReport,
}

/// An erasure succeeds only if it has searched and judged everything.
fn exit_of(report: &ErasureReport, execute: bool) -> Outcome {
    if report.missing_runs > 0 {
        let (runs, files) = (
            counted(report.missing_runs, "missing run"),
            counted(report.damaged_files.len(), "missing or damaged file"),
        );
        return Err(Failure::new(
            Exit::Data,
            anyhow::anyhow!("cannot search {runs} and {files}"),
        )
        .try_this(
            "the other runs were searched; restore what `logferry verify` names, or give it up with `logferry prune JOB --missing`, then erase again",
        ));
    }
    if let Some(first) = report.damaged_files.first() {
        let files = counted(report.damaged_files.len(), "missing or damaged file");
        let error = anyhow::anyhow!("cannot search {files}, such as {first}");
        return Err(Failure::new(Exit::Data, error).try_this(
            "restore what `logferry verify` names, then erase again; without a backup, delete the damaged data files and `logferry rewind` to a run before their rows",
        ));
    }
    let leaves_rows = execute && (report.unjudged > 0 || report.unfinished_loads > 0);
    Ok((leaves_rows || report.other_secrets > 0 || report.is_unconfirmed).then_some(Exit::Partial))
}

impl Erase {
    pub(super) async fn run(self) -> Outcome {
        let values = values::read(&self.value, self.values.as_deref()).await?;
        let (session, places) = open_job(&self.job).await?;
        let (form, mut worst) = (
            ReportFormat::of_job(self.json, session.job(), places.len()),
            Worst::default(),
        );
        // One of several datasets may well lack a field.
        let mut unknown = self.field.clone();
        for (location, place) in &places {
            let bar = StepBar::new(self.json);
            let mut erasure = Erasure::new(&session, (&self.field, &values), &bar, load::now_ms());
            (erasure.execute, erasure.erases_unjudged) = (self.confirmation.execute, self.unjudged);
            erasure.earlier_secrets = &self.earlier_secret;
            erasure.after_rollback = self.after_rollback;
            let done = self.one(erasure, (location, place), &bar, form).await;
            unknown.retain(|field| {
                done.as_ref()
                    .is_ok_and(|report| report.unknown_fields.contains(field))
            });
            let exit = done.and_then(|report| exit_of(&report, erasure.execute));
            worst.add(
                exit.map_err(|failure| {
                    dataset::naming(failure, "erase from", location, places.len())
                }),
            );
        }
        if let Some(field) = unknown.first() {
            let job = shell_quoted(&self.job.to_string_lossy());
            worst.add(Err(Failure::usage(format!(
                "no row has the field `{field}`"
            ))
            .try_this(format!(
                "check --field, also its case; `logferry schema {job}` lists the columns; if the job's Protobuf schema lacks the field, see `logferry docs erasure`; if it is only rare, add it to `records.rare_fields`"
            ))));
        } else if !self.json && matches!(worst.exit(), None | Some(Exit::Partial)) {
            out::line(match self.confirmation.execute {
                true => {
                    "not erased: the records in the topics and their mirrors, which later loads may still store; backups and HDFS snapshots; copies that readers have made"
                }
                false => "nothing has changed; only --execute erases",
            })?;
        }
        worst.outcome()
    }

    async fn one(
        &self,
        erasure: Erasure<'_>,
        (dataset, place): (&str, &DatasetLocation),
        bar: &StepBar,
        form: ReportFormat,
    ) -> Result<ErasureReport, Failure> {
        let report = erasure.run(place).await;
        bar.clear();
        let report = report?;
        form.print(
            &EraseOutput {
                dataset,
                dry_run: !erasure.execute,
                report: &report,
            },
            || self.print(dataset, &report, erasure.values.len()),
        )?;
        Ok(report)
    }

    fn print(&self, dataset: &str, report: &ErasureReport, values: usize) -> std::io::Result<()> {
        let execute = self.confirmation.execute;
        out::line(&format!(
            "{dataset}: {} {} and {} in {}",
            if execute { "erased" } else { "would erase" },
            counted(report.rows, "row"),
            counted(report.rejected, "rejected record"),
            counted(report.files, "file")
        ))?;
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
            let (records, samples) = (
                counted(report.unjudged, "record"),
                report.unjudged_samples.join(", "),
            );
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
        let job = shell_quoted(&self.job.to_string_lossy());
        out::line(&match until_ms {
            Some(_) => format!("  older snapshots keep the bytes until maintenance expires them, not before {}; `logferry maintain {job} --snapshot-age 0s` deletes them now", time(*until_ms)),
            None => "  older snapshots keep the bytes for as long as the table has 'gc.enabled' = 'false'".to_owned(),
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
