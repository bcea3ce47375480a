//! Reads the write-ahead log in which the sink lists a commit's files before it renames them.
//!
//! ```text
//! file     "WAL", version 0, marker (16 bytes), then entries and syncs
//! sync     -1 (int32), marker
//! entry    length of key and value (int32), length of key (int32), key, value; both are Hadoop's `Text`
//! commit   the key BEGIN; for each file, its temporary and its final path; the key END
//! ```

use loader_store::{Store, StorePath};

const MAGIC: &[u8] = b"WAL\0";
const MARKER_BYTES: usize = 16;
/// The size limit of an entry, which holds two paths.
const MAX_ENTRY_BYTES: usize = 1 << 20;
/// A log grows until its task restarts, so it is read in pieces.
const READ_BYTES: u64 = 4 << 20;

/// The file with the highest offsets in a commit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct LastFile {
    /// The offset after it.
    pub(super) next: i64,
    /// Its URI, as the sink spelled it.
    pub(super) uri: String,
}

/// The last complete commit of a partition.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum LastCommit {
    /// The log is missing, or has no commit.
    None,
    Found(LastFile),
    /// The log is damaged, after the commit that ends at this offset if it has one.
    Damaged(Option<i64>),
}

/// Returns the offset after the file with this name.
type NextOffset<'a> = dyn Fn(&str) -> Option<i64> + Sync + 'a;

/// Reads the log in a partition's directory, and returns its path too. Each start of a task renames `log` to `log.1`,
/// which counts until the new log has a commit.
pub(super) async fn last_commit(
    store: &dyn Store,
    directory: &StorePath,
    next_offset: &NextOffset<'_>,
) -> Result<(StorePath, LastCommit), loader_store::Error> {
    let (current, older) = (directory.join("log"), directory.join("log.1"));
    match read(store, &current, next_offset).await? {
        LastCommit::None => Ok((older.clone(), read(store, &older, next_offset).await?)),
        commit => Ok((current, commit)),
    }
}

async fn read(
    store: &dyn Store,
    file: &StorePath,
    next_offset: &NextOffset<'_>,
) -> Result<LastCommit, loader_store::Error> {
    let (mut parser, mut at) = (WalParser::default(), 0);
    loop {
        let piece = match store.read_range(file, at..at + READ_BYTES).await {
            Err(loader_store::Error::NotFound { .. }) if at == 0 => return Ok(LastCommit::None),
            piece => piece?,
        };
        if piece.is_empty() {
            return Ok(parser.finish());
        }
        at += piece.len() as u64;
        if parser.feed(&piece, next_offset).is_err() {
            return Ok(parser.damaged());
        }
    }
}

#[derive(Default)]
struct WalParser {
    /// The start of an item whose end has not arrived.
    unparsed: Vec<u8>,
    marker: Option<[u8; MARKER_BYTES]>,
    is_in_commit: bool,
    unfinished: Option<LastFile>,
    finished: Option<LastFile>,
}

#[derive(Debug, PartialEq, Eq)]
enum ParseError {
    Incomplete,
    Damaged,
}

impl WalParser {
    fn feed(&mut self, piece: &[u8], next_offset: &NextOffset<'_>) -> Result<(), ParseError> {
        let mut bytes = std::mem::take(&mut self.unparsed);
        bytes.extend_from_slice(piece);
        let mut rest = bytes.as_slice();
        loop {
            match self.item(rest, next_offset) {
                Ok(after) => rest = after,
                Err(ParseError::Incomplete) => break,
                Err(damaged) => return Err(damaged),
            }
        }
        self.unparsed = rest.to_vec();
        Ok(())
    }

    fn finish(self) -> LastCommit {
        // The sink replaces a log that ends within its first four bytes.
        let is_unwritten = self.marker.is_none() && self.unparsed.len() < MAGIC.len();
        match self.unparsed.is_empty() || is_unwritten {
            true => self.finished.map_or(LastCommit::None, LastCommit::Found),
            false => self.damaged(),
        }
    }

    fn damaged(self) -> LastCommit {
        LastCommit::Damaged(self.finished.map(|file| file.next))
    }

    /// Parses the header, a sync or an entry, and returns the bytes after it.
    fn item<'b>(
        &mut self,
        bytes: &'b [u8],
        next_offset: &NextOffset<'_>,
    ) -> Result<&'b [u8], ParseError> {
        let (first, rest) = bytes
            .split_first_chunk::<4>()
            .ok_or(ParseError::Incomplete)?;
        let length = i32::from_be_bytes(*first);
        if self.marker.is_none() || length == -1 {
            let (marker, rest) = rest.split_first_chunk().ok_or(ParseError::Incomplete)?;
            let is_intact = self.marker.map_or(first == MAGIC, |known| known == *marker);
            self.marker = Some(*marker);
            return is_intact.then_some(rest).ok_or(ParseError::Damaged);
        }
        let length = usize::try_from(length)
            .ok()
            .filter(|length| *length <= MAX_ENTRY_BYTES);
        let length = length.ok_or(ParseError::Damaged)?;
        let (key_length, rest) = rest
            .split_first_chunk::<4>()
            .ok_or(ParseError::Incomplete)?;
        let (entry, rest) = rest
            .split_at_checked(length)
            .ok_or(ParseError::Incomplete)?;
        let (key, value) = usize::try_from(i32::from_be_bytes(*key_length))
            .ok()
            .and_then(|at| entry.split_at_checked(at))
            .and_then(|(key, value)| text(key).zip(text(value)))
            .ok_or(ParseError::Damaged)?;
        self.entry(key, value, next_offset)?;
        Ok(rest)
    }

    fn entry(
        &mut self,
        key: &str,
        value: &str,
        next_offset: &NextOffset<'_>,
    ) -> Result<(), ParseError> {
        match key {
            "BEGIN" => (self.is_in_commit, self.unfinished) = (true, None),
            "END" => {
                self.is_in_commit = false;
                self.finished = self.unfinished.take().or_else(|| self.finished.take());
            }
            _ if self.is_in_commit => {
                let name = value.rsplit('/').next();
                let next = name.and_then(next_offset).ok_or(ParseError::Damaged)?;
                if self.unfinished.as_ref().is_none_or(|file| file.next < next) {
                    let uri = value.to_owned();
                    self.unfinished = Some(LastFile { next, uri });
                }
            }
            _ => {}
        }
        Ok(())
    }
}

/// Decodes a `Text` that fills `bytes`. A length above 127 follows a byte that counts its bytes down from 0x8f.
fn text(bytes: &[u8]) -> Option<&str> {
    let (length, text) = match bytes.split_first()? {
        (short @ 0..=0x7f, text) => (usize::from(*short), text),
        (count @ 0x8c..=0x8f, rest) => {
            let (digits, text) = rest.split_at_checked(usize::from(0x90 - count))?;
            let length = digits
                .iter()
                .fold(0, |sum, digit| (sum << 8) | usize::from(*digit));
            (length, text)
        }
        _ => return None,
    };
    std::str::from_utf8(text)
        .ok()
        .filter(|text| text.len() == length)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The sink's own `WALFile.Writer` wrote this in two sessions: six commits of ten offsets, and two empty ones.
    const SAMPLE: &[u8] = include_bytes!("../../../../../../tests/samples/connect-wal/log");

    fn parse(bytes: &[u8], piece_bytes: usize) -> Result<Option<i64>, ParseError> {
        let topic = "web.clicks".parse().unwrap();
        let next_offset = |name: &str| super::super::position(&topic, name).map(|(_, next)| next);
        let mut parser = WalParser::default();
        for piece in bytes.chunks(piece_bytes) {
            parser.feed(piece, &next_offset)?;
        }
        match parser.finish() {
            LastCommit::None => Ok(None),
            LastCommit::Found(file) => Ok(Some(file.next)),
            LastCommit::Damaged(_) => Err(ParseError::Damaged),
        }
    }

    #[test]
    fn the_last_commit_with_files_counts_however_the_log_is_read() {
        for piece_bytes in [1, 7, 500, SAMPLE.len()] {
            assert_eq!(parse(SAMPLE, piece_bytes), Ok(Some(60)));
        }
    }

    #[test]
    fn a_log_that_is_cut_short_is_damaged_or_ends_at_a_whole_commit() {
        let cuts = (0..=SAMPLE.len()).filter_map(|end| parse(&SAMPLE[..end], 4096).ok());
        let mut positions: Vec<_> = cuts.map(Option::unwrap_or_default).collect();
        positions.dedup();
        assert_eq!(positions, [0, 10, 20, 30, 40, 50, 60]);
        assert_eq!(
            parse(&SAMPLE[..SAMPLE.len() - 1], 4096),
            Err(ParseError::Damaged)
        );
    }

    #[test]
    fn a_wrong_version_marker_or_length_is_damage() {
        for at in [3, 4, 20, 23, 27, 28] {
            let mut bytes = SAMPLE.to_vec();
            bytes[at] ^= 0x40;
            assert_eq!(parse(&bytes, 4096), Err(ParseError::Damaged), "byte {at}");
        }
    }
}
