//! Prepares a table for the next run: creates it, commits new columns, and finds the ids that the run's files carry.

use loader_dataset::commit::dataset::Dataset;
use loader_dataset::commit::latest::latest_number;
use loader_dataset::commit::staging;
use loader_dataset::layout::StagingLayout;
use loader_dataset::manifest::{FileKind, Manifest, TablePin};
use loader_dataset::plan::Plan;
use loader_iceberg::commit::Commit;
use loader_iceberg::evolution::{FittedColumns, fit, remove};
use loader_iceberg::io::{OWN_PREFIX, manifest_name};
use loader_iceberg::schema::{Field, Schema, Type};
use loader_rows::columns::ColumnType;
use loader_rows::partitioner::OwnerRules;
use loader_store::Operation;
use uuid::Uuid;

use super::context::IcebergContext;
use super::follower::{TableChange, TableFollower, TableState};
use super::owner::{self, ADOPTED_KEY};
use super::partitions::PartitionLayout;
use super::{abandoned_columns, file_layout};
use crate::columns::TableSchema;
use crate::error::{Error, Exit, chain, refused};
use crate::followers::{Access, DatasetHead, Planning};

/// Lets the table catch up, gives it the plan's columns, and returns the plan's pin. If the table cannot be reached, a
/// run with the same columns as the last can still be planned, unless there is a change to accept.
pub(super) async fn pin(
    context: &IcebergContext,
    planning: Planning<'_>,
    plan: &mut Plan,
) -> Result<TablePin, Error> {
    let at = planning.at;
    let mut change = FitColumns::new(context, plan, at.newest)?;
    let mut pin = at.pin().cloned().unwrap_or_default();
    let Some(staging) = planning.staging else {
        return Ok(pin);
    };
    let follower = context.follower_of(at, planning.dataset).await?;
    let is_in_place =
        at.place.is_in_bucket() || follower.config.data_in_location || pin.data.is_some();
    if is_in_place && at.pin().is_some_and(|pin| pin.data.is_none()) {
        return Err(refused(
            "`iceberg.data_in_location` applies only to a new table, and this one has its files in its runs",
            "remove the key, or copy the table with `logferry convert`",
        ));
    }
    let mut fitted = None;
    let prepared = async {
        match at.pin() {
            Some(_) => drop(follower.catch_up().await?),
            None if planning.has_work => change.create(&follower).await?,
            None => {}
        }
        if planning.has_work {
            change.beside = Some((at, staging));
            let state = follower.apply(&mut change).await?;
            pin.uuid = state.metadata().table_uuid;
            if is_in_place && pin.data.is_none() {
                pin.data = Some(data_path(&follower, &state).await?);
            }
            (pin.field_ids, pin.owner) = (change.field_ids, change.rules);
            let written = change.schema.table_arrow(&pin.field_ids);
            let parquet =
                file_layout::parquet_settings(&plan.parquet, state.metadata(), written.fields())?;
            fitted = Some((change.schema, parquet));
            context
                .job
                .iter()
                .filter(|_| at.newest.is_none())
                .for_each(|job| owner::warn_of_sink(job, state.metadata()));
            pin.catalog.clone_from(&follower.config.catalog);
            pin.name.clone_from(&follower.config.table);
        }
        Ok::<_, Error>(())
    };
    let has_columns =
        |run: &Manifest| run.pins() && run.schema.to_arrow() == plan.schema.to_arrow();
    let may_go_on = at.newest.is_some_and(has_columns) && at.access != Access::Accept;
    match prepared.await {
        Err(error) if may_go_on && error.exit() != Exit::Usage => tracing::info!(
            error = chain(&error),
            "cannot prepare the table; planning with the columns of the last run"
        ),
        prepared => prepared?,
    }
    if let Some(fitted) = fitted {
        (plan.schema, plan.parquet) = fitted;
    }
    Ok(pin)
}

/// Returns the path in the dataset's store below which tasks write data files.
async fn data_path(follower: &TableFollower, state: &TableState) -> Result<String, Error> {
    let uri = follower.data_directory(state);
    let (_, path) = follower.io.locate(&uri).await?;
    match follower.shares_file_system(&uri).await? {
        true => Ok(path.into()),
        false => Err(refused(
            format!(
                "`iceberg.data_in_location` needs the dataset on the file system of {}",
                state.metadata().location
            ),
            "change `output.dataset`",
        )),
    }
}

/// Returns true if no other load has been given ids that no run pins yet.
///
/// In a bucket, a load can go on after its staging area was removed. If it wins, its run has the old type, and the next load stops.
async fn is_alone(at: DatasetHead<'_>, staging: &StagingLayout) -> Result<bool, Error> {
    let all = staging::list_all(at.place).await?;
    Ok(all.iter().all(|entry| entry.path == *staging.directory())
        && latest_number(at.place).await? == at.newest.map(|run| run.number))
}

/// Checks, without a change, that the table can take a planned run. Returns a description.
pub(super) async fn check(
    context: &IcebergContext,
    at: DatasetHead<'_>,
    plan: &Plan,
) -> Result<String, Error> {
    let dataset = Dataset::read(at.place).await?.map(|dataset| dataset.uuid);
    let follower = context.follower_of(at, dataset.unwrap_or_default()).await?;
    if let Some(current) = context.current(&follower)? {
        current.table.open_if_any().await?;
    }
    let state = match at.pin() {
        Some(_) => Some(follower.open().await?),
        None => follower.open_if_any().await?,
    };
    let location = match (&state, &follower.config.location) {
        (Some(state), _) => Some(state.metadata().location.clone()),
        // Such a catalog gives keys only for a table that exists.
        _ if follower.config.vended_credentials => None,
        (None, None) if at.place.is_in_bucket() => follower.entry.default_location().await?,
        (None, named) => named.clone(),
    };
    if let Some(location) = &location {
        probe(&follower, location).await?;
    }
    let Some(state) = state else {
        let is_unknown =
            location.is_none() && at.place.is_in_bucket() && follower.config.has_rest_catalog();
        let doubt = if is_unknown {
            ", whose location cannot be checked before that"
        } else {
            ""
        };
        return Ok(format!("the first load creates {}{doubt}", follower.name()));
    };
    let mut change = FitColumns::new(context, plan, at.newest)?;
    change.find_replaceable(&follower, &state).await?;
    context
        .job
        .iter()
        .filter(|_| at.newest.is_none())
        .for_each(|job| owner::warn_of_sink(job, state.metadata()));
    let columns = match change.fit(&follower, &state)?.table == *state.metadata().schema()? {
        true => "has the job's columns",
        false => "gets new columns with the next load",
    };
    Ok(format!("{} {columns}", follower.name()))
}

/// Writes and deletes a key with the name of a manifest, and one with that of a data file.
async fn probe(follower: &TableFollower, location: &str) -> Result<(), Error> {
    let (store, root) = follower.io.locate(location).await?;
    let Some(bucket) = store.as_bucket() else {
        return Ok(());
    };
    let data = format!("data/{OWN_PREFIX}{}", follower.dataset);
    for (directory, name) in [
        ("metadata", manifest_name(Uuid::new_v4())),
        (&data, format!("{}.parquet", Uuid::new_v4())),
    ] {
        let directory = directory
            .split('/')
            .fold(root.clone(), |path, name| path.join(name));
        match bucket.probe(&directory, &name).await {
            Err(
                error @ loader_store::Error::Bucket {
                    operation: Operation::List | Operation::Delete,
                    ..
                },
            ) if error.is_denial() => {
                bucket.probe_upload(&directory.join(&name)).await?;
                tracing::warn!(%error, "`maintain` cannot delete the table's unused files");
            }
            probed => drop(probed?),
        }
    }
    Ok(())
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
    plan: &'a Plan,
    newest: Option<&'a Manifest>,
    /// The plan's columns, with the table's types for the inferred ones.
    schema: TableSchema,
    rules: OwnerRules,
    has_inferred_types: bool,
    /// The number of columns, at the start, whose types the job states.
    declared_columns: usize,
    /// The table of the last run.
    last_pin: Option<TablePin>,
    /// The columns of the last run, with their ids.
    earlier: Vec<Field>,
    /// The dataset and the load's staging directory, beside which other loads may be at work; `None` for a check.
    beside: Option<(DatasetHead<'a>, &'a StagingLayout)>,
    /// The ids of the abandoned fields that make way for the plan's.
    abandoned: Vec<i32>,
    /// True if an empty table may change the type of a column, because no file has the old one.
    may_replace: bool,
    field_ids: Vec<i32>,
}

impl<'a> FitColumns<'a> {
    fn new(
        context: &IcebergContext,
        plan: &'a Plan,
        newest: Option<&'a Manifest>,
    ) -> Result<Self, Error> {
        in_iceberg(&plan.schema, &[])?;
        let earlier = newest
            .filter(|run| run.pins())
            .and_then(|run| Schema::from_arrow(&run.file_schema(FileKind::Data)).ok());
        Ok(Self {
            plan,
            newest,
            schema: plan.schema.clone(),
            rules: OwnerRules::default(),
            declared_columns: context
                .job
                .iter()
                .flat_map(|job| &job.schema)
                .map(|schema| schema.columns.len())
                .sum(),
            has_inferred_types: context
                .job
                .iter()
                .any(|job| owner::decides_types(job, &plan.format)),
            last_pin: newest.and_then(|run| run.table.clone()),
            earlier: earlier.map(|schema| schema.fields).unwrap_or_default(),
            beside: None,
            abandoned: Vec::new(),
            may_replace: false,
            field_ids: Vec::new(),
        })
    }

    /// Creates the table unless it exists.
    async fn create(&self, follower: &TableFollower) -> Result<(), Error> {
        if follower.open_if_any().await?.is_some() {
            return Ok(());
        }
        let fitted = fit(
            in_iceberg(&self.schema, &[])?,
            &[],
            (&Schema::new(Vec::new()), 0),
            true,
        )
        .map_err(|problem| misfit(follower, &problem))?;
        let layout =
            PartitionLayout::new(&self.plan.grouping, &self.schema, &ids_of(&fitted.written));
        follower.create(&fitted.table, &layout.fields, None).await
    }

    fn is_adopted(&self, state: &TableState) -> bool {
        (!state.has_position && self.last_pin.is_none())
            || state.metadata().properties.contains_key(ADOPTED_KEY)
    }

    /// Decides which of the table's columns may get another type. None may while another load could be filling it.
    async fn find_replaceable(
        &mut self,
        follower: &TableFollower,
        state: &TableState,
    ) -> Result<(), Error> {
        let wanted = in_iceberg(&self.plan.schema, &[])?;
        self.abandoned =
            abandoned_columns::find(follower, state, &wanted, (self.newest, &self.earlier)).await?;
        self.may_replace = self.earlier.is_empty() && !follower.place.is_in_bucket();

        if let Some((at, staging)) = self.beside
            && (self.may_replace || !self.abandoned.is_empty())
            && !is_alone(at, staging).await?
        {
            self.abandoned.clear();
            self.may_replace = false;
        }
        Ok(())
    }

    /// Decides the types, the ids and the rules of the run's files.
    fn fit(
        &mut self,
        follower: &TableFollower,
        state: &TableState,
    ) -> Result<FittedColumns, Error> {
        let (table, plan) = (state.metadata(), self.plan);
        // A table that logferry has created follows the job until a run has pinned anything.
        let follows_job = self.earlier.is_empty() && is_empty(state) && !self.is_adopted(state);
        let mut stored = table.schema()?.clone();
        remove(&mut stored.fields, &self.abandoned);
        self.schema.clone_from(&plan.schema);
        if self.has_inferred_types && !follows_job {
            for column in self.schema.columns.iter_mut().skip(self.declared_columns) {
                owner::take_type(
                    column,
                    &stored.fields,
                    &self.earlier,
                    table.property(ADOPTED_KEY).unwrap_or(0),
                );
            }
        }
        if self.has_inferred_types {
            let last = self.last_pin.clone().unwrap_or_default().owner;
            let has_imposed = |types| owner::has_imposed(types, &plan.schema, &self.schema);
            self.rules.has_epoch_millis = last.has_epoch_millis
                || has_imposed(&[ColumnType::TimestampUs, ColumnType::LocalTimestampUs]);
            self.rules.has_lenient_text = last.has_lenient_text
                || self.is_adopted(state)
                || has_imposed(&[ColumnType::String]);
        }
        let may_replace = self.may_replace && state.has_position && follows_job;
        let fitted = fit(
            in_iceberg(&self.schema, &[])?,
            &self.earlier,
            (&stored, table.last_column_id),
            may_replace,
        )
        .map_err(|problem| misfit(follower, &problem))?;
        plan.grouping
            .check(&self.schema)
            .map_err(|problems| misfit(follower, &problems.to_string()))?;
        self.field_ids = ids_of(&fitted.written);
        let uuids =
            fitted.table.fields.iter().filter(|field| {
                field.field_type == Type::Uuid && self.field_ids.contains(&field.id)
            });
        self.rules.uuid_ids = uuids.map(|field| field.id).collect();
        let (own, used_own) = (
            self.layout().fields,
            self.last_pin
                .as_ref()
                .map(|pin| pin.owner.partitioning.is_none()),
        );
        self.rules.partitioning = owner::partitioning(table, &own, used_own == Some(true))
            .filter(|_| !follows_job || used_own == Some(false));
        self.check_partitioning(follower, state)?;
        Ok(fitted)
    }

    fn layout(&self) -> PartitionLayout {
        PartitionLayout::new(&self.plan.grouping, &self.schema, &self.field_ids)
    }

    fn check_partitioning(
        &self,
        follower: &TableFollower,
        state: &TableState,
    ) -> Result<(), Error> {
        let (Some(rules), name) = (&self.rules.partitioning, follower.name()) else {
            return Ok(());
        };
        let checked = self.rules.check(&self.schema, &self.field_ids);
        let advice = "replace that field by identity, year, month, day, hour, bucket or truncate, of a column that is no float";
        checked.map_err(|problem| {
            refused(
                format!("cannot partition the table {name}: {problem}"),
                advice,
            )
        })?;
        if follower.config.keep.is_some()
            && !owner::is_by_event_time(rules, &self.plan.grouping, &self.schema, &self.field_ids)
        {
            let problem = format!(
                "`iceberg.keep` drops whole files, but the table {name} is not partitioned by the event time"
            );
            let advice = "put the column of its time partition first in `grouping.event_time`, or remove `keep`";
            // A table that logferry has created goes on when its owner changes the partitioning.
            if self.earlier.is_empty() || self.is_adopted(state) {
                return Err(refused(problem, advice));
            }
            tracing::warn!("{problem}, so old rows may stay; {advice}");
        }
        Ok(())
    }
}

fn is_empty(state: &TableState) -> bool {
    state.metadata().main().is_none_or(|main| {
        main.summary
            .get("total-records")
            .is_some_and(|rows| rows == "0")
    })
}

fn misfit(follower: &TableFollower, problem: &str) -> Error {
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
        follower: &TableFollower,
        state: &TableState,
    ) -> Result<Option<Commit>, Error> {
        self.find_replaceable(follower, state).await?;
        let (table, fitted, mut commit) =
            (state.metadata(), self.fit(follower, state)?, state.commit());
        let layout = self.layout();
        if !state.has_position {
            commit = follower.store_position(state).await?;
            commit.set_properties(
                table,
                self.is_adopted(state)
                    .then(|| {
                        (
                            ADOPTED_KEY.to_owned(),
                            table
                                .property(ADOPTED_KEY)
                                .unwrap_or(table.last_column_id)
                                .to_string(),
                        )
                    })
                    .into_iter()
                    .collect(),
            );
        } else if fitted.table != *table.schema()? {
            commit.set_schema(table, fitted.table, fitted.last_column_id);
            commit.set_properties(
                table,
                abandoned_columns::record(table, fitted.last_column_id),
            );
        } else if self.rules.partitioning.is_none() && table.spec_like(&layout.fields).is_none() {
            commit.add_spec(table, &layout.fields, is_empty(state));
        } else {
            file_layout::set_sort_order(&mut commit, &follower.config, table, &fitted.written)?;
        }
        commit.set_properties(table, follower.config.properties.clone());
        Ok(Some(commit).filter(|commit| !commit.is_empty()))
    }
}
