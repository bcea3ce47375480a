//! Writes a stored value back into the JSON of its record.

use arrow_array::ArrayRef;
use arrow_schema::Field;
use serde_json::Value;

use crate::column_change::is_time;
use crate::columns::{Column, ColumnType, TableSchema};
use crate::merge::{member, merge, write_stored};

/// The most digits of a whole number that a double always holds.
const EXACT_DIGITS: usize = 15;

/// An old column whose values are decoded again.
#[derive(Debug)]
pub(super) struct SourceColumn {
    pub(super) column: Column,
    field: Field,
    /// Its field and its aliases. Those that the new columns read come first.
    places: Vec<Place>,
    /// True if an earlier source may have written the same top-level field.
    shares_root: bool,
}

/// A field of the record.
#[derive(Debug)]
struct Place {
    keys: Vec<String>,
    /// The JSON before and after a value that makes it a member of its record.
    prefix: String,
    suffix: String,
}

impl Place {
    fn new(field: &str, is_path: bool) -> Self {
        let keys = match is_path {
            true => field.split('.').map(str::to_owned).collect(),
            false => vec![field.to_owned()],
        };
        Self {
            prefix: Vec::from_iter(keys.iter().map(|key| member(key, ""))).join("{"),
            suffix: "}".repeat(keys.len() - 1),
            keys,
        }
    }

    fn value_in<'a>(&self, record: &'a Value) -> Option<&'a Value> {
        self.keys
            .iter()
            .try_fold(record, |outer, key| outer.get(key))
    }
}

impl SourceColumn {
    pub(super) fn new(
        column: &Column,
        old: &TableSchema,
        new: &TableSchema,
        shares_root: bool,
    ) -> Self {
        let mut fields = Vec::from_iter(column.fields());
        let is_read = |field: &str| {
            new.columns
                .iter()
                .flat_map(Column::fields)
                .any(|read| read == field)
        };
        fields.sort_by_key(|field| !is_read(field));

        let place = |field: &str| {
            Place::new(
                field,
                field != column.json_key() || old.paths.contains(field),
            )
        };
        Self {
            column: column.clone(),
            field: Field::new(&column.name, column.column_type.to_arrow(), true),
            places: fields.into_iter().map(place).collect(),
            shares_root,
        }
    }

    /// Adds a row's value to a JSON object, which is later merged with the row's `rest`.
    pub(super) fn add_to(
        &self,
        object: &mut String,
        values: &ArrayRef,
        row: usize,
        rest: Option<&str>,
    ) -> Option<()> {
        let place = self.place_beside(rest)?;
        let earlier = self
            .shares_root
            .then(|| std::mem::replace(object, "{}".to_owned()));
        object.pop();
        if object.len() > 1 {
            object.push(',');
        }

        object.push_str(&place.prefix);
        let start = object.len();
        write_stored(&self.column.column_type, &self.field, values, row, object)?;

        // An id in a column of floats must not become the text "3.0", which no erasure of 3 would find.
        if self.column.column_type == ColumnType::Float64
            && let Some(whole) = object.strip_suffix(".0").map(str::len)
            && whole - start <= EXACT_DIGITS
        {
            object.truncate(whole);
        }
        object.push_str(&place.suffix);
        object.push('}');

        if let Some(earlier) = earlier {
            merge(&earlier, &std::mem::take(object), object);
        }
        Some(())
    }

    /// Returns the first field for which the rest column has no value of its own. The merge would prefer such a value.
    fn place_beside(&self, rest: Option<&str>) -> Option<&Place> {
        let rest = rest.filter(|_| self.places.len() > 1);
        let Some(rest) = rest.and_then(|rest| rest.parse::<Value>().ok()) else {
            return self.places.first();
        };

        let is_free = |place: &&Place| {
            place
                .value_in(&rest)
                .is_none_or(|value| self.may_complete(value))
        };
        self.places
            .iter()
            .find(is_free)
            .or_else(|| self.places.first())
    }

    /// Returns true if a value in the rest column may be the exact form of the stored one, or a further part of it.
    fn may_complete(&self, value: &Value) -> bool {
        use ColumnType as C;
        match (&self.column.column_type, value) {
            (C::Struct(_) | C::Map(_) | C::Union(_), Value::Object(_))
            | (C::List(_), Value::Array(_))
            | (C::Float32 | C::Float64, Value::Number(_))
            | (_, Value::Null) => true,
            (C::Float32 | C::Float64, Value::String(text)) => text.parse::<f64>().is_ok(),
            (other, Value::String(text)) => is_time(other) && text.contains(':'),
            _ => false,
        }
    }
}
