//! A change to a table, in the terms of the REST protocol. The other catalogs apply it themselves.

mod layout;

use std::collections::{BTreeMap, HashSet};

use serde::Serialize;
use serde_json::{Map, Value, json};
use uuid::Uuid;

use crate::metadata::{
    MAIN, MetadataLogEntry, Snapshot, SnapshotLogEntry, SnapshotRef, TableMetadata,
};
use crate::partition::{PartitionField, PartitionSpec};
use crate::schema::Schema;
use crate::sort_order::{DEFAULT_KEY, ORDERS_KEY, SortField, SortOrder};

/// The id before that of a table's first partition field.
const BEFORE_PARTITION_IDS: i32 = 999;

/// The changes of one commit, and the state that they need.
#[derive(Debug, Serialize)]
pub struct Commit {
    requirements: Vec<Value>,
    updates: Vec<Update>,
    #[serde(skip)]
    pub(crate) now_ms: i64,
}

#[derive(Debug, Serialize)]
#[serde(
    tag = "action",
    rename_all = "kebab-case",
    rename_all_fields = "kebab-case"
)]
enum Update {
    AddSchema {
        schema: Schema,
        last_column_id: i32,
    },
    /// The id -1 stands for the schema that this commit adds.
    SetCurrentSchema {
        schema_id: i32,
    },
    AddSpec {
        spec: PartitionSpec,
    },
    /// The id -1 stands for the spec that this commit adds.
    SetDefaultSpec {
        spec_id: i32,
    },
    AddSortOrder {
        sort_order: SortOrder,
    },
    /// The id -1 stands for the order that this commit adds.
    SetDefaultSortOrder {
        sort_order_id: i32,
    },
    AddSnapshot {
        snapshot: Snapshot,
    },
    SetSnapshotRef {
        ref_name: &'static str,
        #[serde(flatten)]
        target: SnapshotRef,
    },
    RemoveSnapshotRef {
        ref_name: String,
    },
    RemoveSnapshots {
        snapshot_ids: [i64; 1],
    },
    SetProperties {
        updates: BTreeMap<String, String>,
    },
}

fn ref_requirement(name: &str, snapshot_id: Option<i64>) -> Value {
    json!({"type": "assert-ref-snapshot-id", "ref": name, "snapshot-id": snapshot_id})
}

impl Commit {
    /// Begins a commit that needs this table with its `main` where it is.
    #[must_use]
    pub fn on(base: &TableMetadata, now_ms: i64) -> Self {
        Self {
            requirements: vec![
                json!({"type": "assert-table-uuid", "uuid": base.table_uuid}),
                ref_requirement(MAIN, base.main_id()),
            ],
            updates: Vec::new(),
            // Java refuses a table whose times go back.
            now_ms: now_ms.max(base.last_updated_ms),
        }
    }

    /// Returns true if it changes nothing.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.updates.is_empty()
    }

    /// Replaces the schema, and fits the sort order and the partition spec to it.
    pub fn set_schema(&mut self, base: &TableMetadata, schema: Schema, last_column_id: i32) {
        let columns = schema.clone();
        self.switch_schema(base, schema, last_column_id);
        self.fit_layout(base, &columns);
    }

    fn switch_schema(&mut self, base: &TableMetadata, mut schema: Schema, last_column_id: i32) {
        self.requirements.extend([
            json!({"type": "assert-current-schema-id", "current-schema-id": base.current_schema_id}),
            json!({"type": "assert-last-assigned-field-id", "last-assigned-field-id": base.last_column_id}),
        ]);
        // A REST catalog ignores the addition of a schema that the table has had before.
        if let Some(known) = base
            .schemas
            .iter()
            .find(|known| known.fields == schema.fields)
        {
            self.updates.push(Update::SetCurrentSchema {
                schema_id: known.schema_id,
            });
            return;
        }
        schema.schema_id = base
            .schemas
            .iter()
            .map(|known| known.schema_id + 1)
            .max()
            .unwrap_or(0);
        self.updates.extend([
            Update::AddSchema {
                schema,
                last_column_id,
            },
            Update::SetCurrentSchema { schema_id: -1 },
        ]);
    }

    /// Adds a partition spec. With `is_default`, other writers use it too.
    pub fn add_spec(&mut self, base: &TableMetadata, fields: &[PartitionField], is_default: bool) {
        let last_id = base.last_partition_id;
        self.requirements
            .push(json!({"type": "assert-last-assigned-partition-id", "last-assigned-partition-id": last_id}));
        let spec = PartitionSpec::after(&base.partition_specs, last_id, fields);
        self.updates.push(Update::AddSpec { spec });
        self.updates
            .extend(is_default.then_some(Update::SetDefaultSpec { spec_id: -1 }));
    }

    /// Makes these fields the table's sort order, unless they are already.
    pub fn set_sort_order(&mut self, base: &TableMetadata, fields: Vec<SortField>) {
        let current = base.sort_order();
        if current.fields == fields {
            return;
        }
        self.requirements
            .push(json!({"type": "assert-default-sort-order-id", DEFAULT_KEY: current.order_id}));
        let known = base.sort_orders().find(|known| known.fields == fields);
        if known.is_none() {
            let next_id = base
                .sort_orders()
                .map(|known| known.order_id + 1)
                .max()
                .unwrap_or(1);
            let order_id = if fields.is_empty() { 0 } else { next_id };
            self.updates.push(Update::AddSortOrder {
                sort_order: SortOrder { order_id, fields },
            });
        }
        self.updates.push(Update::SetDefaultSortOrder {
            sort_order_id: known.map_or(-1, |known| known.order_id),
        });
    }

    /// Adds a snapshot and moves `main` to it.
    pub fn add_snapshot(&mut self, base: &TableMetadata, snapshot: Snapshot) {
        let main = base.refs.get(MAIN).cloned();
        let mut target = main.unwrap_or_else(|| SnapshotRef::branch(0));
        target.snapshot_id = snapshot.snapshot_id;
        self.updates.extend([
            Update::AddSnapshot { snapshot },
            Update::SetSnapshotRef {
                ref_name: MAIN,
                target,
            },
        ]);
    }

    /// Removes branches, tags and snapshots, provided that no ref has moved.
    pub fn expire(&mut self, base: &TableMetadata, refs: &[String], snapshot_ids: Vec<i64>) {
        let others = base.refs.iter().filter(|(name, _)| *name != MAIN);
        self.requirements
            .extend(others.map(|(name, target)| ref_requirement(name, Some(target.snapshot_id))));
        let refs = refs.iter().cloned();
        self.updates
            .extend(refs.map(|ref_name| Update::RemoveSnapshotRef { ref_name }));
        // Iceberg 1.8 takes only one id in each update.
        self.updates.extend(
            snapshot_ids
                .into_iter()
                .map(|id| Update::RemoveSnapshots { snapshot_ids: [id] }),
        );
    }

    /// Sets the properties whose values differ from the table's.
    pub fn set_properties(&mut self, base: &TableMetadata, mut updates: BTreeMap<String, String>) {
        updates.retain(|key, value| base.properties.get(key) != Some(value));
        if !updates.is_empty() {
            self.updates.push(Update::SetProperties { updates });
        }
    }

    /// Returns the metadata with the updates so far, for a snapshot that the same commit adds.
    #[must_use]
    pub fn preview(&self, base: &TableMetadata) -> TableMetadata {
        let mut table = base.clone();
        let mut removed = HashSet::new();
        for update in &self.updates {
            update.apply(&mut table, &mut removed, self.now_ms);
        }
        remove_snapshots(&mut table, &removed);
        table
    }

    /// Returns the metadata after this commit, and the earlier metadata files that its log no longer lists.
    pub(crate) fn apply(
        &self,
        base: &TableMetadata,
        base_uri: &str,
    ) -> (TableMetadata, Vec<String>) {
        let mut table = self.preview(base);
        layout::free_column_names(&mut table);
        table.metadata_log.push(MetadataLogEntry {
            timestamp_ms: base.last_updated_ms,
            metadata_file: base_uri.to_owned(),
        });
        table.last_updated_ms = self.now_ms;
        let kept = table
            .property("write.metadata.previous-versions-max")
            .unwrap_or(100_usize)
            .max(1);
        let dropped = table
            .metadata_log
            .drain(..table.metadata_log.len().saturating_sub(kept));
        let dropped = dropped.map(|entry| entry.metadata_file).collect();
        (table, dropped)
    }
}

impl Update {
    /// It only collects the `removed` snapshots, so that thousands take one pass.
    fn apply(&self, table: &mut TableMetadata, removed: &mut HashSet<i64>, now_ms: i64) {
        match self {
            Self::AddSchema {
                schema,
                last_column_id,
            } => {
                table.schemas.push(schema.clone());
                table.last_column_id = *last_column_id;
            }
            Self::SetCurrentSchema {
                schema_id: id @ 0..,
            } => table.current_schema_id = *id,
            Self::SetCurrentSchema { .. } => {
                table.current_schema_id = table.schemas.last().map_or(0, |schema| schema.schema_id);
            }
            Self::AddSpec { spec } => {
                let ids = spec.fields.iter().map(|field| field.field_id);
                table.last_partition_id = ids.fold(table.last_partition_id, i32::max);
                table.partition_specs.push(spec.clone());
            }
            Self::SetDefaultSpec { spec_id: id @ 0.. } => table.default_spec_id = *id,
            Self::SetDefaultSpec { .. } => {
                table.default_spec_id = table.partition_specs.last().map_or(0, |spec| spec.spec_id);
            }
            Self::AddSortOrder { sort_order } => {
                if let Value::Array(orders) =
                    table.other.entry(ORDERS_KEY).or_insert_with(|| json!([]))
                {
                    orders.push(json!(sort_order));
                }
            }
            Self::SetDefaultSortOrder { sort_order_id } => {
                let added = table.sort_orders().last().filter(|_| *sort_order_id < 0);
                let id = added.map_or(*sort_order_id, |added| added.order_id);
                table.other.insert(DEFAULT_KEY.to_owned(), id.into());
            }
            Self::AddSnapshot { snapshot } => {
                table.last_sequence_number = snapshot.sequence_number;
                table.snapshots.push(snapshot.clone());
            }
            Self::SetSnapshotRef { ref_name, target } => {
                table.current_snapshot_id = Some(target.snapshot_id);
                table.snapshot_log.push(SnapshotLogEntry {
                    timestamp_ms: now_ms,
                    snapshot_id: target.snapshot_id,
                });
                table.refs.insert((*ref_name).to_owned(), target.clone());
            }
            Self::RemoveSnapshotRef { ref_name } => drop(table.refs.remove(ref_name)),
            Self::RemoveSnapshots { snapshot_ids } => removed.extend(snapshot_ids),
            Self::SetProperties { updates } => table.properties.extend(updates.clone()),
        }
    }
}

fn remove_snapshots(table: &mut TableMetadata, ids: &HashSet<i64>) {
    table
        .snapshots
        .retain(|snapshot| !ids.contains(&snapshot.snapshot_id));
    // With a gap in the log, a query for a past time would see the wrong snapshot.
    let last_removed = table
        .snapshot_log
        .iter()
        .rposition(|entry| ids.contains(&entry.snapshot_id));
    table
        .snapshot_log
        .drain(..last_removed.map_or(0, |at| at + 1));
    for key in ["statistics", "partition-statistics"] {
        if let Some(Value::Array(files)) = table.other.get_mut(key) {
            let id_of = |file: &Value| file.get("snapshot-id")?.as_i64();
            files.retain(|file| !id_of(file).is_some_and(|id| ids.contains(&id)));
        }
    }
}

/// A table to create.
#[derive(Debug, Clone, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct NewTable {
    pub(crate) location: String,
    schema: Schema,
    partition_spec: PartitionSpec,
    pub(crate) properties: BTreeMap<String, String>,
    #[serde(skip)]
    now_ms: i64,
}

impl NewTable {
    /// Describes a table. A catalog may give the columns other ids.
    #[must_use]
    pub fn new(
        location: String,
        schema: Schema,
        partition: &[PartitionField],
        properties: BTreeMap<String, String>,
        now_ms: i64,
    ) -> Self {
        Self {
            location,
            schema,
            partition_spec: PartitionSpec::after(&[], BEFORE_PARTITION_IDS, partition),
            properties,
            now_ms,
        }
    }

    pub(crate) fn metadata(&self) -> TableMetadata {
        let partition_ids = self
            .partition_spec
            .fields
            .iter()
            .map(|field| field.field_id);
        let fixed = [
            ("format-version", json!(2)),
            (DEFAULT_KEY, json!(0)),
            (ORDERS_KEY, json!([SortOrder::default()])),
        ];
        TableMetadata {
            table_uuid: Uuid::new_v4(),
            location: self.location.clone(),
            last_sequence_number: 0,
            last_updated_ms: self.now_ms,
            last_column_id: self
                .schema
                .all_fields()
                .map(|field| field.id)
                .max()
                .unwrap_or(0),
            current_schema_id: self.schema.schema_id,
            schemas: vec![self.schema.clone()],
            default_spec_id: self.partition_spec.spec_id,
            partition_specs: vec![self.partition_spec.clone()],
            last_partition_id: partition_ids.fold(BEFORE_PARTITION_IDS, i32::max),
            properties: self.properties.clone(),
            current_snapshot_id: None,
            refs: BTreeMap::new(),
            snapshots: Vec::new(),
            snapshot_log: Vec::new(),
            metadata_log: Vec::new(),
            other: Map::from_iter(fixed.map(|(key, value)| (key.to_owned(), value))),
        }
    }
}
