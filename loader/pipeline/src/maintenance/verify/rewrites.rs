//! Tells the effects of a rewrite from damage.

use loader_dataset::commit::latest::{latest_manifest, read_manifest};
use loader_dataset::commit::run_log::rewrite_switch;
use loader_dataset::manifest::Manifest;

use super::Verifier;
use super::run::RunState;
use crate::error::Error;

pub(super) const UNFINISHED: &str = "was not checked, because its files were being rewritten; let `logferry fix JOB --execute` \
    finish, or run it again, and then verify again";

impl Verifier<'_> {
    /// Checks the files of a run. While a rewrite replaces them, they need not match their manifest.
    pub(super) async fn check_run_beside_rewrite(
        &mut self,
        run: &Manifest,
    ) -> Result<RunState, Error> {
        let known = self.report.problems.len();
        let state = self.check_run(run).await?;

        if self.report.problems.len() > known && self.is_being_rewritten(run).await {
            self.report.problems.truncate(known);
            self.add(&self.place.layout.run(run.number), UNFINISHED);
        }
        Ok(state)
    }

    /// A manifest that cannot be read is reported in its own turn.
    async fn is_being_rewritten(&self, run: &Manifest) -> bool {
        if let Ok(Some(newest)) = latest_manifest(self.place).await
            && let Ok(Some(directory)) = rewrite_switch::pending(self.place, &newest).await
            && let Ok(Some(_)) = self.place.store.stat(&directory.manifest(run.number)).await
        {
            return true;
        }

        let now = read_manifest(self.place, run.number).await;
        now.is_ok_and(|now| now != *run)
    }

    /// Corrects the untaken data of a table's earlier runs, whose manifests a rewrite does not replace.
    pub(super) fn count_rewrite(&mut self, run: &Manifest) {
        if let Some(rewrite) = run.committed_rewrite().filter(|_| run.table.is_some()) {
            rewrite.strike_from(&mut self.report.untaken);
            self.report.untaken.merge(&rewrite.leftovers);
        }
    }
}
