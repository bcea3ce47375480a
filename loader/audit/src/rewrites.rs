//! Finds the offsets and windows in which a dataset may hold other records than the logs do now.
//!
//! Each load has compared the position before it with the log, so only the newest position of a partition is in doubt.
//! Nothing here is stored, and so an audit with state agrees with a fresh one.

use std::collections::BTreeMap;

use broker_client::RecordMatch;
use broker_client::protocol::ids::TopicId;
use loader_dataset::manifest::PartitionState;
use loader_pipeline::source::continuity::PositionChecker;

use crate::context::AuditContext;
use crate::error::Error;
use crate::ledger::{Ledger, UnreadSpan};
use crate::ranges::RangeSet;
use crate::read::TopicReader;
use crate::reconcile::DatasetTopic;
use crate::unsigned;

/// Returns the first uncertain offset of each partition that has one. The ledger must be up to date.
pub(crate) async fn first_uncertain_offsets(
    reader: &TopicReader<'_>,
    positions: &BTreeMap<i32, &PartitionState>,
    ledger: &Ledger,
) -> Result<BTreeMap<i32, u64>, Error> {
    let names = Vec::from_iter(
        reader
            .tiers
            .iter()
            .map(|(cluster, _)| cluster.local_name(reader.topic)),
    );
    let expected = Vec::from_iter(positions.values().copied());
    let checkers = reader.tiers.iter().zip(&names).map(|((cluster, _), name)| {
        PositionChecker::new(
            &cluster.client,
            cluster.id.as_deref().unwrap_or_default(),
            name,
        )
        .expecting(&expected)
    });
    let (checkers, mut rewritten) = (Vec::from_iter(checkers), BTreeMap::new());
    for (&partition, position) in positions {
        let copies = reader.copies(partition, &[]);
        // A copy that is being recreated has not reached the position yet.
        let reaching = copies
            .iter()
            .find(|(_, log)| log.end >= unsigned(position.end));
        let Some((source, offsets)) = reaching.or_else(|| copies.first()) else {
            continue;
        };
        let was_read = |last: &_| ledger.last_records.get(&partition) == Some(last);
        let known = position
            .last_record
            .filter(was_read)
            .map(|_| RecordMatch::Same);
        let cluster = source.cluster;
        let Some((_, checker)) = reader
            .tiers
            .iter()
            .zip(&checkers)
            .find(|((tier, _), _)| tier.name == cluster.name)
        else {
            continue;
        };
        let evidence = checker.evidence(
            position,
            cluster.leader_epoch(source.topic, partition),
            known,
        );
        // The log start stays 0, because retention makes no loaded record uncertain.
        let mut log = evidence.await.map_err(|error| source.failure(error))?;
        log.end = offsets.end.cast_signed();
        // Without the earlier positions that a load consults, the epochs may name too late an offset.
        if log
            .last_record
            .is_some_and(|found| found != RecordMatch::Same)
        {
            log.first_difference = Some(0);
        }
        let broken = log.break_after(position, ledger.topic_id.map(TopicId));
        rewritten.extend(broken.map(|(_, from)| (partition, unsigned(from))));
    }
    Ok(rewritten)
}

/// Returns the windows of the loaded records that the logs have lost, other than by retention. It adds the time from
/// their run until a truncation was accepted, in which records and their counts may have vanished unseen.
pub(crate) async fn replaced_windows(
    context: &AuditContext,
    dataset: &DatasetTopic<'_>,
) -> Result<RangeSet, Error> {
    let (settings, mut replaced) = (&context.settings, RangeSet::default());
    let mut add = |from_ms, to_ms: i64| {
        let windows = UnreadSpan {
            from_ms,
            to_ms: to_ms.min(settings.until_ms()),
        }
        .windows(settings.window_ms);
        replaced.add(unsigned(windows.start)..unsigned(windows.end));
    };
    // Each run that has lost records, with the first lost offset of each partition.
    let mut affected = Vec::new();
    for (run, loaded) in &dataset.runs_of_earlier_topic {
        affected.push((
            run,
            loaded
                .ranges
                .iter()
                .map(|taken| (taken.partition, 0))
                .collect(),
        ));
    }
    let (mut cuts, mut accepted_ms) = (dataset.rewritten_from.clone(), settings.now_ms);
    for (run, loaded) in dataset.runs.iter().rev() {
        if loaded
            .ranges
            .iter()
            .any(|taken| is_cut(&cuts, taken.partition, taken.offsets.end))
        {
            add(Some(run.planned_ms), accepted_ms);
            affected.push((run, cuts.clone()));
        }
        for &(partition, from) in &loaded.reused {
            let cut = cuts.entry(partition).or_insert(from);
            (*cut, accepted_ms) = (from.min(*cut), run.planned_ms);
        }
    }
    for (run, cuts) in affected {
        for file in context.files_of(dataset.location, run.number).await? {
            let mut ranges = file
                .ranges
                .iter()
                .filter(|range| dataset.names.contains(range.topic.as_str()));
            if ranges.any(|range| is_cut(&cuts, range.partition, unsigned(range.end))) {
                let (lead_ms, delay_ms) = settings.event_time_tolerance();
                let to_ms = file
                    .max_event_time_ms
                    .zip(delay_ms)
                    .map(|(ms, delay_ms)| ms.saturating_add(delay_ms));
                add(
                    file.min_event_time_ms.map(|ms| {
                        ms.min(to_ms.unwrap_or(run.planned_ms))
                            .saturating_sub(lead_ms)
                    }),
                    to_ms.unwrap_or(run.planned_ms),
                );
            }
        }
    }
    Ok(replaced)
}

/// Returns true if a partition has lost offsets below `end`.
fn is_cut(cuts: &BTreeMap<i32, u64>, partition: i32, end: u64) -> bool {
    cuts.get(&partition).is_some_and(|cut| *cut < end)
}
