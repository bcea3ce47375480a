//! Lets loads go on with a dataset's present types, while a rewrite to the job's new ones is being prepared.

use std::borrow::Cow;
use std::collections::BTreeSet;

use loader_dataset::DatasetLocation;
use loader_dataset::manifest::Manifest;
use loader_dataset::rewrites::RewriteNote;
use loader_rows::column_change::{hold_types, namesake};

use crate::error::Error;
use crate::job::JobConfig;

/// A job in which some columns have the types of the stored rows instead of the declared ones.
pub(super) struct HeldTypes<'a> {
    pub(super) job: Cow<'a, JobConfig>,
    /// Those columns. A value that does not fit them goes to the rest column, from which the rewrite takes it.
    pub(super) columns: BTreeSet<String>,
}

impl<'a> HeldTypes<'a> {
    /// `pins` is the run that has the dataset's columns.
    pub(super) async fn of(
        job: &'a JobConfig,
        place: &DatasetLocation,
        pins: Option<&Manifest>,
    ) -> Result<Self, Error> {
        let mut held = Self {
            job: Cow::Borrowed(job),
            columns: BTreeSet::new(),
        };
        let Some((declared, run)) = job.schema.as_ref().zip(pins) else {
            return Ok(held);
        };

        // The usual load has the stored types, and need not ask the store.
        let has_new_type = declared.columns.iter().any(|column| {
            namesake(&run.schema, column).is_some_and(|old| old.column_type != column.column_type)
        });
        if has_new_type
            && let Some(note) = RewriteNote::read(place).await?
            && let Some(schema) = &mut held.job.to_mut().schema
        {
            let rewritten = &note.rewrite.columns.schema;
            held.columns = hold_types(schema, &run.schema, |column| {
                namesake(rewritten, column).is_some_and(|new| new.column_type == column.column_type)
            });
        }
        Ok(held)
    }
}
