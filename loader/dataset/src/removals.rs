//! The rows that were taken out of published runs: by `erase`, or by `prune --before`.
//!
//! ```text
//! .logferry/removals/000001.json, …   each is placed by a rename before any file changes, and never holds a value
//! .logferry/removals/pruned_42_1793491200000   a prune by date as an empty file, if there was no space for a record
//! ```
//! These steps change no manifest, so whoever reads the files that they list applies these records to them.

#![expect(
    clippy::missing_errors_doc,
    reason = "internal to logferry; any call to the store can fail"
)]

use std::collections::{BTreeMap, BTreeSet};

use futures::StreamExt as _;
use loader_store::ops::{self, PendingFile};
use loader_store::{Entry, Error as StoreError, StorePath};
use serde::{Deserialize, Serialize};

use crate::commit::latest::read_manifest;
use crate::commit::run_log::trash::trash;
use crate::data_file::{RowScope, checksum_of};
use crate::envelope::{self, Document};
use crate::layout::RunNumber;
use crate::manifest::{FileKind, Manifest, PublishedFile};
use crate::{DatasetLocation, Error};

const MAX_CONCURRENT_READS: usize = 8;

/// One step of an erasure, or one prune by date.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct Removal {
    /// Its time in milliseconds since the epoch.
    pub at_ms: i64,
    /// The new files, each with its run. Each replaces the file at its path.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub replaced: Vec<(RunNumber, PublishedFile)>,
    /// The rows that it erases.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub erased: Vec<ErasedRows>,
    /// For rows of a table: the number of the last record that the table had committed before, or 0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub follows: Option<u64>,
    /// The files that it prunes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pruned: Option<PrunedDays>,
}

impl Document for Removal {
    const FORMAT: &'static str = "logferry-removal";
    const VERSION: u32 = 1;
}

/// Erased rows or rejected records of one partition.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct ErasedRows {
    /// The run whose files held them. For rows of a table: the last run that the table had.
    pub run: RunNumber,
    /// The topic; empty for rows without coordinates.
    pub topic: String,
    /// The partition.
    pub partition: i32,
    /// Set for rows of a table.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub in_table: Option<RowScope>,
    /// Their number.
    pub rows: u64,
    /// Their offsets, if they have coordinates.
    pub offsets: Vec<i64>,
}

impl ErasedRows {
    /// Returns an entry without rows.
    #[must_use]
    pub const fn new(
        run: RunNumber,
        topic: String,
        partition: i32,
        in_table: Option<RowScope>,
    ) -> Self {
        Self {
            run,
            topic,
            partition,
            in_table,
            rows: 0,
            offsets: Vec::new(),
        }
    }
}

/// The data files, in the runs up to `through`, whose event times are all before `before_ms`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct PrunedDays {
    /// The newest run at the time of the prune.
    pub through: RunNumber,
    /// The boundary in milliseconds since the epoch.
    pub before_ms: i64,
}

impl PrunedDays {
    /// Describes a prune.
    #[must_use]
    pub const fn new(through: RunNumber, before_ms: i64) -> Self {
        Self { through, before_ms }
    }

    fn of_name(name: &str) -> Option<Self> {
        let (through, before_ms) = name.strip_prefix("pruned_")?.split_once('_')?;
        Some(Self::new(
            RunNumber(through.parse().ok()?),
            before_ms.parse().ok()?,
        ))
    }

    /// Stores its record.
    pub async fn record(self, location: &DatasetLocation, at_ms: i64) -> Result<(), Error> {
        let removal = Removal {
            at_ms,
            pruned: Some(self),
            ..Removal::default()
        };
        match removal.record(location).await {
            Err(Error::Store(StoreError::Quota { .. } | StoreError::NoSpace { .. })) => {
                let name = format!("pruned_{}_{}", self.through.0, self.before_ms);
                Ok(location
                    .store
                    .put(&location.layout.removals().join(&name), "".into())
                    .await?)
            }
            recorded => recorded.map(drop),
        }
    }
}

impl Removal {
    /// Stores the record under exactly this number. Returns false if another has it.
    pub async fn record_as(&self, location: &DatasetLocation, number: u64) -> Result<bool, Error> {
        let file = PendingFile::write(
            &*location.store,
            &location.layout.removals(),
            ".tmp",
            &envelope::encode(self)?,
        )
        .await?;
        match file
            .put_if_absent(
                &location
                    .layout
                    .removals()
                    .join(&format!("{number:06}.json")),
            )
            .await
        {
            Err(StoreError::AlreadyExists { .. }) => Ok(false),
            put => Ok(put.map(|()| true)?),
        }
    }

    /// Stores the record under the next number, and returns that.
    pub async fn record(&self, location: &DatasetLocation) -> Result<u64, Error> {
        let (store, directory) = (&*location.store, location.layout.removals());
        ops::make_all_directories(store, &directory).await?;
        let file = PendingFile::write(store, &directory, ".tmp", &envelope::encode(self)?).await?;
        let mut number = numbered(store.list(&directory).await?).len() as u64;
        loop {
            number += 1;
            let target = directory.join(&format!("{number:06}.json"));
            match file.put_if_absent(&target).await {
                Err(StoreError::AlreadyExists { .. }) => {}
                put => return Ok(put.map(|()| number)?),
            }
        }
    }
}

/// Returns the records by their numbers.
fn numbered(entries: Vec<Entry>) -> BTreeMap<u64, Entry> {
    let numbered = |entry: Entry| Some((entry.name().strip_suffix(".json")?.parse().ok()?, entry));
    entries.into_iter().filter_map(numbered).collect()
}

/// Returns true if a time is known, and before the boundary of a prune.
#[must_use]
pub fn is_before(time_ms: Option<i64>, boundary_ms: Option<i64>) -> bool {
    time_ms.is_some() && time_ms < boundary_ms
}

/// All records of a dataset.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Removals {
    /// The versions of each replaced file, newest last.
    versions: BTreeMap<RunNumber, BTreeMap<String, Vec<PublishedFile>>>,
    pruned: Vec<PrunedDays>,
    /// The number of the newest record.
    pub last: u64,
    /// The records that erase something, by their numbers.
    erasures: BTreeMap<u64, ErasureHeader>,
}

/// The fields of a [`Removal`] that give its place among the erasures.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct ErasureHeader {
    at_ms: i64,
    follows: Option<u64>,
}

impl Removals {
    /// Reads the records, without the erased offsets.
    pub async fn read(location: &DatasetLocation) -> Result<Self, Error> {
        Self::read_since(location, i64::MIN, &mut |_, _| {}).await
    }

    /// Reads the records that were stored since a time, and passes the erased rows to `visit` with the number of their
    /// record. An erasure that was repeated lists them again.
    pub async fn read_since(
        location: &DatasetLocation,
        since_ms: i64,
        visit: &mut (dyn FnMut(u64, ErasedRows) + Send),
    ) -> Result<Self, Error> {
        let mut entries = ops::list_if_any(&*location.store, &location.layout.removals()).await?;
        entries.retain(|entry| entry.modified_ms >= since_ms);
        let mut all = Self::default();
        all.pruned.extend(
            entries
                .iter()
                .filter_map(|entry| PrunedDays::of_name(entry.name())),
        );
        let read = |(number, entry): (u64, Entry)| async move {
            (number, envelope::read(&*location.store, &entry.path).await)
        };
        let mut read = futures::stream::iter(numbered(entries))
            .map(read)
            .buffered(MAX_CONCURRENT_READS);
        while let Some((number, removal)) = read.next().await {
            let removal: Removal = removal?.unwrap_or_default();
            all.pruned.extend(removal.pruned);
            all.last = number;
            if !removal.erased.is_empty() {
                let Removal { at_ms, follows, .. } = removal;
                all.erasures
                    .insert(number, ErasureHeader { at_ms, follows });
            }
            for (run, file) in removal.replaced {
                all.versions
                    .entry(run)
                    .or_default()
                    .entry(file.path.clone())
                    .or_default()
                    .push(file);
            }
            for rows in removal.erased {
                visit(number, rows);
            }
        }
        Ok(all)
    }

    /// Returns the path of the next record.
    pub(crate) async fn next_path(location: &DatasetLocation) -> Result<StorePath, Error> {
        let directory = location.layout.removals();
        let records = numbered(location.store.list(&directory).await?);
        let last = records.into_keys().next_back().unwrap_or(0);
        Ok(directory.join(&format!("{:06}.json", last + 1)))
    }

    /// Returns true if an erasure has written a file in place of one of this run's.
    #[must_use]
    pub fn has_versions(&self, run: RunNumber) -> bool {
        self.versions.contains_key(&run)
    }

    /// The number of records that erase something.
    #[must_use]
    pub fn erasures(&self) -> usize {
        self.erasures.len()
    }

    /// Returns the records that are in effect if the table's last one is `last`. That includes all which follow none.
    #[must_use]
    pub fn erasures_in_effect(&self, mut last: u64) -> BTreeSet<u64> {
        let mut in_effect = BTreeSet::new();
        for (&number, header) in self.erasures.iter().rev() {
            match header.follows {
                Some(_) if number != last => continue,
                Some(follows) => last = follows,
                None => {}
            }
            in_effect.insert(number);
        }
        in_effect
    }

    /// Returns the time of a record that erases something, in milliseconds since the epoch.
    #[must_use]
    pub fn time_of_erasure(&self, record: u64) -> Option<i64> {
        Some(self.erasures.get(&record)?.at_ms)
    }

    /// The number of prunes by date.
    #[must_use]
    pub const fn prunes(&self) -> usize {
        self.pruned.len()
    }

    /// Applies a prune that is not recorded yet.
    pub fn add_prune(&mut self, days: PrunedDays) {
        self.pruned.push(days);
    }

    /// Returns the latest boundary of the prunes by date that concern a run.
    #[must_use]
    pub fn pruned_before_ms(&self, run: RunNumber) -> Option<i64> {
        let prunes = self.pruned.iter().filter(|days| run <= days.through);
        prunes.map(|days| days.before_ms).max()
    }

    /// The files that erasures have written in place of one, newest last. A killed erasure may not have put it there.
    #[must_use]
    pub fn versions(&self, run: RunNumber, path: &str) -> &[PublishedFile] {
        self.versions
            .get(&run)
            .and_then(|files| files.get(path))
            .map_or(&[], Vec::as_slice)
    }

    /// Returns the version whose path is current: in a bucket, the record alone replaces a file.
    #[must_use]
    pub fn located<'a>(
        &'a self,
        run: RunNumber,
        published: &'a PublishedFile,
    ) -> &'a PublishedFile {
        self.versions(run, &published.path)
            .last()
            .unwrap_or(published)
    }

    /// Returns the version that has the stored file's length; `None` if no erasure has written one.
    pub async fn replacement(
        &self,
        location: &DatasetLocation,
        run: RunNumber,
        path: &str,
    ) -> Result<Option<&PublishedFile>, Error> {
        let versions = self.versions(run, path);
        if location.is_in_bucket() {
            return Ok(versions.last());
        }
        let (Ok(stored), [_, ..]) = (location.run_files(run, None).locate(path), versions) else {
            return Ok(None);
        };
        let length = location.store.stat(&stored).await?.map(|entry| entry.len);
        Ok(versions
            .iter()
            .rfind(|version| Some(version.bytes) == length))
    }

    /// Returns true if a prune by date has taken a file. A table expires its own rows, so there a prune takes the rejected
    /// records instead, by the time of their run.
    #[must_use]
    pub fn is_file_pruned(&self, run: &Manifest, file: &PublishedFile) -> bool {
        let time_ms = match (file.kind, &run.table) {
            (FileKind::Data, None) => file.max_event_time_ms,
            (FileKind::Rejected, Some(_)) => Some(run.planned_at_ms),
            _ => None,
        };
        is_before(time_ms, self.pruned_before_ms(run.number))
    }

    /// Deletes the files of a run that prunes by date have taken, each with the largest directory that has no other.
    pub async fn delete_pruned(
        &self,
        location: &DatasetLocation,
        number: RunNumber,
    ) -> Result<(), Error> {
        fn prefixes(path: &str) -> impl Iterator<Item = &str> {
            path.match_indices('/')
                .filter_map(|(at, _)| path.get(..at))
                .chain([path])
        }
        let run = &read_manifest(location, number).await?;
        let (taken, kept): (Vec<_>, Vec<_>) = run
            .files
            .iter()
            .partition(|file| self.is_file_pruned(run, file));
        let needed: BTreeSet<_> = kept.iter().flat_map(|file| prefixes(&file.path)).collect();
        let tops = taken
            .iter()
            .filter_map(|file| prefixes(&file.path).find(|prefix| !needed.contains(prefix)));
        for top in tops.collect::<BTreeSet<_>>() {
            trash(location, &location.run_files(number, None).locate(top)?).await?;
        }
        Ok(())
    }

    /// Like [`Self::identify`], but a missing file is `None` too.
    pub async fn intact<'a>(
        &'a self,
        location: &DatasetLocation,
        run: &Manifest,
        published: &'a PublishedFile,
    ) -> Result<Option<&'a PublishedFile>, Error> {
        match self.identify(location, run, published).await {
            Err(Error::Store(StoreError::NotFound { .. })) => Ok(None),
            version => version,
        }
    }

    /// Returns the version of a published file that has the stored file's checksum; `None` if none has.
    pub async fn identify<'a>(
        &'a self,
        location: &DatasetLocation,
        run: &Manifest,
        published: &'a PublishedFile,
    ) -> Result<Option<&'a PublishedFile>, Error> {
        let Ok(path) = location.file(run, self.located(run.number, published)) else {
            return Ok(None);
        };
        let checksum = checksum_of(&*location.store, &path).await?;
        let mut versions = self
            .versions(run.number, &published.path)
            .iter()
            .rev()
            .chain([published]);
        Ok(versions.find(|version| version.checksum == checksum))
    }
}
