//! Searches the records that a first audit has skipped for the sequences that the kept windows lack.

use std::ops::Range;

use broker_client::BatchKind;

use crate::error::Error;
use crate::ledger::{KeptSequences, Ledger};
use crate::partition::{MAX_DECOMPRESSED, PartitionLog};
use crate::settings::AuditSettings;
use crate::unsigned;

/// The offsets that are searched in one partition at a time.
const STEP: u64 = 10_000;

/// Reads the skipped records backwards, until no gap is left that they could fill. A later pass continues where this one
/// stopped. The sequences of unreadable records stay unseen.
pub(crate) async fn search_skipped_records<'a>(
    oldest_copy: impl Fn(i32) -> Option<(PartitionLog<'a>, Range<u64>)> + Send + Sync,
    ledger: &mut Ledger,
    settings: &AuditSettings,
) -> Result<(), Error> {
    let next_step = |partition, end: u64| {
        let (source, log) = oldest_copy(partition)?;
        let end = end.min(log.end);
        (log.start < end).then(|| (source, log.start.max(end.saturating_sub(STEP))..end))
    };
    let unsearched = &mut ledger.older.unsearched;
    unsearched.retain(|partition, end| next_step(*partition, *end).is_some());
    if !ledger.older.has_candidates() {
        return Ok(());
    }
    let (kept, mut has_read) = (ledger.kept_sequences(), true);
    while has_read && ledger.has_older_gap(&kept) {
        let ends = ledger.older.unsearched.iter();
        let steps: Vec<_> = ends
            .filter_map(|(partition, end)| next_step(*partition, *end))
            .collect();
        has_read = !steps.is_empty();
        for (source, offsets) in steps {
            let start = offsets.start;
            if let Err(error) = Box::pin(read(&source, offsets, &kept, ledger, settings)).await
                && !error.is_unreadable_batch()
            {
                return Err(error);
            }
            ledger.older.unsearched.insert(source.partition, start);
        }
        ledger.fill_older_gaps(&kept);
    }
    Ok(())
}

async fn read(
    source: &PartitionLog<'_>,
    offsets: Range<u64>,
    kept: &KeptSequences,
    ledger: &mut Ledger,
    settings: &AuditSettings,
) -> Result<(), Error> {
    let mut fetch = source.fetch(offsets.clone());
    while let Some(fetched) = fetch.next().await.map_err(|error| source.failure(error))? {
        let (BatchKind::Data, Ok(records)) =
            (fetched.kind, fetched.batch.records(MAX_DECOMPRESSED))
        else {
            continue;
        };
        let readable = records.iter().map_while(Result::ok);
        for record in readable.filter(|record| offsets.contains(&unsigned(record.offset))) {
            let marks =
                settings
                    .fields
                    .marks(record.timestamp, record.value, record.headers.iter());
            if let Some((server, sequence)) = marks.origin
                && marks.time_ms < settings.since_ms
            {
                ledger.make_room(source.topic)?;
                ledger.add_older_record(&server, sequence, kept);
            }
        }
    }
    Ok(())
}
