//! An interpreter that forks for each program, so that `pyarrow` and `duckdb` are imported once and not hundreds of times.

use std::io::{BufRead as _, BufReader, Write as _};
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};

use anyhow::{Context as _, Result};
use serde_json::json;
use tempfile::NamedTempFile;

use crate::java::Answer;

/// It runs one program at a time, and exits when its input closes, at the latest with the test process.
#[derive(Debug)]
pub(super) struct ForkServer {
    requests: ChildStdin,
    exit_codes: BufReader<ChildStdout>,
    _process: Child,
}

impl ForkServer {
    pub(super) fn start(mut interpreter: Command) -> Result<Self> {
        let mut process = interpreter
            .args(["-c", include_str!("../../python/fork_server.py")])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()?;
        Ok(Self {
            requests: process.stdin.take().context("no input")?,
            exit_codes: BufReader::new(process.stdout.take().context("no output")?),
            _process: process,
        })
    }

    /// Runs a program to its end. An error means that the server has failed, not the program.
    pub(super) fn run(&mut self, program: &str, arguments: &[&str]) -> Result<Answer> {
        let (stdout, stderr) = (NamedTempFile::new()?, NamedTempFile::new()?);
        let request = json!({
            "program": program,
            "arguments": arguments,
            "stdout": stdout.path(),
            "stderr": stderr.path(),
        });
        self.requests.write_all(format!("{request}\n").as_bytes())?;

        let mut code = String::new();
        self.exit_codes.read_line(&mut code)?;
        Ok(Answer {
            code: code.trim().parse().context("the interpreter has ended")?,
            stdout: std::fs::read_to_string(stdout)?,
            stderr: String::from_utf8_lossy(&std::fs::read(stderr)?).into_owned(),
        })
    }
}
