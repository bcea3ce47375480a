//! `logferry fix`

use std::collections::BTreeSet;
use std::io;
use std::path::PathBuf;

use bytesize::ByteSize;
use clap::Args;
use loader_job::{ColumnChange, FixOptions, FixReport, RewriteReport};
use loader_pipeline::job::JobConfig;
use loader_pipeline::untaken::Kind;

use super::dataset::TopicFlag;
use super::{drift, export, job_bar, out, retry};
use crate::failure::Outcome;
use crate::text::counted;

/// Make the stored data follow the job, after you have changed a type, added an alias or added a column.
///
/// It rewrites the affected files in place while loads go on. It also finishes interrupted work, brings the tables up to date,
/// and retries rejected records. It needs no broker, and exits with 76 if an alert stays open.
#[derive(Debug, Args)]
pub(super) struct Fix {
    /// Job file.
    job: PathBuf,
    #[command(flatten)]
    topics: TopicFlag,
    /// Make the repairs. Without this, the command only shows its plan.
    #[arg(long)]
    execute: bool,
    /// Show the plan, which is the default.
    #[arg(long, conflicts_with_all = ["execute", "accept"])]
    dry_run: bool,
    /// Dismiss this problem in the data at once, such as `column-empty`. May be repeated.
    #[arg(long, value_name = "NAME")]
    accept: Vec<String>,
    /// Print the result as JSON, and no progress.
    #[arg(long)]
    json: bool,
}

impl Fix {
    pub(super) async fn run(self) -> Outcome {
        let job = self.topics.open_with_bar(&self.job, self.json)?;
        let mut options = FixOptions::default();
        options.execute = self.execute;
        options.accept.clone_from(&self.accept);

        let is_plan = !self.execute && self.accept.is_empty();
        let print = |location: &str, report: &FixReport| {
            let config = job.config.of_dataset(location);
            match is_plan {
                true => print_plan(&config, location, report),
                false => {
                    self.print_result(location, report)?;
                    print_problems(&config, location, report)
                }
            }
        };
        out::reports(job.fix(options), (self.json, Some(is_plan)), print).await
    }

    fn print_result(&self, location: &str, report: &FixReport) -> io::Result<()> {
        let rewrite = &report.rewrite;
        if rewrite.was_interrupted {
            out::line(&format!("{location}: finished an interrupted rewrite"))?;
        }
        match rewrite.published {
            Some(run) => print_rewritten(&format!("{location}/{}", run.directory()), rewrite)?,
            None if self.execute => out::line(&format!("{location}: no file needs a rewrite"))?,
            None => {}
        }
        out::lines(&rewrite.left_alone)?;
        if let Some(exported) = report
            .export
            .as_ref()
            .filter(|exported| !exported.steps.is_empty())
        {
            export::print_exported(exported)?;
        }

        if let Some(retried) = &report.retry {
            retry::print_retried(location, retried)?;
        }
        if let Some(maintained) = &report.maintenance {
            job_bar::print_maintained(location, maintained);
        }

        let names = self.accept.join(", ");
        match report.accepted {
            Some(alert) => out::line(&format!(
                "{location}: accepted {names} since {}",
                alert.first_run.directory()
            ))?,
            None if names.is_empty() => {}
            None => out::line(&format!("{location}: no alert is open for {names}"))?,
        }
        Ok(())
    }
}

fn print_plan(job: &JobConfig, location: &str, report: &FixReport) -> io::Result<()> {
    out::line(&format!(
        "{location}: {}",
        match report.problems.len() {
            0 => "no problems".to_owned(),
            count => counted(count, "problem"),
        }
    ))?;

    // The remedies would ask for the edits that the plan is about to carry out.
    let rewrite = &report.rewrite;
    match rewrite.columns.is_empty() {
        true => print_problems(job, location, report)?,
        false => out::lines(report.problems.iter().map(|problem| {
            format!(
                "{}: {} [{}]",
                problem.severity.name(),
                problem.summary,
                problem.name
            )
        }))?,
    }

    let mut steps = Vec::new();
    if rewrite.was_interrupted {
        steps.push("would finish an interrupted rewrite".to_owned());
    }
    if !rewrite.columns.is_empty() {
        steps.push(format!(
            "would rewrite {}, and needs about {} of free space for that",
            files_and_rows(rewrite),
            ByteSize(rewrite.bytes + rewrite.export.as_ref().map_or(0, |exported| exported.bytes))
        ));
        steps.extend(rewrite.columns.iter().map(describe));
    }
    if report.rejected > 0 {
        steps.push(format!(
            "would retry {}",
            counted(report.rejected, "rejected record")
        ));
    }
    if report.maintains {
        steps.push("would maintain the table".to_owned());
    }

    out::lines(steps.iter().chain(&rewrite.left_alone))?;
    out::line(match steps.is_empty() {
        true if !rewrite.left_alone.is_empty() => "no file can be rewritten",
        true => {
            "the stored rows match the job; --execute would only finish interrupted work, and bring the tables up to date"
        }
        false => "nothing has changed; add --execute to do it",
    })
}

fn print_rewritten(run: &str, rewrite: &RewriteReport) -> io::Result<()> {
    out::line(&format!("{run}: rewrote {}", files_and_rows(rewrite)))?;
    out::lines(rewrite.columns.iter().map(describe))?;

    // The export has the rows of the runs too, so their counts must not be added up.
    let exported = rewrite
        .export
        .iter()
        .map(|exported| ("in the export, ", &exported.leftovers));
    for (place, leftovers) in [("", &rewrite.leftovers)].into_iter().chain(exported) {
        let kinds = leftovers.kinds().filter(|kind| *kind != Kind::EmptyFields);
        out::lines(kinds.map(|kind| format!("{place}{}", leftovers.line(kind))))?;
    }
    Ok(())
}

fn print_problems(job: &JobConfig, location: &str, report: &FixReport) -> io::Result<()> {
    let problems = report.problems.iter();
    out::lines(problems.map(|problem| format!("{}: {problem}", problem.severity.name())))?;
    out::lines(drift::lines(job, location, &report.drift, true))
}

fn files_and_rows(rewrite: &RewriteReport) -> String {
    let text =
        |files, noun, rows| format!("{} with {}", counted(files, noun), counted(rows, "row"));
    let own = text(rewrite.files, "file", rewrite.rows);
    match &rewrite.export {
        Some(exported) => format!(
            "{own} and {}",
            text(exported.files, "exported file", exported.rows)
        ),
        None => own,
    }
}

fn describe(change: &ColumnChange) -> String {
    let ColumnChange { column, to, .. } = change;
    let listed = |names: &BTreeSet<String>| {
        Vec::from_iter(names.iter().map(|name| format!("`{name}`"))).join(", ")
    };

    let mut parts = Vec::from_iter(
        change
            .from
            .iter()
            .map(|from| format!("changes from {from} to {to}")),
    );
    if change.from.is_none() || change.takes.iter().any(|field| field != column) {
        parts.push(format!(
            "takes the stored values of {}",
            listed(&change.takes)
        ));
    }
    if !change.replaces.is_empty() {
        parts.push(format!("replaces the column {}", listed(&change.replaces)));
    }
    format!("  column `{column}` {}", parts.join(", and "))
}
