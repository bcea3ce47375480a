//! Runs the tasks of a plan on YARN, as a streaming job that the cluster's own `mapred` submits.
//!
//! ```text
//! .logferry/yarn-<run>/{logferry, tasks} ─► mapred streaming ─► per container: logferry load task
//!                                                │                    │
//!                        the load watches:  its output      staging/<run>/{tasks/N/done, failures/}
//! ```
//! Only the `done` directories decide the result. The job's own status merely explains why some are missing, so
//! the commit protocol already covers retries, speculative attempts and a lost application.

pub(crate) mod failures;
mod output;
mod submit;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::BytesMut;
use loader_dataset::DatasetLocation;
use loader_dataset::commit::run_log::trash::delete_or_warn;
use loader_dataset::commit::staging::fenced_if_gone;
use loader_dataset::plan::Task;
use loader_store::Store;
use loader_store::{StorePath, ops};
use tokio::io::AsyncReadExt as _;
use tokio::time::Instant;

use self::failures::FailureNote;
use self::output::ClientEvent;
use self::submit::Application;
use crate::error::{Error, Exit, internal, refused};
use crate::job::JobConfig;
use crate::run::engine::{Engine, round_robin};
use crate::run::task::TaskContext;

/// The interval between two polls of the staging directory.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The time that a job gets to end by itself after its last task, which keeps its status and history.
const WIND_DOWN: Duration = Duration::from_secs(30);

/// Refuses a job whose tasks cannot run in containers.
pub(crate) fn check(job: &JobConfig) -> Result<(), Error> {
    let refuse = |problem: &str, remedy: &str| {
        Err(refused(format!("cannot load on YARN: {problem}"), remedy))
    };
    let dataset = job.output.dataset.to_ascii_lowercase();
    if !dataset.starts_with("hdfs:")
        && !dataset.starts_with("viewfs:")
        && !loader_store::s3::is_bucket_uri(&dataset)
    {
        return refuse(
            "containers cannot reach a local dataset",
            "put `output.dataset` on HDFS, or leave out --on",
        );
    }
    let sasl = job.source.sasl.as_ref();
    if sasl.is_some_and(|sasl| sasl.password.is_some()) {
        return refuse(
            "a plan never contains `source.sasl.password`",
            "use `password_file`, and list the file in `yarn.files`",
        );
    }
    if sasl.is_some_and(|sasl| sasl.token_command.is_some()) {
        return refuse(
            "a plan never contains `source.sasl.token_command`",
            "use `token_file`, and list the file in `yarn.files`",
        );
    }
    Ok(())
}

/// Runs `tasks` until all are done, or those that began before the engine's deadline. No application is left
/// running, unless the future is dropped or the cluster does not respond.
pub(crate) async fn run(
    job: &JobConfig,
    engine: &Engine,
    context: &TaskContext,
    tasks: Vec<Task>,
    interrupted: impl Future<Output = Error> + Send,
) -> Result<(), Error> {
    if tasks.is_empty() || is_past(engine.deadline) {
        return Ok(());
    }
    let tasks = round_robin(tasks);
    let (hadoop, scratch) = scratch_directory(job, context).await?;
    let mut interrupted = std::pin::pin!(interrupted);
    let result = async {
        tokio::select! {
            prepared = prepare(context, (&*hadoop.store, &scratch), &tasks) => prepared?,
            error = &mut interrupted => return Err(error),
        }
        let mut application = Application::submit(job, engine, &hadoop.store.uri(&scratch))?;
        let mut watch = TaskMonitor {
            context,
            open: tasks.into_iter().map(|task| (task.task, task)).collect(),
            last_note: None,
        };
        let result = tokio::select! {
            followed = watch.follow(&mut application, engine.deadline) => followed,
            error = &mut interrupted => Err(error),
        };
        // MapReduce leaves its own files, with the copies of `yarn.files`, if its master was killed.
        if let Some(files) = application.end().await {
            delete_or_warn(&hadoop, &files).await;
        }
        result
    }
    .await;
    delete_or_warn(&hadoop, &scratch).await;
    result
}

/// Returns the place of the job's input. Hadoop may have no client for a bucket, so that is then its default file system.
async fn scratch_directory(
    job: &JobConfig,
    context: &TaskContext,
) -> Result<(DatasetLocation, StorePath), Error> {
    let place = &context.place;
    let own = context.place.layout.yarn(&context.staging);
    if !place.is_in_bucket() {
        return Ok((place.clone(), own));
    }
    let stores = crate::job::clients::stores(job, place.store.patience());
    let path = format!("/tmp/logferry-{}", own.name());
    let (store, directory) = match stores.open(&format!("hdfs://{path}")).await {
        Err(error) => stores
            .open(&format!("viewfs://{path}"))
            .await
            .map_err(|_| error)?,
        opened => opened?,
    };
    Ok((
        DatasetLocation {
            store,
            ..place.clone()
        },
        directory,
    ))
}

fn is_past(deadline: Option<Instant>) -> bool {
    deadline.is_some_and(|deadline| Instant::now() >= deadline)
}

/// Stores the job's input: one line per task, and this very build, because another one might write other bytes.
async fn prepare(
    context: &TaskContext,
    (store, scratch): (&dyn Store, &StorePath),
    tasks: &[Task],
) -> Result<(), Error> {
    ops::make_directory(&*context.place.store, &context.staging.failures())
        .await
        .map_err(|e| fenced_if_gone(&context.staging, e))?;
    ops::make_all_directories(store, scratch).await?;
    let more = context.place.task_arguments().await?;
    let plan = context
        .place
        .store
        .uri(&context.staging.plan())
        .replace('\'', r"'\''");
    let lines: String = tasks
        .iter()
        .map(|task| format!("--plan '{plan}' --task {}{more}\n", task.task))
        .collect();
    ops::overwrite(store, &scratch.join(submit::TASKS), lines.into()).await?;

    let unreadable =
        |source: std::io::Error| internal("cannot read this program's own file", source);
    // This path still leads to the running build after a package upgrade has replaced the file.
    let mut program = tokio::fs::File::open("/proc/self/exe")
        .await
        .map_err(unreadable)?;
    let mut copy = store.create(&scratch.join(submit::PROGRAM)).await?;
    loop {
        let mut piece = BytesMut::with_capacity(1 << 20);
        if program.read_buf(&mut piece).await.map_err(unreadable)? == 0 {
            break;
        }
        copy.write(piece.freeze()).await?;
    }
    copy.close().await?;
    Ok(())
}

/// The load's view of its tasks.
struct TaskMonitor<'a> {
    context: &'a TaskContext,
    /// The tasks that are not done, by number.
    open: BTreeMap<u32, Task>,
    /// The newest reason that an attempt gave for its failure.
    last_note: Option<FailureNote>,
}

impl TaskMonitor<'_> {
    async fn follow(
        &mut self,
        application: &mut Application,
        deadline: Option<Instant>,
    ) -> Result<(), Error> {
        let progress = &self.context.progress;
        let mut looks = tokio::time::interval(POLL_INTERVAL);
        looks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let mut begun_in_time = None;
        while !self.open.is_empty() {
            tokio::select! {
                event = application.next() => match event {
                    Some(ClientEvent::Running(application)) => progress.submitted(&application),
                    Some(ClientEvent::AttemptFailed(reason)) => progress.attempt_failed(&reason),
                    None => {
                        self.poll().await?;
                        return if self.open.is_empty() { Ok(()) } else { Err(self.failure(application)) };
                    }
                },
                _ = looks.tick() => {
                    let running = self.poll().await?;
                    if is_past(deadline) && begun_in_time.get_or_insert_with(|| running.clone()).is_disjoint(&running) {
                        return Ok(());
                    }
                }
            }
        }
        let ended = async { while application.next().await.is_some() {} };
        // The tasks are done either way.
        let _in_time = tokio::time::timeout(WIND_DOWN, ended).await;
        Ok(())
    }

    /// Reports finished tasks and failed attempts. Returns the tasks that have begun and are not done. Fails if an
    /// attempt hit an error that no retry can fix.
    async fn poll(&mut self) -> Result<BTreeSet<u32>, Error> {
        let TaskContext {
            place,
            staging,
            progress,
            ..
        } = self.context;
        let mut running = BTreeSet::new();
        for begun in place.store.list(&staging.tasks()).await? {
            let Some(number) = begun
                .name()
                .parse()
                .ok()
                .filter(|number| self.open.contains_key(number))
            else {
                continue;
            };
            if place.store.stat(&staging.done(number)).await?.is_none() {
                running.insert(number);
            } else if let Some(task) = self.open.remove(&number) {
                progress.advanced(
                    task.ranges
                        .iter()
                        .map(|r| (r.end - r.start).unsigned_abs())
                        .sum(),
                    0,
                );
                progress.task_done(number);
            }
        }
        for note in failures::collect(place, staging).await? {
            if matches!(note.exit, Exit::Data | Exit::OffsetsGone)
                && self.open.contains_key(&note.task)
            {
                return Err(note.into());
            }
            progress.attempt_failed(&note.to_string());
            self.last_note = Some(note);
        }
        Ok(running)
    }

    /// Explains why the job ended with tasks undone.
    fn failure(&mut self, application: &Application) -> Error {
        let output = application.output();
        let note = self.last_note.take();
        match note.filter(|note| output.has_failed_task() && self.open.contains_key(&note.task)) {
            Some(note) => note.into(),
            None => output.failure(),
        }
    }
}
