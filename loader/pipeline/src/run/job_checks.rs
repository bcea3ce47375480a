//! Checks a job against its dataset, and gives a plan the columns that fit both.

use loader_dataset::DatasetLocation;
use loader_dataset::commit::dataset::{Dataset, LAYOUT, is_same_grouping};
use loader_dataset::manifest::Manifest;
use loader_dataset::plan::Plan;
use loader_rows::field_counts::is_within;

use crate::columns::{SchemaProblem, TableSchema, check_change_ignoring_case};
use crate::error::{Error, RUN_FIX, require_no_problems};
use crate::followers::hive;
use crate::followers::iceberg::file_layout::sortable_id;
use crate::job::JobConfig;
use crate::partitioner::Grouping;
use crate::source::infer::{self, InferenceInput};

/// The oldest runs with which a load compares its columns. `check` compares all.
const MAX_COMPARED_RUNS: usize = 4;

/// Reports everything in which the job contradicts the dataset.
pub(crate) fn check_job(
    dataset: &Dataset,
    job: &JobConfig,
    newest: Option<&Manifest>,
) -> Result<(), Error> {
    let pins = newest.filter(|run| run.pins());
    let mut problems = contradictions(dataset, job, pins.map(|run| (&run.schema, &run.grouping)));
    problems.extend(
        newest
            .and_then(|run| other_kind_of_files(run, job))
            .map(str::to_owned),
    );
    require_no_problems(problems)
}

/// Sets the plan's format and columns. Fails if the columns are incompatible with the earlier run `pins`.
pub(crate) async fn set_columns(
    plan: &mut Plan,
    mut input: InferenceInput<'_>,
    place: &DatasetLocation,
    location: &str,
    pins: Option<&Manifest>,
) -> Result<(), Error> {
    let job = input.job;
    input.compares_older_runs = true;
    let found = input.describe().await?;
    let warn = |warning: String| tracing::warn!(dataset = location, "{warning}");
    found.warnings.into_iter().for_each(warn);
    if pins.is_none() && job.s3.is_some() && !place.is_in_bucket() {
        warn(format!(
            "the job has `[s3]`, but writes to {}; a bucket's location begins with s3://",
            place.uri()
        ));
    }
    plan.format = found.format;
    plan.schema = found.schema;
    plan.guessed_columns = found.guessed;
    if let Some(run) = pins {
        refuse_misfit(&run.schema, &plan.schema)?;
        infer::check_privacy_of_older_runs(place, location, job, &run.schema, &plan.schema).await?;
        hive::evolution::check(job, run, &plan.schema)?
            .into_iter()
            .for_each(warn);
    }
    if pins.is_some()
        && let Some(warning) =
            hive::evolution::earlier_misreading(job, place, &plan.schema, MAX_COMPARED_RUNS).await?
    {
        warn(warning);
    }
    let missing = missing_layout_columns(job, &plan.schema);
    // Inferred columns may appear later, and a mistake here is no reason to stop a dataset's loads.
    match pins.is_none() && job.declares_columns() {
        true => require_no_problems(missing)?,
        false => missing.into_iter().for_each(warn),
    }
    if plan.schema.cluster {
        plan.clusters = input.source.clusters(job);
    }
    check_schema(job, &plan.schema)
}

/// Describes each entry of `bloom_filters` and `sort_by` that names no column.
pub(crate) fn missing_layout_columns(job: &JobConfig, schema: &TableSchema) -> Vec<String> {
    let stored = job
        .table()
        .map_or_else(|| schema.to_arrow(), |_| schema.table_arrow(&[]));
    let filters = job
        .output
        .parquet
        .bloom_filters
        .iter()
        .filter(|filter| filter.path_in(&stored).is_none());
    let mut missing = Vec::from_iter(
        filters.map(|filter| ("output.parquet.bloom_filters", filter.column.as_str())),
    );
    if let Some(table) = job.table()
        && let Ok(columns) = loader_iceberg::schema::Schema::from_arrow(&stored)
    {
        let unknown = table
            .sort_columns()
            .filter(|(path, _)| sortable_id(&columns, path).is_none());
        missing.extend(unknown.map(|(path, _)| ("iceberg.sort_by", path)));
    }
    let describe = |(key, path)| {
        format!(
            "`{key}` names `{path}`, which is not a column of single values; check its spelling and case with `logferry schema`, and see `logferry docs lookups` for structs and lists"
        )
    };
    missing.into_iter().map(describe).collect()
}

/// Checks the schema against the job and reports every problem.
pub(crate) fn check_schema(job: &JobConfig, schema: &TableSchema) -> Result<(), Error> {
    let mut problems = shape_problems(job, schema);
    if let Err(problem) = job.record_policy().check(schema) {
        let cause = job
            .current
            .as_ref()
            .map_or("", |_| "`[current]` stores tombstones, and ");
        problems.push(format!("{cause}{problem}"));
    }
    if let Err(problem) = job.output.parquet.validate() {
        problems.push(problem.to_string());
    }
    if let Some(problem) = job
        .records
        .whole_format()
        .and_then(|format| format.check(schema).err())
    {
        problems.push(problem.to_string());
    }
    require_no_problems(problems)
}

/// Lists the problems of these columns with the job's paths.
pub(crate) fn shape_problems(job: &JobConfig, schema: &TableSchema) -> Vec<String> {
    let mut problems = Vec::new();
    if let Err(found) = schema.validate(job.path_keys()) {
        problems.extend(found.0.iter().map(ToString::to_string));
    }
    if let Err(found) = job.grouping.check(schema) {
        problems.extend(found.0.iter().map(ToString::to_string));
    }
    problems
}

/// Corrects the example in the message on a retyped column, which takes the column's name for its field.
fn with_own_field(message: &str, path: &str, declared: &TableSchema) -> String {
    let mut columns = declared.columns.iter();
    match columns.find(|column| is_within(path, &column.name)) {
        Some(column) => message.replace(
            &format!("field = {:?}", column.name),
            &format!("field = {:?}", column.json_key()),
        ),
        None => message.to_owned(),
    }
}

/// Lists the parts of a job that contradict the dataset, or the columns and grouping that a run has pinned.
pub(crate) fn contradictions(
    dataset: &Dataset,
    job: &JobConfig,
    pins: Option<(&TableSchema, &Grouping)>,
) -> Vec<String> {
    let mut problems = Vec::new();
    if pins.is_some_and(|(_, grouping)| !is_same_grouping(grouping, &job.grouping)) {
        problems.push(
            "`grouping` (keys, event_time, zone) differs from the dataset's, which was fixed by its \
             first run; use a new dataset, which `logferry convert --reshape` can fill, or start over with `logferry rewind JOB --to 0`"
                .to_owned(),
        );
    }
    if let (Some(declared), Some((columns, _))) = (&job.schema, pins)
        && let Err(refused) = check_change_ignoring_case(columns, declared)
    {
        // The advice is long, so only the last retyped column gets it.
        let is_retyped = |problem: &SchemaProblem| matches!(problem, SchemaProblem::Retyped { .. });
        let last = refused.0.iter().rposition(is_retyped);
        let describe = |(position, problem): (usize, &SchemaProblem)| match problem {
            SchemaProblem::Retyped { column, .. } if Some(position) == last => format!(
                "{}; to change it in all runs, {}",
                with_own_field(&problem.to_string(), column, declared),
                match job.allows_rewrite() {
                    true => RUN_FIX,
                    false => "see `logferry docs when-the-data-changes`",
                }
            ),
            SchemaProblem::Retyped { column, from, to } => {
                format!("column `{column}` changes from {from} to {to}")
            }
            _ => problem.to_string(),
        };
        problems.extend(refused.0.iter().enumerate().map(describe));
    }
    if dataset.layout != LAYOUT {
        problems.push(format!(
            "the dataset's layout is `{}`, but this build supports `{LAYOUT}`",
            dataset.layout
        ));
    }
    problems
}

/// Returns the problem of a job whose files would be of another kind than the newest run's.
fn other_kind_of_files(newest: &Manifest, job: &JobConfig) -> Option<&'static str> {
    match (&newest.table, job.table()) {
        (Some(_), None) => Some("the dataset's files belong to an Iceberg table, but the job has no `[iceberg]`"),
        _ if !newest.pins() => None,
        (None, Some(_)) => Some(
            "the job has `[iceberg]`, but its dataset is plain; set `output.dataset` to a new directory, and run \
             `logferry convert JOB --from OLD_DATASET`",
        ),
        _ => (newest.file_format != job.output.format).then_some(
            "`output.format` differs from the dataset's files; use a new dataset, or start over with \
             `logferry rewind JOB --to 0`",
        ),
    }
}

/// Refuses columns from a reader schema that earlier runs contradict. Declared columns were checked before.
fn refuse_misfit(pinned: &TableSchema, planned: &TableSchema) -> Result<(), Error> {
    check_change_ignoring_case(pinned, planned).map(drop).map_err(|refused| Error::Refused {
        problem: format!("the reader schema does not fit the dataset's columns: {refused}"),
        remedy: "set `records.subject_version` to an earlier version, or declare the columns in `[schema]`; the \
                 newest `_manifest.json` lists the current ones"
            .to_owned(),
    })
}
