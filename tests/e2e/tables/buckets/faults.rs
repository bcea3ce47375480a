//! The faults of servers and networks that users of other sinks report.

use std::collections::BTreeSet;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};

use serde_json::json;
use test_support::{HttpProxy, S3Kind, S3Server};

use super::{Fixture, KEEP_ONE_SNAPSHOT, SEARCHABLE, TABLE, minio};

pub(super) fn error(status: u16, code: &str) -> Vec<u8> {
    HttpProxy::response(
        status,
        &format!("<Error><Code>{code}</Code><Message>-</Message></Error>"),
    )
}

#[test]
fn lost_answers_throttling_and_an_outage_write_no_data_key_twice() {
    let (server, count, stored) = (minio(), AtomicUsize::new(0), Mutex::new(BTreeSet::new()));
    let mut fixture = Fixture::new(TABLE).in_bucket(&server, "views");
    let _proxy = fixture.behind(&server, move |request, server| {
        let (line, number) = (
            request.line().to_owned(),
            count.fetch_add(1, Ordering::Relaxed),
        );
        match number {
            _ if request.head.contains("chunked") => return error(501, "NotImplemented"),
            30..36 => return Vec::new(),
            _ if number % 7 == 3 => return error(503, "SlowDown"),
            _ => {}
        }
        let response = request.forward(server);
        if !line.starts_with("PUT")
            || line.ends_with("/alive")
            || !response.starts_with(b"HTTP/1.1 200")
        {
            return response;
        }
        match stored.lock().unwrap().insert(line.clone()) {
            true => Vec::new(),
            false if line.contains("/data/") => error(400, "WrittenTwice"),
            false => response,
        }
    });
    fixture.load_runs(3);
    fixture.run("maintain", &KEEP_ONE_SNAPSHOT).expect(0);
    assert_eq!(fixture.job.status()["runs"], 3);
    fixture.prove("each first answer to a put was lost");
}

#[test]
fn a_maintenance_begins_after_two_lost_requests_for_its_staging() {
    let (server, count) = (minio(), AtomicUsize::new(0));
    let mut fixture = Fixture::new(TABLE).in_bucket(&server, "views");
    fixture.load_runs(2);
    let _proxy = fixture.behind(&server, move |request, server| {
        let is_staging = request.line().starts_with("PUT") && request.line().ends_with("/alive");
        if is_staging && count.fetch_add(1, Ordering::Relaxed) < 2 {
            return Vec::new();
        }
        request.forward(server)
    });
    assert_eq!(
        fixture.run("maintain", &[]).expect(0).json["merged_files"],
        2
    );
}

fn add_large(fixture: &mut Fixture) {
    let numbers = fixture.records..fixture.records + 90;
    fixture.broker.add(&Vec::from_iter(
        numbers.map(|n| json!({"n": n, "name": format!("{n:05}").repeat(20_000)})),
    ));
    fixture.records += 90;
}

#[test]
#[ignore = "further cases: tests/long further"]
fn long_further_a_multipart_upload_survives_each_failure_of_its_completion() {
    for kind in [S3Kind::Minio, S3Kind::SeaweedFs] {
        let (server, completions) = (S3Server::start(kind).unwrap(), AtomicUsize::new(0));
        let mut fixture = Fixture::new(SEARCHABLE).in_bucket(&server, "views");
        let proxy = fixture.behind(&server, move |request, server| {
            let is_completion =
                request.line().starts_with("POST") && request.line().contains("uploadId");
            match is_completion.then(|| completions.fetch_add(1, Ordering::Relaxed)) {
                Some(0) => error(400, "InvalidPart"),
                Some(1) => error(200, "InternalError"),
                Some(2) => {
                    drop(request.forward(server));
                    Vec::new()
                }
                _ => request.forward(server),
            }
        });
        add_large(&mut fixture);
        fixture.job.load().expect(0);
        let lines = proxy.take_lines();
        assert_eq!(
            ["POST", "DELETE"].map(|method| lines
                .iter()
                .filter(|line| line.starts_with(method) && line.contains("uploadId"))
                .count()),
            [4, 1]
        );
        fixture.prove("four completions");
    }
}

#[test]
fn a_bucket_with_object_lock_takes_loads_and_warns_of_its_versions() {
    let server =
        S3Server::start_with(S3Kind::Minio, &["-Hx-amz-bucket-object-lock-enabled: true"]).unwrap();
    let rule =
        "<Rule><DefaultRetention><Mode>GOVERNANCE</Mode><Days>1</Days></DefaultRetention></Rule>";
    server.request("PUT", "lake?object-lock=", &["-d", &format!("<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled>{rule}</ObjectLockConfiguration>")]).unwrap();
    let mut fixture = Fixture::new(SEARCHABLE).in_bucket(&server, "views");
    // Amazon demands the checksum, and MinIO does not.
    let _proxy = fixture.behind(&server, |request, server| {
        match request.header("content-md5") {
            None if request.line().starts_with("PUT") => error(400, "InvalidRequest"),
            _ => request.forward(server),
        }
    });
    add_large(&mut fixture);
    fixture.load_runs(2);
    fixture.prove("locked");
    assert!(fixture.job.prints("check", &[]).contains("versioning"));
    fixture
        .run("erase", &["--field", "n", "--value", "100", "--execute"])
        .expect(0)
        .warns(&["versioning"]);
}

#[test]
fn a_server_that_overwrites_in_silence_is_refused() {
    let server = S3Server::start(S3Kind::Rclone).unwrap();
    let mut fixture = Fixture::new("").in_bucket(&server, "views");
    fixture
        .add()
        .load()
        .expect(2)
        .says(&["ignores If-None-Match"]);
    assert_eq!(
        fixture.job.command("check").output().unwrap().status.code(),
        Some(2)
    );
    assert_eq!(server.keys().unwrap(), [""; 0]);
}
