//! Virtual time, the messages, and a network that delays, reorders and loses them.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use broker_replication::{Brokers, Life, Position, Registration, State, Verdict};

use crate::log::Record;
use crate::random::Random;

/// Milliseconds since the start.
pub(crate) type Time = u64;

/// The time between two rounds of a process's duties.
pub(crate) const TICK: Time = 100;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Address {
    ZooKeeper,
    Producers,
    /// A process. A later process of the same broker does not get its messages.
    Broker(Life),
}

/// A partition's node in ZooKeeper, and its topic's `min.insync.replicas`.
#[derive(Debug, Clone)]
pub(crate) struct Node {
    pub(crate) state: Rc<State>,
    pub(crate) version: i32,
    pub(crate) min_isr: usize,
}

/// ZooKeeper's answer to a poll.
pub(crate) struct News {
    /// The number of changes so far.
    pub(crate) changes: usize,
    pub(crate) nodes: Vec<(usize, Node)>,
    /// The registrations and their version.
    pub(crate) brokers: (u64, Rc<Brokers>),
    /// The controller epoch, if the receiver is the controller.
    pub(crate) controller: Option<u64>,
}

/// A compare-and-set.
pub(crate) struct Write {
    pub(crate) partition: usize,
    pub(crate) version: i32,
    pub(crate) state: State,
    pub(crate) author: Author,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Author {
    Leader,
    Controller { epoch: u64, is_by_longest_log: bool },
}

/// One partition's share of a fetch.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Fetch {
    pub(crate) partition: usize,
    pub(crate) leader_epoch: i32,
    pub(crate) position: Position,
}

pub(crate) struct Fetched {
    pub(crate) request: Fetch,
    pub(crate) verdict: Verdict,
    pub(crate) records: Vec<Record>,
    pub(crate) log_start: i64,
    pub(crate) high_watermark: i64,
}

/// A producer's record on its way.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Produce {
    pub(crate) partition: usize,
    pub(crate) producer: usize,
    pub(crate) sequence: u32,
}

pub(crate) enum Message {
    /// The receiver's own timer.
    Tick,
    /// A heartbeat, which also registers, and asks for the changes after the first `seen`.
    Poll {
        registration: Registration,
        seen: usize,
    },
    News(News),
    Write(Box<Write>),
    Fetch(Vec<Fetch>),
    Fetched(Vec<Fetched>),
    AskPosition(Question),
    Position(Question, Position),
    Produce(Produce),
    Acknowledge(Produce, i64),
}

/// The controller's question for the end of a log's records up to a leader epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Question {
    pub(crate) partition: usize,
    /// The version of the state that has no leader.
    pub(crate) version: i32,
    pub(crate) epoch: i32,
}

pub(crate) struct Letter {
    pub(crate) from: Address,
    pub(crate) to: Address,
    pub(crate) message: Message,
}

pub(crate) struct Network {
    pub(crate) now: Time,
    pub(crate) random: Random,
    /// The share of messages that are lost, in percent.
    pub(crate) loss: u64,
    /// The share of messages that take up to three seconds, in percent.
    pub(crate) stragglers: u64,
    /// The end of the cut from one host to another; `None` is ZooKeeper.
    pub(crate) cuts: BTreeMap<(Option<i32>, Option<i32>), Time>,
    /// The letters by their time of arrival and their number.
    queue: BTreeMap<(Time, u64), Letter>,
    pub(crate) letters: u64,
}

impl Network {
    pub(crate) fn new(random: Random) -> Self {
        Self {
            now: 0,
            random,
            loss: 0,
            stragglers: 0,
            cuts: BTreeMap::new(),
            queue: BTreeMap::new(),
            letters: 0,
        }
    }

    pub(crate) fn clock(&self) -> Duration {
        Duration::from_millis(self.now)
    }

    pub(crate) fn send(&mut self, from: Address, to: Address, message: Message) {
        let host = |address| match address {
            Address::ZooKeeper => Some(None),
            Address::Broker(life) => Some(Some(life.broker)),
            Address::Producers => None,
        };
        let cut = host(from)
            .zip(host(to))
            .and_then(|link| self.cuts.get(&link));
        if cut.is_some_and(|end| *end > self.now) || self.random.percent(self.loss) {
            return;
        }
        let longest = if self.random.percent(self.stragglers) {
            3_000
        } else {
            20
        };
        let arrival = self.now + self.random.within(1..longest);
        self.deliver_at(arrival, Letter { from, to, message });
    }

    /// Sets a timer for the next round of duties.
    pub(crate) fn wake(&mut self, to: Address) {
        let time = self.now + self.random.within(TICK / 2..TICK * 3 / 2);
        self.deliver_at(
            time,
            Letter {
                from: to,
                to,
                message: Message::Tick,
            },
        );
    }

    pub(crate) fn deliver_at(&mut self, time: Time, letter: Letter) {
        self.letters += 1;
        self.queue.insert((time, self.letters), letter);
    }

    /// Moves the time on to the next letter and returns it, or moves it to `end`.
    pub(crate) fn receive(&mut self, end: Time) -> Option<Letter> {
        let next = self.queue.first_entry().filter(|next| next.key().0 <= end);
        self.now = next.as_ref().map_or(end, |next| next.key().0);
        next.map(|next| next.remove())
    }
}
