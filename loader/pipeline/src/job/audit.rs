//! `[audit]`: the settings of `logferry audit` and `logferry wait`. Loads ignore them.

use std::collections::BTreeSet;
use std::path::PathBuf;

use broker_client::audit::{COUNTS_TOPIC, WINDOW, window_ms};
use broker_client::protocol::ids::TopicName;
use broker_client::selection::Selection;
use broker_client::{Rename, SaslConfig, TlsConfig};
use serde::{Deserialize, Serialize};

use crate::quantity::Period;

/// The names of the tiers that every job has, in the order in which records pass them.
pub const OWN_TIERS: [&str; 3] = ["producers", "source", "dataset"];

/// `[audit]`
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[non_exhaustive]
pub struct AuditConfig {
    /// The length of a window: whole seconds that divide an hour. Default 10 min.
    pub window: Period,
    /// The time after a window's end within which its records and counts are expected. Default 5 min.
    pub grace: Period,
    /// The time for which a server that fell silent leaves windows unproven. Default 1 h.
    pub silence: Period,
    /// The age of the oldest window that can be audited. Default 3 days, at most 90.
    pub keep: Period,
    /// The topic of the producers' counts.
    pub counts_topic: String,
    /// Accept records without a server and a sequence, and audit them from the first broker on.
    pub allow_unmarked: bool,
    /// The JSON field with a record's server. Default: the header `logferry.server`.
    pub server_field: Option<String>,
    /// The JSON field with a record's sequence. Default: the header `logferry.sequence`.
    pub sequence_field: Option<String>,
    /// The JSON field with a record's time. Default: the record timestamp.
    pub time_field: Option<String>,
    /// The longest time from an event to its window, for records whose event time the audit cannot read.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_delay: Option<Period>,
    /// The local directory of the audit's state. Default: below `~/.local/state/logferry`.
    pub state: Option<PathBuf>,
    /// The clusters that the source mirrors, directly or not. A topic's original comes before its copies.
    pub upstream: Vec<UpstreamConfig>,
}

/// `[[audit.upstream]]`
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct UpstreamConfig {
    /// The name of its tier in reports.
    pub name: String,
    /// Bootstrap brokers, `host:port`.
    pub brokers: Vec<String>,
    /// Names and patterns of the topics that come from it. Default: all of the job's topics that it has.
    #[serde(default)]
    pub topics: Vec<String>,
    /// The rule that turns its topics' names into the source's, such as `dc1.{topic}`. Default: they are the same.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rename: Option<String>,
    /// True if the cluster is gone. Its counts are then read from their copy in the source.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub lost: bool,
    /// TLS to the brokers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tls: Option<TlsConfig>,
    /// SASL credentials for the brokers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sasl: Option<SaslConfig>,
}

impl Default for AuditConfig {
    fn default() -> Self {
        Self {
            window: Period::from_ms(window_ms(WINDOW).unwrap_or_default()),
            grace: Period::from_ms(300_000),
            silence: Period::from_ms(3_600_000),
            keep: Period::days(3),
            counts_topic: COUNTS_TOPIC.to_owned(),
            allow_unmarked: false,
            server_field: None,
            sequence_field: None,
            time_field: None,
            max_delay: None,
            state: None,
            upstream: Vec::new(),
        }
    }
}

impl UpstreamConfig {
    /// Returns the table with its required keys.
    #[must_use]
    pub const fn new(name: String, brokers: Vec<String>) -> Self {
        Self {
            lost: false,
            name,
            brokers,
            topics: Vec::new(),
            rename: None,
            tls: None,
            sasl: None,
        }
    }
}

impl AuditConfig {
    /// The highest value of [`Self::keep`].
    pub const MAX_KEEP: Period = Period::days(90);

    /// Returns true if it names a field of the records.
    pub(super) const fn has_fields(&self) -> bool {
        self.server_field.is_some() || self.sequence_field.is_some() || self.time_field.is_some()
    }

    /// Returns the mistakes in the table.
    #[must_use]
    pub fn problems(&self) -> Vec<String> {
        let mut problems = Vec::new();
        let mut check =
            |fits: bool, problem: &str| problems.extend((!fits).then(|| problem.to_owned()));
        check(
            window_ms(self.window.as_duration()).is_some(),
            "`audit.window` must be whole seconds that divide an hour, such as 10m",
        );
        check(
            (Period::from_ms(3_600_000)..=Self::MAX_KEEP).contains(&self.keep),
            "`audit.keep` must be between 1h and 90d",
        );
        check(
            self.grace < self.keep,
            "`audit.grace` must be shorter than `audit.keep`",
        );
        check(
            self.silence <= Period::days(90),
            "`audit.silence` must be at most 90d",
        );
        let counts = TopicName::new(&*self.counts_topic).err();
        problems.extend(counts.map(|why| format!("`audit.counts_topic`: {why}")));
        let mut names = BTreeSet::from(OWN_TIERS);
        for UpstreamConfig {
            name,
            brokers,
            topics,
            rename,
            ..
        } in &self.upstream
        {
            if name.is_empty() || !names.insert(name) {
                problems.push(format!(
                    "`audit.upstream`: the name `{name}` is empty, used twice, or one of {}",
                    OWN_TIERS.join(", ")
                ));
            }
            if brokers.is_empty() {
                problems.push(format!("`audit.upstream`: `{name}` has no brokers"));
            }
            if let Some(Err(why)) = rename.as_deref().map(str::parse::<Rename>) {
                problems.push(format!("`audit.upstream`: `rename` of `{name}` {why}"));
            }
            let pattern = Selection::new(topics, &[]).err();
            problems.extend(pattern.map(|why| format!("`audit.upstream`: {why}")));
        }
        problems
    }
}
