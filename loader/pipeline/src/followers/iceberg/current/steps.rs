//! Divides runs into steps. A step ends with a load that has reached the end of every partition.

use std::collections::{BTreeMap, BTreeSet};

use futures::{StreamExt, TryStreamExt};
use loader_dataset::DatasetLocation;
use loader_dataset::commit::latest::read_manifest;
use loader_dataset::layout::RunNumber;
use loader_dataset::manifest::{FileKind, Manifest};
use loader_rows::columns::Column;
use loader_rows::conform::field_id;
use loader_rows::current::{EventOrigin, Occurrences};
use loader_rows::untaken::Kind;
use roaring::RoaringTreemap;

use super::findings::{CHANGED_KEYS, CONTRADICTED_KEYS, MISSING_START};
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
    ends: RoaringTreemap,
    retries: BTreeSet<RunNumber>,
    /// The end and the run of each range whose rows may not name their load, by its partition and its start.
    ranges: BTreeMap<(i32, i64), (i64, RunNumber)>,
    /// The changes that these runs may lack.
    pub(super) omissions: Omissions,
    /// The columns that they have written, by their field ids.
    pub(super) columns: BTreeMap<i32, Column>,
    /// The runs that no rewind has taken back.
    runs: RoaringTreemap,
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

    pub(super) fn add_in_runs(&mut self, kind: &'static str, found: Occurrences) {
        self.add(
            kind,
            found.count,
            EventLoss::inside(RunNumber(found.last_run)),
        );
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
    omissions: [(&'static str, u64); 7],
    recovered: u64,
    /// True if it has change events, and begins after the first offset of a partition.
    starts_late: bool,
    /// False if a gap in one partition may be newer than the events of another.
    has_gaps_first: bool,
}

const ACCEPTED_GAPS: &str = "accepted_gaps";
const REJECTED: &str = "rejected_records";

impl RunOutline {
    fn of(run: &Manifest, rewritten_through: RunNumber) -> Self {
        // A table with packs may have millions of runs.
        let keeps_all_ranges = run.packing.is_none() || run.number <= rewritten_through;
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
                .filter(|range| keeps_all_ranges || range.counts.rejected > 0)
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
                (CONTRADICTED_KEYS, run.untaken.total(Kind::ContradictedKeys)),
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
    /// Other writers may have rewritten the rows of the runs up to `rewritten_through`.
    pub(super) async fn read(
        place: &DatasetLocation,
        mut after: RunNumber,
        last: RunNumber,
        rewritten_through: RunNumber,
    ) -> Result<Self, Error> {
        // A pass that finds new rewinds is repeated without their runs, so that no run is held for long.
        let mut rewound = RoaringTreemap::new();
        'pass: loop {
            let known_rewound = rewound.len();
            let mut manifests = futures::stream::iter(after.0 + 1..=last.0)
                .map(|number| read_manifest(place, RunNumber(number)))
                .buffered(MAX_CONCURRENT_READS)
                .boxed();
            let mut steps = Self {
                after,
                through: after,
                ..Self::default()
            };
            let mut open_step = Vec::new();
            while let Some(run) = manifests.try_next().await? {
                if after > RunNumber(0)
                    && (run.rewind.iter().any(|rewind| rewind.to < after)
                        || !run.superseded().is_empty())
                {
                    after = RunNumber(0);
                    continue 'pass;
                }
                if let Some(rewind) = &run.rewind {
                    rewound.insert_range(rewind.to.next().0..run.number.0);
                }
                steps.add_columns(&run);
                if !rewound.contains(run.number.0) {
                    steps.extend_step(&mut open_step, RunOutline::of(&run, rewritten_through));
                }
            }
            if rewound.len() == known_rewound {
                return Ok(steps);
            }
        }
    }

    /// Adds a run to the open step, and takes that step if the run ends it.
    fn extend_step(&mut self, open_step: &mut Vec<RunOutline>, run: RunOutline) {
        let is_end = if run.is_load {
            !run.is_behind
        } else {
            open_step.is_empty()
        };
        let number = run.number;
        open_step.push(run);
        if is_end {
            self.through = number;
            self.ends.insert(number.0);
            for run in open_step.drain(..) {
                self.add(run);
            }
        }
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
        self.runs.insert(run.number.0);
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
        let mut decisions = match self.runs.contains(earlier.accepted_run.0) {
            true => earlier.clone(),
            false => UserDecisions {
                confirmed_snapshots: earlier.confirmed_snapshots.clone(),
                ..UserDecisions::default()
            },
        };
        decisions
            .confirmed_snapshots
            .retain_runs(|run| self.runs.contains(run));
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
            step: match self.ends.contains(load.0) {
                true => load.0,
                false => self.ends.select(self.ends.rank(load.0))?,
            },
            run: load.0,
        })
    }
}
