//! Paths, jobs and files that an export must refuse, and a disk that fills.

use std::fs;

use serde_json::json;
use test_support::Tmpfs;

use super::{HOURLY, Site, data_files};
use crate::harness::{assert_has, list};

#[track_caller]
fn assert_check_fails(site: &Site, reason: &str) {
    let output = site.job.command("check").output().unwrap();
    assert_eq!(output.status.code(), Some(2));
    assert_has(&String::from_utf8(output.stdout).unwrap(), reason);
}

#[test]
fn a_job_that_cannot_be_exported_is_refused_before_anything_is_written() {
    let site = Site::new("unique_by = ['id']");
    let root = site.root.to_str().unwrap();
    let dataset = &*site.job.dataset;
    let inside = format!("{dataset}/hours");
    let original = fs::read_to_string(&site.job.file).unwrap();

    for (from, to, reason) in [
        (HOURLY, "all", "must contain {year}, {month} and {day}"),
        (root, &*inside, "must not lie inside each other"),
        (root, "s3://lake/hours", "cannot be in a bucket"),
        (root, "/data/{topic}", "{topic} or {original}"),
        (dataset, "s3://lake/t", "needs a plain dataset"),
        ("[export]", "[iceberg]\n[export]", "needs a plain dataset"),
        ("[completeness]\ngrace = '5m'", "", "needs `[completeness]`"),
        (
            "[grouping]",
            "[grouping]\nkeys = [{name='dt', time='%Y-%m-%d'}]",
            "also the hour",
        ),
        ("event_time = ['ts']", "", "needs a column as the first"),
    ] {
        site.job.edit(from, to);
        for command in ["load", "export"] {
            site.run(command, &[]).expect(2).says(&[reason]);
        }
        fs::write(&site.job.file, &original).unwrap();
    }
    assert_eq!(list(site.job.dir.path()), ["job.toml"]);
}

#[test]
fn a_root_in_another_file_system_is_refused_by_check_and_by_the_export() {
    let tmpfs = Tmpfs::mount(1 << 20).unwrap();
    let mut site = Site::new("");
    site.add(&[0]);
    assert_has(&site.job.prints("check", &[]), "ok       export");

    let own = site.root.display().to_string();
    let other = format!("{}/hours", tmpfs.path().display());
    site.job.edit(&own, &other);
    assert_check_fails(&site, "cannot be renamed from the dataset");
    site.load_at(1)
        .expect(76)
        .says(&["file system, mount and encryption zone"]);
    assert_eq!(list(tmpfs.path()), [""; 0]);

    let hdfs = format!(
        "{}/{}",
        test_support::hdfs().uri(),
        test_support::random_topic("hours")
    );
    site.job.edit(&other, &hdfs);
    site.run("export", &[])
        .expect(2)
        .says(&["but the dataset is on file://"]);

    site.job.edit(&hdfs, &own);
    site.run("export", &[]).expect(0);
    site.prove("in the dataset's file system");
}

#[test]
fn a_root_of_another_dataset_is_refused() {
    let owner = Site::with_hours(1);
    let before = owner.contents();
    let mut site = Site::new("");
    let own = site.root.display().to_string();
    site.add(&[0]);

    let taken = owner.root.to_str().unwrap();
    site.job.edit(&own, taken);
    site.load_at(1)
        .expect(76)
        .says(&["is the export of another dataset", &owner.job.dataset]);
    let inside = format!("{}/hours", owner.job.dataset);
    site.job.edit(taken, &inside);
    site.run("export", &[])
        .expect(2)
        .says(&["lies inside the dataset"]);
    assert_eq!(owner.contents(), before);

    site.job.edit(&inside, &own);
    site.run("export", &[]).expect(0);
    site.prove("with a root of its own");
}

#[test]
fn another_path_is_refused_until_the_export_is_forgotten() {
    let mut site = Site::with_hours(2);
    site.job.edit("hour={hour}", "h={hour}");
    site.run("export", &[])
        .expect(2)
        .says(&["has the directories", "--forget"]);
    site.job.edit("h={hour}", "hour={hour}");

    site.job.edit("/export/", "/other/");
    site.root.set_file_name("other");
    site.run("export", &[])
        .expect(2)
        .says(&["now leads to", "--forget"]);
    site.run("export", &["--forget"]).expect(0);
    site.run("export", &[]).expect(0);
    site.prove("at the new path");

    // The rows must leave the runs even if the export cannot be found.
    fs::remove_dir_all(&site.root).unwrap();
    site.erase(0)
        .expect(2)
        .says(&["records of the export are missing", "--forget"]);
    site.run("export", &["--forget"]).expect(0);
    site.run("export", &[]).expect(0);
    site.prove("after the root was deleted");
}

#[test]
fn an_id_that_is_no_column_stops_the_export() {
    let mut site = Site::new("unique_by = ['usr']");
    site.add(&[0]);
    assert_check_fails(&site, "`usr`, which is no column");
    site.load_at(1)
        .expect(76)
        .says(&["`usr`, which is no column"]);
    assert!(!site.root.try_exists().unwrap());
}

#[test]
fn a_damaged_input_stops_its_step_until_it_is_loaded_again() {
    let mut site = Site::with_hours(1);
    site.add(&[1]);
    site.load_at(1).expect(0);
    let file = &data_files(format!("{}/run=000002", site.job.dataset).as_ref())[0];
    let mut bytes = fs::read(file).unwrap();
    bytes[10] ^= 1;
    fs::write(file, bytes).unwrap();

    site.load_at(2).expect(76);
    site.run("export", &[])
        .expect(65)
        .says(&["does not have the checksum", "--to 1`"]);
    assert!(!site.directory(1).try_exists().unwrap());

    site.run("rewind", &["--to=1"]).expect(0);
    site.load_at(2).expect(0);
    site.prove("after the advice");
}

#[test]
fn an_altered_exported_file_is_damage_and_is_never_covered_up() {
    let mut site = Site::with_hours(2);
    let file = &data_files(&site.directory(1))[0];
    let mut bytes = fs::read(file).unwrap();
    bytes[10] ^= 1;
    fs::write(file, &bytes).unwrap();

    let report = site.run("verify", &[]).expect(65).json;
    assert_has(
        &report["problems"][0].to_string(),
        "checksum of its step's record",
    );
    site.erase(2).expect(65).says(&["damaged file"]);
    site.job
        .edit("'amount', type='int64'", "'amount', type='float64'");
    site.run("fix", &["--execute"])
        .expect(65)
        .says(&["--back-to 1`"]);
    assert_eq!(fs::read(file).unwrap(), bytes);

    site.run("export", &["--back-to=1"]).expect(0);
    site.run("fix", &["--execute"]).expect(0);
    site.prove("after the advice");
}

#[test]
fn files_of_others_are_never_changed() {
    let mut site = Site::new("unique_by = ['id']");
    let directory = site.directory(0);
    fs::create_dir_all(&directory).unwrap();
    for name in [
        "t+0+0000000000+0000000009.avro",
        "run-000077-notes.txt",
        "_SUCCESS",
    ] {
        fs::write(directory.join(name), super::user(0)).unwrap();
    }
    let foreign = site.contents();

    site.add(&[0, 0]);
    site.load_at(1).expect(0);
    site.add(&[0]);
    site.load_at(24).expect(0);
    site.erase(0).expect(0);
    site.prove("beside other files");

    site.run("export", &["--back-to=0"]).expect(0);
    let mut left = site.contents();
    left.retain(|file, _| !file.ends_with("head.json"));
    assert_eq!(left, foreign);
}

#[test]
fn a_full_disk_leaves_the_last_step_intact_and_a_prune_makes_room() {
    let tmpfs = Tmpfs::mount(8 << 20).unwrap();
    let mut site = Site::without_export();
    let dataset = format!("{}/dataset", tmpfs.path().display());
    site.job.edit(&site.job.dataset, &dataset);
    site.job.dataset = dataset;
    site.root = tmpfs.path().join("export");
    site.add_export("");

    site.add(&[0; 10_000]);
    site.load_at(1).expect(0);
    site.add(&[1; 4_000]);
    site.load_at(1).expect(0);

    // The filler leaves room for the documents, but not for a copy of the rows.
    let filler = tmpfs.path().join("filler");
    drop(fs::write(&filler, vec![0; 8 << 20]));
    let file = fs::File::options().write(true).open(&filler).unwrap();
    file.set_len(file.metadata().unwrap().len() - (48 << 10))
        .unwrap();
    let before = site.contents();
    site.load_at(2).expect(76).says(&["space"]);
    assert_eq!(site.contents(), before);

    drop(fs::write(tmpfs.path().join("more"), vec![0; 1 << 20]));
    assert_eq!(
        site.run("prune", &["--keep-runs=1"]).expect(0).json["runs"],
        json!([1])
    );
    site.run("export", &[]).expect(0);
    site.prove("after the prune");
}
