//! `DescribeCluster` 0–2: the live brokers, of which none is fenced. There are no separate controllers to ask for.
//!
//! Kafka's protocol has no field for the faults of running brokers, so a successful response lists them in its message.

use broker_protocol::{
    ErrorCode,
    messages::{
        DescribeClusterRequest, DescribeClusterResponse, describe_cluster::DescribeClusterBroker,
    },
};

use super::{Context, Operation, Resource};

/// Endpoints of brokers, as opposed to controllers.
const BROKERS: i8 = 1;
const CONTROLLERS: i8 = 2;
/// Kafka's limit of a message.
const MAX_MESSAGE_BYTES: usize = 32_767;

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
        error_message: faults(context).map(Into::into),
        cluster_id: context.broker.topics.cluster_id().into(),
        controller_id: layout.controller,
        brokers: brokers.collect(),
        cluster_authorized_operations: context.operations(wants, Resource::Cluster),
        ..DescribeClusterResponse::default()
    }
}

/// Returns one line for each fault in the cluster, if there is any and the user may know.
fn faults(context: &Context<'_>) -> Option<String> {
    let broker = context.broker;
    let mut lines = match &broker.member {
        Some(member) => {
            let view = member.view();
            let brokers = view.brokers.iter();
            Vec::from_iter(brokers.flat_map(|(id, one)| one.node.logferry.faults.describe(*id)))
        }
        None => {
            let faults = broker.topics.dirs().iter().filter_map(|dir| dir.fault());
            let id = broker.config.node_id;
            Vec::from_iter(faults.map(|fault| format!("broker {id} has a full disk; {fault}")))
        }
    };
    let mut bytes = 0;
    lines.retain(|line| {
        bytes += line.len() + 1;
        bytes <= MAX_MESSAGE_BYTES
    });

    (!lines.is_empty()
        && context
            .check(Operation::Describe, Resource::Cluster)
            .is_ok())
    .then(|| lines.join("\n"))
}
