//! Programs that use the loader as a library leave a table as the commands do.

#![expect(dead_code, reason = "the example's `main`")]

use std::cell::RefCell;

use loader_dataset::layout::RunNumber;
use loader_job::Exit;
use loader_pipeline::maintenance::rewind::Rewind;
use loader_pipeline::run::{load::Load, targets::at_source};

use super::{Fixture, TABLE};
use crate::harness::{assert_has, now_ms};
use crate::mirror::block_on;

include!("library/example.rs");

#[test]
fn pyiceberg_sees_each_step_of_the_guides_program() {
    assert_has(
        test_support::page("docs/guides/library.md"),
        include_str!("library/example.rs"),
    );
    let (mut table, seen) = (Fixture::new(TABLE), RefCell::new(Vec::new()));
    table.load_runs(1);
    table.add();
    let look = |_: &str, rows| seen.borrow_mut().push((rows, table.numbers()));
    block_on(correct(table.job.file.to_str().unwrap(), look)).unwrap();
    let expected = [
        (6, Vec::from_iter(0..12)),
        (6, Vec::from_iter(0..6)),
        (1, vec![0, 1, 3, 4, 5]),
    ];
    assert_eq!(seen.take(), expected);
}

#[test]
fn the_released_load_and_rewind_finish_their_work_on_a_table() {
    let mut table = Fixture::new(TABLE);
    table.load_runs(1);
    let job = Job::open(&table.add().file).unwrap();
    block_on(async {
        let session = job.session();
        let target = at_source(&session).await.unwrap().found.remove(0);
        let load = Load::new(&job.config, &target, now_ms());
        load.run(&session).await.unwrap();
        table.prove("after the load");
        let place = session.locate(&target.location).await.unwrap();
        let rewind = Rewind::new(job.config.clone(), RunNumber(1), now_ms());
        assert_eq!(rewind.run(&place).await.unwrap().rows, 6);
    });
    assert_eq!(table.numbers(), Vec::from_iter(0..6));
}

#[test]
fn an_operation_fails_wherever_its_command_would() {
    let mut table = Fixture::new(TABLE);
    table.load_runs(1);
    let job = Job::open(&table.job.file).unwrap();
    let misspelt = block_on(job.erase(Erasure::new(&["nmae"], &["x"])).into_future());
    assert_has(&misspelt.unwrap_err().to_string(), "no row has the field");
    for empty in [
        Erasure::new(&[""; 0], &["x"]),
        Erasure::new(&["name"], &[""]),
    ] {
        let refused = block_on(job.erase(empty).into_future());
        assert_eq!(refused.unwrap_err().exit(), Exit::Usage);
    }
    table
        .add()
        .edit("[iceberg]", "[hooks]\non_success = 'false'\n[iceberg]");
    let job = Job::open(&table.job.file).unwrap();
    let loaded = block_on(job.load(LoadOptions::default()).into_future());
    assert_eq!(loaded.unwrap_err().exit(), Exit::Partial);
    table.prove("despite the hook");
}
