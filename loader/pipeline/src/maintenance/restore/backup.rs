//! Lists the files of a dataset, and refuses one that is no full copy of its topics.

use std::collections::BTreeMap;

use broker_client::protocol::ids::TopicId;
use futures::future::BoxFuture;
use loader_dataset::commit::dataset::Dataset;
use loader_dataset::commit::latest::read_manifest;
use loader_dataset::history::RunState;
use loader_dataset::layout::RunNumber;
use loader_dataset::manifest::{FileKind, GapReason, Manifest};
use loader_dataset::topic_states::TopicStates;
use loader_rows::columns::VALUE;
use loader_rows::partitioner::EventTimeSource;
use serde::Serialize;
use uuid::Uuid;

use super::file::BackupFile;
use super::{ArchivedTopic, RecordSelection};
use crate::dataset::{DatasetFile, OpenDataset, Snapshot};
use crate::error::{Error, Exit, chain, refused};

/// The records that a dataset has.
#[derive(Debug)]
pub struct Backup {
    pub(super) dataset: OpenDataset,
    pub(super) selection: RecordSelection,
    pub(super) files: Vec<BackupFile>,
    pub uuid: Uuid,
    pub topics: Vec<ArchivedTopic>,
    pub missing: MissingRecords,
    /// Describes the settings and groups that the last load could not read.
    pub omissions: Vec<String>,
    /// Names the share groups, whose state it lacks.
    pub omitted_share_groups: Option<String>,
}

/// The records that a dataset lacks on purpose.
#[derive(Debug, Clone, Copy, Default, Serialize)]
pub struct MissingRecords {
    /// Erased, pruned, expired, or deleted from the table.
    pub removed_records: u64,
    pub skipped_offsets: u64,
    /// Including the lost runs that were given up.
    pub accepted_gaps: u64,
}

impl Backup {
    pub fn open(
        dataset: &OpenDataset,
        selection: RecordSelection,
    ) -> BoxFuture<'_, Result<Self, Error>> {
        Box::pin(async move {
            if dataset.session.job().records.whole_format().is_none() {
                let masks = dataset
                    .session
                    .job()
                    .privacy
                    .as_ref()
                    .map_or("", |_| " and masks");
                return Err(refused(
                    format!("the job decodes{masks} its records, so its dataset lacks their bytes"),
                    "keep a backup with `logferry init TOPIC --format raw`; `logferry sql --job JOB … | logferry produce` sends decoded rows as JSON",
                ));
            }
            let mut snapshot = dataset.snapshot().await?;
            let newest = match snapshot.newest.as_ref().zip(selection.last_run) {
                Some((_, RunNumber(0))) => None,
                Some((newest, last)) if last < newest.number => {
                    Some(read_manifest(&dataset.place, last).await?)
                }
                _ => snapshot.newest.clone(),
            };
            let newest = newest.filter(|run| run.pins() && run.number >= selection.first_run);
            let newest = newest.ok_or_else(|| {
                refused(
                    format!("{} has no run to restore", dataset.place.uri()),
                    match snapshot.newest {
                        Some(_) => "`logferry history JOB` lists the runs",
                        None => "no load has read its topic; create that and run a load, or list it in `source.exclude`",
                    },
                )
            })?;
            if snapshot.runs.missing() > 0 {
                return Err(Error::Table {
                    exit: Exit::Data,
                    problem: "runs of the dataset are missing; `logferry verify` names them"
                        .to_owned(),
                    remedy: "bring them back, or give them up with `logferry prune JOB --missing`"
                        .to_owned(),
                });
            }
            let mut backup = Self {
                dataset: dataset.clone(),
                selection,
                files: Vec::new(),
                uuid: Dataset::require(&dataset.place).await?.uuid,
                topics: topics_of(&newest)?,
                missing: MissingRecords::default(),
                omissions: Vec::new(),
                omitted_share_groups: None,
            };
            backup.add_topic_states().await?;
            if let Some(first_run) = backup.last_recreation().await? {
                backup.selection.first_run = first_run;
            }
            let loaded = backup.add_runs(&mut snapshot, &newest).await?;
            backup.add_table(&snapshot, &newest).await?;
            let stored = backup.files.iter().map(|file| file.rows).sum();
            backup.missing.removed_records = loaded.saturating_sub(stored);
            let is_purged = |topic: &ArchivedTopic| topic.state.iter().any(|state| state.is_purged);
            if backup.topics.iter().all(is_purged) {
                backup.missing = MissingRecords::default();
            }
            if let Some(wanted) = backup.selection.times_ms.as_ref().filter(|_| {
                newest.grouping.event_time == [EventTimeSource::RecordTimestamp]
                    && newest.grouping.keys.iter().any(|key| key.time.is_some())
            }) {
                backup.files.retain(|file| {
                    file.source.event_time_ms().is_none_or(|(least, greatest)| {
                        least < wanted.end && wanted.start <= greatest
                    })
                });
            }
            Ok(backup)
        })
    }

    /// Returns the first run that it restores.
    #[must_use]
    pub const fn first_run(&self) -> RunNumber {
        self.selection.first_run
    }

    /// Returns the run with which the present topic begins, if a backup's only topic was recreated and no run is selected.
    async fn last_recreation(&self) -> Result<Option<RunNumber>, Error> {
        let has_all_runs = self.selection.first_run.0 <= 1 && self.selection.last_run.is_none();
        if !has_all_runs || !matches!(&self.topics[..], [only] if only.state.is_some()) {
            return Ok(None);
        }

        let mut snapshot = self.dataset.snapshot().await?;
        while let Some(live) = snapshot.next_after(RunNumber(0)).await? {
            let run = &live.manifest;
            let is_recreated = run.accepted_gaps.iter().any(|gap| {
                gap.reason == GapReason::TopicRecreated && gap.reused_offsets().is_some()
            });
            if is_recreated && live.state != RunState::Rewound {
                return Ok(Some(run.number));
            }
        }
        Ok(None)
    }

    async fn add_topic_states(&mut self) -> Result<(), Error> {
        let states = match TopicStates::read(&self.dataset.place).await {
            Err(damaged @ loader_dataset::Error::Damaged { .. }) => {
                return Err(Error::Table {
                    exit: Exit::Data,
                    problem: chain(&damaged),
                    remedy: "bring that file back, or delete it to restore the records without their settings and groups".to_owned(),
                });
            }
            read => read?.unwrap_or_default(),
        };
        for topic in &mut self.topics {
            topic.state = states.of(&topic.name).cloned();
            let Some(state) = &mut topic.state else {
                continue;
            };
            // Earlier runs may be of a topic that has been recreated or truncated since.
            if self.selection.last_run.is_some()
                || state.topic_id.is_some_and(|id| id != topic.topic_id)
            {
                state.groups.clear();
                state.partitions = topic.ends.len();
            }
            let is_same_topic = state.topic_id.is_none_or(|id| id == topic.topic_id);
            let missed = &mut state.deletes.missed;
            missed.retain(|missed| is_same_topic && self.selection.has_run(RunNumber(missed.run)));
            state.copy.take_if(|_| !is_same_topic);

            // The runs still list the partitions that a recreated topic lacks.
            while topic.ends.len() > state.partitions && topic.ends.last() == Some(&0) {
                topic.ends.pop();
            }
        }
        self.omitted_share_groups = states.omitted_share_groups();
        self.omissions = states.omissions;
        Ok(())
    }

    /// Returns the number of records that the selected runs have loaded.
    async fn add_runs(
        &mut self,
        snapshot: &mut Snapshot<'_>,
        newest: &Manifest,
    ) -> Result<u64, Error> {
        let mut loaded = 0;
        // The oldest run so far that has used offsets again.
        let mut repeating = None;
        while let Some(live) = snapshot
            .next_after(RunNumber(self.selection.first_run.0.saturating_sub(1)))
            .await?
        {
            let run = &live.manifest;
            let mut files = snapshot.stored_files(&live).await?;
            files.retain(|file| {
                (run.table.is_none() || file.kind == FileKind::Rejected)
                    && self.selection.has_run(run.origin_of(file.task).run.number)
            });
            self.files
                .extend(BackupFile::of_run(&self.dataset.place, run, files)?);
            if live.state == RunState::Rewound || run.number > newest.number {
                continue;
            }
            if live.state == RunState::Published && run.counts().records() > 0 {
                require_exact(run, repeating, newest.number)?;
            }
            if repeating.is_none() {
                self.add_ranges(run, newest);
            }
            if run
                .accepted_gaps
                .iter()
                .any(|gap| gap.reused_offsets().is_some())
            {
                repeating = repeating.or(Some(run.number));
            }
            loaded += run
                .ranges
                .iter()
                .map(|range| range.counts.records())
                .sum::<u64>();
            self.missing.skipped_offsets += run.counts().skipped;
            self.missing.accepted_gaps +=
                run.accepted_gaps.len() as u64 + u64::from(run.kind().is_lost());
        }
        Ok(loaded)
    }

    fn add_ranges(&mut self, run: &Manifest, newest: &Manifest) {
        for states in run
            .partitions
            .chunk_by(|one, next| one.key.topic == next.key.topic)
        {
            let name = states
                .first()
                .and_then(|first| newest.counterpart(first, run))
                .map(|now| &now.key.topic);
            let Some(topic) = self
                .topics
                .iter_mut()
                .find(|topic| Some(&topic.name) == name)
            else {
                continue;
            };
            for state in states {
                topic.names.insert(state.key.topic.to_string());
                topic
                    .ranges
                    .entry((state.key.partition, state.end))
                    .or_insert_with(|| (run.number, state.leader_epoch.max(0)))
                    .0 = run.number;
            }
        }
    }

    async fn add_table(&mut self, snapshot: &Snapshot<'_>, newest: &Manifest) -> Result<(), Error> {
        let Some(follower) = snapshot.table().await? else {
            return Ok(());
        };
        let advice = "run `logferry maintain JOB`, which needs no broker";
        let (_, files) = DatasetFile::all_of_table(&follower, newest.number, advice).await?;
        for file in files {
            if file
                .run()
                .is_none_or(|run| (self.selection.first_run..=newest.number).contains(&run))
            {
                self.files.push(BackupFile::of_table(file, newest).await?);
            }
        }
        Ok(())
    }
}

fn topics_of(newest: &Manifest) -> Result<Vec<ArchivedTopic>, Error> {
    let mut topics = BTreeMap::new();
    for state in &newest.partitions {
        let (name, cluster_id) = (&state.key.topic, &state.key.cluster_id);
        let topic = topics.entry(name).or_insert_with(|| ArchivedTopic {
            name: name.clone(),
            topic_id: state
                .topic_id
                .unwrap_or_else(|| TopicId::derived(cluster_id, name)),
            cluster_id: cluster_id.clone(),
            ends: Vec::new(),
            state: None,
            names: [].into(),
            ranges: BTreeMap::new(),
        });
        if topic.cluster_id != *cluster_id {
            return Err(refused(
                format!(
                    "the dataset has the offsets of {name} twice, from the clusters `{}` and `{cluster_id}`",
                    topic.cluster_id
                ),
                "back up each cluster into a dataset of its own",
            ));
        }
        topic
            .ends
            .resize(state.key.partition.unsigned_abs() as usize, 0);
        topic.ends.push(state.end);
    }
    Ok(topics.into_values().collect())
}

/// Refuses a run that lacks something, or whose offsets the run `repeating` has used again.
fn require_exact(
    run: &Manifest,
    repeating: Option<RunNumber>,
    last: RunNumber,
) -> Result<(), Error> {
    let (name, number) = (run.number.directory(), run.number.0);
    if let Some(first) = repeating {
        return Err(refused(
            format!(
                "{name} has offsets that {} loaded again, after the topic was recreated or truncated",
                first.directory()
            ),
            format!(
                "--to-run {} restores the topic as it was before, and --from-run {} the later records; --into gives either another name",
                first.0 - 1,
                first.0
            ),
        ));
    }
    let Some(lack) = lack_of(run) else {
        return Ok(());
    };
    let later = match run.number < last {
        true => format!("--from-run {} restores only the later runs; ", number + 1),
        false => String::new(),
    };
    Err(refused(
        format!("the dataset is no exact copy: {name} {lack}"),
        format!("{later}`logferry init TOPIC --format raw` writes a job that keeps everything"),
    ))
}

/// Says what a run has left out.
fn lack_of(run: &Manifest) -> Option<&'static str> {
    let (schema, counts) = (&run.schema, run.counts());
    let lacks = [
        (
            schema
                .columns
                .iter()
                .all(|column| column.json_key() != VALUE),
            "has decoded values",
        ),
        (schema.privacy.is_some(), "was masked by `[privacy]`"),
        (
            counts.filtered > 0,
            "lacks the records that a filter left out",
        ),
        (
            counts.tombstones_skipped > 0,
            "has skipped tombstones, so deleted keys would come back",
        ),
        (!schema.stores_key(), "lacks the keys or the offsets"),
        (!schema.headers, "lacks the headers"),
    ];
    lacks
        .into_iter()
        .find_map(|(applies, lack)| applies.then_some(lack))
}
