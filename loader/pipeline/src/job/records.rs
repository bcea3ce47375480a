//! `[records]`: the format of record values, and the policy for records that cannot become rows.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use broker_avro::framing::WireFormat;
use broker_client::protocol::ids::TopicName;
use broker_registry::client::{RegistryKind, RegistrySettings};
use serde::{Deserialize, Serialize};

use crate::columns::{TableSchema, is_of_key};
use crate::decode::{
    Envelope, Language, LineFormat, LineSyntax, LogFormat, ProtobufFormat, ScalarFormat,
    SchemaBundle, ValueFormat,
};
use crate::filter::Condition;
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
    /// The fate of a record whose event time is outside the window. Default `bad`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bad_times: Option<BadTimePolicy>,
    /// The fate of a value that does not fit its column. Default: it depends on whether the column is declared.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub misfits: Option<MisfitPolicy>,
    /// Default `json`.
    pub format: RecordFormat,
    /// Each record is a batch of JSON objects, which becomes a list in the field `value`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub batches: bool,
    /// Adds the column `_headers`. Default: true for `text` and `raw`.
    pub headers: Option<bool>,
    /// Stores the record's key in the column `_key`. Default: true.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<bool>,
    /// Adds the column `_cluster`. Default: as in the newest run; true for a new dataset with coordinates.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cluster: Option<bool>,
    /// The way in which a record names its schema. Default: `registry` for Avro, and for JSON and Protobuf if there is one.
    pub framing: Option<RecordFraming>,
    /// A file with the reader schema. With the framing `bare` it is the writer schema too.
    pub schema_file: Option<PathBuf>,
    /// The subject that holds the reader schema.
    pub subject: Option<String>,
    /// The rule that derives that subject from the topics and `types`.
    pub subject_strategy: Option<SubjectStrategy>,
    /// The version of that subject. Default: the latest at each run.
    pub subject_version: Option<u32>,
    /// The record or message types that become rows. Default: the reader's, or the one that the first run finds.
    pub types: Vec<String>,
    /// The structure around each row. Default: none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub envelope: Option<Envelope>,
    /// Decodes the keys in this format, into the column with the field `@key`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key_format: Option<RecordFormat>,
    /// For `regex`: a regular expression for the whole line, whose named groups are the fields.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pattern: Option<String>,
    /// For `csv`: the names of the values, in order.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub fields: Vec<String>,
    /// For `csv`: the separator. Default: a comma.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub delimiter: Option<char>,
    /// For `csv` and `regex`: the texts that stand for null.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub nulls: Vec<String>,
    /// For `csv` and `regex`: the `strptime` format of each field that holds a date or a time.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub times: BTreeMap<String, String>,
    /// The conditions that a record must meet to be loaded.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub filter: Vec<Condition>,
    /// The fields and headers in `filter` and `[privacy]` that the samples need not have.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub rare_fields: Vec<String>,
}

/// See [`RecordsConfig::bad_times`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum BadTimePolicy {
    /// The record is bad.
    Bad,
    /// The row is grouped by the next source of event times, or as a row without one.
    Keep,
}

/// See [`RecordsConfig::misfits`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum MisfitPolicy {
    /// The record is bad.
    Bad,
    /// A nullable column is null, and the rest column keeps the value.
    Rest,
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
    /// One Protobuf message.
    Protobuf,
    /// One line of delimited values.
    Csv,
    /// One line that matches a regular expression.
    Regex,
    /// One line of a common access log.
    CommonLog,
    /// One line of a combined access log.
    CombinedLog,
    /// One message of syslog by RFC 5424.
    Syslog,
    /// One message of syslog by RFC 3164.
    BsdSyslog,
    /// A key from Java's `ShortSerializer`.
    Short,
    /// A key from Java's `IntegerSerializer`.
    Integer,
    /// A key from Java's `LongSerializer`.
    Long,
    /// A key from Java's `FloatSerializer`.
    Float,
    /// A key from Java's `DoubleSerializer`.
    Double,
    /// A key from Java's `UUIDSerializer`, or a UUID of 16 bytes.
    Uuid,
}

impl RecordFormat {
    /// The language of the format's schemas, if it can have any.
    #[must_use]
    pub const fn language(self) -> Option<Language> {
        match self {
            Self::Json => Some(Language::Json),
            Self::Avro => Some(Language::Avro),
            Self::Protobuf => Some(Language::Protobuf),
            _ => None,
        }
    }

    /// Returns the kind of value, for a format that only keys can have.
    #[must_use]
    pub const fn scalar(self) -> Option<ScalarFormat> {
        match self {
            Self::Short => Some(ScalarFormat::Short),
            Self::Integer => Some(ScalarFormat::Integer),
            Self::Long => Some(ScalarFormat::Long),
            Self::Float => Some(ScalarFormat::Float),
            Self::Double => Some(ScalarFormat::Double),
            Self::Uuid => Some(ScalarFormat::Uuid),
            _ => None,
        }
    }

    /// Returns the format with this name in a job file.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        serde_json::from_value(name.into()).ok()
    }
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
            tombstones: match (self.tombstones, self.envelope) {
                // Debezium follows each delete with a tombstone.
                (TombstonePolicy::Fail, Some(Envelope::Debezium)) => TombstonePolicy::Skip,
                (stated, _) => stated,
            },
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
            _ => None,
        }
    }

    /// Returns true if the audit can read the fields of a value.
    pub(super) fn has_plain_json(&self, registry: Option<&RegistrySettings>) -> bool {
        matches!(
            self.value_format(registry, None),
            ValueFormat::Json | ValueFormat::Text | ValueFormat::Raw
        )
    }

    /// Returns the way in which a value names its schema.
    pub(crate) fn wire_format(&self, registry: Option<&RegistrySettings>) -> WireFormat {
        let usual = match (self.format, registry) {
            (RecordFormat::Avro, _) | (_, Some(_)) => RecordFraming::Registry,
            (_, None) => RecordFraming::Bare,
        };
        self.framing.unwrap_or(usual).wire_format(registry)
    }

    /// Returns the format of the values. `reader` is the schema of `schema_file` or of the subject.
    #[must_use]
    pub fn value_format(
        &self,
        registry: Option<&RegistrySettings>,
        reader: Option<SchemaBundle>,
    ) -> ValueFormat {
        let framing = self.wire_format(registry);
        let lines = |syntax| {
            let mut format = LineFormat::new(syntax);
            (format.nulls, format.times) = (self.nulls.clone(), self.times.clone());
            ValueFormat::Lines(format)
        };
        let format = match self.format {
            RecordFormat::Json if framing == WireFormat::Bare => ValueFormat::Json,
            RecordFormat::Json => ValueFormat::framed_json(framing),
            RecordFormat::Avro => ValueFormat::Avro {
                framing,
                reader: reader.and_then(|reader| reader.into_avro().ok()),
            },
            RecordFormat::Protobuf => {
                let mut protobuf = ProtobufFormat::default();
                (protobuf.is_framed, protobuf.reader) = (framing != WireFormat::Bare, reader);
                protobuf.message = self.types.first().cloned();
                ValueFormat::Protobuf(protobuf)
            }
            RecordFormat::Text => ValueFormat::Text,
            RecordFormat::Csv => lines(LineSyntax::delimited(
                self.delimiter.unwrap_or(','),
                self.fields.clone(),
            )),
            RecordFormat::Regex => lines(LineSyntax::Pattern(
                self.pattern.clone().unwrap_or_default(),
            )),
            RecordFormat::CommonLog => lines(LineSyntax::Log(LogFormat::CommonLog)),
            RecordFormat::CombinedLog => lines(LineSyntax::Log(LogFormat::CombinedLog)),
            RecordFormat::Syslog => lines(LineSyntax::Log(LogFormat::Syslog)),
            RecordFormat::BsdSyslog => lines(LineSyntax::Log(LogFormat::BsdSyslog)),
            other => other.scalar().map_or(ValueFormat::Raw, ValueFormat::Scalar),
        };
        format.inside(self.envelope.unwrap_or(Envelope::None))
    }

    /// Returns the format of the keys, if they are decoded.
    #[must_use]
    pub fn decoded_key_format(&self, registry: Option<&RegistrySettings>) -> Option<ValueFormat> {
        let mut keys = Self {
            format: self.key_format?,
            ..Self::default()
        };
        if keys.format == RecordFormat::Json {
            keys.framing = Some(RecordFraming::Bare);
            keys.envelope = self.has_envelope().then_some(Envelope::Connect);
        }
        Some(keys.value_format(registry, None))
    }

    /// Returns true if each row is taken out of an envelope.
    #[must_use]
    pub fn has_envelope(&self) -> bool {
        self.envelope
            .is_some_and(|envelope| envelope != Envelope::None)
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
    #[must_use]
    pub fn problems(&self, registry: Option<&RegistrySettings>) -> Vec<String> {
        let rules = self
            .schema_rules(registry)
            .into_iter()
            .chain(self.format_rules(registry));
        let mut problems: Vec<_> = rules
            .filter(|(is_broken, _)| *is_broken)
            .map(|(_, problem)| problem.to_owned())
            .collect();
        if let (true, ValueFormat::Lines(lines)) =
            (problems.is_empty(), self.value_format(registry, None))
        {
            problems.extend(
                lines
                    .fields()
                    .err()
                    .map(|problem| format!("`records`: {problem}")),
            );
        }
        let of_filter = self
            .filter
            .iter()
            .filter_map(|condition| condition.check().err());
        problems.extend(of_filter.map(|problem| format!("`records.filter`: {problem}")));
        let of_registry = registry.into_iter().flat_map(RegistrySettings::problems);
        problems.extend(of_registry.map(|problem| format!("`source.registry` {problem}")));
        problems
    }

    /// Returns each rule on lines, envelopes and keys, with whether it is broken.
    fn format_rules(&self, registry: Option<&RegistrySettings>) -> Vec<(bool, &'static str)> {
        use RecordFormat::{Avro, Csv, Json, Protobuf, Regex, Text};
        let (format, envelope) = (self.format, self.envelope.unwrap_or(Envelope::None));
        let mut filtered = self
            .filter
            .iter()
            .filter_map(|condition| condition.field.as_deref());
        vec![
            (
                self.batches && !self.value_format(registry, None).is_json(),
                "`records.batches` needs JSON without a framing or an envelope",
            ),
            (
                (format == Regex) != self.pattern.is_some(),
                "`records.format = \"regex\"` and `records.pattern` need each other",
            ),
            (
                (format == Csv) == self.fields.is_empty(),
                "`records.format = \"csv\"` and `records.fields` need each other",
            ),
            (
                format != Csv && self.delimiter.is_some(),
                "`records.delimiter` needs the format \"csv\"",
            ),
            (
                !matches!(format, Csv | Regex) && self.nulls.len() + self.times.len() > 0,
                "`records.nulls` and `records.times` need the format \"csv\" or \"regex\"",
            ),
            (
                !matches!(
                    (envelope, format),
                    (Envelope::None, _) | (_, Json | Avro | Protobuf)
                ),
                "`records.envelope` needs the format \"json\", \"avro\" or \"protobuf\"",
            ),
            (
                envelope != Envelope::None
                    && (!self.types.is_empty()
                        || (self.has_reader_schema()
                            && self.wire_format(registry) != WireFormat::Bare)),
                "a row in an envelope has its writer's schema: `records.envelope` excludes `types`, subjects and `schema_file`",
            ),
            (
                !matches!(
                    (
                        self.key_format.filter(|keys| keys.scalar().is_none()),
                        registry
                    ),
                    (None | Some(Json | Text), _) | (Some(Avro | Protobuf), Some(_))
                ),
                "`records.key_format` is \"json\", \"text\" or a Java type such as \"long\", or with `source.registry` \"avro\" or \"protobuf\"",
            ),
            (
                format.scalar().is_some(),
                "`records.format` cannot be one of Java's types; they belong in `records.key_format`",
            ),
            (
                self.key_format.is_none() && filtered.clone().any(is_of_key),
                "a filter on `@key` needs `records.key_format`",
            ),
            (
                self.whole_format().is_some() && !filtered.all(is_of_key),
                "text and raw values have no fields to filter; give them some with the format \"regex\"",
            ),
        ]
    }

    /// Returns each rule on schemas and framings, with whether it is broken.
    fn schema_rules(&self, registry: Option<&RegistrySettings>) -> Vec<(bool, &'static str)> {
        let readers = [
            self.schema_file.is_some(),
            self.subject.is_some(),
            self.subject_strategy.is_some(),
        ];
        let readers = readers.into_iter().filter(|is_set| *is_set).count();
        if self.format.language().is_none() {
            let has_keys = readers > 0
                || self.framing.is_some()
                || self.subject_version.is_some()
                || !self.types.is_empty();
            return vec![(
                has_keys || (registry.is_some() && self.key_format.is_none()),
                "`source.registry` and the keys for schemas in `records` need the format \"avro\", \"protobuf\" or \"json\"",
            )];
        }
        let has_subject = self.subject.is_some() || self.subject_strategy.is_some();
        let has_directory = registry.is_some_and(|registry| registry.directory.is_some());
        let source = match (self.wire_format(registry), self.format) {
            (WireFormat::SingleObject, RecordFormat::Avro) => (
                !has_directory && readers == 0,
                "`records.framing = \"single_object\"` needs `records.schema_file` or `source.registry.directory`",
            ),
            (WireFormat::SingleObject, _) => (
                true,
                "`records.framing = \"single_object\"` needs the format \"avro\"",
            ),
            (WireFormat::Bare, RecordFormat::Json) => (false, ""),
            (WireFormat::Bare, RecordFormat::Avro) => (
                self.schema_file.is_none(),
                "`records.framing = \"bare\"` needs `records.schema_file`",
            ),
            (WireFormat::Bare, _) => (
                readers == 0 || self.types.len() > 1,
                "Protobuf needs `source.registry.url`, or without a framing `records.schema_file` and at most one of `records.types`",
            ),
            (_, RecordFormat::Avro) => (
                registry.is_none(),
                "`records.format = \"avro\"` needs `source.registry.url`, or another `records.framing`",
            ),
            _ => (
                registry.is_none_or(|registry| registry.kind != RegistryKind::Confluent),
                "framed JSON and Protobuf need a `source.registry` of the kind \"confluent\"",
            ),
        };
        vec![
            source,
            (
                self.format == RecordFormat::Json && !self.types.is_empty(),
                "`records.types` needs the format \"avro\" or \"protobuf\"",
            ),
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
        ]
    }
}
