//! The rules of a table's owner for its files: the partitioning, and the forms of UUIDs and times.

use std::collections::HashMap;
use std::sync::Arc;

use arrow_array::cast::AsArray;
use arrow_array::{ArrayRef, RecordBatch, TimestampMillisecondArray};
use arrow_schema::{DataType, Field, Fields, Schema, SchemaRef};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::assign::{Assignment, MAX_SEGMENT_BYTES};
use super::directories::escape_into;
use super::transforms::{Scalar, Transform};
use crate::columns::{TableSchema, nested_array};
use crate::conform::field_id;

/// The metadata by which Arrow marks a column of UUIDs.
#[doc(hidden)]
pub const UUID_MARK: (&str, &str) = ("ARROW:extension:name", "arrow.uuid");

/// The ways in which a table's files differ from what the job alone would write.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[non_exhaustive]
pub struct OwnerRules {
    /// The partition fields that replace the keys of the job's grouping.
    pub partitioning: Option<Vec<PartitionRule>>,
    /// The field ids of the columns of text that are stored as UUIDs.
    pub uuid_ids: Vec<i32>,
    /// True if the table has made inferred columns timestamps. Their numbers count milliseconds, as elsewhere in Kafka.
    pub has_epoch_millis: bool,
    /// True if the table has made inferred columns text. They take any other value as its JSON.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_lenient_text: bool,
}

/// One field of a table's partition spec.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct PartitionRule {
    /// Its name.
    pub name: String,
    /// The id of the field that it is computed from.
    pub source_id: i32,
    /// Its function, such as `bucket[4]`.
    pub transform: String,
}

/// Returns true if a partition transform gives a column's value, or its beginning.
#[doc(hidden)]
pub fn reveals_values(transform: &str) -> bool {
    transform == "identity" || transform.starts_with("truncate")
}

impl OwnerRules {
    /// Returns true if the job alone decides.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.partitioning.is_none()
            && self.uuid_ids.is_empty()
            && !self.has_epoch_millis
            && !self.has_lenient_text
    }

    /// Returns true if partitions show the values of columns. Those stay out of paths, where no erasure could reach them.
    pub fn reveals_values(&self) -> bool {
        self.partitioning
            .iter()
            .flatten()
            .any(|rule| reveals_values(&rule.transform))
    }

    /// Returns the positions of the stored columns that partitions are computed from.
    pub fn source_columns(&self, stored: &Fields) -> Vec<usize> {
        self.partitioning
            .iter()
            .flatten()
            .filter_map(|rule| find(stored, rule.source_id)?.0.first().copied())
            .collect()
    }

    /// Returns the partition of the first of some stored rows, as a directory.
    pub fn directory_of(&self, rows: &RecordBatch) -> Option<String> {
        let levels = self
            .partitioning
            .iter()
            .flatten()
            .map(|rule| PartitionLevel::new(rule, rows.schema_ref().fields()).ok());
        let levels: Vec<_> = levels
            .collect::<Option<_>>()
            .filter(|_| rows.num_rows() > 0)?;
        let partition = levels
            .iter()
            .map(|level| level.value(nested_array(rows.columns(), &level.positions), 0));
        directory(&levels, &Vec::from_iter(partition)).ok()
    }

    /// Returns the columns of the files.
    #[must_use]
    pub fn file_schema(&self, schema: &TableSchema, field_ids: &[i32]) -> SchemaRef {
        let plain = schema.table_arrow(field_ids);
        let stored = plain.fields().iter().map(|field| {
            let mut field = Field::clone(field);
            if field_id(&field).is_some_and(|id| self.uuid_ids.contains(&id)) {
                field.set_data_type(DataType::FixedSizeBinary(16));
                field
                    .metadata_mut()
                    .insert(UUID_MARK.0.to_owned(), UUID_MARK.1.to_owned());
            }
            field
        });
        Arc::new(Schema::new(Fields::from_iter(stored)))
    }

    /// Checks that files with these columns can be partitioned.
    ///
    /// # Errors
    /// Names a transform that logferry lacks.
    pub fn check(&self, schema: &TableSchema, field_ids: &[i32]) -> Result<(), String> {
        OwnerPartitioner::new(self, schema, field_ids).map(drop)
    }
}

/// Applies [`OwnerRules`] to decoded rows.
#[derive(Debug, Default)]
pub(crate) struct OwnerPartitioner {
    levels: Option<Vec<PartitionLevel>>,
    /// The names and the places of the columns of UUIDs.
    uuids: Vec<(String, usize)>,
}

#[derive(Debug)]
struct PartitionLevel {
    name: String,
    transform: Transform,
    /// The place among the decoded columns, which the event time follows, and in structs. Empty if the job lacks the field.
    positions: Vec<usize>,
    is_uuid: bool,
}

impl PartitionLevel {
    fn new(rule: &PartitionRule, stored: &Fields) -> Result<Self, String> {
        let (positions, source) =
            find(stored, rule.source_id).unwrap_or((Vec::new(), &DataType::Null));
        let PartitionRule {
            name, transform, ..
        } = rule;
        let unknown =
            || format!("logferry lacks the transform `{transform}` of {source} for `{name}`");
        Ok(Self {
            name: name.clone(),
            transform: Transform::parse(transform, source).ok_or_else(unknown)?,
            positions,
            is_uuid: *source == DataType::FixedSizeBinary(16),
        })
    }

    fn value<'a>(&self, source: Option<&'a ArrayRef>, row: usize) -> Option<Scalar<'a>> {
        self.transform
            .apply(source.map_or(Scalar::Null, |values| Scalar::at(values, row, self.is_uuid)))
    }
}

fn find(fields: &Fields, id: i32) -> Option<(Vec<usize>, &DataType)> {
    fields
        .iter()
        .enumerate()
        .find_map(|(at, field)| match field.data_type() {
            own if field_id(field) == Some(id) => Some((vec![at], own)),
            DataType::Struct(inner) => {
                find(inner, id).map(|(rest, found)| ([vec![at], rest].concat(), found))
            }
            _ => None,
        })
}

impl OwnerPartitioner {
    pub(crate) fn new(
        rules: &OwnerRules,
        schema: &TableSchema,
        field_ids: &[i32],
    ) -> Result<Self, String> {
        if rules.is_empty() {
            return Ok(Self::default());
        }
        let (stored, order) = (
            rules.file_schema(schema, field_ids),
            schema.file_positions(),
        );
        let decoded = |at: usize| order.get(at).copied().unwrap_or(at);
        let level = |rule: &PartitionRule| {
            let mut level = PartitionLevel::new(rule, stored.fields())?;
            level
                .positions
                .iter_mut()
                .take(1)
                .for_each(|at| *at = decoded(*at));
            Ok::<_, String>(level)
        };
        let uuids = stored
            .fields()
            .iter()
            .enumerate()
            .filter(|(_, field)| field.metadata().contains_key(UUID_MARK.0));
        Ok(Self {
            levels: rules
                .partitioning
                .as_ref()
                .map(|all| all.iter().map(level).collect())
                .transpose()?,
            uuids: uuids
                .map(|(at, field)| (field.name().clone(), decoded(at)))
                .collect(),
        })
    }

    /// Rejects the rows that the table cannot hold, and puts the others into its partitions.
    pub(crate) fn reassign(&self, columns: &[ArrayRef], assignment: &mut Assignment) {
        for (name, at) in &self.uuids {
            let texts = columns
                .get(*at)
                .and_then(|column| column.as_string_opt::<i32>())
                .into_iter()
                .flatten()
                .enumerate();
            let invalid =
                texts.filter_map(|(row, text)| Uuid::try_parse(text?).is_err().then_some(row));
            assignment.reject_all(invalid.collect(), &|| {
                format!("column `{name}` is a uuid in the table, and this value is none")
            });
        }
        let Some(levels) = &self.levels else { return };
        let columns = [
            columns,
            &[Arc::new(TimestampMillisecondArray::from_iter(
                &assignment.event_time_ms,
            )) as ArrayRef],
        ]
        .concat();
        let sources = Vec::from_iter(
            levels
                .iter()
                .map(|level| nested_array(&columns, &level.positions)),
        );
        let (mut known, mut partition) = (HashMap::new(), Vec::new());
        assignment.directories.clear();
        for (row, group) in assignment
            .group_of_row
            .iter_mut()
            .enumerate()
            .filter(|(_, group)| **group != Assignment::REJECTED)
        {
            partition.clear();
            partition.extend(
                levels
                    .iter()
                    .zip(&sources)
                    .map(|(level, source)| level.value(*source, row)),
            );
            *group = match known
                .get(&partition)
                .copied()
                .ok_or_else(|| directory(levels, &partition))
            {
                Ok(number) => number,
                Err(Ok(new)) => {
                    let number = u32::try_from(known.len()).unwrap_or(Assignment::REJECTED);
                    assignment.directories.push(new.into());
                    known.insert(partition.clone(), number);
                    number
                }
                Err(Err(reason)) => {
                    assignment.rejects.push((row, reason));
                    Assignment::REJECTED
                }
            };
        }
        assignment.rejects.sort_by_key(|(row, _)| *row);
    }
}

fn directory(
    levels: &[PartitionLevel],
    partition: &[Option<Scalar<'_>>],
) -> Result<String, String> {
    let segments = levels
        .iter()
        .zip(partition)
        .map(|(PartitionLevel { name, .. }, value)| {
            let mut segment = String::new();
            escape_into(name, &mut segment);
            segment.push('=');
            value
                .ok_or_else(|| {
                    format!("the value is beyond the range of the partition field `{name}`")
                })?
                .write(&mut segment);
            Some(segment)
                .filter(|segment| segment.len() <= MAX_SEGMENT_BYTES)
                .ok_or_else(|| {
                    format!(
                        "the directory for `{name}` would need more than {MAX_SEGMENT_BYTES} bytes"
                    )
                })
        });
    Ok(segments.collect::<Result<Vec<_>, String>>()?.join("/"))
}
