//! The client programs, which are fetched and built once and then cached.

use std::path::{Path, PathBuf};
use std::process::Command;

use test_support::Python;
use test_support::jars::{Jars, KAFKA_CLIENTS, KAFKA_STREAMS};

/// A client and its program in `clients/`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Client {
    Kcat,
    ConfluentKafka,
    Java,
    Franz,
    Sarama,
    Kafkajs,
    KafkaPython,
    Aiokafka,
}

pub(crate) const CLIENTS: [Client; 8] = [
    Client::Kcat,
    Client::ConfluentKafka,
    Client::Java,
    Client::Franz,
    Client::Sarama,
    Client::Kafkajs,
    Client::KafkaPython,
    Client::Aiokafka,
];

/// The franz-go package whose test suite we run.
pub(crate) const KGO: &str = "github.com/twmb/franz-go/pkg/kgo";

impl Client {
    /// The prefix of the client's output lines.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Kcat => "kcat",
            Self::ConfluentKafka => "confluent-kafka",
            Self::Java => "java",
            Self::Franz => "franz-go",
            Self::Sarama => "sarama",
            Self::Kafkajs => "kafkajs",
            Self::KafkaPython => "kafka-python",
            Self::Aiokafka => "aiokafka",
        }
    }

    /// The version as documented, and the text that a lock file must contain for it.
    pub(crate) const fn version(self) -> (&'static str, &'static str) {
        match self {
            Self::Kcat => ("Debian's, librdkafka 2.0 or newer", ""),
            Self::ConfluentKafka => ("2.16.2 (librdkafka 2.16)", "confluent-kafka==2.16.2"),
            Self::Java => ("kafka-clients 4.4.0", ""),
            Self::Franz => ("1.22.5", "franz-go v1.22.5"),
            Self::Sarama => ("1.62.0", "sarama v1.62.0"),
            Self::Kafkajs => ("2.2.4", "\"kafkajs\": \"2.2.4\""),
            Self::KafkaPython => ("3.0.13", "kafka-python==3.0.13"),
            Self::Aiokafka => ("0.15.0", "aiokafka==0.15.0"),
        }
    }

    /// Returns the client's command, which takes BROKERS and NAME. Fetches and builds it if necessary.
    pub(crate) fn command(self) -> Command {
        match self {
            Self::Kcat => Command::new(folder().join("kcat.sh")),
            Self::ConfluentKafka => python("confluent_kafka_smoke.py"),
            Self::KafkaPython => python("kafka_python_smoke.py"),
            Self::Aiokafka => python("aiokafka_smoke.py"),
            Self::Kafkajs => {
                let manifest = include_str!("clients/node/package.json");
                let lock = include_str!("clients/node/package-lock.json");
                let modules = test_support::node_modules("kafkajs", manifest, lock).unwrap();
                let mut command = Command::new("node");
                command.env("NODE_PATH", modules);
                command.arg(folder().join("node/kafkajs_smoke.js"));
                command
            }
            Self::Franz => Command::new(go_programs().join("franz")),
            Self::Sarama => Command::new(go_programs().join("sarama")),
            Self::Java => {
                let source = include_str!("clients/java/JavaSmoke.java");
                java(KAFKA_CLIENTS, "JavaSmoke", source, &[])
            }
        }
    }
}

/// The suite's executable and its working directory.
pub(crate) fn kgo() -> (PathBuf, PathBuf) {
    let program = go_programs().join("kgo.test");
    let sources = test_support::go_package_folder(&folder().join("go"), KGO).unwrap();
    (program, sources)
}

/// The program that runs many members of a group with this client.
pub(crate) fn members(client: Client) -> Command {
    if client == Client::Franz {
        Command::new(go_programs().join("members"))
    } else if client == Client::ConfluentKafka {
        python("members.py")
    } else {
        assert_eq!(client, Client::Java, "no such program");
        let source = include_str!("clients/java/Members.java");
        java(KAFKA_CLIENTS, "Members", source, &[])
    }
}

/// The application of Kafka Streams. It unpacks a native library into `temporary`, and a kill leaves that there.
pub(crate) fn word_count(temporary: &Path) -> Command {
    let options = [
        &format!("-Djava.io.tmpdir={}", temporary.display()),
        "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn",
    ];
    let source = include_str!("clients/java/WordCount.java");
    java(KAFKA_STREAMS, "WordCount", source, &options)
}

fn java(jars: Jars, class: &str, source: &str, options: &[&str]) -> Command {
    let jars = jars.fetch().unwrap();
    let file = format!("{class}.java");
    let classes = test_support::compile_java(class, &[(&file, source)], &jars).unwrap();
    let class_path = format!("{}:{}/*", classes.display(), jars.display());
    // Unlike the helpers, this JVM needs the native codecs, which unpack themselves.
    let mut command = test_support::java(256, &class_path);
    command.args(options).arg(class);
    command
}

fn go_programs() -> PathBuf {
    let programs = ["./franz", "./sarama", "./members"];
    test_support::go_build("go-clients", &folder().join("go"), &programs, &[KGO]).unwrap()
}

/// A program in `clients/python`.
pub(crate) fn python(program: &str) -> Command {
    let requirements = include_str!("clients/python/requirements.txt");
    let python = Python::with_requirements("python-clients", requirements).unwrap();
    let mut command = python.command();
    // Keep bytecode out of the source tree.
    command.arg("-B").arg(folder().join("python").join(program));
    command
}

fn folder() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/compat/clients")
}

#[test]
fn documented_versions_match_the_lock_files() {
    let locks = [
        include_str!("clients/python/requirements.txt"),
        include_str!("clients/node/package-lock.json"),
        include_str!("clients/go/go.mod"),
    ];
    for client in CLIENTS {
        let (_, pinned) = client.version();
        let found = locks.iter().any(|lock| lock.contains(pinned));
        assert!(found, "{}: no lock file has {pinned}", client.name());
    }
    assert_eq!(KAFKA_CLIENTS.version(), "4.4.0");
}
