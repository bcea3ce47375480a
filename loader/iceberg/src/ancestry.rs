//! Finds the expired ancestors of a table's current snapshot in the earlier metadata files.

use crate::Result;
use crate::io::FileIo;
use crate::metadata::{Snapshot, TableMetadata};

/// The ancestors of the current snapshot that follow those which the table has retained.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct ExpiredAncestors {
    /// The snapshots, newest first. Their files may be gone.
    pub snapshots: Vec<Snapshot>,
    /// True if the oldest ancestor never had a parent. Its own field does not prove that, because pyiceberg clears the
    /// field when the parent expires.
    pub reach_root: bool,
}

impl ExpiredAncestors {
    /// Goes back to the first ancestor that `is_last` accepts, or as far as the files of the metadata log are readable.
    /// It reads nothing if the table has retained that ancestor.
    pub async fn read(
        io: &FileIo,
        table: &TableMetadata,
        is_last: impl Fn(&Snapshot) -> bool,
    ) -> Self {
        let (mut found, mut oldest) = (Self::default(), None);
        for snapshot in table.ancestors(table.main_id()) {
            if is_last(snapshot) {
                return found;
            }
            oldest = Some((snapshot.snapshot_id, snapshot.parent_snapshot_id));
        }
        let Some((mut id, mut parent)) = oldest else {
            return found;
        };
        for entry in table.metadata_log.iter().rev() {
            let earlier = match read_metadata(io, &entry.metadata_file).await {
                Ok(earlier) => earlier,
                Err(error) => {
                    tracing::debug!(%error, "the table's earlier metadata ends here");
                    break;
                }
            };
            match (earlier.snapshot(id), parent) {
                (None, None) => {
                    found.reach_root = true;
                    break;
                }
                (Some(same), None) => parent = same.parent_snapshot_id,
                (_, Some(_)) => {}
            }
            for snapshot in earlier.ancestors(parent) {
                found.snapshots.push(snapshot.clone());
                if is_last(snapshot) {
                    return found;
                }
                (id, parent) = (snapshot.snapshot_id, snapshot.parent_snapshot_id);
            }
        }
        found
    }
}

async fn read_metadata(io: &FileIo, uri: &str) -> Result<TableMetadata> {
    TableMetadata::parse(&io.read(uri).await?, uri)
}
