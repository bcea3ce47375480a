//! I1 across a rewind: it restores the positions that the manifests give, and exactly its runs are marked.

use loader_dataset::commit::rewind_cleanup::{RewoundRun, read_run};
use loader_dataset::envelope;
use loader_dataset::layout::{REWOUND, RunNumber};
use loader_dataset::manifest::{Manifest, PartitionState};

use super::Verifier;
use crate::error::Error;
use crate::maintenance::rewind::history::RewindHistory;

pub(super) const UNFINISHED: &str =
    "was rewound but still exists; the next `logferry load` finishes the rewind";

/// Keeps only the offsets. Before 0.8.0, a rewind restored no last record, and restored epochs across a move.
fn offsets_only(mut positions: Vec<PartitionState>) -> Vec<PartitionState> {
    for position in &mut positions {
        (
            position.last_record,
            position.last_content,
            position.last_abort,
            position.epoch_starts,
        ) = Default::default();
        (position.leader_epoch, position.copy_of) = (-1, None);
    }
    positions
}

impl Verifier<'_> {
    /// Recomputes a rewind from the earlier manifests. Does nothing for other runs.
    pub(super) async fn check_rewind(&mut self, manifest: &Manifest) -> Result<(), Error> {
        let Some(rewind) = &manifest.rewind else {
            return Ok(());
        };
        let layout = &self.place.layout;
        let is_exact = match RewindHistory::read(
            self.place,
            RunNumber(manifest.number.0 - 1),
            rewind.to,
        )
        .await
        {
            // The offsets of lost runs are unknown, so only the target's positions can be compared.
            Ok(history) if history.taken_back.iter().any(|run| run.kind().is_lost()) => {
                let target = history.target.filter(|target| target.number == rewind.to);
                manifest.partitions.iter().all(|now| {
                    let then = target
                        .as_ref()
                        .and_then(|target| target.counterpart(now, manifest));
                    then.is_none_or(|then| then.end == now.end)
                })
            }
            Ok(history) => {
                let restored = offsets_only(manifest.partitions.clone());
                let restores = |forget| offsets_only(history.positions(forget)) == restored;
                history.runs() == rewind.taken_back && (restores(false) || restores(true))
            }
            Err(Error::Refused { .. }) => false,
            Err(error) => return Err(error),
        };
        if !is_exact {
            self.add(
                &layout.manifest(manifest.number),
                format!(
                    "does not restore the state after {} (I1)",
                    rewind.to.directory()
                ),
            );
        }
        for run in &rewind.taken_back {
            if !self.is_rewound(run.number).await? {
                self.add(&layout.run(run.number), UNFINISHED);
            }
        }
        Ok(())
    }

    /// Checks that the rewind named by a run's marker lists the run.
    pub(super) async fn check_rewound_marker(&self, manifest: &Manifest) -> Result<(), Error> {
        let path = self.place.layout.run(manifest.number).join(REWOUND);
        if let Some(RewoundRun { run, by, .. }) = envelope::read(&*self.place.store, &path).await?
            && run == manifest.run_ref()
            && let Some(rewind) = read_run(self.place, by).await?.rewind
            && rewind.taken_back.contains(&run)
        {
            return Ok(());
        }
        Err(Error::Inconsistent {
            path,
            problem: "no rewind lists this run (I1)".to_owned(),
        })
    }
}
