//! The tables of mirrors in configuration files: `[[mirror]]`, a source, and `[target]`.

use std::collections::{HashMap, HashSet};
use std::num::NonZeroU64;
use std::time::Duration;

use broker_client::protocol::ids::{InvalidTopicName, TopicName};
use broker_client::selection::{BadPattern, fits};
use broker_client::{ClientConfig, Rename, SaslConfig, TlsConfig};
use broker_common::quantity::{Period, deserialize_optional_size};
use broker_server::host_and_port;
use bytesize::ByteSize;
use loader_pipeline::job::StartAt;
use mirror::{LARGEST_BATCH, Selection, Start};
use mirror_targets::{Naming, PATIENCE};
use serde::{Deserialize, Serialize};

/// The timeout of one lookup at a source. The mirror retries failed lookups.
const LOOKUP_DEADLINE: Duration = Duration::from_secs(5);
/// The maximum age of cached leaders in a lookup, which must not exceed the mirror's own refresh interval.
const METADATA_AGE: Duration = Duration::from_secs(1);

/// The topics in which `MirrorMaker` 2 keeps its state, which means nothing in another cluster.
const MIRROR_MAKER_TOPICS: [&str; 2] = ["mm2-*.internal", "*.checkpoints.internal"];

/// One source, `[[mirror]]`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct MirrorSettings {
    /// Bootstrap brokers of the source, each `host:port`.
    pub brokers: Vec<String>,
    /// Names of the topics to copy; `*` matches any characters.
    pub topics: Vec<String>,
    /// Names of topics to leave out. Default: none.
    #[serde(default)]
    pub exclude: Vec<String>,
    /// Deletes records from a copy when its source does; otherwise the copy's own retention applies. Default
    /// true.
    #[serde(default = "yes")]
    pub follow_log_start: bool,
    /// Copies the settings of the source topic. Default true.
    #[serde(default = "yes")]
    pub sync_configs: bool,
    /// The start of a new copy: `earliest` (default), `latest` or an RFC 3339 time.
    #[serde(default)]
    pub start: StartAt,
    /// Ids of the consumer groups to synchronise; `*` matches any characters. Default: none.
    #[serde(default)]
    pub sync_groups: Vec<String>,
    /// The limit of bytes read from the source per second, over all partitions. Default: no limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(deserialize_with = "deserialize_optional_size")]
    pub max_bytes_per_second: Option<ByteSize>,
    /// The [rule](Rename) for the name of each copy, such as `dc1.{topic}`. Default: the source's name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rename: Option<String>,
    /// The age at which copies delete records, whatever their sources do. Default: see `follow_log_start`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retention: Option<Period>,
    /// Lets several processes run this table, of which one copies at a time. Default false.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub standby: bool,
    /// TLS to the source. Without the table: plaintext.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tls: Option<TlsConfig>,
    /// Name and password for the source. Without the table: none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sasl: Option<SaslConfig>,
}

const fn yes() -> bool {
    true
}

impl Naming for MirrorSettings {
    fn name_of_copy(&self, topic: &TopicName) -> Result<TopicName, InvalidTopicName> {
        match self.rename.as_deref().map(str::parse::<Rename>) {
            Some(Ok(rename)) => rename.apply(topic),
            // Reading the file has refused an invalid rule.
            Some(Err(_)) | None => Ok(topic.clone()),
        }
    }

    fn name_at_source(&self, copy: &TopicName) -> Option<TopicName> {
        let rule = self
            .rename
            .as_ref()
            .and_then(|rule| rule.parse::<Rename>().ok());
        let reverted = rule.and_then(|rule| rule.revert(copy));
        reverted.or_else(|| self.name_of_copy(copy).ok().filter(|name| name == copy))
    }
}

impl MirrorSettings {
    /// Returns the defaults.
    #[must_use]
    pub fn new(brokers: Vec<String>, topics: Vec<String>) -> Self {
        Self {
            brokers,
            topics,
            exclude: Vec::new(),
            follow_log_start: true,
            sync_configs: true,
            start: StartAt::default(),
            sync_groups: Vec::new(),
            max_bytes_per_second: None,
            rename: None,
            retention: None,
            standby: false,
            tls: None,
            sasl: None,
        }
    }

    /// Returns the topics to copy. The state of `MirrorMaker` is among them only if `topics` spells it out.
    pub(crate) fn selection(&self) -> Result<Selection, BadPattern> {
        let unnamed = MIRROR_MAKER_TOPICS
            .iter()
            .filter(|state| !self.topics.iter().any(|topic| fits(state, topic)));
        let exclude = self
            .exclude
            .iter()
            .cloned()
            .chain(unnamed.map(ToString::to_string));
        Selection::new(&self.topics, &Vec::from_iter(exclude))
    }

    /// Returns the key and message of each mistake.
    fn problems(&self) -> Vec<(&'static str, String)> {
        let mut problems = Vec::new();
        if let Err(error) = self.client_config().validate() {
            problems.push(("brokers", error.to_string()));
        }
        if self.topics.is_empty() {
            let what = "is empty; name a topic, or \"*\" for all";
            problems.push(("topics", what.to_owned()));
        }
        if let Err(error) = self.selection() {
            problems.push(("topics", error.to_string()));
        }
        if let Some(Err(error)) = self.rename.as_deref().map(str::parse::<Rename>) {
            problems.push(("rename", error.to_string()));
        }
        if self.max_bytes_per_second == Some(ByteSize(0)) {
            let what = "is 0, so nothing would be copied; to pause a topic: logferry mirror pause";
            problems.push(("max_bytes_per_second", what.to_owned()));
        }
        if self.retention.is_some() && !self.sync_configs {
            let what = "needs sync_configs; without that, set follow_log_start = false here, and retention.ms on each copy";
            problems.push(("retention", what.to_owned()));
        }
        if self.retention.is_some_and(|age| age.as_ms() == 0) {
            problems.push((
                "retention",
                "is 0, so every record would be deleted at once; give an age such as \"30d\""
                    .to_owned(),
            ));
        }
        if self.start.is_takeover() {
            let what = "is a consumer group or another loader's position; a copy starts at earliest, latest or a \
                        time such as 2026-11-30T00:00:00Z";
            problems.push(("start", what.to_owned()));
        }
        problems
    }

    /// Returns true if copies delete records when their sources do.
    pub(crate) const fn follows_source(&self) -> bool {
        self.follow_log_start && self.retention.is_none()
    }

    pub(super) fn max_bytes_per_second(&self) -> Option<NonZeroU64> {
        NonZeroU64::new(self.max_bytes_per_second?.as_u64())
    }

    pub(super) fn start(&self) -> Start {
        match &self.start {
            StartAt::Latest => Start::Latest,
            StartAt::Time(time) => Start::Time(time.as_millisecond()),
            _ => Start::Earliest,
        }
    }

    /// Returns the mirror's name in logs and metrics.
    pub(super) fn name(&self, index: usize) -> String {
        format!("mirror[{index}] ({})", self.brokers.join(", "))
    }

    /// Returns the client settings for the source.
    #[must_use]
    pub fn client_config(&self) -> ClientConfig {
        ClientConfig {
            max_batch_bytes: LARGEST_BATCH,
            retry_deadline: LOOKUP_DEADLINE,
            metadata_max_age: METADATA_AGE,
            ..reached_by(&self.brokers, self.tls.as_ref(), self.sasl.as_ref())
        }
    }
}

/// Returns the key of each mistake in the tables, with a message that names the table's brokers.
pub(crate) fn mistakes(sections: &[MirrorSettings]) -> Vec<(String, String)> {
    let mut problems = Vec::new();
    let mut first_by_name = HashMap::new();
    for (index, section) in sections.iter().enumerate() {
        for (key, what) in section.problems() {
            let of = match section.brokers.as_slice() {
                [] => String::new(),
                brokers => format!(" (in the table of {})", brokers.join(", ")),
            };
            problems.push((format!("mirror.{index}.{key}"), format!("{what}{of}")));
        }
        let excluded: HashSet<&String> = section.exclude.iter().collect();
        let is_name = |topic: &&String| !topic.contains('*') && !excluded.contains(topic);
        for name in section.topics.iter().filter(is_name) {
            let Ok(copy) = name.parse().and_then(|name| section.name_of_copy(&name)) else {
                continue;
            };
            let first = first_by_name.entry(copy);
            let (first, other) = *first.or_insert((index, section));
            if first != index {
                let what = format!(
                    "`{name}` is in {} and in {}; a topic is copied from one source only, so give each table its own \
                     `rename`, such as \"dc1.{{topic}}\"",
                    other.name(first),
                    section.name(index)
                );
                problems.push((format!("mirror.{index}.topics"), what));
            }
        }
    }
    problems
}

/// The target cluster, `[target]`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TargetSection {
    /// Bootstrap brokers of the target, each `host:port`.
    pub brokers: Vec<String>,
    /// TLS to the target. Without the table: plaintext.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tls: Option<TlsConfig>,
    /// Name and password for the target. Without the table: none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sasl: Option<SaslConfig>,
}

impl TargetSection {
    /// Returns the key and message of each mistake.
    #[must_use]
    pub fn problems(&self) -> Vec<(&'static str, String)> {
        let wrong = self.client_config().validate().err();
        let keyed = wrong.map(|error| ("brokers", error.to_string()));
        keyed.into_iter().collect()
    }

    /// Returns the client settings for the target.
    #[must_use]
    pub fn client_config(&self) -> ClientConfig {
        ClientConfig {
            request_timeout: PATIENCE,
            retry_deadline: PATIENCE,
            // Do not wait for a missing topic: a successor would be a different topic, which the mirror must
            // look up again.
            unknown_topic_grace: Duration::ZERO,
            ..reached_by(&self.brokers, self.tls.as_ref(), self.sasl.as_ref())
        }
    }
}

/// The admin endpoint of `logferry mirror`, `[admin]`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AdminSection {
    /// Address of `/metrics`, `/mirrors`, `/healthz` and `/readyz`, `host:port`.
    pub listen: String,
    /// Host names that the endpoint accepts besides the machine's own; `*` accepts all.
    #[serde(default)]
    pub hosts: Vec<String>,
    /// Gives each partition its own metrics. Default false.
    #[serde(default)]
    pub metrics_per_partition: bool,
}

impl AdminSection {
    /// Returns the key and message of each mistake.
    #[must_use]
    pub fn problems(&self) -> Vec<(&'static str, String)> {
        let listen = &self.listen;
        match host_and_port(listen) {
            Some(_) => Vec::new(),
            None => vec![("listen", format!("`{listen}` is not host:port"))],
        }
    }
}

/// Returns the client settings that source and target share.
fn reached_by(
    brokers: &[String],
    tls: Option<&TlsConfig>,
    sasl: Option<&SaslConfig>,
) -> ClientConfig {
    ClientConfig {
        bootstrap: brokers.to_vec(),
        client_id: "logferry-mirror".to_owned(),
        tls: tls.cloned(),
        sasl: sasl.cloned(),
        ..ClientConfig::default()
    }
}
