//! The runs between a rewind's target and the newest run, and the positions without them.

use loader_dataset::DatasetLocation;
use loader_dataset::commit::latest::read_manifest;
use loader_dataset::layout::RunNumber;
use loader_dataset::manifest::{Manifest, PartitionState, Rewound, RunRef};
use uuid::Uuid;

use crate::error::{Error, refused};
use crate::job::JobConfig;

/// The part of a dataset's history that a rewind concerns.
#[derive(Debug, Default)]
pub(crate) struct RewindHistory {
    /// The last run to keep; never a rewind or a placeholder.
    pub(crate) target: Option<Manifest>,
    /// The runs after it that still count, oldest first, without their lists of files.
    pub(crate) taken_back: Vec<Manifest>,
    /// The earliest event time in their files.
    pub(crate) earliest_ms: Option<i64>,
}

impl RewindHistory {
    /// Reads the manifests from `newest` back to `to`, skipping runs that were already rewound.
    pub(crate) async fn read(
        place: &DatasetLocation,
        newest: RunNumber,
        mut to: RunNumber,
    ) -> Result<Self, Error> {
        let mut history = Self::default();
        let mut number = newest;
        while number >= to && number > RunNumber(0) {
            let mut run = read_manifest(place, number).await?;
            let files = std::mem::take(&mut run.files);
            let previous = RunNumber(number.0 - 1);
            let before = run
                .rewind
                .as_ref()
                .map_or(previous, |rewind| rewind.to.min(previous));
            if number == to {
                if !run.kind().is_rewind() && !run.kind().is_lost() {
                    history.target = Some(run);
                    break;
                }
                // A rewind stands for the run that it went back to, and a placeholder for the run before it.
                to = before;
            }
            let times = files.iter().filter_map(|file| file.min_event_time_ms);
            history.earliest_ms = times.chain(history.earliest_ms).min();
            history.taken_back.push(run);
            number = before;
        }
        if number != to {
            let problem = match history.taken_back.last() {
                Some(rewind) => format!("it was rewound by {}", rewind.number.directory()),
                None => "there is no such run".to_owned(),
            };
            return Err(refused(
                format!("cannot rewind to {}: {problem}", to.directory()),
                format!(
                    "specify the last run to keep; the nearest earlier one is --to {}",
                    number.0
                ),
            ));
        }
        history.taken_back.reverse();
        Ok(history)
    }

    /// Returns the history in which all runs after `target`, up to `last`, are lost. Their uuids are nil.
    pub(crate) fn of_lost_runs(
        target: Option<Manifest>,
        newest: &Manifest,
        last: RunNumber,
    ) -> Self {
        let first = target.as_ref().map_or(1, |run| run.number.0 + 1);
        let placeholder = |number| {
            let (number, uuid) = (RunNumber(number), Uuid::nil());
            let mut run = newest.without_data(RunRef { number, uuid });
            run.given_up = true;
            run
        };
        let mut taken_back: Vec<_> = (first..=last.0).map(placeholder).collect();
        if let Some((run, target)) = taken_back.last_mut().zip(target.as_ref()) {
            run.partitions.clone_from(&target.partitions);
        }
        Self {
            target,
            taken_back,
            earliest_ms: None,
        }
    }

    /// Builds the manifest of the rewind after `newest`, except for its uuid, job and time.
    pub(crate) fn manifest(&self, newest: &Manifest, job: &JobConfig, forget: bool) -> Manifest {
        let target = self.target.as_ref();
        let mut manifest = target.unwrap_or(newest).without_data(RunRef {
            number: newest.number.next(),
            uuid: Uuid::nil(),
        });
        manifest.previous = Some(newest.run_ref());
        manifest.packing = newest.packing;
        manifest.exported = newest.exported;
        manifest.partitions = self.positions(forget);
        manifest.cluster_id.clone_from(&newest.cluster_id);
        manifest.complete_before_ms = target.and_then(|run| run.complete_before_ms);
        manifest.alert = target.and_then(|run| run.alert);
        manifest.drift = target.and_then(|run| run.drift.clone());
        keep_rewritten_columns(&mut manifest, newest, target, job);
        manifest.rewind = Some(Rewound {
            to: target.map_or(RunNumber(0), |run| run.number),
            taken_back: self.runs(),
        });
        manifest
    }

    /// The runs that a rewind lists.
    pub(crate) fn runs(&self) -> Vec<RunRef> {
        self.taken_back.iter().map(Manifest::run_ref).collect()
    }

    /// The positions after the rewind. A partition that the target does not know goes back to the
    /// offset at which it was first loaded, or to 0 if a lost run may have loaded it, or is left out if `forget` is set.
    pub(crate) fn positions(&self, forget: bool) -> Vec<PartitionState> {
        let Some(newest) = self.taken_back.last().or(self.target.as_ref()) else {
            return Vec::new();
        };
        let restore = |now: &PartitionState| {
            let state_in = |run: &Manifest| run.counterpart(now, newest).cloned();
            let mut restored = match self.target.as_ref().and_then(state_in) {
                Some(then) => then,
                None if forget => return None,
                None => {
                    let mut runs = self.taken_back.iter().enumerate();
                    let (at, first) = runs.find_map(|(at, run)| Some((at, state_in(run)?)))?;
                    let before = at.checked_sub(1).and_then(|at| self.taken_back.get(at));
                    let is_after_loss = before.is_some_and(|run| run.kind().is_lost());
                    PartitionState::new(
                        now.key.clone(),
                        if is_after_loss { 0 } else { first.start },
                    )
                }
            };
            if restored.key != now.key {
                // The dataset has moved since, and the other cluster's epoch means nothing in this one.
                (restored.key, restored.leader_epoch) = (now.key.clone(), -1);
            }
            (restored.start, restored.topic_id) = (restored.end, now.topic_id);
            Some(restored)
        };
        newest.partitions.iter().filter_map(restore).collect()
    }
}

/// A rewind does not undo a rewrite, so it neither restores the columns that were replaced, nor the alert on them.
fn keep_rewritten_columns(
    rewind: &mut Manifest,
    newest: &Manifest,
    target: Option<&Manifest>,
    job: &JobConfig,
) {
    rewind.rewrites.clone_from(&newest.rewrites);
    let Some(target) = target.filter(|run| newest.has_rewrite_after(run.number)) else {
        return;
    };

    rewind.schema.clone_from(&newest.schema);
    rewind.table.clone_from(&newest.table);
    if let Some(mut drift) = rewind.drift.take() {
        for rewrite in newest.rewrites.iter().filter(|one| one.run > target.number) {
            drift.follow(rewrite, &job.drift_rules().limits);
        }
        rewind.set_drift(drift);
    }
}
