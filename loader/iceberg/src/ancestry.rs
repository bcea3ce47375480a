//! Finds the expired ancestors of a table's current snapshot in the earlier metadata files.

use crate::io::FileIo;
use crate::metadata::{Snapshot, TableMetadata};
use crate::{Error, Result};

/// Returns the expired ancestors, newest first, up to the first that `ends_walk` accepts, or as far as the readable files
/// of the metadata log have them. It reads nothing if a retained ancestor ends the walk, and fails only if the store may
/// answer later.
pub async fn expired_ancestors(
    io: &FileIo,
    table: &TableMetadata,
    ends_walk: impl Fn(&Snapshot) -> bool,
) -> Result<Vec<Snapshot>> {
    let (mut found, mut oldest) = (Vec::new(), None);
    for snapshot in table.ancestors(table.main_id()) {
        if ends_walk(snapshot) {
            return Ok(found);
        }
        oldest = Some((snapshot.snapshot_id, snapshot.parent_snapshot_id));
    }
    let Some((mut id, mut parent)) = oldest else {
        return Ok(found);
    };
    for entry in table.metadata_log.iter().rev() {
        let earlier = match read_metadata(io, &entry.metadata_file).await {
            Ok(earlier) => earlier,
            Err(Error::Store(error)) if error.may_pass() => return Err(error.into()),
            Err(error) => {
                tracing::debug!(%error, "cannot read an earlier metadata file");
                continue;
            }
        };
        // pyiceberg clears a snapshot's parent when that expires, so an earlier file may still name it.
        parent = parent.or_else(|| earlier.snapshot(id)?.parent_snapshot_id);
        for snapshot in earlier.ancestors(parent) {
            found.push(snapshot.clone());
            if ends_walk(snapshot) {
                return Ok(found);
            }
            (id, parent) = (snapshot.snapshot_id, snapshot.parent_snapshot_id);
        }
    }
    Ok(found)
}

async fn read_metadata(io: &FileIo, uri: &str) -> Result<TableMetadata> {
    TableMetadata::parse(&io.read(uri).await?, uri)
}

impl TableMetadata {
    /// Returns true if `main` is known to descend from a snapshot through these operations alone.
    #[must_use]
    pub fn follows_only_by(&self, snapshot_id: Option<i64>, operations: &[&str]) -> bool {
        let mut allowed = self
            .ancestors(self.main_id())
            .take_while(|snapshot| operations.contains(&snapshot.operation()));
        self.main_id() == snapshot_id
            || allowed.any(|snapshot| snapshot.parent_snapshot_id == snapshot_id)
    }
}
