//! Values that do not fit, edits that are refused, and failures in the middle of a rewrite.

use std::fs;

use serde_json::json;
use test_support::Tmpfs;

use super::{JOB, PLAIN, Shop, TABLE};
use crate::harness::{Job, OurBroker, assert_has};

#[test]
fn a_value_that_the_new_type_cannot_hold_stays_in_the_rest_column_and_is_counted() {
    for kind in [PLAIN, TABLE] {
        let shop = Shop::new(kind);
        shop.broker
            .add(&[r#"{"amount":7}"#, r#"{"amount":3000000000}"#]);
        shop.job.load().expect(0);
        shop.job
            .edit("'amount', type='int64'", "'amount', type='int32'");

        let summary = shop.job.prints("fix", &["--execute"]);
        assert_has(&summary, "kept in the rest column: `amount` (1)");
        assert_eq!(
            shop.select(&["amount", "_rest"]),
            json!([[7, null], [null, r#"{"amount":3000000000}"#]])
        );

        let mut sum = shop
            .job
            .sql(&["-ocsv", "--no-tail"], "select sum(amount) from job");
        assert_has(
            &String::from_utf8(sum.output().unwrap().stdout).unwrap(),
            "3000000007",
        );
    }
}

/// Asserts that both the plan and its execution are refused, and that no file changes.
#[track_caller]
fn is_refused(shop: &Shop, words: &[&str]) {
    let before = shop.contents();
    shop.job.run("fix", &[]).expect(2).says(words);
    shop.job.fix().expect(2).says(words);
    assert!(before == shop.contents());
}

#[test]
fn a_job_without_a_rest_column_is_refused_until_it_has_one() {
    let mut shop = Shop::new(PLAIN);
    shop.job.edit("rest_column = '_rest'\n", "");
    shop.job.edit("misfits = 'rest'\n", "");
    shop.add(12, false).load().expect(0);
    shop.edit_job();
    is_refused(
        &shop,
        &[
            "`amount`",
            "no rest column",
            "set `schema.rest_column = \"_rest\"`",
        ],
    );

    shop.job.edit("[schema]", "[schema]\nrest_column = '_rest'");
    shop.job.fix().expect(0);
    shop.prove("after the advice");
}

#[test]
fn a_grouping_column_is_refused() {
    for kind in [PLAIN, TABLE] {
        let mut shop = Shop::new(kind);
        shop.job.edit(
            "[grouping]",
            "[grouping]\nkeys = [{name='by', column='amount'}]",
        );
        shop.add(12, false).load().expect(0);

        shop.job
            .edit("'amount', type='int64'", "'amount', type='string'");
        is_refused(&shop, &["`amount`", "decides the directories", "convert"]);
        shop.job.edit("column='amount'", "column='id'");
        is_refused(&shop, &["`grouping`", "convert"]);
    }
}

#[test]
fn a_private_field_is_refused_and_left_alone_once_loads_use_it() {
    let mut shop = Shop::new(PLAIN);
    let secret = shop.job.dir.path().join("secret");
    fs::write(&secret, "0123456789abcdef").unwrap();
    let rules = format!(
        "[privacy]\nmask = ['user_id']\nsecret_file = '{}'\n[drift]",
        secret.display()
    );
    shop.job.edit("[drift]", &rules);
    shop.drift();

    // The rest column has the renamed field as it came, which must not enter a column of hashes.
    shop.job
        .edit("mask = ['user_id']", "mask = ['user_id', 'userId']");
    shop.job
        .edit("type='string'}", "aliases=['userId'], type='string'}");
    is_refused(&shop, &["`user_id`", "`[privacy]`", "rewind"]);

    shop.add(1, true).load();
    shop.job
        .edit("'amount', type='int64'", "'amount', type='float64'");
    let rewrite = shop.job.fix().expect(76).json["rewrite"].take();
    assert_has(rewrite["left_alone"][0].as_str().unwrap(), "`user_id`");
    assert_eq!(shop.select(&["amount", "user_id"])[12], json!([10.5, null]));
}

#[test]
fn only_the_owner_rewrites_a_dataset_on_hdfs() {
    let mut shop = Shop::new(PLAIN);
    shop.job = Job::on_hdfs(&shop.broker.address, "t", JOB);
    shop.drift();
    shop.edit_job();
    let hdfs = test_support::hdfs();
    hdfs.dfs(&["-chmod", "-R", "777", &shop.job.dataset])
        .unwrap();

    let mut stranger = shop.job.fix_command();
    let refused = stranger
        .env("HADOOP_USER_NAME", "stranger")
        .output()
        .unwrap();
    crate::harness::Loaded::from(refused)
        .expect(2)
        .says(&["stranger", "as the owner"]);
    assert_eq!(shop.job.status().get("unfinished_rewrite"), None);

    shop.kill_fix_at("fix.replaced");
    assert_eq!(
        shop.job.fix().expect(0).json["rewrite"]["was_interrupted"],
        true
    );
    assert_eq!(shop.job.rows(), 24);
}

#[test]
fn a_full_disk_leaves_the_dataset_readable_and_the_next_fix_goes_on() {
    for kind in [PLAIN, TABLE] {
        let tmpfs = Tmpfs::mount(4 << 20).unwrap();
        let mut shop = Shop::new(kind);
        let dataset = format!("{}/orders", tmpfs.path().display());
        shop.job.edit(&shop.job.dataset, &dataset);
        shop.table = shop
            .table
            .map(|_| [String::new(), format!("{dataset}/_iceberg")]);
        shop.job.dataset = dataset;
        shop.add(5_000, false).load().expect(0);
        shop.edit_job();

        // The filler leaves room for the documents, but not for a copy of the rows.
        let filler = tmpfs.path().join("filler");
        drop(fs::write(&filler, vec![0; 4 << 20]));
        let file = fs::File::options().write(true).open(&filler).unwrap();
        file.set_len(file.metadata().unwrap().len() - (64 << 10))
            .unwrap();
        drop(file);
        shop.job
            .fix()
            .expect(69)
            .says(&["space", "--execute` again"]);
        assert_eq!(shop.job.rows(), 5_000);

        fs::remove_file(filler).unwrap();
        shop.job.fix().expect(0);
        shop.prove("after the advice");
    }
}

#[test]
fn a_damaged_file_is_named_and_not_covered_up() {
    for kind in [PLAIN, TABLE] {
        let shop = Shop::drifted(kind);
        let is_data = |path: &String| path.contains("run=000002") && path.contains("part-");
        let (path, intact) = shop
            .contents()
            .into_iter()
            .find(|(path, _)| is_data(path))
            .unwrap();
        let mut damaged = intact.clone();
        let value = damaged
            .windows(5)
            .position(|part| part == b"user-")
            .unwrap();
        damaged[value] = b'U';
        fs::write(&path, damaged).unwrap();

        shop.job
            .fix()
            .expect(65)
            .says(&[&path, "restore it", "--execute` again"]);
        assert_eq!(shop.select(&["amount"])[0], json!([10]));

        fs::write(&path, intact).unwrap();
        shop.job.fix().expect(0);
        shop.prove("after the advice");
    }
}

#[test]
fn a_job_that_is_edited_in_the_middle_decides_at_the_next_fix() {
    for kind in [PLAIN, TABLE] {
        let mut shop = Shop::drifted(kind);
        shop.job.edit("'float64'", "'string'");
        shop.kill_fix_at("fix.prepared");
        shop.job.watch().status_shows(&[
            "type-changed",
            "field-renamed",
            "warning: work-unfinished",
        ]);

        // Without the edit, nothing is left to do.
        let edited = fs::read(&shop.job.file).unwrap();
        shop.job
            .edit("'amount', type='string'", "'amount', type='int64'");
        shop.job.edit(
            "aliases=['userId'], type='string'}, {name='tip', type='int64'}",
            "type='string'}",
        );
        shop.job.fix().expect(76);
        assert_eq!(shop.rewrites(), [""; 0]);

        fs::write(&shop.job.file, edited).unwrap();
        shop.kill_fix_at("fix.prepared");
        shop.job
            .edit("'amount', type='string'", "'amount', type='float64'");
        shop.add(1, true)
            .load()
            .expect(2)
            .says(&["run `logferry fix "]);
        shop.job.fix().expect(0);
        shop.job.load().expect(0);
        shop.prove("after the second edit");
    }
}

#[test]
fn a_type_that_empties_a_column_raises_the_alert_until_the_edit_is_undone() {
    for kind in [PLAIN, TABLE] {
        let shop = Shop::drifted(kind);
        shop.job.fix().expect(0);

        shop.job.edit("'float64'", "'int32'");
        let report = shop.job.fix().expect(76).json;
        assert_eq!(report["problems"][0]["name"], "type-changed");
        assert_has(&report["rewrite"]["leftovers"].to_string(), "t-0@12");
        assert_has(&shop.job.prints("fix", &[]), "a type that holds them");

        shop.job.edit("'int32'", "'float64'");
        shop.job.fix().expect(0);
        shop.prove("after the advice");
        assert_eq!(shop.job.verify()["untaken"].get("empty_columns"), None);
    }
}

#[test]
fn another_field_is_refused_until_the_former_one_is_an_alias() {
    for kind in [PLAIN, TABLE] {
        let shop = Shop::drifted(kind);
        shop.job.edit("aliases=['userId']", "field='userId'");
        is_refused(&shop, &["`user_id`", "former `field` to its `aliases`"]);

        shop.job
            .edit("field='userId'", "field='userId', aliases=['user_id']");
        shop.job.fix().expect(0);
        shop.prove("after the advice");
    }
}

#[test]
fn a_conversion_does_not_go_on_after_a_rewrite_of_its_source() {
    let mut shop = Shop::new(PLAIN);
    shop.drift();
    let copy = shop.job.copy();
    copy.reshape(&shop.job);

    shop.edit_job();
    shop.job.fix().expect(0);
    copy.reshape(&shop.job)
        .expect(2)
        .says(&["has rewritten the old dataset"]);
}

#[test]
fn a_time_that_needs_its_format_is_refused_and_gets_another_column() {
    let broker = OurBroker::holding(&["04.01.2027 10:00"]);
    let columns =
        "[schema]\nrest_column = '_rest'\ncolumns = [{name='at', type='string'}]\n[grouping]\n";
    let job = Job::new(
        &broker.address,
        "t",
        &format!("{columns}[records]\nformat = 'csv'\nfields = ['at']\n"),
    );
    job.load().expect(0);

    job.edit("['at']", "['at']\ntimes = {at = '%d.%m.%Y %H:%M'}");
    job.edit("type='string'", "type='timestamp_us'");
    job.fix()
        .expect(2)
        .says(&["`records.times`", "another `name`"]);

    job.edit("name='at'", "name='time', field='at'");
    broker.add(&["05.01.2027 10:00"]);
    job.load().expect(0);
    assert_eq!(job.fix().expect(0).json["rewrite"]["columns"], json!([]));
}
