//! Consumers that join a group, beside each other and beside librdkafka.

use std::process::Command;

use broker_client::consumer::{Consumer, ConsumerConfig, Position};
use futures::FutureExt as _;
use test_support::Process;
use tokio::time::{Instant, sleep, timeout};

use super::*;

/// A group, and the partitions and offsets that its members have received.
struct Group {
    client: Client,
    topic: TopicName,
    /// The number of partitions. A broker's metadata may show a new one only after its creation was acknowledged.
    partitions: i32,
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
        let deadline = Instant::now() + Duration::from_secs(90);
        let producer = self.client.producer(ProducerConfig::default()).unwrap();
        loop {
            let before = self.received.len();
            for partition in 0..self.partitions {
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
                    "no shares of {expected:?}; produced {:?}, received {:?}, and kcat {:?}",
                    self.produced,
                    self.received,
                    self.printed()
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
    config.session_timeout = Duration::from_secs(300);
    config.refresh_interval = Duration::from_millis(200);
    let mut group = Group {
        client,
        topic,
        partitions: 2,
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
    group.partitions = 6;
    let grown = group
        .client
        .create_partitions(&group.topic, group.partitions);
    grown.await.unwrap();
    group.expect_shares(&[6]).await;

    let dir = tempfile::tempdir().unwrap();
    // The log of kcat would otherwise land in the middle of its records.
    let mut kcat = Command::new("sh");
    kcat.args(["-c", "exec kcat \"$@\" 2>/dev/null", "sh"]);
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

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_is_cancelled_at_every_wait_still_reads_and_commits() {
    let client = connect().await;
    let topic = new_topic(&client, 1, &[]).await;
    let producer = client.producer(ProducerConfig::default()).unwrap();
    let record = ProducerRecord::new(topic.clone(), "x");
    producer.send(record).await.unwrap().await.unwrap();
    let mut config = ConsumerConfig::new(topic.as_str(), [topic.clone()]);
    config.end = Some(Position::Latest);
    let mut member = Consumer::open(&client, config).await.unwrap();
    let read = async {
        loop {
            match member.next().now_or_never().map(Result::unwrap) {
                Some(Some(batch)) => member.mark(&batch, batch.offsets.end),
                Some(None) => break,
                None => sleep(Duration::from_millis(5)).await,
            }
        }
    };
    timeout(Duration::from_secs(60), read).await.unwrap();
    let committed = client.committed_offsets(topic.as_str(), &topic, &[0]).await;
    assert_eq!(committed.unwrap()[&0], Some(1));
}

#[tokio::test(flavor = "multi_thread")]
async fn offsets_of_a_deleted_topic_are_not_committed_to_its_successor() {
    let client = connect().await;
    let topic = new_topic(&client, 1, &[]).await;
    let producer = client.producer(ProducerConfig::default()).unwrap();
    let record = ProducerRecord::new(topic.clone(), "x");
    producer.send(record).await.unwrap().await.unwrap();
    let config = ConsumerConfig::new(topic.as_str(), [topic.clone()]);
    let mut member = Consumer::open(&client, config).await.unwrap();
    let batch = member.next().await.unwrap().unwrap();
    member.mark(&batch, batch.offsets.end);

    let old_id = client.topic_id(&topic).await.unwrap();
    client.delete_topic(&topic).await.unwrap();
    let recreate = async {
        while client.create_topic(&topic, 1, 1, &[]).await.is_err() {
            sleep(Duration::from_millis(50)).await;
        }
        while !client.topic_id(&topic).await.is_ok_and(|id| id != old_id) {
            sleep(Duration::from_millis(50)).await;
        }
    };
    timeout(Duration::from_secs(60), recreate).await.unwrap();
    let closed = member.close().await;
    assert!(
        matches!(closed, Err(Error::TopicReplaced { .. })),
        "{closed:?}"
    );
}
