//! Creates a dataset, and checks that a job is compatible with it.

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::{Place, steps};
use crate::config::JobConfig;
use crate::error::Error;
use crate::failpoint::failpoint;
use crate::partitioner::Grouping;
use crate::schema::TableSchema;
use crate::sealed::{self, Document};

/// `dataset.json`: written once, never changed.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Dataset {
    /// Unique id.
    pub uuid: Uuid,
    /// The job that created it.
    pub job: String,
    /// Cluster it was first loaded from.
    pub cluster_id: String,
    /// The layout of the runs; always `runs`.
    pub layout: String,
    /// The columns at creation. Only a published run pins columns, in its manifest.
    pub schema: TableSchema,
    /// True if the columns were inferred from records.
    pub schema_inferred: bool,
    /// The grouping at creation; pinned in the same way.
    pub grouping: Grouping,
    /// The creation time in milliseconds since the epoch.
    pub made_at_ms: i64,
}

impl Document for Dataset {
    const FORMAT: &'static str = "logferry-dataset";
    const VERSION: u32 = 3;

    fn version(&self) -> u32 {
        sealed::version_for(&self.schema, &self.grouping)
    }
}

/// The suffix of a temporary `dataset.json` that has not been renamed into place yet.
pub(super) const BESIDE: &str = "-dataset.json";

/// The only supported layout.
pub const LAYOUT: &str = "runs";

impl Dataset {
    /// Reads `dataset.json`. Returns `None` if there is no dataset.
    ///
    /// # Errors
    /// Fails if the file exists but is invalid.
    pub async fn read(place: &Place) -> Result<Option<Self>, Error> {
        sealed::read(&*place.store, &place.layout.dataset()).await
    }

    /// Fails with [`Error::NoDataset`] unless there is a dataset.
    pub(crate) async fn require(place: &Place) -> Result<Self, Error> {
        Self::read(place).await?.ok_or_else(|| Error::NoDataset {
            location: place.store.uri(place.layout.root()),
        })
    }

    /// Creates the dataset. If another driver does so first, returns that driver's dataset.
    ///
    /// # Errors
    /// Any store error. Also fails if the store's rename could overwrite or is not atomic.
    pub async fn make(self, place: &Place) -> Result<Self, Error> {
        let semantics = place.store.rename_semantics();
        if !semantics.atomic_directory_rename || !semantics.never_overwrites {
            return Err(Error::Config {
                problems: vec![format!(
                    "{} cannot rename a directory atomically without overwriting, which commits require",
                    place.store.describe()
                )],
            });
        }
        let store = &place.store;
        make_directories(place).await?;
        failpoint!("dataset.directories");
        let bytes = sealed::seal(&self)?;
        let hidden = place.layout.hidden();
        let beside = steps::write_beside(&**store, &hidden, BESIDE, &bytes).await?;
        failpoint!("dataset.beside");
        match steps::rename_ours(&**store, &beside, &place.layout.dataset()).await {
            Ok(()) => {}
            Err(loader_store::Error::AlreadyExists { .. }) => {
                steps::delete(&**store, &beside).await?;
            }
            // During a long pause, another load created the dataset and removed the temporary file.
            Err(loader_store::Error::NotFound { .. }) => {}
            Err(error) => return Err(error.into()),
        }
        // Read back the winner. After a lost response, a missing temporary file does not prove that this
        // driver won, because other loads may remove it.
        Self::read(place).await?.ok_or_else(|| Error::Inconsistent {
            path: place.layout.dataset(),
            problem: "disappeared after it was created".to_owned(),
        })
    }

    /// Lists the parts of a job that contradict `columns_now` or the grouping that the dataset was created
    /// with.
    #[must_use]
    pub fn contradictions(&self, job: &JobConfig, columns_now: &TableSchema) -> Vec<String> {
        self.contradictions_to(job, Some((columns_now, &self.grouping)))
    }

    /// Lists the parts of a job that contradict the columns and grouping that a run has pinned, if one has.
    pub(crate) fn contradictions_to(
        &self,
        job: &JobConfig,
        pins: Option<(&TableSchema, &Grouping)>,
    ) -> Vec<String> {
        let mut problems = Vec::new();
        if pins.is_some_and(|(_, grouping)| !is_same_grouping(grouping, &job.grouping)) {
            problems.push(
                "`grouping` (keys, event_time, zone) differs from the dataset's, which was fixed by its \
                 first run; use a new dataset, or start over with `logferry rewind --to 0`"
                    .to_owned(),
            );
        }
        if let (Some(declared), Some((columns, _))) = (&job.schema, pins)
            && let Err(refused) = crate::schema::check_change(columns, declared)
        {
            problems.extend(refused.0.iter().map(ToString::to_string));
        }
        if self.layout != LAYOUT {
            problems.push(format!(
                "the dataset's layout is `{}`, but this build supports `{LAYOUT}`",
                self.layout
            ));
        }
        problems
    }
}

/// Returns true if both put a row into the same directory. The time window is ignored: it only decides which
/// records are accepted, and may change with a job's backlog.
pub(crate) fn is_same_grouping(one: &Grouping, other: &Grouping) -> bool {
    (&one.keys, &one.event_time, &one.zone) == (&other.keys, &other.event_time, &other.zone)
}

/// Creates any missing working directories. A load does not depend on their earlier contents.
///
/// # Errors
/// Any store error.
pub async fn make_directories(place: &Place) -> Result<(), Error> {
    for directory in [place.layout.all_staging(), place.layout.trash()] {
        if place.store.stat(&directory).await?.is_none() {
            steps::make_all_directories(&*place.store, &directory).await?;
        }
    }
    Ok(())
}
