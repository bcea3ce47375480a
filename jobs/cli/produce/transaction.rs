//! `--transactional`: the whole input in one transaction.

use std::time::Duration;

use anyhow::anyhow;
use broker_client::protocol::error_code::ErrorCode;
use broker_client::protocol::ids::{TopicId, TopicName};
use broker_client::{Client, Error, Producer, ProducerConfig, Transaction};
use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use loader_pipeline::error::Exit;
use loader_pipeline::quantity::Period;
use uuid::Uuid;

use crate::cli::warn;
use crate::failure::Failure;

pub(super) const DEFAULT_TIMEOUT: Duration = Duration::from_secs(300);
pub(super) const UNCOMMITTED: &str = "the transaction was not committed: nothing was produced";
const TIMEOUT_REMEDY: &str = "choose a --transaction-timeout above 0 and within the broker's \
    transactions.max_timeout, by default 15m";
const FENCED_REMEDY: &str = "raise --transaction-timeout if the run took longer; otherwise another run has \
    taken its --transactional-id";

/// The flags of a transaction.
#[derive(Debug, Args)]
pub(super) struct TransactionArgs {
    /// Produce the whole input in one transaction: `read_committed` consumers get all of it or nothing.
    #[arg(long, conflicts_with = "audit")]
    transactional: bool,
    /// The transaction's id. A new run with the same id aborts an unfinished one at once [default: a new id].
    #[arg(long, value_name = "ID", requires = "transactional", value_parser = NonEmptyStringValueParser::new())]
    transactional_id: Option<String>,
    /// The time after which the broker aborts the transaction [default: 5m].
    #[arg(long, value_name = "PERIOD", requires = "transactional")]
    transaction_timeout: Option<Period>,
}

impl TransactionArgs {
    pub(super) async fn begin(
        &self,
        client: &Client,
        topic: &TopicName,
        config: ProducerConfig,
    ) -> Result<Option<OpenTransaction>, Failure> {
        if !self.transactional {
            return Ok(None);
        }
        let id = self
            .transactional_id
            .clone()
            .unwrap_or_else(|| format!("logferry-produce-{}", Uuid::new_v4()));
        let timeout = self
            .transaction_timeout
            .map_or(DEFAULT_TIMEOUT, Period::as_duration);
        OpenTransaction::begin(client, topic, (&id, timeout), config)
            .await
            .map(Some)
    }
}

/// A transaction that writes to one topic.
pub(super) struct OpenTransaction {
    transaction: Transaction,
    client: Client,
    topic: TopicName,
    /// The topic's id at the start, if the cluster has ids.
    pub(super) topic_id: Option<TopicId>,
}

impl OpenTransaction {
    pub(super) async fn begin(
        client: &Client,
        topic: &TopicName,
        (id, timeout): (&str, Duration),
        config: ProducerConfig,
    ) -> Result<Self, Failure> {
        let topic_id = client.topic_id(topic).await?;
        let begun = client.transaction(id, timeout, config).await;
        let open = |transaction| Self {
            transaction,
            client: client.clone(),
            topic: topic.clone(),
            topic_id,
        };
        begun.map(open).map_err(|error| {
            let is_timeout = error.code() == Some(ErrorCode::InvalidTransactionTimeout);
            let failure =
                Failure::from(error).concerning(format!("cannot begin the transaction {id}"));
            if is_timeout {
                failure.try_this(TIMEOUT_REMEDY)
            } else {
                failure
            }
        })
    }

    pub(super) async fn commit_and_continue(&mut self) -> Result<(), Error> {
        self.transaction.commit_and_continue().await
    }

    pub(super) fn producer(&self) -> Producer {
        self.transaction.producer().clone()
    }

    /// Commits, or says whether the records can be in the topic.
    pub(super) async fn commit(&self) -> Result<(), Failure> {
        let Err(error) = self.transaction.commit().await else {
            return Ok(());
        };
        if matches!(error, Error::Kafka { code, .. } if !code.retriable() && code != ErrorCode::UnknownServerError)
        {
            self.abort().await;
            return Err(explained(error).concerning(UNCOMMITTED));
        }
        Err(Failure::from(error)
            .concerning("the commit got no answer: all records or none were produced")
            .and_then_try(
                "look for the last line with `logferry cat` before you repeat the command",
            ))
    }

    /// Aborts, so that readers need not wait for the timeout.
    pub(super) async fn abort(&self) {
        if let Err(error) = self.transaction.abort().await
            && error.code().is_none_or(|code| code.retriable())
        {
            warn(
                "cannot abort the transaction; it holds read_committed consumers back until its timeout",
            );
        }
    }

    /// Checks that the topic is still the one from the start. A broker would commit the later lines alone.
    pub(super) async fn check_topic(&self) -> Result<(), Failure> {
        if self.client.topic_id(&self.topic).await? == self.topic_id {
            return Ok(());
        }
        let error = anyhow!(
            "topic {} was deleted and created again meanwhile",
            self.topic
        );
        Err(Failure::new(Exit::Unavailable, error).try_this("repeat the command"))
    }
}

/// Adds the remedy to a fenced producer's error.
pub(super) fn explained(error: Error) -> Failure {
    let is_fenced = matches!(
        error.code(),
        Some(ErrorCode::ProducerFenced | ErrorCode::InvalidProducerEpoch)
    );
    let failure = Failure::from(error);
    if is_fenced {
        failure.try_this(FENCED_REMEDY)
    } else {
        failure
    }
}
