//! Brokers that enforce ACLs. They know the super user `admin` and the plain user `alice`.

use std::fs;
use std::net::TcpStream;
use std::process::Command;

use test_support::{Kafka, KafkaOptions, Process, Scratch, free_ports};

use super::PATIENCE;

/// A broker with a `SASL_PLAINTEXT` listener. Each password is the user's name and `-secret`.
pub(super) struct Secured {
    pub(super) address: String,
    server: Server,
    // Declared after the server so that it is dropped last.
    folder: Scratch,
}

enum Server {
    Ours(Process),
    ApacheKafka(Box<Kafka>),
}

impl Secured {
    /// Starts our broker. `everyone` is `allow.everyone.if.no.acl.found`.
    pub(super) fn ours(everyone: bool) -> Self {
        let folder = Scratch::new("logferry-secured-").unwrap();
        let address = format!("127.0.0.1:{}", free_ports(1).unwrap()[0]);
        let settings = format!(
            "[broker]\nlisten = '{address}'\nprotocol = 'sasl_plaintext'\ndata_dir = '{}'\n\
             auto_create_topics = true\nmax_partitions = 20000\n\
             [broker.sasl]\nmechanisms = ['PLAIN', 'SCRAM-SHA-256', 'SCRAM-SHA-512']\n\
             users = {{ admin = 'admin-secret', alice = 'alice-secret' }}\n\
             [broker.acls]\nenabled = true\nsuper_users = ['User:admin']\n\
             allow_everyone_if_no_acl_found = {everyone}\n",
            folder.path().join("data").display(),
        );
        let file = folder.path().join("broker.toml");
        fs::write(&file, settings).unwrap();
        let binary = std::env::var_os("LOGFERRY_TEST_BINARY");
        let mut command =
            Command::new(binary.unwrap_or_else(|| env!("CARGO_BIN_EXE_logferry").into()));
        command.args(["broker", "--config"]).arg(file);
        let process = Process::start("broker", &command, &folder.path().join("log")).unwrap();
        folder.used_by(&process).unwrap();
        let listens = |_: &Process| Ok(TcpStream::connect(&address).is_ok());
        process.wait_ready(PATIENCE, listens).unwrap();
        Self {
            address,
            server: Server::Ours(process),
            folder,
        }
    }

    /// Starts Apache Kafka with its `StandardAuthorizer`.
    pub(super) fn apache_kafka(everyone: bool) -> Self {
        let port = free_ports(1).unwrap()[0];
        let users = "user_admin=\"admin-secret\" user_alice=\"alice-secret\"";
        let scram = format!("{SCRAM} required;");
        let properties = [
            (
                "authorizer.class.name",
                "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            ),
            // The broker is anonymous to itself and to its controller.
            ("super.users", "User:admin;User:ANONYMOUS"),
            ("allow.everyone.if.no.acl.found", &everyone.to_string()),
            ("auto.create.topics.enable", "true"),
            ("controller.quorum.append.linger.ms", "0"),
            (
                "sasl.enabled.mechanisms",
                "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512",
            ),
            (&jaas_key("plain"), &format!("{PLAIN} required {users};")),
            (&jaas_key("scram-sha-256"), &scram),
            (&jaas_key("scram-sha-512"), &scram),
        ]
        .map(|(key, value)| (key.to_owned(), value.to_owned()));
        let kafka = Kafka::start(&KafkaOptions {
            listeners: vec![("SASL_PLAINTEXT", port)],
            properties: properties.into(),
            ..KafkaOptions::default()
        });
        Self {
            address: format!("127.0.0.1:{port}"),
            server: Server::ApacheKafka(Box::new(kafka.unwrap())),
            folder: Scratch::new("logferry-secured-").unwrap(),
        }
    }

    /// Returns Apache Kafka's other listener, whose anonymous clients are super users.
    pub(super) fn plaintext_address(&self) -> Option<&str> {
        match &self.server {
            Server::Ours(_) => None,
            Server::ApacheKafka(kafka) => Some(kafka.bootstrap()),
        }
    }

    /// Writes the properties with which a Java client logs in, and returns the file's path.
    pub(super) fn login(&self, user: &str, mechanism: &str, password: &str) -> String {
        let module = if mechanism == "PLAIN" { PLAIN } else { SCRAM };
        let text = format!(
            "security.protocol=SASL_PLAINTEXT\nsasl.mechanism={mechanism}\n\
             sasl.jaas.config={module} required username=\"{user}\" password=\"{password}\";\n"
        );
        let file = self
            .folder
            .path()
            .join(format!("{user}-{mechanism}-{password}"));
        fs::write(&file, text).unwrap();
        file.display().to_string()
    }

    /// The tail of our broker's log, for failure messages. Kafka's log is omitted.
    pub(super) fn log(&self) -> String {
        match &self.server {
            Server::Ours(process) => test_support::process::tail(&process.output().unwrap(), 15),
            Server::ApacheKafka(_) => String::new(),
        }
    }
}

const PLAIN: &str = "org.apache.kafka.common.security.plain.PlainLoginModule";
const SCRAM: &str = "org.apache.kafka.common.security.scram.ScramLoginModule";

fn jaas_key(mechanism: &str) -> String {
    format!("listener.name.sasl_plaintext.{mechanism}.sasl.jaas.config")
}
