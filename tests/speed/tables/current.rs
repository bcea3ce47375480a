//! Scattered changes into a current-state table, beside Spark's merge-on-read `MERGE INTO`.
//!
//! logferry also loads the changes from their topic. Spark finds them in a table, one for each key.

use std::fs::{self, File};
use std::io::{BufRead, BufReader, BufWriter, Write};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use test_support::{Python, Scratch, jars, probe};

use super::command;
use crate::cost::{Cost, cost, output, take_turns};
use crate::peers::{Peer, logferry};
use crate::rounds::Rounds;

const CHANGES: u64 = 20_000;
const WARM_UP_ROUNDS: usize = 3;
const SPARK: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/tests/e2e/tables/programs/spark_client.py"
);
const MERGE: &str = "merge into c.spark.items t using c.spark.changes s on t.id = s.id \
    when matched then update set * when not matched then insert *";

pub(super) fn run(rounds: usize) -> Result<()> {
    let scratch = Scratch::new("logferry-speed-")?;
    let mut spark = Python::with_packages("python-spark-4.1", &["pyspark==4.1.3"])?.command();
    spark
        .args(["-B", SPARK])
        .arg(jars::ICEBERG_SPARK.fetch()?)
        .args([
            "type=hadoop",
            &format!("warehouse={}", scratch.path().display()),
        ]);
    spark.envs([
        ("SPARK_LOCAL_IP", "127.0.0.1"),
        ("_JAVA_OPTIONS", "-XX:TieredStopAtLevel=4 -Xmx4g"),
    ]);
    let mut spark = spark
        .current_dir(scratch.path())
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()?;
    let mut answers = BufReader::new(spark.stdout.take().context("no pipe")?).lines();
    let mut sql = |statement: &str| {
        writeln!(
            spark.stdin.as_ref().context("no pipe")?,
            "{}",
            json!([statement])
        )?;
        let answer: Value = answers.next().context("Spark has ended")??.parse()?;
        ensure!(answer.get("rows").is_some(), "{statement}: {answer}");
        Ok(answer.pointer("/rows/0/0").cloned().unwrap_or_default())
    };
    let compared = [1_000_000, 10_000_000]
        .into_iter()
        .try_for_each(|rows| compare(scratch.path(), rows, rounds, &mut sql));
    spark.wait()?;
    compared
}

fn compare(
    directory: &Path,
    rows: u64,
    rounds: usize,
    sql: &mut dyn FnMut(&str) -> Result<Value>,
) -> Result<()> {
    let (broker, title) = (Peer::ours()?, format!("{rows} rows"));
    broker.create_topic("items", 6)?;
    let source = format!(
        "[source]\nbrokers = ['{}']\ntopics = ['items']\n",
        broker.address
    );
    let tables = "[iceberg]\n[current]\nkey = ['id']\n[engine]\nmemory = '256MiB'\n";
    fs::write(
        directory.join("job.toml"),
        format!(
            "{source}[output]\ndataset = '{}/d{rows}'\n{tables}",
            directory.display()
        ),
    )?;
    let load = |version, ids: &mut dyn Iterator<Item = u64>| {
        write_items(&directory.join("items.json"), version, ids, false)?;
        output(&mut command(
            directory,
            &[
                "produce",
                "items",
                "-f",
                "items.json",
                "--key-separator= ",
                "-b",
                &broker.address,
            ],
        ))?;
        cost(&command(directory, &["load", "job.toml", "--create"]))
    };
    load(0, &mut (0..rows))?.print(&title, "logferry", "first load")?;
    let pid = sql("select reflect('java.lang.ProcessHandle', 'current')")?
        .as_str()
        .context("no pid")?
        .parse()?;
    let (ours, mut costs) = (format!("c.d{rows}._current"), Vec::new());
    let properties = "using iceberg tblproperties ('write.merge.mode' = 'merge-on-read')";
    sql(&format!(
        "create or replace table c.spark.items {properties} as from {ours}"
    ))?;
    for version in (1..).take(WARM_UP_ROUNDS + rounds) {
        let loaded = load(version, &mut changed_ids(version, rows))?;
        sql(&format!(
            "create or replace table c.spark.changes using iceberg as select * from c.d{rows}._iceberg where version = {version}"
        ))?;
        let (began, before) = (Instant::now(), probe::usage(pid)?.cpu);
        sql(MERGE)?;
        costs.push(vec![
            loaded,
            Cost::of_process(pid, began)?.without_cpu(before),
        ]);
    }
    let mut digest = |table| sql(&format!("select sum(hash(id, version, name)) from {table}"));
    ensure!(
        digest(&*ours)? == digest("c.spark.items")?,
        "the tables differ"
    );
    let (costs, names) = (costs.split_off(WARM_UP_ROUNDS), ["logferry", "Spark"]);
    Rounds::of(&names, &costs, |cost| cost.cpu.as_secs_f64()).print(&title, "CPU s")?;
    Rounds::of(&names, &costs, Cost::megabytes).print(&title, "MB")?;
    cost(&command(directory, &["maintain", "job.toml"]))?.print(&title, "logferry", "maintain")
}

/// Gives each build the job of its own `init`, for plain records and for Debezium's events.
pub(super) fn compare_builds(earlier: &Path, rounds: usize) -> Result<()> {
    const ROWS: u64 = 1_000_000;
    let earlier = earlier.canonicalize()?;
    for (title, is_event) in [("keyed records", false), ("change events", true)] {
        let scratch = Scratch::new("logferry-speed-")?;
        let broker = Peer::ours()?;
        broker.create_topic("items", 6)?;
        let produce = |version, ids: &mut dyn Iterator<Item = u64>| {
            write_items(&scratch.path().join("items.json"), version, ids, is_event)?;
            output(&mut command(
                scratch.path(),
                &[
                    "produce",
                    "items",
                    "-fitems.json",
                    "--key-separator= ",
                    "-b",
                    &broker.address,
                ],
            ))
        };
        produce(0, &mut (0..ROWS))?;

        let mut loads = [
            ("this build", logferry()),
            ("earlier build", Command::new(&earlier)),
        ];
        for (name, load) in &mut loads {
            let directory = scratch.path().join(&name);
            fs::create_dir(&directory)?;
            output(
                Command::new(load.get_program())
                    .args(["init", "items", "--current", "-b", &broker.address])
                    .current_dir(&directory),
            )?;
            cost(
                load.args(["load", "items.toml", "--create"])
                    .current_dir(directory),
            )?
            .print(title, name, "first load")?;
        }
        let mut costs = Vec::new();
        for version in (1..).take(rounds) {
            produce(version, &mut changed_ids(version, ROWS))?;
            costs.extend(take_turns(&loads, 1, |_| Ok(()))?);
        }
        Rounds::of(&loads.map(|(name, _)| name), &costs, |cost| {
            cost.cpu.as_secs_f64()
        })
        .print(title, "CPU s")?;
    }
    Ok(())
}

fn changed_ids(version: u64, rows: u64) -> impl Iterator<Item = u64> {
    (0..CHANGES).map(move |n| (version * CHANGES + n) * 7_919 % rows)
}

fn write_items(
    path: &Path,
    version: u64,
    ids: &mut dyn Iterator<Item = u64>,
    is_event: bool,
) -> Result<()> {
    let mut file = BufWriter::new(File::create(path)?);
    for id in ids {
        let name = (id + version).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let row = format!(
            r#"{{"id":{id},"version":{version},"name":"{name:x}","cents":{}}}"#,
            name % 10_000
        );
        if is_event {
            let (operation, snapshot) = if version == 0 {
                ("r", true)
            } else {
                ("u", false)
            };
            let source = format!(
                r#"{{"connector":"postgresql","ts_ms":1,"snapshot":"{snapshot}","db":"shop","table":"items","lsn":{version}}}"#
            );
            writeln!(
                file,
                r#"{{"id":{id}}} {{"before":null,"after":{row},"source":{source},"op":"{operation}"}}"#
            )?;
        } else {
            writeln!(file, "{id} {row}")?;
        }
    }
    Ok(file.flush()?)
}
