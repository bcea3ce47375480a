//! GitHub's examples of its webhooks, whose fields change their types from one event to the next.

use std::collections::BTreeMap;

use serde_json::Value;

use crate::harness::{Job, OurBroker};

const LOADS: usize = 24;

/// Values by their paths.
type Leaves = BTreeMap<String, Value>;

fn examples() -> Vec<Value> {
    let (manifest, lock) = (
        include_str!("webhooks/package.json"),
        include_str!("webhooks/package-lock.json"),
    );
    let modules = test_support::node_modules("webhooks", manifest, lock).unwrap();
    let index = modules.join("@octokit/webhooks-examples/api.github.com/index.json");
    let events: Vec<Value> = serde_json::from_slice(&std::fs::read(index).unwrap()).unwrap();
    let of_event = |event: &Value| event["examples"].as_array().unwrap().clone();
    events.iter().flat_map(of_event).collect()
}

/// Adds each text, number and boolean of `value`. No path may have two.
fn add_leaves(value: &Value, path: &str, leaves: &mut Leaves) {
    match value {
        Value::Null => {}
        Value::Object(members) => {
            for (key, member) in members {
                add_leaves(member, &format!("{path}/{key}"), leaves);
            }
        }
        Value::Array(items) => {
            for (at, item) in items.iter().enumerate() {
                add_leaves(item, &format!("{path}/{at}"), leaves);
            }
        }
        Value::Bool(_) | Value::Number(_) | Value::String(_) => assert_eq!(
            leaves.insert(path.to_owned(), value.clone()),
            None,
            "{path}"
        ),
    }
}

/// Returns the leaves as the event has them. A `json` column holds them as text, and a `float64` holds 1 as 1.0.
fn as_in(event: &Value, stored: Leaves) -> Leaves {
    let mut leaves = Leaves::new();
    for (path, value) in stored {
        let original = event.pointer(&path).unwrap_or(&Value::Null);
        let value = match value.as_str() {
            Some(text) if value != *original => serde_json::from_str(text).unwrap(),
            None if value.is_f64() && value.as_f64() == original.as_f64() => original.clone(),
            _ => value,
        };
        add_leaves(&value, &path, &mut leaves);
    }
    leaves
}

#[test]
#[ignore = "further cases: tests/long further"]
fn long_further_webhooks_in_24_runs_are_read_back() {
    let (events, broker) = (examples(), OurBroker::start());
    broker.create_topic("t", 1, &[]);
    let job = Job::smallest(&broker.address, "t");
    let mut columns = Value::Null;
    for run in 0..LOADS {
        broker.add(&events[run * events.len() / LOADS..(run + 1) * events.len() / LOADS]);
        columns = job.load().expect(0).manifest()["schema"]["columns"].clone();
    }
    let report = job.verify();
    assert_eq!(report["runs"], LOADS);
    assert!(
        report["untaken"]["misfit_values"]["repository.created_at"]["count"].as_u64() > Some(0)
    );

    let columns = columns.as_array().unwrap();
    let names: Vec<_> = columns
        .iter()
        .map(|column| column["name"].to_string())
        .collect();
    let rows = job.select(&format!("_rest, {}", names.join(", ")));
    assert_eq!(rows.as_array().unwrap().len(), events.len());
    for (event, row) in events.iter().zip(rows.as_array().unwrap()) {
        let (rest, cells) = row.as_array().unwrap().split_first().unwrap();
        let (mut expected, mut stored) = (Leaves::new(), Leaves::new());
        add_leaves(event, "", &mut expected);
        for (column, cell) in columns.iter().zip(cells) {
            let field = column.get("field").unwrap_or_else(|| &column["name"]);
            add_leaves(cell, &format!("/{}", field.as_str().unwrap()), &mut stored);
        }
        let mut found = as_in(event, stored);
        let rest = serde_json::from_str(rest.as_str().unwrap_or("null")).unwrap();
        add_leaves(&rest, "", &mut found);
        assert_eq!(found, expected);
    }
}
