//! The replacements that `logferry fix` has prepared for exported files.
//!
//! ```text
//! _export/rewritten/<step>.<position>.<checksum of the original>/{rows, file.json}
//! ```

use loader_dataset::DatasetLocation;
use loader_dataset::commit::staging::Staging;
use loader_dataset::envelope::{self, Document};
use loader_dataset::exports::{Export, FileColumns, FileVersion, StepRecord, StoredVersion};
use loader_dataset::layout::RunNumber;
use loader_store::{StorePath, ops};
use serde::{Deserialize, Serialize};

use crate::error::Error;
use crate::untaken::Untaken;

/// The names of a replacement and of its description in their directory.
pub(crate) const ROWS: &str = "rows";
pub(crate) const DESCRIPTION: &str = "file.json";

/// The description of one replacement.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct PreparedFile {
    /// Its `columns` is a placeholder until the switch.
    pub(crate) version: FileVersion,
    pub(crate) columns: FileColumns,
    /// The values of the changed fields that it has in the rest column.
    pub(crate) leftovers: Untaken,
}

impl Document for PreparedFile {
    const FORMAT: &'static str = "logferry-export-replacement";
    const VERSION: u32 = 1;
}

impl PreparedFile {
    /// Returns the directory of the replacement for this version of the file at a position in a step's record.
    pub(crate) fn directory(
        export: &Export<'_>,
        step: RunNumber,
        position: usize,
        original: &FileVersion,
    ) -> StorePath {
        let checksum = original
            .checksum
            .replace(|c: char| !c.is_ascii_alphanumeric(), "");
        export
            .rewritten()
            .join(&format!("{step}.{position}.{checksum}"))
    }

    /// A damaged description counts as none.
    pub(crate) async fn read(
        place: &DatasetLocation,
        directory: &StorePath,
    ) -> Result<Option<Self>, Error> {
        match envelope::read(&*place.store, &directory.join(DESCRIPTION)).await {
            Err(loader_dataset::Error::Damaged { .. }) => Ok(None),
            read => Ok(read?),
        }
    }
}

/// Deletes the replacements whose originals have changed or gone, because they may hold erased rows.
pub(crate) async fn remove_outdated(
    place: &DatasetLocation,
    export: &Export<'_>,
    staging: &Staging,
) -> Result<(), Error> {
    let mut record: Option<StepRecord> = None;
    for entry in ops::list_if_any(&*place.store, &export.rewritten()).await? {
        let mut numbers = entry.name().split('.');
        let step = RunNumber(
            numbers
                .next()
                .and_then(|text| text.parse().ok())
                .unwrap_or(0),
        );
        let position = numbers
            .next()
            .and_then(|text| text.parse().ok())
            .unwrap_or(usize::MAX);
        if record
            .as_ref()
            .is_none_or(|record| record.run.number != step)
        {
            record = match place.store.stat(&export.record_path(step)).await? {
                Some(_) => Some(export.step(step).await?),
                None => None,
            };
        }

        if let Some(file) = record
            .as_ref()
            .and_then(|record| record.files.get(position))
            && let StoredVersion::Intact(version) = export.look_at(file).await?
            && PreparedFile::directory(export, step, position, version) == entry.path
        {
            continue;
        }
        export.remove(staging, &entry.path).await?;
    }
    Ok(())
}
