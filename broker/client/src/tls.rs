//! Client TLS: trusted CAs, client certificates and error classification.

mod current;

use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use broker_credentials::trust::{Refusal, TrustStore, certified_key};
use broker_credentials::{HostCheck, KeyFile, KeyUse};
use serde::{Deserialize, Serialize};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_rustls::rustls::client::Resumption;
use tokio_rustls::rustls::pki_types::pem::{self, PemObject};
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use tokio_rustls::rustls::sign::CertifiedKey;
use tokio_rustls::rustls::{
    AlertDescription, CertificateError, ClientConfig, Error as RustlsError, RootCertStore,
};

use self::current::{Certificates, CurrentCertificates};
use crate::error::{Error, Result};
use crate::watched::Watched;

/// Settings for TLS 1.2 and 1.3. The broker's certificate must be valid and match the host name.
///
/// Each file is PEM, a store of JKS or PKCS#12, or a file of Kafka's properties that names one with its password. Only
/// such properties can turn the comparison of the host name off.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct TlsConfig {
    /// The CA certificates for verifying brokers. Defaults to the system's
    /// (`ssl.truststore.location`).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ca_file: Option<PathBuf>,
    /// The client certificate and its intermediates, for brokers that request one
    /// (`ssl.keystore.certificate.chain`).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub certificate_file: Option<PathBuf>,
    /// Its private key (`ssl.keystore.key`).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key_file: Option<PathBuf>,
}

/// The cause of a TLS failure.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum TlsFault {
    /// The broker's certificate has expired.
    Expired,
    /// The broker's certificate is not valid yet.
    NotYetValid,
    /// The broker's certificate is not signed by a trusted CA.
    Untrusted,
    /// The broker's certificate does not match its host name.
    WrongName,
    /// The client certificate is missing or was rejected.
    ClientCertificate,
    /// The peer does not speak TLS.
    NotTls,
    /// The peer closed the connection during the handshake, as a non-TLS listener does.
    Closed,
    /// Anything else; see the cause.
    Other,
    /// ZooKeeper's certificate is X.509 version 1.
    OldCertificate,
    /// The broker's certificate is malformed, has an unsupported algorithm, or is meant for another purpose.
    Unsuitable,
}

impl fmt::Display for TlsFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Expired => "the broker's certificate has expired",
            Self::NotYetValid => "the broker's certificate is not valid yet",
            Self::Untrusted => "the broker's certificate is not signed by a trusted CA",
            Self::WrongName => "the broker's certificate does not match its host name",
            Self::ClientCertificate => {
                "the broker requires a client certificate, which is missing or was rejected"
            }
            Self::NotTls => "the peer does not speak TLS",
            Self::Closed => "the connection was closed during the TLS handshake",
            Self::Other => "the TLS handshake failed",
            Self::Unsuitable => "the broker's certificate cannot be used",
            Self::OldCertificate => {
                "the broker's certificate is X.509 version 1, which cannot be verified"
            }
        })
    }
}

impl TlsFault {
    /// Returns advice for the operator.
    pub(crate) const fn remedy(self) -> &'static str {
        match self {
            Self::Expired | Self::NotYetValid => {
                "renew the broker's certificate, or correct this machine's clock"
            }
            Self::Untrusted => {
                "set tls.ca_file to the certificate of the CA that signed the broker's certificate, or to that \
                 certificate itself; in a file of properties, that is ssl.truststore.location"
            }
            Self::WrongName => {
                "use a host name from the broker's certificate, including in its advertised address, or \
                 issue a certificate for this host name"
            }
            Self::ClientCertificate => {
                "set tls.certificate_file and tls.key_file to a certificate that the broker accepts; in a file \
                 of properties, that is ssl.keystore.location; if one is set, the broker's log says why it was refused"
            }
            Self::NotTls => "use the address of the broker's TLS listener, or leave out tls",
            Self::Closed => {
                "check that the broker is running and that this is its TLS listener; for a plaintext listener, \
                 leave out tls"
            }
            Self::OldCertificate => {
                "sign it again: add -extfile <(echo subjectAltName=DNS:HOST) to `openssl x509 -req`"
            }
            Self::Unsuitable => "issue a certificate without the fault that the cause names",
            Self::Other => "see the cause; both sides need a TLS version and a cipher in common",
        }
    }

    /// Classifies an I/O error, if TLS caused it.
    pub(crate) fn of(error: &io::Error) -> Option<Self> {
        let found = error.get_ref()?.downcast_ref::<RustlsError>()?;
        Some(
            if let RustlsError::InvalidCertificate(certificate) = found {
                Self::of_certificate(certificate)
            } else if let RustlsError::AlertReceived(alert) = found {
                Self::of_alert(*alert)
            } else if matches!(found, RustlsError::InvalidMessage(_)) {
                Self::NotTls
            } else {
                Self::Other
            },
        )
    }

    fn of_certificate(error: &CertificateError) -> Self {
        use CertificateError as Found;
        if let Some(refusal) = refusal_in(error) {
            Self::of_certificate(&refusal.kind)
        } else if matches!(error, Found::Expired | Found::ExpiredContext { .. }) {
            Self::Expired
        } else if matches!(error, Found::NotValidYet | Found::NotValidYetContext { .. }) {
            Self::NotYetValid
        } else if matches!(error, Found::UnknownIssuer | Found::BadSignature) {
            Self::Untrusted
        } else if matches!(
            error,
            Found::NotValidForName | Found::NotValidForNameContext { .. }
        ) {
            Self::WrongName
        } else if matches!(error, Found::Other(cause) if cause.to_string() == "UnsupportedCertVersion")
        {
            Self::OldCertificate
        } else {
            Self::Unsuitable
        }
    }

    fn of_alert(alert: AlertDescription) -> Self {
        use AlertDescription as Alert;
        let about_ours = matches!(
            alert,
            Alert::CertificateRequired
                | Alert::NoCertificate
                | Alert::BadCertificate
                | Alert::UnsupportedCertificate
                | Alert::CertificateRevoked
                | Alert::CertificateExpired
                | Alert::CertificateUnknown
                | Alert::UnknownCA
                | Alert::AccessDenied
                | Alert::DecryptError
        );
        if about_ours {
            Self::ClientCertificate
        } else {
            Self::Other
        }
    }
}

fn refusal_in(error: &CertificateError) -> Option<&Refusal> {
    let CertificateError::Other(cause) = error else {
        return None;
    };
    cause.0.downcast_ref()
}

/// Replaces the error of a refused certificate by its own sentence, which rustls wraps in the names of types.
fn plainly(error: io::Error) -> io::Error {
    if let Some(RustlsError::InvalidCertificate(cause)) =
        error.get_ref().and_then(|inner| inner.downcast_ref())
        && let Some(refusal) = refusal_in(cause)
    {
        return io::Error::new(error.kind(), refusal.to_string());
    }
    error
}

impl TlsConfig {
    /// Reads the files. Each handshake reads them again if they have changed. Cancel safe.
    ///
    /// # Errors
    /// [`Error::InvalidConfig`] names the setting whose file cannot be used.
    pub async fn connector(&self) -> Result<TlsConnector> {
        let config = self.clone();
        let built = tokio::task::spawn_blocking(move || build(&config)).await;
        let built = built.map_err(|_| invalid("tls", "could not be read".to_owned()))??;
        Ok(TlsConnector::from(Arc::new(built)))
    }
}

fn build(config: &TlsConfig) -> Result<ClientConfig> {
    let current = Arc::new(CurrentCertificates {
        watched: Watched::new(&files(config), read(config)?),
        config: config.clone(),
    });
    let mut built =
        ClientConfig::builder_with_provider(Arc::new(broker_credentials::crypto_provider()))
            .with_safe_default_protocol_versions()
            .map_err(|error| invalid("tls", format!("cannot be used: {error}")))?
            .dangerous()
            .with_custom_certificate_verifier(Arc::clone(&current) as _)
            .with_client_cert_resolver(current);
    // A resumed session would keep the certificates with which it began.
    built.resumption = Resumption::disabled();
    Ok(built)
}

fn files(config: &TlsConfig) -> Vec<PathBuf> {
    [&config.ca_file, &config.certificate_file, &config.key_file]
        .into_iter()
        .flatten()
        .flat_map(|file| KeyFile::inputs(file))
        .collect()
}

fn read(config: &TlsConfig) -> Result<Certificates> {
    let mut trusted = TrustStore::default();
    if let Some((path, certificates)) = config.ca_file.as_deref().zip(authorities(config)?) {
        for certificate in &certificates {
            trusted
                .add(certificate)
                .map_err(|error| unusable("tls.ca_file", path, &error))?;
        }
    } else {
        // One odd certificate among the system's must not stop every connection.
        for certificate in rustls_native_certs::load_native_certs().certs {
            drop(trusted.add(&certificate));
        }
    }
    if trusted.is_empty() {
        let problem = "is not set, and this system has no CA certificates; install ca-certificates, or set it";
        return Err(invalid("tls.ca_file", problem.to_owned()));
    }

    let host_check = config
        .ca_file
        .as_deref()
        .and_then(|file| KeyFile::open(file).ok())
        .map_or(HostCheck::AlternativeNames, |file| file.host_check());
    Ok(Certificates {
        trusted: Arc::new(trusted),
        own: own_certificate(config)?.map(Arc::new),
        host_check,
    })
}

fn own_certificate(config: &TlsConfig) -> Result<Option<CertifiedKey>> {
    let required = |field, other| Err(invalid(field, format!("is required when {other} is set")));
    let (certificate_file, key_file) = match (&config.certificate_file, &config.key_file) {
        (None, None) => return Ok(None),
        (Some(certificate_file), Some(key_file)) => (certificate_file, key_file),
        (Some(_), None) => return required("tls.key_file", "tls.certificate_file"),
        (None, Some(_)) => return required("tls.certificate_file", "tls.key_file"),
    };

    let chain =
        pem_text("tls.certificate_file", certificate_file, KeyUse::Chain)?.unwrap_or_default();
    let chain = certificates("tls.certificate_file", certificate_file, &chain)?;
    let key = pem_text("tls.key_file", key_file, KeyUse::Key)?.unwrap_or_default();
    let key = PrivateKeyDer::from_pem_slice(&key)
        .map_err(|error| unusable("tls.key_file", key_file, &pem_fault(&error, "private key")))?;
    certified_key(chain, key)
        .map(Some)
        .map_err(|error| unusable("tls.certificate_file", certificate_file, &error))
}

pub(crate) fn pem_text(field: &'static str, path: &Path, used: KeyUse) -> Result<Option<Vec<u8>>> {
    let pem = KeyFile::open(path)
        .and_then(|file| file.pem(used))
        .map_err(|why| unusable(field, path, &why))?;
    Ok(pem.map(|pem| pem.to_vec()))
}

/// Returns `None` if the system's are meant.
pub(crate) fn authorities(config: &TlsConfig) -> Result<Option<Vec<CertificateDer<'static>>>> {
    let Some(path) = &config.ca_file else {
        return Ok(None);
    };
    pem_text("tls.ca_file", path, KeyUse::Authorities)?
        .map(|pem| certificates("tls.ca_file", path, &pem))
        .transpose()
}

fn certificates(
    field: &'static str,
    path: &Path,
    pem: &[u8],
) -> Result<Vec<CertificateDer<'static>>> {
    let found: std::result::Result<_, _> = CertificateDer::pem_slice_iter(pem).collect();
    let found: Vec<_> =
        found.map_err(|error| unusable(field, path, &pem_fault(&error, "certificate")))?;
    if found.is_empty() {
        return Err(unusable(field, path, &"it contains no certificate"));
    }
    Ok(found)
}

/// Describes a PEM error without revealing the file's contents.
fn pem_fault(error: &pem::Error, wanted: &str) -> String {
    if matches!(error, pem::Error::NoItemsFound) {
        return format!("it contains no {wanted}");
    }
    "it contains a malformed PEM section".to_owned()
}

fn unusable(field: &'static str, path: &Path, why: &dyn fmt::Display) -> Error {
    invalid(
        field,
        format!("refers to {}, which cannot be used: {why}", path.display()),
    )
}

fn invalid(field: &'static str, problem: String) -> Error {
    Error::InvalidConfig { field, problem }
}

/// Prepares an HTTP client that follows no redirect, so that credentials go only to the configured address.
#[doc(hidden)]
pub fn http_client_builder(tls: Option<&TlsConnector>) -> Result<reqwest::ClientBuilder> {
    let tls = match tls {
        Some(connector) => ClientConfig::clone(connector.config()),
        None => ClientConfig::builder_with_provider(broker_credentials::crypto_provider().into())
            .with_safe_default_protocol_versions()
            .map_err(|error| invalid("tls", error.to_string()))?
            .with_root_certificates(RootCertStore::empty())
            .with_no_client_auth(),
    };
    Ok(reqwest::Client::builder()
        .tls_backend_preconfigured(tls)
        .redirect(reqwest::redirect::Policy::none())
        .user_agent(concat!("logferry/", env!("CARGO_PKG_VERSION"))))
}

/// Performs the TLS handshake on an open connection and verifies that the broker is `host`.
pub(crate) async fn handshake(
    connector: &TlsConnector,
    address: &Arc<str>,
    host: &str,
    stream: TcpStream,
) -> Result<TlsStream<TcpStream>> {
    let failed = |fault, source: io::Error| Error::Tls {
        address: Arc::clone(address),
        fault,
        source: Some(Arc::new(source)),
    };
    let name = ServerName::try_from(host.to_owned())
        .map_err(|error| failed(TlsFault::WrongName, io::Error::other(error)))?;
    connector.connect(name, stream).await.map_err(|error| {
        let fault = TlsFault::of(&error).unwrap_or(TlsFault::Closed);
        failed(fault, plainly(error))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_file_that_cannot_be_used_is_named_with_its_setting() {
        let nowhere = Some(PathBuf::from("/nonexistent/ca.pem"));
        let manifest = Some(PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("Cargo.toml"));
        for (config, setting, about) in [
            (
                TlsConfig {
                    ca_file: nowhere,
                    ..TlsConfig::default()
                },
                "tls.ca_file",
                "No such file",
            ),
            (
                TlsConfig {
                    ca_file: manifest.clone(),
                    ..TlsConfig::default()
                },
                "tls.ca_file",
                "no certificate",
            ),
            (
                TlsConfig {
                    certificate_file: manifest,
                    ..TlsConfig::default()
                },
                "tls.key_file",
                "is required",
            ),
        ] {
            let Err(Error::InvalidConfig { field, problem }) = config.connector().await else {
                panic!("{config:?} is taken")
            };
            assert_eq!(field, setting);
            assert!(problem.contains(about), "{problem}");
        }
    }
}
