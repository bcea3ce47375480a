//! Columns for Avro schemas.
//!
//! Every column is nullable, whatever the schema says: a later version may lack the field or make it optional.

use std::collections::{HashMap, HashSet};

use broker_avro::logical::{DURATION_PARTS, Decimal, Logical, Unit};
use broker_avro::schema::{Field, Kind, Schema, Type, TypeId, short_name};
use thiserror::Error;

use super::check::{MAX_COLUMNS, widens};
use super::grow::Names;
use super::text::MAX_TYPE_DEPTH;
use super::{Column, ColumnType, ELEMENT, TableSchema, VALUE};

/// The column that holds each record's type, if there are several.
pub const TYPE: &str = "_type";
/// The field that stands for the full name of a record's type. No Avro field can have this name.
pub const TYPE_FIELD: &str = "@type";

/// The reason that an Avro schema has no columns.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum NoColumns {
    /// A record contains itself.
    #[error("the record `{0}` contains itself, which columns cannot do")]
    Recursive(String),
    /// The schema expands to too many fields.
    #[error("the schema has more than {MAX_COLUMNS} fields")]
    TooWide,
}

/// Returns the types of the rows that a schema describes: its record, or the records of its union. Returns `None`
/// for any other schema, whose whole value goes into the column [`VALUE`].
pub(crate) fn root_records(schema: &Schema) -> Option<Vec<TypeId>> {
    let branches = schema.value_branches(schema.root());
    let is_record = |id: &TypeId| matches!(schema.get(*id).kind, Kind::Record(..));
    branches.iter().all(is_record).then_some(branches)
}

/// Returns the full names of the types of the rows that a schema describes.
#[must_use]
pub fn record_types(schema: &Schema) -> Vec<String> {
    let roots = root_records(schema).unwrap_or_else(|| vec![schema.root()]);
    let label = |id: TypeId| schema.get(id).kind.label().to_owned();
    roots.into_iter().map(label).collect()
}

/// Returns true if `types` allows rows of this type. As in Avro's own resolution, namespaces do not count.
#[must_use]
pub fn is_among(types: &[String], label: &str) -> bool {
    types.is_empty() || types.iter().any(|own| short_name(own) == short_name(label))
}

/// Returns the name of the struct field for a branch of a union, and its name if another branch has the same.
pub(crate) fn member_names(kind: &Kind) -> (&str, String) {
    (short_name(kind.label()), kind.label().replace('.', "_"))
}

pub(crate) fn duration_type() -> ColumnType {
    let part = |name| Column::new(name, ColumnType::Int64);
    ColumnType::Struct(DURATION_PARTS.map(part).into())
}

/// The fields of several schemas, united by name.
#[derive(Debug, Default)]
pub struct AvroColumns(Vec<Column>);

impl AvroColumns {
    /// Adds the fields of the schema's records that are among `types`. If a field's types conflict, this schema's
    /// wins, so add the newest schema last.
    ///
    /// # Errors
    /// See [`NoColumns`]; nothing is added then.
    pub fn add(&mut self, schema: &Schema, types: &[String]) -> Result<(), NoColumns> {
        let mut mapper = Mapper {
            schema,
            open: Vec::new(),
            room: MAX_COLUMNS,
        };
        let is_wanted = |id: &TypeId| is_among(types, schema.get(*id).kind.label());
        let mut found = Vec::new();
        match root_records(schema) {
            Some(records) => {
                for id in records.into_iter().filter(is_wanted) {
                    found.push(mapper.fields(id, 0)?);
                }
            }
            None if is_wanted(&schema.root()) => {
                found.push(
                    mapper
                        .column(VALUE, schema.root(), 0)?
                        .into_iter()
                        .collect(),
                );
            }
            None => {}
        }
        for columns in found {
            let new = merge(&mut self.0, columns, false);
            self.0.extend(new);
        }
        Ok(())
    }

    fn with_type_column(mut self, base: &TableSchema) -> Vec<Column> {
        if base.record_types.len() > 1 {
            let mut column = Column::new(TYPE, ColumnType::String);
            column.field = Some(TYPE_FIELD.to_owned());
            self.0.insert(0, column);
        }
        self.0
    }

    /// Returns `base` with exactly these columns.
    #[must_use]
    pub fn replacing<'k>(
        self,
        base: &TableSchema,
        partition_keys: impl IntoIterator<Item = &'k str>,
    ) -> TableSchema {
        let mut columns = self.with_type_column(base);
        let empty = TableSchema {
            columns: Vec::new(),
            ..base.clone()
        };
        Names::of(&empty, partition_keys).give_to(&mut columns);
        TableSchema { columns, ..empty }
    }

    /// Returns `pinned` with a rest column, with new columns for new fields, and with its columns widened where
    /// these need it. As for JSON, a struct gains no fields.
    #[must_use]
    pub fn growing<'k>(
        self,
        pinned: &TableSchema,
        partition_keys: impl IntoIterator<Item = &'k str>,
    ) -> TableSchema {
        let mut widened = pinned.clone();
        let new = merge(&mut widened.columns, self.with_type_column(pinned), true);
        widened.grown_by(new, partition_keys)
    }
}

/// Merges each of `new` into the column that reads the same field, and returns the ones that have none.
fn merge(old: &mut [Column], new: Vec<Column>, is_pinned: bool) -> Vec<Column> {
    let by_key = |column: &'_ Column| column.json_key().to_owned();
    let mut old: HashMap<_, _> = old
        .iter_mut()
        .map(|column| (by_key(column), column))
        .collect();
    let mut others = Vec::new();
    for column in new {
        match old.get_mut(column.json_key()) {
            Some(known) => merge_type(&mut known.column_type, column.column_type, is_pinned),
            None => others.push(column),
        }
    }
    others
}

fn merge_type(old: &mut ColumnType, new: ColumnType, is_pinned: bool) {
    match (&mut *old, new) {
        (ColumnType::List(old), ColumnType::List(new))
        | (ColumnType::Map(old), ColumnType::Map(new)) => {
            merge_type(&mut old.column_type, new.column_type, is_pinned);
        }
        (ColumnType::Struct(fields), ColumnType::Struct(new)) => {
            let new = merge(fields, new, is_pinned);
            if !is_pinned {
                fields.extend(new);
                *old = struct_of(std::mem::take(fields));
            }
        }
        (old, new) if widens(old, &new) || !(is_pinned || widens(&new, old)) => *old = new,
        _ => {}
    }
}

/// Returns a struct, or `json` if Parquet or Hive could not hold that struct.
fn struct_of(fields: Vec<Column>) -> ColumnType {
    let mut names = HashSet::new();
    if !fields.is_empty()
        && fields
            .iter()
            .all(|field| names.insert(field.name.to_lowercase()))
    {
        ColumnType::Struct(fields)
    } else {
        ColumnType::Json
    }
}

struct Mapper<'a> {
    schema: &'a Schema,
    /// The records around the current type.
    open: Vec<TypeId>,
    room: usize,
}

impl Mapper<'_> {
    fn fields(&mut self, record: TypeId, depth: usize) -> Result<Vec<Column>, NoColumns> {
        let Kind::Record(name, fields) = &self.schema.get(record).kind else {
            return Ok(Vec::new());
        };
        if self.open.contains(&record) {
            return Err(NoColumns::Recursive(name.full.clone()));
        }
        self.open.push(record);
        let mut columns = Vec::new();
        for Field { name, type_id, .. } in fields {
            columns.extend(self.column(name, *type_id, depth)?);
        }
        self.open.pop();
        Ok(columns)
    }

    /// Returns `None` for a type that is always null.
    fn column(
        &mut self,
        name: &str,
        id: TypeId,
        depth: usize,
    ) -> Result<Option<Column>, NoColumns> {
        self.room = self.room.checked_sub(1).ok_or(NoColumns::TooWide)?;
        let column_type = match self.schema.value_branches(id).as_slice() {
            [] => return Ok(None),
            _ if depth + 2 >= MAX_TYPE_DEPTH => ColumnType::Json,
            [only] => self.plain(*only, depth + 1)?,
            several => self.members(several, depth + 1)?,
        };
        Ok(Some(Column::new(name, column_type)))
    }

    /// Maps a union to a struct in which one field has a value.
    fn members(&mut self, branches: &[TypeId], depth: usize) -> Result<ColumnType, NoColumns> {
        let names = |id: &TypeId| member_names(&self.schema.get(*id).kind);
        let names: Vec<_> = branches.iter().map(names).collect();
        let mut uses: HashMap<_, usize> = HashMap::new();
        for (short, _) in &names {
            *uses.entry(short.to_lowercase()).or_default() += 1;
        }
        let mut members = Vec::new();
        for (id, (short, long)) in branches.iter().zip(&names) {
            let is_shared = uses.get(&short.to_lowercase()) > Some(&1);
            members.extend(self.column(if is_shared { long } else { short }, *id, depth)?);
        }
        Ok(struct_of(members))
    }

    fn plain(&mut self, id: TypeId, depth: usize) -> Result<ColumnType, NoColumns> {
        let Type { kind, logical } = self.schema.get(id);
        if let Some(logical) = logical {
            return Ok(logical_type(*logical));
        }
        let mut item = |name, id: &TypeId| Ok(self.column(name, *id, depth)?.map(Box::new));
        Ok(match kind {
            Kind::Boolean => ColumnType::Boolean,
            Kind::Int => ColumnType::Int32,
            Kind::Long => ColumnType::Int64,
            Kind::Float => ColumnType::Float32,
            Kind::Double => ColumnType::Float64,
            Kind::String | Kind::Enum(..) => ColumnType::String,
            Kind::Bytes | Kind::Fixed(..) => ColumnType::Binary,
            Kind::Array(items) => item(ELEMENT, items)?.map_or(ColumnType::Json, ColumnType::List),
            Kind::Map(values) => item(VALUE, values)?.map_or(ColumnType::Json, ColumnType::Map),
            Kind::Record(..) => struct_of(self.fields(id, depth)?),
            Kind::Null | Kind::Union(_) => ColumnType::Json,
        })
    }
}

fn logical_type(logical: Logical) -> ColumnType {
    match logical {
        Logical::Decimal(Decimal { precision, scale }) => {
            match (precision.try_into(), scale.try_into()) {
                (Ok(precision @ ..=38), Ok(scale)) => ColumnType::Decimal { precision, scale },
                // Hive and Spark have no wider decimal; text keeps every digit.
                _ => ColumnType::String,
            }
        }
        Logical::Uuid => ColumnType::String,
        Logical::Date => ColumnType::Date,
        Logical::Time(Unit::Millis) => ColumnType::TimeMs,
        Logical::Time(_) => ColumnType::TimeUs,
        Logical::Timestamp(Unit::Millis) => ColumnType::TimestampMs,
        Logical::Timestamp(Unit::Micros) => ColumnType::TimestampUs,
        Logical::Timestamp(Unit::Nanos) => ColumnType::TimestampNs,
        Logical::LocalTimestamp(Unit::Millis) => ColumnType::LocalTimestampMs,
        Logical::LocalTimestamp(Unit::Micros) => ColumnType::LocalTimestampUs,
        Logical::LocalTimestamp(Unit::Nanos) => ColumnType::LocalTimestampNs,
        Logical::Duration => duration_type(),
    }
}
