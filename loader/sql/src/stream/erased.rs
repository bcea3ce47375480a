//! Keeps the records that were erased from a job's dataset out of its stream. The topic may still have them.

use std::collections::{HashMap, HashSet};

use loader_dataset::history::Runs;
use loader_dataset::layout::RunNumber;
use loader_dataset::removals::Removals;

use crate::error::Error;
use crate::rows::take_rows;
use crate::table::{LogRows, Table};

/// The offsets that had been erased when the statement started, by topic and partition.
#[derive(Debug, Default)]
pub(super) struct ErasedRecords(HashMap<(String, i32), HashSet<i64>>);

impl ErasedRecords {
    pub(super) async fn of(table: &Table) -> Result<Self, Error> {
        let (mut erased, mut by_run) = (Self::default(), HashMap::<_, Vec<_>>::new());
        let Some((archive, log)) = table.archive.as_ref().zip(table.log.as_ref()) else {
            return Ok(erased);
        };
        Removals::read_since(&archive.place, i64::MIN, &mut |_, rows| {
            by_run
                .entry(
                    rows.in_table
                        .as_ref()
                        .and_then(|scope| scope.run)
                        .unwrap_or(rows.run),
                )
                .or_default()
                .push(rows);
        })
        .await?;
        let Some(oldest) = by_run.keys().min().copied() else {
            return Ok(erased);
        };
        let source = &log.tail.plan().source.cluster_id;
        let is_other_cluster = |id: &String| {
            id != source
                && archive
                    .newest
                    .iter()
                    .flat_map(|run| &run.partitions)
                    .any(|state| state.key.cluster_id == *id)
        };
        // From these offsets on, a later run has found other records in the log.
        let (mut runs, mut reused) = (Runs::of(&archive.place).await?, HashMap::<_, i64>::new());
        while let Some((run, _)) = runs
            .next_after(RunNumber(oldest.0.saturating_sub(1)))
            .await?
        {
            if !run.kind().is_retry() && is_other_cluster(&run.cluster_id) {
                continue;
            }
            for rows in by_run.remove(&run.number).unwrap_or_default() {
                let key = (rows.topic, rows.partition);
                let end = reused.get(&key).copied().unwrap_or(i64::MAX);
                erased
                    .0
                    .entry(key)
                    .or_default()
                    .extend(rows.offsets.into_iter().filter(|offset| *offset < end));
            }
            for gap in run
                .accepted_gaps
                .iter()
                .filter(|gap| gap.reused_offsets().is_some())
            {
                reused
                    .entry((gap.topic.to_string(), gap.partition))
                    .and_modify(|end| *end = gap.start.min(*end))
                    .or_insert(gap.start);
            }
        }
        Ok(erased)
    }

    /// Removes the erased ones from the rows, the offsets and the event times of a read.
    pub(super) fn remove_from(
        &self,
        read: &mut LogRows,
        topic: &str,
        partition: i32,
    ) -> Result<(), Error> {
        let Some(erased) = self.0.get(&(topic.to_owned(), partition)) else {
            return Ok(());
        };
        let all = (0..).zip(
            read.decoded
                .offsets
                .iter()
                .copied()
                .zip(read.decoded.event_times_ms.iter().copied()),
        );
        let (rows, kept): (Vec<u32>, _) = all
            .filter(|(_, (offset, _))| !erased.contains(offset))
            .unzip();
        (read.decoded.offsets, read.decoded.event_times_ms) = kept;
        read.rows = take_rows(&read.rows, rows.into_iter())?;
        Ok(())
    }
}
