//! The run log of a bucket, where the claim of a key takes the place of each rename. docs/internals/bucket-protocol.md
//! has the rules.

use futures::FutureExt;
use loader_store::s3::S3Store;
use loader_store::{Error as StoreError, ErrorKind, Store, StorePath, ops};
use uuid::Uuid;

use crate::layout::{ALIVE, DONE, StagingLayout};
use crate::manifest::Manifest;
use crate::{DatasetLocation, Error, envelope, failpoint};

/// Fails unless the store's commits exclude each other.
pub async fn require_exclusion(location: &DatasetLocation) -> Result<(), Error> {
    let semantics = location.store.rename_semantics();
    match location.store.as_bucket() {
        Some(bucket) => Ok(bucket
            .require_claims(&location.layout.hidden().join("claimed"))
            .await?),
        None if semantics.atomic_directory_rename && semantics.never_overwrites => Ok(()),
        None => Err(Error::UnsupportedStore {
            store: location.store.describe(),
        }),
    }
}

/// Begins a staging area.
pub(super) async fn begin_staging(
    location: &DatasetLocation,
    bucket: &S3Store,
) -> loader_store::Result<Uuid> {
    bucket
        .put_fresh(&location.layout.all_staging(), ALIVE)
        .await
}

/// Moves a dead run's plan and reports to a new staging area. That fences nobody: it only keeps late reports away from
/// the new driver, which extends the plan.
pub(super) async fn take_over(
    location: &DatasetLocation,
    bucket: &S3Store,
    dead: &StorePath,
) -> loader_store::Result<Uuid> {
    let old = StagingLayout::at(dead.clone());
    // Read the plan before the reports, so that a change of plan in between can be noticed.
    let plan = bucket.read(&old.plan()).await?;

    let run = begin_staging(location, bucket).await?;
    let new = location.layout.staging(run);
    copy_finished_reports(bucket, &old, &new).await?;

    // A driver that was only slow may have planned again, and then the reports belong to another plan.
    if bucket.read(&old.plan()).await? == plan {
        bucket.put(&new.plan(), plan).await?;
    }

    // The old area goes last, so that a kill loses no finished task.
    bucket.delete(dead).await?;
    Ok(run)
}

async fn copy_finished_reports(
    bucket: &S3Store,
    old: &StagingLayout,
    new: &StagingLayout,
) -> loader_store::Result<()> {
    let keys = bucket.list_keys(&old.tasks(), "", None).await?;
    let mut copies = Vec::new();
    for key in keys.iter().filter(|key| key.name() == DONE) {
        let Some(relative) = key.path.relative_to(old.directory()) else {
            continue;
        };
        let target = new.directory().join(relative);
        let copy = async move {
            let report = bucket.read(&key.path).await?;
            bucket.put(&target, report).await
        };
        copies.push(copy.boxed());
    }
    ops::concurrently(copies).await?;
    Ok(())
}

/// Claims the manifest's number. Returns false if another run has it.
pub(super) async fn publish(
    location: &DatasetLocation,
    manifest: &Manifest,
) -> Result<bool, Error> {
    let store = &*location.store;
    let number = manifest.number;
    let bytes = envelope::encode(manifest)?;
    let key = location.layout.manifest(number);

    failpoint!("publish.before");
    match ops::with_retries(store, || store.put(&key, bytes.clone())).await {
        Ok(()) => Ok(true),
        Err(StoreError::AlreadyExists { .. }) => Ok(false),
        Err(source) if source.kind() == ErrorKind::Ambiguous => {
            Err(Error::PublishUnknown { number, source })
        }
        Err(error) => Err(error.into()),
    }
}
