//! Collections of `MongoDB`, whose documents change their fields.

use serde_json::{Value, json};
use test_support::DatabaseServer;
use test_support::jars::DEBEZIUM_MONGODB;

use super::{Database, Replication, SIGNALS};

fn insert(collection: &str, id: usize, kind: &str, data: &Value) -> String {
    format!(
        r#"{{"insert": "{collection}", "documents": [{}]}}"#,
        json!({"_id": id.to_string(), "type": kind, "data": data})
    )
}

/// Returns each collection with the first value of `a`, and the update of one document.
fn collections() -> Vec<(String, Value, Value)> {
    let date = json!({"$date": "2026-02-03T04:05:06.789Z"});
    let values = json!([5, -1.5, "é", true, null, date, {"$date": {"$numberLong": "-1000"}}, {"$numberLong": "9007199254740993"},
        {"$numberDecimal": "1.250"}, {"$oid": "507f1f77bcf86cd799439011"}, [1, 2], ["x"], {"n": 1}, [{"n": 1}], {"n": {"m": "x"}}]);
    let set = |value: Value| json!({"$set": {"a": value}});
    let changes = [
        (json!(5), json!({"$set": {"c": 7}})),
        (json!(5), json!({"$unset": {"a": 1}})),
        (json!(5), json!({"$rename": {"a": "c"}})),
        (json!(5), json!({"replaced": true})),
        (json!(5), set(json!(5.5))),
        (json!(5), set(json!({"$numberLong": "5000000000"}))),
        (json!(5), set(json!("five"))),
        (json!(5), set(json!({"n": 5}))),
        (json!("x"), set(json!(["x"]))),
        (json!(true), set(json!(1))),
        (Value::Null, set(date.clone())),
        (date, set(Value::Null)),
        (json!({"n": 1}), json!({"$set": {"a.m": "x"}})),
        (json!({"n": 1}), json!({"$set": {"a.n": 1.5}})),
        (json!([]), json!({"$push": {"a": {"n": 1}}})),
    ];
    let plain = values
        .as_array()
        .unwrap()
        .iter()
        .map(|value| (value.clone(), json!({"$set": {"b": "w"}})));
    plain
        .chain(changes)
        .enumerate()
        .map(|(number, (value, update))| (format!("c{number:02}"), value, update))
        .collect()
}

#[test]
#[ignore = "One job loads a whole MongoDB database. It needs micromamba. Run: tests/long database_mongodb"]
fn long_database_mongodb() {
    let server = DatabaseServer::mongodb().unwrap();
    let mut database = Database {
        client: Database::client("mongodb", server.port()),
        schema: "test",
        insert,
    };
    let collections = collections();
    for (name, value, _) in &collections {
        database.run(&format!(
            r#"{{"insert": "{name}", "documents": {}}}"#,
            json!([1, 2, 3].map(|n| json!({"n": n, "a": value})))
        ));
    }
    let settings = format!(
        "connector.class=io.debezium.connector.mongodb.MongoDbConnector database.include.list=test \
         mongodb.connection.string=mongodb://127.0.0.1:{}/?replicaSet=test signal.data.collection=test.{SIGNALS}",
        server.port()
    );
    let mut own = Replication::start(
        database,
        DEBEZIUM_MONGODB,
        &settings,
        &["json", "avro", "schemaless"],
    );

    for (name, _, update) in &collections {
        own.database.run(&format!(
            r#"{{"update": "{name}", "updates": [{}]}}"#,
            json!({"q": {"n": 1}, "u": update})
        ));
        own.database.run(&format!(
            r#"{{"delete": "{name}", "deletes": [{}]}}"#,
            json!({"q": {"n": 3}, "limit": 1})
        ));
    }
    let names = Vec::from_iter(collections.iter().map(|(name, ..)| &**name));
    assert!(own.settle(&names).is_empty());

    // No event shows that a collection is dropped, but the next snapshot does.
    own.database.run(r#"{"drop": "c00"}"#);
    own.database
        .run(r#"{"insert": "c00", "documents": [{"n": 4}, {"n": 5}]}"#);
    own.snapshot(&["c00".to_owned(), "c01".to_owned()].into());

    assert_eq!(Vec::from_iter(own.settle(&names)), ["c00"]);
}
