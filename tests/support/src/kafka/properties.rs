//! The configuration file of one Kafka node.

use std::path::Path;

use super::KafkaOptions;

/// The place of a cluster's metadata.
pub(super) enum Controllers {
    /// The nodes themselves, as `controller.quorum.voters` lists them.
    Voters(String),
    /// The ZooKeeper at this address.
    ZooKeeper(String),
}

/// The ports are: client, controller, proxy upstream, proxy.
///
/// Time-based retention is off, so records with timestamps in 1970 are kept.
pub(super) fn properties(
    options: &KafkaOptions,
    folder: &Path,
    node: usize,
    [client, controller, behind_proxy, proxy]: [u16; 4],
    controllers: &Controllers,
) -> String {
    let replication = options.brokers.min(3);
    let (mut listener, mut advertised) = if options.proxied {
        (
            format!(",PROXIED://127.0.0.1:{behind_proxy}"),
            format!(",PROXIED://127.0.0.1:{proxy}"),
        )
    } else {
        (String::new(), String::new())
    };
    let host = options
        .krb5_conf
        .as_ref()
        .map_or("127.0.0.1", |_| "localhost");
    let mut protocols = String::new();
    for (name, port) in &options.listeners {
        let is_numbered = name.ends_with(|character: char| character.is_ascii_digit());
        let host = if is_numbered { "localhost" } else { host };
        listener.push_str(&format!(",{name}://127.0.0.1:{port}"));
        advertised.push_str(&format!(",{name}://{host}:{port}"));
        let protocol = name.trim_end_matches(|character: char| character.is_ascii_digit());
        protocols.push_str(&format!(",{name}:{protocol}"));
    }
    let role = match controllers {
        Controllers::Voters(voters) => {
            listener.insert_str(0, &format!(",CONTROLLER://127.0.0.1:{controller}"));
            format!(
                "process.roles=broker,controller\nnode.id={node}\ncontroller.quorum.voters={voters}\n\
                 controller.listener.names=CONTROLLER"
            )
        }
        Controllers::ZooKeeper(address) => format!(
            "broker.id={node}\nzookeeper.connect={address}\nzookeeper.connection.timeout.ms=60000"
        ),
    };
    let mut text = format!(
        "{role}\n\
         listeners=PLAINTEXT://127.0.0.1:{client}{listener}\n\
         advertised.listeners=PLAINTEXT://127.0.0.1:{client}{advertised}\n\
         inter.broker.listener.name=PLAINTEXT\n\
         listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,PROXIED:PLAINTEXT{protocols}\n\
         log.dirs={}/node{node}\n\
         offsets.topic.replication.factor={replication}\n\
         offsets.topic.num.partitions=4\n\
         transaction.state.log.replication.factor={replication}\n\
         transaction.state.log.num.partitions=4\n\
         transaction.state.log.min.isr=1\n\
         share.coordinator.state.topic.replication.factor={replication}\n\
         share.coordinator.state.topic.min.isr=1\n\
         auto.create.topics.enable=false\n\
         log.retention.ms=-1\n\
         group.initial.rebalance.delay.ms=0\n",
        folder.display()
    );
    for (key, value) in &options.properties {
        text.push_str(&format!("{key}={value}\n"));
    }
    text
}
