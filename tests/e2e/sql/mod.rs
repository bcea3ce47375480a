//! `logferry sql`

mod examples;
mod exports;
mod fields;
mod flights;
mod generated;
mod intervals;
mod java_keys;
mod kills;
mod live;
mod local_files;
mod nanoseconds;
mod postgres;
mod prompt;
mod queries;
mod questions;
mod reencoding;
mod scripts;
mod sources;
mod spellings;
mod streams;
mod time_expressions;
mod times;
mod value_expressions;

use std::process::{Child, Command};
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::thread;
use std::time::Duration;

use serde_json::Value;

use crate::harness::{
    Job, Loaded, OurBroker, assert_success, catching, logferry, pause, spawn, wait,
};

/// A statement in the background; killed when dropped.
struct Running(Option<Child>);

impl Running {
    fn start(command: Command) -> Self {
        Self(Some(spawn(command)))
    }

    fn has_ended(&mut self) -> bool {
        self.0.as_mut().unwrap().try_wait().unwrap().is_some()
    }

    /// Waits until it ends by itself.
    fn end(mut self) -> Loaded {
        wait(self.0.take().unwrap(), Duration::from_secs(60)).into()
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        if let Some(mut child) = self.0.take() {
            // Both fail only when it has ended already.
            drop(child.kill());
            drop(child.wait());
        }
    }
}

fn sql(brokers: &str, options: &[&str], statement: &str) -> Command {
    let mut command = logferry();
    command
        .args(["sql", "--brokers", brokers])
        .args(options)
        .arg(statement);
    command
}

/// A job for the topic `t` that declares no columns.
fn inferred_job(broker: &OurBroker, tables: &str) -> Job {
    Job::new(
        &broker.address,
        "t",
        &format!("# inferred\n[grouping]\n{tables}"),
    )
}

/// Returns the output and the warnings of a command that must succeed.
#[track_caller]
fn printed(mut command: Command) -> (String, String) {
    let output = command.output().unwrap();
    assert_success(&output);
    (
        String::from_utf8(output.stdout).unwrap(),
        String::from_utf8(output.stderr).unwrap(),
    )
}

/// Returns the result as an array of rows, each an array of values.
#[track_caller]
fn rows(command: Command) -> Value {
    rows_of(printed(command).0.as_bytes())
}

/// Compares results, apart from the rounding of floats and the notation of times.
fn is_same(ours: &Value, theirs: &Value) -> bool {
    match (ours, theirs) {
        (Value::Array(ours), Value::Array(theirs)) => {
            ours.len() == theirs.len() && ours.iter().zip(theirs).all(|(a, b)| is_same(a, b))
        }
        (Value::String(ours), Value::String(theirs)) => {
            ours == theirs
                || ours.replace('T', " ") == *theirs
                || ours.strip_suffix('Z') == Some(theirs.trim_end_matches("+00:00"))
        }
        _ if let Some((ours, theirs)) = ours.as_f64().zip(theirs.as_f64()) => {
            (ours - theirs).abs() <= theirs.abs() * 1e-12
        }
        _ => ours == theirs,
    }
}

fn rows_of(output: &[u8]) -> Value {
    let values = |line: &str| {
        let row: serde_json::Map<String, Value> = serde_json::from_str(line).unwrap();
        row.into_values().collect::<Value>()
    };
    str::from_utf8(output)
        .unwrap()
        .lines()
        .map(values)
        .collect()
}

#[track_caller]
fn fails(mut command: Command, code: i32, things: &[&str]) {
    Loaded::from(command.output().unwrap())
        .expect(code)
        .says(things);
}

/// Runs `work` while another thread calls `repeat` with 1, 2, 3, …; returns the last of these numbers.
fn while_repeating(
    interval: Duration,
    mut repeat: impl FnMut(u64) + Send,
    work: impl FnOnce(),
) -> u64 {
    let is_over = AtomicBool::new(false);
    thread::scope(|scope| {
        let repeater = scope.spawn(|| {
            let mut round = 0;
            while !is_over.load(SeqCst) {
                round += 1;
                repeat(round);
                pause(interval);
            }
            round
        });
        let worked = catching(work);
        is_over.store(true, SeqCst);
        worked.unwrap();
        repeater.join().unwrap()
    })
}
