//! A cluster's copies: beginning, promoting and demoting. Any broker serves these, by a compare-and-set on the topic's
//! node, from which the leaders take their writer.
//!
//! A leader may admit a fenced mirror for a moment longer. That is harmless, because both mirrors copy the same source
//! and every append names the log end that it expects.

use std::sync::Arc;

use broker_protocol::{ErrorCode, TopicName, copies::Standing};
use uuid::Uuid;

use super::{
    BegunCopy, MirrorError, MirroredTopic, Mirrors, NO_MIRROR, check_copy, check_holds,
    check_paused, check_source, overrides,
    promotion::set_source,
    settings::{InheritedRetention, MIRROR_CONTROLS, warn_of_replaced_retention},
    with_own,
};
use crate::{
    cluster::{
        changes::{self, ReplicaAssignment, TopicSpec},
        file_store::MirrorOf,
        member::{CasRetries, Member},
        topic_config::{MIN_ISR, Overrides, UNCLEAN_ELECTION},
        topics::{Topic, first_epoch},
        zookeeper::{ClusterView, TopicOrigin, TopicView},
    },
    error::change::ChangeError,
};

/// The replication settings, which are not copied from the source.
const OWN_SETTINGS: [&str; 2] = [MIN_ISR, UNCLEAN_ELECTION];

/// A standalone mirror's request to begin or continue a copy.
pub(super) struct BeginRequest<'a> {
    pub(super) mirrors: &'a Arc<Mirrors>,
    pub(super) member: &'a Member,
    pub(super) wanted: &'a MirroredTopic,
    /// The mirror's epoch, if it has one.
    pub(super) holds: Option<i32>,
    pub(super) user: &'a str,
    pub(super) validate_only: bool,
}

impl BeginRequest<'_> {
    /// Creates, grows and configures the copy, and fences the earlier mirrors unless this one is the newest. A request
    /// that changes nothing needs no ZooKeeper.
    pub(super) async fn run(&self) -> Result<BegunCopy, MirrorError> {
        let Self {
            mirrors, wanted, ..
        } = *self;
        check_source(&mirrors.topics, wanted)?;
        let (settings, left_out) = overrides(
            &mirrors.topics.defaults(),
            wanted.settings.as_deref().unwrap_or_default(),
        );
        let mut begun = BegunCopy {
            mirror_epoch: NO_MIRROR,
            is_new: false,
            left_out,
            partitions: Vec::new(),
        };
        if mirrors.topics.get(wanted.name.as_str()).is_none() {
            self.create(with_own(settings.clone(), &Overrides::default(), &[]))
                .await?;
            if self.validate_only {
                return Ok(begun);
            }
            begun.is_new = true;
        }
        let here = mirrors
            .topics
            .get(wanted.name.as_str())
            .ok_or(ChangeError::Unknown)?;
        let newest = check_copy(&here, wanted)?.mirror_epoch;
        check_paused(&here)?;
        let holds = self.holds.filter(|_| !begun.is_new && !self.validate_only);
        check_holds(&here.name, holds, newest)?;

        let grown = self.grow(&here).await;
        let count = if grown.is_ok() && !self.validate_only {
            wanted.partitions
        } else {
            here.partitions.len()
        };
        // Only a partition's leader knows its position.
        begun.partitions = vec![Ok(Standing::default()); count];
        begun
            .partitions
            .extend(grown.err().map(|error| Err(error.into())));
        if self.validate_only {
            return Ok(begun);
        }
        if wanted.settings.is_some()
            && let Err(error) = self.configure(&here, settings).await
        {
            begun.left_out.push(error.to_string());
        }
        begun.mirror_epoch = match holds.filter(|holds| *holds != MirrorOf::NOT_BEGUN) {
            Some(holds) => holds,
            None => self.raise(&here).await?,
        };
        Ok(begun)
    }

    async fn create(&self, overrides: Overrides) -> Result<(), ChangeError> {
        let Self {
            mirrors,
            member,
            wanted,
            validate_only,
            ..
        } = *self;
        let source_id = wanted.topic_id.0;
        mirrors.topics.check_id(source_id)?;
        let mut attempts = CasRetries::new(member);
        let (session, _) = attempts.next().await?;
        let is_spent = attempts.answer(session.was_deleted(source_id)).await? == Some(Some(true));
        let origin = TopicOrigin {
            mirror: Some(MirrorOf {
                cluster_id: wanted.cluster_id.clone(),
                mirror_epoch: MirrorOf::NOT_BEGUN,
            }),
            public_id: is_spent.then_some(source_id),
            created_in: if is_spent && !validate_only {
                Some(fresh_epoch(mirrors, member, 0).await?)
            } else {
                None
            },
            ..TopicOrigin::default()
        };
        let spec = TopicSpec {
            name: wanted.name.clone(),
            shape: ReplicaAssignment::Spread {
                partitions: wanted.partitions,
                factor: None,
            },
            overrides,
            validate_only,
        };
        let topic_id = if is_spent { Uuid::new_v4() } else { source_id };
        changes::create_as(member, &mirrors.config, spec, topic_id, &origin)
            .await
            .map(drop)
    }

    async fn grow(&self, here: &Topic) -> Result<(), ChangeError> {
        let total = self.wanted.partitions;
        if here.partitions.len() >= total {
            return Ok(());
        }
        changes::grow(
            &self.mirrors.node,
            here.name.clone(),
            total,
            None,
            self.validate_only,
        )
        .await
    }

    async fn configure(&self, here: &Topic, settings: Overrides) -> Result<(), ChangeError> {
        let sent = self.wanted.settings.as_deref().unwrap_or_default();
        let retention = InheritedRetention::new(sent, &self.mirrors.topics.defaults());
        let merged = move |now: &Overrides| {
            let mut merged = with_own(settings.clone(), now, &OWN_SETTINGS);
            retention.keep_restored(&mut merged, now);
            merged
        };
        let wanted = merged(&here.overrides);
        if wanted == here.overrides {
            return Ok(());
        }
        warn_of_replaced_retention(&here.name, &here.overrides, &wanted);
        changes::configure(&self.mirrors.node, here.name.clone(), false, move |now| {
            Ok(merged(now))
        })
        .await
    }

    /// Fences every mirror before this one, and returns its epoch.
    async fn raise(&self, here: &Topic) -> Result<i32, MirrorError> {
        let mut attempts = CasRetries::new(self.member);
        let (session, _) = attempts.next().await?;
        let issued = attempts.answer(session.next_mirror_epoch()).await?;
        let unissued = || {
            ChangeError::refusal(
                ErrorCode::RequestTimedOut,
                "ZooKeeper issued no mirror epoch",
            )
        };
        let mirror_epoch = issued.ok_or_else(unissued)?;
        change_origin(self.member, &here.name, |old| {
            let mut origin = old.origin.clone();
            let what = here.name.to_string();
            match &mut origin.mirror {
                _ if old.topic_id != here.topic_id => return Err(MirrorError::NotBegun { what }),
                Some(mirror)
                    if mirror.cluster_id == self.wanted.cluster_id
                        && mirror.mirror_epoch < mirror_epoch =>
                {
                    mirror.mirror_epoch = mirror_epoch;
                }
                Some(_) | None => return Err(MirrorError::Fenced { what }),
            }
            origin.owner = Some(self.user.to_owned());
            Ok(origin)
        })
        .await?;
        Ok(mirror_epoch)
    }
}

/// Returns a leader epoch above `highest`, above the epochs of deleted topics, and above the seconds since 2026, from
/// which a single broker takes its epochs.
async fn fresh_epoch(mirrors: &Mirrors, member: &Member, highest: i32) -> Result<i32, ChangeError> {
    let highest = highest.max(first_epoch(mirrors.clock.now_ms()));
    let mut attempts = CasRetries::new(member);
    loop {
        let (session, _) = attempts.next().await?;
        if let Some(epoch) = attempts.answer(session.issue_leader_epoch(highest)).await? {
            return Ok(epoch);
        }
    }
}

/// Turns a copy into an ordinary topic. Its leaders admit producers once the controller has raised their epochs.
pub(super) async fn promote(
    mirrors: &Arc<Mirrors>,
    member: &Member,
    name: &TopicName,
) -> Result<(), MirrorError> {
    let view = member.view();
    let states = view
        .topic(name.as_str())
        .ok_or(ChangeError::Unknown)?
        .states
        .iter()
        .flatten();
    let highest = states.map(|stored| stored.state.leader_epoch).max();
    let first = fresh_epoch(mirrors, member, highest.unwrap_or(0)).await?;
    change_origin(member, name, |old| {
        let mut origin = TopicOrigin {
            owner: None,
            ..old.origin.clone()
        };
        if origin.mirror.take().is_some() {
            origin.promoted_in = Some(first);
        }
        Ok(origin)
    })
    .await?;
    let without_controls = |now: &Overrides| {
        let mut overrides = now.clone();
        for name in MIRROR_CONTROLS {
            overrides.remove(name);
        }
        Ok(overrides)
    };
    changes::configure(&mirrors.node, name.clone(), false, without_controls).await?;
    let is_raised = |view: &ClusterView| {
        view.topic(name.as_str()).is_none_or(|topic| {
            let mut states = topic.states.iter().flatten();
            states.all(|stored| Some(stored.state.leader_epoch) >= topic.origin.promoted_in)
        })
    };
    CasRetries::new(member).shown(is_raised).await;
    Ok(())
}

/// Makes a topic a copy of the one in another cluster.
pub(super) async fn demote(
    member: &Member,
    name: &TopicName,
    cluster_id: &str,
) -> Result<(), MirrorError> {
    change_origin(member, name, |old| {
        let mut origin = old.origin.clone();
        set_source(&mut origin.mirror, name, cluster_id)?;
        origin.is_unknown = false;
        Ok(origin)
    })
    .await
}

/// Replaces a topic's origin with the result of `edit`, which may be called more than once.
async fn change_origin(
    member: &Member,
    name: &TopicName,
    edit: impl Fn(&TopicView) -> Result<TopicOrigin, MirrorError>,
) -> Result<(), MirrorError> {
    let (name, mut attempts) = (name.as_str(), CasRetries::new(member));
    loop {
        let (session, view) = attempts.next().await?;
        let old = view.topic(name).ok_or(ChangeError::Unknown)?;
        if attempts
            .stored(session.set_origin(name, old, &edit(old)?))
            .await?
        {
            let is_old =
                |now: &Arc<TopicView>| now.topic_id == old.topic_id && now.version <= old.version;
            attempts
                .shown(|view| !view.topic(name).is_some_and(is_old))
                .await;
            return Ok(());
        }
    }
}
