//! Hive's engine reads every column type, alone and nested, in every kind of file.

use std::process::Command;

use serde_json::{Map, Value, json};
use test_support::Metastore;

use super::files::{AVRO, HIVE_3, job};
use super::hive;
use crate::harness::{Job, OurBroker, assert_success};

/// Each primitive type with values as JSON text, and as Hive prints them if that differs.
const TYPES: &[(&str, &[&str])] = &[
    ("boolean", &["true", "false"]),
    ("int32", &["-2147483648", "2147483647"]),
    ("int64", &["-9223372036854775808", "9223372036854775807"]),
    ("float32", &["0.1", "-1.5"]),
    ("float64", &["0.1", "-1234.5678"]),
    ("string", &[r#""größe""#, r#""""#]),
    ("binary", &[r#""AP8=" -> 00FF"#]),
    ("json", &[r#"{"a":[1]}"#]),
    (
        "date",
        &[r#""2026-11-30""#, r#""0001-01-01""#, r#""9999-12-31""#],
    ),
    ("time_ms", &["86399999"]),
    ("time_us", &["86399999999"]),
    ("decimal(1,0)", &["-9"]),
    ("decimal(9,2)", &["9999999.99", "-0.01"]),
    ("decimal(18,4)", &["-99999999999999.9999"]),
    (
        "decimal(38,10)",
        &["9999999999999999999999999999.9999999999"],
    ),
    ("timestamp_ms", MILLIS),
    ("timestamp_us", MICROS),
    ("timestamp_ns", NANOS),
    ("local_timestamp_ms", MILLIS),
    ("local_timestamp_us", MICROS),
    ("local_timestamp_ns", NANOS),
];
const MILLIS: &[&str] = &[
    "1796040000123 -> 2026-11-30 12:00:00.123",
    "-1 -> 1969-12-31 23:59:59.999",
    "-62135596800000 -> 0001-01-01 00:00:00",
];
const MICROS: &[&str] = &[
    "1796040000123456 -> 2026-11-30 12:00:00.123456",
    "-1 -> 1969-12-31 23:59:59.999999",
    "253402300799000000 -> 9999-12-31 23:59:59",
];
const NANOS: &[&str] = &[
    "1796040000123456789 -> 2026-11-30 12:00:00.123456789",
    "-1000 -> 1969-12-31 23:59:59.999999",
];

/// The places of a value `$`: the column's type, its JSON, and the path to it. `#` is a list's first index.
const PLACES: [[&str; 3]; 6] = [
    ["$", "$", ""],
    ["list<$>", "[$,null]", "[#]"],
    ["map<$>", r#"{"k":$}"#, "['k']"],
    [
        "struct<n: int32, zipCode: $>",
        r#"{"n":1,"zipCode":$}"#,
        ".zipCode",
    ],
    ["union<n: int32, other: $>", r#"{"other":$}"#, ".other"],
    [
        "map<list<struct<n: int32, zipCode: $>>>",
        r#"{"k":[{"zipCode":$}]}"#,
        "['k'][#].zipCode",
    ],
];

/// One more than any type has values, so that each column also has a null.
const ROWS: usize = 4;

/// One type in one place.
struct Case {
    name: String,
    primitive: &'static str,
    values: &'static [&'static str],
    place: [&'static str; 3],
}

impl Case {
    fn all() -> Vec<Self> {
        let pairs = TYPES
            .iter()
            .flat_map(|of_type| PLACES.map(|place| (of_type, place)));
        let case = |(number, (&(primitive, values), place))| Self {
            name: format!("column{number}Value"),
            primitive,
            values,
            place,
        };
        pairs.enumerate().map(case).collect()
    }

    fn column_type(&self) -> String {
        self.place[0].replace('$', self.primitive)
    }

    /// Returns a row's value as JSON and as text.
    fn value(&self, row: usize) -> Option<(&str, &str)> {
        let value = self.values.get(row)?;
        Some(
            value
                .split_once(" -> ")
                .unwrap_or_else(|| (value, value.trim_matches('"'))),
        )
    }

    fn expected(&self, row: usize, output: &str) -> &str {
        let is_number = output == AVRO
            && self.primitive.contains("timestamp")
            && self.primitive != "timestamp_ms";
        self.value(row)
            .map_or("NULL", |(json, text)| if is_number { json } else { text })
    }

    fn in_hive(&self) -> String {
        let path = format!("{}{}", self.name, self.place[2].replace('#', "0"));
        match self.primitive {
            "binary" => format!("hex({path})"),
            _ => path,
        }
    }

    fn in_duckdb(&self) -> String {
        let path = format!("{}{}", self.name, self.place[2].replace('#', "1"));
        let value = match self.primitive {
            "binary" => format!("hex({path})"),
            "time_ms" => format!("epoch_ms({path}::time)"),
            "time_us" => format!("epoch_us({path}::time)"),
            name if name.ends_with("_ns") => {
                format!("make_timestamp(epoch_ns({path}::timestamp_ns) // 1000)")
            }
            name if name.contains("timestamp") => format!("make_timestamp(epoch_us({path}))"),
            _ => path,
        };
        format!("coalesce(({value})::varchar, 'NULL')")
    }
}

fn records(cases: &[Case]) -> Vec<String> {
    let record = |row| {
        let field = |case: &Case| {
            let json = case.value(row).map_or("null", |(json, _)| json);
            format!(r#""{}":{}"#, case.name, case.place[1].replace('$', json))
        };
        let fields: Vec<_> = cases.iter().map(field).collect();
        format!(
            r#"{{"user-agent":"curl","userId":7,"Later":8,{}}}"#,
            fields.join(",")
        )
    };
    (0..ROWS).map(record).collect()
}

/// Compares the Parquet files with the values that went in. `DuckDB` reads timestamps in microseconds.
fn assert_duckdb_agrees(job: &Job, cases: &[Case]) {
    let columns: Vec<_> = cases.iter().map(Case::in_duckdb).collect();
    let rows = job.select(&columns.join(", "));
    for row in 0..ROWS {
        for (at, case) in cases.iter().enumerate() {
            let mut expected = case.expected(row, "").to_owned();
            if case.primitive.ends_with("_ns") {
                expected.truncate("2026-11-30 12:00:00.123456".len());
            }
            assert_eq!(rows[row][at], expected, "{}", case.column_type());
        }
    }
}

/// Returns the types that Hive printed wrongly, and the number of values that it printed.
fn compare(text: &str, cases: &[Case], output: &str) -> (Map<String, Value>, usize) {
    let (mut wrong, mut compared) = (Map::new(), 0);
    for line in text.lines() {
        let mut cells = line.split('\t');
        let Ok(offset) = cells.next().unwrap().parse::<usize>() else {
            continue;
        };
        for (case, found) in cases.iter().zip(cells) {
            let expected = case.expected(offset % ROWS, output);
            if found != expected {
                wrong.insert(case.column_type(), json!([found, expected]));
            }
            compared += 1;
        }
    }
    (wrong, compared)
}

/// Loads two runs with these keys of `[output]`. Hive reads them from the registered table and from the one that
/// `schema --ddl` prints, and once with each of these values of `hive.fetch.task.conversion`.
pub(super) fn reads_every_type(
    metastore: &Metastore,
    output: &str,
    conversions: &[&str],
    engine: impl Fn() -> Command,
) {
    let cases = Case::all();
    let broker = OurBroker::holding(&records(&cases));
    let table = match output {
        AVRO => "avro_types",
        HIVE_3 => "old_types",
        _ => "standard_types",
    };
    let declared: Vec<_> = cases
        .iter()
        .map(|case| format!("{{name='{}', type='{}'}}", case.name, case.column_type()))
        .collect();
    let columns = format!(
        "{{name='user-agent', type='string'}}, {{name='userId', type='int64'}}, {}",
        declared.join(", ")
    );
    let job = job(&broker, output, &columns, &hive(&metastore.uri(), table));
    job.load().expect(0);
    if output != AVRO {
        assert_duckdb_agrees(&job, &cases);
    }
    job.edit("name='userId'", "name='Later'");
    broker.add(&records(&cases));
    job.load().expect(0);
    job.verify();
    job.edit(table, &format!("{table}_by_hand"));
    let ddl = job.prints("schema", &["--ddl", "hive"]);

    let values: Vec<_> = cases.iter().map(Case::in_hive).collect();
    let select = |suffix| {
        format!(
            "select `_offset`, {} from {table}{suffix}",
            values.join(", ")
        )
    };
    let agent = if output == AVRO {
        "user_x2dagent"
    } else {
        "`user-agent`"
    };
    let names = format!(
        "select 'names', {agent}, userId, later from {table} where userId = 7 or later = 8"
    );
    let mut hive = engine();
    hive.current_dir(job.dir.path()).env("TZ", "UTC");
    hive.args(ddl.trim().split_terminator(';'));
    hive.arg(select("_by_hand"));
    for conversion in conversions {
        hive.arg(format!("set hive.fetch.task.conversion={conversion}"));
        hive.args([&select(""), &names]);
    }
    let printed = hive.output().unwrap();
    assert_success(&printed);

    let text = String::from_utf8(printed.stdout).unwrap();
    assert!(!text.contains("failed: "), "{table}: {text}");
    for names in ["names\tcurl\t7\tNULL\n", "names\tcurl\tNULL\t8\n"] {
        assert_eq!(
            text.matches(names).count(),
            conversions.len() * ROWS,
            "{table}: {text}"
        );
    }
    let (wrong, compared) = compare(&text, &cases, output);
    assert!(wrong.is_empty(), "{table}: {}", Value::Object(wrong));
    assert_eq!(
        compared,
        (1 + conversions.len()) * 2 * ROWS * cases.len(),
        "{table}: {text}"
    );
    eprintln!(
        "{table}: {} types in {} places, {compared} values agree",
        TYPES.len(),
        PLACES.len()
    );
}
