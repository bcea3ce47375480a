//! The command line, with one file per subcommand.

mod acls;
mod allocator;
mod audit;
mod bench;
mod broker;
mod cat;
mod change;
mod check;
mod cluster;
mod columns;
mod completions;
mod convert;
mod dataset;
mod demo;
mod docs;
mod erase;
mod files;
mod formats;
mod groups;
mod help;
mod history;
mod init;
mod load;
mod maintain;
mod mirror;
mod omissions;
mod out;
mod produce;
mod prune;
mod quotas;
mod ranges;
mod registry;
mod rewind;
mod schema;
mod splits;
#[doc(hidden)]
pub mod sql;
mod status;
mod subjects;
mod topics;
mod transactions;
mod user;
mod users;
mod verify;
mod wait;

use std::path::PathBuf;
use std::process::ExitCode;

use broker_client::{Client, ClientConfig};
use clap::builder::{OsStringValueParser, TypedValueParser};
use clap::error::{ContextKind, ContextValue};
use clap::{Args, CommandFactory as _, FromArgMatches as _, Parser, Subcommand};
use tokio::runtime::Builder;

use crate::config::{self, ClientFile};
use crate::failure::{Failure, Outcome};
use crate::telemetry::{self, Lines};
use crate::text::is_visible;
use crate::{shutdown, stderr};

/// A log broker that speaks Kafka's protocol, and a loader that publishes topics to HDFS exactly once.
#[derive(Debug, Parser)]
#[command(
    name = "logferry",
    version,
    propagate_version = true,
    after_help = "`logferry demo` shows a complete load. `logferry docs` lists the pages of the manual, and `logferry docs errors` the exit codes.",
    max_term_width = help::WIDTH
)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    Demo(demo::Demo),
    Broker(broker::BrokerCommand),
    Registry(registry::RegistryCommand),
    Init(init::Init),
    Check(check::Check),
    Load(Box<load::LoadCommand>),
    Verify(verify::Verify),
    Status(status::StatusCommand),
    Audit(audit::Audit),
    Wait(wait::Wait),
    History(history::History),
    Files(files::Files),
    Schema(schema::Schema),
    Maintain(maintain::Maintain),
    Convert(convert::Convert),
    Erase(erase::Erase),
    Prune(prune::Prune),
    Rewind(rewind::RewindCommand),
    Produce(produce::Produce),
    Cat(cat::Cat),
    Sql(Box<sql::Sql>),
    Splits(splits::Splits),
    Topics(topics::Topics),
    Cluster(cluster::ClusterCommand),
    Groups(groups::Groups),
    Transactions(transactions::Transactions),
    Subjects(subjects::Subjects),
    Users(users::Users),
    Acls(acls::Acls),
    Quotas(quotas::Quotas),
    Mirror(mirror::MirrorCommand),
    Bench(bench::Bench),
    Docs(docs::Docs),
    Completions(completions::Completions),
}

/// Runs the command named on the command line.
#[must_use]
pub fn main() -> ExitCode {
    #[cfg(feature = "failpoints")]
    loader_dataset::failpoint::arm();
    // The grouped help takes time to render, so only a command line that may print it is parsed again with it.
    let matches = Cli::command()
        .try_get_matches()
        .or_else(|_| help::by_task(Cli::command()).try_get_matches());
    let cli = match matches.and_then(|matches| Cli::from_arg_matches(&matches)) {
        Ok(cli) => cli,
        Err(error) => return refuse_arguments(error),
    };
    raise_open_file_limit();
    if matches!(
        cli.command,
        Command::Load(_)
            | Command::Produce(_)
            | Command::Bench(_)
            | Command::Maintain(_)
            | Command::Convert(_)
            | Command::Erase(_)
    ) {
        allocator::tune_for_batches();
    }
    let is_service = match &cli.command {
        Command::Broker(_) | Command::Registry(_) => true,
        Command::Mirror(command) => command.is_service(),
        _ => false,
    };
    if is_service {
        // A mirror logs an outage once; its client would log every retry.
        telemetry::start("info,broker_client=error", Lines::Aside);
    } else {
        telemetry::start("warn", Lines::Direct);
    }
    run_to_exit(Builder::new_multi_thread(), run(cli.command))
}

/// Runs a command on a new runtime, and reports its failure.
fn run_to_exit(mut runtime: Builder, command: impl Future<Output = Outcome>) -> ExitCode {
    let runtime = match runtime.enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => {
            Failure::from(error)
                .concerning("cannot start the runtime")
                .print();
            return ExitCode::FAILURE;
        }
    };
    let ended = runtime.block_on(command);
    // A call that is blocked on a hung disk or mount must not keep the process alive.
    runtime.shutdown_background();
    telemetry::finish();
    match ended {
        Ok(None) => ExitCode::SUCCESS,
        Ok(Some(exit)) => ExitCode::from(exit.code()),
        Err(failure) => {
            failure.print();
            ExitCode::from(failure.exit().code())
        }
    }
}

/// Exits as clap does, but escapes invisible characters in an argument that clap repeats.
fn refuse_arguments(mut error: clap::Error) -> ExitCode {
    let repeated = error.context().filter_map(|(_, value)| match value {
        ContextValue::String(text) => Some(text),
        _ => None,
    });
    if repeated.flat_map(|text| text.chars()).all(is_visible) || !error.use_stderr() {
        error.exit();
    }
    // Without these parts, the text is one sentence and a pointer to --help.
    for part in [ContextKind::Usage, ContextKind::Suggested] {
        error.remove(part);
    }
    let text = error.to_string();
    let (problem, pointer) = text.trim_end().rsplit_once("\n\n").unwrap_or((&text, ""));
    stderr::lines([problem.trim_end(), "", pointer]);
    ExitCode::from(loader_pipeline::error::Exit::Usage.code())
}

/// Writes a warning to standard error, whatever the log's filter is.
fn warn(text: &str) {
    stderr::line(&format!("warning: {text}"));
}

/// Raises the open-file limit to its maximum: a broker needs three files per segment, a task one per
/// directory.
fn raise_open_file_limit() {
    use rustix::process::{Resource, getrlimit, setrlimit};
    let mut limit = getrlimit(Resource::Nofile);
    limit.current = limit.maximum;
    // If the system refuses, the current limit still applies.
    let _as_it_was = setrlimit(Resource::Nofile, limit);
}

async fn run(command: Command) -> Outcome {
    shutdown::outlive_large_files()?;
    match command {
        Command::Demo(command) => command.run().await,
        Command::Broker(command) => command.run().await,
        Command::Registry(command) => command.run().await,
        Command::Init(command) => command.run().await,
        Command::Check(command) => command.run().await,
        Command::Audit(command) => command.run().await,
        Command::Wait(command) => command.run().await,
        Command::History(command) => command.run().await,
        Command::Files(command) => command.run().await,
        Command::Schema(command) => command.run().await,
        Command::Splits(command) => command.run().await,
        Command::Load(command) => command.run().await,
        Command::Verify(command) => command.run().await,
        Command::Status(command) => command.run().await,
        Command::Maintain(command) => command.run().await,
        Command::Convert(command) => command.run().await,
        Command::Erase(command) => command.run().await,
        Command::Prune(command) => command.run().await,
        Command::Rewind(command) => command.run().await,
        Command::Produce(command) => command.run().await,
        Command::Cat(command) => command.run().await,
        Command::Sql(_) => Err(sql::start_program()),
        Command::Topics(command) => command.run().await,
        Command::Cluster(command) => command.run().await,
        Command::Groups(command) => Box::pin(command.run()).await,
        Command::Transactions(command) => Box::pin(command.run()).await,
        Command::Subjects(command) => Box::pin(command.run()).await,
        Command::Users(command) => Box::pin(command.run()).await,
        Command::Acls(command) => Box::pin(command.run()).await,
        Command::Quotas(command) => Box::pin(command.run()).await,
        Command::Mirror(command) => command.run().await,
        Command::Bench(command) => command.run().await,
        Command::Docs(command) => command.run(),
        Command::Completions(command) => command.run(),
    }
}

/// The default of `--brokers`.
const DEFAULT_BROKERS: &str = "127.0.0.1:9092";

/// The arguments that name a cluster.
#[derive(Debug, Args)]
struct Brokers {
    /// Bootstrap brokers, `host:port`, separated by commas.
    #[arg(
        long,
        short,
        env = "LOGFERRY_BROKERS",
        default_value = DEFAULT_BROKERS,
        global = true
    )]
    brokers: String,
    /// File with `[tls]` and `[sasl]` tables for secured brokers, and `[registry]` for schemas.
    #[arg(
        long,
        env = "LOGFERRY_CLIENT_CONFIG",
        value_parser = OsStringValueParser::new().map(PathBuf::from),
        value_name = "FILE",
        global = true
    )]
    client_config: Option<PathBuf>,
}

impl Brokers {
    async fn connect(&self) -> Result<Client, Failure> {
        self.connect_for(ClientConfig::default().max_batch_bytes)
            .await
    }

    /// Connects a client that accepts batches of up to `max_batch_bytes`.
    async fn connect_for(&self, max_batch_bytes: usize) -> Result<Client, Failure> {
        Ok(Client::connect(ClientConfig {
            max_batch_bytes,
            ..self.config()?
        })
        .await?)
    }

    fn security(&self) -> Result<ClientFile, Failure> {
        let file = self.client_config.as_deref();
        config::read_client_file(file.filter(|file| !file.as_os_str().is_empty()))
    }

    fn config(&self) -> Result<ClientConfig, Failure> {
        // An empty variable counts as unset.
        let empty = self.brokers.is_empty() && config::is_set_empty("LOGFERRY_BROKERS");
        let brokers = if empty {
            DEFAULT_BROKERS
        } else {
            &self.brokers
        };
        let ClientFile { tls, sasl, .. } = self.security()?;
        Ok(ClientConfig {
            tls,
            sasl,
            ..ClientConfig::new(brokers)
        })
    }
}
