//! `logferry restore`

mod destination;

use std::path::PathBuf;

use broker_client::Client;
use broker_client::protocol::ids::TopicName;
use broker_client::protocol::record::Compression;
use bytesize::ByteSize;
use clap::Args;
use jiff::Timestamp;
use loader_job::failure::Outcome;
use loader_job::text::counted;
use loader_job::{Failure, Job, RunNumber, Worst};
use loader_pipeline::dataset::OpenDataset;
use loader_pipeline::job::clients::client_config;
use loader_pipeline::job::placeholders::placeholder;
use loader_pipeline::maintenance::restore::{Backup, MissingRecords, RecordSelection};
use logferry_common::brokers::Brokers;
use logferry_common::position::{next_millisecond, time_or_day};
use logferry_common::stderr::warn;
use serde::Serialize;

use self::destination::Destination;
use super::change::DryRunFlag;
use super::job_bar::JobBar;
use super::out;
use super::rewind::run_number;

/// Fill a topic from a raw dataset, each record exactly once.
///
/// logferry's broker gets the old offsets, and any other Kafka new ones. The command can be killed and repeated. See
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
    /// Codec of the batches: none, gzip, snappy, lz4 or zstd.
    #[arg(long, default_value = "none")]
    compression: Compression,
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
    /// Those that this command has written; `None` if an earlier one has completed the topic.
    records: Option<u64>,
    keeps_offsets: bool,
    /// The dataset's end offset in each partition.
    ends: Vec<i64>,
    /// The value of `source.continues_cluster` that the job needs to go on with this topic.
    continues_cluster: Option<String>,
    #[serde(flatten)]
    missing: MissingRecords,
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
        let datasets = job.datasets(of_topic.map(TopicName::as_str)).await?;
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
        let mut worst = Worst::default();
        for (target, dataset) in &datasets {
            if let Err(failure) =
                Box::pin(self.restore((&job, &target.location, dataset), &destination, &mut worst))
                    .await
            {
                worst.add(Err(
                    failure.concerning(format!("cannot restore {}", target.location))
                ));
            }
        }
        worst.outcome()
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

    async fn restore(
        &self,
        (job, location, dataset): (&Job, &str, &OpenDataset),
        destination: &Destination<'_>,
        worst: &mut Worst,
    ) -> Result<(), Failure> {
        let backup = Backup::open(dataset, self.selection()).await?;
        let topics = Vec::from_iter(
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
        warn_of_missing(location, backup.missing);
        for topic in topics {
            let name = self.into.as_ref().unwrap_or(&topic.name);
            let filled = Box::pin(destination.fill(&backup, topic, name)).await;
            job.progress.end_steps();
            let has_moved = destination.keeps_offsets
                && self.into.is_none()
                && destination.cluster_id != topic.cluster_id;
            match filled {
                Ok(records) => self.print(&Restored {
                    dataset: location.to_owned(),
                    dry_run: self.change.dry_run,
                    topic: name.to_string(),
                    records,
                    keeps_offsets: destination.keeps_offsets,
                    ends: topic.ends.clone(),
                    continues_cluster: has_moved.then(|| topic.cluster_id.clone()),
                    missing: backup.missing,
                })?,
                Err(failure) => {
                    worst.add(Err(failure.concerning(format!("cannot restore {name}"))));
                }
            }
        }
        Ok(())
    }

    fn print(&self, restored: &Restored) -> std::io::Result<()> {
        if self.json {
            return out::json(restored);
        }
        let (topic, partitions) = (&restored.topic, counted(restored.ends.len(), "partition"));
        let offsets = if restored.keeps_offsets {
            "their old offsets"
        } else {
            "new offsets"
        };
        match restored.records {
            None => out::line(&format!("{topic} was restored before; nothing to do"))?,
            Some(records) if restored.dry_run => {
                return out::line(&format!(
                    "{topic}: would have {} in {partitions}, at {offsets}",
                    counted(records, "record")
                ));
            }
            Some(records) => out::lines([
                &*format!(
                    "{topic}: restored {} into {partitions}, at {offsets}",
                    counted(records, "record")
                ),
                "  it keeps its records for ever; topic settings, consumer groups and schemas are not restored",
                if restored.keeps_offsets {
                    "  reset any group that is beyond its end, or that group skips new records"
                } else {
                    "  read it with isolation.level=read_committed, and reset its groups"
                },
            ])?,
        }
        out::lines(restored.continues_cluster.iter().map(|id| format!("  to go on loading it from these brokers, set `source.continues_cluster = \"{id}\"`")))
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
