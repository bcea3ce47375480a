//! A few of the newest records as a load would store them, for `init` and `check`.

use std::sync::Arc;

use broker_client::Client;
use broker_client::protocol::TopicName;
use futures::TryStreamExt as _;
use futures::future::BoxFuture;
use loader_dataset::DatasetLocation;
use loader_dataset::plan::{Plan, TaskRange};
use loader_rows::columns::TableSchema;
use loader_rows::decode::json::members;
use loader_rows::encode::json;
use loader_rows::transform::OrderedRows;

use super::Tail;
use crate::error::Error;
use crate::job::JobConfig;
use crate::run::event_time_check::{fits_no_record, has_wrong_unit, refusal, unusable_times};
use crate::run::planner::{PlanRequest, plan};
use crate::source::{infer, snapshot};

const PARTITIONS: usize = 3;
/// The offsets that are read at the end of each.
const OFFSETS: i64 = 100;
const BUFFER_BYTES: usize = 1 << 20;
const SHOWN_ROWS: usize = 3;
const VALUE_CHARS: usize = 60;
const ROW_CHARS: usize = 300;

/// The result of decoding the newest records.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Preview {
    /// A line for each row: its directory, and its values other than null.
    pub rows: Vec<String>,
    /// The error of a first run of these records, if its event time fits none of them.
    pub refusal: Option<Error>,
}

impl Preview {
    /// Previews the first load of a job without opening its dataset.
    ///
    /// # Errors
    /// The source or the registry cannot be read.
    pub fn of_new_job<'a>(
        client: &'a Client,
        job: &'a JobConfig,
        topics: &'a [TopicName],
    ) -> BoxFuture<'a, Result<Self, Error>> {
        Box::pin(async move {
            let source = snapshot::take(client, job, topics, None, None).await?;
            let found = infer::first_format(client, job, &source).await?;
            let mut plan = plan(&PlanRequest {
                job,
                schema: &found.schema,
                newest: None,
                source: &source,
                accept_gap: false,
                now_ms: crate::now_ms(),
            })?;
            plan.format = found.format;
            plan.guessed_columns = found.guessed;
            Self::of_plan(client, job, None, plan).await
        })
    }

    /// Previews a planned load.
    ///
    /// # Errors
    /// The source or the registry cannot be read.
    pub fn of_plan<'a>(
        client: &'a Client,
        job: &'a JobConfig,
        place: Option<DatasetLocation>,
        mut plan: Plan,
    ) -> BoxFuture<'a, Result<Self, Error>> {
        Box::pin(async move {
            plan.table = None;
            plan.policy = job.rejecting_policy();
            let tail = Arc::new(Tail::new(plan, client.clone(), job, place).await?);
            let plan = tail.plan();

            let mut preview = Self::default();
            let mut rows = 0;
            let mut unusable = 0;
            let mut rejects_unit = false;
            for planned in plan
                .partitions
                .iter()
                .filter(|planned| planned.start < planned.end)
                .take(PARTITIONS)
            {
                let range = TaskRange {
                    topic: planned.topic.clone(),
                    partition: planned.partition,
                    start: planned.start.max(planned.end - OFFSETS),
                    end: planned.end,
                    holes_allowed: true,
                };
                let earlier = unusable;
                let mut batches = tail.read(
                    client.clone(),
                    range,
                    plan.transform_settings(),
                    BUFFER_BYTES,
                );
                while let Some(read) = batches.try_next().await? {
                    let count = read.decoded.rows.num_rows();
                    rows += count as u64;
                    unusable = earlier + unusable_times(&plan.grouping, &read.untaken);
                    rejects_unit |= read
                        .decoded
                        .samples
                        .iter()
                        .any(|sample| has_wrong_unit(&sample.reason));
                    let lines = (0..count).filter_map(|row| line(&plan.schema, &read.decoded, row));
                    preview
                        .rows
                        .extend(lines.take(SHOWN_ROWS - preview.rows.len()));
                }
            }
            preview.refusal =
                fits_no_record(rows, unusable, rejects_unit).then(|| refusal(&plan.grouping));
            Ok(preview)
        })
    }
}

fn line(schema: &TableSchema, decoded: &OrderedRows, row: usize) -> Option<String> {
    let directory = decoded
        .directories
        .get(*decoded.directory_of_row.get(row)? as usize)?;
    let json = json::lines(&decoded.rows.slice(row, 1)).ok()?;
    let is_own = |name: &str| {
        schema.rest_column.as_deref() == Some(name)
            || schema.columns.iter().any(|column| column.name == name)
    };
    let values = members(json.as_bytes())?
        .into_iter()
        .filter(|(name, value)| *value != "null" && is_own(name));
    let values = crate::joined(
        values.map(|(name, value)| format!("{name}={}", shortened(value, VALUE_CHARS))),
        " ",
    );
    Some(shortened(
        format!("{directory}  {values}").trim(),
        ROW_CHARS,
    ))
}

fn shortened(text: &str, most: usize) -> String {
    text.chars()
        .take(most)
        .chain(text.chars().nth(most).map(|_| '…'))
        .collect()
}
