//! The spelling of a record's bytes in the JSON that `cat` prints and `produce` reads back.
//!
//! A value that is JSON appears as compact JSON, other text as a string, and other bytes as `{"hex":"…"}`. Where that alone
//! would not give the same bytes back, one further field does.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

/// The field that is true if the value had a space after each comma and colon, as Python writes JSON.
pub(super) const VALUE_SPACED: &str = "value_spaced";
/// The field with the value's exact text, for any other layout and for JSON that reads like text, bytes or a tombstone.
pub(super) const RAW_VALUE: &str = "raw_value";
/// The field with the exact bytes of a key that is shown as one of Java's types.
pub(super) const RAW_KEY: &str = "raw_key";

/// Iterates over the bytes of valid JSON, each with true if it lies outside the strings.
fn bytes_with_place(json: &[u8]) -> impl Iterator<Item = (u8, bool)> {
    let mut is_in_string = false;
    let mut is_escaped = false;
    json.iter().map(move |&byte| {
        is_in_string ^= byte == b'"' && !is_escaped;
        is_escaped = byte == b'\\' && !is_escaped;
        (byte, !is_in_string)
    })
}

/// Appends valid JSON without the whitespace between its tokens. Numbers and repeated keys stay as they are written.
pub(super) fn push_compact(json: &[u8], out: &mut Vec<u8>) {
    if memchr::memchr3(b' ', b'\n', b'\r', json).is_none() && memchr::memchr(b'\t', json).is_none()
    {
        return out.extend_from_slice(json);
    }
    let kept = bytes_with_place(json)
        .filter(|(byte, is_outside)| !(*is_outside && byte.is_ascii_whitespace()));
    out.extend(kept.map(|(byte, _)| byte));
}

/// Returns compact JSON with a space after each comma and colon.
pub(super) fn spaced(compact: &[u8]) -> Vec<u8> {
    let mut spaced = Vec::with_capacity(compact.len() * 5 / 4);
    for (byte, is_outside) in bytes_with_place(compact) {
        spaced.push(byte);
        if is_outside && matches!(byte, b',' | b':') {
            spaced.push(b' ');
        }
    }
    spaced
}

/// Returns the bytes that compact JSON of the form `{"hex":"…"}` or `{"$base64":"…"}` stands for.
pub(super) fn from_bytes_object(compact: &[u8]) -> Option<Vec<u8>> {
    let digits_after = |start: &[u8]| compact.strip_prefix(start)?.strip_suffix(br#""}"#);
    if let Some(digits) = digits_after(br#"{"$base64":""#) {
        return STANDARD.decode(digits).ok();
    }

    let digit = |digit: &u8| u8::try_from(char::from(*digit).to_digit(16)?).ok();
    let byte = |pair: &[u8]| Some(digit(pair.first()?)? * 16 + digit(pair.get(1)?)?);
    digits_after(br#"{"hex":""#)?.chunks(2).map(byte).collect()
}

/// Returns true if compact JSON would be read back as text, as bytes or as a tombstone.
pub(super) fn is_ambiguous(compact: &[u8]) -> bool {
    compact.starts_with(b"\"") || compact == b"null" || from_bytes_object(compact).is_some()
}
