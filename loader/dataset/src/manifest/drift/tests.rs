//! The alert over series of hourly runs.

use loader_rows::columns::{ColumnType, TableSchema};
use loader_rows::field_counts::ValueKind;
use loader_rows::partitioner::Grouping;
use uuid::Uuid;

use super::*;
use crate::manifest::{LoadedRange, RunRef};

#[derive(Default)]
struct Loads {
    newest: Option<Manifest>,
    /// Further evidence for the next run.
    next: FieldCounts,
}

impl Loads {
    /// Adds a run with so many values in each column. Returns true if the alert is open.
    fn add(&mut self, rows: u64, rejected: u64, values: &[(&str, u64)]) -> bool {
        let base = self.newest.take();
        let number = base.as_ref().map_or(RunNumber(1), |run| run.number.next());
        let columns = values
            .iter()
            .map(|(name, _)| Column::new(*name, ColumnType::Int64));
        let mut run = Manifest::new(
            RunRef {
                number,
                uuid: Uuid::nil(),
            },
            TableSchema::new(columns.collect()),
            Grouping::default(),
        );
        run.planned_at_ms = number.0.cast_signed() * 3_600_000;
        run.ranges
            .push(LoadedRange::new("t".parse().unwrap(), 0, 0..0));
        run.ranges[0].counts.rows = rows;
        run.ranges[0].counts.rejected = rejected;
        let mut fields = std::mem::take(&mut self.next);
        for (path, kinds) in &fields.misfit_kinds {
            run.untaken
                .add(Kind::MisfitValues, path, kinds.values().sum(), || None);
        }
        fields.rows = rows;
        fields.values = values
            .iter()
            .map(|(name, count)| ((*name).to_owned(), *count))
            .collect();

        let mut drift = Drift::after(base.as_ref());
        drift.add_load(
            JudgedRun {
                run: &run,
                fields: &fields,
                rules: DriftRules::default(),
            },
            base.as_ref(),
        );
        run.set_drift(drift);
        self.newest.insert(run).alert.is_some()
    }

    /// Adds runs of 100 rows with one column, and returns the number of those after which the alert is open.
    fn alerts(&mut self, values: impl IntoIterator<Item = u64>) -> usize {
        values
            .into_iter()
            .filter(|count| self.add(100, 0, &[("a", *count)]))
            .count()
    }

    /// Adds runs of 1,000 rows with the values of an old and a new field. Returns the alert after each, as `-` for none,
    /// `empty`, the successor's name, or `+` and the alias.
    fn renames(&mut self, [old, new]: [&str; 2], runs: &[(u64, u64)]) -> String {
        let describe = |(old_values, new_values): &(u64, u64)| {
            let only_new = (*new_values).min(1_000 - old_values);
            self.next.sole_spellings.insert(new.to_owned(), only_new);
            self.add(1_000, 0, &[(old, *old_values), (new, *new_values)]);
            self.verdict()
        };
        Vec::from_iter(runs.iter().map(describe)).join(" ")
    }

    fn verdict(&mut self) -> String {
        match self.drift().raised().as_slice() {
            [] => "-".to_owned(),
            [
                DriftSum {
                    edit: Some(column), ..
                },
            ] => format!("+{}", column.aliases.concat()),
            [sum] => sum.successor.clone().unwrap_or_else(|| "empty".to_owned()),
            several => panic!("{several:?}"),
        }
    }

    /// Returns eight runs of 1,000 rows, of which so many have the field.
    fn with_history(field: &str, values: u64) -> Self {
        let mut loads = Self::default();
        for _ in 0..8 {
            loads.add(1_000, 0, &[(field, values)]);
        }
        loads
    }

    fn with_misfits(&mut self, kind: ValueKind, count: u64) -> bool {
        if count > 0 {
            self.next
                .misfit_kinds
                .insert("a".to_owned(), [(kind, count)].into());
        }
        self.add(1_000, 0, &[("a", 1_000 - count)])
    }

    fn drift(&mut self) -> &mut Drift {
        self.newest.as_mut().unwrap().drift.as_mut().unwrap()
    }
}

#[test]
fn the_size_of_the_runs_does_not_decide() {
    for size in [1, 8, 100, 4_000] {
        for (every, is_too_many) in [(1, true), (50, true), (200, false)] {
            let mut loads = Loads::default();
            for start in (0..4_000).step_by(size) {
                let bad = (start..start + size).filter(|n| n % every == 0).count() as u64;
                loads.add(size as u64 - bad, bad, &[]);
            }
            assert_eq!(
                loads.add(1_000_000, 0, &[]),
                is_too_many,
                "one in {every}, in runs of {size}"
            );
        }
    }
}

#[test]
fn a_field_that_is_empty_every_night_raises_no_alert_in_a_year() {
    let year = (0..8_760).map(|hour| if hour % 24 < 6 { 0 } else { 100 });
    assert_eq!(Loads::default().alerts([75].into_iter().chain(year)), 0);
}

#[test]
fn a_field_that_has_gone_raises_the_alert_until_it_returns_or_is_acknowledged() {
    let mut loads = Loads::default();
    assert_eq!(loads.alerts([100, 99, 100, 70, 20]), 0);
    assert_eq!(loads.alerts([0, 0]), 2);
    assert_eq!(loads.drift().sums[0].first_run, RunNumber(4));
    assert_eq!(loads.alerts([100, 100, 0]), 0);

    assert_eq!(loads.alerts([100; 200].into_iter().chain([0])), 1);
    loads.drift().acknowledge();
    assert_eq!(loads.alerts([0, 0]), 0);
}

#[test]
fn renamed_fields_raise_the_alert_at_once_and_get_their_own_aliases() {
    let mut loads = Loads::default();
    loads.add(100, 0, &[("user_id", 100), ("order_id", 100)]);
    assert!(loads.add(
        100,
        0,
        &[
            ("user_id", 60),
            ("order_id", 60),
            ("orderId", 40),
            ("userId", 40),
            ("user_ids", 5)
        ]
    ));
    let aliases = loads
        .drift()
        .sums
        .iter()
        .filter(|sum| sum.is_raised())
        .flat_map(|sum| &sum.edit.as_ref().unwrap().aliases);
    assert_eq!(Vec::from_iter(aliases), ["userId", "orderId"]);

    assert!(
        loads.add(100, 0, &[("user_id", 100), ("order_id", 100)]),
        "the earlier rows still lack their values"
    );
}

#[test]
fn the_names_decide_how_much_evidence_a_rename_needs() {
    let gradual = [(995, 5), (990, 10), (700, 300), (400, 600), (0, 1_000)];
    for (names, verdicts) in [
        (["user_id", "userId"], "- +userId +userId +userId +userId"),
        (["amount", "amount_eur"], "- - - amount_eur +amount_eur"),
        (["dest", "destination"], "- - - destination destination"),
        (["amount", "amount_cents"], "- - - - empty"),
        (["id", "order_id"], "- - - - empty"),
        (["path", "plan"], "- - - - empty"),
    ] {
        let mut loads = Loads::with_history(names[0], 1_000);
        assert_eq!(loads.renames(names, &gradual), verdicts);
    }
}

#[test]
fn an_optional_field_is_missed_only_if_a_new_one_makes_up_for_it() {
    for (new, values, verdict) in [
        ("Coupon", 90, "+Coupon"),
        ("coupon_code", 90, "+coupon_code"),
        ("promotion", 90, "empty"),
        ("coupon_rate", 1_000, "-"),
        ("promotion", 5, "-"),
    ] {
        let mut loads = Loads::with_history("coupon", 100);
        assert_eq!(loads.renames(["coupon", new], &[(0, values)]), verdict);
    }
}

#[test]
fn a_field_that_comes_in_bursts_may_pause_while_another_begins() {
    let mut loads = Loads::with_history("coupon", 100);
    for values in [0, 100] {
        loads.add(1_000, 0, &[("coupon", values)]);
    }
    assert_eq!(loads.renames(["coupon", "promotion"], &[(0, 100)]), "-");
}

#[test]
fn two_spellings_side_by_side_raise_nothing_until_the_old_one_ends() {
    let names = ["user_id", "userId"];
    let mut loads = Loads::with_history("user_id", 1_000);
    assert!(!loads.renames(names, &[(1_000, 1_000); 300]).contains('+'));
    assert_eq!(loads.renames(names, &[(0, 1_000)]), "+userId");

    loads.drift().acknowledge();
    assert_eq!(loads.renames(names, &[(0, 1_000), (500, 500)]), "- -");
}

#[test]
fn a_new_kind_of_event_that_thins_out_other_columns_is_no_rename() {
    let mut loads = Loads::default();
    loads.add(1_000, 0, &[("status", 1_000), ("path", 1_000)]);
    let mixed = [("status", 100), ("path", 100), ("status_code", 900)];
    assert!(!loads.add(1_000, 0, &mixed));
}

#[test]
fn an_earlier_alias_for_an_unrelated_name_is_withdrawn() {
    let mut loads = Loads::with_history("path", 1_000);
    let mut column = Column::new("path", ColumnType::Int64);
    column.aliases.push("plan".to_owned());
    loads.drift().sums.push(DriftSum {
        last_run: Some(RunNumber(8)),
        count: 40,
        edit: Some(column),
        ..DriftSum::new(DriftKind::Emptied, "path", RunNumber(8))
    });
    assert_eq!(loads.renames(["path", "plan"], &[(960, 40)]), "-");
}

#[test]
fn an_acknowledged_share_is_quiet_until_it_grows_or_has_been_gone_for_a_day() {
    let mut loads = Loads::default();
    assert!(loads.add(980, 20, &[]));
    loads.drift().acknowledge();
    assert!((0..100).all(|_| !loads.add(975, 25, &[])));
    assert!(loads.add(930, 70, &[]));

    loads.drift().acknowledge();
    assert!(loads.add(790, 210, &[]), "a fifth is the most");

    loads.drift().acknowledge();
    for (quiet_hours, is_raised) in [(23, false), (26, true)] {
        assert!((0..quiet_hours).all(|_| !loads.add(1_000, 0, &[])));
        assert_eq!(loads.add(980, 20, &[]), is_raised);
    }
}

#[test]
fn rare_numbers_that_do_not_fit_add_up_but_rare_texts_do_not() {
    for (kind, raised) in [(ValueKind::Fraction, 1), (ValueKind::Text, 0)] {
        let mut loads = Loads::default();
        let alerts = [5, 0, 0, 5, 1].map(|count| u8::from(loads.with_misfits(kind, count)));
        assert_eq!(alerts, [0, 0, 0, 0, raised]);
    }

    let mut loads = Loads::default();
    loads.with_misfits(ValueKind::Fraction, 500);
    assert_eq!(loads.drift().alert().unwrap().missed_values, 500);
}

#[test]
fn times_without_an_offset_raise_the_alert_only_after_times_with_one() {
    let add = |loads: &mut Loads| {
        loads.next.without_offset.insert("at".to_owned(), 1_000);
        loads.add(1_000, 0, &[("at", 1_000)])
    };
    let mut always_local = Loads::default();
    assert!(!add(&mut always_local) && !add(&mut always_local));

    let mut upgraded = Loads::with_history("at", 1_000);
    upgraded.newest.as_mut().unwrap().build = "logferry 0.10.0".to_owned();
    assert!(!add(&mut upgraded) && !add(&mut upgraded));

    let mut changed = Loads::with_history("at", 1_000);
    changed.add(0, 0, &[("at", 0)]);
    assert!(add(&mut changed));
    changed.drift().acknowledge();
    assert!(!add(&mut changed));

    let mut mended = Loads::with_history("at", 1_000);
    assert!(add(&mut mended));
    mended.add(1_000, 0, &[("at", 1_000)]);
    mended.drift().acknowledge();
    assert!(add(&mut mended), "the offsets had returned");
}

#[test]
fn an_acknowledgement_keeps_the_evidence_of_other_changes() {
    let mut loads = Loads::default();
    loads.with_misfits(ValueKind::Fraction, 6);
    assert!(loads.add(500, 500, &[("a", 500)]));
    loads.drift().acknowledge();
    assert!(loads.with_misfits(ValueKind::Fraction, 6));
}

#[test]
fn a_third_spelling_gets_no_alias() {
    let mut loads = Loads::default();
    loads.add(100, 0, &[("ProcessId", 50), ("ProcessID", 50)]);
    let values = [("ProcessId", 0), ("ProcessID", 50), ("process_id", 50)];
    loads.next.sole_spellings = values.map(|(path, rows)| (path.to_owned(), rows)).into();
    assert!(loads.add(100, 0, &values));
    assert!(loads.drift().sums.iter().all(|sum| sum.edit.is_none()));
}

#[test]
fn one_stray_number_does_not_prolong_an_acknowledgement() {
    let mut loads = Loads::default();
    assert!(loads.with_misfits(ValueKind::Fraction, 20));
    loads.drift().acknowledge();
    loads.with_misfits(ValueKind::Fraction, 1);
    assert!((0..26).all(|_| !loads.with_misfits(ValueKind::Fraction, 0)));

    assert!(!loads.with_misfits(ValueKind::Fraction, 6));
    assert!(loads.with_misfits(ValueKind::Fraction, 6));
}
