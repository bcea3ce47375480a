//! The cost of a maintained table does not grow with its runs, and the files that save this cost change no result.

use std::fs;
use std::mem::MaybeUninit;
use std::path::Path;
use std::process::Command;

use rustix::fs::inotify;

use super::{Fixture, KEEP_ONE_SNAPSHOT, TABLE};
use crate::harness::{assert_has, assert_success, events};

/// Counts how often `work` opens a manifest or the directory of one of the first runs.
fn opened(table: &Fixture, runs: u64, work: impl FnOnce()) -> usize {
    let watcher =
        inotify::init(inotify::CreateFlags::NONBLOCK | inotify::CreateFlags::CLOEXEC).unwrap();
    for run in 1..=runs {
        // The closes keep the kernel from merging equal events.
        inotify::add_watch(
            &watcher,
            format!("{}/run={run:06}", table.job.dataset),
            inotify::WatchFlags::OPEN | inotify::WatchFlags::CLOSE,
        )
        .unwrap();
    }
    work();
    let (mut buffer, mut count) = ([MaybeUninit::uninit(); 4096], 0);
    let mut reader = inotify::Reader::new(&watcher, &mut buffer);
    while let Ok(event) = reader.next() {
        count += usize::from(
            event.events().contains(inotify::ReadFlags::OPEN)
                && event
                    .file_name()
                    .is_none_or(|name| name == c"_manifest.json"),
        );
    }
    count
}

/// Each run has its own hour, so that its file stays in it.
fn compare_costs(few: u64, many: u64) {
    let table = Fixture::new(
        "[grouping]\nevent_time = ['ts']\nmax_past = '36500d'\n[limits]\nmax_offsets_per_partition = 1\n[iceberg]\n",
    );
    table.broker.add(&Vec::from_iter((1..=many).map(|n| {
        format!(r#"{{"n":{n},"ts":{}}}"#, 1_577_836_800_000 + n * 3_600_000)
    })));
    let maintain = || drop(table.run("maintain", &KEEP_ONE_SNAPSHOT).expect(0));
    let query = || {
        assert_has(&table.query(&["--no-tail"], "select sum(n) as n from job where ts >= '2020-01-01T03:00:00Z' and ts < '2020-01-01T04:00:00Z'"), ":3}");
    };
    let mut costs = Vec::new();
    for run in 1..=many {
        table.job.load().expect(0);
        if [few, many].contains(&run) {
            costs.push([opened(&table, run, query), opened(&table, run, maintain)]);
        } else if [few, many].contains(&(run + 2)) || run % 50 == 0 {
            maintain();
        }
    }
    println!("opened by a query and by a maintenance, at {few} and at {many} runs: {costs:?}");
    assert!(
        costs[0][0] > 0 && costs[1][0] == costs[0][0] && costs[1][1] <= 2 * costs[0][1],
        "{costs:?}"
    );
}

#[test]
fn a_query_and_a_maintenance_open_only_the_new_runs() {
    compare_costs(5, 40);
}

#[test]
#[ignore = "A query and a maintenance open as few of 10,000 runs as of 100. It may take up to 60 minutes. \
            Run: tests/long table_history"]
fn long_table_history() {
    compare_costs(100, 10_000);
}

#[test]
fn a_query_says_the_same_with_and_without_the_summary() {
    let mut table = Fixture::new(&format!(
        "[records]\nbad_records = 'reject'\n[limits]\nmax_rejected_percent = 100\n{TABLE}"
    ));
    let dataset = Path::new(&table.job.dataset).to_owned();
    let summary = dataset.join(".logferry/summary.json");
    let compare = |table: &Fixture, part: &str| {
        let ask = || {
            let output = table
                .job
                .sql(&["--no-tail"], "select * from job order by _offset")
                .output()
                .unwrap();
            assert_success(&output);
            String::from_utf8([output.stderr, output.stdout].concat()).unwrap()
        };
        for _ in 0..2 {
            let (answer, stored) = (ask(), fs::read(&summary).unwrap_or_default());
            fs::write(&summary, &stored[..stored.len() / 2]).unwrap();
            assert_eq!(answer, ask());
            assert_has(&answer, part);
            fs::write(&summary, stored).unwrap();
            table.run("maintain", &["--min-age", "1d"]);
        }
    };
    let load_bad = |table: &mut Fixture| {
        table.broker.add(&[
            "no JSON".to_owned(),
            events(0, 1, 9)[0].replace("\"n\":0,", ""),
        ]);
        table.load_runs(1);
    };
    load_bad(&mut table);
    compare(&table, "rejected: 2");
    load_bad(&mut table);
    compare(&table, "rejected: 4");
    table.job.edit(", nullable=false", "");
    table.run("retry", &[]).expect(0);
    compare(&table, "rejected: 2");
    load_bad(&mut table);
    compare(&table, "rejected: 3");
    table.run("rewind", &["--to", "3", "--execute"]).expect(0);
    compare(&table, "rejected: 2");
    table.load_runs(2);
    table.run("maintain", &[]).expect(0);
    let (run, backup) = (dataset.join("run=000006"), dataset.with_extension("backup"));
    fs::rename(&run, &backup).unwrap();
    table.run("prune", &["--missing", "--execute"]).expect(0);
    compare(&table, "given up: 1");
    fs::remove_dir_all(&run).unwrap();
    fs::rename(&backup, &run).unwrap();
    compare(&table, "rejected: 3");
}

#[test]
fn a_run_from_a_backup_is_swept_again() {
    let mut table = Fixture::new(TABLE);
    table.load_runs(3);
    let dataset = Path::new(&table.job.dataset);
    let (run, backup) = (dataset.join("run=000001"), dataset.with_extension("backup"));
    assert_success(
        &Command::new("cp")
            .arg("-a")
            .args([&run, &backup])
            .output()
            .unwrap(),
    );
    let sweep = || {
        assert!(run.join("_table").try_exists().unwrap());
        table.run("maintain", &KEEP_ONE_SNAPSHOT).expect(0);
        assert!(!run.join("_table").try_exists().unwrap());
    };
    sweep();
    fs::remove_dir_all(&run).unwrap();
    fs::rename(&backup, &run).unwrap();
    sweep();
}
