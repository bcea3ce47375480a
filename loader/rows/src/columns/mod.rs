//! The target schema of a dataset, which maps a record to columns.
//!
//! ```text
//! job file, inference or schemas ─► TableSchema ─► pinned in the plan and the manifest (JSON)
//!                                            ├─► Arrow schema of every data batch and file
//!                                            └─► the decoder's builders
//! ```
//! Types come from here, never from the data: inference only adds columns.

pub mod avro;
mod check;
mod grow;
#[doc(hidden)]
pub mod iceberg;
mod infer;
#[doc(hidden)]
pub mod json_schema;
mod lines;
mod order;
mod paths;
#[doc(hidden)]
pub mod protobuf;
#[doc(hidden)]
pub mod source_table;
mod text;
pub(crate) mod time_names;
mod units;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use arrow_schema::{DataType, Field, Fields, Schema, SchemaRef, TimeUnit};
use serde::{Deserialize, Serialize};

use crate::aliases::PathAliases;
use crate::filter::Condition;
use crate::privacy::Privacy;

pub use check::{
    SchemaChange, SchemaProblem, SchemaProblems, check_change, check_change_ignoring_case,
};
pub use grow::{MAX_INFERRED_COLUMNS, REST};
pub use infer::{Inferred, Sampler, infer};
pub use lines::LineSampler;
pub use paths::{KEY_FIELD, is_of_key, with_key};
pub(crate) use paths::{PathLayout, Positions, Shadowed, nested_array};
pub use text::InvalidColumnType;
pub use units::NumberUnit;

/// The topic's name, a string.
pub const TOPIC: &str = "_topic";
/// The partition, an int32.
pub const PARTITION: &str = "_partition";
/// The record's offset, an int64.
pub const OFFSET: &str = "_offset";
/// The record's own timestamp, a `timestamp_ms`; null if the record has none (-1).
pub const TIMESTAMP: &str = "_timestamp";
/// The record's key as bytes; null if the record has none.
pub const KEY: &str = "_key";
/// The record's headers: a list of names and values.
pub const HEADERS: &str = "_headers";
/// The cluster that the record's topic belongs to, a string.
pub const CLUSTER: &str = "_cluster";
/// The kind of change that a row stands for, a string.
pub const OPERATION: &str = "_op";
/// The field that stands for a whole value that has no fields: text, raw bytes, or an Avro value other than a record.
pub const VALUE: &str = "value";
/// The coordinate columns, in the order in which they follow the job's columns.
pub const COORDINATES: [&str; 5] = [TOPIC, PARTITION, OFFSET, TIMESTAMP, KEY];

/// The columns of a dataset.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct TableSchema {
    /// Columns filled from the record's value.
    #[serde(default)]
    pub columns: Vec<Column>,
    /// Name of a nullable string column that keeps the fields no column takes, as the text of one
    /// JSON object, values verbatim and nested ones under their path. Without it they are dropped and counted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rest_column: Option<String>,
    /// Append the columns of [`COORDINATES`]. Default true. Without them only counts can be verified, not
    /// offsets.
    #[serde(default = "yes")]
    pub coordinates: bool,
    /// Append the column [`HEADERS`]. Default false.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub headers: bool,
    /// The record or message types that become rows; a record of another type is bad. Empty means any.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub record_types: Vec<String>,
    /// Include [`KEY`] among the coordinates. Default true. Since version 4.
    #[serde(default = "yes", skip_serializing_if = "Clone::clone")]
    pub key: bool,
    /// Append the column [`CLUSTER`]. Default false. Since version 4.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub cluster: bool,
    /// The units of the columns whose type has none, by path. Since version 4.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub units: BTreeMap<String, NumberUnit>,
    /// The names of a file's columns, unless their order is: columns, rest column, coordinates, headers, cluster. Since
    /// version 4.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub file_order: Vec<String>,
    /// True if the columns were inferred although the job has a `[schema]`. Release 0.7.0 would drop them all. Since
    /// version 4.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub inferred_despite_table: bool,
    /// The [`Column::field`]s that are paths to nested fields. Any other is one key, even with a dot. Since version 5.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub paths: BTreeSet<String>,
    /// The conditions that a record must meet to become a row. Since version 5.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub filter: Vec<Condition>,
    /// The fields that are hashed or left out. Since version 5.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub privacy: Option<Privacy>,
    /// The other spellings of the paths in `filter` and `privacy`. Since version 5.
    #[serde(default, skip_serializing_if = "PathAliases::is_empty")]
    pub aliases: PathAliases,
    /// True if JSON Schema and Protobuf give the rows in an envelope the types of Connect. A dataset that began without
    /// them keeps its decimals in base64 and its times as numbers.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub connect_types: bool,
    /// Append the column [`OPERATION`]: `d` for a tombstone, and `u` for any other record. `[current]` sets it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub operation: bool,
    /// The database's table that the columns follow. `current.follow_schema` sets it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[doc(hidden)]
    pub source_table: Option<Box<source_table::SourceTable>>,
}

/// One column.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct Column {
    /// Name in the file.
    pub name: String,
    /// The key or the [path](TableSchema::paths) that it is read from. Default: `name`. Only for columns at the top: inside a
    /// struct the name is the key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub field: Option<String>,
    /// Further keys or paths. The first that is not null fills the column in a row whose `field` is.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub aliases: Vec<String>,
    /// The type, as text: see [`ColumnType`].
    #[serde(rename = "type")]
    pub column_type: ColumnType,
    /// True if null or a missing field becomes null. Default true; otherwise the record is bad.
    #[serde(default = "yes")]
    pub nullable: bool,
}

/// The type of a column. `Display` and `FromStr` use its text form: `int64`, `decimal(38,10)`, `list<string
/// not null>`, `struct<id: int64, tags: list<string>>` (a field name that is not a plain word goes in
/// backticks).
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum ColumnType {
    /// `boolean`: `true` or `false`.
    Boolean,
    /// `int32`: a JSON integer in range. `1.0` and `1e3` are refused, as is `"1"`.
    Int32,
    /// `int64`: the same with 64 bits, exact.
    Int64,
    /// `float64`: any JSON number whose nearest double is finite.
    Float64,
    /// `string`: a JSON string.
    String,
    /// `binary`: a JSON string of standard base64 with padding.
    Binary,
    /// `date`: a JSON string `YYYY-MM-DD`.
    Date,
    /// `timestamp_ms`, UTC: an integer of milliseconds since 1970, or ISO 8601 text that loses
    /// nothing at this resolution.
    TimestampMs,
    /// `timestamp_us`, UTC: the same in microseconds.
    TimestampUs,
    /// `timestamp_ns`, UTC: the same in nanoseconds, for the years 1678 to 2261.
    TimestampNs,
    /// `decimal(p,s)`: a JSON number, or a string holding one, that fits exactly.
    Decimal {
        /// Total digits, 1 to 38.
        precision: u8,
        /// Digits after the point, at most `precision`.
        scale: u8,
    },
    /// `list<T>`: a JSON array. The element is always named `element`, as Parquet requires.
    List(Box<Column>),
    /// `struct<a: T, …>`: a JSON object; keys it does not name are fields without a column.
    Struct(Vec<Column>),
    /// `json`: any value, its text verbatim. JSON null is null.
    Json,
    /// `float32`: any JSON number whose nearest float is finite.
    Float32,
    /// `time_ms`: an integer of milliseconds since midnight, or `HH:MM:SS.fff`.
    TimeMs,
    /// `time_us`: the same in microseconds.
    TimeUs,
    /// `local_timestamp_ms`, without a zone: an integer of milliseconds since 1970, or ISO 8601 text without an
    /// offset.
    LocalTimestampMs,
    /// `local_timestamp_us`: the same in microseconds.
    LocalTimestampUs,
    /// `local_timestamp_ns`: the same in nanoseconds.
    LocalTimestampNs,
    /// `map<T>`: a JSON object with any keys. The keys are strings, and the value is always named `value`.
    Map(Box<Column>),
    /// `union<a: T, …>`: a struct with a field for each branch of an Avro union, named after the branch's type.
    Union(Vec<Column>),
}

/// Name of a list's element in Arrow and Parquet.
pub(crate) const ELEMENT: &str = "element";

const fn yes() -> bool {
    true
}

impl Default for TableSchema {
    fn default() -> Self {
        Self {
            columns: Vec::new(),
            rest_column: None,
            coordinates: true,
            headers: false,
            record_types: Vec::new(),
            key: true,
            cluster: false,
            units: BTreeMap::new(),
            file_order: Vec::new(),
            inferred_despite_table: false,
            paths: BTreeSet::new(),
            filter: Vec::new(),
            privacy: None,
            aliases: PathAliases::default(),
            connect_types: false,
            operation: false,
            source_table: None,
        }
    }
}

impl TableSchema {
    /// Returns a schema with these columns, followed by the coordinates.
    #[must_use]
    pub fn new(columns: Vec<Column>) -> Self {
        Self {
            columns,
            ..Self::default()
        }
    }

    /// The Arrow schema of data batches and files.
    #[must_use]
    pub fn to_arrow(&self) -> SchemaRef {
        let (fields, positions) = (self.decoded_fields(), self.file_positions());
        let in_file = positions
            .into_iter()
            .filter_map(|at| fields.get(at).cloned());
        Arc::new(Schema::new(in_file.collect::<Fields>()))
    }

    /// Returns true if a column reads several fields.
    #[must_use]
    pub fn has_column_aliases(&self) -> bool {
        self.columns.iter().any(|column| !column.aliases.is_empty())
    }

    /// Returns true if the files have the column [`KEY`].
    #[must_use]
    pub const fn stores_key(&self) -> bool {
        self.coordinates && self.key
    }

    /// The fields in the order in which a transform builds them: columns, rest column, coordinates, headers, cluster, operation.
    pub(crate) fn decoded_fields(&self) -> Vec<Field> {
        let mut fields: Vec<Field> = self.columns.iter().map(Column::to_arrow).collect();
        if let Some(rest) = &self.rest_column {
            fields.push(Field::new(rest, DataType::Utf8, true));
        }
        if self.coordinates {
            fields.push(Field::new(TOPIC, DataType::Utf8, false));
            fields.push(Field::new(PARTITION, DataType::Int32, false));
            fields.push(Field::new(OFFSET, DataType::Int64, false));
            fields.push(Field::new(
                TIMESTAMP,
                timestamp(TimeUnit::Millisecond),
                true,
            ));
        }
        if self.stores_key() {
            fields.push(Field::new(KEY, DataType::Binary, true));
        }
        if self.headers {
            fields.push(crate::headers::field(HEADERS));
        }
        if self.cluster {
            // Runs from before the column was added read as null.
            fields.push(Field::new(CLUSTER, DataType::Utf8, true));
        }
        if self.operation {
            fields.push(Field::new(OPERATION, DataType::Utf8, true));
        }
        fields
    }

    /// The names of the optional columns that follow the coordinates.
    fn trailing_names(&self) -> impl Iterator<Item = &'static str> + use<> {
        [
            self.headers.then_some(HEADERS),
            self.cluster.then_some(CLUSTER),
            self.operation.then_some(OPERATION),
        ]
        .into_iter()
        .flatten()
    }

    /// The number of columns that a file stores for `columns`: each field of a struct counts.
    fn width(&self) -> usize {
        self.columns
            .iter()
            .map(|column| column.column_type.leaves().len())
            .sum()
    }

    /// Reports every problem of the schema, including duplicate names (ignoring case, as Hive, Spark and
    /// Impala do) and names used by a partition key. Pass `run` and the grouping's key names.
    ///
    /// # Errors
    /// All problems found, in column order.
    pub fn validate<'k>(
        &self,
        partition_keys: impl IntoIterator<Item = &'k str>,
    ) -> Result<(), SchemaProblems> {
        check::validate(self, partition_keys)
    }
}

impl Column {
    /// A nullable column read from the JSON key of the same name.
    #[must_use]
    pub fn new(name: impl Into<String>, column_type: ColumnType) -> Self {
        Self {
            name: name.into(),
            field: None,
            aliases: Vec::new(),
            column_type,
            nullable: true,
        }
    }

    /// The same column, required.
    #[must_use]
    pub fn required(self) -> Self {
        Self {
            nullable: false,
            ..self
        }
    }

    /// The JSON key the column is read from.
    #[must_use]
    pub fn json_key(&self) -> &str {
        self.field.as_deref().unwrap_or(&self.name)
    }

    /// The [key](Self::json_key), followed by its aliases.
    pub fn fields(&self) -> impl Iterator<Item = &str> {
        [self.json_key()]
            .into_iter()
            .chain(self.aliases.iter().map(String::as_str))
    }

    fn to_arrow(&self) -> Field {
        Field::new(&self.name, self.column_type.to_arrow(), self.nullable)
    }
}

impl ColumnType {
    /// The primitive types inside this one, in order: one for each column that a file stores.
    #[must_use]
    pub fn leaves(&self) -> Vec<&Self> {
        static MAP_KEY: ColumnType = ColumnType::String;
        match self {
            Self::Map(value) => [vec![&MAP_KEY], value.column_type.leaves()].concat(),
            Self::List(element) => element.column_type.leaves(),
            Self::Struct(fields) | Self::Union(fields) => fields
                .iter()
                .flat_map(|field| field.column_type.leaves())
                .collect(),
            primitive => vec![primitive],
        }
    }

    /// Returns true if `wanted` holds for this type or one inside it.
    #[must_use]
    pub fn contains(&self, wanted: &dyn Fn(&Self) -> bool) -> bool {
        wanted(self)
            || match self {
                Self::List(inner) | Self::Map(inner) => inner.column_type.contains(wanted),
                Self::Struct(fields) | Self::Union(fields) => {
                    fields.iter().any(|f| f.column_type.contains(wanted))
                }
                _ => false,
            }
    }

    /// The Arrow type.
    #[must_use]
    pub fn to_arrow(&self) -> DataType {
        match self {
            Self::Boolean => DataType::Boolean,
            Self::Int32 => DataType::Int32,
            Self::Int64 => DataType::Int64,
            Self::Float64 => DataType::Float64,
            Self::String | Self::Json => DataType::Utf8,
            Self::Binary => DataType::Binary,
            Self::Date => DataType::Date32,
            Self::TimestampMs => timestamp(TimeUnit::Millisecond),
            Self::TimestampUs => timestamp(TimeUnit::Microsecond),
            Self::TimestampNs => timestamp(TimeUnit::Nanosecond),
            Self::Decimal { precision, scale } => {
                DataType::Decimal128(*precision, i8::try_from(*scale).unwrap_or(i8::MAX))
            }
            Self::List(element) => DataType::List(Arc::new(element.to_arrow())),
            Self::Struct(fields) | Self::Union(fields) => DataType::Struct(struct_fields(fields)),
            Self::Float32 => DataType::Float32,
            Self::TimeMs => DataType::Time32(TimeUnit::Millisecond),
            Self::TimeUs => DataType::Time64(TimeUnit::Microsecond),
            Self::LocalTimestampMs => DataType::Timestamp(TimeUnit::Millisecond, None),
            Self::LocalTimestampUs => DataType::Timestamp(TimeUnit::Microsecond, None),
            Self::LocalTimestampNs => DataType::Timestamp(TimeUnit::Nanosecond, None),
            Self::Map(value) => DataType::Map(map_entries(value.to_arrow()), false),
        }
    }
}

/// The Arrow fields of a struct's columns.
pub(crate) fn struct_fields(fields: &[Column]) -> Fields {
    fields.iter().map(Column::to_arrow).collect()
}

/// The entries of a map with this value field, under the names that Parquet requires.
pub(crate) fn map_entries(value: Field) -> Arc<Field> {
    let key = Field::new("key", DataType::Utf8, false);
    Arc::new(Field::new_struct("key_value", vec![key, value], false))
}

fn timestamp(unit: TimeUnit) -> DataType {
    DataType::Timestamp(unit, Some(Arc::from("UTC")))
}

#[cfg(test)]
mod tests;
