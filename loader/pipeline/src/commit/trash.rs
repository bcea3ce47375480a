//! Deletion from a dataset. A path is first renamed into the trash, which fences its users, and then deleted.

use loader_store::StorePath;
use uuid::Uuid;

use super::Place;
use crate::failpoint::failpoint;

/// Discards a directory. Errors are only logged, because the next run retries.
pub(super) async fn discard(place: &Place, directory: &StorePath) {
    if let Err(error) = throw_away(place, directory).await {
        tracing::warn!(%error, path = %directory, "cannot move to the trash");
    }
}

/// Renames a file or directory into the trash, then deletes it. A failed delete is only logged, because the
/// next run retries. A missing path is not an error.
pub(super) async fn throw_away(place: &Place, path: &StorePath) -> loader_store::Result<()> {
    let trash = place.layout.trash().join(&Uuid::new_v4().to_string());
    match place.store.rename_no_overwrite(path, &trash).await {
        Err(loader_store::Error::NotFound { .. }) => return Ok(()),
        renamed => renamed?,
    }
    failpoint!("trash.renamed");
    delete_or_leave(place, &trash).await;
    Ok(())
}

/// Deletes an unused path. Errors are only logged, because the next run retries.
pub(crate) async fn delete_or_leave(place: &Place, path: &StorePath) {
    if let Err(error) = place.store.delete(path).await {
        tracing::warn!(%error, %path, "cannot delete; the next run will retry");
    }
}

/// Empties the trash. Its contents are already fenced, so no run can still need them.
pub(super) async fn empty_trash(place: &Place) {
    let entries = match place.store.list(&place.layout.trash()).await {
        Ok(entries) => entries,
        Err(error) => {
            tracing::warn!(%error, "cannot list the trash");
            return;
        }
    };
    for entry in entries {
        delete_or_leave(place, &entry.path).await;
    }
}
