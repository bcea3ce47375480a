//! `logferry broker`

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::PathBuf;

use broker_client::ClientConfig;
use broker_registry::server::Server;
use broker_server::{Broker, ClusterError, Listeners};
use clap::{Args, Subcommand};
use loader_pipeline::error::Exit;
use tokio_util::sync::CancellationToken;

use super::registry::{bind, secured};
use super::topics::topic_name;
use super::user::UserCommand;
use crate::config::{self, BrokerFlags, EmbeddedRegistryConfig};
use crate::failure::{Failure, Outcome};
use crate::mirrors::run_in_broker;
use crate::shutdown::{self, Hangups};
use crate::supervisor::Supervisor;

const AFTER_HELP: &str = "\
Environment:
  LOGFERRY__BROKER__KEY  any key of [broker], such as LOGFERRY__BROKER__RETENTION_AGE=7d
  LOGFERRY_LOG           filter of the log on standard error [default: info,broker_client=error], such as warn

`logferry docs broker` describes all keys, `logferry docs loading` the log.";

/// Run a broker that Kafka clients can use, alone or in a cluster.
///
/// The broker needs no configuration file. Flags override environment variables, which override the file,
/// which overrides the defaults.
#[derive(Debug, Args)]
#[command(after_help = AFTER_HELP, args_conflicts_with_subcommands = true)]
pub(super) struct BrokerCommand {
    #[command(subcommand)]
    what: Option<BrokerSubcommand>,
    /// Configuration file with the tables `[broker]`, `[registry]` and `[[mirror]]` [default: none].
    #[arg(long)]
    config: Option<PathBuf>,
    /// Directory of the logs, instead of `broker.data_dir` [default: logferry-data] [env: `LOGFERRY__BROKER__DATA_DIR`].
    #[arg(long)]
    data_dir: Option<PathBuf>,
    /// Address to listen on, instead of `broker.listen` [default: 127.0.0.1:9092] [env: `LOGFERRY__BROKER__LISTEN`].
    #[arg(long, value_name = "HOST:PORT")]
    listen: Option<String>,
}

#[derive(Debug, Subcommand)]
enum BrokerSubcommand {
    User(UserCommand),
}

impl BrokerCommand {
    pub(super) async fn run(self) -> Outcome {
        if let Some(BrokerSubcommand::User(command)) = &self.what {
            return command.run();
        }
        let flags = BrokerFlags {
            data_dir: self.data_dir,
            listen: self.listen,
        };
        let config = config::read_broker_process(self.config.as_deref(), flags)?;
        let stop = shutdown::on_signal()?;
        let hangups = Hangups::listen()?;
        let supervisor = Supervisor::from_environment()?;
        serve(config, &supervisor, hangups, stop).await?;
        Ok(None)
    }
}

/// Runs the broker until `stop`, and notifies the supervisor when it is ready and when it stops. SIGHUP
/// reloads certificates and users.
async fn serve(
    config: config::BrokerProcess,
    supervisor: &Supervisor,
    mut hangups: Hangups,
    stop: CancellationToken,
) -> Result<(), Failure> {
    let config::BrokerProcess {
        broker: config,
        mirror: mirrors,
        registry,
    } = config;
    let listeners = Listeners::open(&config).await.map_err(broker_failure)?;
    let address = listeners.local_addr()?;
    let registry = match registry {
        Some(section) => Some((bind(&section, &config).await?, section)),
        None => None,
    };

    let broker = Broker::new(config).map_err(broker_failure)?;
    let registry = registry.map(|(server, table)| (secured(server, &table, &broker), table));
    let mut readiness = broker.readiness();
    let mut ready_for_registry = broker.readiness();
    let reloader = broker.reloader();
    let reloading = async {
        loop {
            hangups.next().await;
            reloader.reload();
        }
    };
    let notifying = async {
        tokio::select! {
            () = stop.cancelled() => {}
            ready = readiness.wait_for(|ready| *ready) => if ready.is_ok() {
                supervisor.tell("READY=1");
            }
        }
        stop.cancelled().await;
        supervisor.tell("STOPPING=1");
        std::future::pending::<()>().await;
    };
    let stop_mirrors = stop.child_token();
    let mirroring = run_in_broker(mirrors, broker.mirror_targets(), stop_mirrors.clone());
    let serving = async {
        let served = broker.serve(listeners, stop.clone()).await;
        stop_mirrors.cancel();
        served
    };
    let registering = async {
        let Some((server, section)) = registry else {
            return Ok(());
        };
        // A member of a cluster knows its ACLs only when it is ready.
        let is_ready = async { ready_for_registry.wait_for(|ready| *ready).await.is_ok() };
        if stop_mirrors.run_until_cancelled(is_ready).await != Some(true) {
            return Ok(());
        }
        // A broker without the registry that its file asks for would fail its producers one by one.
        let served = Box::pin(serve_registry(
            server,
            section,
            address,
            stop_mirrors.clone(),
        ))
        .await;
        served.inspect_err(|_| stop.cancel())
    };
    let serving = async {
        let (served, (), registered) = tokio::join!(serving, mirroring, registering);
        served.map_err(broker_failure).and(registered)
    };
    tokio::select! {
        served = serving => served,
        () = notifying => Ok(()),
        () = reloading => Ok(()),
    }
}

/// Runs the registry as a client of the broker at `address`.
async fn serve_registry(
    server: Server,
    registry: EmbeddedRegistryConfig,
    mut address: SocketAddr,
    stop: CancellationToken,
) -> Result<(), Failure> {
    match address {
        SocketAddr::V4(_) if address.ip().is_unspecified() => {
            address.set_ip(Ipv4Addr::LOCALHOST.into());
        }
        SocketAddr::V6(_) if address.ip().is_unspecified() => {
            address.set_ip(Ipv6Addr::LOCALHOST.into());
        }
        _ => {}
    }
    let EmbeddedRegistryConfig {
        topic,
        mut brokers,
        tls,
        sasl,
        ..
    } = registry;
    if brokers.is_empty() {
        brokers.push(address.to_string());
    }
    let client = ClientConfig {
        bootstrap: brokers,
        tls,
        sasl,
        ..ClientConfig::default()
    };
    Ok(server.serve(client, topic_name(&topic)?, stop).await?)
}

/// Converts a broker's error into a failure of the command.
pub(super) fn broker_failure(error: broker_server::Error) -> Failure {
    let remedy = error.remedy();
    let exit = match error.kind() {
        broker_server::ErrorKind::Caller => Exit::Usage,
        broker_server::ErrorKind::Fatal | broker_server::ErrorKind::Retriable => match error {
            broker_server::Error::Listen { .. }
            | broker_server::Error::Cluster(ClusterError::Unreachable(_)) => Exit::Unavailable,
            _ => Exit::Failed,
        },
    };
    let failure = Failure::new(exit, error);
    match remedy {
        Some(remedy) => failure.try_this(remedy),
        None => failure,
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::time::Duration;

    use broker_client::{Client, ClientConfig, Mechanism, Secret};
    use broker_server::{BrokerConfig, SaslConfig, SecurityProtocol, user_line};
    use rustix::process::{Signal, getpid, kill_process};
    use tokio::net::UnixDatagram;
    use tokio::time::timeout;

    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn systemd_hears_when_the_broker_is_ready_and_when_it_stops() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("notify");
        let socket = UnixDatagram::bind(&path).unwrap();
        let supervisor = Supervisor::at(path.as_os_str()).unwrap();
        let mut config = BrokerConfig::default();
        config.listen = "127.0.0.1:0".to_owned();
        config.data_dir = folder.path().join("data");
        let stop = CancellationToken::new();
        let serving = serve(
            config::BrokerProcess {
                broker: config,
                ..config::BrokerProcess::default()
            },
            &supervisor,
            Hangups::listen().unwrap(),
            stop.clone(),
        );
        let listening = async {
            let mut bytes = [0; 64];
            let ready = socket.recv(&mut bytes).await.unwrap();
            assert_eq!(&bytes[..ready], b"READY=1");
            stop.cancel();
            let stopping = socket.recv(&mut bytes).await.unwrap();
            assert_eq!(&bytes[..stopping], b"STOPPING=1");
        };
        let both = async { tokio::join!(serving, listening) };
        let (served, ()) = timeout(Duration::from_secs(20), Box::pin(both))
            .await
            .unwrap();
        assert!(served.is_ok());
    }

    /// Adds the line that `logferry broker user` prints.
    fn add_user(users_file: &Path, name: &str, mechanism: Mechanism) {
        let line = user_line(name, mechanism, 4096, &Secret::new(name)).unwrap();
        let before = std::fs::read_to_string(users_file).unwrap_or_default();
        std::fs::write(users_file, format!("{before}{line}\n")).unwrap();
    }

    async fn can_authenticate(address: &str, name: &str, mechanism: Mechanism) -> bool {
        let config = ClientConfig {
            sasl: Some(broker_client::SaslConfig {
                username: name.to_owned(),
                password: Some(Secret::new(name)),
                ..broker_client::SaslConfig::new(mechanism)
            }),
            retry_deadline: Duration::from_secs(1),
            ..ClientConfig::new(address)
        };
        Client::connect(config).await.is_ok()
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_user_created_by_the_tool_authenticates_after_sighup_reloads_the_file() {
        let folder = tempfile::tempdir().unwrap();
        let users_file = folder.path().join("users");
        let mechanism = Mechanism::ScramSha256;
        add_user(&users_file, "first", mechanism);
        add_user(&users_file, "first", Mechanism::ScramSha512);
        let port = test_support::free_ports(1).unwrap()[0];
        let address = format!("127.0.0.1:{port}");
        let mut config = BrokerConfig::default();
        config.listen = address.clone();
        config.protocol = SecurityProtocol::SaslPlaintext;
        config.sasl = Some(SaslConfig {
            users_file: Some(users_file.clone()),
            ..SaslConfig::default()
        });
        config.reload_interval = Duration::from_secs(3600);
        config.data_dir = folder.path().join("data");
        let stop = CancellationToken::new();
        let supervisor = Supervisor::at("/nonexistent".as_ref()).unwrap();
        let serving = serve(
            config::BrokerProcess {
                broker: config,
                ..config::BrokerProcess::default()
            },
            &supervisor,
            Hangups::listen().unwrap(),
            stop.clone(),
        );
        let using = async {
            while !can_authenticate(&address, "first", mechanism).await {}
            assert!(can_authenticate(&address, "first", Mechanism::ScramSha512).await);
            add_user(&users_file, "second", mechanism);
            assert!(!can_authenticate(&address, "second", mechanism).await);
            kill_process(getpid(), Signal::HUP).unwrap();
            while !can_authenticate(&address, "second", mechanism).await {}
            stop.cancel();
        };
        let both = Box::pin(async { tokio::join!(serving, using) });
        let (served, ()) = timeout(Duration::from_secs(60), both).await.unwrap();
        assert!(served.is_ok());
    }
}
