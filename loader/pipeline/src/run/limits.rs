//! The limits that the finished tasks of a run must meet before it is published.

use loader_dataset::commit::compose::CompletedTasks;
use loader_dataset::plan::Plan;

use crate::error::Error;

/// Fails if the run exceeds `limits.max_untaken`.
pub(crate) fn check_untaken(completed: &CompletedTasks, plan: &Plan) -> Result<(), Error> {
    let untaken = completed.untaken();
    for (&kind, &allowed) in &plan.limits.max_untaken {
        let found = untaken.total(kind);
        if found > allowed {
            return Err(Error::TooMuchUntaken {
                found,
                allowed,
                line: untaken.line(kind),
            });
        }
    }
    Ok(())
}

/// Fails if more records were rejected than the job allows.
pub(crate) fn check_rejected(completed: &CompletedTasks, plan: &Plan) -> Result<(), Error> {
    let mut rejected = 0;
    let mut records = 0;
    for range in completed.reports.values().flat_map(|report| &report.ranges) {
        rejected += range.counts.rejected;
        records += range.counts.records() - range.counts.filtered;
    }
    let most = plan.limits.max_rejected.unwrap_or(u64::MAX);
    let percent = plan.limits.max_rejected_percent;
    #[expect(
        clippy::cast_precision_loss,
        reason = "a share, compared with a percentage"
    )]
    let share = rejected as f64 * 100.0 / records.max(1) as f64;
    if rejected <= most && share <= percent {
        return Ok(());
    }
    let samples = completed
        .reports
        .values()
        .flat_map(|r| r.rejected_samples.iter().cloned())
        .take(5)
        .collect();
    let allowed = match plan.limits.max_rejected {
        Some(most) => format!("{most} and {percent} %"),
        None => format!("{percent} %"),
    };
    Err(Error::TooManyRejected {
        rejected,
        records,
        allowed,
        samples,
    })
}
