//! `logferry export`

use std::io;
use std::path::PathBuf;

use clap::Args;
use loader_job::{ExportOptions, ExportReport, RunNumber};

use super::change::DryRunFlag;
use super::dataset::TopicFlag;
use super::out;
use super::rewind::run_number;
use crate::failure::Outcome;
use crate::text::counted;

/// Copy each complete hour into a directory of its own, with large files and a `_SUCCESS` marker.
///
/// The job's `[export]` names the directories. Every load ends with an export, so this command is needed only to catch up or to
/// undo one. It needs no broker, and can be killed at any time.
#[derive(Debug, Args)]
pub(super) struct Export {
    /// Job file.
    job: PathBuf,
    #[command(flatten)]
    topics: TopicFlag,
    /// Delete the files that were exported after this run, such as 41 or run=000041, so that the next export writes them again.
    #[arg(long, value_name = "RUN", value_parser = run_number)]
    back_to: Option<RunNumber>,
    /// Make the dataset forget its export. The exported files stay, but no command looks after them any longer.
    #[arg(long, conflicts_with = "back_to")]
    forget: bool,
    #[command(flatten)]
    change: DryRunFlag,
    /// Print the result as JSON, and no progress.
    #[arg(long)]
    json: bool,
}

impl Export {
    pub(super) async fn run(self) -> Outcome {
        let job = self.topics.open_with_bar(&self.job, self.json)?;
        let mut options = ExportOptions::default();
        options.back_to = self.back_to;
        options.forget = self.forget;
        options.dry_run = self.change.dry_run;

        let text = |location: &str, report: &ExportReport| {
            let config = job.config.of_dataset(location);
            let next_path = config.export.as_ref().map(|export| &*export.path);
            match self.forget {
                true => print_forgotten(location, report, options.dry_run, next_path),
                false => out::line(&describe(report, options)),
            }
        };
        out::reports(
            job.export(options),
            (self.json, Some(options.dry_run)),
            text,
        )
        .await
    }
}

fn print_forgotten(
    location: &str,
    report: &ExportReport,
    dry_run: bool,
    next_path: Option<&str>,
) -> io::Result<()> {
    if report.root.is_empty() {
        return out::line(&format!("{location}: there is no export to forget"));
    }

    let verb = if dry_run { "would forget" } else { "forgot" };
    out::line(&format!("{location}: {verb} its export to {}", report.root))?;
    out::line(
        "  its files stay, but erasures and fixes no longer reach them, and a new export lacks the rows of pruned runs",
    )?;
    out::lines(
        next_path
            .map(|path| format!("  the job has `[export]`, so the next load exports to {path}")),
    )
}

/// Prints the result of the export that has followed another command.
pub(super) fn print_exported(report: &ExportReport) -> io::Result<()> {
    out::line(&describe(report, ExportOptions::default()))
}

fn describe(report: &ExportReport, options: ExportOptions) -> String {
    let rows = counted(report.rows, "row");
    let files = counted(report.files, "file");
    let markers = match report.directories {
        1 => "1 directory".to_owned(),
        count => format!("{count} directories"),
    };

    let mut text = match (options.back_to, options.dry_run) {
        (Some(_), _) if report.steps.is_empty() => "nothing was exported after that run".to_owned(),
        (Some(_), true) => {
            format!("would delete {files} with {rows}, and the _SUCCESS of {markers}")
        }
        (Some(_), false) => format!("deleted {files} with {rows}, and the _SUCCESS of {markers}"),
        (None, _) if report.steps.is_empty() => {
            "no run has completed a further hour or day".to_owned()
        }
        (None, true) => format!("would read {rows} from {files}, and complete {markers}"),
        (None, false) => format!("exported {rows} in {files}, and completed {markers}"),
    };
    if report.repeats > 0 && options.back_to.is_none() {
        text += &format!("; left out {}", counted(report.repeats, "repeat"));
    }
    if report.partitions > 0 {
        text += &format!(
            "; added {} to the Hive table",
            counted(report.partitions, "partition")
        );
    }
    format!("{}: {text}", report.root)
}
