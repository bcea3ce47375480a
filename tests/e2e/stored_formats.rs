//! The sample of each dataset version can be read in full and extended by a load. See `tests/samples`.

use std::fs;
use std::process::Command;

use serde_json::{Value, json};

use crate::harness::{Job, OurBroker, assert_success};

fn copy_of(sample: &str, broker: &OurBroker) -> Job {
    let job = Job::smallest(&broker.address, "t");
    let sample = format!("{}/tests/samples/{sample}", env!("CARGO_MANIFEST_DIR"));
    assert_success(
        &Command::new("cp")
            .args(["-R", &sample, &job.dataset])
            .output()
            .unwrap(),
    );
    job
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
fn a_table_of_version_1_opens_at_its_own_path_and_takes_a_run() {
    // Iceberg stores absolute paths.
    const HOME: &str = "/tmp/logferry-sample-table-1";
    let lock = fs::File::create(format!("{HOME}.lock")).unwrap();
    lock.lock().unwrap();
    drop(fs::remove_dir_all(HOME));
    let broker = OurBroker::holding(&[r#"{"id":9}"#]);
    let job = copy_of("table-1", &broker);
    assert_success(
        &Command::new("mv")
            .args([&job.dataset, HOME])
            .output()
            .unwrap(),
    );
    job.edit(
        &format!("'{}'", job.dataset),
        &format!("'{HOME}'\n[iceberg]\nmin_age = '0s'"),
    );
    assert_eq!(job.load().expect(0).rows(), 1);
    job.prints("maintain", &["--snapshot-age", "0s"]);
    let table = &job.verify()["table"];
    assert_eq!([&table["rows"], &table["erased_rows"]], [4, 1]);
    fs::remove_dir_all(HOME).unwrap();
}
