//! Reads the slices that a fetch has located, within the broker's memory budget.

use std::sync::Arc;

use broker_log::{LogSlice, PartitionReader, ReadLimits};
use broker_protocol::messages::{Hole, Payload, fetch::AbortedTransaction};
use bytes::Bytes;
use tracing::warn;

use super::{Context, FetchIsolation, FetchRound, Permits, ResolvedPartition, SliceLookup, failed};
use crate::pool::JobFailed;

/// Cached reads up to this size run on the runtime thread, which is cheaper than handing them to the pool.
const INLINE_READ: usize = 256 * 1024;

/// Records of at least this size are sent from their file; below it, the system calls cost more than a copy.
const SEND_FROM_FILE: usize = 32 * 1024;

/// The parts of one partition's response.
pub(super) struct PartitionRecords {
    pub(super) found: SliceLookup,
    pub(super) records: Payload,
    pub(super) aborted: Vec<AbortedTransaction>,
}

impl PartitionRecords {
    fn without_records(found: SliceLookup) -> Self {
        Self {
            found,
            records: Payload::default(),
            aborted: Vec::new(),
        }
    }
}

/// The records of a round, in memory or in files.
pub(super) struct RoundRecords {
    pub(super) records: Vec<PartitionRecords>,
    pub(super) apart: Vec<Option<LogSlice>>,
    pub(super) permits: Permits,
}

/// Reads a round's bytes within the in-flight budget. If that is exhausted, reads only the first batch of the
/// first partition, so every client makes progress. Large slices stay in their files.
pub(super) async fn read(
    context: &Context<'_>,
    wanted: &[ResolvedPartition],
    round: FetchRound,
    isolation: FetchIsolation,
) -> RoundRecords {
    let FetchRound {
        mut found, files, ..
    } = round;
    let is_apart = |slice: &LogSlice| slice.len() >= SEND_FROM_FILE;
    let in_memory = found.iter().filter_map(SliceLookup::slice);
    let bytes = in_memory
        .filter(|slice| !is_apart(slice))
        .map(LogSlice::len);
    let mut bytes: usize = bytes.sum();
    let mut permit = None;
    if bytes > 0 {
        let permits = u32::try_from(bytes).unwrap_or(u32::MAX);
        let budget = Arc::clone(&context.broker.fetch_budget);
        permit = budget.try_acquire_many_owned(permits).ok();
        if permit.is_none() {
            bytes = keep_one_batch(wanted, &mut found, isolation);
        }
    }
    let slices = found.iter_mut().zip(wanted);
    let slices = slices.map(|(found, wanted)| to_read(found, wanted, isolation));
    let slices: Vec<Option<ToRead>> = slices.collect();
    let is_cached = bytes <= INLINE_READ && slices.iter().flatten().all(ToRead::is_cached);
    let get = move |to_read: Option<ToRead>| match to_read {
        None => Ok((SliceBytes::Bytes(Bytes::new()), Vec::new())),
        Some(to_read) => {
            let is_apart = is_apart(&to_read.slice);
            to_read.get(is_apart, is_cached)
        }
    };
    let get = move || slices.into_iter().map(get).collect::<Vec<_>>();
    let results = if is_cached {
        Ok(get())
    } else {
        context.broker.pool.run(get).await
    };
    let results = results.unwrap_or_else(|JobFailed| {
        warn!("internal error during a read");
        let nothing = || Ok((SliceBytes::Bytes(Bytes::new()), Vec::new()));
        found.iter().map(|_| nothing()).collect()
    });
    let mut apart = Vec::new();
    let records = found.into_iter().zip(results).zip(wanted);
    let records = records.map(|((found, got), wanted)| match (got, &wanted.partition) {
        (Ok((got, aborted)), _) => {
            let records = match got {
                SliceBytes::Bytes(bytes) => bytes.into(),
                SliceBytes::Apart(slice) => {
                    let hole = Hole::new(slice.len(), apart.len());
                    apart.push(Some(slice));
                    Payload::Apart(hole)
                }
            };
            PartitionRecords {
                found,
                records,
                aborted,
            }
        }
        (Err(error), Ok(partition)) => PartitionRecords::without_records(failed(partition, &error)),
        (Err(error), Err(_)) => {
            PartitionRecords::without_records(SliceLookup::Error(error.error_code(), None))
        }
    });
    RoundRecords {
        records: records.collect(),
        apart,
        permits: [permit, files],
    }
}

enum SliceBytes {
    Bytes(Bytes),
    Apart(LogSlice),
}

/// A slice, and where to look for the aborted transactions in it.
struct ToRead {
    slice: LogSlice,
    committed_from: Option<(PartitionReader, i64)>,
}

fn to_read(
    found: &mut SliceLookup,
    wanted: &ResolvedPartition,
    isolation: FetchIsolation,
) -> Option<ToRead> {
    let slice = match found {
        SliceLookup::Slice { slice, .. } => slice.take()?,
        SliceLookup::Error(..) | SliceLookup::Diverging(..) | SliceLookup::Nearer(..) => {
            return None;
        }
    };
    let partition = wanted
        .partition
        .as_ref()
        .ok()
        .filter(|_| isolation == FetchIsolation::LastStable);
    let from = wanted.asked.request.fetch_offset;
    let committed_from = partition.map(|partition| (partition.reader().clone(), from));
    Some(ToRead {
        slice,
        committed_from,
    })
}

impl ToRead {
    /// Returns true if reading it will not wait for the disk.
    fn is_cached(&self) -> bool {
        let searched = self.committed_from.as_ref();
        let reads_index = searched.is_some_and(|(reader, from)| reader.may_have_aborted(*from));
        !reads_index && self.slice.is_cached()
    }

    fn get(
        self,
        is_apart: bool,
        is_cached: bool,
    ) -> broker_log::Result<(SliceBytes, Vec<AbortedTransaction>)> {
        let Self {
            slice,
            committed_from,
        } = self;
        // Look up aborted transactions after locating the batches, even if there are none. The lookup refuses
        // a range that retention has deleted meanwhile, because its abort markers may be gone too.
        let aborted = match committed_from {
            Some((reader, from)) => reader.aborted_transactions(from, slice.end_offset())?,
            None => Vec::new(),
        };
        let aborted = aborted.into_iter().map(|aborted| AbortedTransaction {
            producer_id: aborted.producer_id,
            first_offset: aborted.first_offset,
        });
        let got = if !is_apart {
            SliceBytes::Bytes(slice.read()?)
        } else {
            if !is_cached {
                slice.warm()?;
            }
            SliceBytes::Apart(slice)
        };
        Ok((got, aborted.collect()))
    }
}

/// Reduces a round to its first batch and returns that batch's size.
fn keep_one_batch(
    wanted: &[ResolvedPartition],
    found: &mut [SliceLookup],
    isolation: FetchIsolation,
) -> usize {
    let mut kept = 0;
    for (wanted, found) in wanted.iter().zip(found) {
        let SliceLookup::Slice { slice, offsets } = found else {
            continue;
        };
        let first = slice.take().filter(|_| kept == 0);
        let one = first.and_then(|_| {
            let reader: &PartitionReader = wanted.partition.as_ref().ok()?.reader();
            let up_to_offset = isolation.end(offsets);
            let limits = ReadLimits {
                max_bytes: 0,
                min_one_batch: true,
                up_to_offset,
            };
            reader.slice(wanted.asked.request.fetch_offset, limits).ok()
        });
        kept += one.as_ref().map_or(0, LogSlice::len);
        *slice = one;
    }
    kept
}
