//! Consumers that join a group, beside each other and beside librdkafka.

use std::process::Command;

use broker_client::consumer::{Consumer, ConsumerConfig};
use test_support::Process;
use tokio::time::{Instant, timeout};

use super::*;

/// A group, and the partitions and offsets that its members have received.
struct Group {
    client: Client,
    topic: TopicName,
    config: ConsumerConfig,
    members: Vec<Consumer>,
    kcat: Option<Process>,
    produced: Vec<(i32, i64)>,
    /// The index of the member, the partition and the offset.
    received: Vec<(usize, i32, i64)>,
}

impl Group {
    async fn join(&mut self) {
        let opened = Consumer::open(&self.client, self.config.clone()).await;
        self.members.push(opened.unwrap());
    }

    /// Returns the partitions and offsets that kcat has printed.
    fn printed(&self) -> Vec<(i32, i64)> {
        let output = self.kcat.as_ref().map(|kcat| kcat.output().unwrap());
        let parse = |line: &str| {
            let (partition, offset) = line.strip_prefix("record ")?.split_once(' ')?;
            partition.parse().ok().zip(offset.parse().ok())
        };
        output
            .unwrap_or_default()
            .lines()
            .filter_map(parse)
            .collect()
    }

    /// Produces to every partition until the members of this crate get these numbers of them, and kcat the rest.
    async fn expect_shares(&mut self, expected: &[usize]) {
        let deadline = Instant::now() + Duration::from_secs(30);
        let producer = self.client.producer(ProducerConfig::default()).unwrap();
        let topics = self.client.topics(Some(&self.config.topics)).await.unwrap();
        loop {
            let before = self.received.len();
            for partition in topics
                .iter()
                .flat_map(|topic| &topic.partitions)
                .map(|p| p.partition)
            {
                let record = ProducerRecord::new(self.topic.clone(), "x").with_partition(partition);
                producer.send(record).await.unwrap().await.unwrap();
                let offset = self
                    .produced
                    .iter()
                    .filter(|(p, _)| *p == partition)
                    .count();
                self.produced.push((partition, offset.try_into().unwrap()));
            }
            while self.received.len() + self.printed().len() < self.produced.len() {
                assert!(
                    Instant::now() < deadline,
                    "no shares of {expected:?}: {:?}",
                    self.received
                );
                for (index, member) in self.members.iter_mut().enumerate() {
                    if let Ok(next) = timeout(Duration::from_millis(100), member.next()).await {
                        let batch = next.unwrap().unwrap();
                        self.received.extend(
                            batch
                                .offsets
                                .clone()
                                .map(|offset| (index, batch.partition, offset)),
                        );
                        member.mark(&batch, batch.offsets.end);
                    }
                }
            }
            let share = |index| {
                self.received
                    .iter()
                    .skip(before)
                    .filter(|(by, ..)| *by == index)
                    .count()
            };
            if (0..self.members.len())
                .map(share)
                .eq(expected.iter().copied())
            {
                return;
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn members_and_kcat_share_a_topic_and_get_each_record_once() {
    let client = connect().await;
    let topic = new_topic(&client, 2, &[]).await;
    let mut config = ConsumerConfig::new(topic.as_str(), [topic.clone()]);
    // Only rebalances and `close` commit, and only leaving ends a session in time.
    config.commit_interval = Duration::from_secs(3600);
    config.session_timeout = Duration::from_secs(60);
    config.refresh_interval = Duration::from_millis(200);
    let mut group = Group {
        client,
        topic,
        config,
        members: Vec::new(),
        kcat: None,
        produced: Vec::new(),
        received: Vec::new(),
    };
    group.join().await;
    group.expect_shares(&[2]).await;
    group.join().await;
    group.expect_shares(&[1, 1]).await;
    group.members.remove(0).close().await.unwrap();
    group
        .client
        .create_partitions(&group.topic, 6)
        .await
        .unwrap();
    group.expect_shares(&[6]).await;

    let dir = tempfile::tempdir().unwrap();
    let mut kcat = Command::new("kcat");
    kcat.args(["-b", kafka().bootstrap(), "-quf", "record %p %o\n"]);
    kcat.args([
        "-X",
        "heartbeat.interval.ms=200",
        "-X",
        "fetch.wait.max.ms=50",
    ]);
    kcat.args(["-G", &group.config.group, group.topic.as_str()]);
    group.kcat = Some(Process::start("kcat", &kcat, &dir.path().join("kcat")).unwrap());
    group.expect_shares(&[3]).await;
    // kcat assigns from here on, because it is the oldest member.
    group.members.remove(0).close().await.unwrap();
    group.join().await;
    group.expect_shares(&[3]).await;

    let mut all = group.printed();
    all.extend(
        group
            .received
            .iter()
            .map(|(_, partition, offset)| (*partition, *offset)),
    );
    all.sort_unstable();
    group.produced.sort_unstable();
    assert_eq!(all, group.produced);
}
