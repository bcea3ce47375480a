//! Audits one topic: brings its ledger up to date, stores it, and reconciles it.

use broker_client::protocol::ids::TopicName;
use broker_common::causes::in_full;

use crate::archive::HourArchive;
use crate::clusters::Cluster;
use crate::context::AuditContext;
use crate::counts::CountBatch;
use crate::error::Error;
use crate::ledger::{Ledger, RepeatedObservation, Tier};
use crate::read::{TierLogs, TopicReader};
use crate::reconcile::{DatasetTopic, TopicFacts, needs_windows};
use crate::report::TopicReport;
use crate::rewrites;
use crate::scope::SOURCE;
use crate::state::StateFile;

pub(crate) struct TopicOutcome {
    pub(crate) report: TopicReport,
    pub(crate) errors: Vec<Error>,
    /// True if the topic and all its windows are gone.
    pub(crate) is_forgotten: bool,
    pub(crate) repeated_observation: Option<RepeatedObservation>,
}

/// The clusters that a topic passes through.
#[derive(Default)]
struct ClusterChain<'a> {
    /// The original first.
    clusters: Vec<&'a Cluster>,
    /// The clusters with a topic of its name that no mirror copies into the chain.
    unrelated: Vec<&'a str>,
    /// The clusters that are lost, or come before a promoted copy. Only their counts matter.
    former_tiers: Vec<&'a str>,
}

/// The reason that a pass cannot observe a topic.
enum ObserveError<'a> {
    /// A cluster that may be a tier does not answer. The pass has reported that.
    Down(&'a str),
    Failed(Error),
}

/// Audits a topic. After a failure, the numbers come from earlier passes, and no window is complete.
pub(crate) async fn audit_topic(
    context: &AuditContext,
    topic: &TopicName,
    delivery: CountBatch,
) -> TopicOutcome {
    let (settings, state, question) = (&context.settings, &context.state, &context.question);
    let (loads, unreadable) = context.loads(topic).await;
    let mut ledger = Ledger::default();
    let opened = delivery
        .into_ledger(topic, state, settings)
        .map(|found| ledger = found);
    let is_open = opened.is_ok();
    let chain = match opened {
        Ok(()) => join_chain(context, topic, &mut ledger).await,
        Err(error) => Err(ObserveError::Failed(error)),
    };
    let mut open_transaction_ms = None;
    let mut dataset = loads
        .as_ref()
        .map(|loads| DatasetTopic::new(loads, topic, ledger.topic_id, context.source_id()));
    let (chain, mut obstacle) = match chain {
        Ok(chain) => {
            let looked = observe(
                context,
                (topic, &chain.clusters),
                dataset.as_mut(),
                &mut ledger,
            )
            .await
            .map(|found| open_transaction_ms = found);
            let compacted = ledger.compact(topic);
            (chain, looked.and(compacted).err().map(ObserveError::Failed))
        }
        Err(obstacle) => (ClusterChain::default(), Some(obstacle)),
    };
    let mut errors: Vec<Error> = unreadable.into_iter().collect();
    let mut repeated_observation = None;
    if is_open {
        match store_unless_stale(context, topic, &mut ledger, &mut obstacle).await {
            Ok(repeated) => repeated_observation = repeated,
            Err(error) => errors.push(error),
        }
    }
    let mut problem = obstacle.map(|obstacle| match obstacle {
        ObserveError::Down(tier) => format!("{tier} cannot be read"),
        ObserveError::Failed(error) => in_full(errors.push_mut(error)),
    });
    let exists = chain
        .clusters
        .iter()
        .any(|cluster| cluster.topics.contains_key(topic));
    let is_forgotten = !exists && problem.is_none() && ledger.windows.is_empty();
    let mut reopens_all = false;
    let report = loop {
        let selects = |start| reopens_all || needs_windows(start, question, settings);
        if let Err(error) = (HourArchive { state, topic }).reopen(&mut ledger, &selects) {
            (ledger, problem) = (Ledger::default(), Some(in_full(errors.push_mut(error))));
        }
        let facts = TopicFacts {
            topic: topic.as_str(),
            ledger: &ledger,
            dataset: dataset.as_ref(),
            settings,
            unrelated: chain.unrelated.clone(),
            problem: problem.clone(),
            open_transaction_ms: open_transaction_ms
                .into_iter()
                .chain(context.counts_open_transaction_ms)
                .min(),
            unread_counts: context.unread_counts(&ledger, &chain.former_tiers),
        };
        match facts.report(question) {
            Some(report) => break report,
            None => reopens_all = true,
        }
    };
    TopicOutcome {
        report,
        errors,
        is_forgotten,
        repeated_observation,
    }
}

/// Like [`store`], but a ledger that has lost its settled hours is emptied instead.
async fn store_unless_stale(
    context: &AuditContext,
    topic: &TopicName,
    ledger: &mut Ledger,
    obstacle: &mut Option<ObserveError<'_>>,
) -> Result<Option<RepeatedObservation>, Error> {
    if !matches!(obstacle, Some(ObserveError::Failed(Error::Stale { .. }))) {
        match store(context, topic, ledger).await {
            Err(error @ Error::Stale { .. }) => *obstacle = Some(ObserveError::Failed(error)),
            stored => return stored,
        }
    }
    *ledger = Ledger::default();
    Ok(None)
}

/// Stores the windows of the hours that have settled, and then the ledger, unless only its time has changed.
async fn store(
    context: &AuditContext,
    topic: &TopicName,
    ledger: &mut Ledger,
) -> Result<Option<RepeatedObservation>, Error> {
    let state = &context.state;
    let (archive, are_outdated) = (HourArchive { state, topic }, ledger.settled.are_outdated);
    archive.reopen(ledger, &|_| are_outdated)?;
    archive.settle(ledger, &context.settings)?;
    let file = StateFile::Ledger(topic);
    if let Some((stored, repeated_ms)) = ledger.stored.zip(ledger.observed_ms) {
        let stored_ms = stored.observed_ms;
        // With the stored time, an unchanged ledger has the file's checksum.
        ledger.retime_observation(repeated_ms, stored_ms);
        let body = state.encode(file, ledger);
        ledger.retime_observation(stored_ms, repeated_ms);
        if crc32c::crc32c(&body?) == stored.crc {
            return Ok(Some(RepeatedObservation {
                stored_ms,
                repeated_ms,
            }));
        }
    }
    state.write_async(file, ledger).await.map(|()| None)
}

/// Finds the clusters that hold the topic, and makes them the ledger's tiers.
async fn join_chain<'a>(
    context: &'a AuditContext,
    topic: &TopicName,
    ledger: &mut Ledger,
) -> Result<ClusterChain<'a>, ObserveError<'a>> {
    if std::mem::replace(&mut ledger.scope, context.scope.fingerprint) != context.scope.fingerprint
    {
        ledger.observed_ms = None;
    }
    let was_tier = |name: &str| name == SOURCE || ledger.tiers.iter().any(|tier| tier.name == name);
    let (mut clusters, mut former_tiers) = (Vec::new(), Vec::new());
    for (chosen, cluster) in context.scope.clusters.iter().zip(&context.clusters) {
        match cluster {
            _ if !chosen.takes(topic) => {}
            Some(_) if chosen.is_lost => former_tiers.push(&*chosen.name),
            Some(cluster) if cluster.topics.contains_key(topic) || was_tier(&cluster.name) => {
                cluster.check(topic).map_err(ObserveError::Failed)?;
                clusters.push(cluster);
            }
            None if was_tier(&chosen.name)
                || chosen.rename.is_some()
                || ledger.former_tiers.contains(&chosen.name)
                || ledger.observed_ms.is_none() =>
            {
                return Err(ObserveError::Down(&chosen.name));
            }
            Some(_) | None => {}
        }
    }
    let id_in = |cluster: &&Cluster| cluster.topics.get(topic).map(|listed| listed.id);
    let topic_id = clusters
        .iter()
        .rev()
        .find_map(id_in)
        .unwrap_or(ledger.topic_id);
    let unrelated = clusters.extract_if(.., |cluster| {
        let listed = cluster.topics.get(topic);
        listed.is_some_and(|listed| listed.id != topic_id && Some(listed.derived_id) != topic_id)
    });
    let mut unrelated: Vec<&str> = unrelated.map(|cluster| &*cluster.name).collect();
    let promoted = promoted_tier(&clusters, topic)
        .await
        .map_err(ObserveError::Failed)?;
    for former in clusters.drain(..promoted.unwrap_or(0)) {
        former_tiers.push(&former.name);
        // Counts reveal the marked records that only the former original has. Nothing reveals unmarked ones.
        if context.settings.allow_unmarked && former.topics.contains_key(topic) {
            unrelated.push(&former.name);
        }
    }
    ledger.former_tiers = former_tiers.iter().map(|name| (*name).to_owned()).collect();
    ledger.set_tiers(
        clusters.iter().map(|cluster| &*cluster.name),
        topic_id,
        &context.settings,
    );
    Ok(ClusterChain {
        clusters,
        unrelated,
        former_tiers,
    })
}

/// Returns the index of the last promoted copy. The chain begins there, because the clusters before it may have other
/// records at its offsets.
async fn promoted_tier(clusters: &[&Cluster], topic: &TopicName) -> Result<Option<usize>, Error> {
    for ((index, cluster), upstream) in clusters.iter().enumerate().skip(1).zip(clusters).rev() {
        if Box::pin(cluster.is_promoted(topic, upstream)).await? {
            return Ok(Some(index));
        }
    }
    Ok(None)
}

/// Observes the logs from the last tier to the first, reads the new records, and measures the delays. Returns the time
/// since which an open transaction hides records.
async fn observe(
    context: &AuditContext,
    (topic, chain): (&TopicName, &[&Cluster]),
    dataset: Option<&mut DatasetTopic<'_>>,
    ledger: &mut Ledger,
) -> Result<Option<i64>, Error> {
    let settings = &context.settings;
    if let Some(first) = chain
        .first()
        .filter(|_| ledger.observed_ms.is_none() || ledger.begins_with_copy)
    {
        ledger.begins_with_copy = first.has_copy(topic).await?;
    }
    let mut tiers: Vec<TierLogs<'_>> = Vec::new();
    for cluster in chain.iter().skip(1).rev() {
        tiers.insert(0, (cluster, cluster.logs(topic).await?));
    }
    let mut open_transaction_ms = None;
    if let Some(first) = chain.first() {
        let (logs, since_ms) = first.logs_and_open_transaction(topic).await?;
        tiers.insert(0, (first, logs));
        open_transaction_ms = since_ms;
    }
    if ledger.cursors.is_empty() && tiers.iter().all(|(_, logs)| logs.is_empty()) {
        // The topic may have been deleted with its records.
        ledger.note_unread(None, settings.now_ms);
    }
    let state = &context.state;
    let reader = TopicReader {
        topic,
        archive: HourArchive { state, topic },
        tiers: &tiers,
        skipped: &dataset
            .as_deref()
            .map(DatasetTopic::skipped)
            .unwrap_or_default(),
        settings,
    };
    let read = reader.catch_up(ledger).await;
    let mut before: Option<&mut Tier> = None;
    for (tier, (_, logs)) in ledger.tiers.iter_mut().zip(&tiers) {
        tier.observe(logs, ledger.observed_ms, settings);
        if let Some(before) = before {
            for (partition, log) in logs {
                before.measure_delays((*partition, log.end), settings.now_ms, &mut tier.delays);
            }
        }
        before = Some(tier);
    }
    match (before, dataset.as_deref()) {
        (Some(last), Some(dataset)) => {
            for (run, loaded) in &dataset.runs {
                for taken in &loaded.ranges {
                    let end = (taken.partition, taken.offsets.end);
                    last.measure_delays(end, run.published_ms, &mut ledger.dataset_delays);
                }
            }
        }
        (Some(last), None) => last.clear_arrivals(),
        (None, _) => {}
    }
    read?;
    ledger.observed_ms = Some(settings.now_ms);
    if let Some(dataset) = dataset {
        dataset.rewritten_from =
            rewrites::first_uncertain_offsets(&reader, &dataset.positions, ledger).await?;
        dataset.replaced = rewrites::replaced_windows(context, dataset).await?;
    }
    Ok(open_transaction_ms)
}
