//! Reads the log of Hadoop's streaming client: the job's id, failed attempts, and the reason that it ended.

use loader_store::StorePath;

use crate::error::{Error, Exit};

/// A line of the client that the operator should see.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum ClientEvent {
    /// The application with this id was accepted.
    Running(String),
    /// An attempt failed, with YARN's reason.
    AttemptFailed(String),
}

/// The facts in the log so far.
#[derive(Debug, Default)]
pub(super) struct ClientLog {
    /// The job's id, such as `job_1700000000000_0001`.
    job: Option<String>,
    is_accepted: bool,
    has_ended: bool,
    has_succeeded: bool,
    /// MapReduce's directory for the job, which Hadoop 3 logs.
    directory: Option<String>,
    /// A failed attempt whose reason follows in the next line.
    failed_attempt: Option<String>,
    last_attempt: Option<String>,
    /// The first error, which has the cause.
    reason: Option<String>,
    last_line: String,
}

/// Returns the text after `marker`.
fn after<'a>(line: &'a str, marker: &str) -> Option<&'a str> {
    line.split_once(marker).map(|(_, rest)| rest.trim())
}

impl ClientLog {
    pub(super) fn read(&mut self, line: &str) -> Option<ClientEvent> {
        let line = line.trim();
        if line.is_empty() || line.starts_with("at ") {
            return None;
        }
        line.clone_into(&mut self.last_line);
        let failed = self.failed_attempt.take();
        if let Some(job) = after(line, "Submitting tokens for job:") {
            self.job = Some(job.to_owned());
        } else if let Some(job) = after(line, "Running job:") {
            (self.job, self.is_accepted) = (Some(job.to_owned()), true);
            return self.application().map(ClientEvent::Running);
        } else if let Some(attempt) =
            after(line, "Task Id :").and_then(|rest| rest.strip_suffix(", Status : FAILED"))
        {
            self.failed_attempt = Some(attempt.to_owned());
        } else if let Some(state) = after(line, " failed with state ") {
            (self.has_ended, self.reason) = (true, Some(state.to_owned()));
        } else if let Some(diagnostics) = after(line, "Failing this attempt.Diagnostics:") {
            // YARN explains the failure of the application master in the line after the job's state.
            if let Some(reason) = &mut self.reason {
                *reason = format!("{reason}; {diagnostics}");
            }
        } else if line.ends_with(" completed successfully") {
            (self.has_ended, self.has_succeeded) = (true, true);
        } else if let Some(directory) = after(line, "Disabling Erasure Coding for path:") {
            self.directory = Some(directory.to_owned());
        } else if let Some(error) = after(line, "Error Launching job :")
            .or_else(|| after(line, "Exception in thread \"main\""))
        {
            self.reason.get_or_insert_with(|| error.to_owned());
        } else if let Some(attempt) = failed {
            let reason = match after(line, "subprocess failed with code") {
                Some(code) => format!("{attempt}: the task exited with {code}"),
                None => format!("{attempt}: {line}"),
            };
            self.last_attempt = Some(reason.clone());
            return Some(ClientEvent::AttemptFailed(reason));
        }
        None
    }

    fn application(&self) -> Option<String> {
        self.job
            .as_ref()
            .map(|job| job.replacen("job_", "application_", 1))
    }

    /// Returns the job's id, unless the job has ended or was refused.
    pub(super) fn running_job(&self) -> Option<&str> {
        let is_refused = !self.is_accepted && self.reason.is_some();
        self.job
            .as_deref()
            .filter(|_| !self.has_ended && !is_refused)
    }

    /// Returns MapReduce's directory for a job that did not succeed. Its name is the job's id.
    pub(super) fn leftovers(&self) -> Option<StorePath> {
        let directory = StorePath::new(self.directory.clone()?).ok()?;
        (!self.has_succeeded && Some(directory.name()) == self.job.as_deref()).then_some(directory)
    }

    /// Returns true if the job failed because a task used up its attempts.
    pub(super) fn has_failed_task(&self) -> bool {
        self.reason
            .as_ref()
            .is_some_and(|reason| reason.contains("Task failed"))
    }

    /// Describes the end of a job that left tasks undone.
    pub(super) fn failure(&self) -> Error {
        let reason = self.reason.as_ref().unwrap_or(&self.last_line);
        let Some(application) = self.application().filter(|_| self.is_accepted) else {
            let lower = reason.to_ascii_lowercase();
            let (exit, remedy) = if lower.contains("queue") || lower.contains("resource request") {
                (
                    Exit::Usage,
                    "correct `yarn.queue` or `yarn.memory`; `mapred queue -list` lists the queues",
                )
            } else {
                (
                    Exit::Unavailable,
                    "check that `mapred streaming` works for this user; LOGFERRY_LOG=debug shows its output",
                )
            };
            return Error::Yarn {
                exit,
                problem: format!("cannot submit the job to YARN: {reason}"),
                remedy: remedy.to_owned(),
            };
        };
        let attempt = self
            .last_attempt
            .as_ref()
            .filter(|_| self.has_failed_task());
        let problem = match attempt {
            Some(attempt) => {
                format!("{application} failed, because a task used up its attempts; {attempt}")
            }
            None => format!("{application} ended before its tasks were done: {reason}"),
        };
        let first = if problem.contains("memory") {
            "raise `yarn.memory`"
        } else {
            "run again"
        };
        let remedy = format!(
            "{first}; finished tasks are kept, and `yarn logs -applicationId {application}` has the details"
        );
        Error::Yarn {
            exit: Exit::Unavailable,
            problem,
            remedy,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::ClientLog;

    #[test]
    fn the_reason_that_an_application_master_did_not_start_is_reported() {
        let mut log = ClientLog::default();
        for line in [
            "INFO mapreduce.Job: Running job: job_1798541203799_0001",
            "INFO mapreduce.Job: Job job_1798541203799_0001 failed with state FAILED due to: Application \
             application_1798541203799_0001 failed 2 times due to AM Container for \
             appattempt_1798541203799_0001_000002 exited with  exitCode: -1000",
            "Failing this attempt.Diagnostics: [2026-12-29 10:46:55.986]No space available in any of the local \
             directories on localhost/127.0.0.1",
            ". Failing the application.",
            "Streaming Command Failed!",
        ] {
            log.read(line);
        }
        let message = log.failure().to_string();
        assert!(message.contains("No space available"), "{message}");
    }
}
