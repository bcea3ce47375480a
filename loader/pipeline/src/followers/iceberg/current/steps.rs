//! Divides runs into steps. A step ends with a load that has reached the end of every partition.

use std::collections::{BTreeMap, BTreeSet};

use futures::{StreamExt, TryStreamExt};
use loader_dataset::DatasetLocation;
use loader_dataset::commit::latest::read_manifest;
use loader_dataset::layout::RunNumber;
use loader_dataset::manifest::Manifest;
use loader_rows::current::EventOrigin;

use crate::error::Error;

const MAX_CONCURRENT_READS: usize = 16;

/// The whole steps among the runs after one.
#[derive(Debug, Default)]
pub(super) struct Steps {
    /// It is 0 for a rebuild.
    pub(super) after: RunNumber,
    pub(super) through: RunNumber,
    /// The last run of each step.
    ends: BTreeSet<RunNumber>,
    retries: BTreeSet<RunNumber>,
    /// The end and the run of each loaded range, by its partition and its start.
    ranges: BTreeMap<(i32, i64), (i64, RunNumber)>,
    /// The changes that these runs may lack.
    pub(super) omissions: BTreeMap<&'static str, u64>,
}

/// The parts of a manifest that steps need.
struct RunOutline {
    number: RunNumber,
    /// False for a retry or a rewind.
    is_load: bool,
    is_behind: bool,
    /// Each with its partition, start and end.
    ranges: Vec<(i32, i64, i64)>,
    omissions: [(&'static str, u64); 5],
    recovered: u64,
}

const REJECTED: &str = "rejected_records";

impl RunOutline {
    fn of(run: &Manifest) -> Self {
        let counts = run.counts();
        let is_load = run.kind().may_be_load();
        let has_delete_events =
            !run.schema.operation && run.schema.has_field(loader_rows::columns::OPERATION);
        Self {
            number: run.number,
            is_load,
            is_behind: run.is_behind() && run.partitions.len() + run.left_out.len() > 1,
            ranges: run
                .ranges
                .iter()
                .map(|range| (range.partition, range.start, range.end))
                .collect(),
            omissions: [
                (
                    "accepted_gaps",
                    run.accepted_gaps.len() as u64
                        + u64::from(
                            run.kind().is_lost()
                                || run.current.is_some_and(|run| run.may_lack_deletes),
                        ),
                ),
                ("skipped_offsets", counts.skipped),
                (
                    "skipped_tombstones",
                    if has_delete_events {
                        0
                    } else {
                        counts.tombstones_skipped
                    },
                ),
                (
                    "filtered_records",
                    if run.current.is_some() {
                        0
                    } else {
                        counts.filtered
                    },
                ),
                (REJECTED, if is_load { counts.rejected } else { 0 }),
            ],
            recovered: if is_load {
                0
            } else {
                counts.records() - counts.rejected
            },
        }
    }
}

impl Steps {
    /// Reads the runs up to `last`. It reads all from the first on if one of them changes the past.
    pub(super) async fn read(
        place: &DatasetLocation,
        after: RunNumber,
        last: RunNumber,
    ) -> Result<Self, Error> {
        let mut manifests = futures::stream::iter(after.0 + 1..=last.0)
            .map(|number| read_manifest(place, RunNumber(number)))
            .buffered(MAX_CONCURRENT_READS)
            .boxed();
        let mut runs: Vec<RunOutline> = Vec::new();
        while let Some(run) = manifests.try_next().await? {
            if after > RunNumber(0)
                && (run.rewind.iter().any(|rewind| rewind.to < after)
                    || !run.superseded().is_empty())
            {
                return Box::pin(Self::read(place, RunNumber(0), last)).await;
            }
            if let Some(rewind) = &run.rewind {
                runs.retain(|earlier| earlier.number <= rewind.to);
            }
            runs.push(RunOutline::of(&run));
        }
        let (mut steps, mut is_behind) = (
            Self {
                after,
                ..Self::default()
            },
            false,
        );
        for run in &runs {
            if run.is_load {
                is_behind = run.is_behind;
            }
            steps.ends.extend((!is_behind).then_some(run.number));
        }
        steps.through = steps.ends.last().copied().unwrap_or(after);
        for run in runs.into_iter().filter(|run| run.number <= steps.through) {
            steps.retries.extend((!run.is_load).then_some(run.number));
            steps.ranges.extend(
                run.ranges
                    .into_iter()
                    .map(|(partition, start, end)| ((partition, start), (end, run.number))),
            );
            for (kind, count) in run.omissions {
                *steps.omissions.entry(kind).or_default() += count;
            }
            steps
                .omissions
                .entry(REJECTED)
                .and_modify(|count| *count = count.saturating_sub(run.recovered));
        }
        Ok(steps)
    }

    pub(super) fn contains(&self, run: RunNumber) -> bool {
        self.after < run && run <= self.through
    }

    /// Returns `None` for an event of another step. A retried row, or one that another writer has rewritten, belongs to
    /// the load of its offset.
    pub(super) fn origin_of(
        &self,
        run: Option<RunNumber>,
        (partition, offset): (i32, i64),
    ) -> Option<EventOrigin> {
        let load = run.filter(|run| !self.retries.contains(run)).or_else(|| {
            let (_, (end, run)) = self
                .ranges
                .range((partition, i64::MIN)..=(partition, offset))
                .next_back()?;
            (offset < *end).then_some(*run)
        });
        let load = load.filter(|run| self.contains(*run))?;
        Some(EventOrigin {
            step: self.ends.range(load..).next()?.0,
            run: load.0,
        })
    }
}
