//! The rows, the files and the verdict after a fix, and the other commands on a rewritten dataset.

use std::fs;

use serde_json::{Value, json};
use test_support::{S3Kind, S3Server};

use super::{COLUMNS, PLAIN, Shop, TABLE};
use crate::columns::drift::initialised;
use crate::harness::{Job, OurBroker, assert_has, assert_success, at_time};
use crate::tables::clients::pyiceberg;

fn one_edit_and_one_command_repair_all_rows(mut shop: Shop) {
    shop.drift();
    let advice = shop.job.command("status").output().unwrap().stdout;
    assert_has(
        &String::from_utf8(advice).unwrap(),
        "then run `logferry fix ",
    );
    shop.edit_job();
    shop.job.load().expect(2).says(&["run `logferry fix "]);

    let plan = shop.job.prints("fix", &[]);
    for part in [
        "[type-changed]",
        "would rewrite 2 files with 24 rows, and needs about ",
        "column `amount` changes from int64 to float64\n",
        "column `user_id` takes the stored values of `userId`\n",
        "column `tip` takes the stored values of `tip`\n",
    ] {
        assert_has(&plan, part);
    }

    let report = shop.job.fix().expect(0).json;
    let rewrite = &report["rewrite"];
    assert_eq!([&rewrite["published"], &rewrite["rows"]], [3, 24]);
    assert_eq!(report["problems"], json!([]));
    shop.prove("after the fix");
    assert_eq!(shop.job.verify()["untaken"].get("misfit_values"), None);
    assert_has(&shop.job.prints("history", &[]), "a rewrite of");

    // The next load raises no alert for the fields that have moved, and the next fix has nothing to do.
    shop.add(12, true).load().expect(0);
    assert_eq!(
        shop.job.fix().expect(0).json["rewrite"]["published"],
        Value::Null
    );
    shop.prove("after the next load");

    let answer = shop
        .job
        .sql(&["-ocsv"], "select * from job where id = 13")
        .output()
        .unwrap();
    assert_success(&answer);
    assert_has(
        &String::from_utf8(answer.stdout).unwrap(),
        "13,10.5,user-13-x,",
    );
    assert_eq!(String::from_utf8(answer.stderr).unwrap(), "");
}

#[test]
fn a_plain_dataset_follows_its_job() {
    one_edit_and_one_command_repair_all_rows(Shop::new(PLAIN));
}

#[test]
fn a_table_follows_its_job() {
    one_edit_and_one_command_repair_all_rows(Shop::new(TABLE));
}

#[test]
fn a_table_in_a_bucket_and_a_catalog_follows_its_job() {
    let server = S3Server::start(S3Kind::Minio).unwrap();
    let mut shop = Shop::new(TABLE);
    shop.job.edit(&shop.job.dataset, "s3://lake/orders");
    for (name, value) in server.variables() {
        shop.job.set(name, &value);
    }
    let properties = format!("#{}", json!(server.iceberg_properties()));
    shop.table = Some([properties, "s3://lake/orders/_iceberg".to_owned()]);
    one_edit_and_one_command_repair_all_rows(shop);
    assert!(!server.keys().unwrap().concat().contains("rewrites"));

    one_edit_and_one_command_repair_all_rows(Shop::in_rest_catalog());
}

#[test]
fn files_that_need_no_change_are_not_touched() {
    for kind in [PLAIN, TABLE] {
        let mut shop = Shop::new(kind);
        shop.drift();
        shop.job
            .edit("type='string'}", "aliases=['userId'], type='string'}");
        // Loads take an alias at once, so cron may come before the fix.
        shop.add(1, true).load();
        let mut before = shop.contents();
        before.retain(|path, _| path.contains("run=000001") || path.contains("run=000003"));

        // The amounts still miss their column.
        let report = shop.job.fix().expect(76).json;
        assert_eq!(report["rewrite"]["files"], 1);
        assert_eq!(report["problems"].as_array().unwrap().len(), 1, "{report}");
        assert_eq!(report["problems"][0]["name"], "type-changed");

        let after = shop.contents();
        assert!(before.iter().all(|(path, bytes)| after[path] == *bytes));
        assert_eq!(
            shop.select(&["user_id", "_rest"])[12],
            json!(["user-12-x", r#"{"amount":10.5,"tip":2}"#])
        );
        shop.job.verify();
    }
}

#[test]
fn an_alias_takes_the_place_of_the_column_that_a_load_has_added() {
    let (broker, plain) = initialised(&[r#"{"user_id":"a"}"#; 20]);
    let table = Job::from_init(&broker.address, "t", &["--iceberg"]);
    let jobs = [&plain, &table];
    for job in jobs {
        job.load().expect(0);
    }
    broker.add(&[r#"{"userId":"b"}"#; 20]);

    for job in jobs {
        let edit = r#"{ name = "user_id", aliases = ["userId"], type = "string" }"#;
        job.load().expect(76).warns(&[edit]);
        job.edit(r#"{ name = "user_id", type = "string" }"#, edit);
        job.fix().expect(0);
    }
    broker.add(&[r#"{"userId":"b"}"#; 20]);
    for job in jobs {
        job.load().expect(0);
        job.verify();
    }

    let rows = plain.select("columns('(?i)user')");
    assert_eq!([&rows[19], &rows[20]], [&json!(["a"]), &json!(["b"])]);
    let location = format!("{}/_iceberg", table.dataset);
    assert_eq!(
        pyiceberg(&json!(["", location, "select", ["user_id"]])),
        rows
    );
    let types = &pyiceberg(&json!(["", location, "describe"]))["types"];
    assert_eq!(types.get("userId"), None);
}

#[test]
fn a_field_inside_a_struct_changes_its_type_in_every_format() {
    let columns = "[schema]\nrest_column = '_rest'\ncolumns = [{name='s', type='struct<n: int64, tags: map<list<int64>>>'}]\n\
        [grouping]\n[records]\nmisfits = 'rest'\n";
    let broker = OurBroker::holding(&[
        r#"{"s":{"n":1,"tags":{"a":[1]}}}"#,
        r#"{"s":{"n":1.5,"other":true}}"#,
    ]);

    for (kind, format) in [(PLAIN, "parquet"), (PLAIN, "avro"), (TABLE, "parquet")] {
        let job = Job::new(&broker.address, "t", &format!("{columns}{kind}"));
        job.edit("[output]", &format!("[output]\nformat = '{format}'"));
        job.load().expect(0);
        job.edit("n: int64", "n: float64");
        job.fix().expect(0);

        job.verify();
        let answer = job
            .sql(&["--no-tail"], "select * from job order by _offset")
            .output();
        let answer = String::from_utf8(answer.unwrap().stdout).unwrap();
        assert_has(&answer, r#"{"s":{"n":1.0,"tags":{"a":[1]}"#);
        assert_has(&answer, r#"{"s":{"n":1.5,"tags":null"#);
        assert_has(&answer, r#""_rest":"{\"s\":{\"other\":true}}""#);
    }
}

#[test]
fn a_rewritten_dataset_can_be_rewound_erased_converted_and_rewritten_again() {
    for kind in [PLAIN, TABLE] {
        let mut shop = Shop::new(kind);
        shop.drift();
        shop.erase(3);
        shop.add(12, true).load().expect(76);
        if shop.table.is_some() {
            assert_eq!(
                shop.job.run("maintain", &[]).expect(0).json["written_files"],
                1
            );
        }
        shop.edit_job();
        shop.job.fix().expect(0);

        // The rewind keeps the new columns, and does not bring the alert of run 2 back.
        shop.job.run("rewind", &["--to=2"]).expect(0);
        assert_eq!(shop.job.status()["problems"], json!([]));
        shop.job.load().expect(0);
        shop.erase(14);
        shop.prove("after a rewind and two erasures");

        let copy = shop.job.copy();
        copy.reshape(&shop.job).expect(0);
        let in_copy = match shop.table {
            Some(_) => pyiceberg(&json!([
                "",
                format!("{}/_iceberg", copy.dataset),
                "select",
                COLUMNS
            ])),
            None => copy.select(&COLUMNS.join(", ")),
        };
        assert_eq!(in_copy, shop.select(&COLUMNS));

        for (from, to) in [
            ("'float64'", "'decimal(9,2)'"),
            ("'decimal(9,2)'", "'float64'"),
        ] {
            shop.job.edit(from, to);
            assert_eq!(shop.job.fix().expect(0).json["rewrite"]["rows"], 34);
        }
        shop.prove("after two more rewrites");
    }
}

#[test]
fn a_rewrite_does_not_make_a_run_younger_for_a_prune() {
    let mut shop = Shop::new(PLAIN);
    let mut old_load = at_time("10 days ago", &shop.add(12, false).load_command(&[]));
    shop.job
        .edit("[grouping]", "[grouping]\nmax_future = '20d'");
    assert_success(&old_load.output().unwrap());
    shop.add(12, true).load().expect(76);
    shop.edit_job();
    shop.job.fix().expect(0);

    let pruned = shop.job.run("prune", &["--older-than=5d"]).expect(0);
    assert_eq!(pruned.json["runs"], json!([1]));
}

#[test]
fn a_rollback_to_before_a_rewrite_is_not_accepted() {
    let mut shop = Shop::in_rest_catalog();
    shop.drift();
    shop.edit_job();
    shop.job.fix().expect(0);
    shop.ask(&json!(["tag", "fixed"]));
    shop.ask(&json!(["rollback", 0]));

    let refused = shop.job.load_with(&["--accept-table"]).expect(2);
    refused.says(&[
        "before the rewrite in run=000003",
        "make a later snapshot current",
    ]);
    shop.ask(&json!(["restore", "fixed"]));
    shop.job.load().expect(0);
    shop.prove("after the advice");
}

#[test]
fn rejected_records_are_retried_with_the_new_type() {
    let mut shop = Shop::new("[quarantine]\n");
    shop.job.edit("misfits = 'rest'", "misfits = 'bad'");
    shop.drift();
    shop.edit_job();
    assert_has(
        &shop.job.prints("fix", &[]),
        "would retry 12 rejected records",
    );

    assert_eq!(shop.job.fix().expect(0).json["retry"]["counts"]["rows"], 12);
    shop.prove("after the retry");
}

#[test]
fn one_problem_is_accepted_and_the_other_stays() {
    let mut shop = Shop::new(PLAIN);
    shop.drift();
    let names = |job: &Job| {
        let problems = job.status()["problems"].take();
        Value::from_iter(
            problems
                .as_array()
                .unwrap()
                .iter()
                .map(|one| one["name"].clone()),
        )
    };
    assert_eq!(names(&shop.job), json!(["type-changed", "field-renamed"]));

    let refused = shop.job.run("fix", &["--accept=load-failed"]).expect(2);
    refused.says(&["not a problem in the data", "type-changed"]);
    shop.job.run("fix", &["--accept=field-renamed"]).expect(76);
    assert_eq!(names(&shop.job), json!(["type-changed"]));
    shop.job.run("fix", &["--accept=type-changed"]).expect(0);
    assert_eq!(names(&shop.job), json!([]));
}

#[test]
fn an_interrupted_prune_is_finished() {
    let mut shop = Shop::new(PLAIN);
    for _ in 0..2 {
        shop.add(12, false).load().expect(0);
    }
    let mut prune = shop.job.command("prune");
    prune
        .arg("--keep-runs=1")
        .env("FAILPOINTS", "prune.marked=return(kill)");
    assert_eq!(prune.output().unwrap().status.code(), None);
    assert_eq!(shop.job.verify_report().0, 65);

    shop.job.fix().expect(0);
    shop.job.verify();
    assert_eq!(
        fs::read_dir(format!("{}/run=000001", shop.job.dataset))
            .unwrap()
            .count(),
        3
    );
}

#[test]
fn the_advice_for_a_renamed_field_with_fractions_gives_a_type_for_both() {
    let broker = OurBroker::holding(&[r#"{"unit_cost":10}"#; 30]);
    let job = Job::from_init(&broker.address, "t", &[]);
    job.load().expect(0);
    broker.add(&[r#"{"unitCost":10.5}"#; 30]);
    job.load().expect(76);

    let line = r#"name = "unit_cost", aliases = ["unitCost"], type = "float64""#;
    assert_has(&job.prints("fix", &[]), line);
    job.edit(r#"name = "unit_cost", type = "int64""#, line);
    assert_has(
        &job.prints("fix", &[]),
        "and replaces the column `unitCost`",
    );

    job.fix().expect(0);
    assert_eq!(job.select("unit_cost")[59], json!([10.5]));
}

#[test]
fn a_struct_takes_the_values_of_the_column_that_a_load_has_added_for_its_field() {
    for flags in [&[][..], &["--iceberg"]] {
        let broker = OurBroker::holding(&[r#"{"user":{"id":1}}"#]);
        let job = Job::from_init(&broker.address, "t", flags);
        job.load().expect(0);
        broker.add(&[r#"{"user":{"id":2,"age":30}}"#]);
        job.load().expect(0);

        job.edit("struct<id: int64>", "map<int64>");
        let changed = job.fix().expect(0).json["rewrite"]["columns"].take();
        assert_eq!(changed[0]["replaces"], json!(["user_age"]));
        let query = job
            .sql(
                &["--no-tail"],
                r#"select "user", _rest from job where _offset = 1"#,
            )
            .output();
        let row: Value = serde_json::from_slice(&query.unwrap().stdout).unwrap();
        assert_eq!(row, json!({"user": {"id": 2, "age": 30}, "_rest": null}));
    }
}

/// Returns a shop whose `amount` has this type, and one run with these amounts.
fn with_amounts(more: &str, column_type: &str, amounts: &[Value]) -> Shop {
    let shop = Shop::new(more);
    shop.job.edit(
        "'amount', type='int64'",
        &format!("'amount', type='{column_type}'"),
    );
    let records = (0..)
        .zip(amounts)
        .map(|(id, amount)| json!({"id": id, "amount": amount}));
    shop.broker.add(&Vec::from_iter(records));
    shop.job.load().expect(0);
    shop
}

#[test]
fn epoch_seconds_that_were_loaded_as_milliseconds_leave_1970() {
    for more in [PLAIN, TABLE] {
        let times = [json!(1_790_000_000_u64), json!(1_790_000_000_000_u64)];
        let shop = with_amounts(more, "timestamp_ms", &times);
        shop.job.edit("'timestamp_ms'", "'timestamp_us'");
        shop.broker.add(&[json!({"id": 2, "amount": times[0]})]);
        assert_eq!(shop.job.load().code, 2, "{more}");

        shop.job.fix().expect(0);
        shop.job.load().expect(0);
        let stored = shop.select(&["amount"]);
        assert_has(&stored[0].to_string(), "2026-09-21");
        assert_eq!([&stored[1], &stored[2]], [&stored[0]; 2]);
    }
}

#[test]
fn floats_keep_their_digits_in_a_table_that_a_load_has_widened() {
    let shop = with_amounts(TABLE, "float32", &[json!(19.99)]);
    shop.job.edit("'float32'", "'float64'");
    shop.broker
        .add(&[json!({"id": 1, "amount": 19.989_999_771_118_164})]);
    shop.job.load().expect(0);

    assert_eq!(shop.job.fix().expect(0).json["rewrite"]["files"], 1);
    assert_eq!(
        shop.select(&["amount"]),
        json!([[19.99], [19.989_999_771_118_164]])
    );
    assert_eq!(
        shop.job.fix().expect(0).json["rewrite"]["published"],
        Value::Null
    );
    shop.job.verify();
}

#[test]
fn a_wrong_alias_is_named_and_a_rewind_takes_it_back() {
    for more in [PLAIN, TABLE] {
        let shop = with_amounts(more, "int64", &[json!(10)]);
        shop.job.edit("'amount',", "'amount', aliases=['tip'],");
        shop.broker.add(&[json!({"id": 1, "tip": 2})]);
        shop.job.load().expect(0);

        shop.job.edit(" aliases=['tip'],", "");
        let plan = shop.job.prints("fix", &[]);
        assert_has(&plan, "its former alias `tip`");
        assert_has(&plan, "--to 1`");
        assert!(!plan.contains("match the job"), "{plan}");

        shop.job.run("rewind", &["--to=1"]).expect(0);
        shop.job.load().expect(0);
        assert_eq!(shop.select(&["amount"]), json!([[10], [null]]));
        assert!(!shop.job.prints("fix", &[]).contains("alias"));
    }
}

#[test]
fn a_date_of_birth_in_early_1970_is_not_taken_for_seconds() {
    for times in [
        ["1970-02-01T00:00:00Z", "1990-01-01T00:00:00Z"],
        ["1970-02-01T05:00:00Z", "1965-01-01T05:00:00Z"],
    ] {
        let shop = with_amounts(PLAIN, "timestamp_ms", &times.map(Value::from));
        shop.job.edit("'timestamp_ms'", "'timestamp_us'");
        shop.job.fix().expect(0);
        assert_has(&shop.select(&["amount"])[0].to_string(), "1970-02-01");
    }
}

#[test]
fn an_erasure_follows_an_alias_that_no_load_has_used_yet() {
    for kind in [PLAIN, TABLE] {
        let shop = Shop::drifted(kind);
        let erased = shop.job.run(
            "erase",
            &["--field=user_id", "--value=user-13-x", "--execute"],
        );
        assert_eq!(erased.expect(0).json["rows"], 1, "{kind}");
    }
}
