//! `logferry verify`: proves from the store's contents that no record is lost or duplicated.
//!
//! ```text
//! names ─► every number from 1 on is there once, and nothing else that readers see
//! manifests in a chain ─► I1: each range starts where the one before ended, or at a recorded gap
//!    └ counts ──────────► I2: rows + rejected + skipped + aborted + control + holes = offsets
//!    └ files ───────────► the exact set, lengths, checksums, footers        (a pruned run: none)
//!         └ coordinates ► every offset inside its run's range, none twice
//! table ─────────────────► its rows are those of the runs that it has, less the expired and the erased
//! ```
//! It trusts nothing it can recompute, and reports every problem with its path.

mod avro;
mod chain;
mod export;
mod files;
mod offsets;
mod packed;
mod retries;
mod rewinds;
mod rewrites;
mod run;
mod table;
mod undone_erasures;

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::future::BoxFuture;
use loader_dataset::DatasetLocation;
use loader_dataset::commit::dataset::Dataset;
use loader_dataset::commit::latest::{
    RunListing, WITHOUT_BACKUP, invalid_run_name, missing_run_error, read_last, read_manifest,
};
use loader_dataset::layout::RunNumber;
use loader_dataset::manifest::{AcceptedGap, Manifest, OffsetCounts};
use loader_store::{StoreConfig, StorePath, Stores};
use serde::Serialize;
use uuid::Uuid;

use self::chain::check_chain;
pub use self::export::VerifiedExport;
use self::packed::PackedRuns;
use self::run::{RunRemovals, RunState};
pub use self::table::TableReport;
use crate::error::Error;
use crate::followers::iceberg::identity::{REGISTER_NEWEST, USE_FIRST_PATH};
use crate::followers::iceberg::{CurrentStatus, IcebergContext};
use crate::followers::{Access, DatasetHead};
use crate::untaken::Untaken;

const MAX_LISTED_GAPS: usize = 10_000;

/// The scope of a verification.
#[derive(Debug, Clone, Copy, Default)]
pub struct VerifyOptions {
    /// Check only the newest run, and that it continues the previous one.
    pub newest_only: bool,
    /// Do not read data files: names and lengths only.
    pub without_data: bool,
    /// The number of files read concurrently.
    pub threads: usize,
}

/// A problem found in the dataset.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Problem {
    /// The path.
    pub path: String,
    /// The description.
    pub problem: String,
}

impl Problem {
    /// Returns true if the table was not checked, because the dataset is a copy or the job names a former catalog.
    #[must_use]
    pub fn is_wrong_address(&self) -> bool {
        self.problem.ends_with(USE_FIRST_PATH) || self.problem.ends_with(REGISTER_NEWEST)
    }

    /// Returns true if an erasure, a prune, a rewind or a fix was interrupted, or a table was rolled back, and a command solves
    /// the problem.
    #[must_use]
    pub fn is_unfinished_command(&self) -> bool {
        [
            crate::followers::iceberg::current::REBUILD,
            export::NOT_REPLACED,
            offsets::NOT_ERASED,
            run::RUN_NOT_PRUNED,
            run::DAY_NOT_PRUNED,
            rewinds::UNFINISHED,
            rewrites::UNFINISHED,
            table::REWIND_IS_PENDING,
            table::REWIND_MAY_BE_UNDONE,
            undone_erasures::ERASURES_MAY_BE_UNDONE,
            crate::followers::iceberg::follower::ACCEPT_ROLLBACK,
        ]
        .iter()
        .any(|end| self.problem.ends_with(end))
    }
}

/// A gap, and the run that accepted it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct RunGap {
    /// The run.
    pub run: RunNumber,
    /// The gap.
    #[serde(flatten)]
    pub gap: AcceptedGap,
}

/// The result of a verification.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct VerifyReport {
    /// Published runs.
    pub runs: usize,
    /// The checked runs that were pruned. Only their counts can be verified.
    pub pruned_runs: usize,
    /// Rewound runs. Nothing else in this report counts them.
    pub rewound_runs: usize,
    /// The runs that were lost and given up, and not rewound since.
    pub given_up_runs: usize,
    /// The untaken data of the checked runs.
    pub untaken: Untaken,
    /// The data and reject files checked.
    pub files: usize,
    /// The offsets of the checked runs, by their outcome after all retries.
    pub counts: OffsetCounts,
    /// Gaps that operators accepted.
    pub accepted_gaps: usize,
    /// The same gaps, oldest first, up to 10,000.
    pub gaps: Vec<RunGap>,
    /// The offsets that those gaps went back over. Each may have two rows.
    pub reread_offsets: u64,
    /// True if the offset of every unpruned row was checked. If a run has no coordinate columns or files were
    /// not read, only counts are verified.
    pub offsets_proved: bool,
    /// The rows and rejected records that erasures have taken out of the checked files.
    pub erased_rows: u64,
    /// The rows and rejected records that were erased or pruned in the dataset that this one was converted from.
    pub removed_before_conversion: u64,
    /// The files that prunes by date have deleted. Only the counts of their runs can be verified.
    pub pruned_files: usize,
    /// Set if the dataset's files belong to an Iceberg table.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub table: Option<TableReport>,
    /// The state of the current-state table.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub current: Option<CurrentStatus>,
    /// Set if the dataset has an export.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub export: Option<VerifiedExport>,
    /// All problems; empty for a healthy dataset.
    pub problems: Vec<Problem>,
}

/// Verifies a dataset.
///
/// Memory: two manifests, one bit per offset of the current run, and 16 MiB per file being read, regardless
/// of its size.
///
/// # Errors
/// Fails only if there is no dataset or the store is unusable. Corruption goes into the report.
pub fn verify(
    place: &DatasetLocation,
    options: VerifyOptions,
) -> BoxFuture<'_, Result<VerifyReport, Error>> {
    Box::pin(async move {
        let context = IcebergContext::new(None, Arc::new(Stores::new(StoreConfig::default())));
        verify_with(&context, place, options).await
    })
}

/// [`verify`] with a job's credentials for the catalog of the dataset's table. It is internal to logferry.
///
/// # Errors
/// Also fails if the catalog is unusable.
#[doc(hidden)]
pub fn verify_with<'a>(
    context: &'a IcebergContext,
    place: &'a DatasetLocation,
    options: VerifyOptions,
) -> BoxFuture<'a, Result<VerifyReport, Error>> {
    Box::pin(async move {
        if place.is_in_bucket() {
            drop(Box::pin(context.fetch_keys(place)).await);
        }
        let mut audit = Verifier {
            place,
            options,
            removals: RunRemovals::default(),
            superseded: BTreeSet::new(),
            packed: PackedRuns::default(),
            report: VerifyReport {
                offsets_proved: !options.without_data,
                ..VerifyReport::default()
            },
        };
        let numbers = audit.names().await?;
        audit.read_removals().await?;
        let looked_at = if options.newest_only {
            // Include the previous run, whose end the newest run continues.
            numbers.get(numbers.len().saturating_sub(2)..)
        } else {
            numbers.get(..)
        };
        let mut before: Option<Manifest> = None;
        for number in looked_at.unwrap_or_default() {
            let manifest = match read_manifest(place, *number).await {
                Ok(manifest) => manifest,
                Err(error) => {
                    audit.add_error(error)?;
                    before = None;
                    continue;
                }
            };
            if !options.newest_only || numbers.last() == Some(number) {
                // Skip the comparison after a missing run, which is already reported.
                let before = before.filter(|before| before.number.next() == *number);
                audit.run(&manifest, before.as_ref()).await?;
            }
            before = Some(manifest);
        }
        Box::pin(audit.check_table(context, before.as_ref())).await?;
        Box::pin(audit.check_export()).await?;
        let compares_rows = !options.newest_only && !options.without_data;
        let current = Box::pin(context.current_status(
            DatasetHead::new(place, before.as_ref(), Access::Read),
            compares_rows,
        ))
        .await?;
        audit
            .report
            .problems
            .extend(current.clone().and_then(|table| {
                Some(Problem {
                    path: table.name,
                    problem: table.error?,
                })
            }));
        Ok(VerifyReport {
            current,
            ..audit.report
        })
    })
}

struct Verifier<'a> {
    place: &'a DatasetLocation,
    options: VerifyOptions,
    removals: RunRemovals,
    packed: PackedRuns,
    /// The files that the checked retries supersede.
    superseded: BTreeSet<(Uuid, String)>,
    report: VerifyReport,
}

impl Verifier<'_> {
    fn add(&mut self, path: &StorePath, problem: impl Into<String>) {
        let problem = Problem {
            path: self.place.store.uri(path),
            problem: problem.into(),
        };
        // Each run of a damaged pack has the same problem.
        if self.report.problems.last() != Some(&problem) {
            self.report.problems.push(problem);
        }
    }

    /// Records corruption as a problem, but returns an unusable store as an error.
    fn add_error(&mut self, error: impl Into<Error>) -> Result<(), Error> {
        match error.into() {
            Error::Damaged { path, damage } => self.add(&path, crate::error::chain(&damage)),
            Error::Inconsistent { path, problem } => self.add(&path, problem),
            other => return Err(other),
        }
        Ok(())
    }

    /// Checks the names in the dataset's directory, and returns the runs.
    async fn names(&mut self) -> Result<Vec<RunNumber>, Error> {
        let layout = &self.place.layout;
        let is_there = self.dataset_document().await?;
        // Read `last` before listing, or a run published in between would appear to be missing.
        let last = match read_last(self.place).await {
            Ok(last) => last,
            Err(error) => {
                self.add_error(error)?;
                None
            }
        };
        let listing = match RunListing::read(self.place).await {
            Err(loader_dataset::Error::Store(loader_store::Error::NotFound { .. })) => {
                RunListing::default()
            }
            listing => listing?,
        };
        if !is_there && listing.numbers.is_empty() {
            let location = self.place.store.uri(layout.root());
            return Err(Error::NoDataset { location });
        }
        if !is_there {
            self.add(&layout.dataset(), "is missing");
        }
        for path in listing.misspelt {
            self.add_error(invalid_run_name(path))?;
        }
        for path in &listing.foreign {
            self.add(
                path,
                "does not belong to the dataset, but is visible to readers",
            );
        }
        if let Some(error) = missing_run_error(self.place, &listing.numbers, last) {
            self.add_error(error)?;
        }
        self.missing_numbers(&listing.numbers);
        self.report.runs = listing.numbers.len();
        Ok(listing.numbers)
    }

    /// Returns true if `dataset.json` exists. A corrupt one is recorded as a problem.
    async fn dataset_document(&mut self) -> Result<bool, Error> {
        match Dataset::read(self.place).await {
            Ok(dataset) => Ok(dataset.is_some()),
            Err(error) => {
                self.add_error(error)?;
                Ok(true)
            }
        }
    }

    /// Reports missing runs. Run numbers are consecutive, so all up to the newest must exist.
    fn missing_numbers(&mut self, numbers: &[RunNumber]) {
        let mut expected = RunNumber(1);
        for number in numbers {
            if *number > expected {
                let last = RunNumber(number.0 - 1);
                let many = match last == expected {
                    true => "is missing".to_owned(),
                    false => format!(
                        "is missing, and the following runs up to {} are missing",
                        last.directory()
                    ),
                };
                let problem = format!(
                    "{many}: {} was published after it. {WITHOUT_BACKUP}",
                    number.directory()
                );
                self.add(&self.place.layout.run(expected), problem);
            }
            expected = RunNumber(number.0.saturating_add(1));
        }
    }

    /// Checks one run: its place in the chain, its counts and its files.
    async fn run(&mut self, manifest: &Manifest, before: Option<&Manifest>) -> Result<(), Error> {
        let path = self.place.layout.manifest(manifest.number);
        // The offsets of a lost run are unknown, so nothing continues across it.
        let before = before.filter(|before| !before.kind().is_lost() && !manifest.kind().is_lost());
        for problem in check_chain(manifest, before) {
            self.add(&path, problem);
        }
        if let Err(error) = self.check_rewind(manifest).await {
            self.add_error(error)?;
        }
        self.count_rewrite(manifest);
        if Box::pin(self.check_run_beside_rewrite(manifest)).await? == RunState::TakenBack {
            self.report.rewound_runs += 1;
            return Ok(());
        }
        self.report.given_up_runs += usize::from(manifest.kind().is_lost());
        self.report.counts.add(&manifest.counts());
        if let Err(error) = Box::pin(self.check_retry(manifest)).await {
            self.add_error(error)?;
        }
        self.report.accepted_gaps += manifest.accepted_gaps.len();
        for gap in &manifest.accepted_gaps {
            if self.report.gaps.len() < MAX_LISTED_GAPS {
                self.report.gaps.push(RunGap {
                    run: manifest.number,
                    gap: gap.clone(),
                });
            }
            self.report.reread_offsets = self
                .report
                .reread_offsets
                .saturating_add(gap.reread_offsets());
        }
        self.report.untaken.merge(&manifest.untaken);
        Ok(())
    }
}
