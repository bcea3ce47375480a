//! `DescribeCluster` (key 60): brokers and controller, without topics.

use super::prelude::*;

api! {
    DescribeCluster = 60, versions 0..=2, flexible 0..,
    DescribeClusterRequest => DescribeClusterResponse;

    /// Requests the cluster.
    pub struct DescribeClusterRequest {
        /// True to list the authorized operations on the cluster.
        include_cluster_authorized_operations: bool [..],
        /// 1 for brokers, 2 for controllers.
        endpoint_type: i8 [1..] = 1,
        /// True to list brokers that are fenced.
        include_fenced_brokers: bool [2..],
    }

    /// The cluster.
    pub struct DescribeClusterResponse {
        /// The time that the request was throttled by a quota, in milliseconds.
        throttle_time_ms: i32 [..],
        /// Error code, 0 for none.
        error_code: i16 [..],
        /// The error message.
        error_message: Option<ByteString> [..] nullable = None,
        /// The value from the request.
        endpoint_type: i8 [1..] = 1,
        /// Cluster id.
        cluster_id: ByteString [..],
        /// Node id of the controller, −1 when unknown.
        controller_id: i32 [..] = -1,
        /// The brokers.
        brokers: Vec<DescribeClusterBroker> [..],
        /// Bit set of the authorized operations on the cluster.
        cluster_authorized_operations: i32 [..] = i32::MIN,
    }

    /// A broker.
    pub struct DescribeClusterBroker {
        /// Node id.
        broker_id: i32 [..],
        /// Host name.
        host: ByteString [..],
        /// TCP port.
        port: i32 [..],
        /// Rack, null when none is configured.
        rack: Option<ByteString> [..] nullable = None,
        /// True if it is fenced.
        is_fenced: bool [2..],
    }
}
