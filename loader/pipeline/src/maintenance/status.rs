//! `logferry status`: the state of a dataset, from its newest manifest and a snapshot of the source.

mod backlog;
mod drift;
mod files;
mod loads;

use std::collections::BTreeMap;

use broker_client::protocol::ids::TopicName;
use broker_client::{Client, IsolationLevel, OffsetSpec};
use futures::future::BoxFuture;
use loader_dataset::DatasetLocation;
use loader_dataset::commit::latest::{latest_if_any, read_manifest};
use loader_dataset::commit::markers::read_last_checked;
use loader_dataset::layout::{RunNumber, StagingLayout};
use loader_dataset::manifest::{
    Alert, CompleteHour, Drift, DriftSum, LeftOut, Manifest, OffsetCounts, PartitionState, Rewound,
    RunKind,
};
use loader_dataset::rewrites::RewriteDirectory;
use loader_dataset::topic_states::TopicStates;
use serde::Serialize;

use self::backlog::Backlog;
pub use self::files::{RunLimit, SmallFiles, TableStatus};
pub use self::loads::RecentLoad;
pub use super::export::ExportStatus;
use crate::dataset::OpenDataset;
use crate::error::{Error, RUN_FIX, chain};
pub use crate::followers::iceberg::CurrentStatus;
use crate::job::{Isolation, JobConfig};
use crate::run::completeness;
use crate::run::conversion::OpenConversion;
use crate::run::load::LoadFailure;
use crate::run::session::Session;
pub use crate::run::step_failure::{Step, StepFailure};
use crate::source::snapshot::{self, SourceSnapshot, StaleCopy};
use crate::untaken::Untaken;

/// The state of a dataset.
#[derive(Debug, Clone, Default, Serialize)]
#[non_exhaustive]
pub struct Status {
    /// Its location.
    pub location: String,
    /// Published runs, including pruned ones.
    pub runs: usize,
    /// The number of pruned runs, which are always the oldest.
    pub pruned_runs: usize,
    /// The latest event time before which rows were pruned or have expired, in milliseconds since the epoch.
    pub pruned_before_ms: Option<i64>,
    /// Newest run.
    pub newest_run: Option<RunNumber>,
    /// Its plan time, milliseconds since the epoch.
    pub planned_at_ms: Option<i64>,
    /// Start of the last load that published or found nothing to do, milliseconds since the epoch.
    pub last_load_ms: Option<i64>,
    /// Set if a load has failed since then.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failure: Option<LoadFailure>,
    /// The open alert on bad records.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub alert: Option<Alert>,
    /// The sums that exceed the limits of the alert, even if the job has none.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub drift: Vec<DriftSum>,
    /// The untaken data of the newest run.
    pub untaken: Untaken,
    /// Set if the newest run is a rewind.
    pub rewind: Option<Rewound>,
    /// The offsets that the newest run loaded.
    pub counts: OffsetCounts,
    /// The rows of the newest run that readers see now, if that is known.
    pub live_rows: Option<u64>,
    /// Files it published.
    pub files: usize,
    /// Partitions it had to leave out.
    pub left_out: Vec<LeftOut>,
    /// Newest hour claimed complete.
    pub complete: Option<CompleteHour>,
    /// Every partition that was ever loaded, and the source's partitions that were not.
    pub partitions: Vec<PartitionStatus>,
    /// Partitions whose logs cannot be queried, or no longer continue the dataset. Their lag means nothing.
    pub unavailable: Vec<LeftOut>,
    /// Copies that may be behind their sources, by more records than their lag shows.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub stale_copies: Vec<StaleCopy>,
    /// Runs that are active, or dead and waiting to be taken over.
    pub staging: Vec<StagingStatus>,
    /// The error from querying the source. If set, lags are unknown.
    pub source_error: Option<String>,
    /// Set if so many files are small that they slow queries down.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub small_files: Option<SmallFiles>,
    /// Set once the runs take half of the names that HDFS allows in a directory.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub run_limit: Option<RunLimit>,
    /// The dataset's Iceberg table.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub table: Option<TableStatus>,
    /// The state of the current-state table.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub current: Option<CurrentStatus>,
    /// The state of the export.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub export: Option<ExportStatus>,
    /// Describes the settings and groups that a backup lacks.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub backup_omissions: Vec<String>,
    /// Names the share groups, whose state a backup lacks.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub omitted_share_groups: Option<String>,
    /// Describes the tombstones that a backup has missed in the last week.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub missed_deletes: Option<String>,
    /// Describes a conversion into the dataset that is at work, or was interrupted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unfinished_conversion: Option<String>,
    /// True if `logferry fix` is rewriting the dataset's files, or was interrupted.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub unfinished_rewrite: bool,
    /// Those of [`Self::unavailable`] whose logs no longer continue the dataset.
    #[serde(skip)]
    pub gaps: Vec<LeftOut>,
    /// The time since which some records are known to wait for a load, in milliseconds since the epoch.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub waiting_since_ms: Option<i64>,
    /// The plan time of the oldest run that the Hive table lacks.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hive_pending_since_ms: Option<i64>,
    /// The steps after publishing whose last attempt has failed.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub failed_steps: Vec<StepFailure>,
    /// The newest loads, the oldest of them first. Only a check of the health reads them.
    #[serde(skip)]
    pub recent_loads: Vec<RecentLoad>,
    /// A time after which no load has found a record. Only a check of `max_silence` looks for it.
    #[serde(skip)]
    pub no_records_since_ms: Option<i64>,
}

/// Position of one partition.
#[derive(Debug, Clone, Default, Serialize)]
#[non_exhaustive]
pub struct PartitionStatus {
    /// The cluster that the position belongs to. Log offsets are looked up only in the job's cluster.
    pub cluster_id: String,
    /// Topic.
    pub topic: String,
    /// Partition.
    pub partition: i32,
    /// Loaded to this offset (exclusive); none if the next run sees the partition for the first time.
    pub end: Option<i64>,
    /// Log start offset at the source now.
    pub log_start: Option<i64>,
    /// Log end offset at the source now.
    pub log_end: Option<i64>,
    /// Offsets not loaded yet, including those behind an open transaction.
    pub lag: Option<i64>,
}

/// A staging directory.
#[derive(Debug, Clone, Serialize)]
pub struct StagingStatus {
    /// Run uuid.
    pub run: String,
    /// The time of the last lease renewal by the store's clock; `None` if the lease was released or never
    /// written.
    pub lease_renewed_ms: Option<i64>,
}

/// Reads the state of a dataset and, if possible, of its source.
///
/// # Errors
/// Fails if the dataset cannot be read. An unavailable source is reported in the status.
pub fn status<'a>(
    place: &'a DatasetLocation,
    job: &'a JobConfig,
    topics: &'a [TopicName],
    client: Result<Client, broker_client::Error>,
) -> BoxFuture<'a, Result<Status, Error>> {
    let dataset = OpenDataset::new(&Session::new(job, place.store.patience()), place.clone());
    Box::pin(async move { dataset.status(topics, client).await })
}

fn recently_missed_deletes(backup: &TopicStates) -> Option<String> {
    const WEEK_MS: i64 = 7 * 24 * 3_600_000;
    backup.topics.iter().find_map(|topic| {
        let last = topic.deletes.missed.last()?;
        (crate::now_ms() - last.found_ms < WEEK_MS).then(|| last.describe(&topic.name))
    })
}

impl OpenDataset {
    /// Returns the start of the last successful load, and the failure of a later one.
    #[doc(hidden)]
    pub async fn last_loads(
        &self,
        newest: Option<&Manifest>,
    ) -> (Option<i64>, Option<LoadFailure>) {
        let mut run = newest.cloned();
        let mut rewritten_ms = None;
        while let Some(other) = run.take_if(|run| !run.kind().is_load()) {
            if other.kind() == RunKind::Rewrite {
                rewritten_ms = rewritten_ms.or(Some(other.planned_at_ms));
            }
            if let Some(previous) = other.previous {
                run = read_manifest(&self.place, previous.number).await.ok();
            }
        }
        let last_ms = read_last_checked(&self.place)
            .await
            .max(run.map(|run| run.planned_at_ms));

        // A load refuses a new type until a rewrite has given it to the stored rows.
        let is_repaired = |failure: &LoadFailure| {
            failure.error.contains(RUN_FIX) && Some(failure.at_ms) < rewritten_ms
        };
        let failure = LoadFailure::read(&self.place)
            .await
            .filter(|failure| !is_repaired(failure));
        (
            last_ms,
            failure.filter(|failure| Some(failure.at_ms) > last_ms),
        )
    }

    /// Returns the recorded states of a backup. If they cannot be read, the reason is their omission.
    async fn backup_states(&self) -> TopicStates {
        if self.session.job().backup.is_none() {
            return TopicStates::default();
        }
        let omission = match TopicStates::read(&self.place).await {
            Ok(Some(states)) => return states,
            Ok(None) => "no load has recorded the settings and groups".to_owned(),
            Err(error) => chain(&error),
        };
        TopicStates {
            omissions: vec![omission],
            ..TopicStates::default()
        }
    }

    async fn unfinished_conversion(
        &self,
        newest: Option<&Manifest>,
    ) -> Result<Option<String>, Error> {
        let Some(conversion) = OpenConversion::of(&self.place, newest).await? else {
            return Ok(None);
        };
        let finished = Box::pin(conversion.require_finished(&self.session)).await;
        Ok(finished
            .err()
            .map(|error| format!("{error}; {}", error.remedy().unwrap_or_default())))
    }

    /// Notes the ends of the logs that a load has left records in, so that [`Status::waiting_since_ms`] is known. A failure
    /// is only logged, because the next load does the same.
    #[doc(hidden)]
    pub fn note_backlog<'a>(&'a self, topics: &'a [TopicName]) -> BoxFuture<'a, ()> {
        let noted = async move {
            let job = self.session.job();
            let Some(newest) = latest_if_any(&self.place).await? else {
                return Ok(());
            };
            let client = self.session.client().await?;
            let source = up_to_high_watermarks(&client, job, topics, Some(&newest)).await?;
            let continued = job.source.continues_cluster.as_deref();
            let logs = partitions(&newest.partitions, Some(&source), continued);
            Ok::<_, Error>(Backlog::update(&self.place, &logs, crate::now_ms()).await?)
        };
        Box::pin(async move {
            if let Err(error) = noted.await {
                tracing::info!(%error, "cannot note the records that wait");
            }
        })
    }

    /// Like [`Self::note_backlog`], but takes the logs from a state that has just been read.
    #[doc(hidden)]
    pub async fn note_backlog_of(&self, status: &Status) {
        if status.newest_run.is_none() || status.source_error.is_some() {
            return;
        }

        let noted = Backlog::update(&self.place, &status.partitions, crate::now_ms()).await;
        if let Err(error) = noted {
            tracing::info!(%error, "cannot note the records that wait");
        }
    }

    /// See [`status`].
    #[doc(hidden)]
    pub fn status<'a>(
        &'a self,
        topics: &'a [TopicName],
        client: Result<Client, broker_client::Error>,
    ) -> BoxFuture<'a, Result<Status, Error>> {
        Box::pin(async move {
            let (place, job, mut held) = (&self.place, self.session.job(), self.snapshot().await?);
            let source = match client {
                Ok(client) => {
                    up_to_high_watermarks(&client, job, topics, held.newest.as_ref()).await
                }
                Err(error) => Err(error.into()),
            };
            let continued = job.source.continues_cluster.as_deref();
            let states = held.newest.as_ref().map_or(&[][..], |run| &run.partitions);
            let gaps = Vec::from_iter(
                source
                    .iter()
                    .flat_map(|source| gaps(states, source, continued)),
            );
            let leaderless = source.iter().flat_map(SourceSnapshot::unavailable);
            let unavailable = leaderless.chain(gaps.iter().cloned()).collect();
            let logs = partitions(states, source.as_ref().ok(), continued);
            let (last_load_ms, failure) = self.last_loads(held.newest.as_ref()).await;
            let backup = self.backup_states().await;
            let status = Status {
                location: place.uri(),
                runs: held.runs.unread().len(),
                pruned_runs: held.runs.pruned(),
                last_load_ms,
                failure,
                waiting_since_ms: Backlog::waiting_since(place, &logs).await,
                partitions: logs,
                unavailable,
                gaps,
                stale_copies: source
                    .iter()
                    .flat_map(|source| source.stale_copies(crate::now_ms()))
                    .collect(),
                staging: staging(place).await?,
                source_error: source.as_ref().err().map(|error| chain(error)),
                run_limit: RunLimit::if_near(self, held.newest.as_ref()).await,
                small_files: files::small_files(&held).await,
                current: held.current_status().await?,
                table: Box::pin(TableStatus::of(&mut held)).await?,
                pruned_before_ms: held.pruned_before_ms(RunNumber(0), i64::MIN),
                omitted_share_groups: backup.omitted_share_groups(),
                missed_deletes: recently_missed_deletes(&backup),
                backup_omissions: backup.omissions,
                unfinished_conversion: self.unfinished_conversion(held.newest.as_ref()).await?,
                unfinished_rewrite: !RewriteDirectory::all(place).await?.is_empty(),
                ..Status::default()
            };
            let Some(newest) = held.next_after(RunNumber(0)).await? else {
                return Ok(status);
            };
            let (live_rows, run) = (held.live_rows(&newest).await?, newest.manifest);
            let mut status = Status {
                newest_run: Some(run.number),
                planned_at_ms: Some(run.planned_at_ms),
                alert: run.alert,
                drift: run.drift.as_ref().map(Drift::raised).unwrap_or_default(),
                counts: run.counts(),
                live_rows,
                files: run.files.len(),
                complete: completeness::newest(&run),
                export: Box::pin(ExportStatus::of(self, &run)).await?,
                untaken: run.untaken,
                rewind: run.rewind,
                left_out: run.left_out,
                ..status
            };
            Box::pin(self.add_steps(&mut status)).await;
            Ok(status)
        })
    }
}

/// Takes a snapshot whose logs end at their high watermarks, so that the lag includes the records that wait behind an
/// open transaction.
async fn up_to_high_watermarks(
    client: &Client,
    job: &JobConfig,
    topics: &[TopicName],
    newest: Option<&Manifest>,
) -> Result<SourceSnapshot, Error> {
    let mut source = snapshot::take(client, job, topics, newest, None).await?;
    if job.source.isolation == Isolation::ReadUncommitted {
        return Ok(source);
    }
    for topic in &mut source.topics {
        let available = topic.partitions.iter().filter(|p| p.offsets.is_ok());
        let numbers: Vec<i32> = available.map(|p| p.partition).collect();
        let listed = client.list_offsets(
            &topic.topic,
            &numbers,
            OffsetSpec::Latest,
            IsolationLevel::ReadUncommitted,
        );
        let mut ends = listed.await?;
        for partition in &mut topic.partitions {
            match (ends.remove(&partition.partition), &mut partition.offsets) {
                (Some(Ok(end)), Ok(log)) => log.end = log.end.max(end.offset),
                (Some(Err(error)), offsets) => *offsets = Err(error.to_string()),
                _ => {}
            }
        }
    }
    Ok(source)
}

/// Returns the partitions whose logs no longer continue the dataset.
fn gaps(
    states: &[PartitionState],
    source: &SourceSnapshot,
    continued: Option<&str>,
) -> Vec<LeftOut> {
    let known = source.positions(states, continued);
    let mut all = Vec::new();
    let mut add = |topic: &TopicName, partition, reason: &str| {
        all.push(LeftOut {
            topic: topic.clone(),
            partition,
            reason: reason.to_owned(),
        });
    };
    for topic in &source.missing {
        for state in known.of_topic(topic) {
            add(topic, state.key.partition, "the topic no longer exists");
        }
    }
    for found in &source.topics {
        for state in known.of_topic(&found.topic) {
            let partition = state.key.partition;
            if state.end > 0 && !found.has_partition(partition) {
                add(&found.topic, partition, "the partition no longer exists");
            }
        }
    }
    for (found, partition, log) in source.logs() {
        let (topic, state) = (&found.topic, known.get(&found.topic, partition));
        let gap = state.and_then(|state| log.break_after(state, found.topic_id));
        if gap.is_some_and(|(reason, _)| !found.excuses(reason)) {
            add(topic, partition, "the log no longer continues the dataset");
        } else if let Some(gap) = found
            .gaps_in(
                partition,
                log.next_start(state, found.topic_id)..log.job_end(),
            )
            .next()
        {
            add(
                topic,
                partition,
                &format!(
                    "offsets {gap:?} were lost before they were copied; load once with --accept-gap"
                ),
            );
        }
    }
    all
}

/// Returns the offsets that a first load of these topics would read.
///
/// # Errors
/// Fails if the source cannot be queried.
pub fn first_lag<'a>(
    client: &'a Client,
    job: &'a JobConfig,
    topics: &'a [TopicName],
) -> BoxFuture<'a, Result<i64, Error>> {
    Box::pin(async move {
        let source = snapshot::take(client, job, topics, None, None).await?;
        Ok(partitions(&[], Some(&source), None)
            .iter()
            .filter_map(|partition| partition.lag)
            .sum())
    })
}

/// Joins the loaded positions with the source's partitions, including ones that were never loaded.
fn partitions(
    states: &[PartitionState],
    source: Option<&SourceSnapshot>,
    continued: Option<&str>,
) -> Vec<PartitionStatus> {
    let cluster = source.map(|source| source.cluster_id.as_str());
    let known = source
        .map(|source| source.positions(states, continued))
        .unwrap_or_default();
    let (mut loaded_logs, mut new_logs) = (BTreeMap::new(), BTreeMap::new());
    for (topic, partition, log) in source.into_iter().flat_map(SourceSnapshot::logs) {
        match known.get(&topic.topic, partition) {
            Some(state) => loaded_logs.insert(&state.key, log),
            None => new_logs.insert((&topic.topic, partition), log),
        };
    }
    let mut all = Vec::with_capacity(states.len());
    for state in states {
        let log = loaded_logs.get(&state.key);
        all.push(PartitionStatus {
            cluster_id: state.key.cluster_id.clone(),
            topic: state.key.topic.to_string(),
            partition: state.key.partition,
            end: Some(state.end),
            log_start: log.map(|log| log.earliest),
            log_end: log.map(|log| log.end),
            lag: log.map(|log| log.lag_after(state.end)),
        });
    }
    for ((topic, partition), log) in new_logs {
        let start = log.start_at.filter(|_| !known.has_topic(topic));
        all.push(PartitionStatus {
            cluster_id: cluster.unwrap_or_default().to_owned(),
            topic: topic.to_string(),
            partition,
            end: None,
            log_start: Some(log.earliest),
            log_end: Some(log.end),
            lag: Some(log.lag_after(start.unwrap_or(log.earliest))),
        });
    }
    all
}

async fn staging(place: &DatasetLocation) -> Result<Vec<StagingStatus>, Error> {
    let mut all = Vec::new();
    for entry in loader_dataset::commit::staging::list_all(place).await? {
        let lease = place
            .store
            .stat(&StagingLayout::at(entry.path.clone()).lease())
            .await?;
        all.push(StagingStatus {
            run: entry.path.name().to_owned(),
            lease_renewed_ms: lease.map(|lease| lease.modified_ms),
        });
    }
    Ok(all)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::source::snapshot::{LogOffsets, PartitionSnapshot, TopicSnapshot};
    use loader_dataset::manifest::PartitionKey;

    fn state(cluster: &str, topic: &str, partition: i32, end: i64) -> PartitionState {
        let key = PartitionKey {
            cluster_id: cluster.to_owned(),
            topic: topic.parse().unwrap(),
            partition,
        };
        PartitionState::new(key, end)
    }

    fn source(cluster: &str, partitions: i32) -> SourceSnapshot {
        let log = LogOffsets {
            earliest: 10,
            end: 100,
            leader_epoch: 0,
            start_at: Some(60),
            ..LogOffsets::default()
        };
        let topic = |name: &str| TopicSnapshot {
            origin: None,
            gaps: Vec::new(),
            topic: name.parse().unwrap(),
            topic_id: None,
            compacted: false,
            is_purged: false,
            partitions: (0..partitions)
                .map(|partition| PartitionSnapshot {
                    partition,
                    offsets: Ok(log),
                })
                .collect(),
        };
        SourceSnapshot {
            retired: Vec::new(),
            cluster_id: cluster.to_owned(),
            topics: vec![topic("old"), topic("new")],
            missing: Vec::new(),
        }
    }

    /// Cluster, topic, partition, end, lag.
    fn lines(
        states: &[PartitionState],
        source: &SourceSnapshot,
        continued: Option<&str>,
    ) -> Vec<String> {
        partitions(states, Some(source), continued)
            .iter()
            .map(|p| {
                format!(
                    "{} {}-{} {:?} {:?}",
                    p.cluster_id, p.topic, p.partition, p.end, p.lag
                )
            })
            .collect()
    }

    #[test]
    fn positions_of_another_cluster_have_no_lag_here_unless_it_is_continued() {
        let states = [state("a", "old", 0, 40), state("b", "old", 0, 30)];
        let of_b = lines(&states, &source("b", 1), None);
        assert_eq!(
            of_b,
            [
                "a old-0 Some(40) None",
                "b old-0 Some(30) Some(70)",
                "b new-0 None Some(40)"
            ]
        );
        let of_c = lines(&states, &source("c", 1), Some("a"));
        assert_eq!(
            of_c[..2],
            ["a old-0 Some(40) Some(60)", "b old-0 Some(30) None"]
        );
    }

    #[test]
    fn a_partition_that_appeared_later_starts_at_its_earliest_and_a_new_topic_where_the_job_says() {
        let states = [state("a", "old", 0, 40)];
        assert_eq!(
            lines(&states, &source("a", 2), None),
            [
                "a old-0 Some(40) Some(60)",
                "a new-0 None Some(40)",
                "a new-1 None Some(40)",
                "a old-1 None Some(90)",
            ]
        );
    }
}
