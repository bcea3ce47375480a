//! Finds schemas, and keeps the registry's answers with the dataset permanently.
//!
//! ```text
//! id, topic ─► the job's files ─► <dataset>/.logferry/schemas/<registry>/<subjects>/ ─► the registry
//! ```
//! The stored copies are only a cache: a failure to write one is logged, and a damaged one is fetched again.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use broker_avro::framing::SchemaId;
use broker_client::protocol::ids::TopicName;
use broker_registry::client::{
    BundleLookup, Error as RegistryError, RegistryClient, RegistrySettings, Timeouts,
    bundle_ambiguity,
};
use loader_dataset::DatasetLocation;
use loader_dataset::envelope::{self, Document};
use loader_dataset::layout::StagingLayout;
use loader_dataset::plan::PlannedSource;
use loader_store::StorePath;
use loader_store::ops::{self, PendingFile};
use serde::{Deserialize, Serialize};

use crate::decode::{FoundSchema, ParsedSchema, RecordPart, SchemaBundle, ValueFormat};
use crate::error::{Error, chain, refused};

/// The time that a plan spends on asking whether a stored schema is still the registry's.
const REVALIDATION_TIMEOUTS: Timeouts = Timeouts {
    request: Duration::from_secs(3),
    retries: Duration::ZERO,
};

/// The time limits for checking a copy that 0.7.0 stored without its subject, which may be another context's schema.
const UNSCOPED_COPY_TIMEOUTS: Timeouts = Timeouts {
    request: Duration::from_secs(10),
    retries: Duration::from_secs(10),
};

/// A stored answer of the registry.
#[derive(Debug, Serialize, Deserialize)]
#[serde(transparent)]
struct StoredSchema(SchemaBundle);

impl Document for StoredSchema {
    const FORMAT: &'static str = "logferry-schema";
    const VERSION: u32 = 2;

    fn version(&self) -> u32 {
        if self.0.language.is_avro() { 1 } else { 2 }
    }
}

/// The sources of one job's schemas.
pub(crate) struct SchemaResolver<'a> {
    registry: Option<RegistryClient>,
    /// See [`PlannedSource::writer_subjects`].
    writer_subjects: Vec<String>,
    /// See [`PlannedSource::original_names`].
    original_names: BTreeMap<String, String>,
    /// The dataset, once it exists.
    place: Option<&'a DatasetLocation>,
    /// The directory for unfinished files. Without it nothing is stored.
    staging: Option<&'a StagingLayout>,
}

impl<'a> SchemaResolver<'a> {
    pub(crate) fn new(
        source: &PlannedSource,
        registry: Option<&RegistrySettings>,
        place: Option<&'a DatasetLocation>,
        staging: Option<&'a StagingLayout>,
    ) -> Self {
        let timeouts = Timeouts {
            request: Duration::from_millis(source.request_timeout_ms.unsigned_abs()),
            retries: Duration::from_millis(source.retry_deadline_ms.unsigned_abs()),
        };
        let registry = registry.map(|config| RegistryClient::new(config.clone(), timeouts));
        Self {
            registry,
            writer_subjects: source.writer_subjects.clone(),
            original_names: source.original_names.clone(),
            place,
            staging,
        }
    }

    /// Returns the schema that wrote one part of the topic's records with this id. `format` is that part's.
    pub(crate) async fn writer(
        &self,
        format: &ValueFormat,
        topic: &TopicName,
        part: RecordPart,
        id: SchemaId,
    ) -> Result<FoundSchema, Error> {
        if let SchemaId::Only | SchemaId::Fingerprint(_) = id
            && let Ok(Some(reader)) = format.reader()
            && (id == SchemaId::Only || id == SchemaId::Fingerprint(reader.fingerprint()))
        {
            return Ok(Ok(ParsedSchema::Avro(Arc::new(reader))));
        }
        Ok(parsed(
            id,
            Box::pin(self.of_topic(topic)?.lookup(format, topic, part, id)).await?,
        ))
    }

    /// Returns the resolver for one topic, with the registry of its origin.
    fn of_topic(&self, topic: &TopicName) -> Result<Self, Error> {
        let registry = self
            .registry
            .as_ref()
            .map(|all| all.of_topic(topic.as_str()));
        let original = self.original_names.get(topic.as_str());
        Ok(Self {
            registry: registry.transpose()?,
            writer_subjects: self.writer_subjects.clone(),
            original_names: original
                .map(|name| (topic.to_string(), name.clone()))
                .into_iter()
                .collect(),
            ..*self
        })
    }

    fn subjects_of(
        &self,
        registry: &RegistryClient,
        topic: &TopicName,
        part: RecordPart,
    ) -> Vec<String> {
        let usual = [format!("{{topic}}-{}", part.subject_suffix())];
        let patterns = if self.writer_subjects.is_empty() || part == RecordPart::Key {
            &usual[..]
        } else {
            &self.writer_subjects
        };
        let original = self.original_names.get(topic.as_str());
        let topic = original.map_or(topic.as_str(), String::as_str);
        let subject = |pattern: &String| {
            registry
                .settings()
                .qualified(&pattern.replace("{topic}", topic))
        };
        patterns.iter().map(subject).collect()
    }

    async fn lookup(
        &self,
        format: &ValueFormat,
        topic: &TopicName,
        part: RecordPart,
        id: SchemaId,
    ) -> Result<BundleLookup, Error> {
        let Some(registry) = &self.registry else {
            return Ok(Err(format!("no schema file holds {id}")));
        };
        if let Some(schema) = registry.bundle_file(id, format.language()).await? {
            return Ok(Ok(schema));
        }
        let subjects = self.subjects_of(registry, topic, part);
        let Some(name) = scoped_name(id, &subjects) else {
            return Ok(registry.fetch_bundle(id, &subjects).await?);
        };
        let fetched = match self.stored_id(registry, id, &subjects).await? {
            Some((found, schema)) if found == name => return Ok(Ok(schema)),
            Some((found, schema)) => {
                let patient =
                    RegistryClient::new(registry.settings().clone(), UNSCOPED_COPY_TIMEOUTS);
                let answer = self.revalidate(&patient, id, &subjects, (&found, &schema));
                let Some(Ok(confirmed)) = answer.await? else {
                    tracing::warn!(
                        %topic,
                        "the registry does not confirm the stored {id}; the copy is right unless the topic's subject is in a context"
                    );
                    return Ok(Ok(schema));
                };
                Ok(confirmed)
            }
            None => registry.fetch_bundle(id, &subjects).await?,
        };
        if let Ok(schema) = &fetched {
            self.store(&name, schema).await;
        }
        Ok(fetched)
    }

    /// Returns the stored copy of an id, with its name. Earlier releases stored the default context's ids without a subject.
    async fn stored_id(
        &self,
        registry: &RegistryClient,
        id: SchemaId,
        subjects: &[String],
    ) -> Result<Option<(String, SchemaBundle)>, Error> {
        let names_context = subjects
            .iter()
            .any(|subject| registry.settings().names_context(subject));
        for name in [
            scoped_name(id, subjects),
            file_name(id).filter(|_| !names_context),
        ]
        .into_iter()
        .flatten()
        {
            if let Some(schema) = self.stored(&name).await? {
                return Ok(Some((name, schema)));
            }
        }
        Ok(None)
    }

    /// Asks the registry whether a stored copy is still its schema, and returns its answer if it gives one.
    async fn revalidate(
        &self,
        registry: &RegistryClient,
        id: SchemaId,
        subjects: &[String],
        (name, stored): (&str, &SchemaBundle),
    ) -> Result<Option<BundleLookup>, Error> {
        let fetched = match registry.fetch_bundle(id, subjects).await {
            Ok(fetched) => fetched,
            Err(error) => {
                tracing::warn!(%error, "using the stored schemas without the registry");
                return Ok(None);
            }
        };
        if let (Ok(now), Ok(stored), Some(place)) =
            (parsed(id, fetched.clone()), stored.parse(), self.place)
            && !now.decodes_like(&stored)
        {
            let path = self.path(name).map(|(_, path)| place.store.uri(&path));
            return Err(refused(
                format!("the registry's {id} differs from the one that earlier loads fetched"),
                format!(
                    "restore the registry if you can. Otherwise, if the remaining records have the new schema, delete {}; if they \
                     have the old one, put it into `source.registry.directory`. If the subject is in a context, an earlier \
                     release may have saved the default context's schema. In that case, delete the file and check the runs of that release",
                    path.unwrap_or_default()
                ),
            ));
        }
        Ok(Some(fetched))
    }

    /// Refuses to go on if the registry now has another schema under one of these ids, as after a rebuild. A registry
    /// that does not answer is not an error.
    pub(crate) async fn refuse_reused_ids(
        &self,
        format: &ValueFormat,
        part: RecordPart,
        ids: &[(SchemaId, TopicName)],
    ) -> Result<(), Error> {
        let mut silent = Vec::new();
        for (id, topic) in ids {
            let own = Box::new(self.of_topic(topic)?);
            let Some(registry) = own
                .registry
                .as_ref()
                .filter(|registry| !silent.contains(&registry.settings().url))
            else {
                continue;
            };
            let impatient = RegistryClient::new(registry.settings().clone(), REVALIDATION_TIMEOUTS);
            let subjects = self.subjects_of(registry, topic, part);
            if let (None, Some((name, stored))) = (
                registry.bundle_file(*id, format.language()).await?,
                own.stored_id(registry, *id, &subjects).await?,
            ) && own
                .revalidate(&impatient, *id, &subjects, (&name, &stored))
                .await?
                .is_none()
            {
                silent.push(registry.settings().url.clone());
            }
        }
        Ok(())
    }

    /// Returns a version of a subject. While the registry is unreachable, the newest stored version counts as latest.
    pub(crate) async fn subject(
        &self,
        subject: &str,
        version: Option<u32>,
    ) -> Result<SchemaBundle, Error> {
        let registry = self.registry.as_ref();
        let registry = registry
            .ok_or_else(|| RegistryError::Config("a subject needs a registry".to_owned()))?;
        let prefix = format!(
            "subject-{}-",
            short_hash(&registry.settings().qualified(subject))
        );
        let name = |version: u32| format!("{prefix}{version}.json");
        let away = match registry.subject_bundle(subject, version).await {
            Ok(found) => {
                self.store(&name(found.version), &found.bundle).await;
                return Ok(found.bundle);
            }
            Err(away @ RegistryError::Unavailable { .. }) => away,
            Err(error) => return Err(error.into()),
        };
        if let Some(version) = version.or(self.newest_stored(&prefix).await)
            && let Some(schema) = self.stored(&name(version)).await?
        {
            tracing::warn!(error = %away, subject, version, "using the stored version of the subject");
            return Ok(schema);
        }
        Err(away.into())
    }

    /// Each registry has its own ids, and so its own directory.
    fn directory(&self) -> Option<StorePath> {
        let url = self.registry.as_ref()?.settings().url.as_ref()?;
        Some(
            self.place?
                .layout
                .schemas()
                .join(&short_hash(url.trim_end_matches('/'))),
        )
    }

    /// Returns the directory and the path of a stored copy, whose name may begin with a directory.
    fn path(&self, name: &str) -> Option<(StorePath, StorePath)> {
        let (directory, name) = match name.split_once('/') {
            Some((scope, name)) => (self.directory()?.join(scope), name),
            None => (self.directory()?, name),
        };
        let path = directory.join(name);
        Some((directory, path))
    }

    async fn newest_stored(&self, prefix: &str) -> Option<u32> {
        let entries = self.place?.store.list(&self.directory()?).await.ok()?;
        let version = |name: &str| {
            name.strip_prefix(prefix)?
                .strip_suffix(".json")?
                .parse()
                .ok()
        };
        entries
            .iter()
            .filter_map(|entry| version(entry.name()))
            .max()
    }

    async fn stored(&self, name: &str) -> Result<Option<SchemaBundle>, Error> {
        let (Some(place), Some((_, path))) = (self.place, self.path(name)) else {
            return Ok(None);
        };
        match envelope::read(&*place.store, &path).await {
            Err(error @ loader_dataset::Error::Damaged { .. }) => {
                tracing::warn!(error = %chain(&error), "ignoring a stored schema");
                Ok(None)
            }
            // Earlier releases stored every version of a reference, although only the first counts.
            read => Ok(read?
                .map(|StoredSchema(schema)| schema)
                .filter(|schema| bundle_ambiguity(schema).is_none())),
        }
    }

    async fn store(&self, name: &str, schema: &SchemaBundle) {
        let (Some(place), Some(staging), Some((directory, path))) =
            (self.place, self.staging, self.path(name))
        else {
            return;
        };
        let store = &*place.store;
        let stored = async {
            if self.stored(name).await?.as_ref() == Some(schema) {
                return Ok(());
            }
            let bytes = envelope::encode(&StoredSchema(schema.clone()))?;
            let file =
                PendingFile::write(store, staging.directory(), "-schema.json", &bytes).await?;
            ops::make_all_directories(store, &directory).await?;
            ops::delete(store, &path).await?;
            match file.put_if_absent(&path).await {
                Err(loader_store::Error::AlreadyExists { .. }) => Ok(()),
                put => put.map_err(Error::from),
            }
        };
        if let Err(error) = stored.await {
            tracing::warn!(error = %chain(&error), %path, "cannot store a schema; the next load asks the registry again");
        }
    }
}

/// Parses the result of looking `id` up, or returns the reason that records with this id cannot be decoded.
fn parsed(id: SchemaId, lookup: BundleLookup) -> FoundSchema {
    lookup?
        .parse()
        .map_err(|why| format!("{id} is invalid: {why}"))
}

/// The subjects decide the context of an id, so each list of them has its own directory.
fn scoped_name(id: SchemaId, subjects: &[String]) -> Option<String> {
    Some(format!(
        "ids-{}/{}",
        short_hash(&subjects.join("\n")),
        file_name(id)?
    ))
}

fn file_name(id: SchemaId) -> Option<String> {
    match id {
        SchemaId::Number(id) => Some(format!("id-{id}.json")),
        SchemaId::Global(id) => Some(format!("global-{id}.json")),
        SchemaId::Guid(guid) => Some(format!("guid-{guid}.json")),
        SchemaId::Fingerprint(_) | SchemaId::Only => None,
    }
}

fn short_hash(text: &str) -> String {
    format!("{:08x}", crc32c::crc32c(text.as_bytes()))
}
