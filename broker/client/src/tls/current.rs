//! Gives each handshake the present content of the files. The library's own verifier checks the chain.

use std::sync::Arc;

use broker_credentials::{HostCheck, has_only_common_name};
use tokio_rustls::rustls::client::danger::{
    HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier,
};
use tokio_rustls::rustls::client::{ResolvesClientCert, WebPkiServerVerifier};
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use tokio_rustls::rustls::sign::CertifiedKey;
use tokio_rustls::rustls::{DigitallySignedStruct, Error, SignatureScheme};

use super::{TlsConfig, TlsFault};
use crate::watched::Watched;

#[derive(Debug, Clone)]
pub(super) struct Certificates {
    pub(super) verifier: Arc<WebPkiServerVerifier>,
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
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let current = self.get();
        let is_name_accepted = || {
            current.host_check == HostCheck::Off
                || (current.host_check == HostCheck::AlsoCommonName
                    && matches!(name, ServerName::DnsName(host) if has_only_common_name(own, host.as_ref())))
        };
        match current
            .verifier
            .verify_server_cert(own, chain, name, ocsp, now)
        {
            // The library compares the name after it has verified the chain.
            Err(Error::InvalidCertificate(fault))
                if TlsFault::of_certificate(&fault) == TlsFault::WrongName
                    && is_name_accepted() =>
            {
                Ok(ServerCertVerified::assertion())
            }
            verdict => verdict,
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        signer: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.get()
            .verifier
            .verify_tls12_signature(message, signer, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        signer: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.get()
            .verifier
            .verify_tls13_signature(message, signer, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.get().verifier.supported_verify_schemes()
    }
}
