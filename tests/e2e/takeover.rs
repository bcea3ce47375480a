//! A load continues where another loader stopped, without a gap or a double.

use std::collections::BTreeSet;
use std::fs;

use tempfile::TempDir;

use crate::harness::{Job, OurBroker, assert_has, assert_success, events};
use crate::mirror_groups::commit;

/// Starts a broker with 100 events in each of the three partitions of `web.clicks`.
fn source() -> OurBroker {
    let broker = OurBroker::start();
    broker.create_topic("web.clicks", 3, &[]);
    (0..3).for_each(|partition| broker.produce("web.clicks", partition, &events(0, 100, 50)));
    broker
}

fn job_from(broker: &OurBroker, start: &str) -> Job {
    let job = Job::new(&broker.address, "web.clicks", "");
    job.edit("[output]", &format!("start = '{start}'\n[output]"));
    job
}

/// Asserts that the dataset holds each partition from these offsets on, once.
#[track_caller]
fn assert_starts(job: &Job, starts: [i64; 3]) {
    let expected: BTreeSet<_> = (0..)
        .zip(starts)
        .flat_map(|(p, start)| (start..100).map(move |offset| (p, offset)))
        .collect();
    assert_eq!(job.coordinates(), (expected.len(), expected));
    job.verify();
}

#[test]
fn a_load_continues_after_the_files_of_kafka_connect_on_hdfs() {
    let (broker, hdfs, local) = (source(), test_support::hdfs(), TempDir::new().unwrap());
    // The time partitioner spreads one range of offsets over several hours. Partition 2 has no file yet.
    for file in [
        "web.clicks/year=2026/month=11/day=30/hour=09/web.clicks+0+0000000000+0000000029.avro",
        "web.clicks/year=2026/month=11/day=30/hour=09/web.clicks+0+0000000031+0000000059.avro",
        "web.clicks/year=2026/month=11/day=30/hour=10/web.clicks+0+0000000030+0000000058.avro",
        "web.clicks/year=2026/month=11/day=30/hour=10/web.clicks+1+0000000000+0000000099.snappy.parquet",
        "web.clicks2/partition=2/web.clicks2+2+0000000000+0000000070.avro",
        "+tmp/web.clicks/year=2026/month=11/day=30/hour=10/0c1f7a52-8a53-4a6e-9d0b-5f6f3f1f2a10_tmp.avro",
    ] {
        let file = local.path().join(file);
        fs::create_dir_all(file.parent().unwrap()).unwrap();
        fs::write(file, "records").unwrap();
    }
    let root = format!("/{}", test_support::random_topic("topics"));
    hdfs.dfs(&["-put", local.path().to_str().unwrap(), &root])
        .unwrap();

    let wrong = job_from(&broker, &format!("connect:{}{root}/web.clicks", hdfs.uri()));
    wrong
        .load()
        .expect(2)
        .says(&["has no file named web.clicks+", "topics.dir"]);
    let job = job_from(&broker, &format!("connect:{}{root}", hdfs.uri()));
    job.load()
        .expect(2)
        .says(&["did not stop cleanly", "_tmp.avro"]);
    hdfs.dfs(&["-rm", &format!("{root}/+tmp/*/*/*/*/*/*")])
        .unwrap();
    job.load().expect(0);
    assert_starts(&job, [60, 100, 0]);

    hdfs.dfs(&["-rm", "-r", &root]).unwrap();
    broker.produce("web.clicks", 1, &events(100, 101, 50));
    assert_eq!(job.load().expect(0).rows(), 1);
}

#[test]
fn a_load_continues_after_a_group_which_later_partitions_do_not_need() {
    let broker = source();
    let job = job_from(&broker, "group:old");
    commit(&broker.address, "old", "web.clicks", &[(0, 10), (1, 100)]);
    job.load()
        .expect(2)
        .says(&["no committed offset for web.clicks-2"]);
    commit(&broker.address, "old", "web.clicks", &[(2, 0)]);
    job.load().expect(0);
    assert_starts(&job, [10, 100, 0]);

    assert_success(&broker.topics(&["grow", "web.clicks", "--partitions", "4"]));
    broker.produce("web.clicks", 3, &events(0, 7, 50));
    assert_eq!(job.load().expect(0).rows(), 7);
}

#[test]
fn a_file_of_offsets_must_be_complete_and_within_the_log() {
    let (broker, dir) = (source(), TempDir::new().unwrap());
    let file = dir.path().join("offsets.csv");
    let job = job_from(&broker, &format!("offsets:{}", file.display()));
    job.load().expect(2).says(&["offsets.csv", "No such file"]);
    let load = |lines: &str, more: &[&str]| {
        fs::write(
            &file,
            format!("topic,partition,offset\nweb.clicks,0,5\nweb.clicks,1,6\n{lines}"),
        )
        .unwrap();
        job.load_with(more)
    };
    load("", &[]).expect(2).says(&["no line for web.clicks-2"]);
    load("web.clicks,2,7\nweb.clicks,3,0", &[])
        .expect(2)
        .says(&["web.clicks-3", "no such partition"]);
    load("web.clicks,2,101", &[])
        .expect(66)
        .says(&["at offset 101, but the log holds 0 to 100"]);

    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let client =
            broker_client::Client::connect(broker_client::ClientConfig::new(&broker.address))
                .await
                .unwrap();
        client
            .delete_records(&"web.clicks".parse().unwrap(), 2, 40)
            .await
            .unwrap();
    });
    load("web.clicks,2,7", &[])
        .expect(66)
        .says(&["at offset 7, but the log holds 40 to 100", "--accept-gap"]);
    assert_has(
        &load("web.clicks,2,7", &["--accept-gap"]).expect(0).stderr,
        "starting at offset 40",
    );
    assert_starts(&job, [5, 6, 40]);
}
