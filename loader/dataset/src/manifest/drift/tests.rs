//! The alert over series of hourly runs.

use loader_rows::columns::TableSchema;
use loader_rows::partitioner::Grouping;
use uuid::Uuid;

use super::*;
use crate::manifest::{LoadedRange, RunRef};

#[derive(Default)]
struct Loads {
    newest: Option<Manifest>,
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
        let mut fields = FieldCounts::default();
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
        .flat_map(|sum| &sum.edit.as_ref().unwrap().aliases);
    assert_eq!(Vec::from_iter(aliases), ["userId", "orderId"]);

    assert!(
        loads.add(100, 0, &[("user_id", 100), ("order_id", 100)]),
        "the earlier rows still lack their values"
    );
}
