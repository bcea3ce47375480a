//! Checks the brokers, the retention of the topics, the schema registry, and the events of a connector.

use std::time::Duration;

use broker_avro::framing::SchemaId;
use broker_client::description::TopicDescription;
use broker_client::protocol::ids::TopicName;
use broker_client::protocol::topic_settings::MIRROR;
use broker_client::{Client, Retention, TopicSetting};
use broker_registry::client::{RegistryClient, Timeouts};
use loader_pipeline::job::JobConfig;
use loader_pipeline::now_ms;
use loader_pipeline::quantity::Period;
use loader_pipeline::run::load::Load;
use loader_pipeline::run::session::Session;
use loader_pipeline::run::targets::Target;
use loader_pipeline::source::infer::connector_warnings;

use super::{CheckResult, Findings};
use crate::failure::Failure;
use crate::text::counted;

/// The outage that a topic's retention should cover beyond the interval between loads.
const OUTAGE: Period = Period::days(1);

const OLDER_PROTOCOL: &str = "its protocol has no topic ids or leader epochs, so a load notices a recreated or truncated topic only by its offsets and last records";

pub(super) async fn brokers(session: &Session) -> Result<CheckResult, Failure> {
    let client = session.client().await?;
    let cluster = client.cluster().await?;
    let id = cluster.cluster_id.unwrap_or_default();
    let text = format!(
        "cluster {id} has {}",
        counted(cluster.brokers.len(), "broker")
    );
    Ok(match client.has_protocol_of_kafka_2().await? {
        true => CheckResult::Fine(text),
        false => CheckResult::Doubtful(format!("{text}; {OLDER_PROTOCOL}")),
    })
}

pub(super) async fn registry(job: &JobConfig) -> Result<CheckResult, Failure> {
    let timeouts = Timeouts {
        request: job.source.request_timeout.as_duration(),
        retries: Duration::ZERO,
    };
    let mut result = CheckResult::Unused;
    let Some(all) = &job.source.registry else {
        return Ok(result);
    };
    for config in all.origins.values().chain([all]) {
        if config.url.is_some() {
            // An unknown id is an answer too.
            drop(
                RegistryClient::new(config.clone(), timeouts)
                    .fetch_bundle(SchemaId::Number(1), &[])
                    .await?,
            );
            result = CheckResult::Fine("the registry responds".to_owned());
        }
    }
    Ok(result)
}

pub(super) async fn backup(session: &Session, targets: &[Target]) -> Result<CheckResult, Failure> {
    if session.job().backup.is_none() {
        return Ok(CheckResult::Unused);
    }
    let mut omitted = None;
    for target in targets {
        let load = Load::new(session.job(), target, now_ms());
        omitted = load.check_backup(session).await?.omitted_share_groups();
    }
    let fine = "the topics' settings and the groups' offsets can be read";
    Ok(omitted.map_or_else(|| CheckResult::Fine(fine.to_owned()), CheckResult::Doubtful))
}

/// Reports the signs that change events lack something that their database has.
pub(super) async fn connector(session: &Session, targets: &[Target], findings: &mut Findings<'_>) {
    let Ok(client) = session.client().await else {
        return;
    };
    let topics = Vec::from_iter(targets.iter().flat_map(|target| target.topics.clone()));
    for warning in connector_warnings(&client, session.job(), &topics).await {
        findings.add("connector", Ok(CheckResult::Doubtful(warning)));
    }
}

/// Reports each topic whose records may expire before they are loaded, and the others in one line.
pub(super) async fn retention(
    session: &Session,
    targets: &[Target],
    every: Period,
    findings: &mut Findings<'_>,
) {
    let Ok(client) = session.client().await else {
        return;
    };
    let is_backup = session.job().backup.is_some();
    let mut fine = 0_usize;
    for topic in targets.iter().flat_map(|target| &target.topics) {
        match doubt(&client, topic, every, is_backup).await.transpose() {
            None => fine += 1,
            Some(found) => drop(findings.add("retention", found.map(CheckResult::Doubtful))),
        }
    }
    if fine > 0 {
        let text = format!(
            "the retention of {} is long enough for a load every {every} and an outage of {OUTAGE}",
            counted(fine, "topic")
        );
        findings.add("retention", Ok(CheckResult::Fine(text)));
    }
}

async fn doubt(
    client: &Client,
    topic: &TopicName,
    every: Period,
    is_backup: bool,
) -> Result<Option<String>, Failure> {
    let settings = match client.topic_settings(topic).await {
        Ok(settings) => settings,
        Err(error) => {
            return Ok(Some(format!(
                "the retention of {topic} is unknown: {error}"
            )));
        }
    };
    let retention = Retention::of(&settings);
    let is_copy = settings
        .iter()
        .any(|setting| setting.name == MIRROR && setting.value.is_some());
    let has_own = settings
        .iter()
        .any(|setting| setting.name == "retention.ms" && setting.set);
    let raise = if is_copy {
        "give the copy a longer `retention` in its [[mirror]]"
    } else {
        "raise the topic's retention.ms"
    };
    match (retention.ms.map(Period::from_ms), retention.bytes) {
        (Some(kept), _) if kept <= every => Err(Failure::usage(format!(
            "{topic} keeps records for {kept}, but loads run every {every}"
        ))
        .try_this(format!(
            "{raise}, or load more often and say so with --every"
        ))),
        (Some(kept), _) if kept.as_ms() - every.as_ms() < OUTAGE.as_ms() => {
            let spare = Period::from_ms(kept.as_ms() - every.as_ms());
            Ok(Some(format!(
                "{topic} keeps records for {kept}, so an outage of more than {spare} loses some"
            )))
        }
        (_, Some(bytes)) => Ok(Some(format!(
            "{topic} keeps only {bytes} bytes per partition, however young they are"
        ))),
        _ if is_copy && !has_own => Ok(Some(format!(
            "{topic} is a copy, whose mirror may delete records as early as its source does; set `retention` in [[mirror]]"
        ))),
        _ if is_backup => Ok(doubt_of_tombstones(topic, &settings, every)),
        _ => Ok(None),
    }
}

/// Warns unless a tombstone outlasts one failed load of a backup.
fn doubt_of_tombstones(
    topic: &TopicName,
    settings: &[TopicSetting],
    every: Period,
) -> Option<String> {
    let kept_ms = TopicDescription::new(topic, settings).tombstone_retention_ms()?;
    (kept_ms < every.as_ms().saturating_mul(2)).then(|| {
        format!(
            "{topic} keeps tombstones for {}, so loads every {every} may miss deletes and must then compare all keys; \
             load more often, or raise its delete.retention.ms",
            Period::from_ms(kept_ms)
        )
    })
}
