//! The settings of brokers that change through Kafka's API: the defaults of topics, and the throttles of moves.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// Values by Kafka's name for a broker's setting.
pub(crate) type SettingValues = BTreeMap<String, String>;

/// The bytes per second that a broker sends to the throttled replicas of other brokers.
pub(crate) const LEADER_RATE: &str = "leader.replication.throttled.rate";
/// The bytes per second that a broker fetches for its throttled replicas.
pub(crate) const FOLLOWER_RATE: &str = "follower.replication.throttled.rate";
/// The bytes per second that a broker copies between its disks.
pub(crate) const DISK_RATE: &str = "replica.alter.log.dirs.io.max.bytes.per.second";
pub(crate) const RATES: [&str; 3] = [FOLLOWER_RATE, LEADER_RATE, DISK_RATE];

/// The brokers for which a setting holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SettingScope {
    Cluster,
    Broker(i32),
}

/// The stored settings. A broker's own value precedes the cluster's, which precedes its configuration file.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct DynamicSettings {
    cluster: SettingValues,
    brokers: BTreeMap<i32, SettingValues>,
}

impl DynamicSettings {
    pub(crate) fn is_empty(&self) -> bool {
        self.cluster.is_empty() && self.brokers.is_empty()
    }

    fn of(&self, scope: SettingScope) -> Option<&SettingValues> {
        match scope {
            SettingScope::Cluster => Some(&self.cluster),
            SettingScope::Broker(id) => self.brokers.get(&id),
        }
    }

    /// Returns the values that were set for exactly this scope.
    pub(crate) fn values(&self, scope: SettingScope) -> SettingValues {
        self.of(scope).cloned().unwrap_or_default()
    }

    /// Returns the value that was set for exactly this scope.
    pub(crate) fn get(&self, scope: SettingScope, name: &str) -> Option<&str> {
        self.of(scope)?.get(name).map(String::as_str)
    }

    /// Returns the value that holds for a broker, if any was set.
    pub(crate) fn in_effect(&self, broker: i32, name: &str) -> Option<&str> {
        self.get(SettingScope::Broker(broker), name)
            .or_else(|| self.get(SettingScope::Cluster, name))
    }

    /// Returns one of a broker's [`RATES`].
    pub(crate) fn rate(&self, broker: i32, name: &str) -> Option<u64> {
        self.in_effect(broker, name)?.parse().ok()
    }

    /// Iterates over the values that a setting has in any scope.
    pub(crate) fn all_values(&self, name: &str) -> impl Iterator<Item = &String> {
        let scopes = self.brokers.values().chain([&self.cluster]);
        scopes.filter_map(move |values| values.get(name))
    }

    /// Keeps the settings for whose name and value `is_kept` holds.
    pub(crate) fn retain(&mut self, is_kept: impl Fn(&str, &str) -> bool) {
        for values in self.brokers.values_mut().chain([&mut self.cluster]) {
            values.retain(|name, value| is_kept(name, value));
        }
    }

    pub(crate) fn replace(&mut self, scope: SettingScope, values: SettingValues) {
        match scope {
            SettingScope::Cluster => self.cluster = values,
            SettingScope::Broker(id) if values.is_empty() => drop(self.brokers.remove(&id)),
            SettingScope::Broker(id) => drop(self.brokers.insert(id, values)),
        }
    }
}
