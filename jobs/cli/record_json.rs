//! The spelling of a record's bytes in the JSON that `cat` prints and `produce` reads back.
//!
//! A value that is JSON appears as compact JSON, other text as a string, and other bytes as `{"hex":"…"}`. Where that alone
//! would not give the same bytes back, further fields do, or let `produce` refuse the line.

use broker_avro::from_json::tagged_bytes;

/// The field that is true if the value had a space after each comma and colon, as Python writes JSON.
pub(super) const VALUE_SPACED: &str = "value_spaced";
/// The field with the value's exact text, for any other layout and for JSON that reads like text, bytes or a tombstone.
pub(super) const RAW_VALUE: &str = "raw_value";
/// The field with the exact bytes of a key that is shown as one of Java's types.
pub(super) const RAW_KEY: &str = "raw_key";

/// The fields that are true if `cat` has decoded the key or the value, whose bytes the line then lacks.
pub(super) const KEY_DECODED: &str = "key_decoded";
pub(super) const VALUE_DECODED: &str = "value_decoded";
/// The field with the digits of the value's [`long_integers`], each as a string.
pub(super) const LONG_INTEGERS: &str = "long_integers";
/// The start of bytes as `sql --lossless` prints them.
pub(super) const BASE64_TAG: &[u8] = br#"{"$base64":"#;

/// The fewest digits of an integer that a double cannot hold.
const LONG_DIGITS: usize = 16;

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

/// Returns what [`push_compact`] appends.
pub(super) fn compact(json: &[u8]) -> Vec<u8> {
    let mut compact = Vec::with_capacity(json.len());
    push_compact(json, &mut compact);
    compact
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

/// Returns the numbers in valid JSON, as they are written.
pub(super) fn numbers(json: &[u8]) -> Vec<String> {
    let blanked = bytes_with_place(json).map(|(byte, is_outside)| match is_outside {
        true => char::from(byte),
        false => ' ',
    });
    let blanked = String::from_iter(blanked);

    let tokens = blanked.split(|c: char| !c.is_ascii_alphanumeric() && !"+-.".contains(c));
    let is_number = |token: &&str| token.ends_with(|c: char| c.is_ascii_digit());
    tokens.filter(is_number).map(str::to_owned).collect()
}

/// Returns the integers in valid JSON that a script may round, because a double does not hold them.
pub(super) fn long_integers(json: &[u8]) -> Vec<String> {
    // Such a run of digits covers a whole chunk of half its length, and few values have one.
    let (chunks, _) = json.as_chunks::<{ LONG_DIGITS / 2 }>();
    if !chunks
        .iter()
        .any(|chunk| chunk.iter().all(u8::is_ascii_digit))
        || json
            .split(|byte| !byte.is_ascii_digit())
            .all(|run| run.len() < LONG_DIGITS)
    {
        return Vec::new();
    }

    let is_long = |number: i128| number.unsigned_abs() > 1 << f64::MANTISSA_DIGITS;
    let mut found = numbers(json);
    found.retain(|number| number.parse().is_ok_and(is_long));
    found
}

/// Returns the bytes that compact JSON of the form `{"hex":"…"}` or `{"$base64":"…"}` stands for.
pub(super) fn from_bytes_object(compact: &[u8]) -> Option<Vec<u8>> {
    if compact.starts_with(BASE64_TAG) {
        return tagged_bytes(str::from_utf8(compact).ok()?);
    }

    let digits = compact
        .strip_prefix(br#"{"hex":""#)?
        .strip_suffix(br#""}"#)?;
    let digit = |digit: &u8| u8::try_from(char::from(*digit).to_digit(16)?).ok();
    let byte = |pair: &[u8]| Some(digit(pair.first()?)? * 16 + digit(pair.get(1)?)?);
    digits.chunks(2).map(byte).collect()
}

/// Returns true if compact JSON would be read back as text, as bytes or as a tombstone.
pub(super) fn is_ambiguous(compact: &[u8]) -> bool {
    compact.starts_with(b"\"")
        || compact == b"null"
        || compact.starts_with(BASE64_TAG)
        || from_bytes_object(compact).is_some()
}
