//! The attempts of a task. The first that renames its directory to `done` is the task's result. In a bucket, it
//! is the first that claims `done` with its report.

use std::collections::BTreeMap;

use futures::FutureExt as _;
use loader_store::ops::{self, PendingFile};
use loader_store::{Error as StoreError, ErrorKind, Store, StorePath};
use uuid::Uuid;

use crate::commit::staging::{Staging, fenced_if_gone, taken_over};
use crate::layout::StagingLayout;
use crate::plan::Plan;
use crate::report::{AttemptReport, REPORT};
use crate::{DatasetLocation, Error, envelope, failpoint};

/// One attempt of a task.
#[derive(Debug)]
pub struct Attempt<'a> {
    store: &'a dyn Store,
    staging: &'a StagingLayout,
    /// The place of its files.
    pub directory: StorePath,
}

impl<'a> Attempt<'a> {
    /// Creates its directory.
    pub async fn begin(
        location: &'a DatasetLocation,
        staging: &'a StagingLayout,
        task: u32,
    ) -> Result<Self, Error> {
        let store = &*location.store;
        let directory = staging.attempt(task, Uuid::new_v4());
        for path in [&staging.task(task), &directory] {
            let made = ops::make_directory(store, path).await;
            made.map_err(|error| fenced_if_gone(staging, error))?;
        }
        failpoint!("task.started");
        Ok(Self {
            store,
            staging,
            directory,
        })
    }

    /// Stores the report, and makes this the task's result unless another attempt was first.
    pub async fn finish(self, report: &AttemptReport) -> Result<(), Error> {
        let bytes = envelope::encode(report)?;
        let target = self.directory.join(REPORT);
        if self.store.as_bucket().is_some() {
            failpoint!("task.reported");
            let done = self.staging.done(report.task);
            match ops::with_retries(self.store, || self.store.put(&done, bytes.clone())).await {
                Err(StoreError::AlreadyExists { .. }) => {}
                claimed => claimed?,
            }
            failpoint!("task.done");
            return Ok(());
        }
        let reported = async {
            let file = PendingFile::write(self.store, &self.directory, REPORT, &bytes).await?;
            failpoint!("task.report_beside");
            file.put_if_absent(&target).await
        };
        (reported.await).map_err(|error| fenced_if_gone(self.staging, error))?;
        failpoint!("task.reported");
        self.commit(&self.staging.done(report.task)).await?;
        failpoint!("task.done");
        Ok(())
    }

    async fn commit(&self, done: &StorePath) -> Result<(), Error> {
        let mut retries = 0..2;
        loop {
            let error = match ops::rename_idempotent(self.store, &self.directory, done).await {
                Ok(()) | Err(StoreError::AlreadyExists { .. }) => return Ok(()),
                Err(error @ StoreError::NotFound { .. }) => error,
                Err(error) if error.kind() == ErrorKind::Ambiguous => error,
                Err(other) => return Err(fenced_if_gone(self.staging, other)),
            };
            // The source is gone or the outcome is unknown. Any attempt in `done` is as good as this one.
            if self.store.stat(done).await?.is_some() {
                return Ok(());
            }
            if self.store.stat(&self.directory).await?.is_none() {
                return Err(taken_over(self.staging));
            }
            retries.next().ok_or(error)?;
        }
    }
}

/// Reads the reports of all finished tasks.
///
/// # Errors
/// Fails if a `done` directory has no valid report, because an attempt writes its report before its rename.
pub async fn finished(
    location: &DatasetLocation,
    staging: &Staging,
    plan: &Plan,
) -> Result<BTreeMap<u32, AttemptReport>, Error> {
    let paths = Vec::from_iter(
        plan.tasks
            .iter()
            .map(|task| staging.paths().done(task.task))
            .map(|done| {
                if location.is_in_bucket() {
                    done
                } else {
                    done.join(REPORT)
                }
            }),
    );
    let reads = paths
        .iter()
        .map(|path| envelope::read::<AttemptReport>(&*location.store, path).boxed());
    let reports = ops::concurrently(reads.collect()).await?;
    let mut done = BTreeMap::new();
    for ((task, path), report) in plan.tasks.iter().zip(paths).zip(reports) {
        let Some(report) = report else { continue };
        if !report.is_of(task) {
            let problem = "the attempt's ranges differ from the plan".to_owned();
            return Err(Error::Inconsistent { path, problem });
        }
        done.insert(task.task, report);
    }
    Ok(done)
}
