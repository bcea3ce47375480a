//! Looks for sequences among the records that a first audit skips because they are older than `keep`.
//!
//! A producer whose timestamps are out of order may have sent such records between newer ones in other partitions. Their
//! sequences would otherwise look lost.

use std::ops::Range;

use broker_client::BatchKind;

use crate::error::Error;
use crate::ledger::Ledger;
use crate::partition::{MAX_DECOMPRESSED, PartitionLog};
use crate::settings::AuditSettings;
use crate::unsigned;

/// The offsets that are searched at a time.
const STEP: u64 = 10_000;

/// Reads `older` from its end backwards, until a step finds no sequence that the ledger lacks. The sequences of unreadable
/// records stay unseen.
pub(crate) async fn fill_sequence_gaps(
    source: &PartitionLog<'_>,
    mut older: Range<u64>,
    ledger: &mut Ledger,
    settings: &AuditSettings,
) -> Result<(), Error> {
    while !older.is_empty() {
        let start = older.start.max(older.end.saturating_sub(STEP));
        match search(source, start..older.end, ledger, settings).await {
            Ok(true) => older.end = start,
            Err(error) if !error.is_unreadable_batch() => return Err(error),
            Ok(false) | Err(_) => break,
        }
    }
    Ok(())
}

/// Returns true if a record at these offsets has filled a gap.
async fn search(
    source: &PartitionLog<'_>,
    offsets: Range<u64>,
    ledger: &mut Ledger,
    settings: &AuditSettings,
) -> Result<bool, Error> {
    let (mut fetch, mut has_filled) = (source.fetch(offsets.clone()), false);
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
                has_filled |= ledger.fill_sequence_gap(&server, sequence);
            }
        }
    }
    Ok(has_filled)
}
