//! The envelope of a document: the versioned, self-checksummed JSON of everything the commit protocol writes.
//!
//! ```text
//! {"format":"logferry-manifest","version":1,"checksum":"crc32c:9ae0daaf","body":{…}}
//! ```
//! The checksum is CRC-32C over the exact bytes of `body` in the file, so a truncated, edited or reformatted
//! document is rejected.
//!
//! The numbered versions are closed. A document that needs anything newer has [`WITH_FEATURES`], and its body begins
//! with `"requires":["feature",…]`.

use bytes::Bytes;
use loader_rows::columns::{ColumnType, TableSchema};
use loader_rows::partitioner::{EventTimeSource, Grouping, TimeUnit};
use loader_store::ops::PendingFile;
use loader_store::{Store, StorePath, ops};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::to_string_pretty;
use serde_json::value::RawValue;

use crate::error::Error;

/// The version of every document that names its features. Earlier releases refuse it as too new.
const WITH_FEATURES: u32 = 100;

/// A kind of document with its format name and version.
pub trait Document: Serialize + DeserializeOwned {
    /// Name of the format, the first field of every file.
    const FORMAT: &'static str;
    /// The newest version. This build reads it and every older one.
    const VERSION: u32;

    /// The features that this build knows, each with the test whether a document needs it.
    #[doc(hidden)]
    fn features() -> Vec<Feature<Self>> {
        Vec::new()
    }

    /// The oldest version that can hold this document, so that older builds read it if they can.
    fn version(&self) -> u32 {
        Self::VERSION
    }
}

pub(crate) type Feature<D> = (&'static str, fn(&D) -> bool);

#[derive(Serialize)]
struct FeatureBody<'a, D> {
    requires: Vec<&'a str>,
    #[serde(flatten)]
    document: D,
}

#[derive(Deserialize)]
struct Requirements<'a> {
    #[serde(borrow)]
    requires: Vec<&'a str>,
}

/// The oldest version of the documents that can describe these columns and this grouping.
pub(crate) fn version_for(schema: &TableSchema, grouping: &Grouping) -> u32 {
    use ColumnType as C;
    if !schema.paths.is_empty()
        || !schema.filter.is_empty()
        || schema.privacy.is_some()
        || grouping.has_paths(schema)
    {
        return 5;
    }
    if !schema.key
        || schema.cluster
        || schema.inferred_despite_table
        || !schema.units.is_empty()
        || !schema.file_order.is_empty()
    {
        return 4;
    }
    let has = |wanted: &dyn Fn(&C) -> bool| {
        schema
            .columns
            .iter()
            .any(|column| column.column_type.contains(wanted))
    };
    let came_with_avro = |found: &C| {
        let is_local = matches!(
            found,
            C::LocalTimestampMs | C::LocalTimestampUs | C::LocalTimestampNs
        );
        is_local
            || matches!(
                found,
                C::Float32 | C::TimeMs | C::TimeUs | C::Map(_) | C::Union(_)
            )
    };
    if schema.headers || !schema.record_types.is_empty() || has(&came_with_avro) {
        return 3;
    }
    let in_nanoseconds = |source: &_| {
        matches!(
            source,
            EventTimeSource::Column {
                unit: TimeUnit::Nanoseconds,
                ..
            }
        )
    };
    let is_new =
        has(&|found| *found == C::TimestampNs) || grouping.event_time.iter().any(in_nanoseconds);
    if is_new { 2 } else { 1 }
}

/// The reason that a document cannot be trusted.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Damage {
    /// The text is not the JSON of a sealed document.
    #[error("not a sealed document")]
    NotADocument(#[source] serde_json::Error),
    /// Another kind of document.
    #[error("is a {found}, not a {expected}")]
    WrongFormat {
        /// The format in the file.
        found: String,
        /// The expected format.
        expected: &'static str,
    },
    /// Written by a version this build does not read.
    #[error(
        "has version {found}, but this build reads up to version {expected}; use the build that wrote it or \
         a newer one"
    )]
    WrongVersion {
        /// The version in the file.
        found: u32,
        /// The newest version this build reads.
        expected: u32,
    },
    /// Written with a feature that this build lacks.
    #[error("requires the feature `{0}`, which this build lacks")]
    UnknownFeature(String),
    /// The body has changed since it was written.
    #[error("checksum mismatch: stored {found}, computed {computed}")]
    Checksum {
        /// Checksum in the file.
        found: String,
        /// Checksum of the body in the file.
        computed: String,
    },
    /// The checksum matches, but the content does not have this format.
    #[error("its body does not match the format")]
    Body(#[source] serde_json::Error),
}

#[derive(Serialize)]
struct EnvelopeOut<'a> {
    format: &'static str,
    version: u32,
    checksum: String,
    body: &'a RawValue,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct EnvelopeIn<'a> {
    format: String,
    version: u32,
    checksum: String,
    #[serde(borrow)]
    body: &'a RawValue,
}

impl EnvelopeIn<'_> {
    /// Checks that this is the envelope of a `D` with this body. Returns the text of the document.
    fn check<D: Document>(self, body: &str) -> Result<&str, Damage> {
        if self.format != D::FORMAT {
            return Err(Damage::WrongFormat {
                found: self.format,
                expected: D::FORMAT,
            });
        }
        if !(1..=D::VERSION).contains(&self.version) && self.version != WITH_FEATURES {
            return Err(Damage::WrongVersion {
                found: self.version,
                expected: D::VERSION,
            });
        }
        let computed = checksum(body.as_bytes());
        if computed != self.checksum {
            return Err(Damage::Checksum {
                found: self.checksum,
                computed,
            });
        }
        if self.version != WITH_FEATURES {
            return Ok(body);
        }
        let Requirements { requires } = serde_json::from_str(body).map_err(Damage::Body)?;
        let is_unknown = |name: &&str| D::features().iter().all(|(known, _)| known != name);
        match requires.into_iter().find(is_unknown) {
            Some(name) => Err(Damage::UnknownFeature(name.to_owned())),
            None => Ok(body),
        }
    }
}

/// Computes a CRC-32C in the notation of documents and manifests.
#[must_use]
pub fn checksum(bytes: &[u8]) -> String {
    format_checksum(crc32c::crc32c(bytes))
}

/// Formats a finished CRC-32C.
#[must_use]
pub fn format_checksum(crc: u32) -> String {
    format!("crc32c:{crc:08x}")
}

/// Serializes a document in its envelope.
///
/// # Errors
/// [`Error::Internal`], only when the value cannot be expressed as JSON (a map with keys that are not text).
pub fn encode<D: Document>(document: &D) -> Result<Bytes, Error> {
    to_json(document).map_err(|source| Error::Internal {
        what: format!("cannot serialize a {} as JSON", D::FORMAT),
        source: Some(Box::new(source)),
    })
}

fn to_json<D: Document>(document: &D) -> Result<Bytes, serde_json::Error> {
    let needed = D::features()
        .into_iter()
        .filter(|(_, needs)| needs(document));
    let requires: Vec<_> = needed.map(|(name, _)| name).collect();
    let (body, version) = match requires.is_empty() {
        true => (to_string_pretty(document)?, document.version()),
        false => (
            to_string_pretty(&FeatureBody { requires, document })?,
            WITH_FEATURES,
        ),
    };
    let body = RawValue::from_string(body)?;
    let envelope = EnvelopeOut {
        format: D::FORMAT,
        version,
        checksum: checksum(body.get().as_bytes()),
        body: &body,
    };
    let mut text = serde_json::to_vec(&envelope)?;
    text.push(b'\n');
    Ok(text.into())
}

/// Reads the document at `path`. Returns `None` if it does not exist.
///
/// # Errors
/// [`Error::Damaged`] if it is invalid, or any store error.
pub async fn read<D: Document>(store: &dyn Store, path: &StorePath) -> Result<Option<D>, Error> {
    opened(path, ops::with_retries(store, || store.read(path)).await)
}

/// Like [`read`], but does not retry transient store errors.
///
/// # Errors
/// Same as [`read`].
pub async fn read_once<D: Document>(
    store: &dyn Store,
    path: &StorePath,
) -> Result<Option<D>, Error> {
    opened(path, store.read(path).await)
}

fn opened<D: Document>(
    path: &StorePath,
    read: loader_store::Result<Bytes>,
) -> Result<Option<D>, Error> {
    let bytes = match read {
        Err(loader_store::Error::NotFound { .. }) => return Ok(None),
        read => read?,
    };
    decode(&bytes).map(Some).map_err(|damage| Error::Damaged {
        path: path.clone(),
        damage,
    })
}

/// Checks the envelope and parses its document.
///
/// # Errors
/// [`Damage`] describes the problem.
pub fn decode<D: Document>(bytes: &[u8]) -> Result<D, Damage> {
    let body = checked_body::<D>(bytes)?;
    let without_features = || {
        let mut fields: serde_json::Map<_, _> = serde_json::from_str(body).ok()?;
        fields.remove("requires")?;
        Some(serde_json::from_value(fields.into()))
    };
    serde_json::from_str(body)
        .or_else(|error| without_features().unwrap_or(Err(error)))
        .map_err(Damage::Body)
}

/// Checks the envelope of a `D`, and returns the text of its body.
pub(crate) fn checked_body<D: Document>(bytes: &[u8]) -> Result<&str, Damage> {
    if let Some(body) = body_as_written::<D>(bytes) {
        return Ok(body);
    }
    let envelope: EnvelopeIn<'_> = serde_json::from_slice(bytes).map_err(Damage::NotADocument)?;
    let body = envelope.body.get();
    envelope.check::<D>(body)
}

/// Returns the body of an intact file as [`encode`] lays it out. The checksum confirms the guess of where the body
/// ends, which saves a pass through its JSON.
fn body_as_written<D: Document>(bytes: &[u8]) -> Option<&str> {
    let (fields, rest) = str::from_utf8(bytes).ok()?.split_once("\"body\":")?;
    let without_body = format!("{fields}\"body\":0}}");
    let envelope: EnvelopeIn<'_> = serde_json::from_str(&without_body).ok()?;
    envelope.check::<D>(rest.strip_suffix("}\n")?).ok()
}

/// Replaces a document in `.logferry` atomically.
pub(crate) async fn replace<T: Document + Sync>(
    location: &crate::DatasetLocation,
    path: &StorePath,
    document: &T,
) -> Result<(), Error> {
    let hidden = location.layout.hidden();
    let suffix = format!("-{}", T::FORMAT);
    let bytes = encode(document)?;
    let pending = PendingFile::write(&*location.store, &hidden, &suffix, &bytes).await?;
    let replaced = pending.put_atomic(path).await;
    if replaced.is_err() {
        // The first error is the one to report.
        drop(pending.discard().await);
    }
    Ok(replaced?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Sample {
        end: i64,
    }
    impl Document for Sample {
        const FORMAT: &'static str = "logferry-sample";
        const VERSION: u32 = 3;
    }
    #[derive(Debug, Serialize, Deserialize)]
    struct Other {}
    impl Document for Other {
        const FORMAT: &'static str = "logferry-other";
        const VERSION: u32 = 3;
    }

    /// A document as a build with or without the feature `retry` knows it.
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Run<const KNOWS_RETRY: bool> {
        is_retry: bool,
    }

    impl<const KNOWS_RETRY: bool> Document for Run<KNOWS_RETRY> {
        const FORMAT: &'static str = "run";
        const VERSION: u32 = 2;

        fn features() -> Vec<Feature<Self>> {
            match KNOWS_RETRY {
                true => vec![("retry", |run| run.is_retry)],
                false => Vec::new(),
            }
        }
    }

    #[test]
    fn only_a_document_that_needs_a_feature_is_refused_by_a_build_without_it() {
        let [plain, retry] =
            [false, true].map(|is_retry| encode(&Run::<true> { is_retry }).unwrap());
        assert_eq!(plain, encode(&Run::<false> { is_retry: false }).unwrap());
        assert!(decode::<Run<true>>(&retry).unwrap().is_retry);
        assert!(retry.starts_with(br#"{"format":"run","version":100,"#));
        let refusal = decode::<Run<false>>(&retry).unwrap_err().to_string();
        assert!(refusal.contains("the feature `retry`"), "{refusal}");
    }

    #[test]
    fn sealed_documents_round_trip() {
        let bytes = encode(&Sample { end: 7 }).unwrap();
        assert_eq!(decode::<Sample>(&bytes).unwrap(), Sample { end: 7 });
    }

    #[test]
    fn the_body_is_found_in_the_written_layout_and_in_another() {
        let bytes = encode(&Sample { end: 7 }).unwrap();
        let body = body_as_written::<Sample>(&bytes).unwrap();
        let sum = checksum(body.as_bytes());
        let other = format!(
            r#"{{"body": {body}, "format": "logferry-sample", "version": 3, "checksum": "{sum}"}}"#
        );
        assert_eq!(checked_body::<Sample>(other.as_bytes()).unwrap(), body);
    }

    #[test]
    fn every_single_byte_change_is_noticed_or_harmless() {
        let bytes = encode(&Sample { end: 7 }).unwrap();
        for at in 0..bytes.len() {
            let mut changed = bytes.to_vec();
            changed[at] ^= 1;
            if let Ok(read) = decode::<Sample>(&changed) {
                // The newline is outside the document, and an older version parses the same way.
                let is_harmless = at == bytes.len() - 1 || bytes[..at].ends_with(b"\"version\":");
                assert_eq!((is_harmless, read.end), (true, 7), "byte {at}");
            }
        }
    }

    #[test]
    fn truncated_foreign_and_newer_documents_are_distinguished() {
        let bytes = encode(&Sample { end: 7 }).unwrap();
        assert!(matches!(
            decode::<Sample>(&bytes[..bytes.len() - 4]),
            Err(Damage::NotADocument(_))
        ));
        assert!(matches!(
            decode::<Other>(&bytes),
            Err(Damage::WrongFormat { .. })
        ));
        let newer = String::from_utf8(bytes.to_vec())
            .unwrap()
            .replace("\"version\":3", "\"version\":4");
        assert!(matches!(
            decode::<Sample>(newer.as_bytes()),
            Err(Damage::WrongVersion { found: 4, .. })
        ));
    }
}
