//! The tail: the records that the next load would take, as rows in the order of the log. Reading it writes nothing.
//!
//! ```text
//! newest manifest ─► the plan of the next load ─► scan ─► stream of rows
//! ```
//! This module is internal to logferry and may change in any release.

pub mod preview;

use std::collections::HashMap;
use std::sync::Arc;

use arrow_array::cast::AsArray as _;
use arrow_array::types::Int64Type;
use broker_avro::framing::SchemaId;
use broker_client::Client;
use broker_client::protocol::ids::TopicName;
use broker_common::sync::Mutex;
use broker_registry::client::RegistrySettings;
use futures::channel::mpsc;
use futures::future::{BoxFuture, ready};
use futures::stream::{self, BoxStream};
use futures::{SinkExt as _, StreamExt as _};
use loader_dataset::DatasetLocation;
use loader_dataset::manifest::Manifest;
use loader_dataset::plan::{Plan, TaskRange};
use loader_store::Patience;

use crate::decode::{FoundSchema, RecordPart};
use crate::error::Error;
use crate::job::{JobConfig, RecordFormat};
use crate::partitioner::Grouping;
use crate::privacy::MaskKey;
use crate::run::load::Load;
use crate::run::planner::{PlanRequest, plan};
use crate::run::session::Session;
use crate::run::targets::Target;
use crate::scan::progress::{Quiet, StageClock};
use crate::scan::{Scan, ScanSink, ScanSource};
use crate::source::connection::mask_key;
use crate::source::schemas::SchemaResolver;
use crate::source::{infer, snapshot};
use crate::transform::{OrderedRows, RecordTransform, TransformError, TransformSettings};
use crate::untaken::Untaken;

/// The number of schemas that a tail keeps.
const MAX_KNOWN_SCHEMAS: usize = 1_000;

/// The unloaded part of some topics, and the way in which their records become rows.
#[derive(Debug)]
pub struct Tail {
    plan: Plan,
    client: Client,
    registry: Option<RegistrySettings>,
    /// The dataset, for its stored schemas.
    place: Option<DatasetLocation>,
    /// The schemas that earlier reads have looked up.
    schemas: Mutex<HashMap<(TopicName, RecordPart, SchemaId), FoundSchema>>,
    mask_key: Option<MaskKey>,
}

/// The rows of consecutive offsets of one partition.
#[derive(Debug)]
#[non_exhaustive]
pub struct TailRows {
    /// The rows and the rejected records.
    pub decoded: OrderedRows,
    /// The offset up to which the range has been read, exclusive.
    pub end: i64,
    /// The untaken data of the range so far.
    pub untaken: Untaken,
}

/// Returns a session for a job's tails. They reach to the ends of the logs, claim no hours and need no Metastore.
#[must_use]
pub fn session(job: &JobConfig) -> Session {
    let mut job = job.clone();
    let unlimit = |job: &mut JobConfig| {
        job.limits.max_offsets_per_partition = None;
        job.completeness = None;
        job.hive = None;
        job.export = None;
    };
    unlimit(&mut job);
    job.overrides.values_mut().for_each(unlimit);
    Session::new(&job, Patience::new(job.engine.store_patience.as_duration()))
}

impl Tail {
    /// Returns the tail that follows the run `newest` of a job's dataset.
    ///
    /// # Errors
    /// Those of planning a load, such as [`Error::OffsetsGone`].
    pub fn of_dataset<'a>(
        session: &'a Session,
        target: &'a Target,
        newest: Option<&'a Manifest>,
        now_ms: i64,
    ) -> BoxFuture<'a, Result<Self, Error>> {
        Box::pin(async move {
            let job = &*session.job().of_dataset(&target.location);
            let place = session.locate(&target.location).await?;
            let load = Load::new(job, target, now_ms);
            let plan = load.plan_after(session, place.clone(), newest).await?;
            Self::new(plan, session.client().await?, job, Some(place)).await
        })
    }

    /// Returns a whole topic of the session's source, without directories. Samples give its columns, and its format
    /// unless `format` is set; the session's `[records]` has the format's other settings. No inferred type makes a record bad.
    ///
    /// # Errors
    /// The topic does not exist, the source or the registry cannot be read, or no record has the format.
    pub fn of_topic<'a>(
        session: &'a Session,
        topic: &'a TopicName,
        format: Option<RecordFormat>,
        now_ms: i64,
    ) -> BoxFuture<'a, Result<Self, Error>> {
        Self::of_topics(
            session,
            topic.as_str(),
            std::slice::from_ref(topic),
            format,
            now_ms,
        )
    }

    /// Like [`Self::of_topic`] for several topics of one format, which share their columns. Messages call them by `name`.
    ///
    /// # Errors
    /// Those of [`Self::of_topic`].
    pub fn of_topics<'a>(
        session: &'a Session,
        name: &'a str,
        topics: &'a [TopicName],
        format: Option<RecordFormat>,
        now_ms: i64,
    ) -> BoxFuture<'a, Result<Self, Error>> {
        Box::pin(async move {
            let client = session.client().await?;
            let given = session.job();
            let mut job =
                JobConfig::new(name.to_owned(), given.source.clone(), given.output.clone());
            job.records = given.records.clone();
            (job.grouping, job.source.allow_holes) = (Grouping::none(), true);
            (job.records.headers, job.records.cluster) = (Some(true), Some(false));
            let source = snapshot::take(&client, &job, topics, None, None);
            let source = source.await?.without_missing()?;
            let (records, found) =
                Box::pin(infer::describe_unknown(&client, &job, &source, format)).await?;
            job.records = records;
            let mut plan = plan(&PlanRequest {
                job: &job,
                schema: &found.schema,
                newest: None,
                source: &source,
                accept_gap: false,
                now_ms,
            })?;
            (plan.format, plan.guessed_columns) = (found.format, found.guessed);
            Self::new(plan, client, &job, None).await
        })
    }

    async fn new(
        plan: Plan,
        client: Client,
        job: &JobConfig,
        place: Option<DatasetLocation>,
    ) -> Result<Self, Error> {
        Ok(Self {
            mask_key: mask_key(&plan).await?,
            plan,
            client,
            registry: job.source.registry.clone(),
            place,
            schemas: Mutex::default(),
        })
    }

    /// The tail's ranges, columns and policies.
    #[must_use]
    pub const fn plan(&self) -> &Plan {
        &self.plan
    }

    /// The client of the source.
    #[must_use]
    pub const fn client(&self) -> &Client {
        &self.client
    }

    /// Returns a client for [`Self::read`] with which these ranges share fetches, if they are read in this order.
    #[must_use]
    pub fn reading_ahead(&self, ranges: &[TaskRange], buffer_bytes: usize) -> Client {
        ScanSource::of_plan(&self.client, &self.plan, buffer_bytes).reading_ahead(ranges)
    }

    /// Reads a range, which may lie outside the plan. The last item ends where the range does.
    ///
    /// The stream holds about `buffer_bytes` of fetched batches and as many of rows, and decodes on the thread that
    /// polls it.
    pub fn read(
        self: &Arc<Self>,
        client: Client,
        range: TaskRange,
        settings: TransformSettings,
        buffer_bytes: usize,
    ) -> BoxStream<'static, Result<TailRows, Error>> {
        let (tail, (sender, rows)) = (Arc::clone(self), mpsc::channel(0));
        let scan = async move {
            let mut errors = sender.clone();
            let sink = ChannelSink {
                sender,
                end: range.start,
            };
            if let Err(error) = tail
                .scan(&client, &range, settings, buffer_bytes, sink)
                .await
            {
                drop(errors.send(Err(error)).await);
            }
        };
        // The scan yields nothing itself; polling it fills the channel.
        let scan = stream::once(Box::pin(scan)).filter_map(|()| ready(None));
        stream::select(rows, scan).boxed()
    }

    async fn scan(
        &self,
        client: &Client,
        range: &TaskRange,
        settings: TransformSettings,
        buffer_bytes: usize,
        sink: ChannelSink,
    ) -> Result<(), Error> {
        let transform = RecordTransform::with_settings(Arc::new(settings), &self.plan.format)?
            .with_mask_key(self.mask_key.clone())?
            .with_guessed(&self.plan.guessed_columns)
            .with_max_pending(2 * buffer_bytes);
        let mut scan = Scan {
            transform,
            sink,
            pending_bytes: buffer_bytes,
            oversize: &tokio::sync::Mutex::default(),
            clock: StageClock::start(&Quiet),
        };
        scan.read(
            ScanSource::of_plan(client, &self.plan, buffer_bytes),
            range,
            |part, id| self.writer_schema(&range.topic, part, id),
        )
        .await?;
        scan.sink.end = range.end;
        scan.drain().await
    }

    async fn writer_schema(
        &self,
        topic: &TopicName,
        part: RecordPart,
        id: SchemaId,
    ) -> Result<FoundSchema, Error> {
        let key = (topic.clone(), part, id);
        if let Some(known) = self.schemas.lock().get(&key) {
            return Ok(known.clone());
        }
        let (registry, place) = (self.registry.as_ref(), self.place.as_ref());
        let resolver = SchemaResolver::new(&self.plan.source, registry, place, None);
        let found = resolver
            .writer(self.plan.format_of(part), topic, part, id)
            .await?;
        let mut known = self.schemas.lock();
        if known.len() >= MAX_KNOWN_SCHEMAS {
            known.clear();
        }
        known.insert(key, found.clone());
        Ok(found)
    }
}

/// Passes the rows of one range to the reader of a [`Tail::read`].
struct ChannelSink {
    sender: mpsc::Sender<Result<TailRows, Error>>,
    /// The offset up to which the range is known to be read.
    end: i64,
}

impl ScanSink for ChannelSink {
    type Rows = (OrderedRows, Untaken);

    fn drain(transform: &mut RecordTransform) -> Result<Self::Rows, TransformError> {
        Ok((transform.drain_in_order()?, transform.untaken()))
    }

    async fn make_room(&mut self, _: usize) -> Result<(), Error> {
        Ok(())
    }

    async fn write(&mut self, (decoded, untaken): Self::Rows) -> Result<(), Error> {
        let rejected = decoded.rejected.as_ref().and_then(|records| {
            let offsets = records.column_by_name("offset")?;
            offsets.as_primitive_opt::<Int64Type>()?.values().last()
        });
        if let Some(last) = decoded.offsets.last().max(rejected) {
            self.end = self.end.max(last + 1);
        }
        let rows = TailRows {
            decoded,
            end: self.end,
            untaken,
        };
        self.sender.send(Ok(rows)).await.map_err(|_| Error::Stopped)
    }
}
