//! Compares the ids of two registries by their topics.

use std::collections::{BTreeMap, BTreeSet};

use broker_client::Client;
use broker_client::protocol::TopicName;
use broker_schema::{Language, SchemaBundle};
use serde::Deserialize;

use super::Error;
use super::topic::{log_range, read_records};

/// The ids of a registry's default context, each with its schema and its subjects.
#[doc(hidden)]
#[derive(Debug, Default)]
pub struct RegisteredIds(BTreeMap<i64, (SchemaBundle, BTreeSet<String>)>);

#[derive(Deserialize)]
struct SchemaRecord {
    subject: String,
    id: i64,
    schema: String,
    #[serde(default, rename = "schemaType")]
    language: Language,
}

impl RegisteredIds {
    /// Reads a whole topic. Deleted versions count, because records may still have their ids.
    ///
    /// # Errors
    /// The brokers fail, or a batch is damaged.
    pub async fn read(client: &Client, topic: &TopicName) -> Result<Self, Error> {
        let mut ids = Self::default();
        read_records(client, topic, log_range(client, topic).await?, |record| {
            if let Ok(found) =
                serde_json::from_slice::<SchemaRecord>(record.value.unwrap_or_default())
                && !found.subject.starts_with(":.")
            {
                let (schema, subjects) = ids.0.entry(found.id).or_default();
                (schema.language, schema.text) = (found.language, found.schema);
                subjects.insert(found.subject);
            }
        })
        .await?;
        Ok(ids)
    }

    /// Returns an id of one of these subjects by which the other registry would decode records differently.
    #[must_use]
    pub fn conflict<'a>(
        &'a self,
        other: &Self,
        wanted: &'a BTreeSet<String>,
    ) -> Option<(i64, &'a String)> {
        self.0.iter().find_map(|(id, (own, subjects))| {
            let (subject, (theirs, _)) = subjects.intersection(wanted).next().zip(other.0.get(id))?;
            let is_same = own == theirs || matches!((own.parse(), theirs.parse()), (Ok(own), Ok(theirs)) if own.decodes_like(&theirs));
            (!is_same).then_some((*id, subject))
        })
    }
}
