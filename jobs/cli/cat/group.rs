//! `logferry cat --zookeeper … --group …`

use std::time::Duration;

use broker_client::Client;
use broker_client::protocol::ids::TopicName;
use broker_client::zookeeper::Ensemble;
use broker_client::zookeeper::consumer::{Consumer, ConsumerConfig, Error};
use clap::Args;
use loader_pipeline::error::Exit;
use tokio_util::sync::CancellationToken;

use super::{Brokers, PartitionRange, Printer};
use crate::failure::Failure;

/// The arguments that make `cat` a member of a group.
#[derive(Debug, Args)]
pub(super) struct Membership {
    /// Share the topic with the other consumers of this group, and continue at the group's offsets. --from applies
    /// only to a new group.
    #[arg(long, value_name = "NAME", requires = "zookeeper", conflicts_with_all = ["partition", "split", "by_record_time"])]
    group: Option<String>,
    /// The ZooKeeper servers that coordinate the group: `zk1:2181,zk2:2181/chroot`. For TLS, put a table
    /// `[zookeeper_tls]` into the file of --client-config.
    #[arg(long, value_name = "ADDRESS", requires = "group")]
    zookeeper: Option<String>,
    /// The time after which the group takes over from a consumer that has died.
    #[arg(long, value_name = "SECONDS", default_value_t = 10, requires = "group", value_parser = clap::value_parser!(u64).range(1..=3600))]
    session_timeout: u64,
    /// Continue at the oldest record, with a warning, if an offset of the group is outside the log.
    #[arg(long, requires = "group")]
    accept_gap: bool,
}

impl Membership {
    /// Returns the consumer's settings, or `None` without a group.
    pub(super) fn config(
        &self,
        topic: &TopicName,
        brokers: &Brokers,
    ) -> Result<Option<ConsumerConfig>, Failure> {
        let (Some(address), Some(group)) = (&self.zookeeper, &self.group) else {
            return Ok(None);
        };
        let ensemble = Ensemble {
            address: address.clone(),
            session_timeout: Duration::from_secs(self.session_timeout),
            login: None,
            tls: brokers.security()?.zookeeper_tls,
        };
        Ok(Some(ConsumerConfig {
            host: rustix::system::uname()
                .nodename()
                .to_string_lossy()
                .into_owned(),
            accept_gap: self.accept_gap,
            ..ConsumerConfig::new(ensemble, group, topic.clone())
        }))
    }
}

/// Prints this consumer's share, and commits what was printed however the command ends.
pub(super) async fn print(
    client: &Client,
    config: ConsumerConfig,
    printer: &mut Printer,
    stop: &CancellationToken,
) -> Result<(), Failure> {
    let topic = config.topic.clone();
    let Some(opened) = stop
        .run_until_cancelled(Consumer::open(client, config))
        .await
    else {
        return Ok(());
    };
    let mut consumer = opened.map_err(failure)?;
    // A skipped record would be committed without having been printed.
    printer.skips_undecodable = false;
    let printed = stop
        .run_until_cancelled(print_share(&mut consumer, &topic, printer))
        .await;
    let closed = consumer.close().await;
    printed.transpose()?;
    closed.map_err(failure)
}

async fn print_share(
    consumer: &mut Consumer,
    topic: &TopicName,
    printer: &mut Printer,
) -> Result<(), Failure> {
    while printer.left != Some(0)
        && let Some(batch) = consumer.next().await.map_err(failure)?
    {
        let part = PartitionRange {
            topic: topic.clone(),
            partition: batch.partition,
            range: batch.offsets.clone(),
        };
        printer.printed_end = part.range.start;
        let is_whole = printer.print(&part, &batch.records).await?;
        if !printer.out.flush()? {
            break;
        }
        if !is_whole {
            consumer.mark(&batch, printer.printed_end);
            break;
        }
        consumer.mark(&batch, part.range.end);
    }
    Ok(())
}

fn failure(error: Error) -> Failure {
    use broker_client::zookeeper::api::Error::{AuthFailed, BadArguments, NoHosts};
    let exit = match error {
        Error::Client(error) => return Failure::from(*error),
        Error::InvalidGroup { .. }
        | Error::Tls(_)
        | Error::NoChroot { .. }
        | Error::NoSession {
            source: AuthFailed | BadArguments(_) | NoHosts,
            ..
        } => Exit::Usage,
        Error::NoSession { .. } | Error::Request { .. } | Error::Taken { .. } => Exit::Unavailable,
        Error::Junk { .. } => Exit::Failed,
        Error::Fenced { .. } => Exit::Fenced,
        Error::OutOfRange { .. } | Error::OtherTopic { .. } => Exit::OffsetsGone,
    };
    let (remedy, is_gap) = (error.remedy(), matches!(error, Error::OutOfRange { .. }));
    let failure = Failure::new(exit, error).try_this(remedy);
    match is_gap {
        true => failure.and_then_try("--accept-gap continues at the oldest record"),
        false => failure,
    }
}
