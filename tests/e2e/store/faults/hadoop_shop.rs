//! Loads in an ordinary Hadoop installation: its spellings, site files, ACLs, policies, time zones and readers.

use std::fs;

use serde_json::Value;
use test_support::{Python, hdfs};

use super::broker_with;
use crate::harness::{Job, Loaded, OurBroker, events, list, now_ms};
use crate::rng::Rng;

fn path_of(job: &Job) -> String {
    job.dataset.replace(&hdfs().uri(), "")
}

/// Gives the job a site file in a configuration directory of its own.
fn write_site(job: &mut Job, file: &str, properties: &[(&str, &str)], more: &str) {
    let mut xml = "<configuration xmlns:xi='http://www.w3.org/2001/XInclude'>".to_owned();
    for (name, value) in properties {
        xml += &format!("<property><name>{name}</name><value>{value}</value></property>");
    }
    let dir = job.dir.path().to_owned();
    fs::write(dir.join(file), xml + more + "</configuration>").unwrap();
    job.set("HADOOP_CONF_DIR", dir.to_str().unwrap());
}

#[test]
fn locations_mean_what_they_mean_to_hadoop_and_the_shell() {
    let broker = broker_with(10);
    let job = Job::on_hdfs(&broker.address, "events", "");
    let [here, home] = ["here", "home"].map(|name| job.dir.path().join(name));
    fs::create_dir(&here).unwrap();
    let load = |location: &str| {
        let mut load = job.load_command(&[]);
        load.env("LOGFERRY__JOB__OUTPUT__DATASET", format!("{location:?}"));
        Loaded::from(load.env("HOME", &home).current_dir(&here).output().unwrap())
    };
    load(&format!("hdfs:{}", path_of(&job))).expect(0);
    load("~/wh").expect(0);
    assert_eq!(list(&here), [""; 0]);
    assert_eq!(job.rows(), 10);
    assert_eq!(list(&home), ["wh"]);
    load("$HOME/wh").expect(2).says(&["`$HOME`"]);
    load("hdfs:///user/${USER}/wh")
        .expect(2)
        .says(&["`${USER}`"]);

    // Directories that earlier versions created under these names stay usable.
    load("./~/wh").expect(0);
    load("~/wh").expect(2).says(&["./~/wh"]);
    fs::create_dir(here.join("$HOME")).unwrap();
    load("$HOME/wh").expect(0);
}

#[test]
fn the_second_namenode_is_tried_however_the_list_is_laid_out() {
    let broker = broker_with(10);
    let dead = format!("127.0.0.1:{}", test_support::free_ports(1).unwrap()[0]);
    let live = format!("\n  {}\n", hdfs().address());
    for ids in ["nn1, nn2", "\n  nn1\n  nn2\n"] {
        let mut job = Job::on_hdfs(&broker.address, "events", "");
        job.edit(&hdfs().uri(), "hdfs://ns1");
        let properties = [
            ("dfs.ha.namenodes.ns1", ids),
            ("dfs.namenode.rpc-address.ns1.nn1", &dead),
            ("dfs.namenode.rpc-address.ns1.nn2", &live),
            ("dfs.client.failover.sleep.max.millis", "100"),
        ];
        write_site(&mut job, "hdfs-site.xml", &properties, "");
        assert_eq!(job.load().expect(0).rows(), 10);
    }
}

#[test]
fn includes_variables_final_and_old_keys_reach_the_files() {
    let broker = broker_with(10);
    let mut job = Job::on_hdfs(&broker.address, "events", "");
    job.edit(&hdfs().uri(), "hdfs://");
    let core = [
        ("fs.default.name", "hdfs://${namenode}"),
        ("dfs.umaskmode", "<!-- private -->${env.NO_UMASK:-077}"),
    ];
    write_site(
        &mut job,
        "core-site.xml",
        &core,
        "<xi:include href='more.xml'/>",
    );
    let fixed = "<property name='dfs.block.size' value='1m' final='true'/>";
    write_site(
        &mut job,
        "more.xml",
        &[("namenode", "${env.OUR_NAMENODE}")],
        fixed,
    );
    let later = [("dfs.blocksize", "4m"), ("dfs.replication", "2")];
    write_site(&mut job, "hdfs-site.xml", &later, "");
    job.load()
        .expect(2)
        .says(&["${env.OUR_NAMENODE}", "a variable that is unset"]);
    job.set("OUR_NAMENODE", &hdfs().address());
    job.load().expect(0);
    let file = format!("{}/run=*/*/*/*.parquet", path_of(&job));
    assert_eq!(
        hdfs().dfs(&["-stat", "%a %o", &file]).unwrap().trim(),
        "600 1048576"
    );
}

#[test]
fn a_default_acl_lets_two_accounts_load_one_dataset() {
    let broker = broker_with(10);
    let mut job = Job::on_hdfs(&broker.address, "events", "");
    let team = path_of(&job);
    job.edit(&team, &format!("{team}/new/dataset"));
    let dfs = |line: String| hdfs().dfs(&line.split(' ').collect::<Vec<_>>()).unwrap();
    dfs(format!("-mkdir {team}"));
    dfs(format!(
        "-setfacl -m user:ada:rwx,default:user:ada:rwx,default:user:bob:rwx {team}"
    ));
    job.set("HADOOP_USER_NAME", "ada");
    job.load().expect(0);
    broker.produce("events", 0, &events(10, 20, 2_000));
    job.set("HADOOP_USER_NAME", "bob");
    assert_eq!(job.load().expect(0).rows(), 10);

    // Hadoop's own client gives its files and directories the same entries.
    dfs(format!("-mkdir {team}/java"));
    dfs(format!("-touchz {team}/java/file"));
    let acl = |path: &str| {
        let printed = dfs(format!("-getfacl {team}/{path}"));
        printed.split_once("\nuser::").unwrap().1.to_owned()
    };
    assert_eq!(acl("new"), acl("java"));
    assert_eq!(acl("new/dataset/run=000002"), acl("java"));
    assert_eq!(
        acl("new/dataset/run=000002/*/*/*.parquet"),
        acl("java/file")
    );
}

#[test]
fn an_unsupported_erasure_coding_policy_is_named_without_a_retry() {
    const XOR: &str = "XOR-2-1-1024k";
    let broker = broker_with(10);
    let [new, old] = [(); 2].map(|()| {
        Job::on_hdfs(
            &broker.address,
            "events",
            "[engine]\nstore_patience = '5s'\n",
        )
    });
    hdfs().dfs(&["-mkdir", &path_of(&new)]).unwrap();
    old.load().expect(0);
    broker.produce("events", 0, &events(10, 20, 2_000));
    // An enabled policy changes nothing for the other users of this cluster.
    hdfs().ec(&["-enablePolicy", "-policy", XOR]).unwrap();
    for job in [&new, &old] {
        hdfs()
            .ec(&["-setPolicy", "-policy", XOR, "-path", &path_of(job)])
            .unwrap();
        let load = job.load().expect(69);
        for retry in ["retrying", "again"] {
            assert!(!load.stderr.contains(retry), "{}", load.stderr);
        }
        load.says(&["erasure coding", "xor", "hdfs ec"]);
    }
    assert_eq!((new.runs(), old.runs()), (0, 1));
    for job in [&new, &old] {
        hdfs()
            .ec(&["-setPolicy", "-replicate", "-path", &path_of(job)])
            .unwrap();
        job.load().expect(0);
        assert_eq!(job.rows(), 20);
    }
}

/// With so short a lease, the heartbeat is writing nearly all the time.
#[test]
fn a_good_run_leaves_no_writer_open() {
    let broker = broker_with(10);
    for _ in 0..4 {
        let job = Job::on_hdfs(
            &broker.address,
            "events",
            "[engine]\nlease_timeout = '40ms'\n",
        );
        let load = job.load().expect(0);
        assert!(!load.stderr.contains("FileWriter"), "{}", load.stderr);
    }
}

#[test]
fn hours_are_claimed_when_they_end_in_their_zone() {
    let broker = OurBroker::start();
    broker.create_topic("events", 1, &[]);
    let job_in = |zone: &str| {
        Job::new(
            &broker.address,
            "events",
            &format!("[grouping]\nzone = '{zone}'\n[completeness]\ngrace = '5m'\n"),
        )
    };
    let claimed = |job: &Job, utc: &str| {
        let mut load =
            crate::harness::at_time(&format!("2025-10-26 {utc} UTC"), &job.load_command(&[]));
        let load = Loaded::from(load.output().unwrap()).expect(0);
        let hours = load.manifest()["complete_hours"]
            .as_array()
            .into_iter()
            .flatten();
        let name = |hour: &Value| {
            hour["directory"]
                .as_str()
                .unwrap()
                .replace("dt=2025-10-26/", "")
        };
        hours.map(name).collect::<Vec<_>>().join(" ")
    };
    // Clocks in Berlin show the hour 02 from 00:00 to 02:00 UTC.
    let berlin = job_in("Europe/Berlin");
    assert_eq!(claimed(&berlin, "00:10"), "hour=01");
    assert_eq!(claimed(&berlin, "01:10"), "");
    assert_eq!(claimed(&berlin, "03:10"), "hour=02 hour=03");
    assert_eq!(claimed(&job_in("Asia/Singapore"), "01:10"), "hour=08");
    let kolkata = job_in("Asia/Kolkata");
    assert_eq!(claimed(&kolkata, "01:31"), "hour=05");
    assert_eq!(claimed(&kolkata, "01:36"), "hour=06");
}

#[test]
fn files_have_differences_only_on_request() {
    const ENCODINGS: &str = "
import sys, glob, pyarrow.parquet as pq
group = pq.read_metadata(glob.glob(sys.argv[1] + '/run=*/*/*/*.parquet')[0]).row_group(0)
print(*sorted({e for c in range(group.num_columns) for e in group.column(c).encodings}), end='')
";
    let broker = broker_with(1_000);
    for (settings, expected) in [
        ("", "PLAIN RLE RLE_DICTIONARY"),
        (
            "[output.parquet]\ndelta = true\n",
            "DELTA_BINARY_PACKED PLAIN RLE RLE_DICTIONARY",
        ),
    ] {
        let job = Job::new(&broker.address, "events", settings);
        job.load().expect(0);
        assert_eq!(
            test_support::python()
                .run(ENCODINGS, &[&job.dataset])
                .unwrap(),
            expected
        );
    }
}

#[test]
#[ignore = "fastparquet reads every value of a file with the default settings. Run: tests/long fastparquet"]
fn long_fastparquet_reads_every_value_of_a_default_file() {
    const PRINT: &str = "
import sys, glob, json, fastparquet
[path] = glob.glob(sys.argv[1] + '/run=*/*/*/*.parquet')
rows = fastparquet.ParquetFile(path).to_pandas()
assert list(rows['_offset']) == list(range(len(rows)))
for n, name, ts in zip(rows['n'], rows['name'], rows['ts']):
    print(json.dumps({'n': n, 'name': name, 'ts': ts.value // 10**6}, separators=(',', ':')))
";
    let (mut rng, hour) = (Rng(1), now_ms() / 3_600_000 * 3_600_000);
    let line = |row| {
        format!(
            r#"{{"n":{},"name":"event {}","ts":{}}}"#,
            rng.below(1 << 62),
            row % 7,
            hour + row
        )
    };
    let lines: Vec<String> = (0..50_000_i64).map(line).collect();
    let broker = OurBroker::start();
    broker.create_topic("events", 1, &[]);
    broker.produce("events", 0, &lines);
    let job = Job::new(&broker.address, "events", "");
    job.load().expect(0);
    let python =
        Python::with_packages("fastparquet", &["fastparquet==2026.11.0", "pandas==3.1.2"]).unwrap();
    let read = python.run(PRINT, &[&job.dataset]).unwrap();
    assert!(read.lines().eq(&lines), "fastparquet read other values");
}

#[test]
fn a_day_of_small_files_fits_a_small_quota_and_the_advised_prune_works_at_a_full_one() {
    let broker = OurBroker::holding(&events(0, 25, 1));
    let job = Job::on_hdfs(&broker.address, "t", "");
    let set_quota = |size| {
        hdfs()
            .dfsadmin(&["-setSpaceQuota", size, &path_of(&job)])
            .unwrap()
    };
    hdfs().dfs(&["-mkdir", &path_of(&job)]).unwrap();
    set_quota("400m");
    job.load().expect(0);
    broker.add(&events(25, 26, 1));
    job.load().expect(0);
    broker.add(&events(26, 27, 1));
    set_quota("1k");
    job.load().expect(69).says(&["prune JOB --older-than"]);
    let event: Value = serde_json::from_str(&events(24, 25, 1)[0]).unwrap();
    let second_day = jiff::Timestamp::from_millisecond(event["ts"].as_i64().unwrap())
        .unwrap()
        .strftime("%F")
        .to_string();
    let pruned = job
        .run("prune", &["--before", &second_day, "--execute"])
        .expect(0)
        .json;
    assert_ne!(pruned["files"], 0);
    assert_eq!(job.verify()["pruned_files"], pruned["files"]);
    job.prints("prune", &["--older-than", "0s"]);
    assert_eq!(job.verify()["pruned_runs"], 1);
    assert_eq!(job.prints("files", &[]).lines().count(), 1);
}

#[test]
fn a_job_under_cron_is_told_of_the_missing_variable() {
    let broker = broker_with(1);
    let mut job = Job::new(&broker.address, "events", "");
    job.edit(&job.dataset, "hdfs:///events");
    for name in ["HADOOP_CONF_DIR", "HADOOP_HOME"] {
        job.set(name, "");
    }
    job.load()
        .expect(2)
        .says(&["HADOOP_CONF_DIR", "is not set"]);
}

#[test]
fn a_dataset_and_a_table_are_loaded_through_a_mount_table() {
    let broker = OurBroker::holding(&events(0, 5, 5));
    for kind in ["", "[iceberg]\n"] {
        let mut job = Job::on_hdfs(&broker.address, "t", kind);
        let conf = hdfs()
            .conf_dir_with(&[("fs.viewfs.mounttable.shop.link./data", &job.dataset)])
            .unwrap();
        job.set("HADOOP_CONF_DIR", conf.to_str().unwrap());
        job.edit(&job.dataset, "viewfs://shop/data/t");
        job.load().expect(0);
        job.edit("viewfs://shop/data", &job.dataset);
        assert_eq!(job.rows(), 5);
    }
}
