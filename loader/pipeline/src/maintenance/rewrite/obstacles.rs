//! The changes of columns that a rewrite in place must not make.

use loader_dataset::manifest::Manifest;
use loader_dataset::plan::Plan;
use loader_rows::column_change::{ColumnChange, alters, is_time, namesake, needs_schema};
use loader_rows::columns::Column;
use loader_rows::field_counts::type_at;

use crate::job::{JobConfig, RecordFormat};

const COPY: &str = "give the job a new `output.dataset`, and run `logferry convert JOB --reshape --from OLD_DATASET`";

/// The reason that a column cannot be rewritten, and the way around it.
pub(super) struct Obstacle {
    pub(super) cause: &'static str,
    pub(super) remedy: &'static str,
}

/// Returns the obstacle to one of the changes that a run needs, if there is one.
pub(super) fn of(
    change: &ColumnChange,
    run: &Manifest,
    plan: &Plan,
    job: &JobConfig,
) -> Option<Obstacle> {
    // These two hold for every column of the job, so their remedies come first.
    if !job.allows_rewrite() {
        return Some(Obstacle {
            cause: "the job has `[current]`, whose table is computed from the rows as they were loaded",
            remedy: COPY,
        });
    }
    if plan.schema.rest_column.is_none() {
        return Some(Obstacle {
            cause: "the job has no rest column for the values that would not fit",
            remedy: "set `schema.rest_column = \"_rest\"`",
        });
    }

    // The others depend on what the column holds in this run.
    if decides_directories(change, run, plan) {
        return Some(Obstacle {
            cause: "it decides the directories of the rows",
            remedy: COPY,
        });
    }
    if has_left_its_field(change, run, plan) {
        return Some(Obstacle {
            cause: "earlier rows have filled it from a field that the job no longer reads",
            remedy: "add its former `field` to its `aliases`",
        });
    }
    if needs_record(change, run, plan, job) {
        return Some(Obstacle {
            cause: "only its records' schema or `records.times` says how to convert the values, and a rewrite has neither",
            remedy: "load the field into a column with another `name`, or rewind with `--to 0` and load the records again",
        });
    }
    is_private(change, run, plan).then_some(Obstacle {
        cause: "`[privacy]` hides its field, and a rewrite cannot apply those rules to stored values",
        remedy: "rewind to the run before those records, and load them again",
    })
}

/// A load would put the values of such a field into the rest column, which is hardly what its user wants for the stored ones.
fn has_left_its_field(change: &ColumnChange, run: &Manifest, plan: &Plan) -> bool {
    let columns = &plan.schema.columns;
    let changed = columns.iter().find(|column| column.name == change.column);
    changed
        .and_then(|column| namesake(&run.schema, column))
        .is_some_and(|stored| {
            let mut read = columns.iter().flat_map(Column::fields);
            !read.any(|field| stored.fields().any(|own| own == field))
        })
}

/// A rewrite converts values as a load of JSON does, so it would give these rows other values than later loads give theirs.
fn needs_record(change: &ColumnChange, run: &Manifest, plan: &Plan, job: &JobConfig) -> bool {
    let records = &job.records;
    let has_schema = records.envelope.is_some()
        || matches!(records.format, RecordFormat::Avro | RecordFormat::Protobuf);

    let changed = plan
        .schema
        .columns
        .iter()
        .filter(|column| column.name == change.column);
    let mut fields = changed.flat_map(|column| {
        column
            .fields()
            .map(move |field| (field, &column.column_type))
    });
    fields.any(|(field, new)| {
        let mut stored = run
            .schema
            .columns
            .iter()
            .filter_map(|column| type_at(column, field));
        match records.times.contains_key(field) && is_time(new) {
            true => !(change.takes.is_empty() && stored.all(is_time)),
            false => has_schema && stored.any(|old| needs_schema(old, new)),
        }
    })
}

fn decides_directories(change: &ColumnChange, run: &Manifest, plan: &Plan) -> bool {
    plan.grouping
        .source_columns()
        .any(|path| alters(change, &run.schema, &plan.schema, path))
}

/// Under unchanged rules, hashes may move from the rest column into a new column, and stay inside a struct that changes.
fn is_private(change: &ColumnChange, run: &Manifest, plan: &Plan) -> bool {
    let columns = plan.schema.columns.iter();
    let fields = Vec::from_iter(
        columns
            .filter(|column| column.name == change.column)
            .flat_map(|column| column.fields()),
    );
    let rules = || run.schema.privacy.iter().chain(&plan.schema.privacy);
    let is_hidden = rules().any(|rules| fields.iter().any(|field| rules.covers(field)));
    let has_hashes = rules().any(|rules| fields.iter().any(|field| rules.has_hashes_at(field)));

    match run.schema.privacy == plan.schema.privacy {
        true => is_hidden && (change.from.is_some() || fields.len() > 1),
        false => is_hidden || has_hashes,
    }
}
