//! A setting with each place that gives it a value, as Kafka's synonyms list them (KIP-226).

use crate::{
    cluster::topic_config::{ConfigType, TopicDefaults},
    config::dynamic::SettingScope,
};

/// Kafka's codes for the source of a value.
pub(super) const FROM_TOPIC: i8 = 1;
const FROM_BROKER: i8 = 2;
const FROM_CLUSTER: i8 = 3;
const FROM_FILE: i8 = 4;
pub(super) const FROM_DEFAULT: i8 = 5;

/// The value that one source gives, under the name that the setting has there.
pub(super) struct Layer {
    pub(super) name: &'static str,
    pub(super) value: String,
    pub(super) source: i8,
}

/// One setting.
pub(crate) struct DescribedConfig {
    /// Kafka's name.
    pub(crate) name: &'static str,
    /// Settings that Kafka lacks are described as read-only although they can be changed, because tools that copy a topic's
    /// settings to Kafka leave read-only ones out.
    pub(crate) is_read_only: bool,
    /// The first one is in effect.
    pub(super) layers: Vec<Layer>,
    pub(super) kind: ConfigType,
    pub(super) documentation: String,
}

impl DescribedConfig {
    pub(crate) fn value(&self) -> &str {
        self.layers.first().map_or("", |layer| &layer.value)
    }

    pub(crate) fn source(&self) -> i8 {
        self.layers
            .first()
            .map_or(FROM_DEFAULT, |layer| layer.source)
    }
}

/// Returns the values of a broker's setting that were set through Kafka's API.
pub(super) fn dynamic_layers(
    defaults: &TopicDefaults,
    scope: SettingScope,
    name: &'static str,
) -> Vec<Layer> {
    let own = (scope != SettingScope::Cluster).then_some((scope, FROM_BROKER));
    let scopes = own
        .into_iter()
        .chain([(SettingScope::Cluster, FROM_CLUSTER)]);
    let layers = scopes.filter_map(|(scope, source)| {
        let value = defaults.dynamic.get(scope, name)?.to_owned();
        Some(Layer {
            name,
            value,
            source,
        })
    });
    layers.collect()
}

/// Returns the value of the configuration file if it differs from the default, and then the default.
pub(super) fn fixed_layers(
    name: &'static str,
    of_file: String,
    default: String,
) -> impl Iterator<Item = Layer> {
    let layer = |value, source| Layer {
        name,
        value,
        source,
    };
    let of_file = (of_file != default).then(|| layer(of_file, FROM_FILE));
    of_file.into_iter().chain([layer(default, FROM_DEFAULT)])
}
