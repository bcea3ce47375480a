//! TLS of the listeners: files of certificates in, handshakes out.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
};

use broker_common::sync::RwLock;
use broker_credentials::{
    KeyFile, KeyUse,
    trust::{TrustStore, certified_key},
};
use tokio_rustls::{
    TlsAcceptor,
    rustls::{
        Error as RustlsError, InconsistentKeys, ServerConfig, SupportedProtocolVersion,
        pki_types::{
            CertificateDer, PrivateKeyDer,
            pem::{self, PemObject},
        },
        sign::SingleCertAndKey,
        version::{TLS12, TLS13},
    },
};
use zeroize::Zeroizing;

use super::{
    FileStamp, client_verifier::ClientVerifier, reload::ReloadTrigger, unusable, validity::Validity,
};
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
    let key = PrivateKeyDer::from_pem_slice(&read_pem(&config.key_file, KeyUse::Key)?);
    let key =
        key.map_err(|error| unusable(&config.key_file, pem_fault(error, FileFault::NoKey)))?;
    let validity = Validity::of(&chain);
    let own = certified_key(chain, key).map_err(|error| {
        if error == RustlsError::InconsistentKeys(InconsistentKeys::KeyMismatch) {
            unusable(&config.key_file, FileFault::OtherKey)
        } else {
            unusable(&config.certificate_file, FileFault::Tls(error))
        }
    })?;
    let own = Arc::new(SingleCertAndKey::from(own));

    let provider = Arc::new(broker_credentials::crypto_provider());
    let versions: &[&SupportedProtocolVersion] = match config.min_version {
        TlsVersion::V1_2 => &[&TLS12, &TLS13],
        TlsVersion::V1_3 => &[&TLS13],
    };
    let builder = || {
        ServerConfig::builder_with_provider(Arc::clone(&provider))
            .with_protocol_versions(versions)
            .map_err(|error| unusable(&config.key_file, FileFault::Tls(error)))
    };
    let sasl_ssl = Arc::new(
        builder()?
            .with_no_client_auth()
            .with_cert_resolver(Arc::clone(&own) as _),
    );
    let ssl = match (&config.client_ca_file, config.client_auth) {
        (None, _) | (_, ClientAuth::None) => Arc::clone(&sasl_ssl),
        (Some(ca_file), wanted) => {
            let mut trusted = TrustStore::default();
            for certificate in certificates(ca_file, KeyUse::Authorities)? {
                let added = trusted.add(&certificate);
                added.map_err(|error| unusable(ca_file, FileFault::Tls(error)))?;
            }
            let clients = ClientVerifier::new(trusted, wanted != ClientAuth::Requested);
            Arc::new(
                builder()?
                    .with_client_cert_verifier(Arc::new(clients))
                    .with_cert_resolver(own),
            )
        }
    };
    Ok(LoadedCertificates {
        seen,
        validity,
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

#[cfg(test)]
mod tests {
    use test_support::Authority;

    use super::*;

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
        let good = TlsConfig {
            certificate_file: host.certificate_file.clone(),
            key_file: host.key_file.clone(),
            ..TlsConfig::default()
        };
        Tls::open(&good).unwrap();
        for (certificate_file, key_file, at_fault, about) in [
            (&empty, &host.key_file, &empty, "no certificate"),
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
