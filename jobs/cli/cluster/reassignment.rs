//! Moves of partitions between brokers, and the choice of a disk with room for each new replica.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use broker_client::protocol::{ErrorCode, TopicName};
use broker_client::{Broker, Client, Replicas};
use broker_common::causes::in_full;
use bytesize::ByteSize;
use loader_pipeline::joined;

use super::disks::{Disk, Disks};
use crate::cli::warn;
use crate::failure::Failure;

/// The new replicas of one partition.
pub(super) struct Reassignment {
    pub(super) now: Replicas,
    pub(super) to: Vec<i32>,
    /// The size of one replica.
    log_bytes: u64,
    /// The directory of each new replica whose broker has several.
    directories: Vec<(Broker, String)>,
}

impl Reassignment {
    pub(super) const fn new(now: Replicas, to: Vec<i32>, log_bytes: u64) -> Self {
        Self {
            now,
            to,
            log_bytes,
            directories: Vec::new(),
        }
    }

    fn added(&self) -> Vec<i32> {
        let brokers = self.to.iter().copied();
        Vec::from_iter(brokers.filter(|id| !self.now.brokers.contains(id)))
    }

    pub(super) fn bytes_to_copy(&self) -> u64 {
        self.log_bytes * self.added().len() as u64
    }
}

/// Begins moves of one topic.
pub(super) async fn begin(
    client: &Client,
    topic: &TopicName,
    moves: &[Reassignment],
) -> broker_client::Result<()> {
    for one in moves {
        let partition = one.now.partition;
        for (broker, path) in &one.directories {
            match client.move_log(broker, topic, partition, path).await {
                // A broker that lacks the replica answers so, and remembers the directory.
                Err(error) if error.code() != Some(ErrorCode::ReplicaNotAvailable) => {
                    warn(&format!(
                        "broker {} chooses the disk of {topic}-{partition} itself: {}",
                        broker.node_id,
                        in_full(&error)
                    ));
                }
                _ => {}
            }
        }
    }

    let wanted = moves
        .iter()
        .map(|one| (one.now.partition, Some(one.to.clone())));
    client.reassign(topic, &Vec::from_iter(wanted)).await
}

/// Gives each new replica a disk with room for it, or refuses. The moves of a batch run at once, and the batches one after
/// another. A broker whose free space is unknown is not checked.
pub(super) fn choose_disks<'a>(
    disks: &Disks,
    batches: impl IntoIterator<Item = &'a mut [Reassignment]>,
) -> Result<(), Failure> {
    let mut brokers = BTreeMap::<i32, Vec<PlannedDisk<'_>>>::new();
    for disk in disks.known.iter().filter_map(PlannedDisk::of) {
        let own = brokers.entry(disk.now.broker.node_id).or_default();
        own.push(disk);
    }

    for batch in batches {
        // Small logs must not take the only place that a large one has.
        let mut by_size = Vec::from_iter(batch.iter_mut());
        by_size.sort_by_key(|one| Reverse(one.log_bytes));
        for one in by_size {
            for broker in one.added() {
                if let Some(own) = brokers.get_mut(&broker) {
                    add_replica(broker, own, one)?;
                }
            }
        }

        for one in &*batch {
            for broker in one.now.brokers.iter().filter(|id| !one.to.contains(id)) {
                let own = brokers.get_mut(broker).into_iter().flatten();
                own.for_each(|disk| disk.remove(&one.now));
            }
        }
    }
    Ok(())
}

/// Among a broker's disks with enough room, chooses as the broker would: the one with the most room for each of its logs.
fn add_replica(
    broker: i32,
    disks: &mut [PlannedDisk<'_>],
    one: &mut Reassignment,
) -> Result<(), Failure> {
    let has_several = disks.len() > 1;
    let fitting = disks.iter_mut().filter(|disk| disk.room >= one.log_bytes);
    let Some(best) = fitting.max_by_key(|disk| disk.room / (disk.log_count + 1)) else {
        return Err(no_room(broker, disks, one));
    };

    best.room -= one.log_bytes;
    best.log_count += 1;
    if has_several {
        let Disk {
            broker, directory, ..
        } = best.now;
        one.directories
            .push((broker.clone(), directory.path.clone()));
    }
    Ok(())
}

fn no_room(broker: i32, disks: &[PlannedDisk<'_>], one: &Reassignment) -> Failure {
    let rooms = disks
        .iter()
        .map(|disk| format!("{} in {}", ByteSize(disk.room), disk.now.directory.path));
    Failure::usage(format!(
        "broker {broker} would need {} on one disk for {}-{}, but with the other moves has only {} above its min_free_bytes",
        ByteSize(one.log_bytes),
        one.now.topic,
        one.now.partition,
        joined(rooms, " and ")
    ))
    .try_this("free space there, lower a retention, or add a disk or a broker; no replica has moved")
}

/// A disk as the moves planned so far leave it.
struct PlannedDisk<'a> {
    now: &'a Disk,
    room: u64,
    log_count: u64,
    /// The bytes of its present logs, by topic and partition.
    sizes: BTreeMap<(TopicName, i32), u64>,
}

impl<'a> PlannedDisk<'a> {
    fn of(disk: &'a Disk) -> Option<Self> {
        let logs = disk.logs();
        let sizes = logs.map(|log| ((log.topic.clone(), log.partition), log.bytes));
        Some(Self {
            now: disk,
            room: disk.room?,
            log_count: disk.logs().count() as u64,
            sizes: sizes.collect(),
        })
    }

    /// Frees the space of a partition's log, if the disk has that.
    fn remove(&mut self, replicas: &Replicas) {
        let key = (replicas.topic.clone(), replicas.partition);
        if let Some(bytes) = self.sizes.remove(&key) {
            self.room += bytes;
            self.log_count -= 1;
        }
    }
}
