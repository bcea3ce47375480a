//! The record of one step of an export.

use std::collections::BTreeSet;

use loader_rows::columns::TableSchema;
use loader_rows::encode::parquet::Compatibility;
use loader_rows::partitioner::Grouping;
use loader_rows::untaken::Untaken;
use serde::{Deserialize, Serialize};

use crate::data_file::WrittenFile;
use crate::envelope::Document;
use crate::layout::RunNumber;
use crate::manifest::{FileFormat, Manifest, RunRef};

/// The files that one step has added, and the point from which the next step continues.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct StepRecord {
    /// The run that has completed its hours.
    pub run: RunRef,
    /// The step before it.
    pub previous: Option<RunNumber>,
    /// The rows that it and the earlier steps have exported.
    pub position: ExportPosition,
    /// The columns of its files. The record needs its own copy, because a rewrite passes over the manifests of pruned runs.
    pub columns: Vec<FileColumns>,
    /// Its data files.
    pub files: Vec<ExportedFile>,
    /// The directories to which it gives `_SUCCESS`, relative to the root.
    pub marked: Vec<String>,
    /// The rows that it has written.
    pub rows: u64,
    /// The rows that it has left out as repeats.
    pub repeats: u64,
}

impl Document for StepRecord {
    const FORMAT: &'static str = "logferry-export-step";
    const VERSION: u32 = 1;
}

/// The state of an export after a step. A *clock time* counts the milliseconds since 1970 on the clock of the grouping's zone.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ExportPosition {
    /// The clock time at which the first hour or day begins that is not exported.
    pub boundary: i64,
    /// The last step that has completed a day, and so has exported all late rows.
    pub late_through: RunNumber,
    /// The oldest run that may have rows which are not exported.
    pub open_from: RunNumber,
    /// The time before which the dataset may lack events, in milliseconds since the epoch. No hour that begins earlier gets
    /// `_SUCCESS`.
    pub whole_from_ms: Option<i64>,
    /// The end of the hours that the runs have claimed as complete.
    pub claimed_until_ms: i64,
}

/// The columns and the format of some exported files.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct FileColumns {
    /// The columns, with their rules of `[privacy]`.
    pub schema: TableSchema,
    /// The format.
    pub format: FileFormat,
    /// The Parquet types.
    pub compatibility: Compatibility,
    /// The fields that the rest column may hold.
    #[serde(default, skip_serializing_if = "Untaken::is_empty")]
    pub untaken: Untaken,
}

impl FileColumns {
    /// Returns the manifest that a run with such files would have, for code that examines the columns of runs.
    #[must_use]
    pub fn as_run(&self, run: RunRef, grouping: &Grouping) -> Manifest {
        Manifest {
            file_format: self.format,
            compatibility: self.compatibility,
            untaken: self.untaken.clone(),
            ..Manifest::new(run, self.schema.clone(), grouping.clone())
        }
    }
}

/// One data file of a step.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ExportedFile {
    /// Its path below the root.
    pub path: String,
    /// Its newest contents.
    pub version: FileVersion,
    /// The contents that it may still have, while an erasure or a rewrite is replacing it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub former: Option<FileVersion>,
}

impl ExportedFile {
    /// Its directory, relative to the root.
    #[must_use]
    pub fn directory(&self) -> &str {
        self.path
            .rsplit_once('/')
            .map_or("", |(directory, _)| directory)
    }

    /// Lists the contents that it may have.
    pub fn versions(&self) -> impl Iterator<Item = &FileVersion> {
        [&self.version].into_iter().chain(&self.former)
    }
}

/// The contents of an exported file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct FileVersion {
    /// Its rows.
    pub rows: u64,
    /// Its length.
    pub bytes: u64,
    /// Its checksum, as a manifest would have it.
    pub checksum: String,
    /// Its position in [`StepRecord::columns`].
    pub columns: usize,
}

impl FileVersion {
    /// Describes a new file with the columns at this position.
    #[must_use]
    pub fn of(written: WrittenFile, columns: usize) -> Self {
        Self {
            rows: written.rows,
            bytes: written.bytes,
            checksum: written.checksum,
            columns,
        }
    }
}

impl StepRecord {
    /// Returns false for a record that would lead a walk over the steps in a circle, or that names unknown columns.
    pub(super) fn is_consistent(&self) -> bool {
        let mut versions = self.files.iter().flat_map(ExportedFile::versions);
        self.previous < Some(self.run.number)
            && versions.all(|version| version.columns < self.columns.len())
    }

    /// Lists the columns that its files have, each with its position.
    pub fn used_columns(&self) -> impl Iterator<Item = (usize, &FileColumns)> {
        let versions = self.files.iter().flat_map(ExportedFile::versions);
        let used = BTreeSet::from_iter(versions.map(|version| version.columns));
        self.columns
            .iter()
            .enumerate()
            .filter(move |(position, _)| used.contains(position))
    }

    /// Returns the position of these columns, and adds them if no file has their schema and format yet.
    pub fn add_columns(&mut self, new: FileColumns) -> usize {
        let is_alike = |known: &FileColumns| {
            (&known.schema, known.format, known.compatibility)
                == (&new.schema, new.format, new.compatibility)
        };
        if let Some((position, known)) = self
            .columns
            .iter_mut()
            .enumerate()
            .find(|(_, known)| is_alike(known))
        {
            known.untaken.merge(&new.untaken);
            return position;
        }

        self.columns.push(new);
        self.columns.len() - 1
    }

    /// Lists the directories that it has changed, relative to the root.
    #[must_use]
    pub fn directories(&self) -> BTreeSet<&str> {
        let of_files = self.files.iter().map(ExportedFile::directory);
        of_files
            .chain(self.marked.iter().map(String::as_str))
            .collect()
    }
}
