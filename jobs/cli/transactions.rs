//! `logferry transactions`

mod hanging;

use std::time::Duration;

use broker_client::manage::{Listing, TransactionDescription};
use broker_client::protocol::ids::TopicName;
use broker_client::{Client, ProducerConfig};
use clap::{Args, Subcommand};
use futures::{StreamExt as _, stream};
use serde_json::json;

use super::change::ExecuteFlag;
use super::omissions::Omissions;
use super::{Brokers, out};
use crate::failure::{Failure, Outcome};
use crate::text::time;

/// The number of requests in flight at once.
const TOGETHER: usize = 64;

/// List open transactions, find hanging ones, or abort one.
#[derive(Debug, Args)]
pub(super) struct Transactions {
    #[command(flatten)]
    brokers: Brokers,
    /// Print JSON.
    #[arg(long, global = true)]
    json: bool,
    #[command(subcommand)]
    what: Option<TransactionsSubcommand>,
}

#[derive(Debug, Subcommand)]
enum TransactionsSubcommand {
    /// List the transactions that coordinators have in progress (the default).
    List {
        /// Also list the transactional ids whose last transaction has ended.
        #[arg(long)]
        all: bool,
    },
    /// List the transactions that are open in a partition, but that no coordinator will end.
    ///
    /// Exits with 76 if there is one, or if it cannot rule one out.
    Hanging {
        /// Search this topic; may be repeated [default: all].
        #[arg(long)]
        topic: Vec<TopicName>,
    },
    /// Abort a hanging transaction in one partition.
    Abort(hanging::Abort),
    /// Have a coordinator abort a transaction in all its partitions, and fence its producer.
    Terminate {
        /// Transactional id.
        id: String,
        #[command(flatten)]
        change: ExecuteFlag,
    },
}

impl Transactions {
    pub(super) async fn run(self) -> Outcome {
        let client = &self.brokers.connect().await?;
        match self
            .what
            .unwrap_or(TransactionsSubcommand::List { all: false })
        {
            TransactionsSubcommand::List { all } => list(client, all, self.json).await,
            TransactionsSubcommand::Hanging { topic } => {
                hanging::list(client, &topic, self.json).await
            }
            TransactionsSubcommand::Abort(abort) => abort.run(client, self.json).await,
            TransactionsSubcommand::Terminate { id, change } => {
                terminate(client, &id, change, self.json).await
            }
        }
    }
}

/// Returns the coordinators' unfinished transactions, or `all` of them.
async fn coordinated(
    client: &Client,
    all: bool,
    omissions: &mut Omissions,
) -> Result<Vec<TransactionDescription>, Failure> {
    let (mut listed, errors) = client.listed_transactions().await?;
    omissions
        .check_rights(client, Listing::TransactionalIds)
        .await;
    omissions
        .check_coordinators(client, "__transaction_state", errors)
        .await;
    listed.retain(|one| all || !one.is_finished());
    listed.sort();
    let described =
        stream::iter(&listed).map(|one| client.describe_transaction(&one.transactional_id));
    let described: Vec<_> = described.buffered(TOGETHER).collect().await;
    Ok(described
        .into_iter()
        .filter_map(|one| omissions.note(one)?)
        .collect())
}

async fn list(client: &Client, all: bool, json: bool) -> Outcome {
    let mut omissions = Omissions::default();
    let found = coordinated(client, all, &mut omissions).await?;
    omissions.check_rights(client, Listing::Topics).await;
    let rows = found.iter().map(|one| {
        [
            one.listed.transactional_id.clone(),
            one.listed.producer_id.to_string(),
            one.listed.state.clone(),
            time(one.started_at_ms),
            partitions(one),
        ]
    });
    let report = json!({"transactions": found, "incomplete": omissions});
    out::json_or(json, &report, || {
        out::table(["ID", "PRODUCER", "STATE", "STARTED", "PARTITIONS"], rows)
    })?;
    omissions.outcome()
}

async fn terminate(client: &Client, id: &str, change: ExecuteFlag, json: bool) -> Outcome {
    let refusal = |problem: &str| {
        Failure::usage(format!("transactional id `{id}` {problem}"))
            .try_this("see `logferry transactions` and `logferry transactions hanging`")
    };
    let found = client
        .describe_transaction(id)
        .await?
        .ok_or_else(|| refusal("does not exist"))?;
    if found.listed.state != "Ongoing" {
        return Err(refusal(&format!(
            "has no transaction to abort: its state is {}",
            found.listed.state
        )));
    }
    if change.execute {
        // A new producer with the same id makes the coordinator abort. It writes nothing, so any timeout will do.
        client
            .transaction(id, Duration::from_secs(1), ProducerConfig::default())
            .await?;
    }
    let line = format!(
        "the transaction of {id} in {}, which fences its producer",
        partitions(&found)
    );
    change.report(json, &found, ["abort", "aborted"], [line])?;
    Ok(None)
}

fn partitions(transaction: &TransactionDescription) -> String {
    let names = transaction
        .partitions
        .iter()
        .map(|(topic, index)| format!("{topic}-{index}"));
    names.collect::<Vec<_>>().join(",")
}
