//! A name service whose `NameNodes` fail over, die, hang, or never answer a connection.

use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::process::{Child, Command};
use std::time::{Duration, Instant};

use bytes::Bytes;
use loader_store::{HdfsStore, Store as _, StoreConfig, StorePath};
use rustix::process::Signal;
use tempfile::TempDir;
use test_support::{Hdfs, HdfsNode, HdfsOptions};

use crate::harness::{
    Job, Loaded, OurBroker, asleep_at, assert_has, assert_success, events, pause, spawn, wait,
};

const ROWS: u64 = 1_000;

/// The limit for every command. The jobs' `store_timeout` is longer, so a command that waits it out fails the test.
const PATIENCE: Duration = Duration::from_secs(200);

/// A cluster of two `NameNodes` and one DataNode, and a topic.
struct Cluster {
    hdfs: Hdfs,
    broker: OurBroker,
}

impl Cluster {
    fn start() -> Self {
        let options = HdfsOptions {
            ha: true,
            datanodes: 1,
            ..HdfsOptions::default()
        };
        Self {
            hdfs: Hdfs::start(&options).unwrap(),
            broker: OurBroker::holding(&events(0, ROWS, 500)),
        }
    }

    fn job(&self, conf_dir: &Path) -> Job {
        let dataset = format!("hdfs:///{}", test_support::random_topic("dataset"));
        let more = "[engine]\nstore_timeout = '10m'\n";
        let mut job = Job::at(
            TempDir::new().unwrap(),
            &self.broker.address,
            &["t"],
            dataset,
            more,
        );
        job.set("HADOOP_CONF_DIR", conf_dir.to_str().unwrap());
        job
    }

    fn haadmin(&self, command: &str, namenode: &str) {
        self.hdfs.tool("haadmin", &[command, namenode]).unwrap();
    }

    /// The configuration in which the first NameNode is at another address.
    fn with_first_at(&self, address: SocketAddr) -> std::path::PathBuf {
        let first = ("dfs.namenode.rpc-address.ns.nn1", &*address.to_string());
        self.hdfs.conf_dir_with(&[first]).unwrap()
    }
}

/// A loopback port that answers no SYN, like a machine that is switched off: its listener's queue is full.
struct Deaf {
    address: SocketAddr,
    _listener: std::net::TcpListener,
    _queued: Vec<TcpStream>,
}

impl Deaf {
    fn new() -> Self {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        rustix::net::listen(&listener, 1).unwrap();
        let (address, mut queued) = (listener.local_addr().unwrap(), Vec::new());
        let error = loop {
            match TcpStream::connect_timeout(&address, Duration::from_millis(500)) {
                Ok(stream) => queued.push(stream),
                Err(error) => break error,
            }
        };
        assert_eq!(error.kind(), std::io::ErrorKind::TimedOut);
        Self {
            address,
            _listener: listener,
            _queued: queued,
        }
    }
}

fn resume(sleeper: &Child) {
    test_support::process::send(sleeper.id(), Signal::CONT).unwrap();
}

/// Runs a command that must succeed, and returns its seconds.
fn seconds(command: Command) -> f64 {
    let begun = Instant::now();
    assert_success(&wait(spawn(command), PATIENCE));
    begun.elapsed().as_secs_f64()
}

/// Loads, looks at and verifies a new dataset, and returns the seconds of each command.
fn load_status_verify(job: &Job) -> [f64; 3] {
    let times = [
        job.load_command(&[]),
        job.command("status"),
        job.command("verify"),
    ]
    .map(seconds);
    assert_eq!((job.rows(), job.runs()), (ROWS, 1));
    times
}

#[test]
fn the_active_namenode_is_found_whatever_the_other_one_does() {
    let mut cluster = Cluster::start();
    an_open_file_survives_a_graceful_failover(&mut cluster);
    let deaf = Deaf::new();
    load_status_verify(&cluster.job(&cluster.with_first_at(deaf.address)));
    an_observer_is_never_used(&mut cluster);
    a_rename_to_a_namenode_that_hangs_is_checked_on_its_successor(&mut cluster);
    load_status_verify(&cluster.job(&cluster.hdfs.conf_dir()));
}

/// Leaves the second NameNode active.
fn an_open_file_survives_a_graceful_failover(cluster: &mut Cluster) {
    let config = StoreConfig {
        hadoop_conf_dir: Some(cluster.hdfs.conf_dir()),
        ..StoreConfig::default()
    };
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let store = HdfsStore::open("hdfs:///", None, &config).await.unwrap();
        assert_eq!(
            store.active_namenode().await.unwrap(),
            cluster.hdfs.address()
        );
        let directory = StorePath::new("/open").unwrap();
        store.mkdir(&directory).await.unwrap();
        cluster.hdfs.dfsadmin(&["-setQuota", "7", "/open"]).unwrap();
        let mut writer = store.create(&directory.join("a")).await.unwrap();
        writer.write(Bytes::from("before ")).await.unwrap();
        cluster.haadmin("-transitionToStandby", "nn1");
        cluster.hdfs.activate(HdfsNode::Second).unwrap();
        writer.write(Bytes::from("after")).await.unwrap();
        writer.close().await.unwrap();
        // The standby turns this change away, so it is sent again.
        store
            .rename_no_overwrite(&directory.join("a"), &directory.join("b"))
            .await
            .unwrap();
        assert_eq!(
            store.read(&directory.join("b")).await.unwrap(),
            "before after"
        );
        assert_eq!(
            store.active_namenode().await.ok(),
            cluster.hdfs.second_address()
        );
        let quota = store.quota(&directory).await.unwrap();
        assert_eq!((quota.names.limit, quota.names.used), (Some(7), 2));
        assert_eq!((quota.bytes.limit, quota.bytes.used), (None, 12));
        assert!(!store.uses_kerberos());
    });
}

/// Leaves the first NameNode active.
fn an_observer_is_never_used(cluster: &mut Cluster) {
    cluster.haadmin("-transitionToObserver", "nn1");
    let provider = "org.apache.hadoop.hdfs.server.namenode.ha.ObserverReadProxyProvider";
    let conf_dir = cluster
        .hdfs
        .conf_dir_with(&[("dfs.client.failover.proxy.provider.ns", provider)]);
    let job = cluster.job(&conf_dir.unwrap());
    load_status_verify(&job);
    cluster.haadmin("-transitionToStandby", "nn2");
    job.edit("'10m'", "'2s'");
    let status = Loaded::from(job.command("status").output().unwrap()).expect(69);
    status.says(&[&format!("{}: not active", cluster.hdfs.address())]);
    cluster.haadmin("-transitionToStandby", "nn1");
    cluster.hdfs.activate(HdfsNode::NameNode).unwrap();
}

/// Leaves the first NameNode paused.
fn a_rename_to_a_namenode_that_hangs_is_checked_on_its_successor(cluster: &mut Cluster) {
    let job = cluster.job(&cluster.hdfs.conf_dir());
    let load = asleep_at(job.load_command(&[]), "publish.before");
    cluster.hdfs.pause(HdfsNode::NameNode).unwrap();
    resume(&load);
    cluster.hdfs.activate(HdfsNode::Second).unwrap();
    let loaded = Loaded::from(wait(load, PATIENCE)).expect(0);
    assert_has(&loaded.stderr, "outcome unknown: rename");
    assert_eq!((job.rows(), job.runs()), (ROWS, 1));
}

/// Prints the seconds of new processes, with `hdfs dfs -ls` through Java's hedging client beside them.
fn print_times(cluster: &Cluster, case: &str, conf_dir: &Path) {
    let [load, status, verify] = load_status_verify(&cluster.job(conf_dir));
    let hedging = "org.apache.hadoop.hdfs.server.namenode.ha.RequestHedgingProxyProvider";
    let mut java = cluster.hdfs.shell(conf_dir);
    java.args([
        "-D",
        &format!("dfs.client.failover.proxy.provider.ns={hedging}"),
        "-ls",
        "/",
    ]);
    let java = seconds(java);
    println!(
        "{case}: load {load:.1} s, status {status:.1} s, verify {verify:.1} s; Java's -ls {java:.1} s"
    );
}

#[test]
#[ignore = "The times of `load`, `status` and `verify` are measured around each kind of NameNode failover, beside \
            Java's client. Run: tests/long failover"]
fn long_failover() {
    type Fault = fn(&mut Cluster);
    let faults: [(&str, Fault); 3] = [
        ("graceful failover", |cluster| {
            cluster.haadmin("-transitionToStandby", "nn1");
        }),
        ("kill -9", |cluster| {
            cluster.hdfs.kill(HdfsNode::NameNode).unwrap();
        }),
        ("SIGSTOP", |cluster| {
            cluster.hdfs.pause(HdfsNode::NameNode).unwrap();
        }),
    ];
    for (case, fault) in faults {
        let mut cluster = Cluster::start();
        let conf_dir = cluster.hdfs.conf_dir();
        print_times(&cluster, "healthy", &conf_dir);
        let job = cluster.job(&conf_dir);
        let load = asleep_at(job.load_command(&[]), "task.written");
        fault(&mut cluster);
        let begun = Instant::now();
        resume(&load);
        pause(Duration::from_secs(2));
        cluster.hdfs.activate(HdfsNode::Second).unwrap();
        let active = begun.elapsed();
        Loaded::from(wait(load, PATIENCE)).expect(0);
        println!(
            "{case} under a load: successor active after {active:.1?}, published after {:.1?}",
            begun.elapsed()
        );
        assert_eq!((job.rows(), job.runs()), (ROWS, 1));
        print_times(&cluster, &format!("after {case}"), &conf_dir);
        if case == "kill -9" {
            let deaf = Deaf::new();
            print_times(
                &cluster,
                "no answer to SYN",
                &cluster.with_first_at(deaf.address),
            );
        }
    }
}
