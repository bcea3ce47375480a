//! Client authentication with SASL PLAIN, SCRAM, GSSAPI or OAUTHBEARER.

mod bearer;
mod config;
mod token_endpoint;

use std::sync::Arc;

use broker_kerberos::SaslClient;
use broker_protocol::error_code::ErrorCode;
use broker_protocol::messages::{
    SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest,
};
use broker_protocol::sasl::scram::{Client, Hash};
use broker_protocol::sasl::{Fault, Secret, plain};
use bytes::Bytes;
use tokio::time::Instant;

use self::bearer::TokenCache;
pub use self::config::{SaslConfig, SaslMechanism};
use crate::config::split_address;
use crate::connection::Connection;
use crate::error::{Error, Result};
use crate::secret::Password;
use crate::versions::ANY;

/// The handshake version that is followed by tokens in `SaslAuthenticate` requests.
const WITH_AUTHENTICATE: std::ops::RangeInclusive<i16> = 1..=1;

/// A [`SaslConfig`] whose credentials were found.
#[derive(Debug)]
pub(crate) struct Login {
    mechanism: SaslMechanism,
    username: String,
    credentials: Credentials,
}

#[derive(Debug)]
enum Credentials {
    /// With the hash of SCRAM, or without one for PLAIN.
    Password(Password, Option<Hash>),
    Kerberos {
        login: broker_kerberos::Login,
        service: String,
    },
    Bearer(TokenCache),
}

/// Makes a Kerberos call, which may wait for the KDC, off the runtime's threads.
async fn blocking<T: Send + 'static>(
    call: impl FnOnce() -> Result<T, broker_kerberos::Error> + Send + 'static,
) -> Result<T> {
    let outcome = tokio::task::spawn_blocking(call)
        .await
        .map_err(|_| Error::Closed)?;
    outcome.map_err(|source| Error::Kerberos {
        source: Arc::new(source),
    })
}

/// Ends an exchange at the deadline, also while it waits for the KDC or a token.
async fn in_time(
    connection: &Connection,
    operation: &'static str,
    deadline: Instant,
    exchange: impl Future<Output = Result<()>> + Send,
) -> Result<()> {
    let after = deadline.saturating_duration_since(Instant::now());
    let outcome = tokio::time::timeout_at(deadline, exchange).await;
    outcome.map_err(|_| Error::NoAnswer {
        address: Arc::clone(connection.address()),
        operation,
        after,
    })?
}

impl Login {
    /// Authenticates a new connection. Cancel safe, but cancellation leaves the connection unusable.
    ///
    /// # Errors
    /// [`Error::NotAuthenticated`], [`Error::MechanismNotOffered`], [`Error::Sasl`]; or the connection fails.
    pub(crate) async fn authenticate(
        &self,
        connection: &Connection,
        deadline: Instant,
    ) -> Result<()> {
        let left = || deadline.saturating_duration_since(Instant::now());
        let mechanism = self.mechanism;
        let request = |_| SaslHandshakeRequest {
            mechanism: mechanism.name().into(),
        };
        let answer = connection.call(&WITH_AUTHENTICATE, left(), request).await?;
        let code = ErrorCode::from_i16(answer.error_code);
        if code == ErrorCode::UnsupportedSaslMechanism {
            let offered: Vec<&str> = answer.mechanisms.iter().map(|name| &**name).collect();
            return Err(Error::MechanismNotOffered {
                address: Arc::clone(connection.address()),
                mechanism,
                offered: offered.join(", ").into(),
            });
        }
        if !code.is_ok() {
            return Err(self.refused(connection, code.to_string().into()));
        }
        match &self.credentials {
            Credentials::Password(password, None) => {
                let token = plain::encode(&self.username, &password.current());
                self.exchange(connection, left(), &token).await.map(drop)
            }
            Credentials::Password(password, Some(hash)) => {
                self.scram(connection, &password.current(), *hash, deadline)
                    .await
            }
            Credentials::Kerberos { login, service } => {
                let exchange = self.gssapi(connection, login.clone(), service.clone(), deadline);
                in_time(connection, "GSSAPI", deadline, exchange).await
            }
            Credentials::Bearer(tokens) => {
                in_time(
                    connection,
                    "OAUTHBEARER",
                    deadline,
                    self.bearer(connection, tokens, deadline),
                )
                .await
            }
        }
    }

    async fn gssapi(
        &self,
        connection: &Connection,
        login: broker_kerberos::Login,
        service: String,
        deadline: Instant,
    ) -> Result<()> {
        let host = split_address(connection.address())
            .map_or("", |(host, _)| host)
            .to_owned();
        let mut client = blocking(move || SaslClient::new(&login, &service, &host)).await?;
        let mut challenge = Bytes::new();
        while !client.is_complete() {
            let response;
            (response, client) = blocking(move || Ok((client.step(&challenge)?, client))).await?;
            let left = deadline.saturating_duration_since(Instant::now());
            challenge = self.exchange(connection, left, &response).await?;
        }
        Ok(())
    }

    async fn bearer(
        &self,
        connection: &Connection,
        tokens: &TokenCache,
        deadline: Instant,
    ) -> Result<()> {
        let token = tokens.current().await.map_err(|problem| Error::NoToken {
            field: tokens.key(),
            problem,
        })?;
        let left = deadline.saturating_duration_since(Instant::now());
        let objection = self
            .exchange(
                connection,
                left,
                bearer::message(&token).expose().as_bytes(),
            )
            .await?;
        if objection.is_empty() {
            return Ok(());
        }
        let objection = String::from_utf8_lossy(&objection).replace(token.value.expose(), "…");
        Err(self.refused(connection, objection.into()))
    }

    async fn scram(
        &self,
        connection: &Connection,
        password: &Secret,
        hash: Hash,
        deadline: Instant,
    ) -> Result<()> {
        let left = || deadline.saturating_duration_since(Instant::now());
        let failed = |source: Fault| Error::Sasl {
            address: Arc::clone(connection.address()),
            mechanism: self.mechanism,
            source,
        };
        let (client, first) = Client::begin(hash, &self.username).map_err(failed)?;
        let challenge = self.exchange(connection, left(), &first).await?;
        let password = password.clone();
        // This computes thousands of hashes, so keep it off the runtime's threads.
        let proving = tokio::task::spawn_blocking(move || client.prove(&password, &challenge));
        let proved = tokio::time::timeout_at(deadline, proving).await;
        let no_time = || Error::NoAnswer {
            address: Arc::clone(connection.address()),
            operation: "SCRAM",
            after: left(),
        };
        let proved = proved.map_err(|_| no_time())?.map_err(|_| Error::Closed)?;
        let (proven, last) = proved.map_err(failed)?;
        let signature = self.exchange(connection, left(), &last).await?;
        proven.check(&signature).map_err(failed)
    }

    /// Sends one token and receives one.
    async fn exchange(
        &self,
        connection: &Connection,
        limit: std::time::Duration,
        token: &[u8],
    ) -> Result<Bytes> {
        let request = |_| SaslAuthenticateRequest {
            auth_bytes: Bytes::copy_from_slice(token),
        };
        let SaslAuthenticateResponse {
            error_code,
            error_message,
            auth_bytes,
            ..
        } = connection.call(&ANY, limit, request).await?;
        let code = ErrorCode::from_i16(error_code);
        if code.is_ok() {
            return Ok(auth_bytes);
        }
        let message = error_message.filter(|text| !text.is_empty());
        let message = message.map_or_else(|| code.to_string().into(), |text| (&*text).into());
        Err(self.refused(connection, message))
    }

    fn refused(&self, connection: &Connection, message: Box<str>) -> Error {
        Error::NotAuthenticated {
            address: Arc::clone(connection.address()),
            mechanism: self.mechanism,
            username: self.username.as_str().into(),
            message,
        }
    }
}
