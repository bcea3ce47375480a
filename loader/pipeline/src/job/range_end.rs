//! `source.end`: the point at which a backfill stops.

use serde::{Deserialize, Serialize};

/// See [`SourceConfig::end`](super::SourceConfig::end).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
#[non_exhaustive]
pub enum EndAt {
    /// The first record at or after this time.
    Time(jiff::Timestamp),
    /// The offsets at which the dataset at this location begins.
    Dataset(String),
}

impl TryFrom<String> for EndAt {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        match text.strip_prefix("dataset:") {
            Some("") => Err("`dataset:` needs a path".to_owned()),
            Some(location) => Ok(Self::Dataset(location.to_owned())),
            None => text.parse().map(Self::Time).map_err(|_| {
                format!("`{text}` is not dataset:DIRECTORY or an RFC 3339 time such as 2026-11-30T00:00:00Z")
            }),
        }
    }
}

impl From<EndAt> for String {
    fn from(end: EndAt) -> Self {
        match end {
            EndAt::Time(time) => time.to_string(),
            EndAt::Dataset(location) => format!("dataset:{location}"),
        }
    }
}
