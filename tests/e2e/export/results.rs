//! The directories, the files and the rows of an export.

use std::fs;
use std::sync::Arc;

use loader_job::{ExportOptions, Job as LibraryJob};
use loader_pipeline::dataset::OpenDataset;
use loader_store::faulty::FaultyStore;
use serde_json::{Value, json};
use tempfile::TempDir;
use test_support::{Process, wait_until};

use super::{FIRST_HOUR_MS, HOUR_MS, HOURLY, JOB, Site, data_files, ids_below, set_clock};
use crate::harness::{Job, OurBroker, assert_has, assert_success, list};
use crate::mirror::block_on;
use crate::rng::Rng;

const DEFAULT: &str = "__HIVE_DEFAULT_PARTITION__";

#[test]
fn an_hour_of_several_loads_becomes_one_file_and_an_empty_hour_is_marked_too() {
    let mut site = Site::new("");
    for _ in 0..3 {
        site.add(&[0, 0, 1]);
        site.load_at(0).expect(0);
    }
    assert_eq!(site.ids(0), [0; 0]);

    site.load_at(3).expect(0);
    site.prove("after three hours");
    assert_eq!(
        [0, 1, 2].map(|hour| data_files(&site.directory(hour)).len()),
        [1, 1, 0]
    );

    let before = site.contents();
    assert_has(
        &site.job.prints("export", &[]),
        "no run has completed a further hour",
    );
    assert_eq!(site.contents(), before);
    assert_has(
        &site.job.prints("status", &[]),
        "has reached dt=2026-11-30/hour=03",
    );
    assert_has(
        &site.job.prints("locations", &[]),
        site.root.to_str().unwrap(),
    );
}

#[test]
fn late_rows_and_rows_without_a_time_follow_at_the_end_of_the_day() {
    let mut site = Site::with_hours(2);
    site.add(&[0, 2]);
    site.broker.add(&[json!({"id": -1})]);
    site.load_at(23).expect(0);
    assert_eq!([site.ids(0), site.ids(2)], [vec![0, 1], vec![5]]);

    // Users may delete old directories.
    site.add(&[1]);
    fs::remove_dir_all(site.directory(1)).unwrap();
    site.load_at(24).expect(0);
    assert_eq!([site.ids(0), site.ids(1)], [vec![0, 1, 4], vec![6]]);
    assert_eq!([0, 1].map(|hour| site.is_marked(hour)), [true, false]);
    assert_eq!(
        ids_below(&site.root.join(format!("dt={DEFAULT}/hour={DEFAULT}"))),
        [-1]
    );
    assert_eq!(site.job.verify()["export"]["missing_files"], 1);
}

#[test]
fn the_hours_follow_the_zone_through_both_changes_of_its_clock() {
    // These are 23:00 in New York on the eves of the changes, and the directories of the next five hours.
    for (start, expected) in [
        ("2026-03-08T04:00:00Z", "23:1 00:1 01:1 03:1 04:1"),
        ("2026-11-01T03:00:00Z", "23:1 00:1 01:2 02:1"),
    ] {
        let mut site = Site::new("");
        site.job
            .edit("[grouping]", "[grouping]\nzone = 'America/New_York'");
        let first =
            (start.parse::<jiff::Timestamp>().unwrap().as_millisecond() - FIRST_HOUR_MS) / HOUR_MS;
        for hour in first..first + 5 {
            site.add(&[hour]);
            site.load_at(hour + 1).expect(0);
        }

        let mut found = Vec::new();
        for day in list(&site.root)
            .iter()
            .filter(|name| name.starts_with("dt="))
        {
            for hour in list(&site.root.join(day)) {
                let directory = site.root.join(day).join(&hour);
                assert!(directory.join("_SUCCESS").try_exists().unwrap());
                let rows = ids_below(&directory).len();
                found.extend(
                    (rows > 0).then(|| format!("{}:{rows}", hour.trim_start_matches("hour="))),
                );
            }
        }
        assert_eq!(found.join(" "), expected);
    }
}

#[test]
fn a_path_without_the_hour_exports_whole_days_of_avro_files() {
    let mut site = Site::new("");
    site.job.edit(HOURLY, "{year}/{month}/{day}");
    site.job.edit("[output]", "[output]\nformat = 'avro'");
    site.job.edit("[output.parquet]\ncompression = 'none'", "");
    for hour in [0, 12] {
        site.add(&[hour]);
        site.load_at(hour + 1).expect(0);
    }
    assert_eq!(list(&site.root), ["_export"]);

    site.load_at(24).expect(0);
    let names = list(&site.root.join("2026/11/30"));
    assert!(
        matches!(&names[..], [marker, file] if marker == "_SUCCESS" && file.contains(".avro")),
        "{names:?}"
    );
    assert_eq!(site.erase(0).expect(0).json["exported_rows"], 1);
    assert_eq!(site.job.verify()["export"]["rows"], 1);
}

#[test]
fn an_event_that_is_sent_again_is_exported_once() {
    let mut site = Site::new("unique_by = ['user']");
    let first = site.add(&[0, 0, 1]);
    site.broker.add(&first[..1]);
    site.load_at(0).expect(0);
    site.broker.add(&first);
    site.load_at(1).expect(0);
    site.prove("with repeats in time");

    // The original of a late repeat is left only in the export.
    site.load_at(2).expect(0);
    site.run("prune", &["--keep-runs=1"]).expect(0);
    let late = site.add(&[0]);
    site.broker.add(&[&first[..], &late].concat());
    site.load_at(24).expect(0);
    site.prove("with late repeats");

    // Another time makes another event, and a row without its id is always kept.
    let ts = FIRST_HOUR_MS + 24 * HOUR_MS;
    let records = [
        json!({"id": 7, "user": "u", "ts": ts}),
        json!({"id": 8, "user": "u", "ts": ts + 1}),
        json!({"id": 9, "ts": ts}),
        json!({"id": 9, "ts": ts}),
    ];
    site.broker.add(&records);
    site.load_at(25).expect(0);
    assert_eq!(site.ids(24), [7, 8, 9, 9]);
}

#[test]
fn runs_with_other_columns_get_other_files() {
    let mut site = Site::new("unique_by = ['id']");
    let first = site.add(&[0]);
    site.load_at(0).expect(0);
    site.job
        .edit("{name='user'", "{name='tip', type='int64'}, {name='user'");
    site.broker.add(&first);
    site.add(&[0]);
    site.load_at(1).expect(0);

    site.prove("with two sets of columns");
    assert_eq!(data_files(&site.directory(0)).len(), 2);
}

#[test]
fn an_export_that_is_added_later_marks_no_hour_that_has_lost_rows() {
    let mut site = Site::without_export();
    for hour in 0..3 {
        site.add(&[hour, hour + 1]);
        site.load_at(hour + 1).expect(0);
    }
    site.run("prune", &["--keep-runs=2"]).expect(0);

    site.add_export("");
    assert_has(
        &site.run("prune", &["--keep-runs=1"]).expect(0).stderr,
        "its first export has not begun",
    );
    assert_eq!(site.run("export", &["--dry-run"]).expect(0).json["rows"], 3);
    assert!(!site.root.try_exists().unwrap());

    assert_eq!(
        site.run("export", &[]).expect(0).json["steps"],
        json!([2, 3])
    );
    assert_eq!(
        [0, 1, 2].map(|hour| (site.ids(hour), site.is_marked(hour))),
        [(vec![], false), (vec![2], false), (vec![3, 4], true)]
    );
}

#[test]
fn each_topic_has_its_root_and_may_have_its_own_ids() {
    let broker = OurBroker::start();
    let record = json!({"id": 1, "ts": FIRST_HOUR_MS}).to_string();
    for topic in ["a", "b"] {
        broker.create_topic(topic, 1, &[]);
        broker.produce(topic, 0, &[record.clone(), record.clone()]);
    }
    let dir = TempDir::new().unwrap();
    let home = dir.path().to_owned();
    let tables = format!(
        "{JOB}[export]\npath = '{}/out/{{topic}}/{HOURLY}'\n[overrides.b.export]\nunique_by = ['id']\n",
        home.display()
    );
    let job = Job::at(
        dir,
        &broker.address,
        &["?"],
        format!("{}/in/{{topic}}", home.display()),
        &tables,
    );

    let mut load = job.load_command(&[]);
    set_clock(&mut load, FIRST_HOUR_MS + 2 * HOUR_MS);
    assert_success(&load.output().unwrap());
    assert_eq!(
        ["a", "b"].map(|topic| ids_below(&home.join("out").join(topic))),
        [vec![1, 1], vec![1]]
    );
    job.run("export", &["--back-to=0"])
        .expect(2)
        .says(&["--topic"]);
}

#[test]
fn a_continuous_load_ends_its_turn_with_an_export() {
    let mut site = Site::new("");
    site.add(&[0, 1]);
    site.hour = 2;
    let load = site.command("load", &["--create", "--every=5m"]);
    let _service = Process::start("load", &load, &site.job.dir.path().join("log")).unwrap();

    wait_until(std::time::Duration::from_secs(60), || {
        site.job.run("verify", &[]).json["export"]["rows"] == 2
    })
    .unwrap();
    site.prove("beside the loop");
}

/// Produces events with 10 kB that no codec can shrink, and loads them before their hour is complete.
fn load_noise(site: &mut Site, rng: &mut Rng, count: i64) {
    let mut records = Vec::new();
    for id in site.next_id..site.next_id + count {
        let noise =
            Vec::from_iter((0..625).map(|_| format!("{:016x}", rng.below(u64::MAX)))).concat();
        records.push(json!({"id": id, "user": noise, "ts": FIRST_HOUR_MS + id}));
        site.events.insert(id, 0);
    }
    site.next_id += count;
    site.broker.add(&records);
    site.load_at(0).expect(0);
}

#[test]
fn a_large_row_group_is_copied_with_its_page_index_unless_it_has_a_repeat() {
    let mut site = Site::new("unique_by = ['id']");
    let mut rng = Rng(1);
    load_noise(&mut site, &mut rng, 500);
    site.broker.add(&[json!({"id": 0, "ts": FIRST_HOUR_MS})]);
    load_noise(&mut site, &mut rng, 600);
    load_noise(&mut site, &mut rng, 3);
    site.load_at(1).expect(0);
    site.prove("with large row groups");

    let program = "import sys, json, duckdb, pyarrow.parquet as pq
footer = pq.read_metadata(sys.argv[1])
groups = [footer.row_group(at) for at in range(footer.num_row_groups)]
length = duckdb.sql(f\"select sum(length(user)) from '{sys.argv[1]}'\").fetchall()[0][0]
print(json.dumps([[[group.num_rows, group.column(0).has_column_index] for group in groups], length]))";
    let [file] = &data_files(&site.root)[..] else {
        panic!("not one file")
    };
    let printed = test_support::python()
        .run(program, &[file.to_str().unwrap()])
        .unwrap();
    assert_eq!(
        printed.parse::<Value>().unwrap(),
        json!([[[603, true], [500, true]], 11_030_000])
    );
}

#[test]
#[ignore = "An export writes files of 256 MiB. Run: tests/long export_size"]
fn long_export_size_of_a_file_is_256_mib_after_60_loads() {
    let mut site = Site::new("");
    let mut rng = Rng(1);
    for _ in 0..60 {
        load_noise(&mut site, &mut rng, 1_000);
    }
    site.load_at(1).expect(0);

    let sizes = Vec::from_iter(
        data_files(&site.root)
            .iter()
            .map(|file| fs::metadata(file).unwrap().len() >> 20),
    );
    assert!(
        matches!(sizes[..], [256..270, 256..270, ..256]),
        "{sizes:?}"
    );
    site.prove("with large files");
}

/// Returns the calls to the store with which the last step is made again.
fn calls_of_last_step(site: &Site) -> Vec<String> {
    let last = site.run("status", &[]).json["export"]["run"]
        .as_u64()
        .unwrap();
    site.run("export", &[&format!("--back-to={}", last - 1)])
        .expect(0);

    block_on(async {
        let session = LibraryJob::open(&site.job.file).unwrap().session();
        let mut place = session.locate(&site.job.dataset).await.unwrap();
        let store = Arc::new(FaultyStore::new(place.store));
        place.store = Arc::clone(&store) as _;
        let report = ExportOptions::default()
            .run(&OpenDataset::new(&session, place))
            .await
            .unwrap();
        assert_eq!(report.steps.len(), 1);
        store
            .calls()
            .iter()
            .map(|call| format!("{:?} {}", call.operation, call.path))
            .collect()
    })
}

fn a_step_costs_the_same_after(days: i64, hours_per_load: usize) {
    let mut site = Site::new("");
    let mut calls = Vec::new();
    for day in 0..=days {
        site.add(&[day * 24]);
        for hour in (day * 24..(day + 1) * 24).step_by(hours_per_load) {
            site.load_at(hour + 1).expect(0);
            if hour == day * 24 && [1, days].contains(&day) {
                calls.push(calls_of_last_step(&site));
            }
        }
    }
    assert_eq!(calls[0].len(), calls[1].len(), "{calls:#?}");
    eprintln!(
        "a step makes {} calls after a day, and after {days} days",
        calls[0].len()
    );

    // A NameNode needs a request for each thousand names, so no directory that grows may be listed.
    let listed = calls[1].iter().filter(|call| call.starts_with("List"));
    assert!(
        listed.clone().count() > 0 && listed.clone().all(|call| call.contains("/.logferry")),
        "{calls:#?}"
    );
}

#[test]
fn a_step_costs_no_more_as_the_export_grows() {
    a_step_costs_the_same_after(3, 12);
}

#[test]
#[ignore = "The calls of one step of an export are counted after a year of loads. It needs a release build, and may \
            take up to 60 minutes. Run: tests/long export_year"]
fn long_export_year_of_hourly_loads_makes_no_step_dearer() {
    a_step_costs_the_same_after(365, 1);
}

#[test]
fn an_id_keeps_its_identity_when_its_column_is_renamed() {
    let mut site = Site::new("unique_by = ['user']");
    let first = site.add(&[0]);
    site.load_at(0).expect(0);
    site.job.edit("{name='user',", "{name='who', field='user',");
    site.job.edit("['user']", "['who']");
    site.broker.add(&first);
    site.load_at(1).expect(0);
    site.prove("after the rename");
}

/// Starts a job in the middle of hour 1, loads it in hours 4 and 6, and returns the hours that have `_SUCCESS`.
fn marked_after_start(start: impl Fn(&Site) -> String) -> Vec<i64> {
    let mut site = Site::new("");
    site.add(&[0, 1, 1, 2, 3]);
    site.job
        .edit("[output]", &format!("start = '{}'\n[output]", start(&site)));
    site.load_at(4).expect(0);
    site.job.edit("start = ", "# ");
    site.load_at(6).expect(0);
    (-1..7).filter(|hour| site.is_marked(*hour)).collect()
}

#[test]
fn a_job_that_starts_in_the_middle_of_a_topic_marks_exactly_the_hours_that_are_whole() {
    let takeover = |site: &Site| {
        let file = site.job.dir.path().join("start.txt");
        fs::write(&file, "t:0:2").unwrap();
        format!("offsets:{}", file.display())
    };
    assert_eq!(marked_after_start(takeover), [2, 3, 4, 5]);
    assert_eq!(marked_after_start(|_| "latest".to_owned()), [5]);

    // The earlier loader has written the other events of its last hour into the same root.
    let in_place = marked_after_start(|site| {
        fs::create_dir_all(site.directory(1)).unwrap();
        takeover(site)
    });
    assert_eq!(in_place, [1, 2, 3, 4, 5]);
}
