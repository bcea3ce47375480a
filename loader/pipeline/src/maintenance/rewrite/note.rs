//! Decides the columns of a rewrite and their ids in a table, and stores them as its note.

use std::collections::BTreeSet;

use loader_dataset::DatasetLocation;
use loader_dataset::commit::dataset::Dataset;
use loader_dataset::commit::staging::Staging;
use loader_dataset::manifest::{ColumnRewrite, Manifest, NumberedColumns};
use loader_dataset::rewrites::{RewriteDirectory, RewriteNote};
use loader_iceberg::metadata::TableMetadata;
use loader_iceberg::schema::Schema;
use loader_rows::column_change::{
    hold_types, namesake, overlaid, part_with_roots, roots, with_newest_fields,
};
use loader_rows::decode::ValueFormat;
use uuid::Uuid;

use super::survey::Survey;
use crate::columns::{Column, ColumnType, TableSchema};
use crate::dataset::OpenDataset;
use crate::error::{Error, refused};
use crate::followers::{Access, DatasetHead, Planning};

/// A rewrite skips so many field ids, because loads and other writers may add columns until its switch.
const SPARE_IDS: i32 = 1_000;

/// Returns the stored note if it describes the same change, and otherwise stores a new one.
pub(super) async fn resume_or_begin(
    dataset: &OpenDataset,
    survey: &Survey,
    staging: &Staging,
) -> Result<RewriteNote, Error> {
    let place = &dataset.place;
    let table = table_of(dataset, survey).await?;
    let mut fresh = draft(survey, table.as_ref(), None)?;

    let stored = RewriteNote::read(place).await?;
    let stored = stored.filter(|note| is_same_change(note, &fresh) && fits(note, &survey.newest));
    remove_others(place, staging, stored.as_ref()).await?;
    if let Some(note) = stored {
        return Ok(note);
    }

    if let Some(added) = prepare_tables(dataset, survey, staging).await? {
        fresh = draft(
            survey,
            table_of(dataset, survey).await?.as_ref(),
            Some(&added),
        )?;
    }
    fresh.write(place, staging).await?;
    Ok(fresh)
}

/// Deletes the directories of all rewrites but that of `kept`. The caller has finished a committed one.
pub(super) async fn remove_others(
    place: &DatasetLocation,
    staging: &Staging,
    kept: Option<&RewriteNote>,
) -> Result<(), Error> {
    let kept = kept.map(|note| RewriteDirectory::new(place, note.rewrite.id).path);
    for directory in RewriteDirectory::all(place).await? {
        if Some(&directory.path) != kept.as_ref() {
            directory.remove(staging, &directory.path).await?;
        }
    }
    Ok(())
}

/// Loads may have added columns since the stored note was made.
fn is_same_change(stored: &RewriteNote, fresh: &RewriteNote) -> bool {
    let has_all = |schema: &TableSchema, part: &TableSchema| {
        schema.rest_column == part.rest_column
            && part
                .columns
                .iter()
                .all(|column| schema.columns.contains(column))
    };
    let old = &stored.rewrite.columns.schema;
    let new = &fresh.rewrite.columns.schema;

    has_all(old, new)
        && has_all(new, old)
        && has_all(&fresh.target, &stored.target)
        && stored.rewrite.leniency == fresh.rewrite.leniency
}

/// Returns true if the note is not committed, and the newest run still has the types from which it starts.
pub(super) fn fits(note: &RewriteNote, newest: &Manifest) -> bool {
    let rewrite = &note.rewrite;
    let has_expected_type = |pinned: &Column| {
        namesake(&rewrite.former.schema, pinned)
            .is_none_or(|old| old.column_type == pinned.column_type)
    };

    newest.pins()
        && newest.schema.columns.iter().all(has_expected_type)
        && newest.rewrites.iter().all(|done| done.id != rewrite.id)
}

async fn table_of(dataset: &OpenDataset, survey: &Survey) -> Result<Option<TableMetadata>, Error> {
    match dataset.table(&survey.newest, Access::Read).await? {
        Some(follower) => Ok(Some(follower.open().await?.metadata().clone())),
        None => Ok(None),
    }
}

/// Lets Hive refuse the new columns, or gives an Iceberg table those that it lacks, as a load would. Returns the table's ids.
async fn prepare_tables(
    dataset: &OpenDataset,
    survey: &Survey,
    staging: &Staging,
) -> Result<Option<NumberedColumns>, Error> {
    let mut plan = survey.plan.clone();
    if survey.newest.table.is_some() {
        hold_types(&mut plan.schema, &survey.stored.schema, |_| true);
        // The table must not take the types for inferred ones.
        plan.format = ValueFormat::Raw;
    }

    let planning = Planning {
        at: DatasetHead::new(&dataset.place, Some(&survey.newest), Access::Write),
        dataset: Dataset::require(&dataset.place).await?.uuid,
        staging: Some(staging.paths()),
        has_work: true,
    };
    for follower in dataset.session.followers(planning.at) {
        follower.prepare(planning, &mut plan).await?;
    }
    Ok(plan
        .table
        .map(|pin| NumberedColumns::new(plan.schema, &pin.field_ids)))
}

/// Returns a new note. `added` has the ids of the columns that no run has yet.
pub(super) fn draft(
    survey: &Survey,
    table: Option<&TableMetadata>,
    added: Option<&NumberedColumns>,
) -> Result<RewriteNote, Error> {
    let target = &survey.target;
    let mut stored = survey.stored.clone();
    stored.schema = with_newest_fields(stored.schema, target);
    stored.schema.rest_column.clone_from(&target.rest_column);
    for (name, ids) in added.iter().flat_map(|added| &added.ids) {
        stored
            .ids
            .entry(name.clone())
            .or_insert_with(|| ids.clone());
    }

    // A column that the table's owner has dropped must not come back through another.
    if let Some(columns) = table.map(TableMetadata::schema).transpose()? {
        let ids = &stored.ids;
        stored.schema.columns.retain(|column| {
            let id = ids.get(&column.name).and_then(|ids| ids.first());
            namesake(target, column).is_some() || id.is_some_and(|id| columns.field(*id).is_some())
        });
    }

    let roots = affected_roots(survey, &stored.schema);
    let former = part_with_roots(&stored.schema, &roots);
    let new = part_with_roots(target, &roots);

    let mut rewrite = ColumnRewrite::default();
    rewrite.id = Uuid::new_v4();
    rewrite.leniency = survey.plan.leniency;
    rewrite.columns.schema = overlaid(&former, &new, &new);
    rewrite.former.schema = former;
    if let Some(table) = table {
        number(&mut rewrite, &stored, table.last_column_id + SPARE_IDS);
        refuse_for_table(&rewrite, table)?;
    }
    add_new_columns_to_former(&mut rewrite);

    let target = target.clone();
    Ok(RewriteNote { rewrite, target })
}

/// Loads may fill a new column before the commit, so the rewrite must read that column too.
fn add_new_columns_to_former(rewrite: &mut ColumnRewrite) {
    let ColumnRewrite {
        former, columns, ..
    } = rewrite;
    for column in &columns.schema.columns {
        if namesake(&former.schema, column).is_none() {
            former.schema.columns.push(column.clone());
            let ids = columns.ids.get_key_value(&column.name);
            former
                .ids
                .extend(ids.map(|(name, ids)| (name.clone(), ids.clone())));
        }
    }
    former
        .schema
        .paths
        .extend(columns.schema.paths.iter().cloned());
}

/// Returns the top-level fields of the changed columns, and of all that share a name or a field with one of them.
fn affected_roots<'a>(survey: &'a Survey, stored: &'a TableSchema) -> BTreeSet<&'a str> {
    let target = &survey.target;
    let is_changed = |column: &&Column| {
        survey
            .changes
            .iter()
            .any(|change| change.column == column.name)
    };
    let mut affected = roots(target.columns.iter().filter(is_changed));

    loop {
        let known = affected.len();
        for column in target.columns.iter().chain(&stored.columns) {
            let own = roots(
                [target, stored]
                    .into_iter()
                    .filter_map(|schema| namesake(schema, column)),
            );
            if !own.is_disjoint(&affected) {
                affected.extend(own);
            }
        }
        if affected.len() == known {
            return affected;
        }
    }
}

/// Gives the rewrite's columns their ids. One with another type gets new ones after `last_id`.
fn number(rewrite: &mut ColumnRewrite, stored: &NumberedColumns, last_id: i32) {
    let former = &mut rewrite.former;
    let unused = Vec::from_iter((last_id + 1..).take(count_fields(&rewrite.columns.schema)));
    let fresh = NumberedColumns::new(rewrite.columns.schema.clone(), &unused).ids;

    for (name, fresh_ids) in fresh {
        let mut columns = rewrite.columns.schema.columns.iter();
        let column = columns.find(|column| column.name == name);
        let old = column.and_then(|column| namesake(&former.schema, column));
        let keeps_type = column
            .zip(old)
            .is_none_or(|(new, old)| new.column_type == old.column_type);

        let known = stored.ids.get(old.map_or(&name, |old| &old.name));
        let ids = known.filter(|_| keeps_type).cloned().unwrap_or(fresh_ids);
        rewrite.columns.ids.insert(name, ids);
    }

    for field in former.schema.to_arrow().fields() {
        let ids = stored
            .ids
            .get(field.name())
            .or_else(|| rewrite.columns.ids.get(field.name()));
        former
            .ids
            .insert(field.name().clone(), ids.cloned().unwrap_or_default());
    }
}

/// Counts the ids that the columns need, without the event time that a table adds.
fn count_fields(schema: &TableSchema) -> usize {
    let inside = |column: &Column| count_inside(&column.column_type);
    schema.columns.iter().map(inside).sum::<usize>() + usize::from(schema.rest_column.is_some())
}

fn count_inside(column_type: &ColumnType) -> usize {
    1 + match column_type {
        ColumnType::Struct(fields) | ColumnType::Union(fields) => fields
            .iter()
            .map(|field| count_inside(&field.column_type))
            .sum(),
        ColumnType::List(element) => count_inside(&element.column_type),
        ColumnType::Map(value) => 1 + count_inside(&value.column_type),
        _ => 0,
    }
}

/// Refuses a rewrite that would break what the table's owner has made of its columns.
fn refuse_for_table(rewrite: &ColumnRewrite, table: &TableMetadata) -> Result<(), Error> {
    let columns = table.schema()?;
    let specs = table.partition_specs.iter();
    let sources = BTreeSet::from_iter(
        specs
            .flat_map(|spec| &spec.fields)
            .map(|field| field.source_id),
    );

    for column in &rewrite.former.schema.columns {
        let ids = rewrite
            .former
            .ids
            .get(&column.name)
            .map_or(&[][..], Vec::as_slice);
        let in_table = ids.first().and_then(|id| columns.field(*id));
        let fields = in_table.map(|field| Schema::new(vec![field.clone()]));
        let is_unchanged = rewrite.columns.schema.columns.contains(column)
            && rewrite
                .columns
                .ids
                .get(&column.name)
                .is_some_and(|new| new == ids)
            && column.aliases.is_empty();

        let cause = match fields {
            None => "the table no longer has it",
            Some(fields) if fields.all_fields().any(|field| !ids.contains(&field.id)) => {
                "it has fields in the table that the job does not fill"
            }
            Some(_) if !is_unchanged && ids.iter().any(|id| sources.contains(id)) => {
                "the table is partitioned by it"
            }
            Some(_) => continue,
        };
        return Err(refused(
            format!(
                "column `{}` cannot be rewritten, because {cause}",
                column.name
            ),
            "give the job a new `output.dataset`, and run `logferry convert JOB --reshape --from OLD_DATASET`; nothing was changed",
        ));
    }
    Ok(())
}
