//! Looks schemas up: first in a directory, then at a registry.
//!
//! "There is no such schema" is an answer, and makes a record bad. Everything else that goes wrong is an [`Error`],
//! and never makes a record bad: a proxy's 404 page must not look like an unknown id.

mod config;
mod error;
mod files;
mod http;

use std::collections::HashSet;

use broker_avro::framing::SchemaId;
use broker_avro::schema::{MAX_SCHEMA_BYTES, Schema, SchemaText};
use futures::future::BoxFuture;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize;
use serde_json::{Value, json};

pub use self::config::{RegistryConfig, RegistryKind, Timeouts};
pub use self::error::Error;
pub use self::files::read_schema_file;
use self::http::Http;
use crate::{MAX_REFERENCES, Reference};

/// An Avro schema, or the reason that there is none.
pub type Lookup = Result<SchemaText, String>;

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

/// A registry and its directory of schema files. It connects only when a schema is not in the directory.
#[derive(Debug, Clone)]
pub struct Registry {
    config: RegistryConfig,
    timeouts: Timeouts,
}

/// A schema as Confluent's interface returns it.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Stored {
    schema: String,
    schema_type: Option<String>,
    references: Option<Vec<Reference>>,
    id: Option<i64>,
    version: Option<u32>,
}

/// A reference as Apicurio's interface returns it.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Artifact {
    group_id: Option<String>,
    artifact_id: String,
    version: String,
}

/// One schema, and the paths of the schemas that it refers to.
struct Part {
    text: String,
    references: Vec<String>,
}

impl Registry {
    /// Creates a client without connecting.
    #[must_use]
    pub const fn new(config: RegistryConfig, timeouts: Timeouts) -> Self {
        Self { config, timeouts }
    }

    /// Its settings.
    #[must_use]
    pub const fn config(&self) -> &RegistryConfig {
        &self.config
    }

    const fn http(&self) -> Http<'_> {
        Http {
            config: &self.config,
            timeouts: self.timeouts,
        }
    }

    /// Finds a schema in the directory, or else at the registry.
    ///
    /// # Errors
    /// Same as [`Self::file`] and [`Self::fetch`].
    pub async fn lookup(&self, id: SchemaId) -> Result<Lookup, Error> {
        match self.file(id).await? {
            Some(schema) => Ok(Ok(schema)),
            None => self.fetch(id).await,
        }
    }

    /// Finds a schema in the directory.
    ///
    /// # Errors
    /// The directory or the file cannot be read, or the file is not a schema.
    #[must_use]
    pub fn file(&self, id: SchemaId) -> BoxFuture<'_, Result<Option<SchemaText>, Error>> {
        Box::pin(async move {
            match &self.config.directory {
                Some(directory) => files::find(directory, id).await,
                None => Ok(None),
            }
        })
    }

    /// Asks the registry for a schema and its references.
    ///
    /// # Errors
    /// The registry gave no usable answer until the deadline.
    #[must_use]
    pub fn fetch(&self, id: SchemaId) -> BoxFuture<'_, Result<Lookup, Error>> {
        Box::pin(async move {
            let path = match (self.config.kind, id) {
                _ if self.config.url.is_none() => None,
                (RegistryKind::Confluent, SchemaId::Number(id)) => {
                    Some(format!("/schemas/ids/{id}"))
                }
                (RegistryKind::Confluent, SchemaId::Guid(guid)) => {
                    Some(format!("/schemas/guids/{guid}"))
                }
                (_, SchemaId::Number(id)) => Some(format!("/ids/contentIds/{id}")),
                (_, SchemaId::Global(id)) => Some(format!("/ids/globalIds/{id}")),
                _ => None,
            };
            let Some(path) = path else {
                return Ok(Err(format!("no schema file holds {id}")));
            };
            Ok(match self.part(&path).await? {
                None => Err(format!("the registry does not know {id}")),
                Some(Err(why)) => Err(format!("{id}: {why}")),
                Some(Ok(part)) => self
                    .complete(part)
                    .await?
                    .map_err(|why| format!("{id}: {why}")),
            })
        })
    }

    /// Fetches a version of a subject; `None` is the latest.
    ///
    /// # Errors
    /// There is no such Avro schema, or the registry gave no usable answer until the deadline.
    #[must_use]
    pub fn subject<'a>(
        &'a self,
        subject: &'a str,
        version: Option<u32>,
    ) -> BoxFuture<'a, Result<SubjectVersion, Error>> {
        Box::pin(async move {
            self.require_confluent()?;
            let wanted = version.map_or_else(|| "latest".to_owned(), |version| version.to_string());
            let unusable = |problem: String| Error::Subject {
                subject: subject.to_owned(),
                problem,
            };
            let path = format!("/subjects/{}/versions/{wanted}", escaped(subject));
            let stored: Option<Stored> = self.http().json(&path, None).await?;
            let stored = stored
                .ok_or_else(|| unusable(format!("the registry has no version `{wanted}` of it")))?;
            let numbers = stored.id.zip(stored.version);
            let (id, version) =
                numbers.ok_or_else(|| unusable("the registry did not give its id".to_owned()))?;
            let part = stored.into_part().map_err(unusable)?;
            Ok(SubjectVersion {
                id: SchemaId::Number(id),
                version,
                schema: self.complete(part).await?.map_err(unusable)?,
            })
        })
    }

    /// Registers an Avro schema under a subject, unless it is there already, and returns its id.
    ///
    /// # Errors
    /// The registry refuses the schema, or gave no usable answer until the deadline.
    #[must_use]
    pub fn register<'a>(
        &'a self,
        subject: &'a str,
        schema: &'a str,
    ) -> BoxFuture<'a, Result<SchemaId, Error>> {
        #[derive(Deserialize)]
        struct Registered {
            id: i64,
        }
        Box::pin(async move {
            self.require_confluent()?;
            let (path, body) = (
                format!("/subjects/{}", escaped(subject)),
                json!({ "schema": schema }),
            );
            // Looking up first needs no right to write.
            for path in [path.clone(), path + "/versions"] {
                if let Some(Registered { id }) = self.http().json(&path, Some(&body)).await? {
                    return Ok(SchemaId::Number(id));
                }
            }
            Err(Error::Subject {
                subject: subject.to_owned(),
                problem: "the registry did not register the schema".to_owned(),
            })
        })
    }

    fn require_confluent(&self) -> Result<(), Error> {
        if self.config.kind == RegistryKind::Confluent {
            return Ok(());
        }
        Err(Error::Config(
            "subjects need Confluent's interface: use a schema file, or Apicurio's /apis/ccompat/v7".to_owned(),
        ))
    }

    /// Fetches the references of `root`, each after its own.
    async fn complete(&self, root: Part) -> Result<Lookup, Error> {
        let (mut seen, mut bytes) = (HashSet::new(), root.text.len());
        let (mut open, mut done) = (vec![root], Vec::new());
        while let Some(part) = open.last_mut() {
            if bytes > MAX_SCHEMA_BYTES || seen.len() > MAX_REFERENCES {
                return Ok(Err(format!(
                    "the schema has {bytes} bytes and {} references, but the limit is 4 MiB and {MAX_REFERENCES}",
                    seen.len()
                )));
            }
            match part.references.pop() {
                None => done.extend(open.pop().map(|part| part.text)),
                Some(path) if seen.insert(path.clone()) => match self.part(&path).await? {
                    None => return Ok(Err(format!("the registry lacks its reference {path}"))),
                    Some(Err(why)) => return Ok(Err(format!("its reference {path}: {why}"))),
                    Some(Ok(part)) => {
                        bytes += part.text.len();
                        open.push(part);
                    }
                },
                Some(_) => {}
            }
        }
        Ok(Ok(SchemaText {
            text: done.pop().unwrap_or_default(),
            references: done,
        }))
    }

    async fn part(&self, path: &str) -> Result<Option<Result<Part, String>>, Error> {
        let fetched = match self.config.kind {
            RegistryKind::Confluent => {
                let stored = self.http().json::<Stored>(path, None).await;
                stored.map(|stored| stored.map(Stored::into_part))
            }
            _ => self.artifact(path).await.map(|part| part.map(Ok)),
        };
        match fetched {
            Err(Error::TooLarge { .. }) => Ok(Some(Err(
                "the schema is larger than the limit of 4 MiB".to_owned(),
            ))),
            fetched => fetched,
        }
    }

    async fn artifact(&self, path: &str) -> Result<Option<Part>, Error> {
        let is_version =
            path.starts_with("/groups/") && self.config.kind == RegistryKind::Apicurio3;
        let content = format!("{path}{}", if is_version { "/content" } else { "" });
        let Some(schema) = self.http().json::<Value>(&content, None).await? else {
            return Ok(None);
        };
        let text = schema.to_string();
        // A complete schema needs no second request.
        let references: Vec<Artifact> = match SchemaText::new(text.clone()).parse() {
            Ok(_) => Vec::new(),
            Err(_) => self
                .http()
                .json(&format!("{path}/references"), None)
                .await?
                .unwrap_or_default(),
        };
        let path_of = |artifact: &Artifact| {
            let group = escaped(artifact.group_id.as_deref().unwrap_or("default"));
            let (name, version) = (escaped(&artifact.artifact_id), escaped(&artifact.version));
            format!("/groups/{group}/artifacts/{name}/versions/{version}")
        };
        let references = references.iter().rev().map(path_of).collect();
        Ok(Some(Part { text, references }))
    }
}

impl Stored {
    fn into_part(self) -> Result<Part, String> {
        if let Some(other) = self.schema_type.filter(|found| found != "AVRO") {
            return Err(format!("it is a {other} schema, not Avro"));
        }
        let path_of = |Reference {
                           subject, version, ..
                       }: &Reference| {
            format!(
                "/subjects/{}/versions/{version}?deleted=true",
                escaped(subject)
            )
        };
        Ok(Part {
            text: self.schema,
            references: self
                .references
                .iter()
                .flatten()
                .rev()
                .map(path_of)
                .collect(),
        })
    }
}

fn escaped(segment: &str) -> String {
    const RESERVED: &percent_encoding::AsciiSet =
        &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.');
    utf8_percent_encode(segment, RESERVED).to_string()
}
