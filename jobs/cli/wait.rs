//! `logferry wait`

use std::time::Duration;

use clap::Args;
use loader_audit::{Cause, Question, Scope, Summary, TopicReport, Verdict, audit};
use loader_pipeline::error::Exit;
use loader_pipeline::quantity::Period;
use tokio::time::{Instant, sleep_until, timeout_at};

use super::audit::{AuditTarget, interval, outcome, print_findings, print_summary};
use crate::failure::{Failure, Outcome, Worst};

/// The time by which an audit that is under way may exceed the deadline.
const OVERTIME: Duration = Duration::from_secs(120);
/// The incomplete topics whose findings are printed.
const MAX_TOPICS: usize = 20;

/// Wait until the audit finds an hour or a day complete, or a deadline passes.
///
/// Exits with 0 once it is complete. At the deadline it prints the reasons, and exits as `logferry audit` does.
#[derive(Debug, Args)]
pub(super) struct Wait {
    #[command(flatten)]
    subject: AuditTarget,
    /// An hour (`dt=2026-11-30/hour=13`, `2026-11-30T13`) or a day (`2026-11-30`, `yesterday`), in the job's time zone.
    #[arg(long, value_name = "HOUR|DAY")]
    complete: String,
    /// The longest wait.
    #[arg(long, value_name = "PERIOD", default_value = "1h")]
    deadline: Period,
    /// The time between two audits.
    #[arg(long, value_name = "PERIOD", default_value = "30s", value_parser = interval)]
    every: Period,
}

impl Wait {
    pub(super) async fn run(self) -> Outcome {
        let mut scope = self.subject.open()?;
        let question = scope.select_hour(&self.complete)?;
        let deadline = Instant::now() + self.deadline.min(Period::days(365)).as_duration();
        loop {
            let begun = Instant::now();
            let looked = timeout_at(deadline + OVERTIME, look(&scope, question)).await;
            let (summary, incomplete) = looked.map_err(|_| {
                Failure::new(
                    Exit::Unavailable,
                    anyhow::anyhow!("the audit did not end by the deadline"),
                )
                .try_this("run `logferry audit` regularly, so that each audit has little to read")
            })??;
            let mut findings = incomplete.iter().flat_map(|topic| &topic.findings);
            if summary.verdict == Verdict::Complete
                || findings.any(|finding| finding.cause == Cause::Forgotten)
                || summary
                    .errors
                    .iter()
                    .any(loader_audit::Error::needs_operator)
                || Instant::now() >= deadline
            {
                incomplete.iter().try_for_each(print_findings)?;
                print_summary(&summary)?;
                return outcome(summary, Worst::default());
            }
            sleep_until(deadline.min(begun + self.every.as_duration())).await;
        }
    }
}

/// Audits once. Also returns the first topics that are not complete, or have rejected records.
async fn look(scope: &Scope, question: Question) -> Result<(Summary, Vec<TopicReport>), Failure> {
    let mut incomplete = Vec::new();
    let mut each = |topic: TopicReport| {
        let has_rejected = topic.total.tiers.iter().any(|tier| tier.rejected > 0);
        if (has_rejected || topic.total.verdict != Verdict::Complete)
            && incomplete.len() < MAX_TOPICS
        {
            incomplete.push(topic);
        }
        Ok(())
    };
    let summary = audit(scope, question, &mut each).await?;
    Ok((summary, incomplete))
}
