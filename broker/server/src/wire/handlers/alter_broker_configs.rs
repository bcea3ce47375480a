//! Changes the settings of a broker or of all brokers, for both `AlterConfigs` and `IncrementalAlterConfigs`.
//!
//! Deviation from Apache Kafka: a name that is not known is refused, and any broker accepts a change for another.

use std::sync::Arc;

use broker_protocol::ErrorCode;

use super::{Context, alter_configs::ConfigTarget, refusal::Refusal};
use crate::{
    access::AccessDocument,
    cluster::topic_config::{CLUSTER_WIDE, checked_values},
    config::dynamic::{SettingScope, SettingValues},
};

/// Returns the scope that a resource's name stands for.
pub(super) fn scope_of(name: &str) -> Result<SettingScope, Refusal> {
    if name.is_empty() {
        return Ok(SettingScope::Cluster);
    }
    let id = name.parse().ok().filter(|id| *id >= 0);
    id.map(SettingScope::Broker).ok_or_else(|| {
        let message =
            format!("{name:?} is not the id of a broker; an empty name means all brokers");
        (ErrorCode::InvalidRequest, message)
    })
}

/// Replaces the values of a scope with the result of `edit`, or changes nothing.
pub(super) async fn change(
    context: &Context<'_>,
    target: &ConfigTarget,
    edit: impl Fn(SettingValues) -> Result<SettingValues, Refusal> + Send + Sync + 'static,
) -> Result<(), Refusal> {
    let scope = scope_of(&target.name)?;
    let config = Arc::clone(&context.broker.config);
    let validate_only = target.validate_only;
    let old_broker = context.broker.member.as_ref().and_then(|member| {
        let view = member.view();
        let (id, _) = view
            .brokers
            .iter()
            .find(|(_, broker)| !broker.node.logferry.reads_broker_settings)?;
        Some(*id)
    });

    let edit = move |document: &mut AccessDocument| {
        let edited = edit(document.broker_settings.values(scope))?;
        if let Some(name) = CLUSTER_WIDE
            .into_iter()
            .find(|name| edited.contains_key(*name))
            && scope != SettingScope::Cluster
        {
            let message =
                format!("{name} must be the same on all brokers; set it with --entity-default");
            return Err((ErrorCode::InvalidConfig, message));
        }

        let checked = checked_values(&config, edited)
            .map_err(|message| (ErrorCode::InvalidRequest, message))?;
        if let Some(id) = old_broker.filter(|_| !checked.is_empty()) {
            let message = format!(
                "broker {id} runs a release before 0.11.0, which cannot read these settings; upgrade it first"
            );
            return Err((ErrorCode::InvalidRequest, message));
        }

        if !validate_only {
            Arc::make_mut(&mut document.broker_settings).replace(scope, checked.clone());
        }
        Ok(checked)
    };
    let values = context.change_rules(edit).await??;

    if !validate_only {
        tracing::info!(principal = ?context.principal.to_string(), ?scope, ?values, "settings of brokers changed");
    }
    Ok(())
}
