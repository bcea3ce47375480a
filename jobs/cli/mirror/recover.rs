//! `logferry mirror recover`

use broker_client::protocol::topic_settings::MIRROR;
use clap::Args;
use loader_pipeline::error::Exit;
use mirror::{LARGEST_BATCH, Recovery, RecoveryError};

use super::source::SourceArgs;
use crate::cli::change::DryRunFlag;
use crate::cli::topics::{existing, topic_name};
use crate::cli::{Brokers, out, warn};
use crate::failure::{Failure, Outcome};
use crate::text::counted;

/// Append to a promoted copy the committed records that only its source has.
///
/// Each keeps its partition, key, time and headers. Repeating the command adds nothing twice. `--brokers` names the
/// cluster with the promoted topic.
#[derive(Debug, Args)]
pub(super) struct Recover {
    /// The promoted topic.
    topic: String,
    #[command(flatten)]
    brokers: Brokers,
    #[command(flatten)]
    source: SourceArgs,
    /// The offsets that `promote` printed. Without them, the whole copy is compared.
    #[arg(long, value_name = "PARTITION:OFFSET", value_delimiter = ',', value_parser = start)]
    from: Vec<(i32, i64)>,
    /// Also append the records at offsets that the copy has deleted, although it may have had them.
    #[arg(long)]
    allow_duplicates: bool,
    #[command(flatten)]
    change: DryRunFlag,
}

fn start(text: &str) -> Result<(i32, i64), &'static str> {
    let parsed = text
        .split_once(':')
        .and_then(|(partition, offset)| partition.parse().ok().zip(offset.parse().ok()));
    parsed.ok_or("expected a partition and an offset, such as 0:1200")
}

impl Recover {
    pub(super) async fn run(self) -> Outcome {
        let topic = topic_name(&self.topic)?;
        let here = self.brokers.connect_for(LARGEST_BATCH).await?;
        let source = self.source.connect().await?;
        let promoted = existing(&here, &topic).await?;
        let refuse = |problem: &str, remedy: &'static str| {
            Err(Failure::usage(format!("{topic} {problem}")).try_this(remedy))
        };
        let is_other_cluster =
            source.cluster().await?.cluster_id != here.cluster().await?.cluster_id;
        let Some(original) = source
            .counterpart_of(&promoted)
            .await?
            .filter(|_| is_other_cluster)
        else {
            return refuse(
                "is no copy of a topic at --source",
                "name the cluster from which it was mirrored",
            );
        };
        if here.topic_config(&topic, MIRROR).await?.is_some() {
            return refuse(
                "is still a copy",
                "let its mirror catch up; only a promoted topic needs this command",
            );
        }
        let policy = here.topic_config(&topic, "cleanup.policy").await?;
        if policy.is_some_and(|policy| policy.contains("compact")) {
            return refuse(
                "is compacted, so old records would replace newer ones of their keys",
                "read them at the source with `logferry cat --partition N --from OFFSET`, and produce those that still apply",
            );
        }
        if promoted.partitions.len() < original.partitions.len() {
            return refuse(
                "has fewer partitions than at the source",
                "add them with `logferry topics grow`",
            );
        }
        let exists = |partition| {
            promoted
                .partitions
                .iter()
                .any(|one| one.partition == partition)
        };
        if let Some((unknown, _)) = self.from.iter().find(|(partition, _)| !exists(*partition)) {
            return refuse(
                &format!("has no partition {unknown}"),
                "give --from as `promote` printed it",
            );
        }
        let recovery = Recovery::new((&source, &original.name), (&here, &topic))
            .allowing_duplicates(self.allow_duplicates);
        for partition in original.partitions.iter().map(|one| one.partition) {
            let from = self
                .from
                .iter()
                .find(|(of, _)| *of == partition)
                .map(|(_, offset)| *offset);
            let (recovered, verb) = match self.change.dry_run {
                true => (recovery.count(partition, from).await, "would recover"),
                false => (recovery.append(partition, from).await, "recovered"),
            };
            let recovered = recovered.map_err(|error| {
                failure(error).concerning(format!("cannot recover {topic}-{partition}"))
            })?;
            out::line(&format!(
                "{topic}-{partition}: {verb} {}",
                counted(recovered.records, "record")
            ))?;
            if let Some(start) = recovered.unconfirmed_start {
                warn(&format!(
                    "{topic}-{partition} may lack records before offset {start}, unless `promote` printed that offset or a later one"
                ));
            }
        }
        Ok(None)
    }
}

fn failure(error: RecoveryError) -> Failure {
    match error {
        RecoveryError::Client(error) => error.into(),
        RecoveryError::OpenTransaction { .. } => Failure::new(Exit::Unavailable, error)
            .try_this("repeat the command when the transaction has ended or timed out"),
        RecoveryError::Deleted { .. } => Failure::new(Exit::OffsetsGone, error)
            .try_this("to recover the rest, name the end of that range in --from"),
        RecoveryError::Incomparable(_) => Failure::new(Exit::OffsetsGone, error)
            .try_this("give --from as `promote` printed it; if that lies in this range, add --allow-duplicates"),
        _ => Failure::new(Exit::Data, error)
            .try_this("to continue after that batch, name a later offset in --from"),
    }
}
