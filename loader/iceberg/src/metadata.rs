//! A table's metadata file. Fields that this build does not know are written back as they were.

use std::collections::{BTreeMap, HashMap};
use std::io::Read as _;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use uuid::Uuid;

use crate::partition::{PartitionField, PartitionSpec};
use crate::schema::{Schema, Type};
use crate::summary::Summary;
use crate::{Error, Result};

/// The branch that readers see.
pub const MAIN: &str = "main";
/// The size limit of a metadata file, and of a catalog's response.
pub(crate) const MAX_BYTES: usize = 256 << 20;

/// The state of a table.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
#[expect(missing_docs, reason = "these are the names of the specification")]
pub struct TableMetadata {
    pub table_uuid: Uuid,
    pub location: String,
    pub last_sequence_number: i64,
    pub last_updated_ms: i64,
    pub last_column_id: i32,
    pub current_schema_id: i32,
    pub schemas: Vec<Schema>,
    pub default_spec_id: i32,
    pub partition_specs: Vec<PartitionSpec>,
    pub last_partition_id: i32,
    #[serde(default)]
    pub properties: BTreeMap<String, String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) current_snapshot_id: Option<i64>,
    #[serde(default)]
    pub refs: BTreeMap<String, SnapshotRef>,
    #[serde(default)]
    pub snapshots: Vec<Snapshot>,
    #[serde(default)]
    pub(crate) snapshot_log: Vec<SnapshotLogEntry>,
    #[serde(default)]
    pub(crate) metadata_log: Vec<MetadataLogEntry>,
    #[serde(flatten)]
    pub(crate) other: Map<String, Value>,
}

/// The files of a table at one time.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
#[expect(missing_docs, reason = "these are the names of the specification")]
pub struct Snapshot {
    pub snapshot_id: i64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub parent_snapshot_id: Option<i64>,
    #[serde(default)]
    pub sequence_number: i64,
    pub timestamp_ms: i64,
    pub manifest_list: String,
    #[serde(default, skip_serializing_if = "Summary::is_empty")]
    pub summary: Summary,
    #[serde(flatten)]
    pub(crate) other: Map<String, Value>,
}

/// A branch or a tag.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub struct SnapshotRef {
    /// The snapshot that it names.
    pub snapshot_id: i64,
    #[serde(rename = "type")]
    pub(crate) kind: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) min_snapshots_to_keep: Option<usize>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) max_snapshot_age_ms: Option<i64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) max_ref_age_ms: Option<i64>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct SnapshotLogEntry {
    pub(crate) timestamp_ms: i64,
    pub(crate) snapshot_id: i64,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct MetadataLogEntry {
    pub(crate) timestamp_ms: i64,
    pub(crate) metadata_file: String,
}

impl SnapshotRef {
    pub(crate) fn branch(snapshot_id: i64) -> Self {
        Self {
            snapshot_id,
            kind: "branch".to_owned(),
            min_snapshots_to_keep: None,
            max_snapshot_age_ms: None,
            max_ref_age_ms: None,
        }
    }
}

impl Snapshot {
    /// `append`, `replace`, `overwrite` or `delete`.
    #[must_use]
    pub fn operation(&self) -> &str {
        self.summary.get("operation").map_or("", String::as_str)
    }
}

impl TableMetadata {
    /// Parses a metadata file, which may be compressed. `origin` names it in errors.
    pub(crate) fn parse(saved: &[u8], origin: &str) -> Result<Self> {
        #[derive(Deserialize)]
        struct Versioned {
            #[serde(rename = "format-version")]
            version: u64,
        }
        let (mut unpacked, mut json) = (Vec::new(), saved);
        if json.starts_with(&[0x1f, 0x8b]) {
            let mut gzip = flate2::read::GzDecoder::new(json).take(MAX_BYTES as u64);
            gzip.read_to_end(&mut unpacked)
                .map_err(|error| Error::damaged(origin, error))?;
            json = &unpacked;
        }
        let invalid = |error| Error::damaged(origin, format!("is not a table's metadata: {error}"));

        // A file of another version may not parse as a whole.
        let parsed = serde_json::from_slice::<Self>(json);
        let stated = parsed
            .as_ref()
            .ok()
            .and_then(|whole| whole.other.get("format-version")?.as_u64());
        let version = match stated {
            Some(version) => version,
            None => {
                serde_json::from_slice::<Versioned>(json)
                    .map_err(invalid)?
                    .version
            }
        };
        if version != 2 {
            return Err(Error::unsupported(
                format!(
                    "the table of {origin} has format version {version}, and logferry writes only version 2"
                ),
                if version < 2 {
                    "set the table's property 'format-version' to '2'"
                } else {
                    "Iceberg cannot lower a version: if nothing was written since the upgrade, drop the table without purging it, and register its last metadata file of version 2; otherwise load into a new table"
                },
            ));
        }

        let mut metadata = parsed.map_err(invalid)?;
        metadata.current_snapshot_id.take_if(|id| *id == -1);
        if let Some(id) = metadata.current_snapshot_id {
            metadata
                .refs
                .entry(MAIN.to_owned())
                .or_insert_with(|| SnapshotRef::branch(id));
        }
        let has_main = metadata.main_id().is_none() || metadata.main().is_some();
        match metadata.schema().is_ok() && has_main {
            true => Ok(metadata),
            false => Err(Error::damaged(
                origin,
                "lacks its current schema or snapshot",
            )),
        }
    }

    /// The id of the snapshot that readers see.
    #[must_use]
    pub fn main_id(&self) -> Option<i64> {
        self.refs.get(MAIN).map(|main| main.snapshot_id)
    }

    /// The snapshot that readers see.
    #[must_use]
    pub fn main(&self) -> Option<&Snapshot> {
        self.snapshot(self.main_id()?)
    }

    /// Finds a snapshot that has not expired.
    #[must_use]
    pub fn snapshot(&self, id: i64) -> Option<&Snapshot> {
        self.snapshots.iter().find(|one| one.snapshot_id == id)
    }

    /// A snapshot and its ancestors, as far as none of them has expired.
    pub fn ancestors(&self, newest: Option<i64>) -> impl Iterator<Item = &Snapshot> {
        let mut by_id: HashMap<_, _> = self
            .snapshots
            .iter()
            .map(|one| (one.snapshot_id, one))
            .collect();
        let first = newest.and_then(|id| by_id.remove(&id));
        std::iter::successors(first, move |child| by_id.remove(&child.parent_snapshot_id?))
    }

    /// The current schema.
    pub fn schema(&self) -> Result<&Schema> {
        let current = self
            .schemas
            .iter()
            .find(|schema| schema.schema_id == self.current_schema_id);
        current.ok_or_else(|| Error::damaged(&self.location, "has no current schema"))
    }

    /// Finds a partition spec by its id.
    pub fn spec(&self, id: i32) -> Result<&PartitionSpec> {
        let found = self.partition_specs.iter().find(|spec| spec.spec_id == id);
        found.ok_or_else(|| Error::damaged(&self.location, format!("has no partition spec {id}")))
    }

    /// Finds the partition spec with these fields.
    #[must_use]
    pub fn spec_like(&self, fields: &[PartitionField]) -> Option<&PartitionSpec> {
        self.partition_specs
            .iter()
            .find(|spec| spec.is_like(fields))
    }

    /// The types of a spec's values. Its columns may have been dropped.
    ///
    /// # Errors
    /// No schema has one of those columns.
    pub fn partition_types(&self, spec: &PartitionSpec) -> Result<Vec<Type>> {
        let schemas: Vec<_> = [self.schema()?]
            .into_iter()
            .chain(self.schemas.iter().rev())
            .collect();
        let type_of = |field: &PartitionField| {
            let source = schemas
                .iter()
                .find_map(|schema| schema.field(field.source_id));
            let missing = || {
                Error::damaged(
                    &self.location,
                    format!("has no column for the partition field `{}`", field.name),
                )
            };
            Ok(field.result_type(&source.ok_or_else(missing)?.field_type))
        };
        spec.fields.iter().map(type_of).collect()
    }

    /// Returns a property that is a number, or a boolean in any case.
    #[must_use]
    pub fn property<T: std::str::FromStr>(&self, key: &str) -> Option<T> {
        self.properties
            .get(key)?
            .trim()
            .to_ascii_lowercase()
            .parse()
            .ok()
    }

    /// Returns the URI of a path below the table's location.
    #[must_use]
    pub fn uri(&self, path: &str) -> String {
        format!("{}/{path}", self.location.trim_end_matches('/'))
    }
}
