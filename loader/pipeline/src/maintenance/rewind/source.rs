//! Checks that the sources still have every record that a rewind would delete.
//!
//! Log starts and leader epochs reveal retention and truncation. Only reading reveals compaction and
//! corruption, so the records of each range are counted.

use std::collections::{BTreeMap, BTreeSet};

use broker_client::protocol::ids::TopicName;
use broker_client::{BatchKind, Client, FetchOptions};
use loader_dataset::manifest::{GapReason, LoadedRange, Manifest, PartitionKey, PartitionState};
use loader_dataset::skip;

use super::history::RewindHistory;
use crate::error::{Error, Exit, chain, refused};
use crate::job::clients::{client_config, isolation};
use crate::job::{JobConfig, StartAt};
use crate::quantity::in_bytes;
use crate::scan::range::{count_in, decompressed_cap};
use crate::source::snapshot;

/// A cluster, and the job that reaches it.
#[derive(Clone)]
pub(crate) struct RewindSource {
    job: JobConfig,
    pub(super) client: Client,
    pub(super) cluster_id: String,
}

/// A range that a run loaded, and the current position of its partition.
struct RewoundRange<'a> {
    run: &'a Manifest,
    range: LoadedRange,
    now: &'a PartitionState,
}

/// Fails unless every range of the rewound runs can be loaded again. `restored` has the positions after the rewind.
pub(crate) async fn prove_reloadable(
    own: &RewindSource,
    other_jobs: &[JobConfig],
    history: &RewindHistory,
    newest: &Manifest,
    restored: &[PartitionState],
) -> Result<(), Error> {
    let mut by_cluster: BTreeMap<&str, Vec<RewoundRange<'_>>> = BTreeMap::new();
    for run in &history.taken_back {
        let name = run.number.directory();
        if let Some(gap) = run.accepted_gaps.first() {
            let problem = format!("{name} accepted a gap in {}-{}", gap.topic, gap.partition);
            return Err(Error::NotReloadable { problem });
        }
        for range in run.ranges.iter().cloned() {
            let key = PartitionKey {
                cluster_id: run.cluster_id.clone(),
                topic: range.topic.clone(),
                partition: range.partition,
            };
            let now = run
                .partition(&key)
                .and_then(|then| newest.counterpart(then, run));
            let now = now.ok_or_else(|| Error::NotReloadable {
                problem: format!("{name} loaded {key}, which the newest run does not list"),
            })?;
            by_cluster
                .entry(&now.key.cluster_id)
                .or_default()
                .push(RewoundRange { run, range, now });
        }
    }
    // A table may still have rows of a lost run, so the logs must reach back to the restored positions.
    if let Some(run) = history
        .taken_back
        .iter()
        .find(|run| run.kind().is_lost() && run.table.is_some())
    {
        for PartitionState { key, end, .. } in restored {
            let range = LoadedRange::new(key.topic.clone(), key.partition, *end..*end);
            let now = newest
                .partition(key)
                .map(|now| RewoundRange { run, range, now });
            by_cluster.entry(&key.cluster_id).or_default().extend(now);
        }
    }
    let mut sources = vec![own.clone()];
    for job in other_jobs {
        sources.push(RewindSource::connect(job).await?);
    }
    for (cluster, ranges) in by_cluster {
        let source = sources
            .iter()
            .find(|source| source.holds(cluster))
            .ok_or_else(|| refused(format!(
                    "these runs contain records from cluster `{cluster}`, which the job does not connect to"
                ), "add a job file with that cluster's brokers: --also JOB"))?;
        source.check_logs(&ranges, newest).await?;
        for loaded in &ranges {
            source.check_records(loaded).await?;
        }
        // Check again: retention continued while the records were read.
        source.check_logs(&ranges, newest).await?;
    }
    Ok(())
}

impl RewoundRange<'_> {
    fn lost(&self, cause: &str) -> Error {
        let (run, range) = (self.run.number.directory(), &self.range);
        let end = (!self.run.kind().is_lost()).then(|| range.end.to_string());
        Error::NotReloadable {
            problem: format!(
                "{run} holds offsets {}..{} of {}, and {cause}",
                range.start,
                end.unwrap_or_default(),
                self.now.key
            ),
        }
    }
}

impl RewindSource {
    pub(crate) async fn connect(job: &JobConfig) -> Result<Self, Error> {
        let client = Client::connect(client_config(job)).await?;
        let cluster_id = client.cluster().await?.cluster_id.unwrap_or_default();
        let mut job = job.clone();
        // Otherwise the snapshot could fail on looking up offsets that a rewind does not need.
        (job.source.start, job.source.end) = (StartAt::Earliest, None);
        Ok(Self {
            job,
            client,
            cluster_id,
        })
    }

    fn holds(&self, cluster: &str) -> bool {
        self.cluster_id == cluster || self.job.source.continues_cluster.as_deref() == Some(cluster)
    }

    /// Returns the topics of the partitions in this cluster.
    pub(super) fn topics<'a>(
        &self,
        states: impl IntoIterator<Item = &'a PartitionState>,
    ) -> Vec<TopicName> {
        let here = states
            .into_iter()
            .filter(|state| self.holds(&state.key.cluster_id));
        let topics: BTreeSet<_> = here.map(|state| &state.key.topic).collect();
        topics.into_iter().cloned().collect()
    }

    /// Checks that each log is the one that was loaded, and still starts early enough.
    async fn check_logs(
        &self,
        ranges: &[RewoundRange<'_>],
        newest: &Manifest,
    ) -> Result<(), Error> {
        let topics = self.topics(ranges.iter().map(|loaded| loaded.now));
        let source = snapshot::take(&self.client, &self.job, &topics, Some(newest), None).await?;
        let logs: BTreeMap<_, _> = source
            .logs()
            .map(|(topic, partition, log)| ((&topic.topic, partition), (topic, log)))
            .collect();
        for loaded in ranges {
            let Some((topic, log)) = logs.get(&(&loaded.now.key.topic, loaded.range.partition))
            else {
                return Err(loaded.lost("the partition is gone or has no leader"));
            };
            let cause = match log.break_after(loaded.now, topic.topic_id) {
                Some((GapReason::TopicRecreated, _)) => {
                    "the topic was deleted and recreated".to_owned()
                }
                Some((GapReason::Truncation, at)) => format!("the log was truncated to {at}"),
                _ if log.earliest > loaded.range.start => {
                    format!("the log now starts at {}", log.earliest)
                }
                _ => continue,
            };
            return Err(loaded.lost(&cause));
        }
        Ok(())
    }

    async fn check_records(&self, loaded: &RewoundRange<'_>) -> Result<(), Error> {
        let counted = loaded.range.counts.records();
        match self.count(loaded).await {
            Ok(found) if found >= counted => Ok(()),
            Ok(found) => Err(loaded.lost(&format!(
                "the log has only {found} of their {counted} records left"
            ))),
            Err(error @ Error::Source(_))
                if matches!(error.exit(), Exit::Data | Exit::OffsetsGone) =>
            {
                Err(loaded.lost(&format!("a load {}", chain(&error))))
            }
            Err(error) => Err(error),
        }
    }

    /// Counts the records in a range, except at the offsets that its run skipped.
    async fn count(&self, loaded: &RewoundRange<'_>) -> Result<u64, Error> {
        let (source, range) = (&self.job.source, &loaded.range);
        let skips = loaded.run.skips();
        let options = FetchOptions {
            isolation: isolation(source.isolation),
            prefetch_bytes: None,
        };
        let cap = decompressed_cap(in_bytes(source.max_batch_bytes));
        let mut count = 0;
        for part in skip::remaining(
            &skips,
            &range.topic,
            range.partition,
            range.start..range.end,
        ) {
            let mut fetch = self.client.fetch_range(
                loaded.now.key.topic.clone(),
                range.partition,
                part.clone(),
                options,
            );
            while let Some(fetched) = fetch.next().await? {
                if fetched.kind == BatchKind::Data {
                    let found = fetched
                        .batch
                        .records(cap)
                        .and_then(|records| count_in(&records, &part));
                    count += found
                        .map_err(|error| loaded.lost(&format!("a batch is corrupt: {error}")))?;
                }
            }
        }
        Ok(count)
    }
}
