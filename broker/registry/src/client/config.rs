//! The settings of a registry client.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use broker_avro::framing::WireFormat;
use broker_client::{Secret, TlsConfig};
use hyper::Uri;
use serde::{Deserialize, Serialize};

use super::error::Error;
use crate::subject;

/// The sources of schemas: a registry, a directory, or both.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[non_exhaustive]
pub struct RegistrySettings {
    /// The registry's address, or several separated by commas (`schema.registry.url`).
    pub url: Option<String>,
    /// The product, which also decides the default framing of records. Default `confluent`.
    pub kind: RegistryKind,
    /// The id that Apicurio's serializers write before a datum (`apicurio.registry.use-id`). Default: `global` for
    /// version 2, `content` for version 3.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub id_type: Option<IdType>,
    /// The width of that id, 4 or 8 (`apicurio.registry.id-handler`). Default: 8 for version 2, 4 for version 3.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub id_bytes: Option<u8>,
    /// The context of the subjects that name none (Confluent's `context.name.strategy`). Default: the registry finds it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub context: Option<String>,
    /// A directory of schema files, named `ID.avsc`. A file overrides the registry.
    pub directory: Option<PathBuf>,
    /// The user for basic authentication.
    pub username: Option<String>,
    /// The password itself. It is never written out, not even to a stored plan.
    #[serde(skip_serializing)]
    pub password: Option<Secret>,
    /// A file that contains only the password.
    pub password_file: Option<PathBuf>,
    /// Name of the environment variable that holds the password.
    pub password_env: Option<String>,
    /// A file that contains only a bearer token. It is read for each request.
    pub token_file: Option<PathBuf>,
    /// Name of the environment variable that holds a bearer token.
    pub token_env: Option<String>,
    /// Certificates for `https://`. Default: the system's CAs, and no client certificate.
    pub tls: Option<TlsConfig>,
    /// The registries of mirrored clusters, by a pattern for the names of their topics here, such as `dc1.*`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub origins: BTreeMap<String, Self>,
    /// Confirms that the producers of all mirrored clusters use this one registry.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub shared: bool,
}

/// A registry product.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RegistryKind {
    /// Confluent's, or one with its interface, such as logferry's own.
    #[default]
    Confluent,
    /// Apicurio 2, at `…/apis/registry/v2`.
    Apicurio2,
    /// Apicurio 3, at `…/apis/registry/v3`.
    Apicurio3,
}

/// One of the two ways in which Apicurio numbers schemas.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum IdType {
    /// One id for each version of each artifact.
    #[serde(alias = "globalId")]
    Global,
    /// One id for each distinct schema.
    #[serde(alias = "contentId")]
    Content,
}

/// The time limits of a lookup.
#[derive(Debug, Clone, Copy)]
pub struct Timeouts {
    /// The limit for one request, including its connection.
    pub request: Duration,
    /// The time after which a failed request is no longer retried.
    pub retries: Duration,
}

impl RegistrySettings {
    /// The default settings for the registry at `url`.
    #[must_use]
    pub fn at(url: impl Into<String>) -> Self {
        Self {
            url: Some(url.into()),
            ..Self::default()
        }
    }

    /// Returns the registry whose ids a topic's records have: the origin with the longest pattern that fits.
    ///
    /// # Errors
    /// If there are `origins`, and none has the topic.
    pub fn of_topic(&self, topic: &str) -> Result<&Self, Error> {
        if self.origins.is_empty() {
            return Ok(self);
        }
        let fitting = self
            .origins
            .iter()
            .filter(|(pattern, _)| broker_client::selection::fits(pattern, topic));
        let best = fitting.max_by_key(|(pattern, _)| (*pattern == topic, pattern.len()));
        best.map(|(_, origin)| origin).ok_or_else(|| {
            Error::Config(format!(
                "topic {topic} has no registry: add a pattern for it to `origins`"
            ))
        })
    }

    /// The framing that the producers write.
    #[must_use]
    pub fn wire_format(&self) -> WireFormat {
        let (id_type, id_bytes) = match self.kind {
            RegistryKind::Confluent => return WireFormat::Confluent,
            RegistryKind::Apicurio2 => (IdType::Global, 8),
            RegistryKind::Apicurio3 => (IdType::Content, 4),
        };
        match (
            self.id_type.unwrap_or(id_type),
            self.id_bytes.unwrap_or(id_bytes),
        ) {
            (IdType::Global, 4) => WireFormat::ApicurioGlobal4,
            (IdType::Global, _) => WireFormat::ApicurioGlobal8,
            (IdType::Content, 4) => WireFormat::ApicurioContent4,
            (IdType::Content, _) => WireFormat::ApicurioContent8,
        }
    }

    /// Returns a subject with the `context`, unless it names its own.
    #[must_use]
    pub fn qualified(&self, name: &str) -> String {
        subject::qualified(name, &self.default_context())
    }

    /// Returns true if the subject, or else `context`, names a context other than the default one.
    #[must_use]
    pub fn names_context(&self, name: &str) -> bool {
        !subject::context_of(&self.qualified(name)).is_empty()
    }

    fn default_context(&self) -> String {
        subject::context_named(self.context.as_deref().unwrap_or_default())
    }

    /// Lists the mistakes in these settings. None repeats the URL, which may hold a password.
    #[must_use]
    pub fn problems(&self) -> Vec<&'static str> {
        let has_password =
            self.password.is_some() || self.password_file.is_some() || self.password_env.is_some();
        let has_token = self.token_file.is_some() || self.token_env.is_some();
        let is_plain = |url: &Uri| url.scheme_str() == Some("http");
        let is_confluent = self.kind == RegistryKind::Confluent;
        let is_odd = |c: char| c == ':' || c.is_control();
        let rules = [
            (
                is_confluent && (self.id_type.is_some() || self.id_bytes.is_some()),
                "has `id_type` or `id_bytes`, which need the `kind` apicurio2 or apicurio3",
            ),
            (
                !matches!(self.id_bytes, None | Some(4 | 8)),
                "has an `id_bytes` other than 4 and 8",
            ),
            (
                !is_confluent && self.context.is_some(),
                "has a `context`, which needs the `kind` confluent",
            ),
            (
                self.default_context().contains(is_odd),
                "needs a `context` such as \"dc2\"",
            ),
            (
                self.origins.iter().any(|(pattern, origin)| {
                    pattern.matches('*').count() > 1
                        || !origin.origins.is_empty()
                        || origin.wire_format() != self.wire_format()
                }),
                "needs `origins` with at most one * in a pattern, with its own `kind` and ids, and without further `origins`",
            ),
            (
                self.url.is_none() && self.directory.is_none() && self.origins.is_empty(),
                "needs `url` or `directory`",
            ),
            (
                has_password && self.username.is_none(),
                "has a password, but no `username`",
            ),
            (
                has_token && self.username.is_some(),
                "has both a `username` and a token",
            ),
            (
                self.tls.is_some() && self.urls().is_ok_and(|urls| urls.iter().any(is_plain)),
                "has `tls` settings, but its `url` does not begin with https://",
            ),
        ];
        let broken = rules.into_iter().filter(|(is_broken, _)| *is_broken);
        broken
            .map(|(_, problem)| problem)
            .chain(self.urls().err())
            .chain(self.origins.values().flat_map(Self::problems))
            .collect()
    }

    pub(super) fn urls(&self) -> Result<Vec<Uri>, &'static str> {
        let parse = |text: &str| {
            if text.contains('@') {
                return Err("has a user in its `url`: set `username` and `password_file` instead");
            }
            let is_http = |url: &Uri| {
                let has_valid_port = |host: &str| {
                    url.port_u16().is_some()
                        || url.authority().is_some_and(|whole| whole.as_str() == host)
                };
                matches!(url.scheme_str(), Some("http" | "https"))
                    && url.query().is_none()
                    && url
                        .host()
                        .is_some_and(|host| !host.is_empty() && has_valid_port(host))
            };
            let url = text.trim().parse().ok().filter(is_http);
            url.ok_or("needs a `url` such as http://registry.example.com:8081")
        };
        self.url
            .iter()
            .flat_map(|all| all.split(','))
            .map(parse)
            .collect()
    }
}
