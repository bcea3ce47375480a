//! The name of a certificate's holder, spelled as Java's `X500Principal.getName` spells it (RFC 2253).

use std::fmt::Write as _;

use x509_cert::der::asn1::{AnyRef, ObjectIdentifier};
use x509_cert::der::{Decode as _, Encode as _, Tag, Tagged as _};

use crate::certificate::{Certificate, elements};

const COMMON_NAME: &str = "2.5.4.3";

/// Java writes every other attribute, even an e-mail address, as numbers with a hexadecimal value.
const KEYWORDS: [(&str, &str); 9] = [
    (COMMON_NAME, "CN"),
    ("2.5.4.6", "C"),
    ("2.5.4.7", "L"),
    ("2.5.4.8", "ST"),
    ("2.5.4.9", "STREET"),
    ("2.5.4.10", "O"),
    ("2.5.4.11", "OU"),
    ("0.9.2342.19200300.100.1.1", "UID"),
    ("0.9.2342.19200300.100.1.25", "DC"),
];

const TEXT_TYPES: [Tag; 6] = [
    Tag::Utf8String,
    Tag::PrintableString,
    Tag::TeletexString,
    Tag::Ia5String,
    Tag::GeneralString,
    Tag::BmpString,
];

/// Returns the spellings of a certificate's subject: Java's, and then that of RFC 4514 if it differs. The list is empty if the
/// certificate cannot be read.
///
/// Kafka names a client by the first. Releases up to 0.10.0 used the second, so ACLs may have either.
#[must_use]
pub fn subject_spellings(certificate: &[u8]) -> Vec<String> {
    let Some(of_java) = Certificate::parse(certificate)
        .ok()
        .and_then(|parsed| spell(parsed.subject))
    else {
        return Vec::new();
    };
    let released = x509_cert::Certificate::from_der(certificate)
        .ok()
        .map(|parsed| parsed.tbs_certificate().subject().to_string())
        .filter(|released| *released != of_java);
    [of_java].into_iter().chain(released).collect()
}

/// Spells a name, with its most specific part first.
pub(crate) fn spell(name: AnyRef<'_>) -> Option<String> {
    let spell_part = |part| {
        let attributes = elements(part).ok()?.into_iter().map(spell_attribute);
        Some(attributes.collect::<Option<Vec<_>>>()?.join("+"))
    };
    let parts = elements(name).ok()?.into_iter().rev().map(spell_part);
    Some(parts.collect::<Option<Vec<_>>>()?.join(","))
}

/// Returns the bytes of a name's most specific common name.
pub(crate) fn common_name(name: AnyRef<'_>) -> Option<&[u8]> {
    let parts = elements(name).ok()?.into_iter().rev();
    let mut attributes = parts
        .flat_map(elements)
        .flatten()
        .filter_map(split_attribute);
    let (_, value) = attributes.find(|(id, _)| id == COMMON_NAME)?;
    Some(value.value())
}

fn split_attribute(attribute: AnyRef<'_>) -> Option<(String, AnyRef<'_>)> {
    let [id, value] = elements(attribute).ok()?[..] else {
        return None;
    };
    Some((id.decode_as::<ObjectIdentifier>().ok()?.to_string(), value))
}

fn spell_attribute(attribute: AnyRef<'_>) -> Option<String> {
    let (id, value) = split_attribute(attribute)?;
    let keyword = KEYWORDS
        .iter()
        .find(|(known, _)| *known == id)
        .map(|(_, keyword)| *keyword);
    if let Some(keyword) = keyword
        && TEXT_TYPES.contains(&value.tag())
    {
        // Java 17 reads every type of text as UTF-8.
        return Some(format!(
            "{keyword}={}",
            escape(&String::from_utf8_lossy(value.value()))
        ));
    }

    let mut spelled = format!("{}=#", keyword.unwrap_or(&id));
    for byte in value.to_der().ok()? {
        write!(spelled, "{byte:02x}").ok()?;
    }
    Some(spelled)
}

fn escape(text: &str) -> String {
    const BLANKS: [char; 2] = [' ', '\r'];
    let first = text.len() - text.trim_start_matches(BLANKS).len();
    let inner = first..text.trim_end_matches(BLANKS).len();

    let mut escaped = String::new();
    for (at, character) in text.char_indices() {
        if character == '\0' {
            escaped.push_str("\\00");
            continue;
        }
        if ",=+<>#;\"\\".contains(character) || !inner.contains(&at) {
            escaped.push('\\');
        }
        escaped.push(character);
    }
    escaped
}
