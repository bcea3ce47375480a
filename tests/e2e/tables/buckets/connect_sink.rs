//! Taking over from Kafka Connect's S3 sink, whose files and group the test imitates.

use super::{Fixture, minio};
use crate::harness::{assert_success, events, logferry};

#[test]
fn a_load_continues_at_the_sinks_group_once_that_covers_its_files() {
    let server = minio();
    for (dataset, start) in [
        ("by_group", "group:connect-lake"),
        ("by_files", "connect:s3://lake/topics"),
    ] {
        let fixture = Fixture::new("").in_bucket(&server, dataset);
        let (broker, job) = (&fixture.broker, &fixture.job);
        broker.create_topic("clicks", 1, &[]);
        broker.produce("clicks", 0, &events(0, 30, 50));
        let commit = |group: &str, offset: &str| {
            assert_success(
                &logferry()
                    .args([
                        "groups",
                        "reset",
                        group,
                        "--topic=clicks",
                        "--to",
                        offset,
                        "--execute",
                        "-b",
                        &broker.address,
                    ])
                    .output()
                    .unwrap(),
            );
        };
        let load = || {
            crate::harness::Loaded::from(
                job.load_command(&[])
                    .env("LOGFERRY__JOB__SOURCE__TOPICS", r#"["clicks"]"#)
                    .output()
                    .unwrap(),
            )
        };
        job.edit("[source]", &format!("[source]\nstart = '{start}'"));
        if dataset == "by_files" {
            for first in [0, 10] {
                server
                    .request(
                        "PUT",
                        &format!("lake/topics/clicks/partition%3D0/clicks%2B0%2B{first:010}.json"),
                        &["-dx"],
                    )
                    .unwrap();
            }
            commit("connect-lake", "10");
            load()
                .expect(2)
                .says(&["has not committed the file clicks+0+10"]);
            commit("connect-search", "25");
            load().expect(2).says(&["several connectors", "group:NAME"]);
            assert_success(
                &logferry()
                    .args([
                        "groups",
                        "delete",
                        "connect-search",
                        "--execute",
                        "-b",
                        &broker.address,
                    ])
                    .output()
                    .unwrap(),
            );
        }
        commit("connect-lake", "20");
        assert_success(&broker.topics(&["grow", "clicks", "--partitions=2"]));
        assert_eq!(load().expect(0).rows(), 10);
    }
}
