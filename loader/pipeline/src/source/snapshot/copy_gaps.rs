//! The records that a mirror's copy lacks in the middle of its log, because its source deleted them first.
//!
//! A load treats them like any other gap: it stops until an operator accepts them, and then records them.

use std::ops::Range;

use broker_client::protocol::TopicName;
use broker_client::protocol::copies::CopyGap;
use broker_client::protocol::record::ControlType;
use broker_client::{Client, FetchOptions, IsolationLevel};
use loader_dataset::manifest::Manifest;
use loader_dataset::plan::Plan;
use loader_dataset::skip::{self, Skip};

use super::loss_search::LossSearch;
use super::{SourceSnapshot, TopicSnapshot};
use crate::error::{Error, log_start_after_expiry};
use crate::job::JobConfig;

impl TopicSnapshot {
    /// Returns the parts of a partition's gaps that lie within `offsets`.
    pub(crate) fn gaps_in(
        &self,
        partition: i32,
        offsets: Range<i64>,
    ) -> impl Iterator<Item = Range<i64>> {
        self.gaps
            .iter()
            .filter(move |gap| gap.partition == partition)
            .map(move |gap| gap.offsets.start.max(offsets.start)..gap.offsets.end.min(offsets.end))
            .filter(|part| !part.is_empty())
    }

    /// Returns the first of `offsets` that lies in no gap, or their end.
    pub(crate) fn first_offset_after_gaps(&self, partition: i32, offsets: Range<i64>) -> i64 {
        let mut first = offsets.start;
        while let Some(gap) = self
            .gaps_in(partition, offsets.clone())
            .find(|gap| gap.contains(&first))
        {
            first = gap.end;
        }
        first
    }
}

impl SourceSnapshot {
    /// Replaces the gaps that the brokers report by those that the logs have, before a load accepts them. So no record is
    /// passed over on the word of a setting, and the gaps of brokers before 0.10.0, which recorded none, are found too.
    pub(crate) async fn locate_gaps(
        &mut self,
        client: &Client,
        job: &JobConfig,
        newest: Option<&Manifest>,
        skips: &[Skip],
    ) -> Result<(), Error> {
        let mut skips = skips.to_vec();
        skips.sort();
        let states = newest.map_or(&[][..], |run| &run.partitions);
        let known = self.positions(states, job.source.continues_cluster.as_deref());
        for topic in &mut self.topics {
            let holes_are_gaps =
                topic.origin.is_some() && !topic.compacted && !job.source.allow_holes;
            let mut located = Vec::new();
            for found in &topic.partitions {
                let Ok(log) = &found.offsets else { continue };
                let position = known.get(&topic.topic, found.partition);
                let start = log.next_start(position, topic.topic_id);
                let unloaded = start..log.job_end();

                let recorded: Vec<_> = topic.gaps_in(found.partition, unloaded.clone()).collect();
                let every_hole_counts = holes_are_gaps && start >= log.restored_end;
                let end = if every_hole_counts {
                    unloaded.end
                } else {
                    recorded.iter().map(|gap| gap.end).max().unwrap_or(start)
                };

                for offsets in skip::remaining(&skips, &topic.topic, found.partition, start..end) {
                    // A skip may hide a commit, so no transaction stays open across it.
                    let mut search =
                        LossSearch::new(recorded.clone(), every_hole_counts, job.source.isolation);
                    search_range(client, &topic.topic, found.partition, offsets, &mut search)
                        .await?;
                    for lost in search.finish() {
                        located.push(CopyGap::new(found.partition, lost));
                    }
                }
            }
            topic.gaps = located;
        }
        Ok(())
    }

    /// Makes a plan pass over the gaps, so that its run names them as skipped.
    pub(crate) fn skip_gaps(&self, plan: &mut Plan) {
        for topic in &self.topics {
            // This includes a gap before the plan's start, to which the plan of a resumed run may go back.
            plan.skips.extend(topic.gaps.iter().map(|gap| Skip {
                topic: topic.topic.clone(),
                partition: gap.partition,
                start: gap.offsets.start,
                end: gap.offsets.end,
            }));
        }
        plan.skips.sort();
    }

    /// Refuses a plan that would read across a gap.
    pub(crate) fn refuse_gaps(&self, plan: &Plan) -> Result<(), Error> {
        let mut lost = Vec::new();
        for topic in self.topics.iter().filter(|topic| !topic.gaps.is_empty()) {
            for planned in plan
                .partitions
                .iter()
                .filter(|planned| planned.topic == topic.topic)
            {
                let partition = planned.partition;
                for read in skip::remaining(
                    &plan.skips,
                    &topic.topic,
                    partition,
                    planned.start..planned.end,
                ) {
                    lost.extend(
                        topic
                            .gaps_in(partition, read)
                            .map(|Range { start, end }| Skip {
                                topic: topic.topic.clone(),
                                partition,
                                start,
                                end,
                            }),
                    );
                }
            }
        }
        if lost.is_empty() {
            Ok(())
        } else {
            Err(Error::NotCopied { lost })
        }
    }
}

/// Shows the search each batch with records within `offsets`, and each hole between them.
async fn search_range(
    client: &Client,
    topic: &TopicName,
    partition: i32,
    offsets: Range<i64>,
    search: &mut LossSearch,
) -> Result<(), Error> {
    let fetch_from = |start: i64| {
        let options = FetchOptions {
            isolation: IsolationLevel::ReadUncommitted,
            prefetch_bytes: None,
        };
        client.fetch_range(
            topic.clone(),
            partition,
            start.min(offsets.end)..offsets.end,
            options,
        )
    };
    let mut position = offsets.start;
    let mut fetch = fetch_from(position);
    loop {
        match fetch.next().await {
            Ok(Some(fetched)) => {
                let header = fetched.batch.header();
                if header.records_count > 0 {
                    search.add_hole(position..header.base_offset.min(offsets.end));
                    let covered =
                        header.base_offset.max(position)..header.next_offset().min(offsets.end);
                    if header.is_control() {
                        let is_abort =
                            matches!(fetched.batch.control_type(), Ok(Some(ControlType::Abort)));
                        search.add_marker(header.producer_id, covered, is_abort);
                    } else if header.is_transactional() {
                        search.add_transactional(header.producer_id, covered);
                    }
                    position = header.next_offset();
                }
            }
            Ok(None) => break,
            // The tasks account for what expires meanwhile.
            Err(error) if let Some(log_start) = log_start_after_expiry(&error) => {
                position = log_start;
                fetch = fetch_from(position);
            }
            // The tasks report a damaged batch, with the offsets to skip.
            Err(error) if matches!(error.root(), broker_client::Error::CorruptBatch { .. }) => {
                return Ok(());
            }
            Err(error) => return Err(error.into()),
        }
    }
    search.add_hole(position..offsets.end);
    Ok(())
}
