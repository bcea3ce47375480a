//! Producer instances that alternate between kept windows and those older than `keep`, whose records are not read.

use proptest::collection::vec;

use super::*;

const OLDER: i64 = -1000;

/// Returns a world with the records and counts of these sequences in the first window.
fn world_with(kept: [i64; 2]) -> World {
    let mut world = World::new();
    for sequence in kept {
        world
            .at(60)
            .records("a", 0, [sequence.cast_unsigned()])
            .close("a", 0, sequence..=sequence);
    }
    world
}

#[test]
fn a_repeated_older_count_does_not_replace_a_lost_one() {
    let mut world = world_with([1, 6]);
    for _ in 0..2 {
        world.count_with("a", OLDER, 2..=5, 2, true);
        assert_eq!(world.findings(10), ["0-10 Gap 0 a:~[[2, 5]]"]);
    }
    world.close("a", OLDER + 10, 3..=4);
    assert_eq!(world.findings(10), NONE);
    world.count_with("a", OLDER, 2..=5, 2, true);
    assert_eq!(world.findings(10), NONE);
}

#[test]
fn older_counts_explain_no_gap_once_they_reuse_sequences() {
    for reusing in [
        vec![(1..=1, 1)],
        vec![(3..=4, 2)],
        vec![(3..=9, 2)],
        vec![(4..=6, 2), (4..=7, 2)],
        vec![(4..=7, 3), (5..=8, 3)],
    ] {
        let mut world = world_with([1, 3]);
        assert_eq!(world.close("a", OLDER, 2..=2).findings(10), NONE);
        for (sequences, records) in reusing {
            world.count_with("a", OLDER, sequences, records, true);
        }
        assert_eq!(world.findings(10), ["0-10 Gap 0 a:~[[2, 2]]"]);
    }
}

#[test]
fn older_counts_explain_no_gap_between_records_that_reuse_their_sequences() {
    let mut world = World::new();
    world
        .at(60)
        .close("a", OLDER, 1..=3)
        .records("a", 0, [1])
        .records("a", 20, [3]);
    assert!(
        world
            .findings(30)
            .contains(&"0-30 Gap 0 a:~[[2, 2]]".to_owned())
    );
}

#[test]
fn a_lost_record_of_the_far_future_leaves_a_gap() {
    let mut world = world_with([1, 3]);
    assert_eq!(
        world.close("a", 10_000, 2..=2).findings(10),
        ["0-10 Gap 1 a:[[2, 2]]"]
    );
}

#[test]
fn the_first_counts_of_a_backfill_end_its_silence() {
    let mut world = World::new();
    let report = world.at(60).records("a", 0, 1..=2).report(10);
    assert!(
        report
            .findings
            .iter()
            .any(|finding| finding.text.contains("backfill"))
    );
    assert_eq!(world.at(70).count("a", 0, 1..=2).findings(10), NONE);
}

#[test]
fn a_record_just_before_the_oldest_window_revives_no_producer_instance() {
    let mut world = World::new();
    world.settings.since_ms = ms(0);
    assert_eq!(world.at(60).records("a", -1, [1]).findings(10), NONE);
}

#[test]
fn a_record_whose_count_is_lost_does_not_make_up_for_a_lost_record() {
    for (counted, uncounted) in [(1, 6), (6, 1)] {
        let mut world = world_with([counted, 7]);
        world
            .records("a", 0, [2, 5, uncounted])
            .records("a", OLDER, [4])
            .count_with("a", 0, 2..=5, 3, true);
        assert_eq!(
            world.close("a", OLDER, 4..=4).findings(10),
            ["0-10 Gap 0 a:[]"]
        );
    }
}

proptest! {
    #[test]
    fn only_a_lost_count_leaves_a_gap(
        minutes in vec(prop::sample::select(vec![OLDER, OLDER + 10, 0, 10, 20]), 1..30),
        publication_interval in 1..30_i64,
        lost in 0..12_usize,
        arrivals in vec(0..4_u8, 30),
    ) {
        let mut counts = BTreeMap::<_, Vec<i64>>::new();
        for (sequence, minute) in (2..).zip(&minutes) {
            counts.entry((*minute, sequence / publication_interval)).or_default().push(sequence);
        }
        let mut world = world_with([1, i64::try_from(minutes.len()).unwrap() + 2]);
        for pass in 0..4 {
            for (index, ((minute, _), sequences)) in counts.iter().enumerate() {
                // A count that has arrived is repeated in each later pass.
                if index != lost && arrivals[index] <= pass {
                    let span = sequences[0]..=*sequences.last().unwrap();
                    world.count_with("a", *minute, span, sequences.len(), true);
                    if *minute >= 0 && arrivals[index] == pass {
                        world.records("a", *minute, sequences.iter().map(|n| n.cast_unsigned()));
                    }
                }
            }
            world.report(30);
        }
        let mut causes: BTreeSet<_> = world.report(30).findings.iter().map(|finding| finding.cause).collect();
        causes.remove(&Cause::Late);
        prop_assert_eq!(causes, (lost < counts.len()).then_some(Cause::Gap).into_iter().collect::<BTreeSet<_>>());
    }
}
