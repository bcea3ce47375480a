//! Apache Kafka with GSSAPI and OAUTHBEARER: the small commands, a load and a mirror.

use std::fs;
use std::path::Path;

use tempfile::TempDir;
use test_support::{Kafka, KafkaOptions, Kdc, wait_until};

use super::{PATIENCE, ROWS, is_refused, join_realm, load, loads, text};
use crate::harness::{Job, OurBroker, assert_success, events, files_below, logferry};

/// Unsigned tokens of `alice`, which Kafka's default validator takes. They end in 2100 and in 2001.
const TOKEN: &str = "eyJhbGciOiJub25lIn0.eyJzdWIiOiJhbGljZSIsImV4cCI6NDEwMjQ0NDgwMH0.";
const EXPIRED: &str = "eyJhbGciOiJub25lIn0.eyJzdWIiOiJhbGljZSIsImV4cCI6MTAwMDAwMDAwMH0.";

struct Secured {
    _kafka: Kafka,
    address: String,
    kdc: Kdc,
    folder: TempDir,
}

impl Secured {
    fn start() -> Self {
        let (kdc, port) = (
            Kdc::start().unwrap(),
            test_support::free_ports(1).unwrap()[0],
        );
        let kerberos = format!(
            "com.sun.security.auth.module.Krb5LoginModule required useKeyTab=true storeKey=true keyTab=\"{}\" \
             principal=\"kafka/localhost\";",
            kdc.keytab("kafka/localhost").display()
        );
        let oauth = "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required \
                     unsecuredLoginStringClaim_sub=\"broker\";";
        let properties = [
            ("sasl.enabled.mechanisms", "GSSAPI,OAUTHBEARER"),
            ("sasl.kerberos.service.name", "kafka"),
            (
                "listener.name.sasl_plaintext.gssapi.sasl.jaas.config",
                &kerberos,
            ),
            (
                "listener.name.sasl_plaintext.oauthbearer.sasl.jaas.config",
                oauth,
            ),
        ];
        let options = KafkaOptions {
            properties: properties
                .map(|(key, value)| (key.to_owned(), value.to_owned()))
                .into(),
            listeners: vec![("SASL_PLAINTEXT", port)],
            krb5_conf: Some(kdc.krb5_conf()),
            ..KafkaOptions::default()
        };
        Self {
            _kafka: Kafka::start(&options).unwrap(),
            address: format!("localhost:{port}"),
            kdc,
            folder: TempDir::new().unwrap(),
        }
    }

    fn write(&self, name: &str, content: &str) -> String {
        let file = self.folder.path().join(name);
        fs::write(&file, content).unwrap();
        text(&file).to_owned()
    }

    /// Runs a small command with these keys in `[sasl]`, and returns its output.
    fn run(&self, sasl: &str, arguments: &[&str]) -> String {
        let mut command = logferry();
        command.args(arguments).args(["--brokers", &self.address]);
        command.env(
            "LOGFERRY_CLIENT_CONFIG",
            self.write("client.toml", &format!("[sasl]\n{sasl}")),
        );
        let output = command
            .env("KRB5_CONFIG", self.kdc.krb5_conf())
            .output()
            .unwrap();
        assert_success(&output);
        String::from_utf8(output.stdout).unwrap()
    }

    fn job(&self, sasl: &str) -> Job {
        let mut job = Job::new(&self.address, "t", &format!("[source.sasl]\n{sasl}"));
        join_realm(&mut job, &self.kdc);
        job
    }

    /// Mirrors the topic into our broker, whose environment names the realm.
    fn mirror(&self, sasl: &str) {
        let sasl = sasl.trim().replace('\n', ",").replace('\'', "\"");
        let mirror = format!(
            "[{{brokers=[\"{}\"],topics=[\"t\"],sasl={{{sasl}}}}}]",
            self.address
        );
        let realm = self.kdc.krb5_conf();
        let target =
            OurBroker::start_with(&[("LOGFERRY__MIRROR", &mirror), ("KRB5_CONFIG", text(&realm))]);
        let is_copied = || {
            let read = logferry()
                .args(["cat", "t", "--brokers", &target.address])
                .output()
                .unwrap();
            String::from_utf8_lossy(&read.stdout).lines().count() as u64 == ROWS
        };
        assert!(wait_until(PATIENCE, is_copied).is_ok(), "{}", target.log());
    }
}

#[test]
fn every_client_logs_in_to_kafka_by_gssapi_and_oauthbearer() {
    let secured = Secured::start();
    let by_keytab = format!(
        "mechanism = 'GSSAPI'\nkeytab = '{}'\n",
        secured.kdc.keytab("alice").display()
    );
    let by_file = format!(
        "mechanism = 'OAUTHBEARER'\ntoken_file = '{}'\n",
        secured.write("token", TOKEN)
    );
    let by_command = format!("mechanism = 'OAUTHBEARER'\ntoken_command = ['echo', '{TOKEN}']\n");
    secured.run(&by_keytab, &["topics", "create", "t", "--partitions", "2"]);
    let records = secured.write("events", &events(0, ROWS, 500).join("\n"));
    secured.run(&by_keytab, &["produce", "t", "--file", &records]);
    for sasl in [&by_keytab, &by_file, &by_command] {
        assert_eq!(
            secured.run(sasl, &["cat", "t"]).lines().count() as u64,
            ROWS
        );
        let job = secured.job(sasl);
        job.prints("load", &["--create", "--plan-only"]);
        for file in files_below(Path::new(&job.dataset)) {
            assert!(
                !fs::read_to_string(&file).unwrap().contains(TOKEN),
                "{}",
                file.display()
            );
        }
        loads(&job);
        secured.mirror(sasl);
    }

    let mut by_ticket = secured.job("mechanism = 'GSSAPI'\n");
    is_refused(&by_ticket, 69, &["there is no Kerberos ticket", "kinit"]);
    by_ticket.set("KRB5CCNAME", &secured.kdc.kinit("alice").unwrap());
    loads(&by_ticket);
    for (more, code, thing) in [
        ("principal = 'bob'", 2, "no key of bob"),
        ("service_name = 'kafak'", 69, "kafak/localhost"),
        (
            "service_name = 'hive'",
            69,
            "rejected authentication of alice@LOGFERRY.TEST",
        ),
    ] {
        is_refused(&secured.job(&format!("{by_keytab}{more}")), code, &[thing]);
    }
    secured.write("token", EXPIRED);
    is_refused(&secured.job(&by_file), 69, &["invalid_token", "expiry"]);
    is_refused(
        &secured.job(&by_command.replace("echo", "false")),
        2,
        &["sasl.token_command failed"],
    );
    let in_one_string = secured.job(&format!(
        "mechanism = 'OAUTHBEARER'\ntoken_command = 'echo {TOKEN}'\n"
    ));
    let refused = load(&in_one_string).expect(2);
    refused.says(&["token_command"]);
    assert!(!refused.stderr.contains(TOKEN), "{}", refused.stderr);
}
