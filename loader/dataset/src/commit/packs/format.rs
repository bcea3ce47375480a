//! The file format of a pack: a zstd frame with its index, then one frame for each manifest.
//!
//! The first manifest is the dictionary of all others. So a reader keeps the pack compressed, and unpacks single manifests.

use std::io::{self, Read as _};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::envelope::{self, Document};
use crate::layout::RunNumber;

const LEVEL: i32 = 3;
/// The most that one frame may expand to.
const MAX_FRAME_BYTES: u64 = 1 << 30;

#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct PackIndex {
    first: RunNumber,
    /// The time at which each manifest was written, by the store's clock.
    published_ms: Vec<i64>,
    /// The checksum of all following frames.
    checksum: String,
}

impl Document for PackIndex {
    const FORMAT: &'static str = "logferry-pack";
    const VERSION: u32 = 1;
}

/// Collects the manifests of consecutive runs.
#[derive(Debug, Default)]
pub(in crate::commit) struct PackWriter {
    dictionary: Bytes,
    frames: Vec<u8>,
    published_ms: Vec<i64>,
}

impl PackWriter {
    pub(in crate::commit) fn add(&mut self, manifest: Bytes, published_ms: i64) -> io::Result<()> {
        let frame = zstd::bulk::Compressor::with_dictionary(LEVEL, &self.dictionary)?
            .compress(&manifest)?;
        // The pack becomes the manifest's only copy.
        if expand(&frame, &self.dictionary)? != manifest {
            return Err(io::Error::other("compression has changed a manifest"));
        }
        if self.frames.is_empty() {
            self.dictionary = manifest;
        }
        self.frames.extend(frame);
        self.published_ms.push(published_ms);
        Ok(())
    }

    pub(in crate::commit) fn finish(self, first: RunNumber) -> io::Result<Bytes> {
        let index = PackIndex {
            first,
            published_ms: self.published_ms,
            checksum: envelope::checksum(&self.frames),
        };
        let mut file =
            zstd::bulk::compress(&envelope::encode(&index).map_err(io::Error::other)?, LEVEL)?;
        file.extend(self.frames);
        Ok(file.into())
    }
}

/// A pack whose checksums are right.
#[derive(Debug)]
pub(in crate::commit) struct Pack {
    index: PackIndex,
    dictionary: Bytes,
    frames: Vec<Bytes>,
}

impl Pack {
    pub(super) fn parse(mut file: Bytes) -> io::Result<Self> {
        let index: PackIndex =
            envelope::decode(&expand(&split_frame(&mut file)?, &[])?).map_err(io::Error::other)?;
        if envelope::checksum(&file) != index.checksum {
            return Err(io::Error::other("checksum mismatch"));
        }
        let dictionary = expand(&split_frame(&mut file.clone())?, &[])?;
        let frames = index
            .published_ms
            .iter()
            .map(|_| split_frame(&mut file))
            .collect::<io::Result<_>>()?;
        Ok(Self {
            index,
            dictionary,
            frames,
        })
    }

    fn position(&self, run: RunNumber) -> Option<usize> {
        run.0.checked_sub(self.index.first.0)?.try_into().ok()
    }

    /// Returns `None` for a run of another pack.
    pub(super) fn published_ms(&self, run: RunNumber) -> Option<i64> {
        self.index.published_ms.get(self.position(run)?).copied()
    }

    pub(super) fn manifest(&self, run: RunNumber) -> io::Result<Bytes> {
        if run == self.index.first {
            return Ok(self.dictionary.clone());
        }
        let frame = self.position(run).and_then(|at| self.frames.get(at));
        expand(
            frame.ok_or_else(|| io::Error::other(format!("it lacks {}", run.directory())))?,
            &self.dictionary,
        )
    }
}

fn split_frame(file: &mut Bytes) -> io::Result<Bytes> {
    match zstd::zstd_safe::find_frame_compressed_size(file) {
        Ok(length) if length <= file.len() => Ok(file.split_to(length)),
        _ => Err(io::Error::other("a zstd frame is invalid or incomplete")),
    }
}

fn expand(frame: &[u8], dictionary: &[u8]) -> io::Result<Bytes> {
    let mut text = Vec::new();
    zstd::Decoder::with_dictionary(frame, dictionary)?
        .take(MAX_FRAME_BYTES)
        .read_to_end(&mut text)?;
    Ok(text.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_changed_or_truncated_pack_never_gives_other_manifests() {
        let manifests = ["first manifest", "second manifest", "third manifest"].map(Bytes::from);
        let mut writer = PackWriter::default();
        for manifest in &manifests {
            writer.add(manifest.clone(), 5).unwrap();
        }
        let file = writer.finish(RunNumber(7)).unwrap();
        let read = |file| {
            Pack::parse(file)
                .ok()
                .map(|pack| [7, 8, 9].map(|run| pack.manifest(RunNumber(run)).unwrap()))
        };
        assert_eq!(read(file.clone()).unwrap(), manifests);
        for at in 0..file.len() {
            let mut changed = file.to_vec();
            changed[at] ^= 4;
            assert!(
                read(changed.into()).is_none_or(|read| read == manifests),
                "{at}"
            );
            assert_eq!(read(file.slice(..at)), None);
        }
    }
}
