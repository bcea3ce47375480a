//! One broker's copy of one partition, as a leader and as a follower.

use std::time::Duration;

use broker_replication::{Brokers, Leadership, Life, Log, Verdict, compare, cut};

use crate::log::{Record, Records};
use crate::network::{Address, Author, Fetch, Fetched, Message, Network, Node, Produce, Write};
use crate::oracle::{Checked, Oracle};
use crate::plan::Fault;

/// `replica.lag.time.max.ms`.
const MAX_LAG: Duration = Duration::from_millis(600);

/// The surroundings of a process while it handles one message.
pub(crate) struct Context<'a> {
    pub(crate) network: &'a mut Network,
    pub(crate) oracle: &'a mut Oracle,
    pub(crate) life: Life,
    /// The registrations as the process last read them.
    pub(crate) brokers: &'a Brokers,
    pub(crate) fault: Option<Fault>,
}

impl Context<'_> {
    pub(crate) fn send(&mut self, to: Address, message: Message) {
        self.network.send(Address::Broker(self.life), to, message);
    }

    pub(crate) fn write(&mut self, write: Write) {
        self.send(Address::ZooKeeper, Message::Write(Box::new(write)));
    }

    fn is_live(&self, life: Life) -> bool {
        self.brokers
            .get(&life.broker)
            .is_some_and(|found| found.epoch == life.epoch)
    }
}

#[derive(Default)]
pub(crate) struct Replica {
    partition: usize,
    pub(crate) log: Records,
    pub(crate) high_watermark: i64,
    /// The highest leader epoch that the process has read.
    epoch: i32,
    /// The leader that it follows.
    leader: Option<Life>,
    pub(crate) leadership: Option<Leadership>,
    /// The records whose acknowledgement waits for the high watermark, and their offsets.
    waiting: Vec<(Produce, i64)>,
}

impl Replica {
    pub(crate) fn open(partition: usize, log: Records) -> Self {
        Self {
            partition,
            high_watermark: log.start,
            log,
            ..Self::default()
        }
    }

    /// Takes the role that a state gives.
    pub(crate) fn read(&mut self, context: &mut Context<'_>, node: &Node) -> Checked {
        let (state, epoch) = (&*node.state, node.state.leader_epoch);
        if epoch < self.epoch || Some(epoch) < self.log.position().last_epoch {
            return Ok(());
        }
        if epoch > self.epoch || !state.is_led_by(context.life) {
            self.leadership = None;
            self.waiting.clear();
        }
        self.epoch = epoch;
        let leader = state.leader.filter(|id| *id != context.life.broker);
        self.leader = leader.and_then(|id| state.member(id));
        if let Some(leadership) = &mut self.leadership {
            leadership.update(state, node.version, node.min_isr);
        } else if state.is_led_by(context.life) {
            let (end, now) = (self.log.end(), context.network.clock());
            self.leadership = Some(Leadership::begin(
                state.clone(),
                node.version,
                node.min_isr,
                MAX_LAG,
                end,
                now,
            ));
            context
                .oracle
                .began(self.partition, epoch, context.life, &self.log)?;
        }
        context.oracle.required(self.partition, node);
        self.advance(context)
    }

    /// Does a leader's duties, or returns a follower's fetch and its receiver.
    pub(crate) fn tick(
        &mut self,
        context: &mut Context<'_>,
    ) -> Result<Option<(Life, Fetch)>, String> {
        self.advance(context)?;
        let (partition, position, now) =
            (self.partition, self.log.position(), context.network.clock());
        if let Some(leadership) = &mut self.leadership {
            let is_live = |life| context.is_live(life);
            if let Some((state, version)) =
                leadership.propose(self.high_watermark, position.end, now, is_live)
            {
                context.write(Write {
                    partition,
                    version,
                    state: state.clone(),
                    author: Author::Leader,
                });
            }
        }
        let fetch = Fetch {
            partition,
            leader_epoch: self.epoch,
            position,
        };
        Ok(self.leader.map(|leader| (leader, fetch)))
    }

    /// Appends a record unless the log has it. Either way, the answer waits for the high watermark.
    pub(crate) fn produce(&mut self, context: &mut Context<'_>, produce: Produce) -> Checked {
        if !self.leadership.as_ref().is_some_and(Leadership::has_quorum) {
            return Ok(());
        }
        let Produce {
            producer, sequence, ..
        } = produce;
        let known = self
            .log
            .last_of(producer)
            .filter(|_| context.fault != Some(Fault::NoDeduplication));
        let offset = match known {
            Some((last, _)) if last > sequence => return Ok(()),
            Some((last, offset)) if last == sequence => offset,
            _ => {
                self.log.records.push(Record {
                    epoch: self.epoch,
                    producer,
                    sequence,
                });
                self.log.end() - 1
            }
        };
        if !self.waiting.contains(&(produce, offset)) {
            self.waiting.push((produce, offset));
        }
        self.advance(context)
    }

    /// Raises a leader's high watermark and acknowledges the records below it.
    fn advance(&mut self, context: &mut Context<'_>) -> Checked {
        let Some(leadership) = &self.leadership else {
            return Ok(());
        };
        let now = context.network.clock();
        let committed = leadership.committed(self.log.end(), now, |life| context.is_live(life));
        let (old, new) = (
            self.high_watermark,
            self.high_watermark.max(committed.unwrap_or(0)),
        );
        self.high_watermark = new;
        context
            .oracle
            .committed(self.partition, self.epoch, &self.log, new)?;
        context
            .oracle
            .passed(self.partition, self.epoch, &self.log, old..new)?;
        if new >= leadership.epoch_start() || context.fault == Some(Fault::EarlyOffsets) {
            context.oracle.shown(self.partition, self.epoch, new)?;
        }
        for (produce, offset) in self.waiting.extract_if(.., |(_, offset)| *offset < new) {
            context.send(Address::Producers, Message::Acknowledge(produce, offset));
        }
        Ok(())
    }

    /// Answers a follower of the same leader epoch.
    pub(crate) fn serve(
        &mut self,
        context: &mut Context<'_>,
        follower: Life,
        request: Fetch,
    ) -> Result<Option<Fetched>, String> {
        let Some(leadership) = self
            .leadership
            .as_mut()
            .filter(|_| request.leader_epoch == self.epoch)
        else {
            return Ok(None);
        };
        let verdict = compare(&self.log, request.position);
        let mut records = Vec::new();
        if verdict == Verdict::Continue {
            leadership.fetched(
                follower,
                request.position.end,
                self.log.end(),
                context.network.clock(),
            );
            self.advance(context)?;
            records = self.log.read(
                request.position.end,
                context.network.random.pick(&[1, 4, 64]),
            );
        }
        let (log_start, high_watermark) = (self.log.start, self.high_watermark);
        Ok(Some(Fetched {
            request,
            verdict,
            records,
            log_start,
            high_watermark,
        }))
    }

    /// Takes a leader's answer, unless the role or the log has changed since the request.
    pub(crate) fn follow(&mut self, context: &Context<'_>, answer: Fetched) -> Checked {
        let Fetch {
            leader_epoch,
            position,
            ..
        } = answer.request;
        if self.leader.is_none() || leader_epoch != self.epoch || position != self.log.position() {
            return Ok(());
        }
        let old = self.high_watermark;
        match answer.verdict {
            Verdict::Continue => {
                self.log.records.extend(answer.records);
                self.high_watermark = old.max(answer.high_watermark).min(self.log.end());
                context.oracle.passed(
                    self.partition,
                    self.epoch,
                    &self.log,
                    old..self.high_watermark,
                )?;
            }
            Verdict::Diverges(_) if context.fault == Some(Fault::NoCut) => {}
            Verdict::Diverges(end) => {
                self.log.truncate(cut(&self.log, end));
                self.high_watermark = old.min(self.log.end());
            }
            Verdict::Restart => {
                self.log = Records::empty_at(answer.log_start);
                self.high_watermark = answer.log_start;
            }
        }
        Ok(())
    }
}
