//! The columns of a table, as JSON and in Arrow.

use std::collections::HashMap;
use std::fmt;
use std::sync::Arc;

use arrow_schema::{DataType, Field as ArrowField, Schema as ArrowSchema, SchemaRef, TimeUnit};
use parquet::arrow::PARQUET_FIELD_ID_META_KEY;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

/// The id of a column that only data files have. It lies at the unused end of Iceberg's reserved range, because ClickHouse
/// refuses a file with any other id that the table has not assigned.
pub const HIDDEN_FIELD_ID: i32 = 2_147_483_450;
/// The id of that column in the files of version 0.8.0.
pub const LEGACY_HIDDEN_FIELD_ID: i32 = 2_147_483_000;

pub(crate) fn field_id(field: &ArrowField) -> Option<i32> {
    field
        .metadata()
        .get(PARQUET_FIELD_ID_META_KEY)?
        .parse()
        .ok()
}

/// One version of a table's columns.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub struct Schema {
    /// Its id.
    #[serde(default)]
    pub schema_id: i32,
    /// The columns.
    pub fields: Vec<Field>,
    #[serde(flatten)]
    other: Map<String, Value>,
}

/// A column, a field of a struct, the element of a list, or the key or the value of a map.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Field {
    /// Its id in the table; 0 until it has one.
    pub id: i32,
    /// Its name.
    pub name: String,
    /// True if it is never null.
    pub required: bool,
    /// Its type.
    #[serde(rename = "type")]
    pub field_type: Type,
    #[serde(flatten)]
    other: Map<String, Value>,
}

/// The type of a field.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "Value", into = "Value")]
#[non_exhaustive]
#[expect(missing_docs, reason = "these are the names of the specification")]
pub enum Type {
    Boolean,
    Int,
    Long,
    Float,
    Double,
    Decimal(u8, u8),
    Date,
    Time,
    Timestamp,
    Timestamptz,
    String,
    Uuid,
    Fixed(i32),
    Binary,
    Struct(Vec<Field>),
    List(Box<[Field; 1]>),
    Map(Box<[Field; 2]>),
}

/// The types without parameters.
const NAMED: [(&str, Type); 12] = [
    ("boolean", Type::Boolean),
    ("int", Type::Int),
    ("long", Type::Long),
    ("float", Type::Float),
    ("double", Type::Double),
    ("date", Type::Date),
    ("time", Type::Time),
    ("timestamp", Type::Timestamp),
    ("timestamptz", Type::Timestamptz),
    ("string", Type::String),
    ("uuid", Type::Uuid),
    ("binary", Type::Binary),
];

impl Schema {
    /// Returns the first schema of a table.
    #[must_use]
    pub fn new(fields: Vec<Field>) -> Self {
        Self {
            schema_id: 0,
            fields,
            other: Map::from_iter([("type".to_owned(), "struct".into())]),
        }
    }

    /// Converts columns with the types of a table's files.
    pub fn from_arrow(schema: &ArrowSchema) -> Result<Self, String> {
        let fields = schema.fields().iter().map(|field| Field::from_arrow(field));
        Ok(Self::new(fields.collect::<Result<_, _>>()?))
    }

    /// The schema of a file with all columns.
    #[must_use]
    pub fn to_arrow(&self) -> SchemaRef {
        let fields: Vec<_> = self.fields.iter().map(Field::to_arrow).collect();
        Arc::new(ArrowSchema::new(fields))
    }

    /// All fields at any depth, each before those inside it.
    pub fn all_fields(&self) -> impl Iterator<Item = &Field> {
        let mut open: Vec<_> = self.fields.iter().rev().collect();
        std::iter::from_fn(move || {
            let field = open.pop()?;
            open.extend(field.field_type.children().iter().rev());
            Some(field)
        })
    }

    /// Finds a column by its name, or a field of a struct by its path.
    #[must_use]
    pub fn field_at(&self, path: &str) -> Option<&Field> {
        fn find<'a>(fields: &'a [Field], path: &str) -> Option<&'a Field> {
            fields.iter().find_map(|field| {
                match (path.strip_prefix(&field.name)?, &field.field_type) {
                    ("", _) => Some(field),
                    (rest, Type::Struct(inner)) => find(inner, rest.strip_prefix('.')?),
                    _ => None,
                }
            })
        }
        find(&self.fields, path)
    }

    /// Returns the path under which [`Self::field_at`] finds a field.
    pub(crate) fn path_of(&self, id: i32) -> Option<String> {
        fn find(fields: &[Field], id: i32) -> Option<String> {
            fields.iter().find_map(|field| match &field.field_type {
                _ if field.id == id => Some(field.name.clone()),
                Type::Struct(inner) => Some(format!("{}.{}", field.name, find(inner, id)?)),
                _ => None,
            })
        }
        find(&self.fields, id)
    }

    /// Finds a field at any depth.
    #[must_use]
    pub fn field(&self, id: i32) -> Option<&Field> {
        self.all_fields().find(|field| field.id == id)
    }
}

impl Field {
    pub(crate) fn new(id: i32, name: &str, required: bool, field_type: Type) -> Self {
        Self {
            id,
            name: name.to_owned(),
            required,
            field_type,
            other: Map::new(),
        }
    }

    fn from_arrow(field: &ArrowField) -> Result<Self, String> {
        use TimeUnit::Microsecond;
        let inner = |child: &ArrowField| {
            Self::from_arrow(child).map_err(|problem| format!("{}.{problem}", field.name()))
        };
        let field_type = match field.data_type() {
            DataType::Boolean => Type::Boolean,
            DataType::Int32 => Type::Int,
            DataType::Int64 => Type::Long,
            DataType::Float32 => Type::Float,
            DataType::Float64 => Type::Double,
            DataType::Decimal128(digits, scale) => Type::Decimal(*digits, scale.unsigned_abs()),
            DataType::Date32 => Type::Date,
            DataType::Time64(Microsecond) => Type::Time,
            DataType::Timestamp(Microsecond, None) => Type::Timestamp,
            DataType::Timestamp(Microsecond, Some(_)) => Type::Timestamptz,
            DataType::Utf8 => Type::String,
            DataType::Binary => Type::Binary,
            DataType::FixedSizeBinary(16) => Type::Uuid,
            DataType::Struct(fields) => {
                let fields = fields.iter().map(|child| inner(child));
                Type::Struct(fields.collect::<Result<_, _>>()?)
            }
            DataType::List(element) => Type::List(Box::new([inner(element)?])),
            DataType::Map(entries, _)
                if let DataType::Struct(pair) = entries.data_type()
                    && let [key, value] = &**pair =>
            {
                Type::Map(Box::new([inner(key)?, inner(value)?]))
            }
            other => return Err(format!("{} has the type {other}", field.name())),
        };
        Ok(Self::new(
            field_id(field).unwrap_or(0),
            field.name(),
            !field.is_nullable(),
            field_type,
        ))
    }

    fn to_arrow(&self) -> ArrowField {
        use TimeUnit::Microsecond;
        let children = self.field_type.children().iter().map(Self::to_arrow);
        let data_type = match &self.field_type {
            Type::Boolean => DataType::Boolean,
            Type::Int => DataType::Int32,
            Type::Long => DataType::Int64,
            Type::Float => DataType::Float32,
            Type::Double => DataType::Float64,
            // The Parquet writer would store a single digit as INT64, which Iceberg forbids.
            Type::Decimal(digits, scale) => {
                DataType::Decimal128(*digits.max(&2), scale.cast_signed())
            }
            Type::Date => DataType::Date32,
            Type::Time => DataType::Time64(Microsecond),
            Type::Timestamp => DataType::Timestamp(Microsecond, None),
            Type::Timestamptz => DataType::Timestamp(Microsecond, Some("UTC".into())),
            Type::String => DataType::Utf8,
            Type::Uuid => DataType::FixedSizeBinary(16),
            Type::Fixed(bytes) => DataType::FixedSizeBinary(*bytes),
            Type::Binary => DataType::Binary,
            Type::Struct(_) => DataType::Struct(children.collect()),
            Type::List(_) => children
                .into_iter()
                .next()
                .map_or(DataType::Null, |element| DataType::List(element.into())),
            Type::Map(_) => {
                let entries =
                    ArrowField::new_struct("key_value", children.collect::<Vec<_>>(), false);
                DataType::Map(Arc::new(entries), false)
            }
        };
        let id = (PARQUET_FIELD_ID_META_KEY.to_owned(), self.id.to_string());
        let uuid = (self.field_type == Type::Uuid)
            .then(|| ("ARROW:extension:name".to_owned(), "arrow.uuid".to_owned()));
        ArrowField::new(&self.name, data_type, !self.required)
            .with_metadata(HashMap::from_iter([id].into_iter().chain(uuid)))
    }
}

impl Type {
    /// The fields directly inside this type.
    #[must_use]
    pub fn children(&self) -> &[Field] {
        match self {
            Self::Struct(fields) => fields,
            Self::List(element) => &**element,
            Self::Map(pair) => &**pair,
            _ => &[],
        }
    }

    pub(crate) fn children_mut(&mut self) -> &mut [Field] {
        match self {
            Self::Struct(fields) => fields,
            Self::List(element) => &mut **element,
            Self::Map(pair) => &mut **pair,
            _ => &mut [],
        }
    }

    /// Returns true if readers take values of this type for a column of the other, wider one.
    #[must_use]
    pub fn promotes_to(&self, wider: &Self) -> bool {
        match (self, wider) {
            (Self::Int, Self::Long) | (Self::Float, Self::Double) => true,
            (Self::Decimal(digits, scale), Self::Decimal(more, same)) => {
                digits < more && scale == same
            }
            _ => false,
        }
    }

    fn primitive(text: &str) -> Option<Self> {
        if let Some(parameters) = text.strip_prefix("decimal(") {
            let (digits, scale) = parameters.strip_suffix(')')?.split_once(',')?;
            return Some(Self::Decimal(
                digits.trim().parse().ok()?,
                scale.trim().parse().ok()?,
            ));
        }
        if let Some(bytes) = text.strip_prefix("fixed[") {
            return Some(Self::Fixed(bytes.strip_suffix(']')?.trim().parse().ok()?));
        }
        NAMED
            .into_iter()
            .find_map(|(name, found)| (name == text).then_some(found))
    }

    fn nested(json: &Value) -> Option<Self> {
        let child = |name: &str| {
            let id = json.get(format!("{name}-id"))?.as_i64()?.try_into().ok()?;
            let required = json
                .get(format!("{name}-required"))
                .and_then(Value::as_bool);
            let child_type = json.get(name)?.clone().try_into().ok()?;
            Some(Field::new(id, name, required.unwrap_or(true), child_type))
        };
        Some(match json.get("type")?.as_str()? {
            "struct" => Self::Struct(Vec::deserialize(json.get("fields")?).ok()?),
            "list" => Self::List(Box::new([child("element")?])),
            "map" => Self::Map(Box::new([child("key")?, child("value")?])),
            _ => return None,
        })
    }
}

impl fmt::Display for Type {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Decimal(digits, scale) => write!(f, "decimal({digits}, {scale})"),
            Self::Fixed(bytes) => write!(f, "fixed[{bytes}]"),
            Self::Struct(_) => f.write_str("struct"),
            Self::List(_) => f.write_str("list"),
            Self::Map(_) => f.write_str("map"),
            _ => {
                let name = NAMED.into_iter().find(|(_, found)| found == self);
                f.write_str(name.map_or("", |(name, _)| name))
            }
        }
    }
}

impl TryFrom<Value> for Type {
    type Error = String;

    fn try_from(json: Value) -> Result<Self, String> {
        let found = json
            .as_str()
            .map_or_else(|| Self::nested(&json), Self::primitive);
        found.ok_or_else(|| format!("the type {json} is unknown"))
    }
}

impl From<Type> for Value {
    fn from(field_type: Type) -> Self {
        match &field_type {
            Type::Struct(fields) => json!({"type": "struct", "fields": fields}),
            Type::List(_) | Type::Map(_) => {
                let mut json = Map::from_iter([("type".to_owned(), field_type.to_string().into())]);
                for child in field_type.children() {
                    json.insert(format!("{}-id", child.name), child.id.into());
                    json.insert(child.name.clone(), child.field_type.clone().into());
                    if child.name != "key" {
                        json.insert(format!("{}-required", child.name), child.required.into());
                    }
                }
                json.into()
            }
            primitive => primitive.to_string().into(),
        }
    }
}
