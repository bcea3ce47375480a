//! The sample of each dataset version can be read in full and extended by a load. See `tests/samples`.

use std::fs;
use std::path::Path;
use std::process::Command;

use loader_dataset::commit::dataset::Dataset;
use loader_dataset::conversion::ConversionNote;
use loader_dataset::envelope::{Document, decode, encode};
use loader_dataset::manifest::Manifest;
use loader_dataset::plan::Plan;
use loader_dataset::report::AttemptReport;
use loader_dataset::topic_states::TopicStates;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::export::ids_below;
use crate::harness::{Job, OurBroker, assert_success, files_below};

/// Lets a job load a sample's records, whatever the date is today.
const ANY_AGE: &str = "[grouping]\nmax_past = '36500d'\nmax_future = '36500d'";

fn copy(sample: &str, to: &Path) {
    let sample = format!("tests/samples/{sample}");
    assert_success(
        &Command::new("cp")
            .args(["-R", &sample])
            .arg(to)
            .output()
            .unwrap(),
    );
}

fn copy_of(sample: &str, broker: &OurBroker) -> Job {
    let job = Job::smallest(&broker.address, "t");
    copy(sample, Path::new(&job.dataset));
    job
}

/// Tests a sample at the path where it was written, because it stores absolute paths.
fn with_sample_at_home(sample: &str, test: impl FnOnce(&str)) {
    let home = format!("/tmp/logferry-sample-{}", sample.replace('/', "-"));
    let lock = fs::File::create(format!("{home}.lock")).unwrap();
    lock.lock().unwrap();
    drop(fs::remove_dir_all(&home));
    copy(sample, Path::new(&home));

    test(&home);
    fs::remove_dir_all(&home).unwrap();
}

fn with_table(sample: &str, broker: &OurBroker, test: impl FnOnce(&Job)) {
    with_sample_at_home(sample, |home| {
        let mut job = Job::smallest(&broker.address, "t");
        job.edit(
            &format!("'{}'", job.dataset),
            &format!("'{home}'\n[iceberg]\nmin_age = '0s'\n{ANY_AGE}"),
        );
        home.clone_into(&mut job.dataset);
        test(&job);
    });
}

/// Starts the broker from which the samples of 0.8.0 were loaded.
fn source_of_0_8() -> OurBroker {
    let dir = TempDir::new().unwrap();
    copy("0.8.0/broker", &dir.path().join("data"));
    let port = test_support::free_ports(1).unwrap()[0];
    OurBroker::restart(&format!("127.0.0.1:{port}"), dir)
}

fn manifest(job: &Job, run: u8) -> Value {
    serde_json::from_slice(
        &fs::read(format!("{}/run={run:06}/_manifest.json", job.dataset)).unwrap(),
    )
    .unwrap()
}

#[test]
fn a_dataset_of_version_1_gains_the_rest_column_and_keeps_its_version_while_it_can() {
    let broker = OurBroker::holding(&[r#"{"id":3,"user":{"name":"c"}}"#]);
    let job = copy_of("dataset-1", &broker);
    assert_eq!((job.rows(), &job.verify()["pruned_runs"]), (2, &json!(1)));
    assert_eq!(job.select("id, user.name"), json!([[2, "b"]]));
    let declared = "[schema]\ncolumns = [{name='id', type='int64'}, {name='user', type='struct<name: string>'}]";
    job.edit("# inferred", declared);
    job.load().expect(0);
    let (old, new) = (manifest(&job, 2), manifest(&job, 3));
    assert_eq!(new["version"], 1);
    for part in ["/body", "/body/ranges/0/counts"] {
        let keys = |of: &Value| {
            of.pointer(part)
                .unwrap()
                .as_object()
                .unwrap()
                .keys()
                .cloned()
                .collect::<Vec<_>>()
        };
        assert_eq!(keys(&new), keys(&old), "version 1 refuses other keys");
    }
    broker.add(&[r#"{"id":4,"user":{"age":1},"coupon":"Y"}"#]);
    job.load().expect(0);
    assert_eq!(manifest(&job, 4)["version"], 2);
    job.edit(declared, "");
    broker.add(&[r#"{"id":5}"#]);
    job.load().expect(0);
    let grown = manifest(&job, 5);
    assert_eq!(grown["body"]["schema"]["rest_column"], "_rest");
    assert_eq!((job.rows(), &grown["version"]), (5, &json!(4)));
}

#[test]
fn a_dataset_of_version_2_opens_and_a_newer_one_is_refused_by_name() {
    let broker = OurBroker::holding(&[r#"{"id":9}"#]);
    let job = copy_of("dataset-2", &broker);
    let report = job.verify();
    assert_eq!(
        [
            &report["rewound_runs"],
            &report["counts"]["skipped"],
            &report["counts"]["rows"]
        ],
        [1; 3]
    );
    assert_eq!(report["untaken"]["dropped_fields"]["user"]["count"], 1);
    assert_eq!(job.load().expect(0).rows(), 1);
    let mut newer = manifest(&job, 4);
    newer["version"] = json!(7);
    fs::write(
        format!("{}/run=000004/_manifest.json", job.dataset),
        newer.to_string(),
    )
    .unwrap();
    job.load().expect(1).says(&["has version 7", "upgrade"]);
}

#[test]
fn a_dataset_of_version_3_opens_and_its_stored_schema_decodes_new_records() {
    let broker = OurBroker::start();
    broker.create_topic("t", 1, &[]);
    let job = copy_of("dataset-3", &broker);
    // The sample's registry is gone, and nothing listens on that port.
    let avro = "[source.registry]\nurl = 'http://127.0.0.1:1'\n[records]\nformat = 'avro'\n[output]\nformat = 'avro'";
    job.edit("[output]", avro);
    assert_eq!(job.rows(), 1);
    crate::avro::send(&broker, &[crate::avro::framed(1, &[4, 0])]);
    assert_eq!(job.load().expect(0).rows(), 1);
    assert_eq!((job.rows(), &manifest(&job, 2)["version"]), (2, &json!(3)));
}

#[test]
fn a_dataset_of_version_4_opens_and_keeps_the_order_of_its_columns() {
    let broker = OurBroker::holding(&[r#"{"coupon":"Y","id":3}"#]);
    let job = copy_of("dataset-4", &broker);
    assert_eq!(job.rows(), 2);
    let new = job.load().expect(0);
    assert_eq!(
        new.manifest()["schema"],
        manifest(&job, 2)["body"]["schema"]
    );
    assert_eq!((job.rows(), &manifest(&job, 3)["version"]), (3, &json!(4)));
}

#[test]
fn a_dataset_of_version_5_opens_with_its_stored_protobuf_schema_its_filter_and_its_masks() {
    let broker = OurBroker::start();
    broker.create_topic("t", 1, &[]);
    let mut job = copy_of("dataset-5", &broker);
    let keys = "[source.registry]\nurl = 'http://127.0.0.1:1'\n\
        [records]\nformat = 'protobuf'\nfilter = [{field = 'id', is_not = [0]}]\n\
        [privacy]\nmask = ['email']\nsecret_env = 'MASK_SECRET'\n[output]";
    job.edit("[output]", keys);
    job.set("MASK_SECRET", "the-secret-of-this-sample");
    assert_eq!(
        (job.rows(), &job.verify()["counts"]["filtered"]),
        (1, &json!(1))
    );
    // The message has the id 2, and the email of the sample's row.
    crate::avro::send(
        &broker,
        &[crate::avro::framed(1, &[0, 0x08, 2, 0x12, 1, b'a'])],
    );
    assert_eq!(job.load().expect(0).rows(), 1);
    assert_eq!(
        job.select("count(distinct email) over ()"),
        json!([[1], [1]])
    );
    assert_eq!(manifest(&job, 2)["version"], 5);
}

#[test]
fn erased_rows_and_pruned_days_of_version_1_stay_explained() {
    let job = copy_of("removal-1", &OurBroker::start());
    let report = job.verify();
    assert_eq!([&report["erased_rows"], &report["pruned_files"]], [1, 1]);
    assert_eq!(job.select("id"), json!([[3]]));
}

#[test]
fn a_retry_an_alert_and_the_markers_of_a_full_quota_keep_their_meaning() {
    let broker = OurBroker::start();
    let job = copy_of("retry-1", &broker);
    let report = job.verify();
    assert_eq!(
        [
            &report["pruned_runs"],
            &report["pruned_files"],
            &report["counts"]["rejected"]
        ],
        [1, 1, 1]
    );
    let alert = &job.status()["alert"];
    assert_eq!([&alert["rejected"], &alert["bad_times"]], [1, 1]);
    job.edit("# inferred", "[grouping]\nevent_time = ['ts']\n[schema]\ncolumns = [{name='id', aliases=['key'], type='int64'}, {name='ts', type='int64'}, {name='any', field='size', type='json'}]");
    assert_eq!(job.run("retry", &[]).expect(0).json["counts"]["rows"], 1);
    assert_eq!(job.select("id"), json!([[3], [4], [5]]));
}

#[test]
fn a_table_of_version_1_opens_at_its_own_path_and_takes_a_run() {
    with_table("table-1", &OurBroker::holding(&[r#"{"id":9}"#]), |job| {
        assert_eq!(job.load().expect(0).rows(), 1);
        job.prints("maintain", &["--snapshot-age", "0s"]);
        let table = &job.verify()["table"];
        assert_eq!([&table["rows"], &table["erased_rows"]], [4, 1]);
    });
}

#[test]
fn a_current_state_table_of_version_1_equals_its_log_and_is_maintained() {
    with_table("current-1", &OurBroker::holding(&["{}"]), |job| {
        job.edit("[iceberg]", "[current]\n[iceberg]");
        for _ in 0..2 {
            let current = &job.verify()["current"];
            assert_eq!(
                [
                    &current["rows"],
                    &current["omissions"]["unavailable_values"]
                ],
                [2, 1]
            );
            job.prints("maintain", &["--snapshot-age", "0s"]);
        }
    });
}

#[test]
fn a_current_state_table_with_its_own_columns_keeps_its_rows_findings_and_decisions() {
    with_table("source-table-1", &OurBroker::holding(&["{}"]), |job| {
        job.edit("[iceberg]", "[records]\nenvelope = 'debezium'\nkey_format = 'json'\n[current]\nfollow_schema = true\n[iceberg]");
        for _ in 0..2 {
            let current = &job.run("verify", &[]).expect(76).json["current"];
            assert_eq!(
                json!([current["rows"], current["omissions"]]),
                json!([2, {"outdated_values": 1}])
            );
            job.prints("maintain", &["--rebuild-current"]);
        }
    });
}

#[test]
fn a_rewind_splits_a_file_that_0_8_has_merged() {
    with_table("0.8.0/merged", &source_of_0_8(), |job| {
        assert_eq!(field_id_of_runs(job), FIELD_ID_IN_0_8);
        rewind_into_the_merged_file(job);
    });
}

#[test]
fn a_rewind_splits_that_file_after_its_upgrade() {
    with_table("0.8.0/merged", &source_of_0_8(), |job| {
        for files in [1, 0] {
            let printed = job.prints("maintain", &["--upgrade-files", "--json"]);
            let report: Value = serde_json::from_str(&printed).unwrap();
            assert_eq!(report["upgraded_files"], files);
        }
        job.prints("maintain", &["--snapshot-age", "0s"]);
        // ClickHouse accepts an unknown id only in Iceberg's reserved range.
        assert!(field_id_of_runs(job).as_i64().unwrap() > i64::from(i32::MAX - 200));
        rewind_into_the_merged_file(job);
    });
}

/// The field id that 0.8.0 gave to `_logferry_run`.
const FIELD_ID_IN_0_8: i64 = 2_147_483_000;

fn field_id_of_runs(job: &Job) -> Value {
    from_only_file(
        job,
        "int(rows.field('_logferry_run').metadata[b'PARQUET:field_id'])",
    )
}

/// Evaluates a Python expression over the `rows` of a table's only Parquet file.
fn from_only_file(job: &Job, expression: &str) -> Value {
    let mut files = files_below(Path::new(&job.dataset));
    files.retain(|file| file.extension().is_some_and(|end| end == "parquet"));
    assert_eq!(files.len(), 1, "{files:?}");
    let program = format!(
        "import sys, pyarrow.parquet as pq\nrows = pq.ParquetFile(sys.argv[1]).read()\nprint({expression})"
    );
    let printed = test_support::python().run(&program, &[files[0].to_str().unwrap()]);
    serde_json::from_str(&printed.unwrap()).unwrap()
}

/// The second rewind shows that the first has kept the run of each row.
fn rewind_into_the_merged_file(job: &Job) {
    assert_eq!(job.verify()["table"]["rows"], 6);
    for (run, ids) in [("2", &[1, 2, 3, 4][..]), ("1", &[1, 2])] {
        job.prints("rewind", &["--to", run]);
        assert_eq!(job.verify()["table"]["rows"], ids.len());
        job.prints("maintain", &["--snapshot-age", "0s"]);
        assert_eq!(
            from_only_file(job, "sorted(rows['id'].to_pylist())"),
            json!(ids)
        );
    }
    assert_eq!(job.load().expect(0).rows(), 4);
    assert_eq!(job.verify()["table"]["rows"], 6);
}

#[test]
fn a_table_that_0_8_has_converted_continues_at_its_offsets() {
    with_table("0.8.0/converted", &source_of_0_8(), |job| {
        assert_eq!(job.verify()["table"]["rows"], 2);
        assert_eq!(job.load().expect(0).rows(), 4);
        assert_eq!(job.verify()["table"]["rows"], 6);
    });
}

#[test]
fn a_dataset_of_0_8_opens_with_a_lost_run_a_rejected_record_and_an_unfinished_run() {
    let broker = source_of_0_8();
    let job = copy_of("0.8.0/plain", &broker);
    job.edit(
        r#"["t"]"#,
        &format!("['u']\n[engine]\nlease_timeout = '1s'\n{ANY_AGE}"),
    );
    assert_eq!(manifest(&job, 1)["body"]["given_up"], true);
    assert_eq!(job.verify()["counts"]["rejected"], 1);
    assert_eq!(job.staging().len(), 1);
    assert_eq!(job.load().expect(0).rows(), 1);
    job.verify();
    assert_eq!(job.select("id"), json!([[2], [3]]));
}

#[test]
fn plans_and_attempts_of_0_8_are_read_without_loss() {
    fn reopen<D: Document>(name: &str) {
        let stored = fs::read(format!("tests/samples/0.8.0/staged/{name}.json")).unwrap();
        assert_eq!(
            encode(&decode::<D>(&stored).unwrap()).unwrap(),
            stored,
            "{name}"
        );
    }
    for version in 1..=6 {
        reopen::<Plan>(&format!("plan-{version}"));
    }
    for version in 1..=4 {
        reopen::<AttemptReport>(&format!("attempt-{version}"));
    }
}

#[test]
fn a_manifest_with_the_rules_of_a_tables_owner_opens() {
    let stored = fs::read("tests/samples/owner-rules-manifest.json").unwrap();
    let run: Manifest = decode(&stored).unwrap();
    let rules = run.table.unwrap().owner;
    assert_eq!(rules.uuid_ids, [3]);
    assert_eq!(rules.partitioning.unwrap()[1].transform, "bucket[4]");
}

#[test]
fn every_feature_of_a_document_has_a_sample_that_is_read_without_loss() {
    fn reopen_all<D: Document>() {
        let start = format!(r#"{{"format":"{}","version":100,"#, D::FORMAT);
        let mut unsampled = D::features();
        for path in files_below(Path::new("tests/samples")) {
            let stored = fs::read(&path).unwrap();
            if !stored.starts_with(start.as_bytes()) {
                continue;
            }
            let document: D = decode(&stored).unwrap();
            unsampled.retain(|(_, is_used)| !is_used(&document));
            // Other samples come from builds between two releases.
            let is_of = |release| path.starts_with(format!("tests/samples/{release}"));
            if is_of("0.9.0") || is_of("0.10.0") {
                assert_eq!(encode(&document).unwrap(), stored, "{path:?}");
            }
        }
        assert!(unsampled.is_empty(), "{}: {unsampled:?}", D::FORMAT);
    }
    reopen_all::<Dataset>();
    reopen_all::<Plan>();
    reopen_all::<AttemptReport>();
    reopen_all::<Manifest>();
    reopen_all::<TopicStates>();
}

#[test]
fn a_dataset_with_the_features_of_0_9_opens() {
    let job = copy_of("0.9.0/features", &OurBroker::start());
    assert_eq!(
        job.verify()["untaken"]["unopened_values"]["link"]["count"],
        3
    );
    assert_eq!(
        job.select("id, name"),
        json!([[1, "n1"], [2, "n2"], [3, null]])
    );
}

#[test]
fn a_reshaped_dataset_with_sums_of_drift_opens() {
    let broker = OurBroker::start();
    let job = copy_of("drift-1", &broker);
    assert_eq!(job.verify()["counts"]["rows"], 40);
    assert_eq!(job.status()["drift"][0]["edit"]["type"], "float64");
}

#[test]
fn a_rewritten_dataset_opens_and_its_interrupted_rewrite_is_finished() {
    let broker = OurBroker::holding(&["{}"]);
    let job = copy_of("rewrite-1", &broker);
    assert_eq!(job.verify_report().0, 65);
    job.fix().expect(0);

    assert_eq!(job.verify()["erased_rows"], 1);
    assert_eq!(job.select("id, amount"), json!([[1, 10.0], [3, 10.5]]));
}

#[test]
fn a_rewritten_table_opens_and_takes_its_prepared_files() {
    with_table("rewrite-table-1", &OurBroker::holding(&["{}"]), |job| {
        let mut fix = job.fix_command();
        fix.env("FAILPOINTS", "rewrite.written=return(kill)");
        assert_success(&fix.output().unwrap());

        assert_eq!(job.verify()["table"]["rows"], 2);
        let sum = job
            .sql(&["--no-tail"], "select sum(amount) as sum from job")
            .output();
        assert_eq!(sum.unwrap().stdout, b"{\"sum\":20.5}\n");
    });
}

/// The sample has a pruned run, a plan, and a fix that was killed when it had prepared one exported file.
#[test]
fn an_export_opens_and_its_interrupted_rewrite_is_finished() {
    with_sample_at_home("export-1", |home| {
        let job = Job::smallest(&OurBroker::start().address, "t");
        fs::copy(format!("{home}/job.toml"), &job.file).unwrap();
        assert_eq!(job.run("verify", &[]).expect(0).json["export"]["rows"], 3);
        job.run("export", &["--back-to=0"])
            .expect(2)
            .says(&["only copy"]);

        assert_eq!(job.fix().expect(0).json["rewrite"]["export"]["files"], 2);
        let erased = job.run("erase", &["--field=id", "--value=1", "--execute"]);
        assert_eq!(erased.json["exported_rows"], 1);
        assert_eq!(ids_below(format!("{home}/export").as_ref()), [2, 3]);
    });
}

#[test]
fn a_table_with_packs_opens() {
    with_table("packs-1", &OurBroker::start(), |job| {
        let report = job.verify();
        assert_eq!([&report["runs"], &report["table"]["rows"]], [6, 6]);
    });
}

#[test]
fn a_backup_with_settings_and_groups_is_restored() {
    let broker = OurBroker::start();
    let job = copy_of("backup-1", &broker);
    job.edit("[output]", "[records]\nformat = 'raw'\n[output]");
    let report = job.run("restore", &[]).expect(0).json;
    assert_eq!(
        ["records", "restores_settings", "groups"].map(|field| &report[field]),
        [&json!(6), &json!(true), &json!(["readers"])]
    );
}

#[test]
fn a_backup_of_0_10_is_restored_with_its_missing_group() {
    let broker = OurBroker::start();
    let job = copy_of("0.10.0/backup", &broker);
    job.edit("[output]", "[records]\nformat = 'raw'\n[output]");
    let report = job.run("restore", &[]).expect(0).json;
    assert_eq!(
        [&report["records"], &report["groups"]],
        [&json!(6), &json!(["gone", "readers"])]
    );

    // The next load adds the description.
    let key = format!(
        "[source]\ncontinues_cluster = {}",
        report["continues_cluster"]
    );
    job.edit("[source]", &key);
    job.edit("[output]", "[backup]\n[grouping]\nkeys = []\n[output]");
    job.run("load", &[]).expect(0);
    let stored = fs::read(format!("{}/.logferry/backup.json", job.dataset)).unwrap();
    let states: TopicStates = decode(&stored).unwrap();
    assert!(states.topics[0].inherited.contains_key("max.message.bytes"));
}

#[test]
fn a_dataset_of_0_10_keeps_its_drift_and_its_reshaped_copy_has_the_values() {
    let broker = OurBroker::start();
    let drifted = copy_of("0.10.0/drifted", &broker);
    assert_eq!(drifted.rows(), 40);
    let status = drifted.status();
    assert_eq!(status["alert"]["missed_values"], 40);
    assert_eq!(status["drift"][0]["edit"]["type"], "float64");

    let reshaped = copy_of("0.10.0/reshaped", &broker);
    assert_eq!(reshaped.rows(), 40);
    assert_eq!(
        from_only_file(&reshaped, "sum(rows['amount'].to_pylist())"),
        json!(420.0)
    );
}

#[test]
fn a_table_of_0_10_opens_with_its_pack_and_its_bloom_filters() {
    with_table("0.10.0/table", &OurBroker::start(), |job| {
        let report = job.verify();
        assert_eq!([&report["runs"], &report["table"]["rows"]], [6, 6]);
        job.prints("erase", &["--field=id", "--value=3", "--execute"]);
        assert_eq!(job.verify()["table"]["rows"], 5);
    });
}

#[test]
fn a_current_state_table_of_0_10_equals_its_log_and_is_rebuilt() {
    with_table("0.10.0/current", &OurBroker::holding(&["{}"]), |job| {
        job.edit("[iceberg]", "[records]\nenvelope = 'debezium'\nkey_format = 'json'\n[current]\nfollow_schema = true\n[iceberg]");
        for _ in 0..2 {
            assert_eq!(job.verify()["current"]["rows"], 2);
            job.prints("maintain", &["--rebuild-current"]);
        }
    });
}

#[test]
fn the_note_of_a_conversion_is_read_without_loss() {
    let stored = fs::read("tests/samples/conversion-1.json").unwrap();
    let note = decode::<ConversionNote>(&stored).unwrap();
    assert!(note.is_finished);
    assert_eq!(encode(&note).unwrap(), stored);
}
