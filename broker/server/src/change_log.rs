//! Changes that are appended to a JSON file, so that a change costs its own size and not the document's.
//!
//! ```text
//! document  { 0x1e  CRC-32C of the JSON, in 8 hex digits  JSON  '\n' }
//! ```
//! The owner replaces the whole file whenever a change is not appended: after a start or a failure, while the document
//! is small, and when the changes would outgrow it. So only the last change can be torn, and that one was never
//! acknowledged. A build without this module refuses a file with changes, because it is not one JSON value.

use std::{
    fs::File,
    io::{self, Write as _},
    path::Path,
};

use serde::{Serialize, de::DeserializeOwned};
use tracing::warn;

/// ASCII's record separator, which JSON never holds unescaped.
const SEPARATOR: u8 = 0x1e;
/// The size below which a document costs the disk no more than a change.
const PAGE: usize = 4096;

/// The permission to append to a file that this process has written. The default permits nothing.
#[derive(Debug, Default)]
pub(crate) struct ChangeLog {
    length: usize,
    max_length: usize,
}

impl ChangeLog {
    /// Begins after a durable document of `length` bytes. The file stays within `limit`.
    pub(crate) fn after(length: usize, limit: usize) -> Self {
        let max_length = if length < PAGE {
            0
        } else {
            length.saturating_mul(2).min(limit)
        };
        Self { length, max_length }
    }

    /// Appends a change durably, or returns false if the caller must replace the file instead. Blocks on the disk.
    pub(crate) fn append(&mut self, path: &Path, change: &impl Serialize) -> bool {
        let Self { length, max_length } = std::mem::take(self);
        let Ok(json) = serde_json::to_vec(change) else {
            return false;
        };
        let entry = [&[SEPARATOR], checksum(&json).as_bytes(), &json, b"\n"].concat();
        if length + entry.len() > max_length {
            return false;
        }
        if let Err(error) = write_at_end(path, length as u64, &entry) {
            warn!(%error, path = %path.display(), "cannot append a change; replacing the file instead");
            return false;
        }
        *self = Self {
            length: length + entry.len(),
            max_length,
        };
        true
    }
}

fn write_at_end(path: &Path, length: u64, entry: &[u8]) -> io::Result<()> {
    let mut file = File::options().append(true).open(path)?;
    if file.metadata()?.len() != length {
        return Err(io::Error::other("another program has changed the file"));
    }
    let written = file.write_all(entry).and_then(|()| file.sync_data());
    if written.is_err()
        && let Err(error) = file.set_len(length)
    {
        warn!(%error, path = %path.display(), "a failed change may take effect at the next start; check the disk");
    }
    written
}

fn checksum(json: &[u8]) -> String {
    format!("{:08x}", crc32c::crc32c(json))
}

/// Splits a file into its document and its changes, without a torn last one.
///
/// # Errors
/// The reason that a change is unusable.
pub(crate) fn split<T: DeserializeOwned>(content: &[u8]) -> Result<(&[u8], Vec<T>), String> {
    // After a power cut, any part of the last change may read as zeros.
    let whole = content.split(|byte| *byte == 0).next().unwrap_or_default();
    let torn = content
        .get(whole.len()..content.len().saturating_sub(1))
        .unwrap_or_default();
    if torn.contains(&SEPARATOR) || torn.contains(&b'\n') {
        return Err(format!("it has zeros at byte {}", whole.len()));
    }
    let mut parts = whole.split(|byte| *byte == SEPARATOR).peekable();
    let (document, mut changes) = (parts.next().unwrap_or_default(), Vec::new());
    while let Some(entry) = parts.next() {
        if parts.peek().is_none() && !entry.contains(&b'\n') {
            break;
        }
        let number = changes.len() + 1;
        let (_, json) = entry
            .strip_suffix(b"\n")
            .and_then(|line| line.split_at_checked(8))
            .filter(|(stored, json)| *stored == checksum(json).as_bytes())
            .ok_or_else(|| format!("checksum mismatch in appended change {number}"))?;
        changes.push(
            serde_json::from_slice(json)
                .map_err(|error| format!("appended change {number} is invalid: {error}"))?,
        );
    }
    Ok((document, changes))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    /// `e3069283` is the check value of CRC-32C.
    const ENTRY: &[u8] = b"\x1ee3069283123456789\n";

    #[test]
    fn only_the_last_change_may_be_torn() {
        let count =
            |parts: &[&[u8]]| split::<u32>(&parts.concat()).map(|(_, changes)| changes.len());
        assert_eq!(count(&[b"{}", ENTRY, ENTRY]), Ok(2));
        for cut in 1..ENTRY.len() {
            let (head, tail) = ENTRY.split_at(cut);
            for torn in [
                head.to_vec(),
                [head, &vec![0; tail.len()]].concat(),
                [&vec![0; cut], tail].concat(),
            ] {
                assert_eq!(count(&[b"{}", ENTRY, &torn]), Ok(1));
                count(&[b"{}", &torn, ENTRY]).unwrap_err();
            }
            let mut damaged = ENTRY.to_vec();
            damaged[cut - 1] ^= 1;
            count(&[b"{}", ENTRY, &damaged]).unwrap_err();
        }
    }

    #[test]
    fn appending_ends_at_the_limit_and_after_a_failure() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let (path, document) = (file.path(), [b' '; PAGE]);
        let mut log = ChangeLog::after(PAGE, usize::MAX);
        assert!(!log.append(path, &1));
        fs::write(path, document).unwrap();
        assert!(!log.append(path, &1));
        let mut log = ChangeLog::after(PAGE, PAGE + ENTRY.len());
        assert!(log.append(path, &123_456_789) && !log.append(path, &1));
        assert_eq!(fs::read(path).unwrap(), [&document, ENTRY].concat());
    }
}
