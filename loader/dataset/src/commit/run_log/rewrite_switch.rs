//! The second half of a plain dataset's rewrite: renames each replacement over its original.
//!
//! Every step is a rename whose source then no longer exists. So any number of processes may do them at once, repeat them
//! after a kill, or wake up long afterwards.

use loader_store::Error::{AlreadyExists, NotFound, ParentMissing};
use loader_store::{StorePath, ops};

use crate::commit::latest::exists;
use crate::commit::rewind_cleanup::confirm_durable;
use crate::commit::run_removal;
use crate::layout::RunNumber;
use crate::manifest::Manifest;
use crate::removals::Removals;
use crate::rewrites::{PreparedRun, RewriteDirectory, RunBatch};
use crate::{DatasetLocation, Error, envelope, failpoint};

/// Returns the directory of the rewrite that `newest` commits, unless its files are all in place or belong to a table.
pub async fn pending<'a>(
    location: &'a DatasetLocation,
    newest: &Manifest,
) -> Result<Option<RewriteDirectory<'a>>, Error> {
    let Some(rewrite) = newest
        .committed_rewrite()
        .filter(|_| newest.table.is_none())
    else {
        return Ok(None);
    };
    let directory = RewriteDirectory::new(location, rewrite.id);
    Ok(exists(location, &directory.path)
        .await?
        .then_some(directory))
}

/// Puts the files of the rewrite that `newest` commits in place. Does nothing for any other run.
pub(in crate::commit) async fn finish(
    location: &DatasetLocation,
    newest: &Manifest,
) -> Result<(), Error> {
    let Some(directory) = pending(location, newest).await? else {
        return Ok(());
    };
    confirm_durable(location, newest).await?;
    failpoint!("fix.confirmed");

    record_versions(location, &directory.versions()).await?;
    let removals = Removals::read(location).await?;
    for (number, prepared) in directory.runs().await? {
        if prepared.is_complete && !run_removal::finish(location, number).await? {
            switch_run(location, &directory, (number, &prepared), &removals).await?;
        }
    }
    directory.delete().await
}

/// Makes the prepared record the next one among the removals, before any file changes.
async fn record_versions(location: &DatasetLocation, record: &StorePath) -> Result<(), Error> {
    while exists(location, record).await? {
        let target = Removals::next_path(location).await?;
        match location.store.rename_no_overwrite(record, &target).await {
            Ok(()) | Err(AlreadyExists { .. } | NotFound { .. }) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(())
}

async fn switch_run(
    location: &DatasetLocation,
    directory: &RewriteDirectory<'_>,
    (number, prepared): (RunNumber, &PreparedRun),
    removals: &Removals,
) -> Result<(), Error> {
    let store = &*location.store;
    let manifest = directory.manifest(number);
    let Some(run): Option<Manifest> = envelope::read(store, &manifest).await? else {
        return Ok(());
    };

    for batch in &prepared.batches {
        let parts = ops::list_if_any(store, batch).await?;
        for part in &parts {
            let file = RunBatch::position_of(part.name()).and_then(|at| run.files.get(at));
            if let Some(file) = file.filter(|file| !removals.is_file_pruned(&run, file)) {
                replace(location, &part.path, &location.file(&run, file)?).await?;
                failpoint!("fix.replaced");
            }
        }
    }

    // A prune takes no lock, so it may have emptied the run since the first look.
    run_removal::finish(location, number).await?;
    replace(location, &manifest, &location.layout.manifest(number)).await
}

/// A missing source was renamed by another process, and a missing parent was pruned.
async fn replace(
    location: &DatasetLocation,
    from: &StorePath,
    to: &StorePath,
) -> Result<(), Error> {
    match location.store.rename_overwriting(from, to).await {
        Ok(()) | Err(NotFound { .. } | ParentMissing { .. }) => Ok(()),
        Err(error) => Err(error.into()),
    }
}
