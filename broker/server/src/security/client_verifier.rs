//! Decides which certificates of clients a listener accepts.

use broker_credentials::trust::{self, TrustStore};
use tokio_rustls::rustls::{
    DigitallySignedStruct, DistinguishedName, Error, SignatureScheme,
    client::danger::HandshakeSignatureValid,
    pki_types::{CertificateDer, UnixTime},
    server::danger::{ClientCertVerified, ClientCertVerifier},
};

use crate::rate_limited::warn_rate_limited;

#[derive(Debug)]
pub(super) struct ClientVerifier {
    store: TrustStore,
    subjects: Vec<DistinguishedName>,
    is_mandatory: bool,
}

impl ClientVerifier {
    pub(super) fn new(store: TrustStore, is_mandatory: bool) -> Self {
        Self {
            subjects: store.subjects(),
            store,
            is_mandatory,
        }
    }
}

impl ClientCertVerifier for ClientVerifier {
    fn client_auth_mandatory(&self) -> bool {
        self.is_mandatory
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.subjects
    }

    fn verify_client_cert(
        &self,
        peer: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let Err(refusal) = self.store.verify_client(peer, chain, now) else {
            return Ok(ClientCertVerified::assertion());
        };

        // An error with our own text would reach the client as an alert without a cause, so the text is logged here.
        warn_rate_limited!("a client was refused: {refusal}");
        Err(refusal.kind.into())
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
