//! Gives copies other names than their sources have.

use std::collections::HashMap;
use std::sync::Arc;

use broker_client::protocol::ErrorCode;
use broker_client::protocol::ids::{InvalidTopicName, TopicId, TopicName};
use broker_client::protocol::record::RecordBatch;
use broker_client::protocol::topic_settings::MIRROR_ORIGIN;
use broker_client::{Client, TopicOrigin, TopicSetting};
use broker_common::causes::in_full;
use broker_common::sync::Mutex;
use mirror::{Followed, GroupOffsets, SourceEnd, SourceTopic, Standing, Target, TargetError};

/// The rule that names a mirror's copies.
pub trait Naming: std::fmt::Debug + Send + Sync + 'static {
    /// Returns the name of a topic's copy.
    ///
    /// # Errors
    /// The result is no valid name.
    fn name_of_copy(&self, topic: &TopicName) -> Result<TopicName, InvalidTopicName>;

    /// Returns the topic whose copy would have this name. The default finds only names that stay as they are.
    fn name_at_source(&self, copy: &TopicName) -> Option<TopicName> {
        self.name_of_copy(copy).ok().filter(|name| name == copy)
    }
}

pub(crate) fn name_of_copy(
    naming: &dyn Naming,
    topic: &TopicName,
) -> Result<TopicName, TargetError> {
    naming.name_of_copy(topic).map_err(|error| {
        TargetError::Refused(format!(
            "the name of the copy is invalid: {error}; shorten `rename`, or exclude the topic"
        ))
    })
}

/// A logferry target whose copies are named by a rule. A copy whose name is not the one that producers use records its
/// origin in a setting. Batches pass untouched.
#[derive(Debug, Clone)]
pub struct Renaming<T> {
    target: T,
    source: Client,
    naming: Arc<dyn Naming>,
    /// The origin of each source topic, with the id that the topic had then.
    origins: Arc<Mutex<HashMap<TopicName, (TopicId, TopicOrigin)>>>,
}

impl<T: Target> Renaming<T> {
    /// Wraps the target of one mirror.
    pub fn new(target: T, source: &Client, naming: impl Naming) -> Self {
        Self {
            target,
            source: source.clone(),
            naming: Arc::new(naming),
            origins: Arc::default(),
        }
    }

    fn name(&self, topic: &TopicName) -> Result<TopicName, TargetError> {
        name_of_copy(&*self.naming, topic)
    }

    async fn origin(&self, topic: &SourceTopic) -> Result<TopicOrigin, TargetError> {
        let origins = || self.origins.lock();
        if let Some((_, known)) = origins()
            .get(&topic.name)
            .filter(|(id, _)| *id == topic.topic_id)
        {
            return Ok(known.clone());
        }
        let origin = match self.source.topic_origin(&topic.name).await {
            // A mirror without `sync_configs` needs no right on the settings.
            Err(error) if error.code() == Some(ErrorCode::TopicAuthorizationFailed) => None,
            found => found.map_err(|error| TargetError::Unavailable(in_full(&error)))?,
        };
        let origin = origin.unwrap_or_else(|| TopicOrigin::new(&topic.cluster_id, &topic.name));
        origins().insert(topic.name.clone(), (topic.topic_id, origin.clone()));
        Ok(origin)
    }
}

impl<T: Target> Target for Renaming<T> {
    const KEEPS_OFFSETS: bool = T::KEEPS_OFFSETS;

    type Partition = T::Partition;

    fn cluster_id(&self) -> String {
        self.target.cluster_id()
    }

    async fn follow(&self, mut topic: SourceTopic) -> Result<Followed<T::Partition>, TargetError> {
        let origin = self.origin(&topic).await?;
        topic.name = self.name(&topic.name)?;
        // A list replaces all of a copy's settings, so without `sync_configs` only a new copy gets one.
        if topic.name != origin.topic
            && (topic.settings.is_some() || self.target.id_of_copy(&topic.name).await?.is_none())
        {
            topic
                .settings
                .get_or_insert_default()
                .push((MIRROR_ORIGIN.to_owned(), origin.to_string()));
        }
        self.target.follow(topic).await
    }

    async fn look(&self, at: &T::Partition) -> Result<Standing, TargetError> {
        self.target.look(at).await
    }

    async fn append(
        &self,
        to: &T::Partition,
        batches: Vec<RecordBatch>,
    ) -> Result<i64, TargetError> {
        self.target.append(to, batches).await
    }

    async fn begin_at(&self, to: &T::Partition, offset: i64) -> Result<(), TargetError> {
        self.target.begin_at(to, offset).await
    }

    async fn accepts_gaps(&self, topic: &TopicName) -> Result<bool, TargetError> {
        self.target.accepts_gaps(&self.name(topic)?).await
    }

    async fn has_own_epochs(&self, topic: &TopicName) -> Result<bool, TargetError> {
        self.target.has_own_epochs(&self.name(topic)?).await
    }

    async fn checksum_at(
        &self,
        topic: &TopicName,
        partition: i32,
        offset: i64,
    ) -> Result<Option<u32>, TargetError> {
        self.target
            .checksum_at(&self.name(topic)?, partition, offset)
            .await
    }

    async fn batch_at(
        &self,
        topic: &TopicName,
        partition: i32,
        offset: i64,
    ) -> Result<Option<RecordBatch>, TargetError> {
        self.target
            .batch_at(&self.name(topic)?, partition, offset)
            .await
    }

    fn read_copy(&self, topic: &TopicName, partition: i32) -> mirror::CopyBatches {
        match self.name(topic) {
            Ok(name) => self.target.read_copy(&name, partition),
            Err(error) => Box::pin(futures::stream::iter([Err(error)])),
        }
    }

    async fn settings_of_copy(
        &self,
        topic: &TopicName,
    ) -> Result<Option<Vec<TopicSetting>>, TargetError> {
        self.target.settings_of_copy(&self.name(topic)?).await
    }

    async fn possible_copies(&self) -> Result<Vec<(TopicName, usize)>, TargetError> {
        let copies = self.target.possible_copies().await?.into_iter();
        let renamed = copies.filter_map(|(copy, partitions)| {
            Some((self.naming.name_at_source(&copy)?, partitions))
        });
        Ok(renamed.collect())
    }

    async fn id_of_copy(&self, topic: &TopicName) -> Result<Option<TopicId>, TargetError> {
        self.target.id_of_copy(&self.name(topic)?).await
    }

    async fn note_source_ends(
        &self,
        topic: &TopicName,
        ends: &[(i32, SourceEnd)],
    ) -> Result<(), TargetError> {
        self.target.note_source_ends(&self.name(topic)?, ends).await
    }

    fn is_fenced(&self) -> bool {
        self.target.is_fenced()
    }

    async fn advance_group(
        &self,
        group: &str,
        offsets: &GroupOffsets,
    ) -> Result<bool, TargetError> {
        self.move_group(group, offsets, &[]).await
    }

    async fn move_group(
        &self,
        group: &str,
        offsets: &GroupOffsets,
        own_metadata: &[String],
    ) -> Result<bool, TargetError> {
        let renamed = offsets.iter().filter_map(|((topic, partition), offset)| {
            Some(((self.name(topic).ok()?, *partition), offset.clone()))
        });
        let renamed: GroupOffsets = renamed.collect();
        self.target.move_group(group, &renamed, own_metadata).await
    }

    async fn advance_log_start(&self, to: &T::Partition, offset: i64) -> Result<(), TargetError> {
        self.target.advance_log_start(to, offset).await
    }
}
