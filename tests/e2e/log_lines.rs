//! The broker keeps working when its log output is not read or cannot be written.

use crate::harness::OurBroker;

/// Fills a pipe of 64 KiB many times.
const EVERYTHING: (&str, &str) = ("LOGFERRY_LOG", "trace");

/// Creates topics, each of which logs while holding a lock.
fn work(broker: &OurBroker) {
    for number in 0..40 {
        let topic = format!("orders-{number}");
        broker.create_topic(&topic, 2, &[]);
        broker.produce(&topic, 1, &["a line".to_owned()]);
    }
}

#[test]
fn a_broker_with_unread_log_output_serves_and_stops() {
    let (broker, _unread) = OurBroker::start_unread(&[EVERYTHING]);
    work(&broker);
    broker.stop_cleanly();
}

#[test]
fn a_broker_whose_log_cannot_be_written_serves_and_stops() {
    let (broker, unread) = OurBroker::start_unread(&[EVERYTHING]);
    drop(unread);
    work(&broker);
    broker.stop_cleanly();
}
