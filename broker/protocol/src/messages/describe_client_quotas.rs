//! `DescribeClientQuotas` (key 48): lists quotas.

use super::prelude::*;

api! {
    DescribeClientQuotas = 48, versions 0..=1, flexible 1..,
    DescribeClientQuotasRequest => DescribeClientQuotasResponse;

    /// Lists quotas.
    pub struct DescribeClientQuotasRequest {
        /// The filter.
        components: Vec<ComponentData> [..],
        /// True if entities with further parts are left out.
        strict: bool [..],
    }

    /// The response to [`DescribeClientQuotasRequest`].
    pub struct DescribeClientQuotasResponse {
        /// The time that the request was throttled by a quota, in milliseconds.
        throttle_time_ms: i32 [..],
        /// Error code, 0 for none.
        error_code: i16 [..],
        /// The error message.
        error_message: Option<ByteString> [..] nullable,
        /// The entities with quotas.
        entries: Option<Vec<EntryData>> [..] nullable,
    }

    /// One part of the filter.
    pub struct ComponentData {
        /// `user`, `client-id` or `ip`.
        entity_type: ByteString [..],
        /// 0 matches the name, 1 the default, 2 any name.
        match_type: i8 [..],
        /// The name to match.
        _match: Option<ByteString> [..] nullable,
    }

    /// The quotas of one entity.
    pub struct EntryData {
        /// The entity.
        entity: Vec<EntityData> [..],
        /// Its quotas.
        values: Vec<ValueData> [..],
    }

    /// One part of an entity.
    pub struct EntityData {
        /// `user`, `client-id` or `ip`.
        entity_type: ByteString [..],
        /// The name, null for the default.
        entity_name: Option<ByteString> [..] nullable,
    }

    /// One quota.
    pub struct ValueData {
        /// Name of the quota.
        key: ByteString [..],
        /// The limit.
        value: f64 [..],
    }
}

impl ComponentData {
    /// Returns the name to match exactly, if any.
    pub fn name(&self) -> Option<&str> {
        self._match.as_deref()
    }
}
