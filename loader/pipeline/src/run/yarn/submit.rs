//! Starts, follows and kills a streaming job through Hadoop's `mapred` program.

use std::collections::BTreeMap;
use std::os::fd::OwnedFd;
use std::process::Stdio;
use std::time::Duration;

use loader_store::StorePath;
use rustix::process::{Pid, Signal, kill_process_group};
use tokio::io::{AsyncBufReadExt as _, BufReader, Split};
use tokio::net::unix::pipe::Receiver;
use tokio::process::{Child, Command};

use super::output::{ClientEvent, ClientLog};
use crate::error::{Error, Exit};
use crate::job::{JobConfig, YarnConfig};
use crate::joined;
use crate::run::engine::Engine;

/// The name of the input file in the job's directory.
pub(super) const TASKS: &str = "tasks";
/// The name of the mapper in the job's directory and in each container.
pub(super) const PROGRAM: &str = "logferry";

/// The container's JVM only passes one line to the mapper.
const SMALL_JVM: &str = "-Xmx64m -XX:+UseSerialGC -XX:TieredStopAtLevel=1 -XX:ReservedCodeCacheSize=32m \
                         -XX:CompressedClassSpaceSize=64m";
/// The time limit for killing a job.
const KILL_TIMEOUT: Duration = Duration::from_secs(45);

/// A streaming job and the client that follows it.
pub(super) struct Application {
    client: Child,
    lines: Split<BufReader<Receiver>>,
    output: ClientLog,
    /// `mapred job -kill`, without the job's id.
    kill: Command,
}

impl Application {
    /// Starts the client for the files in `scratch`, a URI.
    pub(super) fn submit(job: &JobConfig, engine: &Engine, scratch: &str) -> Result<Self, Error> {
        let yarn = job.yarn.clone().unwrap_or_default();
        let mut streaming = mapred(job, &yarn);
        streaming.arg("streaming");
        for (key, value) in properties(job, &yarn, engine) {
            streaming.args(["-D", &format!("{key}={value}")]);
        }
        // Unlike `-files`, this property takes a path with spaces.
        let program = as_uri(&format!("{scratch}/{PROGRAM}"));
        streaming.args([
            "-D",
            &format!("mapreduce.job.cache.files={program}#{PROGRAM}"),
        ]);
        if !yarn.files.is_empty() {
            let files = yarn.files.iter().map(|it| as_uri(&it.to_string_lossy()));
            streaming.args(["-files", &joined(files, ",")]);
        }
        streaming
            .args([
                "-inputformat",
                "org.apache.hadoop.mapred.lib.NLineInputFormat",
            ])
            .args([
                "-outputformat",
                "org.apache.hadoop.mapred.lib.NullOutputFormat",
            ])
            .args([
                "-input",
                &format!("{scratch}/{TASKS}"),
                "-output",
                &format!("{scratch}/out"),
            ])
            .args(["-mapper", &format!("./{PROGRAM} load task")]);
        let (client, output) = spawn(streaming).map_err(|error| Error::Yarn {
            exit: Exit::Usage,
            problem: format!("cannot run {}: {error}", yarn.mapred.display()),
            remedy: "install Hadoop's client, or set `yarn.mapred` to the full path of its `mapred`; cron has a short PATH"
                .to_owned(),
        })?;
        let mut kill = mapred(job, &yarn);
        kill.args(["job", "-kill"]);
        Ok(Self {
            client,
            lines: BufReader::new(output).split(b'\n'),
            output: ClientLog::default(),
            kill,
        })
    }

    /// Returns the next event, or `None` once the client has ended. Cancel safe.
    pub(super) async fn next(&mut self) -> Option<ClientEvent> {
        while let Ok(Some(line)) = self.lines.next_segment().await {
            let line = String::from_utf8_lossy(&line);
            tracing::debug!(%line, "mapred");
            if let Some(event) = self.output.read(&line) {
                return Some(event);
            }
        }
        None
    }

    pub(super) const fn output(&self) -> &ClientLog {
        &self.output
    }

    /// Ends the client, then kills the job if it may still be running. Returns MapReduce's directory for the job,
    /// unless the job may still need it or has succeeded.
    pub(super) async fn end(mut self) -> Option<StorePath> {
        if let Some(group) = self
            .client
            .id()
            .and_then(|id| Pid::from_raw(id.cast_signed()))
        {
            // This fails only if the client has ended.
            let _ended = kill_process_group(group, Signal::KILL);
        }
        // The client may have submitted the job in its last moment.
        while self.next().await.is_some() {}
        if let Some(job) = self.output.running_job() {
            let killed = tokio::time::timeout(KILL_TIMEOUT, self.kill.arg(job).output()).await;
            if !matches!(killed, Ok(Ok(output)) if output.status.success()) {
                tracing::warn!(
                    "cannot kill {job}; its tasks do no harm, and `mapred job -kill {job}` ends them"
                );
                return None;
            }
        }
        self.output.leftovers()
    }
}

fn mapred(job: &JobConfig, yarn: &YarnConfig) -> Command {
    let mut command = Command::new(&yarn.mapred);
    // The job's id appears only in the client's log.
    command.env("HADOOP_ROOT_LOGGER", "INFO,console");
    // Hadoop 3.1 and later log in by these variables instead of the ticket cache.
    if let Ok(identity) = job.hadoop.identity()
        && let Some((principal, keytab)) = identity.principal.zip(job.hadoop.keytab.as_ref())
    {
        command
            .env("KRB5PRINCIPAL", principal)
            .env("KRB5KEYTAB", keytab);
    }
    // In a group of its own, the client outlives Ctrl-C until the load has killed the job.
    command
        .stdin(Stdio::null())
        .process_group(0)
        .kill_on_drop(true);
    command
}

/// Starts a command with both outputs in one pipe.
fn spawn(mut command: Command) -> std::io::Result<(Child, Receiver)> {
    let (reader, writer) = std::io::pipe()?;
    let child = command.stdout(writer.try_clone()?).stderr(writer).spawn()?;
    Ok((child, Receiver::from_owned_fd(OwnedFd::from(reader))?))
}

fn properties(job: &JobConfig, yarn: &YarnConfig, engine: &Engine) -> BTreeMap<String, String> {
    let own = [
        ("mapreduce.job.name", format!("logferry {}", job.name)),
        ("mapreduce.job.reduces", "0".to_owned()),
        (
            "mapreduce.input.lineinputformat.linespermap",
            "1".to_owned(),
        ),
        ("stream.map.input.ignoreKey", "true".to_owned()),
        ("mapreduce.map.maxattempts", engine.attempts.to_string()),
        (
            "mapreduce.map.memory.mb",
            (yarn.memory.as_u64() >> 20).to_string(),
        ),
        ("mapreduce.map.java.opts", SMALL_JVM.to_owned()),
        (
            "mapreduce.client.completion.pollinterval",
            "1000".to_owned(),
        ),
    ];
    let queue = yarn
        .queue
        .clone()
        .map(|queue| ("mapreduce.job.queuename", queue));
    let own = own
        .into_iter()
        .chain(queue)
        .map(|(key, value)| (key.to_owned(), value));
    own.chain(yarn.properties.clone()).collect()
}

/// Escapes a path for a list of URIs separated by commas.
fn as_uri(path: &str) -> String {
    let escape = |byte: u8| match byte.is_ascii_alphanumeric() || b"/:._-=".contains(&byte) {
        true => char::from(byte).to_string(),
        false => format!("%{byte:02X}"),
    };
    path.bytes().map(escape).collect()
}
