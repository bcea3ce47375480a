//! Writes the manifests and the manifest list of a new snapshot.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::Arc;

use serde_json::Map;
use uuid::Uuid;

use crate::commit::Commit;
use crate::deletes::{EQUALITY_DELETES, POSITION_DELETES};
use crate::io::{FileIo, manifest_list_name, manifest_name};
use crate::listing::{LiveFile, manifests, visit_entries};
use crate::manifest::{
    DataFile, Entry, ManifestFile, ManifestWriter, Metrics, Status, encode_manifest_list,
};
use crate::metadata::{Snapshot, TableMetadata};
use crate::{Error, Result};

/// The files in one manifest. They are sorted by partition, so a query for a few partitions reads few manifests.
pub const MANIFEST_FILES: usize = 500;
/// The entries that are sorted together, which bounds the memory.
const MAX_PENDING: usize = 20 * MANIFEST_FILES;

/// The difference between a snapshot and its parent.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct SnapshotChange {
    /// The new files, each with the id of its partition spec.
    pub added: Vec<(i32, DataFile)>,
    /// Files of the parent that leave the table.
    pub removed: Vec<Arc<LiveFile>>,
    /// True if the rows stay the same.
    pub keeps_rows: bool,
    /// The URIs of further data manifests to rewrite.
    pub rewritten: BTreeSet<String>,
    /// Further entries of the summary.
    pub summary: BTreeMap<String, String>,
}

impl SnapshotChange {
    fn operation(&self) -> &'static str {
        let adds_rows = self.added.iter().any(|(_, file)| file.content == 0);
        let removes_rows =
            !self.removed.is_empty() || self.added.iter().any(|(_, file)| file.content != 0);
        match (adds_rows, removes_rows) {
            _ if self.keeps_rows => "replace",
            (_, false) => "append",
            (false, true) => "delete",
            (true, true) => "overwrite",
        }
    }

    /// Writes the snapshot's files, and returns it for `commit`. It fits only on this `base`.
    pub async fn write(
        self,
        io: &FileIo,
        base: &TableMetadata,
        commit: &Commit,
    ) -> Result<Snapshot> {
        let (high, low) = Uuid::new_v4().as_u64_pair();
        let snapshot = Snapshot {
            snapshot_id: ((high ^ low) >> 1).cast_signed(),
            parent_snapshot_id: base.main_id(),
            sequence_number: base.last_sequence_number + 1,
            timestamp_ms: commit.now_ms,
            manifest_list: String::new(),
            summary: self.summary(base).into(),
            other: Map::from_iter([("schema-id".to_owned(), base.current_schema_id.into())]),
        };
        let mut writer = SnapshotWriter {
            io,
            base,
            snapshot,
            pending: BTreeMap::new(),
            manifests: Vec::new(),
        };
        let mut removed: HashSet<_> = self.removed.iter().map(|file| file.uri.as_str()).collect();
        let touched: HashSet<_> = self.removed.iter().map(|file| &*file.manifest).collect();
        for manifest in manifests(io, base.main()).await? {
            if touched.contains(manifest.uri.as_str()) || self.rewritten.contains(&manifest.uri) {
                writer.rewrite(&manifest, &mut removed).await?;
            } else if manifest.live_files() > 0 {
                writer.manifests.push(manifest);
            }
        }
        if let Some(uri) = removed.into_iter().next() {
            return Err(Error::damaged(
                uri,
                "cannot be removed, because it is not in the table",
            ));
        }
        for (spec_id, file) in self.added {
            let Snapshot {
                snapshot_id,
                sequence_number,
                ..
            } = writer.snapshot;
            let entry = Entry {
                status: Status::Added,
                snapshot_id,
                sequence_number,
                file_sequence_number: Some(sequence_number),
                file,
            };
            writer
                .pending
                .entry((spec_id, entry.file.content != 0, false))
                .or_default()
                .push(entry);
        }
        writer.finish().await
    }

    fn summary(&self, base: &TableMetadata) -> BTreeMap<String, String> {
        let added = totals(
            self.added
                .iter()
                .map(|(_, file)| (file.content, file.rows, file.bytes)),
        );
        let removed = totals(
            self.removed
                .iter()
                .map(|file| (file.content, file.rows, file.bytes)),
        );
        let mut summary = self.summary.clone();
        let mut set = |key: &str, value: Option<u64>| {
            summary.extend(value.map(|value| (key.to_owned(), value.to_string())));
        };
        let keys = [
            ("added-data-files", "deleted-data-files", "total-data-files"),
            ("added-records", "deleted-records", "total-records"),
            ("added-files-size", "removed-files-size", "total-files-size"),
            (
                "added-delete-files",
                "removed-delete-files",
                "total-delete-files",
            ),
            (
                "added-position-deletes",
                "removed-position-deletes",
                "total-position-deletes",
            ),
            (
                "added-equality-deletes",
                "removed-equality-deletes",
                "total-equality-deletes",
            ),
        ];
        let changed = self
            .added
            .iter()
            .map(|(spec_id, file)| (spec_id, &file.partition))
            .chain(
                self.removed
                    .iter()
                    .map(|file| (&file.spec_id, &file.partition)),
            );
        set(
            "changed-partition-count",
            Some(BTreeSet::from_iter(changed).len() as u64),
        );
        let parent = base.main();
        let before = |key: &str| {
            parent.map_or(Some(0), |parent| {
                parent.summary.get(key)?.parse::<u64>().ok()
            })
        };
        for ((plus_key, minus_key, total_key), (plus, minus)) in
            keys.into_iter().zip(added.into_iter().zip(removed))
        {
            set(plus_key, Some(plus).filter(|plus| *plus > 0));
            set(minus_key, Some(minus).filter(|minus| *minus > 0));
            set(
                total_key,
                before(total_key).and_then(|total| total.checked_add(plus)?.checked_sub(minus)),
            );
        }
        summary.insert("operation".to_owned(), self.operation().to_owned());
        summary
    }
}

/// Sums up files, given by content, rows and bytes, in the order of the keys in a summary.
fn totals(files: impl Iterator<Item = (i64, u64, u64)>) -> [u64; 6] {
    let mut sums = [0; 6];
    for (content, rows, bytes) in files {
        let counts = match content {
            POSITION_DELETES => [0, 0, bytes, 1, rows, 0],
            EQUALITY_DELETES => [0, 0, bytes, 1, 0, rows],
            _ => [1, rows, bytes, 0, 0, 0],
        };
        sums.iter_mut()
            .zip(counts)
            .for_each(|(sum, count)| *sum += count);
    }
    sums
}

struct SnapshotWriter<'a> {
    io: &'a FileIo,
    base: &'a TableMetadata,
    snapshot: Snapshot,
    /// By spec, apart for deletes, and apart for removed files, so that the next snapshot can drop their manifests whole.
    pending: BTreeMap<(i32, bool, bool), Vec<Entry>>,
    manifests: Vec<ManifestFile>,
}

impl SnapshotWriter<'_> {
    /// Takes over the entries of a manifest, and strikes those that it removes from `removed`.
    async fn rewrite(
        &mut self,
        manifest: &ManifestFile,
        removed: &mut HashSet<&str>,
    ) -> Result<()> {
        let mut take = |mut entry: Entry| {
            let is_removed = removed.remove(entry.file.uri.as_str());
            entry.status = Status::Existing;
            if is_removed {
                (entry.status, entry.snapshot_id) = (Status::Deleted, self.snapshot.snapshot_id);
                // Bounds are values of rows, which may have to be erased.
                entry.file.metrics = Metrics::default();
            }
            self.pending
                .entry((manifest.spec_id, manifest.has_deletes, is_removed))
                .or_default()
                .push(entry);
        };
        visit_entries(self.io, self.base, manifest, &mut take).await?;
        if self.pending.values().map(Vec::len).sum::<usize>() >= MAX_PENDING {
            self.flush().await?;
        }
        Ok(())
    }

    async fn flush(&mut self) -> Result<()> {
        for ((spec_id, ..), mut entries) in std::mem::take(&mut self.pending) {
            entries.sort_by(|one, other| one.file.partition.cmp(&other.file.partition));
            let encoder = ManifestWriter::new(self.base, spec_id)?;
            for entries in entries.chunks(MANIFEST_FILES) {
                let (bytes, mut manifest) = encoder.encode(&self.snapshot, entries)?;
                manifest.uri = self.store(&manifest_name, bytes).await?;
                self.manifests.push(manifest);
            }
        }
        Ok(())
    }

    async fn store(
        &self,
        name: &(dyn Fn(Uuid) -> String + Sync),
        bytes: bytes::Bytes,
    ) -> Result<String> {
        self.io
            .write_new(&self.base.uri("metadata"), name, bytes)
            .await
    }

    async fn finish(mut self) -> Result<Snapshot> {
        self.flush().await?;
        let list = encode_manifest_list(&self.snapshot, &self.manifests)?;
        self.snapshot.manifest_list = self
            .store(
                &|random| manifest_list_name(self.snapshot.snapshot_id, random),
                list,
            )
            .await?;
        Ok(self.snapshot)
    }
}
