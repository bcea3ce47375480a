//! Loads against registries that fail. A stub provokes the faults that a real registry has no switch for.

use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};
use tempfile::TempDir;
use test_support::{Authority, Process};

use super::{
    Governed, REJECT, avro_job, framed, free_address, http, output_of, plain, programs, record,
    rejected, save, send, send_records, wait_for,
};
use crate::harness::{Job, OurBroker, assert_has, files_below, logferry};

/// `programs/stub.py`, until it is dropped.
struct Stub {
    address: String,
    _process: Process,
    _folder: TempDir,
}

impl Stub {
    fn start(rules: &Value, tls: &[&Path]) -> Self {
        let (address, folder) = (free_address(), TempDir::new().unwrap());
        let file = folder.path().join("rules.json");
        std::fs::write(&file, rules.to_string()).unwrap();
        let mut command = Command::new("python3");
        command
            .arg(programs().join("stub.py"))
            .arg(address.rsplit(':').next().unwrap())
            .arg(file)
            .args(tls);
        let process = Process::start("stub", &command, &folder.path().join("log")).unwrap();
        wait_for(&address);
        Self {
            address,
            _process: process,
            _folder: folder,
        }
    }

    fn url(&self) -> String {
        format!("url = 'http://{}'", self.address)
    }
}

/// The request for the schema of [`holding_one`].
const FIRST: &str = "/schemas/ids/1?subject=t-value";

fn event() -> Value {
    record("Event", &json!({"n": "long"}))
}

fn found(schema: &Value) -> Value {
    json!([200, { "schema": schema.to_string() }])
}

/// A broker with one record of schema 1.
fn holding_one() -> OurBroker {
    let broker = OurBroker::start();
    broker.create_topic("t", 1, &[]);
    send(&broker, &[framed(1, &[2])]);
    broker
}

fn impatient(job: Job) -> Job {
    job.edit(
        "[source]\n",
        "[source]\nrequest_timeout = '3s'\nretry_deadline = '1s'\n",
    );
    job
}

#[test]
fn a_registry_that_gives_no_answer_fails_the_load_and_rejects_no_record() {
    let broker = holding_one();
    for (response, says) in [
        (json!([503, "busy"]), "is unavailable"),
        (json!([0, ""]), "no answer within 3s"),
        (json!([401, ""]), "denies access"),
        (
            json!([200, "<html>Please log in</html>"]),
            "HTML instead of JSON",
        ),
        (
            json!([404, "<html>Not Found</html>"]),
            "404 Not Found, with HTML",
        ),
        (
            json!([404, {"error_code": 404, "message": "HTTP 404 Not Found"}]),
            "does not come from a schema registry",
        ),
        (json!([302, ""]), "302 Found"),
    ] {
        let stub = Stub::start(&json!({ FIRST: [response] }), &[]);
        let job = impatient(avro_job(&broker, &stub.url(), REJECT));
        job.load().expect(69).says(&[says, "/schemas/ids/1"]);
        assert_eq!(job.runs(), 0);
    }
    let down = format!("url = 'http://{}'", free_address());
    impatient(avro_job(&broker, &down, REJECT))
        .load()
        .expect(69)
        .says(&["Connection refused"]);
}

#[test]
fn a_lookup_outlasts_errors_and_a_dead_address_and_refuses_a_schema_of_5_mb() {
    let broker = holding_one();
    send(&broker, &[framed(2, &[2])]);
    let mut huge = event();
    huge["doc"] = "x".repeat(5_000_000).into();
    let rules = json!({"/r/schemas/ids/1?subject=t-value": [[503, ""], [429, ""], found(&event())], "/r/schemas/ids/2?subject=t-value": [found(&huge)]});
    let stub = Stub::start(&rules, &[]);
    let job = avro_job(
        &broker,
        &format!(
            "url = 'http://{}, http://{}/r/'",
            free_address(),
            stub.address
        ),
        REJECT,
    );
    assert_eq!(job.load().expect(0).rows(), 1);
    assert_has(&rejected(&job)[0].1, "the limit is 4 MiB");
}

#[test]
fn tls_passwords_and_tokens_work_and_no_secret_is_stored() {
    let (broker, folder) = (holding_one(), TempDir::new().unwrap());
    let authority = Authority::new(folder.path(), "ca").unwrap();
    let identity = authority.host("registry", &["127.0.0.1"]).unwrap();
    for (header, settings) in [
        (
            "Basic YWRhOnMzY3JldA==",
            "username = 'ada'\npassword = 's3cret'",
        ),
        (
            "Basic YWRhOnMzY3JldA==",
            "username = 'ada'\npassword_file = 'FILE'",
        ),
        ("Bearer s3cret", "token_file = 'FILE'"),
    ] {
        let rules = json!({ "authorization": header, FIRST: [found(&event())] });
        let stub = Stub::start(&rules, &[&identity.certificate_file, &identity.key_file]);
        let job = avro_job(
            &broker,
            &format!("url = 'https://{}'\n{settings}\n# FILE", stub.address),
            "",
        );
        job.edit("FILE", &save(&job, "secret", &"s3cret\r\n"));
        job.load()
            .expect(69)
            .says(&["cannot secure the connection", "tls.ca_file"]);
        job.edit(
            "[records]",
            &format!(
                "tls.ca_file = '{}'\n[records]",
                authority.ca_file().display()
            ),
        );
        job.prints("load", &["--create", "--plan-only"]);
        for file in files_below(job.dataset.as_ref()) {
            assert!(
                !std::fs::read_to_string(&file).unwrap().contains("s3cret"),
                "{}",
                file.display()
            );
        }
        assert_eq!(job.load().expect(0).rows(), 1);
    }
    let in_url = avro_job(&broker, "url = 'https://ada:s3cret@127.0.0.1:1'", "")
        .load()
        .expect(2);
    assert!(in_url.stderr.contains("has a user in its `url`") && !in_url.stderr.contains("s3cret"));
}

#[test]
fn a_resumed_run_has_the_password_that_its_stored_plan_lacks() {
    let broker = holding_one();
    let rules = json!({ "authorization": "Basic YWRhOnMzY3JldA==", FIRST: [found(&event())] });
    let stub = Stub::start(&rules, &[]);
    let job = avro_job(
        &broker,
        &format!("{}\nusername = 'ada'\npassword = 's3cret'", stub.url()),
        "",
    );
    job.prints("load", &["--create", "--plan-only"]);
    // A file in its place lets no schema be stored or found, so the task must ask.
    let stored = Path::new(&job.dataset).join(".logferry/schemas");
    std::fs::remove_dir_all(&stored).unwrap();
    std::fs::write(stored, "").unwrap();
    assert_eq!(job.load().expect(0).rows(), 1);
}

#[test]
fn known_schemas_need_no_registry() {
    let mut world = Governed::start();
    let write = world.writer("t-value", &event());
    let jobs = [
        impatient(world.job("")),
        impatient(world.job("subject = 't-value'")),
    ];
    send(&world.broker, &[write(json!({"n": 1}))]);
    jobs[1].load().expect(0);
    let task = jobs[0].prints("load", &["--create", "--plan-only"]);
    world.broker.kill();
    world.broker.start_without_settings();
    output_of(
        logferry()
            .args(["load", "task"])
            .args(task.split_whitespace()),
    );
    jobs[0].load().expect(0);
    send(&world.broker, &[write(json!({"n": 2}))]);
    for job in &jobs {
        job.load().expect(0);
        assert_eq!(job.select("n"), json!([[1], [2]]));
    }
    send(&world.broker, &[framed(2, &[6])]);
    jobs[0]
        .load()
        .expect(69)
        .says(&["/schemas/ids/2", "`directory`"]);
    save(&jobs[0], "2.avsc", &event());
    jobs[0].edit(
        "[records]",
        &format!("directory = '{}'\n[records]", jobs[0].dir.path().display()),
    );
    assert_eq!(jobs[0].load().expect(0).rows(), 1);
}

#[test]
fn an_id_that_a_rebuilt_registry_gives_to_another_schema_stops_the_load() {
    let world = Governed::start();
    let job = world.job("");
    send(
        &world.broker,
        &[world.writer("t-value", &event())(json!({"n": 1}))],
    );
    job.load().expect(0);
    let other = json!({ "id": 1, "schema": record("Event", &json!({"n": {"type": "long", "logicalType": "timestamp-micros"}})).to_string() });
    for (line, body) in [
        ("DELETE /subjects/t-value", Value::Null),
        ("DELETE /subjects/t-value?permanent=true", Value::Null),
        ("PUT /mode", json!({"mode": "IMPORT"})),
        ("POST /subjects/t-value/versions", other),
    ] {
        assert_eq!(http(&world.registry, line, &body).0, 200, "{line}");
    }
    send(&world.broker, &[framed(1, &[4])]);
    job.load()
        .expect(2)
        .says(&["schema 1 differs", "id-1.json"]);
}

#[test]
fn apicurio_ids_in_prefix_and_header_resolve_with_their_references() {
    let outer = record("Outer", &json!({"inner": "Event"}));
    let reference = json!([[200, [{"artifactId": "in ner", "version": "1", "name": "Event"}]]]);
    let gone = json!([[404, {"name": "ArtifactNotFoundException", "message": "No artifact"}]]);
    for (kind, prefix, ids, content) in [
        ("apicurio2", &b"\0\0\0\0\0\0\0\0\x01"[..], "globalIds", ""),
        ("apicurio3", b"\0\0\0\0\x01", "contentIds", "/content"),
    ] {
        let rules = json!({
            format!("/ids/{ids}/1"): [[200, outer]],
            format!("/ids/{ids}/1/references"): reference,
            format!("/groups/default/artifacts/in%20ner/versions/1{content}"): [[200, event()]],
            "/ids/globalIds/2": gone,
        });
        let (stub, broker) = (Stub::start(&rules, &[]), OurBroker::start());
        broker.create_topic("t", 1, &[]);
        let in_header = plain("t", &[2]).with_header(
            "apicurio.value.globalId",
            bytes::Bytes::from(2_i64.to_be_bytes().to_vec()),
        );
        send_records(
            &broker.address,
            vec![plain("t", &[prefix, &[2]].concat()), in_header],
        );
        let job = avro_job(&broker, &format!("{}\nkind = '{kind}'", stub.url()), REJECT);
        job.load().expect(0);
        assert_eq!(job.select("\"inner\".n"), json!([[1]]));
        assert_has(
            &rejected(&job)[0].1,
            "does not know the schema with global id 2",
        );
    }
}

#[test]
fn the_type_and_the_width_of_apicurios_ids_are_settings() {
    let order = |fields: Value| json!([[200, record("Order", &fields)]]);
    let rules = json!({
        "/ids/globalIds/1": order(json!({"price": "long", "quantity": "long"})),
        "/ids/contentIds/1": order(json!({"quantity": "long", "price": "long"})),
    });
    let stub = Stub::start(&rules, &[]);
    for (settings, id, expected) in [
        (
            "kind = 'apicurio2'\nid_bytes = 4",
            &[0, 0, 0, 1][..],
            [10, 2],
        ),
        (
            "kind = 'apicurio3'\nid_type = 'global'",
            &[0, 0, 0, 1],
            [10, 2],
        ),
        (
            "kind = 'apicurio2'\nid_type = 'content'",
            &[0, 0, 0, 0, 0, 0, 0, 1],
            [2, 10],
        ),
        (
            "kind = 'apicurio3'\nid_bytes = 8",
            &[0, 0, 0, 0, 0, 0, 0, 1],
            [2, 10],
        ),
    ] {
        let broker = OurBroker::start();
        broker.create_topic("t", 1, &[]);
        send(&broker, &[[&[0], id, &[20, 4]].concat()]);
        let job = avro_job(&broker, &format!("{}\n{settings}", stub.url()), "");
        job.load().expect(0);
        assert_eq!(
            job.select("price, quantity"),
            json!([expected]),
            "{settings}"
        );
        let client = save(
            &job,
            "client.toml",
            &format!("[registry]\n{}\n{settings}", stub.url()),
        );
        let printed = output_of(logferry().args([
            "cat",
            "t",
            "--avro",
            "--client-config",
            &client,
            "--brokers",
            &broker.address,
        ]));
        assert_has(&printed, &format!("\"price\":{}", expected[0]));
        job.edit("kind = ", "# ");
        job.load()
            .expect(2)
            .says(&["need the `kind` apicurio2 or apicurio3"]);
    }
}

#[test]
fn a_registry_that_ignores_a_context_is_refused_and_one_that_filters_by_subject_is_asked_again() {
    let broker = holding_one();
    let rules = json!({
        "/schemas/ids/1?subject=%3A.dc2%3At-value": [[200, {"subject": "t-value", "schema": event().to_string()}]],
        FIRST: [[404, {"error_code": 40403, "message": "Schema 1 not found"}]],
        "/schemas/ids/1": [found(&event())],
    });
    let stub = Stub::start(&rules, &[]);
    assert_eq!(
        avro_job(&broker, &stub.url(), "").load().expect(0).rows(),
        1
    );
    let job = avro_job(&broker, &format!("{}\ncontext = 'dc2'", stub.url()), REJECT);
    job.load().expect(2).says(&["ignores its context"]);
}
