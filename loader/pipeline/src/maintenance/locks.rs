//! Lets only one command at a time change published files, and only one prepare a rewrite.
//!
//! A lock is a marker in a staging directory. Whoever removes that directory fences its holder, as for a dead run.

use std::time::Duration;

use loader_dataset::commit::run_log::trash::trash;
use loader_dataset::commit::staging::Staging;
use loader_dataset::{DatasetLocation, failpoint};
use loader_store::{StorePath, ops};
use uuid::Uuid;

use crate::error::{Error, Exit};

/// The right that a marker stands for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Lock {
    /// To replace published files, and to change an export. A rewrite has it only for its commit and its switch.
    Replacing,
    /// To prepare a rewrite.
    Rewriting,
    /// No right by itself: it says that the holder of [`Self::Replacing`] only adds to an export.
    Exporting,
}

impl Lock {
    const fn marker(self) -> &'static str {
        match self {
            Self::Replacing => "erasing",
            Self::Rewriting => "rewriting",
            Self::Exporting => "exporting",
        }
    }

    const fn holder(self) -> &'static str {
        match self {
            Self::Replacing => "an erasure, an export, a rewind or the last step of a fix",
            Self::Rewriting => "another fix",
            Self::Exporting => "an export",
        }
    }

    /// Lists the other staging directories that have the marker.
    pub(super) async fn holders_beside(
        self,
        place: &DatasetLocation,
        own: &Staging,
    ) -> Result<Vec<StorePath>, Error> {
        let mut holders = Vec::new();
        for other in own.others().await? {
            if place
                .store
                .stat(&other.join(self.marker()))
                .await?
                .is_some()
            {
                holders.push(other);
            }
        }
        Ok(holders)
    }

    pub(super) async fn mark(
        self,
        place: &DatasetLocation,
        staging: &Staging,
    ) -> Result<(), Error> {
        let marker = staging.paths().directory().join(self.marker());
        Ok(ops::set_flag(&*place.store, &marker).await?)
    }

    /// Sets the marker. Returns true if no other staging directory has it.
    pub(super) async fn try_in(
        self,
        place: &DatasetLocation,
        staging: &Staging,
    ) -> Result<bool, Error> {
        self.mark(place, staging).await?;
        Ok(self.holders_beside(place, staging).await?.is_empty())
    }

    /// Returns a staging directory that has the lock, unless another has it.
    pub(super) async fn try_take(
        self,
        place: &DatasetLocation,
        lease_timeout: Duration,
    ) -> Result<Option<Staging>, Error> {
        let staging = Staging::without_plan(place, lease_timeout).await?;
        match self.try_in(place, &staging).await {
            Ok(true) => {
                failpoint!("erase.alone");
                Ok(Some(staging))
            }
            other => {
                staging.discard().await;
                other.map(|_| None)
            }
        }
    }

    /// Returns a staging directory that has the lock. It waits until the lease of a dead holder has expired.
    pub(super) async fn take(
        self,
        place: &DatasetLocation,
        lease_timeout: Duration,
    ) -> Result<Staging, Error> {
        let started = tokio::time::Instant::now();
        let mut has_warned = false;
        loop {
            if let Some(staging) = self.try_take(place, lease_timeout).await? {
                return Ok(staging);
            }

            // Two commands that have seen each other must not come back at the same time.
            let pause = lease_timeout.min(Duration::from_secs(10)) / 1_000
                * u32::from(Uuid::new_v4().as_bytes()[0]);
            if started.elapsed() > lease_timeout.saturating_mul(2) {
                return Err(self.taken());
            }

            if !std::mem::replace(&mut has_warned, true) {
                tracing::warn!(
                    "waiting for {} to end, or for its lease to expire (see engine.lease_timeout)",
                    self.holder()
                );
            }
            tokio::time::sleep(pause).await;
        }
    }

    /// Returns the error for a command that cannot get the lock.
    pub(super) fn taken(self) -> Error {
        Error::Table {
            exit: Exit::Fenced,
            problem: format!("{} is at work on the dataset", self.holder()),
            remedy:
                "run the command again when it has ended; this one has changed no published file"
                    .to_owned(),
        }
    }

    /// Takes the lock from its holders, whether they are alive or not.
    pub(super) async fn revoke(self, place: &DatasetLocation, own: &Staging) -> Result<(), Error> {
        for holder in self.holders_beside(place, own).await? {
            trash(place, &holder).await?;
        }
        Ok(())
    }
}

/// Gives a lock up. An error that comes from having lost it says so.
pub(super) async fn release<T>(staging: Staging, outcome: Result<T, Error>) -> Result<T, Error> {
    let outcome = match outcome {
        Err(_) if matches!(staging.exists().await, Ok(false)) => Err(staging.gone().into()),
        outcome => outcome,
    };
    staging.discard().await;
    outcome
}
