//! Turns the members' subscriptions into their targets, and notices when the topics have changed.

use std::collections::{BTreeMap, BTreeSet};

use broker_protocol::ByteString;
use tokio::time::Instant;

use super::{
    Consumers, GroupPart, TopicCatalog, TopicSize,
    assignors::{self, AssignorMember, DEFAULT},
    member::Consumer,
};

/// The topics that a pattern matches among those that a client may describe.
#[derive(Debug, Clone)]
pub(crate) struct PatternMatch {
    pub(crate) pattern: ByteString,
    /// A number that changes with the topics that the client may describe.
    pub(crate) stamp: u64,
    /// The time at which those topics were listed.
    pub(crate) listed: Instant,
    /// `None` if the pattern has become too slow. The subscription then keeps its topics.
    pub(crate) names: Option<BTreeSet<ByteString>>,
}

/// The last [`PatternMatch`] that a group has adopted for a pattern and a viewer.
#[derive(Debug, Default)]
pub(super) struct AdoptedMatch {
    stamp: Option<u64>,
    listed: Option<Instant>,
    names: BTreeSet<ByteString>,
}

fn key_of(member: &Consumer) -> Option<(ByteString, Option<u64>)> {
    Some((member.details.pattern.clone()?, member.viewer))
}

impl Consumers {
    /// Returns the topics that some member has subscribed to.
    pub(in crate::coordinator) fn subscribed(&self) -> BTreeSet<ByteString> {
        self.members
            .values()
            .flat_map(|member| self.topics_of(member))
            .cloned()
            .collect()
    }

    fn topics_of<'a>(&'a self, member: &'a Consumer) -> impl Iterator<Item = &'a ByteString> {
        let matched = key_of(member).and_then(|key| self.matches.get(&key));
        member
            .details
            .topics
            .iter()
            .chain(matched.into_iter().flat_map(|adopted| &adopted.names))
    }

    /// Returns a member's pattern, and the stamp of its last match for a viewer.
    pub(in crate::coordinator) fn pattern_of(
        &self,
        id: &str,
        viewer: u64,
    ) -> Option<(ByteString, Option<u64>)> {
        let key = (self.members.get(id)?.details.pattern.clone()?, Some(viewer));
        let stamp = self.matches.get(&key).and_then(|adopted| adopted.stamp);
        Some((key.0, stamp))
    }

    /// Notes a member's rights, and adopts the topics that its pattern has `matched` with them.
    pub(super) fn adopt_match(&mut self, id: &str, viewer: u64, matched: Option<&PatternMatch>) {
        let Some(member) = self.members.get_mut(id) else {
            return;
        };
        let Some(pattern) = &member.details.pattern else {
            return;
        };
        let earlier = member.viewer.replace(viewer);
        if earlier != Some(viewer) {
            self.topics = None;
        }
        let Some(matched) = matched.filter(|matched| matched.pattern == *pattern) else {
            return;
        };
        let key = (pattern.clone(), Some(viewer));
        let known = self.matches.get(&key);
        // Members match at the same time, and their results arrive in any order.
        if known.is_some_and(|known| known.listed > Some(matched.listed)) {
            return;
        }
        let kept = || {
            Some(
                known
                    .or_else(|| self.matches.get(&(pattern.clone(), earlier)))?
                    .names
                    .clone(),
            )
        };
        let Some(names) = matched.names.clone().or_else(kept) else {
            return;
        };
        if known.is_none_or(|known| known.names != names) {
            self.topics = None;
        }
        let (stamp, listed) = (Some(matched.stamp), Some(matched.listed));
        self.matches.insert(
            key,
            AdoptedMatch {
                stamp,
                listed,
                names,
            },
        );
    }

    /// Computes the targets again if the group has changed, or one of this member's topics.
    pub(super) fn refresh(&mut self, id: &str, catalog: &dyn TopicCatalog) {
        let is_current =
            self.topics
                .as_ref()
                .zip(self.members.get(id))
                .is_some_and(|(known, member)| {
                    self.topics_of(member)
                        .all(|name| known.get(name).copied() == catalog.size_of(name))
                });
        if !is_current || self.target_epoch != self.epoch {
            self.assign(catalog);
        }
    }

    fn assign(&mut self, catalog: &dyn TopicCatalog) {
        self.update_matches(catalog);
        let names = self.subscribed().into_iter();
        let topics: BTreeMap<ByteString, TopicSize> = names
            .filter_map(|name| Some((name.clone(), catalog.size_of(&name)?)))
            .collect();
        let candidates = self.members.iter().map(|(id, member)| AssignorMember {
            name: member.details.instance_id.as_ref().unwrap_or(id),
            topics: self
                .topics_of(member)
                .filter_map(|name| Some(topics.get(name)?.id))
                .collect(),
            target: &member.target,
        });
        let sizes: Vec<TopicSize> = topics.values().copied().collect();
        let targets = assignors::assign(&self.assignor(), &candidates.collect::<Vec<_>>(), &sizes);
        let mut moved = false;
        for ((id, member), target) in self.members.iter_mut().zip(targets) {
            if member.target != target {
                (member.target, moved) = (target, true);
                self.changed.insert(GroupPart::Target(id.clone()));
            }
        }
        if moved && self.target_epoch == self.epoch {
            self.advance();
        }
        if std::mem::replace(&mut self.target_epoch, self.epoch) != self.epoch {
            self.changed.insert(GroupPart::TargetEpoch);
        }
        self.topics = Some(topics);
    }

    /// Drops unused matches. The rights of a loaded member are unknown until its next heartbeat. Its pattern meanwhile
    /// stands for the topics that members hold through that pattern, so no pattern is evaluated under the group's lock.
    fn update_matches(&mut self, catalog: &dyn TopicCatalog) {
        let used: BTreeSet<_> = self.members.values().filter_map(key_of).collect();
        self.matches.retain(|key, _| used.contains(key));
        for key in used {
            self.matches.entry(key).or_insert_with_key(|(pattern, _)| {
                let mut adopted = AdoptedMatch::default();
                for member in self
                    .members
                    .values()
                    .filter(|member| member.details.pattern.as_ref() == Some(pattern))
                {
                    let ids: BTreeSet<_> = member.target.iter().map(|(id, _)| *id).collect();
                    let held = ids.into_iter().filter_map(|id| catalog.name_of(id));
                    adopted
                        .names
                        .extend(held.filter(|name| !member.details.topics.contains(name)));
                }
                adopted
            });
        }
    }

    /// Returns the assignor that most members ask for.
    pub(super) fn assignor(&self) -> ByteString {
        let mut votes: BTreeMap<&ByteString, usize> = BTreeMap::new();
        for name in self
            .members
            .values()
            .filter_map(|member| member.details.assignor.as_ref())
        {
            *votes.entry(name).or_default() += 1;
        }
        let chosen = votes.into_iter().max_by_key(|(_, votes)| *votes);
        chosen.map_or(ByteString::from_static(DEFAULT), |(name, _)| name.clone())
    }
}
