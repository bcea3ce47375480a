//! Finds out cheaply that a large Parquet file has none of the values.
//!
//! Each place of a field is read by itself, and only in the row groups that statistics and bloom filters leave. JSON, such
//! as the rest column, is ruled out only where it is null.

use std::sync::Arc;

use arrow_schema::{Fields, SchemaRef};
use futures::TryStreamExt as _;
use loader_dataset::Error as DatasetError;
use loader_dataset::data_file::{Lookup, ParquetFile, SoughtValues};
use loader_dataset::manifest::FileKind;
use loader_rows::conform::position_of;
use loader_rows::erasure::Verdict;

use super::{Search, SearchedFiles};
use crate::followers::iceberg::read_columns;

/// A smaller file takes one read anyway.
const MIN_FILE_BYTES: u64 = 256 << 10;

/// The work that a file still needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::maintenance::erase) enum Screening {
    Skip,
    /// Its pages show none of the values, but damage could hide one.
    CheckIntegrity,
    Search,
}

impl Search {
    /// Screens a file of `bytes` bytes. `open` returns it with its own columns, or `None` if it must be searched.
    pub(in crate::maintenance::erase) async fn screen(
        &mut self,
        files: &SearchedFiles,
        bytes: u64,
        open: impl Future<Output = Option<(ParquetFile, SchemaRef)>>,
    ) -> Screening {
        // Only a search of all rows shows which lost runs still have some.
        if bytes > MIN_FILE_BYTES
            && files.kind == FileKind::Data
            && self.lost_runs.is_empty()
            && let Some((file, stored)) = open.await
            && let Ok(screening) = self.screen_places(files, &file, &stored).await
        {
            return screening;
        }
        // The search also reports a file that cannot be read.
        Screening::Search
    }

    async fn screen_places(
        &mut self,
        files: &SearchedFiles,
        file: &ParquetFile,
        stored: &SchemaRef,
    ) -> Result<Screening, DatasetError> {
        let any_value = SoughtValues::default();
        let count = file.footer().num_row_groups();
        let mut has_read_pages = false;
        let mut has_skipped_values = false;
        for place in &files.places {
            let Some(column) = place
                .steps
                .first()
                .filter(|column| position_of(stored.fields(), column).is_some())
            else {
                continue;
            };
            let lookup = Lookup::new(
                place.steps.clone(),
                if place.is_json {
                    &any_value
                } else {
                    &self.sought
                },
            );
            let groups = file
                .groups_with(stored, &lookup, (0..count).collect())
                .await?;
            has_read_pages |= !groups.is_empty();
            has_skipped_values |= !place.is_json && groups.len() < count;

            let wanted = Fields::from([Arc::clone(column)]);
            let mut batches = read_columns(
                file.clone(),
                Some(Arc::clone(stored)),
                &wanted,
                Some(groups),
            )?;
            while let Some(rows) = batches.try_next().await? {
                let verdicts =
                    self.filter
                        .judge_rows(&rows, std::slice::from_ref(place), &mut self.seen);
                if verdicts.iter().any(|verdict| *verdict != Verdict::Differs) {
                    return Ok(Screening::Search);
                }
            }
        }

        // A dry run leaves the checksum, which needs the whole file, to the real erasure.
        let needs_checksum = has_read_pages && !(self.is_dry_run && has_skipped_values);
        Ok(if needs_checksum {
            Screening::CheckIntegrity
        } else {
            Screening::Skip
        })
    }
}
