//! A consumer that reads along and commits its group's offsets, through all faults.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use broker_client::protocol::TopicName;
use broker_client::protocol::record::RecordBatch;
use broker_client::{Client, FetchOptions};

use crate::PATIENCE;
use crate::tasks::{Tasks, eventually, locked};
use crate::view::connect;
use crate::writers::PARTITIONS;

const GROUP: &str = "readers";

const COMMIT_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Debug, Default)]
struct Progress {
    /// The batches read, by partition.
    read: BTreeMap<i32, Vec<RecordBatch>>,
    /// The number of commits that were acknowledged and read back.
    commits: usize,
}

/// The consumer of one topic.
#[derive(Debug, Clone, Default)]
pub(crate) struct Reader(Arc<Mutex<Progress>>);

impl Reader {
    /// Starts reading each partition from its beginning.
    pub(crate) async fn start(
        tasks: &mut Tasks,
        addresses: &[String],
        topic: &TopicName,
    ) -> Result<Self> {
        let (reader, client) = (Self::default(), connect(addresses, 0).await?);
        for partition in 0..PARTITIONS {
            locked(&reader.0).read.insert(partition, Vec::new());
            let read = reader.clone();
            let read = read.read(client.clone(), topic.clone(), partition);
            tasks.spawn(format!("reader of {partition}"), |stop| async move {
                stop.run_until_cancelled(read).await.unwrap_or(Ok(()))
            });
        }
        let client = connect(addresses, 1).await?;
        let commit = reader.clone().commit(client, topic.clone());
        tasks.spawn("the group".to_owned(), |stop| async move {
            stop.run_until_cancelled(commit).await.unwrap_or(Ok(()))
        });
        Ok(reader)
    }

    /// The number of commits so far.
    pub(crate) fn commits(&self) -> usize {
        locked(&self.0).commits
    }

    /// Waits for a commit that begins from now on.
    pub(crate) async fn progress(&self) -> Result<()> {
        let enough = self.commits() + 2;
        let progress = eventually(PATIENCE, || async {
            ensure!(self.commits() >= enough, "K6: the group cannot commit");
            Ok(())
        });
        progress.await
    }

    /// Waits until the consumer has read a partition up to `end`, and returns the batches that begin below it.
    pub(crate) async fn up_to(&self, partition: i32, end: i64) -> Result<Vec<RecordBatch>> {
        let read = eventually(PATIENCE, || async {
            let read = &locked(&self.0).read[&partition];
            ensure!(position(read) >= end, "it is at {}", position(read));
            let below = read.iter().filter(|it| it.header().base_offset < end);
            Ok(below.cloned().collect())
        });
        let place = || format!("K1: the consumer of {partition} does not reach {end}");
        read.await.with_context(place)
    }

    async fn read(self, client: Client, topic: TopicName, partition: i32) -> Result<()> {
        let mut range = client.fetch_range(topic, partition, 0..i64::MAX, FetchOptions::default());
        while let Some(fetched) = range.next().await.context("K4: a fetch has failed")? {
            let mut progress = locked(&self.0);
            let read = progress.read.entry(partition).or_default();
            read.push(fetched.batch);
        }
        Ok(())
    }

    /// Commits, and checks before each commit that the one before still stands.
    async fn commit(self, client: Client, topic: TopicName) -> Result<()> {
        let partitions: Vec<i32> = (0..PARTITIONS).collect();
        loop {
            let positions: BTreeMap<i32, i64> = (locked(&self.0).read.iter())
                .map(|(partition, read)| (*partition, position(read)))
                .collect();
            client.commit_offsets(GROUP, &topic, &positions).await?;
            tokio::time::sleep(COMMIT_INTERVAL).await;
            let found = client.committed_offsets(GROUP, &topic, &partitions).await?;
            let stands = |(partition, offset): (&i32, &i64)| found[partition] == Some(*offset);
            ensure!(
                positions.iter().all(stands),
                "K1: {positions:?} was committed, and {found:?} is found"
            );
            locked(&self.0).commits += 1;
        }
    }
}

fn position(read: &[RecordBatch]) -> i64 {
    read.last().map_or(0, |it| it.header().next_offset())
}
