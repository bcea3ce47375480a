//! Prepares a table for the next run: creates it, commits new columns, and finds the ids that the run's files carry.

use std::collections::BTreeMap;

use futures::future::BoxFuture;
use loader_dataset::DatasetLocation;
use loader_dataset::commit::dataset::Dataset;
use loader_dataset::commit::latest::{latest_if_any, latest_number};
use loader_dataset::layout::StagingLayout;
use loader_dataset::manifest::{FileKind, Manifest, TablePin};
use loader_dataset::plan::Plan;
use loader_iceberg::catalog::CommitOutcome;
use loader_iceberg::commit::{Commit, NewTable};
use loader_iceberg::evolution::{FittedColumns, fit};
use loader_iceberg::schema::{Field, Schema};
use uuid::Uuid;

use super::context::IcebergContext;
use super::follower::{Access, Follower, TableChange, TableState, now_ms};
use super::partitions::PartitionLayout;
use super::position::Position;
use crate::columns::TableSchema;
use crate::error::{Error, Exit, chain, refused};
use crate::partitioner::Grouping;

/// The earlier metadata files that a new table keeps. Each repeats all snapshots.
const METADATA_VERSIONS: (&str, &str) = ("write.metadata.previous-versions-max", "10");

/// A run that is being planned.
#[derive(Debug, Clone, Copy)]
pub(crate) struct TablePlanning<'a> {
    pub(crate) context: &'a IcebergContext,
    pub(crate) place: &'a DatasetLocation,
    pub(crate) staging: &'a StagingLayout,
    pub(crate) dataset: Uuid,
    pub(crate) newest: Option<&'a Manifest>,
    /// `--accept-table`
    pub(crate) accepts: bool,
}

/// Returns the pin for a plan that is never executed, without asking the catalog.
pub(crate) fn planned_pin(
    newest: Option<&Manifest>,
    schema: &TableSchema,
) -> Result<TablePin, Error> {
    in_iceberg(schema, &[])?;
    Ok(newest.and_then(|run| run.table.clone()).unwrap_or_default())
}

impl TablePlanning<'_> {
    /// Lets the table catch up, gives it the plan's columns, and returns the plan's pin. If the table cannot be reached, a
    /// run with the same columns as the last can still be planned, unless there is a change to accept.
    pub(crate) async fn pin(self, plan: &Plan, has_work: bool) -> Result<TablePin, Error> {
        let last_pin = self.newest.and_then(|run| run.table.as_ref());
        let access = if self.accepts {
            Access::Accept
        } else {
            Access::Write
        };
        let follower = self
            .context
            .follower_of(self.place, self.dataset, last_pin, access)
            .await?;
        let mut change = FitColumns::new(plan, self.newest)?;
        let prepared = async {
            if last_pin.is_some() {
                follower.catch_up().await?;
            }
            if !has_work {
                return planned_pin(self.newest, &plan.schema);
            }
            if last_pin.is_none() {
                change.create(&follower).await?;
            }
            change.may_replace = change.earlier.is_empty() && self.is_alone().await?;
            let state = follower.apply(&mut change).await?;
            let mut pin = TablePin::default();
            (pin.catalog, pin.name) = (
                follower.config.catalog.clone(),
                follower.config.table.clone(),
            );
            (pin.uuid, pin.field_ids) = (state.metadata().table_uuid, change.field_ids);
            Ok(pin)
        };
        let same_columns = self
            .newest
            .filter(|run| run.pins() && run.schema.to_arrow() == plan.schema.to_arrow());
        match (prepared.await, same_columns.and(last_pin)) {
            (Err(error), Some(pin)) if error.exit() != Exit::Usage && !self.accepts => {
                tracing::info!(
                    error = chain(&error),
                    "cannot prepare the table; planning with the columns of the last run"
                );
                Ok(pin.clone())
            }
            (prepared, _) => prepared,
        }
    }

    /// Returns true if no other load has been given ids that no run pins yet.
    async fn is_alone(self) -> Result<bool, Error> {
        let all = self
            .place
            .store
            .list(&self.place.layout.all_staging())
            .await?;
        Ok(all
            .iter()
            .all(|entry| entry.path == *self.staging.directory())
            && latest_number(self.place).await? == self.newest.map(|run| run.number))
    }
}

/// Checks, without a change, that the table can take a planned run. Returns a description, or `None` for a plain dataset.
pub fn check<'a>(
    context: &'a IcebergContext,
    place: &'a DatasetLocation,
    plan: &'a Plan,
) -> BoxFuture<'a, Result<Option<String>, Error>> {
    Box::pin(async move {
        if plan.table.is_none() {
            return Ok(None);
        }
        let dataset = Dataset::read(place)
            .await?
            .map_or_else(Uuid::nil, |dataset| dataset.uuid);
        let newest = latest_if_any(place).await?;
        let pin = newest.as_ref().and_then(|run| run.table.as_ref());
        let follower = context
            .follower_of(place, dataset, pin, Access::Read)
            .await?;
        let state = match pin {
            Some(_) => Some(follower.open().await?),
            None => follower.open_if_any().await?,
        };
        let Some(state) = state else {
            return Ok(Some(format!("the first load creates {}", follower.name())));
        };
        let mut change = FitColumns::new(plan, newest.as_ref())?;
        change.may_replace = change.earlier.is_empty();
        let is_same = change.fit(&follower, &state)?.table == *state.metadata().schema()?;
        let columns = if is_same {
            "has the job's columns"
        } else {
            "gets new columns with the next load"
        };
        Ok(Some(format!("{} {columns}", follower.name())))
    })
}

fn in_iceberg(schema: &TableSchema, field_ids: &[i32]) -> Result<Schema, Error> {
    Schema::from_arrow(&schema.table_arrow(field_ids)).map_err(|problem| {
        refused(
            format!("the column {problem}, which a table cannot hold"),
            "declare it in `[schema]` with microseconds; `logferry docs tables` lists the types",
        )
    })
}

fn ids_of(schema: &Schema) -> Vec<i32> {
    schema.all_fields().map(|field| field.id).collect()
}

/// Gives a table the columns, the partition spec and the properties of a run.
struct FitColumns<'a> {
    schema: &'a TableSchema,
    grouping: &'a Grouping,
    wanted: Schema,
    /// The columns of the last run, with their ids.
    earlier: Vec<Field>,
    /// True if an empty table may change the type of a column, because no file has the old one.
    may_replace: bool,
    field_ids: Vec<i32>,
}

impl<'a> FitColumns<'a> {
    fn new(plan: &'a Plan, newest: Option<&Manifest>) -> Result<Self, Error> {
        let earlier = newest
            .filter(|run| run.pins())
            .and_then(|run| Schema::from_arrow(&run.file_schema(FileKind::Data)).ok());
        Ok(Self {
            schema: &plan.schema,
            grouping: &plan.grouping,
            wanted: in_iceberg(&plan.schema, &[])?,
            earlier: earlier.map(|schema| schema.fields).unwrap_or_default(),
            may_replace: false,
            field_ids: Vec::new(),
        })
    }

    /// Creates the table unless it exists.
    async fn create(&self, follower: &Follower) -> Result<(), Error> {
        if follower.open_if_any().await?.is_some() {
            return Ok(());
        }
        let fitted = fit(
            self.wanted.clone(),
            &[],
            (&Schema::new(Vec::new()), 0),
            true,
        )
        .map_err(|problem| misfit(follower, &problem))?;
        let layout = PartitionLayout::new(self.grouping, self.schema, &ids_of(&fitted.written));
        let DatasetLocation {
            store,
            layout: paths,
        } = &follower.place;
        let (table_store, path) = match &follower.config.location {
            Some(location) => follower.io.locate(location).await?,
            None => (std::sync::Arc::clone(store), paths.iceberg()),
        };
        if paths.root().starts_with(&path) {
            let problem = "the dataset lies inside `iceberg.location`, where other tools delete unknown files";
            return Err(refused(
                problem,
                "choose another location, or leave the key out",
            ));
        }
        let mut properties = BTreeMap::from([
            (
                METADATA_VERSIONS.0.to_owned(),
                METADATA_VERSIONS.1.to_owned(),
            ),
            Position::before_first_run(paths.root().to_string()).property(follower.dataset),
        ]);
        properties.extend(follower.config.properties.clone());
        let table = NewTable::new(
            table_store.uri(&path),
            fitted.table,
            &layout.fields,
            properties,
            now_ms(),
        );
        match follower.entry.create(&table).await? {
            CommitOutcome::Unknown(error) if follower.open_if_any().await?.is_none() => {
                Err(error.into())
            }
            _ => Ok(()),
        }
    }

    fn fit(&self, follower: &Follower, state: &TableState) -> Result<FittedColumns, Error> {
        let table = state.metadata();
        let may_replace = self.may_replace && state.has_position && is_empty(state);
        fit(
            self.wanted.clone(),
            &self.earlier,
            (table.schema()?, table.last_column_id),
            may_replace,
        )
        .map_err(|problem| misfit(follower, &problem))
    }
}

fn is_empty(state: &TableState) -> bool {
    state.metadata().main().is_none_or(|main| {
        main.summary
            .get("total-records")
            .is_some_and(|rows| rows == "0")
    })
}

fn misfit(follower: &Follower, problem: &str) -> Error {
    refused(
        format!(
            "the job's columns do not fit the table {}: {problem}",
            follower.name()
        ),
        "alter the table, or declare the column in `[schema]` under another `name` with the same `field`",
    )
}

impl TableChange for FitColumns<'_> {
    async fn decide(
        &mut self,
        follower: &Follower,
        state: &TableState,
    ) -> Result<Option<Commit>, Error> {
        let (table, fitted, mut commit) =
            (state.metadata(), self.fit(follower, state)?, state.commit());
        self.field_ids = ids_of(&fitted.written);
        let layout = PartitionLayout::new(self.grouping, self.schema, &self.field_ids);
        if !state.has_position {
            return follower.store_position(state).await.map(Some);
        } else if fitted.table != *table.schema()? {
            commit.set_schema(table, fitted.table, fitted.last_column_id);
        } else if table.spec_like(&layout.fields).is_none() {
            commit.add_spec(table, &layout.fields, is_empty(state));
        }
        commit.set_properties(table, follower.config.properties.clone());
        Ok(Some(commit).filter(|commit| !commit.is_empty()))
    }
}
