//! The rule by which a mirror names its copies.

use std::str::FromStr;

use broker_protocol::ids::{InvalidTopicName, TopicName};

use crate::selection::placeholder_value;

const TOPIC: &str = "{topic}";

/// A text that is no [`Rename`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "must be a name that contains {{topic}}, such as \"dc1.{{topic}}\", or two such names, as in \
     \"dc1.{{topic}} -> {{topic}}\""
)]
#[non_exhaustive]
pub struct InvalidRename;

/// A rule such as `dc1.{topic}`, or `dc1.{topic} -> {topic}` for the way back.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rename {
    from: String,
    to: String,
}

impl Rename {
    /// Returns the name of a topic's copy. A name that does not fit the left side stays as it is.
    ///
    /// # Errors
    /// The result is no valid name.
    pub fn apply(&self, topic: &TopicName) -> Result<TopicName, InvalidTopicName> {
        match placeholder_value(&self.from, TOPIC, topic.as_str()) {
            Some(value) => TopicName::new(self.to.replace(TOPIC, value)),
            None => Ok(topic.clone()),
        }
    }

    /// Returns the topic whose copy has this name, if the name fits the rule.
    #[must_use]
    pub fn revert(&self, copy: &TopicName) -> Option<TopicName> {
        let value = placeholder_value(&self.to, TOPIC, copy.as_str())?;
        TopicName::new(self.from.replace(TOPIC, value)).ok()
    }
}

impl FromStr for Rename {
    type Err = InvalidRename;

    fn from_str(text: &str) -> Result<Self, InvalidRename> {
        let (from, to) = text.split_once("->").unwrap_or((TOPIC, text));
        let [from, to] = [from, to].map(|side| side.trim().to_owned());
        let is_valid =
            |side: &str| side.contains(TOPIC) && TopicName::new(side.replace(TOPIC, "t")).is_ok();
        (is_valid(&from) && is_valid(&to))
            .then_some(Self { from, to })
            .ok_or(InvalidRename)
    }
}
