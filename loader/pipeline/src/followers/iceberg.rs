//! Keeps an Iceberg table in step with a dataset: it gains whole runs, in order, together with its position.
//!
//! ```text
//! context ─► follower: read the table, check its identity and position, decide, commit, and read again
//!               ├─ columns: before planning       ├─ catch_up ─► rewound
//!               ├─ lost_runs                      ├─ rollback ─► rewound
//!               └─ rewrite ─► rows ─► run_column  ├─ contents: for queries
//!                                                 ├─ catch_up ─► column_rewrite ─► prepared_files
//!                                                 └─ current: one row for each key
//! ```
//! docs/internals/table-protocol.md has the rules. This module is internal to logferry and may change in any release.

mod abandoned_columns;
mod catch_up;
pub(crate) mod checksums;
pub(crate) mod column_rewrite;
mod columns;
mod contents;
mod context;
mod create;
pub(crate) mod current;
mod current_position;
pub(crate) mod file_layout;
pub(crate) mod followed_erasures;
mod followed_rewinds;
pub(crate) mod follower;
pub(crate) mod identity;
pub(crate) mod lost_runs;
pub(crate) mod names;
mod owner;
mod partitions;
pub(crate) mod position;
pub(crate) mod prepared_files;
pub(crate) mod rewound;
pub(crate) mod rewrite;
mod rollback;
pub(crate) mod rows;
pub(crate) mod run_column;

use async_trait::async_trait;
use loader_dataset::layout::RunNumber;
use loader_dataset::manifest::Manifest;
use loader_dataset::plan::Plan;
use serde::Serialize;

pub use self::contents::{TableContents, TableEntry};
pub use self::context::IcebergContext;
pub use self::current::CurrentStatus;
use self::rewound::RewoundRows;
pub use self::rows::TableFile;
pub(crate) use self::rows::read_columns;
use super::{DatasetHead, Follower, Planning, TableCheck, TableUpdates};
use crate::error::{Error, refused};
use crate::followers::Access;

/// The state of a table after a load.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Followed {
    /// The table.
    pub table: String,
    /// The last run that it has.
    pub run: RunNumber,
    /// See [`CurrentStatus::findings`].
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub findings: Vec<String>,
    /// See [`CurrentStatus::alert`].
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub alert: bool,
}

#[async_trait]
impl Follower for &IcebergContext {
    fn kind(&self) -> &'static str {
        "Iceberg"
    }

    async fn check(&self, at: DatasetHead<'_>, plan: &Plan) -> TableCheck {
        Ok((columns::check(self, at, plan).await?, Vec::new()))
    }

    async fn prepare(&self, planning: Planning<'_>, plan: &mut Plan) -> Result<(), Error> {
        plan.table = Some(columns::pin(self, planning, plan).await?);
        Ok(())
    }

    async fn catch_up(&self, at: DatasetHead<'_>, updates: &mut TableUpdates) -> Result<(), Error> {
        if let Some(follower) = self.follower(at).await? {
            let (table, run) = (follower.name(), follower.catch_up().await?.position.run);
            updates.iceberg = Some(Followed {
                table,
                run,
                findings: Vec::new(),
                alert: false,
            });
            if let Some(current) = self.current(&follower)? {
                updates.current = Some(current.catch_up(current::CurrentRequest::default()).await?);
            }
        }
        Ok(())
    }

    async fn check_rewind(&self, at: DatasetHead<'_>, manifest: &Manifest) -> Result<(), Error> {
        let follower = self
            .follower(at)
            .await?
            .filter(|_| at.access != Access::Accept);
        let (Some(follower), Some(rewind)) = (follower, &manifest.rewind) else {
            return Ok(());
        };
        let rows = RewoundRows::find(&follower, &follower.open().await?, manifest, rewind).await?;
        if let Some((run, uri)) = rows.oldest_sharing_a_lost_file(&follower).await? {
            tracing::warn!(
                "this rewind stops the table, because its missing file {uri} may also have had rows of {}",
                run.directory()
            );
        }
        if at.access != Access::Read {
            return Ok(());
        }
        rows.obstacle().map_or(Ok(()), |obstacle| {
        Err(refused(
            format!("the table may have rows of these runs that cannot be told from others: {obstacle}"),
            "if that writer has made the table's newest snapshots, roll the table back to logferry's last one; or delete the rows of these runs with that writer, then add --accept-table; nothing was changed",
        ))
    })
    }

    async fn after_rewind(
        &self,
        at: DatasetHead<'_>,
        failure: Option<&Error>,
    ) -> Result<(), Error> {
        match failure {
            Some(_) => Ok(()),
            None => self.catch_up(at, &mut TableUpdates::default()).await,
        }
    }
}
