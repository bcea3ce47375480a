//! `logferry restore`

mod destination;
mod existing;
mod groups;
mod settings;

use std::collections::BTreeSet;
use std::path::PathBuf;

use broker_client::Client;
use broker_client::protocol::ids::TopicName;
use broker_client::protocol::record::Compression;
use bytesize::ByteSize;
use clap::Args;
use jiff::Timestamp;
use loader_dataset::topic_states::{MissedDeletes, is_of_registry};
use loader_job::failure::Outcome;
use loader_job::text::counted;
use loader_job::{Failure, Job, RunNumber, Worst};
use loader_pipeline::dataset::OpenDataset;
use loader_pipeline::job::clients::client_config;
use loader_pipeline::job::placeholders::placeholder;
use loader_pipeline::maintenance::restore::{Backup, MissingRecords, RecordSelection};
use loader_pipeline::run::targets::Target;
use logferry_common::brokers::Brokers;
use logferry_common::position::{next_millisecond, time_or_day};
use logferry_common::stderr::warn;
use serde::Serialize;

use self::destination::{Destination, Filled};
use self::settings::OmittedSetting;
use super::change::DryRunFlag;
use super::job_bar::JobBar;
use super::out;
use super::rewind::run_number;

/// Write the records of raw datasets back into topics, each exactly once. A backup also restores the topics' settings
/// and the offsets of their consumer groups.
///
/// The records keep their offsets in logferry's broker, and get new ones in any other Kafka cluster. The command can be
/// killed and repeated. See
/// `logferry docs restore-a-topic`.
#[derive(Debug, Args)]
pub(super) struct Restore {
    /// Job file of the dataset.
    job: PathBuf,
    /// Bootstrap brokers of the cluster to fill [default: the job's source].
    #[arg(long, short, alias = "bootstrap-server")]
    brokers: Option<String>,
    /// Client file for those brokers.
    #[arg(long, value_name = "FILE", requires = "brokers")]
    client_config: Option<PathBuf>,
    /// Restore only this topic of the job.
    #[arg(long)]
    topic: Option<TopicName>,
    /// Write a copy under this name.
    #[arg(long, value_name = "TOPIC")]
    into: Option<TopicName>,
    /// Only the records stamped at or after this time or day.
    #[arg(long, value_name = "TIME", requires = "into", allow_hyphen_values = true, value_parser = time_or_day)]
    from: Option<Timestamp>,
    /// Only the records stamped before this time or day.
    #[arg(long, value_name = "TIME", requires = "into", allow_hyphen_values = true, value_parser = time_or_day)]
    to: Option<Timestamp>,
    /// Ignore the runs before this one.
    #[arg(long, value_name = "RUN", default_value = "1", value_parser = run_number)]
    from_run: RunNumber,
    /// Ignore the runs after this one.
    #[arg(long, value_name = "RUN", value_parser = run_number)]
    to_run: Option<RunNumber>,
    /// The most bytes to send each second, such as 20MiB.
    #[arg(long, value_name = "SIZE")]
    rate: Option<ByteSize>,
    /// Codec of the batches: none, gzip, snappy, lz4 or zstd [default: the one that a backup has recorded, or none].
    #[arg(long)]
    compression: Option<Compression>,
    #[command(flatten)]
    change: DryRunFlag,
    /// Print the result as JSON, and no progress.
    #[arg(long)]
    json: bool,
}

/// The result for one topic.
#[derive(Debug, Serialize)]
struct Restored {
    dataset: String,
    dry_run: bool,
    topic: String,
    #[serde(flatten)]
    filled: Filled,
    keeps_offsets: bool,
    /// The dataset's end offset in each partition.
    ends: Vec<i64>,
    /// The value of `source.continues_cluster` that the job needs to go on with this topic.
    continues_cluster: Option<String>,
    /// The cluster from which a mirror has filled the topic.
    copied_from: Option<String>,
    /// True if it is that cluster's copy again.
    is_copy: bool,
    /// The keys that get a tombstone which the backup has missed.
    missed_deletes: usize,
    #[serde(flatten)]
    missing: MissingRecords,
}

/// The results of all topics.
#[derive(Default)]
struct Summary {
    worst: Worst,
    /// The clusters that the destination now continues.
    old_clusters: BTreeSet<String>,
    /// The sentences that name share groups, as a set, because every dataset repeats them.
    omitted_share_groups: BTreeSet<String>,
}

impl Restore {
    pub(super) async fn run(self) -> Outcome {
        let (job, _) = JobBar::open(&self.job, self.json)?;
        if self
            .selection()
            .times_ms
            .is_some_and(|times| times.is_empty())
        {
            return Err(Failure::usage("--to must be after --from"));
        }
        if self.rate == Some(ByteSize(0)) {
            return Err(Failure::usage("--rate is 0").try_this("leave it out for no limit"));
        }
        let of_topic = self
            .topic
            .as_ref()
            .filter(|_| placeholder(&job.config).is_some());
        let mut datasets = job.datasets(of_topic.map(TopicName::as_str)).await?;
        // No consumer can decode a record before the registry has its schema.
        datasets.sort_by_key(|(target, _)| !target.topics.iter().any(is_of_registry));
        self.require_one_name(datasets.len())?;
        let config = match self.brokers.clone() {
            brokers @ Some(_) => Brokers {
                brokers,
                client_config: self
                    .client_config
                    .clone()
                    .or_else(|| std::env::var_os("LOGFERRY_CLIENT_CONFIG").map(PathBuf::from)),
            }
            .config()?,
            None => client_config(&job.config),
        };
        let destination = Destination::new(
            Client::connect(config).await?,
            &self,
            job.config.source.retry_deadline.as_duration(),
        )
        .await?;

        let mut summary = Summary::default();
        self.find_obstacles(&datasets, &destination, &mut summary.worst)
            .await?;
        if summary.worst.failure().is_some() {
            warn("nothing was restored; --topic restores a single topic");
            return summary.worst.outcome();
        }

        for (target, dataset) in &datasets {
            let restored =
                self.restore(&job, &target.location, dataset, &destination, &mut summary);
            if let Err(failure) = Box::pin(restored).await {
                let failure = failure.concerning(format!("cannot restore {}", target.location));
                summary.worst.add(Err(failure));
            }
        }
        for omission in &summary.omitted_share_groups {
            warn(omission);
        }
        if !self.json && !self.change.dry_run {
            out::lines(summary.old_clusters.iter().map(|id| {
                format!(
                    "to go on loading from these brokers, set `source.continues_cluster = \"{id}\"`"
                )
            }))?;
        }
        summary.worst.outcome()
    }

    /// Adds a failure for each topic that is in the way. Records that return without their schemas, or without the topics
    /// that they belong with, would pass for a working cluster.
    async fn find_obstacles(
        &self,
        datasets: &[(Target, OpenDataset)],
        destination: &Destination<'_>,
        worst: &mut Worst,
    ) -> Result<(), Failure> {
        let topics: usize = datasets.iter().map(|(target, _)| target.topics.len()).sum();
        if self.topic.is_some() || self.into.is_some() || (topics < 2 && datasets.len() < 2) {
            return Ok(());
        }
        for (target, dataset) in datasets {
            if !target.topics.is_empty() && !destination.has_any(&target.topics).await? {
                continue;
            }
            // The restore itself reports a dataset that cannot be read, and goes on with the others.
            let Ok(backup) = Backup::open(dataset, self.selection()).await else {
                continue;
            };
            for topic in &backup.topics {
                if let Some(failure) = Box::pin(destination.obstacle(&backup, topic)).await {
                    worst.add(Err(
                        failure.concerning(format!("cannot restore {}", topic.name))
                    ));
                }
            }
        }
        Ok(())
    }

    fn selection(&self) -> RecordSelection {
        let times_ms = self.from.map_or(i64::MIN, next_millisecond)
            ..self.to.map_or(i64::MAX, next_millisecond);
        RecordSelection {
            first_run: self.from_run,
            last_run: self.to_run,
            times_ms: self.from.or(self.to).map(|_| times_ms),
        }
    }

    fn require_one_name(&self, topics: usize) -> Result<(), Failure> {
        match self.into.is_some() && topics > 1 {
            true => Err(
                Failure::usage("--into names one topic, but the job has several")
                    .try_this("choose one with --topic"),
            ),
            false => Ok(()),
        }
    }

    fn warn_of_lacks(&self, location: &str, backup: &Backup) {
        warn_of_missing(location, backup.missing);
        if backup.first_run() > self.from_run {
            warn(&format!(
                "the topic of {location} was recreated, so the records before {} are left out; to restore them, add --topic, --into and --to-run {}",
                backup.first_run().directory(),
                backup.first_run().0.saturating_sub(1)
            ));
        }
        for omission in &backup.omissions {
            warn(&format!(
                "{location} may lack settings or groups, or have old ones: {omission}"
            ));
        }
    }

    async fn restore(
        &self,
        job: &Job,
        location: &str,
        dataset: &OpenDataset,
        destination: &Destination<'_>,
        summary: &mut Summary,
    ) -> Result<(), Failure> {
        let backup = Backup::open(dataset, self.selection()).await?;
        let mut topics = Vec::from_iter(
            backup
                .topics
                .iter()
                .filter(|topic| self.topic.as_ref().is_none_or(|name| *name == topic.name)),
        );
        if topics.is_empty() {
            return Err(Failure::usage("the dataset does not have that topic")
                .try_this("`logferry status JOB` lists its topics"));
        }
        self.require_one_name(topics.len())?;
        self.warn_of_lacks(location, &backup);
        summary
            .omitted_share_groups
            .extend(backup.omitted_share_groups.clone());

        topics.sort_by_key(|topic| !is_of_registry(&topic.name));
        for topic in topics {
            let name = self.into.as_ref().unwrap_or(&topic.name);
            let filled = Box::pin(destination.fill(&backup, topic, name)).await;
            job.progress.end_steps();
            let has_moved = destination.keeps_offsets
                && self.into.is_none()
                && destination.cluster_id != topic.cluster_id;
            let filled = match filled {
                Ok(filled) => filled,
                Err(failure) => {
                    summary
                        .worst
                        .add(Err(failure.concerning(format!("cannot restore {name}"))));
                    continue;
                }
            };

            for failure in filled.placed.failures(name, filled.is_original) {
                summary.worst.add(Err(failure));
            }
            let continues_cluster = has_moved.then(|| topic.cluster_id.clone());
            summary.old_clusters.extend(continues_cluster.clone());
            let restored = Restored {
                dataset: location.to_owned(),
                dry_run: self.change.dry_run,
                topic: name.to_string(),
                filled,
                keeps_offsets: destination.keeps_offsets,
                ends: topic.ends.clone(),
                continues_cluster,
                copied_from: topic
                    .state
                    .as_ref()
                    .and_then(|state| Some(state.copy.as_ref()?.source.clone()))
                    .filter(|_| self.into.is_none()),
                is_copy: destination.copy_of(topic).is_some(),
                missed_deletes: topic.missed_deletes().map(MissedDeletes::count).sum(),
                missing: backup.missing,
            };
            match self.json {
                true => out::json(&restored)?,
                false => out::lines(restored.lines())?,
            }
        }
        Ok(())
    }
}

impl Restored {
    fn lines(&self) -> Vec<String> {
        let Self { topic, filled, .. } = self;
        let partitions = counted(self.ends.len(), "partition");
        let offsets = match self.keeps_offsets {
            true => "their old offsets",
            false => "new offsets",
        };
        let mut lines = vec![match filled.records.map(|count| counted(count, "record")) {
            None if filled.is_original => {
                format!(
                    "{topic} is still in this cluster; no record to write, unless to a copy with --into"
                )
            }
            None => format!("{topic} was restored before; no record to write"),
            Some(records) if self.dry_run => {
                format!("{topic}: would have {records} in {partitions}, at {offsets}")
            }
            Some(records) => format!("{topic}: restored {records} into {partitions}, at {offsets}"),
        }];

        if !filled.placed.groups.is_empty() {
            let groups = filled.placed.groups.join(", ");
            lines.push(format!("  with the offsets of {groups}"));
        }
        for OmittedSetting {
            name,
            value,
            reason,
            held_back,
        } in &filled.omitted_settings
        {
            lines.push(match held_back {
                true => format!(
                    "  {name}={value} is held back, because {reason}; to set it, run `logferry topics config {topic} --set {name}={value}`"
                ),
                false => format!("  {name}={value} is left out: {reason}"),
            });
        }
        if filled.records.is_none() || self.dry_run {
            return lines;
        }

        if self.missed_deletes > 0 {
            let keys = counted(self.missed_deletes, "key");
            lines.push(format!(
                "  with new tombstones for {keys}, whose own were compacted away before the backup"
            ));
        }
        lines.extend(self.copied_from.iter().map(|source| match self.is_copy {
            true => format!("  it is a copy of cluster {source} again; start its mirror, or run `logferry mirror promote {topic}`"),
            false => format!("  it was a copy of cluster {source}, but no mirror can continue it in this cluster"),
        }));
        if !filled.restores_settings {
            lines.push("  it keeps its records for ever; its settings are not restored".to_owned());
            if filled.placed.groups.is_empty() {
                lines.push("  reset its groups, or they may skip records".to_owned());
            }
        }
        if !self.keeps_offsets {
            lines.push("  read it with isolation.level=read_committed".to_owned());
        }
        lines
    }
}

fn warn_of_missing(location: &str, missing: MissingRecords) {
    let kinds = [
        (missing.removed_records, "erased, pruned or expired record"),
        (missing.skipped_offsets, "skipped offset"),
        (missing.accepted_gaps, "accepted gap"),
    ];
    for (count, noun) in kinds.into_iter().filter(|(count, _)| *count > 0) {
        warn(&format!(
            "{location} cannot bring back {}",
            counted(count, noun)
        ));
    }
}
