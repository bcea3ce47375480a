//! Sends a mirror's writes to the leaders of a cluster's copies.
//!
//! A write goes to any broker until one answers that it does not lead the partition. A single broker never does, so a
//! mirror needs neither its metadata nor its advertised address.

use std::collections::BTreeMap;
use std::sync::Arc;

use broker_common::sync::Mutex;
use broker_protocol::error_code::ErrorCode;
use broker_protocol::ids::{TopicId, TopicName};
use futures::future::join_all;

use super::{ItemResult, MirrorRefusal};
use crate::client::Client;
use crate::error::{Error, Result};

/// A topic id and a partition index.
type PartitionKey = (TopicId, i32);

/// The copies that this client has begun, by id.
#[derive(Debug, Default)]
pub(crate) struct CopyRoutes(Mutex<BTreeMap<TopicId, CopyRoute>>);

#[derive(Debug)]
struct CopyRoute {
    name: TopicName,
    /// The leaders' addresses by partition, as of the last refusal.
    leaders: BTreeMap<i32, Arc<str>>,
}

impl CopyRoutes {
    /// Notes a copy's name, by which its leaders are looked up.
    pub(super) fn name(&self, topic_id: TopicId, name: &TopicName) {
        let mut copies = self.0.lock();
        copies.retain(|id, copy| (*id == topic_id) == (copy.name == *name));
        copies.entry(topic_id).or_insert_with(|| CopyRoute {
            name: name.clone(),
            leaders: BTreeMap::new(),
        });
    }

    fn leader(&self, (topic_id, partition): PartitionKey) -> Option<Arc<str>> {
        self.0
            .lock()
            .get(&topic_id)?
            .leaders
            .get(&partition)
            .cloned()
    }

    fn forget(&self, address: &str) {
        for copy in self.0.lock().values_mut() {
            copy.leaders.retain(|_, leader| **leader != *address);
        }
    }
}

impl Client {
    /// Asks `address`, or without one each known broker until one responds.
    pub(super) async fn on_one<T: Send, F: Future<Output = Result<T>> + Send>(
        &self,
        address: Option<Arc<str>>,
        ask: impl Fn(Arc<str>) -> F + Send + Sync,
    ) -> Result<T> {
        match address {
            Some(address) => ask(address).await,
            None => self.on_each(ask).await,
        }
    }

    /// Sends each item to its partition's leader, and returns their outcomes in order. Items that reach another broker
    /// are sent once more, after a lookup. `ask` must return one outcome for each item.
    pub(super) async fn on_leaders<
        I: Clone + Send + Sync,
        T: Send,
        F: Future<Output = Result<Vec<ItemResult<T>>>> + Send,
    >(
        &self,
        items: &[I],
        key: fn(&I) -> PartitionKey,
        ask: impl Fn(Option<Arc<str>>, Vec<I>) -> F + Send + Sync,
    ) -> Result<Vec<ItemResult<T>>> {
        let all = items.iter().enumerate().collect();
        let mut outcomes = self.send_routed(all, key, &ask).await?;
        let is_astray = |(place, _): &(usize, &I)| matches!(outcomes.get(place), Some(Err(refusal)) if refusal.code == ErrorCode::NotLeaderOrFollower);
        let mut astray: Vec<_> = items.iter().enumerate().filter(is_astray).collect();
        if !astray.is_empty() {
            self.look_up_leaders(astray.iter().map(|(_, item)| key(item).0).collect())
                .await?;
            astray.retain(|(_, item)| self.inner.copies.leader(key(item)).is_some());
            outcomes.extend(self.send_routed(astray, key, &ask).await?);
        }
        Ok(outcomes.into_values().collect())
    }

    /// Sends one request to each known leader, and one for all other items.
    async fn send_routed<
        I: Clone + Send + Sync,
        T: Send,
        F: Future<Output = Result<Vec<ItemResult<T>>>> + Send,
    >(
        &self,
        items: Vec<(usize, &I)>,
        key: fn(&I) -> PartitionKey,
        ask: &(impl Fn(Option<Arc<str>>, Vec<I>) -> F + Sync),
    ) -> Result<BTreeMap<usize, ItemResult<T>>> {
        let routes = &self.inner.copies;
        let mut requests: BTreeMap<_, (Vec<usize>, Vec<I>)> = BTreeMap::new();
        for (place, item) in items {
            let (places, some) = requests.entry(routes.leader(key(item))).or_default();
            places.push(place);
            some.push(item.clone());
        }
        let mut sent = Vec::with_capacity(requests.len());
        let mut waiting = Vec::with_capacity(requests.len());
        for (address, (places, some)) in requests {
            sent.push(ask(address.clone(), some));
            waiting.push((address, places));
        }
        let (mut outcomes, mut failure) = (BTreeMap::new(), None);
        for ((address, places), answer) in waiting.into_iter().zip(join_all(sent).await) {
            if let (Some(address), Err(_)) = (&address, &answer) {
                routes.forget(address);
            }
            match answer {
                Ok(answers) => outcomes.extend(places.into_iter().zip(answers)),
                // One leader that is down must not hold up the others' partitions.
                Err(error)
                    if address.is_some() && matches!(error.root(), Error::Unreachable { .. }) =>
                {
                    outcomes.extend(
                        places
                            .into_iter()
                            .map(|place| (place, Err(MirrorRefusal::unanswered(&error)))),
                    );
                }
                Err(error) => failure = Some(error),
            }
        }
        failure.map_or(Ok(outcomes), Err)
    }

    async fn look_up_leaders(&self, topic_ids: Vec<TopicId>) -> Result<()> {
        let names: Vec<TopicName> = {
            let copies = self.inner.copies.0.lock();
            let wanted = copies.iter().filter(|(id, _)| topic_ids.contains(id));
            wanted.map(|(_, copy)| copy.name.clone()).collect()
        };
        let topics = self.ask_metadata(Some(&names)).await?;
        let mut copies = self.inner.copies.0.lock();
        for topic in topics {
            if let Some(copy) = topic.topic_id.and_then(|id| copies.get_mut(&id)) {
                let leaders = topic.partitions.iter().filter_map(|partition| {
                    Some((
                        partition.partition,
                        self.inner.metadata.address_of(partition.leader?)?,
                    ))
                });
                copy.leaders = leaders.collect();
            }
        }
        Ok(())
    }
}
