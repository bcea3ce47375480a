//! Tables that follow a dataset's published runs, outside the commit.

pub mod hive;
#[cfg_attr(doc, doc(hidden))]
pub mod iceberg;

use async_trait::async_trait;
use loader_dataset::DatasetLocation;
use loader_dataset::layout::{RunNumber, StagingLayout};
use loader_dataset::manifest::{Manifest, TablePin};
use loader_dataset::plan::Plan;
use serde::Serialize;
use uuid::Uuid;

use crate::error::Error;

/// A kind of table that shows a dataset's runs. Each step can be cancelled, repeated and run concurrently.
#[async_trait]
pub(crate) trait Follower: Send + Sync {
    /// The name of the kind in messages.
    fn kind(&self) -> &'static str;

    /// Compares a planned run with the table, and changes nothing.
    async fn check(&self, at: DatasetHead<'_>, plan: &Plan) -> TableCheck;

    /// Makes the table ready for a run, and adds to the plan what the run's files need.
    async fn prepare(&self, planning: Planning<'_>, plan: &mut Plan) -> Result<(), Error>;

    /// Gives the table all published runs.
    async fn catch_up(&self, at: DatasetHead<'_>, updates: &mut TableUpdates) -> Result<(), Error>;

    /// Refuses a rewind that the table could not follow. Call it after the checks of the source, because its advice is
    /// to delete rows.
    async fn check_rewind(&self, _: DatasetHead<'_>, _rewind: &Manifest) -> Result<(), Error> {
        Ok(())
    }

    /// Keeps readers away from runs whose files are about to go.
    async fn before_removal(&self, _: DatasetHead<'_>, _runs: &[RunNumber]) -> Result<(), Error> {
        Ok(())
    }

    /// Follows a rewind, or undoes [`Self::before_removal`] after its `failure`.
    async fn after_rewind(&self, at: DatasetHead<'_>, failure: Option<&Error>)
    -> Result<(), Error>;
}

/// A description of a planned run's effect on a table, and any warnings.
pub(crate) type TableCheck = Result<(String, Vec<String>), Error>;

/// A dataset as a command presents it to a follower.
#[derive(Debug, Clone, Copy)]
pub(crate) struct DatasetHead<'a> {
    pub(crate) place: &'a DatasetLocation,
    /// The newest run that the command has seen.
    pub(crate) newest: Option<&'a Manifest>,
    pub(crate) access: Access,
}

impl<'a> DatasetHead<'a> {
    pub(crate) const fn new(
        place: &'a DatasetLocation,
        newest: Option<&'a Manifest>,
        access: Access,
    ) -> Self {
        Self {
            place,
            newest,
            access,
        }
    }

    /// Returns the Iceberg table that owns the dataset's files; `None` for a plain dataset.
    pub(crate) fn pin(self) -> Option<&'a TablePin> {
        self.newest.and_then(|run| run.table.as_ref())
    }
}

/// A run that is being planned.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Planning<'a> {
    pub(crate) at: DatasetHead<'a>,
    pub(crate) dataset: Uuid,
    /// `None` if the plan is never executed.
    pub(crate) staging: Option<&'a StagingLayout>,
    pub(crate) has_work: bool,
}

/// The things that a command may do to a table.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Access {
    Read,
    Write,
    /// It also follows a rewind whose rows cannot all be found, and leaves those to the user.
    AcceptUntraceable,
    /// It also accepts rewound rows that cannot be found, a rollback or a replacement, and the loss of a merged file.
    Accept,
}

impl Access {
    /// Returns `other` if `condition` holds.
    pub(crate) const fn or_if(self, condition: bool, other: Self) -> Self {
        if condition { other } else { self }
    }
}

/// The state of a job's tables after a load.
#[derive(Debug, Clone, Default, Serialize)]
#[non_exhaustive]
pub struct TableUpdates {
    /// The changes to the Hive table.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hive: Option<hive::Registered>,
    /// The state of the Iceberg table.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub iceberg: Option<iceberg::Followed>,
    /// The state of the current-state table.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub current: Option<iceberg::Followed>,
}
