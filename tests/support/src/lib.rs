//! Real services for tests: Apache Kafka, HDFS; each started once, stopped by pid.
//!
//! ```text
//! jars (Maven) ──► cache ──► Kafka, Hdfs ──► Process ──► guard ──► JVM
//!                    └─────► Helper (a JVM that takes commands), Python (a venv), node_modules, Go programs
//! ```
//!
//! [`kafka`] and [`hdfs`] return the instances that all tests share. `tests/run` starts them and sets
//! `LOGFERRY_TEST_KAFKA` and `LOGFERRY_TEST_HDFS`; otherwise this process starts them on first use. Tests
//! must not stop, pause or reconfigure a shared instance, so those methods take `&mut`. A test that needs
//! them starts its own with [`Kafka::start`] or [`Hdfs::start`].
//!
//! Everything here is synchronous except the proxy; starting a service blocks its thread for some seconds.
//! Nothing outlives the process that started it, see [`process`].

pub mod cache;
mod certificates;
pub mod clock;
mod databases;
mod delay_proxy;
mod go;
mod hdfs;
mod http_proxy;
pub mod jars;
mod java;
mod kafka;
mod kdc;
mod kms;
mod logs;
mod metastore;
mod missing;
mod net;
mod npm;
mod postgres;
pub mod probe;
pub mod process;
mod proxy;
mod python;
pub mod releases;
mod rest_catalog;
mod root;
mod router;
mod s3;
mod service;
mod site;
mod tmpfs;
mod trino;
mod webhdfs;
mod yarn;
mod zookeeper;

use std::sync::OnceLock;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};

pub use certificates::{Authority, Identity};
pub use databases::DatabaseServer;
pub use delay_proxy::{DelayProxy, RequestCounts};
pub use go::{go_build, go_package_folder};
pub use hdfs::{Hdfs, HdfsNode, HdfsOptions, HdfsStatus};
pub use http_proxy::{HttpProxy, HttpRequest};
pub use java::{
    Answer, compile as compile_java, compile_strictly as compile_java_strictly, java, older_java,
};
pub use kafka::{Endpoint, Kafka, KafkaOptions, TestRecords, TransactionEnd};
pub use kdc::Kdc;
pub use kms::Kms;
pub use metastore::{Metastore, MetastoreOptions};
pub use missing::Missing;
pub use net::free_ports;
pub use npm::node_modules;
pub use postgres::Postgres;
pub use process::{Process, Scratch};
pub use proxy::{Fault, TcpProxy};
pub use python::{Python, python};
pub use rest_catalog::RestCatalog;
pub use root::Root;
pub use router::Router;
pub use s3::{S3Kind, S3Server};
pub use site::read_hadoop_sites;
pub use tmpfs::Tmpfs;
pub use trino::Trino;
pub use webhdfs::{WebEntry, WebHdfs};
pub use yarn::{Contained, Yarn};
pub use zookeeper::{ZooKeeper, ZooKeeperOptions};

/// Names the folder of a running Kafka, as `test-services` prints it.
pub const KAFKA_VARIABLE: &str = "LOGFERRY_TEST_KAFKA";

/// Names the folder of a running HDFS, as `test-services` prints it.
pub const HDFS_VARIABLE: &str = "LOGFERRY_TEST_HDFS";

/// The Apache Kafka (one broker) that all tests share.
///
/// # Panics
/// If the service is unavailable.
pub fn kafka() -> &'static Kafka {
    static SHARED: OnceLock<Result<Kafka>> = OnceLock::new();
    shared(&SHARED, || match service::folder_from(KAFKA_VARIABLE) {
        Some(folder) => Kafka::attach(&folder),
        None => Kafka::start(&KafkaOptions::default()),
    })
}

/// The HDFS (NameNode and three `DataNodes`) that all tests share.
///
/// # Panics
/// If the service is unavailable.
pub fn hdfs() -> &'static Hdfs {
    static SHARED: OnceLock<Result<Hdfs>> = OnceLock::new();
    shared(&SHARED, || match service::folder_from(HDFS_VARIABLE) {
        Some(folder) => Hdfs::attach(&folder),
        None => Hdfs::start(&HdfsOptions::default()),
    })
}

/// The ZooKeeper (one node) that the tests of this process share. Each test uses a chroot of its own.
///
/// # Panics
/// If the service is unavailable.
pub fn zookeeper() -> &'static ZooKeeper {
    static SHARED: OnceLock<Result<ZooKeeper>> = OnceLock::new();
    shared(&SHARED, || ZooKeeper::start(&ZooKeeperOptions::default()))
}

/// The Iceberg catalog that the tests of this process share. Each test uses tables of its own.
///
/// # Panics
/// If the service is unavailable.
pub fn rest_catalog() -> &'static RestCatalog {
    static SHARED: OnceLock<Result<RestCatalog>> = OnceLock::new();
    shared(&SHARED, RestCatalog::start)
}

fn shared<T>(cell: &'static OnceLock<Result<T>>, start: impl FnOnce() -> Result<T>) -> &'static T {
    match cell.get_or_init(start) {
        Ok(service) => service,
        #[cfg_attr(
            not(test),
            expect(
                clippy::panic,
                reason = "a test without its service must fail, with the cause"
            )
        )]
        Err(error) => panic!("no service for this test: {error:#}"),
    }
}

/// Returns a page of the manual by its path in the repository. Unlike `include_str!`, this lets the page change
/// without compiling the test again.
///
/// # Panics
/// If the page cannot be read.
#[cfg_attr(
    not(test),
    expect(clippy::panic, reason = "a test without its page must fail")
)]
pub fn page(path: &str) -> &'static str {
    let file = format!("{}/../../{path}", env!("CARGO_MANIFEST_DIR"));
    let text = std::fs::read_to_string(file);
    text.unwrap_or_else(|error| panic!("cannot read {path}: {error}"))
        .leak()
}

/// A topic name that no other test uses: the prefix and 16 hexadecimal digits.
pub fn random_topic(prefix: &str) -> String {
    format!("{prefix}-{:016x}", net::random())
}

/// Blocks until `condition` holds, polling every 20 ms, or less often if the condition is costly and the wait is long.
///
/// # Errors
/// If it does not within `timeout`.
pub fn wait_until(timeout: Duration, mut condition: impl FnMut() -> bool) -> Result<()> {
    let begin = Instant::now();
    loop {
        let asked = Instant::now();
        if condition() {
            return Ok(());
        }
        ensure!(
            begin.elapsed() < timeout,
            "the condition does not hold after {timeout:?}"
        );

        // A condition that starts a program would otherwise keep a core busy for the whole wait.
        let pause = (asked.elapsed() * 10).min(begin.elapsed() / 10);
        process::pause_for(pause.clamp(Duration::from_millis(20), Duration::from_millis(500)));
    }
}

/// Like [`wait_until`], for async tests and conditions. Cancel safe.
///
/// # Errors
/// If it does not within `timeout`.
pub async fn wait_until_async<F: Future<Output = bool>>(
    timeout: Duration,
    mut condition: impl FnMut() -> F,
) -> Result<()> {
    let deadline = Instant::now() + timeout;
    while !condition().await {
        ensure!(
            Instant::now() < deadline,
            "the condition does not hold after {timeout:?}"
        );
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    Ok(())
}
