//! The run log: the steps that finish a task, publish a run, fence a driver and discard data. Only this module knows that
//! each of them is the rename of a directory. Single files appear through [`ops::PendingFile`].

mod assemble;
mod attempt;
mod publish;
pub mod trash;

use loader_store::{Result, Store, StorePath, ops};
use uuid::Uuid;

pub use self::assemble::{Tree, assemble, list_files};
pub use self::attempt::{Attempt, finished};
pub use self::publish::{publish, publish_as};
use crate::DatasetLocation;

/// Gives a dead run's staging directory a new uuid, which invalidates all paths of its old driver.
pub(super) async fn take_over(location: &DatasetLocation, dead: &StorePath) -> Result<Uuid> {
    let run = Uuid::new_v4();
    let paths = location.layout.staging(run);
    ops::rename_idempotent(&*location.store, dead, paths.directory()).await?;
    Ok(run)
}

/// Writes, renames, reads and deletes a hidden directory, as a load does with a run.
pub async fn probe(store: &dyn Store, directory: &StorePath) -> Result<()> {
    let id = Uuid::new_v4();
    let [first, second] =
        ["a", "b"].map(|end| directory.join(&format!(".logferry-check-{id}-{end}")));
    let probed = async {
        store.mkdir(&first).await?;
        // Unlike `put`, this also checks the erasure coding policy.
        store.replace(&first.join("probe"), "probe".into()).await?;
        store.rename_no_overwrite(&first, &second).await?;
        store.read(&second.join("probe")).await
    };
    let probed = probed.await.and(store.delete(&first).await);
    probed.and(store.delete(&second).await).map(drop)
}
