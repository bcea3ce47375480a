//! The units of columns whose type has none: a time in an `int64`, or an unscaled decimal in a `binary`.
//!
//! A run records the unit of such a column, so that a later schema with another unit is converted or refused.

use std::collections::{BTreeMap, HashMap};
use std::fmt;

use broker_avro::logical::{Logical, Unit};
use broker_avro::schema::{Kind, Schema, TypeId};
use serde::{Deserialize, Serialize};

use super::avro::{is_among, member_names, root_records};
use super::{Column, ColumnType, TableSchema, VALUE};

/// The limit on the columns that one walk visits. Unions inside unions' records multiply them.
const MAX_VISITS: usize = 1_000_000;

/// The unit of the numbers in a column.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum NumberUnit {
    /// Days.
    Days,
    /// Milliseconds.
    #[serde(rename = "ms")]
    Millis,
    /// Microseconds.
    #[serde(rename = "us")]
    Micros,
    /// Nanoseconds.
    #[serde(rename = "ns")]
    Nanos,
    /// The last digit of a decimal with this scale.
    Scale(i32),
    /// Seconds, which only a job states.
    #[serde(rename = "s")]
    Seconds,
}

impl NumberUnit {
    pub(crate) const fn of_time(time: Logical) -> Option<Self> {
        match time {
            Logical::Date => Some(Self::Days),
            Logical::Time(unit) | Logical::Timestamp(unit) | Logical::LocalTimestamp(unit) => {
                Some(match unit {
                    Unit::Millis => Self::Millis,
                    Unit::Micros => Self::Micros,
                    Unit::Nanos => Self::Nanos,
                })
            }
            _ => None,
        }
    }

    /// The nanoseconds in a unit of time.
    pub(crate) const fn nanos(self) -> Option<i64> {
        match self {
            Self::Days => Some(Unit::Nanos.per_day()),
            Self::Seconds => Some(1_000_000_000),
            Self::Millis => Some(1_000_000),
            Self::Micros => Some(1_000),
            Self::Nanos => Some(1),
            Self::Scale(_) => None,
        }
    }

    /// Returns the unit that the values of an Avro type have in a column of this type, unless the column's type says it.
    pub(super) fn of_column(schema: &Schema, id: TypeId, column_type: &ColumnType) -> Option<Self> {
        let time = schema.time_of(id).and_then(Self::of_time);
        let unit = time.or_else(|| Some(Self::Scale(schema.decimal_of(id)?.scale)));
        unit.filter(|unit| unit.suits(column_type))
    }

    const fn suits(self, column_type: &ColumnType) -> bool {
        use ColumnType as C;
        match self {
            Self::Scale(_) => matches!(column_type, C::Binary),
            _ => matches!(
                column_type,
                C::Int32 | C::Int64 | C::Float32 | C::Float64 | C::Decimal { .. }
            ),
        }
    }
}

impl fmt::Display for NumberUnit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Days => f.write_str("days"),
            Self::Seconds => f.write_str("seconds"),
            Self::Millis => f.write_str("milliseconds"),
            Self::Micros => f.write_str("microseconds"),
            Self::Nanos => f.write_str("nanoseconds"),
            Self::Scale(scale) => write!(f, "unscaled decimals of scale {scale}"),
        }
    }
}

impl TableSchema {
    /// Returns the units that the values of these schemas have in this table, by the paths of their columns. Among
    /// several units the finest wins, because it holds the others' values.
    #[must_use]
    pub fn units_in<'s>(
        &self,
        schemas: impl IntoIterator<Item = &'s Schema>,
    ) -> BTreeMap<String, NumberUnit> {
        let mut units = BTreeMap::new();
        for schema in schemas {
            visit_leaves(
                schema,
                &self.columns,
                &self.record_types,
                &mut |path, id, column_type| {
                    if let Some(unit) = NumberUnit::of_column(schema, id, column_type) {
                        let finest = units.entry(path.to_owned()).or_insert(unit);
                        *finest = unit.max(*finest);
                    }
                },
            );
        }
        units
    }

    /// Gives each column without a unit the one that `units` has for its path, if that suits its type.
    pub fn adopt_units(&mut self, units: &BTreeMap<String, NumberUnit>) {
        let suiting = self.columns_among(units).into_iter();
        let suiting: Vec<_> = suiting.map(|(path, _, unit)| (path, unit)).collect();
        for (path, unit) in suiting {
            self.units.entry(path).or_insert(unit);
        }
    }

    /// Returns the units by the paths of the fields that their columns read.
    pub(crate) fn units_by_field(&self) -> HashMap<String, NumberUnit> {
        let found = self.columns_among(&self.units).into_iter();
        found.map(|(_, field, unit)| (field, unit)).collect()
    }

    /// Removes the units of the columns that are gone or have another type now.
    pub fn drop_stray_units(&mut self) {
        for path in self.stray_units() {
            self.units.remove(&path);
        }
    }

    /// Returns the paths in `units` that name no column of a suitable type.
    pub(super) fn stray_units(&self) -> Vec<String> {
        let mut stray = self.units.clone();
        for (path, ..) in self.columns_among(&self.units) {
            stray.remove(&path);
        }
        stray.into_keys().collect()
    }

    /// Returns the column's path, the field's path and the unit for each column that `units` has a suitable unit for.
    fn columns_among(
        &self,
        units: &BTreeMap<String, NumberUnit>,
    ) -> Vec<(String, String, NumberUnit)> {
        let mut found = Vec::new();
        for column in self.columns.iter().filter(|_| !units.is_empty()) {
            let mut open = vec![(String::new(), &column.column_type)];
            while let Some((inner, column_type)) = open.pop() {
                match column_type {
                    ColumnType::List(item) | ColumnType::Map(item) => {
                        open.push((inner + "[]", &item.column_type));
                    }
                    ColumnType::Struct(fields) | ColumnType::Union(fields) => {
                        open.extend(
                            fields
                                .iter()
                                .map(|f| (format!("{inner}.{}", f.name), &f.column_type)),
                        );
                    }
                    leaf => {
                        let path = format!("{}{inner}", column.name);
                        if let Some(unit) = units.get(&path).filter(|unit| unit.suits(leaf)) {
                            found.extend(
                                column
                                    .fields()
                                    .map(|field| (path.clone(), format!("{field}{inner}"), *unit)),
                            );
                        }
                    }
                }
            }
        }
        found
    }
}

/// Receives the path of a column without columns inside it, an Avro type that goes into it, and the column's type.
type LeafVisitor<'a> = dyn FnMut(&str, TypeId, &ColumnType) + 'a;

/// Pairs the types of a schema's rows that are among `types` with the columns that take them.
pub(super) fn visit_leaves(
    schema: &Schema,
    columns: &[Column],
    types: &[String],
    visit: &mut LeafVisitor<'_>,
) {
    let mut walk = LeafWalk {
        schema,
        visit,
        room: MAX_VISITS,
    };
    match root_records(schema) {
        Some(records) => {
            for id in records {
                if is_among(types, schema.get(id).kind.label()) {
                    walk.fields(id, columns, "");
                }
            }
        }
        None => {
            for column in columns.iter().filter(|column| column.json_key() == VALUE) {
                walk.value(schema.root(), &column.column_type, &column.name);
            }
        }
    }
}

struct LeafWalk<'a, 'v> {
    schema: &'a Schema,
    visit: &'a mut LeafVisitor<'v>,
    room: usize,
}

impl LeafWalk<'_, '_> {
    fn has_room_for(&mut self, visits: usize) -> bool {
        self.room = self.room.saturating_sub(visits);
        self.room > 0
    }

    fn fields(&mut self, record: TypeId, columns: &[Column], prefix: &str) {
        let fields = self.schema.get(record).kind.fields();
        if !self.has_room_for(fields.len() + columns.len()) {
            return;
        }
        let types: HashMap<_, _> = fields
            .iter()
            .map(|field| (field.name.as_str(), field.type_id))
            .collect();
        for column in columns {
            // No name in Avro has a dot, so a field with one is a path.
            let mut segments = column.json_key().split('.');
            let first = segments.next().and_then(|first| types.get(first)).copied();
            let inside = |id: TypeId, name: &str| {
                let mut fields = self
                    .schema
                    .branches(&id)
                    .iter()
                    .flat_map(|branch| self.schema.get(*branch).kind.fields());
                Some(fields.find(|field| field.name == name)?.type_id)
            };
            if let Some(id) = first.and_then(|first| segments.try_fold(first, inside)) {
                self.value(id, &column.column_type, &format!("{prefix}{}", column.name));
            }
        }
    }

    fn value(&mut self, id: TypeId, column_type: &ColumnType, path: &str) {
        let schema = self.schema;
        for id in schema.branches(&id) {
            if !self.has_room_for(1) {
                return;
            }
            match (&schema.get(*id).kind, column_type) {
                (kind, ColumnType::Union(members)) => {
                    let (short, long) = member_names(kind);
                    let named = |name: &str| members.iter().find(|member| member.name == name);
                    if self.has_room_for(members.len() / 16)
                        && let Some(member) = named(&long).or_else(|| named(short))
                    {
                        self.value(*id, &member.column_type, &format!("{path}.{}", member.name));
                    }
                }
                (Kind::Array(inner), ColumnType::List(item))
                | (Kind::Map(inner), ColumnType::Map(item)) => {
                    self.value(*inner, &item.column_type, &format!("{path}[]"));
                }
                (Kind::Record(..), ColumnType::Struct(fields)) => {
                    self.fields(*id, fields, &format!("{path}."));
                }
                _ => (self.visit)(path, *id, column_type),
            }
        }
    }
}
