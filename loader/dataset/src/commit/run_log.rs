//! The run log: the steps that finish a task, publish a run, fence a driver and discard data. Only this module knows that
//! each of them is the rename of a directory, or in a bucket one of the `claims`.
//! Single files appear through [`ops::PendingFile`].

mod assemble;
mod attempt;
mod claims;
mod publish;
pub mod rewrite_switch;
pub mod trash;

use loader_store::{Entry, EntryKind};
use loader_store::{Result, Store, StorePath, ops};
use uuid::Uuid;

pub use self::assemble::{Tree, assemble, list_files};
pub use self::attempt::{Attempt, finished};
pub use self::claims::require_exclusion;
pub use self::publish::{publish, publish_as};
use crate::DatasetLocation;

/// Creates a staging directory, and returns its uuid.
pub(super) async fn begin_staging(location: &DatasetLocation) -> Result<Uuid, crate::Error> {
    if let Some(bucket) = location.store.as_bucket() {
        require_exclusion(location).await?;
        return Ok(claims::begin_staging(location, bucket).await?);
    }
    let run = Uuid::new_v4();
    let staging = location.layout.staging(run);
    ops::make_directory(&*location.store, staging.directory()).await?;
    super::admission::admit(location, staging.directory()).await?;
    Ok(run)
}

/// Lists the directories in one that may not exist. In a bucket, each has the time of its oldest key.
pub async fn list_directories(store: &dyn Store, parent: &StorePath) -> Result<Vec<Entry>> {
    let Some(bucket) = store.as_bucket() else {
        return ops::list_if_any(store, parent).await;
    };
    let keys = bucket.list_keys(parent, "", None).await?.into_iter();
    let mut found = Vec::from_iter(keys.filter_map(|key| {
        Some(Entry {
            path: parent.join(key.path.relative_to(parent)?.split_once('/')?.0),
            kind: EntryKind::Directory,
            len: 0,
            ..key
        })
    }));
    found.sort_by(|one, next| (&one.path, one.modified_ms).cmp(&(&next.path, next.modified_ms)));
    found.dedup_by(|next, one| next.path == one.path);
    Ok(found)
}

/// Gives a dead run's staging directory a new uuid, which invalidates all paths of its old driver.
pub(super) async fn take_over(location: &DatasetLocation, dead: &StorePath) -> Result<Uuid> {
    if let Some(bucket) = location.store.as_bucket() {
        return claims::take_over(location, bucket, dead).await;
    }
    let run = Uuid::new_v4();
    let paths = location.layout.staging(run);
    ops::rename_idempotent(&*location.store, dead, paths.directory()).await?;
    Ok(run)
}

/// Moves an entry between a staging directory and that of a rewrite or an export. It fails for a writer that has lost its staging directory.
pub(crate) async fn hand_over(store: &dyn Store, from: &StorePath, to: &StorePath) -> Result<()> {
    ops::rename_idempotent(store, from, to).await
}

/// Writes, renames, reads and deletes a hidden directory, as a load does with a run.
pub async fn probe(location: &DatasetLocation, directory: &StorePath) -> Result<(), crate::Error> {
    use loader_store::Error::{NotFound, ParentMissing};
    const MAX_RETRIES: usize = 4;

    // The directory may be the trash, which a load at work empties.
    let mut retries = 0..MAX_RETRIES;
    loop {
        match probe_once(location, directory).await {
            Err(crate::Error::Store(NotFound { .. } | ParentMissing { .. }))
                if retries.next().is_some() => {}
            probed => return probed,
        }
    }
}

async fn probe_once(location: &DatasetLocation, directory: &StorePath) -> Result<(), crate::Error> {
    let store = &*location.store;
    let id = Uuid::new_v4();
    let [first, second] =
        ["a", "b"].map(|end| directory.join(&format!(".logferry-check-{id}-{end}")));
    let probed = async {
        store.mkdir(&first).await?;
        if store.is_spread(&first).await? {
            let location = location.uri();
            return Err(crate::Error::SpreadMount { location });
        }
        // Unlike `put`, this also checks the erasure coding policy.
        store.replace(&first.join("probe"), "probe".into()).await?;
        store.rename_no_overwrite(&first, &second).await?;
        Ok(store.read(&second.join("probe")).await?)
    };
    let probed = probed.await;
    let deleted = store.delete(&first).await.and(store.delete(&second).await);
    probed?;
    Ok(deleted.map(drop)?)
}
