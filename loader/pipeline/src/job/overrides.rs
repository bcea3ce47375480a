//! `[overrides]`: finds the settings of one dataset.

use std::borrow::Cow;
use std::collections::BTreeMap;

use broker_client::selection::{fits, placeholder_value};

use super::placeholders::placeholder;
use super::{JobConfig, SourceConfig};

impl JobConfig {
    /// Returns the name in the location of one of the job's datasets, if the job has a dataset for each topic.
    #[must_use]
    #[doc(hidden)]
    pub fn topic_in<'a>(&self, location: &'a str) -> Option<&'a str> {
        placeholder_value(&self.output.dataset, placeholder(self)?, location)
    }

    /// Returns the flag that selects a dataset in an advised command, after a space. A topic's name needs no quotes.
    #[must_use]
    #[doc(hidden)]
    pub fn topic_flag(&self, location: &str) -> String {
        let flag = self
            .topic_in(location)
            .map(|name| format!(" --topic {name}"));
        flag.unwrap_or_default()
    }

    /// Returns the job as the table for a topic's name changes it, or else that for the longest pattern that matches.
    pub(crate) fn override_for(&self, topic: &str) -> Option<&Self> {
        let matching = self
            .overrides
            .iter()
            .filter(|(pattern, _)| fits(pattern, topic));
        matching
            .max_by_key(|(pattern, _)| (*pattern == topic, pattern.len()))
            .map(|(_, own)| own)
    }

    /// Returns the settings for the dataset at a location.
    #[must_use]
    pub fn of_dataset(&self, location: &str) -> Cow<'_, Self> {
        let Some(own) = self
            .topic_in(location)
            .and_then(|topic| self.override_for(topic))
            .cloned()
        else {
            return Cow::Borrowed(self);
        };
        Cow::Owned(Self {
            source: SourceConfig {
                registry: own.source.registry,
                allow_holes: own.source.allow_holes,
                ..self.source.clone()
            },
            records: own.records,
            schema: own.schema,
            schema_omits_columns: own.schema_omits_columns,
            grouping: own.grouping,
            limits: own.limits,
            quarantine: own.quarantine,
            drift: own.drift,
            current: own.current,
            iceberg: self.iceberg.clone().map(|mut iceberg| {
                iceberg.table = own.iceberg.and_then(|own| own.table).or(iceberg.table);
                iceberg
            }),
            is_for_one_topic: own.is_for_one_topic,
            completeness: own.completeness,
            export: own.export,
            health: own.health,
            overrides: BTreeMap::new(),
            ..self.clone()
        })
    }
}
