//! Readers skip row groups and pages by their statistics. Under any filter, they still return exactly the matching rows.

use std::cmp::Ordering;
use std::fs;

use serde_json::{Value, json};

use crate::harness::{Job, OurBroker, assert_success, logferry};

const ROWS: i32 = 6_000;
/// The rows whose values the filters name: the first, the last, and those around a border of row groups.
const PROBES: [i32; 4] = [0, 2_499, 2_500, ROWS - 1];
const OPERATORS: [(&str, Ordering); 3] = [
    ("<", Ordering::Less),
    ("=", Ordering::Equal),
    (">", Ordering::Greater),
];

/// A column's name, its type, and its value in a row.
type Column = (&'static str, &'static str, fn(i32) -> Value);

const COLUMNS: [Column; 6] = [
    ("n", "int64", |n| json!(n)),
    ("falling", "int32", |n| json!(ROWS / 2 - n)),
    ("ratio", "float64", |n| json!(f64::from(n - 2_500) / 8.0)),
    // Whole pages have only nulls.
    ("sparse", "int64", |n| {
        json!((!(500..2_400).contains(&n)).then_some(n % 700))
    }),
    // The few values get a dictionary.
    ("kind", "string", |n| json!(format!("k{}", n / 400 % 7))),
    // Bounds are cut at 64 bytes, which falls inside the `é`.
    ("url", "string", |n| {
        json!(format!("{:x>63}é{n:04}", n / 300))
    }),
];

/// A column, an operator and a value.
type Filter = (&'static str, &'static str, Value);

/// A dataset with several row groups of several pages, and filters on each column.
pub(crate) struct FilteredDataset {
    pub(crate) job: Job,
    filters: Vec<Filter>,
    /// The `n` of the rows that each filter selects.
    expected: Vec<Vec<i32>>,
}

impl FilteredDataset {
    /// Loads the rows. `tables` has more tables for the job file.
    pub(crate) fn load(tables: &str) -> Self {
        let record = |n| Value::from_iter(COLUMNS.map(|(name, _, value)| (name, value(n))));
        let records: Vec<_> = (0..ROWS).map(|n| record(n).to_string()).collect();
        let broker = OurBroker::holding(&records);
        let columns = COLUMNS.map(|(name, kind, _)| format!("{{name='{name}', type='{kind}'}}"));
        let schema = format!(
            "[schema]\ncolumns = [{}]\n[grouping]\n{tables}",
            columns.join(", ")
        );
        let job = Job::new(&broker.address, "t", &schema);
        job.edit(
            "[output]\n",
            "[output]\nparquet = { row_group_rows = 2500, data_page_bytes = '4KiB' }\n",
        );
        job.load().expect(0);
        let (mut filters, mut expected) = (Vec::new(), Vec::new());
        for (name, _, value) in COLUMNS {
            for probe in PROBES.map(value) {
                for (operator, order) in OPERATORS {
                    let matches = |n: &i32| compare(&value(*n), &probe) == Some(order);
                    expected.push((0..ROWS).filter(matches).collect());
                    filters.push((name, operator, probe.clone()));
                }
            }
        }
        Self {
            job,
            filters,
            expected,
        }
    }

    /// Returns a query for each filter. It selects the filter's index and `n`.
    pub(crate) fn queries(&self, table: &str) -> Vec<String> {
        let query = |(index, (column, operator, value)): (usize, &Filter)| {
            let literal = value.to_string().replace('"', "'");
            format!("select {index}, n from {table} where {column} {operator} {literal}")
        };
        self.filters.iter().enumerate().map(query).collect()
    }

    /// Checks the rows of all queries, which have a tab between their values.
    pub(crate) fn assert_rows(&self, reader: &str, text: &str) {
        assert!(!text.contains("failed: "), "{reader}: {text}");
        let mut found = vec![Vec::<i32>::new(); self.filters.len()];
        for (index, n) in text.lines().filter_map(|line| line.split_once('\t')) {
            found[index.parse::<usize>().unwrap()].push(n.parse().unwrap());
        }
        for ((mut found, expected), filter) in
            found.into_iter().zip(&self.expected).zip(&self.filters)
        {
            found.sort_unstable();
            let counts = (found.len(), expected.len());
            assert!(found == *expected, "{reader}, {filter:?}: {counts:?} rows");
        }
        eprintln!(
            "{reader}: {} filters select the right rows",
            self.filters.len()
        );
    }
}

/// Compares as SQL does: a null is neither less, equal nor greater.
fn compare(one: &Value, other: &Value) -> Option<Ordering> {
    match (one, other) {
        (Value::String(one), Value::String(other)) => Some(one.cmp(other)),
        _ => one.as_f64()?.partial_cmp(&other.as_f64()?),
    }
}

#[test]
fn duckdb_and_pyarrow_return_the_matching_rows() {
    let duckdb = "
import sys, duckdb
duckdb.sql('set enable_progress_bar = false')
for query in sys.argv[1:]:
    for row in duckdb.sql(query).fetchall():
        print(*row, sep='\\t')";
    let pyarrow = "
import sys, glob, json, pyarrow.parquet as pq
for index, condition in enumerate(json.loads(sys.argv[2])):
    for n in pq.read_table(glob.glob(sys.argv[1]), filters=[tuple(condition)], partitioning=None)['n'].to_pylist():
        print(index, n, sep='\\t')";
    let (dataset, python) = (FilteredDataset::load(""), test_support::python());
    let files = format!("{}/run=*/dt=*/*/*.parquet", dataset.job.dataset);
    let queries = dataset.queries(&format!("'{files}'"));
    let queries: Vec<_> = queries.iter().map(String::as_str).collect();
    dataset.assert_rows("DuckDB", &python.run(duckdb, &queries).unwrap());
    let filters = json!(dataset.filters).to_string();
    dataset.assert_rows(
        "pyarrow",
        &python.run(pyarrow, &[&files, &filters]).unwrap(),
    );
}

#[test]
fn filters_on_floats_find_nan() {
    let program = "
import sys, glob, duckdb, pyarrow.compute as pc, pyarrow.parquet as pq
files = glob.glob(sys.argv[1])
for path in [('wide',), ('narrow',), ('inner', 'x')]:
    column = '.'.join(f'\"{name}\"' for name in path)
    found = [len(duckdb.sql(f'from read_parquet({files}) where {column} {test}').fetchall()) for test in ['= 1', '<> 1']]
    print(*found, pq.read_table(files, filters=pc.field(*path).is_nan(), partitioning=None).num_rows)";
    let inner =
        json!({"type": "record", "name": "Inner", "fields": [{"name": "x", "type": "double"}]});
    let fields = [
        ("wide", json!("double")),
        ("narrow", json!("float")),
        ("inner", inner),
    ];
    let fields = fields.map(|(name, kind)| json!({"name": name, "type": kind}));
    let record = |x: Value| json!({"wide": x, "narrow": x, "inner": {"x": x}}).to_string();
    let (broker, directory) = (OurBroker::start(), tempfile::TempDir::new().unwrap());
    let [schema, lines] = ["schema.avsc", "lines"].map(|name| directory.path().join(name));
    fs::write(
        &schema,
        json!({"type": "record", "name": "Row", "fields": fields}).to_string(),
    )
    .unwrap();
    fs::write(
        &lines,
        [json!(1), json!("NaN"), json!(1)].map(record).join("\n"),
    )
    .unwrap();
    broker.create_topic("t", 1, &[]);
    let mut produce = logferry();
    produce.args([
        "produce",
        "t",
        "--brokers",
        &broker.address,
        "--framing",
        "bare",
    ]);
    produce
        .arg("--schema")
        .arg(&schema)
        .arg("--file")
        .arg(lines);
    assert_success(&produce.output().unwrap());
    let tables = format!(
        "# inferred\n[grouping]\n[records]\nformat = 'avro'\nframing = 'bare'\nschema_file = '{}'\n",
        schema.display()
    );
    let job = Job::new(&broker.address, "t", &tables);
    job.load().expect(0);
    let files = format!("{}/run=*/dt=*/*/*.parquet", job.dataset);
    let counts = test_support::python().run(program, &[&files]).unwrap();
    assert_eq!(counts.lines().collect::<Vec<_>>(), ["2 1 1"; 3]);
}
