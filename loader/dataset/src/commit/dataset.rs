//! Creates a dataset, and reads its identity.

use loader_rows::columns::TableSchema;
use loader_rows::partitioner::Grouping;
use loader_store::ops::{self, PendingFile};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::envelope::{self, Document, Feature};
use crate::error::Error;
use crate::{DatasetLocation, failpoint};

/// `dataset.json`: written once, never changed.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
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
    const VERSION: u32 = 5;

    fn features() -> Vec<Feature<Self>> {
        vec![
            ("column-aliases", |dataset| {
                dataset.schema.has_column_aliases()
            }),
            ("current", |dataset| dataset.schema.operation),
            ("source-table", |dataset| {
                dataset.schema.source_table.is_some()
            }),
            ("connect-types", |dataset| dataset.schema.connect_types),
        ]
    }

    fn version(&self) -> u32 {
        envelope::version_for(&self.schema, &self.grouping)
    }
}

/// The suffix of a temporary `dataset.json` that has not been renamed into place yet.
pub(super) const TEMP_SUFFIX: &str = "-dataset.json";

/// The only supported layout.
pub const LAYOUT: &str = "runs";

impl Dataset {
    /// Describes a new dataset with declared columns, under a fresh uuid.
    #[must_use]
    pub fn new(
        job: &str,
        cluster_id: &str,
        schema: TableSchema,
        grouping: Grouping,
        made_at_ms: i64,
    ) -> Self {
        Self {
            uuid: Uuid::new_v4(),
            job: job.to_owned(),
            cluster_id: cluster_id.to_owned(),
            layout: LAYOUT.to_owned(),
            schema,
            schema_inferred: false,
            grouping,
            made_at_ms,
        }
    }

    /// Reads `dataset.json`. Returns `None` if there is no dataset.
    ///
    /// # Errors
    /// Fails if the file exists but is invalid.
    pub async fn read(location: &DatasetLocation) -> Result<Option<Self>, Error> {
        envelope::read(&*location.store, &location.layout.dataset()).await
    }

    /// Fails with [`Error::NoDataset`] unless there is a dataset.
    pub async fn require(location: &DatasetLocation) -> Result<Self, Error> {
        Self::read(location).await?.ok_or_else(|| Error::NoDataset {
            location: location.uri(),
        })
    }

    /// Creates the dataset. If another driver does so first, returns that driver's dataset.
    ///
    /// # Errors
    /// Any store error. Also fails if the store's rename could overwrite or is not atomic.
    pub async fn make(self, location: &DatasetLocation) -> Result<Self, Error> {
        super::run_log::require_exclusion(location).await?;
        let store = &location.store;
        make_directories(location).await?;
        failpoint!("dataset.directories");
        super::admission::require_usable(location).await?;
        let bytes = envelope::encode(&self)?;
        let hidden = location.layout.hidden();
        let file = PendingFile::write(&**store, &hidden, TEMP_SUFFIX, &bytes).await?;
        failpoint!("dataset.beside");
        match file.put_if_absent(&location.layout.dataset()).await {
            Ok(()) => {}
            Err(loader_store::Error::AlreadyExists { .. }) => {
                file.discard().await?;
            }
            // During a long pause, another load created the dataset and removed the temporary file.
            Err(loader_store::Error::NotFound { .. }) => {}
            Err(error) => return Err(error.into()),
        }
        // Read back the winner. After a lost response, a missing temporary file does not prove that this
        // driver won, because other loads may remove it.
        Self::read(location)
            .await?
            .ok_or_else(|| Error::Inconsistent {
                path: location.layout.dataset(),
                problem: "disappeared after it was created".to_owned(),
            })
    }
}

/// Returns true if both put a row into the same directory. The time window is ignored: it only decides which
/// records are accepted, and may change with a job's backlog.
pub fn is_same_grouping(one: &Grouping, other: &Grouping) -> bool {
    (&one.keys, &one.event_time, &one.zone) == (&other.keys, &other.event_time, &other.zone)
}

/// Creates any missing working directories. A load does not depend on their earlier contents.
///
/// # Errors
/// Any store error.
pub async fn make_directories(location: &DatasetLocation) -> Result<(), Error> {
    for directory in [location.layout.all_staging(), location.layout.trash()] {
        if !location.is_in_bucket() && location.store.stat(&directory).await?.is_none() {
            ops::make_all_directories(&*location.store, &directory).await?;
        }
    }
    Ok(())
}
