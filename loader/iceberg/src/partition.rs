//! Partition specs, and the values of a file's partition.

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::schema::Type;

/// The way in which a table's rows are divided among files.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub struct PartitionSpec {
    /// Its id.
    pub spec_id: i32,
    /// Its fields.
    pub fields: Vec<PartitionField>,
}

/// One value of a partition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub struct PartitionField {
    /// The id of the column that it is computed from.
    pub source_id: i32,
    /// Its own id; 0 until it has one.
    pub field_id: i32,
    /// Its name.
    pub name: String,
    /// Its function, such as `identity` or `hour`.
    pub transform: String,
    #[serde(flatten)]
    other: Map<String, Value>,
}

/// A value in a partition. Floats are their bits, and decimals their bytes.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum Datum {
    /// No value.
    Null,
    /// A boolean, an integer, a date or a time.
    Integer(i64),
    /// Text or bytes.
    Bytes(Vec<u8>),
}

impl PartitionField {
    /// Returns a field without an id.
    #[must_use]
    pub fn new(name: &str, transform: &str, source_id: i32) -> Self {
        Self {
            source_id,
            field_id: 0,
            name: name.to_owned(),
            transform: transform.to_owned(),
            other: Map::new(),
        }
    }

    /// Returns true if both compute the same value.
    #[must_use]
    pub fn is_like(&self, other: &Self) -> bool {
        self.source_id == other.source_id && self.transform == other.transform
    }

    pub(crate) fn result_type(&self, source: &Type) -> Type {
        match self.transform.split('[').next() {
            Some("day") => Type::Date,
            Some("year" | "month" | "hour" | "bucket") => Type::Int,
            _ => source.clone(),
        }
    }
}

impl PartitionSpec {
    /// Returns a spec for a table with these specs, whose highest field id is `last_id`. Equal fields share their id.
    #[must_use]
    pub fn after(specs: &[Self], mut last_id: i32, wanted: &[PartitionField]) -> Self {
        let known = || specs.iter().flat_map(|spec| &spec.fields);
        let numbered = |field: &PartitionField| {
            known()
                .find(|old| old.is_like(field))
                .cloned()
                .unwrap_or_else(|| {
                    last_id += 1;
                    let mut field = PartitionField {
                        field_id: last_id,
                        ..field.clone()
                    };
                    if known().any(|old| old.name == field.name) {
                        field.name = format!("{}_{last_id}", field.name);
                    }
                    field
                })
        };
        Self {
            spec_id: specs.iter().map(|spec| spec.spec_id + 1).max().unwrap_or(0),
            fields: wanted.iter().map(numbered).collect(),
        }
    }

    /// Returns true if it divides rows exactly by these fields.
    #[must_use]
    pub fn is_like(&self, wanted: &[PartitionField]) -> bool {
        self.fields.len() == wanted.len()
            && self
                .fields
                .iter()
                .zip(wanted)
                .all(|(own, other)| own.is_like(other))
    }
}
