//! Finds the columns that may hold a field, under the names that it has in the runs and in their table.

use arrow_schema::{Fields, SchemaRef};
use loader_dataset::manifest::{FileKind, Manifest};
use loader_rows::conform::position_of;
use loader_rows::erasure::{ErasureFilter, FieldPlace, places_in_table, renamed_path};

use crate::columns::TableSchema;
use crate::error::{Error, refused};

/// A run's columns, as its manifest declares them and as its data files store them.
#[derive(Debug, PartialEq)]
pub(super) struct RunColumns {
    pub(super) schema: TableSchema,
    stored: SchemaRef,
}

impl RunColumns {
    pub(super) fn of(run: &Manifest) -> Self {
        Self {
            schema: run.schema.clone(),
            stored: run.file_schema(FileKind::Data),
        }
    }

    /// Returns the places of the filter's fields.
    pub(super) fn places(&self, filter: &ErasureFilter) -> Result<Vec<FieldPlace>, Error> {
        let places = filter.places(&self.schema, self.stored.fields());
        places.map_err(|problem| unsearchable(&problem))
    }
}

fn unsearchable(problem: &str) -> Error {
    refused(
        format!("cannot erase by this field: {problem}"),
        "name a field of text, bytes or whole numbers, such as `user.id` instead of `user`",
    )
}

/// Teaches the filter the names that a run has for a field, which may be named by a column of the `table`.
pub(super) fn add_names_in_run(
    filter: &mut ErasureFilter,
    field: &str,
    run: &RunColumns,
    table: &Fields,
) {
    if let Some(path) = renamed_path(field, table, run.stored.fields()) {
        filter.learn_former_name(field, path);
    }
    filter.learn_names(&run.schema);
}

/// Fails if the table has given a run's name for one column to another, because either could hold other people's values.
fn refuse_ambiguous(field: &str, run: &RunColumns, table: &Fields) -> Result<(), Error> {
    let is_in_table = renamed_path(field, table, table).is_some();
    match renamed_path(field, run.stored.fields(), table) {
        Some(renamed) if is_in_table && renamed != field => Err(refused(
            format!(
                "`{field}` names two columns: the table's `{field}`, and the job's, which the table calls `{renamed}`"
            ),
            "use a name that only one of them has; if necessary, rename that column in the table first",
        )),
        _ => Ok(()),
    }
}

/// Returns the places of a field in the table and in any of the runs, under all names that it has in any of them, or among
/// the columns that the job has `declared`.
pub(super) fn places_of_field(
    field: &str,
    runs: &[RunColumns],
    declared: Option<&TableSchema>,
    table: &Fields,
) -> Result<Vec<FieldPlace>, Error> {
    // All names are learnt first, because one run may know a name that another one has in its JSON.
    let mut filter = ErasureFilter::new([field.to_owned()], &[], &[]);
    for run in runs {
        refuse_ambiguous(field, run, table)?;
        add_names_in_run(&mut filter, field, run, table);
    }
    if let Some(declared) = declared {
        filter.learn_names(declared);
    }

    let mut all = Vec::new();
    for run in runs {
        for place in run.places(&filter)? {
            if !all.contains(&place) {
                all.push(place);
            }
        }
    }

    // The runs describe their own columns better: to a table, JSON is text and a union is a struct.
    let found: Fields = all
        .iter()
        .filter_map(|place| place.steps.first())
        .cloned()
        .collect();
    let others = table
        .iter()
        .filter(|column| position_of(&found, column).is_none());
    let in_table = places_in_table(field, &others.cloned().collect());
    all.extend(in_table.map_err(|problem| unsearchable(&problem))?);
    Ok(all)
}
