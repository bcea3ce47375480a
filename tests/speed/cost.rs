//! The elapsed time, CPU time and peak memory of a process.

use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use test_support::probe;

use crate::peers::rate;
use crate::say;

#[derive(Clone)]
pub(crate) struct Cost {
    pub wall: Duration,
    pub cpu: Duration,
    pub peak_mb: u32,
}

impl Cost {
    /// Returns the time since `began`, and all that a running process has used since its start.
    pub(crate) fn of_process(pid: u32, began: Instant) -> Result<Self> {
        let usage = probe::usage(pid)?;
        Ok(Self {
            wall: began.elapsed(),
            cpu: usage.cpu,
            peak_mb: u32::try_from(usage.peak_rss_bytes / 1_000_000)?,
        })
    }

    pub(crate) fn without_cpu(mut self, earlier: Duration) -> Self {
        self.cpu = self.cpu.saturating_sub(earlier);
        self
    }

    pub(crate) fn per_cpu_second(&self, records: u64) -> f64 {
        rate(records, self.cpu)
    }

    pub(crate) fn megabytes(&self) -> f64 {
        f64::from(self.peak_mb)
    }

    pub(crate) fn print(&self, title: &str, peer: &str, phase: &str) -> Result<()> {
        let Self { wall, cpu, peak_mb } = self;
        say(&format!(
            "{title:<24} {peer:<14} {phase}: {wall:.1?}, {cpu:.1?} of CPU, {peak_mb} MB"
        ))
    }
}

/// Runs a command that must succeed. Python has `wait4`, which reports on one child.
pub(crate) fn cost(command: &Command) -> Result<Cost> {
    const MEASURE: &str = "import os, subprocess, sys, time
began = time.monotonic()
_, status, used = os.wait4(subprocess.Popen(sys.argv[1:], stdout=subprocess.DEVNULL).pid, 0)
print([time.monotonic() - began, used.ru_utime + used.ru_stime, used.ru_maxrss * 1024 // 1000000])
sys.exit(status != 0)";
    let mut python = Command::new("python3");
    python
        .args(["-c", MEASURE])
        .arg(command.get_program())
        .args(command.get_args())
        .envs(
            command
                .get_envs()
                .filter_map(|(name, value)| Some((name, value?))),
        );
    if let Some(directory) = command.get_current_dir() {
        python.current_dir(directory);
    }
    let (wall, cpu, peak_mb) = serde_json::from_str(&output(&mut python)?).context("no figures")?;
    Ok(Cost {
        wall: Duration::try_from_secs_f64(wall)?,
        cpu: Duration::try_from_secs_f64(cpu)?,
        peak_mb,
    })
}

/// Touches and frees memory for the next command. A VM's host may reclaim free memory within seconds, and the command
/// that follows a long one would otherwise pay for getting it back.
pub(crate) fn warm_memory() {
    const BYTES: usize = 1 << 30;
    std::hint::black_box(vec![1_u8; BYTES]);
}

/// Runs the commands in turn, and calls `after` with the name of each. Returns one row of costs for each round.
///
/// Every second round runs in reverse, because a command may inherit warm caches from the one before it.
pub(crate) fn take_turns(
    commands: &[(&'static str, Command)],
    rounds: usize,
    after: impl Fn(&str) -> Result<()>,
) -> Result<Vec<Vec<Cost>>> {
    let measure = |(name, command): &(&str, Command)| {
        warm_memory();
        let spent = cost(command)?;
        after(name).map(|()| spent)
    };
    let round = |round| {
        if round % 2 == 0 {
            return commands.iter().map(measure).collect();
        }
        let costs: Result<Vec<_>> = commands.iter().rev().map(measure).collect();
        Ok(costs?.into_iter().rev().collect())
    };
    (0..rounds).map(round).collect()
}

/// Runs a command that must succeed, and returns its trimmed output.
pub(crate) fn output(command: &mut Command) -> Result<String> {
    let output = command.output()?;
    let errors = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{command:?} failed:\n{errors}");
    Ok(String::from_utf8(output.stdout)?.trim().to_owned())
}
