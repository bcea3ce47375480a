//! Runs statements to standard output or into a topic, until they end, a signal arrives or the pipe closes.

use std::future::pending;
use std::io::{self, IsTerminal as _, Write as _};
use std::os::fd::AsFd as _;
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError, mpsc};
use std::time::{Duration, Instant};

use futures::TryStreamExt as _;
use loader_job::failure::{Failure, Outcome};
use loader_job::text::counted;
use loader_pipeline::error::Exit;
use loader_sql::arrow::array::AsArray as _;
use loader_sql::{Engine, FollowSettings, Observer, Settings};
use logferry_common::inexact::Inexact;
use logferry_common::sql::{OutputFormat, Sources, Sql};
use tokio::io::Interest;
use tokio::net::unix::pipe;
use tokio::signal::unix::{SignalKind, signal};

use crate::exactness::Exactness;
use crate::failures::{failure, incomplete, unwritable};
use crate::output::{Encoder, Style, TruncationGuard};
use crate::progress::Progress;
use crate::running::RunningStatement;
use crate::{saving, settings};

/// The time for which the Tab key may keep the prompt waiting.
const COMPLETION_TIMEOUT: Duration = Duration::from_secs(5);

/// Drops warnings, which would tear the line that is being edited.
#[derive(Debug)]
struct Silence;

impl Observer for Silence {
    fn warn(&self, _: &str) {}
}

pub(crate) struct Session {
    arguments: Sql,
    /// The prompt can change them.
    settings: Mutex<Settings>,
    follow: Option<FollowSettings>,
    format: OutputFormat,
    progress: Arc<Progress>,
}

impl Session {
    pub(crate) fn new(arguments: Sql, sources: Sources) -> Result<Self, Failure> {
        let (follow, is_terminal) = (settings::follow(&arguments)?, io::stdout().is_terminal());
        let usual = if is_terminal {
            OutputFormat::Table
        } else {
            OutputFormat::Json
        };
        let format = arguments.output.unwrap_or(usual);
        let is_binary = matches!(format, OutputFormat::Arrow | OutputFormat::Parquet);
        if is_binary && (is_terminal || arguments.statement.is_none()) {
            return Err(Failure::usage(
                "binary output needs one statement as an argument or in --file, and a file or a pipe",
            )
            .try_this("logferry sql --output parquet \"select …\" > FILE"));
        }
        Style::of(&arguments).check(format)?;
        if format == OutputFormat::Parquet && follow.as_ref().is_some_and(|follow| !follow.once) {
            return Err(Failure::usage(
                "a Parquet file cannot be read before its end, and this statement has none",
            )
            .try_this("add --once, or use --output arrow"));
        }
        let progress = Arc::new(Progress::new());
        let mut settings = settings::engine(&arguments, sources);
        Style::of(&arguments).configure(format, &mut settings);
        settings.observer = Arc::<Progress>::clone(&progress);
        Engine::new(settings.clone()).map_err(failure)?;
        Ok(Self {
            arguments,
            settings: Mutex::new(settings),
            follow,
            format,
            progress,
        })
    }

    pub(crate) fn statement(&self) -> Option<&str> {
        self.arguments.statement.as_deref()
    }

    fn settings(&self) -> Settings {
        self.settings
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()
    }

    fn engine(&self) -> Result<Engine, Failure> {
        Engine::new(self.settings()).map_err(failure)
    }

    /// Changes the zone of the later statements.
    pub(crate) fn set_time_zone(&self, zone: &str) -> Result<(), Failure> {
        let mut settings = self.settings();
        zone.clone_into(&mut settings.time_zone);
        Engine::new(settings.clone()).map_err(failure)?;
        *self.settings.lock().unwrap_or_else(PoisonError::into_inner) = settings;
        Ok(())
    }

    /// Returns the first column of an answer without any warning, or nothing if it fails or is slow. Blocks.
    pub(crate) fn first_column(&self, statement: &str) -> Vec<String> {
        let mut settings = self.settings();
        settings.observer = Arc::new(Silence);
        let statement = statement.to_owned();
        let (sender, names) = mpsc::channel();
        let _asking = RunningStatement::start(async move {
            let engine = Engine::new(settings).map_err(failure)?;
            let answer = engine.query(&statement).await.map_err(failure)?;
            let batches: Vec<_> = answer.try_collect().await.map_err(failure)?;
            let columns = batches
                .iter()
                .filter_map(|rows| rows.columns().first()?.as_string_opt::<i32>());
            drop(sender.send(columns.flatten().flatten().map(str::to_owned).collect()));
            Ok(())
        });
        names.recv_timeout(COMPLETION_TIMEOUT).unwrap_or_default()
    }

    /// Saves all rows of a statement in a file, unless Ctrl-C stops it.
    pub(crate) async fn save(&self, statement: &str, file: &Path) -> Outcome {
        let target = file.canonicalize().ok();
        let is_target = |input: &Path| target.is_some() && input.canonicalize().ok() == target;
        if let Some((name, _)) = self
            .arguments
            .table
            .iter()
            .find(|(_, input)| is_target(input))
        {
            let problem = format!(
                "{} holds the table {name}, and would be overwritten",
                file.display()
            );
            return Err(Failure::usage(problem).try_this("save the result under another name"));
        }

        let settings = self.settings();
        let statement = statement.to_owned();
        let file = file.to_owned();
        let progress = Arc::clone(&self.progress);
        let is_strict = self.arguments.strict;
        let is_refused = move || is_strict && progress.take_incomplete();
        let style = Style::of(&self.arguments);
        let mut interrupt = signal(SignalKind::interrupt())?;
        let mut saving = RunningStatement::start(async move {
            let count = saving::save(settings, &statement, &file, style, is_refused).await?;
            logferry_common::stderr::line(&format!(
                "{} saved in {}",
                counted(count, "row"),
                file.display()
            ));
            Ok(())
        })?;

        let ended = tokio::select! {
            _ = interrupt.recv() => Ok(Some(Exit::Stopped)),
            saved = saving.outcome() => saved,
        };
        saving.cancel().await;
        self.progress.hide();

        // The warnings have said so, and they must not count against the next statement.
        self.progress.take_incomplete();
        ended
    }

    fn has_prompt(&self) -> bool {
        self.statement().is_none() && io::stdin().is_terminal()
    }

    pub(crate) async fn run(self: &Arc<Self>, statement: &str) -> Outcome {
        let outcome = self.run_to_end(statement).await;
        match (
            self.progress.take_incomplete() && self.arguments.strict,
            outcome,
        ) {
            (true, Ok(None)) => Err(incomplete()),
            (_, outcome) => outcome,
        }
    }

    async fn run_to_end(self: &Arc<Self>, statement: &str) -> Outcome {
        let (session, statement) = (Arc::clone(self), statement.to_owned());
        if let Some((follow, destination)) = self
            .follow
            .clone()
            .zip(settings::destination(&self.arguments))
        {
            let stop = logferry_common::shutdown::on_signal()?;
            let mut writing = RunningStatement::start(async move {
                let engine = session.engine()?;
                let written = engine.follow_into(&statement, &follow, &destination, &stop);
                written.await.map_err(failure)
            })?;
            return writing.outcome().await;
        }
        let mut interrupt = signal(SignalKind::interrupt())?;
        // A handler stays for ever, and at the prompt nothing would listen to it.
        let terminate = (!self.has_prompt())
            .then(|| signal(SignalKind::terminate()))
            .transpose()?;
        let terminated = async {
            match terminate {
                Some(mut signals) => signals.recv().await,
                None => pending().await,
            }
        };
        // A signal is the usual end of an endless statement, but leaves any other result incomplete.
        let is_endless = self.follow.as_ref().is_some_and(|follow| !follow.once);
        let stopped = (!is_endless).then_some(Exit::Stopped);
        let show_progress = async {
            if self.follow.is_none() {
                self.progress.show_later().await;
            }
            pending::<()>().await;
        };
        let mut printing = RunningStatement::start(async move { session.print(&statement).await })?;
        let ended = tokio::select! {
            biased;
            () = show_progress => Ok(None),
            _ = interrupt.recv() => Ok(stopped),
            _ = terminated => Ok(stopped),
            printed = printing.outcome() => printed,
            () = pipe_closed() => Ok(None),
        };
        printing.cancel().await;
        self.progress.hide();
        ended
    }

    async fn print(&self, statement: &str) -> Result<(), Failure> {
        let started = Instant::now();
        let engine = self.engine()?;
        let answer = match &self.follow {
            Some(follow) => engine.follow(statement, follow).await,
            None => engine.query(statement).await,
        };
        let mut answer = answer.map_err(failure)?;
        if io::stdout().is_terminal() {
            self.progress.hide();
        }
        let screen = console::Term::stdout()
            .size_checked()
            .filter(|_| self.has_prompt());
        let max_width = screen
            .filter(|_| self.arguments.output.is_none())
            .map_or(usize::MAX, |(_, width)| width.into());
        let (max_rows, mut count) = (screen.map_or(usize::MAX, |_| self.arguments.max_rows), 0);
        let mut encoder = Encoder::new(
            self.format,
            answer.schema(),
            Style::of(&self.arguments),
            max_width,
        )
        .map_err(unwritable)?;
        // A signal is the usual end of an endless stream, which must then stay readable.
        let has_end = self.follow.as_ref().is_none_or(|follow| follow.once);
        let mut guard = TruncationGuard::new(self.format == OutputFormat::Arrow && has_end);
        let is_piped = !io::stdout().is_terminal();
        let mut exactness = Exactness::new(self.format, self.arguments.lossless);
        while count <= max_rows
            && let Some(rows) = answer.try_next().await.map_err(failure)?
        {
            let inexact = match is_piped {
                true => exactness.check(&answer, &rows, &*self.progress),
                false => Inexact::default(),
            };

            let shown = rows.slice(0, rows.num_rows().min(max_rows - count));
            count += rows.num_rows();
            let bytes = encoder
                .encode(&shown, inexact, self.follow.is_some())
                .map_err(unwritable)?;
            if !write(guard.pass(bytes)).await? {
                return Ok(());
            }
        }
        write(guard.pass_last(encoder.finish().map_err(unwritable)?)).await?;
        if self.has_prompt() {
            let more = if count > max_rows {
                "; --max-rows shows more"
            } else {
                ""
            };
            logferry_common::stderr::line(&format!(
                "{} in {:.2} s{more}",
                counted(count.min(max_rows), "row"),
                started.elapsed().as_secs_f64()
            ));
        }
        Ok(())
    }
}

/// Writes on another thread, so that a stalled reader delays no signal. Returns false if the pipe is closed.
async fn write(bytes: Vec<u8>) -> Result<bool, Failure> {
    if bytes.is_empty() {
        return Ok(true);
    }
    let written = tokio::task::spawn_blocking(move || {
        let mut out = io::stdout().lock();
        out.write_all(&bytes).and_then(|()| out.flush())
    });
    match written.await.map_err(io::Error::other)? {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(false),
        Err(error) => Err(Failure::from(error).concerning("cannot write the result")),
    }
}

/// Returns when the reader of standard output has gone, even if nothing is being written. A file never does.
async fn pipe_closed() {
    // The checked constructor would make the pipe non-blocking for its writer too.
    let out = io::stdout().as_fd().try_clone_to_owned();
    match out.and_then(pipe::Sender::from_owned_fd_unchecked) {
        Ok(out) if out.ready(Interest::ERROR).await.is_ok() => {}
        _ => pending().await,
    }
}
