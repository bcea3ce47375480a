//! `CreateAcls` (key 30): adds ACLs.

use super::prelude::*;

api! {
    CreateAcls = 30, versions 1..=3, flexible 2..,
    CreateAclsRequest => CreateAclsResponse;

    /// Adds ACLs.
    pub struct CreateAclsRequest {
        /// The ACLs.
        creations: Vec<AclCreation> [..],
    }

    /// The response to [`CreateAclsRequest`].
    pub struct CreateAclsResponse {
        /// The time that the request was throttled by a quota, in milliseconds.
        throttle_time_ms: i32 [..],
        /// The outcomes, in the order of the request.
        results: Vec<AclCreationResult> [..],
    }

    /// One ACL.
    pub struct AclCreation {
        /// Kind of resource.
        resource_type: i8 [..],
        /// Name of the resource.
        resource_name: ByteString [..],
        /// 3 for a literal name, 4 for a prefix.
        resource_pattern_type: i8 [..] = 3,
        /// The principal.
        principal: ByteString [..],
        /// The client's host.
        host: ByteString [..],
        /// Kafka's number of the operation.
        operation: i8 [..],
        /// 1 matches any, 2 denies, 3 allows.
        permission_type: i8 [..],
    }

    /// The outcome for one ACL.
    pub struct AclCreationResult {
        /// Error code, 0 for none.
        error_code: i16 [..],
        /// The error message.
        error_message: Option<ByteString> [..] nullable,
    }
}
