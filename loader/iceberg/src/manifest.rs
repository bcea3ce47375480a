//! Manifests, which list files, and manifest lists, which list the manifests of a snapshot.
//!
//! Both are Avro files. They are read by field id, because writers name and order the fields differently.

mod read;
mod write;

pub(crate) use self::read::{entries, manifest_list};
pub(crate) use self::write::{ManifestWriter, encode_manifest_list};
use crate::partition::Datum;

/// A file of rows or of deletes.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct DataFile {
    /// 0 for rows, 1 for position deletes, 2 for equality deletes.
    pub(crate) content: i64,
    /// Its location.
    pub uri: String,
    pub(crate) format: String,
    pub(crate) partition: Vec<Datum>,
    /// The number of its rows.
    pub rows: u64,
    /// Its length.
    pub bytes: u64,
    pub(crate) metrics: Metrics,
}

/// The optional fields of a [`DataFile`]. Pairs begin with a column's id.
#[derive(Debug, Clone, Default)]
pub(crate) struct Metrics {
    pub(crate) column_sizes: Vec<(i32, i64)>,
    pub(crate) value_counts: Vec<(i32, i64)>,
    pub(crate) null_value_counts: Vec<(i32, i64)>,
    pub(crate) nan_value_counts: Vec<(i32, i64)>,
    pub(crate) lower_bounds: Vec<(i32, Vec<u8>)>,
    pub(crate) upper_bounds: Vec<(i32, Vec<u8>)>,
    pub(crate) key_metadata: Option<Vec<u8>>,
    pub(crate) split_offsets: Vec<i64>,
    pub(crate) sort_order_id: Option<i32>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Status {
    Existing = 0,
    Added = 1,
    Deleted = 2,
}

/// A file in a manifest, with all that it inherits from the manifest list.
#[derive(Debug)]
pub(crate) struct Entry {
    pub(crate) status: Status,
    pub(crate) snapshot_id: i64,
    pub(crate) sequence_number: i64,
    pub(crate) file_sequence_number: Option<i64>,
    pub(crate) file: DataFile,
}

/// A manifest in a manifest list.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct ManifestFile {
    /// Its location.
    pub uri: String,
    pub(crate) length: i64,
    /// The partition spec of its files.
    pub spec_id: i32,
    /// True if it lists delete files instead of data files.
    pub has_deletes: bool,
    pub(crate) sequence_number: i64,
    pub(crate) min_sequence_number: i64,
    pub(crate) added_snapshot_id: i64,
    /// Added, existing and deleted.
    pub(crate) files: [i64; 3],
    pub(crate) rows: [i64; 3],
    pub(crate) partitions: Option<Vec<FieldSummary>>,
    pub(crate) key_metadata: Option<Vec<u8>>,
}

/// The values of one partition field in a manifest.
#[derive(Debug, Clone)]
pub(crate) struct FieldSummary {
    pub(crate) contains_null: bool,
    pub(crate) contains_nan: Option<bool>,
    pub(crate) bounds: [Option<Vec<u8>>; 2],
}

impl ManifestFile {
    /// The number of its files that belong to the table.
    #[must_use]
    pub const fn live_files(&self) -> u64 {
        self.files[0].saturating_add(self.files[1]).unsigned_abs()
    }

    /// The rows of these files.
    #[must_use]
    pub const fn live_rows(&self) -> u64 {
        self.rows[0].saturating_add(self.rows[1]).unsigned_abs()
    }

    /// Returns true if it also describes files that have left the table.
    #[must_use]
    pub const fn has_removed_files(&self) -> bool {
        self.files[2] > 0
    }
}
