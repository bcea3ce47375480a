//! The files with which Kafka's own clients read from Apache Kafka also serve `cat`, `init`, `load` and `mirror`.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use test_support::{HttpProxy, Kafka, KafkaOptions, Kdc, Process, wait_until};

use super::key_stores::Stores;
use crate::harness::{OurBroker, assert_success, events, files_below, logferry, produce};

fn start_kafka(stores: &Stores, kdc: &Kdc, ports: &[u16]) -> Kafka {
    let module = |name: &str| {
        format!(
            "org.apache.kafka.common.security.{name}LoginModule required unsecuredLoginStringClaim_sub=b;"
        )
    };
    let kerberos = format!(
        "com.sun.security.auth.module.Krb5LoginModule required useKeyTab=true storeKey=true keyTab=\"{}\" principal=\"kafka/localhost\";",
        kdc.keytab("kafka/localhost").display()
    );
    let keys = format!("file:{}", stores.path("keys.json"));
    let properties = [
        (
            "listener.name.sasl_ssl.oauthbearer.sasl.server.callback.handler.class",
            "org.apache.kafka.common.security.oauthbearer.OAuthBearerValidatorCallbackHandler",
        ),
        ("sasl.oauthbearer.jwks.endpoint.url", &*keys),
        ("sasl.oauthbearer.expected.audience", "kafka"),
        ("sasl.oauthbearer.expected.issuer", "test"),
        ("ssl.keystore.location", &*stores.path("broker.pfx")),
        ("ssl.keystore.password", "store-s3cret"),
        ("ssl.truststore.location", &stores.path("trust.jks")),
        ("ssl.client.auth", "required"),
        (
            "sasl.enabled.mechanisms",
            "GSSAPI,OAUTHBEARER,SCRAM-SHA-512",
        ),
        ("sasl.kerberos.service.name", "kafka"),
        ("listener.name.sasl_ssl.gssapi.sasl.jaas.config", &kerberos),
        (
            "listener.name.sasl_ssl.oauthbearer.sasl.jaas.config",
            &module("oauthbearer.OAuthBearer"),
        ),
        (
            "listener.name.sasl_ssl.scram-sha-512.sasl.jaas.config",
            &module("scram.Scram"),
        ),
    ];
    Kafka::start(&KafkaOptions {
        properties: properties
            .map(|(key, value)| (key.to_owned(), value.to_owned()))
            .into(),
        listeners: vec![("SSL", ports[0]), ("SASL_SSL", ports[1])],
        krb5_conf: Some(kdc.krb5_conf()),
        format: vec![
            "--add-scram".to_owned(),
            r#"SCRAM-SHA-512=[name=alice,password=s3cret"\;AB]"#.to_owned(),
        ],
        jvm: vec![&*format!("-Dorg.apache.kafka.sasl.oauthbearer.allowed.urls={keys}").leak()]
            .leak(),
        ..KafkaOptions::default()
    })
    .unwrap()
}

fn token_endpoint(token: &str) -> HttpProxy {
    let response = format!(r#"{{"access_token": "{token}", "expires_in": 300}}"#);
    HttpProxy::start(
        move |request| match (request.header("authorization"), &request.body[..]) {
            (Some("Basic YWxpY2U6czNjcmV0"), b"grant_type=client_credentials&scope=kafka") => {
                let plain = String::from_utf8(HttpProxy::response(200, &response)).unwrap();
                plain
                    .replacen("\r\n", "\r\nContent-Type: application/json\r\n", 1)
                    .into_bytes()
            }
            _ => HttpProxy::response(401, r#"{"error": "invalid_client"}"#),
        },
    )
    .unwrap()
}

#[track_caller]
fn lines_of(command: &mut Command) -> usize {
    let output = command.output().unwrap();
    assert_success(&output);
    assert!(
        !format!("{output:?}").contains("s3cret") && !format!("{output:?}").contains("no effect"),
        "{output:?}"
    );
    String::from_utf8_lossy(&output.stdout).lines().count()
}

fn assert_serves_all_commands(file: &str, realm: &Path) {
    let (dir, target) = (tempfile::tempdir().unwrap(), OurBroker::start());
    let command = |arguments: &[&str]| {
        let mut command = logferry();
        command
            .args(arguments)
            .current_dir(&dir)
            .env("KRB5_CONFIG", realm)
            .env("LOGFERRY_LOG", "debug");
        command
    };
    assert_eq!(
        lines_of(&mut command(&["cat", "t", "--client-config", file])),
        3
    );
    lines_of(&mut command(&["init", "t", "--client-config", file]));
    lines_of(&mut command(&["load", "t.toml", "--create", "--plan-only"]));
    for written in files_below(dir.path()) {
        assert!(!fs::read_to_string(written).unwrap().contains("s3cret"));
    }
    let loaded =
        crate::harness::Loaded::from(command(&["load", "t.toml", "--json"]).output().unwrap());
    assert_eq!(loaded.expect(0).rows(), 3);

    fs::write(
        dir.path().join("mirror.toml"),
        format!(
            "[target]\nbrokers = ['{}']\n[[mirror]]\nclient_config = '{file}'\ntopics = ['t']",
            target.address
        ),
    )
    .unwrap();
    let _mirror = Process::start(
        "mirror",
        &command(&["mirror", "mirror.toml"]),
        &dir.path().join("log"),
    )
    .unwrap();
    let is_copied = || {
        command(&["cat", "t", "-b", &target.address])
            .output()
            .unwrap()
            .stdout
            .split(|byte| *byte == b'\n')
            .count()
            == 4
    };
    wait_until(Duration::from_secs(60), is_copied).unwrap();
}

#[test]
fn the_files_of_java_and_kcat_serve_every_command() {
    compare_with_their_clients(Path::new("kcat"), |case| [5, 6].contains(&case));
}

#[test]
#[ignore = "further cases: tests/long further"]
fn long_further_files_of_java_and_kcat() {
    // The librdkafka of Debian 12 cannot log in to Kafka 4 with SCRAM.
    let dir = tempfile::tempdir().unwrap();
    let install =
        "create --quiet --yes --override-channels -c conda-forge kafkacat librdkafka=2.13 -p";
    assert_success(
        &Command::new("micromamba")
            .args(install.split(' '))
            .arg(dir.path().join("conda"))
            .output()
            .unwrap_or_else(|error| panic!("{}: {error}", test_support::Missing("micromamba"))),
    );
    compare_with_their_clients(&dir.path().join("conda/bin/kcat"), |_| true);
}

/// Takes the chosen cases of `client_files.txt`, counted from 0.
fn compare_with_their_clients(kcat: &Path, is_chosen: fn(usize) -> bool) {
    let (stores, kdc, ports) = (
        Stores::new(),
        Kdc::start().unwrap(),
        test_support::free_ports(2).unwrap(),
    );
    let kafka = start_kafka(&stores, &kdc, &ports);
    kafka.create_topic("t", 1, 1, &[]).unwrap();
    assert_success(&produce(kafka.bootstrap(), "t", &[], &events(0, 3, 50)));
    let tokens = token_endpoint(&fs::read_to_string(stores.path("token")).unwrap());
    let certificates = fs::read_to_string(stores.path("ca.pem"))
        .unwrap()
        .trim()
        .replace('\n', " \\\n");
    let cases = include_str!("client_files.txt").split("\n\n").enumerate();
    for (_, case) in cases.filter(|(number, _)| is_chosen(*number)) {
        let (client, lines) = case.split_once(' ').unwrap();
        let address = format!(
            "localhost:{}",
            ports[usize::from(lines.starts_with("SASL"))]
        );
        let lines = lines
            .replace("DIR/", &stores.path(""))
            .replace("KEYTAB", kdc.keytab("alice").to_str().unwrap())
            .replace("TOKENS", &tokens.url())
            .replace("CERTIFICATES", &certificates);
        let file = stores.write(
            "client.conf",
            format!("bootstrap.servers={address}\nsecurity.protocol={lines}\n"),
        );
        let read = if client == "kcat" {
            lines_of(
                Command::new(kcat)
                    .env("KRB5CCNAME", stores.path("tickets"))
                    .args(["-C", "-t", "t", "-c", "3", "-F", &file])
                    .env("KRB5_CONFIG", kdc.krb5_conf()),
            )
        } else {
            let options = format!(
                "-Djava.security.krb5.conf={} -Dorg.apache.kafka.sasl.oauthbearer.allowed.urls={}",
                kdc.krb5_conf().display(),
                tokens.url()
            );
            let mut java = kafka.tool_command("org.apache.kafka.tools.consumer.ConsoleConsumer");
            java.args(
                "--topic t --partition 0 --offset 0 --max-messages 3 --timeout-ms 60000".split(' '),
            );
            lines_of(
                java.args(["--bootstrap-server", &address, "--command-config", &file])
                    .env("JAVA_TOOL_OPTIONS", options),
            )
        };
        assert_eq!(read, 3, "{case}");
        assert_serves_all_commands(&file, &kdc.krb5_conf());
    }
}

#[test]
fn a_job_takes_the_registrys_login_from_the_file() {
    let broker = OurBroker::holding(&["\0\0\0\0\u{1}\u{2}"]);
    let schema = r#"{"type": "record", "name": "r", "fields": [{"name": "n", "type": "long"}]}"#;
    let registry = HttpProxy::start(move |request| match request.header("authorization") {
        Some("Basic YWxpY2U6czNjcmV0") => {
            HttpProxy::response(200, &serde_json::json!({"schema": schema}).to_string())
        }
        _ => HttpProxy::response(401, "{}"),
    })
    .unwrap();
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(
        &file,
        format!(
            "schema.registry.url={}\nbasic.auth.user.info=alice:s3cret",
            registry.url()
        ),
    )
    .unwrap();
    let job = crate::harness::Job::from_init(
        &broker.address,
        "t",
        &["--client-config", file.path().to_str().unwrap()],
    );
    assert_eq!(job.load().expect(0).rows(), 1);
    assert!(!fs::read_to_string(&job.file).unwrap().contains("s3cret"));
}

#[test]
fn a_grant_for_somebody_else_is_refused_before_any_request() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("client.properties");
    for (option, more, key) in [
        ("oauth.refresh.token=s3cret", "", "oauth.refresh.token"),
        ("oauth.access.token=s3cret", "", "oauth.access.token"),
        (
            "oauth.password.grant.username=bob oauth.password.grant.password=s3cret",
            "",
            "oauth.password.grant",
        ),
        (
            "",
            "sasl.oauthbearer.assertion.file=token",
            "sasl.oauthbearer.assertion",
        ),
        (
            "",
            "sasl.oauthbearer.grant.type=password",
            "sasl.oauthbearer.grant.type",
        ),
    ] {
        let properties = format!(
            "bootstrap.servers=127.0.0.1:1\nsecurity.protocol=SASL_PLAINTEXT\nsasl.mechanism=OAUTHBEARER\n{more}\n\
             sasl.jaas.config=M required oauth.token.endpoint.uri='http://127.0.0.1:1' oauth.client.id=app oauth.client.secret=s3cret {option};"
        );
        fs::write(&file, properties).unwrap();

        let output = logferry()
            .args(["topics", "--client-config"])
            .arg(&file)
            .output()
            .unwrap();
        assert!(!format!("{output:?}").contains("s3cret"), "{output:?}");
        crate::harness::Loaded::from(output)
            .expect(2)
            .says(&[&format!("{key} cannot be honoured"), "sasl.token_command"]);
    }
}

#[test]
fn a_password_in_the_wrong_place_is_not_repeated() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("client.properties");
    let broker = OurBroker::start();
    for (line, code, message) in [
        (
            "bootstrap.servers=SSL://alice:s3cret@127.0.0.1:1",
            2,
            "has a login",
        ),
        (
            "bootstrap.servers=alice:s3cret,2@127.0.0.1:1",
            2,
            "has a login",
        ),
        (
            "sasl.jaas.config=M required password=my s3cret=2;",
            0,
            "an unknown option of sasl.jaas.config",
        ),
        ("sasl.passwords3cret=2", 0, "sasl.password…"),
    ] {
        fs::write(
            &file,
            format!("bootstrap.servers={}\n{line}", broker.address),
        )
        .unwrap();

        let mut topics = logferry();
        topics
            .args(["topics", "--client-config"])
            .arg(&file)
            .env("LOGFERRY_LOG", "debug");
        let said = crate::harness::Loaded::from(topics.output().unwrap())
            .expect(code)
            .stderr;
        assert!(said.contains(message) && !said.contains("s3cret"), "{said}");
    }
}
