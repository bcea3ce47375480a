//! `DeleteAcls` (key 31): deletes the ACLs that match filters.

use super::prelude::*;

api! {
    DeleteAcls = 31, versions 1..=3, flexible 2..,
    DeleteAclsRequest => DeleteAclsResponse;

    /// Deletes the ACLs that match filters.
    pub struct DeleteAclsRequest {
        /// The filters.
        filters: Vec<DeleteAclsFilter> [..],
    }

    /// The response to [`DeleteAclsRequest`].
    pub struct DeleteAclsResponse {
        /// The time that the request was throttled by a quota, in milliseconds.
        throttle_time_ms: i32 [..],
        /// The outcomes, in the order of the request.
        filter_results: Vec<DeleteAclsFilterResult> [..],
    }

    /// One filter.
    pub struct DeleteAclsFilter {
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

    /// The outcome for one filter.
    pub struct DeleteAclsFilterResult {
        /// Error code, 0 for none.
        error_code: i16 [..],
        /// The error message.
        error_message: Option<ByteString> [..] nullable,
        /// The ACLs that matched.
        matching_acls: Vec<DeleteAclsMatchingAcl> [..],
    }

    /// One ACL that matched.
    pub struct DeleteAclsMatchingAcl {
        /// Error code, 0 for none.
        error_code: i16 [..],
        /// The error message.
        error_message: Option<ByteString> [..] nullable,
        /// Kind of resource.
        resource_type: i8 [..],
        /// Name of the resource.
        resource_name: ByteString [..],
        /// 3 for a literal name, 4 for a prefix.
        pattern_type: i8 [..] = 3,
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
