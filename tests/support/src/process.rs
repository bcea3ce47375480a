//! Processes that never outlive the test that started them.
//!
//! Each runs below a small guard, a shell that waits at the other end of a pipe:
//!
//! ```text
//! test process ──pipe (nothing is ever written)──► guard (sh) ──child──► java …
//! ```
//!
//! When the test process ends, by whatever cause and signal, the kernel closes the pipe, and the guard kills
//! its child. The guard also reaps the child, so a pid is in `/proc` exactly as long as the process runs.

use std::fs::{self, File};
use std::io::{BufRead, BufReader};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use rustix::process::{Pid, Signal, kill_process};

use crate::Missing;
use crate::logs::log_excerpt;

/// fd 3 is the owner's pipe, and fd 4 reports the pid to the owner. The watcher runs alongside the child, and
/// exits when the pipe closes or the child exits.
const GUARD: &str = r#"
exec 3<&0 4>&1 </dev/null >&2
"$@" 3<&- 4>&- & pid=$!
( while read -r _ <&3; do :; done; kill -KILL "$pid" ) 4>&- & watcher=$!
echo "$pid" >&4
exec 3<&- 4>&-
wait "$pid"; code=$?
kill "$watcher" 2>/dev/null
exit "$code"
"#;

/// Waits for the owner and the processes listed in the folder to exit, then removes the folder.
const JANITOR: &str = r#"
while read -r _; do :; done
for file in "$1"/pids/*; do
  [ -f "$file" ] || continue
  tries=0
  while [ -d "/proc/$(cat "$file")" ] && [ "$tries" -lt 100 ]; do sleep 0.1; tries=$((tries + 1)); done
done
[ -z "$2" ] || umount -l "$1"
rm -rf "$1"
"#;

/// The timeout for a process to exit after SIGKILL. A large process on a busy machine is slow to exit.
const KILL_TIMEOUT: Duration = Duration::from_secs(60);

/// A running program under its guard. Dropping it kills the program and waits.
#[derive(Debug)]
pub struct Process {
    name: String,
    pid: u32,
    log: PathBuf,
    /// Length of the log file when this process started: restarts append.
    log_start: u64,
    guard: Child,
    leash: Option<ChildStdin>,
}

impl Process {
    /// Starts `command`'s program and arguments (with its environment and folder) under a guard; both outputs
    /// are appended to `log`.
    ///
    /// # Errors
    /// If the program is not installed, or the guard cannot be started.
    pub fn start(name: &str, command: &Command, log: &Path) -> Result<Self> {
        let program = Path::new(command.get_program());
        ensure!(
            may_be_installed(program),
            Missing(format!("{name}, whose program is {}", program.display()))
        );

        let log_file = File::options()
            .create(true)
            .append(true)
            .open(log)
            .with_context(|| format!("cannot open {}", log.display()))?;
        let log_start = log_file.metadata()?.len();
        let mut guarded = Command::new("/bin/sh");
        guarded
            .args(["-c", GUARD, "guard"])
            .arg(command.get_program())
            .args(command.get_args());
        for (key, value) in command.get_envs() {
            match value {
                Some(value) => guarded.env(key, value),
                None => guarded.env_remove(key),
            };
        }
        if let Some(folder) = command.get_current_dir() {
            guarded.current_dir(folder);
        }
        // Use a separate process group: Ctrl-C goes to the test, and the guard follows when the pipe closes.
        let mut guard = guarded
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(log_file)
            .process_group(0)
            .spawn()
            .context("cannot run /bin/sh")?;
        let leash = guard.stdin.take();
        let mut line = String::new();
        if let Some(stdout) = guard.stdout.take() {
            BufReader::new(stdout).read_line(&mut line)?;
        }
        let pid = line
            .trim()
            .parse()
            .with_context(|| format!("the guard of {name} printed {line:?} instead of a pid"))?;
        Ok(Self {
            name: name.to_owned(),
            pid,
            log: log.to_owned(),
            log_start,
            guard,
            leash,
        })
    }

    /// The name it was started under.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The program's own pid (not the guard's).
    pub fn pid(&self) -> u32 {
        self.pid
    }

    /// Returns true if the program is running or paused.
    pub fn is_running(&self) -> bool {
        // Pids are reused several times in a whole run of the tests. The guard ends with the program.
        is_running(self.pid) && is_running(self.guard.id())
    }

    /// The file both outputs go to.
    pub fn log(&self) -> &Path {
        &self.log
    }

    /// Returns the program's output since it was started.
    ///
    /// # Errors
    /// If the log cannot be read.
    pub fn output(&self) -> Result<String> {
        let bytes = fs::read(&self.log)?;
        let start = usize::try_from(self.log_start)?.min(bytes.len());
        Ok(String::from_utf8_lossy(bytes.get(start..).unwrap_or_default()).into_owned())
    }

    /// Pauses the program (SIGSTOP), and waits until it has stopped. On a busy machine it may first answer a request.
    ///
    /// # Errors
    /// If it is no longer running.
    pub fn pause(&self) -> Result<()> {
        self.signal(Signal::STOP)?;
        crate::wait_until(Duration::from_secs(30), || {
            matches!(crate::probe::state(self.pid), Some('T' | 'Z') | None)
        })
    }

    /// Resumes a paused program (SIGCONT).
    ///
    /// # Errors
    /// If it is no longer running.
    pub fn resume(&self) -> Result<()> {
        self.signal(Signal::CONT)
    }

    /// Sends SIGKILL and waits until the program is gone. Does nothing if it has ended already.
    ///
    /// # Errors
    /// If it is still there after a minute.
    pub fn kill(&mut self) -> Result<()> {
        if self.is_running() {
            self.signal(Signal::KILL)?;
        }
        self.wait(KILL_TIMEOUT)
    }

    /// Sends SIGTERM, then after `patience` SIGKILL; waits until the program is gone.
    ///
    /// # Errors
    /// If it is still there a minute after SIGKILL.
    pub fn terminate(&mut self, patience: Duration) -> Result<()> {
        if self.is_running() {
            self.signal(Signal::TERM)?;
            if self.wait(patience).is_ok() {
                return Ok(());
            }
        }
        self.kill()
    }

    /// Waits until `ready` returns true.
    ///
    /// # Errors
    /// If the program exits first, or `timeout` passes. The error includes an excerpt of the log.
    pub fn wait_ready(
        &self,
        timeout: Duration,
        mut ready: impl FnMut(&Self) -> Result<bool>,
    ) -> Result<()> {
        let deadline = Instant::now() + timeout;
        loop {
            let running = self.is_running();
            if ready(self)? {
                return Ok(());
            }
            let trouble = if !running {
                "ended before it was ready".to_owned()
            } else if Instant::now() > deadline {
                format!("was not ready after {timeout:?}")
            } else {
                pause_for(Duration::from_millis(50));
                continue;
            };
            let log = log_excerpt(&self.output()?);
            bail!("{} {trouble}; from its log:\n{log}", self.name);
        }
    }

    fn signal(&self, signal: Signal) -> Result<()> {
        ensure!(
            self.is_running(),
            "{} (pid {}) does not run",
            self.name,
            self.pid
        );
        send(self.pid, signal).with_context(|| format!("cannot signal {}", self.name))
    }

    fn wait(&mut self, timeout: Duration) -> Result<()> {
        let deadline = Instant::now() + timeout;
        while self.guard.try_wait()?.is_none() {
            ensure!(
                Instant::now() < deadline,
                "{} (pid {}) has not ended after {timeout:?}",
                self.name,
                self.pid
            );
            pause_for(Duration::from_millis(10));
        }
        Ok(())
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        drop(self.leash.take());
        // Drop cannot report an error, and the guard kills the process anyway.
        self.wait(KILL_TIMEOUT).ok();
    }
}

/// Returns false for a program that is certainly absent. The guard would only leave a line in the log.
fn may_be_installed(program: &Path) -> bool {
    let folders = std::env::var_os("PATH").unwrap_or_default();
    let is_relative_path = program.is_relative() && program.components().count() > 1;
    // Joining an absolute path ignores the folder.
    is_relative_path || std::env::split_paths(&folders).any(|folder| folder.join(program).is_file())
}

/// A temporary folder that is removed when the test process exits, even if it is killed.
///
/// With `LOGFERRY_TEST_KEEP` set it stays, for reading logs afterwards.
#[derive(Debug)]
pub struct Scratch {
    path: PathBuf,
    janitor: Option<Child>,
}

impl Scratch {
    /// Creates an empty folder in the system's temporary folder.
    ///
    /// # Errors
    /// If it cannot be created.
    pub fn new(prefix: &str) -> Result<Self> {
        Self::make(prefix, false)
    }

    /// Like [`Self::new`], but also unmounts the folder before removing it.
    pub(crate) fn new_mount_point(prefix: &str) -> Result<Self> {
        Self::make(prefix, true)
    }

    fn make(prefix: &str, mount_point: bool) -> Result<Self> {
        let path = tempfile::Builder::new().prefix(prefix).tempdir()?.keep();
        let keep = std::env::var_os("LOGFERRY_TEST_KEEP").is_some();
        let janitor = if keep && !mount_point {
            None
        } else {
            let child = Command::new("/bin/sh")
                .args(["-c", JANITOR, "janitor"])
                .arg(&path)
                .arg(if mount_point { "mounted" } else { "" })
                .stdin(Stdio::piped())
                .stdout(Stdio::null())
                .stderr(Stdio::null())
                .process_group(0)
                .spawn()
                .context("cannot run /bin/sh")?;
            Some(child)
        };
        Ok(Self { path, janitor })
    }

    /// The folder.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Notifies the janitor that `process` must be gone before the folder can be removed.
    ///
    /// # Errors
    /// If the note cannot be written.
    pub fn used_by(&self, process: &Process) -> Result<()> {
        let pids = self.path.join("pids");
        fs::create_dir_all(&pids)?;
        fs::write(pids.join(&process.name), process.pid.to_string())?;
        Ok(())
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        if let Some(mut janitor) = self.janitor.take() {
            drop(janitor.stdin.take());
            // Best effort: a leftover temporary folder is harmless.
            janitor.wait().ok();
        }
    }
}

/// Returns true if a process with this pid is running. A zombie does not count.
pub fn is_running(pid: u32) -> bool {
    crate::probe::state(pid).is_some_and(|state| state != 'Z')
}

/// Sends a signal to one process.
///
/// # Errors
/// If there is no such process, or it belongs to another user.
pub fn send(pid: u32, signal: Signal) -> Result<()> {
    let pid = Pid::from_raw(i32::try_from(pid)?).context("0 is no pid")?;
    Ok(kill_process(pid, signal)?)
}

/// The last `lines` lines of a text.
pub fn tail(text: &str, lines: usize) -> String {
    let all: Vec<&str> = text.lines().collect();
    let from = all.len().saturating_sub(lines);
    all.get(from..).unwrap_or_default().join("\n")
}

/// The one place that blocks a thread: this crate's polling is synchronous.
pub(crate) fn pause_for(duration: Duration) {
    #[expect(
        clippy::disallowed_methods,
        reason = "service starts are synchronous; no runtime is needed to start one"
    )]
    std::thread::sleep(duration);
}
