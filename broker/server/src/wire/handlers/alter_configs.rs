//! `AlterConfigs` 0–2: replaces all settings of a topic or of brokers; omitted settings revert to their defaults.
//!
//! A change is durable before it is visible, and applies to later appends. Deviations from Apache Kafka:
//! loggers, groups and client metrics have no
//! settings; a state topic refuses settings that would lose its state (`INVALID_CONFIG`).

use std::{collections::HashSet, sync::Arc};

use broker_common::causes::in_full;
use broker_protocol::{
    ByteString, ErrorCode, TopicName,
    messages::{
        AlterConfigsRequest, AlterConfigsResponse,
        alter_configs::{AlterConfigsResourceResponse, AlterableConfig},
    },
};

use super::{
    Context, Operation, alter_broker_configs,
    describe_configs::{BROKER, TOPIC, resource_of},
    refusal::{Refusal, outcome},
};
use crate::{
    cluster::{changes, topic_config::Overrides},
    config::{BrokerConfig, dynamic::SettingValues},
    error::change::ChangeError,
};

pub(super) async fn handle(
    context: &Context<'_>,
    request: AlterConfigsRequest,
) -> AlterConfigsResponse {
    let repeated = duplicates(&request.resources, |one| {
        (one.resource_type, &one.resource_name)
    });
    let mut responses = Vec::with_capacity(request.resources.len());
    for resource in request.resources {
        let target = ConfigTarget {
            kind: resource.resource_type,
            name: resource.resource_name,
            validate_only: request.validate_only,
        };
        let changed = match check(context, &target, &repeated, &resource.configs) {
            Ok(()) if target.kind == BROKER => {
                let named = |config: &AlterableConfig| {
                    (
                        config.name.to_string(),
                        config.value.as_deref().unwrap_or_default().to_owned(),
                    )
                };
                let values: SettingValues = resource.configs.iter().map(named).collect();
                alter_broker_configs::change(context, &target, move |_| Ok(values.clone())).await
            }
            Ok(()) => {
                let configs = resource.configs;
                change(context, &target, move |_, _| replace(&configs)).await
            }
            Err(refusal) => Err(refusal),
        };
        let (error_code, error_message) = outcome(changed);
        responses.push(AlterConfigsResourceResponse {
            error_code,
            error_message,
            resource_type: target.kind,
            resource_name: target.name,
        });
    }
    AlterConfigsResponse {
        responses,
        ..AlterConfigsResponse::default()
    }
}

/// The resource of a change.
pub(super) struct ConfigTarget {
    /// Kafka's resource type.
    pub(super) kind: i8,
    pub(super) name: ByteString,
    /// Validates the change without applying it.
    pub(super) validate_only: bool,
}

/// The parts of a setting that both request types validate: its name, and the presence of a required value.
pub(super) trait ConfigEntry {
    fn name(&self) -> &ByteString;
    fn lacks_value(&self) -> bool;
}

impl ConfigEntry for AlterableConfig {
    fn name(&self) -> &ByteString {
        &self.name
    }

    fn lacks_value(&self) -> bool {
        self.value.is_none()
    }
}

/// The resources that a request names more than once.
pub(super) fn duplicates<R>(
    resources: &[R],
    id: fn(&R) -> (i8, &ByteString),
) -> HashSet<(i8, ByteString)> {
    let mut seen = HashSet::new();
    let repeated = resources.iter().map(id).filter(|id| !seen.insert(*id));
    repeated.map(|(kind, name)| (kind, name.clone())).collect()
}

/// Refuses a client without the right, duplicate resources, duplicate settings and missing values.
pub(super) fn check(
    context: &Context<'_>,
    target: &ConfigTarget,
    repeated: &HashSet<(i8, ByteString)>,
    settings: &[impl ConfigEntry],
) -> Result<(), Refusal> {
    context.require(
        Operation::AlterConfigs,
        resource_of(target.kind, &target.name),
    )?;
    let refuse = |message: String| Err((ErrorCode::InvalidRequest, message));
    if repeated.contains(&(target.kind, target.name.clone())) {
        return refuse("each resource must appear at most once in a request".to_owned());
    }
    let mut seen = HashSet::new();
    for setting in settings {
        if !seen.insert(setting.name()) {
            return refuse(format!("{} is named more than once", setting.name()));
        }
        if setting.lacks_value() {
            return refuse(format!("null value not supported for {}", setting.name()));
        }
    }
    Ok(())
}

/// Replaces a topic's settings with the result of `edit`, which gets the broker's configuration and the topic's own settings.
pub(super) async fn change(
    context: &Context<'_>,
    target: &ConfigTarget,
    edit: impl Fn(&BrokerConfig, &Overrides) -> Result<Overrides, Refusal> + Send + 'static,
) -> Result<(), Refusal> {
    if target.kind != TOPIC {
        let message = format!(
            "resources of type {} have no settings on this broker",
            target.kind
        );
        return Err((ErrorCode::InvalidRequest, message));
    }
    let name = TopicName::try_from(target.name.clone())
        .map_err(|error| (ErrorCode::InvalidTopicException, error.to_string()))?;
    let config = Arc::clone(&context.broker.config);
    let topic = name.clone();
    let edit = move |overrides: &Overrides| {
        let edited = edit(&config, overrides)
            .map_err(|(code, message)| ChangeError::refusal(code, message))?;
        let checked = edited.check_for(topic.as_str(), &config);
        checked.map_err(|message| ChangeError::refusal(ErrorCode::InvalidConfig, message))?;
        Ok(edited)
    };
    let changed = changes::configure(&context.broker.node, name, target.validate_only, edit).await;
    changed.map_err(|error| (error.error_code(), in_full(&error)))
}

fn replace(configs: &[AlterableConfig]) -> Result<Overrides, Refusal> {
    let settings = configs
        .iter()
        .map(|config| (&*config.name, config.value.as_deref()));
    Overrides::of(settings).map_err(|message| (ErrorCode::InvalidConfig, message))
}
