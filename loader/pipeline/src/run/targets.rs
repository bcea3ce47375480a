//! Finds the datasets of a job and their topics.
//!
//! Names need no lookup. A load matches patterns against the source; commands that only read datasets match them
//! against the store, so they need no broker and also find the datasets of deleted topics.

use std::collections::{BTreeMap, BTreeSet};

use broker_client::TopicOrigin;
use broker_client::manage::Listing;
use broker_client::protocol::ErrorCode;
use broker_client::protocol::ids::TopicName;
use broker_client::selection::{Selection, fits, is_pattern, placeholder_value};
use futures::future::BoxFuture;
use loader_dataset::commit::latest::latest_if_any;
use loader_store::ops::list_if_any;

use crate::error::{Error, config};
use crate::job::JobConfig;
use crate::job::placeholders::{ORIGINAL, TOPIC, placeholder};
use crate::run::session::Session;

/// The topics per request for their settings.
const TOPICS_PER_REQUEST: usize = 200;

/// One dataset of a job.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Target {
    /// Its location, with the placeholder substituted.
    pub location: String,
    /// Its topics.
    pub topics: Vec<TopicName>,
}

impl Target {
    /// Returns true if the dataset has only this topic, or is named after it.
    #[must_use]
    pub fn is_of_topic(&self, job: &JobConfig, topic: &str) -> bool {
        matches!(&self.topics[..], [only] if only.as_str() == topic)
            || job.topic_in(&self.location) == Some(topic)
    }

    /// Returns true if the dataset exists only because a pattern matched its topic.
    #[must_use]
    pub fn is_from_pattern(&self, job: &JobConfig) -> bool {
        is_matched(job, &self.topics)
    }
}

pub(crate) fn is_matched(job: &JobConfig, topics: &[TopicName]) -> bool {
    let is_named = |topic: &TopicName| job.source.topics.iter().any(|name| name == topic.as_str());
    job.source.has_patterns() && placeholder(job).is_some() && !topics.iter().any(is_named)
}

/// The datasets that a load fills.
#[derive(Debug, Clone)]
pub struct Targets {
    /// The datasets: those of named topics in the job's order, then the others by name.
    pub found: Vec<Target>,
    /// The patterns and the keys of `[overrides]` that select no topic. Such a key is left out if it has a dataset.
    pub unmatched: Vec<String>,
}

/// Matches the job's patterns against the topics of the source.
///
/// # Errors
/// [`Error::Config`] for an invalid name; [`Error::Source`].
pub fn at_source(session: &Session) -> BoxFuture<'_, Result<Targets, Error>> {
    Box::pin(async move {
        let job = session.job();
        let mut matched = BTreeSet::new();
        let selection = selection(job)?;
        if job.source.has_patterns() {
            let client = session.client().await?;
            client
                .warn_of_hidden(Listing::Topics, &job.source.topics)
                .await?;
            let all = client.topics(None).await?;
            matched.extend(
                all.into_iter()
                    .filter(|topic| selection.takes(topic))
                    .map(|topic| topic.name),
            );
        }
        let is_unmatched = |text: &&String| {
            is_pattern(text)
                && !job.source.exclude.contains(text)
                && !matched.iter().any(|topic| fits(text, topic.as_str()))
        };
        let mut unmatched: Vec<_> = job
            .source
            .topics
            .iter()
            .filter(is_unmatched)
            .cloned()
            .collect();
        let topics = topics(job, &selection, matched)?;
        let mut found = match placeholder(job) {
            Some(ORIGINAL) => by_original_name(session, &topics).await?,
            _ => targets(job, topics),
        };
        found.retain(|target| !target.topics.is_empty());
        let names = || {
            found
                .iter()
                .filter_map(|target| job.topic_in(&target.location))
        };
        let unused = job
            .overrides
            .keys()
            .filter(|pattern| !names().any(|name| fits(pattern, name)));
        for pattern in Vec::from_iter(unused) {
            if !has_loaded_match(session, pattern).await {
                unmatched.push(format!("overrides.{pattern:?}"));
            }
        }
        Ok(Targets { found, unmatched })
    })
}

/// Returns true if a topic that matches has a dataset. The name is then no mistake: the topic was deleted or excluded.
async fn has_loaded_match(session: &Session, pattern: &str) -> bool {
    let names = match pattern.parse() {
        Ok(name) => vec![name],
        Err(_) => candidates(session).await.unwrap_or_default(),
    };
    for name in names.iter().filter(|name| fits(pattern, name.as_str())) {
        if !matches!(has_dataset(session, name).await, Ok(Some(false))) {
            return true;
        }
    }
    false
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
        let mut stored = Vec::new();
        for name in candidates(session).await? {
            stored.extend(stored_target(session, &selection, &name, true).await?);
        }
        if placeholder(job) == Some(ORIGINAL) {
            stored.sort_by(|one, next| one.location.cmp(&next.location));
            return Ok(stored);
        }
        let matched = stored.into_iter().flat_map(|target| target.topics);
        Ok(targets(job, topics(job, &selection, matched.collect())?))
    })
}

/// Returns the job's dataset for a value of the placeholder, if it exists. If access is denied, `if_denied` decides.
async fn stored_target(
    session: &Session,
    selection: &Selection,
    name: &TopicName,
    if_denied: bool,
) -> Result<Option<Target>, Error> {
    let is_original = placeholder(session.job()) == Some(ORIGINAL);
    if !(is_original || selection.takes_name(name))
        || !has_dataset(session, name).await?.unwrap_or(if_denied)
    {
        return Ok(None);
    }
    let mut target = Target {
        location: location(session.job(), name),
        topics: vec![name.clone()],
    };
    // The command reports a dataset that cannot be read.
    if is_original
        && let Ok(Some(newest)) = latest_if_any(&session.locate(&target.location).await?).await
    {
        let loaded = newest.partitions.into_iter().map(|state| state.key.topic);
        let loaded: BTreeSet<_> = loaded.filter(|topic| selection.takes_name(topic)).collect();
        target.topics = loaded.into_iter().collect();
    }
    Ok((!target.topics.is_empty()).then_some(target))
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
            if stored_target(session, &selection, &topic, false)
                .await?
                .is_some()
            {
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

/// Returns the named topics in the job's order, then the other `matched` ones.
fn topics(
    job: &JobConfig,
    selection: &Selection,
    mut matched: BTreeSet<TopicName>,
) -> Result<Vec<TopicName>, Error> {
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
    Ok(topics)
}

fn targets(job: &JobConfig, topics: Vec<TopicName>) -> Vec<Target> {
    if placeholder(job).is_none() {
        return vec![Target {
            location: job.output.dataset.clone(),
            topics,
        }];
    }
    let own = |topic| Target {
        location: location(job, &topic),
        topics: vec![topic],
    };
    topics.into_iter().map(own).collect()
}

/// Gives the topics with one original name one dataset.
async fn by_original_name(session: &Session, topics: &[TopicName]) -> Result<Vec<Target>, Error> {
    let client = session.client().await?;
    let mut by_location = BTreeMap::<_, Vec<_>>::new();
    let mut add = |location, topic| by_location.entry(location).or_default().push(topic);
    let mut absent = Vec::new();
    for topics in topics.chunks(TOPICS_PER_REQUEST) {
        for (topic, settings) in client.settings_of_topics(topics).await? {
            match settings {
                Err(error)
                    if matches!(error.root(), broker_client::Error::UnknownTopic { .. })
                        || error.code() == Some(ErrorCode::UnknownTopicOrPartition) =>
                {
                    absent.push(topic);
                }
                settings => {
                    let origin = TopicOrigin::of_copy(&topic, &settings?);
                    let name = origin.as_ref().map_or(&topic, |origin| &origin.topic);
                    add(location(session.job(), name), topic);
                }
            }
        }
    }
    if !absent.is_empty() {
        // A deleted topic stays with its dataset, whose load reports the deletion.
        let stored = in_store(session).await?;
        for topic in absent {
            let holder = stored.iter().find(|target| target.topics.contains(&topic));
            add(
                holder.map_or_else(
                    || location(session.job(), &topic),
                    |target| target.location.clone(),
                ),
                topic,
            );
        }
    }
    Ok(by_location
        .into_iter()
        .map(|(location, topics)| Target { location, topics })
        .collect())
}

/// Returns the location of the dataset for a value of the placeholder.
#[must_use]
pub fn location(job: &JobConfig, topic: &TopicName) -> String {
    job.output
        .dataset
        .replace(placeholder(job).unwrap_or(TOPIC), topic.as_str())
}

/// Lists the directory above the first placeholder of the path, and returns the names that its entries may stand for.
pub(super) async fn candidates(session: &Session) -> Result<Vec<TopicName>, Error> {
    let job = session.job();
    let Some(placeholder) =
        placeholder(job).filter(|found| *found == ORIGINAL || job.source.has_patterns())
    else {
        return Ok(Vec::new());
    };
    let before = job
        .output
        .dataset
        .split(placeholder)
        .next()
        .unwrap_or_default();
    let (parent, rest) = job
        .output
        .dataset
        .split_at(before.rfind('/').map_or(0, |slash| slash + 1));
    let template = rest.split('/').next().unwrap_or(rest);
    let (store, parent) = session
        .stores()
        .open(if parent.is_empty() { "." } else { parent })
        .await?;
    let entries = list_if_any(&*store, &parent).await?;
    Ok(entries
        .iter()
        .filter_map(|entry| {
            placeholder_value(template, placeholder, entry.name())?
                .parse()
                .ok()
        })
        .collect())
}

/// Looks for the topic's dataset. Returns `None` if this user is denied access.
async fn has_dataset(session: &Session, topic: &TopicName) -> Result<Option<bool>, Error> {
    let Ok(place) = session.locate(&location(session.job(), topic)).await else {
        return Ok(Some(false));
    };
    match place.store.stat(&place.layout.dataset()).await {
        Err(loader_store::Error::PermissionDenied { .. }) => Ok(None),
        found => Ok(Some(found?.is_some())),
    }
}
