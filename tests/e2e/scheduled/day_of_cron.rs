//! A day of hourly loads on a secure cluster, while each service has an outage. The hours are those of the events;
//! the clocks are real, because Kerberos refuses a wrong one.

use std::fs;

use serde_json::Value;
use tempfile::TempDir;
use test_support::{Hdfs, HdfsNode, HdfsOptions, Kdc, Metastore, MetastoreOptions};

use crate::harness::{Job, Loaded, OurBroker, asleep_at, events, wake};
use crate::hive::hive;
use crate::load::many_topics::json_lines;
use crate::load::operation::gauge;

const PER_HOUR: u64 = 500;

struct Services {
    kdc: Kdc,
    hdfs: Hdfs,
    metastore: Metastore,
    broker: OurBroker,
}

impl Services {
    fn start() -> Self {
        let kdc = Kdc::start().unwrap();
        let properties = ["hosts", "users"]
            .map(|key| (format!("hadoop.proxyuser.hive.{key}"), "*".to_owned()))
            .into();
        let hdfs = Hdfs::start_secure(
            &HdfsOptions {
                datanodes: 1,
                properties,
                ..HdfsOptions::default()
            },
            &kdc,
        )
        .unwrap();
        hdfs.dfs(&["-chmod", "1777", "/"]).unwrap();
        let options = MetastoreOptions {
            kerberos: Some((&kdc, "authentication")),
            hadoop_conf_dir: Some(hdfs.conf_dir()),
            ..Default::default()
        };
        let (metastore, broker) = (Metastore::start(&options).unwrap(), OurBroker::start());
        broker.create_topic("t", 1, &[]);
        Self {
            kdc,
            hdfs,
            metastore,
            broker,
        }
    }

    fn job(&self) -> Job {
        let dir = TempDir::new().unwrap();
        let more = format!(
            "{}principal = 'hive/_HOST'\n[hadoop]\nkeytab = {:?}\n[engine]\nstore_patience = '3s'\nlease_timeout = '2s'\n\
             [metrics]\nfile = '{dir}/job.prom'\n\
             [hooks]\non_success = 'echo $LOAD_EXIT >>{dir}/hooks'\non_failure = 'echo $LOAD_EXIT >>{dir}/hooks'\n",
            hive(&self.metastore.uri(), "day"),
            self.kdc.keytab("alice"),
            dir = dir.path().display(),
        );
        let mut job = Job::at(
            dir,
            &self.broker.address,
            &["t"],
            "hdfs:///day".to_owned(),
            &more,
        );
        job.edit("[output]", "retry_deadline = '3s'\n[output]");
        job.set("HADOOP_CONF_DIR", self.hdfs.conf_dir().to_str().unwrap());
        job.set("KRB5_CONFIG", self.kdc.krb5_conf().to_str().unwrap());
        job
    }

    /// Runs the load of one hour with that hour's faults, and returns it with the exit code that it must have.
    fn load(&mut self, job: &Job, hour: u64) -> (Loaded, i32) {
        match hour {
            3 => self.broker.kill(),
            7 => self.kdc.stop(),
            9 => self.kdc.restart().unwrap(),
            11 => self.metastore.stop(),
            15 | 22 => self.metastore.restart().unwrap(),
            14 | 18 => self.restart_namenode(),
            _ => {}
        }
        let step = match hour {
            12 => "task.files_closed",
            17 => "publish.before",
            19 => "task.started",
            21 => "hive.before_add",
            _ => {
                let code = match hour {
                    3 | 4 | 7 | 8 | 13 => 69,
                    11 | 14 => 76,
                    _ => 0,
                };
                return (job.load(), code);
            }
        };
        let paused = asleep_at(job.load_command(&[]), step);
        match hour {
            19 => self.broker.kill(),
            21 => self.metastore.stop(),
            _ => self.hdfs.kill(HdfsNode::NameNode).unwrap(),
        }
        (wake(paused), if hour == 21 { 76 } else { 69 })
    }

    fn restart_namenode(&mut self) {
        self.hdfs.restart(HdfsNode::NameNode).unwrap();
        self.hdfs.wait_ready(1).unwrap();
    }
}

#[test]
#[ignore = "24 loads run on a secure cluster, with outages of the source, the KDC, HDFS and the Metastore. \
            Run: tests/long day_of_cron"]
fn long_day_of_cron() {
    let mut services = Services::start();
    let job = services.job();
    let metrics = job.dir.path().join("job.prom");
    let (mut produced, mut codes, mut published, mut last_success) =
        (0, Vec::new(), Vec::new(), 0.0);
    for hour in 0..24 {
        if [5, 20].contains(&hour) {
            services.broker.start_without_settings();
        }
        // Producers keep their events while the broker is down.
        if hour != 4 {
            services
                .broker
                .add(&events(produced, (hour + 1) * PER_HOUR, PER_HOUR));
            produced = (hour + 1) * PER_HOUR;
        }
        let (load, code) = services.load(&job, hour);
        println!(
            "hour {hour}: exit {}, {} rows; {}",
            load.code, load.json["rows"], load.json["error"]
        );
        let load = load.expect(code);
        codes.push(code.to_string());
        if load.json["outcome"] == "published" {
            published.push(Value::from(load.rows()));
        }
        let success = gauge(&metrics, "logferry_load_last_success_timestamp_seconds");
        let now = gauge(&metrics, "logferry_load_timestamp_seconds");
        assert_eq!(success, if code == 0 { now } else { last_success });
        last_success = success;
        assert_eq!(gauge(&metrics, "logferry_load_exit_code"), f64::from(code));
        assert_eq!(
            gauge(&metrics, "logferry_dataset_rows"),
            load.json["rows"].as_f64().unwrap()
        );
    }
    assert_eq!(job.rows(), 24 * PER_HOUR);
    assert_eq!(
        fs::read_to_string(job.dir.path().join("hooks"))
            .unwrap()
            .lines()
            .collect::<Vec<_>>(),
        codes
    );
    let history = json_lines(&job, "history", &[]).1;
    assert_eq!(
        history
            .iter()
            .map(|run| run["counts"]["rows"].clone())
            .collect::<Vec<_>>(),
        published
    );

    // Without its note, a load compares every run with the table.
    services.hdfs.dfs(&["-rm", "/day/.logferry/hive"]).unwrap();
    assert_eq!(job.load().expect(0).json["hive"]["added"], 0);
    job.prints("status", &["--max-lag", "0", "--max-age", "1h"]);
    job.prints("check", &[]);
    println!("{} rows in {} runs", 24 * PER_HOUR, history.len());
}
