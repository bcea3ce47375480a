//! `IncrementalAlterConfigs` 0–1: sets and deletes settings of a topic or of brokers, appends to lists and subtracts from them.
//!
//! As in Apache Kafka, appending to an unset list starts from the default of the configuration file, duplicates are not added, and
//! deleting an unset value succeeds. Deviations: see `alter_configs`; deleting `logferry.mirror` promotes a
//! copy, and setting it demotes a topic.

use std::sync::Arc;

use broker_protocol::{
    ByteString, ErrorCode, TopicName,
    messages::{
        IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse,
        incremental_alter_configs::{AlterConfigsResourceResponse, AlterableConfig},
    },
};

use super::{
    Context, Operation, alter_broker_configs,
    alter_configs::{ConfigEntry, ConfigTarget, change, check, duplicates},
    describe_configs::{BROKER, TOPIC},
    refusal::{Refusal, outcome},
};
use crate::{
    cluster::topic_config::{self, ConfigKey, ConfigType, MIRROR, Overrides},
    config::{BrokerConfig, dynamic::SettingValues},
    mirrored::{self, MirrorAction},
};

/// Kafka's operation codes.
const SET: i8 = 0;
const DELETE: i8 = 1;
const APPEND: i8 = 2;
const SUBTRACT: i8 = 3;

pub(super) async fn handle(
    context: &Context<'_>,
    request: IncrementalAlterConfigsRequest,
) -> IncrementalAlterConfigsResponse {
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
            Ok(())
                if resource
                    .configs
                    .iter()
                    .any(|change| &*change.name == MIRROR) =>
            {
                change_mirror(context, &target, &resource.configs).await
            }
            Ok(()) if target.kind == BROKER => {
                let config = Arc::clone(&context.broker.config);
                let edit = move |old| apply_to_broker(&config, old, &resource.configs);
                alter_broker_configs::change(context, &target, edit).await
            }
            Ok(()) => {
                let changes = resource.configs;
                let edit =
                    move |config: &BrokerConfig, old: &Overrides| apply_all(config, old, &changes);
                change(context, &target, edit).await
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
    IncrementalAlterConfigsResponse {
        responses,
        ..IncrementalAlterConfigsResponse::default()
    }
}

impl ConfigEntry for AlterableConfig {
    fn name(&self) -> &ByteString {
        &self.name
    }

    fn lacks_value(&self) -> bool {
        self.value.is_none() && self.config_operation != DELETE
    }
}

/// Promotes a topic when its mirror setting is deleted, or demotes it when the setting is set.
async fn change_mirror(
    context: &Context<'_>,
    target: &ConfigTarget,
    changes: &[AlterableConfig],
) -> Result<(), Refusal> {
    let [change] = changes else {
        let message = format!(
            "{MIRROR} cannot be changed together with other settings: it promotes or demotes the topic"
        );
        return Err((ErrorCode::InvalidConfig, message));
    };
    let refuse = |message: String| Err((ErrorCode::InvalidConfig, message));
    let topic = context.topic(&target.name, Operation::AlterConfigs).ok();
    if target.kind != TOPIC {
        return refuse(format!("only a topic has the setting {MIRROR}"));
    }
    let source = match (change.config_operation, &change.value) {
        (DELETE, _) if topic.is_some_and(|topic| topic.mirror.is_none()) => return Ok(()),
        (DELETE, _) => None,
        (SET, Some(cluster_id)) => Some(cluster_id.to_string()),
        _ => return refuse(format!("{MIRROR} must be set to a cluster id, or deleted")),
    };
    let name = TopicName::try_from(target.name.clone())
        .map_err(|error| (ErrorCode::InvalidTopicException, error.to_string()))?;
    let action = if source.is_some() {
        MirrorAction::Demote
    } else {
        MirrorAction::Promote
    };
    let allowed = context.caller().check(&context.broker.mirrors, action);
    allowed.map_err(|error| (error.error_code(), error.to_string()))?;
    if target.validate_only {
        return Ok(());
    }
    let changed = match source {
        None => mirrored::promote(&context.broker.mirrors, name).await,
        Some(cluster_id) => mirrored::demote(&context.broker.mirrors, name, cluster_id).await,
    };
    changed.map_err(|error| (error.error_code(), error.to_string()))
}

fn apply_all(
    config: &BrokerConfig,
    old: &Overrides,
    changes: &[AlterableConfig],
) -> Result<Overrides, Refusal> {
    let mut overrides = old.clone();
    for change in changes {
        let name = &*change.name;
        match next_value(config, topic_config::key(name), old.get(name), change)? {
            Some(value) => overrides
                .set(name, &value)
                .map_err(|message| (ErrorCode::InvalidConfig, message))?,
            None => overrides.remove(name),
        }
    }
    Ok(overrides)
}

fn apply_to_broker(
    config: &BrokerConfig,
    mut values: SettingValues,
    changes: &[AlterableConfig],
) -> Result<SettingValues, Refusal> {
    for change in changes {
        let name = &*change.name;
        let old = values.remove(name);
        let next = next_value(
            config,
            topic_config::topic_key(name),
            old.as_deref(),
            change,
        )?;
        values.extend(next.map(|value| (name.to_owned(), value)));
    }
    Ok(values)
}

/// Returns a setting's value after a change, or `None` if the change deletes it.
fn next_value(
    config: &BrokerConfig,
    key: Option<&ConfigKey>,
    old: Option<&str>,
    change: &AlterableConfig,
) -> Result<Option<String>, Refusal> {
    let name = &*change.name;
    let given = change.value.as_deref().unwrap_or_default();
    match change.config_operation {
        SET => Ok(Some(given.to_owned())),
        DELETE => Ok(None),
        APPEND | SUBTRACT => {
            let key = key
                .filter(|key| key.kind() == ConfigType::List)
                .ok_or_else(|| {
                    let message =
                        format!("cannot append to or subtract from {name}: it is not a list");
                    (ErrorCode::InvalidConfig, message)
                })?;
            let current = old.map_or_else(|| key.default(config), str::to_owned);
            Ok(Some(combine(
                &current,
                given,
                change.config_operation == APPEND,
            )))
        }
        other => {
            let message = format!("unknown operation {other} for {name}: expected 0 to 3");
            Err((ErrorCode::InvalidRequest, message))
        }
    }
}

/// Adds missing items to a list, or removes items from it.
fn combine(current: &str, given: &str, append: bool) -> String {
    let words = |list| str::split(list, ',').map(str::trim);
    let mut combined: Vec<&str> = words(current).filter(|word| !word.is_empty()).collect();
    for word in words(given) {
        if !append {
            combined.retain(|have| *have != word);
        } else if !combined.contains(&word) {
            combined.push(word);
        }
    }
    combined.join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn change(name: &'static str, operation: i8, value: Option<&'static str>) -> AlterableConfig {
        AlterableConfig {
            name: name.into(),
            config_operation: operation,
            value: value.map(Into::into),
        }
    }

    fn changed(old: &[(&str, &str)], change: AlterableConfig) -> Result<Overrides, Refusal> {
        let old = Overrides::of(old.iter().map(|(name, value)| (*name, Some(*value)))).unwrap();
        apply_all(&BrokerConfig::default(), &old, &[change])
    }

    fn policy(old: &[(&str, &str)], operation: i8, value: &'static str) -> String {
        let changed = changed(old, change("cleanup.policy", operation, Some(value))).unwrap();
        changed.get("cleanup.policy").unwrap().to_owned()
    }

    #[test]
    fn lists_are_appended_to_and_subtracted_from() {
        assert_eq!(policy(&[], APPEND, "compact"), "delete,compact");
        assert_eq!(policy(&[], APPEND, "delete"), "delete");
        assert_eq!(policy(&[], SUBTRACT, "delete"), "");
        let both = [("cleanup.policy", "compact, delete")];
        assert_eq!(policy(&both, SUBTRACT, "delete"), "compact");
        assert_eq!(policy(&both, SUBTRACT, "nothing"), "compact,delete");
    }

    #[test]
    fn changes_that_leave_an_invalid_value_are_refused() {
        for (refused, code) in [
            (change("cleanup.policy", APPEND, Some("shred")), 40),
            (change("retention.ms", APPEND, Some("5")), 40),
            (change("nonsense", APPEND, Some("5")), 40),
            (change("nonsense", SET, Some("5")), 40),
            (change("retention.ms", SET, Some("soon")), 40),
            (change("retention.ms", 7, Some("5")), 42),
        ] {
            let (got, message) = changed(&[], refused.clone()).unwrap_err();
            assert_eq!(got.code(), code, "{refused:?}: {message}");
        }
    }

    #[test]
    fn deleting_needs_no_value_and_nothing_to_delete() {
        let old = [("retention.ms", "5"), ("segment.bytes", "2000")];
        let left = changed(&old, change("retention.ms", DELETE, None)).unwrap();
        assert_eq!(left.get("segment.bytes"), Some("2000"));
        assert_eq!(left.get("retention.ms"), None);
        assert!(changed(&[], change("nonsense", DELETE, None)).is_ok());
    }
}
