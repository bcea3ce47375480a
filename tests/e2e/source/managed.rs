//! Managed services, as far as a mock can stand for them.

use std::io::{Read as _, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::thread;

use crate::harness::{Job, Loaded, OurBroker, assert_has, events, logferry};

/// The key and the versions of the APIs that Azure's Event Hubs has had from its start.
const EVENT_HUBS: [[i16; 3]; 8] = [
    [0, 3, 5],
    [1, 4, 6],
    [2, 0, 2],
    [3, 0, 5],
    [8, 0, 3],
    [9, 0, 3],
    [10, 0, 1],
    [18, 0, 1],
];

/// Answers `ApiVersions` itself, and passes all else on.
fn serve(mut client: &TcpStream, broker: &str) -> std::io::Result<()> {
    let mut broker = TcpStream::connect(broker)?;
    let (mut from, mut to) = (broker.try_clone()?, client.try_clone()?);
    thread::spawn(move || std::io::copy(&mut from, &mut to));
    let mut size = [0; 4];
    while client.read_exact(&mut size).is_ok() {
        let mut request = vec![0; u32::from_be_bytes(size) as usize];
        client.read_exact(&mut request)?;
        let [0, 18, 0, version, ..] = request[..] else {
            broker.write_all(&[&size, &request[..]].concat())?;
            continue;
        };
        let mut response = [
            &request[4..8],
            &[0, if version > 1 { 35 } else { 0 }, 0, 0, 0, 8],
        ]
        .concat();
        response.extend(
            EVENT_HUBS
                .iter()
                .flatten()
                .flat_map(|number| number.to_be_bytes()),
        );
        response.extend(if version == 1 { &[0; 4][..] } else { &[] });
        client.write_all(
            &[
                &u32::try_from(response.len()).unwrap().to_be_bytes(),
                &response[..],
            ]
            .concat(),
        )?;
    }
    broker.shutdown(Shutdown::Both)
}

#[test]
fn a_cluster_with_the_versions_of_event_hubs_is_loaded() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let mut broker = OurBroker::holding(&events(0, 30, 50));
    broker.kill();
    broker.start_again_with(&[("LOGFERRY__BROKER__ADVERTISED", &format!("{address:?}"))]);
    let upstream = broker.address.clone();
    thread::spawn(move || {
        for client in listener.incoming().flatten() {
            let upstream = upstream.clone();
            thread::spawn(move || serve(&client, &upstream));
        }
    });

    let job = Job::from_init(&address, "t", &[]);
    assert_has(&job.prints("check", &[]), "no topic ids or leader epochs");
    for _ in 0..2 {
        job.load().expect(0);
    }
    job.prints("status", &[]);
    job.prove(30, "through the mock");
}

#[test]
fn the_framing_of_glue_is_named() {
    let broker = OurBroker::holding(&["\u{3}\u{0}sixteen bytes id\u{2}a"]);
    let dir = tempfile::tempdir().unwrap();
    Loaded::from(
        logferry()
            .args(["init", "t", "-b", &broker.address])
            .current_dir(&dir)
            .output()
            .unwrap(),
    )
    .expect(2)
    .says(&["AWS Glue", "\"raw\""]);
}
