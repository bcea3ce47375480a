//! Renewed credentials of running processes, and Kerberos logins at a broker.

use std::fs;
use std::process::Command;

use rustix::process::Signal;
use test_support::{Authority, Kdc, Process, kafka, process};

use super::{PATIENCE, Site, listener, new_cluster, printed, start};
use crate::{ends, logferry, write};

fn mirror(target: &Site, source: &str, settings: &str) -> Process {
    let text = format!(
        "[target]\nbrokers = {:?}\n[[mirror]]\nbrokers = ['{source}']\ntopics = ['views']\n{settings}",
        target.brokers
    );
    target.start_mirror("mirror", &text)
}

#[test]
fn followers_and_mirrors_use_renewed_certificates_and_ignore_broken_ones() {
    let (site, target, cluster) = (Site::new(2), Site::new(1), new_cluster());
    // A new authority makes the old certificates as useless as their expiry does.
    let renew = || {
        let authority = Authority::new(site.dir.path(), "pki").unwrap();
        for name in ["broker", "mirror"] {
            authority.host(name, &["localhost"]).unwrap();
        }
    };
    let files = |ca, name| {
        format!(
            "{ca} = '{0}/ca.pem'\ncertificate_file = '{0}/{name}.pem'\nkey_file = '{0}/{name}.key'\n",
            site.path("pki").display()
        )
    };
    renew();
    let [(_, first), (address, second)] = [1, 2].map(|id| {
        let ((address, listener), server, client) = (
            listener("ssl"),
            files("client_ca_file", "broker"),
            files("ca_file", "broker"),
        );
        let tls = format!(
            "[broker.tls]\nclient_auth = 'required'\n{server}[broker.cluster.tls]\n{client}"
        );
        (
            address,
            site.file(
                id,
                &format!("{listener}{cluster}replication_factor = 2\nlistener = 'SAFE'\n{tls}"),
            ),
        )
    });
    let (staying, mut restarted, _target) =
        (start(&first), start(&second), start(&target.file(1, "")));
    site.fill();
    let mirror = mirror(
        &target,
        &address,
        &format!("[mirror.tls]\n{}", files("ca_file", "mirror")),
    );
    target.has_records(1);
    let mut restart = |times| {
        restarted.terminate(PATIENCE).unwrap();
        restarted = start(&second);
        site.wait_for(|| {
            printed(&site.run("cluster status"))
                .matches("leads 4 of")
                .count()
                == 2
        });
        site.produce();
        site.status_shows("every replica in sync");
        target.has_records(times);
    };
    renew();
    for running in [&staying, &mirror] {
        process::send(running.pid(), Signal::HUP).unwrap();
    }
    restart(2);
    let other = fs::read_to_string(site.path("pki/broker.pem")).unwrap();
    for (times, broken) in [(3, other.split_at(200).0), (4, &other)] {
        let errors = || {
            mirror
                .output()
                .unwrap()
                .matches("keeping the previous")
                .count()
        };
        let before = errors();
        fs::write(site.path("pki/mirror.pem"), broken).unwrap();
        restart(times);
        target.wait_for(|| errors() > before);
    }
}

#[test]
fn a_mirror_follows_its_password_file() {
    let (site, target, (address, listener)) =
        (Site::new(1), Site::new(1), listener("sasl_plaintext"));
    let start_with = |password| {
        write(site.dir.path(), "password", password);
        start(&site.file(
            1,
            &format!("{listener}[broker.sasl]\nusers = {{ mirror = '{password}' }}\n"),
        ))
    };
    let (mut source, _target) = (start_with("old"), start(&target.file(1, "")));
    site.fill();
    let login = format!(
        "[mirror.sasl]\nmechanism = 'SCRAM-SHA-256'\nusername = 'mirror'\npassword_file = '{}'",
        site.path("password").display()
    );
    let _mirror = mirror(&target, &address, &login);
    target.has_records(1);
    source.terminate(PATIENCE).unwrap();
    let _source = start_with("new");
    site.produce();
    target.has_records(2);
}

/// Returns Kafka's tool, which lists the topics as `alice`.
fn java_lister(site: &Site, kdc: &Kdc, address: &str) -> Command {
    let properties = format!(
        "security.protocol=SASL_PLAINTEXT\nsasl.kerberos.service.name=kafka\nsasl.jaas.config=\
         com.sun.security.auth.module.Krb5LoginModule required useKeyTab=true keyTab=\"{}\" principal=\"alice\";",
        kdc.keytab("alice").display()
    );
    let mut java = kafka().tool_command("org.apache.kafka.tools.TopicCommand");
    java.args([
        "--list",
        "--bootstrap-server",
        address,
        "--command-config",
        &write(site.dir.path(), "java.properties", properties),
    ]);
    java.env(
        "JAVA_TOOL_OPTIONS",
        format!("-Djava.security.krb5.conf={}", kdc.krb5_conf().display()),
    );
    java
}

#[test]
fn java_librdkafka_and_logferry_log_in_by_kerberos_and_acls_apply_to_the_mapped_name() {
    let (site, kdc, (address, listener)) = (
        Site::new(1),
        Kdc::start().unwrap(),
        listener("sasl_plaintext"),
    );
    let broker = |keys| {
        let settings = format!(
            "{listener}[broker.acls]\nenabled = true\nsuper_users = ['User:ANONYMOUS']\n[broker.kerberos]\nkeytab = '{}'\n\
             principal = 'kafka/localhost'\nrules = ['RULE:[1:$1](alice)s/.*/reader/']",
            kdc.keytab(keys).display()
        );
        let mut command = logferry();
        command
            .args(["broker", "--config", &site.file(1, &settings)])
            .env("KRB5_CONFIG", kdc.krb5_conf());
        command
    };
    ends(
        &broker("alice").output().unwrap(),
        2,
        &["[broker.kerberos]", "alice.keytab"],
    );
    let _broker = Process::start(
        "broker",
        &broker("kafka/localhost"),
        &site.path("broker.log"),
    )
    .unwrap();
    site.fill();
    site.ok("topics create secrets");
    site.ok("acls add --principal User:reader --operation Read --topic views --execute");
    site.ok("acls add --principal User:alice --operation Read --topic secrets --execute");

    let mut java = java_lister(&site, &kdc, &address);
    let mut kcat = Command::new("kcat");
    kcat.args([
        "-L",
        "-m30",
        "-b",
        &address,
        "-Xsecurity.protocol=sasl_plaintext",
        "-Xsasl.kerberos.min.time.before.relogin=0",
    ]);
    let mut ours = logferry();
    ours.args(["topics", "-b", &address]).env(
        "LOGFERRY_CLIENT_CONFIG",
        write(
            site.dir.path(),
            "client.toml",
            "[sasl]\nmechanism = 'GSSAPI'",
        ),
    );
    let run_as = |client: &mut Command, user| {
        client
            .env("KRB5_CONFIG", kdc.krb5_conf())
            .env("KRB5CCNAME", kdc.kinit(user).unwrap())
            .output()
            .unwrap()
    };
    for client in [&mut java, &mut kcat, &mut ours] {
        let output = run_as(client, "alice");
        assert!(
            printed(&output).contains("views") && !printed(&output).contains("secrets"),
            "{output:?}{}",
            site.logs()
        );
    }
    site.ok("acls remove --principal User:alice --operation Read --topic secrets --execute");
    site.logs_line(&["deleted", "secrets", "User:ANONYMOUS"]);
    assert!(!run_as(&mut ours, "kafka/localhost").status.success());
    site.logs_line(&["no rule of kerberos.rules"]);
}
