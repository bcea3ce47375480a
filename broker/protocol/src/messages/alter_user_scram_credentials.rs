//! `AlterUserScramCredentials` (key 51): changes SCRAM users.

use super::prelude::*;

api! {
    AlterUserScramCredentials = 51, versions 0..=0, flexible 0..,
    AlterUserScramCredentialsRequest => AlterUserScramCredentialsResponse;

    /// Changes SCRAM users.
    pub struct AlterUserScramCredentialsRequest {
        /// Credentials to delete.
        deletions: Vec<ScramCredentialDeletion> [..],
        /// Credentials to set.
        upsertions: Vec<ScramCredentialUpsertion> [..],
    }

    /// The response to [`AlterUserScramCredentialsRequest`].
    pub struct AlterUserScramCredentialsResponse {
        /// The time that the request was throttled by a quota, in milliseconds.
        throttle_time_ms: i32 [..],
        /// One result per user.
        results: Vec<AlterUserScramCredentialsResult> [..],
    }

    /// A credential to delete.
    pub struct ScramCredentialDeletion {
        /// Name of the user.
        name: ByteString [..],
        /// 1 for SCRAM-SHA-256, 2 for SCRAM-SHA-512.
        mechanism: i8 [..],
    }

    /// A credential to set.
    pub struct ScramCredentialUpsertion {
        /// Name of the user.
        name: ByteString [..],
        /// 1 for SCRAM-SHA-256, 2 for SCRAM-SHA-512.
        mechanism: i8 [..],
        /// Rounds of hashing.
        iterations: i32 [..],
        /// The salt.
        salt: Bytes [..],
        /// The hashed password.
        salted_password: Bytes [..],
    }

    /// The outcome for one user.
    pub struct AlterUserScramCredentialsResult {
        /// Name of the user.
        user: ByteString [..],
        /// Error code, 0 for none.
        error_code: i16 [..],
        /// The error message.
        error_message: Option<ByteString> [..] nullable,
    }
}
