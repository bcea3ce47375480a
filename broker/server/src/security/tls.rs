//! TLS of the listeners: files of certificates in, handshakes out.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
};

use broker_common::sync::RwLock;
use broker_credentials::{KeyFile, KeyUse};
use tokio_rustls::{
    TlsAcceptor,
    rustls::{
        Error as RustlsError, InconsistentKeys, RootCertStore, ServerConfig,
        SupportedProtocolVersion,
        crypto::ring,
        pki_types::{
            CertificateDer, PrivateKeyDer,
            pem::{self, PemObject},
        },
        server::WebPkiClientVerifier,
        version::{TLS12, TLS13},
    },
};
use x509_cert::{certificate::Version, der::Decode};
use zeroize::Zeroizing;

use super::{FileStamp, reload::ReloadTrigger, unusable, validity::Validity};
use crate::{
    config::security::{ClientAuth, SecurityProtocol, TlsConfig, TlsVersion},
    error::{Error, FileFault},
};

/// The loaded files of `[broker.tls]`.
#[derive(Debug)]
pub(crate) struct Tls {
    config: TlsConfig,
    current: RwLock<LoadedCertificates>,
}

#[derive(Debug, Clone)]
struct LoadedCertificates {
    seen: Vec<FileStamp>,
    validity: Option<Validity>,
    /// Asks clients for certificates as configured.
    ssl: Arc<ServerConfig>,
    /// Requests no certificate, because SASL identifies the client.
    sasl_ssl: Arc<ServerConfig>,
}

impl Tls {
    /// Reads the files. Blocks.
    pub(super) fn open(config: &TlsConfig) -> Result<Self, Error> {
        Ok(Self {
            current: RwLock::new(read(config)?),
            config: config.clone(),
        })
    }

    /// Returns the certificate's validity period, or `None` if it cannot be parsed.
    pub(super) fn validity(&self) -> Option<Validity> {
        self.current.read().validity
    }

    /// Returns the path of the private key.
    pub(super) fn key_file(&self) -> &Path {
        &self.config.key_file
    }

    /// Returns the acceptor for the next connection.
    pub(crate) fn acceptor(&self, protocol: SecurityProtocol) -> TlsAcceptor {
        let current = self.current.read();
        TlsAcceptor::from(Arc::clone(if protocol == SecurityProtocol::Ssl {
            &current.ssl
        } else {
            &current.sasl_ssl
        }))
    }

    /// Reloads the files on change or on request, and returns true if it did. Open connections are
    /// unaffected.
    pub(super) fn refresh(&self, why: ReloadTrigger) -> Result<bool, Error> {
        let seen = FileStamp::all(&files(&self.config));
        let lock = || self.current.write();
        if why == ReloadTrigger::Interval && lock().seen == seen {
            return Ok(false);
        }
        // Even on failure, do not retry until the files change.
        lock().seen = seen;
        let read = read(&self.config)?;
        *lock() = read;
        Ok(true)
    }
}

fn files(config: &TlsConfig) -> Vec<PathBuf> {
    [&config.certificate_file, &config.key_file]
        .into_iter()
        .chain(&config.client_ca_file)
        .flat_map(|file| KeyFile::inputs(file))
        .collect()
}

fn read(config: &TlsConfig) -> Result<LoadedCertificates, Error> {
    let seen = FileStamp::all(&files(config));
    let chain = certificates(&config.certificate_file, KeyUse::Chain)?;
    if chain.first().is_some_and(is_version_1) {
        return Err(unusable(&config.certificate_file, FileFault::Version1));
    }
    let key = PrivateKeyDer::from_pem_slice(&read_pem(&config.key_file, KeyUse::Key)?);
    let key =
        key.map_err(|error| unusable(&config.key_file, pem_fault(error, FileFault::NoKey)))?;
    let provider = Arc::new(ring::default_provider());
    let versions: &[&SupportedProtocolVersion] = match config.min_version {
        TlsVersion::V1_2 => &[&TLS12, &TLS13],
        TlsVersion::V1_3 => &[&TLS13],
    };
    let builder = || {
        ServerConfig::builder_with_provider(Arc::clone(&provider))
            .with_protocol_versions(versions)
            .map_err(|error| unusable(&config.key_file, FileFault::Tls(error)))
    };
    let with = |builder: tokio_rustls::rustls::ConfigBuilder<_, _>| {
        builder
            .with_single_cert(chain.clone(), key.clone_key())
            .map(Arc::new)
            .map_err(|error| {
                if error == RustlsError::InconsistentKeys(InconsistentKeys::KeyMismatch) {
                    unusable(&config.key_file, FileFault::OtherKey)
                } else {
                    unusable(&config.certificate_file, FileFault::Tls(error))
                }
            })
    };
    let sasl_ssl = with(builder()?.with_no_client_auth())?;
    let ssl = match (&config.client_ca_file, config.client_auth) {
        (None, _) | (_, ClientAuth::None) => Arc::clone(&sasl_ssl),
        (Some(ca_file), wanted) => {
            let mut roots = RootCertStore::empty();
            for certificate in certificates(ca_file, KeyUse::Authorities)? {
                let added = roots.add(certificate);
                added.map_err(|error| unusable(ca_file, FileFault::Tls(error)))?;
            }
            let clients =
                WebPkiClientVerifier::builder_with_provider(Arc::new(roots), Arc::clone(&provider));
            let clients = if wanted == ClientAuth::Requested {
                clients.allow_unauthenticated()
            } else {
                clients
            };
            let clients = clients
                .build()
                .map_err(|error| unusable(ca_file, FileFault::ClientCa(error.to_string())))?;
            with(builder()?.with_client_cert_verifier(clients))?
        }
    };
    Ok(LoadedCertificates {
        seen,
        validity: Validity::of(&chain),
        ssl,
        sasl_ssl,
    })
}

fn read_pem(path: &Path, used: KeyUse) -> Result<Zeroizing<Vec<u8>>, Error> {
    let pem = KeyFile::open(path).and_then(|file| file.pem(used));
    Ok(pem
        .map_err(|why| unusable(path, FileFault::Unreadable(std::io::Error::other(why))))?
        .unwrap_or_default())
}

fn certificates(path: &Path, used: KeyUse) -> Result<Vec<CertificateDer<'static>>, Error> {
    let found: Result<_, _> = CertificateDer::pem_slice_iter(&read_pem(path, used)?).collect();
    let found: Vec<_> =
        found.map_err(|error| unusable(path, pem_fault(error, FileFault::NoCertificate)))?;
    if found.is_empty() {
        return Err(unusable(path, FileFault::NoCertificate));
    }
    Ok(found)
}

fn pem_fault(error: pem::Error, nothing: FileFault) -> FileFault {
    if let pem::Error::Io(error) = error {
        return FileFault::Unreadable(error);
    }
    if matches!(error, pem::Error::NoItemsFound) {
        return nothing;
    }
    // The parser's error may quote a line of the file.
    FileFault::NotPem
}

fn is_version_1(certificate: &CertificateDer<'_>) -> bool {
    x509_cert::Certificate::from_der(certificate)
        .is_ok_and(|certificate| certificate.tbs_certificate().version() == Version::V1)
}

/// The subject of a certificate as Kafka names it, such as `CN=loader,O=Example`; none if it cannot be read.
pub(crate) fn subject(certificate: &CertificateDer<'_>) -> Option<String> {
    let certificate = x509_cert::Certificate::from_der(certificate).ok()?;
    Some(certificate.tbs_certificate().subject().to_string())
}

#[cfg(test)]
mod tests {
    use test_support::Authority;

    use super::*;

    #[test]
    fn a_client_is_named_by_the_subject_of_its_certificate() {
        let folder = tempfile::tempdir().unwrap();
        let authority = Authority::new(folder.path(), "ours").unwrap();
        let client = authority.client("loader").unwrap();
        let certificate = certificates(&client.certificate_file, KeyUse::Chain)
            .unwrap()
            .remove(0);
        assert_eq!(subject(&certificate).unwrap(), "CN=loader,O=Test");
        assert_eq!(subject(&CertificateDer::from(vec![0x30, 0x82, 0xff])), None);
    }

    /// `CN=broker`, without extensions.
    const VERSION_1: &str = "\
-----BEGIN CERTIFICATE-----\n\
MIIBHzCBxQIUB9LWphl8xN3XQLup9y8NEbcEjwMwCgYIKoZIzj0EAwIwETEPMA0G\n\
A1UEAwwGYnJva2VyMCAXDTI2MTIwMTAwNTUyMloYDzIxMjYxMTA3MDA1NTIyWjAR\n\
MQ8wDQYDVQQDDAZicm9rZXIwWTATBgcqhkjOPQIBBggqhkjOPQMBBwNCAASfPBpc\n\
2VDuCtEOKueXAChCg12xbtCIA5hXD5vQyvQpvV9IekGqMRhdWAykjoCLsjbLy/5T\n\
of49YpOBCciHxPRQMAoGCCqGSM49BAMCA0kAMEYCIQCaeQRTEJFaiGuk+CGjBcy3\n\
4gHBdQkAjAig+1zhBvVP0wIhAN3uEdl0vymHYIRLvLMY/dJ8vlht+WLhmKeN/SCI\n\
EqIb\n\
-----END CERTIFICATE-----\n";

    #[test]
    fn a_chain_is_good_as_long_as_all_of_it_is() {
        let folder = tempfile::tempdir().unwrap();
        let authority = Authority::new(folder.path(), "ours").unwrap();
        let host = authority.host("broker", &["localhost"]).unwrap();
        let expired = authority.expired_host("old", &["localhost"]).unwrap();
        let both = folder.path().join("both");
        let read = |path: &Path| std::fs::read_to_string(path).unwrap();
        let chain = read(&host.certificate_file) + &read(&expired.certificate_file);
        std::fs::write(&both, chain).unwrap();
        let (from_s, to_s) = (1_546_300_800, 1_577_836_800);
        let ends = |certificate_file: &Path| {
            let tls = Tls::open(&TlsConfig {
                certificate_file: certificate_file.to_owned(),
                key_file: host.key_file.clone(),
                ..TlsConfig::default()
            });
            tls.unwrap().validity().unwrap()
        };
        assert_eq!(ends(&both), Validity { from_s, to_s });
        assert!(ends(&host.certificate_file).to_s > to_s);
    }

    #[test]
    fn a_file_that_cannot_be_used_is_named() {
        let folder = tempfile::tempdir().unwrap();
        let authority = Authority::new(folder.path(), "ours").unwrap();
        let host = authority.host("broker", &["localhost"]).unwrap();
        let other = authority.host("other", &["localhost"]).unwrap();
        let empty = folder.path().join("empty");
        std::fs::write(&empty, "").unwrap();
        let old = folder.path().join("old");
        std::fs::write(&old, VERSION_1).unwrap();
        let good = TlsConfig {
            certificate_file: host.certificate_file.clone(),
            key_file: host.key_file.clone(),
            ..TlsConfig::default()
        };
        Tls::open(&good).unwrap();
        for (certificate_file, key_file, at_fault, about) in [
            (&empty, &host.key_file, &empty, "no certificate"),
            (&old, &host.key_file, &old, "it is X.509 version 1"),
            (&host.certificate_file, &empty, &empty, "no private key"),
            (
                &host.certificate_file,
                &folder.path().join("gone"),
                &folder.path().join("gone"),
                "cannot be read",
            ),
            (
                &host.certificate_file,
                &other.key_file,
                &other.key_file,
                "key_file does not match certificate_file",
            ),
        ] {
            let config = TlsConfig {
                certificate_file: certificate_file.clone(),
                key_file: key_file.clone(),
                ..TlsConfig::default()
            };
            let Err(Error::Security { path, source }) = Tls::open(&config) else {
                panic!("{config:?} is taken")
            };
            assert_eq!(path, *at_fault);
            assert!(source.to_string().contains(about), "{source}");
        }
    }
}
