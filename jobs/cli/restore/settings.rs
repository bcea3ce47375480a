//! Gives a restored topic its recorded settings, except for those that would do harm in its new cluster.

use std::collections::BTreeMap;

use broker_client::protocol::ids::TopicName;
use broker_client::{
    BatchKind, Client, ErrorKind, FetchOptions, IsolationLevel, Retention, TopicSetting,
};
use broker_common::causes::in_full;
use loader_pipeline::now_ms;
use serde::Serialize;

use crate::failure::Failure;

/// A recorded setting that the topic has not got.
#[derive(Debug, Serialize)]
pub(super) struct OmittedSetting {
    pub(super) name: String,
    pub(super) value: String,
    pub(super) reason: String,
    /// True if the cluster would take it, so that the operator may set it.
    pub(super) held_back: bool,
}

/// Sets the topic's `own` settings, and the `inherited` ones in which this cluster's defaults differ. It unsets the other
/// `temporary` settings, which have served the restore.
pub(super) async fn apply(
    client: &Client,
    topic: &TopicName,
    own: BTreeMap<String, String>,
    inherited: BTreeMap<String, String>,
    temporary: &[&str],
) -> Result<Vec<OmittedSetting>, Failure> {
    let present = client.topic_settings(topic).await?;
    let is_known = |name: &str| present.iter().any(|setting| setting.name == name);

    // A temporary setting hides the default, and any other value that is set here is the operator's.
    let mut recorded = inherited;
    recorded.retain(|name, value| {
        let here = present.iter().find(|setting| setting.name == *name);
        temporary.contains(&name.as_str())
            || here.is_none_or(|here| !here.set && here.value.as_ref() != Some(value))
    });
    recorded.extend(own);
    let harms = find_harms(client, topic, &recorded).await?;

    let mut omitted = Vec::new();
    let mut omit = |name: &str, value: &str, reason: String, held_back| {
        omitted.push(OmittedSetting {
            name: name.to_owned(),
            value: value.to_owned(),
            reason,
            held_back,
        });
    };
    let unset = temporary
        .iter()
        .filter(|name| is_known(name) && !recorded.contains_key(**name));
    let mut changes = Vec::from_iter(unset.map(|name| (*name, None)));
    for (name, value) in &recorded {
        match harms.get(name.as_str()) {
            Some(harm) => omit(name, value, harm.clone(), true),
            None if !is_known(name) => omit(
                name,
                value,
                "the cluster has no such setting".to_owned(),
                false,
            ),
            None => changes.push((name.as_str(), Some(value.as_str()))),
        }
    }

    // A request is all or nothing, and one refused value must not keep out the others.
    if client.alter_topic_config(topic, &changes).await.is_err() {
        for (name, value) in changes {
            match client.alter_topic_config(topic, &[(name, value)]).await {
                Err(error)
                    if error.kind() != ErrorKind::Retriable
                        && error.code().is_some()
                        && !error.is_denied() =>
                {
                    omit(name, value.unwrap_or("its default"), in_full(&error), false);
                }
                changed => changed?,
            }
        }
    }
    Ok(omitted)
}

/// Returns the recorded settings that a complete topic still lacks, and that would still do harm.
pub(super) async fn held_back(
    client: &Client,
    topic: &TopicName,
    recorded: &BTreeMap<String, String>,
) -> Result<Vec<OmittedSetting>, Failure> {
    let present = client.topic_settings(topic).await?;
    let harms = find_harms(client, topic, recorded).await?.into_iter();
    let lacking = harms.filter_map(|(name, reason)| {
        let value = recorded.get(name)?;
        (TopicSetting::value_in(&present, name) != Some(value)).then(|| OmittedSetting {
            name: name.to_owned(),
            value: value.clone(),
            reason,
            held_back: true,
        })
    });
    Ok(lacking.collect())
}

/// Returns the harm of each setting that would delete restored records at once, or refuse producers.
async fn find_harms(
    client: &Client,
    topic: &TopicName,
    recorded: &BTreeMap<String, String>,
) -> Result<BTreeMap<&'static str, String>, Failure> {
    const DELETES: &str = "it would delete restored records at once";
    let settings = Vec::from_iter(recorded.iter().map(|(name, value)| TopicSetting {
        name: name.clone(),
        value: Some(value.clone()),
        set: true,
    }));
    let retention = Retention::of(&settings);
    let replicas = client.replicas_of(topic).await?;
    let mut harms = BTreeMap::new();

    if let Some(age_ms) = retention.ms {
        let partitions = Vec::from_iter(replicas.iter().map(|one| one.partition));
        if begins_before(client, topic, &partitions, now_ms().saturating_sub(age_ms)).await? {
            harms.insert("retention.ms", DELETES.to_owned());
        }
    }
    if let Some(limit) = retention.bytes {
        match client.partition_sizes(topic).await {
            Ok(sizes) if sizes.values().all(|bytes| *bytes <= limit.unsigned_abs()) => {}
            Ok(_) => drop(harms.insert("retention.bytes", DELETES.to_owned())),
            Err(error) => {
                let harm = format!(
                    "it might delete restored records, whose size is unknown: {}",
                    in_full(&error)
                );
                harms.insert("retention.bytes", harm);
            }
        }
    }

    let required = recorded
        .get("min.insync.replicas")
        .and_then(|text| text.parse().ok());
    let fewest = replicas.iter().map(|one| one.brokers.len()).min();
    if fewest.is_some() && required > fewest {
        let harm = "the topic has fewer replicas, and would refuse producers";
        harms.insert("min.insync.replicas", harm.to_owned());
    }
    Ok(harms)
}

/// Returns true if the first batch of a partition has a record from before this time.
async fn begins_before(
    client: &Client,
    topic: &TopicName,
    partitions: &[i32],
    time_ms: i64,
) -> broker_client::Result<bool> {
    let isolation = IsolationLevel::ReadUncommitted;
    for (partition, log) in client.log_ranges(topic, partitions, isolation).await? {
        let options = FetchOptions {
            isolation,
            prefetch_bytes: None,
        };
        let mut batches = client.fetch_range(topic.clone(), partition, log?, options);
        while let Some(fetched) = batches.next().await? {
            let header = fetched.batch.header();
            if fetched.kind == BatchKind::Data && header.records_count > 0 {
                if (0..time_ms).contains(&header.base_timestamp) {
                    return Ok(true);
                }
                break;
            }
        }
    }
    Ok(false)
}
