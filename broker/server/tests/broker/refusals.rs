//! Requests that the broker cannot fulfil get the codes that Kafka's clients expect.

use broker_protocol::messages::{
    AlterClientQuotasRequest, AlterUserScramCredentialsRequest, CreateAclsRequest,
    DeleteAclsRequest, DescribeAclsRequest, DescribeClientQuotasRequest, DescribeClusterRequest,
    DescribeUserScramCredentialsRequest, FindCoordinatorRequest, InitProducerIdRequest, Message,
    Request,
};

use crate::support::{TestBroker, Wire, name};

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
    assert_eq!(codes, [114, 115, 35, 42, 42, 42]);
}

/// The errors in the response to the newest version of a request.
async fn errors<R: Request>(wire: &mut Wire, edit: impl FnOnce(&mut R)) -> Vec<&'static str> {
    let (mut request, mut errors) = (R::default(), Vec::new());
    edit(&mut request);
    let answer = wire.call(&request, R::MAX_VERSION).await;
    answer.error_codes(&mut |code| errors.extend((code != 0).then(|| name(code))));
    errors
}

fn one<T: Default>() -> Vec<T> {
    vec![T::default()]
}

#[tokio::test]
async fn acls_quotas_and_users_are_answered_as_by_a_kafka_without_them() {
    let broker = TestBroker::start().await;
    let wire = &mut broker.connect().await;
    let found = errors::<DescribeAclsRequest>(wire, |_| {}).await;
    assert_eq!(found, ["SECURITY_DISABLED"]);
    let found = errors::<CreateAclsRequest>(wire, |request| request.creations = one()).await;
    assert_eq!(found, ["SECURITY_DISABLED"]);
    let found = errors::<DeleteAclsRequest>(wire, |request| request.filters = one()).await;
    assert_eq!(found, ["SECURITY_DISABLED"]);
    let found = errors::<DescribeClientQuotasRequest>(wire, |_| {}).await;
    assert_eq!(found, [""; 0]);
    let found = errors::<AlterClientQuotasRequest>(wire, |request| request.entries = one()).await;
    assert_eq!(found, ["POLICY_VIOLATION"]);
    let found = errors::<DescribeUserScramCredentialsRequest>(wire, |_| {}).await;
    assert_eq!(found, [""; 0]);
    let found =
        errors::<DescribeUserScramCredentialsRequest>(wire, |request| request.users = Some(one()))
            .await;
    assert_eq!(found, ["RESOURCE_NOT_FOUND"]);
    let found =
        errors::<AlterUserScramCredentialsRequest>(wire, |request| request.upsertions = one())
            .await;
    assert_eq!(found, ["POLICY_VIOLATION"]);
}
