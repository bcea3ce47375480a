//! Keys, rights and settings. Mocks stand only for Amazon's own services, and for what a catalog adds to its answers.

use std::sync::{Arc, Mutex};

use serde_json::{Value, json};
use test_support::{HttpProxy, RestCatalog, S3Server};

use super::faults::error;
use super::{Fixture, KEEP_ONE_SNAPSHOT, data_keys, minio};
use crate::harness::{Job, Loaded, asleep_at, now_ms, pause, wake};

const KEY_VARIABLES: [&str; 3] = [
    "AWS_ACCESS_KEY_ID",
    "AWS_SECRET_ACCESS_KEY",
    "AWS_SESSION_TOKEN",
];

pub(super) fn set_keys(job: &mut Job, keys: &[String; 3]) {
    KEY_VARIABLES
        .iter()
        .zip(keys)
        .for_each(|(name, value)| job.set(name, value));
}

/// Returns keys for one prefix of `lake`, with which puts must also meet a condition.
pub(super) fn keys_for(
    server: &S3Server,
    prefix: &str,
    actions: &[&str],
    condition: &Value,
) -> [String; 3] {
    let allow = |actions: &[&str], path: &str, condition| json!({"Effect": "Allow", "Action": actions, "Resource": [format!("arn:aws:s3:::lake{path}")], "Condition": condition});
    let (objects, listed) = (
        format!("/{prefix}/*"),
        json!({"StringLike": {"s3:prefix": [format!("{prefix}/*")]}}),
    );
    let statements = json!([
        allow(actions, &objects, &Value::Null),
        allow(&["s3:PutObject"], &objects, condition),
        allow(&["s3:ListBucket"], "", &listed)
    ]);
    server
        .temporary_keys(&statements.to_string().replace(r#","Condition":null"#, ""))
        .unwrap()
}

#[test]
fn each_mistake_is_named_and_stores_nothing() {
    let server = minio();
    let mut fixture = Fixture::new("").in_bucket(&server, "views");
    fixture.add();
    for (name, value, code, cause) in [
        ("AWS_ACCESS_KEY_ID", "other", 69, "InvalidAccessKeyId"),
        (
            "AWS_SECRET_ACCESS_KEY",
            "othersecret",
            69,
            "SignatureDoesNotMatch",
        ),
        ("AWS_SESSION_TOKEN", "othersecret", 69, "check the keys"),
        ("AWS_REGION", "eu-west-1", 69, "the bucket's region"),
        (
            "AWS_ENDPOINT_URL_S3",
            "http://127.0.0.1:1",
            69,
            "no answer from http://127.0.0.1:1",
        ),
        (
            "AWS_ENDPOINT_URL_S3",
            "http://a:othersecret@127.0.0.1:1",
            2,
            "a user or a query",
        ),
        (
            "LOGFERRY__JOB__OUTPUT__DATASET",
            "s3a://pond/views",
            69,
            "NoSuchBucket",
        ),
        (
            "LOGFERRY__JOB__OUTPUT__FORMAT",
            "avro",
            2,
            "always an Iceberg table",
        ),
        (
            "LOGFERRY__JOB__HIVE",
            r#"{metastore="thrift://127.0.0.1:1",table="a.b"}"#,
            2,
            "always an Iceberg table",
        ),
    ] {
        let loaded = Loaded::from(
            fixture
                .job
                .load_command(&[])
                .env(name, value)
                .env("LOGFERRY_LOG", "trace")
                .output()
                .unwrap(),
        )
        .expect(code);
        loaded.says(&[cause]);
        assert!(
            !loaded.stderr.contains("othersecret") && !loaded.stderr.contains(S3Server::SECRET),
            "{loaded:?}"
        );
    }
    assert_eq!(server.keys().unwrap(), [""; 0]);
}

/// Serves keys as the metadata service, a container's agent and the token service do. They expire at once.
fn key_service(keys: impl Fn() -> [String; 3] + Send + Sync + 'static) -> HttpProxy {
    HttpProxy::start(move |request| {
let ([id, secret, token], end) = (keys(), jiff::Timestamp::from_millisecond(now_ms() + 1_000).unwrap());
HttpProxy::response(200, &match request.line() {
line if line.starts_with("POST") => format!("<R><AssumeRoleWithWebIdentityResult><Credentials><AccessKeyId>{id}</AccessKeyId><SecretAccessKey>{secret}</SecretAccessKey><SessionToken>{token}</SessionToken><Expiration>{end}</Expiration></Credentials></AssumeRoleWithWebIdentityResult></R>"),
line if line.ends_with("/role") => json!({"AccessKeyId": id, "SecretAccessKey": secret, "Token": token, "Expiration": end.to_string()}).to_string(),
_ => "role".to_owned(),
})
}).unwrap()
}

const READ_AND_DELETE: &[&str] = &["s3:GetObject", "s3:DeleteObject"];

#[test]
fn the_keys_of_a_role_are_renewed_and_the_metadata_service_is_asked_only_on_request() {
    let server = minio();
    let mut fixture = Fixture::new("").in_bucket(&server, "views");
    let new_keys = || keys_for(&server, "views", READ_AND_DELETE, &Value::Null);
    let current = Arc::new(Mutex::new(new_keys()));
    let (given, accepted) = (Arc::clone(&current), Arc::clone(&current));
    let service = key_service(move || given.lock().unwrap().clone());
    let _proxy = fixture.behind(&server, move |request, server| {
        match request.head.contains(&accepted.lock().unwrap()[0]) {
            true => request.forward(server),
            false => error(400, "ExpiredToken"),
        }
    });
    set_keys(&mut fixture.job, &Default::default());
    fixture
        .job
        .set("AWS_EC2_METADATA_SERVICE_ENDPOINT", &service.url());
    fixture.job.set("AWS_EC2_METADATA_DISABLED", "");
    fixture.add().load().expect(2).says(&["there are no keys"]);
    assert_eq!(service.take_lines(), [""; 0]);

    let (token, url, role) = (
        fixture.job.dir.path().join("token").display().to_string(),
        service.url(),
        service.url() + "/role",
    );
    std::fs::write(&token, "token").unwrap();
    for variables in [
        &[("LOGFERRY__JOB__S3__INSTANCE_METADATA", "true")][..],
        &[
            ("AWS_CONTAINER_CREDENTIALS_FULL_URI", &role),
            ("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", &token),
        ],
        &[
            ("AWS_ENDPOINT_URL_STS", &url),
            ("AWS_WEB_IDENTITY_TOKEN_FILE", &token),
            ("AWS_ROLE_ARN", "role"),
        ],
    ] {
        let mut load = fixture.add().load_command(&[]);
        load.envs(variables.iter().copied());
        let sleeper = asleep_at(load, "plan.written");
        *current.lock().unwrap() = new_keys();
        pause(std::time::Duration::from_secs(1));
        wake(sleeper).expect(0);
    }
    assert_eq!(fixture.numbers().len(), 24);
}

#[test]
fn hadoops_settings_suffice_with_rights_on_one_prefix_that_demand_encryption() {
    let server = minio();
    let mut fixture = Fixture::new("").in_bucket(&server, "views");
    // Amazon denies a missing key to an identity that may not list the whole bucket.
    let proxy = fixture.behind(&server, |request, server| {
        Some(request.forward(server))
            .filter(|response| !response.starts_with(b"HTTP/1.1 404"))
            .unwrap_or_else(|| error(403, "AccessDenied"))
    });
    let [id, secret, token] = keys_for(
        &server,
        "views",
        READ_AND_DELETE,
        &json!({"StringEquals": {"s3:x-amz-server-side-encryption": "aws:kms"}}),
    );
    let site = [
        ("endpoint", "http://127.0.0.1:1".to_owned()),
        ("bucket.lake.endpoint", proxy.url()),
        ("access.key", id),
        ("secret.key", secret),
        ("session.token", token),
    ]
    .map(|(name, value)| {
        format!("<property><name>fs.s3a.{name}</name><value>{value}</value></property>")
    });
    let directory = fixture.job.dir.path().to_owned();
    std::fs::write(
        directory.join("core-site.xml"),
        format!("<configuration>{}</configuration>", site.concat()),
    )
    .unwrap();
    set_keys(&mut fixture.job, &Default::default());
    for (name, value) in [
        ("AWS_ENDPOINT_URL_S3", ""),
        ("AWS_ENDPOINT_URL", ""),
        ("HADOOP_CONF_DIR", directory.to_str().unwrap()),
    ] {
        fixture.job.set(name, value);
    }
    fixture.job.edit("s3://", "s3a://");
    fixture.add().load().expect(69).says(&["`s3.encryption`"]);
    fixture.job.edit(
        "[source]",
        "[s3]\nencryption = 'aws:kms'\nkms_key = 'key'\n[source]",
    );
    fixture.load_runs(2);
    fixture.job.prints("check", &[]);
    assert_eq!(
        fixture.run("maintain", &KEEP_ONE_SNAPSHOT).expect(0).stderr,
        ""
    );
    fixture.prove("one prefix");
}

#[test]
fn a_catalog_that_demands_signatures_and_a_location_gets_them() {
    let server = minio();
    let catalog = RestCatalog::in_bucket(&server).unwrap();
    let address = catalog.address();
    let glue = HttpProxy::start(move |request| match request.header("authorization") {
        Some(_)
            if request.line().ends_with("/tables")
                && !String::from_utf8_lossy(&request.body).contains(r#""location""#) =>
        {
            HttpProxy::response(400, "{}")
        }
        Some(signed) if signed.contains("/eu-west-1/glue/aws4_request") => {
            request.forward(&address)
        }
        _ => HttpProxy::response(403, "{}"),
    })
    .unwrap();
    let mut fixture = Fixture::in_catalog(
        &catalog.url(),
        "a.b.t",
        "signing_name = 'glue'\nsigning_region = 'eu-west-1'",
    )
    .in_bucket(&server, "views");
    fixture.job.edit(&catalog.url(), &glue.url());
    fixture.load_runs(1);
    fixture.prove("signed");
    assert!(data_keys(&server)[0].starts_with("lake/views/_iceberg/"));
    assert_eq!(
        glue.take_lines()
            .iter()
            .filter(|line| *line == "POST /v1/namespaces")
            .count(),
        2
    );
}

#[test]
fn vended_keys_reach_the_table_and_are_renewed() {
    let server = minio();
    let catalog = RestCatalog::in_bucket(&server).unwrap();
    let new_keys = || keys_for(&server, "warehouse/db/t", &["s3:GetObject"], &Value::Null);
    let (address, current) = (catalog.address(), Arc::new(Mutex::new(new_keys())));
    let (given, accepted) = (Arc::clone(&current), Arc::clone(&current));
    let vending = HttpProxy::start(move |mut request| {
        // This version has no chunks.
        request.head = request.head.replace("HTTP/1.1", "HTTP/1.0");
        let response = String::from_utf8(request.forward(&address)).unwrap();
        let mut body: Value = serde_json::from_str(response.split_once("\r\n\r\n").unwrap().1).unwrap();
        let [id, secret, token] = given.lock().unwrap().clone();
        let config = json!({"s3.access-key-id": id, "s3.secret-access-key": secret, "s3.session-token": token, "s3.session-token-expires-at-ms": (now_ms() + 1_000).to_string()});
        body["storage-credentials"] = json!(
            request
                .header("x-iceberg-access-delegation")
                .map(|_| [json!({"prefix": "s3://lake/warehouse", "config": config})])
        );
        HttpProxy::response(
            response.split(' ').nth(1).unwrap().parse().unwrap(),
            &body.to_string(),
        )
    })
    .unwrap();
    let mut fixture = Fixture::in_catalog(&catalog.url(), "db.t", "vended_credentials = true")
        .in_bucket(&server, "views");
    let _proxy = fixture.behind(&server, move |request, server| {
        match request.line().contains("warehouse")
            && !request.head.contains(&accepted.lock().unwrap()[0])
        {
            true => error(400, "ExpiredToken"),
            false => request.forward(server),
        }
    });
    fixture.job.edit(&catalog.url(), &vending.url());
    set_keys(
        &mut fixture.job,
        &keys_for(&server, "views", READ_AND_DELETE, &Value::Null),
    );
    fixture.load_runs(1);
    let sleeper = asleep_at(fixture.add().load_command(&[]), "plan.written");
    *current.lock().unwrap() = new_keys();
    pause(std::time::Duration::from_secs(1));
    wake(sleeper).expect(0);
    fixture
        .run("maintain", &KEEP_ONE_SNAPSHOT)
        .expect(0)
        .warns(&["unless the catalog cleans"]);
    fixture.prove("vended");
    assert_eq!(fixture.stored_numbers().len(), 12);
}
