//! Refuses a command whose writes would harm a dataset. The owner may be unable to remove what another user writes, and a
//! router may spread the files over several file systems.
//!
//! Only a directory that the command has just created shows who it is to the store, and where its files go.

use loader_store::{Ownership, StorePath, ops};
use uuid::Uuid;

use super::run_log::trash::delete_or_warn;
use crate::layout::{RunNumber, StagingLayout};
use crate::{DatasetLocation, Error};

/// Checks a command that has no staging directory, before its first change.
pub async fn require_usable(location: &DatasetLocation) -> Result<(), Error> {
    let probe = location.layout.trash().join(&Uuid::new_v4().to_string());
    // A full quota must not stop a prune. Any other failure recurs in the command's own steps.
    if location.is_in_bucket() || location.store.mkdir(&probe).await.is_err() {
        return Ok(());
    }
    admit(location, &probe).await?;
    delete_or_warn(location, &probe).await;
    Ok(())
}

/// Refuses anybody but the dataset's owner, for a command whose files take the place of the owner's.
pub async fn require_owner(
    location: &DatasetLocation,
    staging: &StagingLayout,
) -> Result<(), Error> {
    if location.is_in_bucket() {
        return Ok(());
    }

    let DatasetLocation { store, layout } = location;
    let parent = layout.all_staging();
    let in_parent = store.owners(&parent).await?;
    let in_hidden = store.owners(&layout.hidden()).await?;
    match named(&in_parent, staging.directory().name()).zip(named(&in_hidden, parent.name())) {
        Some((own, dataset)) if own.owner != dataset.owner => Err(Error::OtherUser {
            location: location.uri(),
            user: own.owner.clone(),
            owner: dataset.owner.clone(),
        }),
        _ => Ok(()),
    }
}

/// Checks the command that has just created this empty directory. A refusal deletes it.
pub(super) async fn admit(location: &DatasetLocation, new: &StorePath) -> Result<(), Error> {
    match Box::pin(refusal(location, new)).await {
        // Another command may have cleared the directory away.
        Ok(None) | Err(loader_store::Error::NotFound { .. }) => Ok(()),
        Ok(Some(refusal)) => {
            delete_or_warn(location, new).await;
            Err(refusal)
        }
        Err(error) => {
            drop(ops::delete(&*location.store, new).await);
            Err(error.into())
        }
    }
}

async fn refusal(
    location: &DatasetLocation,
    new: &StorePath,
) -> loader_store::Result<Option<Error>> {
    let DatasetLocation { store, layout } = location;
    let parent = new.parent().unwrap_or_else(StorePath::root);
    let hidden = layout.hidden();
    let (is_spread, in_parent, in_hidden) = futures::try_join!(
        store.is_spread(new),
        store.owners(&parent),
        store.owners(&hidden)
    )?;
    if is_spread {
        let location = location.uri();
        return Ok(Some(Error::SpreadMount { location }));
    }

    let both = named(&in_parent, new.name()).zip(named(&in_hidden, parent.name()));
    let Some((own, dataset)) = both.filter(|(own, dataset)| is_foreign(own, dataset)) else {
        return Ok(None);
    };

    // A user who owns a run has loaded the dataset before, so its creator has opened it to that user.
    let entries = store.owners(layout.root()).await?;
    let has_loaded = entries
        .iter()
        .any(|run| RunNumber::from_directory(&run.name).is_some() && run.owner == own.owner);
    Ok((!has_loaded).then(|| Error::OtherUser {
        location: location.uri(),
        user: own.owner.clone(),
        owner: dataset.owner.clone(),
    }))
}

/// Returns the runs and the staging directories that the dataset's owner cannot remove, with their owners.
pub async fn foreign_directories(
    location: &DatasetLocation,
) -> Result<Vec<(StorePath, String)>, Error> {
    let DatasetLocation { store, layout } = location;
    let staging = layout.all_staging();
    if location.is_in_bucket() || store.stat(&staging).await?.is_none() {
        return Ok(Vec::new());
    }
    let hidden = store.owners(&layout.hidden()).await?;
    // A directory that is open to others does not show which of them runs the job.
    let Some(dataset) = named(&hidden, staging.name()).filter(|found| !found.is_shared) else {
        return Ok(Vec::new());
    };

    let mut runs = store.owners(layout.root()).await?;
    runs.retain(|entry| RunNumber::from_directory(&entry.name).is_some());
    let mut found = Vec::new();
    for (parent, entries) in [
        (layout.root(), runs),
        (&staging, store.owners(&staging).await?),
    ] {
        let foreign = entries
            .into_iter()
            .filter(|entry| is_foreign(entry, dataset));
        found.extend(foreign.map(|entry| (parent.join(&entry.name), entry.owner)));
    }
    found.sort();
    Ok(found)
}

fn named<'a>(entries: &'a [Ownership], name: &str) -> Option<&'a Ownership> {
    entries.iter().find(|entry| entry.name == name)
}

/// Returns true if the dataset's owner cannot remove a directory.
fn is_foreign(entry: &Ownership, dataset: &Ownership) -> bool {
    entry.owner != dataset.owner && !entry.is_shared && !dataset.is_superuser
}
