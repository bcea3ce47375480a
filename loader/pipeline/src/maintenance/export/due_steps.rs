//! Reads the manifests from the oldest one with rows to export, and yields the steps that they call for.

use loader_dataset::DatasetLocation;
use loader_dataset::commit::latest::read_manifest;
use loader_dataset::commit::rewind_cleanup::is_rewound;
use loader_dataset::exports::StepRecord;
use loader_dataset::history::Runs;
use loader_dataset::layout::RunNumber;

use super::schedule::{Schedule, Step};
use crate::error::Error;
use crate::job::TimePattern;

pub(super) struct DueSteps<'a> {
    place: &'a DatasetLocation,
    schedule: Schedule<'a>,
    next: RunNumber,
    newest: RunNumber,
    /// The last run that was pruned before the first step.
    pruned_through: RunNumber,
}

impl<'a> DueSteps<'a> {
    /// `whole_from_ms` is that of the export's head, and counts only if there is no `last` step.
    pub(super) async fn after(
        place: &'a DatasetLocation,
        pattern: &'a TimePattern,
        last: Option<&StepRecord>,
        whole_from_ms: Option<i64>,
        newest: RunNumber,
    ) -> Result<Self, Error> {
        let mut steps = Self {
            place,
            schedule: Schedule::first(pattern, whole_from_ms),
            next: RunNumber(1),
            newest,
            pruned_through: RunNumber(0),
        };

        match last {
            Some(last) => {
                steps.schedule = Schedule::after(pattern, last.run.number, last.position);
                steps.next = last.position.open_from;
            }
            None => {
                let runs = Runs::of(place).await?;
                let mut pruned = runs.unread().iter().take(runs.pruned());
                steps.pruned_through = pruned.next_back().copied().unwrap_or_default();
            }
        }
        Ok(steps)
    }

    pub(super) async fn next(&mut self) -> Result<Option<Step>, Error> {
        while self.next <= self.newest {
            let number = self.next;
            self.next = number.next();
            if is_rewound(self.place, number).await? {
                continue;
            }

            let run = read_manifest(self.place, number).await?;
            if let Some(step) = self.schedule.add(run, number <= self.pruned_through)? {
                return Ok(Some(step));
            }
        }
        Ok(None)
    }
}
