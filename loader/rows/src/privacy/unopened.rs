//! Recognises the text in which a private field may lie beyond the reach of the rules.

use std::io::Read as _;
use std::sync::LazyLock;

use base64::engine::general_purpose::{GeneralPurpose, GeneralPurposeConfig, NO_PAD};
use base64::{Engine as _, alphabet};
use percent_encoding::percent_decode_str;
use regex::Regex;

use super::rules::Rules;
use crate::decode::is_address;

/// A shorter word is not tried as base64 or as hexadecimal.
const MIN_ENCODED_BYTES: usize = 16;
/// Random bytes, such as a token, hardly ever have this many printable ones in a row.
const MIN_PRINTABLE_BYTES: usize = 16;
/// The first bytes of gzip, Zstandard, LZ4, ZIP and the two framings of Snappy.
const MAGIC_NUMBERS: [&[u8]; 6] = [
    b"\x1f\x8b\x08",
    b"\x28\xb5\x2f\xfd",
    b"\x04\x22\x4d\x18",
    b"PK\x03\x04",
    b"\x82SNAPPY",
    b"\xff\x06\0\0",
];

/// A word may have been cut off in the middle of a byte.
const CUT_OFF: GeneralPurposeConfig = NO_PAD.with_decode_allow_trailing_bits(true);
static STANDARD: GeneralPurpose = GeneralPurpose::new(&alphabet::STANDARD, CUT_OFF);
static URL_SAFE: GeneralPurpose = GeneralPurpose::new(&alphabet::URL_SAFE, CUT_OFF);

/// Colour codes, tabs and the escapes of string literals, which may surround a key.
static ESCAPES: LazyLock<Option<Regex>> =
    LazyLock::new(|| Regex::new(r"(\x1b|\\u001b)\[[0-9;]*m|\\u00[0-9a-f]{2}|\\[nrt]|\t").ok());

/// Returns the bytes as text, unless they are a binary encoding.
pub(super) fn as_text(bytes: &[u8]) -> Option<&str> {
    let is_control = |byte: &u8| byte.is_ascii_control() && !byte.is_ascii_whitespace();
    str::from_utf8(bytes)
        .ok()
        .filter(|_| !bytes.iter().any(is_control))
}

/// The roles that a byte may have, as bits.
const OPENS_OR_ESCAPES: u8 = 1;
const ENDS_KEY: u8 = 2;
const IN_STANDARD_BASE64: u8 = 4;
const IN_ANY_BASE64: u8 = 8;

const fn roles_of(byte: u8) -> u8 {
    match byte {
        b'{' | b'[' | b'"' | b'%' | 0x80.. => OPENS_OR_ESCAPES,
        b'=' => ENDS_KEY | IN_STANDARD_BASE64,
        b':' | b'<' | b';' => ENDS_KEY,
        b'0'..=b'9' | b'A'..=b'Z' | b'a'..=b'z' | b'+' | b'/' => IN_STANDARD_BASE64 | IN_ANY_BASE64,
        b'-' | b'_' => IN_ANY_BASE64,
        _ => 0,
    }
}

/// Every string is searched, and a table needs no branches.
static ROLES: LazyLock<[u8; 256]> =
    LazyLock::new(|| std::array::from_fn(|byte| u8::try_from(byte).map_or(0, roles_of)));

/// Returns true if one pass shows that the text has no JSON, no encoded data and no private key. Most text is like that.
pub(super) fn is_plain(rules: &Rules<'_>, text: &str) -> bool {
    let (table, bytes) = (&*ROLES, text.as_bytes());
    let (mut of_any, mut of_all, mut word, mut longest_word) = (0, u8::MAX, 0, 0);
    for byte in bytes {
        let roles = table
            .get(usize::from(*byte))
            .copied()
            .unwrap_or(OPENS_OR_ESCAPES);
        (of_any, of_all) = (of_any | roles, of_all & roles);
        word = (word + 1) * usize::from(roles & IN_ANY_BASE64 != 0);
        longest_word = longest_word.max(word);
    }
    if of_any & OPENS_OR_ESCAPES != 0 || longest_word >= MIN_ENCODED_BYTES {
        return false;
    }

    let may_have_key = of_any & ENDS_KEY != 0
        && rules
            .names()
            .any(|name| contains_in_any_case(bytes, name.as_bytes()));
    let may_encode_text =
        of_all & IN_STANDARD_BASE64 != 0 && bytes.len().is_multiple_of(4) && !bytes.is_empty() && {
            let mut decoded = [0; MIN_ENCODED_BYTES];
            let length = STANDARD.decode_slice(bytes, &mut decoded);
            length
                .ok()
                .and_then(|length| decoded.get(..length))
                .is_none_or(|decoded| as_text(decoded).is_some())
        };
    !may_have_key && !may_encode_text
}

/// Returns true if a word of the text is an IP address.
pub(super) fn has_address(text: &str) -> bool {
    let mut words = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '.' && c != ':');
    words.any(|word| {
        let word = word.trim_end_matches('.');
        let bare = word.trim_end_matches(['.', ':']);
        (!bare.is_empty() && is_address(word))
            || is_address(bare)
            || bare.split(':').any(is_address)
    })
}

/// Returns true if the text uses the name of a private field as a key, or has encoded bytes that may.
pub(super) fn may_hide_fields(rules: &Rules<'_>, text: &str) -> bool {
    let table = &*ROLES;
    let words = text.as_bytes().split(|byte| {
        table
            .get(usize::from(*byte))
            .is_none_or(|roles| roles & IN_ANY_BASE64 == 0)
    });
    has_key(rules, text)
        || words
            .filter(|word| word.len() >= MIN_ENCODED_BYTES)
            .any(|word| {
                let mut segments = word
                    .split(|byte| *byte == b'/')
                    .filter(|segment| (MIN_ENCODED_BYTES..word.len()).contains(&segment.len()));
                encodes_fields(rules, word)
                    || segments.any(|segment| encodes_fields(rules, segment))
            })
}

/// Finds a name as query strings, logfmt, XML, YAML and the literals of programming languages write a key.
pub(super) fn has_key(rules: &Rules<'_>, text: &str) -> bool {
    let bytes = text.as_bytes();
    if memchr::memchr(b'%', bytes).is_none() {
        let may_have_name = !text.is_ascii()
            || rules
                .names()
                .any(|name| contains_in_any_case(bytes, name.as_bytes()));
        if !may_have_name || !text.contains(['=', ':', '<', ';']) {
            return false;
        }
    }
    let text = percent_decode_str(text).decode_utf8_lossy().to_lowercase();
    let text = ESCAPES.as_ref().map_or_else(
        || text.as_str().into(),
        |escapes| escapes.replace_all(&text, " "),
    );
    rules.names().any(|name| {
        text.match_indices(&name.to_lowercase()).any(|(at, found)| {
            let (before, after) = (text.split_at(at).0, text.split_at(at + found.len()).1);
            let next = after
                .trim_start_matches("&quot;")
                .trim_start_matches(['"', '\'', '\\', ']', ' ']);
            let is_element = before.ends_with('<') && after.starts_with(' ');
            !before.ends_with(|c: char| c.is_alphanumeric() || c == '_')
                && (is_element || next.starts_with(['=', ':', '>', ';']))
        })
    })
}

fn contains_in_any_case(text: &[u8], name: &[u8]) -> bool {
    name.first().is_some_and(|first| {
        memchr::memchr2_iter(first.to_ascii_lowercase(), first.to_ascii_uppercase(), text)
            .filter_map(|at| text.get(at..at + name.len()))
            .any(|found| found.eq_ignore_ascii_case(name))
    })
}

fn encodes_fields(rules: &Rules<'_>, word: &[u8]) -> bool {
    let decoded = from_hex(word).or_else(|| {
        let engine = memchr::memchr2(b'-', b'_', word).map_or(&STANDARD, |_| &URL_SAFE);
        // A last letter on its own is no byte.
        let len = word.len() - usize::from(word.len() % 4 == 1);
        engine.decode(word.get(..len)?).ok()
    });
    decoded.is_some_and(|bytes| match as_text(&bytes) {
        Some(text) => may_hide_fields(rules, text),
        None => {
            // Random bytes would make a branch for each of them slow.
            let mut runs = bytes.iter().scan(0, |run, byte| {
                *run = (*run + 1) * usize::from(matches!(byte, b' '..=b'~'));
                Some(*run)
            });
            is_compressed(&bytes) || runs.any(|run| run >= MIN_PRINTABLE_BYTES)
        }
    })
}

/// Also reads the digits after `\x` and `0x`.
fn from_hex(word: &[u8]) -> Option<Vec<u8>> {
    let ([b'x', digits @ ..] | [b'0', b'x', digits @ ..] | digits) = word;
    let value = |digit: u8| (digit & 0xf) + 9 * (digit >> 6);
    let bytes = digits
        .as_chunks()
        .0
        .iter()
        .map(|[high, low]| value(*high) << 4 | value(*low));
    // A count needs no branch for each digit.
    let valid = digits
        .iter()
        .filter(|digit| digit.is_ascii_hexdigit())
        .count();
    (valid == digits.len()).then(|| bytes.collect())
}

fn is_compressed(bytes: &[u8]) -> bool {
    // The header of zlib is so short that it occurs by chance.
    let inflates = || {
        flate2::bufread::ZlibDecoder::new(bytes)
            .take(1 << 10)
            .read_to_end(&mut Vec::new())
            .is_ok()
    };
    MAGIC_NUMBERS.iter().any(|magic| bytes.starts_with(magic))
        || (matches!(bytes, [0x78, 0x01 | 0x5e | 0x9c | 0xda, ..]) && inflates())
}

#[cfg(test)]
mod tests {
    #[test]
    fn an_address_may_end_with_its_colons() {
        assert!(super::has_address("via 2001:db8::."));
        assert!(!super::has_address("one :: two"));
    }
}
