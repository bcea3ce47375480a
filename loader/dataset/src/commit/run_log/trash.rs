//! Deletion from a dataset. A path is first renamed into the trash, which fences its users, and then deleted.
//! A bucket has no trash.

use loader_store::StorePath;
use uuid::Uuid;

use crate::{DatasetLocation, failpoint};

/// Calls [`trash`]. Errors are only logged, because the next run retries.
pub(crate) async fn trash_or_warn(location: &DatasetLocation, directory: &StorePath) {
    if let Err(error) = trash(location, directory).await {
        tracing::warn!(%error, path = %directory, "cannot move to the trash");
    }
}

/// Renames a file or directory into the trash, then deletes it. A failed delete is only logged, because the
/// next run retries. A missing path is not an error.
pub async fn trash(location: &DatasetLocation, path: &StorePath) -> loader_store::Result<()> {
    if location.is_in_bucket() {
        return location.store.delete(path).await.map(drop);
    }
    let target = location.layout.trash().join(&Uuid::new_v4().to_string());
    match location.store.rename_no_overwrite(path, &target).await {
        Err(loader_store::Error::NotFound { .. }) => return Ok(()),
        renamed => renamed?,
    }
    failpoint!("trash.renamed");
    delete_or_warn(location, &target).await;
    Ok(())
}

/// Deletes an unused path. Errors are only logged, because the next run retries.
pub async fn delete_or_warn(location: &DatasetLocation, path: &StorePath) {
    if let Err(error) = location.store.delete(path).await {
        tracing::warn!(%error, %path, "cannot delete; the next run will retry");
    }
}

/// Empties the trash. Its contents are already fenced, so no run can still need them.
pub(crate) async fn empty_trash(location: &DatasetLocation) {
    if location.is_in_bucket() {
        return;
    }
    let entries = match location.store.list(&location.layout.trash()).await {
        Ok(entries) => entries,
        Err(error) => {
            tracing::warn!(%error, "cannot list the trash");
            return;
        }
    };
    for entry in entries {
        delete_or_warn(location, &entry.path).await;
    }
}
