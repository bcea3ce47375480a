//! Finds the rows and the rejected records that have one of some values in a field. This module is internal to logferry.
//!
//! A field may be in a column, inside a struct, a list, a map or `json`, and in the rest column. All are searched.

mod columns;
mod places;
mod table_columns;
mod values;

use std::collections::BTreeSet;

use arrow_array::RecordBatch;
use arrow_schema::Fields;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use broker_schema::protobuf::wire::unknown_has_number;

use self::columns::ColumnSearch;
pub use self::places::FieldPlace;
use self::places::{after, find};
pub use self::table_columns::{places_in_table, renamed_path};
use self::values::WantedValues;
use crate::columns::{ColumnType, KEY, KEY_FIELD, TableSchema};
use crate::decode::json::{checked, elements, members};
use crate::privacy::{MaskKey, is_field_number};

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

impl ErasureFilter {
    /// It also finds the hashes of the values under each of the `secrets` of `[privacy]`.
    #[must_use]
    pub fn new(
        fields: impl IntoIterator<Item = String>,
        values: &[String],
        secrets: &[MaskKey],
    ) -> Self {
        Self {
            fields: fields.into_iter().collect(),
            column_names: BTreeSet::new(),
            values: WantedValues::new(values, secrets),
        }
    }

    /// Returns true if a row or a rejected record has had this value.
    #[must_use]
    pub fn has_found(&self, value: &str) -> bool {
        self.values.was_found(value)
    }

    /// The values that match in a column of text or bytes.
    #[must_use]
    pub fn texts(&self) -> BTreeSet<Vec<u8>> {
        self.values.texts().cloned().collect()
    }

    /// The values that match in a column of integers.
    #[must_use]
    pub fn numbers(&self) -> BTreeSet<i64> {
        self.values
            .numbers()
            .filter_map(|number| (*number).try_into().ok())
            .collect()
    }

    /// The fields, under all names that [`Self::learn_names`] has found.
    pub fn fields(&self) -> impl Iterator<Item = &str> {
        self.fields.iter().map(String::as_str)
    }

    /// Adds the name that a run has for the field that its table calls `in_table`.
    pub fn learn_former_name(&mut self, in_table: &str, in_run: String) {
        if in_table != in_run {
            self.column_names.insert(in_table.to_owned());
            self.fields.insert(in_run);
        }
    }

    /// Adds the record's names for each field that is named by its column or by one of its aliases.
    pub fn learn_names(&mut self, schema: &TableSchema) {
        for column in schema
            .columns
            .iter()
            .filter(|column| column.field.is_some() || !column.aliases.is_empty())
        {
            let is_renamed = |path: &&String| {
                after(path, &column.name).is_some()
                    && column.fields().all(|field| after(path, field).is_none())
            };
            self.column_names
                .extend(self.fields.iter().filter(is_renamed).cloned());
            let inner = self.fields.iter().filter_map(|path| {
                [&*column.name]
                    .into_iter()
                    .chain(column.fields())
                    .find_map(|name| after(path, name))
            });
            let paths: Vec<_> = inner
                .flat_map(|inner| column.fields().map(move |field| [field, inner].join(".")))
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

    /// Judges each row. Adds the places in maps and in JSON that some row has to `seen`.
    pub fn judge_rows(
        &self,
        rows: &RecordBatch,
        places: &[FieldPlace],
        seen: &mut BTreeSet<String>,
    ) -> Vec<Verdict> {
        let mut verdicts = vec![Verdict::Differs; rows.num_rows()];
        for place in places {
            let mut search = ColumnSearch::new(self, place);
            let of_place =
                search.fields((rows.schema_ref().fields(), rows.columns()), &place.steps);
            for (verdict, other) in verdicts.iter_mut().zip(of_place) {
                *verdict = other.max(*verdict);
            }
            if (search.seen.has_scalar || search.seen.has_object) && !place.exists(seen) {
                seen.insert(place.varying_path());
            }
        }
        verdicts
    }

    /// Judges a rejected record.
    #[must_use]
    pub fn judge_rejected(&self, key: Option<&[u8]>, value: Option<&[u8]>) -> Verdict {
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
                self.judge_any_depth(json).min(Verdict::Unknown)
            }
            (None, "") => {
                seen.has_scalar = true;
                Verdict::of(self.values.find_scalar(json))
            }
            (members, _) => {
                Verdict::greatest(members.into_iter().flatten().filter_map(|(key, value)| {
                    match after(path, key) {
                        // Its type is unknown, so even an equal number may stand for another.
                        Some(_) if is_field_number(key) => {
                            seen.has_object = true;
                            Some(self.judge_unnamed(value))
                        }
                        Some(inner) => Some(self.judge_json(value, inner, seen)),
                        None => (is_field_number(key) && !path.starts_with('#'))
                            .then(|| self.judge_unnamed(value)),
                    }
                }))
            }
        }
    }

    /// Judges the numbers, or the bytes in base64, of a Protobuf field without a name. It may be the searched field.
    fn judge_unnamed(&self, json: &str) -> Verdict {
        let is_wanted = |bits| self.values.find_bits(bits);
        let has_value = |element: &&str| match STANDARD.decode(element.trim_matches('"')) {
            Ok(bytes) if element.starts_with('"') => {
                self.values.find_text(&bytes)
                    || self.values.is_mentioned(&String::from_utf8_lossy(&bytes))
                    || unknown_has_number(&bytes, &is_wanted)
            }
            _ => self.values.find_scalar(element) || element.parse().is_ok_and(is_wanted),
        };
        Verdict::of(elements(json).is_some_and(|all| all.iter().any(has_value)))
            .min(Verdict::Unknown)
    }

    /// Judges the keys and the scalars at any depth.
    fn judge_any_depth(&self, json: &str) -> Verdict {
        match (elements(json), members(json.as_bytes())) {
            (Some(elements), _) => {
                Verdict::greatest(elements.iter().map(|element| self.judge_any_depth(element)))
            }
            (_, Some(members)) => Verdict::greatest(members.iter().map(|(key, value)| {
                Verdict::of(self.values.find_text(key.as_bytes())).max(self.judge_any_depth(value))
            })),
            _ => Verdict::of(self.values.find_scalar(json)),
        }
    }
}

#[cfg(test)]
mod tests {
    use base64::Engine as _;

    use super::{ErasureFilter, STANDARD, SeenValues, Verdict};

    #[test]
    fn a_rejected_record_that_has_a_value_never_passes() {
        let values = ["42,", "\"jos\u{e9}/x\"", "absent"].map(str::to_owned);
        let filter = ErasureFilter::new(["id", "@key.id"].map(str::to_owned), &values, &[]);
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
                filter.judge_rejected(Some(key.as_bytes()), Some(value.as_bytes())),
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
    fn a_number_in_an_unknown_protobuf_field_is_noticed_in_every_encoding() {
        let quoted = |bytes: &[u8]| format!("\"{}\"", STANDARD.encode(bytes));
        let cases = [
            ("300", "300".to_owned(), Verdict::Unknown),
            ("300", "600".to_owned(), Verdict::Unknown),
            ("-300", "599".to_owned(), Verdict::Unknown),
            ("-1", u64::MAX.to_string(), Verdict::Unknown),
            ("-1", u32::MAX.to_string(), Verdict::Unknown),
            ("1.5", 1.5_f64.to_bits().to_string(), Verdict::Unknown),
            ("0.1", 0.1_f32.to_bits().to_string(), Verdict::Unknown),
            ("7", quoted(&[0x12, 2, 0x08, 7]), Verdict::Unknown),
            ("7", quoted(&[1, 7, 2]), Verdict::Unknown),
            ("300", quoted(&[0xac, 2, 5]), Verdict::Unknown),
            ("300", quoted(&[0x2c, 1, 0, 0]), Verdict::Unknown),
            ("300", quoted(&300_u64.to_le_bytes()), Verdict::Unknown),
            ("300", "301".to_owned(), Verdict::Differs),
            ("101", quoted(&[100, 101, 102]), Verdict::Unknown),
            ("18", quoted(&[18, 2, 8, 7]), Verdict::Unknown),
            ("300", quoted(b"some text"), Verdict::Differs),
        ];
        for (value, stored, verdict) in cases {
            let filter = ErasureFilter::new(["id".to_owned()], &[value.to_owned()], &[]);
            let rest = format!(r##"{{"#9": [{stored}]}}"##);
            let found = ["id", "#9", "#8"]
                .map(|path| filter.judge_json(&rest, path, &mut SeenValues::default()));
            assert_eq!(
                found,
                [verdict, verdict, Verdict::Differs],
                "{value} in {stored}"
            );
        }
    }

    #[test]
    fn one_readable_field_does_not_answer_for_another() {
        let filter = ErasureFilter::new(
            ["id", "mail"].map(str::to_owned),
            &["se\"cret".to_owned()],
            &[],
        );
        let record = br#"{"id": 1, "user": {"mail": "se\"cret"}}"#;
        assert_eq!(filter.judge_rejected(None, Some(record)), Verdict::Unknown);
    }

    #[test]
    fn every_value_of_a_list_is_found_and_no_part_of_a_text() {
        let values = ["a", "b", "ext"].map(str::to_owned);
        let filter = ErasureFilter::new(["id".to_owned()], &values, &[]);
        let verdicts = [r#"{"id": ["a", "b"]}"#, "text"]
            .map(|value| filter.judge_rejected(None, Some(value.as_bytes())));
        assert_eq!(verdicts, [Verdict::Matches, Verdict::Unknown]);
        assert_eq!(
            values.map(|value| filter.has_found(&value)),
            [true, true, false]
        );
    }
}
