//! One audit of all topics. It holds a few ledgers at a time, and hands each report on as soon as it is ready.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use broker_client::protocol::ids::TopicName;
use broker_client::selection::fits;
use broker_client::{Clock as _, SystemClock};
use futures::future::{BoxFuture, join_all};
use futures::{Stream, StreamExt as _, stream};
use loader_job::selection::unknown_topic;
use loader_pipeline::run::session::Session;
use loader_store::Patience;
use tokio::sync::OnceCell;
use tokio_util::task::AbortOnDropHandle;

use crate::clusters::Cluster;
use crate::context::AuditContext;
use crate::counts::{CountBatch, NewCounts};
use crate::error::Error;
use crate::report::{Summary, TopicReport};
use crate::scope::Scope;
use crate::settings::Question;
use crate::state::{StateDirectory, StateFile};
use crate::topic::{TopicOutcome, audit_topic};

const MAX_CONCURRENT_TOPICS: usize = 16;

const OTHER_WINDOWS: &str = "the directories go by another time than the counts, so the report also covers the other windows \
                             that may hold records of this hour; to narrow it, set `audit.time_field` and let the \
                             producers count by that time, or set `audit.max_delay`";

/// Audits all topics of a scope, and passes their reports to `each` in the order of their names.
///
/// A cluster, a dataset or a topic that cannot be read does not end the audit: it is in [`Summary::errors`]. Cancel
/// safe.
///
/// # Errors
/// [`Error::State`], [`Error::Busy`] or [`Error::Usage`] if the state directory is unusable; [`Error::Report`] if `each` fails.
pub fn audit<'a>(
    scope: &'a Scope,
    question: Question,
    each: &'a mut (dyn FnMut(TopicReport) -> io::Result<()> + Send),
) -> BoxFuture<'a, Result<Summary, Error>> {
    Box::pin(async move {
        let state = Arc::new(
            StateDirectory::open(scope.state_directory()?, scope.ledger_fingerprint()).await?,
        );
        let settings = scope.settings(SystemClock.now_ms());
        let mut summary = Summary::new(&scope.name, &question, &settings);
        let mut inbox = NewCounts::open(scope, &settings, &state)?;
        let context = Arc::new(AuditContext {
            clusters: read_counts(scope, &mut inbox, &mut summary).await,
            unread: inbox.head.unread.clone(),
            counts_open_transaction_ms: inbox.open_transaction_ms,
            session: scope
                .job
                .as_ref()
                .map(|job| Session::new(job, Patience::default())),
            scope: scope.clone(),
            question,
            settings: settings.clone(),
            state: Arc::clone(&state),
            shared: OnceCell::new(),
        });
        let work = deliveries(&context, &mut inbox);
        if summary.errors.is_empty() {
            require_reported_topics(scope, &work)?;
        }

        let mut audits = concurrently(&context, work);
        let mut unreported = Summary::new(&scope.name, &question, &settings);
        while let Some(audited) = audits.next().await {
            let audited = audited?;
            let is_match = |pattern: &String| fits(pattern, audited.0.as_str());
            if !scope.reported.is_empty() && !scope.reported.iter().any(is_match) {
                record_outcome(audited, &context, &mut inbox, &mut unreported)?;
            } else if let Some(report) =
                record_outcome(audited, &context, &mut inbox, &mut summary)?
            {
                summary.add(&report);
                each(report).map_err(Error::Report)?;
            }
        }
        if summary.errors.is_empty() && summary.verdicts.total() == 0 {
            summary.fail(no_topic("no topic matches".to_owned()));
        }
        if settings.directory_asked_ms.is_some()
            && question.range(&settings, 0) != (summary.from_ms..summary.to_ms)
        {
            summary.warnings.push(OTHER_WINDOWS.to_owned());
        }
        summary
            .warnings
            .extend(inbox.head.warnings(settings.now_ms));
        summary.warnings.extend(upstream_warnings(&context));
        state.write(StateFile::Head, &inbox.head)?;
        for cluster in context.clusters.iter().flatten() {
            cluster.client.close().await;
        }
        Ok(summary)
    })
}

/// Connects to the clusters, and reads their counts.
async fn read_counts(
    scope: &Scope,
    inbox: &mut NewCounts<'_>,
    summary: &mut Summary,
) -> Vec<Option<Cluster>> {
    let connected = join_all(
        scope
            .clusters
            .iter()
            .map(|chosen| Cluster::connect(chosen, scope)),
    );
    let mut clusters = Vec::new();
    for (cluster, chosen) in connected.await.into_iter().zip(&scope.clusters) {
        let read = match cluster {
            Ok(cluster) => inbox.read(&cluster, chosen).await.map(|()| cluster),
            Err(error) => Err(error),
        };
        clusters.push(read.map_err(|error| summary.fail(error)).ok());
    }
    clusters
}

/// Returns each topic that a cluster, the scope, a count or a ledger names, with its new counts.
fn deliveries(context: &AuditContext, inbox: &mut NewCounts<'_>) -> Vec<(CountBatch, TopicName)> {
    let listed = context
        .clusters
        .iter()
        .flatten()
        .flat_map(|cluster| cluster.topics.keys());
    let topics = listed
        .chain(&context.scope.named)
        .cloned()
        .chain(inbox.topics());
    let topics: BTreeSet<TopicName> = topics.filter(|topic| context.scope.takes(topic)).collect();
    topics
        .into_iter()
        .map(|topic| (inbox.take(&topic), topic))
        .collect()
}

/// Fails if a report is wanted on a topic that the audit does not cover.
fn require_reported_topics(scope: &Scope, work: &[(CountBatch, TopicName)]) -> Result<(), Error> {
    let names = || work.iter().map(|(_, topic)| topic.as_str());
    let mut patterns = scope.reported.iter();
    let Some(pattern) = patterns.find(|pattern| !names().any(|name| fits(pattern, name))) else {
        return Ok(());
    };
    let failure = unknown_topic(pattern, names().collect());
    Err(Error::usage(
        failure.line(),
        failure.remedy().unwrap_or_default(),
    ))
}

/// Audits the topics on all threads, and yields the results in order.
fn concurrently(
    context: &Arc<AuditContext>,
    work: Vec<(CountBatch, TopicName)>,
) -> impl Stream<Item = Result<(TopicName, TopicOutcome), Error>> + Unpin {
    let audits = stream::iter(work).map(|(delivery, topic)| {
        let (context, own) = (Arc::clone(context), topic.clone());
        #[expect(clippy::disallowed_methods, reason = "the handle aborts it on drop")]
        let task = tokio::task::spawn(Box::pin(async move {
            audit_topic(&context, &own, delivery).await
        }));
        let task = AbortOnDropHandle::new(task);
        async move {
            match task.await {
                Ok(audited) => Ok((topic, audited)),
                Err(source) => Err(Error::Internal {
                    topic: topic.to_string(),
                    source,
                }),
            }
        }
    });
    audits.buffered(MAX_CONCURRENT_TOPICS)
}

/// Notes a topic's errors. Returns its report, unless the topic is forgotten.
fn record_outcome(
    (topic, audited): (TopicName, TopicOutcome),
    context: &AuditContext,
    inbox: &mut NewCounts<'_>,
    summary: &mut Summary,
) -> Result<Option<TopicReport>, Error> {
    for error in audited.errors {
        if matches!(error, Error::Stale { .. }) {
            inbox.head.start_over();
        }
        summary.fail(error);
    }
    if !audited.is_forgotten {
        let repeated = audited
            .repeated_observation
            .map(|repeated| (topic.to_string(), repeated));
        inbox.head.repeated_observations.extend(repeated);
        return Ok(Some(audited.report));
    }
    inbox.head.generations.remove(topic.as_str());
    context.state.remove(StateFile::Ledger(&topic))?;
    context.state.remove(StateFile::Hours(&topic))?;
    context.state.remove(StateFile::Runs(Some(&topic)))?;
    if context.scope.named.contains(&topic) {
        summary.fail(no_topic(format!("no such topic: {topic}")));
    }
    Ok(None)
}

/// Names the upstream clusters that are not a tier of any topic, and so go unchecked.
fn upstream_warnings(context: &AuditContext) -> impl Iterator<Item = String> {
    let upstream = context.scope.config.upstream.iter().zip(&context.clusters);
    upstream.filter_map(|(config, cluster)| {
        let state = match cluster {
            _ if config.lost => {
                "is marked as lost, so records that were never copied may be missing unnoticed"
            }
            None => "cannot be read; if it is gone, see `lost` in `logferry docs datacentres`",
            Some(cluster)
                if cluster
                    .topics
                    .keys()
                    .any(|topic| context.scope.takes(topic)) =>
            {
                return None;
            }
            Some(_) => "has none of the job's topics",
        };
        Some(format!("the upstream cluster {} {state}", config.name))
    })
}

fn no_topic(problem: String) -> Error {
    Error::usage(
        problem,
        "correct the name or the brokers; `logferry topics` lists the topics",
    )
}
