//! Profiles in `~/.aws`, and roles that the server's token service gives out.

use std::fs;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::time::Duration;

use test_support::{HttpProxy, S3Server};

use super::access::set_keys;
use super::faults::error;
use super::{Fixture, minio};
use crate::harness::{asleep_at, now_ms, pause, wake};

const ROLE: &str = "arn:aws:iam::123456789012:role/loader";

#[test]
fn profiles_and_hadoops_role_give_keys_and_address() {
    let server = minio();
    let mut fixture = Fixture::new("").in_bucket(&server, "views");
    let (home, url, id, secret) = (
        fixture.job.dir.path().to_owned(),
        server.url(),
        S3Server::KEY_ID,
        S3Server::SECRET,
    );
    let config = [
        format!("[default]\nendpoint_url = {url}\ns3 =\n  addressing_style = path"),
        format!(
            "[profile role]\nrole_arn = {ROLE}\nsource_profile = process\nservices = own\n[services own]\ns3 =\n  endpoint_url = {url}"
        ),
        format!(
            "[profile 'process']\ncredential_process = echo '{{\"AccessKeyId\": \"{id}\", \"SecretAccessKey\": \"{secret}\"}}'"
        ),
        format!(
            "[profile sso]\nsso_session = a\n[profile loop]\nrole_arn = {ROLE}\nsource_profile = loop"
        ),
    ];
    fs::create_dir(home.join(".aws")).unwrap();
    fs::write(home.join(".aws/config"), config.join("\n")).unwrap();
    fs::write(
        home.join(".aws/credentials"),
        format!(
            "\u{feff}[default]\r\naws_access_key_id={id}\r\naws_secret_access_key={secret}\r\n"
        ),
    )
    .unwrap();
    set_keys(&mut fixture.job, &Default::default());
    for name in [
        "AWS_CONFIG_FILE",
        "AWS_SHARED_CREDENTIALS_FILE",
        "AWS_ENDPOINT_URL_S3",
    ] {
        fixture.job.set(name, "");
    }
    // If a profile's address were missed, this proxy would keep the request from Amazon.
    for (name, value) in [
        ("HOME", home.to_str().unwrap()),
        ("HTTPS_PROXY", "http://127.0.0.1:1"),
        ("NO_PROXY", "127.0.0.1"),
    ] {
        fixture.job.set(name, value);
    }
    for (profile, cause) in [
        ("sso", "export-credentials"),
        ("loop", "its own"),
        ("other", "is in neither"),
    ] {
        fixture.job.set("AWS_PROFILE", profile);
        fixture.job.load().expect(2).says(&[cause]);
    }
    for profile in ["role", ""] {
        fixture.job.set("AWS_PROFILE", profile);
        fixture.load_runs(1);
    }

    assert_hadoops_role_only_reads(fixture, &server);
}

fn assert_hadoops_role_only_reads(mut fixture: Fixture, server: &S3Server) {
    let (home, url) = (fixture.job.dir.path().to_owned(), server.url());
    let (id, secret) = (S3Server::KEY_ID, S3Server::SECRET);
    let provider = "org.apache.hadoop.fs.s3a.auth.AssumedRoleCredentialProvider";
    let read_only = r#"{"Version":"2012-10-17","Statement":[{"Effect":"Allow","Action":["s3:GetObject","s3:ListBucket"],"Resource":["arn:aws:s3:::*"]}]}"#;
    let site = [
        ("endpoint", &*url),
        ("access.key", id),
        ("secret.key", secret),
        ("aws.credentials.provider", provider),
        ("assumed.role.arn", ROLE),
        ("assumed.role.policy", read_only),
        ("acl.default", "PublicRead"),
    ];
    let site = site.map(|(name, value)| {
        format!("<property><name>fs.s3a.{name}</name><value>{value}</value></property>")
    });
    fs::write(
        home.join("core-site.xml"),
        format!("<configuration>{}</configuration>", site.concat()),
    )
    .unwrap();
    fixture.job.set("HADOOP_CONF_DIR", home.to_str().unwrap());
    fixture.prove("with a role that only reads");
    fixture
        .add()
        .load()
        .expect(69)
        .says(&["AccessDenied", "fs.s3a.acl.default"]);
}

#[test]
fn a_role_is_renewed_during_a_load_and_its_refusal_is_named() {
    let server = minio();
    let mut fixture = Fixture::new(&format!(
        "{}[s3]\nrole_arn = '{ROLE}'\n",
        super::SHORT_LEASE
    ))
    .in_bucket(&server, "views");
    let (address, is_refused) = (server.address(), Arc::new(AtomicBool::new(false)));
    let refuses = Arc::clone(&is_refused);
    let service = HttpProxy::start(move |request| {
        let answer = String::from_utf8(request.forward(&address)).unwrap();
        let end = jiff::Timestamp::from_millisecond(now_ms() + 1_000).unwrap();
        let body = answer.split_once("\r\n\r\n").unwrap().1.replace(
            "<Credentials>",
            &format!("<Credentials><Expiration>{end}</Expiration>"),
        );
        if refuses.load(SeqCst) {
            error(403, "AccessDenied")
        } else {
            HttpProxy::response(200, &body)
        }
    })
    .unwrap();
    fixture.job.set("AWS_ENDPOINT_URL_STS", &service.url());
    for code in [0, 69] {
        let sleeper = asleep_at(fixture.add().load_command(&[]), "plan.written");
        is_refused.store(code != 0, SeqCst);
        pause(Duration::from_secs(1));
        let loaded = wake(sleeper).expect(code);
        assert!(!loaded.stderr.contains(S3Server::SECRET));
        if code != 0 {
            loaded.says(&["cannot assume the role", "trust policy"]);
        }
    }
    is_refused.store(false, SeqCst);
    fixture.job.load().expect(0);
    fixture.prove("after the refusal");
}
