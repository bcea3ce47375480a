//! Generated queries on numbers, text and sets have the values that Postgres gives them, or are refused.

use serde_json::{Value, json};
use test_support::Postgres;

use super::postgres::{Comparison, expression, load_into_both, pick};
use super::{fails, printed, rows_of, sql};
use crate::harness::{OurBroker, seeds};
use crate::rng::Rng;

const COLUMNS: [(&str, &str, &str); 12] = [
    ("id", "int64", "int8"),
    ("a", "int64", "int8"),
    ("b", "int64", "int8"),
    ("small", "int32", "int4"),
    ("x", "float64", "float8"),
    ("y", "float64", "float8"),
    ("price", "decimal(10,2)", "numeric(10,2)"),
    ("rate", "decimal(8,4)", "numeric(8,4)"),
    ("s", "string", "text"),
    ("path", "string", "text"),
    ("digits", "string", "text"),
    ("flag", "boolean", "boolean"),
];

/// Expressions that once differed, which every seed begins with.
const EARLIER_FAULTS: [&str; 17] = [
    "a in (1, 2, 4, case small when 1 then b end)",
    "1234567890::numeric * 1000000000::numeric",
    "'50000000000000000000000'::decimal(38, 0) / 2",
    "s similar to '[[:alpha:]_]+'",
    "(a, b) not in ((1, 2), (2, 3), (0, 0))",
    "stddev(price) over (order by id rows between 3 preceding and 1 preceding) < 1e9",
    "avg(rate) over ()",
    "3 / 100000::numeric",
    "price / 7 * 1.19",
    "round(y::numeric, 2) > 0.1",
    "path similar to '/cart/%'",
    "s::varchar(3)",
    "(a, b) = (b, a)",
    "1 / nullif(trunc(x), 0)",
    "(select count(*) from (select a from job except all select b from job) s)",
    "(select sum(n) from (select generate_series(0, 23) as n) s)",
    "(select count(*) from job where 10 not in (select b from job))",
];

fn record(id: u64, rng: &mut Rng) -> Value {
    let mut record = json!({
        "id": id,
        "a": pick(rng, &[-7, -1, 0, 1, 2, 2, 3, 10, 250]),
        "b": pick(rng, &[-4, 0, 1, 2, 3, 3, 12]),
        "small": pick(rng, &[-3, 0, 1, 2, 5]),
        "x": pick(rng, &[-2.5, -0.25, 0.0, 0.5, 1.5, 2.5, 3.0, 100.125]),
        "y": pick(rng, &[-1.75, 0.0625, 1.0, 6.875, 1234.5]),
        "price": pick(rng, &["-2.50", "0.00", "0.05", "0.10", "9.99", "15.00", "1234.45"]),
        "rate": pick(rng, &["0.0003", "0.1900", "1.0000", "-0.3333"]),
        "s": pick(rng, &["", " a b ", "abc", "Banana", "café", "50%", "a_b", "ÉCOLE 12", "a.c", "two\nlines", "back\\slash"]),
        "path": pick(rng, &["/", "/cart/", "/cart/42", "/home", "a//b"]),
        "digits": pick(rng, &["0", "007", "-12", "42"]),
        "flag": pick(rng, &[true, false]),
    });
    record[pick(rng, &COLUMNS[1..]).0].take();
    record
}

fn is_close(ours: f64, theirs: f64) -> bool {
    (ours - theirs).abs() <= 1e-9 * theirs.abs().max(1.0)
}

fn compare(seed: u64, count: usize) {
    let mut rng = Rng(seed);
    let postgres = Postgres::start().unwrap();
    let records = Vec::from_iter((0..60).map(|id| record(id, &mut rng)));
    let job = load_into_both(&postgres, &COLUMNS, &records);

    let mut comparison = Comparison::new(&postgres, &job, is_close);
    comparison.compare(&EARLIER_FAULTS.map(str::to_owned));
    let expressions = Vec::from_iter(
        (0..count).map(|_| expression(include_str!("value_grammar.txt"), "R", 0, &mut rng)),
    );
    for some in expressions.chunks(4) {
        comparison.compare(some);
    }
    comparison.conclude(seed, count, 10);
}

#[test]
fn expressions_on_values_have_the_results_of_postgres() {
    compare(0, 120);
}

#[test]
#[ignore = "Thousands of generated expressions on numbers and text give PostgreSQL's results or are refused. \
            Run: tests/long sql_values"]
fn long_sql_values() {
    for seed in seeds(701..706) {
        compare(seed, 1_000);
    }
}

fn on_topic(broker: &OurBroker, options: &[&str], statement: &str) -> (Value, String) {
    let (output, warnings) = printed(sql(&broker.address, options, statement));
    (rows_of(output.as_bytes()), warnings)
}

#[test]
fn a_division_that_depends_on_an_inferred_type_warns_and_shows_both_spellings() {
    let broker = OurBroker::holding(&[json!({"total": 10, "qty": 4, "box": {"n": 3}})]);
    for statement in [
        "select total / qty from t",
        "select sum(total) / count(*) / 4 from t",
        "select twice / 8 from (select 2 * total as twice from t)",
        "select 7 / box.n from t",
    ] {
        let (rows, warnings) = on_topic(&broker, &[], statement);
        assert_eq!(rows, json!([[2]]));
        assert!(
            warnings.contains("`a::double / b`") && warnings.contains("`a // b`"),
            "{statement}: {warnings}"
        );
        fails(
            sql(&broker.address, &["--strict"], statement),
            76,
            &["drop the remainder"],
        );
    }

    let stated = "select total::double / qty, total // qty, total / 4.0, _offset / 2, count(total) over () / 2, length(total::text) / 2, floor(total / qty)::int from t";
    assert_eq!(
        on_topic(&broker, &["--strict"], stated),
        (json!([[2.5, 2, 2.5, 0, 0, 1, 2]]), String::new())
    );
}

#[test]
fn a_parameter_finds_only_its_own_spelling_in_text() {
    let codes = ["1.1", "1.10", "7", "007", "none"];
    let broker = OurBroker::holding(&codes.map(|code| json!({"code": code, "price": 1.1})));
    for code in codes {
        let (rows, _) = on_topic(
            &broker,
            &[&format!("--param=code={code}")],
            "select code from t where code = $code",
        );
        assert_eq!(rows, json!([[code]]));
        let (rows, _) = on_topic(
            &broker,
            &[&format!("--param=code={code}")],
            "select code from t where code in ($code, 'other')",
        );
        assert_eq!(rows, json!([[code]]));
    }
    let (rows, _) = on_topic(
        &broker,
        &["--param=price=1.10"],
        "select count(*) from t where $price = price",
    );
    assert_eq!(rows, json!([[5]]));
}

#[test]
fn aggregates_of_mixed_values_take_the_numbers_and_count_the_others() {
    let latencies = [json!(95), json!(900), json!(1200), json!("timeout")];
    let broker = OurBroker::holding(&latencies.map(|ms| json!({"ms": ms})));
    for (aggregate, expected) in [
        ("percentile_cont(0.5) within group (order by ms)", 900.0),
        ("min(ms)", 95.0),
        ("max(ms)", 1200.0),
        ("sum(ms)", 2195.0),
    ] {
        let (rows, warnings) = on_topic(&broker, &[], &format!("select {aggregate} from t"));
        assert_eq!(rows, json!([[expected]]));
        assert!(
            warnings.contains("no numbers, taken as null: 1"),
            "{warnings}"
        );
    }
}

#[test]
fn an_id_beyond_64_bits_does_not_find_its_neighbours() {
    let id = |last| format!("12345678901234567890123{last}");
    let broker = OurBroker::holding(&[4, 5].map(|n| format!(r#"{{"id":{},"n":{n}}}"#, id(n))));
    let parameter = format!("--param=id={}", id(5));
    for (options, test) in [
        (&[&*parameter][..], "id = $id".to_owned()),
        (&[], format!("id in ({})", id(5))),
        (
            &[],
            format!("id in ({}{})", format!("{},", id(6)).repeat(4_000), id(5)),
        ),
    ] {
        let (rows, _) = on_topic(&broker, options, &format!("select n from t where {test}"));
        assert_eq!(rows, json!([[5]]));
    }
}

#[test]
fn messages_name_types_as_statements_do() {
    let broker = OurBroker::holding(&[json!({"text": "a", "list": [1], "box": {"a": 1}})]);
    for (expression, code, message) in [
        ("text::int", 65, "to value of integer type"),
        ("list = 1", 2, "list = bigint"),
        ("box + 1", 2, "struct + bigint"),
        ("_timestamp * 2", 2, "timestamp * bigint"),
        ("abs(list)", 2, "abs(list)"),
    ] {
        fails(
            sql(&broker.address, &[], &format!("select {expression} from t")),
            code,
            &[message],
        );
    }
}

#[test]
fn numbers_in_text_are_not_ordered_by_spelling_in_silence() {
    let broker = OurBroker::holding(
        &[("9", "10"), ("30", "4")].map(|(a, b)| json!({"a": a, "b": b, "name": "x"})),
    );
    for (statement, warns) in [
        ("select a from t order by a", true),
        ("select a from t where a > b", true),
        (
            "select a from t order by try_cast(a as double), name",
            false,
        ),
        ("select a from t where a <> b", false),
    ] {
        let (_, warnings) = on_topic(&broker, &[], statement);
        assert_eq!(
            warnings.contains("by spelling, of numbers in text"),
            warns,
            "{statement}: {warnings}"
        );
    }
}
