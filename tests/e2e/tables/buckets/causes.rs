//! Every command waits for the same outages and names the same causes, and `check` finds them first.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::SeqCst};

use serde_json::Value;
use test_support::{HttpProxy, RestCatalog};

use super::access::{keys_for, set_keys};
use super::faults::error;
use super::{Fixture, KEEP_ONE_SNAPSHOT, TABLE, keys_holding, minio};
use crate::harness::{Job, assert_has};

#[track_caller]
fn assert_check_fails(job: &Job, cause: &str) {
    let output = job.command("check").output().unwrap();
    assert!(!output.status.success(), "{output:?}");
    assert_has(
        &String::from_utf8_lossy(&[output.stdout, output.stderr].concat()),
        cause,
    );
}

#[test]
fn maintenance_outlasts_throttling_and_an_archived_object_is_named() {
    let server = minio();
    let mut fixture = Fixture::new(TABLE).in_bucket(&server, "views");
    fixture.load_runs(2);
    let refusals = Arc::new(AtomicU32::new(0));
    let left = Arc::clone(&refusals);
    let _proxy = fixture.behind(&server, move |request, server| {
        match left.try_update(SeqCst, SeqCst, |count| count.checked_sub(1)) {
            Ok(_) => error(503, "SlowDown"),
            Err(_) => request.forward(server),
        }
    });
    for (name, options) in [
        ("verify", &[][..]),
        ("maintain", &KEEP_ONE_SNAPSHOT),
        ("erase", &["--field=n", "--value=1"]),
    ] {
        refusals.store(5, SeqCst);
        fixture.run(name, options).expect(0);
    }
    refusals.store(u32::MAX, SeqCst);
    fixture.run("status", &[]).expect(69).says(&["SlowDown"]);
    let _proxy = fixture.behind(&server, |request, server| {
        if request.line().ends_with(".parquet") && !request.line().contains('?') {
            error(403, "InvalidObjectState")
        } else {
            request.forward(server)
        }
    });
    fixture.run("verify", &[]).expect(69).says(&["is archived"]);
}

#[test]
fn a_table_keeps_the_scheme_of_its_job_and_outlives_its_dataset_json() {
    let server = minio();
    let mut fixture = Fixture::new(TABLE).in_bucket(&server, "views");
    fixture.job.edit("s3://", "s3a://");
    fixture.load_runs(2);
    server
        .request("DELETE", "lake/views/.logferry/dataset.json", &[])
        .unwrap();
    assert_check_fails(&fixture.job, "lifecycle rule");
    assert_eq!(
        fixture
            .job
            .sql(&[], "from job")
            .output()
            .unwrap()
            .status
            .code(),
        Some(2)
    );
    fixture.load_runs(1);
    fixture.run("maintain", &KEEP_ONE_SNAPSHOT).expect(0);
    fixture.prove("written again");
    assert_eq!(keys_holding(&server, "s3://lake/views/_iceberg"), [""; 0]);
    fixture.job.set("TMPDIR", "/proc");
    assert_check_fails(&fixture.job, "`engine.spill_dir`");
}

#[test]
fn check_finds_a_forbidden_location_and_one_without_listings_takes_loads() {
    let server = minio();
    let catalog = RestCatalog::in_bucket(&server).unwrap();
    let mut fixture = Fixture::in_catalog(&catalog.url(), "db.t", "").in_bucket(&server, "views");
    set_keys(
        &mut fixture.job,
        &keys_for(
            &server,
            "views",
            &["s3:GetObject", "s3:DeleteObject"],
            &Value::Null,
        ),
    );
    assert_check_fails(
        fixture.add(),
        "cannot write whole file s3://lake/warehouse/db/t/",
    );

    for (name, value) in server.variables() {
        fixture.job.set(name, &value);
    }
    let _proxy = fixture.behind(&server, |request, server| {
        let deletes = request.line().contains("?delete")
            && String::from_utf8_lossy(&request.body).contains("warehouse");
        if deletes || request.line().contains("prefix=warehouse") {
            error(405, "MethodNotAllowed")
        } else {
            request.forward(server)
        }
    });
    fixture.job.prints("check", &[]);
    assert_eq!(server.keys().unwrap(), [""; 0]);
    fixture.load_runs(2);
    fixture.run("maintain", &KEEP_ONE_SNAPSHOT).expect(0);
    fixture.prove("without listings");
}

#[test]
fn a_catalog_behind_a_proxy_needs_no_defaults_and_its_reason_is_shown_without_the_token() {
    let proxy = HttpProxy::start(|request| match request.line().ends_with("/config") {
        true => HttpProxy::response(200, r#"{"overrides": {}}"#),
        false => HttpProxy::response(403, r#"{"error": {"message": "s3cr3t lacks TABLE_READ"}}"#),
    })
    .unwrap();
    let mut fixture = Fixture::in_catalog(
        "http://127.0.0.1:1",
        "db.t",
        &format!("proxy = '{}'\ntoken_env = 'TOKEN'", proxy.url()),
    );
    fixture.job.set("TOKEN", "s3cr3t");
    assert_check_fails(fixture.add(), "403 Forbidden: … lacks TABLE_READ");
}
