//! Gives each handshake the present content of the files.

use std::sync::Arc;

use broker_credentials::HostCheck;
use broker_credentials::trust::{self, TrustStore};
use tokio_rustls::rustls::client::ResolvesClientCert;
use tokio_rustls::rustls::client::danger::{
    HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier,
};
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use tokio_rustls::rustls::sign::CertifiedKey;
use tokio_rustls::rustls::{
    CertificateError, DigitallySignedStruct, Error, OtherError, SignatureScheme,
};

use super::TlsConfig;
use crate::watched::Watched;

#[derive(Debug, Clone)]
pub(super) struct Certificates {
    pub(super) trusted: Arc<TrustStore>,
    pub(super) own: Option<Arc<CertifiedKey>>,
    pub(super) host_check: HostCheck,
}

#[derive(Debug)]
pub(super) struct CurrentCertificates {
    pub(super) config: TlsConfig,
    pub(super) watched: Watched<Certificates>,
}

impl CurrentCertificates {
    fn get(&self) -> Certificates {
        self.watched
            .current(&super::files(&self.config), || super::read(&self.config))
    }
}

impl ResolvesClientCert for CurrentCertificates {
    fn resolve(&self, _: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        self.get().own
    }

    fn has_certs(&self) -> bool {
        self.config.certificate_file.is_some()
    }
}

impl ServerCertVerifier for CurrentCertificates {
    fn verify_server_cert(
        &self,
        own: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let current = self.get();
        let verified = current
            .trusted
            .verify_server(own, chain, name, current.host_check, now);
        verified.map_err(|refusal| CertificateError::Other(OtherError(Arc::new(refusal))))?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        signer: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        trust::verify_tls12_signature(message, signer, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        signer: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        trust::verify_tls13_signature(message, signer, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        trust::signature_schemes()
    }
}
