//! Divides runs into steps. A step ends with a load that has reached the end of every partition.

use std::collections::{BTreeMap, BTreeSet};

use futures::{StreamExt, TryStreamExt};
use loader_dataset::DatasetLocation;
use loader_dataset::commit::latest::read_manifest;
use loader_dataset::layout::RunNumber;
use loader_dataset::manifest::{FileKind, Manifest};
use loader_rows::columns::Column;
use loader_rows::conform::field_id;
use loader_rows::current::EventOrigin;

use super::findings::{CHANGED_KEYS, MISSING_START};
use crate::error::Error;
use crate::followers::iceberg::current_position::{CurrentPosition, EventLoss, UserDecisions};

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
    pub(super) omissions: Omissions,
    /// The columns that they have written, by their field ids.
    pub(super) columns: BTreeMap<i32, Column>,
    /// The runs that no rewind has taken back.
    runs: BTreeSet<RunNumber>,
    /// The first load of a rebuild.
    pub(super) first_load: Option<RunNumber>,
}

/// Counts missing events and values by their kind.
#[derive(Debug, Clone, Default)]
pub(super) struct Omissions(BTreeMap<&'static str, (u64, EventLoss)>);

impl Omissions {
    pub(super) fn add(&mut self, kind: &'static str, count: u64, loss: EventLoss) {
        if count > 0 {
            let (sum, last) = self.0.entry(kind).or_insert((0, loss));
            *sum += count;
            *last = loss.max(*last);
        }
    }

    pub(super) fn forget(&mut self, kind: &str) {
        self.0.remove(kind);
    }

    /// Adds them to the position of a table that had the runs up to `earlier`.
    pub(super) fn enter(self, position: &mut CurrentPosition, earlier: RunNumber) {
        // Release 0.9.0 did not record the runs of its omissions.
        if !position.omissions.is_empty() {
            position
                .last_loss
                .get_or_insert_with(|| EventLoss::inside(earlier));
        }
        for (kind, (count, loss)) in self.0 {
            if count > 0 && !position.has_settled(loss) {
                *position.omissions.entry(kind.to_owned()).or_default() += count;
                position.last_loss = position.last_loss.max(Some(loss));
            }
        }
    }
}

/// The parts of a manifest that steps need.
struct RunOutline {
    number: RunNumber,
    /// False for a retry or a rewind.
    is_load: bool,
    is_behind: bool,
    /// Each with its partition, start and end.
    ranges: Vec<(i32, i64, i64)>,
    omissions: [(&'static str, u64); 6],
    recovered: u64,
    /// True if it has change events, and begins after the first offset of a partition.
    starts_late: bool,
    /// False if a gap in one partition may be newer than the events of another.
    has_gaps_first: bool,
}

const ACCEPTED_GAPS: &str = "accepted_gaps";
const REJECTED: &str = "rejected_records";

impl RunOutline {
    fn of(run: &Manifest) -> Self {
        let counts = run.counts();
        let is_load = run.kind().may_be_load();
        let source = run.schema.source_table.as_ref();
        let has_delete_events =
            !run.schema.operation && run.schema.has_field(loader_rows::columns::OPERATION);
        Self {
            number: run.number,
            starts_late: (has_delete_events || source.is_some())
                && run.partitions.iter().any(|state| state.start > 0),
            has_gaps_first: run.partitions.len() == 1
                || run.partitions.iter().all(|state| state.start == 0),
            is_load,
            is_behind: run.is_behind() && run.partitions.len() + run.left_out.len() > 1,
            ranges: run
                .ranges
                .iter()
                .map(|range| (range.partition, range.start, range.end))
                .collect(),
            omissions: [
                (
                    ACCEPTED_GAPS,
                    run.accepted_gaps.len() as u64
                        + u64::from(
                            run.kind().is_lost()
                                || run.current.is_some_and(|run| run.may_lack_deletes),
                        ),
                ),
                ("skipped_offsets", counts.skipped),
                (
                    CHANGED_KEYS,
                    u64::from(is_load && source.is_some_and(|table| table.has_new_key)),
                ),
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
        let mut steps = Self {
            after,
            ..Self::default()
        };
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
            steps.add_columns(&run);
        }

        let mut is_behind = false;
        for run in &runs {
            if run.is_load {
                is_behind = run.is_behind;
            }
            steps.ends.extend((!is_behind).then_some(run.number));
        }
        steps.through = steps.ends.last().copied().unwrap_or(after);
        let through = steps.through;
        runs.into_iter()
            .filter(|run| run.number <= through)
            .for_each(|run| steps.add(run));
        Ok(steps)
    }

    fn add_columns(&mut self, run: &Manifest) {
        let stored = run.file_schema(FileKind::Data);
        let ids: BTreeMap<_, _> = stored
            .fields()
            .iter()
            .filter_map(|field| Some((field.name(), field_id(field)?)))
            .collect();
        self.columns.extend(
            run.schema
                .columns
                .iter()
                .filter_map(|column| Some((*ids.get(&column.name)?, column.clone()))),
        );
    }

    fn add(&mut self, run: RunOutline) {
        self.runs.insert(run.number);
        self.retries.extend((!run.is_load).then_some(run.number));
        self.ranges.extend(
            run.ranges
                .into_iter()
                .map(|(partition, start, end)| ((partition, start), (end, run.number))),
        );

        let gap = EventLoss {
            run: run.number,
            is_inside: !run.has_gaps_first,
        };
        if self.is_rebuild() && run.is_load && self.first_load.is_none() {
            self.first_load = Some(run.number);
            self.omissions
                .add(MISSING_START, run.starts_late.into(), gap);
        }
        for (kind, count) in run.omissions {
            self.omissions.add(
                kind,
                count,
                if kind == ACCEPTED_GAPS {
                    gap
                } else {
                    EventLoss::inside(run.number)
                },
            );
        }
        if let Some((rejected, _)) = self.omissions.0.get_mut(REJECTED) {
            *rejected = rejected.saturating_sub(run.recovered);
        }
    }

    pub(super) fn is_rebuild(&self) -> bool {
        self.after == RunNumber(0)
    }

    /// Returns an empty position with the user's decisions, except those about runs that were taken back.
    pub(super) fn start_of_rebuild(&self, earlier: &UserDecisions) -> CurrentPosition {
        let mut decisions = match self.runs.contains(&earlier.accepted_run) {
            true => earlier.clone(),
            false => UserDecisions {
                confirmed_snapshots: earlier.confirmed_snapshots.clone(),
                ..UserDecisions::default()
            },
        };
        decisions
            .confirmed_snapshots
            .retain_runs(|run| self.runs.contains(&RunNumber(run)));
        CurrentPosition {
            decisions,
            ..CurrentPosition::default()
        }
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
