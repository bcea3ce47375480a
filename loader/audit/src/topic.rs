//! Audits one topic: brings its ledger up to date, stores it, and judges it.

use broker_client::protocol::causes::in_full;
use broker_client::protocol::ids::TopicName;
use uuid::Uuid;

use crate::clusters::Cluster;
use crate::counts::Delivery;
use crate::error::Error;
use crate::judge::{Case, Dataset, loads};
use crate::ledger::{Ledger, MOST_BYTES, Tier, Unread};
use crate::pass::Pass;
use crate::read::{Logs, Reader};
use crate::report::TopicReport;
use crate::scope::{Rules, SOURCE};
use crate::state::State;

/// The result for one topic.
pub(crate) struct Audited {
    pub(crate) report: TopicReport,
    pub(crate) errors: Vec<Error>,
    /// True if the topic and all its windows are gone.
    pub(crate) is_forgotten: bool,
}

/// Reads a topic's ledger and adds the new counts. The second result is set if earlier counts are lost.
pub(crate) fn open_ledger(
    state: &State,
    topic: &TopicName,
    delivery: Delivery,
    rules: &Rules,
) -> Result<(Ledger, Option<Error>), Error> {
    let mut ledger: Ledger = state.read(&format!("topics/{topic}"))?;
    if ledger.generation < delivery.generation {
        let topic = topic.to_string();
        return Ok((Ledger::default(), Some(Error::Stale { topic })));
    }
    ledger.generation = delivery.generation + u64::from(!delivery.counts.is_empty());
    ledger.expire(rules.since_ms);
    for arrival in delivery.counts {
        ledger.add_count(&arrival, rules);
        if !ledger.still_fits() {
            return Err(too_large(topic, &ledger));
        }
    }
    Ok((ledger, None))
}

pub(crate) fn too_large(topic: &TopicName, ledger: &Ledger) -> Error {
    Error::TooLarge {
        topic: topic.to_string(),
        limit_mib: MOST_BYTES >> 20,
        servers: ledger.servers.len(),
    }
}

/// Audits a topic. After a failure, the report rests on the passes before.
pub(crate) async fn audit_topic(pass: &Pass, topic: &TopicName, delivery: Delivery) -> Audited {
    let opened = open_ledger(&pass.state, topic, delivery, &pass.rules);
    let (mut ledger, broken) = opened.unwrap_or_else(|error| (Ledger::default(), Some(error)));
    let is_broken = broken.is_some();
    let (digest, unreadable) = pass.digest(topic).await;
    let (chain, strangers, down) = chain(pass, topic, &mut ledger);
    let source_id = pass
        .clusters
        .last()
        .and_then(|source| source.as_ref()?.id.as_deref());
    let dataset = digest.as_ref().map(|(location, digest)| {
        loads(
            (location, digest),
            topic.as_str(),
            (ledger.topic_id, source_id),
        )
    });

    let mut errors: Vec<Error> = broken.into_iter().collect();
    if !is_broken {
        if down.is_none() {
            errors.extend(
                look(pass, (topic, &chain), dataset.as_ref(), &mut ledger)
                    .await
                    .err(),
            );
        }
        if !ledger.fits() && errors.is_empty() {
            errors.push(too_large(topic, &ledger));
        }
        errors.extend(pass.state.write(&format!("topics/{topic}"), &ledger).err());
    }
    let exists = chain
        .iter()
        .any(|cluster| cluster.topics.contains_key(topic));
    let is_forgotten = !exists && down.is_none() && errors.is_empty() && ledger.windows.is_empty();
    let problem = down.map(|tier| format!("{tier} cannot be read"));
    let case = Case {
        topic: topic.as_str(),
        ledger: &ledger,
        dataset,
        rules: &pass.rules,
        strangers,
        problem: problem.or_else(|| errors.first().map(|error| in_full(error))),
    };
    let report = case.report(&pass.question);
    errors.extend(unreadable);
    Audited {
        report,
        errors,
        is_forgotten,
    }
}

/// Finds the clusters that hold the topic, and makes them the ledger's tiers. Also returns the clusters with another
/// topic of its name, and a cluster that may be a tier and does not answer.
fn chain<'a>(
    pass: &'a Pass,
    topic: &TopicName,
    ledger: &mut Ledger,
) -> (Vec<&'a Cluster>, Vec<&'a str>, Option<&'a str>) {
    let clusters = pass.scope.clusters.iter().zip(&pass.clusters);
    let clusters = clusters.filter(|(chosen, _)| chosen.takes(topic));
    let was_tier = |name: &str| name == SOURCE || ledger.tiers.iter().any(|tier| tier.name == name);
    let mut down = clusters.clone().filter(|(_, cluster)| cluster.is_none());
    let down = down.find(|(chosen, _)| was_tier(&chosen.name) || ledger.looked_ms.is_none());
    if let Some((chosen, _)) = down {
        return (Vec::new(), Vec::new(), Some(&chosen.name));
    }
    let clusters = clusters.filter_map(|(_, cluster)| cluster.as_ref());
    let id_in = |cluster: &Cluster| cluster.topics.get(topic).map(|listed| listed.id);
    let id: Option<Option<Uuid>> = clusters.clone().rev().find_map(id_in);
    let (chain, strangers): (Vec<_>, Vec<_>) = clusters
        .filter(|cluster| id_in(cluster).is_some() || was_tier(&cluster.name))
        .partition(|cluster| id_in(cluster).is_none() || id_in(cluster) == id);
    if let Some(id) = id.filter(|id| *id != ledger.topic_id) {
        if !ledger.cursors.is_empty() {
            ledger.forget_records();
            ledger.unread.push(Unread {
                from_ms: None,
                to_ms: pass.rules.now_ms,
            });
        }
        ledger.topic_id = id;
    }
    let mut known = std::mem::take(&mut ledger.tiers);
    for cluster in &chain {
        let same = known
            .extract_if(.., |tier| tier.name == cluster.name)
            .next();
        // A new tier has no previous look, against which records could be late.
        ledger.looked_ms = ledger.looked_ms.filter(|_| same.is_some());
        ledger
            .tiers
            .push(same.unwrap_or_else(|| Tier::new(&cluster.name)));
    }
    (
        chain,
        strangers
            .into_iter()
            .map(|cluster| &*cluster.name)
            .collect(),
        None,
    )
}

/// Looks at the logs from the last tier to the first, reads the new records, and measures the delays.
async fn look(
    pass: &Pass,
    (topic, chain): (&TopicName, &[&Cluster]),
    dataset: Option<&Dataset<'_>>,
    ledger: &mut Ledger,
) -> Result<(), Error> {
    let rules = &pass.rules;
    let mut tiers: Vec<Logs<'_>> = Vec::new();
    for cluster in chain.iter().rev() {
        tiers.insert(0, (cluster, cluster.logs(topic).await?));
    }
    let reader = Reader {
        topic,
        tiers: &tiers,
        skipped: &dataset.map(Dataset::skipped).unwrap_or_default(),
        rules,
    };
    let read = reader.catch_up(ledger).await;
    let mut before: Option<&mut Tier> = None;
    for (tier, (_, logs)) in ledger.tiers.iter_mut().zip(&tiers) {
        tier.look(logs, ledger.looked_ms, rules);
        if let Some(before) = before {
            for (partition, log) in logs {
                before.pass_on((*partition, log.end), rules.now_ms, &mut tier.delays);
            }
        }
        before = Some(tier);
    }
    match (before, dataset) {
        (Some(last), Some(dataset)) => {
            for (run, loaded) in &dataset.runs {
                for taken in &loaded.ranges {
                    let end = (taken.partition, taken.offsets.end);
                    last.pass_on(end, run.published_ms, &mut ledger.dataset_delays);
                }
            }
        }
        (Some(last), None) => last.end_here(),
        (None, _) => {}
    }
    read.inspect(|()| ledger.looked_ms = Some(rules.now_ms))
}
