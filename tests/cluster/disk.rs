//! Reads a broker's files, and damages them as a power cut or a full disk does.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Read as _};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use broker_client::protocol::record::{RecordBatch, batches};
use bytes::Bytes;

use crate::rng::Rng;

const BALLAST: &str = "ballast";

/// Returns the entries of a folder in the order of their names.
fn entries(folder: &Path) -> Result<Vec<PathBuf>> {
    let entries = fs::read_dir(folder).with_context(|| folder.display().to_string())?;
    let paths = entries.map(|entry| Ok(entry?.path()));
    let mut paths = paths.collect::<Result<Vec<_>>>()?;
    paths.sort();
    Ok(paths)
}

fn segments(partition: &Path) -> Result<Vec<PathBuf>> {
    let mut files = entries(partition)?;
    files.retain(|file| file.extension().is_some_and(|end| end == "log"));
    Ok(files)
}

/// Returns a partition's batches that begin below the offset `end`. The broker may be writing above it.
pub(crate) fn read_log(partition: &Path, end: i64) -> Result<Vec<RecordBatch>> {
    let mut read = Vec::new();
    for segment in segments(partition)? {
        let place = || segment.display().to_string();
        for batch in batches(Bytes::from(fs::read(&segment).with_context(place)?)) {
            let batch = batch.with_context(place)?;
            batch.check_crc().with_context(place)?;
            let next = batch.header().next_offset();
            read.push(batch);
            if next >= end {
                return Ok(read);
            }
        }
    }
    Ok(read)
}

/// Cuts each log of a killed broker at some byte above its recovery point. Returns the number of bytes lost.
pub(crate) fn cut_power(data: &Path, rng: &mut Rng) -> Result<u64> {
    if !data.try_exists()? {
        return Ok(0);
    }
    let points = fs::read_to_string(data.join("recovery-point-offset-checkpoint"));
    let points = points.unwrap_or_default();
    let mut lost = 0;
    for partition in entries(data)?.iter().filter(|path| path.is_dir()) {
        let mut lines = points.lines().filter_map(|line| line.rsplit_once(' '));
        let line = lines.find(|(name, _)| partition.ends_with(name.replace(' ', "-")));
        let point = line.map_or(Ok(0), |(_, offset)| offset.parse())?;
        lost += cut_log(partition, point, rng)?;
    }
    Ok(lost)
}

/// Inverts `length` bytes of a partition's first segment.
pub(crate) fn damage(partition: &Path, position: u64, length: usize) -> Result<()> {
    let file = File::options()
        .read(true)
        .write(true)
        .open(&segments(partition)?[0])?;
    let mut bytes = vec![0; length];
    file.read_exact_at(&mut bytes, position)?;
    bytes.iter_mut().for_each(|byte| *byte = !*byte);
    Ok(file.write_all_at(&bytes, position)?)
}

/// Changes the ctime of `meta.properties`, as restoring the directory from a snapshot does.
pub(crate) fn mark_as_copy(data: &Path) -> Result<()> {
    let meta = data.join("meta.properties");
    if meta.try_exists()? {
        fs::set_permissions(&meta, fs::metadata(&meta)?.permissions())?;
    }
    Ok(())
}

fn cut_log(partition: &Path, recovery_point: i64, rng: &mut Rng) -> Result<u64> {
    let segments = segments(partition)?;
    let (mut synced, mut total) = (0, 0);
    for segment in &segments {
        let bytes = Bytes::from(fs::read(segment)?);
        total += bytes.len() as u64;
        let headers = batches(bytes)
            .map_while(Result::ok)
            .map(|it| it.header().clone());
        let below = headers.take_while(|header| header.base_offset < recovery_point);
        synced += below.map(|it| it.size_in_bytes() as u64).sum::<u64>();
    }
    let unsynced = total - synced;
    let choices = [
        unsynced,
        rng.below(unsynced + 1),
        rng.below(unsynced.min(2000) + 1),
    ];
    let lost = rng.pick(&choices);
    let mut left = total - lost;
    for segment in &segments {
        let file = File::options().write(true).open(segment)?;
        let length = file.metadata()?.len().min(left);
        file.set_len(length)?;
        left -= length;
    }
    Ok(lost)
}

/// Takes all free space of a small file system.
pub(crate) fn fill(disk: &Path) -> Result<()> {
    let mut ballast = File::create(disk.join(BALLAST))?;
    let filled = io::copy(&mut io::repeat(0).take(1 << 30), &mut ballast);
    let full = matches!(&filled, Err(error) if error.kind() == ErrorKind::StorageFull);
    ensure!(full, "filling the disk ends in {filled:?}");
    Ok(())
}

/// Undoes [`fill`].
pub(crate) fn free(disk: &Path) -> Result<()> {
    Ok(fs::remove_file(disk.join(BALLAST))?)
}
