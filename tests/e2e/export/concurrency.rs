//! An export that is killed or paused at each step, beside other commands.

use super::{REPLACING, STEP, Site, UNDOING, kill_at};
use crate::harness::{asleep_at, wake};

/// Loads two events in each of the next two hours, and leaves their step undone.
fn with_a_step_due(site: &mut Site) {
    let hour = site.hour;
    site.add(&[hour, hour, hour + 1, hour + 1]);
    let run = site.load_at(hour + 2).expect(0).manifest()["number"]
        .as_u64()
        .unwrap();
    site.run("export", &[&format!("--back-to={}", run - 1)])
        .expect(0);
}

#[test]
fn a_step_survives_a_kill_and_an_erasure_at_each_point() {
    let mut site = Site::with_hours(1);
    for step in STEP {
        with_a_step_due(&mut site);
        kill_at(site.command("export", &[]), step);
        let first = site.hour - 2;
        assert!(
            !site.is_marked(first) || site.ids(first).len() == 2,
            "{step}"
        );

        let id = site.next_id - 4;
        site.erase(id).expect(0);
        assert_eq!(site.files_holding(id), "", "{step}");
        site.load_at(site.hour).expect(0);
        site.prove(step);
    }
}

#[test]
fn a_paused_export_changes_nothing_after_an_erasure_has_taken_over() {
    let mut site = Site::with_hours(1);
    for step in STEP {
        with_a_step_due(&mut site);
        let export = site.paused(site.command("export", &[]), step);
        let id = site.next_id - 1;
        site.erase(id).expect(0);

        let before = site.contents();
        wake(export).expect(75);
        assert_eq!(site.contents(), before, "{step}");
        site.run("export", &[]).expect(0);
        site.prove(step);
    }
}

#[test]
fn a_load_and_a_retry_do_not_wait_for_an_export() {
    let mut site = Site::with_hours(1);
    with_a_step_due(&mut site);
    let export = asleep_at(site.command("export", &[]), "export.placed");
    site.add(&[3]);
    site.load_at(4).expect(0);
    assert!(!site.is_marked(3));
    site.run("retry", &[]).expect(0);

    wake(export).expect(0);
    site.load_at(4).expect(0);
    site.prove("after the next load");
}

#[test]
fn a_rewind_that_is_killed_while_it_undoes_a_step_loses_nothing() {
    let mut site = Site::with_hours(1);
    with_a_step_due(&mut site);
    site.run("export", &[]).expect(0);
    for step in UNDOING {
        kill_at(site.command("rewind", &["--to=1"]), step);
        assert!(!site.is_marked(1) || site.ids(1).len() == 2, "{step}");
        site.load_at(3).expect(0);
        site.prove(step);
    }
}

#[test]
fn of_a_prune_and_an_undoing_of_the_same_step_only_one_succeeds() {
    let site = Site::with_hours(3);
    let undoing = asleep_at(site.command("export", &["--back-to=0"]), "export.undoing");
    assert_eq!(
        site.run("prune", &["--keep-runs=2"]).expect(0).json["runs"][0],
        1
    );
    wake(undoing).expect(2).says(&["only copy"]);
    site.run("export", &[]).expect(0);
    site.prove("after the refused undoing");

    // The undoing has read the floor before it rises, and has already removed the step's file.
    site.run("export", &["--back-to=2"]).expect(0);
    let prune = asleep_at(site.command("prune", &["--keep-runs=1"]), "export.guarded");
    kill_at(site.command("export", &["--back-to=1"]), "export.removed");
    wake(prune).expect(75);
    site.run("export", &[]).expect(0);
    site.prove("after the refused prune");
}

#[test]
fn a_killed_erasure_is_finished_by_the_next() {
    let mut site = Site::with_hours(2);
    for (id, (step, verdict)) in (0..).zip(REPLACING.iter().zip([65, 0])) {
        kill_at(site.erasure(id), step);
        site.run("verify", &[]).expect(verdict);
        site.erase(id).expect(0);
        assert_eq!(site.files_holding(id), "", "{step}");
        site.prove(step);
    }
}

#[test]
fn a_killed_fix_keeps_no_erased_row_and_is_finished_by_the_next() {
    let mut site = Site::with_hours(4);
    site.run("prune", &["--keep-runs=1"]).expect(0);
    let types = ["int64", "float64", "decimal(9,2)", "string", "json"]
        .map(|name| format!("'amount', type='{name}'"));
    let steps = ["fix.exported", "fix.prepared"].iter().chain(REPLACING);

    for ((step, id), [old, new]) in steps.zip([6, 0, 2, 4]).zip(types.array_windows()) {
        site.job.edit(old, new);
        kill_at(site.command("fix", &["--execute"]), step);
        assert!(site.problems().contains("work-unfinished"), "{step}");
        site.erase(id).expect(0);
        assert_eq!(site.files_holding(id), "", "{step}");

        site.run("fix", &["--execute"]).expect(0);
        site.prove(step);
        assert!(site.problems().is_empty(), "{step}");
        assert!(
            site.run("fix", &[]).json["rewrite"]["columns"]
                .get(0)
                .is_none(),
            "{step}"
        );
    }
}
