//! Trusts the certificates that Java trusts with the same store. webpki builds the chain and verifies all signatures.
//!
//! A peer is trusted if the store has its own certificate, or if a chain leads from it to an authority in the store.

mod adapted;
mod refusal;

use std::sync::LazyLock;

use tokio_rustls::rustls::client::danger::HandshakeSignatureValid;
use tokio_rustls::rustls::crypto::{self, CryptoProvider};
use tokio_rustls::rustls::pki_types::{
    CertificateDer, PrivateKeyDer, ServerName, SignatureVerificationAlgorithm, TrustAnchor,
    UnixTime,
};
use tokio_rustls::rustls::sign::CertifiedKey;
use tokio_rustls::rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, SignatureScheme,
};
use webpki::{EndEntityCert, KeyUsage};
use x509_cert::time::Validity;

use self::adapted::Adapted;
pub use self::refusal::Refusal;
use self::refusal::shown;
use crate::certificate::Certificate;
use crate::key_file::HostCheck;

static PROVIDER: LazyLock<CryptoProvider> = LazyLock::new(crate::crypto_provider);

/// The certificates of a trust store.
#[derive(Debug, Default)]
pub struct TrustStore {
    /// Those that may sign others.
    authorities: Vec<TrustAnchor<'static>>,
    /// All of them. Each is trusted as a peer's own certificate.
    pinned: Vec<PinnedCertificate>,
}

#[derive(Debug)]
struct PinnedCertificate {
    subject: Vec<u8>,
    /// All of it counts, or the key's holder could give itself other hosts and dates.
    signed: Vec<u8>,
}

impl TrustStore {
    /// Adds a certificate, and fails if it is malformed.
    pub fn add(&mut self, certificate: &CertificateDer<'_>) -> Result<(), Error> {
        let anchor = webpki::anchor_from_trusted_cert(certificate)
            .map_err(|_| CertificateError::BadEncoding)?;
        let parsed = Certificate::parse(certificate).map_err(|_| CertificateError::BadEncoding)?;
        if parsed.may_issue() {
            self.authorities.push(anchor.to_owned());
        }
        self.pinned.push(PinnedCertificate {
            subject: parsed.subject.value().to_vec(),
            signed: parsed.signed.value().to_vec(),
        });
        Ok(())
    }

    /// Returns true if the store trusts nobody.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.pinned.is_empty()
    }

    /// Returns the names by which a client chooses among its certificates.
    #[must_use]
    pub fn subjects(&self) -> Vec<DistinguishedName> {
        let subjects = self
            .pinned
            .iter()
            .map(|pinned| DistinguishedName::in_sequence(&pinned.subject));
        subjects.collect()
    }

    /// Verifies the certificate of a client.
    pub fn verify_client(
        &self,
        peer: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), Refusal> {
        let peer = Certificate::parse(peer).map_err(Refusal::malformed)?;
        let adapted = Adapted::of(&peer, false).map_err(Refusal::malformed)?;
        self.verify(&peer, &adapted, chain, KeyUsage::client_auth(), now)
    }

    /// Verifies the certificate of a server, and that it belongs to `host`.
    pub fn verify_server(
        &self,
        peer: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        host_check: HostCheck,
        now: UnixTime,
    ) -> Result<(), Refusal> {
        let peer = Certificate::parse(peer).map_err(Refusal::malformed)?;
        let adapted = Adapted::of(&peer, host_check == HostCheck::AlsoCommonName)
            .map_err(Refusal::malformed)?;
        self.verify(&peer, &adapted, chain, KeyUsage::server_auth(), now)?;

        let leaf = EndEntityCert::try_from(&adapted.certificate)
            .map_err(|error| Refusal::of(&error, &peer))?;
        if host_check == HostCheck::Off || leaf.verify_is_valid_for_subject_name(host).is_ok() {
            return Ok(());
        }
        let names = Vec::from_iter(leaf.valid_dns_names().take(10));
        let cause = format!(
            "is not valid for {}; its host names are {names:?}",
            host.to_str()
        );
        Err(Refusal::new(
            CertificateError::NotValidForName,
            &peer,
            &cause,
        ))
    }

    fn verify(
        &self,
        peer: &Certificate<'_>,
        adapted: &Adapted,
        chain: &[CertificateDer<'_>],
        purpose: KeyUsage,
        now: UnixTime,
    ) -> Result<(), Refusal> {
        if self
            .pinned
            .iter()
            .any(|pinned| pinned.signed == peer.signed.value())
        {
            return check_validity(peer, now);
        }
        if peer.is_only_an_authority() {
            let cause = "belongs to an authority whose keyUsage lacks digitalSignature; issue a certificate with it";
            return Err(Refusal::new(CertificateError::InvalidPurpose, peer, cause));
        }

        let algorithms = PROVIDER.signature_verification_algorithms.all.iter();
        let algorithms = Vec::from_iter(algorithms.map(|inner| adapted.algorithm(*inner)));
        let algorithms: Vec<&dyn SignatureVerificationAlgorithm> = algorithms
            .iter()
            .map(|one| -> &dyn SignatureVerificationAlgorithm { one })
            .collect();
        let intermediates =
            Vec::from_iter(chain.iter().filter(|one| is_intermediate(one)).cloned());
        let verified = EndEntityCert::try_from(&adapted.certificate).and_then(|leaf| {
            leaf.verify_for_usage(
                &algorithms,
                &self.authorities,
                &intermediates,
                now,
                purpose,
                None,
                None,
            )
            .map(drop)
        });

        match verified {
            Err(webpki::Error::UnknownIssuer) if self.has_unfit_issuer(peer, chain) => {
                let cause = format!(
                    "is issued by {}, which is no authority; an issuer needs basicConstraints=CA:TRUE, and keyCertSign if it has a keyUsage",
                    shown(peer.issuer)
                );
                Err(Refusal::new(CertificateError::UnknownIssuer, peer, &cause))
            }
            verified => verified.map_err(|error| Refusal::of(&error, peer)),
        }
    }

    /// Returns true if the peer's issuer is in the store or in the chain, but may not issue certificates.
    fn has_unfit_issuer(&self, peer: &Certificate<'_>, chain: &[CertificateDer<'_>]) -> bool {
        let is_stored = self
            .pinned
            .iter()
            .any(|pinned| pinned.subject == peer.issuer.value());
        let mut sent = chain.iter().filter_map(|one| Certificate::parse(one).ok());
        peer.issuer != peer.subject
            && (is_stored || sent.any(|one| one.subject == peer.issuer && !one.may_issue()))
    }
}

fn is_intermediate(certificate: &CertificateDer<'_>) -> bool {
    Certificate::parse(certificate).is_ok_and(|parsed| !parsed.is_version_1 && parsed.may_issue())
}

fn check_validity(certificate: &Certificate<'_>, time: UnixTime) -> Result<(), Refusal> {
    let validity: Validity = certificate
        .validity
        .decode_as()
        .map_err(Refusal::malformed)?;
    let not_before = UnixTime::since_unix_epoch(validity.not_before.to_unix_duration());
    let not_after = UnixTime::since_unix_epoch(validity.not_after.to_unix_duration());
    let error = if time < not_before {
        webpki::Error::CertNotValidYet { time, not_before }
    } else if time > not_after {
        webpki::Error::CertExpired { time, not_after }
    } else {
        return Ok(());
    };
    Err(Refusal::of(&error, certificate))
}

/// Returns a certificate with the same key, which rustls can read whatever the original's version.
fn readable(certificate: &CertificateDer<'_>) -> Result<CertificateDer<'static>, Error> {
    let adapted = Certificate::parse(certificate).and_then(|parsed| Adapted::of(&parsed, false));
    Ok(adapted
        .map_err(|_| CertificateError::BadEncoding)?
        .certificate)
}

/// Pairs a chain with its private key, and fails if the key belongs to another certificate.
pub fn certified_key(
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
) -> Result<CertifiedKey, Error> {
    let first = chain.first().ok_or(Error::NoCertificatesPresented)?;
    let checked = CertifiedKey::from_der(vec![readable(first)?], key, &PROVIDER)?;
    Ok(CertifiedKey::new(chain, checked.key))
}

/// Verifies a peer's proof that it holds its key, in TLS 1.2.
pub fn verify_tls12_signature(
    message: &[u8],
    signer: &CertificateDer<'_>,
    signature: &DigitallySignedStruct,
) -> Result<HandshakeSignatureValid, Error> {
    crypto::verify_tls12_signature(
        message,
        &readable(signer)?,
        signature,
        &PROVIDER.signature_verification_algorithms,
    )
}

/// Verifies a peer's proof that it holds its key, in TLS 1.3.
pub fn verify_tls13_signature(
    message: &[u8],
    signer: &CertificateDer<'_>,
    signature: &DigitallySignedStruct,
) -> Result<HandshakeSignatureValid, Error> {
    crypto::verify_tls13_signature(
        message,
        &readable(signer)?,
        signature,
        &PROVIDER.signature_verification_algorithms,
    )
}

/// Returns the schemes of those proofs.
#[must_use]
pub fn signature_schemes() -> Vec<SignatureScheme> {
    PROVIDER
        .signature_verification_algorithms
        .supported_schemes()
}
