//! Brokers that must not enter a cluster, and the message that each gets.

use std::{fs, time::Duration};

use broker_client::zookeeper::{Ensemble, api::CreateMode};
use broker_protocol::causes::in_full;
use broker_server::{Broker, BrokerConfig, ClusterConfig, ErrorKind};
use test_support::{ZooKeeper, ZooKeeperOptions};
use tokio::time::timeout;

use super::{Cluster, LONG, ORDERS, chroot, settings};
use crate::support::{PATIENCE, TestBroker, batch};

/// Starts a broker that must end by itself with a caller's error that contains `cause`.
pub(super) async fn is_refused(cluster: &mut Cluster, id: i32, cause: &str) {
    let ended = timeout(PATIENCE, cluster.launch(id).await.ended()).await;
    let error = ended.expect("a refusal in time").unwrap_err();
    assert!(
        in_full(&error).contains(cause) && error.kind() == ErrorKind::Caller,
        "{}",
        in_full(&error)
    );
}

#[tokio::test]
async fn a_second_broker_with_the_same_id_is_refused_and_the_first_goes_on() {
    let mut first = Cluster::empty(settings(LONG));
    first.start(&[1]).await;
    first.create(ORDERS, &[1], &[]).await;
    first.settles(1, &[1]).await;
    let session_timeout = Duration::from_secs(2);
    let mut second = Cluster::empty(ClusterConfig {
        session_timeout,
        ..first.settings.clone()
    });
    let cause = format!(
        "another broker runs with node_id 1 at PLAINTEXT://{}",
        first.running[&1].address
    );
    is_refused(&mut second, 1, &cause).await;
    first.commit(1, batch(&["a"])).await;
}

#[tokio::test]
async fn a_member_refuses_another_cluster_a_missing_chroot_and_running_alone() {
    let (mut own, mut other) = (
        Cluster::empty(settings(LONG)),
        Cluster::empty(settings(LONG)),
    );
    other.start(&[2]).await;
    own.start(&[1]).await;
    own.create(ORDERS, &[1], &[]).await;
    own.settles(1, &[1]).await;
    own.commit(1, batch(&["a"])).await;
    own.stop(1).await;
    let right = own.settings.zookeeper.clone();
    for (zookeeper, cause) in [
        (other.settings.zookeeper.clone(), "holds cluster"),
        (chroot(), "holds no cluster"),
    ] {
        own.settings.zookeeper = zookeeper;
        is_refused(&mut own, 1, cause).await;
    }
    let mut single = own.config(1);
    single.cluster = None;
    let alone = Broker::new(single).unwrap_err();
    assert!(
        alone
            .to_string()
            .contains("belongs to a broker of a cluster"),
        "{alone}"
    );
    own.settings.zookeeper = right;
    own.start(&[1]).await;
    own.settles(1, &[1]).await;
    assert_eq!(own.values(1).await, ["a"]);
}

#[tokio::test]
async fn a_single_brokers_directory_is_sent_to_the_join_command() {
    let mut cluster = Cluster::empty(settings(LONG));
    TestBroker::start_on(cluster.folder(1), |_| {})
        .await
        .stop()
        .await;
    let error = Broker::new(cluster.config(1)).unwrap_err();
    assert!(
        error.to_string().contains("logferry cluster join"),
        "{error}"
    );
}

#[tokio::test]
async fn the_data_of_apache_kafka_is_left_alone() {
    let mut cluster = Cluster::empty(settings(LONG));
    let ensemble = Ensemble {
        address: cluster.settings.zookeeper.clone(),
        session_timeout: LONG,
        login: None,
        tls: None,
    };
    let (zk, options) = (
        ensemble.connect().await.unwrap(),
        ensemble.options(CreateMode::Persistent),
    );
    let root = zk.clone().chroot("/").unwrap();
    root.mkdir(&format!("{}/cluster", zk.path()), &options)
        .await
        .unwrap();
    zk.create(
        "/cluster/id",
        br#"{"version":"1","id":"zT2mUQ0FQ0mUq3Zk1bq9xw"}"#,
        &options,
    )
    .await
    .unwrap();
    is_refused(&mut cluster, 1, "holds the data of Apache Kafka").await;
    assert_eq!(zk.list_children("/").await.unwrap(), ["cluster"]);
}

#[tokio::test]
async fn wrong_credentials_are_named_and_right_ones_work() {
    let digest_users = vec![("brokers".to_owned(), "right".to_owned())];
    let zookeeper = ZooKeeper::start(&ZooKeeperOptions {
        digest_users,
        ..ZooKeeperOptions::default()
    })
    .unwrap();
    let file = tempfile::NamedTempFile::new().unwrap();
    let mut cluster = Cluster::empty(ClusterConfig {
        zookeeper: format!("{}/logferry", zookeeper.address()),
        zookeeper_user: Some("brokers".to_owned()),
        zookeeper_password_file: Some(file.path().to_owned()),
        ..settings(LONG)
    });
    fs::write(file.path(), "wrong\n").unwrap();
    is_refused(&mut cluster, 1, "ZooKeeper denies access").await;
    let login = (
        cluster.settings.zookeeper_user.take(),
        cluster.settings.zookeeper_password_file.take(),
    );
    is_refused(&mut cluster, 1, "ZooKeeper denies access").await;
    (
        cluster.settings.zookeeper_user,
        cluster.settings.zookeeper_password_file,
    ) = login;
    fs::write(file.path(), "right\r\n").unwrap();
    cluster.start(&[1]).await;
    assert_eq!(cluster.create(ORDERS, &[1], &[]).await.0, "NONE");
    cluster.settles(1, &[1]).await;
}

#[test]
fn wrong_settings_name_their_keys() {
    let keys = |listen: &str, cluster: ClusterConfig| {
        let mut config = BrokerConfig::default();
        config.listen = listen.to_owned();
        config.cluster = Some(cluster);
        let problems = config.validate().err().unwrap_or_default();
        problems
            .into_iter()
            .map(|problem| problem.key)
            .collect::<Vec<_>>()
    };
    let at = |zookeeper: &str| ClusterConfig {
        zookeeper: zookeeper.to_owned(),
        ..ClusterConfig::default()
    };
    assert_eq!(keys("a:1", at(" zk1:2181, zk2:2181/logferry/ ")), [""; 0]);
    for wrong in ["", "zk1", "zk1:2181;zk2:2181", "/logferry"] {
        assert_eq!(keys("a:1", at(wrong)), ["cluster.zookeeper"], "{wrong}");
    }
    assert_eq!(keys("0.0.0.0:1", at("zk:1")), ["advertised"]);
    assert_eq!(
        keys(
            "a:1",
            ClusterConfig {
                listener: Some("none".to_owned()),
                ..at("zk:1")
            }
        ),
        ["cluster.listener"]
    );
    assert_eq!(
        keys(
            "a:1",
            ClusterConfig {
                zookeeper_user: Some("u".to_owned()),
                ..at("zk:1")
            }
        ),
        ["cluster.zookeeper_user"]
    );
}
