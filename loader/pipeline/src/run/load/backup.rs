//! Records the state of a dataset's topics, after a load of a job with `[backup]`.

use broker_client::description::TopicDescription;
use broker_client::protocol::record::Compression;
use broker_client::selection::fits;
use broker_client::{Client, TopicMetadata, TopicSetting};
use futures::future::BoxFuture;
use loader_dataset::topic_states::{TopicState, TopicStates};

use super::Load;
use crate::error::{Error, chain, refused};
use crate::joined;
use crate::run::session::Session;
use crate::source::topic_state::{ClusterGroups, describe, sample_codec};

const REMEDY: &str = "if a partition has no leader, see `logferry cluster status`; if a right is missing, grant DescribeConfigs on the topics and Describe on the groups, or name fewer in `backup.groups`";
/// The time for which a backup keeps a group that the cluster has lost or deleted: Kafka's default retention of offsets.
const MISSING_GROUP_RETENTION_MS: i64 = 7 * 24 * 3_600_000;

#[doc(hidden)]
impl Load {
    /// Replaces the recorded state. Only a successful load may precede it: after a disaster, the brokers' address may lead to
    /// an empty cluster. Unless the load `has_new_records`, a known codec stays.
    pub fn record_topic_states<'a>(
        &'a self,
        session: &'a Session,
        has_new_records: bool,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let record = async {
                let place = session.locate(&self.location).await?;
                let earlier = match TopicStates::read(&place).await {
                    Err(loader_dataset::Error::Damaged { .. }) => None,
                    read => read?,
                };
                let earlier = earlier.unwrap_or_default();
                let states = self
                    .read_topic_states(session, &earlier, has_new_records)
                    .await?;
                states.write(&place).await?;
                if let Some(omission) = states
                    .omitted_share_groups()
                    .filter(|_| states.share_groups != earlier.share_groups)
                {
                    tracing::warn!(dataset = self.location, "{omission}");
                }
                require_whole(&states)
            };
            let recorded = self.stop.run_until_cancelled(Box::pin(record)).await;
            recorded.unwrap_or(Ok(())).map_err(|error| {
                error.after_commit(
                    "the backup's settings or groups are not up to date",
                    "the records are safe, and the next load tries again",
                )
            })
        })
    }

    /// Reads all that a backup records, and writes nothing.
    pub fn check_backup<'a>(
        &'a self,
        session: &'a Session,
    ) -> BoxFuture<'a, Result<TopicStates, Error>> {
        Box::pin(async move {
            let states = self
                .read_topic_states(session, &TopicStates::default(), false)
                .await?;
            require_whole(&states).map(|()| states)
        })
    }

    async fn read_topic_states(
        &self,
        session: &Session,
        earlier: &TopicStates,
        has_new_records: bool,
    ) -> Result<TopicStates, Error> {
        let client = session.client().await?;
        let groups = session.groups(&client).await;
        let mut states = TopicStates {
            recorded_at_ms: self.now_ms,
            topics: earlier.topics.clone(),
            omissions: Vec::from_iter(groups.omission.clone()),
            share_groups: groups.share_groups.clone(),
        };

        for topic in client.topics(Some(&self.topics)).await? {
            if let Some(code) = topic.error {
                states
                    .omissions
                    .push(format!("cannot describe {}: {code}", topic.name));
                continue;
            }
            let known = earlier
                .of(&topic.name)
                .filter(|known| known.topic_id == topic.topic_id);
            let unknown = || TopicState::new(topic.name.clone(), topic.topic_id);
            let mut state = known.cloned().unwrap_or_else(unknown);

            match client.topic_settings(&topic.name).await {
                // Such a topic does not have its settings and groups yet.
                Ok(settings) if TopicSetting::is_being_restored(&settings) => continue,
                Ok(settings) => describe(&mut state, &settings),
                Err(error) => states.omissions.push(format!(
                    "cannot read the settings of {}: {}",
                    topic.name,
                    chain(&error)
                )),
            }
            state.partitions = topic.partitions.len();
            state.groups.retain(|name, _| self.backs_up_group(name));
            update_groups(&mut state, &groups, self.now_ms);
            if has_new_records || state.codec.is_none() {
                update_codec(&mut state, &client, &topic).await;
            }

            states.topics.retain(|known| known.name != topic.name);
            states.topics.push(state);
        }
        Ok(states)
    }

    pub(super) async fn backs_up_only_purged_topics(&self, client: &Client) -> Result<bool, Error> {
        if self.job.backup.is_none() {
            return Ok(false);
        }
        // The plan reports a topic whose settings cannot be read.
        let described = client.settings_of_topics(&self.topics).await?;
        Ok(self.topics.iter().all(|topic| {
            matches!(described.get(topic), Some(Ok(settings)) if TopicDescription::new(topic, settings).is_purged())
        }))
    }

    fn backs_up_group(&self, name: &str) -> bool {
        let mut patterns = self.job.backup.iter().flat_map(|backup| &backup.groups);
        patterns.any(|pattern| fits(pattern, name))
    }
}

fn require_whole(states: &TopicStates) -> Result<(), Error> {
    match states.omissions.is_empty() {
        true => Ok(()),
        false => Err(refused(joined(&states.omissions, "; "), REMEDY)),
    }
}

/// A missing group keeps its earlier offsets, from which it would reread records but miss none. They expire after a week,
/// counted by the loads that could list all groups.
fn update_groups(state: &mut TopicState, groups: &ClusterGroups, now_ms: i64) {
    let found = groups.offsets.get(&state.name).cloned().unwrap_or_default();
    let missing_since_ms = &mut state.missing_since_ms;
    if groups.omission.is_none() {
        state.groups.retain(|name, _| {
            let since_ms = *missing_since_ms.entry(name.clone()).or_insert(now_ms);
            now_ms.saturating_sub(since_ms) < MISSING_GROUP_RETENTION_MS
        });
    }
    missing_since_ms.retain(|name, _| state.groups.contains_key(name) && !found.contains_key(name));
    state.groups.extend(found);
}

/// A topic that once had compressed batches keeps a codec, because the backup still has their records.
async fn update_codec(state: &mut TopicState, client: &Client, topic: &TopicMetadata) {
    match sample_codec(client, topic).await {
        Ok(None | Some(Compression::None)) if state.codec.is_some() => {}
        Ok(codec) => state.codec = codec,
        Err(error) => tracing::debug!(topic = %topic.name, %error, "cannot sample the codec"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_expires_when_it_has_been_missing_for_a_week() {
        let mut state = TopicState::new("views".parse().unwrap(), None);
        let present = ClusterGroups {
            offsets: [(state.name.clone(), [("a".to_owned(), [].into())].into())].into(),
            ..ClusterGroups::default()
        };
        let missing = ClusterGroups::default();
        let hidden = ClusterGroups {
            omission: Some("denied".to_owned()),
            ..ClusterGroups::default()
        };

        for (day, groups, is_kept) in [
            (0, &present, true),
            (1, &missing, true),
            (2, &present, true),
            (3, &hidden, true),
            (20, &missing, true),
            (26, &missing, true),
            (27, &missing, false),
        ] {
            update_groups(&mut state, groups, day * 24 * 3_600_000);
            assert_eq!(state.groups.contains_key("a"), is_kept, "day {day}");
        }
        assert!(state.missing_since_ms.is_empty());
    }
}
