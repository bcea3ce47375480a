//! The Hive table of an export. It has no key for the run, and it never loses a partition.

use std::collections::BTreeMap;

use loader_dataset::DatasetLocation;
use loader_dataset::manifest::Manifest;
use loader_hive::{Metastore, Partition, Table, partition_values};

use super::shape::is_same_location;
use super::{HiveContext, Shape, hive3};
use crate::error::{Error, config, refused};
use crate::followers::TableCheck;
use crate::job::clients::metastore_at;
use crate::job::{HiveConfig, JobConfig, TimePattern};

/// The partitions that one call adds.
const PARTITIONS_PER_CALL: usize = 100;

/// The table that an export's settings ask for.
pub(crate) struct ExportTable {
    metastore: Metastore,
    shape: Shape,
    /// The partition key of each level below the root.
    keys: Vec<Option<String>>,
}

/// That table in the Metastore.
pub(crate) struct ExportPartitions {
    wanted: ExportTable,
    table: Table,
    /// The names of its partitions by their [`comparable`] values.
    names: BTreeMap<Vec<String>, String>,
}

impl ExportTable {
    /// `run` has the newest columns.
    pub(crate) fn new(
        job: &JobConfig,
        hive: &HiveConfig,
        (root, pattern): (String, &TimePattern),
        run: &Manifest,
    ) -> Result<Self, Error> {
        let keys = pattern
            .keys()
            .map_err(|why| config(format!("`export.path` {why}")))?;
        let name = hive
            .table
            .parse()
            .map_err(|why| config(format!("the table `{}` {why}", hive.table)))?;
        Ok(Self {
            metastore: metastore_at(
                &hive.metastore,
                hive.principal.as_deref(),
                &job.hadoop,
                hive.timeout,
            ),
            shape: Shape::of_export(
                job,
                name,
                root,
                keys.iter().flatten().cloned().collect(),
                run,
            ),
            keys,
        })
    }

    /// Compares it with the Metastore, and changes nothing.
    pub(crate) async fn check(&self, job: &JobConfig, run: &Manifest) -> TableCheck {
        let context = HiveContext {
            job,
            metastore: Some(&self.metastore),
        };
        hive3::refuse_for_hive_4(context, &run.schema).await?;
        let change = self.shape.check(context).await?.unwrap_or_default();
        Ok((change, self.shape.hive3_warnings(context).await?))
    }

    /// Creates the table or gives it the missing columns, and lists its partitions.
    pub(crate) async fn establish(
        self,
        place: &DatasetLocation,
        newest: &Manifest,
    ) -> Result<ExportPartitions, Error> {
        let table = self
            .shape
            .establish(&self.metastore, place, newest.number)
            .await?;
        let names = self.metastore.partition_names(&table).await?.into_iter();
        Ok(ExportPartitions {
            names: names
                .map(|name| (comparable(partition_values(&name)), name))
                .collect(),
            wanted: self,
            table,
        })
    }
}

/// Drops leading zeros. Hive does that for a key of integers, and `5` beside `05` would show the same rows twice.
fn comparable(values: Vec<String>) -> Vec<String> {
    let plain = |value: String| {
        value
            .parse::<u64>()
            .map_or(value, |number| number.to_string())
    };
    values.into_iter().map(plain).collect()
}

impl ExportPartitions {
    fn partition(&self, directory: &str) -> Partition {
        let levels = partition_values(directory)
            .into_iter()
            .zip(&self.wanted.keys);
        Partition {
            values: levels
                .filter(|(_, key)| key.is_some())
                .map(|(value, _)| value)
                .collect(),
            location: format!("{}/{directory}", self.wanted.shape.location),
        }
    }

    fn name_of(&self, directory: &str) -> Option<&String> {
        self.names
            .get(&comparable(self.partition(directory).values))
    }

    /// Returns true if the table has the partition of a directory, which is relative to the root.
    pub(crate) fn has(&self, directory: &str) -> bool {
        self.name_of(directory).is_some()
    }

    /// Fails if the partition of one of these directories shows another, so that readers would miss its rows.
    pub(crate) async fn require_own_locations(&self, directories: &[&str]) -> Result<(), Error> {
        let names = Vec::from_iter(
            directories
                .iter()
                .filter_map(|directory| self.name_of(directory).cloned()),
        );
        let wanted = directories
            .iter()
            .map(|directory| self.partition(directory));
        let locations = BTreeMap::from_iter(
            wanted.map(|partition| (comparable(partition.values), partition.location)),
        );

        for found in self
            .wanted
            .metastore
            .partitions(&self.table, &names)
            .await?
        {
            if let Some(location) = locations.get(&comparable(found.values.clone()))
                && !is_same_location(location, &found.location)
            {
                return Err(refused(
                    format!(
                        "the table {} has its partition ({}) at {}, and not at {location}",
                        self.table.name(),
                        found.values.join(", "),
                        found.location
                    ),
                    "move that partition's files to the export's directory and drop the partition, or choose another `export.hive.table`",
                ));
            }
        }
        Ok(())
    }

    /// Adds the partitions of directories that exist, because the Metastore would create the others under its own user.
    pub(crate) async fn add(&mut self, directories: &[String]) -> Result<(), Error> {
        for some in directories.chunks(PARTITIONS_PER_CALL) {
            let partitions = Vec::from_iter(some.iter().map(|directory| self.partition(directory)));
            self.wanted
                .metastore
                .add_partitions(&self.table, &partitions)
                .await?;

            for Partition { values, .. } in partitions {
                let levels = self.wanted.keys.iter().flatten().zip(&values);
                let name = crate::joined(levels.map(|(key, value)| format!("{key}={value}")), "/");
                self.names.insert(comparable(values), name);
            }
        }
        Ok(())
    }
}
