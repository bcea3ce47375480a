//! Finds the places in a file's columns to which a path leads.

use std::collections::BTreeSet;

use arrow_schema::{DataType, FieldRef, Fields};

use crate::columns::ColumnType;

/// A place in a file where one of the fields is stored.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FieldPlace {
    /// The column, then one field for each struct on the way. Lists and maps need no step.
    pub steps: Vec<FieldRef>,
    /// The key in each map on the way.
    pub(super) keys: Vec<String>,
    /// The rest of the path, inside JSON.
    pub(super) inside: String,
    /// True if the last step holds JSON.
    pub is_json: bool,
}

impl FieldPlace {
    pub(super) fn of_column(field: &FieldRef) -> Self {
        Self {
            steps: vec![FieldRef::clone(field)],
            keys: Vec::new(),
            inside: String::new(),
            is_json: false,
        }
    }

    /// Returns the stored fields of the struct at the last step, within any lists and maps.
    fn stored_fields(&self) -> Option<&Fields> {
        let mut outer = self.steps.last()?.data_type();
        loop {
            outer = match outer {
                DataType::List(element) => element.data_type(),
                DataType::Map(entries, _) if let DataType::Struct(pair) = entries.data_type() => {
                    pair.last()?.data_type()
                }
                DataType::Struct(fields) => return Some(fields),
                _ => return None,
            };
        }
    }

    /// The part of its path that depends on the rows: the keys of maps, and the path inside JSON.
    pub(super) fn varying_path(&self) -> String {
        [self.keys.join("."), self.inside.clone()].join(".")
    }

    /// Returns true if the place is a column, or [`judge_rows`](super::ErasureFilter::judge_rows) has seen it in some row.
    #[must_use]
    pub fn exists(&self, seen: &BTreeSet<String>) -> bool {
        (!self.is_json && self.keys.is_empty()) || seen.contains(&self.varying_path())
    }
}

/// Returns the part of `path` after the field `name`, if it begins with that field.
pub(super) fn after<'a>(path: &'a str, name: &str) -> Option<&'a str> {
    let rest = path.strip_prefix(name)?;
    rest.strip_prefix('.')
        .or_else(|| rest.is_empty().then_some(rest))
}

/// Adds the places of `path` inside a value at `outer`. An error is a type that cannot be searched.
pub(super) fn find(
    column_type: &ColumnType,
    path: &str,
    outer: FieldPlace,
    places: &mut Vec<FieldPlace>,
) -> Result<(), String> {
    use ColumnType as C;
    let is_union = matches!(column_type, C::Union(_));
    match (column_type, path) {
        (C::List(element), _) => find(&element.column_type, path, outer, places)?,
        (C::Struct(_) | C::Map(_), "") => return Err(column_type.to_string()),
        (C::Struct(fields) | C::Union(fields), _) => {
            for (column, field) in fields
                .iter()
                .zip(outer.stored_fields().into_iter().flatten())
            {
                if let Some(inner) = after(path, &column.name).or_else(|| is_union.then_some(path))
                {
                    let mut place = outer.clone();
                    place.steps.push(FieldRef::clone(field));
                    // A branch of another type cannot hold the values.
                    find(&column.column_type, inner, place, places)
                        .or_else(|found| is_union.then_some(()).ok_or(found))?;
                }
            }
        }
        // A key may contain dots, so it may end at each of them.
        (C::Map(value), _) => {
            let splits = path
                .match_indices('.')
                .filter_map(|(at, _)| Some((path.get(..at)?, path.get(at + 1..)?)));
            let found = splits.chain([(path, "")]).map(|(key, inner)| {
                let mut place = outer.clone();
                place.keys.push(key.to_owned());
                find(&value.column_type, inner, place, places)
            });
            found.reduce(Result::or).transpose()?;
        }
        (C::Json, _)
        | (
            C::String | C::Binary | C::Int32 | C::Int64 | C::Float64 | C::Decimal { scale: 0, .. },
            "",
        ) => {
            places.push(FieldPlace {
                inside: path.to_owned(),
                is_json: *column_type == C::Json,
                ..outer
            });
        }
        (_, "") => return Err(column_type.to_string()),
        _ => {}
    }
    Ok(())
}
