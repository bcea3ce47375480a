//! Deletes the files that no snapshot reaches and no commit can still add (T3).
//!
//! ```text
//! list the candidates ─► move `main`, so that every older commit fails ─► read the table ─► delete the unreachable
//! ```
//! The candidates are the files that expired snapshots have reached, and logferry's own: those of the runs that the table
//! has passed, those of rewrites whose staging directory is gone, and its manifests.

mod runs;

use std::collections::{BTreeSet, HashMap};

use loader_dataset::commit::run_log::list_directories;
use loader_dataset::failpoint;
use loader_iceberg::commit::Commit;
use loader_iceberg::io::{is_own_name, path_of};
use loader_store::ops::{delete, list_if_any, make_all_directories, write_unique};
use loader_store::{Entry, Operation, StorePath};

use super::{Extent, Maintenance};
use crate::error::Error;
use crate::followers::iceberg::follower::{TableChange, TableFollower, TableState};
use crate::followers::iceberg::prepared_files;

/// Stores the URIs of files that are about to become unreachable, so that a later sweep finds them after a kill.
pub(super) async fn record(
    follower: &TableFollower,
    uris: impl Iterator<Item = String>,
) -> Result<(), Error> {
    let (store, directory) = (&*follower.place.store, records_of(follower));
    let json = serde_json::Value::from_iter(uris).to_string();
    make_all_directories(store, &directory).await?;
    let name = |uuid| format!("new-{uuid}.json");
    write_unique(store, &directory, &name, &json.into()).await?;
    Ok(())
}

fn records_of(follower: &TableFollower) -> StorePath {
    let layout = &follower.place.layout;
    if follower.is_current() {
        layout.expired_of_current()
    } else {
        layout.expired()
    }
}

/// Files that may be deleted unless a snapshot reaches them.
#[derive(Debug, Default)]
struct Candidates {
    /// Each group has the directory that holds only these files, if there is one.
    groups: Vec<(Option<String>, Vec<String>)>,
    /// The paths of the files that a snapshot has had, so that no commit adds them again.
    expired: BTreeSet<String>,
    /// The records of expiries, with their files.
    records: Vec<(StorePath, Vec<String>)>,
}

/// Returns the number of files that it has deleted.
pub(super) async fn sweep(
    follower: &TableFollower,
    maintenance: Maintenance,
    expired_before_ms: Option<i64>,
) -> Result<usize, Error> {
    let state = follower.open().await?;
    if !state.metadata().collects_garbage() {
        return Ok(0);
    }
    let (deleted, reachable) = match Box::pin(sweep_table(follower, &state, maintenance)).await {
        Err(Error::Store(
            error @ loader_store::Error::Bucket {
                operation: Operation::List | Operation::Delete,
                ..
            },
        )) if error.is_denial() && follower.place.is_in_bucket() => {
            tracing::warn!(%error, "unused files stay, also those with erased rows, unless the catalog cleans them up");
            // The runs in a bucket hold no data files, so their sweep needs none of these.
            (0, HashMap::new())
        }
        swept => swept?,
    };
    if follower.is_current() {
        return Ok(deleted);
    }
    Ok(deleted + Box::pin(runs::sweep(follower, &state, &reachable, expired_before_ms)).await?)
}

/// Sweeps the table's location. Returns the number of deleted files, and the URIs of the reachable ones by their paths.
async fn sweep_table(
    follower: &TableFollower,
    state: &TableState,
    maintenance: Maintenance,
) -> Result<(usize, HashMap<String, String>), Error> {
    let mut candidates = Candidates::default();
    candidates.add_recorded(follower).await?;
    candidates.add_own(follower, state, maintenance).await?;
    candidates.spare_prepared(follower).await?;
    failpoint!("sweep.listed");
    let mut fence = Fence {
        candidates: &candidates,
        first_sequence_number: None,
        reachable: HashMap::new(),
    };
    follower.apply(&mut fence).await?;
    failpoint!("sweep.fenced");
    let is_reachable = |uri: &String| fence.reachable.contains_key(&path_of(uri));
    // A file may have entered a directory, or got its final name, since the listing.
    let in_use: BTreeSet<_> = fence
        .reachable
        .keys()
        .filter_map(|path| Some(path.rsplit_once('/')?.0))
        .collect();
    let mut deleted = 0;
    for (directory, files) in &candidates.groups {
        for uri in files.iter().filter(|uri| !is_reachable(uri)) {
            deleted += usize::from(follower.io.delete(uri).await?);
            failpoint!("sweep.deleted");
        }
        if let Some(directory) = directory.as_ref().filter(|uri| {
            !files.iter().any(is_reachable) && !in_use.contains(path_of(uri).as_str())
        }) {
            follower.io.delete(directory).await?;
        }
    }
    for (record, group) in &candidates.records {
        // A record with a reachable file may belong to an expiry that is not committed yet.
        if !group.iter().any(is_reachable) {
            delete(&*follower.place.store, record).await?;
        }
    }
    deleted += runs::sweep_location(follower, state.position.run, &fence.reachable).await?;
    Ok((deleted, fence.reachable))
}

impl Candidates {
    async fn add_recorded(&mut self, follower: &TableFollower) -> Result<(), Error> {
        let place = &follower.place;
        for Entry { path, .. } in list_if_any(&*place.store, &records_of(follower)).await? {
            let json = match place.store.read(&path).await {
                // Another sweep has finished it.
                Err(loader_store::Error::NotFound { .. }) => continue,
                read => read?,
            };
            // A record that is not whole belongs to a commit that was not sent yet.
            if let Ok(uris) = serde_json::from_slice::<Vec<String>>(&json) {
                self.expired.extend(uris.iter().map(|uri| path_of(uri)));
                self.groups.push((None, uris.clone()));
                self.records.push((path, uris));
            }
        }
        Ok(())
    }

    /// Leaves the replacements that a rewrite can still use. It reads their records after the listing, because a writer
    /// stores them before its staging directory goes.
    async fn spare_prepared(&mut self, follower: &TableFollower) -> Result<(), Error> {
        let prepared = prepared_files::usable_paths(follower).await?;
        for (directory, files) in &mut self.groups {
            let listed = files.len();
            files.retain(|uri| !prepared.contains(&path_of(uri)));
            directory.take_if(|_| files.len() < listed);
        }
        Ok(())
    }

    async fn add_own(
        &mut self,
        follower: &TableFollower,
        state: &TableState,
        maintenance: Maintenance,
    ) -> Result<(), Error> {
        let place = &follower.place;
        let (store, rewritten) = follower.io.locate(&follower.data_directory(state)).await?;
        let uris =
            |entries: Vec<Entry>| entries.iter().map(|entry| store.uri(&entry.path)).collect();
        // The expired files in a directory that is in use are in the records, and its other leftovers can wait.
        let mut skipped = BTreeSet::new();
        if maintenance.extent != Extent::Full {
            let live = follower.list(state).await?;
            skipped.extend(
                live.all()
                    .filter_map(|file| Some(path_of(file.uri.rsplit_once('/')?.0))),
            );
        }
        for writer in list_directories(&*store, &rewritten).await? {
            if let Ok(id) = writer.name().parse()
                && !skipped.contains(writer.path.as_str())
                && let staging = place.layout.staging(id)
                && place
                    .store
                    .stat(&place.proof_of_staging(&staging))
                    .await?
                    .is_none()
            {
                self.groups.push((
                    Some(store.uri(&writer.path)),
                    uris(list_if_any(&*store, &writer.path).await?),
                ));
            }
        }
        // Expired manifests are in the records too. Without a catalog, their directory has a name for each commit.
        if maintenance.extent != Extent::Full || maintenance.keeps_stray_manifests {
            return Ok(());
        }
        let (_, metadata) = follower
            .io
            .locate(&state.metadata().uri("metadata"))
            .await?;
        let mut manifests = list_if_any(&*store, &metadata).await?;
        manifests.retain(|entry| is_own_name(entry.name()));
        self.groups.push((None, uris(manifests)));
        Ok(())
    }
}

/// Moves `main` if a commit that is under way could still add one of the candidates, and finds the reachable files.
struct Fence<'a> {
    candidates: &'a Candidates,
    first_sequence_number: Option<i64>,
    reachable: HashMap<String, String>,
}

impl TableChange for Fence<'_> {
    async fn decide(
        &mut self,
        follower: &TableFollower,
        state: &TableState,
    ) -> Result<Option<Commit>, Error> {
        let table = state.metadata();
        self.reachable = follower
            .lister
            .reachable(table, &table.snapshots.iter().collect::<Vec<_>>())
            .await?;
        let has_moved = *self
            .first_sequence_number
            .get_or_insert(table.last_sequence_number)
            < table.last_sequence_number;
        let is_in_doubt = |path: String| {
            !self.reachable.contains_key(&path) && !self.candidates.expired.contains(&path)
        };
        let needs_fence = self.candidates.groups.iter().any(|(directory, files)| {
            let may_grow = directory.is_some() && files.is_empty();
            may_grow || files.iter().map(|uri| path_of(uri)).any(is_in_doubt)
        });
        match needs_fence && !has_moved {
            true => follower.empty_snapshot(state).await.map(Some),
            false => Ok(None),
        }
    }
}
