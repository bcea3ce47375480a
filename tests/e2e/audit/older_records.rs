//! Records that a first audit skips because they are older than `keep`, and whose sequences lie between newer ones.

use super::*;

impl Server<'_> {
    fn older_ms() -> i64 {
        *PAST_MS - 240 * HOUR_MS
    }

    /// Sends older records to a partition of their own.
    fn send_older(&self, sequences: impl IntoIterator<Item = u64>) {
        let record = |n| {
            self.record(Self::older_ms(), n, "{}".to_owned())
                .with_partition(1)
        };
        send(self.brokers, sequences.into_iter().map(record).collect());
    }

    /// Sends a count that may span more sequences than it has records.
    fn count_among(&self, time_ms: i64, sequences: RangeInclusive<u64>, records: u64) {
        let mut count = self.count_of(time_ms, sequences);
        count["count"] = records.into();
        let record = ProducerRecord::new(COUNTS_TOPIC.parse().unwrap(), count.to_string());
        send(self.brokers, vec![record.with_timestamp_ms(*PAST_MS)]);
    }

    /// Sends the records and counts of two sequences in a kept window.
    fn send_newer(&self, sequences: [u64; 2]) {
        for sequence in sequences {
            self.send_and_count(*PAST_MS, sequence..=sequence);
        }
    }
}

#[test]
fn a_first_audit_tells_older_records_from_lost_ones() {
    const LAST: u64 = 25_000;
    let broker = broker_with_partitions(2, &[]);
    for (name, lost) in [("whole/1", None), ("lossy/1", Some(7))] {
        let server = Server::new(&broker, name);
        server.send_newer([1, LAST]);
        server.send_older((2..LAST).filter(|n| Some(*n) != lost));
        server.count(Server::older_ms(), 2..=LAST - 1);
    }
    assert_eq!(
        findings(&audit(&job(&broker, ""), &[])),
        ["gap source 1 lossy:[[7,7]]", "behind dataset 4"]
    );
}

#[test]
fn an_older_record_fills_a_gap_only_once_it_is_counted() {
    let broker = broker_with_partitions(2, &[]);
    let (server, job) = (Server::new(&broker, "web/1"), job(&broker, ""));
    server.send_newer([1, 5]);
    server.send_older(2..=4);
    for (sequence, gap) in [
        (2, "gap source 3 web:[[2,4]]"),
        (4, "gap source 2 web:[[3,4]]"),
        (3, "gap source 1 web:[[3,3]]"),
    ] {
        assert_eq!(findings(&audit(&job, &[])), [gap, "behind dataset 2"]);
        server.count(Server::older_ms(), sequence..=sequence);
    }
    assert_eq!(findings(&audit(&job, &[])), ["behind dataset 2"]);
}

#[test]
fn the_records_of_an_earlier_instance_with_the_same_name_hide_no_loss() {
    // First its records show the reuse, and then its count.
    for (older, last) in [(1..=3, 9), (2..=2, 3)] {
        let broker = broker_with_partitions(2, &[]);
        let server = Server::new(&broker, "web/1");
        server.send_older(older);
        server.send_newer([1, 3]);
        server.count_among(Server::older_ms(), 1..=last, 3);
        assert_eq!(
            findings(&audit(&job(&broker, ""), &[])),
            ["gap source 1 web:[[2,2]]", "behind dataset 2"]
        );
    }
}

#[test]
fn counted_records_are_lost_even_if_older_ones_have_their_sequences() {
    let broker = broker_with_partitions(2, &[]);
    let server = Server::new(&broker, "web/1");
    server.send_older(1..=3);
    server.count_among(*PAST_MS, 1..=3, 2);
    server.count(Server::older_ms(), 1..=3);
    assert_eq!(
        findings(&audit(&job(&broker, ""), &[])),
        ["lost source 2 web:[[1,3]]", "gap source 0 web:[]"]
    );
}

#[test]
fn a_later_backfill_does_not_end_the_search() {
    let broker = broker_with_partitions(2, &[]);
    let server = Server::new(&broker, "web/1");
    server.send_newer([1, 3]);
    server.send_older([2]);
    server.count(Server::older_ms(), 2..=2);
    Server::new(&broker, "web/2").send_older(1..=25_000);
    assert_eq!(
        findings(&audit(&job(&broker, ""), &[])),
        ["behind dataset 2"]
    );
}

#[test]
fn older_counts_reveal_a_loss_before_and_after_the_kept_sequences() {
    let broker = broker_with_partitions(2, &[]);
    let server = Server::new(&broker, "web/1");
    server.send_newer([3, 4]);
    for sequence in [1, 6] {
        server.send_older([sequence]);
        server.count(Server::older_ms(), sequence..=sequence);
    }
    assert_eq!(
        findings(&audit(&job(&broker, ""), &[])),
        [
            "gap source 1 web:[[2,2]]",
            "gap source 1 web:[[5,5]]",
            "behind dataset 2"
        ]
    );
}
