//! pyiceberg and Spark as processes that answer one line at a time.

use std::io::{BufRead as _, BufReader, Write as _};
use std::process::{Child, ChildStdout, Command, Stdio};
use std::sync::Mutex;

use serde_json::{Value, json};
use test_support::{Python, jars};

const PROGRAMS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/e2e/tables/programs");
pub(crate) const READERS: [&str; 3] = [
    "pyiceberg[hive,pyiceberg-core]==0.12.0",
    "pyarrow==27.0.0",
    "duckdb==2.0.1",
];

/// Returns the command that runs a program with pyiceberg, and with Spark, ClickHouse and polars if `has_spark`.
pub(crate) fn program(name: &str, has_spark: bool) -> Command {
    let python = match has_spark {
        true => Python::with_packages(
            "python-iceberg-spark",
            &[
                &READERS[..],
                &["pyspark==4.1.3", "chdb==4.6.0", "polars==2.2.0"],
            ]
            .concat(),
        ),
        false => Python::with_packages("python-iceberg", &READERS),
    };
    let mut command = python.unwrap().command();
    command.args(["-B", &format!("{PROGRAMS}/{name}")]);
    command.envs([
        ("SPARK_LOCAL_IP", "127.0.0.1"),
        ("TZ", "UTC"),
        ("AWS_EC2_METADATA_DISABLED", "true"),
        ("NO_PROXY", "*"),
    ]);
    command
}

/// Installs all clients ahead of their first use, for a test that goes on in a network where nothing can be fetched.
pub(crate) fn install() {
    for has_spark in [false, true] {
        program("", has_spark);
    }
    jars::ICEBERG_SPARK.fetch().unwrap();
}

/// A program that ends when its input does.
pub(crate) struct LineClient {
    child: Child,
    answers: BufReader<ChildStdout>,
}

impl LineClient {
    pub(crate) fn start(command: &mut Command) -> Self {
        let mut child = command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        Self {
            answers: BufReader::new(child.stdout.take().unwrap()),
            child,
        }
    }

    /// Starts Spark with these settings of its catalog `c`.
    pub(crate) fn spark(catalog: &[String]) -> Self {
        let mut command = program("spark_client.py", true);
        Self::start(
            command
                .arg(jars::ICEBERG_SPARK.fetch().unwrap())
                .args(catalog)
                .current_dir(std::env::temp_dir()),
        )
    }

    pub(crate) fn ask(&mut self, question: &Value) -> Value {
        writeln!(self.child.stdin.as_ref().unwrap(), "{question}").unwrap();
        let mut line = String::new();
        self.answers.read_line(&mut line).unwrap();
        serde_json::from_str(&line).unwrap_or_else(|_| panic!("no answer to {question}: {line}"))
    }

    /// Runs a statement in Spark, and returns its rows or its error.
    pub(crate) fn sql(&mut self, statement: &str) -> Result<Value, String> {
        let mut answer = self.ask(&json!([statement]));
        answer
            .get_mut("rows")
            .map(Value::take)
            .ok_or_else(|| format!("{statement}: {}", answer["error"]))
    }
}

impl Drop for LineClient {
    fn drop(&mut self) {
        drop(self.child.stdin.take());
        drop(self.child.wait());
    }
}

/// Sends a question to `table_client.py`. All tests share one process, because it takes seconds to start.
pub(crate) fn pyiceberg(question: &Value) -> Value {
    static SHARED: Mutex<Option<LineClient>> = Mutex::new(None);
    let mut shared = SHARED
        .lock()
        .unwrap_or_else(std::sync::PoisonError::into_inner);
    let mut client = shared
        .take()
        .unwrap_or_else(|| LineClient::start(&mut program("table_client.py", false)));
    let answer = client.ask(question);
    *shared = Some(client);
    answer
}
