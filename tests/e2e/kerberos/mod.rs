//! Kerberos against MIT's KDC: HDFS by keytab, ticket and token, each mistake, and Kafka's log-in.

mod hdfs;
mod kafka;
mod long;

use std::fs::{self, File};
use std::net::TcpStream;
use std::path::Path;
use std::process::{Child, Stdio};
use std::time::Duration;

use rustix::process::Signal;
use tempfile::TempDir;
use test_support::{Fault, Hdfs, HdfsOptions, Kdc, TcpProxy, wait_until};

use crate::harness::{Job, Loaded, OurBroker, events, pause, spawn, wait, wait_asleep};

const ROWS: u64 = 500;

/// The limit for every command: far less than the 12 minutes for which a load waits out an outage.
const PATIENCE: Duration = Duration::from_secs(120);

/// The lifetime of the tickets of the user `brief`.
const BRIEF: Duration = Duration::from_secs(6);

/// A realm, a secure HDFS with one DataNode, and a topic.
struct Secure {
    hdfs: Hdfs,
    broker: OurBroker,
    kdc: Kdc,
}

impl Secure {
    fn start(kdc: Kdc, ha: bool, more: &[(&str, &str)]) -> Self {
        kdc.add_principal("brief", BRIEF).unwrap();
        let owned = |(key, value): &(&str, &str)| ((*key).to_owned(), (*value).to_owned());
        let properties = more.iter().map(owned).collect();
        let options = HdfsOptions {
            ha,
            datanodes: 1,
            properties,
            ..HdfsOptions::default()
        };
        let hdfs = Hdfs::start_secure(&options, &kdc).unwrap();
        hdfs.dfs(&["-chmod", "777", "/"]).unwrap();
        Self {
            hdfs,
            broker: OurBroker::holding(&events(0, ROWS, 500)),
            kdc,
        }
    }

    /// A job with a new dataset and no ticket. `more` is text for the job file.
    fn job(&self, more: &str) -> Job {
        let dataset = format!("hdfs:///{}", test_support::random_topic("dataset"));
        let mut job = Job::at(
            TempDir::new().unwrap(),
            &self.broker.address,
            &["t"],
            dataset,
            more,
        );
        job.set("HADOOP_CONF_DIR", text(&self.hdfs.conf_dir()));
        join_realm(&mut job, &self.kdc);
        job
    }

    fn job_of(&self, user: &str) -> Job {
        self.job(&hadoop(&self.kdc.keytab(user), ""))
    }

    fn owner(&self, job: &Job) -> String {
        self.hdfs
            .dfs(&["-stat", "%u", &job.dataset])
            .unwrap()
            .trim()
            .to_owned()
    }

    /// Fetches a token of the superuser, as YARN does for a container, and loads with nothing else.
    fn load_by_token(&self, format: &str) {
        // A container lacks the keytab.
        let mut job = self.job(&hadoop(Path::new("/nonexistent"), ""));
        let file = job.dir.path().join("tokens");
        self.hdfs
            .tool(
                "dtutil",
                &["get", &self.hdfs.uri(), "-format", format, text(&file)],
            )
            .unwrap();
        job.set("HADOOP_TOKEN_FILE_LOCATION", text(&file));
        loads(&job);
        assert_eq!(self.owner(&job), "hdfs");
    }

    /// Stops the KDC under a load by `brief` until its ticket has ended and it has complained.
    fn load_through_an_outage_of_the_kdc(&mut self, mut job: Job) {
        let network = Network::between(&mut job, &self.hdfs);
        let log = job.dir.path().join("log");
        let mut command = job.load_command(&[]);
        command
            .env("FAILPOINTS", "task.started=1*return(stop)")
            .stdout(Stdio::null());
        let mut load: Child = command.stderr(File::create(&log).unwrap()).spawn().unwrap();
        wait_asleep(&load);
        self.kdc.stop();
        network.cut();
        pause(BRIEF + Duration::from_secs(1));
        test_support::process::send(load.id(), Signal::CONT).unwrap();
        let said = || fs::read_to_string(&log).unwrap();
        let complained = wait_until(PATIENCE, || {
            said().contains("KDC is unreachable") || load.try_wait().unwrap().is_some()
        });
        self.kdc.restart().unwrap();
        let succeeded = wait(load, PATIENCE).status.success();
        assert!(
            complained.is_ok() && succeeded && said().contains("KDC is unreachable"),
            "{}",
            said()
        );
        assert_eq!(job.rows(), ROWS);
    }
}

/// Proxies in front of the `NameNodes`. A connection outlives its ticket, so only a cut makes a client need a new one.
struct Network {
    proxies: Vec<TcpProxy>,
    _runtime: tokio::runtime::Runtime,
}

impl Network {
    fn between(job: &mut Job, hdfs: &Hdfs) -> Self {
        let runtime = tokio::runtime::Runtime::new().unwrap();
        let namenodes = [hdfs.address()].into_iter().chain(hdfs.second_address());
        let proxies: Vec<_> = namenodes
            .map(|address| runtime.block_on(TcpProxy::start(&address)).unwrap())
            .collect();
        let at: Vec<_> = proxies
            .iter()
            .map(|proxy| format!("hdfs://{}", proxy.address()))
            .collect();
        let keys = match at.len() {
            1 => &["fs.defaultFS"][..],
            _ => &[
                "dfs.namenode.rpc-address.ns.nn1",
                "dfs.namenode.rpc-address.ns.nn2",
            ],
        };
        let changes: Vec<_> = keys
            .iter()
            .copied()
            .zip(at.iter().map(String::as_str))
            .collect();
        job.set(
            "HADOOP_CONF_DIR",
            text(&hdfs.conf_dir_with(&changes).unwrap()),
        );
        Self {
            proxies,
            _runtime: runtime,
        }
    }

    /// Closes all connections, and takes new ones again.
    fn cut(&self) {
        for proxy in &self.proxies {
            for (fault, is_open) in [(Fault::Refuse, false), (Fault::None, true)] {
                proxy.set(fault);
                wait_until(PATIENCE, || {
                    TcpStream::connect(proxy.address()).is_ok() == is_open
                })
                .unwrap();
                pause(Duration::from_millis(100));
            }
        }
    }
}

/// Points a job at the realm, with an empty ticket cache.
fn join_realm(job: &mut Job, kdc: &Kdc) {
    job.set("KRB5_CONFIG", text(&kdc.krb5_conf()));
    job.set(
        "KRB5CCNAME",
        &format!("FILE:{}/cache", job.dir.path().display()),
    );
}

/// The table `[hadoop]`, without `principal` if that is empty.
fn hadoop(keytab: &Path, principal: &str) -> String {
    let table = format!("[hadoop]\nkeytab = '{}'\n", keytab.display());
    if principal.is_empty() {
        table
    } else {
        format!("{table}principal = '{principal}'\n")
    }
}

fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}

fn load(job: &Job) -> Loaded {
    Loaded::from(wait(spawn(job.load_command(&[])), PATIENCE))
}

#[track_caller]
fn loads(job: &Job) {
    load(job).expect(0);
    assert_eq!(job.rows(), ROWS);
}

/// Asserts that a load fails without a retry, and names all of `things`.
#[track_caller]
fn is_refused(job: &Job, code: i32, things: &[&str]) {
    let loaded = load(job).expect(code);
    loaded.says(things);
    assert!(
        !loaded.stderr.contains("transient store error"),
        "{}",
        loaded.stderr
    );
}
