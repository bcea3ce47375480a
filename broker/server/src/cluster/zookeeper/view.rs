//! A broker's copy of the cluster's nodes. Watches name the nodes that changed, and only those are read again. After
//! a lost connection all are, because ZooKeeper does not replay the events of persistent watches.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use broker_client::zookeeper::api::{
    self, AddWatchMode, EventType, PersistentWatcher, Stat, WatchedEvent,
};
use broker_log::TopicPartition;
use broker_protocol::TopicName;
use broker_replication::{BrokerId, Brokers, Registration, State};
use futures::{FutureExt as _, future::try_join_all};
use serde::de::DeserializeOwned;
use uuid::Uuid;

use super::{
    PIPELINE, ZkSession,
    nodes::{self, BrokerNode, ConfigNode, ControllerNode, StateNode, TopicNode, TopicOrigin},
};
use crate::{
    access::AccessDocument,
    cluster::topic_config::{Overrides, UNCLEAN_ELECTION},
    config::dynamic::{DynamicSettings, SettingScope},
    error::cluster::ClusterError,
    rate_limited::warn_rate_limited,
};

/// The cluster at about one moment. Unchanged topics and states are shared between successive views.
#[derive(Debug, Clone, Default)]
pub(crate) struct ClusterView {
    /// Rises with each view of this process; 0 before the first read.
    pub(crate) number: u64,
    pub(crate) brokers: BTreeMap<BrokerId, LiveBroker>,
    /// The controller and the session that owns its node.
    pub(crate) controller: Option<(ControllerNode, i64)>,
    pub(crate) topics: BTreeMap<TopicName, Arc<TopicView>>,
    /// The ACLs, quotas and users, and their node's version.
    pub(crate) access: Option<(Arc<AccessDocument>, i32)>,
}

#[derive(Debug, Clone)]
pub(crate) struct LiveBroker {
    pub(crate) node: BrokerNode,
    pub(crate) registration: Registration,
    /// The session that owns the node.
    pub(crate) session: i64,
}

/// A topic's nodes.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct TopicView {
    pub(crate) topic_id: Uuid,
    /// The version of the topic's node.
    pub(crate) version: i32,
    /// True while the controller removes the nodes of a deleted topic.
    pub(crate) deleted: bool,
    pub(crate) origin: TopicOrigin,
    /// The replicas by partition, as the topic's node has them.
    pub(crate) assigned: Vec<Vec<BrokerId>>,
    pub(crate) overrides: Overrides,
    /// The settings of brokers in the same view. Each topic has them, so that it counts as changed when they change.
    pub(crate) broker_settings: Arc<DynamicSettings>,
    /// The version of the settings' node.
    pub(crate) config_version: i32,
    /// The states by partition; `None` until the controller has created one.
    pub(crate) states: Vec<Option<Arc<StoredState>>>,
}

/// A partition's state and its node.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct StoredState {
    pub(crate) topic_id: Uuid,
    /// The version that was read, or the version that a write replaces.
    pub(crate) version: i32,
    pub(crate) controller_epoch: i32,
    pub(crate) state: State,
}

impl ClusterView {
    /// Returns the registrations of the live brokers.
    pub(crate) fn registrations(&self) -> Brokers {
        let brokers = self.brokers.iter();
        brokers
            .map(|(id, broker)| (*id, broker.registration))
            .collect()
    }

    pub(crate) fn broker_settings(&self) -> Arc<DynamicSettings> {
        let stored = self
            .access
            .as_ref()
            .map(|(document, _)| &document.broker_settings);
        stored.cloned().unwrap_or_default()
    }

    fn share_broker_settings(&mut self) {
        let settings = self.broker_settings();
        for topic in self
            .topics
            .values_mut()
            .filter(|topic| topic.broker_settings != settings)
        {
            Arc::make_mut(topic).broker_settings = Arc::clone(&settings);
        }
    }

    /// Returns a topic, unless it is deleted.
    pub(crate) fn topic(&self, name: &str) -> Option<&Arc<TopicView>> {
        self.topics.get(name).filter(|topic| !topic.deleted)
    }

    /// Iterates over the topics that are not deleted.
    pub(crate) fn live_topics(&self) -> impl Iterator<Item = (&TopicName, &Arc<TopicView>)> {
        self.topics.iter().filter(|(_, topic)| !topic.deleted)
    }

    /// Iterates over the states of those topics.
    pub(crate) fn states(&self) -> impl Iterator<Item = &State> {
        let stored = self
            .live_topics()
            .flat_map(|(_, topic)| topic.states.iter().flatten());
        stored.map(|stored| &stored.state)
    }
}

impl TopicView {
    /// Returns the state of a partition index from the wire.
    pub(crate) fn stored(&self, index: i32) -> Option<&Arc<StoredState>> {
        self.states.get(usize::try_from(index).ok()?)?.as_ref()
    }

    /// Iterates over the present replicas of each partition.
    pub(crate) fn replicas(&self) -> impl Iterator<Item = &Vec<BrokerId>> {
        let both = self.assigned.iter().zip(&self.states);
        both.map(|(assigned, stored)| {
            stored
                .as_ref()
                .map_or(assigned, |stored| &stored.state.replicas)
        })
    }

    /// Returns `min.insync.replicas`. It has no default per broker, because controller and leaders must agree.
    pub(crate) fn min_isr(&self) -> usize {
        self.overrides
            .min_isr(&self.broker_settings, self.least_replicas())
    }

    /// Returns true if a replica that is not in sync may become the leader.
    pub(crate) fn allows_unclean_election(&self) -> bool {
        let default = || {
            self.broker_settings
                .get(SettingScope::Cluster, UNCLEAN_ELECTION)
        };
        self.overrides.get(UNCLEAN_ELECTION).or_else(default) == Some("true")
    }

    /// Returns the smallest number of replicas among the partitions, without the ones that a move is still filling.
    pub(crate) fn least_replicas(&self) -> usize {
        let adding = self.states.iter().map(|stored| {
            stored
                .as_ref()
                .map_or(0, |stored| stored.state.adding.len())
        });
        let counts = self
            .replicas()
            .zip(adding)
            .map(|(all, adding)| all.len().saturating_sub(adding));
        counts.min().unwrap_or(1)
    }
}

/// The nodes to read again.
#[derive(Debug, Default)]
struct ChangedNodes {
    everything: bool,
    brokers: bool,
    access: bool,
    topics: BTreeSet<TopicName>,
    states: BTreeSet<(TopicName, i32)>,
}

impl ChangedNodes {
    fn note(&mut self, event: &WatchedEvent) {
        let parts: Vec<&str> = event.path.split('/').skip(1).collect();
        let name = |text: &str| TopicName::new(text).ok();
        match parts[..] {
            _ if event.event_type == EventType::Session => self.everything = true,
            ["controller"] | ["brokers", "ids", _] => self.brokers = true,
            ["logferry", "access"] => self.access = true,
            ["brokers" | "config", "topics", topic] => self.topics.extend(name(topic)),
            ["brokers", "topics", topic, "partitions", index, "state"] => {
                self.states.extend(name(topic).zip(index.parse().ok()));
            }
            _ => {}
        }
    }
}

/// A session's watches, and the changes that they have reported.
#[derive(Debug)]
pub(crate) struct Watches {
    watchers: [PersistentWatcher; 4],
    changed: ChangedNodes,
}

impl Watches {
    /// Sets the watches. [`Self::read`] renews them after a lost connection.
    pub(crate) async fn set(session: &ZkSession) -> Result<Self, api::Error> {
        let watch = |path| session.zk.watch(path, AddWatchMode::PersistentRecursive);
        Ok(Self {
            watchers: [
                watch("/brokers").await?,
                watch(nodes::CONFIGS).await?,
                watch(nodes::CONTROLLER).await?,
                watch(nodes::ACCESS).await?,
            ],
            changed: ChangedNodes {
                everything: true,
                ..ChangedNodes::default()
            },
        })
    }

    /// Waits for an event and collects all that have arrived. Cancel safe.
    ///
    /// # Errors
    /// The session is over. The watches must be dropped, because they panic if they are polled again.
    pub(crate) async fn wait(&mut self) -> Result<(), api::Error> {
        let [brokers, configs, controller, access] = &mut self.watchers;
        let mut next = async || {
            tokio::select! {
                event = brokers.changed() => event,
                event = configs.changed() => event,
                event = controller.changed() => event,
                event = access.changed() => event,
            }
        };
        let mut event = Some(next().await);
        while let Some(arrived) = event {
            if arrived.session_state.is_terminated() {
                return Err(api::Error::SessionExpired);
            }
            self.changed.note(&arrived);
            event = next().now_or_never();
        }
        Ok(())
    }

    /// Returns the successor of `old`. After an error, the next call reads everything.
    pub(crate) async fn read(
        &mut self,
        session: &ZkSession,
        old: &ClusterView,
    ) -> Result<ClusterView, ClusterError> {
        let mut changed = std::mem::take(&mut self.changed);
        self.changed.everything = true;
        let mut view = old.clone();
        view.number += 1;
        if changed.everything {
            // zookeeper-client 0.11.2 does not restore persistent watches on a new connection. The new watchers exist
            // before the old ones are dropped, so the server removes nothing.
            self.watchers = Self::set(session).await?.watchers;
            let listed = session.children(nodes::TOPICS).await?;
            changed.topics.extend(
                listed
                    .iter()
                    .filter_map(|name| TopicName::new(name.as_str()).ok()),
            );
            changed.topics.extend(old.topics.keys().cloned());
        }
        if changed.everything || changed.access {
            session.read_access(&mut view).await?;
            view.share_broker_settings();
        }
        session.read_topics(&mut view, &mut changed).await?;
        session.read_states(&mut view, changed.states).await?;
        // The registrations come last, because older ones make the controller remove members without need.
        if changed.everything || changed.brokers {
            session.read_brokers(&mut view).await?;
        }
        self.changed.everything = false;
        Ok(view)
    }
}

/// The outcome of reading one node.
enum NodeRead<T> {
    Found(T, Stat),
    Absent,
    /// The view keeps its previous value.
    Unusable,
}

impl ZkSession {
    async fn read_or_warn<T: DeserializeOwned>(
        &self,
        path: String,
    ) -> Result<NodeRead<T>, ClusterError> {
        match self.read(&path).await {
            Ok(found) => {
                Ok(found.map_or(NodeRead::Absent, |(node, stat)| NodeRead::Found(node, stat)))
            }
            Err(error @ ClusterError::Node { .. }) => {
                warn_rate_limited!(%error, "ignoring a node");
                Ok(NodeRead::Unusable)
            }
            Err(error) => Err(error),
        }
    }

    /// Reads the access rules. A broker that has never parsed them must not serve, because it could allow too much.
    async fn read_access(&self, view: &mut ClusterView) -> Result<(), ClusterError> {
        let read = match view.number {
            1 => self
                .read(nodes::ACCESS)
                .await?
                .map_or(NodeRead::Absent, |(node, stat)| NodeRead::Found(node, stat)),
            _ => self.read_or_warn(nodes::ACCESS.to_owned()).await?,
        };
        match read {
            NodeRead::Found(document, stat) => {
                view.access = Some((Arc::new(document), stat.version));
            }

            NodeRead::Absent => view.access = None,
            NodeRead::Unusable => {}
        }
        Ok(())
    }

    /// Reads the changed topics, and adds the states that are new to `changed`.
    async fn read_topics(
        &self,
        view: &mut ClusterView,
        changed: &mut ChangedNodes,
    ) -> Result<(), ClusterError> {
        let names: Vec<TopicName> = std::mem::take(&mut changed.topics).into_iter().collect();
        for some in names.chunks(PIPELINE) {
            let read = try_join_all(some.iter().map(|name| self.read_topic(name))).await?;
            for (name, read) in some.iter().zip(read) {
                let mut topic = match read {
                    NodeRead::Found(topic, _) => topic,
                    NodeRead::Absent => {
                        view.topics.remove(name);
                        continue;
                    }
                    NodeRead::Unusable => continue,
                };
                topic.broker_settings = view.broker_settings();
                let old = view
                    .topics
                    .get(name)
                    .filter(|old| old.topic_id == topic.topic_id);
                topic.states = old.map(|old| old.states.clone()).unwrap_or_default();
                let known = if changed.everything {
                    0
                } else {
                    topic.states.len()
                };
                topic.states.resize(topic.assigned.len(), None);
                let unread = (0..).take(topic.states.len()).skip(known);
                changed
                    .states
                    .extend(unread.map(|index| (name.clone(), index)));
                if old.is_none_or(|old| **old != topic) {
                    view.topics.insert(name.clone(), Arc::new(topic));
                }
            }
        }
        Ok(())
    }

    /// Reads a topic without its states. The settings come second, so they are at least as new as the topic.
    async fn read_topic(&self, name: &TopicName) -> Result<NodeRead<TopicView>, ClusterError> {
        let topic = self
            .read_or_warn::<TopicNode>(nodes::topic(name.as_str()))
            .await?;
        let config = self
            .read_or_warn::<ConfigNode>(nodes::config(name.as_str()))
            .await?;
        Ok(match (topic, config) {
            (NodeRead::Absent, _) => NodeRead::Absent,
            (NodeRead::Found(topic, stat), NodeRead::Found(config, config_stat)) => {
                let topic = TopicView {
                    topic_id: topic.topic_id,
                    version: stat.version,
                    deleted: topic.logferry.deleted,
                    origin: topic.logferry.origin.clone(),
                    assigned: topic.into_replicas(),
                    overrides: config.into_overrides(),
                    broker_settings: Arc::default(),
                    config_version: config_stat.version,
                    states: Vec::new(),
                };
                NodeRead::Found(topic, stat)
            }
            (NodeRead::Found(..) | NodeRead::Unusable, _) => NodeRead::Unusable,
        })
    }

    async fn read_states(
        &self,
        view: &mut ClusterView,
        wanted: BTreeSet<(TopicName, i32)>,
    ) -> Result<(), ClusterError> {
        let wanted = wanted
            .into_iter()
            .filter(|(name, _)| view.topic(name.as_str()).is_some());
        let ids: Vec<_> = wanted
            .map(|(topic, partition)| TopicPartition { topic, partition })
            .collect();
        for some in ids.chunks(PIPELINE) {
            let reads = some
                .iter()
                .map(|id| self.read_or_warn::<StateNode>(nodes::state(id)));
            for (id, read) in some.iter().zip(try_join_all(reads).await?) {
                // A state disappears only with its topic.
                let (NodeRead::Found(node, stat), Some(topic)) =
                    (read, view.topics.get_mut(&id.topic))
                else {
                    continue;
                };
                let stored = node.into_stored(stat.version);
                let is_newer = topic
                    .stored(id.partition)
                    .is_none_or(|old| old.version < stored.version);
                if stored.topic_id == topic.topic_id
                    && is_newer
                    && let Ok(index) = usize::try_from(id.partition)
                    && let Some(slot) = Arc::make_mut(topic).states.get_mut(index)
                {
                    *slot = Some(Arc::new(stored));
                }
            }
        }
        Ok(())
    }

    async fn read_brokers(&self, view: &mut ClusterView) -> Result<(), ClusterError> {
        match self.read_or_warn(nodes::CONTROLLER.to_owned()).await? {
            NodeRead::Found(node, stat) => view.controller = Some((node, stat.ephemeral_owner)),
            NodeRead::Absent | NodeRead::Unusable => view.controller = None,
        }
        let listed = self.children(nodes::BROKERS).await?;
        let ids: Vec<BrokerId> = listed.iter().filter_map(|id| id.parse().ok()).collect();
        let reads = ids
            .iter()
            .map(|id| self.read_or_warn::<BrokerNode>(nodes::broker(*id)));
        let read = try_join_all(reads).await?;
        view.brokers.clear();
        for (id, read) in ids.into_iter().zip(read) {
            if let NodeRead::Found(node, stat) = read {
                view.brokers.insert(id, LiveBroker::new(node, &stat));
            }
        }
        Ok(())
    }
}

impl LiveBroker {
    pub(super) fn new(node: BrokerNode, stat: &Stat) -> Self {
        let epoch = node.logferry.epoch.unwrap_or(stat.czxid);
        Self {
            registration: Registration {
                epoch,
                intact_since: node.logferry.intact_since.unwrap_or(epoch),
                leaving: node.logferry.leaving || node.logferry.faults.full_disk,
            },
            session: stat.ephemeral_owner,
            node,
        }
    }
}
