//! `logferry mirror demote`

use broker_client::description::TopicDescription;
use broker_client::protocol::ids::TopicName;
use broker_client::protocol::topic_settings::MIRROR;
use broker_client::{Client, IsolationLevel, OffsetSpec, RecordMatch};
use clap::Args;
use mirror::{LARGEST_BATCH, checksum_at};

use super::source::SourceArgs;
use crate::cli::topics::{existing, topic_name};
use crate::cli::{Brokers, out};
use crate::failure::{Failure, Outcome};

/// Turn promoted topics back into copies, which refuse producers and follow the topics at `--source`.
///
/// `--brokers` names the cluster whose topics become copies. The topics at `--source` must be their originals
/// or promoted copies, and must hold all of its records.
#[derive(Debug, Args)]
pub(super) struct Demote {
    /// Full names of the topics to demote.
    #[arg(required = true)]
    topics: Vec<String>,
    #[command(flatten)]
    brokers: Brokers,
    #[command(flatten)]
    source: SourceArgs,
}

impl Demote {
    pub(super) async fn run(self) -> Outcome {
        let topics = self.topics.iter().map(|topic| topic_name(topic));
        let topics = topics.collect::<Result<Vec<_>, _>>()?;
        let here = self.brokers.connect_for(LARGEST_BATCH).await?;
        let source = self.source.connect().await?;
        let cluster_id = source.cluster().await?.cluster_id.unwrap_or_default();
        let mut pairs = Vec::new();
        for topic in &topics {
            let original = check_topic(topic, &here, &source, &cluster_id).await?;
            check_records((&here, topic), (&source, &original)).await?;
            pairs.push((topic, original));
        }
        for (topic, original) in pairs {
            let copy = [(MIRROR, Some(cluster_id.as_str()))];
            here.alter_topic_config(topic, &copy).await?;
            // A producer may have written between the first check and the demotion.
            if let Err(failure) = check_records((&here, topic), (&source, &original)).await {
                here.alter_topic_config(topic, &[(MIRROR, None)]).await?;
                return Err(failure);
            }
            out::line(&format!(
                "{topic} is now a copy of the topic in cluster {cluster_id}"
            ))?;
        }
        Ok(None)
    }
}

/// Checks that the source has the same topic and accepts producers for it. Returns its name there.
async fn check_topic(
    topic: &TopicName,
    here: &Client,
    source: &Client,
    cluster_id: &str,
) -> Result<TopicName, Failure> {
    let Some(theirs) = source.counterpart_of(&existing(here, topic).await?).await? else {
        let origin = here.topic_origin(topic).await?;
        if let Some(origin) = origin
            .as_ref()
            .filter(|origin| origin.cluster_id != cluster_id)
        {
            let what = format!(
                "{topic} stems from cluster {}, and --source is cluster {cluster_id}, which lacks it",
                origin.cluster_id
            );
            return Err(
                Failure::usage(what).try_this("name the cluster to which it was mirrored back")
            );
        }
        existing(
            source,
            origin.as_ref().map_or(topic, |origin| &origin.topic),
        )
        .await?;
        let what = format!(
            "{topic} is a different topic at the source: it was recreated there, or never copied from here"
        );
        let remedy = "delete it there, and mirror it from here";
        return Err(Failure::usage(what).try_this(remedy));
    };
    if source.topic_config(&theirs.name, MIRROR).await?.is_some() {
        let what = format!("{topic} is itself a copy at the source");
        return Err(Failure::usage(what).try_this("promote it there first"));
    }
    Ok(theirs.name)
}

/// Checks that the source has every local record. The two logs are identical up to a promotion, so the last
/// local batch vouches for all earlier ones.
async fn check_records(
    (here, topic): (&Client, &TopicName),
    (source, original): (&Client, &TopicName),
) -> Result<(), Failure> {
    let partitions = existing(here, topic).await?.partitions;
    let partitions: Vec<i32> = partitions.iter().map(|one| one.partition).collect();
    let settings = here.topic_settings(topic).await?;
    let description = TopicDescription::new(topic, &settings);
    let isolation = IsolationLevel::ReadUncommitted;
    let logs = here.log_ranges(topic, &partitions, isolation).await?;
    let sources_ends = source.list_offsets(original, &partitions, OffsetSpec::Latest, isolation);
    let sources_ends = sources_ends.await?.into_values();
    for ((partition, log), sources_end) in logs.into_iter().zip(sources_ends) {
        let (log, sources_end) = (log?, sources_end?.offset);
        if log.is_empty() {
            continue;
        }
        let end = log.end;
        // A read beyond the source's end would block.
        let is_there = end <= sources_end
            && if description.restored_end(partition) == end {
                // A restore builds new batches, so only their records can be compared.
                match here.fingerprint_at(topic, partition, end - 1).await? {
                    Some(last) => {
                        source.match_record(original, partition, last).await?
                            != RecordMatch::Different
                    }
                    None => true,
                }
            } else {
                checksum_at(here, topic, partition, end - 1).await?
                    == checksum_at(source, original, partition, end - 1).await?
            };
        if !is_there {
            let what = format!(
                "{topic}-{partition} has records up to offset {} that the source does not have",
                end - 1
            );
            let remedy = "to keep these records, copy them to the source first: `logferry docs datacentres`, Failing back; to give \
                 them up (`logferry mirror verify` lists them), delete the topic here and mirror it again";
            return Err(Failure::usage(what).try_this(remedy));
        }
    }
    Ok(())
}
