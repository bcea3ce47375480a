//! The registry's users and rights, and its limits on work and on slow clients.

use std::io::{ErrorKind, Read as _, Write as _};
use std::net::TcpStream;
use std::time::Duration;

use broker_client::protocol::messages::CreateAclsRequest;
use broker_client::protocol::messages::create_acls::AclCreation;
use broker_client::{ClientConfig, Dialer};
use serde_json::{Value, json};
use tempfile::TempDir;
use test_support::Authority;

use super::{Governed, free_address, http, record, register, wait_for};
use crate::harness::{OurBroker, assert_has, logferry};

/// Connects and sends the start of a request.
fn begin(address: &str, line: &str, length: usize, body: &[u8]) -> TcpStream {
    let mut stream = TcpStream::connect(address).unwrap();
    stream
        .set_read_timeout(Some(Duration::from_secs(60)))
        .unwrap();
    let head = format!(
        "{line} HTTP/1.1\r\nHost: registry\r\nConnection: close\r\nContent-Length: {length}\r\n\r\n"
    );
    stream.write_all(&[head.as_bytes(), body].concat()).unwrap();
    stream
}

/// Returns true if the registry has neither answered nor closed the connection.
fn is_pending(stream: &TcpStream) -> bool {
    stream.set_nonblocking(true).unwrap();
    let peeked = stream.peek(&mut [0]);
    stream.set_nonblocking(false).unwrap();
    peeked.is_err_and(|error| error.kind() == ErrorKind::WouldBlock)
}

/// Reads until the connection ends or breaks.
fn rest_of(mut stream: &TcpStream) -> String {
    let mut bytes = Vec::new();
    drop(stream.read_to_end(&mut bytes));
    String::from_utf8(bytes).unwrap()
}

#[test]
fn one_budget_bounds_a_request_and_reads_do_not_wait_for_changes() {
    let world = Governed::start();
    let absent = |of: Value| json!({"type": of, "default": {}});
    let doubling = (1..=14).fold(record("D0", &json!({})), |inner, n| {
        record(
            &format!("D{n}"),
            &json!({"a": absent(inner), "b": absent(json!(format!("D{}", n - 1)))}),
        )
    });
    let fields = (0..700).map(|n| (format!("f{n}"), absent(json!("D14"))));
    let wide = record(
        "Wide",
        &[("d".to_owned(), doubling)]
            .into_iter()
            .chain(fields)
            .collect(),
    );
    let body = json!({"schema": wide.to_string()}).to_string();
    let line = "POST /subjects/wide/versions?normalize=true";
    let changes = [(); 6].map(|()| begin(&world.registry, line, body.len(), body.as_bytes()));
    test_support::wait_until(Duration::from_secs(120), || !changes.iter().all(is_pending)).unwrap();
    assert_eq!(
        http(&world.registry, "GET /schemas/ids/7", &Value::Null).1["error_code"],
        40403
    );
    assert!(changes.iter().any(is_pending));
    // On a slow machine, the later changes time out while they wait for the first.
    let answers = changes.each_ref().map(rest_of);
    assert_has(&answers.concat(), "exceeds the limit of 2000000 steps");
    for answer in answers {
        assert!(
            answer.contains("2000000 steps") || answer.contains("50001"),
            "{answer}"
        );
    }

    let union = |names: &mut dyn Iterator<Item = String>| {
        names
            .map(|name| json!({"type": "fixed", "size": 1, "name": name}))
            .collect()
    };
    for count in [10_000, 10_001] {
        let branches: Value = union(&mut (0..count).rev().map(|n| format!("F{n}")));
        assert_eq!(register(&world.registry, "union", &branches).0, 200);
    }
    // Branches with one short name must be compared pair by pair.
    let namesakes = |count: usize| -> Value {
        (0..count)
            .map(|n| json!({"type": "fixed", "size": n, "name": format!("n{n}.F")}))
            .collect()
    };
    assert_eq!(
        register(&world.registry, "namesakes", &namesakes(5_000)).0,
        200
    );
    let (_, refused) = register(&world.registry, "namesakes", &namesakes(5_001));
    assert_has(&refused.to_string(), "exceeds the limit of 2000000 steps");
}

#[test]
fn slow_senders_delay_nobody_and_the_slowest_make_room() {
    let world = Governed::start();
    let post = |body: &[u8]| begin(&world.registry, "POST /subjects/s/versions", 12 << 20, body);
    let silent = [(); 8].map(|()| post(b""));
    assert_eq!(register(&world.registry, "s", &json!("int")).0, 200);
    assert!(silent.iter().all(is_pending));

    let unfinished = [(); 8].map(|()| post(&vec![b' '; 11 << 20]));
    assert_eq!(rest_of(&unfinished[0]), "");
    let large = json!({"type": "long", "doc": "x".repeat(500_000)});
    assert_eq!(register(&world.registry, "s", &large).0, 200);
    assert!(is_pending(&unfinished[7]));
}

#[test]
fn idle_connections_and_slow_readers_make_room() {
    let limit = rustix::process::getrlimit(rustix::process::Resource::Nofile);
    let raised = rustix::process::Rlimit {
        current: limit.maximum,
        ..limit
    };
    rustix::process::setrlimit(rustix::process::Resource::Nofile, raised).unwrap();
    let world = Governed::start();
    for number in 0..12 {
        let large = json!({"type": "long", "doc": format!("{number}{}", "x".repeat(900_000))});
        assert_eq!(
            register(&world.registry, &format!("s{number}"), &large).0,
            200
        );
    }
    let readers = [(); 8].map(|()| {
        let reader = begin(&world.registry, "GET /schemas", 0, b"");
        reader.peek(&mut [0]).unwrap();
        reader
    });
    assert!(!rest_of(&readers[0]).ends_with("}]"));
    assert!(rest_of(&readers[7]).ends_with("}]"));

    let idle: Vec<_> = (0..1_100)
        .map(|_| TcpStream::connect(&world.registry).unwrap())
        .collect();
    assert_eq!(http(&world.registry, "GET /config", &Value::Null).0, 200);
    assert!(!is_pending(&idle[0]) && is_pending(&idle[900]));
}

/// Sends a request with Python's own HTTPS client, and prints its status and body.
const HTTPS: &str = "
import sys, ssl, base64, http.client
address, ca, login, method, path, body = sys.argv[1:]
context, headers = ssl.create_default_context(cafile=ca), {}
context.verify_flags &= ~ssl.VERIFY_X509_STRICT
if ':' in login: headers['Authorization'] = 'Basic ' + base64.b64encode(login.encode()).decode()
elif login: context.load_cert_chain(*login.split(','))
connection = http.client.HTTPSConnection(address, context=context)
connection.request(method, path, body, headers)
response = connection.getresponse()
print(response.status, response.read().decode())";

/// A broker with ACLs, and a plaintext listener for the registry's own client and the test's requests.
struct Secured {
    broker: OurBroker,
    registry: String,
    authority: Authority,
    _folder: TempDir,
}

impl Secured {
    fn start(protocol: Option<&str>) -> Self {
        let (folder, registry) = (TempDir::new().unwrap(), free_address());
        let authority = Authority::new(folder.path(), "ca").unwrap();
        let identity = authority.host("broker", &["127.0.0.1"]).unwrap();
        let text = |path: &std::path::Path| path.display().to_string();
        let listener = |protocol| {
            format!(
                "{{name='{protocol}',protocol='{protocol}',listen='{}'}}",
                free_address()
            )
        };
        let settings = [
            (
                "BROKER__LISTENERS",
                format!("[{},{}]", listener("ssl"), listener("sasl_ssl")).replace('\'', "\""),
            ),
            (
                "BROKER__TLS__CERTIFICATE_FILE",
                text(&identity.certificate_file),
            ),
            ("BROKER__TLS__KEY_FILE", text(&identity.key_file)),
            ("BROKER__TLS__CLIENT_CA_FILE", text(&authority.ca_file())),
            ("BROKER__TLS__CLIENT_AUTH", "required".to_owned()),
            ("BROKER__SASL__USERS__READER", "r-secret".to_owned()),
            ("BROKER__SASL__USERS__WRITER", "w:secret".to_owned()),
            ("BROKER__ACLS__ENABLED", "true".to_owned()),
            (
                "BROKER__ACLS__SUPER_USERS",
                r#"["User:ANONYMOUS"]"#.to_owned(),
            ),
            ("REGISTRY__LISTEN", registry.clone()),
        ];
        let settings = settings
            .into_iter()
            .chain(protocol.map(|protocol| ("REGISTRY__PROTOCOL", protocol.to_owned())));
        let settings: Vec<_> = settings
            .map(|(key, value)| (format!("LOGFERRY__{key}"), value))
            .collect();
        let settings: Vec<_> = settings
            .iter()
            .map(|(key, value)| (key.as_str(), value.as_str()))
            .collect();
        let broker = OurBroker::start_with(&settings);
        wait_for(&registry);
        Self {
            broker,
            registry,
            authority,
            _folder: folder,
        }
    }

    fn ask(&self, login: &str, line: &str, body: &Value) -> String {
        let ((method, path), ca) = (line.split_once(' ').unwrap(), self.authority.ca_file());
        let arguments = [
            &self.registry,
            ca.to_str().unwrap(),
            login,
            method,
            path,
            &body.to_string(),
        ];
        test_support::python().run(HTTPS, &arguments).unwrap()
    }

    /// Grants Write on the registry's topic.
    fn allow(&self, user: &str) {
        let creation = AclCreation {
            resource_type: 2,
            resource_name: "_schemas".into(),
            resource_pattern_type: 3,
            principal: format!("User:{user}").into(),
            host: "*".into(),
            operation: 4,
            permission_type: 3,
        };
        let request = CreateAclsRequest {
            creations: vec![creation],
        };
        let response = tokio::runtime::Runtime::new().unwrap().block_on(async {
            let dialer = Dialer::new(&ClientConfig::new(&self.broker.address))
                .await
                .unwrap();
            let peer = dialer.dial(&self.broker.address).await.unwrap();
            peer.call(request, Duration::from_secs(30)).await.unwrap()
        });
        assert_eq!(response.results[0].error_code, 0);
    }
}

#[test]
fn a_secured_registry_knows_the_brokers_users_and_a_change_needs_a_right() {
    let (world, int) = (
        Secured::start(Some("sasl_ssl")),
        json!({"schema": "\"int\""}),
    );
    for login in ["", "reader:wrong", "nobody:r-secret"] {
        assert!(
            world
                .ask(login, "GET /subjects", &Value::Null)
                .starts_with("401"),
            "{login}"
        );
    }
    world.allow("writer");
    assert!(
        world
            .ask("writer:w:secret", "POST /subjects/s/versions", &int)
            .starts_with("200")
    );
    for (line, expected) in [
        ("GET /schemas/ids/1", "200"),
        ("POST /subjects/s", "200"),
        ("POST /compatibility/subjects/s/versions", "200"),
        (
            "POST /subjects/t/versions",
            "User:reader lacks the right Write on Topic _schemas",
        ),
        ("DELETE /subjects/s", "403"),
        ("DELETE /contexts/./subjects/s", "403"),
        ("PUT /mode", "403"),
    ] {
        assert_has(&world.ask("reader:r-secret", line, &int), expected);
    }
    assert_has(
        &world.ask("writer:w:secret", "DELETE /subjects/s", &Value::Null),
        "200 [1]",
    );
    let log = world.broker.log();
    assert!(!log.contains("secret") && !log.contains("anybody"), "{log}");
}

#[test]
fn a_certificate_names_a_user_of_the_registry() {
    let world = Secured::start(Some("ssl"));
    let identity = world.authority.client("ada").unwrap();
    let login = format!(
        "{},{}",
        identity.certificate_file.display(),
        identity.key_file.display()
    );
    let change = || world.ask(&login, "PUT /config", &json!({"compatibility": "FULL"}));
    assert_has(&change(), "User:CN=ada,O=Test lacks the right");
    world.allow("CN=ada,O=Test");
    assert!(change().starts_with("200"));
}

#[test]
fn an_open_registry_in_a_secured_broker_warns_and_a_protocol_needs_its_tables() {
    let world = Secured::start(None);
    assert_eq!(register(&world.registry, "s", &json!("int")).0, 200);
    let warns = || {
        world
            .broker
            .log()
            .contains("anybody who reaches it can change")
    };
    test_support::wait_until(Duration::from_secs(30), warns).unwrap();

    let folder = TempDir::new().unwrap();
    let mut broker = logferry();
    broker
        .args(["broker", "--listen", "127.0.0.1:0"])
        .current_dir(folder.path());
    broker.env("LOGFERRY__REGISTRY__LISTEN", "127.0.0.1:0");
    let output = broker
        .env("LOGFERRY__REGISTRY__PROTOCOL", "sasl_ssl")
        .output()
        .unwrap();
    assert_eq!(output.status.code(), Some(2));
    for table in ["[broker.tls]", "[broker.sasl]"] {
        assert_has(&String::from_utf8_lossy(&output.stderr), table);
    }
}
