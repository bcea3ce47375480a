//! A group's entry in `ConsumerGroupDescribe`.

use broker_protocol::{
    ByteString,
    messages::consumer_group_describe::{Assignment, DescribedGroup, Member, TopicPartitions},
};

use super::{Consumers, TopicCatalog, TopicIdPartition, by_topic};

impl Consumers {
    pub(in crate::coordinator) fn describe(&self, catalog: &dyn TopicCatalog) -> DescribedGroup {
        let members = self.members.iter().map(|(id, member)| {
            let details = member.details.clone();
            Member {
                member_id: id.clone(),
                instance_id: details.instance_id,
                rack_id: details.rack,
                member_epoch: member.current.epoch,
                client_id: details.client_id,
                client_host: details.client_host,
                subscribed_topic_names: details.topics.into_iter().collect(),
                subscribed_topic_regex: details.pattern,
                assignment: assignment(member.current.assigned.keys(), catalog),
                target_assignment: assignment(member.target.iter(), catalog),
                member_type: details.classic.is_none().into(),
            }
        });
        DescribedGroup {
            group_state: ByteString::from_static(self.state()),
            group_epoch: self.epoch,
            assignment_epoch: self.target_epoch,
            assignor_name: self.assignor(),
            members: members.collect(),
            ..DescribedGroup::default()
        }
    }
}

fn assignment<'a>(
    partitions: impl Iterator<Item = &'a TopicIdPartition>,
    catalog: &dyn TopicCatalog,
) -> Assignment {
    let topics = by_topic(partitions)
        .into_iter()
        .filter_map(|(topic_id, partitions)| {
            Some(TopicPartitions {
                topic_id,
                topic_name: catalog.name_of(topic_id)?,
                partitions,
            })
        });
    Assignment {
        topic_partitions: topics.collect(),
    }
}
