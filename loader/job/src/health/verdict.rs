//! The one judge of health: it derives a dataset's problems from its state, its limits and the time.
//!
//! One cause gives one problem. So nothing else counts as late while the loads themselves fail or do not run.

#[cfg(test)]
mod tests;

use loader_pipeline::job::HealthConfig;
use loader_pipeline::joined_up_to;
use loader_pipeline::maintenance::status::{RunLimit, Step, StepFailure};

use super::{DatasetHealth, HealthProblem};
use crate::text::{counted, time};
use crate::{DriftSum, Exit, Failure, JobConfig, Status};

/// The fields that the summary of a problem names.
const NAMED_FIELDS: usize = 3;

const OVERDUE: &str = "load-overdue";

/// Returns the problems of the job's dataset at `location`, the critical ones first.
pub(crate) fn problems(
    job: &JobConfig,
    location: &str,
    status: &Status,
    limits: HealthConfig,
    now_ms: i64,
) -> Vec<HealthProblem> {
    let judge = Judge {
        job,
        topic_flag: job.topic_flag(location),
        status,
        limits,
        now_ms,
    };

    let mut found = Vec::from_iter(judge.stopped_loads());
    let is_loading = found.is_empty();
    if is_loading {
        found.extend(judge.late_tables());
        found.extend(judge.late_export());
    }
    found.extend(
        judge
            .unusable_table()
            .filter(|problem| !problem.is_critical()),
    );
    found.extend(judge.source(is_loading));
    found.extend(judge.maintenance());
    found.extend(judge.data());
    found.extend(judge.leftovers());
    found.extend(judge.housekeeping());

    found.sort_by_key(|problem| std::cmp::Reverse(problem.severity));
    found
}

/// Corrects the verdicts on a job's datasets, if they were found in the store because the source is down. The store also has
/// the datasets of deleted topics, which no load visits. So a dataset is overdue only if all of them are.
pub(super) fn excuse_unvisited(datasets: &mut [DatasetHealth]) {
    let is_overdue = |problem: &HealthProblem| problem.name == OVERDUE;
    if datasets
        .iter()
        .all(|one| one.problems.iter().any(is_overdue))
    {
        return;
    }

    for dataset in datasets {
        dataset.problems.retain(|problem| !is_overdue(problem));
    }
}

/// Returns the offsets that a dataset or its table lacks, if they are known.
pub(crate) fn lag(status: &Status) -> Option<u64> {
    if unknown_lag(status).is_some() || !status.gaps.is_empty() || status.partitions.is_empty() {
        return None;
    }
    let at_source = status
        .partitions
        .iter()
        .filter_map(|log| u64::try_from(log.lag?).ok());
    let pending = status.table.iter().map(|table| table.pending_offsets);
    Some(at_source.chain(pending).fold(0, u64::saturating_add))
}

/// Returns the plan times of the oldest runs that the table and the current-state table lack.
pub(crate) fn pending_since_ms(status: &Status) -> (Option<i64>, Option<i64>) {
    let table = status.table.as_ref();
    let current = status.current.as_ref();
    (
        table.and_then(|table| table.pending_since_ms),
        current.and_then(|table| table.pending_since_ms),
    )
}

/// Returns the reason for which the source does not show the whole lag.
fn unknown_lag(status: &Status) -> Option<String> {
    let leaderless = status
        .unavailable
        .iter()
        .find(|log| !status.gaps.contains(log));
    let leaderless =
        leaderless.map(|log| format!("{}-{}: {}", log.topic, log.partition, log.reason));
    let stale = || status.stale_copies.first().map(ToString::to_string);
    status.source_error.clone().or(leaderless).or_else(stale)
}

/// Returns the problem of a job that cannot be read, or that selects nothing.
pub(crate) fn invalid_job(failure: &Failure) -> HealthProblem {
    let remedy = failure.remedy().unwrap_or("correct the job file");
    HealthProblem::critical("job-invalid", failure.line(), remedy).because(failure.mistakes())
}

/// Returns the problem of a job whose datasets cannot be found.
pub(crate) fn of_job_failure(failure: &Failure) -> HealthProblem {
    match failure.exit() {
        Exit::Usage => invalid_job(failure),
        _ => unreadable(failure),
    }
}

/// Returns the problem of a load that has not found all its datasets. An outage passes by itself, so it is none.
pub(crate) fn of_failed_search(failure: &Failure) -> Option<HealthProblem> {
    let may_pass = [Exit::Unavailable, Exit::Stopped].contains(&failure.exit());
    (!may_pass).then(|| of_job_failure(failure))
}

/// Returns the problem of a dataset whose state cannot be read.
pub(crate) fn unreadable(failure: &Failure) -> HealthProblem {
    let remedy = failure.remedy().unwrap_or("run `logferry check JOB`");
    HealthProblem::critical("dataset-unreadable", "the dataset cannot be read", remedy)
        .because(failure.line())
}

/// Returns the problem of a hook or a metrics file that has failed with this message, which quotes no record.
pub(crate) fn failed_reporting(message: &str) -> HealthProblem {
    HealthProblem::critical("reporting-failed", message, "mend it, and load again")
}

/// Returns the problem of a continuous load that does not know its datasets yet.
pub(crate) fn no_datasets() -> HealthProblem {
    HealthProblem::critical(OVERDUE, "no dataset has been found", "read the log")
}

struct Judge<'a> {
    job: &'a JobConfig,
    topic_flag: String,
    status: &'a Status,
    limits: HealthConfig,
    now_ms: i64,
}

impl Judge<'_> {
    /// Returns a command for this dataset, between backticks.
    fn command(&self, name: &str, flags: &str) -> String {
        format!("`logferry {name} JOB{flags}{}`", self.topic_flag)
    }

    fn is_late(&self, due_ms: i64) -> bool {
        let max_age = self.limits.max_age;
        max_age.is_some_and(|limit| self.now_ms.saturating_sub(due_ms) > limit.as_ms())
    }

    fn failed(&self, step: Step) -> Option<&StepFailure> {
        self.status
            .failed_steps
            .iter()
            .find(|note| note.step == step)
    }

    /// Returns the first reason for which readers get no new data.
    fn stopped_loads(&self) -> Option<HealthProblem> {
        self.gap()
            .or_else(|| self.unusable_table().filter(HealthProblem::is_critical))
            .or_else(|| self.failed_load())
            .or_else(|| self.overdue_load())
    }

    fn gap(&self) -> Option<HealthProblem> {
        let failure = self.status.failure.as_ref();
        let failure = failure.filter(|failure| failure.exit == Exit::OffsetsGone.code());
        let summary = match self.status.gaps.first() {
            Some(log) => format!("{}-{}: {}", log.topic, log.partition, log.reason),
            None => format!("the last load failed with {}", failure?.exit),
        };
        let remedy = format!(
            "run {}, which names the missing offsets and the ways to go on",
            self.command("load", "")
        );
        let cause = failure.map(|failure| failure.error.clone());
        Some(HealthProblem::critical("source-gap", summary, remedy).because(cause))
    }

    /// An outage of the catalog is a warning, until it has made a run late.
    fn unusable_table(&self) -> Option<HealthProblem> {
        let log = self.status.table.as_ref();
        let (table, error) = match log.and_then(|table| table.error.clone()) {
            Some(error) => ("table", error),
            None => (
                "current-state table",
                self.status.current.as_ref()?.error.clone()?,
            ),
        };
        let may_pass = log.is_some_and(|log| {
            let is_late = log.pending_since_ms.is_some_and(|ms| self.is_late(ms));
            log.is_unreachable && self.limits.max_age.is_some() && !is_late
        });

        let remedy = format!("{} checks it", self.command("verify", ""));
        let problem = HealthProblem::critical(
            "table-unusable",
            format!("its {table} cannot be used"),
            remedy,
        );
        Some(problem.because(error).critical_if(!may_pass))
    }

    /// An outage passes by itself, so the age decides how long it may last.
    fn failed_load(&self) -> Option<HealthProblem> {
        let failure = self.status.failure.as_ref();
        let failure = failure.filter(|failure| failure.exit != Exit::Unavailable.code())?;
        let summary = format!(
            "the last load, at {}, failed with {}",
            time(Some(failure.at_ms)),
            failure.exit
        );
        let remedy = format!("run {}, and follow its advice", self.command("load", ""));
        Some(HealthProblem::critical("load-failed", summary, remedy).because(failure.error.clone()))
    }

    fn overdue_load(&self) -> Option<HealthProblem> {
        let limit = self.limits.max_age?;
        let last_ms = self.status.last_load_ms;
        let summary = match last_ms {
            None => "no load has succeeded".to_owned(),
            Some(ms) if self.is_late(ms) => {
                format!(
                    "the last successful load, at {}, is older than {limit}",
                    time(last_ms)
                )
            }
            Some(_) => return None,
        };
        let remedy = format!("check its schedule, and run {}", self.command("load", ""));
        let outage = self
            .status
            .failure
            .as_ref()
            .map(|failure| failure.error.clone());
        Some(HealthProblem::critical(OVERDUE, summary, remedy).because(outage))
    }

    fn late_tables(&self) -> impl Iterator<Item = HealthProblem> {
        let behind = |name, table: &str, since_ms: i64| {
            let summary = format!("its {table} lacks the runs since {}", time(Some(since_ms)));
            let remedy = format!(
                "{} adds them, or says what prevents it",
                self.command("load", "")
            );
            HealthProblem::critical(name, summary, remedy).critical_if(self.is_late(since_ms))
        };
        let status = self.status;

        // Every load passes through a moment in which its tables lack the new run.
        let hive = status.hive_pending_since_ms.map(|since_ms| {
            let error = self.failed(Step::Hive).map(|note| note.error.clone());
            behind("hive-behind", "Hive table", since_ms).because(error)
        });
        let hive = hive.filter(|problem| problem.is_critical() || problem.cause.is_some());

        // The current-state table follows the other one, so it is late whenever that is.
        let (log, current) = pending_since_ms(status);
        let iceberg = [
            log.map(|since_ms| behind("table-behind", "table", since_ms)),
            current.map(|since_ms| behind("current-behind", "current-state table", since_ms)),
        ];
        hive.into_iter().chain(
            iceberg
                .into_iter()
                .flatten()
                .find(HealthProblem::is_critical),
        )
    }

    /// An outage passes by itself, so the age decides how long it may last. Any other failure needs a person.
    fn late_export(&self) -> Option<HealthProblem> {
        let export = self.status.export.as_ref()?;
        let command = self.command("export", "");
        if let Some(error) = &export.error {
            let remedy = format!("afterwards, {command} catches up");
            return Some(
                HealthProblem::critical("export-behind", "its export cannot go on", remedy)
                    .because(error.clone()),
            );
        }
        let problem = |summary: String| {
            HealthProblem::critical(
                "export-behind",
                summary,
                format!("run {command}, and follow its advice"),
            )
        };

        // Every load that completes an hour passes through a moment in which the export lacks it.
        let failure = self.failed(Step::Export);
        let since_ms = export
            .pending_since_ms?
            .min(failure.map_or(i64::MAX, |note| note.since_ms));
        let is_critical = self.is_late(since_ms)
            || failure.is_some_and(|note| note.exit != Exit::Unavailable.code());
        (is_critical || failure.is_some()).then(|| {
            problem(format!(
                "its export has lacked complete hours since {}",
                time(Some(since_ms))
            ))
            .because(failure.map(|note| note.error.clone()))
            .critical_if(is_critical)
        })
    }

    fn source(&self, is_loading: bool) -> Option<HealthProblem> {
        if let Some(problem) = self.left_out_partition() {
            return Some(problem);
        }
        if let Some(cause) = unknown_lag(self.status) {
            let remedy = "check the brokers and the mirror with `logferry check JOB`";
            let problem = HealthProblem::critical("lag-unknown", "the lag is unknown", remedy);
            return Some(
                problem
                    .because(cause)
                    .critical_if(self.limits.max_lag.is_some()),
            );
        }
        let lag = lag(self.status).filter(|_| is_loading)?;
        self.falling_behind(lag).or_else(|| self.silence(lag))
    }

    /// The load that has left a partition out has reset the age, which therefore cannot report it.
    fn left_out_partition(&self) -> Option<HealthProblem> {
        let status = self.status;
        if status.last_load_ms > status.planned_at_ms {
            return None;
        }
        let stuck = status.unavailable.iter().find(|now| {
            let mut left_out = status.left_out.iter();
            !status.gaps.contains(now)
                && left_out.any(|then| then.topic == now.topic && then.partition == now.partition)
        })?;
        let summary = format!(
            "the newest run has left out {}-{}, which is still unavailable",
            stuck.topic, stuck.partition
        );
        let remedy = "bring its broker back, and the next load catches up";
        Some(
            HealthProblem::critical("partition-unavailable", summary, remedy)
                .because(stuck.reason.clone()),
        )
    }

    fn falling_behind(&self, lag: u64) -> Option<HealthProblem> {
        let summary = match self.limits.max_lag.filter(|limit| lag > *limit) {
            Some(limit) => format!("the lag of {} is above {limit}", counted(lag, "offset")),
            None => {
                let since_ms = self
                    .status
                    .waiting_since_ms
                    .filter(|ms| self.is_late(*ms))?;
                format!("some records have waited since {}", time(Some(since_ms)))
            }
        };
        let remedy = "load more often, raise `[limits]`, or end an open transaction that holds the records back";
        Some(HealthProblem::critical("falling-behind", summary, remedy))
    }

    fn silence(&self, lag: u64) -> Option<HealthProblem> {
        let since_ms = self.status.no_records_since_ms;
        let silence_ms = self.now_ms.saturating_sub(since_ms?);
        (lag == 0 && silence_ms > self.limits.max_silence?.as_ms()).then(|| {
            let summary = format!("no record has arrived since {}", time(since_ms));
            HealthProblem::critical(
                "topic-silent",
                summary,
                "check the producers, or raise `health.max_silence`",
            )
        })
    }

    fn maintenance(&self) -> Option<HealthProblem> {
        let remedy = format!(
            "run {}, and follow its advice",
            self.command("maintain", "")
        );
        if let Some(note) = self
            .failed(Step::Maintenance)
            .or_else(|| self.failed(Step::SmallMerge))
        {
            let summary = format!("the last maintenance failed with {}", note.exit);
            let is_lasting = note.exit != Exit::Unavailable.code() || self.is_late(note.since_ms);
            let problem = HealthProblem::critical("maintenance-failed", summary, remedy);
            return Some(problem.because(note.error.clone()).critical_if(is_lasting));
        }

        // A killed maintenance leaves no note. One that is at work may take as long as its interval.
        let every_ms = self.job.table()?.maintain_every?.as_ms();
        let last_ms = self.status.table.as_ref()?.maintained_ms?;
        let due_ms = last_ms.saturating_add(every_ms.saturating_mul(2));
        (self.is_late(due_ms) && self.status.last_load_ms > Some(due_ms)).then(|| {
            let summary = format!("no maintenance has finished since {}", time(Some(last_ms)));
            HealthProblem::critical("maintenance-failed", summary, remedy)
        })
    }

    /// Returns the problems of the records. They are warnings for a job that has no alert.
    fn data(&self) -> Vec<HealthProblem> {
        let alert = self.status.alert;
        let problem = |name| {
            let sums = self.status.drift.iter().filter(|sum| sum.problem() == name);
            let counted_by_alert = match alert {
                Some(alert) if name == "records-rejected" => Some(alert.rejected),
                Some(alert) if name == "times-wrong" => Some(alert.bad_times),
                _ => None,
            };
            let count = counted_by_alert.unwrap_or_else(|| sums.clone().map(|sum| sum.count).sum());
            let fields = Vec::from_iter(sums.clone().map(|sum| format!("`{}`", sum.field)));
            let fields = joined_up_to(fields.iter(), NAMED_FIELDS);
            let first = sums
                .map(|sum| sum.first_run)
                .min()
                .or_else(|| Some(alert?.first_run));
            let is_alerted =
                alert.is_some_and(|alert| counted_by_alert.is_some() || alert.missed_values > 0);
            let problem = self.data_problem(
                name,
                count,
                &fields,
                &first.filter(|_| count > 0)?.directory(),
            );
            Some(problem.critical_if(is_alerted))
        };
        let mut found = Vec::from_iter(DriftSum::PROBLEMS.into_iter().filter_map(problem));

        // The sums are gone once the job has lost `drift.alert`, but its alert stays open.
        let has_cause = |problem: &HealthProblem| {
            problem.is_critical() && !["records-rejected", "times-wrong"].contains(&problem.name)
        };
        if let Some(alert) =
            alert.filter(|alert| alert.missed_values > 0 && !found.iter().any(has_cause))
        {
            found.push(self.data_problem(
                "column-missing",
                alert.missed_values,
                "",
                &alert.first_run.directory(),
            ));
        }
        found
    }

    /// Describes one of the [`DriftSum::PROBLEMS`]. `fields` lists the affected fields, and is empty if they are unknown.
    fn data_problem(
        &self,
        name: &'static str,
        count: u64,
        fields: &str,
        first_run: &str,
    ) -> HealthProblem {
        let place = match fields {
            "" => String::new(),
            _ => format!(" of {fields}"),
        };

        let (summary, step) = match name {
            "records-rejected" => (
                format!("too many bad records since {first_run}: {count} rejected"),
                format!("{} shows why", self.command("retry", " --dry-run")),
            ),
            "times-wrong" => (
                format!(
                    "too many bad records since {first_run}: {count} with an event time outside the window"
                ),
                "if the times are right, raise `grouping.max_past` or `max_future`, and rewind"
                    .to_owned(),
            ),
            "offset-lost" => (
                format!(
                    "the data has changed since {first_run}: {count} times{place} have no offset"
                ),
                format!(
                    "they were read in `grouping.zone`; if that is wrong, {} shows the repair",
                    self.command("status", "")
                ),
            ),
            _ => (
                format!(
                    "the data has changed since {first_run}: {count} values{place} could not be stored in a column"
                ),
                match self.job.allows_rewrite() {
                    true => format!(
                        "change the lines that {} shows, then run `logferry fix JOB`",
                        self.command("status", "")
                    ),
                    false => format!("{} shows the repair", self.command("status", "")),
                },
            ),
        };

        // Only an open alert can be acknowledged.
        let remedy = match self.status.alert {
            Some(_) => format!(
                "{step}; {} accepts them",
                self.command("fix", &format!(" --accept {name}"))
            ),
            None => step,
        };
        HealthProblem::critical(name, summary, remedy)
    }

    /// Returns what a load has left undone or in doubt, although it has published its run.
    fn leftovers(&self) -> impl Iterator<Item = HealthProblem> {
        let status = self.status;
        let current = status
            .current
            .as_ref()
            .filter(|table| !table.findings.is_empty());
        let findings = current.map(|table| {
            let summary = "its current-state table has findings";
            let remedy = format!(
                "{} accepts the table as it is",
                self.command("maintain", " --accept-current")
            );
            let problem = HealthProblem::critical("current-differs", summary, remedy);
            problem
                .because(table.findings.join("; "))
                .critical_if(table.alert)
        });
        let omissions = (!status.backup_omissions.is_empty()).then(|| {
            let remedy = "give the job the rights that `logferry check JOB` names, and load again";
            let problem =
                HealthProblem::critical("backup-incomplete", "the backup is incomplete", remedy);
            problem.because(status.backup_omissions.join("; "))
        });
        let reporting = self
            .failed(Step::Reporting)
            .map(|note| failed_reporting(&note.error));
        [findings, omissions, reporting].into_iter().flatten()
    }

    /// Returns the warnings about work that can wait.
    fn housekeeping(&self) -> Vec<HealthProblem> {
        let status = self.status;
        let mut found = Vec::new();

        if let Some(text) = &status.unfinished_conversion {
            let problem = HealthProblem::warning(
                "work-unfinished",
                "a conversion is unfinished",
                "loads wait for it",
            );
            found.push(problem.because(text.clone()));
        }

        if status.unfinished_rewrite || status.export.iter().any(|export| export.unfinished_rewrite)
        {
            let summary = "a rewrite of its files is at work, or was interrupted";
            let remedy = format!(
                "let it finish, or run {}",
                self.command("fix", " --execute")
            );
            found.push(HealthProblem::warning("work-unfinished", summary, remedy));
        }

        // A plain dataset cannot merge its files, so its remedy differs from that of a table.
        if let Some(small) = status.small_files {
            let size = bytesize::ByteSize(small.average_bytes);
            let summary = format!(
                "about {} files of {size} on average make queries slow",
                small.files
            );
            let remedy = match status.export {
                Some(_) => {
                    "query the export instead, and delete the old runs with `logferry prune`"
                }
                None => "`logferry convert` copies them into a table that merges them",
            };
            found.push(HealthProblem::warning("small-files", summary, remedy));
        }
        if status.table.iter().any(|table| table.needs_maintenance) {
            let summary = "its small files make queries and loads slow";
            let remedy = "run `logferry maintain` daily, or set `iceberg.maintain_every`";
            found.push(HealthProblem::warning("small-files", summary, remedy));
        }

        if let Some(summary) = &status.omitted_share_groups {
            let remedy = "reset them with Kafka's kafka-share-groups.sh after a restore, or name only other groups in `backup.groups`";
            found.push(HealthProblem::warning("backup-incomplete", summary, remedy));
        }
        if let Some(summary) = &status.missed_deletes {
            let remedy = "load more often, or raise the topic's delete.retention.ms";
            found.push(HealthProblem::warning("deletes-missed", summary, remedy));
        }

        if let Some(limit) = status.run_limit {
            found.push(HealthProblem::warning(
                "run-limit",
                limit.summary(),
                RunLimit::REMEDY,
            ));
        }
        found
    }
}
