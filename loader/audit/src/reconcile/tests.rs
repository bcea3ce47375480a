//! Reconciliation, on ledgers that are filled by hand. Times are in minutes; a window has ten, and the grace five.

mod older_windows;
mod settled;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use proptest::prelude::*;
use serde_json::json;

use super::*;
use crate::finding::Verdict;
use crate::headers::AuditMarks;
use crate::ledger::{PartitionCursor, ReceivedCount, Tier};

const ZERO_MS: i64 = 500_000 * HOUR_MS;

const fn ms(minute: i64) -> i64 {
    ZERO_MS + minute * 60_000
}

/// A topic in a live cluster and its copy.
struct World {
    ledger: Ledger,
    settings: AuditSettings,
    live: BTreeMap<i32, Range<u64>>,
    /// The copy's offsets, where they differ.
    copy: BTreeMap<i32, Range<u64>>,
}

impl World {
    fn new() -> Self {
        let mut ledger = Ledger::default();
        ledger.tiers = vec![Tier::new("live"), Tier::new("copy")];
        let settings = AuditSettings::for_test(ms(-120), ms(0));
        let (live, copy) = Default::default();
        Self {
            ledger,
            settings,
            live,
            copy,
        }
    }

    /// Begins a pass.
    fn at(&mut self, minute: i64) -> &mut Self {
        self.settings.now_ms = ms(minute);
        self
    }

    fn record(&mut self, partition: i32, minute: i64, origin: Option<(&str, u64)>) {
        let log = self.live.entry(partition).or_default();
        let marks = AuditMarks {
            event_ms: None,
            time_ms: ms(minute),
            origin: origin.map(|(server, sequence)| (server.into(), sequence)),
        };
        self.ledger
            .add_record((partition, log.end), &marks, &self.settings);
        self.ledger
            .cursors
            .insert(partition, PartitionCursor::default());
        log.end += 1;
    }

    fn records(
        &mut self,
        server: &str,
        minute: i64,
        sequences: impl IntoIterator<Item = u64>,
    ) -> &mut Self {
        for sequence in sequences {
            self.record(0, minute, Some((server, sequence)));
        }
        self
    }

    /// Adds the count of the window at `minute`, sent at its end.
    fn count(&mut self, server: &str, minute: i64, sequences: RangeInclusive<i64>) -> &mut Self {
        let records = sequences.clone().count();
        self.count_with(server, minute, sequences, records, false)
    }

    fn close(&mut self, server: &str, minute: i64, sequences: RangeInclusive<i64>) -> &mut Self {
        let records = sequences.clone().count();
        self.count_with(server, minute, sequences, records, true)
    }

    fn count_with(
        &mut self,
        server: &str,
        minute: i64,
        sequences: RangeInclusive<i64>,
        records: usize,
        closing: bool,
    ) -> &mut Self {
        let count = json!({
            "topic": "t", "server": server, "window_start_ms": ms(minute), "window_end_ms": ms(minute + 10),
            "count": records, "first_sequence": sequences.start(), "last_sequence": sequences.end(), "closing": closing,
        });
        let arrival = ReceivedCount {
            count: serde_json::from_value(count).unwrap(),
            timestamp_ms: ms(minute + 10),
            is_stamped_by_broker: true,
        };
        self.ledger.add_count(&arrival, &self.settings);
        self
    }

    /// Ends the pass, and reports on the first minutes. The ledger goes through its stored form.
    fn report(&mut self, minutes: i64) -> TopicReport {
        let mut copy = self.live.clone();
        copy.extend(self.copy.clone());
        for (tier, logs) in self.ledger.tiers.iter_mut().zip([&self.live, &copy]) {
            tier.observe(logs, self.ledger.observed_ms, &self.settings);
        }
        self.ledger.observed_ms = Some(self.settings.now_ms);
        self.ledger.compact(&"t".parse().unwrap()).unwrap();
        self.ledger = postcard::from_bytes(&postcard::to_vec(&self.ledger).unwrap()).unwrap();
        self.ask(&Question {
            from_ms: Some(ms(0)),
            to_ms: Some(ms(minutes)),
            windows: true,
        })
        .unwrap()
    }

    fn ask(&self, question: &Question) -> Option<TopicReport> {
        let facts = TopicFacts {
            topic: "t",
            ledger: &self.ledger,
            dataset: None,
            settings: &self.settings,
            unrelated: Vec::new(),
            problem: None,
            open_transaction_ms: None,
            unread_counts: Vec::new(),
        };
        facts.report(question)
    }

    /// Ends the pass, and returns each finding as `FROM-TO cause records server:sequences`.
    fn findings(&mut self, minutes: i64) -> Vec<String> {
        self.report(minutes).findings.iter().map(brief).collect()
    }
}

fn brief(finding: &Finding) -> String {
    let [from, to] = [finding.from_ms, finding.to_ms].map(|ms| (ms - ZERO_MS) / 60_000);
    let mut text = format!("{from}-{to} {:?} {}", finding.cause, finding.records);
    for named in &finding.servers {
        let among = if named.exact { "" } else { "~" };
        text += &format!(" {}:{among}{:?}", named.server, named.sequences);
    }
    text
}

const NONE: [&str; 0] = [];

#[test]
fn a_finding_says_that_it_leaves_offsets_out() {
    let mut world = World::new();
    (0..105).for_each(|partition| world.at(60).record(partition, 0, None));
    let text = &world.report(10).findings[0].text;
    assert!(text.ends_with("only 100 of 105 offset ranges"), "{text}");
}

#[test]
fn a_window_is_complete_only_after_its_deadline() {
    let mut world = World::new();
    world.at(14).records("a", 3, 1..=5).close("a", 0, 1..=5);
    assert_eq!(world.findings(10), ["0-10 Open 0"]);
    let report = world.at(15).report(20);
    let verdicts = (report.windows[0].verdict, report.total.verdict);
    assert_eq!(verdicts, (Verdict::Complete, Verdict::NotYet));
    assert_eq!(report.complete_through_ms, Some(ms(10)));
}

#[test]
fn a_double_does_not_hide_a_loss_and_the_watermark_does_not_jump_it() {
    let mut world = World::new();
    world.at(40).records("a", 1, 1..=3).count("a", 0, 1..=3);
    world.records("a", 11, [4, 6, 6]).count("a", 10, 4..=6);
    world.records("a", 21, [7]).close("a", 20, 7..=7);
    assert_eq!(
        world.findings(30),
        ["10-20 Lost 1 a:[[5, 5]]", "10-20 Doubled 1 a:[[6, 6]]"]
    );
    let report = world.report(30);
    assert_eq!(report.complete_through_ms, Some(ms(10)));
    let copy = report.total.tiers[1].each().map(|(_, records)| records);
    assert_eq!((report.total.produced, copy), (7, [6, 1, 1, 0, 0, 0]));
}

#[test]
fn counted_records_are_awaited_then_missing_then_late() {
    let mut world = World::new();
    world.at(11).records("a", 1, 1..=2).close("a", 0, 1..=4);
    assert_eq!(
        world.findings(10),
        ["0-10 Open 0", "0-10 InFlight 2 a:[[3, 4]]"]
    );
    assert_eq!(world.at(16).findings(10), ["0-10 Lost 2 a:[[3, 4]]"]);
    world.at(30).records("a", 2, 3..=4);
    assert_eq!(world.findings(10), ["0-10 Late 2 a:[[3, 4]]"]);
    assert_eq!(world.at(90).report(10).total.verdict, Verdict::Complete);
}

#[test]
fn a_finding_names_only_its_own_offsets_unless_they_are_too_scattered() {
    let offsets_of_late = |records: u64| {
        let mut world = World::new();
        world.at(16).records("a", 1, [1]).report(10);
        for sequence in 1..=records {
            world
                .at(30)
                .records("b", 29, [sequence])
                .records("a", 2, [sequence + 1]);
        }
        let mut findings = world.report(10).findings.into_iter();
        let late = findings
            .find(|finding| finding.cause == Cause::Late)
            .unwrap();
        assert_eq!(late.text.contains("among offsets"), records > 100);
        late.offsets
            .iter()
            .map(|at| (at.start, at.end))
            .collect::<Vec<_>>()
    };
    assert_eq!(offsets_of_late(2), [(2, 3), (4, 5)]);
    assert_eq!(offsets_of_late(100).len(), 100);
    assert_eq!(offsets_of_late(101), [(1, 203)]);
}

#[test]
fn unmarked_records_are_named_by_their_own_offsets() {
    let mut world = World::new();
    for origin in [None, Some(("a", 1)), None] {
        world.at(30).record(0, 1, origin);
    }
    let report = world.close("a", 0, 1..=1).report(10);
    let text = &report.findings[0].text;
    assert!(
        text.ends_with("(offsets 0..1 of partition 0, 2..3 of partition 0)"),
        "{text}"
    );
}

#[test]
fn a_count_may_come_late_twice_or_never() {
    let mut world = World::new();
    world.at(16).records("a", 9, 1..=3);
    assert_eq!(world.findings(10), ["0-10 CountAwaited 3 a:[]"]);
    assert_eq!(
        world.at(25).findings(90),
        [
            "0-10 Uncounted 3 a:[]",
            "0-70 Silent 0 a:[]",
            "20-90 Open 0"
        ]
    );
    world.at(26).close("a", 0, 1..=3).close("a", 0, 1..=3);
    let report = world.report(20);
    assert_eq!(
        (report.total.verdict, report.total.produced),
        (Verdict::Complete, 3)
    );
}

#[test]
fn a_running_server_holds_a_window_back_until_it_has_counted_it() {
    let mut world = World::new();
    world.at(10).records("a", 1, 1..=3).count("a", 0, 1..=3);
    world.settings.grace_ms = 120_000;
    assert_eq!(world.at(21).findings(10), NONE);
    // All its records of the second window may be stuck on the way.
    assert_eq!(world.at(23).findings(20), ["10-20 Silent 0 a:[]"]);
    world.at(24).count_with("a", 10, 4..=4, 0, false);
    assert_eq!(world.findings(20), NONE);
}

#[test]
fn records_that_were_lost_with_their_count_leave_a_gap() {
    let mut world = World::new();
    world.at(60).records("a", 1, 1..=3).count("a", 0, 1..=3);
    world.records("a", 21, 8..=9).close("a", 20, 8..=9);
    assert_eq!(world.findings(40), ["0-30 Gap 4 a:[[4, 7]]"]);

    let mut headless = World::new();
    headless
        .at(60)
        .records("a", 1, 1..=3)
        .records("a", 21, 8..=9)
        .close("a", 20, 8..=9);
    assert_eq!(
        headless.findings(40),
        ["0-10 Uncounted 3 a:[]", "0-30 Gap 4 a:[[4, 7]]"]
    );

    let mut interleaved = World::new();
    interleaved
        .at(60)
        .records("a", 1, [1, 3])
        .count_with("a", 0, 1..=3, 2, true);
    assert_eq!(interleaved.findings(40), ["0-10 Gap 0 a:[]"]);
}

#[test]
fn a_gap_is_awaited_until_the_deadline_of_the_window_after_it() {
    let mut world = World::new();
    world.at(11).records("a", 9, 1..=2).records("a", 10, [4]);
    assert_eq!(world.report(10).total.verdict, Verdict::NotYet);
    world.at(12).records("a", 9, [3]).count("a", 0, 1..=3);
    assert_eq!(world.at(15).findings(10), NONE);

    // Sequence 2 has a time in the second window.
    let mut interleaved = World::new();
    interleaved
        .at(16)
        .records("a", 9, [1, 3])
        .count_with("a", 0, 1..=3, 2, false);
    assert_eq!(interleaved.findings(10), ["0-10 CountAwaited 0 a:[]"]);
    assert_eq!(interleaved.at(25).findings(10), ["0-10 Gap 0 a:[]"]);
}

#[test]
fn a_count_of_zero_for_a_window_with_records_is_never_complete() {
    for (sequences, closing) in [(1..=1, true), (4..=4, true), (1..=3, true), (1..=1, false)] {
        let mut world = World::new();
        world
            .at(10)
            .records("a", 1, 1..=3)
            .count_with("a", 0, sequences, 0, closing);
        for minute in [10, 16, 30, 600] {
            assert_ne!(world.at(minute).report(10).total.verdict, Verdict::Complete);
        }
        assert_eq!(world.findings(10), ["0-10 Uncounted 3 a:[]"]);
    }
}

#[test]
fn a_restart_in_mid_window_is_complete_after_a_clean_stop_and_unproven_after_a_kill() {
    let restarted = |is_clean| {
        let mut world = World::new();
        world.at(90).records("web/1", 2, 1..=3);
        if is_clean {
            world.close("web/1", 0, 1..=3);
        }
        world
            .records("web/2", 6, 1..=2)
            .close("web/2", 0, 1..=2)
            .findings(60)
    };
    assert_eq!(restarted(true), NONE);
    assert_eq!(
        restarted(false),
        ["0-10 Uncounted 3 web/1:[]", "0-10 Silent 0 web/1:[]"]
    );
}

#[test]
fn a_server_that_reuses_its_sequences_proves_nothing() {
    for (minute, expected) in [
        (0, "0-10 Contradiction 0 a:[]"),
        (10, "10-20 Contradiction 0 a:[]"),
    ] {
        let mut world = World::new();
        world.at(90).records("a", 1, 1..=3).close("a", 0, 1..=3);
        // The second instance's record 2 is lost.
        world
            .records("a", minute + 5, [1])
            .close("a", minute, 1..=2);
        assert_eq!(world.findings(20)[0], expected);
    }
}

#[test]
fn unmarked_records_need_permission_and_undated_ones_are_mentioned() {
    let mut world = World::new();
    world.at(25).record(0, 1, None);
    world.record(0, -600, None);
    let undated = "20-30 Undated 1";
    assert_eq!(
        world.findings(30),
        ["0-10 Unmarked 1", "20-30 Open 0", undated]
    );
    world.settings.allow_unmarked = true;
    let report = world.report(10);
    assert_eq!(
        (report.total.verdict, report.total.produced),
        (Verdict::Complete, 1)
    );
}

#[test]
fn unmarked_records_that_a_truncation_removed_are_remembered() {
    let mut world = World::new();
    world.settings.allow_unmarked = true;
    for minute in [1, 11] {
        world.at(30).record(0, minute, None);
    }
    assert_eq!(world.findings(20), NONE);
    world.ledger.forget_records();
    world.live.clear();
    world.at(31).record(0, 1, None);
    assert_eq!(world.findings(20), ["10-20 Unread 0"]);
}

#[test]
fn a_topic_with_a_server_for_each_record_is_refused() {
    let (mut world, topic) = (World::new(), "t".parse().unwrap());
    let refused = (0..1_000_000).find_map(|server| {
        world.record(0, 1, Some((&server.to_string(), 1)));
        world.ledger.make_room(&topic).err()
    });
    let refusal = refused.unwrap().to_string();
    assert!(refusal.contains("exceeds 256 MiB"), "{refusal}");
    assert!(world.ledger.servers.len() < 450_000);
}

#[test]
fn many_servers_in_many_partitions_fit() {
    let (mut world, topic) = (World::new(), "t".parse().unwrap());
    for (minute, partition, server) in
        (0..40).flat_map(|w| (0..100).flat_map(move |p| (0..100).map(move |s| (w * 10, p, s))))
    {
        let sequence = u64::try_from(minute * 10 + i64::from(partition)).unwrap();
        world.record(partition, minute, Some((&format!("{server}"), sequence)));
    }
    world.ledger.compact(&topic).unwrap();
    let entries = |minute| world.ledger.windows[&ms(minute)].entries();
    assert_eq!((entries(0), entries(390)), (300, 10_200));
}

#[test]
fn a_time_far_ahead_does_not_keep_a_server_alive() {
    let mut world = World::new();
    world.records("a", 50_000_000, [1]).report(10);
    assert_eq!(world.at(500).findings(200)[..1], ["0-70 Silent 0 a:[]"]);
}

#[test]
fn a_copy_is_behind_until_retention_takes_the_records_and_then_they_are_named() {
    let mut world = World::new();
    world.at(16);
    for sequence in 1..=4 {
        world
            .records("a", 1, [sequence])
            .records("b", 1, [sequence + 10]);
    }
    world
        .close("a", 0, 1..=4)
        .close("b", 0, 11..=14)
        .copy
        .insert(0, 0..3);
    assert_eq!(world.findings(10), ["0-10 Behind 5"]);
    world.live.insert(0, 6..8);
    let dropped = "0-10 Dropped 3 a:[[3, 3]] b:[[12, 13]]";
    assert_eq!(world.at(17).findings(10), [dropped, "0-10 Behind 2"]);
    world.copy.insert(0, 6..8);
    assert_eq!(
        world.at(18).findings(10),
        [dropped, "0-10 Late 2 a:[[4, 4]] b:[[14, 14]]"]
    );
    let report = world.report(10);
    let first = &report.findings[0];
    assert_eq!((&*first.tier, &*first.last_seen), ("copy", "live"));
    assert_eq!(report.total.tiers[0].present, 8);
}

#[test]
fn blurred_windows_keep_their_numbers_and_name_a_range() {
    let mut world = World::new();
    world.at(16);
    for sequence in 1..=4 {
        world
            .records("a", 1, [sequence])
            .records("b", 1, [sequence]);
    }
    world
        .close("a", 0, 1..=4)
        .close("b", 0, 1..=4)
        .copy
        .insert(0, 1..8);
    world.live.insert(0, 1..8);
    for window in world.ledger.windows.values_mut() {
        window.coarsen();
    }
    assert_eq!(
        world.findings(10),
        ["0-10 Dropped 1 a:~[[1, 4]] b:~[[1, 4]]"]
    );
}

#[test]
fn a_count_of_absurd_size_is_judged_at_once() {
    let mut world = World::new();
    world.at(60).records("a", 1, [1, 5]);
    for server in ["a", "b", "c"] {
        world.count_with(server, 0, 1..=i64::MAX, usize::MAX / 2, true);
    }
    let report = world.report(10);
    assert_eq!(report.total.produced, u64::MAX);
    assert_eq!(
        report.findings[0].servers[0].sequences,
        [[2, 4], [6, u64::MAX / 2]]
    );
}

proptest! {
    /// Records go to any partition and window, and arrive up to three times or not at all.
    #[test]
    fn the_numbers_are_exact_whatever_the_order(
        sent in prop::collection::vec((0..2_usize, 0..3_i64, 0..3_i32, 0..4_u64), 1..60),
    ) {
        let (mut world, mut next) = (World::new(), [0, 0]);
        let mut counts = BTreeMap::<(usize, i64), Vec<i64>>::new();
        let (mut expected, mut lost) = ([[0; 3]; 3], BTreeSet::new());
        world.at(90);
        for (server, window, partition, copies) in sent {
            next[server] += 1;
            counts.entry((server, window)).or_default().push(next[server]);
            let origin = (["a", "b"][server], next[server].unsigned_abs());
            (0..copies).for_each(|_| world.record(partition, window * 10, Some(origin)));
            let [present, missing, doubled] = &mut expected[usize::try_from(window).unwrap()];
            *if copies == 0 { missing } else { present } += 1;
            *doubled += copies.saturating_sub(1);
            lost.extend((copies == 0).then_some((window, origin.0, origin.1)));
        }
        for ((server, window), all) in counts {
            world.count_with(["a", "b"][server], window * 10, all[0]..=all[all.len() - 1], all.len(), true);
        }
        let report = world.report(30);
        for span in &report.windows {
            let expected = expected[usize::try_from((span.from_ms - ZERO_MS) / 600_000).unwrap()];
            let last = &span.tiers[1];
            prop_assert_eq!([last.present, last.missing, last.doubled], expected);
            prop_assert_eq!(span.verdict, if expected[1] == 0 { Verdict::Complete } else { Verdict::Missing });
        }
        let mut named = BTreeSet::new();
        for finding in report.findings.iter().filter(|finding| finding.cause == Cause::Lost) {
            let (window, server) = ((finding.from_ms - ZERO_MS) / 600_000, &finding.servers[0]);
            let sequences = server.sequences.iter().flat_map(|[first, last]| *first..=*last);
            let records: BTreeSet<_> = sequences.map(|n| (window, &*server.server, n)).collect();
            prop_assert!(!server.exact || records.is_subset(&lost));
            named.extend(records);
        }
        prop_assert!(lost.is_subset(&named));
    }
}
