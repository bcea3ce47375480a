//! Promotion of a copy to a regular topic, and demotion back to a copy.
//!
//! ```text
//!  copy ─ promote ─► accepts producers, with leader epochs above the source's
//!    ▲                                    │
//!    └───────────── demote ◄──────────────┘ once the source has all records and continues with higher epochs
//! ```

use std::{fs, path::PathBuf, sync::Arc};

use broker_common::causes::in_full;
use broker_protocol::topic_settings::RESTORE_SOURCE_PREFIX;
use broker_protocol::{ErrorCode, TopicId, TopicName};

use super::{MirrorError, Mirrors, check_origin, cluster, failed, run, settings::MIRROR_CONTROLS};
use crate::{
    clock::Clock,
    cluster::{
        file_store::MirrorOf,
        topic_config::TRANSACTION_STATE,
        topics::{Topic, Topics},
    },
    durable::{replace_file, sync_folder},
    replica::partition::{AppendTime, Writer},
};

/// Promotes a copy: fences its mirror, aborts open transactions and admits producers.
///
/// # Errors
/// No such topic, or metadata that cannot be written.
pub(crate) async fn promote(mirrors: &Arc<Mirrors>, name: TopicName) -> Result<(), MirrorError> {
    let (this, topic) = (Arc::clone(mirrors), name.clone());
    match &mirrors.member {
        Some(member) => cluster::promote(mirrors, member, &name).await?,
        None => run(mirrors, move || release(&this, &name)).await?,
    }
    tracing::info!(%topic, "mirror promoted: the topic accepts producers");
    Ok(())
}

/// Demotes a topic to a copy of the topic in another cluster: producers are refused and a mirror may write.
/// The mirror checks that the two logs match.
///
/// # Errors
/// The topic does not exist, mirrors a different cluster or cannot be a copy; or the metadata write failed.
pub(crate) async fn demote(
    mirrors: &Arc<Mirrors>,
    name: TopicName,
    cluster_id: String,
) -> Result<(), MirrorError> {
    check_origin(&mirrors.topics, &name, &cluster_id)?;
    let (this, topic) = (Arc::clone(mirrors), name.clone());
    match &mirrors.member {
        Some(member) => cluster::demote(member, &name, &cluster_id).await?,
        None => run(mirrors, move || bind(&this, &name, &cluster_id)).await?,
    }
    tracing::info!(%topic, "topic demoted to a mirror: producers are refused");
    Ok(())
}

/// Sets the source in `mirror`, unless it already has a different one. A restore may hand its topic over to a mirror.
pub(super) fn set_source(
    mirror: &mut Option<MirrorOf>,
    name: &TopicName,
    cluster_id: &str,
) -> Result<(), MirrorError> {
    // The detour of a promotion would let producers in, and raise the leader epochs above the source's.
    if !cluster_id.starts_with(RESTORE_SOURCE_PREFIX) {
        mirror.take_if(|mirror| mirror.cluster_id.starts_with(RESTORE_SOURCE_PREFIX));
    }

    let mirror = mirror.get_or_insert_with(|| MirrorOf {
        cluster_id: cluster_id.to_owned(),
        mirror_epoch: MirrorOf::NOT_BEGUN,
    });
    if mirror.cluster_id == cluster_id {
        return Ok(());
    }
    Err(MirrorError::Invalid(format!(
        "{name} is already mirrored from cluster {}",
        mirror.cluster_id
    )))
}

fn bind(mirrors: &Mirrors, name: &TopicName, cluster_id: &str) -> Result<(), MirrorError> {
    let begin = |topic: &mut Topic| set_source(&mut topic.mirror, name, cluster_id);
    // Produce requests may be in flight. A mirror that already writes the topic continues.
    let close = |topic: &Topic| {
        let mirror = topic.mirror.as_ref();
        let is_begun = mirror.is_some_and(|mirror| mirror.mirror_epoch != MirrorOf::NOT_BEGUN);
        for partition in topic.online().filter(|_| !is_begun) {
            let closed = partition.admit(Writer::Nobody);
            closed.map_err(|error| failed(partition, &error))?;
        }
        Ok(())
    };
    mirrors.topics.change_mirror(name, begin, close)
}

/// Raises the topic's leader epochs above the source's, aborts open transactions, and clears producer state,
/// because the source's producer ids can collide with local ones.
fn release(mirrors: &Mirrors, name: &TopicName) -> Result<(), MirrorError> {
    let end = |topic: &mut Topic| {
        let note = marker_path(&mirrors.topics, topic);
        replace_file(&note, &[]).map_err(|failed| MirrorError::Change {
            message: format!("cannot write {}: {}", note.display(), failed.source),
            code: ErrorCode::KafkaStorageError,
        })?;
        topic.mirror = None;
        for name in MIRROR_CONTROLS {
            topic.overrides.remove(name);
        }
        for (index, slot) in topic.partitions.iter().enumerate() {
            let epoch = slot.as_ref().map(|partition| partition.leader_epoch());
            if let (Some(epoch), Some(stored)) = (epoch, topic.leader_epochs.get_mut(index)) {
                *stored = epoch.saturating_add(1);
            }
        }
        Ok::<_, MirrorError>(())
    };
    let release = |topic: &Topic| {
        for (slot, &epoch) in topic.partitions.iter().zip(&topic.leader_epochs) {
            let Some(partition) = slot.as_ref().filter(|partition| !partition.is_offline()) else {
                continue;
            };
            let released = partition.release(epoch, mirrors.now());
            released.map_err(|error| failed(partition, &error))?;
        }
        remove_note(&mirrors.topics, topic);
        Ok(())
    };
    mirrors.topics.change_mirror(name, end, release)
}

/// Returns the marker file that exists from before a promotion is stored until the logs are released.
fn marker_path(topics: &Topics, topic: &Topic) -> PathBuf {
    topics
        .dir()
        .path()
        .join(format!("promoting.{}.note", TopicId(topic.topic_id)))
}

fn remove_note(topics: &Topics, topic: &Topic) {
    let removed =
        fs::remove_file(marker_path(topics, topic)).and_then(|()| sync_folder(topics.dir().path()));
    if let Err(error) = removed
        && error.kind() != std::io::ErrorKind::NotFound
    {
        tracing::warn!(topic = %topic.name, %error, "cannot remove the note of a promotion; remove it by hand");
    }
}

/// Releases the logs of the promotions that a crash interrupted.
pub(crate) fn finish_promotions(topics: &Topics, clock: &dyn Clock) {
    let now = AppendTime {
        wall_ms: clock.now_ms(),
        monotonic: clock.monotonic(),
    };
    // Earlier builds left no marker file, but their open transactions can only be a source's.
    let had_producers = topics.get(TRANSACTION_STATE).is_some();
    for topic in topics.all().iter().filter(|topic| topic.mirror.is_none()) {
        let is_noted = matches!(marker_path(topics, topic).try_exists(), Ok(true));
        let mut unfinished = topic.online().filter(|partition| {
            is_noted
                || (!had_producers
                    && partition
                        .open_transactions()
                        .is_ok_and(|open| !open.is_empty()))
        });
        match unfinished.try_for_each(|partition| partition.release(partition.leader_epoch(), now))
        {
            Ok(()) if is_noted => remove_note(topics, topic),
            Ok(()) => {}
            Err(error) => tracing::warn!(
                topic = %topic.name, error = in_full(&error),
                "cannot finish the promotion of a copy; its source's open transactions may block read_committed \
                 consumers until the next start retries"
            ),
        }
    }
}
