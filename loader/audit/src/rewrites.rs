//! Finds the offsets at which a dataset may hold other records than the logs do now.
//!
//! Each load has compared the position before it with the log, so only the newest position of a partition is in doubt.
//! Nothing here is stored, and so an audit with state agrees with a fresh one.

use std::collections::BTreeMap;

use broker_client::RecordMatch;
use broker_client::protocol::record::RecordFingerprint;

use crate::error::Error;
use crate::ledger::Ledger;
use crate::partition::PartitionLog;
use crate::read::Reader;
use crate::unsigned;

/// The place at which the next load of a partition continues.
#[derive(Debug, Clone, Copy)]
pub(crate) struct DatasetPosition<'a> {
    pub(crate) end: u64,
    /// The last record that was loaded, if the manifest names it.
    pub(crate) last_record: Option<RecordFingerprint>,
    /// The marker after that record that aborted a transaction, which another cluster may have committed.
    pub(crate) last_abort: Option<RecordFingerprint>,
    /// The cluster that was read, to which alone the epoch applies.
    pub(crate) cluster_id: &'a str,
    pub(crate) leader_epoch: i32,
}

/// Returns the first uncertain offset of each partition that has one. The ledger must be up to date.
pub(crate) async fn first_uncertain_offsets(
    reader: &Reader<'_>,
    positions: &BTreeMap<i32, DatasetPosition<'_>>,
    ledger: &Ledger,
) -> Result<BTreeMap<i32, u64>, Error> {
    let mut rewritten = BTreeMap::new();
    for (&partition, position) in positions {
        let copies = reader.copies(partition);
        let longest = copies.iter().map(|(_, log)| log.end).max();
        let mut found = RecordMatch::Unknown;
        if longest.is_some_and(|end| end < position.end) {
            found = RecordMatch::Different;
        } else if let Some(last) = position.last_record {
            let offset = unsigned(last.offset);
            if ledger.last_records.get(&partition) == Some(&last) {
                found = RecordMatch::Same;
            } else if let Some((source, _)) = copies.iter().find(|(_, log)| log.contains(&offset)) {
                found = source.match_record(last).await?;
            }
        }
        if let Some(abort) = position.last_abort
            && let Some((source, _)) = copies
                .iter()
                .find(|(_, log)| log.contains(&unsigned(abort.offset)))
            && source.lacks_abort(abort).await?
        {
            found = RecordMatch::Different;
        }
        let mut sources = copies.iter().map(|(source, _)| source);
        let loaded =
            sources.find(|source| source.cluster.id.as_deref() == Some(position.cluster_id));
        let from = match (found, loaded) {
            (RecordMatch::Different, _) => Some(0),
            (_, None) => None,
            (found, Some(source)) => truncated_to(source, position, found).await?,
        };
        rewritten.extend(from.map(|from| (partition, from)));
    }
    Ok(rewritten)
}

/// Returns the offset to which the log was truncated below a position, as far as the leader epochs show it. As in a
/// load, an equal record overrides them only in a cluster's copy, which gets new epochs when it is copied again.
async fn truncated_to(
    source: &PartitionLog<'_>,
    position: &DatasetPosition<'_>,
    found: RecordMatch,
) -> Result<Option<u64>, Error> {
    if position.leader_epoch < 0 {
        return Ok(None);
    }
    let client = &source.cluster.client;
    let end = client.epoch_end_if_offered(source.topic, source.partition, position.leader_epoch);
    let end = end.await.map_err(|error| source.failure(error))?;
    let end = end.map(|end| unsigned(end.end_offset));
    let Some(cut) = end.filter(|end| *end < position.end) else {
        return Ok(None);
    };
    let is_confirmed =
        |last: RecordFingerprint| found == RecordMatch::Same && cut <= unsigned(last.offset);
    if position.last_record.is_some_and(is_confirmed) {
        let copied = client.last_copied_epoch(source.topic).await;
        if copied.map_err(|error| source.failure(error))?.is_some() {
            return Ok(None);
        }
    }
    Ok(Some(cut))
}
