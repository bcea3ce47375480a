//! Advice on a bad record, by its reason. Only the text of a reason is stored, so that decides.

use super::NEXT_LINE;

/// Returns the change to the job with which such a record becomes a row, if one is known.
pub(crate) fn correction(reason: &str) -> Option<String> {
    const KEEP: &str = "to keep such records as rows, set `records.bad_times = \"keep\"`";
    if reason.starts_with("the event time 1970-01") && reason.contains("(column ") {
        return Some(format!(
            "if the column has seconds, write it as {{ column = \"NAME\", unit = \"s\" }} in `grouping.event_time`, after `logferry rewind JOB --to 0` \
             or with `logferry convert --reshape` if the dataset has runs; {KEEP}"
        ));
    }
    if reason.starts_with("the event time") {
        return Some(format!(
            "if the time is right, raise `grouping.max_past` or `grouping.max_future`; {KEEP}"
        ));
    }
    if reason.starts_with("tombstone") {
        return Some("set `records.tombstones` to \"skip\" or \"write\"".to_owned());
    }
    let named = reason
        .strip_prefix("column `")
        .or_else(|| reason.strip_prefix("field `"))?;
    let (path, problem) = named.split_once('`')?;
    if problem.starts_with(" is required") {
        return Some("remove `nullable = false` from the column, which admits nulls for good; if its field was renamed, also add `aliases = [\"NEW_NAME\"]`".to_owned());
    }
    let field = path.split(['.', '[']).next()?;
    let is_fraction = field == path
        && problem.starts_with(" is not an int")
        && problem
            .split('`')
            .nth(1)
            .is_some_and(|value| value.parse::<f64>().is_ok());
    let (name, wider) = (
        format!("{field}_v2"),
        if is_fraction { "float64" } else { "json" },
    );
    Some(format!(
        "to keep such values in the rest column, set `records.misfits = \"rest\"` and a `schema.rest_column` (for a nullable column); or replace the column by \
         {{ name = {name:?}, field = {field:?}, type = {wider:?} }} (`logferry schema JOB` prints all columns to declare)"
    ))
}

/// Returns the ways past a record that has failed a run.
pub(super) fn remedy(reason: &str, record: &str) -> String {
    let skip = format!(
        "to leave out only this record and keep the finished tasks, load once with --skip {record}; nothing was published"
    );
    if reason.contains("`[current]`") {
        return format!(
            "if other columns identify a row, name them in `current.key`; if a table of the database has a new key, set `current.follow_schema = true`{NEXT_LINE}{skip}"
        );
    }
    if reason.contains("`[privacy]` withholds") {
        return format!(
            "`[quarantine]` sets nothing aside under `[privacy]`, because a record that cannot be read cannot be masked. To give such records up, set \
             `records.bad_records = \"reject\"` and `limits.max_rejected_percent = 100`; only their offsets are stored, so they are lost once the topic \
             deletes them{NEXT_LINE}{skip}"
        );
    }
    let aside = "to set bad records aside for `logferry retry`, add a `[quarantine]` table to the job; a job with `[current]` cannot have one";
    let give_up = "a job with `[privacy]` cannot keep bad records; to give them up, set `records.bad_records = \"reject\"`, and \
                   allow enough of them in `limits.max_rejected_percent`";
    crate::joined(
        correction(reason)
            .as_deref()
            .into_iter()
            .chain([aside, give_up, &skip]),
        NEXT_LINE,
    )
}

/// Returns the ways past a run that has rejected too many records.
pub(super) fn remedy_for_many() -> String {
    let ways = [
        "to publish the good records and keep the others for `logferry retry`, add a `[quarantine]` table to the job",
        "to load all records, correct the producer or the columns; for old events, raise `grouping.max_past` or set \
         `records.bad_times = \"keep\"`",
        "to accept more rejected records, raise `limits.max_rejected_percent`, and `limits.max_rejected` if the job \
         sets it; nothing was published",
    ];
    ways.join(NEXT_LINE)
}
