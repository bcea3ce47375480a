//! Columns for Avro schemas.
//!
//! Every column is nullable, whatever the schema says: a later version may lack the field or make it optional.

use std::collections::{HashMap, HashSet};

use broker_avro::logical::{AnyDecimal, DURATION_PARTS, Extension, Logical, Unit};
use broker_avro::schema::{Field, Kind, Schema, Type, TypeId, short_name};
use thiserror::Error;

use super::check::{MAX_COLUMNS, widens};
use super::grow::{PromotionRules, UsedNames};
use super::text::MAX_TYPE_DEPTH;
use super::units::visit_leaves;
use super::{Column, ColumnType, ELEMENT, NumberUnit, TableSchema, VALUE};
use crate::decode::is_variable_decimal;
use crate::field_counts::fields;

/// The column that holds each record's type, if there are several.
pub const TYPE: &str = "_type";
/// The field that stands for the full name of a record's type. No Avro field can have this name.
pub const TYPE_FIELD: &str = "@type";

/// The reason that a schema has no columns.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum NoColumns {
    /// Not returned: the place at which a record contains itself becomes `json`.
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

/// Returns the full names of the types of the rows that a schema describes. All values that are not records have
/// the type [`VALUE`].
#[must_use]
pub fn record_types(schema: &Schema) -> Vec<String> {
    let label = |id: TypeId| schema.get(id).kind.label().to_owned();
    match root_records(schema) {
        Some(records) => records.into_iter().map(label).collect(),
        None => vec![VALUE.to_owned()],
    }
}

/// Returns true if `types` allows rows of this type. As in Avro's own resolution, namespaces do not count.
#[must_use]
pub fn is_among(types: &[String], label: &str) -> bool {
    types.is_empty() || types.iter().any(|own| short_name(own) == short_name(label))
}

/// Refuses the records of a type that the table does not hold.
pub(crate) fn check_type(label: &str, table: &TableSchema) -> Result<(), String> {
    if is_among(&table.record_types, label) {
        return Ok(());
    }
    let known = table.record_types.join("`, `");
    Err(format!(
        "the record's type is `{label}`, but the dataset holds `{known}` (see `records.types`)"
    ))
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
pub struct AvroColumns {
    columns: Vec<Column>,
    merger: TypeMerger,
    /// The columns of the newest run.
    published: Vec<Column>,
    has_type_column: bool,
    is_in_envelope: bool,
}

impl AvroColumns {
    /// Starts without fields, for a dataset whose newest run has these columns. Where it holds one of Connect's times
    /// or decimals as a plain number or as bytes, the field keeps that type.
    #[must_use]
    pub fn after(published: &TableSchema) -> Self {
        Self {
            published: published.columns.clone(),
            ..Self::default()
        }
    }

    /// Adds the column [`TYPE`] even if the run has only one record type.
    pub const fn add_type_column(&mut self) {
        self.has_type_column = true;
    }

    /// Adds the fields of the schema's records that are among `types`. If a field's types conflict, this schema's
    /// wins, so add the newest schema last.
    ///
    /// # Errors
    /// See [`NoColumns`]; nothing is added then.
    pub fn add(&mut self, schema: &Schema, types: &[String]) -> Result<(), NoColumns> {
        let mut plain_types = HashSet::new();
        visit_leaves(schema, &self.published, types, &mut |_, id, column_type| {
            let has_unit = NumberUnit::of_column(schema, id, column_type).is_some();
            if has_unit && schema.get(id).logical.is_none() {
                plain_types.insert(id);
            }
        });
        let mut mapper = TypeMapper {
            schema,
            plain_types,
            is_in_envelope: self.is_in_envelope,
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
            None if is_among(types, VALUE) => {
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
            self.add_columns(columns);
        }
        Ok(())
    }

    /// Like [`Self::add`] for the columns of a schema in another language.
    pub fn add_columns(&mut self, columns: Vec<Column>) {
        let new = self.merger.columns(&mut self.columns, columns);
        self.columns.extend(new);
    }

    /// The fields that were added.
    pub fn keys(&self) -> impl Iterator<Item = &str> {
        self.columns.iter().map(Column::json_key)
    }

    /// Gives Debezium's instants, which are text, timestamp columns, and its decimals without a fixed scale string
    /// columns. Without an envelope they are strings and structs.
    pub const fn read_zoned_times(&mut self) {
        self.is_in_envelope = true;
    }

    /// Returns the first field whose types no single column holds.
    #[must_use]
    pub fn conflict(&self) -> Option<&str> {
        self.merger.conflict.as_deref()
    }

    /// Returns each decimal column of `pinned` whose field now needs another scale, with a type for all its values.
    #[must_use]
    pub fn rescaled<'a>(&self, pinned: &'a TableSchema) -> Vec<(&'a Column, ColumnType)> {
        let needed = |old: &'a Column| {
            let new = self
                .columns
                .iter()
                .find(|new| new.json_key() == old.json_key())?;
            let both = common_decimal(&old.column_type, &new.column_type)?;
            (both != old.column_type && !widens(&old.column_type, &both)).then_some((old, both))
        };
        pinned.columns.iter().filter_map(needed).collect()
    }

    fn with_type_column(mut self, base: &TableSchema) -> Vec<Column> {
        if self.has_type_column || base.record_types.len() > 1 {
            let mut column = Column::new(TYPE, ColumnType::String);
            column.field = Some(TYPE_FIELD.to_owned());
            self.columns.insert(0, column);
        }
        self.columns
    }

    /// Returns `base` with exactly these columns, and no rest column. A field that `base` has keeps the name of its column.
    #[must_use]
    pub fn replacing<'k>(
        self,
        base: &TableSchema,
        partition_keys: impl IntoIterator<Item = &'k str>,
    ) -> TableSchema {
        let mut columns = self.with_type_column(base);
        let known: HashMap<_, _> = base
            .columns
            .iter()
            .map(|column| (column.json_key(), column))
            .collect();
        let mut new = Vec::new();
        for column in &mut columns {
            match known.get(column.json_key()) {
                Some(known) => {
                    (column.name, column.field) = (known.name.clone(), known.field.clone());
                }
                None => new.push(column),
            }
        }
        UsedNames::of(base, partition_keys).give_to(new);
        TableSchema {
            columns,
            rest_column: None,
            ..base.clone()
        }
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
        let mut merger = TypeMerger {
            is_pinned: true,
            conflict: None,
        };
        let new = merger.columns(&mut widened.columns, self.with_type_column(pinned));
        widened.grown_by(new, partition_keys)
    }

    /// Like [`Self::growing`], but a new field inside a struct gets a column of its own.
    #[must_use]
    #[doc(hidden)]
    pub fn growing_with_paths<'k>(
        self,
        pinned: &TableSchema,
        partition_keys: impl IntoIterator<Item = &'k str> + Clone,
    ) -> TableSchema {
        let rules = PromotionRules::beside(&pinned.columns);
        let mut promoted = TableSchema::default();
        for (path, column_type) in fields(&self.columns) {
            if let Some((outer, key)) = path.rsplit_once('.')
                && rules.is_struct(outer)
                && rules.may_promote(&path, key)
                && promoted.columns.len() < rules.room()
            {
                promoted
                    .columns
                    .push(Column::promoted(&path, column_type.clone()));
                promoted.paths.insert(path);
            }
        }

        self.growing(pinned, partition_keys.clone())
            .grown_with_paths(promoted, partition_keys)
    }
}

/// Unites the types of fields with one name.
#[derive(Debug, Default)]
struct TypeMerger {
    /// True if a run has published the old types, which can then only be widened.
    is_pinned: bool,
    conflict: Option<String>,
}

impl TypeMerger {
    /// Merges each of `new` into the column that reads the same field, and returns the ones that have none.
    fn columns(&mut self, old: &mut [Column], new: Vec<Column>) -> Vec<Column> {
        let by_key = |column: &'_ Column| column.json_key().to_owned();
        let mut old: HashMap<_, _> = old
            .iter_mut()
            .map(|column| (by_key(column), column))
            .collect();
        let mut others = Vec::new();
        for column in new {
            match old.get_mut(column.json_key()) {
                Some(known) => self.types(&column.name, &mut known.column_type, column.column_type),
                None => others.push(column),
            }
        }
        others
    }

    fn types(&mut self, name: &str, old: &mut ColumnType, new: ColumnType) {
        use ColumnType::{List, Map, Struct, Union};
        match (&mut *old, new) {
            (List(old), List(new)) | (Map(old), Map(new)) => {
                self.types(name, &mut old.column_type, new.column_type);
            }
            (Struct(fields), Struct(new)) | (Union(fields), Union(new)) => {
                let new = self.columns(fields, new);
                if !self.is_pinned {
                    fields.extend(new);
                    *old = or_json(old.clone());
                }
            }
            (old, new) if widens(old, &new) => *old = new,
            (old, new) if *old == new || widens(&new, old) => {}
            (old, new)
                if let Some(both) = common_decimal(old, &new)
                    && (!self.is_pinned || widens(old, &both)) =>
            {
                *old = both;
            }
            (old, new) => {
                self.conflict.get_or_insert_with(|| name.to_owned());
                if !self.is_pinned && !matches!(old, Union(_)) {
                    *old = new;
                }
            }
        }
    }
}

/// Returns the narrowest decimal that holds the values of two others.
fn common_decimal(one: &ColumnType, other: &ColumnType) -> Option<ColumnType> {
    let digits = |column_type: &ColumnType| match *column_type {
        ColumnType::Decimal { precision, scale } => Some((precision.checked_sub(scale)?, scale)),
        _ => None,
    };
    let (one, other) = (digits(one)?, digits(other)?);
    let (whole, scale) = (one.0.max(other.0), one.1.max(other.1));
    let precision = whole
        .checked_add(scale)
        .filter(|precision| *precision <= 38)?;
    Some(ColumnType::Decimal { precision, scale })
}

/// Replaces a struct or a union that Parquet or Hive could not hold with `json`.
pub(super) fn or_json(column_type: ColumnType) -> ColumnType {
    if let ColumnType::Struct(fields) | ColumnType::Union(fields) = &column_type {
        let mut names = HashSet::new();
        if fields.is_empty()
            || !fields
                .iter()
                .all(|field| names.insert(field.name.to_lowercase()))
        {
            return ColumnType::Json;
        }
    }
    column_type
}

struct TypeMapper<'a> {
    schema: &'a Schema,
    /// The types whose names in Connect do not count.
    plain_types: HashSet<TypeId>,
    is_in_envelope: bool,
    /// The records around the current type.
    open: Vec<TypeId>,
    room: usize,
}

impl TypeMapper<'_> {
    fn fields(&mut self, record: TypeId, depth: usize) -> Result<Vec<Column>, NoColumns> {
        self.open.push(record);
        let mut columns = Vec::new();
        for Field { name, type_id, .. } in self.schema.get(record).kind.fields() {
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
        Ok(or_json(ColumnType::Union(members)))
    }

    fn plain(&mut self, id: TypeId, depth: usize) -> Result<ColumnType, NoColumns> {
        let Type { kind, logical } = self.schema.get(id);
        if let Some(logical) = logical {
            return Ok(logical_type(*logical));
        }
        if let Some(named) = self.connect_type(id) {
            return Ok(named);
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
            Kind::Record(..) if self.open.contains(&id) => ColumnType::Json,
            Kind::Record(..) => or_json(ColumnType::Struct(self.fields(id, depth)?)),
            Kind::Null | Kind::Union(_) => ColumnType::Json,
        })
    }

    /// Returns the column for one of Connect's types. A time of day stays a number, because it may lie outside the day.
    fn connect_type(&self, id: TypeId) -> Option<ColumnType> {
        if self.is_in_envelope && self.schema.extension(id) == Some(&Extension::ZonedTimestamp) {
            return Some(ColumnType::TimestampUs);
        }
        if self.is_in_envelope && is_variable_decimal(self.schema, id) {
            return Some(ColumnType::String);
        }
        let time = self
            .schema
            .time_of(id)
            .filter(|time| !matches!(time, Logical::Time(_)));
        let decimal = || self.schema.decimal_of(id).map(decimal_type);
        let named = time.map(logical_type).or_else(decimal);
        named.filter(|_| !self.plain_types.contains(&id))
    }
}

fn decimal_type(decimal: AnyDecimal) -> ColumnType {
    let places = decimal.scale.unsigned_abs();
    let (precision, scale) = match decimal.scale {
        ..0 => (decimal.precision + places, 0),
        _ => (decimal.precision.max(places), places),
    };
    match (precision.try_into(), scale.try_into()) {
        (Ok(precision @ ..=38), Ok(scale)) => ColumnType::Decimal { precision, scale },
        // Hive and Spark have no wider decimal; text keeps every digit.
        _ => ColumnType::String,
    }
}

fn logical_type(logical: Logical) -> ColumnType {
    match logical {
        Logical::Decimal(decimal) => decimal_type(decimal.into()),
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
