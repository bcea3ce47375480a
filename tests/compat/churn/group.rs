//! A group whose members live in one process for each client, and join and leave on orders.
//!
//! Each program takes BROKERS NAME ORDERS JOURNAL. NAME is both the topic and the group, and the last two are files.
//!
//! | file | line | meaning |
//! |---|---|---|
//! | orders | `CLIENT MEMBER classic`, `… consumer` | the member joins with this protocol |
//! | orders | `CLIENT MEMBER leave` | the member closes its consumer |
//! | orders | `java 0 describe` | answered by `0 described TYPE STATE MEMBERS MEMBERS_OF_THE_NEW_PROTOCOL` |
//! | journal | `MEMBER assigned PARTITION…`, `… revoked …`, `… lost …` | the client's callbacks |
//! | journal | `MEMBER read PARTITION VALUE` | one record |
//! | journal | `0 ready`, `MEMBER left`, `MEMBER failed TEXT` | a program's start, a member's end, an error |
//!
//! All programs append to one journal, each line by one write and from inside the callback. A member's revocation
//! therefore precedes the next owner's assignment in the file, and the check needs no clock.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{BufRead as _, BufReader, Write as _};
use std::time::{Duration, Instant};

use broker_client::ProducerRecord;
use broker_client::protocol::TopicName;
use test_support::process::tail;
use test_support::{Process, Scratch, random_topic, wait_until};

use super::ledger::Ledger;
use crate::feed::Feed;
use crate::programs::{self, Client};
use crate::rng::Rng;
use crate::target::Target;

const PATIENCE: Duration = Duration::from_secs(150);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Protocol {
    /// With the assignor `range`, which all three clients share.
    Classic,
    /// KIP-848, with the broker's default assignor.
    Consumer,
}

pub(super) struct Group<'a> {
    target: &'a Target,
    seed: u64,
    rng: Rng,
    partitions: usize,
    /// The clients that new members use in turn. Java must be among them.
    clients: &'a [Client],
    members: BTreeMap<u64, (Client, Protocol)>,
    joined: usize,
    ledger: Ledger,
    orders: File,
    journal: BufReader<File>,
    /// The part of the journal's last line that is written so far.
    event: String,
    feed: Feed,
    processes: Vec<Process>,
    // Declared after the processes so that it is dropped last.
    _folder: Scratch,
}

impl<'a> Group<'a> {
    /// Starts the programs, without members, and a flow of records to all partitions.
    pub(super) fn start(
        target: &'a Target,
        seed: u64,
        partitions: u16,
        clients: &'a [Client],
    ) -> Self {
        let name = random_topic("churn");
        target.create_topic(&name, partitions.into());
        let folder = Scratch::new("logferry-churn-").unwrap();
        let files = ["orders", "journal"].map(|file| folder.path().join(file));
        let orders = File::create(&files[0]).unwrap();
        let journal = BufReader::new(File::create_new(&files[1]).unwrap());
        let start = |client: &Client| {
            let mut command = programs::members(*client);
            command.args([target.address(), &name]).args(&files);
            Process::start(client.name(), &command, &folder.path().join(client.name())).unwrap()
        };
        let processes = clients.iter().map(start).collect();
        let topic = TopicName::new(name).unwrap();
        let feed = Feed::start(target.address(), move |number| {
            let partition = i32::try_from(number % u64::from(partitions)).unwrap();
            ProducerRecord::new(topic.clone(), number.to_string()).with_partition(partition)
        });
        let mut group = Self {
            target,
            seed,
            rng: Rng(seed),
            partitions: partitions.into(),
            clients,
            members: BTreeMap::new(),
            joined: 0,
            ledger: Ledger::default(),
            orders,
            journal,
            event: String::new(),
            feed,
            processes,
            _folder: folder,
        };
        group.wait("the programs", |group| group.ledger.ready == clients.len());
        group
    }

    pub(super) fn join(&mut self, count: usize, protocol: Protocol) {
        for _ in 0..count {
            let client = self.clients[self.joined % self.clients.len()];
            self.joined += 1;
            let member = self.joined as u64;
            self.members.insert(member, (client, protocol));
            self.ledger.staying.insert(member);
            self.order(client, member, &format!("{protocol:?}").to_lowercase());
        }
    }

    /// Tells random members of this protocol to leave.
    pub(super) fn leave(&mut self, count: usize, protocol: Protocol) {
        for _ in 0..count {
            let candidates = self.members_of(protocol);
            let member = self.rng.pick(&candidates);
            let (client, _) = self.members.remove(&member).unwrap();
            self.ledger.staying.remove(&member);
            self.ledger.leaving.insert(member);
            self.order(client, member, "leave");
        }
    }

    /// Lets the feed send some records.
    pub(super) fn pass(&mut self, records: u64) {
        let end = self.feed.sent() + records;
        self.wait("the feed", |group| group.feed.sent() >= end);
    }

    /// Makes a change, and waits until the shares are even, the broker agrees, and all partitions are read again.
    pub(super) fn step(&mut self, title: &str, change: impl FnOnce(&mut Self)) {
        let before = self.ledger.revoked;
        change(self);
        let changed = Instant::now();
        let mut since = None;
        let expected = self.description();
        self.ledger.described = Some(String::new());
        self.wait(&format!("{title}: `{expected}`"), |group| {
            if !group.ledger.is_settled(group.partitions) {
                since = None;
                return false;
            }
            since.get_or_insert_with(|| changed.elapsed());
            let described = group.ledger.described.take();
            if described.as_ref().is_some_and(|found| *found != expected) {
                group.order(Client::Java, 0, "describe");
            }
            described.as_ref() == Some(&expected)
        });
        self.wait_for_records(self.feed.sent() + self.partitions as u64);
        println!(
            "{title}: settled {:.1?} after the last order; {} partitions revoked from members that stay",
            since.unwrap(),
            self.ledger.revoked - before
        );
    }

    /// Stops the feed, and waits for its last records.
    pub(super) fn finish(mut self) {
        let sent = self.feed.finish();
        self.wait_for_records(sent);
        println!(
            "{} members in all; {} partitions revoked; all {sent} records arrived, with {} repeats",
            self.joined, self.ledger.revoked, self.ledger.repeated
        );
    }

    fn members_of(&self, protocol: Protocol) -> Vec<u64> {
        let members = self.members.iter().filter(|(_, one)| one.1 == protocol);
        members.map(|(member, _)| *member).collect()
    }

    /// The answer to `describe` for the settled group. It shows a client that fell back to the classic protocol.
    fn description(&self) -> String {
        let new = self.members_of(Protocol::Consumer).len();
        let kind = if new == 0 { "Classic" } else { "Consumer" };
        format!("{kind} Stable {} {new}", self.members.len())
    }

    fn order(&mut self, client: Client, member: u64, order: &str) {
        let line = format!("{} {member} {order}\n", client.name());
        self.orders.write_all(line.as_bytes()).unwrap();
    }

    fn wait_for_records(&mut self, end: u64) {
        self.wait(&format!("the records below {end}"), |group| {
            group.ledger.first_missing(end).is_none()
        });
    }

    /// Applies the journal's new events until `done` holds.
    fn wait(&mut self, what: &str, mut done: impl FnMut(&mut Self) -> bool) {
        let ended = wait_until(PATIENCE, || {
            while self.journal.read_line(&mut self.event).unwrap() > 0 && self.event.ends_with('\n')
            {
                let event = std::mem::take(&mut self.event);
                if let Err(problem) = self.ledger.apply(&event) {
                    self.fail(&format!("`{}`: {problem}", event.trim_end()));
                }
            }
            if !self.processes.iter().all(Process::is_running) {
                self.fail("a program ended");
            }
            done(self)
        });
        if let Err(error) = ended {
            self.fail(&format!("waiting for {what}: {error}"));
        }
    }

    fn fail(&self, problem: &str) -> ! {
        let end =
            |one: &Process| format!("{}:\n{}\n", one.name(), tail(&one.output().unwrap(), 10));
        panic!(
            "seed {}: {problem}\nmembers 1, 2, … use {:?} in turn; leaving: {:?}\nshares of {:?}: {:?}\n\
             the first unread record: {:?}\n{}the broker's log:\n{}",
            self.seed,
            self.clients,
            self.ledger.leaving,
            self.ledger.staying,
            self.ledger.shares(),
            self.ledger.first_missing(self.feed.sent()),
            self.processes.iter().map(end).collect::<String>(),
            self.target.log()
        );
    }
}
