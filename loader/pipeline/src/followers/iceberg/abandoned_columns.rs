//! Finds the columns that logferry has added to a table for runs that were then rewound, or never published.
//!
//! No row has a value in such a column, so a job that wants another type for its name may replace it.

use std::collections::BTreeMap;

use loader_dataset::data_file::ParquetFile;
use loader_dataset::manifest::Manifest;
use loader_iceberg::evolution::retyped;
use loader_iceberg::metadata::TableMetadata;
use loader_iceberg::schema::{Field, Schema};
use parquet::file::metadata::{ColumnChunkMetaData, ParquetMetaData};
use serde::{Deserialize, Serialize};

use super::follower::{TableFollower, TableState};
use super::owner::ADOPTED_KEY;
use super::rows::locate;
use crate::error::Error;

/// The table property with each [`Addition`], as JSON. The columns that others have added are theirs to change.
const ADDITIONS_KEY: &str = "logferry.added-columns";

/// The first and the last id that a commit has added, and the sequence number up to which files lack them.
#[derive(Debug, Serialize, Deserialize)]
struct Addition(i32, i32, i64);

fn recorded_additions(table: &TableMetadata) -> Vec<Addition> {
    let text = table.properties.get(ADDITIONS_KEY);
    text.and_then(|text| serde_json::from_str(text).ok())
        .unwrap_or_default()
}

/// Returns the property that records the ids up to `last_column_id` as logferry's, if there are new ones.
pub(super) fn record(table: &TableMetadata, last_column_id: i32) -> BTreeMap<String, String> {
    if last_column_id <= table.last_column_id {
        return BTreeMap::new();
    }
    let mut all = recorded_additions(table);
    let first = table.last_column_id + 1;
    all.push(Addition(first, last_column_id, table.last_sequence_number));
    let text = serde_json::to_string(&all).unwrap_or_default();
    BTreeMap::from([(ADDITIONS_KEY.to_owned(), text)])
}

/// Returns the sequence number up to which files lack a field, if logferry has added it, or created the table with it.
fn added_after(table: &TableMetadata, id: i32) -> Option<i64> {
    let is_first = |schema: &Schema| schema.schema_id == 0 && schema.field(id).is_some();
    if !table.properties.contains_key(ADOPTED_KEY) && table.schemas.iter().any(is_first) {
        return Some(0);
    }
    let mut all = recorded_additions(table).into_iter();
    all.find_map(|Addition(first, last, after)| (first..=last).contains(&id).then_some(after))
}

/// Returns the ids of the fields in the files of the last run that a rewind has just taken back. They stand in for the
/// additions of releases before 0.11.0, which recorded none.
async fn rewound_ids(
    follower: &TableFollower,
    newest: Option<&Manifest>,
) -> Result<Vec<i32>, Error> {
    let Some(last) = newest.and_then(|run| run.rewind.as_ref()?.taken_back.last()) else {
        return Ok(Vec::new());
    };
    let pin = follower
        .read_run_if_any(last.number)
        .await?
        .and_then(|run| run.table);
    Ok(pin.map(|pin| pin.field_ids).unwrap_or_default())
}

/// Returns the ids of the abandoned fields for which `wanted` has another type. `earlier` are the columns of the `newest` run.
pub(super) async fn find(
    follower: &TableFollower,
    state: &TableState,
    wanted: &Schema,
    (newest, earlier): (Option<&Manifest>, &[Field]),
) -> Result<Vec<i32>, Error> {
    let table = state.metadata();
    let pinned = Schema::new(earlier.to_vec());
    let mut abandoned = Vec::new();
    for field in retyped(&wanted.fields, &table.schema()?.fields) {
        if !state.has_position || pinned.field(field.id).is_some() {
            continue;
        }
        let mut after = added_after(table, field.id);
        if after.is_none() && !table.properties.contains_key(ADOPTED_KEY) {
            after = rewound_ids(follower, newest)
                .await?
                .contains(&field.id)
                .then_some(0);
        }
        if let Some(after) = after
            && !Box::pin(is_filled(follower, state, field, after)).await?
        {
            abandoned.push(field.id);
        }
    }
    Ok(abandoned)
}

/// Returns true if a file after this sequence number may have a value in the field. Manifests do not count all columns.
async fn is_filled(
    follower: &TableFollower,
    state: &TableState,
    field: &Field,
    after: i64,
) -> Result<bool, Error> {
    let field = Schema::new(vec![field.clone()]);
    let files = follower.list(state).await?.data.into_values();
    for file in files.filter(|file| file.sequence_number > after) {
        if !file.is_parquet {
            return Ok(true);
        }
        let opened = ParquetFile::open(locate(&follower.io, &file).await?).await?;
        if may_have_values(opened.footer(), &field) {
            return Ok(true);
        }
    }
    Ok(false)
}

fn may_have_values(footer: &ParquetMetaData, fields: &Schema) -> bool {
    let may_be_inside = |chunk: &&ColumnChunkMetaData| {
        let info = chunk.column_descr().self_type().get_basic_info();
        // An imported file has no ids.
        !info.has_id() || fields.field(info.id()).is_some()
    };
    let chunks = footer.row_groups().iter().flat_map(|group| group.columns());
    chunks.filter(may_be_inside).any(|chunk| {
        let nulls = chunk
            .statistics()
            .and_then(|counts| counts.null_count_opt());
        nulls != Some(chunk.num_values().unsigned_abs())
    })
}
