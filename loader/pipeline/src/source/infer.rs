//! Determines the format and the columns of a run: from the job, the newest run, and samples of the records.

mod avro;
mod connector;
mod converters;
mod detection;
mod json;
mod key;
mod lines;
mod named_fields;
mod other_tables;
mod privacy;
mod proposal;
mod reader_schema;
mod row_schemas;
mod sample;
mod sample_filter;
mod source_table;
mod units;
mod warnings;
mod writers;

use std::collections::BTreeSet;

use broker_client::Client;
use broker_client::protocol::ids::TopicName;
use broker_client::protocol::record::{Record, Records};
use loader_dataset::commit::dataset::Dataset;
use loader_dataset::plan::PlannedPartition;
use tokio::sync::OnceCell;

pub use self::connector::connector_warnings;
pub(crate) use self::detection::describe_unknown;
pub use self::detection::detect;
pub use self::key::{SampledKeys, detect_key_format, sample_keys};
pub(crate) use self::other_tables::FieldSearches;
pub(crate) use self::privacy::check_privacy_of_older_runs;
pub use self::proposal::{JobProposal, TimeOffer, propose};
pub(crate) use self::sample::MissedRange;
use self::sample::SampleRange;
use self::sample_filter::SampleFilter;
pub(crate) use self::warnings::warnings_of_run;
pub use self::warnings::{dropped_field_warnings, dropped_field_warnings_of_plan};
use crate::columns::{CLUSTER, Column, REST, TableSchema, is_of_key};
use crate::decode::{SchemaBundle, ValueFormat};
use crate::error::{Error, config, refused};
use crate::job::placeholders::placeholder;
use crate::job::{EndAt, JobConfig, MisfitPolicy, StartAt};
use crate::source::connection::planned_source;
use crate::source::schemas::SchemaResolver;
use crate::source::snapshot::SourceSnapshot;

/// The inputs for describing the records of one dataset.
pub(crate) struct InferenceInput<'a> {
    samples: SampleSource<'a>,
    pub(crate) job: &'a JobConfig,
    pub(crate) source: &'a SourceSnapshot,
    pub(crate) schemas: SchemaResolver<'a>,
    /// `None` until a run has pinned columns.
    pub(crate) pinned: Option<PinnedSchema<'a>>,
    /// Without it, each dataset searches the job's other tables by itself.
    pub(crate) field_searches: Option<&'a FieldSearches>,
    /// True if the caller goes on to [`check_privacy_of_older_runs`], whose advice is more exact.
    pub(crate) compares_older_runs: bool,
    /// Records that are sampled too, because a task has found new fields in them.
    pub(crate) missed: &'a [MissedRange],
    sample_filter: SampleFilter,
    /// Fetched once, so that all steps see the same latest version.
    reader: OnceCell<Option<SchemaBundle>>,
}

/// The place from which records are sampled.
#[derive(Clone, Copy)]
pub(crate) enum SampleSource<'a> {
    Logs(&'a Client),
    Stored(&'a [(TopicName, Records)]),
}

/// The state that a later run grows from.
#[derive(Clone, Copy)]
pub(crate) struct PinnedSchema<'a> {
    pub(crate) dataset: &'a Dataset,
    /// The columns of the newest run.
    pub(crate) schema: &'a TableSchema,
    /// The ranges of the new run.
    pub(crate) partitions: &'a [PlannedPartition],
}

/// The way in which a run turns records into rows.
pub(crate) struct RowFormat {
    pub(crate) format: ValueFormat,
    pub(crate) schema: TableSchema,
    /// The columns that pass values they cannot hold to the rest column.
    pub(crate) guessed: BTreeSet<String>,
    /// Warnings about the columns and the schemas.
    pub(crate) warnings: Vec<String>,
}

/// Returns the format and the columns for a dataset that does not exist yet.
pub(crate) async fn first_format(
    client: &Client,
    job: &JobConfig,
    source: &SourceSnapshot,
) -> Result<RowFormat, Error> {
    InferenceInput::of_new_dataset(client, job, source)?
        .describe()
        .await
}

impl<'a> InferenceInput<'a> {
    pub(crate) fn of_new_dataset(
        client: &'a Client,
        job: &'a JobConfig,
        source: &'a SourceSnapshot,
    ) -> Result<Self, Error> {
        let registry = job.source.registry.as_ref();
        let schemas = SchemaResolver::new(&planned_source(job, source)?, registry, None, None);
        Ok(Self::new(
            SampleSource::Logs(client),
            job,
            source,
            schemas,
            None,
        ))
    }

    pub(crate) fn new(
        samples: SampleSource<'a>,
        job: &'a JobConfig,
        source: &'a SourceSnapshot,
        schemas: SchemaResolver<'a>,
        pinned: Option<PinnedSchema<'a>>,
    ) -> Self {
        Self {
            samples,
            job,
            source,
            schemas,
            pinned,
            field_searches: None,
            compares_older_runs: false,
            missed: &[],
            sample_filter: SampleFilter::default(),
            reader: OnceCell::new(),
        }
    }

    pub(crate) async fn describe(&self) -> Result<RowFormat, Error> {
        self.refuse_empty_range()?;
        let aliases = self.aliases().await?;
        let has_samples = self.filter_samples(&aliases).await?;
        let mut found = if self.follows_source_table()? {
            Box::pin(self.by_source_table()).await?
        } else {
            let mut found = self.describe_unordered().await?;
            self.fit_times_to_table(&mut found);
            self.restore_declared(&mut found);
            self.add_key_column(&mut found).await?;
            found
        };
        self.sample_filter.clear();
        (found.schema.filter, found.schema.aliases) = (self.job.records.filter.clone(), aliases);
        self.check_named_fields(&mut found).await?;
        let conditions = found.schema.filter.iter();
        found
            .warnings
            .extend(conditions.filter_map(|condition| condition.warning(&found.format)));
        if !has_samples {
            self.refuse_columns_of_filtered()?;
        }
        self.apply_privacy(&mut found).await?;
        self.refuse_renamed_private_field(&found.schema)?;
        self.apply_misfit_policy(&mut found)?;
        self.warn_of_private_copies(&mut found).await?;
        found.warnings.extend(self.warning_of_end_time());
        found
            .warnings
            .extend(self.warning_of_converter(&found.format).await?);
        found.schema.file_order.clear();
        found.schema.inferred_despite_table = self.infers_despite_table();
        if let Some(pinned) = self.pinned {
            found.schema.adopt_units(&pinned.schema.units);
            found.schema = found.schema.ordered_after(pinned.schema);
            found
                .warnings
                .extend(self.warnings_of_defaults(pinned.schema, &found.schema));
            if found.schema.source_table.is_none() {
                found
                    .warnings
                    .extend(warnings::dropped_columns(pinned.schema, &found.schema));
            }
        }
        Ok(found)
    }

    /// Lets the inferred columns of an Iceberg table round nanoseconds, which the rest column then keeps.
    fn fit_times_to_table(&self, found: &mut RowFormat) {
        if self.job.table().is_none() || (self.job.declares_columns() && !self.may_grow()) {
            return;
        }
        let rounding = found.schema.limit_to_microseconds();
        if !rounding.is_empty() {
            found.schema = found.schema.grown_by(Vec::new(), self.job.path_keys());
            found.guessed.extend(rounding);
        }
    }

    /// Undoes what inference has done to the declared columns, and removes the inferred ones that contradict them.
    fn restore_declared(&self, found: &mut RowFormat) {
        if let Some(declared) = &self.job.schema
            && self.job.extends_declared_columns()
        {
            let inferred = std::mem::replace(&mut found.schema.columns, declared.columns.clone());
            found.schema.append_compatible(inferred);
            found.schema.drop_stray_units();
            found.guessed.retain(|name| !self.job.declares(name));
        }
    }

    /// Returns true if nothing but samples can give the run its columns.
    const fn needs_samples(&self) -> bool {
        self.pinned.is_none() && !self.job.declares_columns()
    }

    /// See [`TableSchema::connect_types`].
    fn has_connect_types(&self) -> bool {
        self.job.records.has_envelope()
            && match self.format_with(None).without_envelope() {
                ValueFormat::Protobuf(_) => true,
                ValueFormat::FramedJson { .. } => {
                    self.pinned.is_none_or(|pinned| pinned.schema.connect_types)
                }
                _ => false,
            }
    }

    fn apply_misfit_policy(&self, found: &mut RowFormat) -> Result<(), Error> {
        match self.job.records.misfits {
            Some(MisfitPolicy::Rest)
                if found.schema.rest_column.is_none()
                    && self.job.declares_columns()
                    && self.job.records.whole_format().is_none() =>
            {
                return Err(config(
                    "`records.misfits = \"rest\"` needs a `schema.rest_column`, such as \"_rest\""
                        .to_owned(),
                ));
            }
            Some(MisfitPolicy::Rest) => found.guessed.extend(
                found
                    .schema
                    .columns
                    .iter()
                    .map(|column| column.name.clone()),
            ),
            Some(MisfitPolicy::Bad) => found.guessed.clear(),
            None => {}
        }
        Ok(())
    }

    async fn describe_unordered(&self) -> Result<RowFormat, Error> {
        match self.format_with(None) {
            ValueFormat::Json if !self.job.records.has_reader_schema() => self.json().await,
            ValueFormat::Avro { .. } => self.avro().await,
            ValueFormat::Lines(lines) => self.lines(&lines).await,
            format @ (ValueFormat::Text | ValueFormat::Raw) => {
                let mut schema = self.base();
                if schema.columns.is_empty() {
                    schema.columns.extend(format.only_column());
                }
                Ok(RowFormat::exact(format, schema))
            }
            _ => self.by_row_schemas().await,
        }
    }

    /// Returns the job's format with this reader schema.
    fn format_with(&self, reader: Option<SchemaBundle>) -> ValueFormat {
        self.job
            .records
            .value_format(self.job.source.registry.as_ref(), reader)
    }

    /// Returns the job's `[schema]`, with the pinned columns if it declares none; or else the pinned schema.
    fn base(&self) -> TableSchema {
        let (records, pinned) = (&self.job.records, self.pinned.map(|pinned| pinned.schema));
        let mut base = match &self.job.schema {
            Some(table) => table.clone(),
            None => {
                let mut inherited = pinned.cloned().unwrap_or_default();
                inherited.key = true;
                // Only the job states units here; the newest run's follow once the columns are known.
                inherited.units.clear();
                inherited
            }
        };
        if let Some(pinned) = pinned.filter(|_| !self.job.declares_columns()) {
            base.columns.clone_from(&pinned.columns);
            base.rest_column = base.rest_column.or_else(|| pinned.rest_column.clone());
        }
        if let Some(pinned) = pinned.filter(|_| self.job.extends_declared_columns()) {
            let is_readable =
                |column: &&Column| records.key_format.is_some() || !is_of_key(column.json_key());
            base.append_compatible(pinned.columns.iter().filter(is_readable).cloned());
        }
        if records.headers.is_some() || !base.headers {
            base.headers = records.has_headers();
        }
        base.source_table = None;
        base.connect_types = self.has_connect_types();
        base.operation |= self.job.current.is_some() && !self.job.has_change_events();
        base.key = records.key.unwrap_or(base.key);
        let names = base
            .columns
            .iter()
            .map(|column| &column.name)
            .chain(&base.rest_column);
        let is_free = !names
            .map(String::as_str)
            .chain(self.job.path_keys())
            .any(|name| name.eq_ignore_ascii_case(CLUSTER));
        let is_usual = is_free && pinned.map_or(base.coordinates, |pinned| pinned.cluster);
        base.cluster = records.cluster.unwrap_or(base.cluster || is_usual);
        base
    }

    /// Returns true if samples may add columns: `[drift]` says so, or neither this job nor another one has declared them.
    fn may_grow(&self) -> bool {
        if self.job.declares_columns() {
            return self.job.extends_declared_columns();
        }
        let Some(PinnedSchema {
            dataset, schema, ..
        }) = self.pinned
        else {
            return true;
        };
        let table = self.job.schema.as_ref();
        if schema.inferred_despite_table {
            return true;
        }
        // Release 0.7.0 took a `[schema]` without `columns` for an empty list. Such a dataset stays as it is.
        if table.is_some() && schema.columns.is_empty() {
            return dataset.schema_inferred && dataset.schema.columns.is_empty();
        }
        // Inference adds the column `_rest`, and never drops a rest column.
        let has_dropped_rest = dataset.schema.rest_column.is_some() && schema.rest_column.is_none();
        let names_rest = table.is_some_and(|table| table.rest_column.is_some());
        (dataset.schema_inferred && !has_dropped_rest)
            || (schema.rest_column.as_deref() == Some(REST) && !names_rest)
    }

    /// Returns true if samples or a reader schema supply the columns, although this job or the one that began with them
    /// has a `[schema]`.
    fn infers_despite_table(&self) -> bool {
        let records = &self.job.records;
        let is_marked = self
            .pinned
            .is_some_and(|pinned| pinned.schema.inferred_despite_table);
        let table = self.job.schema.as_ref();
        table.map_or(is_marked, |table| table.columns.is_empty())
            && records.whole_format().is_none()
            && (records.has_reader_schema() || self.may_grow())
    }

    fn is_idle(&self) -> bool {
        matches!(self.samples, SampleSource::Logs(_))
            && self
                .pinned
                .is_some_and(|pinned| pinned.partitions.iter().all(|p| p.start == p.end))
    }

    /// Refuses a first run whose past range has no record. It would fix the start, which could then not be corrected.
    fn refuse_empty_range(&self) -> Result<(), Error> {
        let source = &self.job.source;
        let is_past = match &source.end {
            // One of several topics may well have been idle.
            _ if placeholder(self.job).is_some() => false,
            Some(EndAt::Time(time)) => *time < jiff::Timestamp::now(),
            Some(EndAt::Dataset(_)) => matches!(source.start, StartAt::Time(_)),
            None => false,
        };
        let mut logs = self.source.logs();
        match is_past
            && self.pinned.is_none()
            && logs.all(|(_, _, log)| log.job_end() <= log.start_at.unwrap_or(log.earliest))
        {
            true => Err(refused(
                "no record lies between `source.start` and `source.end`",
                format!(
                    "correct them; they apply to record timestamps, not to event times{}",
                    self.warning_of_end_time()
                        .map(|warning| format!("; {warning}"))
                        .unwrap_or_default()
                ),
            )),
            false => Ok(()),
        }
    }

    /// Tells a first run that a time in `source.end` does not select records one by one, and what does.
    fn warning_of_end_time(&self) -> Option<String> {
        let source = &self.job.source;
        let (None, Some(EndAt::Time(end))) = (self.pinned, &source.end) else {
            return None;
        };
        let from = match &source.start {
            StartAt::Time(start) => format!("from = \"{start}\", "),
            _ => String::new(),
        };
        Some(format!(
            "`source.end` cuts each partition at its first record at or after that time, so records that are out of order \
             may be missing or extra; to select by each record's time, replace it with \
             `records.filter = [{{ record_time = {{ {from}to = \"{end}\" }} }}]`, and filter the job that goes on from there too"
        ))
    }

    /// Samples the new run's ranges, or for a first run the whole logs. Each call fetches again, so that the memory does
    /// not grow with the partitions.
    async fn sample(&self, sampler: &mut sample::SampleVisitor<'_>) -> Result<(), Error> {
        let whole = self.source.logs().map(|(topic, partition, log)| {
            // A job that starts at the end of a log can only learn from older records.
            let start = log
                .start_at
                .filter(|start| (log.earliest..log.job_end()).contains(start));
            let end = Some(log.job_end())
                .filter(|end| *end > log.earliest)
                .unwrap_or(log.end);
            (&topic.topic, partition, start.unwrap_or(log.earliest)..end)
        });
        let stretches: Vec<SampleRange<'_>> = match self.pinned {
            Some(pinned) => pinned
                .partitions
                .iter()
                .map(|p| (&p.topic, p.partition, p.start..p.end))
                .collect(),
            None => whole.collect(),
        };
        let mut selected = |topic: &TopicName, record: &Record<'_>| {
            if self.sample_filter.takes(topic, record) {
                sampler(topic, record);
            }
        };
        match self.samples {
            SampleSource::Logs(client) => {
                Box::pin(sample::sample(client, self.job, stretches, &mut selected)).await?;

                // One call takes only one range of each partition.
                for missed in self.missed {
                    let range = (&missed.topic, missed.partition, missed.offsets.clone());
                    Box::pin(sample::sample(client, self.job, vec![range], &mut selected)).await?;
                }
                Ok(())
            }
            SampleSource::Stored(batches) => {
                for (topic, records) in batches {
                    records
                        .iter()
                        .flatten()
                        .for_each(|record| selected(topic, &record));
                }
                Ok(())
            }
        }
    }

    /// Samples; after the first run a failure only delays new columns, because the rest column keeps their fields.
    async fn try_to_sample(&self, sampler: &mut sample::SampleVisitor<'_>) -> Result<(), Error> {
        match self.sample(sampler).await {
            Err(error) if self.pinned.is_some() => {
                let error = crate::error::chain(&error);
                tracing::warn!(%error, "cannot sample for new fields; the rest column keeps them");
                Ok(())
            }
            sampled => sampled,
        }
    }
}

impl RowFormat {
    /// Returns columns of which none makes a record bad.
    fn guessed(format: ValueFormat, schema: TableSchema) -> Self {
        let guessed = schema
            .columns
            .iter()
            .map(|column| column.name.clone())
            .collect();
        Self {
            guessed,
            ..Self::exact(format, schema)
        }
    }

    const fn exact(format: ValueFormat, schema: TableSchema) -> Self {
        Self {
            format,
            schema,
            guessed: BTreeSet::new(),
            warnings: Vec::new(),
        }
    }
}
