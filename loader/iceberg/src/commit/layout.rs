//! Keeps a table's sort order and partition specs valid when its columns change.
//!
//! Other engines may set both. Java's Iceberg refuses to open a table if the default order or spec uses a column that the
//! current schema lacks, or if a field of any spec has the name of a column that is not its source.

use serde_json::json;

use super::{Commit, Update};
use crate::metadata::TableMetadata;
use crate::partition::PartitionField;
use crate::schema::Schema;
use crate::sort_order::SortField;

impl Commit {
    /// Repairs an order or a spec that has already lost a column, as earlier releases could leave it.
    pub fn mend_layout(&mut self, base: &TableMetadata) {
        let sets_schema = |update: &Update| matches!(update, Update::SetCurrentSchema { .. });
        if let Ok(schema) = base.schema()
            && !self.updates.iter().any(sets_schema)
        {
            self.fit_layout(base, schema);
        }
    }

    /// Takes the columns that `schema` lacks out of the default order and spec.
    pub(super) fn fit_layout(&mut self, base: &TableMetadata, schema: &Schema) {
        let order = base.sort_order().fields.into_iter();
        let fitted = order.filter_map(|field| follow_column(field, base, schema));
        self.set_sort_order(base, fitted.collect());

        let Ok(spec) = base.spec(base.default_spec_id) else {
            return;
        };
        let has_source = |field: &&PartitionField| schema.field(field.source_id).is_some();
        let kept = Vec::from_iter(spec.fields.iter().filter(has_source).cloned());
        if kept.len() == spec.fields.len() {
            return;
        }
        self.requirements
            .push(json!({"type": "assert-default-spec-id", "default-spec-id": spec.spec_id}));
        match base.spec_like(&kept) {
            Some(known) => self.updates.push(Update::SetDefaultSpec {
                spec_id: known.spec_id,
            }),
            None => self.add_spec(base, &kept, true),
        }
    }
}

/// Returns a field of the order for the columns of `schema`. It passes to a column that has replaced its own, unless it
/// has a transform, which may not suit the new type.
fn follow_column(mut field: SortField, base: &TableMetadata, schema: &Schema) -> Option<SortField> {
    if schema.field(field.source_id).is_some() {
        return Some(field);
    }
    let mut earlier = base.schemas.iter().rev();
    let path = earlier.find_map(|schema| schema.path_of(field.source_id))?;
    let successor = schema.field_at(&path)?;
    field.source_id = successor.id;
    (field.transform == "identity" && successor.field_type.children().is_empty()).then_some(field)
}

/// Renames the partition fields whose names now belong to other columns. Files know these fields only by their ids.
///
/// The REST protocol has no such update, so there the catalog decides whether it accepts the schema.
pub(super) fn free_column_names(table: &mut TableMetadata) {
    let Ok(schema) = table.schema().cloned() else {
        return;
    };
    let specs = table.partition_specs.iter_mut();
    for field in specs.flat_map(|spec| &mut spec.fields) {
        while (schema.field_at(&field.name)).is_some_and(|column| column.id != field.source_id) {
            field.name = format!("{}_{}", field.name, field.field_id);
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;

    /// Returns a table with the columns `a` and `b`, which is sorted by both and partitioned by `b`.
    fn table() -> TableMetadata {
        let by = |id| json!({"source-id": id, "transform": "identity", "direction": "desc", "null-order": "nulls-last"});
        let partition =
            json!({"source-id": 2, "field-id": 1000, "name": "b", "transform": "identity"});
        serde_json::from_value(json!({
            "table-uuid": uuid::Uuid::nil(), "location": "/t", "last-sequence-number": 0, "last-updated-ms": 0,
            "last-column-id": 2, "current-schema-id": 0, "schemas": [schema(&[("a", 1), ("b", 2)])],
            "default-spec-id": 1, "last-partition-id": 1000,
            "partition-specs": [{"spec-id": 0, "fields": []}, {"spec-id": 1, "fields": [partition]}],
            "default-sort-order-id": 1, "sort-orders": [{"order-id": 1, "fields": [by(2), by(1)]}],
        }))
        .unwrap()
    }

    fn schema(columns: &[(&str, i32)]) -> Schema {
        let field = |(name, id): &(&str, i32)| json!({"id": id, "name": name, "required": false, "type": "long"});
        let fields = Value::from_iter(columns.iter().map(field));
        serde_json::from_value(json!({"type": "struct", "fields": fields})).unwrap()
    }

    /// Returns the columns of the order, the default spec, and the name of the partition field.
    fn layout_after(commit: &Commit, base: &TableMetadata) -> (Vec<i32>, i32, String) {
        let (table, _) = commit.apply(base, "");
        let order = table.sort_order().fields;
        (
            order.iter().map(|field| field.source_id).collect(),
            table.default_spec_id,
            table.partition_specs[1].fields[0].name.clone(),
        )
    }

    #[test]
    fn the_order_and_the_spec_follow_added_dropped_and_replaced_columns() {
        for (columns, order, spec, name) in [
            (&[("a", 1), ("b", 2), ("c", 3)][..], &[2, 1][..], 1, "b"),
            (&[("a", 1)], &[1], 0, "b"),
            (&[("a", 1), ("b", 3)], &[3, 1], 0, "b_1000"),
            (&[("c", 3)], &[], 0, "b"),
        ] {
            let (base, expected) = (table(), (order.to_vec(), spec, name.to_owned()));
            let mut commit = Commit::on(&base, 0);
            commit.set_schema(&base, schema(columns), 3);
            assert_eq!(layout_after(&commit, &base), expected, "{columns:?}");
        }
    }

    #[test]
    fn only_a_table_that_has_lost_a_column_of_its_layout_is_mended() {
        let mut base = table();
        let mut commit = Commit::on(&base, 0);
        commit.mend_layout(&base);
        assert!(commit.is_empty());

        base.schemas[0].fields.pop();
        commit.mend_layout(&base);
        assert_eq!(layout_after(&commit, &base), (vec![1], 0, "b".to_owned()));
    }
}
