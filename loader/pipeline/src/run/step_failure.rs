//! The notes that failed steps after a load's commit leave in the dataset. They are advisory.
//!
//! A step's success is known from other files, so a load that goes well writes nothing more for it.

use loader_dataset::DatasetLocation;
use loader_store::{StorePath, ops};
use serde::{Deserialize, Serialize};

use crate::advisory;
use crate::error::{Error, Exit};
use crate::now_ms;

/// A step that follows the publication of a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Step {
    /// The update of the Hive table.
    Hive,
    /// The maintenance of the tables.
    Maintenance,
    /// The merge of a current-state table's small files.
    SmallMerge,
    /// The hook, or the writing of the metrics file.
    Reporting,
    /// The export of complete hours.
    Export,
}

impl Step {
    const ALL: [Self; 5] = [
        Self::Hive,
        Self::Maintenance,
        Self::SmallMerge,
        Self::Reporting,
        Self::Export,
    ];

    fn note(self, place: &DatasetLocation) -> StorePath {
        place.layout.hidden().join(match self {
            Self::Hive => "failed-hive",
            Self::Maintenance => "failed-maintenance",
            Self::SmallMerge => "failed-merge",
            Self::Reporting => "failed-reporting",
            Self::Export => "failed-export",
        })
    }
}

/// The last failure of a step.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct StepFailure {
    /// The step.
    pub step: Step,
    /// The time of the failure, in milliseconds since the epoch.
    pub at_ms: i64,
    /// The time of the first failure since the note was last removed.
    pub since_ms: i64,
    /// Its exit code.
    pub exit: u8,
    /// Its message.
    pub error: String,
}

impl StepFailure {
    /// Returns a failure that has just happened.
    #[doc(hidden)]
    #[must_use]
    pub fn new(step: Step, exit: Exit, error: &str) -> Self {
        let at_ms = now_ms();
        Self {
            step,
            at_ms,
            since_ms: at_ms,
            exit: exit.code(),
            error: advisory::excerpt(error),
        }
    }

    /// Notes an error, unless it says nothing about the step's health.
    pub(crate) async fn record_error(place: &DatasetLocation, step: Step, error: &Error) {
        let exit = error.exit();
        if !matches!(exit, Exit::Fenced | Exit::Stopped)
            && !matches!(error, Error::NotAdmitted { .. })
        {
            Self::new(step, exit, &error.as_finding())
                .record(place)
                .await;
        }
    }

    /// Notes the failure in a dataset that exists.
    #[doc(hidden)]
    pub async fn record(mut self, place: &DatasetLocation) {
        if !matches!(place.store.stat(&place.layout.dataset()).await, Ok(Some(_))) {
            return;
        }
        if let Some(earlier) = Self::read(place, self.step).await {
            self.since_ms = earlier.since_ms;
        }
        advisory::note_failure(place, &self.step.note(place), &self).await;
    }

    /// Removes the note of a step that has succeeded.
    #[doc(hidden)]
    pub async fn clear(place: &DatasetLocation, step: Step) {
        if let Err(error) = ops::delete(&*place.store, &step.note(place)).await {
            tracing::warn!(%error, "cannot remove the note of an earlier failure");
        }
    }

    /// Returns `None` also for a damaged note, which the next failure replaces.
    pub(crate) async fn read(place: &DatasetLocation, step: Step) -> Option<Self> {
        advisory::read(place, &step.note(place)).await
    }

    /// Removes the messages, which may quote a record.
    pub(crate) async fn withhold_messages(place: &DatasetLocation) -> Result<(), Error> {
        for step in Step::ALL {
            let file = step.note(place);
            advisory::withhold_message::<Self>(place, &file, |note| &mut note.error).await?;
        }
        Ok(())
    }
}
