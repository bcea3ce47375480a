//! The note that a failed load leaves in its dataset. It is advisory, and a later success outdates it.

use loader_dataset::DatasetLocation;
use serde::{Deserialize, Serialize};

use crate::advisory;
use crate::error::{Error, Exit, chain};

/// The failure of a dataset's last load.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct LoadFailure {
    /// The load's start, in milliseconds since the epoch.
    pub at_ms: i64,
    /// Its exit code.
    pub exit: u8,
    /// Its message.
    pub error: String,
}

impl LoadFailure {
    #[doc(hidden)]
    #[must_use]
    pub const fn new(at_ms: i64, exit: u8, error: String) -> Self {
        Self { at_ms, exit, error }
    }

    /// Notes an error, unless it says nothing about the job's health or the store is the cause.
    pub(crate) async fn record(place: &DatasetLocation, at_ms: i64, error: &Error) {
        if matches!(error.exit(), Exit::Fenced | Exit::Stopped)
            || matches!(
                error,
                Error::Store(_) | Error::NotAdmitted { .. } | Error::PublishUnknown { .. }
            )
            || (place.is_in_bucket()
                && !matches!(place.store.stat(&place.layout.dataset()).await, Ok(Some(_))))
        {
            return;
        }
        let note = Self {
            at_ms,
            exit: error.exit().code(),
            error: advisory::excerpt(&chain(error)),
        };
        advisory::note_failure(place, &place.layout.failed(), &note).await;
    }

    pub(crate) async fn read(place: &DatasetLocation) -> Option<Self> {
        advisory::read(place, &place.layout.failed()).await
    }

    /// Removes the message, which may quote a record.
    pub(crate) async fn withhold_message(place: &DatasetLocation) -> Result<(), Error> {
        let file = place.layout.failed();
        Ok(advisory::withhold_message::<Self>(place, &file, |note| &mut note.error).await?)
    }
}

impl std::fmt::Display for LoadFailure {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let time = jiff::Timestamp::from_second(self.at_ms / 1_000).unwrap_or_default();
        write!(
            f,
            "the last load, at {time}, failed with {}: {}",
            self.exit, self.error
        )
    }
}
