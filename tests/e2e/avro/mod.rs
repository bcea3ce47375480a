//! Avro records, their registries, and the other formats besides JSON.
//!
//! | Module | Subject |
//! |---|---|
//! | `java` | every pair of writer and reader types, compatibility verdicts and container files, against Java Avro |
//! | `clients` | Confluent's Python and Java clients and franz-go against our registry; three versions in one table |
//! | `loading` | framings, columns from schemas, bad records, text and raw values, the commands |
//! | `types` | Connect's and Debezium's types, changes of unit, ignored logical types, the type of each row |
//! | `init` | `init` writes a job that loads the records that it saw |
//! | `lookups` | registries that are down, slow, secured, rebuilt or not registries at all |
//! | `protection` | the registry's users, its budget of work, and slow clients |
//! | `references` | references and contexts, against Confluent's Java client |
//! | `server` | the registry's topic: takeover, restarts, and two registries at once |

mod clients;
mod init;
mod java;
mod loading;
mod lookups;
mod protection;
mod references;
mod server;
mod types;

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::PathBuf;
use std::time::Duration;

use broker_avro::schema::SchemaText;
use broker_client::{Client, ClientConfig, ProducerConfig, ProducerRecord};
use serde_json::{Value, json};

use crate::harness::{Job, OurBroker};

/// A broker with its registry, and the topic `t` with one partition.
pub(crate) struct Governed {
    pub(crate) broker: OurBroker,
    /// The registry's `host:port`.
    pub(crate) registry: String,
}

impl Governed {
    pub(crate) fn start() -> Self {
        let registry = free_address();
        let broker = OurBroker::start_with(&[("LOGFERRY__REGISTRY__LISTEN", &registry)]);
        broker.create_topic("t", 1, &[]);
        wait_for(&registry);
        Self { broker, registry }
    }

    pub(crate) fn url(&self) -> String {
        format!("http://{}", self.registry)
    }

    /// Registers a schema, and returns a function that frames and encodes JSON with it.
    fn writer(&self, subject: &str, schema: &Value) -> impl Fn(Value) -> Vec<u8> + use<> {
        let (status, answer) = register(&self.registry, subject, schema);
        assert_eq!(status, 200, "{answer}");
        let (id, schema) = (
            answer["id"].as_i64().unwrap().try_into().unwrap(),
            schema.clone(),
        );
        move |value| framed(id, &datum(&schema, &value))
    }

    /// A job over `t`; `records` is more text for `[records]`, and whole tables.
    pub(crate) fn job(&self, records: &str) -> Job {
        avro_job(&self.broker, &format!("url = '{}'", self.url()), records)
    }
}

fn free_address() -> String {
    format!("127.0.0.1:{}", test_support::free_ports(1).unwrap()[0])
}

fn wait_for(address: &str) {
    test_support::wait_until(Duration::from_secs(30), || {
        TcpStream::connect(address).is_ok()
    })
    .unwrap();
}

fn avro_job(broker: &OurBroker, registry: &str, records: &str) -> Job {
    let registry = if registry.is_empty() {
        String::new()
    } else {
        format!("[source.registry]\n{registry}\n")
    };
    let tables =
        format!("# inferred\n[grouping]\n{registry}[records]\nformat = 'avro'\n{records}\n");
    Job::new(&broker.address, "t", &tables)
}

/// The end of `[records]` in a job that loads whatever it can.
pub(crate) const REJECT: &str = "bad_records = 'reject'\n[limits]\nmax_rejected_percent = 100";

/// Sends one HTTP request, and returns the status and the JSON of its response.
pub(crate) fn http(address: &str, line: &str, body: &Value) -> (u16, Value) {
    let mut stream = TcpStream::connect(address).unwrap();
    stream
        .set_read_timeout(Some(Duration::from_secs(60)))
        .unwrap();
    let (body, mut answer) = (body.to_string(), String::new());
    let head = format!(
        "{line} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\nContent-Length: {}",
        body.len()
    );
    stream
        .write_all(format!("{head}\r\n\r\n{body}").as_bytes())
        .unwrap();
    stream.read_to_string(&mut answer).unwrap();
    let (head, body) = answer.split_once("\r\n\r\n").unwrap();
    (
        head.split(' ').nth(1).unwrap().parse().unwrap(),
        serde_json::from_str(body).unwrap(),
    )
}

pub(crate) fn register(address: &str, subject: &str, schema: &Value) -> (u16, Value) {
    http(
        address,
        &format!("POST /subjects/{subject}/versions"),
        &json!({ "schema": schema.to_string() }),
    )
}

/// A record type; `fields` maps each name to its type, or to an object with `type` and more.
fn record(name: &str, fields: &Value) -> Value {
    let field = |(name, of): (&String, &Value)| {
        let is_whole = of.get("default").is_some() && of.get("symbols").is_none();
        let mut field = if is_whole {
            of.clone()
        } else {
            json!({ "type": of })
        };
        field["name"] = json!(name);
        field
    };
    let fields: Value = fields.as_object().unwrap().iter().map(field).collect();
    json!({ "type": "record", "name": name, "fields": fields })
}

pub(crate) fn datum(schema: &Value, value: &Value) -> Vec<u8> {
    let (schema, mut datum) = (
        SchemaText::new(schema.to_string()).parse().unwrap(),
        Vec::new(),
    );
    broker_avro::from_json::encode(&schema, &value.to_string(), &mut datum).unwrap();
    datum
}

pub(crate) fn framed(id: i32, datum: &[u8]) -> Vec<u8> {
    [&[0], id.to_be_bytes().as_slice(), datum].concat()
}

pub(crate) fn plain(topic: &str, value: &[u8]) -> ProducerRecord {
    ProducerRecord::new(topic.parse().unwrap(), value.to_vec())
}

/// Produces values to the topic `t`.
pub(crate) fn send(broker: &OurBroker, values: &[Vec<u8>]) {
    send_records(
        &broker.address,
        values.iter().map(|value| plain("t", value)).collect(),
    );
}

/// Produces records to partition 0, in one batch if they fit.
pub(crate) fn send_records(brokers: &str, records: Vec<ProducerRecord>) {
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let client = Client::connect(ClientConfig::new(brokers)).await.unwrap();
        let linger = Duration::from_secs(30);
        let producer = client
            .producer(ProducerConfig {
                linger,
                ..ProducerConfig::default()
            })
            .unwrap();
        for record in records {
            drop(producer.send(record.with_partition(0)).await.unwrap());
        }
        producer.flush().await.unwrap();
    });
}

/// Returns the offset and the reason of each rejected record.
pub(crate) fn rejected(job: &Job) -> Vec<(i64, String)> {
    let program = "
import sys, json, duckdb
print(json.dumps(duckdb.sql(f\"select \\\"offset\\\", reason from '{sys.argv[1]}/run=*/_rejected/*.parquet' order by 1\").fetchall()))";
    serde_json::from_str(
        &test_support::python()
            .run(program, &[&job.dataset])
            .unwrap(),
    )
    .unwrap()
}

/// Writes a file into the job's own directory, and returns its path.
pub(crate) fn save(job: &Job, name: &str, content: &impl ToString) -> String {
    let path = job.dir.path().join(name);
    fs::write(&path, content.to_string()).unwrap();
    path.display().to_string()
}

fn programs() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("tests/e2e/avro/programs")
}

/// Compiles one of the Java programs, and returns the command that runs it.
fn java_program(class: &str, jars: &test_support::jars::Jars) -> std::process::Command {
    let (jars, file) = (jars.fetch().unwrap(), format!("{class}.java"));
    let source = fs::read_to_string(programs().join(&file)).unwrap();
    let classes = test_support::compile_java(class, &[(&file, &source)], &jars).unwrap();
    let mut command =
        test_support::java(512, &format!("{}:{}/*", classes.display(), jars.display()));
    command.arg(class);
    command
}

/// Selects from a dataset with Spark: a list of rows, by offset.
pub(crate) fn select_with_spark(job: &Job, columns: &[&str]) -> Value {
    let python = test_support::Python::with_packages("python-spark", &["pyspark==4.2.0"]).unwrap();
    let mut spark = python.command();
    spark
        .env("SPARK_LOCAL_IP", "127.0.0.1")
        .current_dir(job.dir.path());
    spark
        .arg(programs().join("spark_table.py"))
        .arg(&job.dataset);
    serde_json::from_str(&output_of(spark.args(columns))).unwrap()
}

/// Runs a command that must succeed, and returns its output.
#[track_caller]
pub(crate) fn output_of(command: &mut std::process::Command) -> String {
    let output = command.output().unwrap();
    crate::harness::assert_success(&output);
    String::from_utf8(output.stdout).unwrap()
}
