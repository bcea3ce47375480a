//! Reads the producers' counts, and sorts them by topic.

use std::collections::BTreeMap;
use std::ops::Range;

use broker_client::audit::{Count, MAX_SERVER_BYTES};
use broker_client::protocol::ids::TopicName;
use broker_client::protocol::record::TimestampType;
use broker_client::protocol::saved_text::bytes_without_bom;
use broker_client::{BatchKind, FetchedBatch};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::clusters::Cluster;
use crate::error::Error;
use crate::read::{MAX_DECOMPRESSED, Source};
use crate::scope::{ClusterScope, Rules, Scope};
use crate::state::State;
use crate::topic::open_ledger;
use crate::{DAY_MS, floor, unsigned};

/// The counts that are held in memory before they go into the ledgers.
const MOST_HELD: usize = 300_000;
/// The size limit of a count.
const MOST_BYTES: usize = 64 << 10;

/// A valid count with the timestamp of its record.
#[derive(Debug)]
pub(crate) struct Arrival {
    pub(crate) count: Count,
    pub(crate) timestamp_ms: i64,
    pub(crate) is_stamped_by_broker: bool,
}

/// Counts on their way into a ledger.
#[derive(Debug, Default)]
pub(crate) struct Delivery {
    /// The generation that the ledger has unless it lost an earlier delivery.
    pub(crate) generation: u64,
    pub(crate) counts: Vec<Arrival>,
}

/// The state that belongs to no single topic.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Head {
    /// See [`Scope::fingerprint`].
    fingerprint: u32,
    /// The id of each cluster's counts topic, and the next offset of its partitions.
    cursors: BTreeMap<String, (Option<Uuid>, BTreeMap<i32, u64>)>,
    /// The topics that have a ledger, with its generation.
    pub(crate) generations: BTreeMap<String, u64>,
    ignored: Option<Ignored>,
}

/// The records of the counts topics that were no valid counts.
#[derive(Debug, Serialize, Deserialize)]
struct Ignored {
    records: u64,
    /// The place and the fault of the last one.
    last: String,
    read_ms: i64,
}

/// The counts that this pass has read.
#[derive(Debug)]
pub(crate) struct Inbox {
    pub(crate) head: Head,
    held: BTreeMap<TopicName, Vec<Arrival>>,
    size: usize,
}

impl Head {
    /// Makes the next pass read all counts again.
    pub(crate) fn start_over(&mut self) {
        self.cursors.clear();
        self.generations
            .values_mut()
            .for_each(|generation| *generation = 0);
        self.ignored = None;
    }

    pub(crate) fn warning(&self) -> Option<String> {
        let Ignored { records, last, .. } = self.ignored.as_ref()?;
        Some(format!(
            "invalid counts were ignored ({records}); the last is {last}"
        ))
    }
}

impl Inbox {
    pub(crate) fn new(mut head: Head, scope: &Scope, rules: &Rules) -> Self {
        if head.fingerprint != scope.fingerprint {
            head.start_over();
            head.fingerprint = scope.fingerprint;
        }
        head.ignored
            .take_if(|ignored| ignored.read_ms < rules.since_ms);
        Self {
            head,
            held: BTreeMap::new(),
            size: 0,
        }
    }

    /// The topics that have counts or a ledger.
    pub(crate) fn topics(&self) -> impl Iterator<Item = TopicName> {
        let known = self
            .head
            .generations
            .keys()
            .filter_map(|name| name.parse().ok());
        known.chain(self.held.keys().cloned())
    }

    /// Hands over the counts of a topic.
    pub(crate) fn take(&mut self, topic: &TopicName) -> Delivery {
        let counts = self.held.remove(topic).unwrap_or_default();
        let next = self.head.generations.entry(topic.to_string()).or_default();
        let generation = *next;
        *next += u64::from(!counts.is_empty());
        Delivery { generation, counts }
    }

    /// Reads a cluster's counts topic to its end.
    pub(crate) async fn read(
        &mut self,
        (cluster, chosen): (&Cluster, &ClusterScope),
        (scope, rules, state): (&Scope, &Rules, &State),
    ) -> Result<(), Error> {
        let mut topics = cluster.topics.iter();
        let Some((topic, listed)) =
            topics.find(|(name, _)| name.as_str() == scope.config.counts_topic)
        else {
            return Ok(());
        };
        let known = self.head.cursors.get(&cluster.name);
        let known = known.filter(|(id, _)| *id == listed.id);
        let mut cursors = known
            .map(|(_, cursors)| cursors.clone())
            .unwrap_or_default();
        for (partition, log) in cluster.logs(topic).await? {
            let source = Source {
                cluster,
                topic,
                partition,
            };
            let start = match cursors.get(&partition).filter(|next| **next <= log.end) {
                Some(next) => log.start.max(*next),
                // The counts of a clock that is ahead arrive before their window.
                None => source.offset_at(rules.since_ms - DAY_MS, &log).await?,
            };
            let mut fetch = source.fetch(start..log.end);
            while let Some(fetched) = fetch.next().await.map_err(|error| source.failure(error))? {
                let is_wanted = |topic: &TopicName| scope.takes(topic) && chosen.takes(topic);
                self.add_batch((&source, &fetched), &(start..log.end), is_wanted, rules);
                if self.size >= MOST_HELD {
                    self.spill(state, rules);
                }
            }
            cursors.insert(partition, log.end);
        }
        self.head
            .cursors
            .insert(cluster.name.clone(), (listed.id, cursors));
        Ok(())
    }

    fn add_batch(
        &mut self,
        (source, fetched): (&Source<'_>, &FetchedBatch),
        offsets: &Range<u64>,
        is_wanted: impl Fn(&TopicName) -> bool,
        rules: &Rules,
    ) {
        let header = fetched.batch.header();
        let records = match fetched.batch.records(MAX_DECOMPRESSED) {
            _ if fetched.kind != BatchKind::Data => return,
            Ok(records) => records,
            Err(error) => {
                return self.ignore(source, header.base_offset, &error.to_string(), rules);
            }
        };
        for record in &records {
            let record = match record {
                Ok(record) if offsets.contains(&unsigned(record.offset)) => record,
                Ok(_) => continue,
                Err(error) => {
                    return self.ignore(source, header.base_offset, &error.to_string(), rules);
                }
            };
            match parse(record.value.unwrap_or_default(), &is_wanted, rules) {
                Err(fault) => self.ignore(source, record.offset, &fault, rules),
                Ok(None) => {}
                Ok(Some((topic, count))) => {
                    self.size += 1;
                    self.held.entry(topic).or_default().push(Arrival {
                        count,
                        timestamp_ms: record.timestamp,
                        is_stamped_by_broker: header.timestamp_type()
                            == TimestampType::LogAppendTime,
                    });
                }
            }
        }
    }

    fn ignore(&mut self, source: &Source<'_>, offset: i64, fault: &str, rules: &Rules) {
        let Source {
            cluster,
            topic,
            partition,
        } = source;
        let fault: String = fault.chars().take(400).collect();
        self.head.ignored = Some(Ignored {
            records: self.head.ignored.as_ref().map_or(0, |known| known.records) + 1,
            last: format!(
                "at offset {offset} of {topic}-{partition} in {}: {fault}",
                cluster.name
            ),
            read_ms: rules.now_ms,
        });
    }

    /// Moves the held counts into their ledgers.
    fn spill(&mut self, state: &State, rules: &Rules) {
        while let Some(topic) = self.held.keys().next().cloned() {
            let opened = open_ledger(state, &topic, self.take(&topic), rules);
            // After a failure the ledger's generation is too low, which the audit of the topic reports.
            if let Ok((ledger, None)) = opened {
                drop(state.write(&format!("topics/{topic}"), &ledger));
            }
        }
        self.size = 0;
    }
}

impl Arrival {
    pub(crate) fn sequences(&self) -> Range<u64> {
        let first = unsigned(self.count.first_sequence);
        let is_empty = self.count.count == 0;
        first..if is_empty {
            first
        } else {
            unsigned(self.count.last_sequence) + 1
        }
    }
}

/// Returns a count with its topic, `None` if the topic is not wanted, or the fault.
fn parse(
    json: &[u8],
    is_wanted: impl Fn(&TopicName) -> bool,
    rules: &Rules,
) -> Result<Option<(TopicName, Count)>, String> {
    if json.len() > MOST_BYTES {
        return Err("it is larger than 64 KiB".to_owned());
    }
    let count = serde_json::from_slice::<Count>(bytes_without_bom(json));
    let mut count = count.map_err(|error| error.to_string())?;
    let topic =
        TopicName::new(std::mem::take(&mut count.topic)).map_err(|error| error.to_string())?;
    if !is_wanted(&topic) {
        return Ok(None);
    }
    let (start, end) = (count.window_start_ms, count.window_end_ms);
    let span = i128::from(count.last_sequence) - i128::from(count.first_sequence) + 1;
    let fault = if count.version != 1 {
        "its version is not 1"
    } else if !(1..=MAX_SERVER_BYTES).contains(&count.server.len()) {
        "its server is empty or longer than 255 bytes"
    } else if start >= end || floor(start, rules.window_ms) != floor(end - 1, rules.window_ms) {
        "its window does not lie within one window of the audit; see `audit.window`"
    } else if end < 100_000_000_000 {
        "its window is before 1974, so its times are probably not milliseconds"
    } else if count.first_sequence < 0 || span < count.count.into() {
        "its sequences are negative, or fewer than its count"
    } else {
        return Ok(Some((topic, count)));
    };
    Err(fault.to_owned())
}
