//! Text and numbers that hold times.

use serde_json::{Value, json};

use super::{fails, printed, rows, rows_of, sql};
use crate::harness::{OurBroker, assert_has};

/// In the order of their times, which is not that of their text.
const TIMES: [&str; 3] = [
    "2026-03-01T12:00:00+02:00",
    "2026-03-01T10:04:00Z",
    "2026-03-01T05:30:00-05:00",
];

#[track_caller]
fn assert_answers(broker: &OurBroker, cases: &[(&str, Value)]) {
    for (statement, expected) in cases {
        assert_eq!(
            rows(sql(&broker.address, &["--strict"], statement)),
            *expected,
            "{statement}"
        );
    }
}

#[test]
fn text_is_a_time_at_any_depth_and_under_any_name_and_keeps_its_spelling() {
    let broker = OurBroker::holding(&TIMES.map(|at| json!({"at": at, "meta": {"seen": at}, "text": json!({"inner": at}).to_string(), "day": "2026-03-03"})));
    assert_answers(
        &broker,
        &[
            (
                "select min(at), max(meta.seen), max(text ->> 'inner'), substr(max(at), 12, 5) from t",
                json!([[TIMES[0], TIMES[2], TIMES[2], "05:30"]]),
            ),
            (
                "select distinct at from t order by 1",
                json!(TIMES.map(|at| [at])),
            ),
            (
                "select distinct on (day) at from t order by day, at desc",
                json!([[TIMES[2]]]),
            ),
            (
                "select max(at) as at from t group by day order by max(at)",
                json!([[TIMES[2]]]),
            ),
            (
                "select count(*) over (order by at range interval '5 minutes' preceding) from t order by at",
                json!([[1], [2], [1]]),
            ),
            (
                "with s as (select min(at) a, max(meta.seen) b, max(day) d from t) select epoch(b - a), d - date(a) from s",
                json!([[1800.0, 2]]),
            ),
            (
                "with s(a, b) as (select min(day), max(day) from t) select b - a from s",
                json!([[0]]),
            ),
            (
                "select count(*) from t join (select '2026-03-01 10:00:00Z' as at) u using (at)",
                json!([[1]]),
            ),
        ],
    );
}

#[test]
fn constants_keep_all_their_digits_and_parts() {
    let broker = OurBroker::holding(&[json!({"at": TIMES[0]})]);
    let statement = "select m < F, F <= m, m = F, m in (F), m between F and F, epoch(- interval '1 day 2 hours')::int \
                     from (select arrow_cast(_offset, 'Timestamp(Millisecond, None)') m from t)";
    assert_answers(
        &broker,
        &[(
            &statement.replace('F', "'1970-01-01 00:00:00.0004'"),
            json!([[true, false, false, false, false, -93_600]]),
        )],
    );
}

#[test]
fn a_value_that_is_no_time_is_null_and_counted() {
    for odd in [json!("unknown"), json!(7)] {
        let mut records = vec![json!({"at": TIMES[1]}); 30_000];
        records[15_000] = json!({"at": odd});
        let broker = OurBroker::holding(&records);
        let statement = "select max(at), count(*) filter (at > '2026-03-02'), count(at + interval '1 day') from t";
        let (answer, warnings) = printed(sql(&broker.address, &[], statement));
        assert_eq!(rows_of(answer.as_bytes()), json!([[TIMES[1], 0, 29_999]]));
        assert_has(&warnings, "values that are no times");
        fails(
            sql(&broker.address, &[], "select max(at::date) from t"),
            65,
            &["try_cast"],
        );
        assert_answers(
            &broker,
            &[(
                "select count(try_cast(at as timestamptz)) from t",
                json!([[29_999]]),
            )],
        );
    }
}

#[test]
fn a_number_is_a_time_in_the_unit_that_its_size_shows() {
    let broker = OurBroker::holding(&[
        json!({"s": 1_772_366_400, "ms": 1_772_366_400_000_u64, "digits": 20_260_301}),
    ]);
    assert_answers(
        &broker,
        &[
            (
                "select date(ms), hour(ms), ms::timestamp from t where date(s) = '2026-03-01' and ms > '2026-03-01 11:59' and s < now()",
                json!([["2026-03-01", 12, "2026-03-01T12:00:00"]]),
            ),
            (
                "select hour(u at time zone 'Europe/Berlin'), u from (select from_unixtime(s) u from t)",
                json!([[13, "2026-03-01T12:00:00"]]),
            ),
            (
                "select to_date(digits::text, '%Y%m%d') from t",
                json!([["2026-03-01"]]),
            ),
        ],
    );
    fails(
        sql(&broker.address, &[], "select date(digits) from t"),
        65,
        &["'20260301' is no time", "to_date(x::text"],
    );
}

#[test]
fn text_counts_as_a_number_beside_one_and_has_hashes() {
    let broker = OurBroker::holding(&[
        json!({"price": "9.50", "cost": "2", "id": "9007199254740993", "name": "abc"}),
    ]);
    assert_answers(
        &broker,
        &[
            (
                "select price > 20, price between 9 and 10, price - cost, price * 2, id > 9007199254740992 from t",
                json!([[false, true, 7.5, 19.0, true]]),
            ),
            (
                "select left(md5(name), 8), left(encode(sha256(name), 'hex'), 8) from t",
                json!([["90015098", "ba7816bf"]]),
            ),
        ],
    );
}

#[test]
fn the_empty_text_precedes_all_times_and_the_year_9999_follows_them() {
    let broker = OurBroker::holding(&[
        json!({"at": TIMES[0], "end": ""}),
        json!({"at": TIMES[1], "end": "9999-12-31T00:00:00Z"}),
    ]);
    assert_answers(
        &broker,
        &[
            (
                "select min(t.end), count(date(t.end)), count(*) filter (at > t.end), max(year(coalesce(t.end, now()))) from t",
                json!([["", 1, 1, 9999]]),
            ),
            (
                "select at < lead(at, 1, '9999') over (order by at) from t",
                json!([[true], [true]]),
            ),
            (
                "select at::time from t where at <= all(select at from t)",
                json!([["10:00:00"]]),
            ),
            (
                "select _offset from t where _offset > any(select _offset from t) and at > 1772359200000",
                json!([[1]]),
            ),
        ],
    );
}
