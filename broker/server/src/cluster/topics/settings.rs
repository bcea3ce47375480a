//! The settings in effect for the topics, and a single broker's changes of them.

use std::sync::Arc;

use broker_protocol::TopicName;
use tracing::{info, warn};

use super::{Topic, Topics};
use crate::{
    cluster::{
        file_store::MirrorOf,
        topic_config::{Overrides, TopicConfig, TopicDefaults},
    },
    config::dynamic::DynamicSettings,
    error::change::ChangeError,
};

impl Topics {
    pub(crate) fn defaults(&self) -> TopicDefaults {
        TopicDefaults {
            config: Arc::clone(&self.config),
            dynamic: Arc::clone(&self.dynamic.read()),
        }
    }

    /// Returns the settings of a single broker's topic ready for use.
    pub(super) fn config_of(
        &self,
        name: &TopicName,
        overrides: &Overrides,
        mirror: Option<&MirrorOf>,
    ) -> TopicConfig {
        self.defaults()
            .for_topic(name.as_str(), mirror)
            .apply(overrides, 1)
    }

    /// Gives a single broker's topics the defaults among these settings. A member's topics get them with each view.
    pub(crate) fn adopt_settings(&self, settings: &Arc<DynamicSettings>) {
        let _changing = self.changing.lock();
        if *self.dynamic.read() == *settings {
            return;
        }
        *self.dynamic.write() = Arc::clone(settings);

        for old in self.all() {
            self.publish_configured(Topic {
                config: self.config_of(&old.name, &old.overrides, old.mirror.as_ref()),
                ..Topic::clone(&old)
            });
        }
    }

    /// Replaces a topic's settings with the result of `edit`. They are durable before they are visible, and
    /// apply to later appends. `validate_only` changes nothing. Blocks on the disk.
    ///
    /// # Errors
    /// The topic does not exist, `edit` fails, or the metadata write fails. Nothing has changed.
    pub(crate) fn configure(
        &self,
        name: &TopicName,
        validate_only: bool,
        edit: impl FnOnce(&Overrides) -> Result<Overrides, ChangeError>,
    ) -> Result<(), ChangeError> {
        let _changing = self.changing.lock();
        let old = self.get(name.as_str()).ok_or(ChangeError::Unknown)?;
        let overrides = edit(&old.overrides)?;
        if validate_only || overrides == old.overrides {
            return Ok(());
        }
        let topic = Topic {
            config: self.config_of(name, &overrides, old.mirror.as_ref()),
            overrides,
            ..Topic::clone(&old)
        };
        self.store()?.update_topic(&topic.name, &topic.record())?;
        info!(topic = %name, "settings changed");
        self.publish_configured(topic);
        Ok(())
    }

    pub(super) fn publish_configured(&self, topic: Topic) {
        let topic = self.publish(topic);
        for partition in topic.partitions.iter().flatten() {
            let set = partition.with_log(|log| {
                log.set_config(topic.config.log.clone());
                Ok(())
            });
            if let Err(error) = set {
                warn!(partition = %partition.id(), error = error.message(), "cannot apply the settings");
            }
        }
    }
}
