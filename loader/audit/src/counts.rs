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

use crate::clusters::{Cluster, MAX_DECOMPRESSED, Source};
use crate::error::Error;
use crate::ledger::{Arrival, Ledger, Unread};
use crate::rules::Rules;
use crate::scope::{ClusterScope, Scope};
use crate::state::{Name, State};
use crate::{DAY_MS, HOUR_MS, floor, unsigned};

/// The counts that are held in memory before they go into the ledgers.
const MOST_HELD: usize = 500_000;
/// The size limit of a count.
const MOST_COUNT_BYTES: usize = 64 << 10;

/// Counts on their way into a ledger.
#[derive(Debug, Default)]
pub(crate) struct Delivery {
    /// The generation that the ledger has unless it lost an earlier delivery.
    generation: u64,
    counts: Vec<Arrival>,
}

/// The state that belongs to no single topic.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Head {
    /// See [`Scope::fingerprint`].
    fingerprint: u32,
    /// By cluster.
    positions: BTreeMap<String, Position>,
    /// The counts that were deleted before a pass read them, with their cluster.
    pub(crate) unread: Vec<(String, Unread)>,
    /// The topics that have a ledger, with its generation.
    pub(crate) generations: BTreeMap<String, u64>,
    ignored: Option<Ignored>,
}

/// The audit's position in one cluster's counts topic.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
struct Position {
    topic_id: Option<Uuid>,
    /// The next offset of each partition.
    offsets: BTreeMap<i32, u64>,
    read_ms: i64,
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
pub(crate) struct Inbox<'a> {
    scope: &'a Scope,
    rules: &'a Rules,
    state: &'a State,
    pub(crate) head: Head,
    held: BTreeMap<TopicName, Vec<Arrival>>,
    size: usize,
}

impl Head {
    /// Makes the next pass read all counts again.
    pub(crate) fn start_over(&mut self) {
        self.positions.clear();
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

impl Delivery {
    /// Reads a topic's ledger and adds the counts to it. A ledger that is too large loses them, and says so.
    pub(crate) fn into_ledger(
        self,
        topic: &TopicName,
        state: &State,
        rules: &Rules,
    ) -> Result<Ledger, Error> {
        let mut ledger: Ledger = state.read(Name::Ledger(topic))?;
        if ledger.generation < self.generation {
            let topic = topic.to_string();
            return Err(Error::Stale { topic });
        }
        ledger.generation = self.generation + u64::from(!self.counts.is_empty());
        ledger.check_clock(rules);
        ledger.expire(rules.since_ms);
        for arrival in self.counts {
            if ledger.make_room(topic).is_err() {
                ledger.unread = vec![Unread {
                    from_ms: Some(rules.since_ms),
                    to_ms: rules.now_ms,
                }];
                break;
            }
            ledger.add_count(&arrival, rules);
        }
        Ok(ledger)
    }
}

impl<'a> Inbox<'a> {
    pub(crate) fn open(
        scope: &'a Scope,
        rules: &'a Rules,
        state: &'a State,
    ) -> Result<Self, Error> {
        let mut head: Head = state.read(Name::Head)?;
        let mut passes = head.positions.values().map(|position| position.read_ms);
        let had_wrong_clock =
            passes.any(|read_ms| rules.distrusts(read_ms, || head.ignored.is_some()));
        if had_wrong_clock || head.fingerprint != scope.fingerprint {
            head.start_over();
            head.fingerprint = scope.fingerprint;
        }
        head.ignored
            .take_if(|ignored| ignored.read_ms < rules.since_ms);
        head.unread.retain(|(_, unread)| {
            (rules.since_ms..=rules.now_ms + HOUR_MS).contains(&unread.to_ms)
        });
        Ok(Self {
            scope,
            rules,
            state,
            head,
            held: BTreeMap::new(),
            size: 0,
        })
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
        cluster: &Cluster,
        chosen: &ClusterScope,
    ) -> Result<(), Error> {
        let mut topics = cluster.topics.iter();
        let found = topics.find(|(name, _)| name.as_str() == self.scope.config.counts_topic);
        if let Some((topic, _)) = found {
            cluster.check(topic)?;
        }
        let mut position = self.head.positions.get(&cluster.name).cloned();
        if let Some(old) =
            position.take_if(|old| found.is_none_or(|(_, listed)| listed.id != old.topic_id))
        {
            // The topic was deleted, with any counts that came after the last pass.
            self.note_unread(cluster, Some(self.since(&old)));
            self.head.positions.remove(&cluster.name);
        }
        let Some((topic, listed)) = found else {
            return Ok(());
        };
        let mut position = position.unwrap_or_default();
        for (partition, log) in cluster.logs(topic).await? {
            let source = Source {
                cluster,
                topic,
                partition,
            };
            let offsets = self.start(&source, &log, &position).await?..log.end;
            let mut fetch = source.fetch(offsets.clone());
            while let Some(fetched) = fetch.next().await.map_err(|error| source.failure(error))? {
                self.add_batch(&source, &fetched, &offsets, chosen);
                if self.size >= MOST_HELD {
                    self.spill();
                }
            }
            position.offsets.insert(partition, log.end);
        }
        (position.topic_id, position.read_ms) = (listed.id, self.rules.now_ms);
        self.head.positions.insert(cluster.name.clone(), position);
        Ok(())
    }

    /// Returns the offset at which to continue, and notes any counts that were deleted before it.
    async fn start(
        &mut self,
        source: &Source<'_>,
        log: &Range<u64>,
        position: &Position,
    ) -> Result<u64, Error> {
        let rules = self.rules;
        let (start, unread) = match position.offsets.get(&source.partition) {
            Some(next) if *next < log.start => (log.start, Some(self.since(position))),
            Some(next) if *next <= log.end => (*next, None),
            known => {
                // A log that ends before the position has lost its end.
                self.note_unread(source.cluster, known.map(|_| self.since(position)));
                // The counts of a clock that is ahead arrive before their window.
                source.begin(rules.since_ms - DAY_MS, log, rules).await?
            }
        };
        self.note_unread(source.cluster, unread);
        Ok(start)
    }

    /// Returns the windows whose counts may have arrived since the last pass.
    fn since(&self, position: &Position) -> Unread {
        Unread {
            from_ms: Some(self.rules.due_before(position.read_ms)),
            to_ms: self.rules.now_ms,
        }
    }

    fn note_unread(&mut self, cluster: &Cluster, unread: Option<Unread>) {
        self.head
            .unread
            .extend(unread.map(|unread| (cluster.name.clone(), unread)));
    }

    fn add_batch(
        &mut self,
        source: &Source<'_>,
        fetched: &FetchedBatch,
        offsets: &Range<u64>,
        chosen: &ClusterScope,
    ) {
        let (scope, rules) = (self.scope, self.rules);
        let is_wanted = |topic: &TopicName| scope.takes(topic) && chosen.takes(topic);
        let header = fetched.batch.header();
        let records = match fetched.batch.records(MAX_DECOMPRESSED) {
            _ if fetched.kind != BatchKind::Data => return,
            Ok(records) => records,
            Err(error) => {
                return self.ignore(source, header.base_offset, &error.to_string());
            }
        };
        for record in &records {
            let record = match record {
                Ok(record) if offsets.contains(&unsigned(record.offset)) => record,
                Ok(_) => continue,
                Err(error) => {
                    return self.ignore(source, header.base_offset, &error.to_string());
                }
            };
            match parse(record.value.unwrap_or_default(), is_wanted) {
                Err(fault) => self.ignore(source, record.offset, &fault),
                Ok(None) => {}
                Ok(Some((topic, count))) => {
                    let fault = fault_of(&count, rules);
                    if let Some(fault) = fault {
                        self.ignore(source, record.offset, fault);
                    }
                    self.size += 1;
                    self.held.entry(topic).or_default().push(Arrival {
                        count,
                        timestamp_ms: record.timestamp,
                        is_valid: fault.is_none(),
                        is_stamped_by_broker: header.timestamp_type()
                            == TimestampType::LogAppendTime,
                    });
                }
            }
        }
    }

    fn ignore(&mut self, source: &Source<'_>, offset: i64, fault: &str) {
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
            read_ms: self.rules.now_ms,
        });
    }

    /// Moves the held counts into their ledgers.
    fn spill(&mut self) {
        while let Some(topic) = self.held.keys().next().cloned() {
            // After a failure the ledger's generation is too low, which the audit of the topic reports.
            if let Ok(ledger) = self
                .take(&topic)
                .into_ledger(&topic, self.state, self.rules)
            {
                drop(self.state.write(Name::Ledger(&topic), &ledger));
            }
        }
        self.size = 0;
    }
}

/// Returns a count with its topic, `None` if the topic is not wanted, or the fault.
fn parse(
    json: &[u8],
    is_wanted: impl Fn(&TopicName) -> bool,
) -> Result<Option<(TopicName, Count)>, String> {
    if json.len() > MOST_COUNT_BYTES {
        return Err("it is larger than 64 KiB".to_owned());
    }
    let count = serde_json::from_slice::<Count>(bytes_without_bom(json));
    let mut count = count.map_err(|error| error.to_string())?;
    let topic =
        TopicName::new(std::mem::take(&mut count.topic)).map_err(|error| error.to_string())?;
    Ok(is_wanted(&topic).then_some((topic, count)))
}

fn fault_of(count: &Count, rules: &Rules) -> Option<&'static str> {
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
    } else if count.sent_ms.unwrap_or(end) > rules.until_ms() {
        "it was sent more than a day in the future, or its times are not milliseconds"
    } else if count.first_sequence < 0 || span < count.count.into() {
        "its sequences are negative, or fewer than its count"
    } else {
        return None;
    };
    Some(fault)
}
