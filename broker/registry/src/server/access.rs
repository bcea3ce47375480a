//! The trait through which the registry authenticates and authorizes requests.

use std::fmt;
use std::net::SocketAddr;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use broker_client::Secret;
use futures::future::BoxFuture;
use hyper::header::{AUTHORIZATION, HeaderMap};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::pki_types::CertificateDer;

/// The certificates, users and rights of a registry.
pub trait AccessControl: fmt::Debug + Send + Sync {
    /// Returns the acceptor for the next connection, or `None` for plain HTTP.
    fn tls_acceptor(&self) -> Option<TlsAcceptor>;

    /// Returns a caller's verified name, for the log.
    fn user<'a>(&'a self, _caller: &'a Caller) -> BoxFuture<'a, Option<String>> {
        Box::pin(std::future::ready(None))
    }

    /// Decides whether a caller may read, or also change the registry.
    fn authorize<'a>(
        &'a self,
        caller: &'a Caller,
        is_change: bool,
    ) -> BoxFuture<'a, Result<(), Denial>>;
}

/// The sender of a request.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Caller {
    /// Its address.
    pub peer: SocketAddr,
    /// Its certificate, which the TLS handshake has verified.
    pub certificate: Option<CertificateDer<'static>>,
    /// The user and the password of basic authentication, not yet verified.
    pub credentials: Option<(String, Secret)>,
}

/// The reason that a request is refused.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Denial {
    /// The credentials are missing or wrong.
    Unauthenticated,
    /// The user lacks the right that the text names.
    Forbidden(String),
}

pub(super) fn basic_credentials(headers: &HeaderMap) -> Option<(String, Secret)> {
    let (scheme, encoded) = headers.get(AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
    let decoded = STANDARD
        .decode(encoded.trim())
        .ok()
        .filter(|_| scheme.eq_ignore_ascii_case("basic"))?;
    let (user, password) = str::from_utf8(&decoded).ok()?.split_once(':')?;
    Some((user.to_owned(), Secret::new(password)))
}
