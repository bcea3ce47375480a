//! Requests that the broker cannot fulfil get the codes that Kafka's clients expect.

use broker_protocol::messages::{
    CreateAclsRequest, DeleteAclsRequest, DescribeAclsRequest, DescribeClusterRequest,
    FindCoordinatorRequest, InitProducerIdRequest,
};

use crate::support::{TestBroker, errors, name};

#[tokio::test]
async fn a_producer_id_that_cannot_be_stored_is_load_in_progress() {
    let broker = TestBroker::start().await;
    let mut wire = broker.connect().await;
    let obstacle = broker.folder.path().join("data/topics.new");
    std::fs::create_dir(&obstacle).unwrap();
    let request = InitProducerIdRequest {
        transactional_id: None,
        ..InitProducerIdRequest::default()
    };
    assert_eq!(
        name(wire.call(&request, 4).await.error_code),
        "COORDINATOR_LOAD_IN_PROGRESS"
    );
    std::fs::remove_dir(&obstacle).unwrap();
    assert_eq!(name(wire.call(&request, 4).await.error_code), "NONE");
}

#[tokio::test]
async fn wrong_endpoint_types_key_types_and_ids_get_kafkas_codes() {
    let broker = TestBroker::start().await;
    let mut wire = broker.connect().await;
    let mut codes = Vec::new();
    for endpoint_type in [2, 3] {
        let request = DescribeClusterRequest {
            endpoint_type,
            ..DescribeClusterRequest::default()
        };
        codes.push(wire.call(&request, 1).await.error_code);
    }
    for key_type in [1, 2, 9] {
        let request = FindCoordinatorRequest {
            key_type,
            key: "key".into(),
            ..FindCoordinatorRequest::default()
        };
        codes.push(wire.call(&request, 3).await.error_code);
    }
    let empty = InitProducerIdRequest {
        transactional_id: Some("".into()),
        ..InitProducerIdRequest::default()
    };
    codes.push(wire.call(&empty, 4).await.error_code);
    assert_eq!(codes, [114, 115, 0, 42, 42, 42]);
}

fn one<T: Default>() -> Vec<T> {
    vec![T::default()]
}

#[tokio::test]
async fn acls_are_off_by_default() {
    let broker = TestBroker::start().await;
    let wire = &mut broker.connect().await;
    let found = errors::<DescribeAclsRequest>(wire, |_| {}).await;
    assert_eq!(found, ["SECURITY_DISABLED"]);
    let found = errors::<CreateAclsRequest>(wire, |request| request.creations = one()).await;
    assert_eq!(found, ["SECURITY_DISABLED"]);
    let found = errors::<DeleteAclsRequest>(wire, |request| request.filters = one()).await;
    assert_eq!(found, ["SECURITY_DISABLED"]);
}
