//! Statements that scripts run every day.

use std::fs;

use serde_json::json;

use super::{fails, printed, rows, sql};
use crate::harness::{OurBroker, assert_has};

#[test]
fn a_saved_query_takes_its_parameters_as_values() {
    let name = r#"O''Neil'; drop table "t" -- \' $least"#;
    let broker = OurBroker::holding(&[
        json!({"name": name, "n": -1}),
        json!({"name": name, "n": -9}),
        json!({"name": "x", "n": 1}),
    ]);
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, "\u{feff}-- It's $saved;\r\nselect nvl($name, '') a, n, $code c, '$code' d from t\r\nwhere name = $name and n > $least limit $most;\r\n").unwrap();
    let query = |last| {
        sql(
            &broker.address,
            &[
                "--param",
                &format!("name={name}"),
                "--param=least=-2.5",
                "--param=most=5",
                last,
            ],
            &format!("--file={}", file.path().display()),
        )
    };
    assert_eq!(
        rows(query("--param=code=007")),
        json!([[name, -1, "007", "$code"]])
    );
    assert!(
        query("--param=code=")
            .arg("-oparquet")
            .output()
            .unwrap()
            .stdout
            .ends_with(b"PAR1")
    );
    let with_version = |statement| sql(&broker.address, &["--param=v=1.10"], statement);
    assert_eq!(
        rows(with_version("select $v::text a, $v b")),
        json!([["1.10", 1.1]])
    );
    fails(with_version("select '%$v%'"), 2, &["'%' || $v || '%'"]);
    fails(query("--param=cod=7"), 2, &["--param code=VALUE"]);
}

#[test]
fn a_checkpoint_notices_other_parameters() {
    let broker = OurBroker::holding(&[json!({"n": 1})]);
    broker.create_topic("out", 1, &[]);
    let copy = |parameter| {
        sql(
            &broker.address,
            &["--follow", "--once", "--into=out", parameter],
            "select n from t where n > $least",
        )
    };
    printed(copy("--param=least=0"));
    assert!(
        !printed(copy("--param=least=0"))
            .1
            .contains("another statement")
    );
    assert_has(&printed(copy("--param=least=5")).1, "another statement");
}

#[test]
fn the_reader_of_arrow_fails_if_the_query_has_failed() {
    let broker = OurBroker::holding(&Vec::from_iter((0..60_000).map(|n| json!({"n": n}))));
    let read = |statement| {
        let output = sql(&broker.address, &["-oarrow", "--threads=1"], statement)
            .output()
            .unwrap();
        assert!(output.stdout.len() > 10_000);
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(&file, output.stdout).unwrap();
        test_support::python().run(
            "import sys, pyarrow; print(len(pyarrow.ipc.open_stream(sys.argv[1]).read_all()))",
            &[file.path().to_str().unwrap()],
        )
    };
    assert_eq!(read("select n from t").unwrap().trim(), "60000");
    assert_has(
        &format!("{:#}", read("select 1 / (n - 59999) from t").unwrap_err()),
        "ArrowInvalid",
    );
}

#[test]
fn a_sum_of_long_decimals_fails_instead_of_wrapping_around() {
    let broker = OurBroker::holding(&[1, 2, 3, 4].map(|n| json!({"n": n})));
    let sum = |digits: &str, rest: &str| {
        let statement = format!("select sum('{digits}'::decimal(38, 0)) {rest} from t limit 1");
        sql(&broker.address, &[], &statement)
    };
    for rest in ["", "over ()"] {
        assert_eq!(rows(sum("7", rest)), json!([[28]]));
        fails(sum(&"9".repeat(38), rest), 65, &[]);
    }
}
