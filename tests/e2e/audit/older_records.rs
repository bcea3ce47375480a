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
        self.send_count(*PAST_MS, &count);
    }

    /// Sends the records and counts of two sequences in a kept window.
    fn send_newer(&self, sequences: [u64; 2]) {
        for sequence in sequences {
            self.send_and_count(*PAST_MS, sequence..=sequence);
        }
    }
}

#[test]
fn the_loss_of_a_counted_older_record_belongs_to_its_own_window() {
    let broker = broker_with_partitions(2, &[]);
    let (server, job) = (Server::new(&broker, "web/1"), job(&broker, ""));
    server.send_newer([1, 5]);
    server.send_older([2, 4]);
    server.count_among(Server::older_ms(), 2..=4, 3);
    let report = audit(&job, &[]);
    assert_eq!(findings(&report), ["behind dataset 2"]);
    assert!(report.json["warnings"].to_string().contains("--keep"));
}

#[test]
fn an_uncounted_older_record_hides_no_loss() {
    let broker = broker_with_partitions(2, &[]);
    let server = Server::new(&broker, "web/1");
    server.send_newer([1, 5]);
    server.send_older(2..=4);
    server.count_among(Server::older_ms(), 2..=4, 2);
    assert_eq!(
        findings(&audit(&job(&broker, ""), &[])),
        ["gap source 0 web:[[2,4]]", "behind dataset 2"]
    );
}

#[test]
fn older_counts_close_a_gap_as_they_arrive() {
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
fn a_first_audit_reads_the_records_just_before_the_oldest_window() {
    let broker = broker_with_partitions(2, &[]);
    let server = Server::new(&broker, "web/1");
    server.send_newer([1, 3]);
    let since_ms = jiff::Timestamp::now().as_millisecond() / HOUR_MS * HOUR_MS - 72 * HOUR_MS;
    let record = server
        .record(since_ms - 1, 2, "{}".to_owned())
        .with_partition(1);
    send(server.brokers, vec![record]);
    let report = audit(&job(&broker, ""), &[]);
    // The oldest window moves when the hour changes.
    if report.json["audited_at_ms"].as_i64().unwrap() >= since_ms + 73 * HOUR_MS {
        return a_first_audit_reads_the_records_just_before_the_oldest_window();
    }
    assert_eq!(findings(&report), ["behind dataset 2"]);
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
