//! A report from the sums of settled hours equals that from their windows, or is withheld.

use proptest::collection::vec;
use proptest::test_runner::{Config, TestRunner};

use super::*;

const WINDOWS: usize = 18;

/// Fills a window for each step, and audits after it. Most steps have no fault.
fn world_after(steps: &[u8]) -> World {
    let (mut world, mut next) = (World::new(), 1_u64);
    for (minute, &step) in (0..).step_by(10).zip(steps) {
        let (first, last) = (next, next + 2);
        let span = first.cast_signed()..=last.cast_signed();
        world.at(minute + 15).copy.clear();
        if step == 0 {
            world.copy.clone_from(&world.live);
        }
        match step {
            1 => world.records("a", minute, [first, last]),
            2 => world.records("a", minute, [first, first, first + 1, last]),
            3 => &mut world,
            4 => world
                .records("a", minute, first..last)
                .records("a", minute + 10, [last]),
            _ => world.records("a", minute, first..=last),
        };
        match step {
            3 | 5 => {}
            6 => drop(world.count_with("a", minute, span, 2, true)),
            _ => drop(world.close("a", minute, span)),
        }
        match step {
            7 => world.record(1, minute, None),
            8 => world.record(1, minute - 30, Some(("late", first))),
            9..20 => {
                let name = format!("b{minute}");
                world.record(1, minute, Some((&name, 1)));
                world.close(&name, minute, 1..=1);
            }
            _ => {}
        }
        world.report(minute);
        next = last + 1;
    }
    world.at(240).report(0);
    world
}

#[test]
fn sums_give_the_same_report_or_are_known_not_to() {
    let outcomes = std::cell::RefCell::new([0, 0]);
    let cases = (vec(0..150_u8, WINDOWS), 0..12_i64, 1..12_i64, any::<bool>());
    let mut runner = TestRunner::new(Config {
        failure_persistence: None,
        ..Config::with_cases(200)
    });
    let compared = runner.run(&cases, |(steps, from, length, allow_unmarked)| {
        let mut world = world_after(&steps);
        world.settings.allow_unmarked = allow_unmarked;
        let question = Question {
            from_ms: Some(ms(from * 10)),
            to_ms: Some(ms((from + length) * 10)),
            windows: false,
        };
        let expected = json!(world.ask(&question).unwrap());
        let mut stored = BTreeMap::new();
        let store = |start, windows: &_| {
            postcard::to_vec(windows)
                .map(|bytes| drop(stored.insert(start, bytes)))
                .map(|()| 0)
        };
        world.ledger.settle(&world.settings, store).unwrap();
        let (needed, others): (Vec<_>, Vec<_>) = stored
            .into_iter()
            .partition(|(start, _)| needs_windows(*start, &question, &world.settings));
        let reopen = |world: &mut World, hours: Vec<(i64, Vec<u8>)>| {
            for (start, bytes) in hours {
                world
                    .ledger
                    .reopen(start, postcard::from_bytes(&bytes).unwrap());
            }
            world.ask(&question)
        };
        let report = reopen(&mut world, needed);
        outcomes.borrow_mut()[usize::from(report.is_some())] += usize::from(!others.is_empty());
        for report in report
            .into_iter()
            .chain([reopen(&mut world, others).unwrap()])
        {
            prop_assert_eq!(&json!(report), &expected);
        }
        Ok(())
    });
    compared.unwrap();
    assert!(
        outcomes.borrow().iter().all(|cases| *cases > 30),
        "{outcomes:?}"
    );
}
