//! Tests of the scripts `tests/long` and `tests/area`. The module `fixtures` gives the first some made-up long tests to run.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::time::Duration;

use rustix::process::Signal;
use tempfile::TempDir;
use test_support::process::{is_running, send};
use test_support::{Process, wait_until};

const PATIENCE: Duration = Duration::from_secs(60);

/// The made-up tests leave their notes in the folder that the runner takes for cargo's.
mod fixtures {
    use std::io::Write as _;

    use super::*;

    fn folder() -> PathBuf {
        std::env::var_os("CARGO_TARGET_DIR").unwrap().into()
    }

    fn note(file: &str, line: &str) {
        let mut options = fs::File::options();
        let file = options.create(true).append(true).open(folder().join(file));
        writeln!(file.unwrap(), "{line}").unwrap();
    }

    /// Starts a service and a plain child, notes their pids, and waits for the child.
    fn hang() {
        let mut sleep = Command::new("sleep");
        let service = Process::start("service", sleep.arg("600"), &folder().join("log")).unwrap();
        let mut child = sleep.spawn().unwrap();
        note("pids", &format!("{} {}", service.pid(), child.id()));
        child.wait().unwrap();
    }

    #[test]
    #[ignore = "up to 5 seconds: tests/long mixed"]
    fn long_mixed_1_hangs() {
        hang();
    }

    #[test]
    #[ignore = "tests/long mixed"]
    fn long_mixed_2_lacks_its_service() {
        let absent = Command::new("no-such-server");
        Process::start("the server", &absent, &folder().join("log")).unwrap();
    }

    #[test]
    #[ignore = "tests/long mixed"]
    fn long_mixed_3_fails() {
        fs::read(folder().join("absent")).unwrap();
    }

    #[test]
    #[ignore = "tests/long mixed"]
    fn long_mixed_4_passes() {
        assert_eq!(std::env::var("LOGFERRY_TEST_SEEDS").unwrap(), "3..5");
    }

    #[test]
    #[ignore = "needs a release build: tests/long fast"]
    fn long_fast() {
        note("program", &std::env::var("LOGFERRY_TEST_BINARY").unwrap());
    }

    #[test]
    #[ignore = "Two steps take notes. Run: tests/long steps"]
    fn long_steps_1() {
        note("steps", "1");
    }

    #[test]
    #[ignore = "tests/long steps"]
    fn long_steps_2_hangs_the_first_time() {
        note("steps", "2");
        if !folder().join("pids").try_exists().unwrap() {
            hang();
        }
    }
}

fn script(name: &str) -> Command {
    Command::new(Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(name))
}

fn runner(folder: &Path, arguments: &str) -> Command {
    let mut command = script("long");
    command
        .arg("--binary")
        .arg(std::env::current_exe().unwrap())
        .args(arguments.split(' '))
        .env("CARGO_TARGET_DIR", folder)
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    command
}

/// Asserts the exit code, and returns all that was printed.
#[track_caller]
fn printed(output: Output, code: i32) -> String {
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert_eq!(output.status.code(), Some(code), "{text}");
    text
}

/// Returns the results in the table, which stand before the seconds and the name.
fn results(printed: &str) -> Vec<&str> {
    let table = printed.split("\n\n").nth(1).unwrap();
    let rows = table.lines().skip(1);
    rows.map(|row| row.split_at(10).0.trim()).collect()
}

fn notes(folder: &Path, file: &str) -> Vec<String> {
    let text = fs::read_to_string(folder.join(file)).unwrap_or_default();
    text.split_whitespace().map(str::to_owned).collect()
}

/// Returns how many processes of the hanging test still run. That test has started two.
fn running(folder: &Path) -> usize {
    let pids = notes(folder, "pids");
    assert_eq!(pids.len(), 2);
    let pids = pids.iter().map(|pid| pid.parse().unwrap());
    pids.filter(|pid| is_running(*pid)).count()
}

#[test]
fn a_test_that_hangs_is_stopped_with_its_services_and_each_other_gets_its_own_result() {
    let folder = TempDir::new().unwrap();
    let output = runner(folder.path(), "--all mixed --seeds 3..5").output();
    let text = printed(output.unwrap(), 1);

    assert_eq!(results(&text), ["timed out", "missing", "failed", "passed"]);
    assert!(text.contains("stopped at its limit of 5 s"), "{text}");
    assert!(
        text.contains("lacks a service: the server, whose program is no-such-server"),
        "{text}"
    );
    assert_eq!(running(folder.path()), 0);
}

#[test]
fn the_list_of_groups_has_their_descriptions() {
    let mut runner = script("long");
    runner.arg("--binary").arg(std::env::current_exe().unwrap());
    let text = printed(runner.output().unwrap(), 0);
    assert!(text.ends_with("mixed (4 tests)\n    It has no description.\nsteps (2 tests)\n    Two steps take notes.\n"), "{text}");
}

#[test]
fn a_missing_service_alone_fails_the_run() {
    let folder = TempDir::new().unwrap();
    let text = printed(runner(folder.path(), "--all mixed_2").output().unwrap(), 1);
    assert_eq!(results(&text), ["missing"]);
}

#[test]
fn an_interrupted_run_resumes_at_its_test_and_a_finished_one_begins_again() {
    let folder = TempDir::new().unwrap();
    let (folder, run) = (folder.path(), || runner(folder.path(), "--all steps"));
    let first = run().spawn().unwrap();
    wait_until(PATIENCE, || notes(folder, "pids").len() == 2).unwrap();
    assert!(printed(run().output().unwrap(), 64).contains("another tests/long"));

    send(first.id(), Signal::INT).unwrap();
    let text = printed(first.wait_with_output().unwrap(), 130);
    assert!(text.contains("the same command resumes"), "{text}");
    assert_eq!(running(folder), 0);

    let text = printed(run().output().unwrap(), 0);
    assert_eq!(results(&text), ["passed"; 2]);
    assert_eq!(notes(folder, "steps"), ["1", "2", "2"]);

    printed(run().output().unwrap(), 0);
    assert_eq!(notes(folder, "steps"), ["1", "2", "2", "1", "2"]);

    fs::write(folder.join("long/progress_steps.json"), "").unwrap();
    assert!(printed(run().output().unwrap(), 0).contains("is damaged"));
}

#[test]
fn a_killed_runner_takes_its_test_along_and_other_code_begins_again() {
    let folder = TempDir::new().unwrap();
    let (folder, run) = (folder.path(), || runner(folder.path(), "--all steps"));
    let mut first = run().env("TMPDIR", folder).spawn().unwrap();
    wait_until(PATIENCE, || notes(folder, "pids").len() == 2).unwrap();
    first.kill().unwrap();
    first.wait().unwrap();
    wait_until(PATIENCE, || running(folder) == 0).unwrap();

    let progress = folder.join("long/progress_steps.json");
    let stored = fs::read_to_string(&progress).unwrap();
    fs::write(
        progress,
        stored.replace(r#""code": ""#, r#""code": "other"#),
    )
    .unwrap();
    let text = printed(run().output().unwrap(), 0);
    assert!(text.contains("the code has changed"), "{text}");
    assert_eq!(notes(folder, "steps"), ["1", "2", "1", "2"]);
}

#[test]
fn the_parts_of_a_run_have_each_test_once() {
    let folder = TempDir::new().unwrap();
    fs::write(folder.path().join("pids"), "").unwrap();
    for part in ["--all steps --part 2/2", "--all steps --part 1/2"] {
        printed(runner(folder.path(), part).output().unwrap(), 0);
    }
    assert_eq!(notes(folder.path(), "steps"), ["2", "1"]);

    let empty = runner(folder.path(), "--all steps --part 3/3").output();
    assert!(printed(empty.unwrap(), 64).contains("at most 2 parts"));
}

#[test]
fn options_with_which_nothing_would_be_tested_are_refused() {
    let folder = TempDir::new().unwrap();
    for (arguments, advice) in [
        ("mixed_4 --seeds 7..7", "7..8 for seed 7"),
        ("--part 1/2", "add --all"),
        ("steps --binary absent", "not an executable file"),
    ] {
        let text = printed(runner(folder.path(), arguments).output().unwrap(), 64);
        assert!(text.contains(advice), "{text}");
    }
}

#[test]
fn an_unknown_group_or_area_gets_the_known_ones() {
    let folder = TempDir::new().unwrap();
    let text = printed(runner(folder.path(), "--all mixd").output().unwrap(), 64);
    assert!(text.contains("no group 'mixd'"), "{text}");
    assert!(text.contains("mixed steps"), "{text}");

    let text = printed(script("area").arg("loader/pipe").output().unwrap(), 64);
    for part in ["no area 'loader/pipe'", "loader/pipeline", "e2e/tables"] {
        assert!(text.contains(part), "{text}");
    }
}

#[test]
fn a_test_that_needs_a_release_build_gets_one() {
    let folder = TempDir::new().unwrap();
    let cargo = folder.path().join("cargo");
    fs::write(&cargo, "#!/bin/sh\necho \"cargo $*\"\n").unwrap();
    fs::set_permissions(&cargo, fs::Permissions::from_mode(0o755)).unwrap();
    let path = format!(
        "{}:{}",
        folder.path().display(),
        std::env::var("PATH").unwrap()
    );

    let mut command = runner(folder.path(), "fast");
    command.env("PATH", path).env_remove("LOGFERRY_TEST_BINARY");
    let text = printed(command.output().unwrap(), 0);

    assert!(text.contains("cargo build --locked --release"), "{text}");
    let program = fs::read_to_string(folder.path().join("program")).unwrap();
    assert_eq!(
        Path::new(program.trim()),
        folder.path().join("release/logferry")
    );
}
