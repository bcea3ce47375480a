//! Carries the reason of a failed attempt to its load. MapReduce reports only the exit code.
//!
//! The notes are advisory: an attempt that cannot reach the store leaves none.

use std::time::Duration;

use loader_dataset::DatasetLocation;
use loader_dataset::layout::StagingLayout;
use loader_store::ops::PendingFile;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::error::{Error, Exit, chain};

/// The time that a failed attempt spends on its note.
const WRITE_TIMEOUT: Duration = Duration::from_secs(10);
const COMPLETE: &str = ".json";

/// The failure of one attempt.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct FailureNote {
    pub(super) task: u32,
    pub(super) exit: Exit,
    host: String,
    problem: String,
    remedy: Option<String>,
}

impl std::fmt::Display for FailureNote {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            f,
            "task {} failed on {}: {}",
            self.task, self.host, self.problem
        )
    }
}

impl From<FailureNote> for Error {
    fn from(note: FailureNote) -> Self {
        Self::Yarn {
            exit: note.exit,
            problem: note.to_string(),
            remedy: note.remedy.unwrap_or_else(|| "run again".to_owned()),
        }
    }
}

/// Stores a note, if a load has created the directory for them.
pub(crate) async fn leave(
    place: &DatasetLocation,
    staging: &StagingLayout,
    task: u32,
    error: &Error,
) {
    let note = FailureNote {
        task,
        exit: error.exit(),
        host: std::env::var("NM_HOST").unwrap_or_else(|_| "another machine".to_owned()),
        problem: chain(error),
        remedy: error.remedy(),
    };
    let written = async {
        let json = serde_json::to_vec(&note).unwrap_or_default().into();
        let file = PendingFile::write(&*place.store, &staging.failures(), "", &json).await?;
        let name = format!("{}{COMPLETE}", Uuid::new_v4());
        file.put_if_absent(&staging.failures().join(&name)).await
    };
    if !matches!(
        tokio::time::timeout(WRITE_TIMEOUT, written).await,
        Ok(Ok(()))
    ) {
        tracing::debug!(task, "left no note of the failure");
    }
}

/// Reads and removes the notes, oldest first.
pub(super) async fn collect(
    place: &DatasetLocation,
    staging: &StagingLayout,
) -> Result<Vec<FailureNote>, Error> {
    let mut entries = place.store.list(&staging.failures()).await?;
    entries.retain(|entry| entry.name().ends_with(COMPLETE));
    entries.sort_by_key(|entry| entry.modified_ms);
    let mut notes = Vec::new();
    for entry in entries {
        // A note that the store does not serve now stays for the next poll.
        if let Ok(bytes) = place.store.read(&entry.path).await
            && place.store.delete(&entry.path).await.is_ok()
        {
            notes.extend(serde_json::from_slice::<FailureNote>(&bytes));
        }
    }
    Ok(notes)
}
