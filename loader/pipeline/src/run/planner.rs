//! Planning: turns the newest manifest and a snapshot of the source into fixed ranges and tasks.
//!
//! [`plan`] is a pure function. Its result fixes everything the output depends on: ranges, tasks, schema,
//! grouping, policies and the plan time. Nothing is decided later.

mod positions;
pub(crate) mod resumption;
mod tasks;
#[cfg(test)]
mod tests;

use loader_dataset::envelope;
use loader_dataset::manifest::{FileFormat, Manifest, OriginalTopic};
use loader_dataset::plan::{Plan, PlannedPartition};
use loader_dataset::skip::Skip;

use crate::columns::TableSchema;
use crate::error::{Error, refused};
use crate::job::{BadTimePolicy, IcebergConfig, JobConfig, PrivacyConfig};
use crate::run::completeness;
use crate::source::connection::{planned_source, stored};
use crate::source::snapshot::SourceSnapshot;

/// The inputs of [`plan`].
#[derive(Debug)]
pub(crate) struct PlanRequest<'a> {
    pub(crate) job: &'a JobConfig,
    /// Columns of the output.
    pub(crate) schema: &'a TableSchema,
    /// The newest run's manifest.
    pub(crate) newest: Option<&'a Manifest>,
    pub(crate) source: &'a SourceSnapshot,
    /// True if gaps are accepted (`--accept-gap`).
    pub(crate) accept_gap: bool,
    /// Plan time, milliseconds since the epoch.
    pub(crate) now_ms: i64,
}

/// Plans one run.
///
/// # Errors
/// [`Error::OffsetsGone`] lists every partition that cannot continue (I6), unless gaps are accepted;
/// [`Error::UnknownTopics`] for topics unknown to both source and dataset; [`Error::Config`] for a dataset
/// that was loaded from another cluster.
pub(crate) fn plan(request: &PlanRequest<'_>) -> Result<Plan, Error> {
    let job = request.job;
    let positions = positions::decide(request)?;
    let bytes_per_offset = tasks::BytesPerOffset::new(request.source);
    let tasks = tasks::cut(
        &positions.partitions,
        job.limits.task_bytes.as_u64(),
        &bytes_per_offset,
    );
    let claims = completeness::claim(
        request,
        &positions.partitions,
        positions.left_out.is_empty(),
    );
    let mut plan = settings(job, request.source, request.now_ms)?;
    plan.base = request.newest.map(Manifest::run_ref);
    plan.fingerprint = fingerprint(job)?;
    plan.schema = request.schema.clone();
    plan.partitions = positions.partitions;
    plan.tasks = tasks;
    plan.accepted_gaps = positions.accepted_gaps;
    plan.left_out = positions.left_out;
    plan.complete_hours = claims.hours;
    plan.complete_before_ms = claims.complete_before_ms;
    Ok(plan)
}

/// Returns a plan with the job's settings, but without columns or work.
pub(crate) fn settings(
    job: &JobConfig,
    source: &SourceSnapshot,
    now_ms: i64,
) -> Result<Plan, Error> {
    let mut plan = Plan::new(&job.name, planned_source(job, source)?, now_ms);
    plan.grouping = job.grouping.clone();
    plan.key_format = job.records.decoded_key_format(job.source.registry.as_ref());
    plan.mask_secret = stored(
        job.privacy
            .as_ref()
            .and_then(PrivacyConfig::secret)
            .as_ref(),
    )?;
    plan.policy = job.record_policy();
    plan.parquet = job.output.parquet.clone();
    plan.avro_files = (job.output.format == FileFormat::Avro).then_some(job.output.avro);
    plan.limits.max_groups = job.limits.max_groups;
    plan.limits.max_rejected = job.limits.max_rejected;
    plan.limits.max_rejected_percent = job.limits.max_rejected_percent;
    plan.limits.max_untaken = job.limits.max_untaken.clone();
    plan.exported = job.export.is_some();
    plan.quarantine = job.quarantine;
    plan.drift = job.alerts_on_drift().then(|| job.drift_rules());
    plan.leniency = job.leniency();
    if job.quarantines() {
        (plan.policy, plan.limits.max_rejected_percent) = (job.rejecting_policy(), 100.0);
    }
    plan.keeps_bad_times = job.records.bad_times == Some(BadTimePolicy::Keep);
    for topic in &source.topics {
        plan.copies.extend(topic.origin.iter().map(|origin| {
            (
                topic.topic.to_string(),
                OriginalTopic::new(origin.cluster_id.clone(), origin.topic.clone()),
            )
        }));
    }
    Ok(plan)
}

/// Returns a checksum of the whole job file except the tables that do not affect the output. If it missed
/// a key that does, a resumed run could mix two kinds of files.
///
/// # Errors
/// Fails if the job cannot be serialized as JSON.
pub(crate) fn fingerprint(job: &JobConfig) -> Result<String, Error> {
    let shape = JobConfig {
        engine: crate::job::EngineConfig::default(),
        hadoop: loader_store::Login::default(),
        yarn: None,
        s3: None,
        hive: None,
        export: None,
        iceberg: job.table().map(IcebergConfig::identity),
        hooks: None,
        metrics: None,
        health: None,
        audit: None,
        backup: None,
        ..job.clone()
    };
    let text = serde_json::to_vec(&(shape, job.schema_omits_columns)).map_err(|source| {
        Error::Internal {
            what: "cannot serialize the job as JSON".to_owned(),
            source: Some(Box::new(source)),
        }
    })?;
    Ok(envelope::checksum(&text))
}

/// Returns the skips sorted, after checking that each is within its partition's range, so that a mistyped
/// offset cannot skip records by accident.
pub(crate) fn checked_skips(
    skips: &[Skip],
    partitions: &[PlannedPartition],
) -> Result<Vec<Skip>, Error> {
    for skip in skips {
        let range = partitions
            .iter()
            .find(|p| p.topic == skip.topic && p.partition == skip.partition);
        let loads = match range {
            Some(p) if p.start <= skip.start && skip.end <= p.end => continue,
            Some(p) if p.start < p.end => format!("offsets {}..{}", p.start, p.end),
            _ => "nothing".to_owned(),
        };
        return Err(refused(
            format!("cannot skip {skip}: this run loads {loads} of that partition"),
            "specify offsets that are not loaded yet; `--dry-run` prints the ranges",
        ));
    }
    let mut sorted = skips.to_vec();
    sorted.sort();
    Ok(sorted)
}
