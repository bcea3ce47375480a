//! The settings of a registry client.

use std::path::PathBuf;
use std::time::Duration;

use broker_avro::framing::Framing;
use broker_client::{Secret, TlsConfig};
use hyper::Uri;
use serde::{Deserialize, Serialize};

/// The sources of schemas: a registry, a directory, or both.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct RegistryConfig {
    /// The registry's address, or several separated by commas (`schema.registry.url`).
    pub url: Option<String>,
    /// The product, which also decides the framing of records. Default `confluent`.
    pub kind: RegistryKind,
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

/// The time limits of a lookup.
#[derive(Debug, Clone, Copy)]
pub struct Timeouts {
    /// The limit for one request, including its connection.
    pub request: Duration,
    /// The time after which a failed request is no longer retried.
    pub retries: Duration,
}

impl RegistryKind {
    /// The framing that this product's serializers write.
    #[must_use]
    pub const fn framing(self) -> Framing {
        match self {
            Self::Confluent => Framing::Confluent,
            Self::Apicurio2 => Framing::Apicurio2,
            Self::Apicurio3 => Framing::Apicurio3,
        }
    }
}

impl RegistryConfig {
    /// Lists the mistakes in these settings. None repeats the URL, which may hold a password.
    #[must_use]
    pub fn problems(&self) -> Vec<&'static str> {
        let has_password =
            self.password.is_some() || self.password_file.is_some() || self.password_env.is_some();
        let has_token = self.token_file.is_some() || self.token_env.is_some();
        let is_plain = |url: &Uri| url.scheme_str() == Some("http");
        let rules = [
            (
                self.url.is_none() && self.directory.is_none(),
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
