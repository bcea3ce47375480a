//! Keeps a Hive table in step with a dataset: it shows each published run wholly or not at all.
//!
//! ```text
//! manifests ─► definition (columns, keys) ─► create or extend the table
//!           └► per run: one call adds its partitions; one call drops them before its data is deleted
//! ```
//! The manifests are authoritative, and [`register`] repairs the table from them, whatever happened before. Partitions
//! are added only for published runs, because the Metastore creates a missing directory, which would block loads.

mod avro_schema;
mod columns;
pub mod ddl;
pub(crate) mod evolution;
mod export_table;
mod hive3;
mod shape;

use std::collections::{BTreeMap, BTreeSet};

use async_trait::async_trait;
use futures::future::BoxFuture;
use loader_dataset::commit::latest::{latest_if_any, read_manifest};
use loader_dataset::commit::prune::{Catalog, PruneOptions, PruneReport, prune_listed};
use loader_dataset::commit::run_removal::{self, is_removed};
use loader_dataset::history::{RunState, Runs};
use loader_dataset::layout::RunNumber;
use loader_dataset::manifest::Manifest;
use loader_dataset::plan::Plan;
use loader_dataset::removals::Removals;
use loader_dataset::{DatasetLocation, failpoint};
use loader_hive::{Metastore, Partition, Table, partition_values};
use serde::{Deserialize, Serialize};

pub(crate) use self::export_table::{ExportPartitions, ExportTable};
pub use self::shape::Shape;
use self::shape::is_same_location;
use super::{DatasetHead, Follower, Planning, TableCheck, TableUpdates};
use crate::advisory;
use crate::error::{Error, chain, refused};
use crate::job::JobConfig;

/// A job, and the client of its Metastore if it has one.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub struct HiveContext<'a> {
    pub(crate) job: &'a JobConfig,
    pub(crate) metastore: Option<&'a Metastore>,
}

#[async_trait]
impl Follower for HiveContext<'_> {
    fn kind(&self) -> &'static str {
        "Hive"
    }

    async fn check(&self, at: DatasetHead<'_>, plan: &Plan) -> TableCheck {
        let shape = Shape::of_plan(self.job, at.place, plan)?;
        let change = shape.check(*self).await?.unwrap_or_default();
        Ok((change, shape.hive3_warnings(*self).await?))
    }

    async fn prepare(&self, _: Planning<'_>, plan: &mut Plan) -> Result<(), Error> {
        hive3::refuse_for_hive_4(*self, &plan.schema).await
    }

    async fn catch_up(&self, at: DatasetHead<'_>, updates: &mut TableUpdates) -> Result<(), Error> {
        updates.hive = register(*self, at.place).await?;
        Ok(())
    }

    async fn before_removal(&self, at: DatasetHead<'_>, runs: &[RunNumber]) -> Result<(), Error> {
        if let Some(mut table) = RegisteredRuns::of_existing(*self, at.place, at.newest).await? {
            for run in runs.iter().rev() {
                table.hide(*run).await?;
            }
        }
        Ok(())
    }

    async fn after_rewind(
        &self,
        at: DatasetHead<'_>,
        failure: Option<&Error>,
    ) -> Result<(), Error> {
        // A failed rewind may have hidden runs that stay, and a load may have shown runs that went.
        if !matches!(failure, Some(Error::Hive(_) | Error::Store(_)))
            && let (Err(error), None) = (register(*self, at.place).await, failure)
        {
            tracing::warn!("{}; the next load repairs the table", chain(&error));
        }
        Ok(())
    }
}

/// The changes that [`register`] made.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Registered {
    /// The table.
    pub table: String,
    /// The number of partitions added.
    pub added: usize,
    /// The number of partitions dropped.
    pub dropped: usize,
}

/// Creates or extends the job's table, and makes its partitions those of the published runs. Returns `None` if the
/// job has no table or the dataset no run. It can be cancelled at any point, repeated, and run concurrently.
///
/// # Errors
/// [`Error::Hive`]; [`Error::Refused`] for a table or partition of another shape; any store error.
pub fn register<'a>(
    context: HiveContext<'a>,
    place: &'a DatasetLocation,
) -> BoxFuture<'a, Result<Option<Registered>, Error>> {
    Box::pin(async move {
        let Some(metastore) = context.metastore else {
            return Ok(None);
        };
        let Some(newest) = latest_if_any(place).await? else {
            return Ok(None);
        };
        failpoint!("hive.before_register");
        let table = Shape::of_run(context.job, place, &newest)?
            .establish(metastore, place, newest.number)
            .await?;
        let mut shown = RegisteredRuns::read(metastore.clone(), table).await?;
        shown.catch_up(place, newest.number).await?;
        Ok(Some(shown.changes))
    })
}

/// Prunes a dataset. Each run leaves the job's table, if there is one, before it loses its data.
///
/// # Errors
/// Same as [`loader_dataset::commit::prune::prune`]. A run keeps its data if the Metastore does not drop its partitions.
pub fn prune<'a>(
    context: HiveContext<'a>,
    place: &'a DatasetLocation,
    options: PruneOptions,
) -> BoxFuture<'a, Result<PruneReport, Error>> {
    Box::pin(async move {
        let mut shown = None;
        if !options.dry_run && context.metastore.is_some() {
            let newest = latest_if_any(place).await?;
            shown = RegisteredRuns::of_existing(context, place, newest.as_ref()).await?;
        }
        prune_listed(place, options, shown.as_mut().map(|shown| shown as _)).await
    })
}

/// `.logferry/hive`: the result of the last comparison. It is advisory: it saves reading every manifest, and informs `status`.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct LastComparison {
    /// The newest run that was compared.
    through: u64,
    /// The number of partitions that each run had afterwards, if any.
    partitions: BTreeMap<u64, usize>,
    /// The number of prunes by date before the comparison.
    #[serde(default)]
    prunes: usize,
}

/// The count of a run that could not be registered. No table has this many, so the next load tries again.
const FAILED: usize = usize::MAX;

impl LastComparison {
    async fn read(place: &DatasetLocation) -> Option<Self> {
        advisory::read(place, &place.layout.hive()).await
    }
}

/// Returns the first run that the last comparison has not registered, without asking the Metastore. That run need not exist
/// yet. Returns `None` if no comparison is on record.
pub(crate) async fn first_unregistered(place: &DatasetLocation) -> Option<RunNumber> {
    let last = LastComparison::read(place).await?;
    let failed = last.partitions.iter().find(|(_, count)| **count == FAILED);
    Some(failed.map_or_else(
        || RunNumber(last.through).next(),
        |(run, _)| RunNumber(*run),
    ))
}

/// A table and the names of its partitions.
struct RegisteredRuns {
    metastore: Metastore,
    table: Table,
    names: BTreeMap<RunNumber, Vec<String>>,
    changes: Registered,
}

impl Catalog for RegisteredRuns {
    type Error = Error;

    fn hide(&mut self, run: RunNumber) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            if let Some(names) = self.names.remove(&run) {
                self.metastore.drop_partitions(&self.table, &names).await?;
                self.changes.dropped += names.len();
            }
            Ok(())
        })
    }
}

impl RegisteredRuns {
    /// Reads the job's table. Returns `None` unless it exists and shows this dataset.
    async fn of_existing(
        context: HiveContext<'_>,
        place: &DatasetLocation,
        newest: Option<&Manifest>,
    ) -> Result<Option<Self>, Error> {
        let Some((metastore, newest)) = context.metastore.zip(newest) else {
            return Ok(None);
        };
        let shape = Shape::of_run(context.job, place, newest)?;
        let table = metastore.table(&shape.name).await?;
        match table.filter(|table| is_same_location(&table.location(), &shape.location)) {
            Some(table) => Self::read(metastore.clone(), table).await.map(Some),
            None => Ok(None),
        }
    }

    async fn read(metastore: Metastore, table: Table) -> Result<Self, Error> {
        let mut names: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for name in metastore.partition_names(&table).await? {
            if let Some(run) = partition_values(&name)
                .first()
                .and_then(|run| run.parse().ok())
            {
                names.entry(RunNumber(run)).or_default().push(name);
            }
        }
        let changes = Registered {
            table: table.name().to_string(),
            ..Registered::default()
        };
        Ok(Self {
            metastore,
            table,
            names,
            changes,
        })
    }

    fn count(&self, run: RunNumber) -> usize {
        self.names.get(&run).map_or(0, Vec::len)
    }

    /// Compares all runs up to `newest`, whose columns the table has.
    async fn catch_up(&mut self, place: &DatasetLocation, newest: RunNumber) -> Result<(), Error> {
        let before = LastComparison::read(place).await.unwrap_or_default();
        let removals = Removals::read(place).await?;
        let (due, removed) = self.differences(place, &before, &removals).await?;
        for run in removed {
            self.remove(place, run).await?;
        }
        let mut due: Vec<_> = due.into_iter().filter(|(run, _)| *run <= newest).collect();
        // Runs that failed before go last, the smallest first, so that none of them blocks the others for good.
        let has_failed = |run: &RunNumber| before.partitions.get(&run.0) == Some(&FAILED);
        due.sort_by_key(|(run, directories)| has_failed(run).then_some(directories.len()));
        let mut failed = BTreeMap::new();
        for (run, directories) in due {
            match self.show(place, run, &directories).await {
                Err(error @ (Error::Refused { .. } | Error::Hive(_))) => {
                    drop(failed.insert(run, error));
                }
                shown => shown?,
            }
        }
        let counts = self.names.iter().map(|(run, names)| (run.0, names.len()));
        let mut partitions: BTreeMap<_, _> = counts.collect();
        partitions.extend(failed.keys().map(|run| (run.0, FAILED)));
        let after = LastComparison {
            through: newest.0,
            partitions,
            prunes: removals.prunes(),
        };
        let text = advisory::encode(&after);
        if after != before
            && let Err(error) = place.store.replace(&place.layout.hive(), text.into()).await
        {
            tracing::warn!(%error, "cannot record the state of the Hive table");
        }
        failed.into_values().next().map_or(Ok(()), Err)
    }

    /// Returns the published runs that may lack partitions, with their directories, and the removed runs that
    /// still have some.
    async fn differences(
        &self,
        place: &DatasetLocation,
        before: &LastComparison,
        removals: &Removals,
    ) -> Result<(RunDirectories, Vec<RunNumber>), Error> {
        // A prune by date takes directories out of runs that were compared before.
        let is_current = before.prunes == removals.prunes();
        let through = RunNumber(if is_current { before.through } else { 0 });
        let (mut due, mut removed) = (RunDirectories::new(), Vec::new());
        let mut runs = Runs::of(place).await?;
        while !runs.are_all_pruned()
            && let Some((manifest, state)) = runs.next_after(through).await?
        {
            match state {
                RunState::Published => {
                    drop(due.insert(manifest.number, directories(&manifest, removals)));
                }
                RunState::Pruned | RunState::Rewound => removed.push(manifest.number),
            }
        }
        for &run in runs.unread() {
            let is_settled = self.count(run) == before.partitions.get(&run.0).copied().unwrap_or(0);
            if runs.is_removed(run) || (!is_settled && is_removed(place, run).await?) {
                removed.push(run);
            } else if !is_settled {
                due.insert(
                    run,
                    directories(&read_manifest(place, run).await?, removals),
                );
            }
        }
        removed.retain(|run| self.count(*run) > 0);
        Ok((due, removed))
    }

    /// Drops a run's partitions that were pruned by date, and adds the missing ones in one call.
    async fn show(
        &mut self,
        place: &DatasetLocation,
        run: RunNumber,
        directories: &Directories,
    ) -> Result<(), Error> {
        let root = place.uri();
        let (mut missing, mut pruned) = (BTreeMap::new(), BTreeSet::new());
        for (name, has_files) in directories {
            match has_files {
                true => drop(missing.insert(partition_values(name), name)),
                false => drop(pruned.insert(partition_values(name))),
            }
        }
        if let Some(names) = self.names.get_mut(&run) {
            let is_pruned = |name: &String| pruned.contains(&partition_values(name));
            let mut gone = names.clone();
            gone.retain(is_pruned);
            if !gone.is_empty() {
                self.metastore.drop_partitions(&self.table, &gone).await?;
                names.retain(|name| !is_pruned(name));
                self.changes.dropped += gone.len();
            }
        }

        let names = self.names.get(&run).map_or(&[][..], Vec::as_slice);
        for found in self.metastore.partitions(&self.table, names).await? {
            let name = missing.remove(&found.values);
            if !name
                .is_some_and(|name| is_same_location(&found.location, &format!("{root}/{name}")))
            {
                return Err(refused(
                    format!(
                        "the table {} has a partition ({}) at {}, which is not a directory of {}",
                        self.table.name(),
                        found.values.join(", "),
                        found.location,
                        run.directory()
                    ),
                    "drop that partition; the next load then registers the whole run",
                ));
            }
        }
        if missing.is_empty() {
            return Ok(());
        }
        let names: Vec<String> = missing.values().map(|name| (*name).clone()).collect();
        let partition = |(values, name)| Partition {
            values,
            location: format!("{root}/{name}"),
        };
        let partitions: Vec<_> = missing.into_iter().map(partition).collect();
        failpoint!("hive.before_add");
        self.metastore
            .add_partitions(&self.table, &partitions)
            .await?;
        failpoint!("hive.added");
        self.changes.added += names.len();
        self.names.entry(run).or_default().extend(names);
        if is_removed(place, run).await? {
            self.remove(place, run).await?;
        }
        Ok(())
    }

    /// Drops the partitions of a pruned or rewound run, and the directories that the Metastore made for them.
    async fn remove(&mut self, place: &DatasetLocation, run: RunNumber) -> Result<(), Error> {
        self.hide(run).await?;
        if is_removed(place, run).await? {
            run_removal::clear_empty(place, run).await?;
        }
        Ok(())
    }
}

/// The directories of a run's rows, relative to the dataset, each with false if a prune by date has taken it. They are also
/// the names of its partitions.
type Directories = BTreeMap<String, bool>;

type RunDirectories = BTreeMap<RunNumber, Directories>;

fn directories(manifest: &Manifest, removals: &Removals) -> Directories {
    let (run, mut all) = (manifest.number.directory(), Directories::new());
    for file in manifest.data_files() {
        let name = file.path.rsplit_once('/').map_or_else(
            || run.clone(),
            |(directory, _)| format!("{run}/{directory}"),
        );
        *all.entry(name).or_default() |= !removals.is_file_pruned(manifest, file);
    }
    all
}
