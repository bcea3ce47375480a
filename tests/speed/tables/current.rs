//! Scattered changes into a current-state table, beside Spark's merge-on-read `MERGE INTO`.
//!
//! logferry also loads the changes from their topic. Spark finds them in a table, one for each key.

use std::fs::{self, File};
use std::io::{BufRead, BufReader, BufWriter, Write};
use std::path::Path;
use std::process::Stdio;
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use test_support::{Python, Scratch, jars, probe};

use super::command;
use crate::cost::{Cost, cost, output};
use crate::peers::Peer;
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
        write_items(&directory.join("items.json"), version, ids)?;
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
        let loaded = load(
            version,
            &mut (0..CHANGES).map(|n| (version * CHANGES + n) * 7_919 % rows),
        )?;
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

fn write_items(path: &Path, version: u64, ids: &mut dyn Iterator<Item = u64>) -> Result<()> {
    let mut file = BufWriter::new(File::create(path)?);
    for id in ids {
        let name = (id + version).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        writeln!(
            file,
            r#"{id} {{"id":{id},"version":{version},"name":"{name:x}","cents":{}}}"#,
            name % 10_000
        )?;
    }
    Ok(file.flush()?)
}
