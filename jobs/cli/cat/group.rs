//! `logferry cat --group …`, through the broker's coordinator or through ZooKeeper.

use std::collections::BTreeMap;
use std::time::Duration;

use broker_client::Client;
use broker_client::consumer::{Batch, Consumer, ConsumerConfig, Position};
use broker_client::protocol::ids::TopicName;
use broker_client::zookeeper::{Ensemble, consumer as zookeeper};
use clap::Args;
use loader_pipeline::error::Exit;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::printer::Printer;
use super::reading::PartitionRange;
use super::script;
use crate::cli::{Brokers, warn};
use crate::failure::Failure;

const ACCEPT_GAP: &str = "--accept-gap continues at the oldest record";
const CLOSE_TIMEOUT_WHEN_UNAVAILABLE: Duration = Duration::from_secs(5);

/// The arguments that make `cat` a member of a group.
#[derive(Debug, Args)]
pub(super) struct GroupArguments {
    /// Share the topics with the other consumers of this group, and continue at the group's offsets. --from applies
    /// only where the group has none.
    #[arg(long, value_name = "NAME", conflicts_with_all = ["partition", "split", "by_record_time", "key", "last"])]
    group: Option<String>,
    /// The ZooKeeper servers that coordinate the group in place of the broker: `zk1:2181,zk2:2181/chroot`. For TLS, put
    /// a table `[zookeeper_tls]` into the file of --client-config.
    #[arg(long, value_name = "ADDRESS", requires = "group")]
    zookeeper: Option<String>,
    /// The time after which the group takes over from a consumer that has died.
    #[arg(long, value_name = "SECONDS", default_value_t = 10, requires = "group", value_parser = clap::value_parser!(u64).range(1..=3600))]
    session_timeout: u64,
    /// Continue at the oldest record, with a warning, if an offset of the group is outside the log.
    #[arg(long, requires = "group")]
    accept_gap: bool,
    /// Give the new records to this shell command, and commit them only if it reads them all and succeeds.
    #[arg(
        long,
        value_name = "COMMAND",
        requires = "group",
        conflicts_with = "follow"
    )]
    pub(super) exec: Option<String>,
}

/// The settings of either kind of consumer.
pub(super) enum MemberConfig {
    Broker(ConsumerConfig),
    ZooKeeper(Box<zookeeper::ConsumerConfig>),
}

impl GroupArguments {
    /// Returns the consumer's settings, or `None` without a group. `bounds` gives its start and its end.
    pub(super) fn config(
        &self,
        topics: &[TopicName],
        brokers: &Brokers,
        bounds: impl FnOnce() -> (Position, Option<Position>),
    ) -> Result<Option<MemberConfig>, Failure> {
        let Some(group) = &self.group else {
            return Ok(None);
        };
        let session_timeout = Duration::from_secs(self.session_timeout);
        let (start, end) = bounds();
        let Some(address) = &self.zookeeper else {
            let mut config = ConsumerConfig::new(group, topics.iter().cloned());
            (config.start, config.end) = (start, end);
            config.session_timeout = session_timeout;
            config.accept_gap = self.accept_gap;
            return Ok(Some(MemberConfig::Broker(config)));
        };
        let [topic] = topics else {
            let problem = format!("--zookeeper reads one topic, not {}", topics.len());
            return Err(Failure::usage(problem)
                .try_this("run one command for each topic, or leave --zookeeper out"));
        };
        let ensemble = Ensemble {
            address: address.clone(),
            session_timeout,
            login: None,
            tls: brokers.security()?.zookeeper_tls,
        };
        let config = zookeeper::ConsumerConfig {
            host: rustix::system::uname()
                .nodename()
                .to_string_lossy()
                .into_owned(),
            start,
            end,
            accept_gap: self.accept_gap,
            ..zookeeper::ConsumerConfig::new(ensemble, group, topic.clone())
        };
        Ok(Some(MemberConfig::ZooKeeper(Box::new(config))))
    }
}

/// Either kind of consumer.
enum Member {
    Broker {
        consumer: Box<Consumer>,
        group: String,
    },
    ZooKeeper(Box<zookeeper::Consumer>),
}

impl Member {
    async fn open(client: &Client, config: MemberConfig) -> Result<Self, Failure> {
        Ok(match config {
            MemberConfig::Broker(config) => Self::Broker {
                group: config.group.clone(),
                consumer: Box::new(Consumer::open(client, config).await?),
            },
            MemberConfig::ZooKeeper(config) => {
                let opened = zookeeper::Consumer::open(client, *config).await;
                Self::ZooKeeper(Box::new(opened.map_err(zookeeper_failure)?))
            }
        })
    }

    async fn next(&mut self) -> Result<Option<Batch>, Failure> {
        match self {
            Self::Broker { consumer, group } => consumer
                .next()
                .await
                .map_err(|error| broker_failure(group, error)),
            Self::ZooKeeper(consumer) => consumer.next().await.map_err(zookeeper_failure),
        }
    }

    fn mark(&mut self, batch: &Batch, end: i64) {
        match self {
            Self::Broker { consumer, .. } => consumer.mark(batch, end),
            Self::ZooKeeper(consumer) => consumer.mark(batch, end),
        }
    }

    async fn close(self) -> Result<(), Failure> {
        match self {
            Self::Broker { consumer, group } => consumer
                .close()
                .await
                .map_err(|error| broker_failure(&group, error)),
            Self::ZooKeeper(consumer) => consumer.close().await.map_err(zookeeper_failure),
        }
    }
}

/// Prints this consumer's share, and commits what was printed however `cat` ends, unless the share is for a `command`.
pub(super) async fn print(
    client: &Client,
    config: MemberConfig,
    command: Option<&str>,
    printer: &mut Printer,
    stop: &CancellationToken,
) -> Result<(), Failure> {
    let Some(opened) = stop.run_until_cancelled(Member::open(client, config)).await else {
        return command.map_or(Ok(()), |_| Err(script::stopped()));
    };
    let mut member = opened?;
    // A skipped record would be committed without having been printed.
    printer.skips_undecodable = false;
    let printed = match command {
        Some(command) => Some(feed(&mut member, command, printer, stop).await),
        None => {
            stop.run_until_cancelled(print_share(&mut member, printer, |member, batch, end| {
                member.mark(&batch, end);
            }))
            .await
        }
    };
    let Some(Err(failure)) = printed else {
        return member.close().await;
    };
    // A server that is down must not delay the report of its failure a second time.
    let closed = match failure.exit() == Exit::Unavailable {
        true => timeout(CLOSE_TIMEOUT_WHEN_UNAVAILABLE, member.close())
            .await
            .ok(),
        false => Some(member.close().await),
    };
    let problem = match closed {
        Some(closed) => closed.err().map(|error| error.line()),
        None => Some("no answer in time".to_owned()),
    };
    if let Some(problem) = problem {
        warn(&format!(
            "the group has not confirmed the last commit, and may get some records again: {problem}"
        ));
    }
    Err(failure)
}

/// Saves the share, runs the command on it, and only then marks it.
async fn feed(
    member: &mut Member,
    command: &str,
    printer: &mut Printer,
    stop: &CancellationToken,
) -> Result<(), Failure> {
    let input = script::new_input()?;
    printer.redirect(input.try_clone()?);
    let mut ends = BTreeMap::new();
    let saving = print_share(member, printer, |_, batch, end| {
        ends.insert((batch.topic.clone(), batch.partition), (batch, end));
    });
    stop.run_until_cancelled(saving)
        .await
        .ok_or_else(script::stopped)??;

    script::run(command, input, stop).await?;
    for (batch, end) in ends.values() {
        member.mark(batch, *end);
    }
    Ok(())
}

/// Calls `on_printed` with each batch, and the offset up to which it was printed.
async fn print_share(
    member: &mut Member,
    printer: &mut Printer,
    mut on_printed: impl FnMut(&mut Member, Batch, i64),
) -> Result<(), Failure> {
    while !printer.has_reached_count()
        && let Some(batch) = member.next().await?
    {
        let part = PartitionRange {
            topic: batch.topic.clone(),
            partition: batch.partition,
            range: batch.offsets.clone(),
        };
        printer.printed_end = part.range.start;
        let is_whole = printer.print(&part, &batch.records).await?;
        if !printer.flush()? {
            break;
        }
        if !is_whole {
            on_printed(member, batch, printer.printed_end);
            break;
        }
        on_printed(member, batch, part.range.end);
    }
    Ok(())
}

fn broker_failure(group: &str, error: broker_client::Error) -> Failure {
    use broker_client::Error::{OffsetOutOfRange, PartitionsLost};
    if matches!(error, PartitionsLost { .. }) {
        let remedy = error.remedy();
        return Failure::new(Exit::Fenced, error).try_this(remedy);
    }
    let is_gap = matches!(error, OffsetOutOfRange { .. });
    let failure =
        Failure::from(error).concerning(format!("cannot read as a member of group {group}"));
    match is_gap {
        true => failure.and_then_try(&format!(
            "{ACCEPT_GAP}, and `logferry groups reset` at any other"
        )),
        false => failure,
    }
}

fn zookeeper_failure(error: zookeeper::Error) -> Failure {
    use broker_client::zookeeper::api::Error::{AuthFailed, BadArguments, NoHosts};
    use zookeeper::Error;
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
        true => failure.and_then_try(ACCEPT_GAP),
        false => failure,
    }
}
