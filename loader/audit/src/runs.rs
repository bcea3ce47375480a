//! The digest of a dataset: the offsets of its recent runs, and their rejected records. A manifest is read once,
//! and again after a prune by date or a retry.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::Range;

use broker_client::protocol::ids::TopicId;
use loader_dataset::DatasetLocation;
use loader_dataset::commit::packs;
use loader_dataset::history::{Rejected, RunState, fold_rejected};
use loader_dataset::layout::RunNumber;
use loader_dataset::manifest::{
    FileKind, GapReason, LoadedRange, Manifest, PartitionState, PublishedFile,
};
use loader_pipeline::dataset::{LiveRun, OpenDataset, Snapshot};
use loader_pipeline::error::Error;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::number_set::NumberSet;
use crate::ranges::RangeSet;
use crate::settings::AuditSettings;
use crate::{DAY_MS, unsigned};

/// The rejected records per run, window and partition above which their sequences are not kept.
pub(crate) const MAX_NAMED_REJECTS: u64 = 10_000;

/// A dataset as one pass sees it.
#[derive(Debug)]
pub(crate) struct DatasetRuns {
    pub(crate) location: String,
    pub(crate) digest: DatasetDigest,
    /// The reason that it cannot be read. The digest is then empty.
    pub(crate) problem: Option<String>,
    /// The names under which the dataset has loaded each topic id.
    pub(crate) names_by_id: HashMap<Uuid, BTreeSet<String>>,
}

/// Returns the ids that a topic has in any cluster and under any name.
pub(crate) fn topic_ids(
    cluster_id: &str,
    topic: &str,
    own: Option<Uuid>,
) -> impl Iterator<Item = Uuid> {
    let derived =
        std::iter::once_with(move || Some(TopicId::derived(cluster_id, &topic.parse().ok()?).0));
    own.into_iter().chain(derived.flatten())
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct DatasetDigest {
    /// The runs that were not rewound, oldest first.
    pub(crate) runs: Vec<RunDigest>,
    /// The positions in the newest manifest, by topic.
    #[serde(skip)]
    pub(crate) positions: BTreeMap<String, Vec<PartitionState>>,
    /// The effect of prunes by date, by the run's uuid.
    #[serde(deserialize_with = "crate::state::appended")]
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) pruned: BTreeMap<Uuid, PrunedSpans>,
    /// The rows of pruned loads that later retries still hold, by the load's uuid.
    #[serde(skip)]
    pub(crate) recovered: BTreeMap<Uuid, OffsetsByPartition>,
}

/// Offsets by topic and partition.
pub(crate) type OffsetsByPartition = BTreeMap<(String, i32), RangeSet>;

/// The offsets that a run's data files span, where some of those files were pruned by date.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct PrunedSpans {
    pub(crate) before_ms: i64,
    /// The spans of the pruned files and of the others, by topic and partition. Late events make them overlap.
    pub(crate) spans: BTreeMap<(String, i32), (RangeSet, RangeSet)>,
}

/// The data files that hold each load's records, by the load's uuid. A file comes with true if it was pruned.
type FilesByLoad = BTreeMap<Uuid, Vec<(PublishedFile, bool)>>;

/// Adds a run's files. A retry has no offsets of its own, so its rows count for the loads that rejected them.
fn add_data_files(by_load: &mut FilesByLoad, run: LiveRun) {
    for (files, is_pruned) in [(run.pruned, true), (run.files, false)] {
        for file in files.into_iter().filter(|file| file.kind == FileKind::Data) {
            let load = run.manifest.origin_of(file.task).run.uuid;
            by_load.entry(load).or_default().push((file, is_pruned));
        }
    }
}

impl PrunedSpans {
    fn of(files: &[(PublishedFile, bool)], before_ms: i64) -> Self {
        let mut spans = BTreeMap::<_, (RangeSet, RangeSet)>::new();
        for (file, is_pruned) in files {
            for range in &file.ranges {
                let key = (range.topic.to_string(), range.partition);
                let (pruned, kept) = spans.entry(key).or_default();
                let set = if *is_pruned { pruned } else { kept };
                set.add(unsigned(range.start)..unsigned(range.end));
            }
        }
        spans.retain(|_, (pruned, _)| !pruned.is_empty());
        Self { before_ms, spans }
    }
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct RunDigest {
    pub(crate) number: u64,
    pub(crate) uuid: Uuid,
    pub(crate) planned_ms: i64,
    /// By the store's clock.
    pub(crate) published_ms: i64,
    pub(crate) is_pruned: bool,
    pub(crate) cluster_id: String,
    pub(crate) rows: u64,
    pub(crate) rejected: u64,
    pub(crate) topics: BTreeMap<String, LoadedTopic>,
}

/// One topic in one run.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct LoadedTopic {
    pub(crate) topic_id: Option<Uuid>,
    pub(crate) ranges: Vec<RangeDigest>,
    /// The offsets that the operator skipped, by partition.
    pub(crate) skipped: Vec<(i32, Range<u64>)>,
    /// The partitions whose offsets stand for other records from this one on.
    pub(crate) reused: Vec<(i32, u64)>,
    /// By window and partition.
    pub(crate) rejects: BTreeMap<(i64, i32), Rejects>,
}

/// A range that a run loaded.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct RangeDigest {
    pub(crate) partition: i32,
    pub(crate) offsets: Range<u64>,
    /// The leader epoch of its last offset, if known. Only earlier builds read it.
    epoch: Option<i32>,
    /// True if compaction had removed some of its records.
    pub(crate) has_holes: bool,
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Rejects {
    pub(crate) offsets: NumberSet,
    pub(crate) sequences: BTreeMap<String, NumberSet>,
    /// The reason that the first of them was rejected.
    pub(crate) reason: String,
}

impl DatasetDigest {
    /// Reads the runs that are new, and notes prunes and rewinds. Returns true if the stored part changed.
    pub(crate) async fn update(
        &mut self,
        dataset: &OpenDataset,
        settings: &AuditSettings,
    ) -> Result<bool, Error> {
        // Records up to a day ahead of the clock are in windows.
        let oldest_ms = settings.since_ms - DAY_MS;
        let mut snapshot = match dataset.snapshot_since(oldest_ms).await {
            Err(Error::NoDataset { .. }) => return Ok(!std::mem::take(self).runs.is_empty()),
            snapshot => snapshot?,
        };
        // Only expiry makes the audit depend on a catalog.
        if dataset.keep().is_some() {
            snapshot.read_table().await?;
        }
        let (mut new, mut known, mut is_newest) = (Vec::new(), 0, true);
        let (mut is_outdated, mut rejected_files) = (false, BTreeMap::<_, Vec<_>>::new());
        while let Some(live) = snapshot.next_after(RunNumber(0)).await? {
            let (manifest, state) = (&live.manifest, live.state);
            // Records that a retry has rejected again count for the run that read them.
            for file in live
                .files
                .iter()
                .filter(|file| file.kind == FileKind::Rejected)
            {
                rejected_files
                    .entry(manifest.origin_of(file.task).run.uuid)
                    .or_default()
                    .push((manifest.number, file.clone()));
            }
            if is_newest && snapshot.is_pending(manifest.number).await {
                continue;
            }
            if std::mem::take(&mut is_newest) {
                self.note_positions(manifest);
            }
            let mut digested = self.runs.iter_mut().enumerate();
            let found = digested.rfind(|(_, run)| run.uuid == manifest.uuid);
            if let Some((index, run)) = found.filter(|_| state != RunState::Rewound && !is_outdated)
            {
                (known, run.is_pruned) = (index + 1, state == RunState::Pruned);
                break;
            }
            is_outdated |= manifest.kind().is_retry();
            if manifest.planned_at_ms < oldest_ms {
                break;
            }
            if state != RunState::Rewound {
                let files = rejected_files.remove(&manifest.uuid).unwrap_or_default();
                new.push(RunDigest::read(&dataset.place, &live, &files, settings).await?);
            }
        }
        let (before, runs) = (self.runs.len(), &snapshot.runs);
        self.runs.truncate(known);
        let newest_known = self.runs.last().map(|run| run.number);
        let is_listed = |number| {
            Some(number) == newest_known || runs.unread().binary_search(&RunNumber(number)).is_ok()
        };
        self.runs
            .retain(|run| run.planned_ms >= oldest_ms && is_listed(run.number));
        for run in &mut self.runs {
            run.is_pruned |= runs.is_removed(RunNumber(run.number));
        }
        let has_changed = self.runs.len() < before || !new.is_empty();
        self.runs.extend(new.into_iter().rev());
        self.note_recoveries(&snapshot).await?;
        Ok(self.note_prunes(&snapshot).await? || has_changed)
    }

    /// Finds the rows that have outlived their load, because a prune has spared the retry that recovered them.
    async fn note_recoveries(&mut self, snapshot: &Snapshot<'_>) -> Result<(), Error> {
        self.recovered.clear();
        let (pruned, live): (Vec<_>, Vec<_>) = self.runs.iter().partition(|run| run.is_pruned);
        let pruned = BTreeSet::from_iter(pruned.iter().map(|run| run.uuid));
        if pruned.is_empty() {
            return Ok(());
        }

        // Only a retry has rows but no offsets of its own.
        let is_retry = |run: &&RunDigest| run.rows > 0 && run.topics.is_empty();
        for retry in live.into_iter().filter(is_retry) {
            let number = RunNumber(retry.number);
            let manifest = snapshot.run(number, RunState::Published).await?.manifest;
            let files = manifest.superseded().iter();
            for file in files.filter(|file| pruned.contains(&file.origin.run.uuid)) {
                let of_load = self.recovered.entry(file.origin.run.uuid).or_default();
                for range in &file.ranges {
                    let key = (range.span.topic.to_string(), range.span.partition);
                    let offsets = of_load.entry(key).or_default();
                    for offset in range.recovered.iter().map(unsigned) {
                        offsets.add(offset..offset + 1);
                    }
                }
            }
        }
        Ok(())
    }

    /// Reads the runs again whose boundary has moved. Returns true if there was one.
    async fn note_prunes(&mut self, snapshot: &Snapshot<'_>) -> Result<bool, Error> {
        let mut known = std::mem::take(&mut self.pruned);
        let mut has_changed = false;
        let mut files = FilesByLoad::new();

        // The newest come first, so that a load finds the files of its retries.
        let has_rows = |run: &&RunDigest| !run.is_pruned || self.recovered.contains_key(&run.uuid);
        for run in self.runs.iter().rev().filter(has_rows) {
            let number = RunNumber(run.number);
            let Some(before_ms) = snapshot.pruned_before_ms(number, run.planned_ms) else {
                continue;
            };
            let pruned = match known.remove(&run.uuid) {
                Some(pruned) if pruned.before_ms == before_ms && !files.contains_key(&run.uuid) => {
                    pruned
                }
                _ => {
                    has_changed = true;
                    add_data_files(&mut files, snapshot.run(number, RunState::Published).await?);
                    PrunedSpans::of(&files.remove(&run.uuid).unwrap_or_default(), before_ms)
                }
            };
            self.pruned.insert(run.uuid, pruned);
        }
        Ok(has_changed)
    }

    pub(crate) fn names_by_id(&self) -> HashMap<Uuid, BTreeSet<String>> {
        let mut topics = BTreeSet::new();
        for run in &self.runs {
            topics.extend(
                run.topics
                    .iter()
                    .map(|(name, loaded)| (&run.cluster_id, name, loaded.topic_id)),
            );
        }
        let mut names = HashMap::<_, BTreeSet<_>>::new();
        for (cluster_id, name, id) in topics {
            for id in topic_ids(cluster_id, name, id) {
                names.entry(id).or_default().insert(name.clone());
            }
        }
        names
    }

    fn note_positions(&mut self, newest: &Manifest) {
        for state in &newest.partitions {
            let of_topic = self.positions.entry(state.key.topic.to_string());
            of_topic.or_default().push(state.clone());
        }
    }
}

impl RunDigest {
    async fn read(
        place: &DatasetLocation,
        run: &LiveRun,
        rejected_files: &[(RunNumber, PublishedFile)],
        settings: &AuditSettings,
    ) -> Result<Self, Error> {
        let (manifest, counts) = (&run.manifest, run.manifest.counts());
        let mut folded = (topics_of(manifest), settings.clone());
        for (number, file) in rejected_files {
            folded = fold_rejected(place, (*number, file), folded, add_rejected).await?;
        }
        let (mut topics, _) = folded;
        for rejects in topics
            .values_mut()
            .flat_map(|topic| topic.rejects.values_mut())
        {
            for numbers in rejects.sequences.values_mut().chain([&mut rejects.offsets]) {
                numbers.compact();
            }
        }
        let published_ms = packs::published_ms(place, manifest).await?;
        Ok(Self {
            number: manifest.number.0,
            uuid: manifest.uuid,
            planned_ms: manifest.planned_at_ms,
            published_ms: published_ms.unwrap_or(manifest.planned_at_ms),
            is_pruned: run.state == RunState::Pruned,
            cluster_id: manifest.cluster_id.clone(),
            rows: counts.rows,
            rejected: counts.rejected,
            topics,
        })
    }
}

fn topics_of(manifest: &Manifest) -> BTreeMap<String, LoadedTopic> {
    let mut topics = BTreeMap::<String, LoadedTopic>::new();
    for range in &manifest.ranges {
        let topic = topics.entry(range.topic.to_string()).or_default();
        topic.ranges.push(RangeDigest::of(range));
    }
    for skip in manifest.skips() {
        let topic = topics.entry(skip.topic.to_string()).or_default();
        topic
            .skipped
            .push((skip.partition, unsigned(skip.start)..unsigned(skip.end)));
    }
    for gap in manifest
        .accepted_gaps
        .iter()
        .filter(|gap| gap.reason != GapReason::Retention)
    {
        let from = if gap.reason == GapReason::Truncation {
            gap.start
        } else {
            0
        };
        let topic = topics.entry(gap.topic.to_string()).or_default();
        topic.reused.push((gap.partition, unsigned(from)));
    }
    for state in manifest
        .partitions
        .iter()
        .filter(|state| state.key.cluster_id == manifest.cluster_id)
    {
        if let Some(topic) = topics.get_mut(state.key.topic.as_str()) {
            topic.topic_id = state.topic_id.map(|id| id.0);
        }
    }
    topics
}

impl RangeDigest {
    fn of(range: &LoadedRange) -> Self {
        Self {
            partition: range.partition,
            offsets: unsigned(range.start)..unsigned(range.end),
            epoch: Some(range.leader_epoch)
                .filter(|epoch| *epoch >= 0 && range.counts.skipped == 0),
            has_holes: range.counts.holes > 0,
        }
    }
}

fn add_rejected(
    (topics, settings): &mut (BTreeMap<String, LoadedTopic>, AuditSettings),
    record: &Rejected<'_>,
) {
    let headers = record.headers.iter().copied();
    let marks = settings
        .fields
        .marks(record.timestamp_ms, record.value, headers);
    let Some((topic, window)) = topics
        .get_mut(record.topic)
        .zip(settings.window_of(marks.time_ms))
    else {
        return;
    };
    let rejects = topic.rejects.entry((window, record.partition)).or_default();
    if rejects.offsets.len() == 0 {
        rejects.reason = record.reason.chars().take(200).collect();
    }
    rejects.offsets.insert(unsigned(record.offset));
    if rejects.offsets.len() > MAX_NAMED_REJECTS {
        rejects.sequences.clear();
    } else if let Some((server, sequence)) = marks.origin {
        rejects
            .sequences
            .entry(server.into_owned())
            .or_default()
            .insert(sequence);
    }
}
