//! Files in `--table`.

use std::fs;
use std::process::Command;

use serde_json::json;
use tempfile::NamedTempFile;

use super::{fails, printed, rows, rows_of, sql};
use crate::harness::OurBroker;

const JOIN: &str = "select city, rate, active from t join f using (zip)";

struct Fixture {
    broker: OurBroker,
    file: NamedTempFile,
}

impl Fixture {
    fn new() -> Self {
        Self {
            broker: OurBroker::holding(&[json!({"zip": "01067"})]),
            file: NamedTempFile::new().unwrap(),
        }
    }

    fn query(&self, content: impl AsRef<[u8]>, options: &[&str], statement: &str) -> Command {
        fs::write(&self.file, content).unwrap();
        let mut command = sql(&self.broker.address, options, statement);
        command.arg(format!("--table=f={}", self.file.path().display()));
        command
    }
}

#[test]
fn a_file_gives_the_same_rows_however_it_was_saved() {
    let (fixture, expected) = (Fixture::new(), json!([["Köln, \"Süd\"", 1.5, true]]));
    let spreadsheet = "zip;city;rate;active;\r\n01067;\"Köln, \"\"Süd\"\"\";1,5;TRUE;\r\n50667;\"two\r\nlines\";;FALSE;\r\n;;;;\r\n";
    let object = json!({"zip": "01067", "city": expected[0][0], "rate": 1.5, "active": true});
    let with_tabs = format!(
        "\u{feff}{}",
        spreadsheet.replace("1,5", "1.5").replace(';', "\t")
    );
    let files: [Vec<u8>; 8] = [
        spreadsheet
            .replace("1,5", "1.5")
            .replace(';', ",")
            .replace('\r', "")
            .into(),
        format!("\u{feff}{spreadsheet}").into(),
        format!("sep=;\r\n{spreadsheet}").into(),
        spreadsheet
            .chars()
            .map(|c| u8::try_from(c).unwrap())
            .collect(),
        with_tabs
            .encode_utf16()
            .flat_map(u16::to_le_bytes)
            .collect(),
        format!("{{\"rate\": 1}}\n{object}\n").into(),
        format!("{:#}", json!([object])).into(),
        fixture
            .query(spreadsheet, &["-oparquet"], "from f")
            .output()
            .unwrap()
            .stdout,
    ];
    for file in files {
        assert_eq!(
            rows(fixture.query(&file, &[], JOIN)),
            expected,
            "{}",
            file.escape_ascii()
        );
    }
    assert_eq!(
        rows(fixture.query(
            spreadsheet,
            &["--follow", "--once", "--from=earliest"],
            JOIN
        )),
        expected
    );
}

#[test]
fn separators_of_thousands_follow_the_decimal_mark() {
    let fixture = Fixture::new();
    for file in [
        "a;b\n1.234;0,5",
        "a,b\n\"1,234\",0.5",
        "a;b\n1234;0.5",
        "a\tb\n1.234\t0,5",
    ] {
        assert_eq!(
            rows(fixture.query(file, &[], "from f")),
            json!([[1234, 0.5]]),
            "{file}"
        );
    }
}

#[test]
fn a_title_and_a_row_of_totals_are_left_out_and_named() {
    let (fixture, sum) = (Fixture::new(), "select count(*), sum(qty) from f");
    for (file, expected, warning) in [
        (
            "region,qty\nnorth,5\nsouth,7\nTotal,12\n",
            [2, 12],
            "line 4 has the totals",
        ),
        (
            "Sales\n\nregion,qty\nnorth,5\nsouth,7\n",
            [2, 12],
            "line 1 is taken for a title",
        ),
        (
            "region,qty\nnorth,5\nregion,qty\nsouth,7\n",
            [2, 12],
            "line 3 repeats the header",
        ),
        (
            "firm,qty\nShell,5\nTotal,7\n",
            [2, 12],
            "read like any other row",
        ),
        (
            "region,qty,note\nnorth,5\nsouth,7,x\n",
            [2, 12],
            "line 2 has fewer cells",
        ),
        ("2025,2026,qty\n1,2,5\n3,x,7\n", [2, 12], "line 3 has \"x\""),
    ] {
        let (output, warnings) = printed(fixture.query(file, &[], sum));
        assert_eq!(rows_of(output.as_bytes()), json!([expected]), "{file}");
        assert!(warnings.contains(warning), "{file}: {warnings}");
    }
}

#[test]
fn a_broken_file_is_refused_and_a_statement_opens_none() {
    let fixture = Fixture::new();
    for (content, cause) in [
        ("", "no columns"),
        ("a,b\n1,2\n1,2,3\n", "line 3 has 3 cells"),
        ("a,b\n1,\"x\n2,y\n", "are not closed"),
        ("north,5\nsouth,7\n", "may not be a header"),
        ("a,b\n1,2\nexported today\n", "remove footers"),
        ("{}\n{\"a\":", "line 2"),
        ("PK\u{3}\u{4}\0", "workbook"),
        ("PAR1 cut", "Parquet"),
        (&"a\n".repeat(12 << 20), "--memory"),
    ] {
        fails(
            fixture.query(content, &["--memory=64MiB"], "from f"),
            2,
            &[cause],
        );
    }
    fails(
        fixture.query(
            "a\n1",
            &[],
            &format!("from '{}'", fixture.file.path().display()),
        ),
        2,
        &["no such table", "--table"],
    );
}

#[test]
fn numbers_among_many_missing_values_are_not_text_in_silence() {
    let file = Fixture::new();
    let (_, warning) = printed(file.query(
        "id,n\n1,NA\n2,NA\n3,NA\n4,9\n5,10\n",
        &[],
        "select max(n) from f",
    ));
    assert!(
        warning.contains("column \"n\" is text, because line 2"),
        "{warning}"
    );
}
