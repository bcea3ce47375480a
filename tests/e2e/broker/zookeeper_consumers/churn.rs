//! Consumers come and go under load: they close, vanish without a commit, or lose ZooKeeper until they expire.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use broker_client::protocol::TopicName;
use broker_client::zookeeper::consumer::{Batch, Consumer, ConsumerConfig};
use broker_client::zookeeper::{Ensemble, api};
use broker_client::{Client, ClientConfig, ProducerConfig, ProducerRecord};
use futures::future::{join_all, try_join_all};
use test_support::{Fault, TcpProxy, random_topic, wait_until_async, zookeeper};
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::PATIENCE;
use crate::harness::{OurBroker, seeds};
use crate::rng::Rng;

const PARTITIONS: i32 = 64;
const CHANGES: usize = 200;
const MAX_CONSUMERS: usize = 12;
const SESSION_TIMEOUT: Duration = Duration::from_secs(3);

/// The deliveries of one partition.
#[derive(Debug, Default)]
struct Deliveries {
    /// Each owner in turn: a consumer and its generation.
    owners: Vec<(String, u64)>,
    is_in_process: bool,
    /// The offset below which every record was delivered.
    end: i64,
    count: i64,
}

#[derive(Debug, Default)]
struct Ledger {
    partitions: BTreeMap<i32, Deliveries>,
    faults: Vec<String>,
}

impl Ledger {
    fn begin(&mut self, consumer: &str, batch: &Batch) {
        let seen = self.partitions.entry(batch.partition).or_default();
        let mut fault = |what| {
            self.faults.push(format!(
                "{consumer}, {} {:?}: {what}",
                batch.partition, batch.offsets
            ));
        };
        if std::mem::replace(&mut seen.is_in_process, true) {
            fault("another consumer is processing the partition");
        }
        let owner = (consumer.to_owned(), batch.generation);
        if seen.owners.last() != Some(&owner) {
            if seen.owners.contains(&owner) {
                fault("a former owner delivers after its successor");
            }
            seen.owners.push(owner);
        }
        let records = batch.records.records(1 << 20).unwrap();
        let offsets = records.iter().map(|record| record.unwrap().offset);
        for offset in offsets.filter(|offset| batch.offsets.contains(offset)) {
            if offset > seen.end {
                fault("records were skipped");
            }
            seen.end = seen.end.max(offset + 1);
            seen.count += 1;
        }
    }

    fn sum(&self, of: impl Fn(&Deliveries) -> i64) -> i64 {
        self.partitions.values().map(of).sum()
    }
}

struct Member {
    id: String,
    proxy: TcpProxy,
    /// Takes true to close the consumer, and false to drop it.
    leave: oneshot::Sender<bool>,
}

struct Group {
    client: Client,
    config: ConsumerConfig,
    session: api::Client,
    ledger: Arc<Mutex<Ledger>>,
    members: Vec<Member>,
    /// The proxies of members that have left, whose sessions still have to close.
    proxies: Vec<TcpProxy>,
    tasks: JoinSet<()>,
}

impl Group {
    async fn add(&mut self, rng: &mut Rng) {
        let proxy = TcpProxy::start(&zookeeper().address()).await.unwrap();
        let mut config = self.config.clone();
        config.ensemble.address = proxy.address().to_string();
        config.host = rng.below(1000).to_string();
        let consumer = Consumer::open(&self.client, config).await.unwrap();
        let (id, (leave, left)) = (consumer.id().to_owned(), oneshot::channel());
        self.members.push(Member { id, proxy, leave });
        self.tasks
            .spawn(consume(consumer, Arc::clone(&self.ledger), left));
    }

    fn remove(&mut self, rng: &mut Rng) {
        let index = usize::try_from(rng.below(self.members.len() as u64)).unwrap();
        let member = self.members.swap_remove(index);
        member.leave.send(rng.chance(50)).unwrap();
        self.proxies.push(member.proxy);
    }

    /// Cuts a member off from ZooKeeper, but not from the broker, until its session has expired.
    async fn expire(&self) {
        self.members[0].proxy.set(Fault::Stall);
        sleep(SESSION_TIMEOUT * 3 / 2).await;
        self.members[0].proxy.set(Fault::None);
    }

    /// Returns true if the members, in order, own even ranges of all partitions.
    async fn is_balanced(&self) -> bool {
        let owner = async |partition| {
            let path = format!("/consumers/{}/owners/t/{partition}", self.config.group);
            let data = self.session.get_data(&path).await.map(|(data, _)| data);
            String::from_utf8(data.unwrap_or_default()).unwrap()
        };
        let owners = join_all((0..PARTITIONS).map(owner)).await;
        let members: BTreeSet<_> = self.members.iter().map(|m| format!("{}-0", m.id)).collect();
        let each = owners.len() / members.len();
        let ranges = || owners.chunk_by(|a, b| a == b);
        ranges().map(|range| &range[0]).eq(&members)
            && ranges().all(|range| (each..=each + 1).contains(&range.len()))
    }
}

async fn consume(
    mut consumer: Consumer,
    ledger: Arc<Mutex<Ledger>>,
    mut left: oneshot::Receiver<bool>,
) {
    loop {
        let batch = tokio::select! {
            biased;
            closes = &mut left => {
                if closes == Ok(true) {
                    // A member that has just expired cannot commit.
                    let _fenced = consumer.close().await;
                }
                return;
            }
            batch = consumer.next() => batch.unwrap().unwrap(),
        };
        ledger.lock().unwrap().begin(consumer.id(), &batch);
        sleep(Duration::from_millis(1)).await;
        ledger
            .lock()
            .unwrap()
            .partitions
            .get_mut(&batch.partition)
            .unwrap()
            .is_in_process = false;
        consumer.mark(&batch, batch.offsets.end);
    }
}

/// Sends records to every partition until it is stopped, and returns their number.
async fn produce(client: Client, topic: TopicName, stop: &CancellationToken) -> i64 {
    let (producer, mut produced) = (client.producer(ProducerConfig::default()).unwrap(), 0);
    while !stop.is_cancelled() {
        let mut deliveries = Vec::new();
        for n in 0..5 * PARTITIONS {
            let record = ProducerRecord::new(topic.clone(), "value").with_partition(n % PARTITIONS);
            deliveries.push(producer.send(record).await.unwrap());
            produced += 1;
        }
        try_join_all(deliveries).await.unwrap();
        sleep(Duration::from_millis(200)).await;
    }
    produced
}

/// Changes the group in bursts, and returns the time from the end of each burst to the balance, sorted.
async fn churn(group: &mut Group, rng: &mut Rng) -> Vec<Duration> {
    let mut times = Vec::new();
    for change in 1..=CHANGES {
        sleep(Duration::from_millis(rng.below(150))).await;
        let size = group.members.len();
        if size < 2 || (size < MAX_CONSUMERS && rng.chance(55)) {
            group.add(rng).await;
        } else {
            group.remove(rng);
        }
        if change % 5 == 0 {
            let quiet = Instant::now();
            wait_until_async(PATIENCE, || group.is_balanced())
                .await
                .unwrap();
            times.push(quiet.elapsed());
        }
        if change % 25 == 0 {
            group.expire().await;
            wait_until_async(PATIENCE, || group.is_balanced())
                .await
                .unwrap();
        }
    }
    times.sort();
    times
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "Consumers come and go 200 times over 64 partitions. Each record has one owner at a time, and arrives at \
            least once. Run: tests/long zookeeper_consumers"]

async fn long_zookeeper_consumers() {
    for seed in seeds(0..1) {
        println!("seed {seed}");
        let broker = OurBroker::start();
        broker.create_topic("t", PARTITIONS, &[]);
        let client = Client::connect(ClientConfig::new(&broker.address))
            .await
            .unwrap();
        let ensemble = Ensemble {
            address: zookeeper().address(),
            session_timeout: SESSION_TIMEOUT,
            login: None,
            tls: None,
        };
        let observer = Ensemble {
            session_timeout: PATIENCE,
            ..ensemble.clone()
        };
        let topic = TopicName::new("t").unwrap();
        let mut group = Group {
            client: client.clone(),
            session: observer.connect().await.unwrap(),
            config: ConsumerConfig::new(ensemble, &random_topic("group"), topic.clone()),
            ledger: Arc::default(),
            members: Vec::new(),
            proxies: Vec::new(),
            tasks: JoinSet::new(),
        };
        let stop = CancellationToken::new();
        let changes = async {
            let _stops_the_producer = stop.drop_guard_ref();
            churn(&mut group, &mut Rng(seed)).await
        };
        let (produced, times) = tokio::join!(produce(client, topic, &stop), changes);
        let delivered = || group.ledger.lock().unwrap().sum(|seen| seen.end);
        let _checked_below = wait_until_async(PATIENCE, || async { delivered() >= produced }).await;
        group.members.clear();
        group.tasks.join_all().await;

        let ledger = group.ledger.lock().unwrap();
        assert_eq!(ledger.faults, [""; 0]);
        assert_eq!(ledger.sum(|seen| seen.end), produced);
        println!(
            "{produced} records, {} repeated, {} ownerships; balanced after {} bursts in {:.0?} (median), {:.0?} (longest)",
            ledger.sum(|seen| seen.count) - produced,
            ledger.sum(|seen| i64::try_from(seen.owners.len()).unwrap()),
            times.len(),
            times[times.len() / 2],
            times[times.len() - 1],
        );
    }
}
