//! Finds the files that `--file` names, in any store.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use anyhow::anyhow;
use loader_dataset::data_file::{StoredFile, checksum_of};
use loader_job::{Exit, Failure};
use loader_pipeline::error::Error;
use loader_pipeline::partitioner::DEFAULT_PARTITION;
use loader_store::{Entry, LocalStore, Store, StoreConfig, StorePath, Stores};
use percent_encoding::percent_decode_str;
use serde_json::{Map, Value};

const SUCCESS: &str = "_SUCCESS";
/// The ends of the names of files that are neither text nor Parquet, and that their first bytes do not show.
const UNREADABLE: [&str; 6] = [".orc", ".arrow", ".feather", ".snappy", ".deflate", ".lzo"];

#[derive(Debug)]
pub(super) struct InputFile {
    pub(super) stored: StoredFile,
    /// Its path below the directory.
    relative: String,
    /// The values of its directories of the form `key=value`.
    pub(super) fields: Map<String, Value>,
}

impl InputFile {
    pub(super) fn uri(&self) -> String {
        self.stored.store.uri(&self.stored.path)
    }
}

pub(super) fn read_failed(error: impl Into<Error>) -> Failure {
    match error.into() {
        Error::Inconsistent { path, problem } => {
            Failure::new(Exit::Data, anyhow!("{path} {problem}")).try_this("write the file again; Parquet may have neither Brotli, LZO, intervals nor infinite times")
        }
        other => other.into(),
    }
}

/// Returns the files in the order of their paths; `None` for a pipe, or another local path that no store can read.
pub(super) async fn list(path: &Path) -> Result<Option<Vec<InputFile>>, Failure> {
    let location = path.to_string_lossy();
    let (store, root): (Arc<dyn Store>, _) = match path.canonicalize() {
        // The files of /proc have no length.
        Ok(real)
            if real
                .metadata()
                .is_ok_and(|found| found.is_dir() || (found.is_file() && found.len() > 0))
                && std::fs::File::open(&real).is_ok()
                && let Some(Ok(real)) = real.to_str().map(StorePath::new) =>
        {
            (Arc::new(LocalStore::new()), real)
        }
        Err(_) if location.contains(":/") => Stores::new(StoreConfig::default())
            .open(&location)
            .await
            .map_err(read_failed)?,
        _ => return Ok(None),
    };
    let entries = match store.stat(&root).await.map_err(read_failed)? {
        Some(entry) if !entry.is_directory() => vec![entry],
        _ => finished_output(&*store, &root).await?,
    };
    let describe = |entry: Entry| {
        let relative = entry
            .path
            .as_str()
            .strip_prefix(root.as_str())
            .unwrap_or_default()
            .to_owned();
        InputFile {
            fields: directory_fields(&relative),
            relative,
            stored: StoredFile::new(Arc::clone(&store), entry.path, entry.len),
        }
    };
    let mut files = Vec::from_iter(entries.into_iter().map(describe));
    // Hadoop's LZ4 has no frame. A single file probably comes from `lz4`, and gets the advice for that.
    let is_unreadable = |file: &&InputFile| {
        file.relative.strip_suffix(".lz4").is_some()
            || UNREADABLE
                .iter()
                .any(|end| file.stored.path.as_str().ends_with(end))
    };
    if let Some(file) = files.iter().find(is_unreadable) {
        return Err(Failure::new(
            Exit::Data,
            anyhow!("{} is neither Parquet nor plain text", file.uri()),
        )
        .try_this("write it as Parquet, or as text without compression"));
    }
    files.sort_by(|one, other| one.relative.cmp(&other.relative));
    read_numbers(&mut files);
    Ok(Some(files))
}

/// Lists the visible files below a directory whose job has succeeded.
async fn finished_output(store: &dyn Store, root: &StorePath) -> Result<Vec<Entry>, Failure> {
    let (name, is_finished) = (
        store.uri(root),
        store
            .stat(&root.join(SUCCESS))
            .await
            .map_err(read_failed)?
            .is_some(),
    );
    let (mut open, mut files) = (
        loader_store::ops::list_if_any(store, root)
            .await
            .map_err(read_failed)?,
        Vec::new(),
    );
    if open.is_empty() {
        return Err(
            Failure::usage(format!("{name} does not exist, or is empty"))
                .try_this("name a file or a directory, without wildcards"),
        );
    }
    if !is_finished {
        return Err(Failure::usage(format!(
            "{name} has no {SUCCESS}, so the job that writes it may not have finished"
        ))
        .try_this(format!(
            "wait for that job; if the directory is complete, create an empty {SUCCESS} in it"
        )));
    }
    while let Some(entry) = open.pop() {
        let is_partition = entry.is_directory() && entry.name().contains('=');
        if entry.name().starts_with('.') || (entry.name().starts_with('_') && !is_partition) {
            continue;
        }
        // A local listing describes a link itself.
        let entry = match name.starts_with("file:") {
            true => store
                .stat(&entry.path)
                .await
                .map_err(read_failed)?
                .ok_or_else(|| {
                    Failure::usage(format!("{} is a link to nothing", entry.path))
                        .try_this("correct or remove it")
                })?,
            false => entry,
        };
        match entry.is_directory() {
            true => open.extend(store.list(&entry.path).await.map_err(read_failed)?),
            false => files.push(entry),
        }
    }
    Ok(files)
}

fn directory_fields(relative: &str) -> Map<String, Value> {
    let decoded = |text| percent_decode_str(text).decode_utf8_lossy().into_owned();
    let directories = relative.rsplit_once('/').unwrap_or_default().0.split('/');
    directories
        .filter_map(|name| name.split_once('='))
        .map(|(key, value)| {
            (
                decoded(key),
                (value != DEFAULT_PARTITION).then(|| decoded(value)).into(),
            )
        })
        .collect()
}

/// Makes numbers of a key's values if all of them are written as whole numbers are.
fn read_numbers(files: &mut [InputFile]) {
    let number = |value: &Value| {
        value
            .as_str()?
            .parse::<i64>()
            .ok()
            .filter(|number| *value == *number.to_string())
    };
    let texts = files
        .iter()
        .flat_map(|file| &file.fields)
        .filter(|(_, value)| value.is_string() && number(value).is_none());
    let texts = BTreeSet::from_iter(texts.map(|(key, _)| key.clone()));
    for (_, value) in files
        .iter_mut()
        .flat_map(|file| &mut file.fields)
        .filter(|(key, _)| !texts.contains(*key))
    {
        *value = number(value).into();
    }
}

/// Returns a text that changes with the names and the contents of the files.
pub(super) async fn fingerprint(files: &[InputFile]) -> Result<String, Failure> {
    let (mut bytes, mut sum) = (0, 0);
    for InputFile {
        stored, relative, ..
    } in files
    {
        let checksum = checksum_of(&*stored.store, &stored.path)
            .await
            .map_err(read_failed)?;
        (bytes, sum) = (
            bytes + stored.bytes,
            crc32c::crc32c_append(sum, format!("{relative} {checksum}\n").as_bytes()),
        );
    }
    Ok(format!(
        "files={} bytes={bytes} crc32c={sum:08x}",
        files.len()
    ))
}
