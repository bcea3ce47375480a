//! The interface against a catalog in memory. Real clients and brokers are in `tests/e2e/avro`.

use serde_json::{Value, json};

use super::api::{self, Request};
use super::catalog::{Catalog, OnConflict};
use super::records::CatalogChange;

#[derive(Default)]
struct Registry {
    catalog: Catalog,
    log: Vec<CatalogChange>,
}

impl Registry {
    /// Returns the body, or the error code.
    fn call(&mut self, line: &str, body: &Value) -> Result<Value, u32> {
        let (method, uri) = line.split_once(' ').unwrap();
        let request = Request::new(method.parse().unwrap(), &uri.parse().unwrap());
        let request = request.unwrap().with_body(body.to_string().into());
        let answer = api::answer(&self.catalog, &request).map_err(|refusal| refusal.code)?;
        for (key, value) in answer.changes {
            self.catalog
                .apply(key.clone(), value.clone(), answer.on_conflict)
                .unwrap();
            self.log.push((key, value));
        }
        Ok(answer.body)
    }

    fn ask(&mut self, line: &str) -> Result<Value, u32> {
        self.call(line, &Value::Null)
    }

    fn register(&mut self, subject: &str, body: &Value) -> Result<Value, u32> {
        Ok(self.call(&format!("POST /subjects/{subject}/versions"), body)?["id"].clone())
    }

    /// Restarts from the last record of each key, without tombstones.
    fn compacted(&self) -> Self {
        let mut restarted = Self::default();
        for (at, (key, value)) in self.log.iter().enumerate() {
            if value.is_some() && self.log[at + 1..].iter().all(|(later, _)| later != key) {
                restarted
                    .catalog
                    .apply(key.clone(), value.clone(), OnConflict::Overwrite)
                    .unwrap();
            }
        }
        restarted
    }
}

/// A record of int fields; a name that ends in `?` has a default.
fn record(fields: &[&str]) -> Value {
    let field = |name: &&str| match name.strip_suffix('?') {
        Some(name) => json!({"name": name, "type": "int", "default": 0}),
        None => json!({"name": name, "type": "int"}),
    };
    let fields: Value = fields.iter().map(field).collect();
    json!({"schema": json!({"type": "record", "name": "R", "fields": fields}).to_string(), "unknown": [1]})
}

#[test]
fn each_level_allows_its_own_changes() {
    // After the versions {a}, {a?, b?}: drop `a`, require `b`, require a new `c`, add an optional `c`.
    let changes = [
        record(&["b?"]),
        record(&["a?", "b"]),
        record(&["a?", "c"]),
        record(&["a?", "c?"]),
    ];
    for (level, expected) in [
        ("NONE", [true, true, true, true]),
        ("BACKWARD", [true, true, false, true]),
        ("BACKWARD_TRANSITIVE", [true, false, false, true]),
        ("FORWARD", [true, true, true, true]),
        ("FORWARD_TRANSITIVE", [false, true, true, true]),
        ("FULL", [true, true, false, true]),
        ("FULL_TRANSITIVE", [false, false, false, true]),
    ] {
        for (change, is_allowed) in changes.iter().zip(expected) {
            let mut registry = Registry::default();
            registry
                .call("PUT /config/s", &json!({"compatibility": level}))
                .unwrap();
            registry.register("s", &record(&["a"])).unwrap();
            registry.register("s", &record(&["a?", "b?"])).unwrap();
            let verdict = registry.call("POST /compatibility/subjects/s/versions", change);
            assert_eq!(
                verdict,
                Ok(json!({"is_compatible": is_allowed})),
                "{level} {change}"
            );
            assert_eq!(
                registry.register("s", change),
                if is_allowed { Ok(json!(3)) } else { Err(409) }
            );
        }
    }
}

#[test]
fn deleting_takes_two_steps_and_never_frees_an_id() {
    let mut registry = Registry::default();
    registry.register("s", &record(&["a"])).unwrap();
    registry.register("s", &record(&["a", "b?"])).unwrap();
    assert_eq!(
        registry.ask("DELETE /subjects/s/versions/2?permanent=true"),
        Err(40407)
    );
    assert_eq!(
        registry.ask("DELETE /subjects/s/versions/latest"),
        Ok(json!(2))
    );
    assert_eq!(registry.ask("DELETE /subjects/s/versions/2"), Err(40406));
    assert_eq!(registry.ask("GET /subjects/s/versions/2"), Err(40402));
    assert!(registry.ask("GET /schemas/ids/2").is_ok());
    assert_eq!(
        registry.ask("DELETE /subjects/s?permanent=true"),
        Err(40405)
    );
    assert_eq!(registry.ask("DELETE /subjects/s"), Ok(json!([1])));
    assert_eq!(registry.compacted().ask("GET /subjects"), Ok(json!([])));
    assert_eq!(registry.ask("GET /subjects?deleted=true"), Ok(json!(["s"])));
    assert_eq!(
        registry.ask("DELETE /subjects/s?permanent=true"),
        Ok(json!([1, 2]))
    );
    assert_eq!(registry.ask("GET /schemas/ids/2"), Err(40403));
    assert_eq!(
        registry.compacted().register("s", &record(&["c"])),
        Ok(json!(3))
    );
}

#[test]
fn a_reference_must_exist_and_protects_its_target() {
    let mut registry = Registry::default();
    let user = json!({"schema": r#"["null", "R"]"#, "references": [{"name": "R", "subject": "r", "version": -1}]});
    assert_eq!(registry.register("user", &user), Err(42201));
    registry.register("r", &record(&["a"])).unwrap();
    assert_eq!(registry.register("user", &user), Ok(json!(2)));
    assert_eq!(
        registry.ask("GET /subjects/r/versions/1/referencedby"),
        Ok(json!([2]))
    );
    assert_eq!(registry.ask("DELETE /subjects/r"), Err(42206));
    registry.ask("DELETE /subjects/user").unwrap();
    registry.ask("DELETE /subjects/r").unwrap();
    assert_eq!(
        registry.ask("DELETE /subjects/r?permanent=true"),
        Err(42206)
    );
}

#[test]
fn modes_guard_changes_and_an_import_keeps_its_id() {
    let mut registry = Registry::default();
    let imported = json!({"schema": r#""int""#, "id": 70, "version": 5});
    assert_eq!(registry.register("s", &imported), Err(42205));
    registry
        .call("PUT /mode", &json!({"mode": "import"}))
        .unwrap();
    assert_eq!(registry.register("s", &imported), Ok(json!(70)));
    assert_eq!(
        registry.register("t", &json!({"schema": r#""long""#, "id": 70})),
        Err(42205)
    );
    registry
        .call("PUT /mode", &json!({"mode": "READONLY"}))
        .unwrap();
    assert_eq!(registry.register("t", &record(&["a"])), Err(42205));
    assert_eq!(registry.ask("DELETE /subjects/s"), Err(42205));
    registry
        .call("PUT /mode/t", &json!({"mode": "READWRITE"}))
        .unwrap();
    assert_eq!(registry.register("t", &record(&["a"])), Ok(json!(71)));
    assert_eq!(registry.ask("GET /subjects/s/versions"), Ok(json!([5])));
}

#[test]
fn spelling_does_not_make_a_new_schema_in_avro_or_in_json_schema() {
    let mut registry = Registry::default();
    assert_eq!(
        registry.register("a%2Fb", &json!({"schema": r#"{ "type": "int" }"#})),
        Ok(json!(1))
    );
    assert_eq!(
        registry.register("other", &json!({"schema": r#""int""#})),
        Ok(json!(1))
    );
    assert_eq!(
        registry.ask("GET /schemas/ids/1/subjects"),
        Ok(json!(["a/b", "other"]))
    );
    let of = |text: &str| json!({"schemaType": "JSON", "schema": text});
    assert_eq!(
        registry.register("j", &of(r#"{"a": 1, "b": 2}"#)),
        Ok(json!(2))
    );
    assert_eq!(
        registry.register("j", &of(r#"{"b":2,"a":1}"#)),
        Ok(json!(2))
    );
    assert_eq!(registry.register("j", &of(r#"{"type":"null"}"#)), Err(409));
}

#[test]
fn each_context_has_its_own_ids_references_and_settings() {
    let mut registry = Registry::default();
    let user = json!({"schema": r#"["null", "R"]"#, "references": [{"name": "R", "subject": "r", "version": 1}]});
    for (context, field) in [("", "a"), (":.x:", "b")] {
        assert_eq!(
            registry.register(&format!("{context}r"), &record(&[field])),
            Ok(json!(1))
        );
    }
    assert_eq!(registry.register(":.x:user", &user), Ok(json!(2)));
    assert_eq!(registry.ask("GET /contexts"), Ok(json!([".", ".x"])));
    for (line, expected) in [
        ("/schemas/ids/1/subjects", Ok(json!(["r"]))),
        ("/schemas/ids/1/subjects?subject=other", Ok(json!(["r"]))),
        ("/schemas/ids/1/subjects?subject=:.x:", Ok(json!([":.x:r"]))),
        ("/schemas/ids/1/subjects?subject=:.x:other", Err(40403)),
        ("/schemas/ids/2/subjects", Err(40403)),
        (
            "/schemas/ids/2/subjects?subject=user",
            Ok(json!([":.x:user"])),
        ),
        ("/contexts/.x/schemas/ids/1/subjects", Ok(json!([":.x:r"]))),
        ("/contexts/x/subjects", Ok(json!([":.x:r", ":.x:user"]))),
        ("/subjects?subjectPrefix=:.:", Ok(json!(["r"]))),
        ("/subjects?subjectPrefix=:*:r", Ok(json!([":.x:r", "r"]))),
        ("/subjects/:.:r/versions/1/referencedby", Ok(json!([]))),
        ("/subjects/:.x:r/versions/1/referencedby", Ok(json!([2]))),
        ("/subjects/user/versions/1/schema", Ok(json!(["null", "R"]))),
    ] {
        assert_eq!(registry.ask(&format!("GET {line}")), expected, "{line}");
    }
    assert_eq!(registry.ask("DELETE /subjects/:.x:r"), Err(42206));
    registry.ask("DELETE /subjects/:.x:user").unwrap();
    registry
        .ask("DELETE /subjects/:.x:user?permanent=true")
        .unwrap();
    let mut registry = registry.compacted();
    assert_eq!(registry.register(":.x:s", &record(&["c"])), Ok(json!(3)));
    assert_eq!(registry.register("s", &record(&["c"])), Ok(json!(2)));

    registry
        .call("PUT /config/:.x:", &json!({"compatibility": "NONE"}))
        .unwrap();
    assert_eq!(registry.register(":.x:s", &record(&["d"])), Ok(json!(4)));
    assert_eq!(registry.register("s", &record(&["d"])), Err(409));
}

#[test]
fn a_new_version_inherits_metadata_and_rules_and_a_change_of_them_is_a_new_version() {
    let mut registry = Registry::default();
    let with = |fields: &[&str], owner: &str| {
        let mut body = record(fields);
        body["metadata"] = json!({"properties": {"owner": owner}});
        body["ruleSet"] =
            json!({"domainRules": [{"name": "hide", "type": "ENCRYPT", "tags": ["PII"]}]});
        body
    };
    assert_eq!(registry.register("s", &with(&["a"], "ada")), Ok(json!(1)));
    assert_eq!(registry.register("s", &with(&["a"], "bob")), Ok(json!(2)));
    assert_eq!(registry.register("s", &record(&["a"])), Ok(json!(2)));
    assert_eq!(
        registry.call("POST /subjects/s", &with(&["a"], "cy")),
        Err(40403)
    );
    assert_eq!(registry.register("s", &record(&["a", "b?"])), Ok(json!(3)));
    let newest = registry.compacted().ask("GET /schemas/ids/3").unwrap();
    assert_eq!(newest["metadata"]["properties"]["owner"], "bob");
    assert_eq!(newest["ruleSet"]["domainRules"][0]["name"], "hide");
}

#[test]
fn an_import_replaces_a_version_unless_a_schema_refers_to_it() {
    let mut registry = Registry::default();
    registry
        .call("PUT /mode", &json!({"mode": "IMPORT"}))
        .unwrap();
    let import =
        |id: i32, field| json!({"id": id, "version": 1, "schema": record(&[field])["schema"]});
    assert_eq!(registry.register("r", &import(9, "a")), Ok(json!(9)));
    assert_eq!(registry.register("r", &import(2, "b")), Ok(json!(2)));
    assert_eq!(registry.ask("GET /subjects/r/versions/1").unwrap()["id"], 2);
    let user = json!({"id": 3, "schema": r#"["R"]"#, "references": [{"name": "R", "subject": "r", "version": 1}]});
    registry.register("user", &user).unwrap();
    assert_eq!(registry.register("r", &import(4, "c")), Err(42206));
    registry.ask("DELETE /mode").unwrap();
    assert_eq!(
        registry.compacted().register("s", &record(&["d"])),
        Ok(json!(10))
    );
}
