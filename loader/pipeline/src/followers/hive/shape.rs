//! The table that fits a dataset, and its comparison with the one in the Metastore.

use arrow_schema::SchemaRef;
use broker_client::protocol::ids::TopicName;
use futures::future::BoxFuture;
use loader_dataset::DatasetLocation;
use loader_dataset::manifest::{FileFormat, Manifest};
use loader_dataset::plan::Plan;
use loader_hive::{Column, Definition, Metastore, Storage, Table, TableName, escape};

use super::ddl::{Dialect, is_expressible, type_name};
use crate::error::Error;
use crate::job::JobConfig;
use crate::run::load::config;
use crate::run::session::Session;
use crate::run::targets::TOPIC;

/// A dataset as a table.
#[derive(Debug, Clone)]
pub struct Shape {
    pub(super) name: TableName,
    pub(super) location: String,
    pub(super) fields: SchemaRef,
    /// `run`, then the keys of the grouping. All are strings, because the paths have leading zeros.
    pub(super) keys: Vec<String>,
    pub(super) storage: Storage,
}

impl Shape {
    /// Returns the table for a published run.
    ///
    /// # Errors
    /// [`Error::Config`] if `hive.table` is not a name.
    pub fn of_run(job: &JobConfig, place: &DatasetLocation, run: &Manifest) -> Result<Self, Error> {
        Ok(Self {
            name: table_name(job, run.partitions.first().map(|state| &state.key.topic))?,
            location: place.store.uri(place.layout.root()),
            fields: run.schema.to_arrow(),
            keys: keys(run.grouping.key_names()),
            storage: if run.file_format == FileFormat::Avro {
                Storage::Avro
            } else {
                Storage::Parquet
            },
        })
    }

    /// Returns the table for a run that is only planned.
    ///
    /// # Errors
    /// Same as [`Shape::of_run`].
    pub fn of_plan(job: &JobConfig, place: &DatasetLocation, plan: &Plan) -> Result<Self, Error> {
        Ok(Self {
            name: table_name(job, plan.partitions.first().map(|planned| &planned.topic))?,
            location: place.store.uri(place.layout.root()),
            fields: plan.schema.to_arrow(),
            keys: keys(plan.grouping.key_names()),
            storage: if plan.avro_files.is_some() {
                Storage::Avro
            } else {
                Storage::Parquet
            },
        })
    }

    /// Checks, without a change, that a load can register its runs. Returns a description of the table, or `None`
    /// if the job has no Metastore.
    ///
    /// # Errors
    /// Same as [`super::register`].
    pub fn check<'a>(
        &'a self,
        session: &'a Session,
    ) -> BoxFuture<'a, Result<Option<String>, Error>> {
        Box::pin(async move {
            let Some(metastore) = session.metastore() else {
                return Ok(None);
            };
            let Some(table) = self.existing(metastore).await? else {
                self.require_database(metastore).await?;
                return Ok(Some(format!("{} will be created", self.name)));
            };
            self.changed_columns(&table)?;
            Ok(Some(format!("{} fits the dataset", self.name)))
        })
    }

    /// Reads the table, and refuses one that does not show this dataset.
    pub(super) async fn existing(&self, metastore: &Metastore) -> Result<Option<Table>, Error> {
        let Some(table) = metastore.table(&self.name).await? else {
            return Ok(None);
        };
        let spelt = |keys: &[Column]| {
            keys.iter()
                .map(|key| format!("{} {}", key.name, key.hive_type))
                .collect::<Vec<_>>()
                .join(", ")
        };
        let problem = if !is_same_location(&table.location(), &self.location) {
            format!(
                "its location is {}, not {}",
                table.location(),
                self.location
            )
        } else if !table.keeps_files() {
            return Err(Error::Refused {
                problem: format!(
                    "the table {} owns its files, so dropping it would delete the dataset",
                    self.name
                ),
                remedy: format!(
                    "alter table {} set tblproperties ('EXTERNAL' = 'TRUE', 'external.table.purge' = 'false')",
                    self.name
                ),
            });
        } else if !table.is_stored_as(self.storage) {
            format!("it is not stored as {:?}", self.storage)
        } else if table.partition_keys() != self.partition_keys() {
            format!(
                "it is partitioned by ({}), not ({})",
                spelt(&table.partition_keys()),
                spelt(&self.partition_keys())
            )
        } else {
            return Ok(Some(table));
        };
        Err(self.misfit(&problem))
    }

    /// Creates the table, or gives it the dataset's columns.
    pub(super) async fn establish(&self, metastore: &Metastore) -> Result<Table, Error> {
        self.warn_of_omitted();
        let mut table = self.existing(metastore).await?;
        if table.is_none() {
            self.require_database(metastore).await?;
            let definition = Definition {
                columns: self.columns(),
                partition_keys: self.partition_keys(),
                location: self.location.clone(),
                storage: self.storage,
            };
            metastore.create_table(&self.name, &definition).await?;
            table = self.existing(metastore).await?;
        }
        let mut table = table.ok_or_else(|| self.misfit("it was dropped during this load"))?;
        let changed = self.changed_columns(&table)?;
        if !changed.is_empty() {
            metastore.set_columns(&mut table, &changed).await?;
        }
        Ok(table)
    }

    /// Logs the columns that no table can have.
    pub(super) fn warn_of_omitted(&self) {
        for field in self
            .fields
            .fields()
            .iter()
            .filter(|field| !is_expressible(field))
        {
            tracing::warn!(
                "the table {} lacks the column `{}`: Hive cannot spell its name or the name of one of its fields",
                self.name,
                field.name()
            );
        }
    }

    async fn require_database(&self, metastore: &Metastore) -> Result<(), Error> {
        let database = &self.name.database;
        match metastore.has_database(database).await? {
            true => Ok(()),
            false => Err(Error::Refused {
                problem: format!("the Metastore has no database `{database}`"),
                remedy: format!("correct `hive.table`, or run `create database {database}`"),
            }),
        }
    }

    /// Returns the columns to append or to widen. Only a table that logferry created has its types changed.
    fn changed_columns(&self, table: &Table) -> Result<Vec<Column>, Error> {
        let (present, mut changed) = (table.columns(), self.columns());
        let find = |wanted: &Column| present.iter().find(|column| column.name == wanted.name);
        changed.retain(|wanted| {
            !find(wanted)
                .is_some_and(|found| found.hive_type.eq_ignore_ascii_case(&wanted.hive_type))
        });
        match changed
            .iter()
            .find_map(|wanted| Some((find(wanted)?, wanted)))
        {
            Some((found, wanted)) if !table.is_ours() => Err(self.misfit(&format!(
                "its column `{}` is {}, not {}",
                found.name, found.hive_type, wanted.hive_type
            ))),
            _ => Ok(changed),
        }
    }

    fn columns(&self) -> Vec<Column> {
        let fields = self
            .fields
            .fields()
            .iter()
            .filter(|field| is_expressible(field));
        fields
            .map(|field| Column {
                name: field.name().to_lowercase(),
                hive_type: type_name(field.data_type(), Dialect::Metastore),
            })
            .collect()
    }

    fn partition_keys(&self) -> Vec<Column> {
        let key = |name: &String| Column {
            name: name.clone(),
            hive_type: "string".to_owned(),
        };
        self.keys.iter().map(key).collect()
    }

    fn misfit(&self, problem: &str) -> Error {
        Error::Refused {
            problem: format!("the table {} does not fit the dataset: {problem}", self.name),
            remedy: "choose another `hive.table`, or correct the table; `logferry schema JOB --ddl hive` prints one that fits"
                .to_owned(),
        }
    }
}

fn keys<'a>(grouping: impl Iterator<Item = &'a str>) -> Vec<String> {
    ["run"]
        .into_iter()
        .chain(grouping)
        .map(str::to_lowercase)
        .collect()
}

/// Returns `hive.table`. Without it, the table is named after the topic or the job.
fn table_name(job: &JobConfig, topic: Option<&TopicName>) -> Result<TableName, Error> {
    let template = match &job.hive {
        Some(hive) => hive.table.clone(),
        None if job.output.dataset.contains(TOPIC) => TOPIC.to_owned(),
        None => job.name.replace(|c: char| !c.is_ascii_alphanumeric(), "_"),
    };
    // Only `rewind --to 0 --forget` leaves a dataset without a topic.
    let topic = topic.map_or_else(|| TOPIC.to_owned(), |topic| escape(topic.as_str()));
    let name = template.replace(TOPIC, &topic);
    name.parse()
        .map_err(|why| config(format!("the table `{name}` {why}")))
}

/// Compares two URIs. Hadoop drops or adds the default port and empty authorities.
pub(super) fn is_same_location(one: &str, other: &str) -> bool {
    let parts = |uri: &str| {
        let (scheme, rest) = uri.split_once(':').unwrap_or(("file", uri));
        let (authority, path) = match rest.strip_prefix("//") {
            Some(rest) => rest.split_once('/').unwrap_or((rest, "")),
            None => ("", rest),
        };
        let authority = authority.trim_end_matches(":8020");
        (
            format!("{scheme}:{authority}").to_ascii_lowercase(),
            path.trim_matches('/').to_owned(),
        )
    };
    parts(one) == parts(other)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn locations_are_compared_as_hadoop_does() {
        assert!(is_same_location("file:/a/b", "file:///a/b/"));
        assert!(is_same_location("hdfs://NN/a", "hdfs://nn:8020/a"));
        assert!(!is_same_location("hdfs://nn/a", "hdfs://other/a"));
        assert!(!is_same_location("hdfs://nn/a", "hdfs://nn/A"));
        assert!(!is_same_location("hdfs://nn/a", "file:///a"));
    }
}
