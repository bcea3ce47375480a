//! The controller's election, and the writes that change partitions (R1).

use broker_client::zookeeper::api::{self, MultiWriter};
use broker_log::TopicPartition;
use broker_protocol::TopicName;
use broker_replication::BrokerId;
use futures::future::try_join_all;

use super::{
    ClusterView, PIPELINE, StoredState, TopicView, ZkSession,
    nodes::{self, ControllerNode, StateNode, TopicNode, encode},
};

/// Each write of a controller checks this epoch, which fences a deposed controller.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ControllerEpoch(i32);

impl ControllerEpoch {
    pub(crate) fn epoch(self) -> i32 {
        self.0
    }

    fn check(self, multi: &mut MultiWriter<'_>) -> Result<(), api::Error> {
        multi.add_check_version(nodes::CONTROLLER_EPOCH, self.0)
    }
}

impl ZkSession {
    /// Returns the controller epoch if the view shows this session as the controller.
    pub(crate) fn controller_epoch(&self, view: &ClusterView) -> Option<ControllerEpoch> {
        let (node, session) = view.controller?;
        (session == self.id()).then_some(ControllerEpoch(node.logferry))
    }

    /// Becomes the controller if there is none, or if an earlier session of this broker is.
    pub(crate) async fn try_become_controller(
        &self,
        id: BrokerId,
        view: &ClusterView,
    ) -> Result<(), api::Error> {
        let predecessor = match view.controller {
            None => None,
            Some((node, session)) if node.brokerid == id && session != self.id() => {
                Some(node.logferry)
            }
            Some(_) => return Ok(()),
        };
        let stat = self.zk.check_stat(nodes::CONTROLLER_EPOCH).await?;
        let last = predecessor
            .or_else(|| Some(stat?.version))
            .ok_or(api::Error::NoNode)?;
        let node = ControllerNode {
            version: 1,
            brokerid: id,
            logferry: last.wrapping_add(1),
        };
        self.multi(|multi| {
            multi.add_set_data(nodes::CONTROLLER_EPOCH, &encode(&node.logferry), Some(last))?;
            if predecessor.is_some() {
                multi.add_delete(nodes::CONTROLLER, None)?;
            }
            multi.add_create(nodes::CONTROLLER, &encode(&node), &self.ephemeral())
        })
        .await
    }

    /// Replaces the state whose version `new` names. A controller passes its epoch; a leader passes `None`.
    pub(crate) async fn store(
        &self,
        id: &TopicPartition,
        new: &StoredState,
        term: Option<ControllerEpoch>,
    ) -> Result<(), api::Error> {
        self.multi(|multi| {
            fence(multi, new, term)?;
            multi.add_set_data(
                &nodes::state(id),
                &encode(&StateNode::of(new)),
                Some(new.version),
            )
        })
        .await
    }

    /// Creates a partition's first state.
    pub(crate) async fn store_first(
        &self,
        id: &TopicPartition,
        new: &StoredState,
        term: Option<ControllerEpoch>,
    ) -> Result<(), api::Error> {
        self.multi(|multi| {
            fence(multi, new, term)?;
            multi.add_create(&nodes::partition(id), &[], &self.persistent())?;
            multi.add_create(
                &nodes::state(id),
                &encode(&StateNode::of(new)),
                &self.persistent(),
            )
        })
        .await
    }

    /// Copies the replicas of the states into the topic's node, for tools that read it.
    pub(crate) async fn copy_replicas(
        &self,
        name: &TopicName,
        topic: &TopicView,
        term: ControllerEpoch,
    ) -> Result<(), api::Error> {
        let replicas: Vec<_> = topic.replicas().cloned().collect();
        let node = encode(&TopicNode::new(topic.topic_id, &replicas, &topic.origin));
        self.multi(|multi| {
            term.check(multi)?;
            multi.add_check_version(&nodes::topic_id(topic.topic_id), nodes::LIVE)?;
            multi.add_set_data(&nodes::topic(name.as_str()), &node, Some(topic.version))
        })
        .await
    }

    /// Removes the nodes of a deleted topic. The node of its id stays, and tells returning brokers of the deletion.
    pub(crate) async fn purge(
        &self,
        name: &TopicName,
        topic: &TopicView,
        term: ControllerEpoch,
    ) -> Result<(), api::Error> {
        let (id, partitions) = (
            nodes::topic_id(topic.topic_id),
            nodes::partitions(name.as_str()),
        );
        let indexes = self.children(&partitions).await?;
        for some in indexes.chunks(PIPELINE) {
            try_join_all(some.iter().map(|index| {
                self.multi(|multi| {
                    term.check(multi)?;
                    multi.add_check_version(&id, nodes::DELETING)?;
                    multi.add_delete(&format!("{partitions}/{}/state", *index), None)?;
                    multi.add_delete(&format!("{partitions}/{}", *index), None)
                })
            }))
            .await?;
        }
        for some in self.children(&id).await?.chunks(PIPELINE) {
            let paths: Vec<_> = some.iter().map(|index| format!("{id}/{index}")).collect();
            try_join_all(paths.iter().map(|path| self.zk.delete(path, None))).await?;
        }
        self.multi(|multi| {
            term.check(multi)?;
            multi.add_set_data(&id, name.as_str().as_bytes(), Some(nodes::DELETING))?;
            multi.add_delete(&partitions, None)?;
            multi.add_delete(&nodes::topic(name.as_str()), None)?;
            multi.add_delete(&nodes::config(name.as_str()), None)
        })
        .await
    }
}

/// Adds the checks of a state's write. A recreated topic's states begin at version 0 again, so the version alone
/// would admit a write to its predecessor.
fn fence(
    multi: &mut MultiWriter<'_>,
    new: &StoredState,
    term: Option<ControllerEpoch>,
) -> Result<(), api::Error> {
    if let Some(term) = term {
        term.check(multi)?;
    }
    multi.add_check_version(&nodes::topic_id(new.topic_id), nodes::LIVE)
}
