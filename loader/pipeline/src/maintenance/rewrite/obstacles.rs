//! The changes of columns that a rewrite in place must not make.

use loader_dataset::manifest::Manifest;
use loader_dataset::plan::Plan;
use loader_rows::column_change::{ColumnChange, alters};
use loader_rows::partitioner::EventTimeSource;

/// The reason that a column cannot be rewritten, and the way around it.
pub(super) struct Obstacle {
    pub(super) cause: &'static str,
    pub(super) remedy: &'static str,
}

/// Returns the obstacle to one of the changes that a run needs, if there is one.
pub(super) fn of(change: &ColumnChange, run: &Manifest, plan: &Plan) -> Option<Obstacle> {
    if plan.schema.rest_column.is_none() {
        return Some(Obstacle {
            cause: "the job has no rest column for the values that would not fit",
            remedy: "set `schema.rest_column = \"_rest\"`",
        });
    }
    if decides_directories(change, run, plan) {
        return Some(Obstacle {
            cause: "it decides the directories of the rows",
            remedy: "give the job a new `output.dataset`, and run `logferry convert JOB --reshape --from OLD_DATASET`",
        });
    }
    is_private(change, run, plan).then_some(Obstacle {
        cause: "`[privacy]` hides its field, and a rewrite cannot apply those rules to stored values",
        remedy: "rewind to the run before those records, and load them again",
    })
}

fn decides_directories(change: &ColumnChange, run: &Manifest, plan: &Plan) -> bool {
    let keys = plan
        .grouping
        .keys
        .iter()
        .filter_map(|key| key.column.as_ref());
    let times = plan
        .grouping
        .event_time
        .iter()
        .filter_map(|source| match source {
            EventTimeSource::Column { column, .. } => Some(column),
            EventTimeSource::RecordTimestamp => None,
        });
    keys.chain(times)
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
