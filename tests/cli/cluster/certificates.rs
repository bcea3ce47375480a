//! Certificates as people make them: who is trusted, and under which name.

mod recipes;
mod subjects;

use std::path::{Path, PathBuf};
use std::process::Output;

use test_support::{Kafka, KafkaOptions, Process, compile_java_strictly, free_ports, java};

use self::recipes::{RECIPES, Recipe};
use super::{Site, listener, printed, start};
use crate::{ends, logferry, write};

const SOURCES: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/tests/cli/cluster/certificates"
);

/// The folders of the recipes that the two ends of a connection have used. Each end trusts the other's `trust.pem`.
#[derive(Clone, Copy)]
struct Ends<'a> {
    server: &'a Path,
    client: &'a Path,
}

/// A broker that demands a certificate on its second listener.
struct SecuredBroker {
    site: Site,
    address: String,
    _process: Process,
}

/// Returns the settings of one end in a file of properties.
fn properties(own: &Path, peer: &Path) -> [(&'static str, String); 4] {
    let read = |name| std::fs::read_to_string(own.join(name)).unwrap();
    let store = write(own, "store.pem", read("own.key") + &read("own.pem"));
    [
        ("ssl.keystore.type", "PEM".to_owned()),
        ("ssl.keystore.location", store),
        ("ssl.truststore.type", "PEM".to_owned()),
        (
            "ssl.truststore.location",
            peer.join("trust.pem").display().to_string(),
        ),
    ]
}

impl Ends<'_> {
    fn start_broker(self, more: &str) -> SecuredBroker {
        let site = Site::new(1);
        let (address, listener) = listener("ssl");
        let settings = format!(
            "{listener}[broker.tls]\nclient_auth = 'required'\ncertificate_file = '{0}/own.pem'\nkey_file = '{0}/own.key'\n\
             client_ca_file = '{1}/trust.pem'\n{more}",
            self.server.display(),
            self.client.display()
        );
        let process = start(&site.file(1, &settings));
        site.wait_for(|| site.run("topics").status.success());
        SecuredBroker {
            site,
            address,
            _process: process,
        }
    }

    /// Writes the client's properties, and returns their path.
    fn client_file(self, address: &str) -> String {
        let settings =
            properties(self.client, self.server).map(|(key, value)| format!("{key}={value}\n"));
        let text = format!(
            "bootstrap.servers={address}\nsecurity.protocol=SSL\n{}",
            settings.concat()
        );
        write(self.client, &format!("{address}.properties"), text)
    }

    fn run(self, address: &str, arguments: &[&str]) -> Output {
        let file = self.client_file(address);
        logferry()
            .args(arguments)
            .args(["--client-config", &file])
            .output()
            .unwrap()
    }
}

fn recipe(name: &str) -> &'static Recipe {
    RECIPES.iter().find(|recipe| recipe.name == name).unwrap()
}

#[test]
fn each_recipe_is_accepted_or_refused_with_its_cause() {
    let dir = tempfile::tempdir().unwrap();
    let usual = recipe("usual").make(dir.path());
    for recipe in RECIPES
        .iter()
        .filter(|recipe| !recipe.needs_java() && recipe.name != "usual")
    {
        let own = recipe.make(dir.path());

        // The client verifies first, so one connection shows both roles unless the client refuses.
        let both = Ends {
            server: &own,
            client: &own,
        };
        let mut broker = both.start_broker("");
        let mut listed = both.run(&broker.address, &["topics"]);
        if let Some(cause) = recipe.as_server {
            ends(&listed, 69, &[cause]);
            let as_client = Ends {
                server: &usual,
                client: &own,
            };
            broker = as_client.start_broker("");
            listed = as_client.run(&broker.address, &["topics"]);
        }

        assert_eq!(
            listed.status.success(),
            recipe.as_client.is_none(),
            "{}: {listed:?}",
            recipe.name
        );
        if let Some(cause) = recipe.as_client {
            ends(&listed, 69, &["client certificate"]);
            broker.site.logs_line(&["a client was refused", cause]);
        }
    }
}

#[test]
fn an_acl_may_spell_a_subject_as_java_does_or_as_earlier_releases_did() {
    const OF_JAVA: &str = "User:1.2.840.113549.1.9.1=#160d61406578616d706c652e636f6d,CN=localhost,O=Example\\,Inc.,C=US";
    const RELEASED: &str = "User:EMAIL=a@example.com,CN=localhost,O=Example\\,Inc.,C=US";
    let dir = tempfile::tempdir().unwrap();
    let script =
        "ca; sign own /C=US/O=Example,Inc./CN=localhost/emailAddress=a@example.com ca $SAN";
    let own = Recipe {
        script,
        ..*recipe("usual")
    }
    .make(dir.path());
    let both = Ends {
        server: &own,
        client: &own,
    };
    let broker =
        both.start_broker("[broker.acls]\nenabled = true\nsuper_users = ['User:ANONYMOUS']");

    for (topic, allowed, denied) in [
        ("denied-as-in-java", "User:*", Some(OF_JAVA)),
        ("denied-as-released", OF_JAVA, Some(RELEASED)),
        ("allowed-as-in-java", OF_JAVA, None),
        ("allowed-as-released", RELEASED, None),
    ] {
        let add = |more: String| {
            broker.site.ok(&format!(
                "acls add --operation Read --topic {topic} --execute --principal {more}"
            ))
        };
        broker.site.ok(&format!("topics create {topic}"));
        broker.site.send(topic, 0..1);
        add(allowed.to_owned());
        if let Some(denied) = denied {
            add(format!("{denied} --deny"));
        }

        let read = both.run(&broker.address, &["cat", topic]);
        assert_eq!(read.status.success(), denied.is_none(), "{topic}: {read:?}");
    }

    // An operator copies the principal from a message.
    ends(&both.run(&broker.address, &["acls", "list"]), 2, &[OF_JAVA]);
    broker
        .site
        .logs_line(&["denied", OF_JAVA.trim_start_matches("User:")]);
}

/// Starts Kafka with one listener for each pair of ends, and returns their addresses too.
fn start_kafka(pairs: &[Ends<'_>]) -> (Kafka, Vec<String>) {
    let ports = free_ports(pairs.len()).unwrap();
    let mut options = KafkaOptions::default();
    for (number, (pair, port)) in pairs.iter().zip(&ports).enumerate() {
        options
            .listeners
            .push((format!("SSL{number}").leak(), *port));
        let settings = properties(pair.server, pair.client)
            .into_iter()
            .chain([("ssl.client.auth", "required".to_owned())]);
        options.properties.extend(
            settings.map(|(key, value)| (format!("listener.name.ssl{number}.{key}"), value)),
        );
    }
    let addresses = ports
        .iter()
        .map(|port| format!("localhost:{port}"))
        .collect();
    (Kafka::start(&options).unwrap(), addresses)
}

/// Returns the verdict of Kafka's Java client for each file of properties.
fn connect_with_java(kafka: &Kafka, files: &[String]) -> Vec<String> {
    let classes =
        compile_java_strictly(&Path::new(SOURCES).join("Handshakes.java"), kafka.jars()).unwrap();
    let class_path = format!("{}:{}/*", classes.path().display(), kafka.jars().display());
    let output = java(256, &class_path)
        .arg("Handshakes")
        .args(files)
        .output()
        .unwrap();
    let is_verdict = |line: &&str| *line == "accepted" || line.starts_with("org.apache.kafka.");
    let verdicts = Vec::from_iter(
        printed(&output)
            .lines()
            .filter(is_verdict)
            .map(str::to_owned),
    );
    assert_eq!(verdicts.len(), files.len(), "{output:?}");
    verdicts
}

#[test]
#[ignore = "We trust the certificates that Apache Kafka and its Java client trust. Run: tests/long certificates"]
fn long_certificates_get_the_verdicts_of_kafka() {
    let dir = tempfile::tempdir().unwrap();
    let folders: Vec<PathBuf> = RECIPES
        .iter()
        .map(|recipe| recipe.make(dir.path()))
        .collect();
    let usual = dir.path().join("usual");
    let pairs = Vec::from_iter(folders.iter().flat_map(|own| {
        [
            Ends {
                server: own,
                client: &usual,
            },
            Ends {
                server: &usual,
                client: own,
            },
        ]
    }));
    let (kafka, at_kafka) = start_kafka(&pairs);
    let ours = Vec::from_iter(pairs.iter().map(|pair| pair.start_broker("")));

    let files_for_kafka = Vec::from_iter(
        pairs
            .iter()
            .zip(&at_kafka)
            .map(|(pair, address)| pair.client_file(address)),
    );
    let files_for_ours = Vec::from_iter(
        pairs
            .iter()
            .zip(&ours)
            .map(|(pair, broker)| pair.client_file(&broker.address)),
    );
    let java_at_kafka = connect_with_java(&kafka, &files_for_kafka);
    let java_at_ours = connect_with_java(&kafka, &files_for_ours);

    for (number, pair) in pairs.iter().enumerate() {
        let recipe = &RECIPES[number / 2];
        let is_server = number % 2 == 0;
        let of_kafka = java_at_kafka[number] == "accepted";
        let at_ours = java_at_ours[number] == "accepted";
        let of_our_client = pair.run(&at_kafka[number], &["topics"]).status.success();
        let role = if is_server { "server" } else { "client" };
        let line = format!(
            "{} as {role}: Kafka alone {of_kafka}, with our broker {at_ours}, with our client {of_our_client}",
            recipe.name
        );
        println!("{line} {}", recipe.difference.unwrap_or_default());

        // Our side either judges the certificate, or only presents it to Java.
        let (judged, presented) = if is_server {
            (of_our_client, at_ours)
        } else {
            (at_ours, of_our_client)
        };
        assert_eq!(judged, of_kafka && recipe.difference.is_none(), "{line}");
        assert!(presented || !of_kafka, "{line}");
        if is_server && recipe.difference.is_some() {
            assert!(of_kafka, "{line}: {}", java_at_kafka[number]);
        }
    }
}
