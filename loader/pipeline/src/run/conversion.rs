//! Holds back the commands that would give a dataset a run of its own, while a conversion has rows left to copy into it.
//!
//! Such a run ends the conversion for good, and the topic may no longer have those rows.

use broker_client::selection::fits;
use loader_dataset::DatasetLocation;
use loader_dataset::commit::dataset::Dataset;
use loader_dataset::commit::latest::latest_if_any;
use loader_dataset::conversion::ConversionNote;
use loader_dataset::manifest::Manifest;

use crate::error::{Error, Exit, chain};
use crate::run::session::Session;
use crate::run::targets;

/// A conversion that a dataset can still continue.
pub(crate) struct OpenConversion<'a> {
    place: &'a DatasetLocation,
    newest: Option<&'a Manifest>,
    note: ConversionNote,
}

impl<'a> OpenConversion<'a> {
    /// Returns `None` unless a conversion has begun, and has made all the dataset's runs.
    pub(crate) async fn of(
        place: &'a DatasetLocation,
        newest: Option<&'a Manifest>,
    ) -> Result<Option<Self>, Error> {
        if newest.is_some_and(|run| run.converted.is_none()) {
            return Ok(None);
        }
        let note = ConversionNote::read(place).await?;
        Ok(note.map(|note| Self {
            place,
            newest,
            note,
        }))
    }

    /// Fails if the conversion is at work, or was interrupted.
    pub(crate) async fn require_finished(&self, session: &Session) -> Result<(), Error> {
        match self.note.is_finished {
            true => Ok(()),
            false => self.require_all_copied(session).await,
        }
    }

    /// Fails if the old dataset has runs that are not copied. Its job may have added them after the conversion.
    pub(crate) async fn require_all_copied(&self, session: &Session) -> Result<(), Error> {
        let from = &self.note.from;
        let problem = match self.has_runs_left(session).await {
            Ok(false) => return Ok(()),
            Ok(true) => format!("the conversion from {from} has not copied all runs yet"),
            Err(error) => format!(
                "the conversion from {from} may have runs left to copy: {}",
                chain(&error)
            ),
        };
        Err(Error::Table {
            exit: Exit::Fenced,
            problem,
            remedy: format!(
                "let `logferry convert` finish, or run it again with the same options; to go on without those rows, delete {}",
                self.place.store.uri(&self.place.layout.conversion())
            ),
        })
    }

    async fn has_runs_left(&self, session: &Session) -> Result<bool, Error> {
        let old = session.locate(&self.note.from).await?;
        let dataset = Dataset::read(&old).await?;
        if dataset.is_none_or(|dataset| dataset.uuid != self.note.dataset) {
            // It may only have been moved, so its absence does not end a conversion.
            return Ok(!self.note.is_finished);
        }
        let origin = self.newest.and_then(|run| run.converted.as_ref());
        let copied = origin.map(|origin| origin.through.number);
        let last = latest_if_any(&old).await?;
        Ok(last.is_some_and(|run| run.pins() && Some(run.number) > copied))
    }
}

/// Fails if a conversion into the dataset is at work, or was interrupted.
///
/// # Errors
/// An error with the status [`Exit::Fenced`] in that case; any store error.
pub async fn require_finished(session: &Session, place: &DatasetLocation) -> Result<(), Error> {
    let newest = latest_if_any(place).await?;
    match OpenConversion::of(place, newest.as_ref()).await? {
        Some(conversion) => Box::pin(conversion.require_finished(session)).await,
        None => Ok(()),
    }
}

/// Returns an error for each dataset of a pattern that does not exist yet, because its conversion has not begun. `topics`
/// selects among them, unless it is empty.
///
/// # Errors
/// Any store error.
pub async fn awaited_datasets(session: &Session, topics: &[String]) -> Result<Vec<Error>, Error> {
    let mut awaited = Vec::new();
    for name in targets::candidates(session).await? {
        let is_selected =
            topics.is_empty() || topics.iter().any(|topic| fits(topic, name.as_str()));
        if is_selected
            && let Ok(place) = session
                .locate(&targets::location(session.job(), &name))
                .await
            && let Ok(None) = place.store.stat(&place.layout.dataset()).await
            && let Ok(Some(conversion)) = OpenConversion::of(&place, None).await
        {
            awaited.extend(Box::pin(conversion.require_finished(session)).await.err());
        }
    }
    Ok(awaited)
}
