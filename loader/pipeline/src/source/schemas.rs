//! Finds Avro schemas, and keeps the registry's answers with the dataset for good.
//!
//! ```text
//! schema id ─► the job's files ─► <dataset>/.logferry/schemas/<registry>/ ─► the registry
//! ```
//! The stored copies are only a cache: a failure to write one is logged, and a damaged one is fetched again.

use std::sync::Arc;
use std::time::Duration;

use broker_avro::framing::SchemaId;
use broker_avro::schema::SchemaText;
use broker_registry::client::{
    Error as RegistryError, Lookup, Registry, RegistryConfig, Timeouts, parsed,
};
use loader_dataset::DatasetLocation;
use loader_dataset::commit::steps;
use loader_dataset::envelope::{self, Document};
use loader_dataset::layout::StagingLayout;
use loader_dataset::plan::PlannedSource;
use loader_store::StorePath;
use serde::{Deserialize, Serialize};

use crate::decode::{ValueFormat, WriterSchema};
use crate::error::{Error, chain};

/// The time that a plan spends on asking whether a stored schema is still the registry's.
const SECOND_OPINION: Timeouts = Timeouts {
    request: Duration::from_secs(3),
    retries: Duration::ZERO,
};

/// A stored answer of the registry.
#[derive(Debug, Serialize, Deserialize)]
#[serde(transparent)]
struct StoredSchema(SchemaText);

impl Document for StoredSchema {
    const FORMAT: &'static str = "logferry-schema";
    const VERSION: u32 = 1;
}

/// The sources of one job's schemas.
pub(crate) struct Schemas<'a> {
    registry: Option<Registry>,
    /// The dataset, once it exists.
    place: Option<&'a DatasetLocation>,
    /// The directory for unfinished files. Without it nothing is stored.
    staging: Option<&'a StagingLayout>,
}

impl<'a> Schemas<'a> {
    pub(crate) fn new(
        source: &PlannedSource,
        registry: Option<&RegistryConfig>,
        place: Option<&'a DatasetLocation>,
        staging: Option<&'a StagingLayout>,
    ) -> Self {
        let timeouts = Timeouts {
            request: Duration::from_millis(source.request_timeout_ms.unsigned_abs()),
            retries: Duration::from_millis(source.retry_deadline_ms.unsigned_abs()),
        };
        let registry = registry.map(|config| Registry::new(config.clone(), timeouts));
        Self {
            registry,
            place,
            staging,
        }
    }

    /// Returns the schema that wrote the records with this id.
    pub(crate) async fn writer(
        &self,
        format: &ValueFormat,
        id: SchemaId,
    ) -> Result<WriterSchema, Error> {
        if let SchemaId::Only | SchemaId::Fingerprint(_) = id
            && let Ok(Some(reader)) = format.reader()
            && (id == SchemaId::Only || id == SchemaId::Fingerprint(reader.fingerprint()))
        {
            return Ok(Ok(Arc::new(reader)));
        }
        Ok(parsed(id, self.lookup(id).await?).map(Arc::new))
    }

    async fn lookup(&self, id: SchemaId) -> Result<Lookup, Error> {
        let Some(registry) = &self.registry else {
            return Ok(Err(format!("no schema file holds {id}")));
        };
        if let Some(schema) = registry.file(id).await? {
            return Ok(Ok(schema));
        }
        let Some(name) = file_name(id) else {
            return Ok(registry.fetch(id).await?);
        };
        if let Some(schema) = self.stored(&name).await? {
            return Ok(Ok(schema));
        }
        let fetched = registry.fetch(id).await?;
        if let Ok(schema) = &fetched {
            self.store(&name, schema).await;
        }
        Ok(fetched)
    }

    /// Refuses to go on if the registry now has another schema under one of these ids, as after a rebuild. A
    /// registry that does not answer is no obstacle.
    pub(crate) async fn refuse_reused_ids(&self, ids: &[SchemaId]) -> Result<(), Error> {
        let (Some(registry), Some(place)) = (&self.registry, self.place) else {
            return Ok(());
        };
        let impatient = Registry::new(registry.config().clone(), SECOND_OPINION);
        for (id, name) in ids.iter().filter_map(|id| Some((*id, file_name(*id)?))) {
            let (None, Some(stored)) = (registry.file(id).await?, self.stored(&name).await?) else {
                continue;
            };
            let fetched = match impatient.fetch(id).await {
                Ok(fetched) => parsed(id, fetched),
                Err(error) => {
                    tracing::warn!(%error, "using the stored schemas without the registry");
                    return Ok(());
                }
            };
            if let (Ok(fetched), Ok(stored)) = (fetched, stored.parse())
                && !fetched.decodes_like(&stored)
            {
                let path = self
                    .directory()
                    .map(|directory| place.store.uri(&directory.join(&name)));
                return Err(Error::Refused {
                    problem: format!(
                        "the registry's {id} differs from the one that earlier loads fetched"
                    ),
                    remedy: format!(
                        "restore the registry. If the records still to load have the new schema, delete {}; if they \
                         have the old one, put it into `source.registry.directory`",
                        path.unwrap_or_default()
                    ),
                });
            }
        }
        Ok(())
    }

    /// Returns a version of a subject. While the registry is away, the newest stored version stands for the latest.
    pub(crate) async fn subject(
        &self,
        subject: &str,
        version: Option<u32>,
    ) -> Result<SchemaText, Error> {
        let registry = self.registry.as_ref();
        let registry = registry
            .ok_or_else(|| RegistryError::Config("a subject needs a registry".to_owned()))?;
        let prefix = format!("subject-{}-", short_hash(subject));
        let name = |version: u32| format!("{prefix}{version}.json");
        let away = match registry.subject(subject, version).await {
            Ok(found) => {
                self.store(&name(found.version), &found.schema).await;
                return Ok(found.schema);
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
        let url = self.registry.as_ref()?.config().url.as_ref()?;
        Some(
            self.place?
                .layout
                .schemas()
                .join(&short_hash(url.trim_end_matches('/'))),
        )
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

    async fn stored(&self, name: &str) -> Result<Option<SchemaText>, Error> {
        let (Some(place), Some(directory)) = (self.place, self.directory()) else {
            return Ok(None);
        };
        match envelope::read(&*place.store, &directory.join(name)).await {
            Err(error @ loader_dataset::Error::Damaged { .. }) => {
                tracing::warn!(error = %chain(&error), "ignoring a stored schema");
                Ok(None)
            }
            read => Ok(read?.map(|StoredSchema(schema)| schema)),
        }
    }

    async fn store(&self, name: &str, schema: &SchemaText) {
        let (Some(place), Some(staging), Some(directory)) =
            (self.place, self.staging, self.directory())
        else {
            return;
        };
        let (store, path) = (&*place.store, directory.join(name));
        let stored = async {
            if self.stored(name).await?.as_ref() == Some(schema) {
                return Ok(());
            }
            let bytes = envelope::encode(&StoredSchema(schema.clone()))?;
            let beside =
                steps::write_temp(store, staging.directory(), "-schema.json", &bytes).await?;
            steps::make_all_directories(store, &directory).await?;
            steps::delete(store, &path).await?;
            match steps::rename_idempotent(store, &beside, &path).await {
                Err(loader_store::Error::AlreadyExists { .. }) => Ok(()),
                renamed => renamed.map_err(Error::from),
            }
        };
        if let Err(error) = stored.await {
            tracing::warn!(error = %chain(&error), %path, "cannot store a schema; the next load asks the registry again");
        }
    }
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
