//! `produce --format csv` with files as spreadsheets and Windows save them.

use std::process::Output;

use serde_json::{Value, json};

use super::{client, json_lines, stderr};
use crate::harness::{OurBroker, assert_has, assert_success};

/// Produces a file to a new topic, and returns the outcome and the topic's records.
fn produced(broker: &OurBroker, file: &[u8], arguments: &[&str]) -> (Output, Value) {
    let (topic, path) = (
        test_support::random_topic("t"),
        broker.folder().join("table.csv"),
    );
    broker.create_topic(&topic, 1, &[]);
    std::fs::write(&path, file).unwrap();
    let mut produce = client(broker, &["produce", &topic, "--format", "csv"]);
    let output = produce
        .args(arguments)
        .stdin(std::fs::File::open(path).unwrap())
        .output()
        .unwrap();
    (output, json_lines(&mut client(broker, &["cat", &topic])))
}

#[test]
fn every_way_of_saving_a_table_gives_the_same_records() {
    let broker = OurBroker::start();
    let cells = [
        ["id", "zip", "note", "paid"],
        ["1", "01234", "\"é, \"\"b\"\";\nc\"", "TRUE"],
        ["2", "99999", "", "false"],
    ];
    let expected = json!([
        {"id": 1, "zip": "01234", "note": "é, \"b\";\nc", "paid": true},
        {"id": 2, "zip": "99999", "note": null, "paid": false},
    ]);
    let mut tried = 0;
    for (shift, separator) in [",", ";", "\t", "|"].into_iter().enumerate() {
        let (padding, declared) = (separator.repeat(3), format!("sep={separator}"));
        let padded_title = format!("Orders{padding}");
        let titles: [&[&str]; 4] = [
            &[],
            &["Orders of May", ""],
            &[&padded_title, &padding],
            &[&declared],
        ];
        for (row, title) in titles.iter().enumerate() {
            for (column, end) in ["\n", "\r\n", "\r"].into_iter().enumerate() {
                // This rotation combines each frame with every pair of the other three choices.
                let frames = [
                    ("", end.to_owned()),
                    ("\u{feff}", String::new()),
                    ("\u{feff}", format!("{end}{padding}{end}{end}")),
                ];
                let (mark, last) = &frames[(shift + row + column) % frames.len()];
                let lines = title
                    .iter()
                    .map(|line| (*line).to_owned())
                    .chain(cells.map(|row| row.join(separator)));
                let file = format!("{mark}{}{last}", lines.collect::<Vec<_>>().join(end));
                let (output, records) = produced(&broker, file.as_bytes(), &[]);
                assert_success(&output);
                assert_eq!(records, expected, "{file:?}");
                tried += 1;
            }
        }
    }
    assert_eq!(tried, 48);
}

#[test]
fn what_is_ambiguous_is_named_with_the_argument_that_decides_it() {
    let broker = OurBroker::start();
    let cases = [
        (
            "a,b;c\n1,2;3\n",
            ["--delimiter", ";"],
            json!([]),
            json!([{"a,b": "1,2", "c": 3}]),
        ),
        (
            "1,x\n2,y\n",
            ["--fields", "n,s"],
            json!([]),
            json!([{"n": 1, "s": "x"}, {"n": 2, "s": "y"}]),
        ),
        (
            "n;s\n1,5;x\n",
            ["--decimal-mark", ","],
            json!([{"n": "1,5", "s": "x"}]),
            json!([{"n": 1.5, "s": "x"}]),
        ),
        (
            "n;s\n1.234;x\n",
            ["--decimal-mark", "."],
            json!([{"n": "1.234", "s": "x"}]),
            json!([{"n": 1.234, "s": "x"}]),
        ),
        (
            "n;s\n1.234,50;x\n",
            ["--decimal-mark", ","],
            json!([{"n": "1.234,50", "s": "x"}]),
            json!([{"n": 1234.5, "s": "x"}]),
        ),
        (
            "n\n1\nNA\n",
            ["--null", "NA"],
            json!([{"n": "1"}, {"n": "NA"}]),
            json!([{"n": 1}, {"n": null}]),
        ),
        (
            "2025,2026\n1,2\n",
            ["--header-line", "1"],
            json!([]),
            json!([{"2025": 1, "2026": 2}]),
        ),
    ];
    for (file, argument, undecided, decided) in cases {
        let (output, records) = produced(&broker, file.as_bytes(), &[]);
        assert_has(&stderr(&output), argument[0]);
        assert_eq!(records, undecided, "{file:?}");
        assert_eq!(
            produced(&broker, file.as_bytes(), &argument).1,
            decided,
            "{file:?}"
        );
    }
}

#[test]
fn a_mark_that_may_separate_thousands_gets_both_choices() {
    let broker = OurBroker::start();
    let file = b"far;fare\n1,400;3.78\n";
    let (output, _) = produced(&broker, file, &[]);
    assert_has(
        &stderr(&output),
        "if it separates thousands, give `--decimal-mark .`",
    );
    let (_, records) = produced(&broker, file, &["--decimal-mark", "."]);
    assert_eq!(records, json!([{"far": 1400, "fare": 3.78}]));
    let (output, _) = produced(&broker, file, &["--decimal-mark", ","]);
    assert_has(&stderr(&output), "contradicts --decimal-mark");
}

#[test]
fn a_file_that_is_no_table_is_refused_with_its_line() {
    let broker = OurBroker::start();
    let utf16: Vec<u8> = "\u{feff}a\tb\r\n"
        .encode_utf16()
        .flat_map(u16::to_le_bytes)
        .collect();
    let cases: [(&[u8], &str); 5] = [
        (&utf16, "UTF-16"),
        (b"a,b\n1,caf\xe9\n", "line 2 is not UTF-8"),
        (b"a,b\n1,2\n1,2\n1,2,3\n", "line 4 has 3 cells"),
        (b"a,b\n1,2\n1,\"open\n", "line 3"),
        (b"a,a\n1,2\n", "two columns \"a\""),
    ];
    for (file, cause) in cases {
        let (output, _) = produced(&broker, file, &[]);
        assert!(!output.status.success());
        assert_has(&stderr(&output), cause);
    }
}

#[test]
fn a_spreadsheets_dates_become_times() {
    let (broker, file) = (
        OurBroker::start(),
        b"id;at\n1;28.12.2026 10:00\n2;\n3;31.02.2026 10:00\n",
    );
    let (output, records) = produced(&broker, file, &["--time-format", "at=%d.%m.%Y %H:%M"]);
    assert_eq!(
        records,
        json!([{"id": 1, "at": "2026-12-28T10:00:00"}, {"id": 2, "at": null}])
    );
    assert_has(&stderr(&output), "line 4 has \"31.02.2026 10:00\"");
}
