//! The stores of RFC 7292. Their MAC is not checked: a wrong password fails the decryption, and the file is as trusted as PEM.

use x509_cert::der::asn1::AnyRef;
use x509_cert::der::{Tag, Tagged as _};

use crate::Result;
use crate::decryption::{MALFORMED, decrypt, identifier, parts, parts_in};
use crate::store::{KeyEntry, Store};

const ENCRYPTED_DATA: &str = "1.2.840.113549.1.7.6";
const KEY_BAG: &str = "1.2.840.113549.1.12.10.1.1";
const ENCRYPTED_KEY_BAG: &str = "1.2.840.113549.1.12.10.1.2";
const CERTIFICATE_BAG: &str = "1.2.840.113549.1.12.10.1.3";
const FRIENDLY_NAME: &str = "1.2.840.113549.1.9.20";
const LOCAL_KEY_ID: &str = "1.2.840.113549.1.9.21";

/// Follows the positions in `path` through nested values.
fn at<'a>(value: AnyRef<'a>, path: &[usize]) -> Result<AnyRef<'a>> {
    Ok(path
        .iter()
        .try_fold(value, |value, position| {
            parts(value).get(*position).copied()
        })
        .ok_or(MALFORMED)?)
}

fn attribute<'a>(bag: AnyRef<'a>, id: &str) -> Option<&'a [u8]> {
    let found = parts(at(bag, &[2]).ok()?)
        .into_iter()
        .find(|attribute| at(*attribute, &[0]).is_ok_and(|own| identifier(own) == id))?;
    Some(at(found, &[1, 0]).ok()?.value())
}

/// Also takes a single certificate in DER.
pub(crate) fn read(bytes: &[u8], password: Option<&str>) -> Result<Store> {
    let [version, content, ..] = parts_in(bytes)[..] else {
        return Err(MALFORMED.to_owned());
    };
    let mut store = Store::default();
    if version.tag() != Tag::Integer {
        store.trusted.push(bytes.to_vec());
        return Ok(store);
    }
    let mut own = None;
    for safe in parts_in(at(content, &[1, 0])?.value()) {
        let content = at(safe, &[1, 0])?;
        let bags = match identifier(at(safe, &[0])?) == ENCRYPTED_DATA {
            true => decrypt(
                at(content, &[1, 1])?,
                at(content, &[1, 2])?.value(),
                password,
            )?,
            false => content.value().to_vec().into(),
        };
        for bag in parts_in(&bags) {
            match &*identifier(at(bag, &[0])?) {
                KEY_BAG | ENCRYPTED_KEY_BAG => store.keys.push(KeyEntry {
                    alias: encoding_rs::UTF_16BE
                        .decode(attribute(bag, FRIENDLY_NAME).unwrap_or_default())
                        .0
                        .into_owned(),
                    chain: Vec::new(),
                    key: at(bag, &[1])?.value().to_vec().into(),
                }),
                CERTIFICATE_BAG => {
                    if attribute(bag, LOCAL_KEY_ID).is_some() {
                        own.get_or_insert(store.trusted.len());
                    }
                    store.trusted.push(at(bag, &[1, 0, 1, 0])?.value().to_vec());
                }
                _ => {}
            }
        }
    }
    if let [key] = &mut store.keys[..] {
        key.chain = chain(own.unwrap_or(0), &store.trusted);
    }
    Ok(store)
}

/// Returns the certificate at `first`, followed by its issuers.
fn chain(first: usize, all: &[Vec<u8>]) -> Vec<Vec<u8>> {
    let mut chain = Vec::from_iter(all.get(first));
    while let Some((issuer, _)) = chain.last().and_then(|last| issuer_and_subject(last))
        && let Some(next) = all
            .iter()
            .find(|other| issuer_and_subject(other).is_some_and(|(_, subject)| subject == issuer))
            .filter(|next| !chain.contains(next))
    {
        chain.push(next);
    }
    chain.into_iter().cloned().collect()
}

fn issuer_and_subject(certificate: &[u8]) -> Option<(AnyRef<'_>, AnyRef<'_>)> {
    let mut fields = parts(*parts_in(certificate).first()?);
    fields.retain(|field| field.tag() == Tag::Sequence);
    let [_algorithm, issuer, _validity, subject, ..] = fields[..] else {
        return None;
    };
    Some((issuer, subject))
}
