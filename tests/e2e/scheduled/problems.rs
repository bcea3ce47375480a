//! Each problem of the manual is provoked, appears alike in all presentations, and ends with its printed remedy.
//!
//! A problem that needs Hive, HDFS, a catalog, a database's events or a conversion is tested beside those, with the same
//! assertion.

mod data;
mod watch;

use std::fs;
use std::path::{Path, PathBuf};

use rustix::process::Signal;
use tempfile::TempDir;

use crate::audit::sites::{Right, WITH_ACLS, expire, open_up, restrict};
use crate::harness::{Job, OurBroker, assert_has, events, files_below};

/// Returns a job that has loaded three events.
fn loaded(more: &str) -> (OurBroker, Job) {
    let broker = OurBroker::holding(&events(0, 3, 100));
    let job = Job::new(&broker.address, "t", more);
    job.load().expect(0);
    (broker, job)
}

/// A file that was overwritten, with its true contents.
struct Damage(PathBuf, Vec<u8>);

impl Damage {
    /// Damages the dataset's last file whose name has this end.
    fn to(job: &Job, end: &str) -> Self {
        let files = files_below(Path::new(&job.dataset)).into_iter();
        let file = files
            .filter(|file| file.to_string_lossy().ends_with(end))
            .max();
        let file = file.unwrap();

        let bytes = fs::read(&file).unwrap();
        fs::write(&file, "damaged").unwrap();
        Self(file, bytes)
    }

    fn repair(self) {
        fs::write(self.0, self.1).unwrap();
    }
}

#[test]
fn a_healthy_job_has_no_problem_anywhere() {
    if watch::answers_for_the_library() {
        return;
    }

    let (_broker, job) = loaded("");
    job.watch().shows(0, &[]);
}

#[test]
fn a_pattern_without_a_topic_makes_the_job_invalid() {
    let (broker, dir) = (
        OurBroker::holding(&events(0, 3, 100)),
        TempDir::new().unwrap(),
    );
    let dataset = format!("{}/data/{{topic}}", dir.path().display());
    let job = Job::at(dir, &broker.address, &["t", "tpyo.*"], dataset, "");
    job.watch().shows(2, &["job-invalid"]);

    job.watch().advises("source.topics");
    job.edit("tpyo.*", "t*");
    job.watch().shows(0, &[]);
}

#[test]
fn a_damaged_newest_run_makes_the_dataset_unreadable() {
    let (_broker, job) = loaded("");
    let damage = Damage::to(&job, "_manifest.json");
    job.watch().shows(1, &["dataset-unreadable"]);

    job.watch().advises("restore");
    damage.repair();
    job.watch().shows(0, &[]);
}

#[test]
fn a_bad_record_fails_the_load() {
    let (broker, job) = loaded("");
    broker.add(&["not JSON"]);
    job.watch().shows(65, &["load-failed"]);

    job.watch()
        .follow("load")
        .expect(65)
        .says(&["[quarantine]"]);
    job.edit("[grouping]", "[quarantine]\n[grouping]");
    job.watch().shows(0, &[]);
}

#[test]
fn a_stopped_schedule_makes_the_load_overdue() {
    let (_broker, job) = loaded("");
    let later = job.watch().at_hour(3);
    later.status_shows(&["load-overdue"]);

    later.follow("load").expect(0);
    later.status_shows(&[]);
}

#[test]
fn expired_records_are_a_gap_in_the_source() {
    let (broker, job) = loaded("");
    broker.add(&events(3, 6, 100));
    expire(&broker, "t");
    job.watch().shows(66, &["source-gap"]);

    job.watch()
        .follow("load")
        .expect(66)
        .says(&["--accept-gap"]);
    job.load_with(&["--accept-gap"]).expect(0);
    job.watch().shows(0, &[]);
}

/// Moves the directory of a partition while its broker is stopped.
fn move_partition(broker: &mut OurBroker, from: &str, to: &str) {
    broker.signal(Signal::TERM);
    assert_eq!(broker.exit_code(), Some(0));
    fs::rename(broker.folder().join(from), broker.folder().join(to)).unwrap();
    broker.start_without_settings();
}

#[test]
fn a_partition_without_a_leader_hides_the_lag_and_is_left_out() {
    let mut broker = OurBroker::start();
    broker.create_topic("t", 2, &[]);
    broker.add(&events(0, 3, 100));
    let job = Job::new(&broker.address, "t", "");
    job.edit("[source]", "[source]\nretry_deadline = '300ms'");
    job.load().expect(0);

    // While the other partition has nothing new, no load succeeds.
    move_partition(&mut broker, "data/t-1", "away");
    job.watch().shows(76, &["warning: lag-unknown"]);
    job.edit("[grouping]", "[health]\nmax_lag = 100\n[grouping]");
    let later = job.watch().at_hour(3);
    later.shows(76, &["load-overdue", "lag-unknown"]);

    broker.add(&events(3, 6, 100));
    later.shows(76, &["partition-unavailable"]);

    later.advises("bring its broker back");
    move_partition(&mut broker, "away", "data/t-1");
    later.shows(0, &[]);
}

#[test]
fn a_low_limit_makes_the_loads_fall_behind() {
    // The first load notes the records that wait, although it writes no metrics.
    let broker = OurBroker::holding(&events(0, 9, 100));
    let limits = "[limits]\nmax_offsets_per_partition = 1\n[health]\nmax_age = '2h'\n";
    let job = Job::new(&broker.address, "t", limits);
    job.load().expect(0);
    let later = job.watch().at_hour(3);
    later.shows(0, &["falling-behind"]);

    later.advises("raise `[limits]`");
    job.edit("partition = 1", "partition = 100");
    later.shows(0, &[]);
}

#[test]
fn a_dead_producer_makes_the_topic_silent() {
    let (broker, job) = loaded("[health]\nmax_silence = '1h'\n");
    let later = job.watch().at_hour(3);
    later.shows(0, &["topic-silent"]);

    later.advises("check the producers");
    broker.add(&events(3, 4, 100));
    later.shows(0, &[]);
}

#[test]
fn a_current_state_table_is_behind_until_a_load_reaches_every_end() {
    let broker = OurBroker::start();
    broker.create_topic("t", 2, &[]);
    broker.add_keyed(0, &[r#"1|{"n":1}"#; 9]);
    let more =
        "# inferred\n[grouping]\n[iceberg]\n[current]\n[limits]\nmax_offsets_per_partition = 1\n";
    let job = Job::new(&broker.address, "t", more);
    broker.add_keyed(1, &[r#"2|{"n":2}"#]);
    job.watch().load_shows(0, &[]);
    let later = job.watch().at_hour(3);
    later.shows(0, &["current-behind", "falling-behind"]);

    job.edit("partition = 1", "partition = 100");
    later.follow("load").expect(0);
    later.shows(0, &[]);
}

#[test]
fn damaged_metadata_make_the_table_unusable() {
    let (_broker, job) = loaded("[iceberg]\n");
    let damage = Damage::to(&job, ".metadata.json");
    job.watch().shows(76, &["table-unusable"]);

    assert_eq!(job.watch().follow("verify").code, 65);
    damage.repair();
    job.watch().shows(0, &[]);
}

#[test]
fn a_damaged_file_fails_the_maintenance() {
    let (broker, job) = loaded("[iceberg]\nmin_age = '0s'\n");
    let damage = Damage::to(&job, ".parquet");
    broker.add(&events(3, 4, 100));
    job.edit("[iceberg]", "[iceberg]\nmaintain_every = '1d'");
    job.watch().shows(76, &["maintenance-failed"]);

    job.watch().follow("maintain").expect(65);
    damage.repair();
    job.watch().follow("maintain").expect(0);
    job.watch().shows(0, &[]);
}

#[test]
fn a_missing_right_makes_the_backup_incomplete() {
    let broker = OurBroker::start_with(WITH_ACLS);
    broker.create_topic("t", 1, &[]);
    broker.add(&events(0, 3, 100));
    let job = Job::from_init(&broker.address, "t", &["--backup"]);
    job.edit(r#"groups = ["*"]"#, "groups = []");
    restrict(&broker, "t", &[Right::Read]);
    job.watch().shows(76, &["backup-incomplete"]);

    let checked = job.watch().follow("check");
    assert_ne!(checked.code, 0);
    open_up(&broker, "t");
    job.watch().shows(0, &[]);
}

#[test]
fn a_failing_hook_fails_the_reporting() {
    let (broker, job) = loaded("[hooks]\non_success = 'true'\n");
    job.edit("'true'", "'false'");
    job.watch().load_shows(76, &["reporting-failed"]);

    // A continuous load runs its hook only if it has something to report.
    broker.add(&events(3, 4, 100));
    job.watch().loop_shows(&["reporting-failed"]);
    job.watch().status_shows(&["reporting-failed"]);

    job.watch().advises("mend it, and load again");
    job.edit("'false'", "'true'");
    job.watch().shows(0, &[]);
}

#[test]
#[ignore = "200 loads: tests/long further"]
fn long_further_unmerged_loads_of_a_table_leave_small_files() {
    const LOADS: u64 = 200;
    let (broker, job) =
        loaded("[iceberg]\nmin_age = '0s'\n[limits]\nmax_offsets_per_partition = 1\n");
    job.prints("maintain", &[]);
    broker.add(&events(3, LOADS, 1_000));
    job.edit("[iceberg]", "[iceberg]\nmaintain_runs = 1000");
    for _ in 1..LOADS {
        job.load().expect(0);
    }
    job.watch().shows(0, &["warning: small-files"]);

    job.watch().advises("run `logferry maintain` daily");
    assert_has(&job.prints("maintain", &[]), "merged");
    job.watch().shows(0, &[]);
}

#[test]
#[ignore = "5,000 files: tests/long further"]
fn long_further_loads_of_a_plain_dataset_leave_small_files() {
    let (broker, plain) = loaded("");
    for _ in 0..100 {
        broker.add(&events(0, 60, 1));
        plain.load().expect(0);
    }
    plain.watch().shows(0, &["warning: small-files"]);

    plain
        .watch()
        .advises("`logferry convert` copies them into a table");
    let table = plain.copy();
    table.edit("[grouping]", "[iceberg]\n[grouping]");
    table.prints("convert", &["--from", &plain.dataset]);
    table.watch().shows(0, &[]);
}
