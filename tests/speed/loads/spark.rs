//! A Spark session that loads a topic on request, so that its start-up is measured apart.

use std::fs::{self, File};
use std::io::{BufRead as _, BufReader, Lines, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdout, Stdio};
use std::time::Instant;

use anyhow::{Context as _, Result, bail};
use test_support::process::tail;
use test_support::{Python, jars, probe};

use super::script;
use crate::cost::Cost;

pub(super) struct Spark {
    /// The script and its JVM exit when the script's input closes.
    script: Child,
    lines: Lines<BufReader<ChildStdout>>,
    log: PathBuf,
    jvm_pid: u32,
}

impl Spark {
    /// Starts a session, and returns it with the cost of its start-up.
    pub(super) fn start(directory: &Path, topic: &str, broker: &str) -> Result<(Self, Cost)> {
        let package = format!("pyspark=={}", jars::SPARK_CONNECTORS.version());
        let python = Python::with_packages("python-spark", &[&package])?;
        let connectors = jars::SPARK_CONNECTORS.fetch()?;
        let log = directory.join("spark.log");
        let mut command = script(&python, "load_spark.py", directory);
        command.args([topic, broker]).arg(connectors);
        command.env("SPARK_LOCAL_IP", "127.0.0.1");
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        let began = Instant::now();
        let mut script = command.stderr(File::create(&log)?).spawn()?;
        let output = script.stdout.take().context("Spark has no output")?;
        let mut lines = BufReader::new(output).lines();
        let jvm_pid = next_line(&mut lines, &log)?.parse()?;
        let spark = Self {
            script,
            lines,
            log,
            jvm_pid,
        };
        Ok((spark, Cost::of_process(jvm_pid, began)?))
    }

    /// Loads the topic and returns the cost in the JVM. No record passes through the script.
    pub(super) fn load(&mut self) -> Result<Cost> {
        let (before, began) = (probe::cpu(self.jvm_pid)?, Instant::now());
        writeln!(self.script.stdin.as_mut().context("Spark has no input")?)?;
        next_line(&mut self.lines, &self.log)?;
        Ok(Cost::of_process(self.jvm_pid, began)?.without_cpu(before))
    }
}

impl Drop for Spark {
    fn drop(&mut self) {
        // Waiting closes the input first.
        self.script.wait().ok();
    }
}

fn next_line(lines: &mut Lines<BufReader<ChildStdout>>, log: &Path) -> Result<String> {
    match lines.next() {
        Some(line) => Ok(line?),
        None => bail!("Spark failed:\n{}", tail(&fs::read_to_string(log)?, 100)),
    }
}
