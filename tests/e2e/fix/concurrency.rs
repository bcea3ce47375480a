//! A rewrite that is killed or paused at each step, beside other commands.

use std::path::Path;

use serde_json::{Value, json};

use super::{PLAIN, PLAIN_STEPS, SHARED_STEPS, Shop, TABLE, TABLE_STEPS};
use crate::harness::{asleep_at, assert_has, files_below, wake};

/// Kills a fix at one step after another. Each time, a load and an erasure come before the next fix.
fn survives_kills(kind: &str, own_steps: &[&str]) {
    let mut shop = Shop::drifted(kind);
    let steps = SHARED_STEPS
        .iter()
        .chain(own_steps)
        .chain(&["publish.after"]);

    for (id, step) in (1..).zip(steps) {
        shop.kill_fix_at(step);
        let code = shop.add(1, true).load().code;
        assert!(
            [0, 76].contains(&code),
            "{step}: the load has exited with {code}"
        );
        shop.erase(id);
        assert_eq!(shop.files_holding(id), "", "{step}");

        shop.job.fix().expect(0);
        shop.prove(step);

        // The next round needs something to rewrite.
        shop.job.edit("'float64'", "'decimal(9,2)'");
        shop.job.fix().expect(0);
        shop.job.edit("'decimal(9,2)'", "'float64'");
    }
}

#[test]
fn a_plain_dataset_survives_a_kill_at_each_step() {
    survives_kills(PLAIN, PLAIN_STEPS);
}

#[test]
fn a_table_survives_a_kill_at_each_step() {
    survives_kills(TABLE, TABLE_STEPS);
}

#[test]
fn a_second_fix_keeps_the_files_that_the_first_has_prepared() {
    for kind in [PLAIN, TABLE] {
        let shop = Shop::drifted(kind);
        shop.kill_fix_at("fix.prepared");
        if shop.table.is_some() {
            let maintained = shop.job.run("maintain", &["--snapshot-age=0s"]).expect(0);
            assert_eq!(maintained.json["merged_files"], 0);
        }

        let mut fix = shop.job.fix_command();
        fix.env(
            "FAILPOINTS",
            "fix.written=return(kill);rewrite.written=return(kill)",
        );
        assert_eq!(fix.output().unwrap().status.code(), Some(0));
        shop.prove("after the second fix");
    }
}

#[test]
fn a_rewrite_that_an_erasure_interrupts_goes_on_without_the_erased_row() {
    for (kind, step) in [(PLAIN, "fix.written"), (TABLE, "rewrite.written")] {
        let mut shop = Shop::drifted(kind);
        let fix = asleep_at(shop.job.fix_command(), step);
        shop.erase(3);
        assert_eq!(shop.files_holding(3), "");

        wake(fix).expect(0);
        shop.prove(step);
        assert_eq!(shop.files_holding(3), "");
    }
}

#[test]
fn readers_are_told_of_a_switch_that_was_interrupted() {
    let shop = Shop::drifted(PLAIN);
    shop.kill_fix_at("fix.replaced");

    let query = shop
        .job
        .sql(&[], "select sum(amount) from job")
        .output()
        .unwrap();
    assert_eq!(query.status.code(), Some(75));
    assert_has(
        &String::from_utf8(query.stderr).unwrap(),
        "in the middle of switching",
    );
    assert_eq!(
        shop.job.command("files").output().unwrap().status.code(),
        Some(75)
    );
    shop.job
        .run("verify", &[])
        .expect(65)
        .says(&["nothing is damaged"]);
    assert_has(
        &shop.job.prints("fix", &[]),
        "would finish an interrupted rewrite",
    );

    shop.job.load().expect(0);
    shop.prove("after a load without records");
}

#[test]
fn a_load_that_was_planned_with_the_old_columns_does_not_publish_after_the_rewrite() {
    let mut shop = Shop::new(PLAIN);
    shop.drift();
    let load = asleep_at(shop.add(1, true).load_command(&[]), "publish.before");

    // Its directory stays, so only its plan can stop it.
    let plans = files_below(&Path::new(&shop.job.dataset).join(".logferry/staging"));
    let plan = plans
        .iter()
        .find(|file| file.ends_with("plan.json"))
        .unwrap();
    std::fs::remove_file(plan).unwrap();
    shop.job
        .edit("type='string'}", "aliases=['userId'], type='string'}");
    shop.job.fix().expect(76);

    wake(load).expect(75);
    shop.job.edit("aliases=['userId'], ", "");
    shop.edit_job();
    shop.job.fix().expect(0);
    shop.job.load().expect(0);
    shop.prove("after the next load");
}

#[test]
fn a_rewind_and_a_prune_beside_a_paused_rewrite_bring_no_file_back() {
    for step in ["fix.written", "fix.prepared", "fix.confirmed"] {
        let mut shop = Shop::new(PLAIN);
        shop.job.edit("[grouping]", "[grouping]\nkeys = []");
        shop.drift();
        shop.add(12, true).load().expect(76);
        shop.edit_job();
        let fix = asleep_at(shop.job.fix_command(), step);

        shop.job.run("rewind", &["--to=2"]).expect(0);
        shop.job.run("prune", &["--keep-runs=1"]).expect(0);
        wake(fix).expect(0);
        shop.job.load().expect(0);

        shop.job.verify();
        let mut count = shop.job.sql(
            &["--no-tail"],
            "select count(tip) as n, min(id) as id from job",
        );
        let row: Value = serde_json::from_slice(&count.output().unwrap().stdout).unwrap();
        assert_eq!(row, json!({"n": 24, "id": 12}), "{step}");
    }
}

#[test]
fn a_table_takes_a_merge_that_commits_after_the_rewrite() {
    let mut shop = Shop::new(TABLE);
    shop.drift();
    let merge = asleep_at(shop.job.command("maintain"), "rewrite.written");
    shop.edit_job();
    shop.kill_fix_at("fix.exchanged");

    wake(merge).expect(0);
    shop.job.load().expect(0);
    shop.prove("after the merge");
}

#[test]
fn a_killed_erasure_must_be_repeated_before_the_switch() {
    let mut shop = Shop::drifted(PLAIN);
    let mut erase = shop.erase_command(3);
    erase.env("FAILPOINTS", "erase.recorded=return(kill)");
    assert_eq!(erase.output().unwrap().status.code(), None);
    shop.job
        .fix()
        .expect(2)
        .says(&["an erasure has not finished with run=000001"]);

    shop.erase(3);
    shop.job.fix().expect(0);
    shop.prove("after the advice");
    assert_eq!(shop.files_holding(3), "");
}
