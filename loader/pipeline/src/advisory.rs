//! Small JSON files in a dataset that inform `status` or save work. Nothing depends on them, so they have no checksum.

use loader_dataset::DatasetLocation;
use loader_store::{Error, StorePath, ops};
use serde::Serialize;
use serde::de::DeserializeOwned;

/// The message of a noted failure after an erasure, since the original may have quoted a record.
const WITHHELD_MESSAGE: &str = "an erasure has removed the message";

const MAX_MESSAGE_CHARACTERS: usize = 1_000;

/// Returns `None` if the file is missing, unreadable or damaged.
pub(crate) async fn read<T: DeserializeOwned>(
    place: &DatasetLocation,
    file: &StorePath,
) -> Option<T> {
    serde_json::from_slice(&place.store.read(file).await.ok()?).ok()
}

pub(crate) fn encode(note: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(note).unwrap_or_default()
}

/// Returns as much of an error's message as a note keeps.
pub(crate) fn excerpt(message: &str) -> String {
    message.chars().take(MAX_MESSAGE_CHARACTERS).collect()
}

/// Stores the note of a failure. An error is only logged, because the dataset may not exist.
pub(crate) async fn note_failure(
    place: &DatasetLocation,
    file: &StorePath,
    note: &(impl Serialize + Sync),
) {
    if let Err(error) = place.store.replace(file, encode(note).into()).await {
        tracing::info!(%error, "cannot note the failure in the dataset");
    }
}

/// Replaces the message in the note of a failure. A note that cannot be read is deleted, since it may still have its message.
pub(crate) async fn withhold_message<T: Serialize + DeserializeOwned>(
    place: &DatasetLocation,
    file: &StorePath,
    message_of: fn(&mut T) -> &mut String,
) -> Result<(), Error> {
    let store = &*place.store;
    match read(place, file).await {
        Some(mut note) => {
            WITHHELD_MESSAGE.clone_into(message_of(&mut note));
            match ops::overwrite(store, file, encode(&note).into()).await {
                // A failing load has written its own note at the same moment, and the file may have parts of both.
                Err(Error::WriteFailed { .. }) => ops::delete(store, file).await?,
                written => written?,
            }
        }
        None if store.stat(file).await?.is_some() => ops::delete(store, file).await?,
        None => {}
    }
    Ok(())
}
