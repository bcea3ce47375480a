//! The mark by which `sql` tells `produce` that a schema would turn a line of JSON into other values than the selected ones.
//!
//! Bytes that `sql` prints as text cannot be told from base64, nor a rounded time from an exact one. The mark is
//! whitespace before the closing brace, so the line means the same to every other reader of JSON.

const MARKED_END: &[u8] = b" \t}";

/// Marks the JSON object with which `text` ends.
pub fn mark(text: &mut Vec<u8>) {
    if text.pop_if(|last| *last == b'}').is_some() {
        text.extend_from_slice(MARKED_END);
    }
}

/// Returns a marked line without its mark, and `None` for any other line.
#[must_use]
pub fn without_mark(line: &[u8]) -> Option<Vec<u8>> {
    Some([line.strip_suffix(MARKED_END)?, b"}"].concat())
}
