//! Looks schemas up: first in a directory, then at a registry.
//!
//! "There is no such schema" is an answer, and makes a record bad. Everything else that goes wrong is an [`Error`],
//! and never makes a record bad: a proxy's 404 page must not look like an unknown id.

mod config;
mod error;
mod files;
mod http;
mod registering;
mod subjects;

use std::collections::HashSet;

use broker_avro::framing::SchemaId;
use broker_avro::schema::{MAX_SCHEMA_BYTES, Schema, SchemaText};
use broker_schema::{Language, SchemaBundle};
use futures::future::BoxFuture;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize;

pub use self::config::{IdType, RegistryKind, RegistrySettings, Timeouts};
pub use self::error::Error;
pub use self::files::{read_bundle_file, read_schema_file};
use self::http::Http;
#[doc(hidden)]
pub use self::http::http_client;
pub use self::subjects::{Compatibility, SubjectDescription};
#[expect(deprecated, reason = "the released names")]
pub use crate::released::{Registry, RegistryConfig};
use crate::subject::{context_of, join, qualified, split};
use crate::{MAX_REFERENCES, Reference};

/// An Avro schema, or the reason that there is none.
pub type Lookup = Result<SchemaText, String>;

/// A schema in any language, or the reason that there is none.
pub type BundleLookup = Result<SchemaBundle, String>;

/// Parses the result of looking `id` up.
///
/// # Errors
/// Returns the reason that records with this id cannot be decoded.
pub fn parsed(id: SchemaId, lookup: Lookup) -> Result<Schema, String> {
    lookup?
        .parse()
        .map_err(|why| format!("{id} is invalid: {why}"))
}

/// One version of a subject.
#[derive(Debug, Clone)]
pub struct SubjectVersion {
    /// The id that records carry.
    pub id: SchemaId,
    /// The number of the version.
    pub version: u32,
    /// The schema.
    pub schema: SchemaText,
}

/// One version of a subject in any language.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct SubjectBundle {
    /// The id that records carry.
    pub id: SchemaId,
    /// The number of the version.
    pub version: u32,
    /// The schema with its references.
    pub bundle: SchemaBundle,
}

/// A registry and its directory of schema files. It connects only when a schema is not in the directory.
#[derive(Debug, Clone)]
pub struct RegistryClient {
    settings: RegistrySettings,
    timeouts: Timeouts,
}

/// A schema as Confluent's interface returns it.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct ConfluentSchema {
    schema: String,
    subject: Option<String>,
    schema_type: Option<String>,
    references: Option<Vec<Reference>>,
    id: Option<i64>,
    version: Option<u32>,
}

/// A reference as Apicurio's interface returns it.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct ApicurioReference {
    group_id: Option<String>,
    artifact_id: String,
    version: String,
}

/// One schema and its references. They are reversed, so that `pop` yields them in order.
struct FetchedSchema {
    language: Language,
    text: String,
    references: Vec<PendingReference>,
}

/// A schema, the reason that it is unusable, or `None` if the registry lacks it.
type FoundPart = Result<Option<Result<FetchedSchema, String>>, Error>;

/// A reference that is still to be fetched.
struct PendingReference {
    /// Of all references with one name, only the first counts.
    name: String,
    path: String,
    /// The context of its own references.
    context: String,
}

impl RegistryClient {
    /// Creates a client without connecting.
    #[must_use]
    pub const fn new(settings: RegistrySettings, timeouts: Timeouts) -> Self {
        Self { settings, timeouts }
    }

    /// Its settings.
    #[must_use]
    pub const fn settings(&self) -> &RegistrySettings {
        &self.settings
    }

    /// Returns the client for a topic's records.
    ///
    /// # Errors
    /// See [`RegistrySettings::of_topic`].
    pub fn of_topic(&self, topic: &str) -> Result<Self, Error> {
        Ok(Self::new(
            self.settings.of_topic(topic)?.clone(),
            self.timeouts,
        ))
    }

    const fn http(&self) -> Http<'_> {
        Http {
            config: &self.settings,
            timeouts: self.timeouts,
        }
    }

    /// Finds a schema in the directory, or else at the registry.
    ///
    /// # Errors
    /// Same as [`Self::file`] and [`Self::fetch`].
    pub async fn lookup(&self, id: SchemaId, subjects: &[String]) -> Result<Lookup, Error> {
        match self.file(id).await? {
            Some(schema) => Ok(Ok(schema)),
            None => self.fetch(id, subjects).await,
        }
    }

    /// Finds a schema in the directory.
    ///
    /// # Errors
    /// The directory or the file cannot be read, or the file is not a schema.
    pub fn file(&self, id: SchemaId) -> BoxFuture<'_, Result<Option<SchemaText>, Error>> {
        Box::pin(async move {
            let found = self.bundle_file(id, Language::Avro).await?;
            Ok(found.and_then(|bundle| bundle.into_avro().ok()))
        })
    }

    /// Like [`Self::file`] for a schema in this language.
    ///
    /// # Errors
    /// Same as [`Self::file`].
    pub fn bundle_file(
        &self,
        id: SchemaId,
        language: Language,
    ) -> BoxFuture<'_, Result<Option<SchemaBundle>, Error>> {
        Box::pin(async move {
            match &self.settings.directory {
                Some(directory) => files::find(directory, id, language).await,
                None => Ok(None),
            }
        })
    }

    /// Asks the registry for a schema and its references. Each of Confluent's contexts has its own ids, so the
    /// registry needs the `subjects` under which the record's producer may have registered the schema.
    ///
    /// # Errors
    /// The registry gave no usable answer until the deadline.
    pub fn fetch<'a>(
        &'a self,
        id: SchemaId,
        subjects: &'a [String],
    ) -> BoxFuture<'a, Result<Lookup, Error>> {
        Box::pin(async move {
            let found = self.fetch_bundle(id, subjects).await?;
            Ok(found.and_then(|bundle| bundle.into_avro().map_err(|why| format!("{id}: {why}"))))
        })
    }

    /// Like [`Self::fetch`] for a schema in any language.
    ///
    /// # Errors
    /// Same as [`Self::fetch`].
    pub fn fetch_bundle<'a>(
        &'a self,
        id: SchemaId,
        subjects: &'a [String],
    ) -> BoxFuture<'a, Result<BundleLookup, Error>> {
        Box::pin(async move {
            let first = self
                .settings
                .qualified(subjects.first().map_or("", String::as_str));
            let context = context_of(&first);
            let found = match (self.settings.kind, id) {
                (_, SchemaId::Fingerprint(_) | SchemaId::Only) => None,
                _ if self.settings.url.is_none() => None,
                (RegistryKind::Confluent, SchemaId::Number(id)) => {
                    Some(self.by_number(id, subjects, context).await)
                }
                (RegistryKind::Confluent, SchemaId::Guid(guid)) => {
                    Some(self.part(&format!("/schemas/guids/{guid}"), context).await)
                }
                (_, SchemaId::Number(id)) => {
                    Some(self.part(&format!("/ids/contentIds/{id}"), "").await)
                }
                (_, SchemaId::Global(id)) => {
                    Some(self.part(&format!("/ids/globalIds/{id}"), "").await)
                }
                _ => None,
            };
            let Some(found) = found else {
                return Ok(Err(format!("no schema file holds {id}")));
            };
            Ok(match within_limit(found)? {
                None if context.is_empty() => Err(format!("the registry does not know {id}")),
                None => Err(format!(
                    "the registry does not know {id} in the context {context}"
                )),
                Some(Err(why)) => Err(format!("{id}: {why}")),
                Some(Ok(part)) => self
                    .resolve_references(part)
                    .await?
                    .map_err(|why| format!("{id}: {why}")),
            })
        })
    }

    /// Looks an id up under each subject, and then in the context alone.
    async fn by_number(&self, id: i64, subjects: &[String], context: &str) -> FoundPart {
        let mut of_another_subject = None;
        for subject in subjects
            .iter()
            .map(|subject| self.settings.qualified(subject))
        {
            let Some(stored) = self.under(id, &subject).await? else {
                continue;
            };
            let (found_in, found) = split(stored.subject.as_deref().unwrap_or(&subject));
            // Only the client can insist on the default context: the registry also searches the others.
            if self.settings.context.is_some() && found_in != context_of(&subject) {
                continue;
            }
            let is_own = found == split(&subject).1;
            let part = stored.into_part(context_of(&subject));
            if is_own {
                return Ok(Some(part));
            }
            of_another_subject.get_or_insert(part);
        }
        if of_another_subject.is_some() {
            return Ok(of_another_subject);
        }
        let stored = self.under(id, &join(context, "")).await?;
        Ok(stored.map(|stored| stored.into_part(context)))
    }

    async fn under(&self, id: i64, subject: &str) -> Result<Option<ConfluentSchema>, Error> {
        let path = match subject {
            "" => format!("/schemas/ids/{id}"),
            _ => format!("/schemas/ids/{id}?subject={}", escaped(subject)),
        };
        let stored: Option<ConfluentSchema> = self.http().json(&path, None).await?;
        let context = context_of(subject);
        match stored.as_ref().and_then(|stored| stored.subject.as_deref()) {
            Some(found) if !context.is_empty() && context_of(found) != context => {
                Err(Error::Subject {
                    subject: subject.to_owned(),
                    problem: format!(
                        "the registry ignores its context, and answers with schema {id} of `{found}`"
                    ),
                })
            }
            _ => Ok(stored),
        }
    }

    /// Fetches a version of a subject; `None` is the latest.
    ///
    /// # Errors
    /// There is no such Avro schema, or the registry gave no usable answer until the deadline.
    pub fn subject<'a>(
        &'a self,
        subject: &'a str,
        version: Option<u32>,
    ) -> BoxFuture<'a, Result<SubjectVersion, Error>> {
        Box::pin(async move {
            let SubjectBundle {
                id,
                version,
                bundle,
            } = self.subject_bundle(subject, version).await?;
            let unusable = |problem| Error::Subject {
                subject: self.settings.qualified(subject),
                problem,
            };
            Ok(SubjectVersion {
                id,
                version,
                schema: bundle.into_avro().map_err(unusable)?,
            })
        })
    }

    /// Like [`Self::subject`] for a schema in any language.
    ///
    /// # Errors
    /// Same as [`Self::subject`].
    pub fn subject_bundle<'a>(
        &'a self,
        subject: &'a str,
        version: Option<u32>,
    ) -> BoxFuture<'a, Result<SubjectBundle, Error>> {
        Box::pin(async move {
            self.require_confluent()?;
            let subject = &self.settings.qualified(subject);
            let wanted = version.map_or_else(|| "latest".to_owned(), |version| version.to_string());
            let unusable = |problem: String| Error::Subject {
                subject: subject.to_owned(),
                problem,
            };
            let path = format!("/subjects/{}/versions/{wanted}", escaped(subject));
            let stored: Option<ConfluentSchema> = self.http().json(&path, None).await?;
            let stored = stored
                .ok_or_else(|| unusable(format!("the registry has no version `{wanted}` of it")))?;
            // For a subject of the default context, Confluent's registry also answers with a namesake in another one.
            if let Some(other) = stored.subject.as_deref()
                && self.settings.context.is_some()
                && context_of(other) != context_of(subject)
            {
                return Err(unusable(format!(
                    "the registry has it only in another context, as `{other}`"
                )));
            }
            let numbers = stored.id.zip(stored.version);
            let (id, version) =
                numbers.ok_or_else(|| unusable("the registry did not give its id".to_owned()))?;
            let part = stored.into_part(context_of(subject)).map_err(unusable)?;
            let bundle = self.resolve_references(part).await?.map_err(unusable)?;
            Ok(SubjectBundle {
                id: SchemaId::Number(id),
                version,
                bundle,
            })
        })
    }

    fn require_confluent(&self) -> Result<(), Error> {
        if self.settings.kind == RegistryKind::Confluent {
            return Ok(());
        }
        Err(Error::Config(
            "subjects need Confluent's interface: use a schema file, or Apicurio's /apis/ccompat/v7".to_owned(),
        ))
    }

    /// Fetches the references of `root`, each after its own, in the order of Confluent's resolver.
    async fn resolve_references(&self, root: FetchedSchema) -> Result<BundleLookup, Error> {
        let (language, mut seen, mut bytes) = (root.language, HashSet::new(), root.text.len());
        let (mut open, mut done) = (vec![(String::new(), root)], Vec::new());
        while let Some((_, part)) = open.last_mut() {
            if bytes > MAX_SCHEMA_BYTES || seen.len() > MAX_REFERENCES {
                return Ok(Err(format!(
                    "the schema has {bytes} bytes and {} references, but the limit is 4 MiB and {MAX_REFERENCES}",
                    seen.len()
                )));
            }
            match part.references.pop() {
                None => done.extend(open.pop().map(|(name, part)| (name, part.text))),
                Some(PendingReference {
                    name,
                    path,
                    context,
                }) if seen.insert(name.clone()) => {
                    match within_limit(self.part(&path, &context).await)? {
                        None => return Ok(Err(format!("the registry lacks its reference {path}"))),
                        Some(Err(why)) => return Ok(Err(format!("its reference {path}: {why}"))),
                        Some(Ok(part)) => {
                            bytes += part.text.len();
                            open.push((name, part));
                        }
                    }
                }
                Some(_) => {}
            }
        }
        let (_, text) = done.pop().unwrap_or_default();
        let bundle = SchemaBundle::new(language, text, done);
        Ok(bundle_ambiguity(&bundle).map_or(Ok(bundle), Err))
    }

    async fn part(&self, path: &str, context: &str) -> FoundPart {
        if self.settings.kind != RegistryKind::Confluent {
            return Ok(self.artifact(path).await?.map(Ok));
        }
        let stored = self.http().json::<ConfluentSchema>(path, None).await?;
        Ok(stored.map(|stored| stored.into_part(context)))
    }

    async fn artifact(&self, path: &str) -> Result<Option<FetchedSchema>, Error> {
        let is_version =
            path.starts_with("/groups/") && self.settings.kind == RegistryKind::Apicurio3;
        let content = format!("{path}{}", if is_version { "/content" } else { "" });
        let Some(text) = self.http().schema(&content).await? else {
            return Ok(None);
        };
        // A complete schema needs no second request.
        let references: Vec<ApicurioReference> = match SchemaText::new(text.clone()).parse() {
            Ok(_) => Vec::new(),
            Err(_) => self
                .http()
                .json(&format!("{path}/references"), None)
                .await?
                .unwrap_or_default(),
        };
        let link = |artifact: &ApicurioReference| {
            let group = escaped(artifact.group_id.as_deref().unwrap_or("default"));
            let (name, version) = (escaped(&artifact.artifact_id), escaped(&artifact.version));
            let path = format!("/groups/{group}/artifacts/{name}/versions/{version}");
            PendingReference {
                name: path.clone(),
                path,
                context: String::new(),
            }
        };
        let references = references.iter().rev().map(link).collect();
        Ok(Some(FetchedSchema {
            language: Language::Avro,
            text,
            references,
        }))
    }
}

impl ConfluentSchema {
    /// `context` is the schema's own, unless the answer names its subject.
    fn into_part(self, context: &str) -> Result<FetchedSchema, String> {
        let language = match self.schema_type.as_deref() {
            None => Language::Avro,
            Some(name) => Language::deserialize(serde_json::Value::from(name))
                .map_err(|_| format!("it has the unknown type {name}"))?,
        };
        let context = self.subject.as_deref().map_or(context, context_of);
        let link = |reference: &Reference| {
            let subject = qualified(&reference.subject, context);
            PendingReference {
                name: reference.name.clone(),
                path: format!(
                    "/subjects/{}/versions/{}?deleted=true",
                    escaped(&subject),
                    reference.version
                ),
                context: context_of(&subject).to_owned(),
            }
        };
        Ok(FetchedSchema {
            language,
            text: self.schema,
            references: self.references.iter().flatten().rev().map(link).collect(),
        })
    }
}

fn within_limit(found: FoundPart) -> FoundPart {
    match found {
        Err(Error::TooLarge { .. }) => Ok(Some(Err(
            "the schema is larger than the limit of 4 MiB".to_owned(),
        ))),
        found => found,
    }
}

/// Describes the conflict if a schema uses a name that two of its references define differently. Java refuses such a
/// schema, so nothing tells which definition a writer used.
#[must_use]
pub fn ambiguity(schema: &SchemaText) -> Option<String> {
    let parsed = (schema.references.len() > 1).then(|| schema.parse().ok())??;
    parsed.ambiguous_name().map(crate::defined_twice)
}

/// Like [`ambiguity`] for a schema in any language.
#[must_use]
pub fn bundle_ambiguity(bundle: &SchemaBundle) -> Option<String> {
    ambiguity(&bundle.clone().into_avro().ok()?)
}

fn escaped(segment: &str) -> String {
    const RESERVED: &percent_encoding::AsciiSet =
        &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.');
    utf8_percent_encode(segment, RESERVED).to_string()
}
