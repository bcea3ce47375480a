//! `logferry load task`

use std::path::Path;
use std::time::Duration;

use bytesize::ByteSize;
use clap::Args;
use loader_pipeline::job::EngineConfig;
use loader_pipeline::run::load::{SingleTask, store_patience};
use loader_store::S3Settings;
use loader_store::StoreConfig;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio_util::sync::CancellationToken;

use crate::failure::{Failure, Outcome};
use crate::progress;
use crate::stderr;

/// The memory that the process takes beyond `engine.memory`.
const PROCESS: u64 = 128 << 20;
/// The memory of the JVM that shares a MapReduce container with the task.
const JVM: u64 = 256 << 20;
const MIN_MEMORY: u64 = 64 << 20;
/// MapReduce kills a task that has been silent for ten minutes.
const HEARTBEAT: Duration = Duration::from_secs(15);

/// Run tasks of a stored plan on any machine. It is safe to run a task more than once.
///
/// Without --plan, it runs the lines that `load --plan-only` prints, from standard input. It fits its memory to its
/// YARN container or its cgroup.
#[derive(Debug, Args)]
pub(super) struct Task {
    /// The plan.json of a staging directory, as `load --plan-only` prints it.
    #[arg(long, requires = "task")]
    plan: Option<String>,
    /// Number of the task.
    #[arg(long, requires = "plan")]
    task: Option<u32>,
    /// Keys of `[s3]` for a plan in a bucket, as `load --plan-only` prints them.
    #[arg(long, value_name = "KEY=VALUE&…")]
    s3: Option<S3Settings>,
    /// Maximum number of attempts.
    #[arg(long, default_value_t = 1)]
    attempts: u32,
}

impl Task {
    /// Runs the tasks. A signal ends the process at once, because an attempt needs no clean-up.
    pub(super) async fn run(self) -> Outcome {
        let mut engine = EngineConfig::default();
        engine.attempts = self.attempts;
        if let Some(room) = room() {
            engine.memory = engine
                .memory
                .min(ByteSize(room.saturating_sub(PROCESS).max(MIN_MEMORY)));
        }
        tracing::info!(memory = %engine.memory, "running tasks");
        let patience = store_patience(&engine, &CancellationToken::new());
        let store = StoreConfig {
            patience,
            ..StoreConfig::default()
        };
        let mut single = SingleTask::new(store, engine, progress::on_stderr(false));
        single.s3 = self.s3;
        let mut heartbeat = tokio::task::JoinSet::new();
        if std::env::var_os("mapreduce_task_attempt_id").is_some() {
            heartbeat.spawn(report_to_mapreduce());
        }
        if let Some((plan, task)) = self.plan.zip(self.task) {
            single.run(&plan, task).await?;
            return Ok(None);
        }
        if std::io::IsTerminal::is_terminal(&std::io::stdin()) {
            return Err(Failure::usage("no task is named")
                .try_this("pass --plan and --task, or pipe in `load --plan-only`"));
        }
        let mut lines = BufReader::new(tokio::io::stdin()).lines();
        while let Some(line) = lines.next_line().await? {
            let mut line = line.trim_end();
            if let Some((task, settings)) = line
                .strip_suffix('\'')
                .and_then(|open| open.rsplit_once(" --s3 '"))
            {
                (line, single.s3) = (task, Some(settings.parse().map_err(Failure::usage)?));
            }
            if let Some((plan, task)) = parse(line)? {
                single.run(&plan, task).await?;
            }
        }
        Ok(None)
    }
}

async fn report_to_mapreduce() {
    loop {
        stderr::line("reporter:status:loading");
        tokio::time::sleep(HEARTBEAT).await;
    }
}

/// Reads `--plan LOCATION --task N`. Returns `None` for a blank line.
fn parse(line: &str) -> Result<Option<(String, u32)>, Failure> {
    let words = crate::cli::splits::without_key(line);
    if words.is_empty() {
        return Ok(None);
    }
    let parts = words
        .strip_prefix("--plan ")
        .and_then(|rest| rest.rsplit_once(" --task "));
    let task = parts.and_then(|(plan, task)| {
        let quoted = plan
            .strip_prefix('\'')
            .and_then(|rest| rest.strip_suffix('\''));
        Some((
            quoted.map_or_else(|| plan.to_owned(), |text| text.replace(r"'\''", "'")),
            task.parse().ok()?,
        ))
    });
    task.map(Some).ok_or_else(|| {
        Failure::usage(format!("`{words:.200}` is not a task"))
            .try_this("pass the lines of `logferry load JOB --plan-only`")
    })
}

/// Returns the bytes that this process may take in its container, if it is in one.
fn room() -> Option<u64> {
    let megabytes = std::env::var("mapreduce_map_memory_mb")
        .ok()
        .and_then(|text| text.parse::<u64>().ok());
    let container =
        megabytes.map(|megabytes| megabytes.saturating_mul(1 << 20).saturating_sub(JVM));
    let groups = std::fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    container
        .into_iter()
        .chain(cgroup_limit(&groups, Path::new("/sys/fs/cgroup")))
        .min()
}

/// Returns the lowest memory limit of the process's cgroups and their ancestors, in version 1 or 2.
fn cgroup_limit(groups: &str, mount: &Path) -> Option<u64> {
    let limits = groups.lines().filter_map(|line| {
        let (controllers, path) = line.split_once(':')?.1.split_once(':')?;
        let (root, file) = match controllers {
            "" => (mount.to_owned(), "memory.max"),
            "memory" => (mount.join("memory"), "memory.limit_in_bytes"),
            _ => return None,
        };
        let limit = |group: &Path| {
            std::fs::read_to_string(root.join(group).join(file))
                .ok()?
                .trim()
                .parse()
                .ok()
        };
        Path::new(path.trim_start_matches('/'))
            .ancestors()
            .filter_map(limit)
            .min()
    });
    limits.min()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::text::shell_quoted;

    #[test]
    fn a_printed_task_is_read_back_also_after_hadoops_key() {
        for plan in ["hdfs://nn/a/plan.json", "/it's a --task 3/plan.json"] {
            let line = format!("--plan {} --task 17", shell_quoted(plan));
            for line in [format!("\u{feff}{line}\r"), format!("140\t{line}\t")] {
                assert_eq!(parse(&line).unwrap(), Some((plan.to_owned(), 17)));
            }
        }
        assert_eq!(parse(" ").unwrap(), None);
        assert!(parse("--plan p").is_err());
    }

    #[test]
    fn the_lowest_limit_of_a_cgroup_and_its_ancestors_counts() {
        let mount = tempfile::tempdir().unwrap();
        for (file, limit) in [
            ("pod/task/memory.max", "max\n"),
            ("pod/memory.max", "500\n"),
            ("memory/memory.limit_in_bytes", "700\n"),
        ] {
            let file = mount.path().join(file);
            std::fs::create_dir_all(file.parent().unwrap()).unwrap();
            std::fs::write(file, limit).unwrap();
        }
        assert_eq!(cgroup_limit("0::/pod/task\n", mount.path()), Some(500));
        assert_eq!(
            cgroup_limit("3:cpu:/pod\n4:memory:/docker/1\n", mount.path()),
            Some(700)
        );
        assert_eq!(cgroup_limit("0::/\n", mount.path()), None);
    }
}
