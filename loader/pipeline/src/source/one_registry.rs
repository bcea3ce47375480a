//! Checks a job that decodes the topics of several clusters with one registry.
//!
//! An id of one registry usually stands for another schema in a second one, and may decode without an error.

use std::collections::BTreeSet;

use broker_client::Client;
use broker_client::protocol::TopicName;
use broker_registry::server::{self, DEFAULT_TOPIC, RegisteredIds};
use futures::future::BoxFuture;

use super::snapshot::SourceSnapshot;
use crate::error::{Error, refused};
use crate::job::JobConfig;

/// Refuses the job if copies of the registries' topics prove it wrong, and otherwise warns unless it is confirmed.
pub(crate) fn check_one_registry<'a>(
    client: &'a Client,
    job: &'a JobConfig,
    source: &'a SourceSnapshot,
) -> BoxFuture<'a, Result<(), Error>> {
    Box::pin(async move {
        let clusters = BTreeSet::from_iter(
            source
                .topics
                .iter()
                .map(|topic| source.original_cluster(topic)),
        );
        let registry = job.source.registry.as_ref().filter(|one| {
            clusters.len() > 1
                && one.origins.is_empty()
                && job.records.wire_format(Some(one)).uses_registry()
        });
        let Some(registry) = registry else {
            return Ok(());
        };
        let mut copies = Vec::new();
        for topic in client
            .topics(None)
            .await?
            .into_iter()
            .filter(|topic| topic.name.as_str().contains(DEFAULT_TOPIC))
        {
            match ids_of_copy(client, &topic.name, &clusters).await {
                Ok(ids) => copies.extend(ids.map(|ids| (topic.name, ids))),
                Err(server::Error::Brokers(error)) if error.is_denied() => {}
                Err(error) => {
                    tracing::warn!(topic = %topic.name, %error, "cannot compare the registries");
                }
            }
        }
        let subjects = subjects(job, source);
        for (one, ids) in &copies {
            if let Some((other, (id, subject))) = copies
                .iter()
                .find_map(|(other, others)| Some((other, ids.conflict(others, &subjects)?)))
            {
                return Err(refused(
                    format!(
                        "id {id} of subject {subject} in {one} is another schema in {other}, so one registry would give wrong values"
                    ),
                    "name each datacentre's registry in `source.registry.origins`; see `logferry docs avro`",
                ));
            }
        }
        if !registry.shared {
            tracing::warn!(
                "one registry decodes the topics of several clusters, which gives wrong values if each has its own; \
                 name them in the registry's `origins`, or confirm it with `shared = true`"
            );
        }
        Ok(())
    })
}

/// Reads a topic if it is the copy of a registry's topic in one of these clusters.
async fn ids_of_copy(
    client: &Client,
    topic: &TopicName,
    clusters: &BTreeSet<&String>,
) -> Result<Option<RegisteredIds>, server::Error> {
    match client.topic_origin(topic).await? {
        Some(origin)
            if origin.topic.as_str() == DEFAULT_TOPIC && clusters.contains(&origin.cluster_id) =>
        {
            RegisteredIds::read(client, topic).await.map(Some)
        }
        _ => Ok(None),
    }
}

/// Returns the subjects under which producers register the schemas of the job's topics.
fn subjects(job: &JobConfig, source: &SourceSnapshot) -> BTreeSet<String> {
    let mut patterns = job.records.writer_subjects();
    patterns.extend(["{topic}-key", "{topic}-value"].map(str::to_owned));
    let of_topics = source.topics.iter().flat_map(|topic| {
        patterns
            .iter()
            .map(|pattern| pattern.replace("{topic}", topic.original_name().as_str()))
    });
    of_topics.collect()
}
