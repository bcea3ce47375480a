//! Lists and changes client quotas.

use std::collections::BTreeMap;

use broker_protocol::messages::alter_client_quotas::{EntityData, EntryData, OpData};
use broker_protocol::messages::{
    AlterClientQuotasRequest, AlterClientQuotasResponse, DescribeClientQuotasRequest,
};
use serde::Serialize;

use super::check;
use crate::admin::only;
use crate::client::Client;
use crate::error::Result;
use crate::versions::ANY;

/// The clients that a quota applies to: for `user`, `client-id` or `ip` a name, or `None` for the default.
pub type QuotaEntity = BTreeMap<String, Option<String>>;

/// The quotas of one entity.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[non_exhaustive]
pub struct Quota {
    /// The entity.
    pub entity: QuotaEntity,
    /// The limits by Kafka's keys, such as `producer_byte_rate`.
    pub limits: BTreeMap<String, f64>,
}

impl Client {
    /// Lists all quotas, sorted by entity.
    ///
    /// # Errors
    /// `CLUSTER_AUTHORIZATION_FAILED`; a broker before Kafka 2.6; a timeout.
    pub async fn quotas(&self) -> Result<Vec<Quota>> {
        let response = self.ask(|_| DescribeClientQuotasRequest::default()).await?;
        check::<DescribeClientQuotasRequest>(response.error_code, response.error_message.as_ref())?;
        let mut quotas = Vec::new();
        for entry in response.entries.unwrap_or_default() {
            let entity = entry.entity.iter().map(|part| {
                (
                    part.entity_type.to_string(),
                    part.entity_name.as_deref().map(str::to_owned),
                )
            });
            let limits = entry
                .values
                .iter()
                .map(|limit| (limit.key.to_string(), limit.value));
            quotas.push(Quota {
                entity: entity.collect(),
                limits: limits.collect(),
            });
        }
        quotas.sort_by(|a, b| a.entity.cmp(&b.entity));
        Ok(quotas)
    }

    /// Sets an entity's limits, or removes those that are `None`. With `validate_only`, nothing changes. Idempotent.
    ///
    /// # Errors
    /// `INVALID_REQUEST` for a wrong key, value or entity; otherwise as [`Self::quotas`].
    pub async fn alter_quota(
        &self,
        entity: &QuotaEntity,
        limits: &BTreeMap<String, Option<f64>>,
        validate_only: bool,
    ) -> Result<()> {
        let part = |(kind, name): (&String, &Option<String>)| EntityData {
            entity_type: kind.as_str().into(),
            entity_name: name.as_deref().map(Into::into),
        };
        let change = |(key, limit): (&String, &Option<f64>)| OpData {
            key: key.as_str().into(),
            value: limit.unwrap_or_default(),
            remove: limit.is_none(),
        };
        let request = |_| AlterClientQuotasRequest {
            entries: vec![EntryData {
                entity: entity.iter().map(part).collect(),
                ops: limits.iter().map(change).collect(),
            }],
            validate_only,
        };
        let read = |response: AlterClientQuotasResponse| {
            let result = only(response.entries.first(), "changed quota")?;
            check::<AlterClientQuotasRequest>(result.error_code, result.error_message.as_ref())
        };
        self.on_controller(None, &ANY, request, read).await
    }
}
