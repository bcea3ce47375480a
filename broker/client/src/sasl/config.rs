//! The `sasl` table, and the credentials that it names.

use std::fmt;
use std::path::PathBuf;

use broker_protocol::sasl::{Mechanism, Secret};
use serde::{Deserialize, Serialize};

use super::bearer::{TokenCache, TokenSource};
use super::{Credentials, Login, blocking};
use crate::error::{Error, Result};
use crate::secret::Password;
use crate::secret::SecretSource;

/// A mechanism that the client knows. [`Mechanism`] has those that our broker knows too.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum SaslMechanism {
    /// Cleartext username and password.
    #[serde(rename = "PLAIN")]
    Plain,
    /// Salted challenge and response with SHA-256.
    #[serde(rename = "SCRAM-SHA-256")]
    ScramSha256,
    /// Salted challenge and response with SHA-512.
    #[serde(rename = "SCRAM-SHA-512")]
    ScramSha512,
    /// Kerberos.
    #[serde(rename = "GSSAPI")]
    Gssapi,
    /// An OAuth 2 access token.
    #[serde(rename = "OAUTHBEARER")]
    OAuthBearer,
}

impl SaslMechanism {
    /// The name on the wire.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Plain => Mechanism::Plain.name(),
            Self::ScramSha256 => Mechanism::ScramSha256.name(),
            Self::ScramSha512 => Mechanism::ScramSha512.name(),
            Self::Gssapi => "GSSAPI",
            Self::OAuthBearer => "OAUTHBEARER",
        }
    }

    /// The advice after a broker has rejected the credentials.
    pub(crate) const fn remedy(self) -> &'static str {
        match self {
            Self::Plain | Self::ScramSha256 | Self::ScramSha512 => {
                "check the username, the password and that the broker has this user for this mechanism"
            }
            Self::Gssapi => {
                "check sasl.service_name, the clocks for skew, and that the broker's keytab is current; its log has \
                 the reason"
            }
            Self::OAuthBearer => {
                "check the token's expiry, audience, issuer and scope; the broker's log has the reason"
            }
        }
    }
}

impl From<Mechanism> for SaslMechanism {
    fn from(mechanism: Mechanism) -> Self {
        match mechanism {
            Mechanism::Plain => Self::Plain,
            Mechanism::ScramSha256 => Self::ScramSha256,
            Mechanism::ScramSha512 => Self::ScramSha512,
        }
    }
}

impl fmt::Display for SaslMechanism {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// SASL credentials. PLAIN and SCRAM need `username` and one of `password`, `password_file` and `password_env`.
/// OAUTHBEARER needs `token_file` or `token_command`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SaslConfig {
    /// `PLAIN`, `SCRAM-SHA-256`, `SCRAM-SHA-512`, `GSSAPI` or `OAUTHBEARER` (`sasl.mechanism`).
    pub mechanism: SaslMechanism,
    /// Name of the user (`username` of `sasl.jaas.config`).
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub username: String,
    /// The password itself. It is never written out, not even to a stored plan.
    #[serde(default, skip_serializing)]
    pub password: Option<Secret>,
    /// A file that contains only the password. A trailing newline is ignored.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub password_file: Option<PathBuf>,
    /// Name of the environment variable that holds the password.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub password_env: Option<String>,
    /// The Kerberos principal. Default: the only one of the keytab, or that of the ticket cache.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub principal: Option<String>,
    /// The principal's keytab. Without it: the ticket cache.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keytab: Option<PathBuf>,
    /// The first part of the brokers' principals (`sasl.kerberos.service.name`). Default `kafka`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub service_name: Option<String>,
    /// A file that contains only the OAuth token. It is read again for new connections.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token_file: Option<PathBuf>,
    /// A program that prints the OAuth token, and its arguments. They are never written out, because they may
    /// hold a secret, and because a stored plan must not be able to start a program.
    #[serde(default, skip_serializing)]
    pub token_command: Option<Vec<Secret>>,
}

impl SaslConfig {
    /// Settings with only the mechanism.
    pub fn new(mechanism: impl Into<SaslMechanism>) -> Self {
        Self {
            mechanism: mechanism.into(),
            username: String::new(),
            password: None,
            password_file: None,
            password_env: None,
            principal: None,
            keytab: None,
            service_name: None,
            token_file: None,
            token_command: None,
        }
    }

    /// Reads the password, or checks that a ticket or token can be had. Cancel safe.
    ///
    /// # Errors
    /// [`Error::InvalidConfig`], which never contains a secret; [`Error::Kerberos`].
    pub(crate) async fn login(&self) -> Result<Login> {
        self.check_keys()?;
        let (username, credentials) = match self.mechanism {
            SaslMechanism::Plain => self.with_password(Mechanism::Plain).await?,
            SaslMechanism::ScramSha256 => self.with_password(Mechanism::ScramSha256).await?,
            SaslMechanism::ScramSha512 => self.with_password(Mechanism::ScramSha512).await?,
            SaslMechanism::Gssapi => self.with_ticket().await?,
            SaslMechanism::OAuthBearer => self.with_token().await?,
        };
        Ok(Login {
            mechanism: self.mechanism,
            username,
            credentials,
        })
    }

    /// Refuses the keys of other mechanisms, which would otherwise be ignored.
    fn check_keys(&self) -> Result<()> {
        let kerberos = self.mechanism == SaslMechanism::Gssapi;
        let oauth = self.mechanism == SaslMechanism::OAuthBearer;
        let password = !kerberos && !oauth;
        let keys = [
            ("sasl.username", !self.username.is_empty(), password),
            ("sasl.password", self.password.is_some(), password),
            ("sasl.password_file", self.password_file.is_some(), password),
            ("sasl.password_env", self.password_env.is_some(), password),
            ("sasl.principal", self.principal.is_some(), kerberos),
            ("sasl.keytab", self.keytab.is_some(), kerberos),
            ("sasl.service_name", self.service_name.is_some(), kerberos),
            ("sasl.token_file", self.token_file.is_some(), oauth),
            ("sasl.token_command", self.token_command.is_some(), oauth),
        ];
        match keys.into_iter().find(|(_, is_set, fits)| *is_set && !fits) {
            Some((key, ..)) => Err(invalid(
                key,
                format!("does not apply to {}", self.mechanism),
            )),
            None => Ok(()),
        }
    }

    async fn with_password(&self, mechanism: Mechanism) -> Result<(String, Credentials)> {
        if self.username.is_empty() {
            return Err(invalid("sasl.username", "is missing or empty".to_owned()));
        }
        let source = SecretSource {
            keys: ["sasl.password", "sasl.password_file", "sasl.password_env"],
            value: self.password.as_ref(),
            file: self.password_file.as_deref(),
            variable: self.password_env.as_deref(),
        };
        let Some(password) = source.read().await? else {
            let problem = "is not set; set it, password_file or password_env. A stored plan never contains \
                           the password itself";
            return Err(invalid("sasl.password", problem.to_owned()));
        };
        if password.expose().is_empty() || password.expose().contains('\0') {
            let problem = "is empty or contains a NUL byte".to_owned();
            return Err(invalid("sasl.password", problem));
        }
        Ok((
            self.username.clone(),
            Credentials::Password(
                Password::new(password, self.password_file.clone()),
                mechanism.scram(),
            ),
        ))
    }

    async fn with_ticket(&self) -> Result<(String, Credentials)> {
        let login = broker_kerberos::Login {
            principal: self.principal.clone(),
            keytab: self.keytab.clone(),
        };
        let (ticket, login) = blocking(move || Ok((login.ticket()?, login))).await?;
        let service = self.service_name.as_deref().unwrap_or("kafka").to_owned();
        Ok((ticket.principal, Credentials::Kerberos { login, service }))
    }

    async fn with_token(&self) -> Result<(String, Credentials)> {
        let tokens = TokenCache::new(match (&self.token_file, &self.token_command) {
            (Some(file), None) => TokenSource::File(file.clone()),
            (None, Some(command)) => TokenSource::Command(command.clone()),
            _ => {
                let problem = "or token_command must be set, but not both. A stored plan never contains the command";
                return Err(invalid("sasl.token_file", problem.to_owned()));
            }
        });
        tokens
            .current()
            .await
            .map_err(|problem| invalid(tokens.key(), problem))?;
        Ok(("the token's user".to_owned(), Credentials::Bearer(tokens)))
    }
}

fn invalid(field: &'static str, problem: String) -> Error {
    Error::InvalidConfig { field, problem }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config() -> SaslConfig {
        SaslConfig {
            username: "alice".to_owned(),
            ..SaslConfig::new(Mechanism::ScramSha512)
        }
    }

    #[tokio::test]
    async fn a_key_of_another_mechanism_is_refused() {
        let mixed = SaslConfig {
            mechanism: SaslMechanism::Gssapi,
            ..config()
        };
        let error = mixed.login().await.unwrap_err().to_string();
        assert!(
            error.contains("sasl.username") && error.contains("GSSAPI"),
            "{error}"
        );
    }

    #[tokio::test]
    async fn the_password_comes_from_one_place_and_is_shown_nowhere() {
        let folder = std::env::temp_dir().join(uuid::Uuid::new_v4().to_string());
        std::fs::create_dir(&folder).unwrap();
        let path = folder.join("password");
        std::fs::write(&path, " hunter2 \n").unwrap();
        let from_file = SaslConfig {
            password_file: Some(path),
            ..config()
        };
        let login = from_file.login().await.unwrap();
        std::fs::remove_dir_all(&folder).unwrap();
        assert!(
            matches!(&login.credentials, Credentials::Password(read, _) if read.current().expose() == " hunter2 ")
        );
        let inline = SaslConfig {
            password: Some(Secret::new("hunter2")),
            ..config()
        };
        let shown = format!("{login:?} {inline:?} {:?}", inline.login().await.unwrap());
        assert!(!shown.contains("hunter2"), "{shown}");
        let twice = SaslConfig {
            password: Some(Secret::new("hunter2")),
            ..from_file
        };
        for bad in [config(), twice] {
            let error = bad.login().await.unwrap_err().to_string();
            assert!(
                error.contains("sasl.password") && !error.contains("hunter2"),
                "{error}"
            );
        }
        let unset = SaslConfig {
            password_env: Some("LOGFERRY_TEST_NO_SUCH_VARIABLE".to_owned()),
            ..config()
        };
        let error = unset.login().await.unwrap_err().to_string();
        assert!(error.contains("LOGFERRY_TEST_NO_SUCH_VARIABLE"), "{error}");
    }
}
