//! `--once`: a series of transactions, each of which also commits the line that it has reached.

use std::time::{Duration, Instant};

use anyhow::anyhow;
use broker_client::checkpoints::CheckpointTopic;
use broker_client::protocol::ids::TopicName;
use broker_client::{Client, IsolationLevel, Producer, ProducerConfig};
use loader_dataset::envelope::{self, Document};
use loader_dataset::failpoint;
use loader_job::text::counted;
use loader_job::{Exit, Failure};
use logferry_common::stderr::warn;
use serde::{Deserialize, Serialize};

use super::deliveries::Deliveries;
use super::files::fingerprint;
use super::lines::{LinePosition, Lines};
use super::transaction::{DEFAULT_TIMEOUT, OpenTransaction};

/// A transaction ends after either.
const MAX_LINES: u64 = 100_000;
const MAX_TIME: Duration = Duration::from_secs(10);

const REPEAT: &str = "repeat the command, which continues after the last commit";

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Checkpoint {
    topic_id: Option<String>,
    /// The fingerprint of the files.
    files: String,
    position: LinePosition,
    records: u64,
}

impl Document for Checkpoint {
    const FORMAT: &'static str = "logferry-produce-checkpoint";
    const VERSION: u32 = 1;
}

/// One attempt to produce an input under a name.
pub(super) struct NamedInput {
    transaction: OpenTransaction,
    checkpoints: CheckpointTopic,
    key: String,
    committed: Checkpoint,
    committed_at: Instant,
    /// The records of the attempts before this one.
    pub(super) earlier_records: u64,
}

impl NamedInput {
    /// Fences any earlier attempt, and moves `lines` past what it has committed.
    pub(super) async fn resume(
        client: &Client,
        topic: &TopicName,
        name: &str,
        config: ProducerConfig,
        lines: &mut Lines,
    ) -> Result<Self, Failure> {
        let files = lines.repeatable_files().ok_or_else(|| {
            Failure::usage(
                "--once needs a file or a directory that exists and may be read, and cannot read a pipe twice",
            )
            .try_this("check --file")
        })?;
        let files = fingerprint(files).await?;
        let checkpoints = CheckpointTopic::of(client, topic).map_err(|error| {
            Failure::usage(format!(
                "{topic} can have no topic for its checkpoints: {error}"
            ))
        })?;
        checkpoints
            .create_if_missing()
            .await
            .map_err(|error| Failure::from(error).try_this(checkpoints.remedy()))?;
        // The key of a statement's checkpoint never begins with a slash.
        let key = format!("/produce/{name}");
        let transaction = OpenTransaction::begin(
            client,
            topic,
            (&format!("logferry-produce-{topic}/{name}"), DEFAULT_TIMEOUT),
            config,
        )
        .await?;
        let mut committed = Checkpoint {
            topic_id: transaction.topic_id.map(|id| id.to_string()),
            files,
            position: lines.position,
            records: 0,
        };
        if let Some(value) = checkpoints
            .newest_values(IsolationLevel::ReadUncommitted, &|found| found == key)
            .await?
            .remove(&key)
        {
            let stored: Checkpoint = envelope::decode(&value).map_err(|damage| {
                Failure::new(Exit::Failed, damage)
                    .concerning(format!("cannot read the checkpoint of `{name}`"))
                    .try_this("use the build that wrote it, or a newer one")
            })?;
            let records = counted(stored.records, "record");
            if stored.topic_id != committed.topic_id {
                return Err(Failure::new(
                    Exit::OffsetsGone,
                    anyhow!("{topic} was recreated, and lacks the {records} of `{name}`"),
                )
                .try_this("to produce them again, give --once another name"));
            }
            if stored.files != committed.files {
                let problem = format!(
                    "the files have changed since `{name}` produced {records}: from {} to {}",
                    stored.files, committed.files
                );
                let remedy = format!(
                    "for a new input, give --once another name; if only later lines were corrected, also add --skip-lines {}",
                    stored.position.line
                );
                return Err(Failure::usage(problem).try_this(remedy));
            }
            (lines.position, committed) = (stored.position, stored);
        }
        Ok(Self {
            transaction,
            checkpoints,
            key,
            earlier_records: committed.records,
            committed,
            committed_at: Instant::now(),
        })
    }

    pub(super) fn producer(&self) -> Producer {
        self.transaction.producer()
    }

    pub(super) fn is_due(&self, position: LinePosition) -> bool {
        position.line - self.committed.position.line >= MAX_LINES
            || self.committed_at.elapsed() >= MAX_TIME
    }

    pub(super) async fn commit(
        &mut self,
        deliveries: &mut Deliveries,
        position: LinePosition,
    ) -> Result<(), Failure> {
        let records = self.earlier_records + deliveries.confirm().await?;
        if position == self.committed.position {
            return Ok(());
        }
        let next = Checkpoint {
            position,
            records,
            ..self.committed.clone()
        };
        self.transaction.check_topic().await?;
        drop(
            self.producer()
                .send(self.checkpoints.record(
                    &self.key,
                    envelope::encode(&next).map_err(loader_pipeline::error::Error::from)?,
                ))
                .await?,
        );
        failpoint!("produce.sent");
        self.transaction.commit_and_continue().await?;
        failpoint!("produce.committed");
        (self.committed, self.committed_at) = (next, Instant::now());
        Ok(())
    }

    /// Commits the rest, unless sending has failed or a signal has stopped it. Returns the records of this attempt.
    pub(super) async fn finish(
        &mut self,
        deliveries: &mut Deliveries,
        sent: Option<Result<LinePosition, Failure>>,
    ) -> Result<u64, Failure> {
        let ended = match sent {
            Some(Ok(end)) => self.commit(deliveries, end).await,
            Some(Err(failure)) => Err(failure),
            None => {
                warn(&format!("stopped before the end; {REPEAT}"));
                Ok(())
            }
        };
        self.transaction.abort().await;
        let done = format!(
            "stopped after committing {}",
            counted(self.committed.position.line, "line")
        );
        ended.map_err(|failure| {
            let remedy = match (failure.exit(), self.committed.position.line) {
                (Exit::Data, 0) => "--once needs the corrected input as files".to_owned(),
                (Exit::Data, line) => {
                    format!("corrected files need another name for --once, and --skip-lines {line}")
                }
                _ => REPEAT.to_owned(),
            };
            failure.concerning(done).and_then_try(&remedy)
        })?;
        Ok(self.committed.records - self.earlier_records)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_checkpoint_of_version_1_opens_whole() {
        let sample = include_bytes!("../../../tests/samples/produce-checkpoint-1.json");
        let stored: Checkpoint = envelope::decode(sample).unwrap();
        assert_eq!((stored.position.line, stored.records), (3, 3));
        assert_eq!(envelope::encode(&stored).unwrap(), sample[..]);
    }
}
