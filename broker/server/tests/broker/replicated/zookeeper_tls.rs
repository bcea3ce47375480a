//! Brokers and a ZooKeeper with a secure port.

use std::time::Duration;

use broker_client::TlsConfig;
use broker_server::ClusterConfig;
use tempfile::TempDir;
use test_support::{Authority, Identity, ZooKeeper, ZooKeeperOptions};
use tokio::time::sleep;

use super::refusals::is_refused;
use super::{Cluster, SHORT, eventually, settings};
use crate::support::batch;

/// A ZooKeeper that requires client certificates, and their CA.
struct Secured {
    zookeeper: ZooKeeper,
    ca: Authority,
    folder: TempDir,
}

impl Secured {
    fn start() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let ca = Authority::new(folder.path(), "ca").unwrap();
        let identity = ca.host("zookeeper", &["127.0.0.1"]).unwrap();
        let zookeeper = ZooKeeper::start(&ZooKeeperOptions {
            tls: Some((identity, ca.ca_file())),
            ..ZooKeeperOptions::default()
        });
        Self {
            zookeeper: zookeeper.unwrap(),
            ca,
            folder,
        }
    }

    fn settings(&self, session_timeout: Duration) -> ClusterConfig {
        ClusterConfig {
            zookeeper: format!("{}/logferry", self.zookeeper.secure_address()),
            zookeeper_tls: tls(&self.ca, Some(&self.ca.client("broker").unwrap())),
            ..settings(session_timeout)
        }
    }
}

fn tls(ca: &Authority, own: Option<&Identity>) -> Option<TlsConfig> {
    Some(TlsConfig {
        ca_file: Some(ca.ca_file()),
        certificate_file: own.map(|own| own.certificate_file.clone()),
        key_file: own.map(|own| own.key_file.clone()),
    })
}

#[tokio::test]
async fn a_cluster_runs_over_tls_and_outlasts_a_certificate_that_is_refused_for_a_while() {
    let mut secured = Secured::start();
    let mut cluster = Cluster::with_orders(secured.settings(SHORT)).await;
    cluster.commit(1, batch(&["a"])).await;
    cluster.stop(1).await;
    cluster.settles(2, &[2, 3]).await;

    // The sessions expire, and the new ones read a CA that is wrong.
    let right = std::fs::read(secured.ca.ca_file()).unwrap();
    let other = Authority::new(secured.folder.path(), "other").unwrap();
    std::fs::copy(other.ca_file(), secured.ca.ca_file()).unwrap();
    secured.zookeeper.kill(0).unwrap();
    sleep(SHORT * 3).await;
    secured.zookeeper.restart(0).unwrap();
    sleep(SHORT).await;
    cluster.commit(2, batch(&["b"])).await;

    std::fs::write(secured.ca.ca_file(), right).unwrap();
    cluster.start(&[1]).await;
    cluster.settles(1, &[1, 2, 3]).await;
    eventually("a new topic", async || {
        (cluster.create("more", &[2, 3], &[]).await.0 == "NONE").then_some(())
    })
    .await;
    assert_eq!(cluster.values(1).await, ["a", "b"]);
}

#[tokio::test]
async fn each_mistake_ends_a_starting_broker_with_its_cause() {
    let secured = Secured::start();
    let Secured {
        zookeeper,
        ca,
        folder,
    } = &secured;
    let other = Authority::new(folder.path(), "other").unwrap();
    let (own, foreign) = (ca.client("own").unwrap(), other.client("foreign").unwrap());
    let (secure, plain) = (zookeeper.secure_address(), zookeeper.address());
    let right = tls(ca, Some(&own));
    let no_key = Identity {
        key_file: folder.path().join("missing"),
        ..own.clone()
    };
    let of_system = right.clone().map(|right| TlsConfig {
        ca_file: None,
        ..right
    });
    for (servers, zookeeper_tls, cause) in [
        (
            &secure,
            tls(&other, Some(&own)),
            "not signed by a trusted CA",
        ),
        (&secure, of_system, "zookeeper_tls.ca_file"),
        (&secure, tls(ca, None), "requires a client certificate"),
        (
            &secure,
            tls(ca, Some(&foreign)),
            "requires a client certificate",
        ),
        (
            &secure,
            tls(ca, Some(&no_key)),
            "zookeeper_tls.key_file refers to",
        ),
        (&secure, None, "uses TLS, but this client"),
        (&plain, right.clone(), "does not speak TLS"),
        (
            &test_support::zookeeper().address(),
            right.clone(),
            "does not speak TLS",
        ),
        (
            &secure.replace("127.0.0.1", "localhost"),
            right.clone(),
            "host name",
        ),
        (&"a..b:1".to_owned(), right.clone(), "host name"),
    ] {
        let mut cluster = Cluster::empty(ClusterConfig {
            zookeeper: format!("{servers}/logferry"),
            zookeeper_tls,
            ..secured.settings(SHORT * 2)
        });
        println!("expecting: {cause}");
        is_refused(&mut cluster, 1, cause).await;
    }
}
