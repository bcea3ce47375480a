//! The host name of a certificate that has no alternative names, as keytool makes it by default.

use x509_cert::Certificate;
use x509_cert::der::Decode as _;
use x509_cert::ext::pkix::SubjectAltName;

/// Returns whether the certificate lacks `subjectAltName` and has `host` as its common name (RFC 2818, section 3.1).
#[must_use]
pub fn has_only_common_name(der: &[u8], host: &str) -> bool {
    let Ok(certificate) = Certificate::from_der(der) else {
        return false;
    };
    let fields = certificate.tbs_certificate();
    let name = fields.subject().common_name().ok().flatten();
    matches!(fields.get_extension::<SubjectAltName>(), Ok(None))
        && name.is_some_and(|name| name.value().eq_ignore_ascii_case(host))
}
