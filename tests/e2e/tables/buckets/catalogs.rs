//! REST catalogs that accept only the requests and the file names of Iceberg's Java writer.

use test_support::{RestCatalog, S3Kind, S3Server};

use super::minio;
use crate::tables::{Fixture, KEEP_ONE_SNAPSHOT};

/// `bucket` is the one in which the catalog places its tables.
fn loads_and_expiry_work(server: &S3Server, bucket: &str, fixture: Fixture) {
    let mut fixture = fixture.in_bucket(server, "views");
    let count_keys = |part: &str| {
        let keys = server.keys_of(bucket).unwrap();
        keys.iter().filter(|key| key.contains(part)).count()
    };
    fixture.add().prints("check", &[]);
    assert_eq!(server.keys_of(bucket).unwrap(), [""; 0]);

    fixture.load_runs(2);
    fixture.job.edit(
        "{name='name',",
        "{name='more', type='int32'}, {name='name',",
    );
    fixture.load_runs(1);
    fixture.prove("loaded");

    let report = fixture.run("maintain", &KEEP_ONE_SNAPSHOT).expect(0).json;
    assert!(
        report["expired_snapshots"].as_u64().unwrap() > 1,
        "{report}"
    );
    assert_eq!(count_keys("/metadata/snap-"), 1);
    assert_eq!(
        fixture.job.status()["table"]["files"],
        count_keys(".parquet")
    );

    let before = server.keys_of(bucket).unwrap();
    fixture.job.prints("check", &[]);
    assert_eq!(server.keys_of(bucket).unwrap(), before);
    fixture.load_runs(1);
    fixture.prove("loaded after the expiry");
}

#[test]
#[ignore = "further cases: tests/long further"]
fn long_further_loads_and_expiry_work_in_the_catalog_of_seaweedfs() {
    let server = S3Server::start(S3Kind::SeaweedFs).unwrap();
    let catalog = server.create_catalog().unwrap();
    let fixture = Fixture::in_catalog(&catalog, "db.t", "signing_name = 's3'\n");
    loads_and_expiry_work(&server, "warehouse", fixture);
}

#[test]
#[ignore = "Loads and expiry go through the REST catalog of Iceberg 1.8. Run: tests/long old_catalog"]
fn long_old_catalog_expires_several_snapshots_at_once() {
    let server = minio();
    let catalog = RestCatalog::old_in_bucket(&server).unwrap();
    loads_and_expiry_work(
        &server,
        "lake",
        Fixture::in_catalog(&catalog.url(), "db.t", ""),
    );
}
