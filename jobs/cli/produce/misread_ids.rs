//! Refuses a UUID or a hexadecimal digest that a field of bytes has taken for base64.
//!
//! Such text uses only letters that base64 has too, so it decodes without an error, but to bytes that nobody meant.

use std::ops::RangeInclusive;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE;
use memchr::memmem;
use uuid::Uuid;

use super::Encoder;
use super::input::BadLine;

/// The numbers of hexadecimal digits, from an object id of 12 bytes to SHA-512.
/// The base64 of random bytes looks like the shortest once in 10^14 values.
const DIGEST_LENGTHS: RangeInclusive<usize> = 24..=128;

/// Checks a line of JSON against the value that `encoder` has made of it.
pub(super) fn check(encoder: &Encoder, json: &[u8], encoded: &[u8]) -> Result<(), BadLine> {
    let misread = encoder.reads_base64.then(|| find(json, encoded));
    let Some(id) = misread.flatten() else {
        return Ok(());
    };
    Err(BadLine::new(
        format!(
            "has the text \"{}\" in a field of bytes, which would read it as base64 and store other bytes",
            String::from_utf8_lossy(id)
        ),
        "encode the value in base64; if the rows come from `sql`, add --lossless and leave out `::text`; \
         if the value is base64 already, write it as {\"$base64\": \"…\"}",
    ))
}

/// Returns the first id among the strings of `json` whose decoded start is in `encoded`.
fn find<'a>(json: &'a [u8], encoded: &[u8]) -> Option<&'a [u8]> {
    let was_decoded = |id: &[u8]| {
        let start = URL_SAFE.decode(id.get(..*DIGEST_LENGTHS.start()).unwrap_or_default());
        start.is_ok_and(|bytes| memmem::find(encoded, &bytes).is_some())
    };

    let mut pieces = json.split(|byte| *byte == b'"');
    while let Some(piece) = pieces.next() {
        if piece == b"$base64" {
            // The colon and the tagged string follow.
            pieces.nth(1);
        } else if is_id(piece) && was_decoded(piece) {
            return Some(piece);
        }
    }
    None
}

fn is_id(text: &[u8]) -> bool {
    let is_uuid =
        text.len() == uuid::fmt::Hyphenated::LENGTH && Uuid::try_parse_ascii(text).is_ok();

    // Capitals are left out, because zeros are `AAAA` in base64. Text without a digit is filler, such as `aaaa`.
    let is_digest = DIGEST_LENGTHS.contains(&text.len())
        && text
            .iter()
            .all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'))
        && text.iter().any(u8::is_ascii_digit);
    is_uuid || is_digest
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_untagged_id_that_was_decoded_is_misread() {
        let md5 = "cfcd208495d565ef66e7dff9f98764da";
        for (text, is_misread) in [
            (md5, true),
            ("507f1f77bcf86cd799439011", true),
            ("CFCD2084-95D5-65EF-66E7-DFF9F98764DA", true),
            ("AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAB", false),
            ("aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa", false),
            ("z80ghJXVZe9m59_5-Ydk2gAB", false),
            ("abcd1234", false),
        ] {
            let (line, bytes) = (
                format!(r#"{{"id":"{text}"}}"#),
                URL_SAFE.decode(text).unwrap(),
            );
            let found = find(line.as_bytes(), &bytes);
            assert_eq!(found, is_misread.then_some(text.as_bytes()), "{text}");
            assert_eq!(find(line.as_bytes(), text.as_bytes()), None, "{text}");
        }

        let tagged = format!(r#"{{"id": {{"$base64": "{md5}"}}}}"#);
        assert_eq!(
            find(tagged.as_bytes(), &URL_SAFE.decode(md5).unwrap()),
            None
        );
    }
}
