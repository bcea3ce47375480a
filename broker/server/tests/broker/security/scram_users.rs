//! SCRAM users through Kafka's API (KIP-554).

use std::os::unix::fs::PermissionsExt as _;

use broker_client::{Client, ClientConfig};
use broker_protocol::{
    messages::{
        AlterUserScramCredentialsRequest, DescribeUserScramCredentialsRequest,
        alter_user_scram_credentials::{ScramCredentialDeletion, ScramCredentialUpsertion},
    },
    sasl::{Mechanism, Secret, scram},
};

use super::{
    USER,
    acls::{as_user, guarded},
    client_of, login,
    wire::{connect, handshake},
};
use crate::support::{TestBroker, Wire, errors};

/// `SaltedPassword` for the password `password`, the salt `salt` and 4096 iterations of SHA-256.
const SALTED: [u8; 32] = [
    0xc5, 0xe4, 0x78, 0xd5, 0x92, 0x88, 0xc8, 0x41, 0xaa, 0x53, 0x0d, 0xb6, 0x84, 0x5c, 0x4c, 0x8d,
    0x96, 0x28, 0x93, 0xa0, 0x01, 0xce, 0x4e, 0x11, 0xa4, 0x96, 0x38, 0x73, 0xaa, 0x98, 0x13, 0x4a,
];

fn upsertion(name: &str) -> ScramCredentialUpsertion {
    ScramCredentialUpsertion {
        name: name.into(),
        mechanism: 1,
        iterations: 4096,
        salt: "salt".into(),
        salted_password: SALTED.to_vec().into(),
    }
}

async fn set(wire: &mut Wire, upsertions: Vec<ScramCredentialUpsertion>) -> Vec<&'static str> {
    errors::<AlterUserScramCredentialsRequest>(wire, |request| request.upsertions = upsertions)
        .await
}

async fn delete_bob(wire: &mut Wire) -> Vec<&'static str> {
    errors::<AlterUserScramCredentialsRequest>(wire, |request| {
        request.deletions = vec![ScramCredentialDeletion {
            name: "bob".into(),
            mechanism: 1,
        }];
    })
    .await
}

async fn admits_bob(broker: &TestBroker, password: &str) -> bool {
    let config = ClientConfig {
        sasl: Some(login(Mechanism::ScramSha256, "bob", password)),
        ..client_of(broker, "SASL_PLAINTEXT")
    };
    Client::connect(config).await.is_ok()
}

async fn as_bob(broker: &TestBroker) -> Wire {
    let mut wire = connect(broker).await;
    handshake(&mut wire, "SCRAM-SHA-256", 1).await;
    let mut step = async |token: Vec<u8>| {
        wire.call(
            &broker_protocol::messages::SaslAuthenticateRequest {
                auth_bytes: token.into(),
            },
            2,
        )
        .await
    };
    let (client, first) = scram::Client::begin(scram::Hash::Sha256, "bob").unwrap();
    let (_, proof) = client
        .prove(&Secret::new("password"), &step(first).await.auth_bytes)
        .unwrap();
    assert_eq!(step(proof).await.error_code, 0);
    wire
}

#[tokio::test]
async fn a_user_logs_in_from_its_creation_to_its_deletion() {
    let broker = TestBroker::start_with(guarded).await;
    assert!(!admits_bob(&broker, "password").await);
    assert!(
        set(&mut broker.connect().await, vec![upsertion("bob")])
            .await
            .is_empty()
    );
    let mode = std::fs::metadata(broker.folder.path().join("data/access.json"))
        .unwrap()
        .permissions()
        .mode();
    assert_eq!(mode & 0o777, 0o600);
    let broker = TestBroker::start_on(broker.kill().await, guarded).await;
    assert!(admits_bob(&broker, "password").await && !admits_bob(&broker, "other").await);
    let (mut admin, mut bob) = (broker.connect().await, as_bob(&broker).await);
    let listed = admin
        .call(&DescribeUserScramCredentialsRequest::default(), 0)
        .await
        .results;
    assert_eq!(
        (
            listed.len(),
            &*listed[0].user,
            listed[0].credential_infos[0].iterations
        ),
        (1, "bob", 4096)
    );
    assert!(delete_bob(&mut admin).await.is_empty());
    bob.assert_closed().await;
    assert!(!admits_bob(&broker, "password").await);
    assert_eq!(delete_bob(&mut admin).await, ["RESOURCE_NOT_FOUND"]);
}

#[tokio::test]
async fn weak_doubled_and_configured_users_are_refused() {
    let broker = TestBroker::start_with(guarded).await;
    let mut admin = broker.connect().await;
    let bob = || upsertion("bob");
    for (upsertions, expected) in [
        (
            vec![ScramCredentialUpsertion {
                iterations: 4095,
                ..bob()
            }],
            "UNACCEPTABLE_CREDENTIAL",
        ),
        (
            vec![
                bob(),
                ScramCredentialUpsertion {
                    mechanism: 2,
                    ..bob()
                },
            ],
            "UNACCEPTABLE_CREDENTIAL",
        ),
        (
            vec![ScramCredentialUpsertion {
                mechanism: 3,
                ..bob()
            }],
            "UNSUPPORTED_SASL_MECHANISM",
        ),
        (vec![bob(), bob()], "DUPLICATE_RESOURCE"),
        (vec![upsertion("ANONYMOUS")], "UNACCEPTABLE_CREDENTIAL"),
        (vec![upsertion(USER)], "POLICY_VIOLATION"),
    ] {
        assert_eq!(set(&mut admin, upsertions).await, [expected]);
    }
    assert!(!admits_bob(&broker, "password").await);
}

#[tokio::test]
async fn without_acls_an_ordinary_user_creates_no_other() {
    let broker = TestBroker::start_with(|config| {
        guarded(config);
        config.acls = broker_server::AclConfig::default();
    })
    .await;
    assert_eq!(
        set(&mut as_user(&broker).await, vec![upsertion("bob")]).await,
        ["CLUSTER_AUTHORIZATION_FAILED"]
    );
    assert!(
        set(&mut broker.connect().await, vec![upsertion("bob")])
            .await
            .is_empty()
    );
}
