//! The parts of an X.509 certificate, each in its original encoding.

use x509_cert::der::asn1::{AnyRef, ObjectIdentifier};
use x509_cert::der::oid::AssociatedOid;
use x509_cert::der::{
    self, Decode, DecodeOwned, Reader as _, SliceReader, Tag, TagNumber, Tagged as _,
};
use x509_cert::ext::pkix::{BasicConstraints, KeyUsage};

pub(crate) const VERSION: Tag = Tag::ContextSpecific {
    constructed: true,
    number: TagNumber(0),
};
pub(crate) const EXTENSIONS: Tag = Tag::ContextSpecific {
    constructed: true,
    number: TagNumber(3),
};

/// A certificate of any version. Names and extensions are decoded on demand, so an odd one hinders nothing else.
pub(crate) struct Certificate<'a> {
    /// The part that the issuer has signed.
    pub(crate) signed: AnyRef<'a>,
    /// The algorithm and the value of the signature.
    pub(crate) signature: [AnyRef<'a>; 2],
    pub(crate) is_version_1: bool,
    pub(crate) serial_number: AnyRef<'a>,
    /// The signed copy of the signature's algorithm.
    pub(crate) algorithm: AnyRef<'a>,
    pub(crate) issuer: AnyRef<'a>,
    pub(crate) validity: AnyRef<'a>,
    pub(crate) subject: AnyRef<'a>,
    pub(crate) public_key: AnyRef<'a>,
    pub(crate) extensions: Vec<Extension<'a>>,
}

pub(crate) struct Extension<'a> {
    pub(crate) id: ObjectIdentifier,
    pub(crate) value: &'a [u8],
    pub(crate) whole: AnyRef<'a>,
}

/// Splits a sequence or a set.
pub(crate) fn elements(list: AnyRef<'_>) -> der::Result<Vec<AnyRef<'_>>> {
    let mut reader = SliceReader::new(list.value())?;
    let mut found = Vec::new();
    while !reader.is_finished() {
        found.push(reader.decode()?);
    }
    Ok(found)
}

fn malformed() -> der::Error {
    Tag::Sequence.value_error().into()
}

impl<'a> Certificate<'a> {
    pub(crate) fn parse(bytes: &'a [u8]) -> der::Result<Self> {
        let [signed, outer_algorithm, signature] = elements(AnyRef::from_der(bytes)?)?[..] else {
            return Err(malformed());
        };

        // Version 1 is the default, and so has no field.
        let mut fields = elements(signed)?;
        let is_version_1 = fields.first().is_none_or(|first| first.tag() != VERSION);
        if !is_version_1 {
            fields.remove(0);
        }
        let [
            serial_number,
            algorithm,
            issuer,
            validity,
            subject,
            public_key,
            ref optional @ ..,
        ] = fields[..]
        else {
            return Err(malformed());
        };

        let extensions = match optional.iter().find(|field| field.tag() == EXTENSIONS) {
            Some(field) => elements(AnyRef::from_der(field.value())?)?,
            None => Vec::new(),
        };
        Ok(Self {
            signed,
            signature: [outer_algorithm, signature],
            is_version_1,
            serial_number,
            algorithm,
            issuer,
            validity,
            subject,
            public_key,
            extensions: extensions
                .into_iter()
                .map(Extension::parse)
                .collect::<der::Result<_>>()?,
        })
    }

    /// Returns `None` if the certificate lacks the extension, or if that is malformed.
    pub(crate) fn extension<T: AssociatedOid + DecodeOwned>(&self) -> Option<T> {
        let found = self.extensions.iter().find(|one| one.id == T::OID)?;
        T::from_der(found.value).ok()
    }

    /// Returns true if Java lets the certificate sign others. Version 1 cannot say, so it may if it is trusted directly.
    pub(crate) fn may_issue(&self) -> bool {
        let may_sign = self
            .extension::<KeyUsage>()
            .is_none_or(|usage| usage.key_cert_sign());
        self.is_version_1 || (self.is_authority() && may_sign)
    }

    /// Returns true if the key is meant to sign certificates, but no handshakes.
    pub(crate) fn is_only_an_authority(&self) -> bool {
        self.is_authority()
            && self
                .extension::<KeyUsage>()
                .is_some_and(|usage| !usage.digital_signature())
    }

    fn is_authority(&self) -> bool {
        self.extension::<BasicConstraints>()
            .is_some_and(|constraints| constraints.ca)
    }
}

impl<'a> Extension<'a> {
    fn parse(whole: AnyRef<'a>) -> der::Result<Self> {
        let [id, .., value] = elements(whole)?[..] else {
            return Err(malformed());
        };
        Ok(Self {
            id: id.decode_as()?,
            value: value.value(),
            whole,
        })
    }
}
