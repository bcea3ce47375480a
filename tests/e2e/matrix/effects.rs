//! The arguments of each command, and the effect that it must have.

use std::collections::BTreeMap;
use std::process::Output;

use jiff::{SignedDuration, Timestamp};

use super::Cell;
use super::world::{Kind, REJECTED, World};
use crate::harness::{Loaded, assert_has, assert_success, logferry};

/// The commands that change the dataset where they work.
const WRITERS: [&str; 8] = [
    "load", "export", "rewind", "retry", "fix", "maintain", "erase", "prune",
];
/// The row that `erase` removes.
const ERASED: u64 = 4;
/// The edit that `fix` follows.
const NARROWER_ID: &str = "[schema]\nrest_column = '_rest'\ncolumns = [{name='id', type='int32'}, {name='ts', type='int64'}]\n[grouping]";

/// Checks one cell, and that the command refuses a topic which the job lacks.
pub(super) fn check(world: &mut World, command: &str, cell: Cell) {
    let before = world.files();
    let arguments = arguments(world, command);
    let arguments = Vec::from_iter(arguments.iter().map(String::as_str));
    if world.kind.has_pattern() {
        let mut mistaken = world.job.command(command);
        let output = mistaken.args(["--topic=c"]).args(&arguments).output();
        let output = output.unwrap();
        assert_eq!(output.status.code(), Some(2), "{output:?}");
        assert_has(&printed(&output), "choose among a, b");
        assert_eq!(changes(&before, &world.files()), [""; 0]);
    }

    match cell {
        Cell::Works if WRITERS.contains(&command) => require_change(world, command, &arguments),
        Cell::Works => require_effect(world, command, &arguments),
        Cell::Idle => assert_success(&world.run(command, &arguments)),
        Cell::Refuses(_, message) => {
            let refused = Loaded::from(world.run(command, &arguments));
            refused.expect(2).says(&[message]);
        }
    }

    let may_change = |path: &String| match cell {
        Cell::Works if WRITERS.contains(&command) => {
            path.starts_with("a/") || path.starts_with("a.days/")
        }
        _ => world.kind == Kind::Continuous && path.starts_with("a/.logferry/"),
    };
    let mut changed = changes(&before, &world.files());
    changed.retain(|path| !may_change(path));
    assert_eq!(changed, [""; 0]);
}

/// Returns the paths that were added, removed or changed.
fn changes(before: &BTreeMap<String, Vec<u8>>, after: &BTreeMap<String, Vec<u8>>) -> Vec<String> {
    let paths = before.keys().chain(after.keys());
    let changed = paths.filter(|path| before.get(*path) != after.get(*path));
    changed.cloned().collect()
}

fn printed(output: &Output) -> String {
    String::from_utf8_lossy(&[&output.stdout[..], &output.stderr].concat()).into_owned()
}

fn arguments(world: &World, command: &str) -> Vec<String> {
    let line = match command {
        "check" | "schema" | "locations" | "files" => String::new(),
        "bench" => "--rounds 1 --json".to_owned(),
        "wait" => {
            // Just after midnight, yesterday is still within its grace period.
            let past = Timestamp::now() - SignedDuration::from_hours(25);
            format!("--complete {} --deadline 1s", past.strftime("%F"))
        }
        "restore" => "--into copy --json".to_owned(),
        "convert" => {
            let name = if world.kind.has_pattern() {
                "{topic}"
            } else {
                "a"
            };
            format!("--reshape --json --from {}/{name}", world.root)
        }
        "fix" => "--execute --json".to_owned(),
        "rewind" => "--to 2 --json".to_owned(),
        "erase" => {
            let field = match world.kind {
                Kind::Backup | Kind::Current => "_key",
                _ => "id",
            };
            format!("--field {field} --value {ERASED} --execute --json")
        }
        "prune" => "--keep-runs 1 --json".to_owned(),
        _ => "--json".to_owned(),
    };
    line.split_whitespace().map(str::to_owned).collect()
}

fn require_effect(world: &World, command: &str, arguments: &[&str]) {
    // A report on two datasets would be two lines, and so no JSON.
    let report = |world: &World| Loaded::from(world.run(command, arguments)).expect(0).json;
    let text = |world: &World| {
        let output = world.run(command, arguments);
        assert_success(&output);
        let text = String::from_utf8(output.stdout).unwrap();
        assert!(!text.contains("data/b"), "{text}");
        text
    };
    let rows = world.expected.len();

    match command {
        "check" => assert_has(&text(world), "data/a"),
        "bench" => assert_eq!(report(world)["records"], rows),
        "status" => assert_eq!(report(world)["newest_run"], 3),
        "verify" => assert_eq!(report(world)["counts"]["rows"], rows),
        "audit" => {
            // No producer has sent counts, so nothing can be proved.
            let topics =
                Loaded::from(world.run(command, arguments)).expect(65).json["topics"].take();
            assert_eq!(topics.as_array().unwrap().len(), 1);
            assert_eq!(topics[0]["tiers"][1]["present"], rows);
        }
        "wait" => assert_has(&text(world), "complete: 1 topic,"),
        "history" => assert_eq!(text(world).lines().count(), 3),
        "files" => assert_has(&text(world), "data/a/run=000003/"),
        "locations" => assert_has(&text(world), "data/a\n"),
        "schema" => assert_eq!(text(world).matches("[schema]").count(), 1),
        "restore" => {
            assert_eq!(report(world)["records"], rows);
            assert_same_records(world, "a", "copy");
        }
        "convert" => {
            let new = world.job_at(&world.root.replace("/data", "/new"));
            let mut convert = new.command(command);
            let output = convert.args(["--topic=a"]).args(arguments).output();
            assert_eq!(Loaded::from(output.unwrap()).expect(0).json["rows"], rows);
            world.assert_rows(&new);
        }
        _ => panic!("no effect is known for `{command}`"),
    }
}

fn require_change(world: &mut World, command: &str, arguments: &[&str]) {
    let report = |world: &World| Loaded::from(world.run(command, arguments)).expect(0).json;
    let rows = world.expected.len();
    match command {
        "load" => {
            world.produce();
            // Of two loads at once, one may lose.
            let code = world.run(command, arguments).status.code();
            assert!(code == Some(0) || (world.kind == Kind::Continuous && code == Some(75)));
        }
        "export" => {
            assert_success(&world.run(command, &["--back-to=2"]));
            assert_eq!(report(world)["rows"], 3);
        }
        "rewind" => {
            assert_eq!(report(world)["rows"], 3);
            if world.kind == Kind::Continuous {
                // An idle loop reads the dataset only once a minute, unless it sees a new record.
                world.produce();
            } else {
                let undone = world.expected.split_off(rows - 3);
                world.assert_rows(&world.job);
                assert_success(&world.run("load", &[]));
                world.expected.extend(undone);
            }
        }
        "retry" => {
            world.job.edit("[grouping]", "[grouping]\nmax_past = '50d'");
            assert_eq!(report(world)["counts"]["rows"], 1);
            world.expected.insert(1, REJECTED);
        }
        "fix" => {
            world.job.edit("[grouping]", NARROWER_ID);
            assert_eq!(report(world)["rewrite"]["rows"], rows);
        }
        "maintain" => assert!(report(world)["merged_files"].as_u64() > Some(1)),
        "erase" => {
            assert_eq!(report(world)["rows"], 1);
            world.expected.retain(|offset| *offset != ERASED);
        }
        "prune" => {
            // The newest run is a retry where there was a rejected record, and otherwise the last load.
            assert_ne!(report(world)["files"], 0);
            let is_kept = |offset: &u64| match world.kind {
                Kind::Backup => *offset >= 6,
                _ => *offset == REJECTED,
            };
            world.expected.retain(is_kept);
        }
        _ => panic!("no change is known for `{command}`"),
    }

    world.assert_rows(&world.job);
    // The export keeps the rows of pruned runs.
    if world.kind == Kind::Export && command != "prune" {
        world.assert_exported();
    }
}

fn assert_same_records(world: &World, original: &str, copy: &str) {
    let [original, copy] = [original, copy].map(|topic| {
        let mut cat = logferry();
        cat.args(["cat", topic, "--brokers", &world.broker.address]);
        cat.output().unwrap().stdout
    });
    assert!(!copy.is_empty() && copy == original);
}
