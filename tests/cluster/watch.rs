//! Asks every broker all the time who leads (K3) and how far the partitions reach (K4).

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::{Result, ensure};
use broker_client::protocol::messages::ListOffsetsRequest;
use broker_client::protocol::messages::list_offsets::{ListOffsetsPartition, ListOffsetsTopic};
use broker_client::{ClientConfig, Dialer, Peer};

use crate::PATIENCE;
use crate::brokers::Broker;
use crate::tasks::{Tasks, locked};
use crate::view::View;

const INTERVAL: Duration = Duration::from_millis(150);

/// A topic and the index of a partition.
type Name = (String, i32);

/// Everything that the brokers have said.
#[derive(Debug, Default)]
pub(crate) struct Sightings {
    /// The leader of each partition and leader epoch.
    leaders: BTreeMap<(Name, i32), i32>,
    /// The greatest high watermark of each partition, by leader epoch.
    ends: BTreeMap<Name, BTreeMap<i32, i64>>,
}

impl Sightings {
    /// The number of leader epochs seen in all partitions.
    pub(crate) fn epochs(&self) -> usize {
        self.leaders.len()
    }

    fn leader(&mut self, name: &Name, epoch: i32, leader: i32) -> Result<()> {
        let first = *self.leaders.entry((name.clone(), epoch)).or_insert(leader);
        ensure!(
            first == leader,
            "K3: {first} and {leader} lead {name:?} in epoch {epoch}"
        );
        Ok(())
    }

    /// Returns the least high watermark that a leader may report from now on. A deposed one may lag behind its
    /// successor.
    fn floor(&self, name: &Name, epoch: i32) -> i64 {
        let ends = self.ends.get(name).into_iter();
        let earlier = ends.flat_map(|ends| ends.range(..=epoch));
        earlier.map(|(_, end)| *end).max().unwrap_or(0)
    }

    fn end(&mut self, name: &Name, epoch: i32, end: i64, floor: i64) -> Result<()> {
        ensure!(
            end >= floor,
            "K4: the high watermark of {name:?} went back from {floor} to {end} in epoch {epoch}"
        );
        let ends = self.ends.entry(name.clone()).or_default();
        ends.insert(epoch, end);
        Ok(())
    }
}

/// Starts one task for each broker.
pub(crate) fn start(tasks: &mut Tasks, brokers: &[Broker]) -> Arc<Mutex<Sightings>> {
    let sightings = Arc::default();
    for broker in brokers {
        let watch = watch(
            broker.id,
            broker.host.address.clone(),
            Arc::clone(&sightings),
        );
        tasks.spawn(format!("broker {}", broker.id), |stop| async move {
            stop.run_until_cancelled(watch).await.unwrap_or(Ok(()))
        });
    }
    sightings
}

async fn watch(id: i32, address: String, sightings: Arc<Mutex<Sightings>>) -> Result<()> {
    let dialer = Dialer::new(&ClientConfig::new(&address)).await?;
    loop {
        tokio::time::sleep(INTERVAL).await;
        let Ok(peer) = dialer.dial(&address).await else {
            continue;
        };
        while let Ok(view) = View::of(&peer, None).await {
            for (name, partition) in view.partitions.iter().filter(|(_, it)| it.leader >= 0) {
                locked(&sightings).leader(name, partition.epoch, partition.leader)?;
                if partition.leader != id {
                    continue;
                }
                let floor = locked(&sightings).floor(name, partition.epoch);
                if let Some(end) = high_watermark(&peer, name, partition.epoch).await {
                    locked(&sightings).end(name, partition.epoch, end, floor)?;
                }
            }
            tokio::time::sleep(INTERVAL).await;
        }
    }
}

/// Asks as a consumer does. Returns `None` if the broker does not answer as the leader of this epoch.
async fn high_watermark(peer: &Peer, (topic, partition): &Name, epoch: i32) -> Option<i64> {
    let request = ListOffsetsRequest {
        replica_id: -1,
        topics: vec![ListOffsetsTopic {
            name: topic.as_str().into(),
            partitions: vec![ListOffsetsPartition {
                partition_index: *partition,
                current_leader_epoch: epoch,
                timestamp: -1,
            }],
        }],
        ..ListOffsetsRequest::default()
    };
    let response = peer.call(request, PATIENCE).await.ok()?;
    let answer = response.topics.first()?.partitions.first()?;
    (answer.error_code == 0).then_some(answer.offset)
}

#[test]
fn two_leaders_of_an_epoch_and_a_falling_high_watermark_are_noticed() {
    let (mut seen, name) = (Sightings::default(), ("t".to_owned(), 0));
    seen.leader(&name, 4, 1).unwrap();
    seen.leader(&name, 5, 2).unwrap();
    let said = seen.leader(&name, 4, 2).unwrap_err().to_string();
    assert!(said.starts_with("K3"), "{said}");
    seen.end(&name, 4, 10, seen.floor(&name, 4)).unwrap();
    seen.end(&name, 5, 20, seen.floor(&name, 5)).unwrap();
    seen.end(&name, 4, 10, seen.floor(&name, 4)).unwrap();
    let said = seen.end(&name, 6, 19, seen.floor(&name, 6)).unwrap_err();
    assert!(said.to_string().starts_with("K4"), "{said}");
}
