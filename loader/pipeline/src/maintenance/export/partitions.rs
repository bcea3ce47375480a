//! Gives an export's Hive table the partitions that it lacks.

use std::collections::BTreeSet;

use loader_dataset::exports::Export;
use loader_dataset::failpoint;
use loader_dataset::manifest::Manifest;
use loader_store::ops;

use super::destination::Destination;
use crate::dataset::OpenDataset;
use crate::error::Error;
use crate::followers::hive::ExportPartitions;

/// The table during one export. It asks the Metastore only when there is something to register.
pub(super) struct Partitions<'a> {
    dataset: &'a OpenDataset,
    destination: &'a Destination,
    newest: &'a Manifest,
    table: Option<ExportPartitions>,
}

impl<'a> Partitions<'a> {
    pub(super) const fn new(
        dataset: &'a OpenDataset,
        destination: &'a Destination,
        newest: &'a Manifest,
    ) -> Self {
        Self {
            dataset,
            destination,
            newest,
            table: None,
        }
    }

    /// Adds the partitions of all steps, whose files must be in place. Returns their number.
    pub(super) async fn catch_up(&mut self, export: &Export<'_>) -> Result<usize, Error> {
        let place = &self.dataset.place;
        if self.table.is_none()
            && let Some(wanted) = self.destination.table(self.dataset, self.newest)?
        {
            self.table = Some(Box::pin(wanted.establish(place, self.newest)).await?);
        }
        let Some(table) = &mut self.table else {
            return Ok(0);
        };

        // Steps are registered in order, so the search ends at the first one that lacks nothing.
        let mut missing = Vec::new();
        let mut next = export.head.last;
        while let Some(step) = export.step_back(&mut next).await? {
            let (known, lacking): (Vec<_>, Vec<_>) = step
                .directories()
                .into_iter()
                .partition(|directory| table.has(directory));
            let is_open = !export.head.is_done && export.head.last == Some(step.run.number);
            if is_open {
                table.require_own_locations(&known).await?;
            } else if lacking.is_empty() && !known.is_empty() {
                break;
            }

            // An empty hour has no directory yet, whereas an old one may have been deleted on purpose.
            for directory in lacking.into_iter().rev() {
                let path = export.locate(directory)?;
                if is_open {
                    ops::make_all_directories(&*place.store, &path).await?;
                }
                if is_open || place.store.stat(&path).await?.is_some() {
                    missing.push(directory.to_owned());
                }
            }
        }

        // Late rows put a directory into several steps, of which the oldest counts.
        let mut seen = BTreeSet::new();
        missing.reverse();
        missing.retain(|directory| seen.insert(directory.clone()));
        table.add(&missing).await?;
        failpoint!("export.registered");
        Ok(missing.len())
    }
}
