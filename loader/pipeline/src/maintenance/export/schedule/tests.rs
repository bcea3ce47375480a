use loader_dataset::manifest::CompleteHour;
use proptest::prelude::*;
use uuid::Uuid;

use super::*;
use crate::columns::TableSchema;
use crate::job::ExportConfig;
use crate::partitioner::Grouping;

const HOUR_MS: i64 = 3_600_000;

/// The hours of a run's files, counted from 1970, and the end of the hours that are complete after it.
type Load = (Vec<Option<i64>>, i64);

fn pattern(path: &str) -> TimePattern {
    ExportConfig::new(format!("/d/{path}")).split().unwrap().1
}

fn hourly() -> TimePattern {
    pattern("{year}{month}{day}/{hour}")
}

/// Returns runs whose claims begin at the hour `first`. Each file is named after its run and its position.
fn runs(first: i64, loads: &[Load]) -> Vec<Manifest> {
    let mut claimed = first;
    let run = |(number, (hours, until)): (u64, &Load)| {
        let own = RunRef {
            number: RunNumber(number),
            uuid: Uuid::nil(),
        };
        let mut run = Manifest::new(own, TableSchema::default(), Grouping::default());
        for (position, hour) in hours.iter().enumerate() {
            let file = run.files.push_mut(PublishedFile::new(
                format!("{number}.{position}"),
                FileKind::Data,
                0,
            ));
            file.min_event_time_ms = hour.map(|hour| hour * HOUR_MS);
            file.max_event_time_ms = hour.map(|hour| (hour + 1) * HOUR_MS - 1);
        }

        let claim = |hour| CompleteHour {
            directory: String::new(),
            hour_start_ms: hour * HOUR_MS,
        };
        run.complete_hours = (claimed..*until).map(claim).collect();
        claimed = claimed.max(*until);
        run.complete_before_ms = (claimed > first).then_some(claimed * HOUR_MS);
        run
    };
    (1..).zip(loads).map(run).collect()
}

/// Describes a step as `RUN: FILES; COMPLETE HOURS`.
fn describe(step: &Step) -> String {
    let files = step.inputs.values().flatten().map(|input| &input.file.path);
    let complete = step.complete.iter().map(|period| period / HOUR_MS);
    format!(
        "{}: {}; {}",
        step.run.number.0,
        crate::joined(files, " "),
        crate::joined(complete, " ")
    )
}

fn in_one_export(pattern: &TimePattern, runs: &[Manifest]) -> Vec<String> {
    let mut schedule = Schedule::first(pattern, None);
    let steps = runs
        .iter()
        .filter_map(|run| schedule.add(run.clone(), false).unwrap());
    steps.map(|step| describe(&step)).collect()
}

/// Each step starts from nothing but the position that the one before has stored.
fn in_an_export_each(pattern: &TimePattern, runs: &[Manifest]) -> Vec<String> {
    let mut steps = Vec::new();
    let mut last: Option<(RunNumber, ExportPosition)> = None;
    loop {
        let mut schedule = last.map_or_else(
            || Schedule::first(pattern, None),
            |(step, position)| Schedule::after(pattern, step, position),
        );
        let mut unread = runs
            .iter()
            .filter(|run| last.is_none_or(|(_, position)| run.number >= position.open_from));
        let Some(step) = unread.find_map(|run| schedule.add(run.clone(), false).unwrap()) else {
            return steps;
        };
        steps.push(describe(&step));
        last = Some((step.run.number, step.position));
    }
}

#[test]
fn rows_wait_for_their_hour_and_late_ones_for_the_end_of_the_day() {
    let loads = [
        (vec![Some(19), Some(20), Some(21)], 21),
        (vec![Some(21), Some(20), None], 21),
        (vec![Some(25)], 23),
        (vec![], 24),
        (vec![], 26),
    ];
    assert_eq!(
        in_one_export(&hourly(), &runs(20, &loads)),
        [
            "1: 1.0 1.1; 20",
            "3: 1.2 2.0; 21 22",
            "4: 2.2 2.1; 23",
            "5: 3.0; 24 25"
        ]
    );
}

#[test]
fn a_day_is_complete_only_if_all_its_hours_were_claimed() {
    let daily = pattern("{year}{month}{day}");
    let loads = [
        (vec![Some(20)], 21),
        (vec![Some(30)], 40),
        (vec![], 50),
        (vec![], 60),
        (vec![], 96),
    ];
    let mut runs = runs(20, &loads);
    assert_eq!(
        in_one_export(&daily, &runs),
        ["1: ; ", "2: 1.0; ", "3: 2.0; 24", "5: ; 48 72"]
    );

    // The placeholder of a lost run claims nothing.
    runs[3] = runs[2].successor(Uuid::nil());
    assert_eq!(in_one_export(&daily, &runs)[3], "5: ; 72");
}

#[test]
fn runs_that_were_pruned_before_the_first_export_get_no_step() {
    let pattern = hourly();
    let mut schedule = Schedule::first(&pattern, None);
    let [first, second] =
        <[_; 2]>::try_from(runs(1, &[(vec![Some(1), Some(2)], 2), (vec![Some(2)], 3)])).unwrap();
    assert!(schedule.add(first, true).unwrap().is_none());

    let step = schedule.add(second, false).unwrap().unwrap();
    assert_eq!(describe(&step), "2: 1.1 2.0; 2");
    let pruned = step.inputs.values().flatten().map(|input| input.is_pruned);
    assert_eq!(Vec::from_iter(pruned), [true, false]);
}

#[test]
fn a_run_that_is_lost_after_its_step_hides_no_late_file() {
    let pattern = hourly();
    let loads = [
        (vec![Some(9)], 2),
        (vec![], 6),
        (vec![Some(5)], 6),
        (vec![], 7),
        (vec![], 24),
    ];
    let mut runs = runs(1, &loads);
    let mut schedule = Schedule::first(&pattern, None);
    let steps = runs[..4]
        .iter()
        .filter_map(|run| schedule.add(run.clone(), false).unwrap());
    let last = steps.last().unwrap();

    runs[1] = runs[0].successor(Uuid::nil());
    runs[1].given_up = true;
    let mut schedule = Schedule::after(&pattern, last.run.number, last.position);
    let step = runs
        .into_iter()
        .find_map(|run| schedule.add(run, false).unwrap());
    assert!(describe(&step.unwrap()).starts_with("5: 3.0 1.0;"));
}

proptest! {
    #[test]
    fn each_file_is_exported_once_however_the_exports_are_timed(
        loads in prop::collection::vec((prop::collection::vec(prop::option::of(-30..30_i64), 0..4), 0..9_i64), 1..30),
        is_daily: bool,
    ) {
        let mut now = 100;
        let advance = |(offsets, passed): (Vec<Option<i64>>, i64)| {
            now += passed;
            (offsets.into_iter().map(|offset| Some(now + offset?)).collect(), now)
        };
        let mut loads: Vec<Load> = loads.into_iter().map(advance).collect();
        loads.push((Vec::new(), 1_000));

        let pattern = if is_daily { pattern("{year}{month}{day}") } else { hourly() };
        let runs = runs(100, &loads);
        let steps = in_one_export(&pattern, &runs);
        prop_assert_eq!(&steps, &in_an_export_each(&pattern, &runs));

        let words = Vec::from_iter(steps.iter().flat_map(|step| step.split([' ', ';'])));
        for file in runs.iter().flat_map(|run| &run.files) {
            prop_assert_eq!(words.iter().filter(|word| **word == file.path).count(), 1, "{}", file.path);
        }
    }
}
