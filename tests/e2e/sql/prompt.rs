//! The prompt, through a real terminal.

use std::fs;
use std::io::Write as _;
use std::process::{Command, Stdio};
use std::time::Duration;

use serde_json::json;
use test_support::wait_until;

use super::Running;
use crate::harness::{OurBroker, logferry};

#[test]
fn the_prompt_completes_names_describes_tables_changes_its_zone_and_saves_a_result() {
    let broker = OurBroker::holding(&[
        json!({"trace-id": "a1", "country": "DE"}),
        json!({"country": "FR"}),
    ]);
    broker.create_topic("app.web", 1, &[]);
    let home = tempfile::tempdir().unwrap();
    fs::write(home.path().join("input.csv"), "n\n1\n").unwrap();
    let mut terminal = Command::new("script");
    terminal
        .args([
            "-qfec",
            r#"stty cols 200 rows 24; "$BINARY" sql --brokers "$BROKER" --max-rows 20 --strict --table input=input.csv"#,
            "screen",
        ])
        .env("BINARY", logferry().get_program())
        .env("HOME", home.path())
        .envs([
            ("SHELL", "/bin/sh"),
            ("TERM", "xterm"),
            ("BROKER", &broker.address),
        ])
        .current_dir(&home)
        .stdin(Stdio::piped())
        .stdout(Stdio::null());
    let mut running = Running(Some(terminal.spawn().unwrap()));
    let mut keyboard = running.0.as_mut().unwrap().stdin.take().unwrap();

    // The editor drops what is typed before it has taken the terminal, which it announces by turning bracketed paste on.
    let screen = || fs::read_to_string(home.path().join("screen")).unwrap_or_default();
    let mut answer_to = |keys: &str, expected: &str| {
        let is_ready = |text: &str| text.rfind("\x1b[?2004h") > text.rfind("\x1b[?2004l");
        wait_until(Duration::from_secs(30), || is_ready(&screen())).unwrap();
        let seen = screen().len();
        keyboard.write_all(format!("{keys}\r").as_bytes()).unwrap();
        let has_answer = || {
            screen()
                .get(seen..)
                .and_then(|new| new.split_once("\x1b[?2004l"))
                .is_some_and(|(_, after)| after.contains(expected) && is_ready(after))
        };
        assert!(
            wait_until(Duration::from_secs(30), has_answer).is_ok(),
            "{keys}: {}",
            screen()
        );
    };

    answer_to("\\d", "app.web");
    answer_to("\\d ap\t", "_offset");
    answer_to(
        "sel\t 40 + 2 as n from t wher\t trac\t = 'a1' and countr\t = 'DE';",
        "42",
    );

    let noon = "select timestamptz '2026-07-01T12:00:00Z' as noon;";
    answer_to("set time zone 'Mars/Olympus';", "no such time zone");
    answer_to("set time zone 'Europe/Berlin';", "Europe/Berlin");
    answer_to(noon, "14:00:00");

    answer_to(
        "select country from t order by 1 \\g my rows.csv",
        "2 rows saved",
    );
    answer_to("select 1 / 0 \\g my rows.csv", "error");
    assert_eq!(
        fs::read_to_string(home.path().join("my rows.csv"))
            .unwrap()
            .replace('\r', ""),
        "country\nDE\nFR\n"
    );
    answer_to("select 7 * 11; -- see \\g my rows.csv", "77");
    answer_to("select 1 \\g ~/one.csv", "1 row saved");
    answer_to("select 1 \\g input.csv", "would be overwritten");
    answer_to("select sum(country) from t \\g sum.csv", "was not saved");
    answer_to("select value from range(30);", "--max-rows");
    answer_to("\\g all.json", "30 rows saved");
    answer_to("\\g all.xlsx", ".parquet");

    keyboard.write_all(b"\\q\r").unwrap();
    wait_until(Duration::from_secs(30), || running.has_ended()).unwrap();
}
