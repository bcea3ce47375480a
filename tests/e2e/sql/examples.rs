//! The manual's examples, as they are printed.

use std::process::Command;
use std::time::Duration;

use tempfile::TempDir;

use super::printed;
use crate::harness::{OurBroker, assert_has, logferry};

/// Returns the code blocks of one language.
fn blocks<'a>(page: &'a str, language: &str) -> Vec<&'a str> {
    let code = page.split("```").skip(1).step_by(2);
    code.filter_map(|block| block.strip_prefix(language)?.strip_prefix('\n'))
        .collect()
}

/// Puts the binary under test on the `PATH` of a command that runs in `dir`.
fn as_user(mut command: Command, broker: &OurBroker, dir: &TempDir) -> Command {
    let binary = logferry();
    let bin = std::path::Path::new(binary.get_program()).parent().unwrap();
    let path = format!("{}:{}", bin.display(), std::env::var("PATH").unwrap());
    command
        .env("PATH", path)
        .env("LOGFERRY_BROKERS", &broker.address)
        .current_dir(dir);
    command
}

fn shell(script: &str, broker: &OurBroker, dir: &TempDir) -> String {
    let mut bash = Command::new("bash");
    bash.args(["-euo", "pipefail", "-c", script]);
    printed(as_user(bash, broker, dir)).0
}

#[test]
fn the_ten_questions_have_their_answers() {
    let (broker, dir) = (OurBroker::start(), TempDir::new().unwrap());
    let page = test_support::page("docs/guides/questions.md");
    let (scripts, answers) = (blocks(page, "sh"), blocks(page, "text"));
    assert_eq!((scripts.len(), answers.len()), (11, 10));
    shell(scripts[0], &broker, &dir);
    for (script, answer) in scripts[1..].iter().zip(answers) {
        // The page shows the output on a terminal.
        let script = script.replace("logferry sql", "logferry sql --output table");
        assert_eq!(shell(&script, &broker, &dir), answer, "{script}");
    }
}

#[test]
fn the_readme_asks_its_questions() {
    let (broker, dir) = (OurBroker::start(), TempDir::new().unwrap());
    let readme = test_support::page("README.md");
    let [fill, load, .., ask] = blocks(readme, "sh")[..] else {
        panic!("the README has other blocks");
    };
    let (_, fill) = fill.split_once("&\n").unwrap();
    shell(&[fill, load].concat(), &broker, &dir);
    // The window closes when the clock has passed it and the grace.
    let ask = &ask.replace("--window", "--once --window");
    let has_results = || shell(ask, &broker, &dir).contains(r#""event":"page_view""#);
    test_support::wait_until(Duration::from_secs(60), has_results).unwrap();
    assert_has(&shell(ask, &broker, &dir), r#""dt":"#);
}
