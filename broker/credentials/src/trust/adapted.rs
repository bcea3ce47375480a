//! Presents a peer's certificate to webpki in the form that the public web prescribes.
//!
//! Java also accepts a peer's certificate that has version 1, that calls itself an authority, or that has its host only as its
//! common name. webpki gets a copy without these traits. It still verifies the issuer's signature, over the original bytes.

use tokio_rustls::rustls::pki_types::{
    AlgorithmIdentifier, CertificateDer, InvalidSignature, SignatureVerificationAlgorithm,
};
use x509_cert::der::asn1::{AnyRef, ObjectIdentifier};
use x509_cert::der::oid::AssociatedOid as _;
use x509_cert::der::{self, Decode as _, Encode as _, Tag, TagNumber, Tagged as _};
use x509_cert::ext::pkix::{BasicConstraints, ExtendedKeyUsage, SubjectAltName};

use crate::certificate::{Certificate, EXTENSIONS, VERSION, elements};
use crate::subject::common_name;

const DNS_NAME: Tag = Tag::ContextSpecific {
    constructed: false,
    number: TagNumber(2),
};
const ANY_PURPOSE: ObjectIdentifier = ObjectIdentifier::new_unwrap("2.5.29.37.0");
/// Versions count from 0.
const VERSION_3: u8 = 2;

#[derive(Debug)]
pub(super) struct Adapted {
    pub(super) certificate: CertificateDer<'static>,
    signed: Vec<u8>,
    originally_signed: Vec<u8>,
}

impl Adapted {
    /// With `uses_common_name`, the common name becomes the host name of a certificate that has no other.
    pub(super) fn of(original: &Certificate<'_>, uses_common_name: bool) -> der::Result<Self> {
        let names = uses_common_name
            .then(|| names_with_common_name(original))
            .transpose()?
            .flatten();
        let serves_any_purpose = original
            .extension::<ExtendedKeyUsage>()
            .is_some_and(|purposes| purposes.0.contains(&ANY_PURPOSE));

        // Without basic constraints, the copy can never pass for an issuer.
        let is_dropped = |id| {
            id == BasicConstraints::OID
                || (id == ExtendedKeyUsage::OID && serves_any_purpose)
                || (id == SubjectAltName::OID && names.is_some())
        };
        let kept = original.extensions.iter().filter(|one| !is_dropped(one.id));
        let mut extensions = join(kept.map(|one| one.whole))?;
        extensions.extend(names.unwrap_or_default());

        let mut fields = wrap(VERSION, &VERSION_3.to_der()?)?;
        fields.extend(join([
            original.serial_number,
            original.algorithm,
            original.issuer,
            original.validity,
            original.subject,
            original.public_key,
        ])?);
        if !extensions.is_empty() {
            fields.extend(wrap(EXTENSIONS, &wrap(Tag::Sequence, &extensions)?)?);
        }

        let signed = wrap(Tag::Sequence, &fields)?;
        let whole = [signed.clone(), join(original.signature)?].concat();
        Ok(Self {
            certificate: wrap(Tag::Sequence, &whole)?.into(),
            signed,
            originally_signed: original.signed.to_der()?,
        })
    }

    /// Returns an algorithm that verifies the copy's signature against the original, and any other signature as usual.
    pub(super) const fn algorithm(
        &self,
        inner: &'static dyn SignatureVerificationAlgorithm,
    ) -> OverOriginal<'_> {
        OverOriginal {
            adapted: self,
            inner,
        }
    }
}

/// Returns the extension `subjectAltName` with the common name added, unless it has a host name already (RFC 2818, section 3.1).
fn names_with_common_name(original: &Certificate<'_>) -> der::Result<Option<Vec<u8>>> {
    let mut names = match original
        .extensions
        .iter()
        .find(|one| one.id == SubjectAltName::OID)
    {
        Some(extension) => elements(AnyRef::from_der(extension.value)?)?,
        None => Vec::new(),
    };
    let has_host_name = names.iter().any(|name| name.tag() == DNS_NAME);
    let Some(host) = common_name(original.subject).filter(|_| !has_host_name) else {
        return Ok(None);
    };

    names.push(AnyRef::new(DNS_NAME, host)?);
    let value = wrap(Tag::OctetString, &wrap(Tag::Sequence, &join(names)?)?)?;
    wrap(
        Tag::Sequence,
        &[SubjectAltName::OID.to_der()?, value].concat(),
    )
    .map(Some)
}

fn wrap(tag: Tag, value: &[u8]) -> der::Result<Vec<u8>> {
    AnyRef::new(tag, value)?.to_der()
}

fn join<'a>(parts: impl IntoIterator<Item = AnyRef<'a>>) -> der::Result<Vec<u8>> {
    let encoded = parts.into_iter().map(|part| part.to_der());
    Ok(encoded.collect::<der::Result<Vec<_>>>()?.concat())
}

#[derive(Debug)]
pub(super) struct OverOriginal<'a> {
    adapted: &'a Adapted,
    inner: &'static dyn SignatureVerificationAlgorithm,
}

impl SignatureVerificationAlgorithm for OverOriginal<'_> {
    fn verify_signature(
        &self,
        public_key: &[u8],
        message: &[u8],
        signature: &[u8],
    ) -> Result<(), InvalidSignature> {
        let signed = if message == self.adapted.signed {
            &self.adapted.originally_signed
        } else {
            message
        };
        self.inner.verify_signature(public_key, signed, signature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        self.inner.public_key_alg_id()
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.inner.signature_alg_id()
    }
}
