//! Loads the same JSON events into a table, into a plain dataset, and through Iceberg's sink for Kafka Connect.
//!
//! Both tables are in one REST catalog, whose CPU time counts for neither. The sink keeps running, and its first round
//! only warms it up.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};
use test_support::process::tail;
use test_support::{Process, RestCatalog, S3Kind, S3Server, Scratch, free_ports, jars, probe};

use super::command;
use crate::cost::{Cost, cost, output};
use crate::loads;
use crate::peers::Peer;
use crate::rounds::Rounds;

const PATIENCE: Duration = Duration::from_secs(900);
/// Each with its type in a job and in Iceberg.
const COLUMNS: [(&str, &str, &str); 5] = [
    ("event", "string", "string"),
    ("user_id", "int64", "long"),
    ("ts", "timestamp_ms", "timestamptz"),
    ("server", "string", "string"),
    ("url", "string", "string"),
];

pub(super) fn run(records: u64, in_bucket: bool, rounds: usize) -> Result<()> {
    let server = in_bucket
        .then(|| S3Server::start(S3Kind::Minio))
        .transpose()?;
    let server = server.as_ref();
    let (scratch, broker, catalog) = (
        Scratch::new("logferry-speed-")?,
        Peer::ours()?,
        server.map_or_else(RestCatalog::start, RestCatalog::in_bucket)?,
    );
    let directory = scratch.path();
    loads::generate(&loads::python()?, directory, records)?;
    broker.create_topic("events", 6)?;
    broker.create_topic("control", 1)?;
    write_jobs(
        directory,
        &broker,
        &catalog,
        if in_bucket {
            "s3://lake/table"
        } else {
            "table"
        },
    )?;
    let sink = start_sink(directory, &broker.address, &catalog, server)?;
    scratch.used_by(&sink)?;
    let (_pages, mut costs) = (crate::fill_page_cache()?, Vec::new());
    for round in 1..=rounds as u64 + 1 {
        sink.pause()?;
        output(&mut command(
            directory,
            &[
                "produce",
                "events",
                "--brokers",
                &broker.address,
                "--file",
                "events.json",
            ],
        ))?;
        let [table, plain] = load_both(directory, round, server);
        let (began, before) = (Instant::now(), probe::usage(sink.pid())?.cpu);
        sink.resume()?;
        while rows_of(&catalog, "theirs")? < round * records {
            ensure!(
                began.elapsed() < PATIENCE,
                "the sink has stalled:\n{}",
                tail(&sink.output()?, 25)
            );
            std::thread::park_timeout(Duration::from_secs(1));
        }
        costs.push(vec![
            table?,
            plain?,
            Cost::of_process(sink.pid(), began)?.without_cpu(before),
        ]);
        let found = [rows_of(&catalog, "ours")?, rows_of(&catalog, "theirs")?];
        ensure!(
            found == [round * records; 2],
            "the tables have {found:?} rows"
        );
    }
    let (names, warm) = (
        ["table", "plain dataset", "Connect sink"],
        costs.get(1..).unwrap_or_default(),
    );
    Rounds::of(&names, warm, |cost| cost.per_cpu_second(records))
        .print("load, table", "records/CPU s")?;
    Rounds::of(&names, warm, Cost::megabytes).print("load, table", "MB at the peak")
}

fn write_jobs(directory: &Path, broker: &Peer, catalog: &RestCatalog, dataset: &str) -> Result<()> {
    let columns = COLUMNS
        .map(|(name, kind, _)| format!("{{ name = '{name}', type = '{kind}' }}"))
        .join(", ");
    for (name, dataset, more) in [
        ("plain", "plain", String::new()),
        (
            "table",
            dataset,
            format!(
                "iceberg = {{ catalog = '{}', table = 'db.ours' }}",
                catalog.url()
            ),
        ),
    ] {
        let job = format!(
            "source = {{ brokers = ['{}'], topics = ['events'] }}
            output.dataset = '{dataset}'
            grouping = {{ event_time = ['ts'], max_past = '36500d' }}
            schema = {{ coordinates = false, columns = [{columns}] }}
            {more}",
            broker.address
        );
        fs::write(directory.join(format!("{name}.toml")), job)?;
    }
    Ok(())
}

/// Loads the table and the plain dataset. The second load gets the memory that the first has freed, so they take turns.
fn load_both(directory: &Path, round: u64, server: Option<&S3Server>) -> [Result<Cost>; 2] {
    let load = |job| {
        cost(
            command(directory, &["load", job, "--create"])
                .envs(server.into_iter().flat_map(S3Server::variables)),
        )
    };
    if round.is_multiple_of(2) {
        return [load("table.toml"), load("plain.toml")];
    }
    let plain = load("plain.toml");
    [load("table.toml"), plain]
}

fn request(catalog: &RestCatalog, path: &str, body: Option<&Value>) -> Result<Value> {
    let mut curl = Command::new("curl");
    curl.args([
        "--silent",
        "--fail",
        "--noproxy",
        "*",
        &format!("{}/v1/namespaces/db/{path}", catalog.url()),
    ]);
    if let Some(body) = body {
        curl.args([
            "--header",
            "content-type: application/json",
            "--data",
            &body.to_string(),
        ]);
    }
    Ok(serde_json::from_str(&output(&mut curl)?)?)
}

fn rows_of(catalog: &RestCatalog, table: &str) -> Result<u64> {
    let loaded = request(catalog, &format!("tables/{table}"), None)?;
    let snapshots = loaded
        .pointer("/metadata/snapshots")
        .and_then(Value::as_array)
        .context("no snapshots")?;
    let totals = snapshots.iter().filter_map(|snapshot| {
        snapshot
            .pointer("/summary/total-records")?
            .as_str()?
            .parse()
            .ok()
    });
    Ok(totals.max().unwrap_or(0))
}

fn start_sink(
    directory: &Path,
    brokers: &str,
    catalog: &RestCatalog,
    server: Option<&S3Server>,
) -> Result<Process> {
    let fields: Vec<_> = COLUMNS.iter().zip(1..).map(|((name, _, kind), id)| json!({"id": id, "name": name, "required": false, "type": kind})).collect();
    let table = json!({
        "name": "theirs",
        "schema": {"type": "struct", "fields": fields},
        "partition-spec": {"spec-id": 0, "fields": [{"source-id": 3, "field-id": 1000, "name": "ts_hour", "transform": "hour"}]},
        "properties": {"write.parquet.compression-codec": "zstd", "write.parquet.compression-level": "1"},
    });
    request(catalog, "tables", Some(&table))?;
    let port = free_ports(1)?.pop().context("no free port")?;
    // The sink is paused during the other loads, which must not cost it its group. An idle task reads the control topic
    // only once in each flush interval.
    let worker = format!(
        "bootstrap.servers={brokers}
        listeners=http://127.0.0.1:{port}
        key.converter=org.apache.kafka.connect.converters.ByteArrayConverter
        value.converter=org.apache.kafka.connect.json.JsonConverter
        value.converter.schemas.enable=false
        offset.storage.file.filename=offsets
        offset.flush.interval.ms=500
        plugin.discovery=service_load
        consumer.enable.metrics.push=false
        consumer.session.timeout.ms=120000"
    );
    let connector = format!(
        "name=sink
        connector.class=org.apache.iceberg.connect.IcebergSinkConnector
        tasks.max=1
        topics=events
        iceberg.tables=db.theirs
        iceberg.catalog.type=rest
        iceberg.catalog.uri={}
        iceberg.catalog.io-impl=org.apache.iceberg.hadoop.HadoopFileIO
        iceberg.control.topic=control
        iceberg.control.commit.interval-ms=10000
        iceberg.kafka.bootstrap.servers={brokers}",
        catalog.url()
    );
    fs::write(directory.join("worker.properties"), worker)?;
    let of_bucket = server
        .into_iter()
        .flat_map(S3Server::iceberg_properties)
        .map(|(key, value)| format!("\niceberg.catalog.{key}={value}"));
    fs::write(
        directory.join("sink.properties"),
        connector + &String::from_iter(of_bucket),
    )?;
    // The JVM's defaults, unlike those of the tests' services, are for peak speed.
    let mut java = Command::new("java");
    java.env("AWS_EC2_METADATA_DISABLED", "true");
    java.args([
        "-Xmx2g",
        "-cp",
        &format!("{}/*", jars::ICEBERG_CONNECT.fetch()?.display()),
    ]);
    java.args([
        "org.apache.kafka.connect.cli.ConnectStandalone",
        "worker.properties",
        "sink.properties",
    ]);
    Process::start(
        "sink",
        java.current_dir(directory),
        &directory.join("sink.log"),
    )
}
