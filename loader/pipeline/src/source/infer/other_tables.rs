//! Looks for a private field in the other tables of a database.
//!
//! `[privacy]` applies to all tables, and most lack any given column. Only a name that none of them has is a mistake.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use broker_client::Client;
use broker_client::selection::Selection;
use tokio::sync::Mutex;

use super::{InferenceInput, SampleSource};
use crate::decode::RecordPart;
use crate::error::{Error, chain, config};
use crate::job::JobConfig;
use crate::job::placeholders::placeholder;
use crate::privacy::Privacy;
use crate::source::snapshot;

/// The time after which a field that no table had is looked for again.
const MAX_MISS_AGE: Duration = Duration::from_secs(60);

/// The result and the time of the search for each field, which the datasets of a job share.
#[derive(Debug, Default)]
pub(crate) struct FieldSearches(Mutex<BTreeMap<String, (bool, Instant)>>);

impl InferenceInput<'_> {
    pub(super) fn is_one_of_many_tables(&self) -> bool {
        self.job.records.has_envelope() && placeholder(self.job).is_some()
    }

    /// Returns true if the samples of any of the job's tables have the field.
    pub(super) async fn is_in_any_table(&self, field: &str) -> Result<bool, Error> {
        let SampleSource::Logs(client) = self.samples else {
            return Ok(false);
        };
        let own = FieldSearches::default();
        let mut searches = self.field_searches.unwrap_or(&own).0.lock().await;
        if let Some(&(is_found, at)) = searches.get(field)
            && (is_found || at.elapsed() < MAX_MISS_AGE)
        {
            return Ok(is_found);
        }

        let is_found = Box::pin(search(client, self.job, field)).await?;
        searches.insert(field.to_owned(), (is_found, Instant::now()));
        Ok(is_found)
    }
}

async fn search(client: &Client, job: &JobConfig, field: &str) -> Result<bool, Error> {
    let selection = Selection::new(&job.source.topics, &job.source.exclude)
        .map_err(|error| config(error.to_string()))?;
    let mut topics = client.topics(None).await?;
    topics.retain(|topic| selection.takes(topic));

    for topic in topics {
        let mut is_found = false;
        let sampled = async {
            let names = std::slice::from_ref(&topic.name);
            let source = snapshot::take(client, job, names, None, None).await?;
            let source = source.without_missing()?;
            let input = InferenceInput::of_new_dataset(client, job, &source)?;
            let mut add = |json: &str| is_found |= Privacy::selects(field, json);
            input
                .sample_as_json(&input.format_with(None), RecordPart::Value, &mut add)
                .await
        };
        // That table's own load reports its fault.
        if let Err(error) = sampled.await {
            tracing::debug!(topic = %topic.name, error = chain(&error), "cannot sample a table");
        }
        if is_found {
            return Ok(true);
        }
    }
    Ok(false)
}
