//! One audit of all topics. It holds a few ledgers at a time, and hands each report on as soon as it is ready.

use std::collections::BTreeSet;
use std::io;
use std::ops::Range;
use std::sync::Arc;

use broker_client::protocol::causes::in_full;
use broker_client::protocol::ids::TopicName;
use broker_client::{Clock as _, SystemClock};
use futures::future::{BoxFuture, join_all};
use futures::{StreamExt as _, stream};
use loader_pipeline::session::Session;
use loader_store::Patience;
use tokio_util::task::AbortOnDropHandle;
use tokio_util::task::TaskTracker;

use crate::clusters::Cluster;
use crate::counts::Inbox;
use crate::error::Error;
use crate::report::{Summary, TopicReport, Verdict, Verdicts};
use crate::runs::Digest;
use crate::scope::{Rules, Scope};
use crate::state::State;
use crate::topic::{Audited, audit_topic};
use crate::{HOUR_MS, ceil, floor};

const TOPICS_AT_ONCE: usize = 16;
/// The hours that a report covers by default.
const HOURS: i64 = 48;
/// The errors that a summary keeps.
const MOST_ERRORS: usize = 20;

/// The windows that a report covers. Times are rounded outwards to whole windows.
#[derive(Debug, Clone, Copy, Default)]
pub struct Question {
    /// The start. Default: 48 hours before the end.
    pub from_ms: Option<i64>,
    /// The exclusive end. Default: the last window that has records or is past its deadline.
    pub to_ms: Option<i64>,
    /// List each window, besides each hour.
    pub windows: bool,
}

/// The things that the topics of a pass share.
pub(crate) struct Pass {
    pub(crate) scope: Scope,
    pub(crate) question: Question,
    pub(crate) rules: Rules,
    pub(crate) state: State,
    /// One for each cluster of the scope; `None` if it cannot be read.
    pub(crate) clusters: Vec<Option<Cluster>>,
    session: Option<Session>,
    /// The digest of the dataset that all topics share.
    shared: tokio::sync::OnceCell<Arc<Digest>>,
}

/// Audits all topics of a scope, and passes their reports to `each` in the order of their names.
///
/// A cluster, a dataset or a topic that cannot be read does not end the audit: it is in [`Summary::errors`]. Cancel
/// safe.
///
/// # Errors
/// [`Error::State`] or [`Error::Usage`] if the state directory is unusable; [`Error::Report`] if `each` fails.
pub fn audit<'a>(
    scope: &'a Scope,
    question: Question,
    each: &'a mut (dyn FnMut(TopicReport) -> io::Result<()> + Send),
) -> BoxFuture<'a, Result<Summary, Error>> {
    Box::pin(async move {
        let state = State::open(scope.state_directory()?, scope.ledger_fingerprint()).await?;
        let rules = scope.rules(SystemClock.now_ms());
        let mut summary = Summary::new(scope, &question, &rules);
        let mut inbox = Inbox::new(state.read("head")?, scope, &rules);
        let clusters = read_counts((scope, &rules, &state), &mut inbox, &mut summary).await;
        let pass = Arc::new(Pass {
            session: scope
                .job
                .as_ref()
                .map(|job| Session::new(job, Patience::default())),
            scope: scope.clone(),
            question,
            rules,
            state,
            clusters,
            shared: tokio::sync::OnceCell::new(),
        });
        audit_topics(&pass, &mut inbox, &mut summary, each).await?;
        summary.warnings.extend(inbox.head.warning());
        pass.state.write("head", &inbox.head)?;
        for cluster in pass.clusters.iter().flatten() {
            cluster.client.close().await;
        }
        Ok(summary)
    })
}

/// Connects to the clusters, and reads their counts.
async fn read_counts(
    context: (&Scope, &Rules, &State),
    inbox: &mut Inbox,
    summary: &mut Summary,
) -> Vec<Option<Cluster>> {
    let (scope, ..) = context;
    let connected = join_all(
        scope
            .clusters
            .iter()
            .map(|chosen| Cluster::connect(chosen, scope)),
    );
    let mut clusters = Vec::new();
    for (cluster, chosen) in connected.await.into_iter().zip(&scope.clusters) {
        let read = match cluster {
            Ok(cluster) => inbox
                .read((&cluster, chosen), context)
                .await
                .map(|()| cluster),
            Err(error) => Err(error),
        };
        clusters.push(read.map_err(|error| summary.fail(error)).ok());
    }
    clusters
}

async fn audit_topics(
    pass: &Arc<Pass>,
    inbox: &mut Inbox,
    summary: &mut Summary,
    each: &mut (dyn FnMut(TopicReport) -> io::Result<()> + Send),
) -> Result<(), Error> {
    let listed = pass
        .clusters
        .iter()
        .flatten()
        .flat_map(|cluster| cluster.topics.keys());
    let topics = listed
        .chain(&pass.scope.named)
        .cloned()
        .chain(inbox.topics());
    let topics: BTreeSet<TopicName> = topics.filter(|topic| pass.scope.takes(topic)).collect();
    let work: Vec<_> = topics
        .into_iter()
        .map(|topic| (inbox.take(&topic), topic))
        .collect();
    let tasks = TaskTracker::new();
    let audits = stream::iter(work).map(|(delivery, topic)| {
        let pass = Arc::clone(pass);
        let auditing = Box::pin(async move { (audit_topic(&pass, &topic, delivery).await, topic) });
        AbortOnDropHandle::new(tasks.spawn(auditing))
    });
    let (mut audits, mut has_lost_counts) = (audits.buffered(TOPICS_AT_ONCE), false);
    while let Some(audited) = audits.next().await {
        let (audited, topic) = audited.map_err(|panic| Error::Report(io::Error::other(panic)))?;
        let Audited {
            report,
            errors,
            is_forgotten,
        } = audited;
        has_lost_counts |= errors
            .iter()
            .any(|error| matches!(error, Error::Stale { .. }));
        errors.into_iter().for_each(|error| summary.fail(error));
        if is_forgotten {
            inbox.head.generations.remove(topic.as_str());
            pass.state.remove(&format!("topics/{topic}"))?;
            pass.state.remove(&format!("runs/{topic}"))?;
            if pass.scope.named.contains(&topic) {
                summary.fail(no_topic(&format!("no such topic: {topic}")));
            }
        } else {
            summary.add(&report);
            each(report).map_err(Error::Report)?;
        }
    }
    if has_lost_counts {
        inbox.head.start_over();
    }
    if summary.errors.is_empty()
        && summary
            .verdicts
            .each()
            .iter()
            .all(|(_, topics)| *topics == 0)
    {
        summary.fail(no_topic("no topic matches"));
    }
    Ok(())
}

fn no_topic(problem: &str) -> Error {
    Error::usage(
        problem.to_owned(),
        "correct the name or the brokers; `logferry topics` lists the topics",
    )
}

impl Pass {
    /// Returns the location and the digest of a topic's dataset, if the scope has datasets. A dataset that cannot be
    /// read has no runs.
    pub(crate) async fn digest(
        &self,
        topic: &TopicName,
    ) -> (Option<(String, Arc<Digest>)>, Option<Error>) {
        let Some((session, (location, is_shared))) =
            self.session.as_ref().zip(self.scope.dataset(topic))
        else {
            return (None, None);
        };
        let mut failure = None;
        let read = async {
            let name = format!("runs/{}", if is_shared { "@all" } else { topic.as_str() });
            let read = self.read_digest(session, &location, &name).await;
            Arc::new(
                read.map_err(|error| failure = Some(error))
                    .unwrap_or_default(),
            )
        };
        let digest = match is_shared {
            true => Arc::clone(self.shared.get_or_init(|| read).await),
            false => read.await,
        };
        (Some((location, digest)), failure)
    }

    async fn read_digest(
        &self,
        session: &Session,
        location: &str,
        name: &str,
    ) -> Result<Digest, Error> {
        let failed = |error| Error::dataset(location, error);
        let place = session.place(location).await.map_err(failed)?;
        let mut digest: Digest = self.state.read(name)?;
        if digest.update(&place, &self.rules).await.map_err(failed)? {
            self.state.write(name, &digest)?;
        }
        Ok(digest)
    }
}

impl Question {
    /// Returns the windows of the answer. `last_ms` is the end of the last window with records.
    pub(crate) fn range(&self, rules: &Rules, last_ms: i64) -> Range<i64> {
        let newest = self.to_ms.unwrap_or(rules.now_ms);
        let usual = floor(newest.saturating_sub(HOURS * HOUR_MS), HOUR_MS);
        let usual = if newest > rules.since_ms {
            usual.max(rules.since_ms)
        } else {
            usual
        };
        let from = floor(self.from_ms.unwrap_or(usual), rules.window_ms);
        let to = self
            .to_ms
            .unwrap_or_else(|| last_ms.max(rules.due_before(rules.now_ms)));
        from..ceil(to, rules.window_ms).max(from + rules.window_ms)
    }
}

impl Summary {
    fn new(scope: &Scope, question: &Question, rules: &Rules) -> Self {
        let range = question.range(rules, 0);
        Self {
            name: scope.name.clone(),
            audited_at_ms: rules.now_ms,
            from_ms: range.start,
            to_ms: range.end,
            window_ms: rules.window_ms,
            verdict: Verdict::Complete,
            complete_through_ms: Some(range.end),
            verdicts: Verdicts::default(),
            problems: Vec::new(),
            warnings: Vec::new(),
            errors: Vec::new(),
        }
    }

    fn add(&mut self, topic: &TopicReport) {
        self.to_ms = self.to_ms.max(topic.total.to_ms);
        self.verdict = self.verdict.max(topic.total.verdict);
        self.complete_through_ms = self.complete_through_ms.min(topic.complete_through_ms);
        self.verdicts.add(topic.total.verdict);
    }

    /// Notes a failure. Topics that were not seen may lack anything, so there is no watermark.
    fn fail(&mut self, error: Error) {
        self.verdict = self.verdict.max(Verdict::NotYet);
        self.complete_through_ms = None;
        match self.problems.len() {
            ..MOST_ERRORS => {
                self.problems.push(in_full(&error));
                self.errors.push(error);
            }
            MOST_ERRORS => self
                .problems
                .push("further problems are left out".to_owned()),
            _ => {}
        }
    }
}
