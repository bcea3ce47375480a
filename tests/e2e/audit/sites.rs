//! Brokers whose rights, logs and mirrors a test changes.

use std::fs;
use std::path::Path;

use broker_client::protocol::messages::create_acls::AclCreation;
use broker_client::protocol::messages::delete_acls::DeleteAclsFilter;
use broker_client::protocol::messages::{CreateAclsRequest, DeleteAclsRequest};
use broker_client::{ClientConfig, Dialer, Peer};
use rustix::process::Signal;
use test_support::{random_topic, zookeeper};

use super::*;
use crate::harness::assert_success;
use crate::mirror::process::Process;
use crate::mirror::{end_of, wait_for};

/// Settings under which everything is allowed until a topic has ACLs.
pub(crate) const WITH_ACLS: &[(&str, &str)] = &[(
    "LOGFERRY__BROKER__ACLS",
    r#"{enabled=true, super_users=["User:admin"], allow_everyone_if_no_acl_found=true}"#,
)];

/// Operations of ACLs, by Kafka's numbers.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Right {
    Read = 3,
    Write = 4,
    Create = 5,
    Describe = 8,
    DescribeConfigs = 10,
}

const TOPIC: i8 = 2;
const LITERAL: i8 = 3;
const ANY: i8 = 1;
const ALLOW: i8 = 3;

async fn dial(broker: &OurBroker) -> (Dialer, Peer) {
    let dialer = Dialer::new(&ClientConfig::default()).await.unwrap();
    let peer = dialer.dial(&broker.address).await.unwrap();
    (dialer, peer)
}

/// Leaves the tests' user only these rights on a topic.
pub(crate) fn restrict(broker: &OurBroker, topic: &str, rights: &[Right]) {
    open_up(broker, topic);
    let acl = |principal: &str, right: Right| AclCreation {
        resource_type: TOPIC,
        resource_name: topic.into(),
        resource_pattern_type: LITERAL,
        principal: principal.into(),
        host: "*".into(),
        operation: right as i8,
        permission_type: ALLOW,
    };
    let own = rights.iter().map(|right| acl("User:ANONYMOUS", *right));
    let creations = own.chain([acl("User:other", Right::Read)]).collect();
    let response = block_on(async {
        let (_dialer, peer) = dial(broker).await;
        peer.call(CreateAclsRequest { creations }, PATIENCE).await
    });
    assert!(
        response
            .unwrap()
            .results
            .iter()
            .all(|acl| acl.error_code == 0)
    );
}

/// Removes the ACLs of a topic.
pub(crate) fn open_up(broker: &OurBroker, topic: &str) {
    let filters = vec![DeleteAclsFilter {
        resource_type_filter: TOPIC,
        resource_name_filter: Some(topic.into()),
        pattern_type_filter: LITERAL,
        principal_filter: None,
        host_filter: None,
        operation: ANY,
        permission_type: ANY,
    }];
    let response = block_on(async {
        let (_dialer, peer) = dial(broker).await;
        peer.call(DeleteAclsRequest { filters }, PATIENCE).await
    });
    assert_eq!(response.unwrap().filter_results[0].error_code, 0);
}

pub(crate) fn copy_directory(from: &Path, to: &Path) {
    drop(fs::remove_dir_all(to));
    let mut copy = Command::new("cp");
    assert_success(&copy.arg("-a").args([from, to]).output().unwrap());
}

fn stop(broker: &mut OurBroker) {
    broker.signal(Signal::TERM);
    assert_eq!(broker.exit_code(), Some(0), "{}", broker.log());
}

/// Stops a broker, does something to its data directory, and starts it again.
fn while_stopped(broker: &mut OurBroker, act: impl FnOnce(&Path)) {
    stop(broker);
    act(&broker.folder().join("data"));
    broker.start_again();
    wait_for(broker, "t", 0, 0);
}

pub(crate) fn back_up(broker: &mut OurBroker) {
    while_stopped(broker, |data| {
        copy_directory(data, &data.with_file_name("backup"));
    });
}

pub(crate) fn restore(broker: &mut OurBroker) {
    while_stopped(broker, |data| {
        copy_directory(&data.with_file_name("backup"), data);
    });
}

pub(crate) fn recreate(broker: &OurBroker, topic: &str) {
    assert_success(&broker.topics(&["delete", topic]));
    broker.create_topic(topic, 1, &["retention.ms=-1"]);
}

/// Deletes all records of a topic, as retention does.
pub(crate) fn expire(broker: &OurBroker, topic: &str) {
    block_on(async {
        let client = connect(&broker.address).await;
        let topic = topic.parse().unwrap();
        client.delete_records(&topic, 0, -1).await.unwrap();
    });
}

/// A cluster of one broker with a copy of `t`. As a cluster, it stamps its own leader epochs on the copy.
pub(crate) struct Offline {
    pub(crate) broker: OurBroker,
    live: String,
    mirror: Option<Process>,
}

impl Offline {
    pub(crate) fn start(live: &OurBroker) -> Self {
        let chroot = format!("{}/{}", zookeeper().address(), random_topic("audit"));
        let cluster =
            format!("{{zookeeper={chroot:?}, replication_factor=1, offsets_partitions=1}}");
        let mut offline = Self {
            broker: OurBroker::start_with(&[("LOGFERRY__BROKER__CLUSTER", &cluster)]),
            live: live.address.clone(),
            mirror: None,
        };
        offline.start_mirror();
        offline
    }

    fn start_mirror(&mut self) {
        block_on(async { drop(connect(&self.broker.address).await) });
        self.mirror = Some(Process::start(&self.live, &self.broker.address, &["t"], ""));
        self.settle();
    }

    /// Returns a job that loads the copy, and audits it from the live cluster on.
    pub(crate) fn job(&self) -> Job {
        let upstream = format!(
            "[[audit.upstream]]\nname = 'dc1'\nbrokers = ['{}']\n",
            self.live
        );
        job(&self.broker, &upstream)
    }

    /// Restarts the broker, and then runs the mirror or lets the copy lag.
    pub(crate) fn roll(&mut self, is_mirroring: bool) {
        self.mirror = None;
        while_stopped(&mut self.broker, |_| {});
        if is_mirroring {
            self.start_mirror();
        }
    }

    /// Waits until the copy has all that it will get.
    pub(crate) fn settle(&self) {
        if self.mirror.is_some() {
            wait_for(&self.broker, "t", 0, end_of(&self.live, "t", 0));
        }
    }
}
