//! The entry points: a query, and a statement that keeps running.

use std::sync::Arc;
use std::time::Duration;

use broker_common::quantity::in_bytes;
use bytesize::ByteSize;
use datafusion::arrow::array::{ArrayRef, AsArray as _, RecordBatch, StringArray};
use datafusion::arrow::datatypes::SchemaRef;
use datafusion::execution::disk_manager::{DiskManagerBuilder, DiskManagerMode};
use datafusion::execution::memory_pool::FairSpillPool;
use datafusion::execution::runtime_env::{RuntimeEnv, RuntimeEnvBuilder};
use datafusion::logical_expr::LogicalPlan;
use datafusion::sql::sqlparser::ast;
use futures::future::BoxFuture;
use futures::stream::{self, StreamExt as _, TryStreamExt as _};
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::CancellationToken;

use crate::answer::Answer;
use crate::catalog::{Catalog, with_reopening};
use crate::context::{Context, for_output};
use crate::error::{Error, Retry};
use crate::pitfalls;
use crate::planner::TypedPlanner;
use crate::rounded_times::RoundedTimes;
use crate::settings::{Destination, FollowSettings, Settings, time_zone};
use crate::spill::SpillDirectory;
use crate::statement::{self, Statement};
use crate::stream::{FollowedStatement, write_into};
use crate::table::{Batches, Table};
use crate::text_kinds::TextKinds;
use crate::times::Zone;

/// The number of times that a query starts again with wider types. One that reads all rows needs one or two.
const MAX_RESTARTS: u32 = 8;
/// The first rows wait for this many, or this long, so that a small answer can still start again.
const HELD_ROWS: usize = 1_000;
const HOLDING_TIME: Duration = Duration::from_secs(2);
const MIN_MEMORY: ByteSize = ByteSize::mib(64);
/// The memory that each thread needs to sort and spill.
const MEMORY_PER_THREAD: usize = 64 << 20;

/// Runs statements. Each sees the tables as they are when it starts.
///
/// Its futures and answers need a multi-threaded Tokio runtime.
#[derive(Debug)]
pub struct Engine {
    settings: Settings,
    zone: Zone,
    runtime: Arc<RuntimeEnv>,
}

impl Engine {
    /// Creates an engine, which connects to nothing yet.
    ///
    /// # Errors
    /// The settings are invalid.
    pub fn new(settings: Settings) -> Result<Self, Error> {
        if settings.memory < MIN_MEMORY {
            let problem = format!("{} of memory are too little", settings.memory);
            return Err(Error::refused(problem, "give --memory 64MiB or more"));
        }
        let Some(zone) = time_zone(&settings.time_zone)
            .filter(|zone| zone.iana_name() == Some(&settings.time_zone))
        else {
            return Err(Error::refused(
                format!("no such time zone: {}", settings.time_zone),
                "give an IANA name such as Europe/Berlin, with its capitals",
            ));
        };
        let mut names: Vec<&String> = settings.jobs.iter().map(|job| &job.name).collect();
        names.sort();
        if let Some([name, ..]) = names.chunk_by(PartialEq::eq).find(|same| same.len() > 1) {
            return Err(Error::refused(
                format!("two jobs have the name `{name}`"),
                "set another `name` in one job file",
            ));
        }
        let directory = settings.spill_dir.clone();
        if let Some(missing) = directory.as_ref().filter(|directory| !directory.is_dir()) {
            let problem = format!("{} is no directory", missing.display());
            return Err(Error::refused(problem, "create it, or change --spill-dir"));
        }
        let directory = SpillDirectory(directory.unwrap_or_else(std::env::temp_dir));
        let spills = DiskManagerMode::Custom(Arc::new(directory));
        let runtime = RuntimeEnvBuilder::new()
            .with_memory_pool(Arc::new(FairSpillPool::new(in_bytes(settings.memory))))
            .with_disk_manager_builder(DiskManagerBuilder::default().with_mode(spills))
            .build_arc()?;
        Ok(Self {
            settings,
            zone: Zone(zone),
            runtime,
        })
    }

    /// Runs a query, `explain`, `describe` or `show`, and returns when its first rows are ready.
    ///
    /// # Errors
    /// The statement is invalid or writes, or a table cannot be read completely. The answer may fail likewise.
    pub fn query<'a>(&'a self, text: &'a str) -> BoxFuture<'a, Result<Answer, Error>> {
        Box::pin(async move {
            let statement = self.parse(text, false)?;
            match with_reopening(|| self.attempt(&statement, false)).await {
                Err(error) if error.retry == Some(Retry::SaveMemory) => {
                    with_reopening(|| self.attempt(&statement, true)).await
                }
                answer => answer,
            }
        })
    }

    /// Opens the tables, and starts the statement again for as long as it finds fields or values that their columns lack.
    async fn attempt(&self, statement: &Statement, saves_memory: bool) -> Result<Answer, Error> {
        let catalog = Catalog::new(&self.settings, statement.mentions());
        let new_context = |has_surveyed| {
            Context::new(
                &self.runtime,
                self.threads(),
                saves_memory,
                self.planner(&catalog, has_surveyed),
            )
        };
        let mut context = new_context(false)?;
        let syntax = match statement {
            Statement::ShowTables => return listing(catalog.tables().await?, &catalog),
            Statement::ShowFunctions => return listing(context.functions(), &catalog),
            Statement::Planned { syntax, .. } => syntax,
        };
        let mut tables = Vec::new();
        for name in context.table_names(syntax)? {
            tables.push(catalog.open(&name).await?);
        }
        pitfalls::warn_of_compacted_topics(&tables).await;
        let (at_opening, mut has_surveyed, mut restarts) = (
            catalog.omissions.pending.lock().clone(),
            false,
            0..MAX_RESTARTS,
        );
        loop {
            let started = start(&context, syntax, &tables, &self.settings).await;
            let surveys = !has_surveyed
                && matches!(&started, Err(error) if error.retry == Some(Retry::Survey));
            let mut has_changed = surveys;
            for table in &mut tables {
                if surveys {
                    table.survey().await?;
                }
                has_changed |= table.widen();
            }
            if !has_changed || restarts.next().is_none() {
                let (plan, schema, batches) = started?;
                pitfalls::warn_of_columns(&plan, tables.iter())?;
                return match plan {
                    LogicalPlan::Explain(_) | LogicalPlan::Analyze(_) => {
                        explain(&batches.try_collect::<Vec<_>>().await?, &catalog)
                    }
                    _ => Ok(Answer::new(schema, batches, &catalog.omissions)
                        .with_byte_columns(tables.iter().flat_map(Table::byte_columns).collect())),
                };
            }
            drop(started);
            catalog.omissions.pending.lock().clone_from(&at_opening);
            *catalog.omissions.rounded_times.lock() = RoundedTimes::default();
            has_surveyed |= surveys;
            context = new_context(has_surveyed)?;
        }
    }

    fn planner(&self, catalog: &Catalog, knows_all_fields: bool) -> TypedPlanner {
        TypedPlanner {
            zone: self.settings.time_zone.as_str().into(),
            zone_rules: self.zone.clone(),
            text_kinds: TextKinds::default(),
            knows_all_fields,
            omissions: Arc::clone(&catalog.omissions),
        }
    }

    fn parse(&self, text: &str, has_windows: bool) -> Result<Statement, Error> {
        let statement = statement::parse(text, &self.settings.parameters, has_windows)?;
        if let Statement::Planned { warnings, .. } = &statement {
            for warning in warnings {
                self.settings.observer.warn(warning);
            }
        }
        Ok(statement)
    }

    fn threads(&self) -> usize {
        let cores = || std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
        let wanted = self.settings.threads.unwrap_or_else(cores);
        wanted
            .min(in_bytes(self.settings.memory) / MEMORY_PER_THREAD)
            .max(1)
    }

    /// Keeps a statement running on new records, or on each window that closes. Nothing is stored.
    ///
    /// # Errors
    /// As for [`Self::query`], or the statement could never return rows from an endless stream.
    pub fn follow<'a>(
        &'a self,
        text: &'a str,
        settings: &'a FollowSettings,
    ) -> BoxFuture<'a, Result<Answer, Error>> {
        Box::pin(async move { self.prepare(text, settings).await?.into_answer().await })
    }

    /// Like [`Self::follow`], but writes each row into a topic exactly once, as JSON, and continues at the checkpoint of
    /// an earlier call. It returns when `stop` is cancelled.
    ///
    /// Cancel safe, but readers of the topic then wait up to a minute for the open transaction to be aborted.
    ///
    /// # Errors
    /// As for [`Self::follow`]; another instance has taken over; the checkpoint does not fit the settings or the logs.
    pub fn follow_into<'a>(
        &'a self,
        text: &'a str,
        settings: &'a FollowSettings,
        destination: &'a Destination,
        stop: &'a CancellationToken,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            match stop.run_until_cancelled(self.prepare(text, settings)).await {
                Some(statement) => Box::pin(write_into(statement?, destination, stop)).await,
                None => Ok(()),
            }
        })
    }

    async fn prepare(
        &self,
        text: &str,
        settings: &FollowSettings,
    ) -> Result<FollowedStatement, Error> {
        let statement = self.parse(text, settings.window.is_some())?;
        let catalog = Catalog::new(&self.settings, statement.mentions());
        let context = Context::new(&self.runtime, 1, false, self.planner(&catalog, false))?;
        Box::pin(FollowedStatement::prepare(
            (text, statement),
            (&self.settings, settings),
            catalog,
            context,
        ))
        .await
    }
}

/// Plans a statement, and runs it until it has its first rows.
async fn start(
    context: &Context,
    syntax: &ast::Statement,
    tables: &[Table],
    settings: &Settings,
) -> Result<(LogicalPlan, SchemaRef, Batches), Error> {
    for table in tables {
        context.register(&table.name, Arc::new(table.clone()))?;
    }
    let plan = context.plan(syntax, tables).await?;

    let with_leftovers = tables.iter().map(|table| {
        (
            table.name.clone(),
            Arc::new(table.with_leftovers_of_times()) as _,
        )
    });
    let mut plan = context.with_exact_times(&plan, with_leftovers, settings)?;
    if settings.returns_typed_times {
        plan = context.with_typed_times(plan, tables).await?;
    }
    let batches = context
        .prepare(for_output(plan.clone(), Vec::new())?)?
        .execute()
        .await?;
    let (schema, mut batches) = (batches.schema(), batches.fuse());
    let (mut first, mut rows, mut deadline) = (Vec::new(), 0, None);
    while rows < HELD_ROWS {
        let next = match deadline {
            None => Ok(batches.next().await),
            Some(deadline) => timeout_at(deadline, batches.next()).await,
        };
        let Ok(Some(batch)) = next else { break };
        let batch = batch?;
        rows += batch.num_rows();
        if batch.num_rows() > 0 {
            deadline.get_or_insert_with(|| Instant::now() + HOLDING_TIME);
            first.push(Ok(batch));
        }
    }
    if settings.settles_types && !batches.is_done() {
        for table in tables {
            table.read_ahead_for_types().await?;
        }
    }
    Ok((
        plan,
        schema,
        stream::iter(first).chain(batches.err_into()).boxed(),
    ))
}

fn listing(
    entries: impl IntoIterator<Item = (String, &'static str)>,
    catalog: &Catalog,
) -> Result<Answer, Error> {
    let (names, kinds): (Vec<_>, Vec<_>) = entries.into_iter().unzip();
    text_answer(
        [
            ("name", names),
            ("kind", kinds.into_iter().map(String::from).collect()),
        ],
        catalog,
    )
}

/// Returns one row for each line of the plans that `DataFusion` has described.
fn explain(plans: &[RecordBatch], catalog: &Catalog) -> Result<Answer, Error> {
    let texts = plans
        .iter()
        .filter_map(|plans| plans.columns().last()?.as_string_opt::<i32>());
    let lines = texts.flatten().flatten().flat_map(str::lines);
    text_answer([("plan", lines.map(String::from).collect())], catalog)
}

fn text_answer<const N: usize>(
    columns: [(&str, Vec<String>); N],
    catalog: &Catalog,
) -> Result<Answer, Error> {
    let columns =
        columns.map(|(name, texts)| (name, Arc::new(StringArray::from(texts)) as ArrayRef));
    let rows = RecordBatch::try_from_iter(columns)?;
    let (schema, batches) = (rows.schema(), stream::iter([Ok(rows)]).boxed());
    Ok(Answer::new(schema, batches, &catalog.omissions))
}
