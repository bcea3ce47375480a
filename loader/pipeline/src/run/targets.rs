//! Finds the datasets of a job and their topics.
//!
//! Names need no lookup. A load matches patterns against the source; commands that only read datasets match them
//! against the store, so they need no broker and also find the datasets of deleted topics.

use std::collections::BTreeSet;

use broker_client::protocol::ids::TopicName;
use broker_client::selection::{Selection, fits, is_pattern};
use futures::future::BoxFuture;

use crate::error::Error;
use crate::job::JobConfig;
use crate::run::load::config;
use crate::run::session::Session;

/// Stands for the topic's name in `output.dataset` and `hive.table`.
pub const TOPIC: &str = "{topic}";

/// One dataset of a job.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Target {
    /// Its location, with `{topic}` substituted.
    pub location: String,
    /// Its topics.
    pub topics: Vec<TopicName>,
}

impl Target {
    /// Returns true if the dataset exists only because a pattern matched its topic.
    #[must_use]
    pub fn is_from_pattern(&self, job: &JobConfig) -> bool {
        is_matched(job, &self.topics)
    }
}

pub(crate) fn is_matched(job: &JobConfig, topics: &[TopicName]) -> bool {
    let is_named = |topic: &TopicName| job.source.topics.iter().any(|name| name == topic.as_str());
    job.source.has_patterns() && job.output.dataset.contains(TOPIC) && !topics.iter().any(is_named)
}

/// The datasets that a load fills.
#[derive(Debug, Clone)]
pub struct Targets {
    /// The datasets: those of named topics in the job's order, then the others by name.
    pub found: Vec<Target>,
    /// The patterns that select no topic.
    pub unmatched: Vec<String>,
}

/// Matches the job's patterns against the topics of the source.
///
/// # Errors
/// [`Error::Config`] for an invalid name; [`Error::Source`].
pub fn at_source(session: &Session) -> BoxFuture<'_, Result<Targets, Error>> {
    Box::pin(async move {
        let (job, mut matched) = (session.job(), BTreeSet::new());
        let selection = selection(job)?;
        if job.source.has_patterns() {
            let all = session.client().await?.topics(None).await?;
            matched.extend(
                all.into_iter()
                    .filter(|topic| selection.takes(topic))
                    .map(|topic| topic.name),
            );
        }
        let is_unmatched = |text: &&String| {
            is_pattern(text) && !matched.iter().any(|topic| fits(text, topic.as_str()))
        };
        let unmatched = job
            .source
            .topics
            .iter()
            .filter(is_unmatched)
            .cloned()
            .collect();
        let mut found = targets(job, &selection, matched)?;
        found.retain(|target| !target.topics.is_empty());
        Ok(Targets { found, unmatched })
    })
}

/// Matches the job's patterns against the datasets in the store. A dataset that all topics share is returned with
/// the named topics only.
///
/// # Errors
/// [`Error::Config`] for an invalid name; any store error.
pub fn in_store(session: &Session) -> BoxFuture<'_, Result<Vec<Target>, Error>> {
    Box::pin(async move {
        let job = session.job();
        let selection = selection(job)?;
        let mut matched = BTreeSet::new();
        for topic in candidates(session).await? {
            if selection.takes_name(&topic) && has_dataset(session, &topic).await?.unwrap_or(true) {
                matched.insert(topic);
            }
        }
        targets(job, &selection, matched)
    })
}

/// Returns true if a pattern's topic already has its dataset. The job's path is then known to be right, so a load
/// may create the datasets of new topics without `--create`.
///
/// # Errors
/// Any store error.
pub fn has_begun(session: &Session) -> BoxFuture<'_, Result<bool, Error>> {
    Box::pin(async move {
        let selection = selection(session.job())?;
        let candidates = match candidates(session).await {
            Err(Error::Store(loader_store::Error::PermissionDenied { .. })) => Vec::new(),
            listed => listed?,
        };
        for topic in candidates {
            if selection.takes_name(&topic) && has_dataset(session, &topic).await? == Some(true) {
                return Ok(true);
            }
        }
        Ok(false)
    })
}

fn selection(job: &JobConfig) -> Result<Selection, Error> {
    for name in job.source.topics.iter().filter(|text| !is_pattern(text)) {
        TopicName::new(name.clone())
            .map_err(|error| config(format!("`source.topics`: {error}")))?;
    }
    Selection::new(&job.source.topics, &job.source.exclude)
        .map_err(|error| config(error.to_string()))
}

fn targets(
    job: &JobConfig,
    selection: &Selection,
    mut matched: BTreeSet<TopicName>,
) -> Result<Vec<Target>, Error> {
    let named = job
        .source
        .topics
        .iter()
        .filter_map(|name| name.parse().ok());
    let mut topics: Vec<TopicName> = named.filter(|topic| !selection.excludes(topic)).collect();
    if topics.is_empty() && !job.source.has_patterns() {
        return Err(config(
            "`source.exclude` leaves none of `source.topics`".to_owned(),
        ));
    }
    for topic in &topics {
        matched.remove(topic);
    }
    topics.extend(matched);
    if !job.output.dataset.contains(TOPIC) {
        return Ok(vec![Target {
            location: job.output.dataset.clone(),
            topics,
        }]);
    }
    let own = |topic| Target {
        location: location(job, &topic),
        topics: vec![topic],
    };
    Ok(topics.into_iter().map(own).collect())
}

/// Returns the location of a topic's dataset.
#[must_use]
pub fn location(job: &JobConfig, topic: &TopicName) -> String {
    job.output.dataset.replace(TOPIC, topic.as_str())
}

/// Lists the directory above the first `{topic}` of the path, and returns the topics that its entries may stand for.
async fn candidates(session: &Session) -> Result<Vec<TopicName>, Error> {
    let job = session.job();
    let Some((before, _)) = job
        .output
        .dataset
        .split_once(TOPIC)
        .filter(|_| job.source.has_patterns())
    else {
        return Ok(Vec::new());
    };
    let (parent, rest) = job
        .output
        .dataset
        .split_at(before.rfind('/').map_or(0, |slash| slash + 1));
    let template = rest.split('/').next().unwrap_or(rest);
    let (store, parent) = session
        .stores()
        .open(if parent.is_empty() { "." } else { parent })
        .await?;
    let entries = match store.list(&parent).await {
        Err(loader_store::Error::NotFound { .. }) => Vec::new(),
        listed => listed?,
    };
    Ok(entries
        .iter()
        .filter_map(|entry| topic_in(template, entry.name()))
        .collect())
}

/// Returns the topic with which `template` becomes `name`.
fn topic_in(template: &str, name: &str) -> Option<TopicName> {
    let fixed = template.replace(TOPIC, "").len();
    let length = name
        .len()
        .checked_sub(fixed)?
        .checked_div(template.matches(TOPIC).count())?;
    let topic = name.get(template.find(TOPIC)?..)?.get(..length)?;
    (template.replace(TOPIC, topic) == name).then(|| topic.parse().ok())?
}

/// Looks for the topic's dataset. Returns `None` if this user may not look.
async fn has_dataset(session: &Session, topic: &TopicName) -> Result<Option<bool>, Error> {
    let Ok(place) = session.locate(&location(session.job(), topic)).await else {
        return Ok(Some(false));
    };
    match place.store.stat(&place.layout.dataset()).await {
        Err(loader_store::Error::PermissionDenied { .. }) => Ok(None),
        found => Ok(Some(found?.is_some())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_name_gives_its_topic_back() {
        for (template, name, topic) in [
            ("{topic}", "web.clicks", Some("web.clicks")),
            ("raw_{topic}.d", "raw_a.d.d", Some("a.d")),
            ("{topic}-{topic}", "a-b-a-b", Some("a-b")),
            ("{topic}-{topic}", "a-b", None),
            ("raw_{topic}", "raw_", None),
            ("raw_{topic}", "old_a", None),
            ("{topic}", "größe", None),
        ] {
            assert_eq!(
                topic_in(template, name).as_ref().map(TopicName::as_str),
                topic,
                "{template} {name}"
            );
        }
    }
}
