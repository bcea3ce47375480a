//! The records of the topic, in Confluent's format: a JSON key that names a thing, and its JSON value.

use serde::Deserialize;
use serde_json::{Value, json};

/// The thing that a record is about. `None` stands for all subjects.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Deserialize)]
#[serde(tag = "keytype", rename_all = "SCREAMING_SNAKE_CASE")]
pub(super) enum RecordKey {
    Schema {
        subject: String,
        version: i32,
    },
    Config {
        subject: Option<String>,
    },
    Mode {
        subject: Option<String>,
    },
    /// Soft-deletes the versions up to the one in the value.
    DeleteSubject {
        subject: String,
    },
    /// Forgets the soft-deleted versions.
    ClearSubject {
        subject: Option<String>,
    },
    /// Confluent ignores the value. Ours holds the highest id of a context, which compaction could otherwise remove.
    Noop {
        subject: Option<String>,
    },
    /// Announces a context. Confluent searches only those that have this record.
    Context {
        context: String,
    },
    #[serde(other)]
    Other,
}

/// A record; a value of `None` is a tombstone.
pub(super) type CatalogChange = (RecordKey, Option<Value>);

impl RecordKey {
    pub(super) fn schema(subject: &str, version: i32) -> Self {
        let subject = subject.to_owned();
        Self::Schema { subject, version }
    }

    /// Spells the key as Confluent does, because compaction compares bytes.
    pub(super) fn to_json(&self) -> Value {
        let (keytype, subject) = match self {
            Self::Schema { subject, version } => {
                return json!({ "keytype": "SCHEMA", "subject": subject, "version": version, "magic": 1 });
            }
            Self::Context { context } => {
                return json!({ "keytype": "CONTEXT", "tenant": "default", "context": context, "magic": 0 });
            }
            Self::Config { subject } => ("CONFIG", subject.as_ref()),
            Self::Mode { subject } => ("MODE", subject.as_ref()),
            Self::DeleteSubject { subject } => ("DELETE_SUBJECT", Some(subject)),
            Self::ClearSubject { subject } => ("CLEAR_SUBJECT", subject.as_ref()),
            Self::Noop { subject } => ("NOOP", subject.as_ref()),
            Self::Other => ("NOOP", None),
        };
        match subject {
            Some(subject) => json!({ "keytype": keytype, "subject": subject, "magic": 0 }),
            None => json!({ "keytype": keytype, "magic": 0 }),
        }
    }
}
