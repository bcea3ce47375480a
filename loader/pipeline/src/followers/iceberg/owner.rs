//! Gives the next run the types and the partitioning that a table's owner has set.

use loader_iceberg::metadata::TableMetadata;
use loader_iceberg::partition::PartitionField;
use loader_iceberg::schema::{Field, Type};
use loader_rows::columns::{Column, ColumnType, TableSchema};
use loader_rows::conform::field_id;
use loader_rows::decode::ValueFormat;
use loader_rows::partitioner::{EventTimeSource, Grouping, PartitionRule};

use crate::job::{JobConfig, StartAt};

/// The property of a table that logferry has not created: the last field id that it had then.
pub(super) const ADOPTED_KEY: &str = "logferry.adopted";

fn named<'a>(fields: &'a [Field], name: &str) -> Option<&'a Field> {
    fields.iter().find(|field| field.name == name).or_else(|| {
        fields
            .iter()
            .find(|field| field.name.to_lowercase() == name.to_lowercase())
    })
}

/// Returns true if neither the job nor the records state all types.
pub(super) fn decides_types(job: &JobConfig, format: &ValueFormat) -> bool {
    (!job.declares_columns() || job.extends_declared_columns())
        && matches!(format, ValueFormat::Json | ValueFormat::Lines(_))
}

/// Gives an inferred column the type that the table has for it. `earlier` are the last run's fields at that level. Of
/// those, only the ones that inference or the owner has widened change.
/// The fields up to `adopted_id` are known to be the owner's.
pub(super) fn take_type(column: &mut Column, table: &[Field], earlier: &[Field], adopted_id: i32) {
    if let Some(stored) = named(table, &column.name) {
        take_type_of(column, stored, named(earlier, &column.name), adopted_id);
    }
}

fn take_type_of(column: &mut Column, stored: &Field, earlier: Option<&Field>, adopted_id: i32) {
    use ColumnType as C;
    let inner = earlier.map_or(&[][..], |field| field.field_type.children());
    column.nullable &= !(stored.required && earlier.is_none_or(|field| field.required));
    let is_pinned = earlier.is_some_and(|field| {
        let stays_narrow = field.field_type == stored.field_type
            && matches!(stored.field_type, Type::Int | Type::Float);
        let is_widened = field.field_type != stored.field_type
            && field.field_type.promotes_to(&stored.field_type);
        !stays_narrow && !is_widened
    });
    let take_item_type = |item: &mut Column| {
        if let Some(stored) = stored.field_type.children().last() {
            take_type_of(item, stored, inner.last(), adopted_id);
        }
    };
    column.column_type = match (&mut column.column_type, &stored.field_type) {
        (C::Struct(columns), Type::Struct(fields)) => {
            return columns
                .iter_mut()
                .for_each(|column| take_type(column, fields, inner, adopted_id));
        }
        (C::List(item), Type::List(_)) | (C::Map(item), Type::Map(_)) => {
            return take_item_type(item);
        }
        _ if is_pinned => return,
        (C::Struct(_), Type::Map(fields))
            if fields
                .first()
                .is_some_and(|key| key.field_type == Type::String) =>
        {
            let mut item = column.clone();
            (item.name, item.field, item.column_type) = ("value".to_owned(), None, C::String);
            take_item_type(&mut item);
            C::Map(item.into())
        }
        (C::Json, Type::String) if stored.id <= adopted_id => C::String,
        (C::Struct(_) | C::List(_) | C::Map(_) | C::Json, Type::String) => C::Json,
        (_, Type::String | Type::Uuid) => C::String,
        (_, Type::Boolean) => C::Boolean,
        (_, Type::Int) => C::Int32,
        (_, Type::Long) => C::Int64,
        (_, Type::Float) => C::Float32,
        (_, Type::Double) => C::Float64,
        (_, &Type::Decimal(precision, scale)) => C::Decimal { precision, scale },
        (_, Type::Date) => C::Date,
        (_, Type::Binary) => C::Binary,
        (C::Int64 | C::TimeMs, Type::Time) => C::TimeMs,
        (_, Type::Timestamptz) => C::TimestampUs,
        (_, Type::Timestamp) => C::LocalTimestampUs,
        (_, Type::Time) => C::TimeUs,
        _ => return,
    };
}

/// Returns true if the table has given one of these types to a column that the job has inferred otherwise.
pub(super) fn has_imposed(
    types: &[ColumnType],
    inferred: &TableSchema,
    fitted: &TableSchema,
) -> bool {
    let count = |schema: &TableSchema| {
        schema
            .columns
            .iter()
            .flat_map(|column| column.column_type.leaves())
            .filter(|leaf| types.contains(leaf))
            .count()
    };
    count(fitted) > count(inferred)
}

/// Returns the table's partitioning, unless the job's `own` fields apply. `used_own` is true if the last run had those.
pub(super) fn partitioning(
    table: &TableMetadata,
    own: &[PartitionField],
    used_own: bool,
) -> Option<Vec<PartitionRule>> {
    let default = table
        .spec(table.default_spec_id)
        .ok()
        .filter(|spec| !spec.is_like(own))?;
    // Version 0.8.0 added its spec beside the owner's. Such a table goes on with it until the owner adds another.
    if used_own
        && table
            .spec_like(own)
            .is_some_and(|spec| spec.spec_id > default.spec_id)
        && !table.properties.contains_key(ADOPTED_KEY)
    {
        return None;
    }
    Some(
        default
            .fields
            .iter()
            .map(|field| {
                let mut rule = PartitionRule::default();
                (rule.name, rule.source_id, rule.transform) =
                    (field.name.clone(), field.source_id, field.transform.clone());
                rule
            })
            .collect(),
    )
}

/// Returns true if each file covers a bounded span of event times.
pub(super) fn is_by_event_time(
    rules: &[PartitionRule],
    grouping: &Grouping,
    schema: &TableSchema,
    field_ids: &[i32],
) -> bool {
    let first = match grouping.event_time.first() {
        Some(EventTimeSource::Column { column, .. }) => column,
        _ => "_timestamp",
    };
    let stored = schema.table_arrow(field_ids);
    let source = schema
        .key_field(first, &stored)
        .or_else(|| stored.field_with_name(first).ok().cloned());
    let times = [
        source.as_ref().and_then(field_id),
        field_ids.last().copied(),
    ];
    rules.iter().any(|rule| {
        times.contains(&Some(rule.source_id))
            && ["identity", "year", "month", "day", "hour"].contains(&&*rule.transform)
    })
}

/// Warns if a first load continues Iceberg's own sink by its consumer group, which may be ahead of the table.
pub(super) fn warn_of_sink(job: &JobConfig, table: &TableMetadata) {
    if matches!(job.source.start, StartAt::Group(_))
        && table
            .snapshots
            .iter()
            .any(|snapshot| snapshot.summary.contains_key("kafka.connect.commit-id"))
    {
        tracing::warn!(
            "Iceberg's sink for Kafka Connect has written this table; if its last commit failed, its group is ahead of the table, and the records in between will be missing; see `logferry docs takeover`"
        );
    }
}
