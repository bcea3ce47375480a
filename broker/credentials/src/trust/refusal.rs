//! The cause for which a peer's certificate is refused, in the words of an operator.

use std::fmt;

use tokio_rustls::rustls::CertificateError;
use x509_cert::der::DateTime;

use crate::certificate::Certificate;
use crate::subject::spell;

/// The characters of a name that a message repeats. The peer chooses them.
const MAX_NAME_CHARS: usize = 200;

/// A refused certificate. It prints as a sentence that names the certificate and the cause.
#[non_exhaustive]
pub struct Refusal {
    /// The cause as rustls knows it, which decides the alert that the peer gets.
    pub kind: CertificateError,
    description: String,
}

impl Refusal {
    pub(super) fn new(kind: CertificateError, certificate: &Certificate<'_>, cause: &str) -> Self {
        let description = format!("the certificate of {} {cause}", shown(certificate.subject));
        Self { kind, description }
    }

    pub(super) fn malformed(cause: impl fmt::Display) -> Self {
        Self {
            kind: CertificateError::BadEncoding,
            description: format!("the certificate is malformed: {cause}"),
        }
    }

    /// Explains an error of webpki. Those about times and purposes may concern any certificate of the chain.
    pub(super) fn of(error: &webpki::Error, certificate: &Certificate<'_>) -> Self {
        use webpki::Error as Found;
        let issuer = shown(certificate.issuer);
        let (kind, cause) = if let Found::CertExpired { not_after, .. } = error {
            let end = date(not_after.as_secs());
            (
                CertificateError::Expired,
                format!("or its chain expired at {end}"),
            )
        } else if let Found::CertNotValidYet { not_before, .. } = error {
            let start = date(not_before.as_secs());
            (
                CertificateError::NotValidYet,
                format!("or its chain is valid only from {start}"),
            )
        } else if matches!(error, Found::InvalidCertValidity) {
            (
                CertificateError::Expired,
                "or its chain ends before it begins".to_owned(),
            )
        } else if matches!(error, Found::UnknownIssuer) && certificate.issuer == certificate.subject
        {
            (
                CertificateError::UnknownIssuer,
                "is self-signed, and is not among the trusted certificates".to_owned(),
            )
        } else if matches!(error, Found::UnknownIssuer) {
            (
                CertificateError::UnknownIssuer,
                format!(
                    "is issued by {issuer}, and no chain leads from there to a trusted certificate"
                ),
            )
        } else if matches!(error, Found::InvalidSignatureForPublicKey) {
            (
                CertificateError::BadSignature,
                format!(
                    "names {issuer} as its issuer, but the trusted key has not signed its chain, or is an RSA key of less than 2048 bits"
                ),
            )
        } else if matches!(
            error,
            Found::UnsupportedSignatureAlgorithmContext(_)
                | Found::UnsupportedSignatureAlgorithmForPublicKeyContext(_)
        ) {
            (CertificateError::BadEncoding, "or its chain is signed with an unsupported algorithm, such as SHA-1, DSA or the curve P-521; \
                 sign it with SHA-256 and a key of RSA, P-256 or P-384".to_owned())
        } else if matches!(error, Found::RequiredEkuNotFoundContext(_)) {
            (CertificateError::InvalidPurpose, "or its chain has an extendedKeyUsage for another purpose; a server needs serverAuth, and a client clientAuth".to_owned())
        } else {
            (
                CertificateError::BadEncoding,
                format!("or its chain breaks a rule of X.509: {error}"),
            )
        };
        Self::new(kind, certificate, &cause)
    }
}

/// Returns a name in quotes, safe for a terminal.
pub(super) fn shown(name: x509_cert::der::asn1::AnyRef<'_>) -> String {
    let name: String = spell(name)
        .unwrap_or_default()
        .chars()
        .take(MAX_NAME_CHARS)
        .collect();
    format!("{name:?}")
}

fn date(unix_seconds: u64) -> String {
    DateTime::from_unix_duration(std::time::Duration::from_secs(unix_seconds))
        .map_or_else(|_| unix_seconds.to_string(), |time| time.to_string())
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.description)
    }
}

/// rustls prints its causes in this form.
impl fmt::Debug for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl std::error::Error for Refusal {}
