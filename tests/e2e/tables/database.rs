//! One job for all tables of a database: a command or a fault that concerns one table leaves the others alone.

use std::path::Path;

use serde_json::{Value, json};
use tempfile::TempDir;

use super::clients;
use crate::harness::{Job, Loaded, OurBroker, assert_has, assert_success, list};

/// Returns Debezium's event for a new row whose key is its `id`, as a line for kcat.
pub(crate) fn insert(row: &Value) -> String {
    let source = json!({"connector": "postgresql", "ts_ms": 1, "snapshot": "false", "db": "shop"});
    let event = json!({"op": "c", "after": row, "source": source});
    format!("{}|{event}", json!({"id": row["id"]}))
}

struct Database {
    broker: OurBroker,
    job: Job,
    /// The namespace of its tables in the shared REST catalog, if it uses that.
    namespace: String,
}

impl Database {
    /// Creates the tables, each with the row 1.
    fn new(tables: &[&str]) -> Self {
        let (broker, dir) = (OurBroker::start(), TempDir::new().unwrap());
        let dataset = format!("{}/data/{{topic}}", dir.path().display());
        let more = "# inferred\n[grouping]\n[records]\nenvelope = 'debezium'\nkey_format = 'json'\n[iceberg]\n[current]\nfollow_schema = true\n";
        let database = Self {
            job: Job::at(dir, &broker.address, &["*"], dataset, more),
            broker,
            namespace: test_support::random_topic("db").replace('-', "_"),
        };
        for table in tables {
            database.create(table);
        }
        database
    }

    fn in_catalog(tables: &[&str]) -> Self {
        let database = Self::new(tables);
        let (url, namespace) = (test_support::rest_catalog().url(), &database.namespace);
        let keys = format!("[iceberg]\ncatalog = '{url}'\ntable = '{namespace}.{{topic}}'");
        database.job.edit("[iceberg]", &keys);
        database
    }

    fn create(&self, table: &str) {
        self.broker.create_topic(table, 1, &[]);
        self.add(table, &json!({"id": 1, "user_id": 7, "text": table}));
    }

    fn add(&self, table: &str, row: &Value) {
        self.broker.add_keyed_to(table, 0, &[insert(row)]);
    }

    fn append_to_job(&self, lines: &str) {
        let text = std::fs::read_to_string(&self.job.file).unwrap();
        std::fs::write(&self.job.file, format!("{text}\n{lines}\n")).unwrap();
    }

    /// Returns some columns of a current-state table, as JSON lines.
    fn select(&self, columns: &str, table: &str) -> String {
        let query = format!("select {columns} from job.{table}_current order by id");
        let output = self.job.sql(&[], &query).output().unwrap();
        assert_success(&output);
        String::from_utf8(output.stdout).unwrap()
    }

    /// Returns the column `text` of a table in the catalog.
    fn texts(&self, table: &str) -> Value {
        let (url, name) = (
            test_support::rest_catalog().url(),
            format!("{}.{table}", self.namespace),
        );
        clients::pyiceberg(&json!([url, name, "select", ["text"]]))
    }

    fn datasets(&self) -> Vec<String> {
        list(Path::new(&self.job.dataset).parent().unwrap())
    }
}

#[test]
fn an_id_that_matches_in_several_tables_is_erased_only_where_the_user_says() {
    let database = Database::new(&["orders", "products", "users"]);
    let job = &database.job;
    database.add("users", &json!({"id": 2}));
    job.load().expect(0);
    let erase = |more: &[&str]| job.run("erase", &[&["--field=id"], more].concat());
    let ids = || {
        ["orders", "products", "users"].map(|table| database.select("id", table).lines().count())
    };

    let matches = "1 row in orders, 1 row in products, 1 row in users";
    erase(&["--value=1", "--execute"])
        .expect(2)
        .says(&[matches, "--topic '*'"]);
    assert_has(&erase(&["--value=1"]).expect(0).stderr, matches);
    assert_eq!(ids(), [1, 1, 2]);

    let printed = job.prints(
        "erase",
        &["--field=id", "--value=1", "--topic=users", "--execute"],
    );
    assert_has(&printed, "maintain JOB --topic users --snapshot-age");
    erase(&["--value=2", "--execute"]).expect(0);
    assert_eq!(ids(), [1, 1, 0]);

    erase(&["--value=1", "--topic=*", "--execute"]).expect(0);
    assert_eq!(ids(), [0, 0, 0]);
}

#[test]
fn a_table_that_cannot_be_searched_may_be_the_one_meant() {
    let database = Database::new(&["orders", "users"]);
    database.append_to_job("[overrides.users.current]\nkey = ['user_id']");
    database.job.load().expect(0);
    let refused = database
        .job
        .run("erase", &["--field=id", "--value=1", "--execute"]);
    refused
        .expect(2)
        .says(&["1 row in orders, an unknown number in users"]);
    assert_eq!(database.select("id", "orders"), "{\"id\":1}\n");
}

#[test]
fn a_mask_that_comes_after_its_column_stops_one_table_until_the_advice_is_followed() {
    let mut database = Database::new(&["orders", "users"]);
    database.job.load().expect(0);
    database.add(
        "users",
        &json!({"id": 2, "user_id": 7, "text": "new", "ssn": "078-05-1120"}),
    );
    database.job.load().expect(0);

    database.job.set("SECRET", "0123456789abcdef");
    database.append_to_job("[privacy]\nmask = ['ssn']\nsecret_env = 'SECRET'");
    database.add("orders", &json!({"id": 2, "user_id": 7, "text": "paid"}));
    let advice = [
        "rewind JOB --to 1 --topic users",
        "maintain JOB --snapshot-age 0s --topic users",
    ];
    database.job.load().expect(2).says(&advice);
    assert_eq!(database.select("id", "orders").lines().count(), 2);

    database.job.prints("rewind", &["--to=1", "--topic=users"]);
    database.job.load().expect(0);
    database
        .job
        .prints("maintain", &["--snapshot-age=0s", "--topic=users"]);
    assert_eq!(database.select("id", "users").lines().count(), 2);
    let search = json!(["", "", "holding", database.job.dir.path(), "078-05-1120"]);
    assert_eq!(clients::pyiceberg(&search), json!([]));
}

#[test]
fn a_field_that_means_the_same_in_all_tables_needs_no_choice() {
    let database = Database::new(&["orders", "payments"]);
    database.job.edit("[current]\nfollow_schema = true\n", "");
    database.job.load().expect(0);
    let printed = database
        .job
        .prints("erase", &["--field=user_id", "--value=7", "--execute"]);
    assert_eq!(printed.matches("erased 1 row").count(), 2, "{printed}");
}

#[test]
fn a_running_replica_gets_its_first_mask() {
    for keep_key in ["", "keep_key = true"] {
        let mut database = Database::new(&["orders", "users"]);
        database.job.load().expect(0);

        database.job.set("SECRET", "0123456789abcdef");
        database.append_to_job(&format!(
            "[privacy]\nmask = ['ssn']\nsecret_env = 'SECRET'\n{keep_key}"
        ));
        database.add(
            "users",
            &json!({"id": 1, "user_id": 7, "text": "new", "ssn": "078-05-1120"}),
        );
        database.add("orders", &json!({"id": 1, "user_id": 7, "text": "paid"}));
        database.job.edit("'ssn'", "'snn'");
        database
            .job
            .load()
            .expect(2)
            .says(&["no sampled record has the field `snn`"]);
        database.job.edit("'snn'", "'ssn'");
        database.create("products");
        database.job.load().expect(0);
        assert_eq!(database.select("text", "orders"), "{\"text\":\"paid\"}\n");
        let user: Value = serde_json::from_str(&database.select("text, ssn", "users")).unwrap();
        assert!(user["text"] == "new" && user["ssn"].is_string(), "{user}");
        let directory = database.job.dir.path();
        assert_eq!(
            clients::pyiceberg(&json!(["", "", "holding", directory, "078-05-1120"])),
            json!([])
        );

        // A tombstone and an erasure find the rows from both sides of the change.
        database.broker.add_keyed_to("orders", 0, &[r#"{"id":1}|"#]);
        database.add("products", &json!({"id": 2, "user_id": 7, "text": "new"}));
        assert!(!database.job.load().expect(0).stderr.contains("ssn"));
        let erase = [
            "--topic=users",
            "--field=_key",
            r#"--value={"id":1}"#,
            "--execute",
        ];
        assert_eq!(database.job.run("erase", &erase).expect(0).json["rows"], 2);
        assert_eq!(
            ["orders", "users"].map(|table| database.select("id", table)),
            ["", ""]
        );
        database.job.prints("verify", &[]);
    }
}

#[test]
fn tables_get_readable_names_and_a_clash_is_refused_with_the_lines_that_end_it() {
    let database = Database::in_catalog(&["OrderItem", "rates", "rates_current"]);
    let follow_advice = |refused: Loaded| {
        let lines = refused.stderr.lines().map(str::trim);
        let advice = lines
            .skip_while(|line| !line.starts_with("[overrides"))
            .take(2);
        database.append_to_job(&Vec::from_iter(advice).join("\n"));
        database.job.load().expect(0);
    };

    let refused = database.job.load().expect(2);
    assert_has(
        &refused.stderr,
        "the current-state table of rates and the table of rates_current",
    );
    assert_eq!(database.datasets(), ["OrderItem"]);
    assert_eq!(database.texts("orderitem_current"), json!([["OrderItem"]]));
    for check in [&["check"][..], &["status", "--max-age=1h"]] {
        let output = database
            .job
            .command(check[0])
            .args(&check[1..])
            .output()
            .unwrap();
        assert_has(
            &String::from_utf8_lossy(&output.stdout),
            "would have the same name",
        );
    }
    database.job.watch().shows(2, &["job-invalid"]);
    follow_advice(refused);
    assert_eq!(database.texts("rates_current_2"), json!([["rates"]]));
    assert_eq!(
        database.texts("rates_current_current"),
        json!([["rates_current"]])
    );

    // A later topic cannot take the name of a table that exists, and that table goes on.
    database.create("orderitem");
    database.add(
        "OrderItem",
        &json!({"id": 1, "user_id": 7, "text": "changed"}),
    );
    let refused = database.job.load().expect(2);
    assert_eq!(database.texts("orderitem_current"), json!([["changed"]]));
    follow_advice(refused);
    assert_eq!(
        database.texts("orderitem_2_current"),
        json!([["orderitem"]])
    );
    database.job.prints("verify", &[]);
}

#[test]
fn a_table_keeps_the_escaped_name_that_an_earlier_release_gave_it() {
    let database = Database::in_catalog(&["Users"]);
    let entry = format!(
        "[overrides.Users.iceberg]\ntable = '{}.____55sers'",
        database.namespace
    );
    database.append_to_job(&entry);
    database.job.load().expect(0);

    database.job.edit(&entry, "");
    database.add("Users", &json!({"id": 1, "user_id": 7, "text": "changed"}));
    database.job.load().expect(0);
    assert_eq!(database.texts("____55sers_current"), json!([["changed"]]));
}
