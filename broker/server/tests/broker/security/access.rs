//! Authentication, connection slots and the related files.

use std::{fs, os::unix::fs::PermissionsExt, sync::Arc, time::Duration};

use broker_protocol::{
    messages::{MetadataRequest, SaslAuthenticateRequest},
    sasl::{Secret, plain},
};
use broker_server::{Broker, BrokerConfig, ClientAuth, ErrorKind, SecurityProtocol};
use bytesize::ByteSize;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};
use tokio_rustls::{
    TlsConnector,
    rustls::{
        self,
        pki_types::{CertificateDer, pem::PemObject},
    },
};

use super::{
    Authority, PASSWORD, Pki, USER, broker_with, client_of, round_trip, sasl,
    wire::{connect, handshake, token},
};
use crate::support::{PATIENCE, TestBroker, Wire, batch, config, fetch_request};

pub(super) async fn logged_in(broker: &TestBroker, user: &str) -> Wire {
    let mut wire = connect(broker).await;
    handshake(&mut wire, "PLAIN", 1).await;
    let message = plain::encode(user, &Secret::new(PASSWORD));
    assert_eq!(token(&mut wire, &message, 2).await, "NONE");
    wire
}

async fn is_served(wire: &mut Wire) -> bool {
    wire.try_send(&MetadataRequest::default(), 9).await && wire.try_frame().await
}

fn with_passwords(config: &mut BrokerConfig) {
    config.protocol = SecurityProtocol::SaslPlaintext;
    config.sasl = Some(sasl());
}

#[test]
fn a_client_authority_without_client_auth_is_refused() {
    let pki = Pki::new();
    let open = |tls: &serde_json::Value| {
        Broker::new(config(pki.path(), |config| {
            config.protocol = SecurityProtocol::Ssl;
            config.tls = serde_json::from_value(tls.clone()).unwrap();
        }))
    };
    let mut tls = serde_json::json!({
        "certificate_file": pki.host.certificate_file,
        "key_file": pki.host.key_file,
        "client_ca_file": pki.authority.ca_file(),
    });
    let error = open(&tls).map(drop).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Caller);
    assert!(error.to_string().contains("client_auth"), "{error}");
    tls["client_auth"] = "none".into();
    open(&tls).unwrap();
}

#[tokio::test]
async fn the_oldest_connection_without_a_log_in_gives_way() {
    let pki = Pki::new();
    let broker = broker_with(&pki, |config| {
        config.max_connections = 6;
        config.authentication_timeout = PATIENCE * 10;
    })
    .await;
    let mut first = logged_in(&broker, USER).await;
    let mut silent = Vec::new();
    for _ in 0..10 {
        silent.push(connect(&broker).await);
    }
    assert!(is_served(&mut logged_in(&broker, USER).await).await);
    assert!(is_served(&mut broker.connect().await).await);
    assert!(is_served(&mut first).await);
    silent[0].assert_closed().await;
}

#[tokio::test]
async fn a_full_listener_leaves_places_for_the_others() {
    let pki = Pki::new();
    let broker = broker_with(&pki, |config| config.max_connections = 16).await;
    let (mut held, mut served) = (Vec::new(), 0);
    for _ in 0..16 {
        let mut wire = broker.connect().await;
        served += usize::from(is_served(&mut wire).await);
        held.push(wire);
    }
    assert_eq!(served, 13);
    assert!(is_served(&mut logged_in(&broker, USER).await).await);
}

#[test]
fn a_new_data_dir_is_closed_to_others_and_an_open_one_is_warned_of() {
    let folder = tempfile::tempdir().unwrap();
    let config = config(folder.path(), with_passwords);
    let warns = || {
        Broker::new(config.clone())
            .unwrap()
            .warnings()
            .concat()
            .contains("chmod")
    };
    assert!(!warns());
    assert_eq!(
        fs::metadata(&config.data_dir).unwrap().permissions().mode() & 0o027,
        0
    );
    fs::set_permissions(&config.data_dir, fs::Permissions::from_mode(0o755)).unwrap();
    assert!(warns());
}

async fn broker_with_users(pki: &Pki, users: &str) -> TestBroker {
    let path = pki.path().join("users");
    fs::write(&path, users).unwrap();
    broker_with(pki, |config| {
        config.sasl.as_mut().unwrap().users_file = Some(path);
        config.reload_interval = Duration::from_millis(10);
    })
    .await
}

#[tokio::test]
async fn the_connections_of_a_removed_user_are_closed() {
    let pki = Pki::new();
    let broker = broker_with_users(&pki, &format!("bob = {PASSWORD}\ncarol = {PASSWORD}")).await;
    let mut bob = logged_in(&broker, "bob").await;
    let mut carol = logged_in(&broker, "carol").await;
    let replace = |users: &str| {
        fs::write(pki.path().join("new"), users).unwrap();
        fs::rename(pki.path().join("new"), pki.path().join("users")).unwrap();
    };
    replace("carol = another password");
    bob.assert_closed().await;
    carol.call(&MetadataRequest::default(), 9).await;
    replace("");
    carol.assert_closed().await;
}

#[tokio::test]
async fn byte_order_marks_in_the_users_file_are_skipped() {
    let pki = Pki::new();
    let users = format!("\u{feff}bob = {PASSWORD}\r\n\u{feff}carol = {PASSWORD}");
    let broker = broker_with_users(&pki, &users).await;
    logged_in(&broker, "bob").await;
    logged_in(&broker, "carol").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn pem_files_with_a_mark_or_joined_without_a_line_end_are_read_whole() {
    let pki = Pki::new();
    let second = Authority::new(pki.path(), "second").unwrap();
    let read = |path: &std::path::Path| fs::read_to_string(path).unwrap().trim().to_owned();
    let joined = pki.path().join("joined");
    fs::write(
        &joined,
        read(&pki.authority.ca_file()) + &read(&second.ca_file()),
    )
    .unwrap();
    for path in [&pki.host.certificate_file, &pki.host.key_file] {
        fs::write(path, format!("\u{feff}{}", read(path))).unwrap();
    }
    let broker = broker_with(&pki, |config| {
        let tls = config.tls.as_mut().unwrap();
        tls.client_ca_file = Some(joined);
        tls.client_auth = ClientAuth::Required;
    })
    .await;
    let identity = second.client("loader").unwrap();
    let mut config = client_of(&broker, "SSL");
    let tls = config.tls.insert(pki.trusting().unwrap());
    tls.certificate_file = Some(identity.certificate_file);
    tls.key_file = Some(identity.key_file);
    round_trip(config, "orders").await;
}

/// The salts of a user who exists and of one who does not, for both mechanisms.
async fn salts(broker: &TestBroker) -> Vec<String> {
    let mut salts = Vec::new();
    for user in [USER, "nobody"] {
        for mechanism in ["SCRAM-SHA-256", "SCRAM-SHA-512"] {
            let mut wire = connect(broker).await;
            handshake(&mut wire, mechanism, 1).await;
            let auth_bytes = format!("n,,n={user},r=nonce").into();
            let answer = wire.call(&SaslAuthenticateRequest { auth_bytes }, 2).await;
            let challenge = String::from_utf8(answer.auth_bytes.to_vec()).unwrap();
            salts.push(challenge.split_once(",s=").unwrap().1.to_owned());
        }
    }
    salts
}

#[tokio::test]
async fn salts_do_not_show_which_users_exist() {
    let broker = TestBroker::start_with(with_passwords).await;
    let before = salts(&broker).await;
    let broker = TestBroker::start_on(broker.stop().await, with_passwords).await;
    assert_eq!(salts(&broker).await, before);
    assert!(before[0] != before[1] && before[2] != before[3]);
    assert_ne!(
        salts(&TestBroker::start_with(with_passwords).await).await,
        before
    );
}

#[tokio::test]
async fn tls_clients_that_do_not_read_hold_none_of_the_fetch_memory() {
    let pki = Pki::new();
    let broker = broker_with(&pki, |config| {
        config.fetch_bytes_in_flight = ByteSize::mib(20);
    })
    .await;
    let mut wire = broker.connect().await;
    wire.create_topic("orders", 1).await;
    let large = batch(&[&"0123456789".repeat(100_000)]);
    for _ in 0..16 {
        wire.append("orders", 0, large.clone()).await;
    }
    let mut request = fetch_request("orders", 0, 0);
    request.topics[0].partitions[0].partition_max_bytes = i32::MAX;
    let mut frame = bytes::BytesMut::new();
    broker_protocol::frame::encode_request(&mut frame, &request, 11, 1, None).unwrap();
    wire.raw(&frame).await;
    let expected = wire.frame().await;

    let mut roots = rustls::RootCertStore::empty();
    roots
        .add(CertificateDer::from_pem_file(pki.authority.ca_file()).unwrap())
        .unwrap();
    let tls = rustls::ClientConfig::builder_with_provider(Arc::new(
        broker_credentials::crypto_provider(),
    ));
    let tls = tls
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(roots);
    let connector = TlsConnector::from(Arc::new(tls.with_no_client_auth()));
    let mut stalled = Vec::new();
    for _ in 0..4 {
        let socket = TcpStream::connect(broker.listener("SSL")).await.unwrap();
        let mut stream = connector
            .connect("localhost".try_into().unwrap(), socket)
            .await
            .unwrap();
        stream.write_all(&frame).await.unwrap();
        // When the fetch budget is exhausted, a response is reduced to one batch.
        assert_eq!(stream.read_u32().await.unwrap() as usize, expected.len());
        stalled.push(stream);
    }
    let mut answer = vec![0; expected.len()];
    tokio::time::timeout(PATIENCE, stalled[0].read_exact(&mut answer))
        .await
        .unwrap()
        .unwrap();
    assert!(answer == expected);
}
