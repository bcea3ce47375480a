//! TLS to ZooKeeper: the library's options, and the cause of a failure.
//!
//! The library retries every failed handshake and then reports a timeout. A probe therefore asks each server for its
//! status over a connection of its own, and keeps the error.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use broker_common::causes::in_full;
use broker_credentials::KeyUse;
use futures::future::join_all;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::pki_types::ServerName;
use tokio_rustls::rustls::{ClientConfig, RootCertStore};
use tracing::warn;
use zookeeper_client::TlsOptions;

use crate::config::split_address;
use crate::tls::{self, TlsConfig, TlsFault};

/// A reason that TLS to ZooKeeper fails. Messages call the settings `zookeeper_tls`.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum TlsError {
    /// A file cannot be used.
    #[error("zookeeper_{field} {problem}")]
    Settings {
        /// The setting, beginning with `tls`.
        field: &'static str,
        /// The cause.
        problem: String,
    },
    /// A server and this client do not accept each other.
    #[error("ZooKeeper at {server} {}", describe(*fault))]
    Handshake {
        /// The server.
        server: String,
        /// The kind of failure.
        fault: TlsFault,
        /// The error from the TLS library or the operating system.
        source: io::Error,
    },
    /// A server uses TLS, and this client does not.
    #[error("ZooKeeper at {server} uses TLS, but this client is configured for plaintext")]
    WantsTls {
        /// The server.
        server: String,
    },
}

const fn describe(fault: TlsFault) -> &'static str {
    match fault {
        TlsFault::Expired => "has a certificate that has expired",
        TlsFault::NotYetValid => "has a certificate that is not valid yet",
        TlsFault::Untrusted => "has a certificate that is not signed by a trusted CA",
        TlsFault::WrongName => "cannot prove that this is its host name",
        TlsFault::ClientCertificate => {
            "requires a client certificate, which is missing or was rejected"
        }
        TlsFault::NotTls => "does not speak TLS on this port",
        TlsFault::OldCertificate => {
            "has a certificate of X.509 version 1, which cannot be verified"
        }
        TlsFault::Unsuitable => "has a certificate that cannot be used",
        TlsFault::Closed | TlsFault::Other => "fails the TLS handshake",
    }
}

impl TlsError {
    /// Returns advice for the operator.
    #[must_use]
    pub const fn remedy(&self) -> &'static str {
        let fault = match self {
            Self::Settings { .. } => return "correct the setting or its file",
            Self::WantsTls { .. } => return "set zookeeper_tls, or use ZooKeeper's clientPort",
            Self::Handshake { fault, .. } => fault,
        };
        match fault {
            TlsFault::Expired | TlsFault::NotYetValid => {
                "renew ZooKeeper's certificate, or correct this machine's clock"
            }
            TlsFault::Untrusted => {
                "set zookeeper_tls.ca_file to the CA that signed ZooKeeper's certificate"
            }
            TlsFault::WrongName => {
                "use a host name from ZooKeeper's certificate, or issue one for this host name"
            }
            TlsFault::ClientCertificate => {
                "set zookeeper_tls.certificate_file and key_file to a certificate that ZooKeeper's ssl.trustStore accepts"
            }
            TlsFault::NotTls => "use ZooKeeper's secureClientPort, or leave out zookeeper_tls",
            TlsFault::OldCertificate
            | TlsFault::Unsuitable
            | TlsFault::Closed
            | TlsFault::Other => fault.remedy(),
        }
    }
}

/// The content of the files, in the forms that the library and the probe take.
pub(super) struct TlsMaterial {
    pub(super) options: TlsOptions,
    pub(super) connector: TlsConnector,
}

impl TlsMaterial {
    /// Reads the files, and checks the host names, because the library panics on one that no certificate can have.
    pub(super) async fn read(config: &TlsConfig, servers: &str) -> Result<Self, TlsError> {
        for server in servers.split(',') {
            if let Err(error) = ServerName::try_from(host_and_port(server).0) {
                return Err(TlsError::Handshake {
                    server: server.to_owned(),
                    fault: TlsFault::WrongName,
                    source: io::Error::other(error),
                });
            }
        }
        // The library takes the process's provider, and its features compile in a second one, so that rustls would
        // panic instead of choosing.
        broker_credentials::install_crypto_provider();
        let (connector, config) = (config.connector().await.map_err(unusable)?, config.clone());
        let options = tokio::task::spawn_blocking(move || options(&config)).await;
        let options = options.map_err(|error| refused(&error))??;
        Ok(Self { options, connector })
    }
}

fn options(config: &TlsConfig) -> Result<TlsOptions, TlsError> {
    let text = |field, path, used| {
        let bytes = tls::pem_text(field, path, used)
            .map_err(unusable)?
            .unwrap_or_default();
        Ok::<_, TlsError>(String::from_utf8_lossy(&bytes).into_owned())
    };
    let roots = tls::authorities(config)
        .map_err(unusable)?
        .unwrap_or_else(|| rustls_native_certs::load_native_certs().certs);
    let mut pem = String::new();
    for root in roots {
        let root = BASE64_STANDARD.encode(root);
        pem.extend([
            "-----BEGIN CERTIFICATE-----\n",
            &root,
            "\n-----END CERTIFICATE-----\n",
        ]);
    }
    let mut options = TlsOptions::new().with_pem_ca(&pem);
    if let (Some(chain), Some(key)) = (&config.certificate_file, &config.key_file) {
        let (chain, key) = (
            text("tls.certificate_file", chain, KeyUse::Chain)?,
            text("tls.key_file", key, KeyUse::Key)?,
        );
        options = options.and_then(|options| options.with_pem_identity(&chain, &key));
    }
    options.map_err(|error| refused(&error))
}

fn unusable(error: crate::Error) -> TlsError {
    let crate::Error::InvalidConfig { field, problem } = error else {
        return refused(&error);
    };
    TlsError::Settings { field, problem }
}

fn refused(error: &dyn std::error::Error) -> TlsError {
    TlsError::Settings {
        field: "tls",
        problem: format!("cannot be used: {error}"),
    }
}

/// Splits an address as the library does.
fn host_and_port(server: &str) -> (&str, u16) {
    split_address(server).unwrap_or_else(|| (server.trim_matches(['[', ']']), 2181))
}

/// Returns an error if TLS fails with every server. If it fails with some, the others may still serve, so it only
/// warns.
pub(super) async fn diagnose(
    servers: &str,
    tls: Option<&TlsConnector>,
    patience: Duration,
) -> Option<TlsError> {
    let probes = servers.split(',').map(|server| async move {
        let found = match tls {
            Some(connector) => timeout(patience, probe_with_tls(server, connector)).await,
            None => timeout(patience, probe_without_tls(server)).await,
        };
        found.ok().flatten()
    });
    let found = join_all(probes).await;
    if found.iter().all(Option::is_some) {
        return found.into_iter().flatten().next();
    }
    for error in found.iter().flatten() {
        warn!(
            error = in_full(error),
            remedy = error.remedy(),
            "cannot use one of the ZooKeeper servers"
        );
    }
    None
}

async fn probe_with_tls(server: &str, connector: &TlsConnector) -> Option<TlsError> {
    let source = secure_status(server, connector).await.err()?;
    let fault = match TlsFault::of(&source) {
        Some(fault) => fault,
        None if source.kind() == io::ErrorKind::ConnectionRefused => return None,
        None => status(dial(server).await.ok()?)
            .await
            .ok()
            .map(|()| TlsFault::NotTls)?,
    };
    let server = server.to_owned();
    Some(TlsError::Handshake {
        server,
        fault,
        source,
    })
}

async fn probe_without_tls(server: &str) -> Option<TlsError> {
    status(dial(server).await.ok()?).await.err()?;
    let distrustful =
        ClientConfig::builder_with_provider(Arc::new(broker_credentials::crypto_provider()))
            .with_safe_default_protocol_versions()
            .ok()?
            .with_root_certificates(RootCertStore::empty())
            .with_no_client_auth();
    let error = secure_status(server, &Arc::new(distrustful).into())
        .await
        .err()?;
    let has_certificate = matches!(
        TlsFault::of(&error)?,
        TlsFault::Untrusted | TlsFault::Expired | TlsFault::NotYetValid
    );
    has_certificate.then(|| TlsError::WantsTls {
        server: server.to_owned(),
    })
}

async fn dial(server: &str) -> io::Result<TcpStream> {
    TcpStream::connect(host_and_port(server)).await
}

async fn secure_status(server: &str, connector: &TlsConnector) -> io::Result<()> {
    let name =
        ServerName::try_from(host_and_port(server).0.to_owned()).map_err(io::Error::other)?;
    status(Box::pin(connector.connect(name, dial(server).await?)).await?).await
}

/// Succeeds if the peer answers `srvr` with text, as every server does, even without a quorum.
async fn status(mut stream: impl AsyncRead + AsyncWrite + Unpin + Send) -> io::Result<()> {
    // In TLS 1.3 the refusal of a client certificate follows the handshake, and only the read reveals it.
    // A secure port rejects plaintext only once it has five bytes.
    drop(stream.write_all(b"srvr\n").await);
    drop(stream.flush().await);
    let is_text = stream.read_u8().await?.is_ascii_alphabetic();
    is_text
        .then_some(())
        .ok_or_else(|| io::ErrorKind::InvalidData.into())
}
