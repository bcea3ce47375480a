//! The steps of the backup guide for a bucket with a REST catalog.

use test_support::{RestCatalog, S3Server};

use super::minio;
use crate::harness::{assert_has, events};
use crate::manual::guides::{Shell, blocks};
use crate::tables::Fixture;

#[test]
fn the_guide_restores_an_emptied_bucket() {
    let server = minio();
    let catalog = RestCatalog::in_bucket(&server).unwrap();
    let mut fixture = Fixture::in_catalog(&catalog.url(), "db.t", "").in_bucket(&server, "views");
    fixture.load_runs(2);

    let page = std::fs::read_to_string("docs/guides/back-up-a-dataset.md").unwrap();
    let (_, section) = page.split_once("## A bucket and a catalog").unwrap();
    let [backup, restore] = blocks(section, "sh").try_into().unwrap();
    let rclone = test_support::cache::root()
        .unwrap()
        .join("s3-servers/rclone/bin");
    let follow = |steps: &str| {
        let mut shell = Shell::new();
        shell
            .bash
            .current_dir(fixture.job.dir.path())
            .envs(server.variables())
            .env_remove("AWS_CA_BUNDLE")
            .envs([
                ("RCLONE_CONFIG_S3_TYPE", "s3"),
                ("RCLONE_CONFIG_S3_PROVIDER", "Minio"),
                ("RCLONE_CONFIG_S3_ENDPOINT", &server.url()),
                ("RCLONE_CONFIG_S3_REGION", S3Server::REGION),
                ("RCLONE_CONFIG_S3_ACCESS_KEY_ID", S3Server::KEY_ID),
                ("RCLONE_CONFIG_S3_SECRET_ACCESS_KEY", S3Server::SECRET),
            ]);
        shell
            .run(&[format!("PATH=$PATH:{rclone:?}"), steps.to_owned()])
            .concat()
    };
    follow(&backup);

    // The catalog moves on to a state that the backup lacks.
    let loaded = fixture.job.rows();
    fixture.broker.add(&events(1_000, 1_005, 100));
    fixture.job.load().expect(0);
    follow("rclone delete s3:lake");
    assert_eq!(server.keys().unwrap(), [""; 0]);

    assert_has(&follow(&restore), "healthy: every offset");
    assert_eq!(fixture.job.rows(), loaded + 5);
    assert_eq!(fixture.stored_numbers().len() as u64, loaded + 5);
}
