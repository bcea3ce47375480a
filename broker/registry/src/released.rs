//! Released items that have successors. The crate only exports them.

#![expect(deprecated, reason = "the released types refer to each other")]
#![expect(
    clippy::missing_errors_doc,
    reason = "the successors document the errors"
)]

use std::path::PathBuf;

use broker_avro::framing::{Framing, SchemaId};
use broker_avro::schema::SchemaText;
use broker_client::{Secret, TlsConfig};
use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};

use crate::client::{
    Error, Lookup, RegistryClient, RegistryKind, RegistrySettings, SubjectVersion, Timeouts,
};

/// The released form of [`RegistrySettings`].
#[deprecated = "use `RegistrySettings`"]
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[expect(missing_docs, reason = "the successor documents the fields")]
pub struct RegistryConfig {
    pub url: Option<String>,
    pub kind: RegistryKind,
    pub directory: Option<PathBuf>,
    pub username: Option<String>,
    #[serde(skip_serializing)]
    pub password: Option<Secret>,
    pub password_file: Option<PathBuf>,
    pub password_env: Option<String>,
    pub token_file: Option<PathBuf>,
    pub token_env: Option<String>,
    pub tls: Option<TlsConfig>,
}

impl From<RegistryConfig> for RegistrySettings {
    fn from(released: RegistryConfig) -> Self {
        Self {
            url: released.url,
            kind: released.kind,
            directory: released.directory,
            username: released.username,
            password: released.password,
            password_file: released.password_file,
            password_env: released.password_env,
            token_file: released.token_file,
            token_env: released.token_env,
            tls: released.tls,
            ..Self::default()
        }
    }
}

impl RegistryConfig {
    /// Returns the settings that equal `settings`, unless those have a newer key.
    #[must_use]
    pub fn of(settings: &RegistrySettings) -> Option<Self> {
        let RegistrySettings {
            url,
            kind,
            directory,
            username,
            password,
            password_file,
            password_env,
            token_file,
            token_env,
            tls,
            ..
        } = settings.clone();
        Some(Self {
            url,
            kind,
            directory,
            username,
            password,
            password_file,
            password_env,
            token_file,
            token_env,
            tls,
        })
        .filter(|released| released.successor() == *settings)
    }

    fn successor(&self) -> RegistrySettings {
        self.clone().into()
    }

    /// See [`RegistrySettings::problems`].
    #[must_use]
    pub fn problems(&self) -> Vec<&'static str> {
        self.successor().problems()
    }
}

impl RegistryKind {
    /// The framing that this product's serializers write by default.
    #[deprecated = "use `RegistrySettings::wire_format`"]
    #[must_use]
    pub const fn framing(self) -> Framing {
        match self {
            Self::Confluent => Framing::Confluent,
            Self::Apicurio2 => Framing::Apicurio2,
            Self::Apicurio3 => Framing::Apicurio3,
        }
    }
}

/// The released form of [`RegistryClient`]. It looks ids up in the default context.
#[deprecated = "use `RegistryClient`"]
#[derive(Debug, Clone)]
pub struct Registry {
    config: RegistryConfig,
    timeouts: Timeouts,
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

    fn client(&self) -> RegistryClient {
        RegistryClient::new(self.config.successor(), self.timeouts)
    }

    /// See [`RegistryClient::lookup`].
    pub async fn lookup(&self, id: SchemaId) -> Result<Lookup, Error> {
        self.client().lookup(id, &[]).await
    }

    /// See [`RegistryClient::file`].
    pub fn file(&self, id: SchemaId) -> BoxFuture<'_, Result<Option<SchemaText>, Error>> {
        Box::pin(async move { self.client().file(id).await })
    }

    /// See [`RegistryClient::fetch`].
    pub fn fetch(&self, id: SchemaId) -> BoxFuture<'_, Result<Lookup, Error>> {
        Box::pin(async move { self.client().fetch(id, &[]).await })
    }

    /// See [`RegistryClient::subject`].
    pub fn subject<'a>(
        &'a self,
        subject: &'a str,
        version: Option<u32>,
    ) -> BoxFuture<'a, Result<SubjectVersion, Error>> {
        Box::pin(async move { self.client().subject(subject, version).await })
    }

    /// See [`RegistryClient::register`].
    pub fn register<'a>(
        &'a self,
        subject: &'a str,
        schema: &'a str,
    ) -> BoxFuture<'a, Result<SchemaId, Error>> {
        Box::pin(async move { self.client().register(subject, schema).await })
    }
}

impl broker_client::protocol::successor::Released for RegistryConfig {
    type Successor = RegistrySettings;

    fn successor(&self) -> RegistrySettings {
        self.clone().into()
    }

    fn approximate(successor: &RegistrySettings) -> Self {
        let without_newer_keys = RegistrySettings {
            id_type: None,
            id_bytes: None,
            context: None,
            origins: [].into(),
            shared: false,
            ..successor.clone()
        };
        Self::of(&without_newer_keys).unwrap_or_default()
    }
}
