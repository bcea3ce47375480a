//! Guesses beyond JSON's own types: times, maps, the type of most values, and names that Hive takes.

use std::collections::{BTreeSet, HashSet};

use super::{FieldStats, NumberStats, Sampler, ValueStats};
use crate::columns::time_names::TimeName;
use crate::columns::{Column, ColumnType, ELEMENT, TableSchema, VALUE};
use crate::decode::json::string_of;
use crate::decode::time::parse_date;
use crate::decode::time_spellings::{in_iso8601, zone_of};
use crate::decode::{JsonCursor, NON_FINITE, number_in};
use crate::field_names::FieldName;

/// One in so many values may have another type than its column. That is half of what raises an alert.
const VALUES_PER_STRAY: u64 = 200;
/// Fewer integers than this, not counting zeros, may be whole by chance.
const MIN_WHOLE_NUMBERS: u64 = 10;
/// An object with fewer keys is no map because of their number.
const MIN_MAP_KEYS: usize = 32;
const MAP_NAMES: [&str; 4] = ["headers", "labels", "annotations", "cookies"];
/// A field with more texts that are no times than this, and than times, is not examined further.
const MAX_OTHER_TEXTS: u64 = 200;

/// The texts of one field, by what they look like.
#[derive(Debug, Default, Clone)]
pub(super) struct TextStats {
    pub(super) count: u64,
    numbers: NumberStats,
    dates: u64,
    instants: u64,
    local_times: u64,
}

impl TextStats {
    pub(super) fn add(&mut self, json: &str, guesses: bool) {
        self.count += 1;
        let Some(text) = guesses.then(|| string_of(json)).flatten() else {
            return;
        };
        let times = self.instants + self.local_times;
        if let Some(number) = number_in(&text) {
            let _valid = JsonCursor::new(number.as_bytes())
                .and_then(|mut cursor| self.numbers.add(&mut cursor, true));
        } else if NON_FINITE.contains(&&*text) {
            self.numbers.count += 1;
            self.numbers.fraction = true;
        } else if parse_date(&text).is_some() {
            self.dates += 1;
        } else if self.count - times <= MAX_OTHER_TEXTS.max(times)
            && let Some(time) = in_iso8601(&text)
        {
            match zone_of(&time) {
                Some(_) => self.instants += 1,
                None => self.local_times += 1,
            }
        }
    }
}

/// The state of the guesses for one schema.
struct Guessing {
    /// True if the fields join existing columns. Their first few values then decide their types for good.
    is_late: bool,
    /// The nested fields that become columns of their own, named by their paths.
    promoted: Vec<Column>,
}

impl Sampler {
    /// Returns the guessed columns and their paths, if the sampler guesses.
    pub(in crate::columns) fn guesses(&self) -> Option<TableSchema> {
        if !self.effort.guesses {
            return None;
        }
        let mut columns = Vec::new();
        let mut guessing = Guessing {
            is_late: !self.known.is_empty(),
            promoted: Vec::new(),
        };
        for (key, seen) in &self.fields.seen {
            let path = Some(key.as_str()).filter(|key| is_path_segment(key));
            columns.extend(
                seen.guess(key, path, &mut guessing)
                    .map(|found| Column::new(key, found)),
            );
        }
        for (path, seen) in self.in_structs.found() {
            let key = path.rsplit('.').next().unwrap_or(path);
            if let Some(found) = seen.guess(key, Some(path), &mut guessing) {
                guessing.promoted.push(Column::new(path, found));
            }
        }

        let mut promoted = guessing.promoted;
        promoted.retain(|column| {
            !self.known.contains(&column.name) && !self.fields.index.contains_key(&column.name)
        });
        let paths: BTreeSet<_> = promoted.iter().map(|column| column.name.clone()).collect();
        columns.append(&mut promoted);

        let keys: HashSet<_> = columns
            .iter()
            .map(|column| column.name.to_lowercase())
            .collect();
        for column in columns.iter_mut().filter(|column| !is_word(&column.name)) {
            let words: Vec<_> = column
                .name
                .split(|c| !is_word_character(c))
                .filter(|word| !word.is_empty())
                .collect();
            let mut name = words.join("_");
            // A field that has this very name keeps it.
            if !name.is_empty() && keys.contains(&name.to_lowercase()) {
                name += "_2";
            }
            column.field = Some(std::mem::replace(&mut column.name, name));
        }
        Some(TableSchema {
            paths,
            ..TableSchema::new(columns)
        })
    }
}

fn is_word_character(c: char) -> bool {
    c.is_alphanumeric() || c == '_'
}

/// Returns true for a name that Hive takes for a column and inside a struct.
fn is_word(key: &str) -> bool {
    !key.is_empty() && key.chars().all(is_word_character)
}

fn is_path_segment(key: &str) -> bool {
    !key.is_empty() && !key.contains('.')
}

impl ValueStats {
    const fn are_most(&self, count: u64) -> bool {
        count > 0 && (self.count - count) * VALUES_PER_STRAY <= self.count
    }

    /// Returns the type of the field `key`. If a `path` leads to it, fields inside it may be promoted to columns.
    fn guess(&self, key: &str, path: Option<&str>, guessing: &mut Guessing) -> Option<ColumnType> {
        if self.count == 0 {
            // The first columns come from a large sample, whereas a late field can wait for its first real value.
            let is_text = self.no_values > 0 || (self.blank_texts > 0 && !guessing.is_late);
            is_text.then_some(ColumnType::String)
        } else if self.are_most(self.objects) {
            self.guess_object(key, path, guessing)
        } else if self.are_most(self.arrays) {
            let element = self.element.as_ref()?.guess(key, None, guessing)?;
            Some(ColumnType::List(Box::new(Column::new(ELEMENT, element))))
        } else {
            Some(match self.guess_scalar(key) {
                ColumnType::Int64 if guessing.is_late => self.guess_from_whole_numbers(key),
                found => found,
            })
        }
    }

    /// Returns the type of a late field whose values so far are integers. A frequent load may have seen only one of them,
    /// so the type must hold fractions too, unless the name or enough values speak against them.
    fn guess_from_whole_numbers(&self, key: &str) -> ColumnType {
        let name = FieldName::new(key);
        let numbers = &self.numbers;
        if numbers.zeros + numbers.minus_ones == numbers.count && name.suggests_an_instant() {
            return ColumnType::TimestampUs;
        }

        let has_few_values = numbers.count - numbers.zeros < MIN_WHOLE_NUMBERS;
        let may_have_fractions =
            name.suggests_fractions() || (has_few_values && numbers.long_integers == 0);
        if may_have_fractions && !name.suggests_whole_numbers() && !numbers.beyond_double {
            return ColumnType::Float64;
        }
        ColumnType::Int64
    }

    fn guess_scalar(&self, key: &str) -> ColumnType {
        let texts = &self.texts;
        let numbers = self.numbers.united(&texts.numbers);
        let name = TimeName::of(key);
        // Ids and amounts may have the size of a time, so a number needs the name of one too.
        let epochs = if name.is_of_time() && numbers.epochs > 0 {
            numbers.epochs + self.numbers.zeros + self.numbers.minus_ones
        } else {
            0
        };

        if name != TimeName::Id && self.are_most(texts.local_times) {
            ColumnType::LocalTimestampUs
        } else if name != TimeName::Id && self.are_most(texts.instants + epochs) {
            ColumnType::TimestampUs
        } else if name != TimeName::Id && self.are_most(texts.dates) {
            ColumnType::Date
        } else if self.are_most(texts.count) {
            ColumnType::String
        } else if self.are_most(numbers.count) {
            numbers.column_type()
        } else if self.are_most(self.booleans) {
            ColumnType::Boolean
        } else if self.are_most(texts.count + self.numbers.count) {
            ColumnType::String
        } else {
            ColumnType::Json
        }
    }

    fn guess_object(
        &self,
        key: &str,
        path: Option<&str>,
        guessing: &mut Guessing,
    ) -> Option<ColumnType> {
        let can_promote = |key| path.is_some() && is_path_segment(key);
        let fits_a_struct = self.fields.fit_a_struct()
            && self
                .fields
                .keys()
                .all(|key| is_word(key) || can_promote(key));
        if !fits_a_struct || self.has_data_as_keys(key) {
            let mut values = Self::default();
            for (_, seen) in &self.fields.seen {
                values.unite(seen);
            }
            return Some(ColumnType::Map(Box::new(Column::new(
                VALUE,
                values.guess(VALUE, None, guessing)?,
            ))));
        }

        let mut fields = Vec::new();
        for (key, seen) in &self.fields.seen {
            let path = path.map(|outer| format!("{outer}.{key}"));
            match (seen.guess(key, path.as_deref(), guessing), path) {
                (Some(found), Some(path)) if !is_word(key) => {
                    guessing.promoted.push(Column::new(path, found));
                }
                (found, _) => fields.extend(found.map(|found| Column::new(key, found))),
            }
        }
        (!fields.is_empty()).then_some(ColumnType::Struct(fields))
    }

    /// Returns true if later records probably have other keys in this object.
    fn has_data_as_keys(&self, key: &str) -> bool {
        let fields = &self.fields;
        let half_of_keys = |test: fn(&str) -> bool| {
            2 * fields.keys().filter(|key| test(key)).count() >= fields.seen.len()
        };
        let types = || fields.seen.iter().filter(|(_, seen)| seen.count > 0);
        let has_only = |count: fn(&Self) -> u64| types().all(|(_, seen)| seen.count == count(seen));

        if MAP_NAMES
            .iter()
            .any(|name| key.to_lowercase().ends_with(name))
        {
            return has_only(|seen| seen.count - seen.objects);
        }
        if half_of_keys(|key| key.starts_with(|c: char| c.is_ascii_digit())) {
            return true;
        }
        let is_text = has_only(|seen| seen.texts.count - seen.texts.instants);
        if is_text && half_of_keys(|key| key.contains(['-', '/'])) {
            return true;
        }
        let is_uniform = is_text
            || has_only(|seen| seen.numbers.count)
            || has_only(|seen| seen.booleans)
            || has_only(|seen| seen.objects)
            || has_only(|seen| seen.arrays);
        let is_sparse = types().all(|(_, seen)| 4 * seen.count <= self.objects);
        fields.seen.len() >= MIN_MAP_KEYS
            && is_uniform
            && (is_sparse || half_of_keys(|key| key.contains(|c: char| c.is_ascii_digit())))
    }

    /// Adds the values of another entry of a map. Their texts stay text, because the next key may hold anything.
    fn unite(&mut self, other: &Self) {
        self.count += other.count;
        self.no_values += other.no_values;
        self.blank_texts += other.blank_texts;
        self.booleans += other.booleans;
        self.numbers = self.numbers.united(&other.numbers);
        self.texts.count += other.texts.count;
        self.arrays += other.arrays;
        if let Some(element) = &other.element {
            self.element.get_or_insert_default().unite(element);
        }
        self.objects += other.objects;
        for (key, seen) in &other.fields.seen {
            if let Some(own) = self.fields.entry(key, &mut 0) {
                own.unite(seen);
            }
        }
    }
}

impl FieldStats {
    fn keys(&self) -> impl Iterator<Item = &str> {
        self.seen.iter().map(|(key, _)| key.as_str())
    }
}

impl NumberStats {
    const fn united(&self, other: &Self) -> Self {
        Self {
            count: self.count + other.count,
            epochs: self.epochs + other.epochs,
            zeros: self.zeros + other.zeros,
            minus_ones: self.minus_ones + other.minus_ones,
            long_integers: self.long_integers + other.long_integers,
            fraction: self.fraction || other.fraction,
            beyond_double: self.beyond_double || other.beyond_double,
            beyond_decimal: self.beyond_decimal || other.beyond_decimal,
            beyond_all: self.beyond_all || other.beyond_all,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn guessed(records: impl IntoIterator<Item = impl AsRef<str>>) -> String {
        described(&grown(&TableSchema::default(), records).columns)
    }

    fn grown(old: &TableSchema, records: impl IntoIterator<Item = impl AsRef<str>>) -> TableSchema {
        let mut sampler = Sampler::beside(&old.columns).guessing(true);
        for record in records {
            assert!(sampler.add(record.as_ref().as_bytes()));
        }
        let schema = old.grown(&sampler, []);
        schema.validate([]).unwrap();
        schema
    }

    fn described(columns: &[Column]) -> String {
        let describe = |column: &Column| format!("{} {}", column.name, column.column_type);
        Vec::from_iter(columns.iter().map(describe)).join("; ")
    }

    #[test]
    fn spellings_of_no_value_leave_the_type_to_the_other_values() {
        for nothing in [r#""""#, "[]", "{}", r#""N/A""#, r#""-""#, r#""null""#] {
            let blank = format!(r#"{{"n":{nothing},"day":{nothing},"o":{nothing},"at":-1}}"#);
            let filled = r#"{"n":1,"day":"2026-11-30","o":{"a":"x"},"at":1796043600}"#;
            assert_eq!(
                guessed([&blank, filled]),
                "n int64; day date; o struct<a: string>; at timestamp_us"
            );
        }
        assert_eq!(guessed([r#"{"user":"-","tags":[]}"#]), "user string");
    }

    #[test]
    fn the_first_value_of_a_late_field_gives_the_type_that_all_of_them_give() {
        let first = grown(&TableSchema::default(), [r#"{"id":1}"#]);
        for (key, values, column_type) in [
            ("surge", ["0", "0.15"], "float64"),
            ("unitPrice", ["10", "9.99"], "float64"),
            ("unitPrice", ["10", "12"], "float64"),
            ("boost", ["1", "1.5"], "float64"),
            ("account", ["80211307", "80211308"], "int64"),
            ("retry_count", ["0", "2"], "int64"),
            ("price_id", ["7", "8"], "int64"),
            ("age", [r#""""#, "41"], "int64"),
            ("age", [r#""N/A""#, "41"], "int64"),
            ("codec", [r#""none""#, r#""zstd""#], "string"),
            ("paid_at", ["-1", "1796043600"], "timestamp_us"),
        ] {
            let records = values.map(|value| format!(r#"{{"{key}":{value}}}"#));
            let at_once = grown(&first, &records);
            let one_by_one = grown(&grown(&first, &records[..1]), &records[1..]);
            assert_eq!(one_by_one, at_once);
            assert_eq!(
                described(&at_once.columns[1..]),
                format!("{key} {column_type}")
            );
        }
    }

    #[test]
    fn ten_integers_other_than_zero_show_that_a_late_field_is_whole() {
        let first = grown(&TableSchema::default(), [r#"{"id":1}"#]);
        for (last, expected) in [(9, "seats float64"), (10, "seats int64")] {
            let records = Vec::from_iter((0..=last).map(|n| format!(r#"{{"seats":{n}}}"#)));
            assert_eq!(described(&grown(&first, &records).columns[1..]), expected);
        }
    }

    #[test]
    fn a_new_field_inside_a_struct_gets_a_column_once() {
        let first = grown(&TableSchema::default(), [r#"{"u":{"a":1,"geo":{"x":1}}}"#]);
        let record = r#"{"u":{"b":"x","geo":{"y":2},"n":{"c":true},"17":1,"a.b":1,"e":""}}"#;
        let second = grown(&first, [record]);
        assert_eq!(
            described(&second.columns[1..]),
            "u_b string; u_geo_y float64; u_n struct<c: boolean>"
        );
        assert_eq!(grown(&second, [record, r#"{"u":7}"#]), second);

        let third = grown(&second, [r#"{"u":{"n":{"d":1}}}"#]);
        assert_eq!(described(&third.columns[4..]), "u_n_d float64");
    }

    #[test]
    fn times_maps_and_names_are_guessed() {
        for (record, columns) in [
            (
                r#"{"createdAt":1796043600,"ts":"1796043600.000200"}"#,
                "createdAt timestamp_us; ts timestamp_us",
            ),
            (
                r#"{"order":1796043600,"time_id":1796043600,"cpu_time":1796043600}"#,
                "order int64; time_id int64; cpu_time int64",
            ),
            (
                r#"{"a":"2026-11-30 13:00:00","b":"2026-11-30","api_version":"2026-11-30"}"#,
                "a local_timestamp_us; b date; api_version string",
            ),
            (r#"{"zip":"10115","time":12}"#, "zip string; time int64"),
            (
                r#"{"log.level":"a","@id":1,"id":2}"#,
                "log_level string; id_2 int64; id int64",
            ),
            (
                r#"{"h":{"Host":"a","Content-Length":"1"},"labels":{"a":"b"}}"#,
                "h map<string>; labels map<string>",
            ),
            (
                r#"{"p":{"n":1,"$os":"a"},"t":{"$date":"2026-11-30T13:00:00Z"}}"#,
                "p struct<n: int64>; p_os string; t_date timestamp_us",
            ),
            (
                r#"{"l":[{"@type":"a","ok":true}],"none":[]}"#,
                "l list<map<json>>",
            ),
        ] {
            assert_eq!(guessed([record]), columns);
        }
    }

    #[test]
    fn ids_as_keys_make_a_map_and_a_stray_text_leaves_a_number() {
        let records = (0..1_000).map(|n| {
            let amount = if n == 7 { "\"free\"" } else { "1" };
            format!(
                r#"{{"stock":{{"sku{}":{{"n":1}}}},"amount":{amount}}}"#,
                n % 900
            )
        });
        assert_eq!(
            guessed(records),
            "stock map<struct<n: int64>>; amount int64"
        );
        assert_eq!(
            guessed([r#"{"a":1,"b":1}"#, r#"{"a":"free","b":"NaN"}"#]),
            "a string; b float64"
        );
    }
}
