//! Compares the job's columns with the manifests of all runs.

use std::borrow::Cow;
use std::collections::BTreeMap;

use loader_dataset::commit::dataset::Dataset;
use loader_dataset::exports::Export;
use loader_dataset::history::RunState;
use loader_dataset::layout::RunNumber;
use loader_dataset::manifest::{FileKind, Manifest, NumberedColumns, leftovers_of};
use loader_dataset::plan::Plan;
use loader_rows::column_change::{
    ColumnChange, changes, has_type, hold_types, namesake, removed_aliases,
};
use loader_rows::reshape::changed_unit;

use super::export::{OutdatedFiles, outdated_in};
use super::{RewrittenFiles, obstacles};
use crate::columns::{ColumnType, TableSchema};
use crate::dataset::{LiveRun, OpenDataset};
use crate::error::{Error, refused};
use crate::maintenance::stored_records::source_of;
use crate::now_ms;
use crate::run::job_checks::{check_job, check_schema};
use crate::run::planner::settings;
use crate::source::infer::{InferenceInput, PinnedSchema, SampleSource};
use crate::source::schemas::SchemaResolver;
use crate::untaken::{Kind, OTHERS, Untaken};

/// The differences between a dataset and its job.
pub(super) struct Survey {
    pub(super) newest: Manifest,
    /// The job's plan for a run without records.
    pub(super) plan: Plan,
    /// Its columns, except for those that are left alone.
    pub(super) target: TableSchema,
    pub(super) changes: Vec<ColumnChange>,
    pub(super) left_alone: Vec<String>,
    /// The oldest run in which a column has read an alias that the job has removed, by that column and that alias.
    removed_aliases: BTreeMap<(String, String), RunNumber>,
    /// The columns of all runs, each as the newest run with its name has it.
    pub(super) stored: NumberedColumns,
    /// The data files of the runs that differ, and the values in their rest column.
    pub(super) totals: RewrittenFiles,
    /// The exported files that differ.
    pub(super) exported: RewrittenFiles,
}

/// The changes that some runs need, and the obstacles to them, by column.
#[derive(Default)]
struct Differences {
    changes: BTreeMap<String, ColumnChange>,
    obstacles: BTreeMap<String, obstacles::Obstacle>,
}

impl Differences {
    fn add(
        &mut self,
        changes: Vec<ColumnChange>,
        run: &Manifest,
        plan: &Plan,
        dataset: &OpenDataset,
    ) {
        for change in changes {
            if let Some(obstacle) = obstacles::of(&change, run, plan, dataset.session.job()) {
                self.obstacles
                    .entry(change.column.clone())
                    .or_insert(obstacle);
            }
            let known = self.changes.entry(change.column.clone());
            known.or_insert_with(|| change.clone()).merge(change);
        }
    }
}

impl Survey {
    /// Returns `None` if the dataset has no columns yet, or is of a kind that is never rewritten.
    ///
    /// It fails if the job asks for a change that no rewrite can make.
    pub(super) async fn take(dataset: &OpenDataset) -> Result<Option<Self>, Error> {
        let job = dataset.session.job();
        let identity = Dataset::require(&dataset.place).await?;
        let Some(newest) = dataset.snapshot().await?.newest.filter(Manifest::pins) else {
            return Ok(None);
        };

        // Apart from its types, the job must fit the dataset as it must for a load.
        let mut with_old_types = job.clone();
        if let Some(schema) = with_old_types
            .schema
            .as_mut()
            .filter(|_| job.allows_rewrite())
        {
            hold_types(schema, &newest.schema, |_| true);
        }
        check_job(&identity, &with_old_types, Some(&newest))?;

        // Declared columns are compared all the same, so that an edit which cannot be carried out is named.
        let may_be_edited = job.current.is_some() && job.declares_columns();
        if !job.allows_rewrite() && !may_be_edited {
            return Ok(None);
        }

        let plan = Box::pin(plan_of_job(dataset, &identity, &newest)).await?;
        let mut survey = Self {
            target: plan.schema.clone(),
            plan,
            newest,
            changes: Vec::new(),
            left_alone: Vec::new(),
            removed_aliases: BTreeMap::new(),
            stored: NumberedColumns::default(),
            totals: RewrittenFiles::default(),
            exported: RewrittenFiles::default(),
        };

        let obstacles = survey.compare_runs(dataset).await?;
        if !obstacles.is_empty() {
            survey.leave_alone(obstacles)?;
            survey.compare_runs(dataset).await?;
        }

        survey.name_removed_aliases();
        Ok(Some(survey))
    }

    /// Fills in the changes. Returns the obstacles to them, by column.
    async fn compare_runs(
        &mut self,
        dataset: &OpenDataset,
    ) -> Result<BTreeMap<String, obstacles::Obstacle>, Error> {
        let mut snapshot = dataset.snapshot().await?;
        let mut found = Differences::default();
        self.stored = columns_of(&self.newest);
        self.totals = RewrittenFiles::default();

        // The manifests of a table do not count what its rewrites have left.
        if self.newest.table.is_some() {
            self.totals.leftovers = leftovers_of(&self.newest.rewrites);
        }

        while !snapshot.runs.are_all_pruned()
            && let Some(mut run) = snapshot.next_after(RunNumber(0)).await?
        {
            // The newest run pins the columns for the next load, even if it has no rows.
            if !has_rows(&run) && run.manifest.number != self.newest.number {
                continue;
            }
            run.manifest.follow_rewrites(snapshot.rewrites(), true);
            self.add_stored(&run.manifest);
            if has_rows(&run) {
                self.add_removed_aliases(&run.manifest);
            }

            let mut own = changes_in(&run.manifest, &self.target);
            own.retain(|change| !self.is_promoted_by_table(change, &run.manifest));
            if !own.is_empty() {
                self.count(&run);
            }
            found.add(own, &run.manifest, &self.plan, dataset);
        }
        self.compare_export(dataset, &mut found).await?;

        self.changes = found.changes.into_values().collect();
        Ok(found.obstacles)
    }

    /// An export keeps the rows of pruned runs, so it may need changes that no run needs.
    async fn compare_export(
        &mut self,
        dataset: &OpenDataset,
        found: &mut Differences,
    ) -> Result<(), Error> {
        self.exported = RewrittenFiles::default();
        let Some(export) = Export::open(&dataset.place).await? else {
            return Ok(());
        };

        let mut next = export.head.last;
        while let Some(step) = export.step_back(&mut next).await? {
            for OutdatedFiles { run, files } in
                outdated_in(&export, &step, &self.newest.grouping, &self.target).await?
            {
                self.add_stored(&run);
                found.add(changes_in(&run, &self.target), &run, &self.plan, dataset);
                for (_, version) in files {
                    self.exported.files += 1;
                    self.exported.rows += version.rows;
                    self.exported.bytes += version.bytes;
                }
            }
        }
        Ok(())
    }

    fn add_stored(&mut self, run: &Manifest) {
        let known = &self.stored.schema;
        let columns = run.schema.columns.iter();
        let further = Vec::from_iter(columns.filter(|column| namesake(known, column).is_none()));
        if further.is_empty() {
            return;
        }

        let mut own = columns_of(run);
        for column in further {
            self.stored.ids.extend(own.ids.remove_entry(&column.name));
            self.stored.schema.columns.push(column.clone());
        }
        self.stored.schema.paths.append(&mut own.schema.paths);
    }

    /// The runs come newest first, so the oldest one stays.
    fn add_removed_aliases(&mut self, run: &Manifest) {
        for (column, alias) in removed_aliases(&run.schema, &self.target) {
            self.removed_aliases
                .insert((column.clone(), alias.clone()), run.number);
        }
    }

    fn name_removed_aliases(&mut self) {
        for ((column, alias), first) in &self.removed_aliases {
            self.left_alone.push(format!(
                "column `{column}` keeps the values that it has taken from its former alias `{alias}`, because rows do not record \
                 where a value came from; if that alias was a mistake, run `logferry rewind JOB --to {}` and load the records again",
                first.0 - 1
            ));
        }
    }

    /// Returns true for a widening that a load has already given the table, whose readers convert the older files.
    fn is_promoted_by_table(&self, change: &ColumnChange, run: &Manifest) -> bool {
        // Readers turn the float 19.99 into the double 19.989999771118164.
        let has_floats = run.schema.columns.iter().any(|stored| {
            stored.name == change.column && has_type(&stored.column_type, &[ColumnType::Float32])
        });

        let mut pinned = self.newest.schema.columns.iter();
        self.newest.table.is_some()
            && change.takes.is_empty()
            && !has_floats
            && pinned
                .any(|column| column.name == change.column && self.target.columns.contains(column))
    }

    fn count(&mut self, run: &LiveRun) {
        self.totals.leftovers.merge(&run.manifest.untaken);
        for file in run.files.iter().filter(|file| file.kind == FileKind::Data) {
            self.totals.files += 1;
            self.totals.rows += file.rows;
            self.totals.bytes += file.bytes;
        }
    }

    /// Refuses an edit that has an obstacle. If loads use the column already, the earlier runs only keep theirs, because a
    /// refusal would block every later repair too.
    fn leave_alone(
        &mut self,
        obstacles: BTreeMap<String, obstacles::Obstacle>,
    ) -> Result<(), Error> {
        for (name, obstacle) in obstacles {
            let problem = format!(
                "column `{name}` cannot be rewritten, because {}",
                obstacle.cause
            );
            let columns = &mut self.target.columns;
            let position = columns.iter().position(|column| column.name == name);
            let removed = position.map(|position| columns.remove(position));
            let is_loaded =
                removed.is_none_or(|column| self.newest.schema.columns.contains(&column));
            if !is_loaded {
                return Err(refused(
                    problem,
                    format!("{}; nothing was changed", obstacle.remedy),
                ));
            }
            self.left_alone
                .push(format!("{problem}; {}", obstacle.remedy));
        }
        Ok(())
    }
}

fn columns_of(run: &Manifest) -> NumberedColumns {
    let ids = run.table.as_ref().map_or(&[][..], |pin| &pin.field_ids);
    NumberedColumns::new(run.schema.clone(), ids)
}

/// Returns true for a run that readers see, and that has published rows.
pub(super) fn has_rows(run: &LiveRun) -> bool {
    run.state == RunState::Published && run.manifest.counts().rows > 0
}

/// Lists the changes that a run's rows need.
pub(super) fn changes_in(run: &Manifest, target: &TableSchema) -> Vec<ColumnChange> {
    changes(&run.schema, &rest_of(run), target)
}

/// Returns the account of a run's rest column. Manifests of version 1 count its fields, but do not name them.
pub(crate) fn rest_of(run: &Manifest) -> Cow<'_, Untaken> {
    let mut untaken = Cow::Borrowed(&run.untaken);
    if run.unknown_fields > 0 && untaken.is_empty() && run.table.is_none() {
        let named = untaken.to_mut();
        named.add(Kind::RestFields, OTHERS, run.unknown_fields, || None);
    }
    untaken
}

/// Returns the plan that a load would make if the topic had no new records.
async fn plan_of_job(
    dataset: &OpenDataset,
    identity: &Dataset,
    newest: &Manifest,
) -> Result<Plan, Error> {
    let job = dataset.session.job();
    let keys = newest.partitions.iter().map(|state| &state.key);
    let topics = keys
        .filter(|key| key.cluster_id == newest.cluster_id)
        .map(|key| &key.topic);
    let source = source_of(&newest.cluster_id, topics.collect(), &[newest]);
    let mut plan = settings(job, &source, now_ms())?;

    let registry = job.source.registry.as_ref();
    let schemas = SchemaResolver::new(&plan.source, registry, Some(&dataset.place), None);
    let pinned = PinnedSchema {
        dataset: identity,
        schema: &newest.schema,
        partitions: &[],
    };
    let input = InferenceInput::new(
        SampleSource::Stored(&[]),
        job,
        &source,
        schemas,
        Some(pinned),
    );
    plan.schema = input.describe().await?.schema;
    check_schema(job, &plan.schema)?;

    match changed_unit(&newest.schema, &plan.schema) {
        None => Ok(plan),
        Some(path) => Err(refused(
            format!("the numbers in `{path}` have a unit that the new column would not keep"),
            "keep its type and `schema.units`, or load the field into a column with another `name`; nothing was changed",
        )),
    }
}
