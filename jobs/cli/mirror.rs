//! `logferry mirror`

mod check;
mod copies;
mod demote;
mod list;
mod pause;
mod promote;
mod recover;
mod source;
mod status;
mod verify;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use broker_client::Client;
use broker_server::{Admin, AdminHosts};
use clap::{Args, Subcommand};
use loader_pipeline::error::Exit;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use super::broker::broker_failure;
use crate::config::{self, MirrorProcess};
use crate::failure::{Failure, Outcome};
use crate::mirrors::{AdminSection, MirrorPages, TargetSection, run_into_kafka, run_into_logferry};
use crate::shutdown;
use crate::supervisor::Supervisor;

/// The pause between attempts to reach the target.
const RETRY: Duration = Duration::from_secs(2);

const AFTER_HELP: &str = "\
Environment:
  LOGFERRY__TARGET__KEY  any key of [target], such as LOGFERRY__TARGET__BROKERS='[\"host:9092\"]'
  LOGFERRY__ADMIN__KEY   any key of [admin]
  LOGFERRY_LOG           filter of the log on standard error [default: info,broker_client=error], such as warn,mirror=debug

`logferry docs mirror` describes all keys.";

/// Copy topics from other clusters continuously, each record exactly once.
///
/// A logferry target gets the same batches at the same offsets. Any other Kafka cluster gets the records in
/// transactions.
///
/// `check` previews the copying, `status` shows its progress, and `verify` compares copies with their source.
/// If the file has the name of a subcommand, write it as a path: ./check.
#[derive(Debug, Args)]
#[command(
    after_help = AFTER_HELP,
    args_conflicts_with_subcommands = true,
    arg_required_else_help = true
)]
pub(super) struct MirrorCommand {
    #[command(subcommand)]
    what: Option<MirrorSubcommand>,
    /// Configuration file with a `[target]` table and `[[mirror]]` tables.
    file: Option<PathBuf>,
}

#[derive(Debug, Subcommand)]
enum MirrorSubcommand {
    Check(check::MirrorCheck),
    Status(status::MirrorStatus),
    List(list::MirrorList),
    Pause(pause::Pause),
    Resume(pause::Resume),
    Promote(promote::Promote),
    Recover(recover::Recover),
    Demote(demote::Demote),
    Verify(verify::MirrorVerify),
}

impl MirrorCommand {
    pub(super) async fn run(self) -> Outcome {
        match (self.what, self.file) {
            (Some(MirrorSubcommand::Check(command)), _) => command.run().await,
            (Some(MirrorSubcommand::Status(command)), _) => command.run().await,
            (Some(MirrorSubcommand::List(command)), _) => command.run().await,
            (Some(MirrorSubcommand::Pause(command)), _) => command.run().await,
            (Some(MirrorSubcommand::Resume(command)), _) => command.run().await,
            (Some(MirrorSubcommand::Promote(command)), _) => command.run().await,
            (Some(MirrorSubcommand::Recover(command)), _) => command.run().await,
            (Some(MirrorSubcommand::Demote(command)), _) => command.run().await,
            (Some(MirrorSubcommand::Verify(command)), _) => command.run().await,
            (None, Some(file)) => run(config::read_mirror_process(&file)?).await,
            (None, None) => Err(Failure::usage("name a configuration file")),
        }
    }

    /// Returns true if the command runs until it is stopped.
    pub(super) const fn is_service(&self) -> bool {
        self.what.is_none()
    }
}

async fn run(file: MirrorProcess) -> Outcome {
    let MirrorProcess {
        target,
        mirror,
        admin,
    } = file;
    let stop = shutdown::on_signal()?;
    shutdown::outlive_hangups()?;
    let per_partition = admin
        .as_ref()
        .is_some_and(|admin| admin.metrics_per_partition);
    let pages = Arc::new(MirrorPages::new(per_partition));
    let _answers = match &admin {
        Some(AdminSection { listen, hosts, .. }) => {
            let hosts = AdminHosts::new(
                "admin.hosts",
                hosts.iter().chain([listen]).map(String::as_str),
            );
            let bound = Admin::bind_for("admin.listen", listen, hosts, Arc::clone(&pages)).await;
            Some(bound.map_err(broker_failure)?)
        }
        None => None,
    };
    let supervisor = Supervisor::from_environment()?;
    let Some(reached) = reach(&target, &stop).await? else {
        return Ok(None);
    };
    let TargetCluster {
        client,
        cluster_id,
        is_logferry,
    } = reached;
    info!(
        target_cluster = cluster_id,
        brokers = target.brokers.join(", "),
        is_logferry,
        "target reached"
    );
    pages.set_ready();
    supervisor.tell("READY=1");
    let stopping = async {
        stop.run_until_cancelled(Box::pin(pages.watch(&client)))
            .await;
        info!("stopping after the appends in flight");
        supervisor.tell("STOPPING=1");
    };
    let running = async {
        let (client, stop) = (client.clone(), stop.clone());
        if is_logferry {
            run_into_logferry(mirror, client, cluster_id, &pages, stop).await;
        } else {
            run_into_kafka(mirror, client, cluster_id, &pages, stop).await;
        }
    };
    tokio::join!(running, stopping);
    client.close().await;
    Ok(None)
}

struct TargetCluster {
    client: Client,
    cluster_id: String,
    /// True if the target accepts batches at their source offsets.
    is_logferry: bool,
}

/// Connects to the target, retrying until it responds. Returns `None` on shutdown.
///
/// # Errors
/// Fails if retrying with these settings cannot help.
async fn reach(
    target: &TargetSection,
    stop: &CancellationToken,
) -> Result<Option<TargetCluster>, Failure> {
    let mut last_logged = None;
    loop {
        let reached = tokio::select! {
            reached = connect(target) => reached,
            () = stop.cancelled() => return Ok(None),
        };
        match reached {
            Ok(reached) => return Ok(Some(reached)),
            Err(failure) if failure.exit() == Exit::Usage => return Err(failure),
            Err(failure) => {
                let error = failure.report().trim_end().replace('\n', "; ");
                if last_logged.as_ref() != Some(&error) {
                    warn!(error, "cannot reach the target, retrying");
                }
                last_logged = Some(error);
            }
        }
        tokio::select! {
            () = tokio::time::sleep(RETRY) => {}
            () = stop.cancelled() => return Ok(None),
        }
    }
}

/// Connects once.
async fn connect(target: &TargetSection) -> Result<TargetCluster, Failure> {
    let client = Client::connect(target.client_config()).await?;
    let is_logferry = match client.takes_mirrors().await {
        Ok(()) => true,
        Err(broker_client::Error::UnsupportedApi { .. }) => false,
        Err(error) => return Err(error.into()),
    };
    let cluster_id = client.cluster().await?.cluster_id.unwrap_or_default();
    Ok(TargetCluster {
        client,
        cluster_id,
        is_logferry,
    })
}
