//! `[records]`: the format of record values, and the policy for records that cannot become rows.

use std::collections::BTreeSet;
use std::path::PathBuf;

use broker_avro::framing::WireFormat;
use broker_client::protocol::ids::TopicName;
use broker_registry::client::RegistrySettings;
use serde::{Deserialize, Serialize};

use crate::columns::TableSchema;
use crate::decode::ValueFormat;
use crate::transform::{BadRecordPolicy, PolicyProblem, RecordPolicy, TombstonePolicy};

/// `[records]`
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[non_exhaustive]
pub struct RecordsConfig {
    /// Default `fail`.
    pub tombstones: TombstonePolicy,
    /// Default `fail`.
    pub bad_records: BadRecordPolicy,
    /// Default `json`.
    pub format: RecordFormat,
    /// Adds the column `_headers`. Default: true for `text` and `raw`.
    pub headers: Option<bool>,
    /// Stores the record's key in the column `_key`. Default: true.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<bool>,
    /// Adds the column `_cluster`. Default: as in the newest run; true for a new dataset with coordinates.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cluster: Option<bool>,
    /// The way in which an Avro record names its schema. Default `registry`.
    pub framing: Option<RecordFraming>,
    /// A file with the reader schema. With the framing `bare` it is the writer schema too.
    pub schema_file: Option<PathBuf>,
    /// The subject that holds the reader schema.
    pub subject: Option<String>,
    /// The rule that derives that subject from the topics and `types`.
    pub subject_strategy: Option<SubjectStrategy>,
    /// The version of that subject. Default: the latest at each run.
    pub subject_version: Option<u32>,
    /// The Avro record types that become rows. Default: the reader's, or the one that the first run finds.
    pub types: Vec<String>,
}

/// The encoding of record values.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum RecordFormat {
    /// One JSON object.
    #[default]
    Json,
    /// One Avro datum.
    Avro,
    /// UTF-8 text.
    Text,
    /// Any bytes.
    Raw,
}

/// See [`RecordsConfig::framing`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RecordFraming {
    /// The framing of the registry's `kind`.
    #[default]
    Registry,
    /// Avro's single-object encoding.
    SingleObject,
    /// The datum alone.
    Bare,
}

/// The rule by which producers name subjects (`value.subject.name.strategy`).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SubjectStrategy {
    /// `TOPIC-value`
    Topic,
    /// The record type's full name.
    Record,
    /// `TOPIC-` and the record type's full name.
    TopicRecord,
}

impl RecordFraming {
    /// Returns the framing of records whose schemas are in `registry`.
    #[must_use]
    pub fn wire_format(self, registry: Option<&RegistrySettings>) -> WireFormat {
        match self {
            Self::Registry => {
                registry.map_or(WireFormat::Confluent, |registry| registry.wire_format())
            }
            Self::SingleObject => WireFormat::SingleObject,
            Self::Bare => WireFormat::Bare,
        }
    }
}

impl RecordsConfig {
    /// The policy for tombstones and bad records.
    #[must_use]
    pub const fn policy(&self) -> RecordPolicy {
        RecordPolicy {
            tombstones: self.tombstones,
            bad_records: self.bad_records,
        }
    }

    /// Checks that the schema can hold the rows that the policy writes.
    ///
    /// # Errors
    /// Returns the conflict.
    pub fn validate(&self, schema: &TableSchema) -> Result<(), PolicyProblem> {
        self.policy().check(schema)
    }

    /// Returns the format if its values have no fields.
    pub(crate) const fn whole_format(&self) -> Option<ValueFormat> {
        match self.format {
            RecordFormat::Text => Some(ValueFormat::Text),
            RecordFormat::Raw => Some(ValueFormat::Raw),
            RecordFormat::Json | RecordFormat::Avro => None,
        }
    }

    pub(crate) fn has_headers(&self) -> bool {
        self.headers
            .unwrap_or_else(|| self.whole_format().is_some())
    }

    pub(crate) const fn has_reader_schema(&self) -> bool {
        self.schema_file.is_some() || self.subject.is_some() || self.subject_strategy.is_some()
    }

    /// The subjects that hold the reader schema.
    pub(crate) fn subjects(&self, topics: &[TopicName]) -> BTreeSet<String> {
        let of_types = |topic| self.types.iter().map(move |name| format!("{topic}-{name}"));
        match self.subject_strategy {
            None => self.subject.iter().cloned().collect(),
            Some(SubjectStrategy::Topic) => topics
                .iter()
                .map(|topic| format!("{topic}-value"))
                .collect(),
            Some(SubjectStrategy::Record) => self.types.iter().cloned().collect(),
            Some(SubjectStrategy::TopicRecord) => topics.iter().flat_map(of_types).collect(),
        }
    }

    /// The subjects that producers register under, unless that is `{topic}-value`.
    pub(crate) fn writer_subjects(&self) -> Vec<String> {
        match self.subject_strategy {
            None | Some(SubjectStrategy::Topic) => self.subject.iter().cloned().collect(),
            Some(SubjectStrategy::Record) => self.types.clone(),
            Some(SubjectStrategy::TopicRecord) => self
                .types
                .iter()
                .map(|name| format!("{{topic}}-{name}"))
                .collect(),
        }
    }

    /// Lists the keys that are missing or contradict each other.
    pub(super) fn problems(&self, registry: Option<&RegistrySettings>) -> Vec<String> {
        let readers = [
            self.schema_file.is_some(),
            self.subject.is_some(),
            self.subject_strategy.is_some(),
        ];
        let readers = readers.into_iter().filter(|is_set| *is_set).count();
        if self.format != RecordFormat::Avro {
            let is_for_avro =
                readers > 0 || self.framing.is_some() || self.subject_version.is_some();
            let problem =
                "`source.registry` and the Avro keys of `records` need `records.format = \"avro\"`";
            let is_wrong = is_for_avro || registry.is_some() || !self.types.is_empty();
            return is_wrong.then(|| problem.to_owned()).into_iter().collect();
        }
        let has_subject = self.subject.is_some() || self.subject_strategy.is_some();
        let has_directory = registry.is_some_and(|registry| registry.directory.is_some());
        let source = match self.framing.unwrap_or_default() {
            RecordFraming::Registry => (
                registry.is_none(),
                "`records.format = \"avro\"` needs `source.registry.url`, or another `records.framing`",
            ),
            RecordFraming::SingleObject => (
                !has_directory && readers == 0,
                "`records.framing = \"single_object\"` needs `records.schema_file` or `source.registry.directory`",
            ),
            RecordFraming::Bare => (
                self.schema_file.is_none(),
                "`records.framing = \"bare\"` needs `records.schema_file`",
            ),
        };
        let rules = [
            source,
            (
                readers > 1,
                "`records` may set only one of `schema_file`, `subject` and `subject_strategy`",
            ),
            (
                has_subject && registry.is_none_or(|registry| registry.url.is_none()),
                "a subject in `records` needs `source.registry.url`",
            ),
            (
                self.subject_version
                    .is_some_and(|version| version == 0 || !has_subject),
                "`records.subject_version` must be 1 or more, and needs `subject` or `subject_strategy`",
            ),
            (
                self.types.is_empty()
                    && self
                        .subject_strategy
                        .is_some_and(|rule| rule != SubjectStrategy::Topic),
                "this `records.subject_strategy` needs the full names of the records in `records.types`",
            ),
        ];
        let broken = rules.into_iter().filter(|(is_broken, _)| *is_broken);
        let of_registry = registry.into_iter().flat_map(RegistrySettings::problems);
        let of_registry = of_registry.map(|problem| format!("`source.registry` {problem}"));
        broken
            .map(|(_, problem)| problem.to_owned())
            .chain(of_registry)
            .collect()
    }
}
