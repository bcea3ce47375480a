//! `AlterClientQuotas` (key 49): changes quotas.

use super::prelude::*;

api! {
    AlterClientQuotas = 49, versions 0..=1, flexible 1..,
    AlterClientQuotasRequest => AlterClientQuotasResponse;

    /// Changes quotas.
    pub struct AlterClientQuotasRequest {
        /// The changes.
        entries: Vec<EntryData> [..],
        /// True to validate the request without applying it.
        validate_only: bool [..],
    }

    /// The response to [`AlterClientQuotasRequest`].
    pub struct AlterClientQuotasResponse {
        /// The time that the request was throttled by a quota, in milliseconds.
        throttle_time_ms: i32 [..],
        /// The outcomes.
        entries: Vec<QuotaEntryResult> [..],
    }

    /// The changes of one entity.
    pub struct EntryData {
        /// The entity.
        entity: Vec<EntityData> [..],
        /// Its changes.
        ops: Vec<OpData> [..],
    }

    /// One part of an entity.
    pub struct EntityData {
        /// `user`, `client-id` or `ip`.
        entity_type: ByteString [..],
        /// The name, null for the default.
        entity_name: Option<ByteString> [..] nullable,
    }

    /// One change.
    pub struct OpData {
        /// Name of the quota.
        key: ByteString [..],
        /// The limit.
        value: f64 [..],
        /// True if the quota is removed.
        remove: bool [..],
    }

    /// The outcome for one entity; a second `EntryData` in Kafka.
    pub struct QuotaEntryResult {
        /// Error code, 0 for none.
        error_code: i16 [..],
        /// The error message.
        error_message: Option<ByteString> [..] nullable,
        /// The entity.
        entity: Vec<EntityData> [..],
    }
}
