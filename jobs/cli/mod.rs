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
mod drift;
mod erase;
mod examples;
mod export;
mod files;
mod fix;
mod groups;
mod help;
mod history;
mod init;
mod job_bar;
mod load;
mod locations;
mod maintain;
mod mirror;
mod omissions;
mod out;
mod produce;
mod prune;
mod quotas;
mod ranges;
mod record_json;
mod registry;
mod restore;
mod retry;
mod rewind;
mod schema;
mod splits;
mod status;
mod subjects;
mod topics;
mod transactions;
mod user;
mod users;
mod verify;
mod wait;

use std::process::ExitCode;

use clap::{CommandFactory as _, FromArgMatches as _, Parser, Subcommand};
use logferry_common::brokers::Brokers;
use logferry_common::process::{raise_open_file_limit, refuse_arguments, run_to_exit};
use logferry_common::stderr::warn;
use logferry_common::{formats, sql};
use tokio::runtime::Builder;

use crate::failure::Outcome;
use crate::shutdown;
use crate::telemetry::{self, Lines};

/// A log broker that speaks Kafka's protocol, and a loader that publishes topics to HDFS exactly once.
#[derive(Debug, Parser)]
#[command(
    name = "logferry",
    version,
    propagate_version = true,
    after_help = "`logferry demo` shows a complete load. `logferry docs WORDS` searches the manual, and `logferry docs errors` lists the exit codes.",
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
    Export(export::Export),
    Fix(fix::Fix),
    Retry(retry::Retry),
    Verify(verify::Verify),
    Status(status::StatusCommand),
    Audit(audit::Audit),
    Wait(wait::Wait),
    History(history::History),
    Files(files::Files),
    Locations(locations::LocationsCommand),
    Schema(schema::Schema),
    Maintain(maintain::Maintain),
    Convert(convert::Convert),
    Restore(restore::Restore),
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
pub fn main() -> ExitCode {
    loader_dataset::failpoint::arm();
    // The whole help takes time to render, so only a command line that may print it is parsed again with it.
    let matches = Cli::command()
        .try_get_matches()
        .or_else(|_| help::by_task(examples::add_to(Cli::command())).try_get_matches());
    if let Some((_, command)) = matches.as_ref().ok().and_then(clap::ArgMatches::subcommand)
        && let Ok(Some(file)) = command.try_get_one::<std::path::PathBuf>("job")
    {
        loader_job::text::name_job_file(&file.to_string_lossy());
    }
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
            | Command::Export(_)
            | Command::Fix(_)
            | Command::Retry(_)
            | Command::Restore(_)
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

async fn run(command: Command) -> Outcome {
    shutdown::outlive_large_files()?;
    match command {
        Command::Demo(command) => command.run().await,
        Command::Broker(command) => command.run().await,
        Command::Registry(command) => command.run().await,
        Command::Init(command) => Box::pin(command.run()).await,
        Command::Check(command) => command.run().await,
        Command::Audit(command) => command.run().await,
        Command::Wait(command) => command.run().await,
        Command::History(command) => command.run().await,
        Command::Files(command) => command.run().await,
        Command::Locations(command) => command.run().await,
        Command::Schema(command) => command.run().await,
        Command::Splits(command) => command.run().await,
        Command::Load(command) => command.run().await,
        Command::Export(command) => command.run().await,
        Command::Fix(command) => command.run().await,
        Command::Retry(command) => command.run().await,
        Command::Verify(command) => command.run().await,
        Command::Status(command) => command.run().await,
        Command::Maintain(command) => command.run().await,
        Command::Convert(command) => command.run().await,
        Command::Restore(command) => Box::pin(command.run()).await,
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
