//! `logferry transactions hanging` and `abort`.
//!
//! A transaction hangs if its partition has it open both before and after the coordinators are found not to know it.
//! Its age does not count, because producers choose the timestamps.

use std::time::Duration;

use broker_client::manage::{Listing, OpenTransaction, TransactionDescription};
use broker_client::protocol::ids::TopicName;
use broker_client::protocol::topic_settings::MIRROR;
use broker_client::{Client, Error};
use clap::Args;
use futures::{StreamExt as _, stream};
use loader_pipeline::error::Exit;
use serde_json::{Value, json};

use super::{TOGETHER, coordinated};
use crate::cli::change::ExecuteFlag;
use crate::cli::omissions::Omissions;
use crate::cli::out;
use crate::cli::topics::existing;
use crate::failure::{Failure, Outcome};
use crate::text::shell_quoted;

/// The time between two listings. While a coordinator moves, neither broker lists its transactions.
const HAND_OVER: Duration = Duration::from_secs(2);

#[derive(Debug, Args)]
pub(super) struct Abort {
    /// Topic.
    #[arg(long)]
    topic: TopicName,
    /// Partition.
    #[arg(long, short)]
    partition: i32,
    /// Offset of the transaction's first record, as `hanging` lists it.
    #[arg(long, value_name = "OFFSET")]
    start_offset: i64,
    #[command(flatten)]
    change: ExecuteFlag,
}

enum TransactionVerdict<'a> {
    Hangs,
    HasEnded,
    /// The topic is a mirror's copy, and the coordinator is at its source.
    Mirrored,
    /// A coordinator has it under this transactional id.
    Coordinated(&'a str),
}

/// Returns the unfinished transactions of all coordinators, or fails if some may be missing.
async fn all_coordinated(client: &Client) -> Result<Vec<TransactionDescription>, Failure> {
    let mut omissions = Omissions::default();
    let mut known = coordinated(client, false, &mut omissions).await?;
    tokio::time::sleep(HAND_OVER).await;
    known.extend(coordinated(client, false, &mut omissions).await?);
    omissions
        .refuse()
        .map_err(|omission| omission.concerning("cannot tell whether an open transaction hangs"))?;
    Ok(known)
}

/// Judges a transaction that was seen open before `known` was read.
async fn judge<'a>(
    client: &Client,
    open: &OpenTransaction,
    known: &'a [TransactionDescription],
) -> Result<TransactionVerdict<'a>, Error> {
    let place = (open.topic.to_string(), open.partition);
    let owner = known
        .iter()
        .find(|one| one.listed.producer_id == open.producer_id && one.partitions.contains(&place));
    Ok(if let Some(owner) = owner {
        TransactionVerdict::Coordinated(&owner.listed.transactional_id)
    } else if !client
        .open_transactions(&open.topic, open.partition)
        .await?
        .contains(open)
    {
        TransactionVerdict::HasEnded
    } else if client.topic_config(&open.topic, MIRROR).await?.is_some() {
        TransactionVerdict::Mirrored
    } else {
        TransactionVerdict::Hangs
    })
}

async fn open_in(
    client: &Client,
    named: &[TopicName],
    omissions: &mut Omissions,
) -> Result<Vec<OpenTransaction>, Failure> {
    let mut topics = Vec::new();
    for name in named {
        topics.push(existing(client, name).await?);
    }
    if named.is_empty() {
        omissions.check_rights(client, Listing::Topics).await;
        topics = client.topics(None).await?;
    }
    let partitions = topics
        .iter()
        .flat_map(|topic| topic.partitions.iter().map(|one| (&topic.name, one)));
    let asked = stream::iter(partitions).map(async |(topic, one)| match one.leader {
        Some(_) => client.open_transactions(topic, one.partition).await,
        None => Err(Error::NoLeader {
            topic: topic.clone(),
            partition: one.partition,
        }),
    });
    let answers: Vec<_> = asked.buffered(TOGETHER).collect().await;
    Ok(answers
        .into_iter()
        .filter_map(|open| omissions.note(open))
        .flatten()
        .collect())
}

pub(super) async fn list(client: &Client, topics: &[TopicName], json: bool) -> Outcome {
    let (mut omissions, mut hanging) = (Omissions::default(), Vec::new());
    let open = open_in(client, topics, &mut omissions).await?;
    if !open.is_empty()
        && let Some(known) = omissions.note(all_coordinated(client).await)
    {
        for one in open {
            if let Some(TransactionVerdict::Hangs) =
                omissions.note(judge(client, &one, &known).await)
            {
                hanging.push(one);
            }
        }
    }
    let lines = hanging.iter().map(|one| {
        format!(
            "{} hangs; to end it, run `logferry transactions abort --topic={} --partition {} --start-offset {}`",
            in_words(one), one.topic, one.partition, one.start_offset
        )
    });
    let is_well = hanging.is_empty() && omissions.is_empty();
    let lines = lines.chain(is_well.then(|| "no transaction hangs".to_owned()));
    let report =
        json!({"hanging": Value::from_iter(hanging.iter().map(as_json)), "incomplete": omissions});
    out::json_or(json, &report, || out::lines(lines))?;
    omissions.warn();
    Ok((!is_well).then_some(Exit::Partial))
}

impl Abort {
    pub(super) async fn run(self, client: &Client, json: bool) -> Outcome {
        let Self {
            topic,
            partition,
            start_offset,
            change,
        } = self;
        let absent = || {
            Failure::usage(format!(
                "no open transaction begins at offset {start_offset} of {topic}-{partition}"
            ))
            .try_this("`logferry transactions hanging` lists those that need an abort")
        };
        let open = client.open_transactions(&topic, partition).await?;
        let open = open
            .iter()
            .find(|one| one.start_offset == start_offset)
            .ok_or_else(absent)?;
        let refusal =
            |reason| Failure::usage(format!("{} does not hang: {reason}", in_words(open)));
        match judge(client, open, &all_coordinated(client).await?).await? {
            TransactionVerdict::Hangs => {}
            TransactionVerdict::HasEnded => return Err(absent()),
            TransactionVerdict::Mirrored => {
                return Err(refusal("the topic is a mirror's copy")
                    .try_this("end the transaction at the source"));
            }
            TransactionVerdict::Coordinated(id) => {
                return Err(refusal("its coordinator may still commit it").try_this(format!(
                    "wait for its timeout, or abort all of it with `logferry transactions terminate {}`", shell_quoted(id)
                )));
            }
        }
        if change.execute {
            client.abort_in_partition(open).await?;
        }
        change.report(json, as_json(open), ["abort", "aborted"], [in_words(open)])?;
        Ok(None)
    }
}

fn in_words(open: &OpenTransaction) -> String {
    format!(
        "the transaction of producer {} at offset {} of {}-{}",
        open.producer_id, open.start_offset, open.topic, open.partition
    )
}

fn as_json(open: &OpenTransaction) -> Value {
    json!({
        "topic": open.topic.as_str(),
        "partition": open.partition,
        "start_offset": open.start_offset,
        "producer_id": open.producer_id,
    })
}
