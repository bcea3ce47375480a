//! All that a query needs from the runs, except their files. Internal to logferry.
//!
//! A table lists the files itself, so its maintenance stores this summary, and a query reads only the later manifests.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use futures::future::BoxFuture;
use loader_rows::columns::TableSchema;
use loader_rows::untaken::{Kind, OTHERS, Untaken};
use serde::{Deserialize, Serialize};

use super::{RunContents, Runs};
use crate::DatasetLocation;
use crate::commit::markers::{CoveredRuns, read_cache, write_cache};
use crate::envelope::Document;
use crate::error::Error;
use crate::layout::RunNumber;
use crate::manifest::{ColumnRewrite, FileKind, Packing, RunRef, leftovers_of};

/// Sums over the runs that readers see.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct RunSummary {
    /// The columns and the field ids of the runs with rows, newest first and without repetitions in a row.
    pub schemas: Vec<(TableSchema, Option<Vec<i32>>)>,
    /// The records in the files of rejected ones that no retry has superseded.
    pub rejected: u64,
    pub skipped: u64,
    pub gaps: u64,
    pub given_up_runs: u64,
    /// The paths of the fields that runs have put into the rest column.
    pub rest_fields: BTreeSet<String>,
    /// The number of values that runs have dropped, by path.
    pub dropped: BTreeMap<String, u64>,
    /// The number of values that did not fit their columns, by path.
    pub misfits: BTreeMap<String, u64>,
    /// The paths of the times that runs have rounded. A stored summary of an earlier release lacks them.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub rounded_times: BTreeSet<String>,
    /// True if a row's event time is not from the first source.
    pub has_unknown_times: bool,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct StoredSummary {
    covered: CoveredRuns,
    /// The number of those that were not pruned.
    runs: usize,
    summary: RunSummary,
}

impl Document for StoredSummary {
    const FORMAT: &'static str = "logferry-summary";
    const VERSION: u32 = 1;
}

impl RunSummary {
    /// Adds the next older run.
    pub fn add(&mut self, run: &RunContents<'_>) {
        let rejected = run
            .files
            .iter()
            .filter(|file| file.kind == FileKind::Rejected);
        self.rejected += rejected.map(|file| file.rows).sum::<u64>();
        self.skipped += run.counts.skipped;
        self.gaps += run.accepted_gaps as u64;
        self.given_up_runs += u64::from(run.given_up);
        if run.counts.rows == 0 {
            return;
        }
        if self
            .schemas
            .last()
            .is_none_or(|(newer, _)| newer != run.schema)
        {
            self.schemas.push((
                run.schema.clone(),
                run.table.as_ref().map(|pin| pin.field_ids.clone()),
            ));
        }
        self.has_unknown_times |= run.event_time_from.iter().skip(1).any(|rows| *rows > 0);
        self.add_untaken(&run.untaken);
        // Manifests of version 1 name no fields.
        if run.unknown_fields > 0 && run.untaken.is_empty() {
            self.rest_fields.insert(OTHERS.to_owned());
        }
    }

    /// Adds the next older run of a table, whose manifest knows nothing of later rewrites.
    fn add_rewritten(&mut self, mut run: RunContents<'_>, rewrites: &[ColumnRewrite]) {
        let mut schema = Cow::Borrowed(run.schema);
        for rewrite in rewrites.iter().filter(|rewrite| rewrite.run > run.number) {
            let pin = run.table.get_or_insert_default();
            let (new, field_ids) = rewrite.applied_to(&schema, &pin.field_ids);
            schema = Cow::Owned(new);
            pin.field_ids = field_ids;

            rewrite.strike_from(&mut run.untaken);
            // Otherwise an empty account would look like that of a manifest which names no fields.
            if run.untaken.is_empty() {
                run.unknown_fields = 0;
            }
        }

        let schema = &*schema;
        self.add(&RunContents { schema, ..run });
    }

    fn add_untaken(&mut self, untaken: &Untaken) {
        let fields = untaken
            .names(Kind::RestFields)
            .chain(untaken.names(Kind::EmptyFields));
        self.rest_fields
            .extend(fields.map(|(path, _)| path.clone()));
        let rounded = untaken.names(Kind::RoundedTimes);
        self.rounded_times
            .extend(rounded.map(|(path, _)| path.clone()));

        for (kind, counts) in [
            (Kind::DroppedFields, &mut self.dropped),
            (Kind::MisfitValues, &mut self.misfits),
        ] {
            for (path, tally) in untaken.names(kind) {
                *counts.entry(path.clone()).or_default() += tally.count;
            }
        }
    }

    fn append(&mut self, older: Self) {
        self.schemas.extend(older.schemas);
        self.schemas.dedup_by(|older, newer| older.0 == newer.0);
        self.rejected += older.rejected;
        self.skipped += older.skipped;
        self.gaps += older.gaps;
        self.given_up_runs += older.given_up_runs;
        self.has_unknown_times |= older.has_unknown_times;
        self.rest_fields.extend(older.rest_fields);
        self.rounded_times.extend(older.rounded_times);
        for (counts, more) in [
            (&mut self.dropped, older.dropped),
            (&mut self.misfits, older.misfits),
        ] {
            for (path, count) in more {
                *counts.entry(path).or_default() += count;
            }
        }
    }

    /// The paths at which the rest column may have values.
    pub fn leftovers(&self) -> impl Iterator<Item = &String> {
        self.rest_fields.iter().chain(self.misfits.keys())
    }

    /// Sums up all runs, with the help of the stored summary unless that is damaged or outdated.
    pub fn of(mut runs: Runs<'_>) -> BoxFuture<'_, Result<Self, Error>> {
        Box::pin(async move {
            let (location, mut summary) = (runs.location, Self::default());
            let newest = runs.peeked.as_ref();
            let rewrites = newest.map(|run| run.rewrites.clone()).unwrap_or_default();
            let rewritten = rewrites.last().map(|rewrite| rewrite.run);

            let stored = read_cache(
                location,
                &location.layout.summary(),
                |stored: &StoredSummary| stored.covered,
            )
            .await;
            if let Some(mut stored) = stored
                .filter(|stored| Some(stored.covered.last.number) >= rewritten)
                .filter(|stored| stored.runs == runs.unpruned_through(stored.covered.last.number))
            {
                let through = stored.covered.last.number;
                let mut add = |run: RunContents<'_>| {
                    for file in run.retry.iter().filter(|file| file.run.number <= through) {
                        stored.summary.rejected =
                            stored.summary.rejected.saturating_sub(file.records);
                    }
                    summary.add(&run);
                };
                runs.visit_after(through, &mut add).await?;
                if !runs.is_rewound(through) {
                    summary.append(stored.summary);
                    return Ok(summary);
                }
            }
            runs.visit_after(RunNumber(0), |run| summary.add_rewritten(run, &rewrites))
                .await?;

            summary.add_untaken(&leftovers_of(&rewrites));
            Ok(summary)
        })
    }
}

/// A summary that is read before a sweep and stored after it, because the sweep changes the runs' directories.
#[derive(Debug)]
pub struct SummaryUpdate {
    last: RunRef,
    packing: Option<Packing>,
    runs: usize,
    summary: RunSummary,
}

impl SummaryUpdate {
    /// Returns `None` if the dataset has no run.
    pub fn read(location: &DatasetLocation) -> BoxFuture<'_, Result<Option<Self>, Error>> {
        Box::pin(async move {
            let mut all = Runs::of(location).await?;
            let Some(newest) = all.peek().await? else {
                return Ok(None);
            };
            Ok(Some(Self {
                last: newest.run_ref(),
                packing: newest.packing,
                runs: all.unpruned_through(newest.number),
                summary: RunSummary::of(all).await?,
            }))
        })
    }

    pub async fn store(self, location: &DatasetLocation) -> Result<(), Error> {
        let stored = StoredSummary {
            covered: CoveredRuns::list(location, self.last, self.packing).await?,
            runs: self.runs,
            summary: self.summary,
        };
        write_cache(location, &location.layout.summary(), &stored).await;
        Ok(())
    }
}
