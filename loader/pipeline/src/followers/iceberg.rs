//! Keeps an Iceberg table in step with a dataset: it gains whole runs, in order, together with its position.
//!
//! ```text
//! context ─► follower: read the table, check its identity and position, decide, commit, and read again
//!               ├─ columns: before planning       ├─ catch_up ─► rewound
//!               ├─ lost_runs                      ├─ rollback ─► rewound
//!               └─ rewrite ─► rows ─► run_column  └─ contents: for queries
//! ```
//! docs/internals/table-protocol.md has the rules. This module is internal to logferry and may change in any release.

mod catch_up;
pub(crate) mod checksums;
mod columns;
mod contents;
mod context;
pub(crate) mod followed_erasures;
mod followed_rewinds;
pub(crate) mod follower;
pub(crate) mod identity;
pub(crate) mod lost_runs;
mod partitions;
pub(crate) mod position;
pub(crate) mod rewound;
pub(crate) mod rewrite;
mod rollback;
pub(crate) mod rows;
pub(crate) mod run_column;

use futures::future::BoxFuture;
use loader_dataset::DatasetLocation;
use loader_dataset::commit::latest::latest_if_any;
use loader_dataset::layout::RunNumber;
use loader_dataset::manifest::Manifest;
use serde::Serialize;

pub use self::columns::check;
pub(crate) use self::columns::{TablePlanning, planned_pin};
pub use self::contents::{TableContents, TableEntry, contents};
pub use self::context::IcebergContext;
use self::follower::Access;
pub use self::rows::TableFile;
use crate::error::Error;

/// The state of a table after [`follow`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Followed {
    /// The table.
    pub table: String,
    /// The last run that it has.
    pub run: RunNumber,
}

/// Adds all published runs to the dataset's table. `published` is a run that the caller has just published. Returns `None`
/// for a plain dataset. It can be cancelled at any point, repeated, and run concurrently.
pub fn follow<'a>(
    context: &'a IcebergContext,
    place: &'a DatasetLocation,
    published: Option<&'a Manifest>,
) -> BoxFuture<'a, Result<Option<Followed>, Error>> {
    follow_with(context, place, published, Access::Write)
}

/// Follows a rewind, and leaves the rewound rows that cannot be found to the user (`--accept-table`).
pub fn follow_untraceable<'a>(
    context: &'a IcebergContext,
    place: &'a DatasetLocation,
) -> BoxFuture<'a, Result<Option<Followed>, Error>> {
    follow_with(context, place, None, Access::AcceptUntraceable)
}

fn follow_with<'a>(
    context: &'a IcebergContext,
    place: &'a DatasetLocation,
    published: Option<&'a Manifest>,
    access: Access,
) -> BoxFuture<'a, Result<Option<Followed>, Error>> {
    Box::pin(async move {
        let newest = match published {
            Some(run) => Some(run.clone()),
            None => latest_if_any(place).await?,
        };
        let Some(follower) = context.follower(place, newest.as_ref(), access).await? else {
            return Ok(None);
        };
        let state = follower.catch_up().await?;
        Ok(Some(Followed {
            table: follower.name(),
            run: state.position.run,
        }))
    })
}
