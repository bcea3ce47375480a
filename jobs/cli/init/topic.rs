//! The settings that one topic's records need.

use broker_client::Client;
use broker_client::protocol::TopicName;
use loader_job::Failure;
use loader_pipeline::columns::TableSchema;
use loader_pipeline::job::{BadTimePolicy, JobConfig, MisfitPolicy, RecordFormat, RecordsConfig};
use loader_pipeline::source::infer;
use loader_pipeline::tail::preview::Preview;

use super::policies::Policies;

pub(super) struct TopicSettings {
    pub(super) job: JobConfig,
    pub(super) schema: TableSchema,
    pub(super) policies: Policies,
    /// True if `[current]` finds no key in the samples.
    pub(super) lacks_keys: bool,
    /// Lines on the event time, and a few rows.
    pub(super) preview: Vec<String>,
}

impl TopicSettings {
    pub(super) fn follows_schema(&self) -> bool {
        self.job.current.iter().any(|current| current.follow_schema)
    }

    pub(super) async fn find(
        client: &Client,
        mut job: JobConfig,
        topic: &TopicName,
        stated: Option<RecordFormat>,
    ) -> Result<Self, Failure> {
        let topics = std::slice::from_ref(topic);
        // A detected text or raw format is not adopted. Inference as JSON then fails, and names the likely formats.
        let is_whole = |records: &RecordsConfig| {
            matches!(records.format, RecordFormat::Text | RecordFormat::Raw)
        };
        if let Some(detected) = infer::detect(client, &job, topics, stated).await?
            && (stated.is_some() || !is_whole(&detected))
        {
            job.records = detected;
        }
        if is_whole(&job.records) {
            job.drift = None;
        }
        let mut lacks_keys = false;
        if job.current.is_some() {
            let keys = infer::sample_keys(client, &job, topics).await?;
            lacks_keys = !keys.has_keys;
            let follows = job.drift.is_some()
                && job.records.has_envelope()
                && job.records.schema_file.is_none();
            // A table may gain a key later, which its converter then writes like its rows.
            job.records.key_format = keys
                .format
                .or_else(|| (follows && lacks_keys).then_some(job.records.format));
            job.current.get_or_insert_default().follow_schema =
                follows && job.records.key_format.is_some();
        }

        let found = infer::propose(client, &job, topics).await?;
        if let Some(reason) = &found.first_reason
            && found.bad_records + found.tombstones == found.records
        {
            let problem = format!(
                "none of the {} sampled records can be loaded; the first: {reason}",
                found.bad_records
            );
            return Err(Failure::usage(problem).try_this("the topic probably has another format, schema or framing; look at it with `logferry cat`, and correct --format, --schema or --registry"));
        }
        let policies = Policies::of(&found, &job, jiff::Timestamp::now().as_millisecond());

        job.grouping = policies.grouping.clone();
        job.records.types = found.types;
        job.records.batches = found.has_batches;
        job.records.bad_times = Some(BadTimePolicy::Keep);
        job.records.misfits = Some(MisfitPolicy::Rest);
        // The preview is a courtesy; a load reports whatever has kept it from reading.
        let mut preview = Preview::of_new_job(client, &job, topics)
            .await
            .unwrap_or_default()
            .rows;
        if policies.time_column.is_empty() && !policies.other_times.is_empty() {
            preview.push("no field is known to be the event time, so the record timestamp is; [grouping] offers the candidates".to_owned());
        }
        Ok(Self {
            job,
            schema: found.schema,
            policies,
            lacks_keys,
            preview,
        })
    }
}
