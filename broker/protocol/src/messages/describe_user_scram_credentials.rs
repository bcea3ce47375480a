//! `DescribeUserScramCredentials` (key 50): lists SCRAM users.

use super::prelude::*;

api! {
    DescribeUserScramCredentials = 50, versions 0..=0, flexible 0..,
    DescribeUserScramCredentialsRequest => DescribeUserScramCredentialsResponse;

    /// Lists SCRAM users.
    pub struct DescribeUserScramCredentialsRequest {
        /// The users, null or empty for all.
        users: Option<Vec<UserName>> [..] nullable,
    }

    /// The response to [`DescribeUserScramCredentialsRequest`].
    pub struct DescribeUserScramCredentialsResponse {
        /// The time that the request was throttled by a quota, in milliseconds.
        throttle_time_ms: i32 [..],
        /// Error code, 0 for none.
        error_code: i16 [..],
        /// The error message.
        error_message: Option<ByteString> [..] nullable,
        /// The users.
        results: Vec<DescribeUserScramCredentialsResult> [..],
    }

    /// One user of the request.
    pub struct UserName {
        /// Name of the user.
        name: ByteString [..],
    }

    /// One user of the response.
    pub struct DescribeUserScramCredentialsResult {
        /// Name of the user.
        user: ByteString [..],
        /// Error code, 0 for none.
        error_code: i16 [..],
        /// The error message.
        error_message: Option<ByteString> [..] nullable,
        /// The credentials.
        credential_infos: Vec<CredentialInfo> [..],
    }

    /// One credential, without its secret.
    pub struct CredentialInfo {
        /// 1 for SCRAM-SHA-256, 2 for SCRAM-SHA-512.
        mechanism: i8 [..],
        /// Rounds of hashing.
        iterations: i32 [..],
    }
}
