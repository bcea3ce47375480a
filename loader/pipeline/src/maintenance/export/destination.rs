//! Finds a dataset's export from its job and its stored settings, and refuses one that does not fit.

use loader_dataset::commit::latest::latest_if_any;
use loader_dataset::commit::staging::Staging;
use loader_dataset::exports::{self, Export, ExportSettings};
use loader_dataset::layout::{Layout, RunNumber};
use loader_dataset::manifest::{FileFormat, Manifest, RunRef};
use loader_dataset::plan::Plan;
use loader_rows::identity::can_identify;
use loader_store::StorePath;

use super::start;
use crate::dataset::OpenDataset;
use crate::error::{Error, config, internal, refused, require_no_problems};
use crate::followers::hive::ExportTable;
use crate::job::placeholders::{name_in, placeholder};
use crate::job::{ExportConfig, TimePattern};
use crate::now_ms;

/// The place and the settings of one dataset's export.
#[derive(Debug)]
pub(super) struct Destination {
    /// The job's settings, or else the stored ones. They have no placeholder for a topic.
    pub(super) config: ExportConfig,
    pub(super) root: StorePath,
    pub(super) pattern: TimePattern,
    pub(super) stored: Option<ExportSettings>,
}

impl Destination {
    /// Returns `None` if neither the job nor the dataset has an export.
    pub(super) async fn of(dataset: &OpenDataset) -> Result<Option<Self>, Error> {
        let place = &dataset.place;
        let job = dataset.session.job();
        let stored = ExportSettings::read(place).await?;

        let own = match (&job.export, &stored) {
            (Some(export), _) => match placeholder(job).zip(name_in(job, &place.uri())) {
                Some((placeholder, name)) => export.for_name(placeholder, name.as_str()),
                None => export.clone(),
            },
            (None, Some(stored)) => {
                serde_json::from_value(stored.config.clone()).map_err(|error| {
                    Error::Inconsistent {
                        path: place.layout.export(),
                        problem: error.to_string(),
                    }
                })?
            }
            (None, None) => return Ok(None),
        };
        let (root, pattern) = own
            .split()
            .map_err(|why| config(format!("`export.path` {why}")))?;

        // A stored path may be relative to the working directory of the command that has stored it.
        let stored_root = stored
            .as_ref()
            .map(|stored| stored.root_path(place))
            .transpose()?;
        let root = match stored_root.clone().filter(|_| job.export.is_none()) {
            Some(root) => root,
            None => locate(dataset, root).await?,
        };
        if let Some(former) = stored_root.filter(|former| *former != root) {
            return Err(refused(
                format!(
                    "the dataset is exported to {}, but `export.path` now leads to {}",
                    place.store.uri(&former),
                    place.store.uri(&root)
                ),
                "change it back, or run `logferry export JOB --forget`; a new export gets only the runs that are not pruned, and erasures no longer reach the old one",
            ));
        }

        Ok(Some(Self {
            config: own,
            root,
            pattern,
            stored,
        }))
    }

    pub(super) async fn require(dataset: &OpenDataset) -> Result<Self, Error> {
        Self::of(dataset).await?.ok_or_else(|| {
            refused(
                "the job has no `[export]`",
                "add that table with a `path`; `logferry docs hourly-directories` has an example",
            )
        })
    }

    /// Returns true if the dataset has stored exactly these settings.
    pub(super) fn is_stored(&self) -> bool {
        let own = serde_json::to_value(&self.config).ok();
        self.stored
            .as_ref()
            .is_some_and(|stored| Some(&stored.config) == own.as_ref())
    }

    /// Opens the export, unless this would be its first step.
    pub(super) async fn existing<'a>(
        &self,
        dataset: &'a OpenDataset,
    ) -> Result<Option<Export<'a>>, Error> {
        let export = match &self.stored {
            Some(stored) => Some(Export::with_settings(&dataset.place, stored).await?),
            None => Export::at(&dataset.place, self.root.clone()).await?,
        };

        match export {
            Some(export) if export.head.pattern != self.pattern.as_str() => Err(refused(
                format!(
                    "{} has the directories `{}`, but `export.path` now ends in `{}`",
                    export.uri(),
                    export.head.pattern,
                    self.pattern.as_str()
                ),
                "change it back; other directories need another root, and then `logferry export JOB --forget`",
            )),
            export => Ok(export),
        }
    }

    /// Opens or creates the export, and stores the settings in the dataset, so that all commands honour them.
    pub(super) async fn attach<'a>(
        &self,
        dataset: &'a OpenDataset,
        staging: &Staging,
    ) -> Result<Export<'a>, Error> {
        let place = &dataset.place;
        let export = match self.existing(dataset).await? {
            Some(export) if self.stored.is_none() => take_up_again(dataset, export).await?,
            Some(export) => export,
            None => {
                self.require_usable(dataset, staging.paths().directory())
                    .await?;
                let whole_from_ms = start::whole_from_ms(dataset, self).await?;
                Export::claim(
                    place,
                    staging,
                    self.root.clone(),
                    self.pattern.as_str(),
                    whole_from_ms,
                )
                .await?
            }
        };

        if !self.is_stored() {
            let settings = ExportSettings {
                root: self.root.to_string(),
                config: serde_json::to_value(&self.config)
                    .map_err(|error| internal("cannot store `[export]`", error))?,
                since_ms: self
                    .stored
                    .as_ref()
                    .map_or_else(now_ms, |stored| stored.since_ms),
            };
            settings.write(place, staging).await?;
        }
        Ok(export)
    }

    /// Fails unless files can be renamed from a directory `inside` the dataset to the root, and no dataset lies there.
    async fn require_usable(&self, dataset: &OpenDataset, inside: &StorePath) -> Result<(), Error> {
        let store = &dataset.place.store;
        for above in std::iter::successors(Some(self.root.clone()), StorePath::parent) {
            // A directory that this user may not examine is no dataset of theirs.
            if matches!(
                store.stat(&Layout::new(above.clone()).dataset()).await,
                Ok(Some(_))
            ) {
                return Err(refused(
                    format!(
                        "`export.path` lies inside the dataset {}",
                        store.uri(&above)
                    ),
                    "choose a directory of its own",
                ));
            }
        }
        Ok(exports::probe(&dataset.place, inside, &self.root).await?)
    }

    /// Fails unless the rows of a dataset with this newest run can be exported.
    pub(super) fn require_fit(&self, run: &Manifest) -> Result<(), Error> {
        let mut problems = self.config.grouping_problems(&self.pattern, &run.grouping);
        if run.table.is_some() {
            problems.push(
                "`[export]` needs a plain dataset, but this one belongs to an Iceberg table"
                    .to_owned(),
            );
        }
        if run
            .partitions
            .iter()
            .any(|state| state.key.cluster_id != run.cluster_id)
        {
            problems.push(
                "`[export]` needs complete hours, which a dataset from several clusters never has; mirror them into one cluster, and load that"
                    .to_owned(),
            );
        }

        for id in &self.config.unique_by {
            match can_identify(&run.schema, id) {
                Some(true) => {}
                Some(false) => problems.push(format!("`export.unique_by` names `{id}`, which has several values; name a field inside it")),
                None => problems.push(format!("`export.unique_by` names `{id}`, which is no column; `logferry schema JOB` lists them")),
            }
        }
        require_no_problems(problems)
    }

    /// Returns the Hive table that the settings ask for, with the columns of a run.
    pub(super) fn table(
        &self,
        dataset: &OpenDataset,
        run: &Manifest,
    ) -> Result<Option<ExportTable>, Error> {
        let root = dataset.place.store.uri(&self.root);
        let table =
            |hive| ExportTable::new(dataset.session.job(), hive, (root, &self.pattern), run);
        self.config.hive.as_ref().map(table).transpose()
    }
}

/// Prepares an export that the dataset has forgotten. No prune since then has raised its floor.
async fn take_up_again<'a>(dataset: &OpenDataset, export: Export<'a>) -> Result<Export<'a>, Error> {
    let Some(last) = export.last_done().await? else {
        return Ok(export);
    };

    let snapshot = dataset.snapshot().await?;
    if snapshot.runs.pruned() > 0 || snapshot.removals.prunes() > 0 {
        export.raise_floor(last.run.number).await?;
    }
    tracing::warn!(
        "the dataset takes up its export {} again; repeat the erasures that were made with a job that did not name it",
        export.uri()
    );
    Ok(export)
}

/// Returns the path of a root in the dataset's store.
async fn locate(dataset: &OpenDataset, location: &str) -> Result<StorePath, Error> {
    let place = &dataset.place;
    let (store, root) = dataset.session.stores().open(location).await?;
    if store.describe() != place.store.describe() {
        return Err(refused(
            format!(
                "`export.path` is on {}, but the dataset is on {}",
                store.describe(),
                place.store.describe()
            ),
            "choose a directory in the dataset's file system, because an export publishes its files by renaming them",
        ));
    }

    let own = place.layout.root();
    if root.starts_with(own) || own.starts_with(&root) {
        return Err(refused(
            format!(
                "the export {} and the dataset {} lie inside each other, so readers would see each row twice",
                store.uri(&root),
                place.uri()
            ),
            "choose a directory beside the dataset",
        ));
    }
    Ok(root)
}

/// The findings of [`check`].
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct ExportCheck {
    /// The things that work.
    pub passed: Vec<String>,
    /// The reasons for which Hive may be unable to read the files.
    pub warnings: Vec<String>,
}

/// Tries the export that would follow a planned load, and leaves nothing behind. `inside` is a directory of the dataset, or the
/// one in which it would be created.
///
/// # Errors
/// Those with which the export would begin.
pub async fn check(
    dataset: &OpenDataset,
    plan: &Plan,
    inside: &StorePath,
) -> Result<ExportCheck, Error> {
    let Some(destination) = Destination::of(dataset).await? else {
        return Ok(ExportCheck::default());
    };

    // The next run has the plan's columns, and otherwise resembles the newest one.
    let first = RunRef {
        number: RunNumber(1),
        uuid: uuid::Uuid::nil(),
    };
    let newest = latest_if_any(&dataset.place).await?;
    let mut run =
        newest.unwrap_or_else(|| Manifest::new(first, plan.schema.clone(), plan.grouping.clone()));
    run.schema.clone_from(&plan.schema);
    run.grouping.clone_from(&plan.grouping);
    run.file_format = plan
        .avro_files
        .map_or(FileFormat::Parquet, |_| FileFormat::Avro);
    destination.require_fit(&run)?;

    if let Some(export) = destination.existing(dataset).await? {
        export.last_done().await?;
    }
    destination.require_usable(dataset, inside).await?;

    let root = dataset.place.store.uri(&destination.root);
    let mut found = ExportCheck::default();
    found
        .passed
        .push(format!("a rename leads from the dataset to {root}"));
    if let Some(table) = destination.table(dataset, &run)? {
        let (change, warnings) = table.check(dataset.session.job(), &run).await?;
        found.passed.push(change);
        found.warnings = warnings;
    }
    Ok(found)
}
