//! A load continues where another loader stopped, without a gap or a double.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use tempfile::TempDir;

use crate::harness::{Job, OurBroker, assert_has, assert_success, events};
use crate::mirror::groups::commit;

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
    // The time partitioner spreads one range of offsets over several hours. Partition 2 has no file.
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
    // A `logs` above `topics.dir` counts on HDFS as on a local disk.
    let logs = TempDir::new().unwrap();
    write_log(
        logs.path(),
        "2/log",
        &format!("{}/{root}", hdfs.uri()),
        &[4],
    );
    hdfs.dfs(&[
        "-put",
        logs.path().to_str().unwrap(),
        &format!("{root}/logs"),
    ])
    .unwrap();
    let stderr = job.load().expect(0).stderr;
    assert_has(&stderr, "no write-ahead log for the partitions [0, 1]");
    assert_starts(&job, [60, 100, 5]);

    hdfs.dfs(&["-rm", "-r", &root]).unwrap();
    broker.produce("web.clicks", 1, &events(100, 101, 50));
    assert_eq!(job.load().expect(0).rows(), 1);
}

fn write(file: &Path, content: impl AsRef<[u8]>) {
    fs::create_dir_all(file.parent().unwrap()).unwrap();
    fs::write(file, content).unwrap();
}

/// Writes a committed file of the sink that ends with the offset `last`.
fn write_file(topics: &Path, partition: i32, last: i64) {
    let name = format!(
        "web.clicks/partition={partition}/web.clicks+{partition}+0000000000+{last:010}.avro"
    );
    write(&topics.join(name), "records");
}

/// Writes the write-ahead log `PARTITION/NAME`, with one commit for each of the last offsets.
fn write_log(logs: &Path, name: &str, topics: &str, lasts: &[i64]) {
    let text = |text: &str| match u8::try_from(text.len()).unwrap() {
        length @ 0..128 => [&[length], text.as_bytes()].concat(),
        length => [&[0x8f, length], text.as_bytes()].concat(),
    };
    let partition = name.split('/').next().unwrap();
    let mut log = b"WAL\0sixteen bytes...".to_vec();
    for last in lasts {
        let file = format!("{topics}/web.clicks/p/web.clicks+{partition}+0+{last}.avro");
        for (key, value) in [("BEGIN", ""), ("a_tmp.avro", &file), ("END", "")] {
            let (key, value) = (text(key), text(value));
            for length in [key.len() + value.len(), key.len()] {
                log.extend(i32::try_from(length).unwrap().to_be_bytes());
            }
            log.extend([key, value].concat());
        }
    }
    write(&logs.join("web.clicks").join(name), log);
}

#[test]
fn the_sinks_write_ahead_log_gives_the_position_after_files_were_merged() {
    let (broker, url) = (source(), TempDir::new().unwrap());
    let (topics, logs) = (url.path().join("data/topics"), url.path().join("logs"));
    let spelled = format!("file://{}//data/topics", url.path().display());
    // All files of partition 0 are merged, and the newest of partition 1. The task of partition 2 has restarted.
    write(
        &topics.join("web.clicks/partition=0/merged.avro"),
        "records",
    );
    write_log(&logs, "0/log", &spelled, &[19, 39]);
    write_log(&logs, "0/log.1", &spelled, &[9]);
    write_file(&topics, 1, 9);
    write_log(&logs, "1/log", &spelled, &[9, 49]);
    write_log(&logs, "2/log", &spelled, &[]);
    write_log(&logs, "2/log.1", &spelled, &[69]);
    let start = format!("connect:{}", topics.display());
    let job = job_from(&broker, &start);
    let stderr = job.load().expect(0).stderr;
    assert_starts(&job, [40, 50, 70]);
    assert!(!stderr.contains("WARN"), "{stderr}");

    write_file(&topics, 1, 59);
    job_from(&broker, &start).load().expect(2).says(&[
        "web.clicks-1 is 50 by the write-ahead log",
        "60 by the files",
    ]);
}

#[test]
fn a_log_that_is_damaged_or_lists_files_elsewhere_gives_no_position_unless_the_job_names_it() {
    let (broker, url) = (source(), TempDir::new().unwrap());
    let (topics, logs) = (url.path().join("topics"), url.path().join("logs"));
    write_file(&topics, 0, 9);
    write_file(&topics, 1, 19);
    let job = job_from(&broker, &format!("connect:{}", topics.display()));
    let dry_run = job.load_with(&["--dry-run"]).expect(0).stderr;
    assert_has(
        &dry_run,
        "partitions [2] of web.clicks, so they start at their earliest",
    );

    write(
        &logs.join("web.clicks/2/log"),
        "this is not a log of the sink",
    );
    job.load()
        .expect(2)
        .says(&["web.clicks-2", "2/log is damaged"]);
    write_log(&logs, "2/log", "hdfs://old/topics", &[29]);
    job.load().expect(2).says(&[
        "web.clicks-2",
        "hdfs://old/topics/web.clicks",
        "`source.connect_logs`",
    ]);

    job.edit(
        "[output]",
        &format!("connect_logs = '{}-typo'\n[output]", logs.display()),
    );
    job.load()
        .expect(2)
        .says(&["logs-typo/web.clicks is missing"]);
    job.edit("-typo", "");
    let disagreement = [
        "web.clicks-1 is 25 by the write-ahead log",
        "20 by the files",
    ];
    write_log(&logs, "1/log", "hdfs://another/connector", &[24]);
    job.load().expect(2).says(&disagreement);
    write_log(&logs, "1/log", &topics.display().to_string(), &[24]);
    let log = logs.join("web.clicks/1/log");
    let torn = [fs::read(&log).unwrap(), vec![0, 0]].concat();
    fs::write(log, torn).unwrap();
    job.load().expect(2).says(&disagreement);
    write(
        &logs.join("web.clicks/1/log"),
        "this is not a log of the sink",
    );
    let stderr = job.load().expect(0).stderr;
    assert_has(&stderr, "web.clicks-1 continues after its files, because");
    assert_starts(&job, [10, 20, 30]);
}

#[test]
fn a_partition_that_only_a_connectors_group_knows_is_refused_and_the_advice_works() {
    let (broker, topics) = (source(), TempDir::new().unwrap());
    let start = format!("connect:{}", topics.path().display());
    let job = job_from(&broker, &start);
    write(
        &topics.path().join("web.clicks/2026/part-0.avro"),
        "records",
    );
    job.load()
        .expect(2)
        .says(&["named in another way", "offsets:FILE"]);

    write_file(topics.path(), 0, 9);
    write_file(topics.path(), 1, 19);
    commit(&broker.address, "dashboard", "web.clicks", &[(2, 99)]);
    commit(
        &broker.address,
        "connect-hdfs",
        "web.clicks",
        &[(0, 5), (2, 0)],
    );
    job.load_with(&["--dry-run"]).expect(0);
    // The newest files of a partition may have been merged.
    commit(&broker.address, "connect-hdfs", "web.clicks", &[(1, 25)]);
    job.load().expect(2).says(&[
        "web.clicks-1",
        "end before offset 20",
        "has committed offset 25",
    ]);
    commit(
        &broker.address,
        "connect-hdfs",
        "web.clicks",
        &[(1, 20), (2, 30)],
    );
    let refused = job.load().expect(2);
    refused.says(&[
        "web.clicks-2",
        "`connect-hdfs` has committed offset 30",
        "offsets:FILE",
    ]);

    let (_, known) = refused
        .stderr
        .split_once("the known positions are ")
        .unwrap();
    let file = job.dir.path().join("start.txt");
    write(&file, known.replace(' ', "\n") + "web.clicks:2:30");
    job.edit(&start, &format!("offsets:{}", file.display()));
    job.load().expect(0);
    assert_starts(&job, [10, 20, 30]);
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
