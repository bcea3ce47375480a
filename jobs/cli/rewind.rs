//! `logferry rewind`

use std::path::PathBuf;

use clap::Args;
use loader_dataset::layout::RunNumber;
use loader_pipeline::error::{Error, chain};
use loader_pipeline::followers::{hive, iceberg};
use loader_pipeline::maintenance::rewind::{Rewind, RewindReport};
use loader_pipeline::run::session::Session;
use loader_store::Patience;
use serde::Serialize;

use super::out::{self, ReportFormat};
use super::{dataset, load};
use crate::config;
use crate::failure::{Failure, Outcome, Worst};
use crate::text::counted;

/// Undo the newest runs: their data is deleted, and the next load reads their offsets again.
///
/// Refuses unless the source still holds every record of these runs.
#[derive(Debug, Args)]
pub(super) struct RewindCommand {
    /// Job file.
    job: PathBuf,
    /// The last run that stays, such as 41 or run=000041; 0 takes all runs back.
    #[arg(long, value_name = "RUN", value_parser = run_number)]
    to: RunNumber,
    /// Topic of the dataset, if the job has one dataset per topic.
    #[arg(long)]
    topic: Option<String>,
    /// Job file for another cluster from which these runs were loaded; may be repeated.
    #[arg(long, value_name = "JOB")]
    also: Vec<PathBuf>,
    /// Forget topics and clusters that only these runs loaded, instead of keeping their first offsets.
    #[arg(long)]
    forget: bool,
    /// Also rewind runs from which rows were erased; the next load stores those rows again.
    #[arg(long)]
    allow_erased: bool,
    /// Go on although another engine has rewritten rows of these runs in the Iceberg table, which you have deleted.
    #[arg(long)]
    accept_table: bool,
    /// Check the source, list the runs that would be undone, and change nothing.
    #[arg(long)]
    dry_run: bool,
    /// Print the result as JSON.
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Serialize)]
struct RewindOutput<'a> {
    dataset: &'a str,
    dry_run: bool,
    #[serde(flatten)]
    report: &'a RewindReport,
}

pub(super) fn run_number(text: &str) -> Result<RunNumber, &'static str> {
    let digits = text.strip_prefix("run=").unwrap_or(text);
    digits
        .parse()
        .map(RunNumber)
        .map_err(|_| "name a run by its number, such as 41 or run=000041")
}

impl RewindCommand {
    pub(super) async fn run(self) -> Outcome {
        let job = config::read_job_file(&self.job)?;
        let session = Session::new(&job, Patience::default());
        let dataset = &self.dataset(&session).await?;
        let place = session.locate(dataset).await?;
        let mut rewind = Rewind::new(job, self.to, load::now_ms());
        let other_jobs = self.also.iter().map(|file| config::read_job_file(file));
        rewind.other_jobs = other_jobs.collect::<Result<_, _>>()?;
        (rewind.forget, rewind.dry_run) = (self.forget, self.dry_run);
        (rewind.allow_erased, rewind.accept_table) = (self.allow_erased, self.accept_table);
        let report = rewind.run(&place).await;
        // A failed rewind may have hidden runs that stay, and a load may have shown runs that went.
        let is_table_due =
            !self.dry_run && !matches!(report, Err(Error::Hive(_) | Error::Store(_)));
        if is_table_due
            && let Err(error) = hive::register(session.hive(), &place).await
            && report.is_ok()
        {
            super::warn(&format!(
                "{}; the next load repairs the table",
                chain(&error)
            ));
        }
        let report = &report.map_err(|error| match error {
            Error::Fenced { .. } => {
                Failure::from(error).try_this("look at `logferry status`, then rewind again")
            }
            other => other.into(),
        })?;
        // An earlier, killed rewind may have left the table behind.
        let followed = match (self.dry_run, self.accept_table) {
            (true, _) => Ok(None),
            (false, true) => iceberg::follow_untraceable(session.iceberg(), &place).await,
            (false, false) => iceberg::follow(session.iceberg(), &place, None).await,
        };
        let rewound = RewindOutput {
            dataset,
            dry_run: self.dry_run,
            report,
        };
        ReportFormat::new(self.json, 1)
            .print(&rewound, || print(dataset, report, self.allow_erased))?;
        let mut worst = Worst::default();
        worst.add_aside(followed.map(drop).map_err(|error| {
            Failure::from(error)
                .concerning("the Iceberg table still has the rewound rows")
                .and_then_try("the next load tries again to remove the rewound rows")
        }));
        worst.outcome()
    }

    /// Picks the one dataset that the run number refers to.
    async fn dataset(&self, session: &Session) -> Result<String, Failure> {
        let mut datasets = dataset::in_store(session).await?;
        if let Some(wanted) = &self.topic {
            datasets.retain(|target| {
                matches!(&target.topics[..], [topic] if topic.as_str() == wanted)
                    || dataset::is_of_topic(session.job(), &target.location, wanted)
            });
        }
        match datasets.as_slice() {
            [target] => Ok(target.location.clone()),
            [] => Err(Failure::usage("the job has no dataset of that topic alone")
                .try_this("check --topic; leave it out if the topics share a dataset, whose runs go back as a whole")),
            _ => Err(Failure::usage("the job has several datasets, and each numbers its own runs").try_this("choose one with --topic")),
        }
    }
}

fn print(location: &str, report: &RewindReport, allows_erased: bool) -> std::io::Result<()> {
    let Some(first) = report.taken_back.first() else {
        return out::line(&format!("{location}: nothing to take back"));
    };
    let done = match report.published {
        Some(run) => format!("{location}/{}: took back", run.directory()),
        None => format!("{location}: would take back"),
    };
    let (runs, rows) = (
        counted(report.taken_back.len(), "run"),
        counted(report.rows, "row"),
    );
    out::line(&format!(
        "{done} {runs} with {rows}, from {} on",
        first.directory()
    ))?;
    for moved in &report.partitions {
        out::line(&match moved.to {
            Some(to) => format!("  {}: from offset {} back to {to}", moved.key, moved.from),
            None => format!(
                "  {} of cluster {}: forgotten",
                moved.key, moved.key.cluster_id
            ),
        })?;
    }
    if report.published.is_some() {
        out::line("load again soon: only the source holds these records now")?;
        if allows_erased {
            out::line(
                "if rows were erased from these runs, that load stores them again; run `logferry erase` again after it",
            )?;
        }
    }
    Ok(())
}
