//! The source's connection settings on their way from a job into a plan, and back for a task that runs separately.
//!
//! Passwords are never serialized, so a plan holds only the places from which to read them.

use std::time::Duration;

use broker_client::ClientConfig;
use loader_dataset::plan::{Plan, PlannedSource};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::error::{Error, config, refused};
use crate::job::{JobConfig, MaskSecret};
use crate::privacy::MaskKey;
use crate::source::snapshot::SourceSnapshot;

/// Returns the settings that a plan stores.
pub(crate) fn planned_source(
    job: &JobConfig,
    snapshot: &SourceSnapshot,
) -> Result<PlannedSource, Error> {
    let source = &job.source;
    let mut planned = PlannedSource::default();
    planned.brokers.clone_from(&source.brokers);
    planned.tls = stored(source.tls.as_ref())?;
    planned.sasl = stored(source.sasl.as_ref())?;
    planned.registry = stored(source.registry.as_ref())?;
    planned.cluster_id.clone_from(&snapshot.cluster_id);
    planned.isolation = source.isolation;
    planned.max_batch_bytes = source.max_batch_bytes.as_u64();
    planned.request_timeout_ms = source.request_timeout.as_ms();
    planned.retry_deadline_ms = source.retry_deadline.as_ms();
    let renamed = snapshot
        .topics
        .iter()
        .filter(|topic| *topic.original_name() != topic.topic);
    planned.original_names = renamed
        .map(|topic| (topic.topic.to_string(), topic.original_name().to_string()))
        .collect();
    planned.writer_subjects = job.records.writer_subjects();

    Ok(planned)
}

/// Returns the settings of the client for a stored plan.
pub(crate) fn planned_client_config(plan: &Plan) -> Result<ClientConfig, Error> {
    let source = &plan.source;
    Ok(ClientConfig {
        bootstrap: source.brokers.clone(),
        tls: restored(source.tls.as_ref())?,
        sasl: restored(source.sasl.as_ref())?,
        client_id: format!("logferry-load-{}", plan.job),
        request_timeout: Duration::from_millis(source.request_timeout_ms.unsigned_abs()),
        retry_deadline: Duration::from_millis(source.retry_deadline_ms.unsigned_abs()),
        max_batch_bytes: usize::try_from(source.max_batch_bytes).unwrap_or(usize::MAX),
        ..ClientConfig::default()
    })
}

/// Reads the secret with which a plan masks values.
pub(crate) async fn mask_key(plan: &Plan) -> Result<Option<MaskKey>, Error> {
    MaskSecret::read(restored(plan.mask_secret.as_ref())?.as_ref()).await
}

pub(crate) fn stored(table: Option<&impl Serialize>) -> Result<Option<Value>, Error> {
    let value = table.map(serde_json::to_value).transpose();
    value.map_err(|error| {
        config(format!(
            "the job's settings cannot be stored in a plan: {error}"
        ))
    })
}

/// Parses one of a plan's tables of connection settings.
pub(crate) fn restored<T: DeserializeOwned>(table: Option<&Value>) -> Result<Option<T>, Error> {
    let parsed = table.map(T::deserialize).transpose();
    parsed.map_err(|error| {
        refused(
            format!("this build cannot read the plan's connection settings: {error}"),
            "run the tasks with the build that made the plan",
        )
    })
}
