//! `DescribeAcls` (key 29): lists the ACLs that match a filter.

use super::prelude::*;

api! {
    DescribeAcls = 29, versions 1..=3, flexible 2..,
    DescribeAclsRequest => DescribeAclsResponse;

    /// Lists the ACLs that match a filter.
    pub struct DescribeAclsRequest {
        /// Kind of resource.
        resource_type_filter: i8 [..],
        /// Name of the resource, null for any.
        resource_name_filter: Option<ByteString> [..] nullable,
        /// Kind of match of the name.
        pattern_type_filter: i8 [..] = 3,
        /// The principal, null for any.
        principal_filter: Option<ByteString> [..] nullable,
        /// The host, null for any.
        host_filter: Option<ByteString> [..] nullable,
        /// Kafka's number of the operation.
        operation: i8 [..],
        /// 1 matches any, 2 denies, 3 allows.
        permission_type: i8 [..],
    }

    /// The response to [`DescribeAclsRequest`].
    pub struct DescribeAclsResponse {
        /// The time that the request was throttled by a quota, in milliseconds.
        throttle_time_ms: i32 [..],
        /// Error code, 0 for none.
        error_code: i16 [..],
        /// The error message.
        error_message: Option<ByteString> [..] nullable,
        /// The resources.
        resources: Vec<DescribeAclsResource> [..],
    }

    /// One resource.
    pub struct DescribeAclsResource {
        /// Kind of resource.
        resource_type: i8 [..],
        /// Name of the resource.
        resource_name: ByteString [..],
        /// 3 for a literal name, 4 for a prefix.
        pattern_type: i8 [..] = 3,
        /// Its ACLs.
        acls: Vec<AclDescription> [..],
    }

    /// One ACL.
    pub struct AclDescription {
        /// The principal.
        principal: ByteString [..],
        /// The client's host.
        host: ByteString [..],
        /// Kafka's number of the operation.
        operation: i8 [..],
        /// 1 matches any, 2 denies, 3 allows.
        permission_type: i8 [..],
    }
}
