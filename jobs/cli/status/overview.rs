//! The verdicts on the datasets of one job or many, the worst first.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;

use loader_job::text::with_job_file;
use loader_job::{DatasetHealth, HealthProblem, JobConfig, JobHealth, Severity};
use loader_pipeline::{joined, joined_up_to};
use serde::Serialize;

use crate::cli::out;
use crate::text::{counted, shell_quoted};

pub(super) const TITLES: [&str; 7] = [
    "VERDICT",
    "JOB",
    "DATASET",
    "AGE",
    "LAG",
    "ROWS/HOUR",
    "PROBLEMS",
];

const DIGEST_TITLES: [&str; 4] = ["VERDICT", "JOB", "PROBLEM", "DATASETS"];
/// The datasets that a line of the digest names.
const DIGEST_DATASETS: usize = 3;
/// The rows that a terminal of 24 lines shows below the headline and the titles.
const SCREEN_ROWS: usize = 22;

/// The verdict on a dataset. With an empty location, it has the problems of the job as a whole.
#[derive(Debug, Serialize)]
pub(super) struct Row {
    job: String,
    file: String,
    pub(super) severity: Option<Severity>,
    /// The topic after which the dataset is named, or else its location.
    #[serde(skip)]
    label: String,
    #[serde(flatten)]
    pub(super) health: DatasetHealth,
}

impl Row {
    /// Returns its text under each of the [`TITLES`].
    pub(super) fn cells(&self) -> [String; TITLES.len()] {
        let health = &self.health;
        [
            Severity::verdict(self.severity).to_owned(),
            self.job.clone(),
            self.label.clone(),
            out::cell(health.age_ms.map(age)),
            out::cell(health.lag),
            out::cell(health.rows_per_hour),
            joined(health.problems.iter().map(|problem| problem.name), ", "),
        ]
    }

    fn is_dataset(&self) -> bool {
        !self.health.dataset.is_empty()
    }
}

/// Rounds an age down to the largest unit of which it has at least two.
fn age(ms: i64) -> String {
    match ms.max(0) / 1_000 {
        seconds @ ..120 => format!("{seconds}s"),
        seconds @ ..7_200 => format!("{}m", seconds / 60),
        seconds @ ..172_800 => format!("{}h", seconds / 3_600),
        seconds => format!("{}d", seconds / 86_400),
    }
}

#[derive(Debug, Default)]
pub(super) struct Overview {
    jobs: usize,
    rows: Vec<Row>,
}

impl Overview {
    /// Adds the verdict on a job file, whose settings are unknown if it is invalid.
    pub(super) fn add(&mut self, file: &Path, job: Option<&JobConfig>, health: JobHealth) {
        let stem = || {
            file.file_stem()
                .unwrap_or_default()
                .to_string_lossy()
                .into_owned()
        };
        let name = job.map_or_else(stem, |job| job.name.clone());
        let file = file.to_string_lossy();
        let argument = shell_quoted(&file);

        let mut of_job = DatasetHealth::default();
        of_job.problems = health.problems;
        let of_job = Some(of_job).filter(|health| !health.problems.is_empty());
        for mut health in of_job.into_iter().chain(health.datasets) {
            for problem in &mut health.problems {
                for text in problem
                    .cause
                    .iter_mut()
                    .chain([&mut problem.summary, &mut problem.remedy])
                {
                    *text = with_job_file(text, &argument);
                }
            }
            let topic = job.and_then(|job| job.topic_in(&health.dataset));
            self.rows.push(Row {
                job: name.clone(),
                file: file.to_string(),
                severity: health.problems.iter().map(|problem| problem.severity).max(),
                label: topic.unwrap_or(&health.dataset).to_owned(),
                health,
            });
        }
        self.jobs += 1;
    }

    /// Returns the rows, the worst first.
    pub(super) fn rows(&self) -> Vec<&Row> {
        let mut rows = Vec::from_iter(&self.rows);
        rows.sort_by_key(|row| (Reverse(row.severity), &row.job, &row.file));
        rows
    }

    pub(super) fn is_critical(&self) -> bool {
        self.rows
            .iter()
            .any(|row| row.severity == Some(Severity::Critical))
    }

    pub(super) fn has(&self, dataset: &str) -> bool {
        self.rows.iter().any(|row| row.health.dataset == dataset)
    }

    /// Returns the problems of the whole job, and then the dataset's own.
    pub(super) fn problems_of(&self, dataset: &str) -> impl Iterator<Item = &HealthProblem> {
        let rows = self
            .rows
            .iter()
            .filter(move |row| !row.is_dataset() || row.health.dataset == dataset);
        rows.flat_map(|row| &row.health.problems)
    }

    fn datasets(&self) -> String {
        counted(
            self.rows.iter().filter(|row| row.is_dataset()).count(),
            "dataset",
        )
    }

    /// Returns one line for each problem of this severity.
    fn lines(&self, severity: Severity) -> Vec<String> {
        let mut lines = Vec::new();
        for row in self.rows() {
            let subject = if row.is_dataset() {
                &row.health.dataset
            } else {
                &row.file
            };
            let problems = row
                .health
                .problems
                .iter()
                .filter(|problem| problem.severity == severity);
            lines.extend(problems.map(|problem| format!("{subject}: {problem}")));
        }
        lines
    }

    fn warnings(&self) -> impl Iterator<Item = String> {
        self.lines(Severity::Warning)
            .into_iter()
            .map(|line| format!("warning: {line}"))
    }

    /// Returns the verdict on all jobs in one line.
    pub(super) fn headline(&self) -> String {
        let verdict = if self.is_critical() { "CRITICAL" } else { "OK" };
        format!(
            "{verdict}: {} and {} in {} of {}",
            counted(self.lines(Severity::Critical).len(), "critical problem"),
            counted(self.lines(Severity::Warning).len(), "warning"),
            self.datasets(),
            counted(self.jobs, "job")
        )
    }

    /// Prints the verdict on one job with performance data, and then its further problems.
    pub(super) fn print_verdict(&self, has_limits: bool) -> io::Result<()> {
        // A monitor takes everything after a bar for performance data.
        let without_bar = |line: String| line.replace('|', "/");
        let mut critical = self.lines(Severity::Critical).into_iter().map(without_bar);
        let verdict = match (critical.next(), critical.len()) {
            (None, _) if has_limits => format!("OK: {} within the limits", self.datasets()),
            (None, _) => format!("OK: {} without a critical problem", self.datasets()),
            (Some(first), 0) => format!("CRITICAL: {first}"),
            (Some(first), more) => format!("CRITICAL: {first}; and {more} more"),
        };

        let all = || self.rows.iter().map(|row| &row.health);
        let unknown = || "U".to_owned();
        let lag = all().filter_map(|health| health.lag).max();
        let lag = lag.map_or_else(unknown, |lag| lag.to_string());
        let age = all().filter_map(|health| health.age_ms).max();
        let age = age.map_or_else(unknown, |ms| format!("{}s", ms / 1000));
        out::line(&format!("{verdict} | lag={lag} age={age}"))?;
        out::lines(critical.chain(self.warnings().map(without_bar)))
    }

    /// Returns one line for each kind of problem of each job, the worst first.
    fn digest(&self) -> Vec<[String; DIGEST_TITLES.len()]> {
        let mut datasets = BTreeMap::<_, Vec<&str>>::new();
        for row in &self.rows {
            for problem in &row.health.problems {
                let key = (Reverse(problem.severity), &row.job, &row.file, problem.name);
                datasets.entry(key).or_default().push(&row.label);
            }
        }

        let lines = datasets
            .into_iter()
            .map(|((Reverse(severity), job, _, name), labels)| {
                [
                    Severity::verdict(Some(severity)).to_owned(),
                    job.clone(),
                    name.to_owned(),
                    joined_up_to(labels.into_iter(), DIGEST_DATASETS),
                ]
            });
        lines.collect()
    }

    /// Prints one line for each dataset, and then each problem with its remedy.
    pub(super) fn print_table(&self) -> io::Result<()> {
        out::line(&self.headline())?;

        // One cause, such as a stopped schedule, may affect so many datasets that they would push the others off the screen.
        let affected = self
            .rows
            .iter()
            .filter(|row| row.severity.is_some())
            .count();
        let digest = self.digest();
        if affected > SCREEN_ROWS && digest.len() < affected {
            out::table(DIGEST_TITLES, digest)?;
            out::line("")?;
        }

        out::table(TITLES, self.rows().into_iter().map(Row::cells))?;
        if self.rows.iter().any(|row| row.severity.is_some()) {
            out::line("")?;
        }
        out::lines(
            self.lines(Severity::Critical)
                .into_iter()
                .chain(self.warnings()),
        )
    }

    /// Prints the rows whose problems the details of these datasets lack, such as that of a dataset that cannot be read.
    pub(super) fn print_json_beyond(&self, shown: &BTreeSet<&str>) -> io::Result<()> {
        // Each dataset's details repeat the problems of the whole job.
        let is_missing = |row: &&Row| match row.is_dataset() {
            true => row.severity.is_some() && !shown.contains(row.health.dataset.as_str()),
            false => shown.is_empty(),
        };
        self.rows
            .iter()
            .filter(is_missing)
            .try_for_each(|row| out::json_line(&row))
    }

    pub(super) fn print_json(&self) -> io::Result<()> {
        self.rows().iter().try_for_each(out::json_line)
    }
}
