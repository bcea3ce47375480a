//! Small JSON files in a dataset that inform `status` or save work. Nothing depends on them, so they have no checksum.

use loader_dataset::DatasetLocation;
use loader_store::StorePath;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// The message of a noted failure after an erasure, since the original may have quoted a record.
pub(crate) const WITHHELD_MESSAGE: &str = "an erasure has removed the message";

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
