//! Chooses the files that a maintenance rewrites.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use loader_dataset::commit::latest::read_manifest;
use loader_dataset::data_file::ParquetFile;
use loader_dataset::layout::RunNumber;
use loader_dataset::removals::is_before;
use loader_iceberg::io::path_of;
use loader_iceberg::listing::{LiveFile, LiveFiles};

use super::{Maintenance, MaintenanceReport};
use crate::encode::parquet::BloomFilter;
use crate::error::Error;
use crate::followers::iceberg::file_layout::parquet_settings;
use crate::followers::iceberg::follower::{TableFollower, TableState};
use crate::followers::iceberg::{TableFile, run_column};
use crate::job::IcebergConfig;
use crate::now_ms;

/// The rows of a merged file, however well they compress. This bounds the local disk that a merge takes.
const MAX_ROWS: u64 = 20_000_000;

/// The files that become one file. A single one is sorted or upgraded.
pub(super) type FileGroup = Vec<Arc<LiveFile>>;

pub(super) struct FileSelection<'a> {
    pub(super) follower: &'a TableFollower,
    pub(super) state: &'a TableState,
    pub(super) files: &'a LiveFiles,
    pub(super) maintenance: Maintenance,
    pub(super) sort_order_id: Option<i32>,
}

impl FileSelection<'_> {
    /// Also enters the number of young files in the report.
    pub(super) async fn groups(
        &self,
        expired_before_ms: Option<i64>,
        report: &mut MaintenanceReport,
    ) -> Result<Vec<FileGroup>, Error> {
        let follower = self.follower;
        let min_age = self.maintenance.min_age.unwrap_or(follower.config.min_age);
        // The default age also ends after `maintain_runs`.
        let max_runs = follower
            .config
            .maintain_runs
            .filter(|_| min_age == IcebergConfig::default().min_age);
        let last_run = last_mergeable_run(
            follower,
            self.state,
            now_ms().saturating_sub(min_age.as_ms()),
            max_runs,
        )
        .await?;
        let rewritten = path_of(&follower.data_directory(self.state));
        let mut partitions: BTreeMap<_, FileGroup> = BTreeMap::new();
        for file in self.files.data.values() {
            let run = follower.run_of(&file.uri);
            report.young_files += usize::from(run > Some(last_run));
            let may_merge = run.map_or_else(
                || path_of(&file.uri).starts_with(&rewritten),
                |run| run <= last_run,
            );
            let has_expired = is_before(file.bounds_ms().unzip().1, expired_before_ms);
            if may_merge && !has_expired && self.files.position_deletes_for(file).is_ok() {
                partitions
                    .entry((file.spec_id, &file.partition))
                    .or_default()
                    .push(Arc::clone(file));
            }
        }

        let table = self.state.metadata();
        let filters = match self.maintenance.upgrades_files {
            true => {
                parquet_settings(
                    &follower.parquet,
                    table,
                    table.schema()?.to_arrow().fields(),
                )?
                .bloom_filters
            }
            false => Vec::new(),
        };
        let mut all = Vec::new();
        for files in partitions.into_values() {
            let merges = small_file_groups(files.clone(), follower.config.file_bytes.0);
            let merged = BTreeSet::from_iter(merges.iter().flatten().map(|file| &file.uri));
            for file in files {
                if !merged.contains(&file.uri) && self.is_rewritten_alone(&file, &filters).await? {
                    all.push(vec![file]);
                }
            }
            all.extend(merges);
        }
        Ok(all)
    }

    async fn is_rewritten_alone(
        &self,
        file: &Arc<LiveFile>,
        filters: &[BloomFilter],
    ) -> Result<bool, Error> {
        let is_unsorted = self.sort_order_id.is_some() && file.sort_order_id != self.sort_order_id;
        if !self.maintenance.upgrades_files {
            // A new order does not make the next load rewrite years of merged files.
            return Ok(is_unsorted && self.follower.run_of(&file.uri).is_some());
        }
        let opened =
            ParquetFile::open(TableFile::of(self.follower, self.files, file).await?.stored).await?;
        let mut chunks = opened
            .footer()
            .row_groups()
            .iter()
            .take(1)
            .flat_map(|group| group.columns());
        let lacks_filter = chunks.any(|chunk| {
            chunk.bloom_filter_offset().is_none()
                && filters
                    .iter()
                    .any(|filter| filter.is_for(chunk.column_path()))
        });
        Ok(is_unsorted || lacks_filter || run_column::has_legacy_id(opened.footer()))
    }
}

/// Returns the last run that was planned by this time, or is followed by so many runs.
async fn last_mergeable_run(
    follower: &TableFollower,
    state: &TableState,
    planned_by_ms: i64,
    max_later_runs: Option<u32>,
) -> Result<RunNumber, Error> {
    // Steps back from the newest run double until one is old enough, and then halve the rest.
    let mut old = max_later_runs.map_or(0, |runs| state.position.run.0.saturating_sub(runs.into()));
    let mut young = state.position.run.0 + 1;
    let mut step = 1_u64;
    while young - old > 1 {
        let number = match old {
            0 => young.saturating_sub(step).max(1),
            _ => u64::midpoint(old, young),
        };
        if read_manifest(&follower.place, RunNumber(number))
            .await?
            .planned_at_ms
            <= planned_by_ms
        {
            old = number;
        } else {
            (young, step) = (number, step.saturating_mul(2));
        }
    }
    Ok(RunNumber(old))
}

/// Divides the small files of one partition into those that become one file.
fn small_file_groups(mut files: FileGroup, max_bytes: u64) -> Vec<FileGroup> {
    files.retain(|file| file.bytes < max_bytes / 4 * 3 && file.rows < MAX_ROWS / 4 * 3);
    files.sort_by_key(|file| file.bytes);
    let total: u64 = files.iter().map(|file| file.bytes).sum();
    // A few late rows are not worth rewriting a large file.
    files.pop_if(|largest| largest.bytes > (4 * (total - largest.bytes)).max(max_bytes / 16));
    files.sort_by_key(|file| file.bounds);
    let mut groups: Vec<FileGroup> = Vec::new();
    let (mut bytes, mut rows) = (0, 0);
    for file in files {
        let fits = bytes < max_bytes / 4 * 3 && rows + file.rows <= MAX_ROWS;
        if let Some(group) = groups.last_mut().filter(|_| fits) {
            (bytes, rows) = (bytes + file.bytes, rows + file.rows);
            group.push(file);
        } else {
            (bytes, rows) = (file.bytes, file.rows);
            groups.push(vec![file]);
        }
    }
    groups.retain(|group| group.len() > 1);
    groups
}
