//! The paths inside a dataset, and the naming of runs.
//!
//! ```text
//! <dataset>/.logferry/{dataset.json, last, staging/<uuid>/…, trash/…, complete/…}
//! <dataset>/run=000042/{dt=…/hour=…/part-….parquet, _rejected/…, _manifest.json, _SUCCESS}
//! ```

use std::sync::Arc;

use loader_store::{Store, StorePath};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// Directory of a task's winning attempt.
pub const DONE: &str = "done";
/// The key that proves a staging area in a bucket.
pub(crate) const ALIVE: &str = "alive";

/// Name of the manifest inside a run.
pub const MANIFEST: &str = "_manifest.json";
/// Marker that Hadoop tools look for; empty.
pub const SUCCESS: &str = "_SUCCESS";
/// Marks a pruned run. Written before any data is deleted.
pub const PRUNED: &str = "_pruned.json";
/// Marks a rewound run. Written before any data is deleted.
pub const REWOUND: &str = "_rewound.json";
/// The files that stay in a run whose data is deleted.
pub const DOCUMENTS: [&str; 4] = [MANIFEST, SUCCESS, PRUNED, REWOUND];
/// The directory of a run's rejected records.
pub const REJECTED: &str = "_rejected";
/// The directory of a run's files that belong to an Iceberg table, which alone may delete them.
pub const TABLE: &str = "_table";

const YARN: &str = "yarn-";

/// Number of a published run; the first is 1.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(transparent)]
pub struct RunNumber(pub u64);

impl RunNumber {
    /// The number after this one.
    #[must_use]
    pub const fn next(self) -> Self {
        Self(self.0 + 1)
    }

    /// `run=000042`
    #[must_use]
    pub fn directory(self) -> String {
        format!("run={self}")
    }

    /// Parses `run=000042`. Accepts only the exact format of [`RunNumber::directory`].
    #[must_use]
    pub fn from_directory(name: &str) -> Option<Self> {
        let number = Self(name.strip_prefix("run=")?.parse().ok()?);
        (number.0 > 0 && number.directory() == name).then_some(number)
    }
}

impl std::fmt::Display for RunNumber {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:06}", self.0)
    }
}

/// The location of a dataset: its store and its paths.
#[derive(Debug, Clone)]
pub struct DatasetLocation {
    /// The store that holds the dataset.
    pub store: Arc<dyn Store>,
    /// The paths in that store.
    pub layout: Layout,
}

impl DatasetLocation {
    /// Returns the dataset's URI.
    #[must_use]
    pub fn uri(&self) -> String {
        self.store.uri(self.layout.root())
    }

    /// Returns true if the dataset lies in object storage.
    #[must_use]
    pub fn is_in_bucket(&self) -> bool {
        self.store.as_bucket().is_some()
    }

    /// Returns the end of the command line of a task on another machine, which has no job file.
    #[doc(hidden)]
    pub async fn task_arguments(&self) -> Result<String, crate::Error> {
        let Some(bucket) = self.store.as_bucket() else {
            return Ok(String::new());
        };
        Ok(format!(
            " --s3 '{}'",
            bucket.settings(self.layout.root()).await?
        ))
    }

    /// Returns the path that exists exactly while a run has its name.
    #[doc(hidden)]
    #[must_use]
    pub fn proof_of_run(&self, number: RunNumber) -> StorePath {
        if self.is_in_bucket() {
            self.layout.manifest(number)
        } else {
            self.layout.run(number)
        }
    }

    /// The same for a staging directory.
    #[doc(hidden)]
    #[must_use]
    pub fn proof_of_staging(&self, staging: &StagingLayout) -> StorePath {
        if self.is_in_bucket() {
            staging.directory.join(ALIVE)
        } else {
            staging.directory.clone()
        }
    }
}

/// The paths of one dataset.
#[derive(Debug, Clone)]
pub struct Layout {
    root: StorePath,
}

impl Layout {
    /// The layout below a dataset's root directory.
    #[must_use]
    pub const fn new(root: StorePath) -> Self {
        Self { root }
    }

    /// `<dataset>`
    #[must_use]
    pub const fn root(&self) -> &StorePath {
        &self.root
    }

    /// `<dataset>/.logferry`
    #[must_use]
    pub fn hidden(&self) -> StorePath {
        self.root.join(".logferry")
    }

    /// `<dataset>/.logferry/dataset.json`
    #[must_use]
    pub fn dataset(&self) -> StorePath {
        self.hidden().join("dataset.json")
    }

    /// `<dataset>/.logferry/backup.json`: the settings of the topics, and the offsets of their groups
    #[must_use]
    pub fn topic_states(&self) -> StorePath {
        self.hidden().join("backup.json")
    }

    /// `<dataset>/.logferry/conversion.json`: the dataset from which this one is converted
    #[must_use]
    pub fn conversion(&self) -> StorePath {
        self.hidden().join("conversion.json")
    }

    /// `<dataset>/.logferry/export.json`: the settings of the dataset's export
    #[must_use]
    pub fn export(&self) -> StorePath {
        self.hidden().join("export.json")
    }

    /// `<dataset>/.logferry/export-floors`: the steps of that export which can no longer be undone
    #[must_use]
    pub fn export_floors(&self) -> StorePath {
        self.hidden().join("export-floors")
    }

    /// `<dataset>/.logferry/last`
    #[must_use]
    pub fn last(&self) -> StorePath {
        self.hidden().join("last")
    }

    /// `<dataset>/.logferry/failed`
    #[must_use]
    pub fn failed(&self) -> StorePath {
        self.hidden().join("failed")
    }

    /// `<dataset>/.logferry/looked`
    #[must_use]
    pub fn looked(&self) -> StorePath {
        self.hidden().join("looked")
    }

    /// `<dataset>/.logferry/hive`
    #[must_use]
    pub fn hive(&self) -> StorePath {
        self.hidden().join("hive")
    }

    /// `<dataset>/.logferry/followed`: the last run that the dataset's table is known to have
    #[must_use]
    pub fn followed(&self) -> StorePath {
        self.hidden().join("followed")
    }

    /// `<dataset>/.logferry/table.json`: the catalog and the snapshot of logferry's last commit to the table
    #[must_use]
    pub fn last_commit(&self) -> StorePath {
        self.hidden().join("table.json")
    }

    /// `<dataset>/.logferry/maintained`: the time of the table's last maintenance
    #[must_use]
    pub fn maintained(&self) -> StorePath {
        self.hidden().join("maintained")
    }

    /// `<dataset>/.logferry/maintained-run`: the newest run at the table's last maintenance of any kind
    #[must_use]
    pub fn maintained_run(&self) -> StorePath {
        self.hidden().join("maintained-run")
    }

    /// `<dataset>/.logferry/packs`: the manifests of a table's old runs
    #[must_use]
    pub fn packs(&self) -> StorePath {
        self.hidden().join("packs")
    }

    /// `<dataset>/.logferry/summary.json`: sums over the runs of a table, for queries
    #[must_use]
    pub fn summary(&self) -> StorePath {
        self.hidden().join("summary.json")
    }

    /// `<dataset>/.logferry/swept.json`: the files that the last sweep has left in the runs of a table
    #[must_use]
    pub fn swept(&self) -> StorePath {
        self.hidden().join("swept.json")
    }

    /// `<dataset>/.logferry/expired`: lists of files that expired snapshots have reached
    #[must_use]
    pub fn expired(&self) -> StorePath {
        self.hidden().join("expired")
    }

    /// The same for its current-state table.
    #[must_use]
    pub fn expired_of_current(&self) -> StorePath {
        self.hidden().join("expired-current")
    }

    /// The default location of its current-state table.
    #[must_use]
    pub fn current(&self) -> StorePath {
        self.root.join("_current")
    }

    /// `<dataset>/.logferry/removals`: the records of erasures, and of prunes by date
    #[must_use]
    pub fn removals(&self) -> StorePath {
        self.hidden().join("removals")
    }

    /// `<dataset>/.logferry/rewrites`: the files that `logferry fix` has prepared
    #[must_use]
    pub fn rewrites(&self) -> StorePath {
        self.hidden().join("rewrites")
    }

    /// `<dataset>/.logferry/rejected`: the rejected records of a dataset in a bucket, by run
    #[must_use]
    pub fn rejected(&self) -> StorePath {
        self.hidden().join("rejected")
    }

    /// `<dataset>/_iceberg`: the usual location of the dataset's table
    #[must_use]
    pub fn iceberg(&self) -> StorePath {
        self.root.join("_iceberg")
    }

    /// `<dataset>/.logferry/yarn-<uuid>`: the input and output of a run's MapReduce job. Hadoop creates missing
    /// parents, so inside staging it would break the fence.
    #[must_use]
    pub fn yarn(&self, staging: &StagingLayout) -> StorePath {
        self.hidden()
            .join(&format!("{YARN}{}", staging.directory.name()))
    }

    /// Returns the staging directory that a `yarn-<uuid>` directory serves.
    #[must_use]
    pub fn staging_of_yarn(&self, name: &str) -> Option<StagingLayout> {
        Some(self.staging(name.strip_prefix(YARN)?.parse().ok()?))
    }

    /// `<dataset>/.logferry/staging`
    #[must_use]
    pub fn all_staging(&self) -> StorePath {
        self.hidden().join("staging")
    }

    /// `<dataset>/.logferry/staging/<uuid>`
    #[must_use]
    pub fn staging(&self, run: Uuid) -> StagingLayout {
        StagingLayout {
            directory: self.all_staging().join(&run.to_string()),
        }
    }

    /// `<dataset>/.logferry/trash`
    #[must_use]
    pub fn trash(&self) -> StorePath {
        self.hidden().join("trash")
    }

    /// `<dataset>/.logferry/ready`: a flag for each complete hour and day
    #[must_use]
    pub fn ready(&self) -> StorePath {
        self.hidden().join("ready")
    }

    /// `<dataset>/.logferry/complete`
    #[must_use]
    pub fn complete(&self) -> StorePath {
        self.hidden().join("complete")
    }

    /// The directory of the schemas that registries have supplied.
    #[must_use]
    pub fn schemas(&self) -> StorePath {
        self.hidden().join("schemas")
    }

    /// `<dataset>/run=000042`
    #[must_use]
    pub fn run(&self, number: RunNumber) -> StorePath {
        self.root.join(&number.directory())
    }

    /// `<dataset>/run=000042/_manifest.json`
    #[must_use]
    pub fn manifest(&self, number: RunNumber) -> StorePath {
        self.run(number).join(MANIFEST)
    }
}

/// The paths below one staging directory.
#[derive(Debug, Clone)]
pub struct StagingLayout {
    directory: StorePath,
}

impl StagingLayout {
    /// A staging directory that is known by its path (`load task --plan`).
    #[must_use]
    pub const fn at(directory: StorePath) -> Self {
        Self { directory }
    }

    /// `staging/<uuid>`
    #[must_use]
    pub const fn directory(&self) -> &StorePath {
        &self.directory
    }

    /// `staging/<uuid>/lease`
    #[must_use]
    pub fn lease(&self) -> StorePath {
        self.directory.join("lease")
    }

    /// `staging/<uuid>/plan.json`
    #[must_use]
    pub fn plan(&self) -> StorePath {
        self.directory.join("plan.json")
    }

    /// `staging/<uuid>/failures`: the reasons of attempts that failed on other machines
    #[must_use]
    pub fn failures(&self) -> StorePath {
        self.directory.join("failures")
    }

    /// `staging/<uuid>/accepts-expiry`: exists if tasks in other processes may pass over offsets that retention deletes
    #[must_use]
    pub fn accepts_expiry(&self) -> StorePath {
        self.directory.join("accepts-expiry")
    }

    /// `staging/<uuid>/repairing`: exists if loads should wait for this command
    pub(crate) fn repairing(&self) -> StorePath {
        self.directory.join("repairing")
    }

    /// `staging/<uuid>/tasks`
    #[must_use]
    pub fn tasks(&self) -> StorePath {
        self.directory.join("tasks")
    }

    /// `staging/<uuid>/tasks/<task>`
    #[must_use]
    pub fn task(&self, task: u32) -> StorePath {
        self.tasks().join(&format!("{task:05}"))
    }

    /// `staging/<uuid>/tasks/<task>/<attempt uuid>`
    #[must_use]
    pub fn attempt(&self, task: u32, attempt: Uuid) -> StorePath {
        self.task(task).join(&attempt.to_string())
    }

    /// `staging/<uuid>/tasks/<task>/done`: the winning attempt
    #[must_use]
    pub fn done(&self, task: u32) -> StorePath {
        self.task(task).join(DONE)
    }

    /// `staging/<uuid>/out-000042`: the run being assembled
    #[must_use]
    pub fn out(&self, number: RunNumber) -> StorePath {
        self.directory.join(&format!("out-{number}"))
    }

    /// Parses the name of an `out-…` directory.
    #[must_use]
    pub fn out_number(name: &str) -> Option<RunNumber> {
        let number = RunNumber(name.strip_prefix("out-")?.parse().ok()?);
        (format!("out-{number}") == name).then_some(number)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn run_directories_are_spelled_one_way_only() {
        assert_eq!(RunNumber(42).directory(), "run=000042");
        assert_eq!(RunNumber::from_directory("run=000042"), Some(RunNumber(42)));
        assert_eq!(
            RunNumber::from_directory("run=1234567"),
            Some(RunNumber(1_234_567))
        );
        for wrong in [
            "run=42",
            "run=0000042",
            "run=000000",
            "run=+00042",
            "run=",
            "run=00004x",
            "Run=000042",
        ] {
            assert_eq!(RunNumber::from_directory(wrong), None, "{wrong}");
        }
    }
}
