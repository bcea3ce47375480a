//! `DescribeCluster` 0–2: the live brokers, of which none is fenced. There are no separate controllers to ask for.

use broker_protocol::{
    ErrorCode,
    messages::{
        DescribeClusterRequest, DescribeClusterResponse, describe_cluster::DescribeClusterBroker,
    },
};

use super::{Context, Resource};

/// Endpoints of brokers, as opposed to controllers.
const BROKERS: i8 = 1;
const CONTROLLERS: i8 = 2;

pub(super) fn handle(
    context: &Context<'_>,
    DescribeClusterRequest {
        endpoint_type,
        include_cluster_authorized_operations: wants,
        ..
    }: DescribeClusterRequest,
) -> DescribeClusterResponse {
    if endpoint_type != BROKERS {
        let (code, message) = match endpoint_type {
            CONTROLLERS => (
                ErrorCode::MismatchedEndpointType,
                "this broker has no separate controllers",
            ),
            _ => (ErrorCode::UnsupportedEndpointType, "unknown endpoint type"),
        };
        return DescribeClusterResponse {
            error_code: code.code(),
            error_message: Some(message.into()),
            endpoint_type,
            ..DescribeClusterResponse::default()
        };
    }
    let layout = context.layout();
    let brokers = layout.nodes.into_iter().map(|node| DescribeClusterBroker {
        broker_id: node.id,
        host: node.host.into(),
        port: node.port,
        rack: node.rack.map(Into::into),
        ..DescribeClusterBroker::default()
    });
    DescribeClusterResponse {
        error_message: None,
        cluster_id: context.broker.topics.cluster_id().into(),
        controller_id: layout.controller,
        brokers: brokers.collect(),
        cluster_authorized_operations: context.operations(wants, Resource::Cluster),
        ..DescribeClusterResponse::default()
    }
}
