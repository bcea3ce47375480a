//! A followed statement: its tables in their roles, and the steps in which it advances.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use broker_common::quantity::millis;
use datafusion::arrow::array::RecordBatch;
use datafusion::execution::memory_pool::{MemoryConsumer, MemoryReservation};
use datafusion::sql::sqlparser::ast;
use futures::stream::{self, StreamExt as _, TryStreamExt as _};
use tokio::time::Instant;

use super::checkpoint::Checkpoint;
use super::inputs::{CurrentWindow, InputTable};
use super::lookup::Lookup;
use super::schedule::Schedule;
use super::shape;
use super::source::{self, Source};
use crate::answer::Answer;
use crate::catalog::Catalog;
use crate::context::{Context, PreparedPlan, for_output};
use crate::error::Error;
use crate::settings::{FollowSettings, Settings, Start};
use crate::statement::Statement;
use crate::table::{Batches, Table};
use crate::{now_ms, pitfalls};

/// The interval at which the ends of the logs are listed once there is nothing to read.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The interval at which late and bad records are reported.
const REPORT_INTERVAL: Duration = Duration::from_secs(10);

/// One unit of a followed statement's output.
pub(super) enum Step {
    /// The result for one window, or for some new records.
    Rows(Batches),
    /// Some records were read, of which these rows were late.
    Read { late: Option<RecordBatch> },
    /// The next step may take a while.
    Pause,
}

/// A statement and its position in its streams.
pub(crate) struct FollowedStatement {
    text: String,
    pub(super) settings: FollowSettings,
    pub(super) catalog: Catalog,
    plan: PreparedPlan,
    byte_columns: Vec<String>,
    /// The rows that a `limit` without windows allows.
    pub(super) limit: Option<usize>,
    /// The first table, then the other streams.
    pub(super) sources: Vec<Source>,
    lookups: Vec<Lookup>,
    schedule: Option<Schedule>,
    window: CurrentWindow,
    /// Covers the rows of open windows and lookup tables.
    memory: MemoryReservation,
    /// The late rows since the first start.
    late_rows: u64,
    /// True if the last step was a pause.
    has_paused: bool,
    polled_at: Instant,
    /// The time at which the lookup tables were last read completely.
    refreshed_at: Option<Instant>,
    reported_at: Instant,
}

/// Returns the text by which a checkpoint knows a statement. Other parameters make it another one.
fn with_parameters(text: &str, parameters: &BTreeMap<String, String>) -> String {
    let comments = parameters
        .iter()
        .map(|(name, value)| format!("\n-- ${name} = {value}"));
    [text.trim().to_owned()]
        .into_iter()
        .chain(comments)
        .collect()
}

/// Opens and registers the statement's tables. Each has an input, which also holds the hidden columns of leftovers.
async fn open_tables(
    syntax: &ast::Statement,
    catalog: &Catalog,
    context: &Context,
) -> Result<Vec<(Table, Arc<InputTable>)>, Error> {
    let mut tables = Vec::new();
    for name in context.table_names(syntax)? {
        let table = catalog.open(&name).await?.for_stream();
        let input = Arc::new(InputTable::new(&table.with_leftovers_of_times().schema));
        context.register(&name, Arc::new(input.view(&table.schema)))?;
        tables.push((table, input));
    }
    Ok(tables)
}

impl FollowedStatement {
    /// Plans the statement and assigns its tables their roles. It reads only samples.
    pub(crate) async fn prepare(
        (text, statement): (&str, Statement),
        (engine, settings): (&Settings, &FollowSettings),
        catalog: Catalog,
        context: Context,
    ) -> Result<Self, Error> {
        let schedule = settings
            .window
            .as_ref()
            .map(|window| Schedule::new(window, &engine.time_zone))
            .transpose()?;
        let Statement::Planned {
            syntax,
            selects_window,
            ..
        } = statement
        else {
            return Err(shape::no_stream());
        };
        let window = CurrentWindow::default();
        let register = |_| window.register(&context, &engine.time_zone);
        let bounds = schedule.as_ref().map_or_else(Vec::new, register);
        let mut tables = open_tables(&syntax, &catalog, &context).await?;
        let all = Vec::from_iter(tables.iter().map(|(table, _)| table.clone()));
        let plan = context.plan(&syntax, &all).await?;
        pitfalls::warn_of_columns(&plan, all.iter())?;
        let with_leftovers = tables
            .iter()
            .map(|(table, input)| (table.name.clone(), Arc::clone(input) as _));
        let plan = context.with_exact_times(&plan, with_leftovers, engine)?;
        let first = shape::first_table(&plan).ok_or_else(shape::no_stream)?;
        tables.sort_by_key(|(table, _)| table.name != first);
        let used = shape::used_columns(&plan)?;
        let (mut sources, mut lookups) = (Vec::new(), Vec::new());
        for (table, input) in tables {
            let columns = table
                .with_leftovers_of_times()
                .columns_where(|field| used.contains(field.name()));
            if table.name == first && !table.is_newest_only && table.file_rows.is_none() {
                sources.push(Source::open(&table, columns, input, (engine, settings), 0).await?);
            } else if table.is_newest_only || !table.is_topic() || table.is_compacted().await? {
                lookups.push(Lookup::new(table, columns, input));
            } else {
                let margin_ms = schedule.as_ref().map_or(0, Schedule::within_ms);
                sources.push(
                    Source::open(&table, columns, input, (engine, settings), margin_ms).await?,
                );
            }
        }
        let streams: Vec<&str> = sources.iter().map(Source::name).collect();
        if streams.first() != Some(&first.as_str()) {
            return Err(shape::no_stream());
        }
        if !settings.partitions.is_empty() {
            source::check_partitioned_alike(&sources)?;
        }
        let (mut plan, limit) = shape::check(plan, &streams, settings.window.as_ref())?;
        if engine.returns_typed_times {
            plan = context.with_typed_times(plan, &all).await?;
        }
        let leading = if selects_window { Vec::new() } else { bounds };
        let pool = &context.session.runtime_env().memory_pool;
        Ok(Self {
            text: with_parameters(text, &engine.parameters),
            settings: settings.clone(),
            plan: context.prepare(for_output(plan, leading)?)?,
            memory: MemoryConsumer::new("windows and lookup tables").register(pool),
            byte_columns: all.iter().flat_map(Table::byte_columns).collect(),
            catalog,
            limit,
            sources,
            lookups,
            schedule,
            window,
            late_rows: 0,
            has_paused: false,
            polled_at: Instant::now(),
            refreshed_at: None,
            reported_at: Instant::now(),
        })
    }

    /// Runs the statement from the start in its settings.
    pub(crate) async fn into_answer(mut self) -> Result<Answer, Error> {
        self.start(None).await?;
        let (schema, omissions) = (self.plan.schema()?, Arc::clone(&self.catalog.omissions));
        let limit = self.limit;
        let byte_columns = self.byte_columns.clone();
        let results = stream::try_unfold(self, async |mut statement| {
            while let Some(step) = statement.step().await? {
                if let Step::Rows(rows) = step {
                    return Ok(Some((rows, statement)));
                }
            }
            Ok::<_, Error>(None)
        });
        Ok(Answer::new(
            schema,
            limited(results.try_flatten().boxed(), limit),
            &omissions,
        )
        .with_byte_columns(byte_columns))
    }

    /// Takes the positions from a checkpoint, or else from the settings.
    pub(super) async fn start(&mut self, checkpoint: Option<&Checkpoint>) -> Result<(), Error> {
        if let Some(checkpoint) = checkpoint {
            self.late_rows = checkpoint.late_rows;
            if let Some((schedule, stored)) =
                self.schedule.as_mut().zip(checkpoint.schedule.as_ref())
            {
                schedule.continue_from(stored);
            }
            for source in &mut self.sources {
                source.reader.restore(&checkpoint.partitions);
                source.reader.poll(Start::Earliest).await?;
            }
            return Ok(());
        }
        let (start, window) = (self.settings.start, self.settings.window.as_ref());
        let max_lead = window.and_then(|window| window.max_lead);
        for source in &mut self.sources {
            let Some(schedule) = &mut self.schedule else {
                source.reader.poll(start).await?;
                continue;
            };
            let lead_ms = max_lead.map_or(0, millis);
            let records_from = schedule.begin(start, source.margin_ms, lead_ms, now_ms());
            source.reader.poll(records_from).await?;
            if source.has_time_column() && max_lead.is_none() {
                source.reader.rewind_to_oldest().await?;
            }
        }
        Ok(())
    }

    /// Describes the steps so far.
    pub(super) fn checkpoint(&self) -> Checkpoint {
        Checkpoint {
            statement: self.text.clone(),
            streams: self.sources.iter().map(Source::description).collect(),
            selected_partitions: self.settings.partitions.clone(),
            schedule: self.schedule.clone(),
            late_rows: self.late_rows,
            output_topic_id: None,
            partitions: self.sources.iter().flat_map(Source::positions).collect(),
        }
    }

    /// Does a bounded piece of work. Returns `None` at the end of a statement that runs once. Not cancel safe.
    pub(super) async fn step(&mut self) -> Result<Option<Step>, Error> {
        let has_paused = std::mem::take(&mut self.has_paused);
        if self.reported_at.elapsed() >= REPORT_INTERVAL {
            self.catalog.omissions.report();
            self.reported_at = Instant::now();
        }
        // The streams get their turn, however short the interval is.
        let refresh = self.settings.refresh.max(POLL_INTERVAL);
        let is_due = self.refreshed_at.is_none_or(|at| at.elapsed() >= refresh);
        if is_due && !self.lookups.is_empty() {
            if !has_paused {
                return Ok(Some(self.pause()));
            }
            for lookup in &mut self.lookups {
                Box::pin(lookup.refresh(&self.catalog, &self.memory)).await?;
            }
            self.refreshed_at = Some(Instant::now());
            return Ok(Some(Step::Read { late: None }));
        }
        if let Some(rows) = self.close_window().await? {
            return Ok(Some(Step::Rows(rows)));
        }
        if let Some((source, partition)) =
            source::next_to_read(&self.sources, self.schedule.is_some())
        {
            return self.read(source, partition).await.map(Some);
        }
        if self.settings.once {
            self.count_open_rows();
            return Ok(None);
        }
        if !has_paused {
            return Ok(Some(self.pause()));
        }
        tokio::time::sleep_until(self.polled_at + POLL_INTERVAL).await;
        self.polled_at = Instant::now();
        for source in &mut self.sources {
            source.reader.poll(Start::Earliest).await?;
            source.reader.warn_if_stalled();
        }
        Ok(Some(Step::Read { late: None }))
    }

    const fn pause(&mut self) -> Step {
        self.has_paused = true;
        Step::Pause
    }

    async fn read(&mut self, source: usize, partition: usize) -> Result<Step, Error> {
        let Some(source) = self.sources.get_mut(source) else {
            return Ok(Step::Read { late: None });
        };
        let read = source.read(partition).await?;
        let Some(schedule) = &self.schedule else {
            if read.rows.num_rows() == 0 {
                return Ok(Step::Read { late: None });
            }
            let input = Arc::clone(&source.input);
            self.sources
                .iter()
                .for_each(|source| source.input.set(Vec::new()));
            input.set(vec![read.rows]);
            return self.execute().await.map(Step::Rows);
        };
        let late = source.hold(partition, &read, schedule, &self.memory)?;
        self.late_rows += late.as_ref().map_or(0, RecordBatch::num_rows) as u64;
        Ok(Step::Read { late })
    }

    /// Runs the statement on the next window with rows, if that has closed.
    async fn close_window(&mut self) -> Result<Option<Batches>, Error> {
        let Some(schedule) = &mut self.schedule else {
            return Ok(None);
        };
        let progress = self
            .sources
            .iter()
            .map(|source| source.reader.progress_ms())
            .min();
        let watermark = progress.unwrap_or(i64::MIN).min(now_ms());
        let oldest = self.sources.iter().filter_map(Source::oldest_pane_ms).min();
        let closed = schedule.close_next(oldest, watermark);
        for source in &mut self.sources {
            if let Some(window) = &closed {
                source.present(window, schedule);
            }
            source.release(schedule, &self.memory);
        }
        let Some(window) = closed else {
            return Ok(None);
        };
        self.window.set(window);
        self.execute().await.map(Some)
    }

    async fn execute(&mut self) -> Result<Batches, Error> {
        for lookup in &mut self.lookups {
            Box::pin(lookup.catch_up(&self.memory)).await?;
        }
        Ok(self.plan.execute().await?.err_into().boxed())
    }

    fn count_open_rows(&self) {
        for source in self.sources.iter().filter(|source| source.margin_ms == 0) {
            let kind = "rows that were read for windows that are still open";
            let detail = || {
                source
                    .reader
                    .stall()
                    .unwrap_or_else(|| "a later run closes them".to_owned())
            };
            self.catalog
                .omissions
                .note(source.name(), kind, source.held_rows(), detail);
        }
    }
}

/// Ends `batches` right after `limit` rows, without waiting for another batch.
fn limited(batches: Batches, limit: Option<usize>) -> Batches {
    let Some(limit) = limit else {
        return batches;
    };
    let taken = stream::try_unfold((batches, limit), async |(mut batches, left)| {
        let batch = match left {
            0 => None,
            _ => batches.try_next().await?,
        };
        Ok(batch.map(|batch| {
            let rows = batch.num_rows().min(left);
            (batch.slice(0, rows), (batches, left - rows))
        }))
    });
    taken.boxed()
}
