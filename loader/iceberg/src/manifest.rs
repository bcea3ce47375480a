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
    /// Its partition.
    pub partition: Vec<Datum>,
    /// The number of its rows.
    pub rows: u64,
    /// Its length.
    pub bytes: u64,
    pub(crate) metrics: Metrics,
}

impl DataFile {
    /// States the sort order that its rows have.
    pub const fn set_sort_order(&mut self, id: Option<i32>) {
        self.metrics.sort_order_id = id;
    }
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
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::metadata::TableMetadata;

    /// Another writer may have partitioned a table by any type, and its manifests are rewritten too.
    #[test]
    fn a_partition_value_of_every_type_is_read_as_it_was_written() {
        let (number, bytes) = (Datum::Integer, |bytes: &[u8]| Datum::Bytes(bytes.to_vec()));
        let float = number(1.5_f64.to_bits().cast_signed());
        let cases = [
            ("boolean", number(1)),
            ("int", number(-1)),
            ("long", number(i64::MIN)),
            ("float", float.clone()),
            ("double", float),
            ("decimal(4, 2)", bytes(&[255, 1])),
            ("date", number(-5)),
            ("time", number(7)),
            ("timestamp", number(-7)),
            ("timestamptz", number(8)),
            ("string", bytes("ü".as_bytes())),
            ("uuid", bytes(&[9; 16])),
            ("fixed[2]", bytes(&[1, 2])),
            ("binary", bytes(&[255])),
        ];
        let columns = cases.iter().zip(1..).map(|((kind, _), id)| json!({"id": id, "name": format!("c{id}"), "required": false, "type": kind}));
        let fields = (1..=cases.len()).map(|id| json!({"source-id": id, "field-id": 999 + id, "name": format!("key-{id}"), "transform": "identity"}));
        let json = json!({
            "format-version": 2, "table-uuid": uuid::Uuid::nil(), "location": "", "last-sequence-number": 1,
            "last-updated-ms": 0, "last-column-id": 0, "current-schema-id": 0, "default-spec-id": 0, "last-partition-id": 0,
            "schemas": [{"fields": Value::from_iter(columns)}],
            "partition-specs": [{"spec-id": 0, "fields": Value::from_iter(fields)}],
            "snapshots": [{"snapshot-id": 1, "timestamp-ms": 0, "manifest-list": ""}],
        });
        let table = TableMetadata::parse(json.to_string().as_bytes(), "test").unwrap();
        let partitions = [
            cases.iter().map(|(_, value)| value.clone()).collect(),
            vec![Datum::Null; cases.len()],
        ];
        let written = partitions.clone().map(|partition| Entry {
            status: Status::Existing,
            snapshot_id: 1,
            sequence_number: 1,
            file_sequence_number: Some(1),
            file: DataFile {
                content: 0,
                uri: "f".to_owned(),
                format: "PARQUET".to_owned(),
                partition,
                rows: 1,
                bytes: 1,
                metrics: Metrics::default(),
            },
        });
        let (file, listed) = ManifestWriter::new(&table, 0)
            .unwrap()
            .encode(&table.snapshots[0], &written)
            .unwrap();
        let mut read = Vec::new();
        entries(&listed, table.spec(0).unwrap(), &file, &mut |entry| {
            read.push(entry.file.partition);
        })
        .unwrap();
        assert_eq!(read, partitions);
    }
}
