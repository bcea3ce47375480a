//! The broker's signal handling.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use rustix::process::Signal;
use test_support::wait_until;

use crate::harness::OurBroker;

/// A `SaslHandshake` version 1 request for an invalid one-letter mechanism.
const HANDSHAKE: &[u8] = b"\0\0\0\x0d\0\x11\0\x01\0\0\0\0\xff\xff\0\x01X";

fn wait_for_line(broker: &OurBroker, about: &str) -> String {
    let line = || {
        let log = broker.log();
        let found = log.lines().find(|line| line.contains(about));
        found.map(str::to_owned)
    };
    wait_until(Duration::from_secs(20), || line().is_some()).unwrap();
    line().unwrap()
}

#[test]
fn a_hangup_is_survived_and_a_second_sigterm_ends_the_broker_at_once_with_a_line_each() {
    let mut broker = OurBroker::start_with(&[
        ("LOGFERRY__BROKER__PROTOCOL", "sasl_plaintext"),
        ("LOGFERRY__BROKER__SASL__USERS", "{alice = \"x\"}"),
        ("LOGFERRY__BROKER__SASL__FAILURE_DELAY", "30m"),
        ("LOGFERRY__BROKER__AUTHENTICATION_TIMEOUT", "1h"),
        ("LOGFERRY__BROKER__DRAIN_TIMEOUT", "30m"),
    ]);
    broker.signal(Signal::HUP);
    let line = wait_for_line(&broker, "certificate and user reload finished");
    assert!(line.contains("users=\"reloaded\""), "{line}");

    // A client that waits for its failure response delays the shutdown. Once the first request gets a
    // response, the broker has received both.
    let mut client = TcpStream::connect(&broker.address).unwrap();
    let versions = b"\0\0\0\x0a\0\x12\0\0\0\0\0\x07\xff\xff";
    client.write_all(&[versions, HANDSHAKE].concat()).unwrap();
    client.read_exact(&mut [0; 8]).unwrap();
    broker.signal(Signal::TERM);
    wait_until(Duration::from_secs(20), || {
        TcpStream::connect(&broker.address).is_err()
    })
    .unwrap();
    // A signal right after the first counts as the same one.
    let since = Instant::now();
    wait_until(Duration::from_secs(20), || {
        since.elapsed().as_millis() > 300
    })
    .unwrap();
    broker.signal(Signal::TERM);
    assert_eq!(broker.exit_code(), Some(143));
    let line = wait_for_line(&broker, "second signal, exiting immediately");
    assert!(line.contains("WARN"), "{line}");
}
