//! `logferry cat` as a member of a group that coordinates through ZooKeeper.

mod churn;

use std::fs::{self, File};
use std::process::{Command, Output, Stdio};
use std::time::Duration;

use rustix::process::Signal;
use test_support::{Authority, ZooKeeper, ZooKeeperOptions, random_topic, zookeeper};

use crate::harness::{Loaded, OurBroker, assert_success, logferry, spawn, wait};

const PATIENCE: Duration = Duration::from_secs(60);

fn cat(broker: &OurBroker, group: &str, more: &[&str]) -> Command {
    let mut command = logferry();
    command.args(["cat", "t", "--brokers", &broker.address, "--group", group]);
    command
        .args(["--zookeeper", &zookeeper().address()])
        .args(more);
    command
}

fn run(command: Command) -> Output {
    wait(spawn(command), PATIENCE)
}

#[test]
fn cat_commits_exactly_what_it_has_written() {
    let broker = OurBroker::holding(&["a", "b", "c", "d", "e"]);
    let group = random_topic("group");
    let prints = |more: &[&str]| {
        let output = run(cat(&broker, &group, more));
        assert_success(&output);
        String::from_utf8(output.stdout).unwrap()
    };
    assert_eq!(prints(&["--from", "1", "--count", "1"]), "b\n");

    // A closed pipe, a full disk and a record that cannot be decoded leave the offset alone.
    let (reader, closed) = std::io::pipe().unwrap();
    drop(reader);
    let full = File::options().write(true).open("/dev/full").unwrap();
    for (stdout, code) in [(Stdio::from(closed), 0), (Stdio::from(full), 1)] {
        let mut command = cat(&broker, &group, &[]);
        let child = command
            .stdout(stdout)
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        Loaded::from(wait(child, PATIENCE)).expect(code);
    }
    let schema = broker.folder().join("schema.avsc");
    fs::write(&schema, r#""double""#).unwrap();
    let avro = ["--framing", "bare", "--schema", schema.to_str().unwrap()];
    Loaded::from(run(cat(&broker, &group, &avro)))
        .expect(65)
        .says(&["t-0 at offset 2"]);

    assert_eq!(prints(&["--to", "3"]), "c\n");
    assert_eq!(prints(&["--from", "latest"]), "d\ne\n");

    let file = broker.folder().join("followed");
    let mut command = cat(&broker, &group, &["--follow"]);
    let follower = command
        .stdout(File::create(&file).unwrap())
        .spawn()
        .unwrap();
    broker.add(&["f"]);
    let followed = test_support::wait_until(PATIENCE, || fs::read(&file).unwrap() == b"f\n");
    test_support::process::send(follower.id(), Signal::TERM).unwrap();
    assert_success(&wait(follower, PATIENCE));
    followed.unwrap();
    assert_eq!(prints(&[]), "");

    Loaded::from(run(cat(&broker, "a/b", &[])))
        .expect(2)
        .says(&["group name"]);
    assert_success(&broker.topics(&["delete", "t"]));
    broker.create_topic("t", 1, &[]);
    Loaded::from(run(cat(&broker, &group, &[])))
        .expect(66)
        .says(&["belong to the topic with id"]);
}

#[test]
fn cat_takes_tls_to_zookeeper_from_the_clients_file() {
    let broker = OurBroker::holding(&["a"]);
    let ca = Authority::new(broker.folder(), "ca").unwrap();
    let own = ca.client("cat").unwrap();
    let zookeeper = ZooKeeper::start(&ZooKeeperOptions {
        tls: Some((ca.host("zookeeper", &["127.0.0.1"]).unwrap(), ca.ca_file())),
        ..ZooKeeperOptions::default()
    })
    .unwrap();
    let with = |text: &str| {
        let file = broker.folder().join("client.toml");
        fs::write(&file, text).unwrap();
        let mut command = logferry();
        command.args(["cat", "t", "--brokers", &broker.address, "--group", "g"]);
        command.args(["--zookeeper", &zookeeper.secure_address()]);
        command.arg("--client-config").arg(file);
        run(command)
    };
    Loaded::from(with(""))
        .expect(2)
        .says(&["uses TLS", "set zookeeper_tls"]);
    let anonymous = format!("[zookeeper_tls]\nca_file = {:?}\n", ca.ca_file());
    Loaded::from(with(&anonymous))
        .expect(2)
        .says(&["requires a client certificate"]);
    let (certificate, key) = (own.certificate_file, own.key_file);
    let output = with(&format!(
        "{anonymous}certificate_file = {certificate:?}\nkey_file = {key:?}\n"
    ));
    assert_success(&output);
    assert_eq!(output.stdout, b"a\n");
}
