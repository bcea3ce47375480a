//! Stores of certificates and keys at our own broker and its clients, and the mistakes in files of properties.

use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use tempfile::TempDir;
use test_support::{Authority, wait_until};

use crate::harness::{Loaded, OurBroker, assert_success, logferry};

/// The files of `key_stores.sh`. Every secret among them has `s3cret` in it.
pub(super) struct Stores {
    pub(super) folder: PathBuf,
    _dir: TempDir,
}

impl Stores {
    pub(super) fn new() -> Self {
        let dir = TempDir::new().unwrap();
        let folder = dir.path().to_owned();
        assert_success(
            &Command::new("bash")
                .args(["-c", include_str!("key_stores.sh")])
                .current_dir(&folder)
                .output()
                .unwrap(),
        );
        Self { folder, _dir: dir }
    }

    pub(super) fn path(&self, name: &str) -> String {
        self.folder.join(name).display().to_string()
    }

    pub(super) fn write(&self, name: &str, content: impl AsRef<[u8]>) -> String {
        fs::write(self.folder.join(name), content).unwrap();
        self.path(name)
    }
}

/// Returns a broker that demands certificates, and the port on which it does.
fn start_broker(stores: &Stores) -> (OurBroker, u16) {
    let server = stores.write("server.properties", "ssl.keystore.location=broker.jks\nssl.keystore.password=store-s3cret\nssl.key.password=key-s3cret");
    let tls = format!(
        "{{certificate_file={server:?},key_file={server:?},client_ca_file={:?},client_auth=\"required\"}}",
        stores.path("trust.jks")
    );
    let port = test_support::free_ports(1).unwrap()[0];
    let listeners = format!(
        r#"[{{name="SSL",listen="127.0.0.1:{port}",advertised="localhost:{port}",protocol="ssl"}}]"#
    );
    let broker = OurBroker::start_with(&[
        ("LOGFERRY__BROKER__TLS", &tls),
        ("LOGFERRY__BROKER__LISTENERS", &listeners),
        ("LOGFERRY__BROKER__RELOAD_INTERVAL", "1s"),
    ]);
    (broker, port)
}

#[test]
fn stores_serve_broker_and_client_are_reloaded_and_their_faults_are_named() {
    let stores = Stores::new();
    let (_broker, port) = start_broker(&stores);
    let usual = "security.protocol = SSL \nssl.truststore.location: trust.jks\nssl.keystore.location=alice.p12\nssl.keystore.password=store-s3cret\nlinger.ms=5\n";
    let with_file = |content: &[u8]| {
        let arguments = [
            "topics",
            "--bootstrap-server",
            &format!("SSL://localhost:{port}"),
            "--client-config",
            &stores.write("client", content),
        ];
        let listed = Loaded::from(
            logferry()
                .args(arguments)
                .env("LOGFERRY_LOG", "debug")
                .output()
                .unwrap(),
        );
        assert!(!listed.stderr.contains("s3cret"), "{listed:?}");
        listed
    };
    let with = |lines: &str| with_file(format!("{usual}{lines}").as_bytes());

    let from_windows = format!("\u{feff}{}", usual.replace('\n', "\r\n"));
    with_file(from_windows.as_bytes()).expect(0);
    with_file(&Vec::from_iter(
        from_windows.encode_utf16().flat_map(u16::to_le_bytes),
    ))
    .expect(0);
    with("ssl.cipher.suites=A\nconsumer.sasl.mechanism=PLAIN")
        .expect(0)
        .warns(&["no effect: consumer.sasl.mechanism", "ssl.cipher.suites"]);
    stores.write(
        "cut.jks",
        &fs::read(stores.path("alice.jks")).unwrap()[..300],
    );
    for (lines, cause) in [
        (
            "ssl.keystore.password=other-s3cret",
            "alice.p12: its password is wrong",
        ),
        (
            "ssl.truststore.password=other-s3cret",
            "trust.jks: its password is wrong",
        ),
        ("ssl.truststore.location=trust.p12", "it needs a password"),
        (
            "ssl.keystore.location=both.p12",
            r#"the keys ["alice", "broker"]"#,
        ),
        ("security.protocol=PLAINTEXT", "needs `tls`"),
        ("ssl.keystore.location=cut.jks", "damaged"),
        ("sasl.mechanism=AWS_MSK_IAM", "token_command"),
        ("ssl.keystore.location=a.jks", "neither beside it"),
        (
            "security.protocol=SASL_SSL\nsasl.password=s3cret",
            "no sasl.mechanism",
        ),
        (
            "sasl.jaas.config=M required password=\"s3cret\"",
            "sasl.jaas.config must be",
        ),
    ] {
        with(lines).expect(2).says(&[cause]);
    }

    fs::copy(stores.path("alice.jks"), stores.path("broker.jks")).unwrap();
    wait_until(Duration::from_secs(60), || {
        with("").stderr.contains("does not match its host name")
    })
    .unwrap();
    with("ssl.endpoint.identification.algorithm=").expect(0);
    let other = Authority::new(&stores.folder, "other").unwrap().ca_file();
    with(&format!(
        "ssl.endpoint.identification.algorithm=\nssl.truststore.location={}",
        other.display()
    ))
    .says(&["not signed by a trusted CA"]);
}
