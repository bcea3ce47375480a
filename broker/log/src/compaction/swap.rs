//! Replaces source segments with a compacted one, so that a crash at any point leaves either the old or the
//! new data.
//!
//! ```text
//! written aside        committed            old ones gone         in place
//! 00.log.cleaned  ──►  00.log.swap   ──►                   ──►  00.log
//! 00.log  40.log       00.log  40.log      00.log.swap
//!         crash: .cleaned is removed       crash: the rest is done when the log is opened
//! ```
//! The directory is fsynced at each arrow, so that no step becomes durable before the earlier ones. If there
//! are aborted transactions, it is also fsynced before each rename of the log file: unlike the other indexes,
//! a missing transaction index is not rebuilt. `.cleaned` and `.swap` mean the same as in Kafka, so either
//! broker can finish the other's swap.

use std::path::Path;

use tracing::info;

use crate::disk::{Disk, FileInfo};
use crate::error::{Error, Result};
use crate::file_pool::remove_if_there;
use crate::partition_log::WALK_WINDOW;
use crate::scan::{HeaderWalk, StopReason, end_offset_of};
use crate::segment::{
    LOG_SUFFIX, OFFSET_INDEX_SUFFIX, TIME_INDEX_SUFFIX, base_offset_of, file_name,
};
use crate::transactions::TXN_INDEX_SUFFIX;

/// The suffix of files that are being written.
pub(crate) const CLEANED: &str = ".cleaned";
/// The suffix of files that will replace others.
pub(crate) const SWAP: &str = ".swap";
/// The files of a segment. The log file is last, because its name commits the swap. The transaction index is
/// optional.
pub(super) const SUFFIXES: [&str; 4] = [
    TIME_INDEX_SUFFIX,
    OFFSET_INDEX_SUFFIX,
    TXN_INDEX_SUFFIX,
    LOG_SUFFIX,
];

/// Completes or discards the swaps that were in progress when the process ended.
///
/// # Errors
/// [`Error::Io`], [`Error::DiskFull`]; safe to retry.
pub(crate) fn finish_swaps(disk: &dyn Disk, dir: &Path) -> Result<()> {
    let io = |operation, source| Error::io(operation, dir, source);
    let files = disk.list(dir).map_err(|source| io("list", source))?;
    let of_compaction =
        |file: &&FileInfo| file.name.ends_with(CLEANED) || file.name.ends_with(SWAP);
    if files.iter().find(of_compaction).is_none() {
        return Ok(());
    }
    for file in files.iter().filter(|file| file.name.ends_with(CLEANED)) {
        remove_if_there(disk, &dir.join(&file.name))?;
    }
    let decided = LOG_SUFFIX.to_owned() + SWAP;
    for base_offset in files
        .iter()
        .filter_map(|file| base_offset_of(&file.name, &decided))
    {
        let end_offset = end_of(disk, &dir.join(file_name(base_offset, &decided)))?;
        remove_replaced(disk, dir, &files, base_offset, end_offset)?;
        disk.sync_dir(dir).map_err(|source| io("sync", source))?;
        put_in_place(disk, dir, base_offset)?;
        info!(dir = %dir.display(), base_offset, end_offset, "finished the swap of a compacted segment");
    }
    // Remove indexes whose log file was never committed or already has its final name. They are rebuilt.
    let files = disk.list(dir).map_err(|source| io("list", source))?;
    for file in files.iter().filter(|file| file.name.ends_with(SWAP)) {
        remove_if_there(disk, &dir.join(&file.name))?;
    }
    disk.sync_dir(dir).map_err(|source| io("sync", source))
}

/// Returns the end offset of a swap file. The file was fsynced before its rename. If it has been corrupted
/// since, only the data before the corruption counts, and the later source segments are kept.
fn end_of(disk: &dyn Disk, path: &Path) -> Result<i64> {
    let io = |source| Error::io("read", path, source);
    let file = disk
        .open(path, crate::disk::OpenMode::Existing)
        .map_err(io)?;
    let len = file.len().map_err(io)?;
    let mut walk = HeaderWalk::new(&*file, 0, len, WALK_WINDOW);
    let mut end_offset = i64::MIN;
    loop {
        match walk.next() {
            Ok(Some((_, header))) => end_offset = end_offset_of(&header),
            Ok(None) | Err(StopReason::Bad(_)) => return Ok(end_offset),
            Err(StopReason::Io(source)) => return Err(io(source)),
        }
    }
}

/// Removes the segments that begin after `base_offset` and before `end_offset`.
fn remove_replaced(
    disk: &dyn Disk,
    dir: &Path,
    files: &[FileInfo],
    base_offset: i64,
    end_offset: i64,
) -> Result<()> {
    for suffix in SUFFIXES.iter().rev() {
        for file in files {
            let base = base_offset_of(&file.name, suffix);
            if base.is_some_and(|base| base > base_offset && base < end_offset) {
                remove_if_there(disk, &dir.join(&file.name))?;
            }
        }
    }
    Ok(())
}

/// Durably gives a segment's files their final names, the log file last. Skips files that are already
/// renamed.
pub(super) fn put_in_place(disk: &dyn Disk, dir: &Path, base_offset: i64) -> Result<()> {
    rename_all(disk, dir, base_offset, (SWAP, ""))
}

/// Durably changes the suffix of a segment's existing files, the log file last.
pub(super) fn rename_all(
    disk: &dyn Disk,
    dir: &Path,
    base_offset: i64,
    (from, to): (&str, &str),
) -> Result<()> {
    let sync = || {
        disk.sync_dir(dir)
            .map_err(|source| Error::io("sync", dir, source))
    };
    for suffix in SUFFIXES {
        let path = dir.join(file_name(base_offset, suffix) + to);
        let from = dir.join(file_name(base_offset, suffix) + from);
        let io = |source| Error::io("rename", &from, source);
        if disk.info(&from).map_err(io)?.is_some() {
            disk.rename(&from, &path).map_err(io)?;
            if suffix == TXN_INDEX_SUFFIX {
                sync()?;
            }
        }
    }
    sync()
}
