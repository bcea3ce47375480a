//! Finds the rows and the rejected records that have one of some values in a field. This module is internal to logferry.
//!
//! A field may be in a column, inside a struct, a list, a map or `json`, and in the rest column. All are searched.

mod values;

use std::collections::BTreeSet;

use arrow_array::cast::AsArray as _;
use arrow_array::types::{Decimal128Type, Float64Type, Int32Type, Int64Type};
use arrow_array::{Array, ArrayRef, RecordBatch};
use arrow_schema::{DataType, FieldRef, Fields};

use self::values::WantedValues;
use crate::columns::{ColumnType, KEY, KEY_FIELD, TableSchema};
use crate::conform::position_of;
use crate::decode::json::{checked, elements, members};
use crate::privacy::MaskKey;

const AVRO_BRANCHES: [&str; 6] = ["string", "bytes", "int", "long", "double", "array"];

/// The values to find, and the fields in which to look for them.
#[derive(Debug)]
pub struct ErasureFilter {
    /// Column names, keys of records, and paths; [`KEY`] is the record's key.
    fields: BTreeSet<String>,
    /// The fields that records have under another name, which is among them too.
    column_names: BTreeSet<String>,
    values: WantedValues,
}

/// A place in a file where one of the fields is stored.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FieldPlace {
    /// The column, then one field for each struct on the way. Lists and maps need no step.
    pub steps: Vec<FieldRef>,
    /// The key in each map on the way.
    keys: Vec<String>,
    /// The rest of the path, inside JSON.
    inside: String,
    is_json: bool,
}

impl FieldPlace {
    fn of_column(field: &FieldRef) -> Self {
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

    /// Returns true if the place is a column, or [`ErasureFilter::matches`] has seen its field in some JSON.
    #[must_use]
    pub fn exists(&self, seen: &BTreeSet<String>) -> bool {
        !self.is_json || seen.contains(&self.inside)
    }
}

/// The verdict on a row or a rejected record. Of several verdicts on its parts, the greatest counts.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Verdict {
    /// It has none of the values.
    #[default]
    Differs,
    /// It is binary, or has one of the values somewhere else than in a readable field.
    Unknown,
    /// It has one of the values.
    Matches,
}

impl Verdict {
    const fn of(is_found: bool) -> Self {
        if is_found {
            Self::Matches
        } else {
            Self::Differs
        }
    }

    /// Consumes all verdicts, so that each value among them is marked as found.
    fn greatest(all: impl IntoIterator<Item = Self>) -> Self {
        all.into_iter().max().unwrap_or_default()
    }
}

/// The kinds of values that a search has met at the end of its path in JSON.
#[derive(Debug, Default)]
struct SeenValues {
    has_scalar: bool,
    has_object: bool,
}

/// Returns the part of `path` after the field `name`, if it begins with that field.
fn after<'a>(path: &'a str, name: &str) -> Option<&'a str> {
    let rest = path.strip_prefix(name)?;
    rest.strip_prefix('.')
        .or_else(|| rest.is_empty().then_some(rest))
}

impl ErasureFilter {
    /// With the secret of `[privacy]`, it also finds the hashes of the values.
    #[must_use]
    pub fn new(
        fields: impl IntoIterator<Item = String>,
        values: &[String],
        key: Option<&MaskKey>,
    ) -> Self {
        Self {
            fields: fields.into_iter().collect(),
            column_names: BTreeSet::new(),
            values: WantedValues::new(values, key),
        }
    }

    /// Returns true if a row or a rejected record has had this value.
    #[must_use]
    pub fn has_found(&self, value: &str) -> bool {
        self.values.was_found(value)
    }

    /// The fields, under all names that [`Self::learn_names`] has found.
    pub fn fields(&self) -> impl Iterator<Item = &str> {
        self.fields.iter().map(String::as_str)
    }

    /// Adds the record's name for each field that is named by its column.
    pub fn learn_names(&mut self, schema: &TableSchema) {
        for column in schema
            .columns
            .iter()
            .filter(|column| column.field.is_some())
        {
            let is_renamed = |path: &&String| {
                after(path, &column.name).is_some() && after(path, column.json_key()).is_none()
            };
            self.column_names
                .extend(self.fields.iter().filter(is_renamed).cloned());
            let inner = self
                .fields
                .iter()
                .filter_map(|path| after(path, &column.name));
            let paths: Vec<_> = inner
                .map(|inner| [column.json_key(), inner].join("."))
                .collect();
            self.fields.extend(
                paths
                    .iter()
                    .map(|path| path.trim_end_matches('.').to_owned()),
            );
        }
    }

    /// Returns the places of the fields in the files of a run, whose columns are `stored`.
    ///
    /// # Errors
    /// A field has a type whose values cannot be named exactly.
    pub fn places(&self, schema: &TableSchema, stored: &Fields) -> Result<Vec<FieldPlace>, String> {
        let mut places = Vec::new();
        let field = |name: &str| stored.find(name).map(|(_, field)| field);
        for path in self.fields() {
            let mut add = |name: &str, column_type: &ColumnType, inner: &str| match field(name) {
                Some(field) => find(
                    column_type,
                    inner,
                    FieldPlace::of_column(field),
                    &mut places,
                )
                .map_err(|found| format!("`{path}` has the type {found}")),
                None => Ok(()),
            };
            if path == KEY {
                add(KEY, &ColumnType::Binary, "")?;
                continue;
            }
            for column in &schema.columns {
                if let Some(inner) =
                    after(path, &column.name).or_else(|| after(path, column.json_key()))
                {
                    add(&column.name, &column.column_type, inner)?;
                }
            }
            if let Some(rest) = &schema.rest_column {
                add(rest, &ColumnType::Json, path)?;
            }
        }
        Ok(places)
    }

    /// Judges each row. Adds the fields that some JSON has to `seen`.
    pub fn matches(
        &self,
        rows: &RecordBatch,
        places: &[FieldPlace],
        seen: &mut BTreeSet<String>,
    ) -> Vec<Verdict> {
        let mut found = vec![Verdict::Differs; rows.num_rows()];
        for place in places {
            let mut search = Search {
                filter: self,
                place,
                keys: place.keys.iter(),
                seen: SeenValues::default(),
            };
            let marks = search.fields((rows.schema_ref().fields(), rows.columns()), &place.steps);
            found
                .iter_mut()
                .zip(marks)
                .for_each(|(found, mark)| *found = mark.max(*found));
            if (search.seen.has_scalar || search.seen.has_object) && !seen.contains(&place.inside) {
                seen.insert(place.inside.clone());
            }
        }
        found
    }

    /// Judges a rejected record.
    #[must_use]
    pub fn judge(&self, key: Option<&[u8]>, value: Option<&[u8]>) -> Verdict {
        let is_whole_key = self.fields.contains(KEY) || self.fields.contains(KEY_FIELD);
        if is_whole_key && key.is_some_and(|key| self.values.find_text(key)) {
            return Verdict::Matches;
        }
        let in_key: Vec<_> = self
            .fields()
            .filter_map(|path| after(path, KEY_FIELD))
            .collect();
        let in_value: Vec<_> = self
            .fields()
            .filter(|path| *path != KEY && after(path, KEY_FIELD).is_none())
            .collect();
        self.judge_part(key, &in_key)
            .max(self.judge_part(value, &in_value))
    }

    /// Judges a record's key or value by the paths that lead into it.
    fn judge_part(&self, part: Option<&[u8]>, paths: &[&str]) -> Verdict {
        let Some(part) = part.filter(|_| !paths.is_empty()) else {
            return Verdict::Differs;
        };
        let (json, mut are_readable) = (checked(part).ok(), true);
        let verdict = Verdict::greatest(paths.iter().map(|path| {
            let mut seen = SeenValues::default();
            let verdict = json.map(|json| self.judge_json(json, path, &mut seen));
            are_readable &= !seen.has_object
                && (seen.has_scalar || (json.is_some() && self.column_names.contains(*path)));
            verdict.unwrap_or_default()
        }));
        if verdict != Verdict::Differs {
            return verdict;
        }
        let text = str::from_utf8(part)
            .ok()
            .filter(|text| !text.contains(|c: char| c.is_control() && !c.is_whitespace()));
        match are_readable || text.is_some_and(|text| !self.values.is_mentioned(text)) {
            true => Verdict::Differs,
            false => Verdict::Unknown,
        }
    }

    fn judge_json(&self, json: &str, path: &str, seen: &mut SeenValues) -> Verdict {
        if let Some(elements) = elements(json) {
            return Verdict::greatest(
                elements
                    .iter()
                    .map(|element| self.judge_json(element, path, seen)),
            );
        }
        match (members(json.as_bytes()).as_deref(), path) {
            // Avro's JSON wraps the value of a union in an object with the name of its type.
            (Some([(name, inner)]), "") if AVRO_BRANCHES.contains(&&**name) => {
                self.judge_json(inner, path, seen)
            }
            // Inside an object, an equal value may belong to another field, such as an age beside an id.
            (Some(_), "") => {
                seen.has_object = true;
                Verdict::of(self.is_anywhere_in(json)).min(Verdict::Unknown)
            }
            (None, "") => {
                seen.has_scalar = true;
                Verdict::of(self.values.find_scalar(json))
            }
            (members, _) => {
                Verdict::greatest(members.into_iter().flatten().filter_map(|(key, value)| {
                    Some(self.judge_json(value, after(path, key)?, seen))
                }))
            }
        }
    }

    /// Returns true if a key or a scalar at any depth is one of the values.
    fn is_anywhere_in(&self, json: &str) -> bool {
        match (elements(json), members(json.as_bytes())) {
            (Some(elements), _) => elements.iter().any(|element| self.is_anywhere_in(element)),
            (_, Some(members)) => members.iter().any(|(key, value)| {
                self.values.find_text(key.as_bytes()) || self.is_anywhere_in(value)
            }),
            _ => self.values.find_scalar(json),
        }
    }
}

/// Adds the places of `path` inside a value at `outer`. An error is a type that cannot be searched.
fn find(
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
            let (known, mut found) = (places.len(), Ok(()));
            for (key, inner) in splits.chain([(path, "")]) {
                let mut place = outer.clone();
                place.keys.push(key.to_owned());
                found = found.and(find(&value.column_type, inner, place, places));
            }
            return if places.len() > known { Ok(()) } else { found };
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

/// The search of one place in one batch.
struct Search<'a> {
    filter: &'a ErasureFilter,
    place: &'a FieldPlace,
    /// The keys of the maps that it has not entered yet.
    keys: std::slice::Iter<'a, String>,
    seen: SeenValues,
}

impl Search<'_> {
    /// Returns a verdict for each row, or none if the rows lack the field.
    fn fields(
        &mut self,
        (fields, columns): (&Fields, &[ArrayRef]),
        steps: &[FieldRef],
    ) -> Vec<Verdict> {
        let found = steps
            .split_first()
            .and_then(|(step, rest)| Some((columns.get(position_of(fields, step)?)?, rest)));
        found
            .map(|(values, rest)| self.values(values, rest))
            .unwrap_or_default()
    }

    fn values(&mut self, values: &ArrayRef, steps: &[FieldRef]) -> Vec<Verdict> {
        let (filter, inside) = (self.filter, &*self.place.inside);
        let number = |number: i128| Verdict::of(filter.values.find_number(number));
        let text = |text: &[u8]| Verdict::of(filter.values.find_text(text));
        let of_rows = |offsets: &[i32], items: &[Verdict]| {
            let of_row = |[start, end]: &[i32; 2]| {
                items.get(start.unsigned_abs() as usize..end.unsigned_abs() as usize)
            };
            each(offsets.array_windows().map(of_row), |row| {
                Verdict::greatest(row.iter().copied())
            })
        };
        match values.data_type() {
            DataType::Struct(fields) => self.fields((fields, values.as_struct().columns()), steps),
            DataType::List(_) => {
                let list = values.as_list::<i32>();
                of_rows(list.value_offsets(), &self.values(list.values(), steps))
            }
            DataType::Map(..) if let Some(keys) = values.as_map().keys().as_string_opt::<i32>() => {
                let wanted = self.keys.next().map(String::as_str);
                let entries = self
                    .values(values.as_map().values(), steps)
                    .into_iter()
                    .zip(keys);
                let named = entries.map(|(verdict, key)| (key == wanted).then_some(verdict));
                of_rows(
                    values.as_map().value_offsets(),
                    &each(named, |verdict| verdict),
                )
            }
            DataType::Utf8 if self.place.is_json => each(values.as_string::<i32>(), |json| {
                filter.judge_json(json, inside, &mut self.seen)
            }),
            DataType::Utf8 => each(values.as_string::<i32>(), |value| text(value.as_bytes())),
            DataType::Binary => each(values.as_binary::<i32>(), text),
            DataType::Int32 => each(values.as_primitive::<Int32Type>(), |value| {
                number(value.into())
            }),
            DataType::Int64 => each(values.as_primitive::<Int64Type>(), |value| {
                number(value.into())
            }),
            DataType::Decimal128(..) => each(values.as_primitive::<Decimal128Type>(), number),
            DataType::Float64 => each(values.as_primitive::<Float64Type>(), |value| {
                Verdict::of(filter.values.find_float(value))
            }),
            _ => Vec::new(),
        }
    }
}

/// Judges each value. A null differs.
fn each<T>(
    values: impl IntoIterator<Item = Option<T>>,
    mut judge: impl FnMut(T) -> Verdict,
) -> Vec<Verdict> {
    let verdicts = values.into_iter().map(|value| value.map(&mut judge));
    verdicts.map(Option::unwrap_or_default).collect()
}

#[cfg(test)]
mod tests {
    use super::{ErasureFilter, Verdict};

    #[test]
    fn a_rejected_record_that_has_a_value_never_passes() {
        let values = ["42,", "\"jos\u{e9}/x\"", "absent"].map(str::to_owned);
        let filter = ErasureFilter::new(["id", "@key.id"].map(str::to_owned), &values, None);
        let cases = [
            ("", r#"{"id": 42.0}"#, Verdict::Matches),
            ("", r#"{"id": 4.2e1}"#, Verdict::Matches),
            ("", r#"{"id": " 42"}"#, Verdict::Matches),
            ("", r#"{"id": {"string": "jos\u00e9/x"}}"#, Verdict::Matches),
            (r#"{"id": 42}"#, "{}", Verdict::Matches),
            ("", r#"{"id": {"a": 42, "b": 1}}"#, Verdict::Unknown),
            ("", r#"{"id": "jos\u00E9\/x", "n":"#, Verdict::Unknown),
            ("\0\0", r#"{"id": 1}"#, Verdict::Unknown),
            ("", r#"{"id": 420, "n": 42}"#, Verdict::Differs),
            ("", r#"{"id": {"age": 42}}"#, Verdict::Unknown),
            ("", r#"{"id": {"array": [42]}}"#, Verdict::Matches),
            ("", r#"{"id": [1, {"a.Id": 42}]}"#, Verdict::Unknown),
            ("k", "other text", Verdict::Differs),
        ];
        for (key, value, verdict) in cases {
            assert_eq!(
                filter.judge(Some(key.as_bytes()), Some(value.as_bytes())),
                verdict,
                "{key} {value}"
            );
        }
        assert_eq!(
            values.map(|value| filter.has_found(&value)),
            [true, true, false]
        );
    }

    #[test]
    fn one_readable_field_does_not_answer_for_another() {
        let filter = ErasureFilter::new(
            ["id", "mail"].map(str::to_owned),
            &["se\"cret".to_owned()],
            None,
        );
        let record = br#"{"id": 1, "user": {"mail": "se\"cret"}}"#;
        assert_eq!(filter.judge(None, Some(record)), Verdict::Unknown);
    }

    #[test]
    fn every_value_of_a_list_is_found_and_no_part_of_a_text() {
        let values = ["a", "b", "ext"].map(str::to_owned);
        let filter = ErasureFilter::new(["id".to_owned()], &values, None);
        let verdicts = [r#"{"id": ["a", "b"]}"#, "text"]
            .map(|value| filter.judge(None, Some(value.as_bytes())));
        assert_eq!(verdicts, [Verdict::Matches, Verdict::Unknown]);
        assert_eq!(
            values.map(|value| filter.has_found(&value)),
            [true, true, false]
        );
    }
}
