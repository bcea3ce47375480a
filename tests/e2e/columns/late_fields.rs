//! A new field gets a column of its type, whenever and wherever it appears.

use std::fs;

use serde_json::json;

use super::drift::{initialised, is_healthy};
use crate::avro::Governed;
use crate::harness::{Job, OurBroker, assert_success, produce};
use crate::tables::clients::pyiceberg;

#[test]
fn a_load_that_sees_only_the_first_value_chooses_a_type_for_the_later_ones() {
    let (broker, job) = initialised(&[r#"{"id":1}"#]);
    job.load().expect(0);
    broker.add(&[r#"{"id":2,"surge":0,"boost":1,"account":80211307,"age":""}"#]);
    job.load().expect(0);

    broker.add(&[r#"{"id":3,"surge":0.15,"boost":1.5,"age":41}"#; 39]);
    job.load().expect(0);
    let rows = job.select("surge, boost, account, age");
    assert_eq!(
        [&rows[1], &rows[40]],
        [
            &json!([0.0, 1.0, 80_211_307, null]),
            &json!([0.15, 1.5, null, 41])
        ]
    );
}

#[test]
fn a_field_that_is_named_like_the_key_is_kept_in_the_rest_column() {
    let record = r#"{"id":1,"@key":"a","@key.id":2}"#;
    let (broker, job) = initialised(&[record]);
    for _ in 0..2 {
        broker.add(&[record; 50]);
        job.load().expect(0);
        assert!(is_healthy(&job));
    }
    assert_eq!(
        job.select("_rest")[0],
        json!([r#"{"@key":"a","@key.id":2}"#])
    );
}

/// Adds a run whose samples miss its 500 records with `batch`.
fn add_large_run(broker: &OurBroker) {
    broker.add(&vec![r#"{"id":2}"#; 10_000]);
    broker.add(&[r#"{"id":2}"#; 100]);
    broker.add(&[r#"{"id":3,"batch":"n1"}"#; 500]);
    broker.add(&[r#"{"id":2}"#; 100]);
    broker.add(&vec![r#"{"id":2}"#; 10_000]);
}

#[test]
fn a_field_in_the_middle_of_a_large_run_gets_its_column_in_that_run() {
    let (broker, plain) = initialised(&[r#"{"id":1}"#]);
    let table = Job::from_init(&broker.address, "t", &["--iceberg"]);
    plain.load().expect(0);
    table.load().expect(0);
    add_large_run(&broker);

    for job in [&plain, &table] {
        assert_eq!(job.load().expect(0).rows(), 20_700);
        assert_eq!(job.staging(), [""; 0]);
        assert_eq!(job.verify()["counts"]["rows"], 20_701);
        assert!(is_healthy(job));
    }
    assert_eq!(
        plain.select("count(*) filter (batch = 'n1') over ()")[0],
        json!([500])
    );
    let location = format!("{}/_iceberg", table.dataset);
    let rows = pyiceberg(&json!(["", location, "select", ["batch"]]));
    assert_eq!(rows.to_string().matches("n1").count(), 500);
}

#[test]
fn a_new_field_inside_a_struct_gets_a_column_unless_it_is_private() {
    let (broker, job) = initialised(&[r#"{"user":{"id":1}}"#]);
    job.load().expect(0);
    let secret = job.dir.path().join("secret");
    fs::write(&secret, "0123456789abcdef").unwrap();
    let rules = format!(
        "[privacy]\nmask = ['user.mail']\nexclude = ['*.ssn']\nsecret_file = '{}'\n[grouping]",
        secret.display()
    );
    job.edit("[grouping]", &rules);

    for _ in 0..2 {
        broker.add(&[r#"{"user":{"id":2,"age":41,"mail":"ann@example.org","ssn":"078-05-1120"}}"#]);
        job.load().expect(0);
    }
    let rows = job.select("\"user\", user_age, user_mail not like '%@%', _rest");
    assert_eq!(rows[2], json!([{"id": 2}, 41, true, null]));
    assert_eq!(rows[1], rows[2]);
    let stored = job.select("*").to_string();
    assert!(
        !stored.contains("078-05") && !stored.contains("ann@"),
        "{stored}"
    );
}

#[test]
fn a_new_field_inside_an_avro_record_gets_a_column() {
    let world = Governed::start();
    let url = world.url();
    let send = |fields: &[&str]| {
        let typed = Vec::from_iter(
            fields
                .iter()
                .map(|name| json!({"name": name, "type": "long"})),
        );
        let user = json!({"type": "record", "name": "User", "fields": typed});
        let schema =
            json!({"type": "record", "name": "Event", "fields": [{"name": "u", "type": user}]});
        let file = world.broker.folder().join("event.avsc");
        fs::write(&file, schema.to_string()).unwrap();

        let subject = fields.concat();
        let framing = [
            "--schema",
            file.to_str().unwrap(),
            "--registry",
            &url,
            "--subject",
            &subject,
        ];
        let values =
            serde_json::Map::from_iter(fields.iter().map(|name| ((*name).to_owned(), json!(7))));
        assert_success(&produce(
            &world.broker.address,
            "t",
            &framing,
            &[json!({"u": values}).to_string()],
        ));
    };
    send(&["id"]);
    let job = Job::from_init(&world.broker.address, "t", &["--registry", &url]);
    job.load().expect(0);

    for _ in 0..2 {
        send(&["id", "age"]);
        job.load().expect(0);
    }
    assert_eq!(
        job.select("u.id, u_age, _rest"),
        json!([[7, null, null], [7, 7, null], [7, 7, null]])
    );
}

#[test]
fn sql_finds_a_new_field_of_a_struct_by_its_path_wherever_it_is_stored() {
    let (broker, job) = initialised(&[r#"{"user":{"name":"a"}}"#]);
    job.load().expect(0);
    let answer = |statement: &str| {
        let output = job.sql(&["-o", "csv"], statement).output().unwrap();
        assert_success(&output);
        String::from_utf8(output.stdout)
            .unwrap()
            .lines()
            .nth(1)
            .unwrap()
            .to_owned()
    };

    broker.add(&[r#"{"user":{"name":"b","age":30}}"#, r#"{"user":{"age":5}}"#]);
    job.load().expect(0);
    assert_eq!(answer("select sum(user.age) from job"), "35");

    job.edit("[drift]", "[drift]\nnew_columns = false");
    broker.add(&[r#"{"user":{"name":"c","age":30}}"#]);
    job.load().expect(0);
    assert_eq!(
        answer("select sum(user.age), sum(user_age) from job"),
        "65,65"
    );
    assert_eq!(answer("select count(*) from job where user.age = 30"), "2");
    assert_eq!(
        answer("select user.name from job where user.age = 5 or user.age is null order by 1"),
        "a"
    );
}

#[test]
fn the_advice_on_a_nested_field_names_its_own_column_and_path() {
    let (broker, job) = initialised(&[r#"{"user":{"name":"a"}}"#]);
    broker.add(&[r#"{"user":{"age":3}}"#]);
    job.load().expect(0);
    broker.add(&[r#"{"user":{"age":2.5}}"#; 11]);
    let edit = r#"{ name = "user_age", field = "user.age", type = "float64" }"#;
    job.load().expect(76).warns(&[edit]);

    job.edit("columns = [", &format!("columns = [{edit},"));
    job.load()
        .expect(2)
        .says(&[r#"name = "user_age_v2", field = "user.age""#]);
    job.fix().expect(0);
    assert_eq!(job.select("sum(user_age) over ()")[0], json!([30.5]));
}
