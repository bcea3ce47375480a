//! ACLs in a cluster: one set for all brokers, which a single broker brings along.

use broker_protocol::messages::{DeleteAclsRequest, DescribeAclsRequest};
use broker_server::add_to_cluster;

use super::{Cluster, LONG, settings};
use crate::{
    security::acls::{any_acl, create, topic_acl},
    support::{TestBroker, errors, eventually},
};

fn enable(config: &mut broker_server::BrokerConfig) {
    (config.acls.enabled, config.acls.super_users) = (true, vec!["User:ANONYMOUS".to_owned()]);
}

async fn shows(broker: &TestBroker, names: &[&str]) {
    let request = DescribeAclsRequest {
        resource_type_filter: 1,
        resource_name_filter: None,
        pattern_type_filter: 1,
        principal_filter: None,
        host_filter: None,
        operation: 1,
        permission_type: 1,
    };
    let mut wire = broker.connect().await;
    eventually("the ACLs", async || {
        wire.call(&request, 3)
            .await
            .resources
            .iter()
            .map(|found| &*found.resource_name)
            .eq(names.iter().copied())
            .then_some(())
    })
    .await;
}

#[tokio::test]
async fn every_broker_gets_the_acls_of_a_joined_directory_and_each_change() {
    let mut cluster = Cluster::empty(settings(LONG));
    let single = TestBroker::start_on(cluster.folder(1), enable).await;
    create(&mut single.connect().await, topic_acl("alone", 3, 3)).await;
    single.stop().await;
    add_to_cluster(&cluster.config(1), false).await.unwrap();
    let mut brokers = Vec::new();
    for id in [1, 2] {
        let edit = |config: &mut broker_server::BrokerConfig| {
            cluster.configure(id, config);
            enable(config);
        };
        let folder = if id == 1 {
            std::sync::Arc::clone(&cluster.folders[&1])
        } else {
            tempfile::tempdir().unwrap().into()
        };
        brokers.push(TestBroker::start_on(folder, edit).await);
    }
    shows(&brokers[1], &["alone"]).await;
    let (mut one, mut two) = (brokers[0].connect().await, brokers[1].connect().await);
    tokio::join!(
        create(&mut one, topic_acl("one", 3, 3)),
        create(&mut two, topic_acl("two", 3, 3))
    );
    for broker in &brokers {
        shows(broker, &["alone", "one", "two"]).await;
    }
    assert!(
        errors::<DeleteAclsRequest>(&mut two, |request| request.filters = vec![any_acl()])
            .await
            .is_empty()
    );
    shows(&brokers[0], &[]).await;
}
