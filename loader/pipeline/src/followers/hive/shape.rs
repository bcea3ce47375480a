//! The table that fits a dataset, and its comparison with the one in the Metastore.

use std::collections::BTreeSet;

use arrow_schema::{Schema, SchemaRef};
use broker_client::protocol::ids::TopicName;
use futures::future::BoxFuture;
use loader_dataset::commit::latest::read_manifest;
use loader_dataset::layout::RunNumber;
use loader_dataset::manifest::{ColumnRewrite, FileFormat, Manifest};
use loader_dataset::plan::Plan;
use loader_dataset::{DatasetLocation, Error as DatasetError};
use loader_hive::{Column, Definition, Metastore, Storage, Table, TableChange, TableName, escape};

use super::columns::{self, TableColumn};
use super::ddl::Dialect;
use super::{HiveContext, avro_schema, hive3};
use crate::error::{Error, config, refused};
use crate::job::placeholders::{ORIGINAL, TOPIC, name_in, placeholder};
use crate::job::{JobConfig, OutputConfig};
use crate::joined;

/// A dataset as a table.
#[derive(Debug, Clone)]
pub struct Shape {
    pub(super) name: TableName,
    pub(super) location: String,
    pub(super) fields: SchemaRef,
    /// `run`, then the keys of the grouping. All are strings, because the paths have leading zeros.
    pub(super) keys: Vec<String>,
    pub(super) storage: Storage,
    /// The settings of the next run's files.
    pub(super) output: OutputConfig,
    /// The columns that rewrites have changed, in lower case.
    rewritten: BTreeSet<String>,
    /// The columns that rewrites have taken out of all files, in lower case.
    absorbed: BTreeSet<String>,
    /// True for the table of an export, which its user may have created with keys of any type.
    is_of_export: bool,
}

impl Shape {
    /// Returns the table for a published run.
    ///
    /// # Errors
    /// [`Error::Config`] if `hive.table` is not a name.
    pub fn of_run(job: &JobConfig, place: &DatasetLocation, run: &Manifest) -> Result<Self, Error> {
        let topic = run.partitions.first().map(|state| &state.key.topic);
        let name = table_name(job, place, topic)?;
        Ok(Self::with_keys(
            job,
            name,
            place.uri(),
            keys(run.grouping.key_names()),
            run,
        ))
    }

    /// Returns the table for an export of a run's rows. It lacks the columns that have the name of a key, which Hive forbids.
    pub(super) fn of_export(
        job: &JobConfig,
        name: TableName,
        root: String,
        keys: Vec<String>,
        run: &Manifest,
    ) -> Self {
        let mut shape = Self::with_keys(job, name, root, keys, run);
        shape.is_of_export = true;

        let fields = shape.fields.fields().iter().cloned();
        let (hidden, shown): (Vec<_>, Vec<_>) =
            fields.partition(|field| shape.keys.contains(&field.name().to_lowercase()));
        for field in hidden {
            tracing::warn!(
                "the table {} shows its partition key in place of the column `{}`",
                shape.name,
                field.name()
            );
        }
        shape.fields = Schema::new(shown).into();
        shape
    }

    fn with_keys(
        job: &JobConfig,
        name: TableName,
        location: String,
        keys: Vec<String>,
        run: &Manifest,
    ) -> Self {
        Self {
            name,
            location,
            fields: run.schema.to_arrow(),
            rewritten: lower_names(
                run.rewrites
                    .iter()
                    .flat_map(|one| &one.columns.schema.columns),
            ),
            absorbed: lower_names(run.rewrites.iter().flat_map(ColumnRewrite::absorbed)),
            is_of_export: false,
            output: job.output.clone(),
            keys,
            storage: if run.file_format == FileFormat::Avro {
                Storage::Avro
            } else {
                Storage::Parquet
            },
        }
    }

    /// Returns the table for a run that is only planned.
    ///
    /// # Errors
    /// Same as [`Shape::of_run`].
    pub fn of_plan(job: &JobConfig, place: &DatasetLocation, plan: &Plan) -> Result<Self, Error> {
        let topic = plan.partitions.first().map(|planned| &planned.topic);
        Ok(Self {
            name: table_name(job, place, topic)?,
            location: place.uri(),
            fields: plan.schema.to_arrow(),
            rewritten: BTreeSet::new(),
            absorbed: BTreeSet::new(),
            is_of_export: false,
            output: job.output.clone(),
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
        context: HiveContext<'a>,
    ) -> BoxFuture<'a, Result<Option<String>, Error>> {
        Box::pin(async move {
            let Some(metastore) = context.metastore else {
                return Ok(None);
            };
            let Some(table) = self.existing(metastore).await? else {
                self.require_database(metastore).await?;
                return Ok(Some(format!("{} will be created", self.name)));
            };
            let change = self.change(&self.columns(Dialect::Metastore, Some(&table)), &table)?;
            Ok(Some(
                if change.corrects_types || !change.renamed.is_empty() {
                    format!(
                        "the next load corrects the names or types of columns that Hive misreads in {}",
                        self.name
                    )
                } else {
                    format!("{} fits the dataset", self.name)
                },
            ))
        })
    }

    /// Reads the table, and refuses one that does not show this dataset.
    pub(super) async fn existing(&self, metastore: &Metastore) -> Result<Option<Table>, Error> {
        let Some(table) = metastore.table(&self.name).await? else {
            return Ok(None);
        };
        let format_keys = |keys: &[Column]| {
            let typed = |key: &Column| format!("{} {}", key.name, key.hive_type);
            joined(keys.iter().map(typed), ", ")
        };
        let problem = if !is_same_location(&table.location(), &self.location) {
            format!(
                "its location is {}, not {}",
                table.location(),
                self.location
            )
        } else if !table.keeps_files() {
            return Err(refused(
                format!(
                    "the table {} owns its files, so dropping it would delete the dataset",
                    self.name
                ),
                format!(
                    "alter table {} set tblproperties ('EXTERNAL' = 'TRUE', 'external.table.purge' = 'false')",
                    self.name
                ),
            ));
        } else if !table.is_stored_as(self.storage) {
            format!("it is not stored as {:?}", self.storage)
        } else if !self.has_keys_of(&table) {
            format!(
                "it is partitioned by ({}), not ({})",
                format_keys(&table.partition_keys()),
                format_keys(&self.partition_keys())
            )
        } else {
            return Ok(Some(table));
        };
        Err(self.misfit(&problem))
    }

    /// Returns the reasons why the Hive behind the job's Metastore cannot read the next run, each with its remedy.
    ///
    /// # Errors
    /// [`Error::Hive`].
    pub fn hive3_warnings<'a>(
        &'a self,
        context: HiveContext<'a>,
    ) -> BoxFuture<'a, Result<Vec<String>, Error>> {
        Box::pin(async move {
            match context.metastore {
                Some(metastore) => self.hive3_warnings_from(metastore).await,
                None => Ok(Vec::new()),
            }
        })
    }

    async fn hive3_warnings_from(&self, metastore: &Metastore) -> Result<Vec<String>, Error> {
        let version = metastore.version().await?.unwrap_or_default();
        Ok(hive3::warnings(&version, &self.output, &self.fields))
    }

    /// Creates the table, or gives it the columns of the dataset, whose newest run is `newest`.
    pub(super) async fn establish(
        &self,
        metastore: &Metastore,
        place: &DatasetLocation,
        newest: RunNumber,
    ) -> Result<Table, Error> {
        let mut table = self.existing(metastore).await?;
        let mut columns = self.columns(Dialect::Metastore, table.as_ref());
        self.warn_of_differences(&columns);
        if table.is_none() {
            self.require_database(metastore).await?;
            for warning in self.hive3_warnings_from(metastore).await? {
                tracing::warn!("{warning}");
            }
            let definition = Definition {
                columns: columns.iter().map(TableColumn::to_metastore).collect(),
                partition_keys: self.partition_keys(),
                location: self.location.clone(),
                storage: self.storage,
            };
            metastore.create_table(&self.name, &definition).await?;
            table = self.existing(metastore).await?;
        }
        let mut table = table.ok_or_else(|| self.misfit("it was dropped during this load"))?;
        let mut has_dropped = false;
        if self.storage == Storage::Avro && avro_schema::is_unset(&table) {
            has_dropped = self
                .add_dropped(&mut columns, &table, place, newest)
                .await?;
        }
        let mut change = self.change(&columns, &table)?;
        if self.storage == Storage::Avro {
            avro_schema::update(&mut change, &columns, &table, has_dropped);
        }
        if change != TableChange::default() {
            metastore.alter(&mut table, &change).await?;
        }
        Ok(table)
    }

    /// Adds the columns that only the table and earlier runs have. Returns true if the table has any.
    async fn add_dropped(
        &self,
        columns: &mut Vec<TableColumn>,
        table: &Table,
        place: &DatasetLocation,
        newest: RunNumber,
    ) -> Result<bool, Error> {
        let mut missing = table.columns();
        missing.retain(|found| !self.absorbed.contains(&found.name));
        missing.retain(|found| !columns.iter().any(|column| column.is_named(&found.name)));
        let has_dropped = !missing.is_empty();
        let mut numbers = (1..newest.0).rev();
        while !missing.is_empty()
            && let Some(number) = numbers.next()
        {
            let fields = match read_manifest(place, RunNumber(number)).await {
                // A load requires only the newest manifest to be valid.
                Err(DatasetError::Damaged { .. } | DatasetError::Inconsistent { .. }) => continue,
                read => read?.schema.to_arrow(),
            };
            for column in columns::of(&fields, self.storage, Dialect::Metastore, Some(table)) {
                if let Some(at) = missing
                    .iter()
                    .position(|found| column.is_named(&found.name))
                {
                    missing.remove(at);
                    columns.push(column);
                }
            }
        }
        Ok(has_dropped)
    }

    /// Returns the dataset's columns as an engine's table has them.
    pub(super) fn columns(&self, dialect: Dialect, table: Option<&Table>) -> Vec<TableColumn> {
        columns::of(&self.fields, self.storage, dialect, table)
    }

    /// Logs the columns that the table lacks, or shows differently from the job's declaration.
    pub(super) fn warn_of_differences(&self, columns: &[TableColumn]) {
        for field in self.fields.fields() {
            let differences = match columns.iter().find(|column| column.stored == *field) {
                Some(column) => column.differences(self.storage),
                None => vec![format!(
                    "lacks the column `{}`: Hive cannot spell its name or the name of one of its fields",
                    field.name()
                )],
            };
            for difference in differences {
                tracing::warn!("the table {} {difference}", self.name);
            }
        }
    }

    async fn require_database(&self, metastore: &Metastore) -> Result<(), Error> {
        let database = &self.name.database;
        match metastore.has_database(database).await? {
            true => Ok(()),
            false => Err(refused(
                format!("the Metastore has no database `{database}`"),
                format!(
                    "correct `{}hive.table`, or run `create database {database}`",
                    if self.is_of_export { "export." } else { "" }
                ),
            )),
        }
    }

    /// Returns the columns to append, widen or correct. Only a rewrite changes types in a table that logferry did not create.
    fn change(&self, columns: &[TableColumn], table: &Table) -> Result<TableChange, Error> {
        let present = table.columns();
        let find = |name: &str| present.iter().find(|column| column.name == name);
        let mut change = TableChange::default();
        for column in columns {
            let (wanted, declared) = (column.to_metastore(), column.as_declared());
            let Some(found) = find(&wanted.name).or_else(|| find(&declared.name)) else {
                change.columns.push(wanted);
                continue;
            };
            if found.name != wanted.name {
                change
                    .renamed
                    .insert(found.name.clone(), wanted.name.clone());
            }
            if found.hive_type.eq_ignore_ascii_case(&wanted.hive_type) {
                continue;
            }
            let is_rewritten = self
                .rewritten
                .contains(&column.stored.name().to_lowercase());
            if is_rewritten || found.hive_type.eq_ignore_ascii_case(&declared.hive_type) {
                change.corrects_types = true;
            } else if !table.is_ours() {
                return Err(self.misfit(&format!(
                    "its column `{}` is {}, not {}",
                    found.name, found.hive_type, wanted.hive_type
                )));
            }
            change.columns.push(wanted);
        }

        // A Metastore compares types by position, so it takes a removal for a change of the later columns.
        let is_gone = |name: &String| {
            self.absorbed.contains(name) && !columns.iter().any(|column| column.is_named(name))
        };
        change.removed = present
            .into_iter()
            .map(|column| column.name)
            .filter(is_gone)
            .collect();
        change.corrects_types |= !change.removed.is_empty();
        Ok(change)
    }

    fn partition_keys(&self) -> Vec<Column> {
        let key = |name: &String| Column {
            name: name.clone(),
            hive_type: "string".to_owned(),
        };
        self.keys.iter().map(key).collect()
    }

    fn has_keys_of(&self, table: &Table) -> bool {
        let present = table.partition_keys();
        match self.is_of_export {
            true => present.iter().map(|key| &key.name).eq(&self.keys),
            false => present == self.partition_keys(),
        }
    }

    fn misfit(&self, problem: &str) -> Error {
        if self.is_of_export {
            return refused(
                format!("the table {} does not fit the export: {problem}", self.name),
                "give `export.path` and `[schema]` the table's directories and types, or choose another `export.hive.table`",
            );
        }
        Error::Refused {
            problem: format!("the table {} does not fit the dataset: {problem}", self.name),
            remedy: "choose another `hive.table`, or correct the table; `logferry schema JOB --ddl hive` prints one that fits"
                .to_owned(),
        }
    }
}

fn lower_names<'a>(columns: impl Iterator<Item = &'a crate::columns::Column>) -> BTreeSet<String> {
    columns.map(|column| column.name.to_lowercase()).collect()
}

fn keys<'a>(grouping: impl Iterator<Item = &'a str>) -> Vec<String> {
    ["run"]
        .into_iter()
        .chain(grouping)
        .map(str::to_lowercase)
        .collect()
}

/// Returns `hive.table`. Without it, the table is named after the topic or the job.
fn table_name(
    job: &JobConfig,
    dataset: &DatasetLocation,
    topic: Option<&TopicName>,
) -> Result<TableName, Error> {
    let placeholder = placeholder(job).unwrap_or(TOPIC);
    let topic = match placeholder {
        ORIGINAL => name_in(job, &dataset.uri()),
        _ => topic.cloned(),
    };
    let template = match &job.hive {
        Some(hive) => hive.table.clone(),
        None if job.output.dataset.contains(placeholder) => placeholder.to_owned(),
        None => job.name.replace(|c: char| !c.is_ascii_alphanumeric(), "_"),
    };
    // Only `rewind --to 0 --forget` leaves a dataset without a topic.
    let topic = topic.map_or_else(|| placeholder.to_owned(), |topic| escape(topic.as_str()));
    let name = template.replace(placeholder, &topic);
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
