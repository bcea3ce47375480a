//! Three brokers, one partition and ZooKeeper, and the effect of each step on them.

use std::hash::{Hash, Hasher};

use broker_replication::{BrokerId, Life, Log, Position, Verdict, compare, cut, longest_log};

use crate::faults::Fault;
use crate::log::{RECORDS, Records, Stamped};
use crate::real::{Call, LeaderId, N, Real, Seen, StateId, View, life};
use crate::steps::Step;

/// The knowledge of a process. It is lost when the process ends.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Process {
    pub(crate) is_up: bool,
    pub(crate) high_watermark: u8,
    /// The broker that it follows, or itself while it leads.
    pub(crate) leader: Option<u8>,
    /// The highest leader epoch that it has read.
    pub(crate) epoch: u8,
    /// The offset at which its leadership began.
    pub(crate) epoch_start: u8,
    pub(crate) leadership: LeaderId,
    /// The state that it has sent to ZooKeeper as the leader.
    pub(crate) write: StateId,
    /// True if it leads and has read the newest version, so that its write can succeed.
    pub(crate) is_current: bool,
    /// True if the newest state has no leader, and it has read that state.
    pub(crate) answers: bool,
    /// The number of versions, up to two, that its session has not seen.
    pub(crate) behind: u8,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Broker {
    pub(crate) process: Process,
    /// The broker epoch of the present or last process.
    pub(crate) life: u8,
    /// One bit for each life that began, or will begin, after a power cut.
    pub(crate) boots: u8,
    /// True while ZooKeeper has the registration of `life`.
    pub(crate) has_session: bool,
    pub(crate) log: Records,
    /// The records that it lost in a power cut and has not fetched again.
    pub(crate) lost: Records,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct World {
    pub(crate) stored: StateId,
    /// The older state that a slow server of ZooKeeper still has.
    pub(crate) older: StateId,
    pub(crate) brokers: [Broker; N],
    pub(crate) appended: u8,
    /// The leader epoch of each record.
    pub(crate) epochs: [u8; RECORDS],
    /// The records that were below a leader's high watermark.
    pub(crate) acknowledged: Records,
    /// True once the condition of K1 has failed.
    pub(crate) is_excused: bool,
    /// True if R7 gave up an acknowledged record that a live broker had.
    pub(crate) has_wasted: bool,
    pub(crate) failures: u8,
    pub(crate) moves: u8,
    pub(crate) stale_views: u8,
}

/// Packs the fields into words, which takes a fraction of the time of a derived hash.
impl Hash for World {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        let Self {
            stored,
            older,
            brokers,
            appended,
            epochs,
            acknowledged,
            is_excused,
            has_wasted,
            failures,
            moves,
            stale_views,
        } = *self;
        let word = u64::from_le_bytes;
        let (excused, wasted) = (is_excused.into(), has_wasted.into());
        word([
            appended,
            acknowledged.0,
            excused,
            wasted,
            failures,
            moves,
            stale_views,
            0,
        ])
        .hash(hasher);
        (u64::from(u32::from_le_bytes(epochs)) << 32 | u64::from(stored) << 16 | u64::from(older))
            .hash(hasher);
        for Broker {
            process,
            life,
            boots,
            has_session,
            log,
            lost,
        } in brokers
        {
            let Process {
                is_up,
                high_watermark,
                leader,
                epoch,
                epoch_start,
                leadership,
                write,
                is_current,
                answers,
                behind,
            } = process;
            let flags = [is_up, is_current, answers, has_session];
            let flags = flags
                .iter()
                .fold(behind, |all, flag| all << 1 | u8::from(*flag));
            let leader = leader.unwrap_or(u8::MAX);
            word([
                flags,
                high_watermark,
                leader,
                epoch,
                epoch_start,
                life,
                boots,
                log.0,
            ])
            .hash(hasher);
            (u64::from(leadership) << 32 | u64::from(write) << 16 | u64::from(lost.0)).hash(hasher);
        }
    }
}

impl Broker {
    pub(crate) fn is_connected(&self) -> bool {
        self.process.is_up && self.has_session
    }

    /// Returns true between a power cut and the next start.
    pub(crate) fn is_off(&self) -> bool {
        self.boots >> (self.life + 1) == 1
    }
}

impl World {
    /// Returns a healthy cluster without records, after the opening steps of the bounds.
    pub(crate) fn new(real: &mut Real) -> Self {
        let mut world = Self::default();
        for at in 0..N {
            world.brokers[at].boots = 0b10;
            world.register(at);
        }
        world.stored = real.first(world.view(real, world.registered()));
        for at in 0..N {
            world.read(real, at, true);
        }
        for step in real.bounds.opening {
            world.take(real, *step);
        }
        world
    }

    pub(crate) fn take(&mut self, real: &mut Real, step: Step) {
        match step {
            Step::Append(at) => self.append(real, at),
            Step::Fetch(at) => self.fetch(real, at, true),
            Step::FetchWithoutAnswer(at) => self.fetch(real, at, false),
            Step::Read(at) => self.read(real, at, true),
            Step::ReadOlder(at) => self.read(real, at, false),
            Step::Propose { at, slow, live } => self.propose(real, at, slow, live),
            Step::Store(at) => self.store_proposal(real, at),
            Step::Look => self.look(real, self.view(real, self.registered())),
            Step::LookAtStale(lives) => self.look_at_stale(real, lives),
            Step::Leave(at) => self.leave(real, at),
            Step::Register(at) => self.register(at),
            Step::Expire(at) => self.expire(at),
            Step::Kill(at) => self.kill(real, at),
            Step::PowerCut { at, kept } => self.power_cut(real, at, kept),
        }
        let quorum = real.bounds.min_isr.min(real.bounds.leaders_min_isr);
        let losers = |record| {
            self.brokers
                .iter()
                .filter(|one| one.lost.has(record))
                .count()
        };
        self.is_excused |= self
            .acknowledged
            .iter()
            .any(|record| losers(record) >= quorum);
        let is_readable = self.brokers.iter().any(|one| one.process.behind == 2);
        if !is_readable && !real.bounds.breaks(Fault::OldFirstRead) {
            self.older = 0;
        }
    }

    pub(crate) fn leads(&self, at: usize) -> bool {
        self.brokers[at].process.leader == Some(at as u8)
    }

    /// Returns the life of a broker as the rules see it.
    pub(crate) fn life(&self, real: &Real, at: usize) -> Life {
        let is_blind = real.bounds.breaks(Fault::OldLifeCounts);
        life(at, if is_blind { 1 } else { self.brokers[at].life })
    }

    fn log(&self, at: usize) -> Stamped {
        Stamped(self.brokers[at].log, self.epochs)
    }

    /// Returns the broker epochs in ZooKeeper; 0 stands for none.
    pub(crate) fn registered(&self) -> [u8; N] {
        self.brokers
            .map(|one| if one.has_session { one.life } else { 0 })
    }

    /// Returns the registrations that these lives made.
    fn view(&self, real: &Real, lives: [u8; N]) -> View {
        let is_blind = real.bounds.breaks(Fault::OldLifeCounts);
        std::array::from_fn(|at| {
            let boots = self.brokers[at].boots & ((2 << lives[at]) - 1);
            Seen {
                life: if is_blind {
                    lives[at].min(1)
                } else {
                    lives[at]
                },
                intact_since: boots.checked_ilog2().unwrap_or(0) as u8,
                leaving: false,
            }
        })
    }

    /// Starts a process, which ends its old session (R9), or renews an expired session under the same broker epoch.
    fn register(&mut self, at: usize) {
        let me = &mut self.brokers[at];
        me.life += u8::from(!me.process.is_up);
        (me.process.is_up, me.has_session) = (true, true);
    }

    fn expire(&mut self, at: usize) {
        let me = &mut self.brokers[at];
        self.failures += u8::from(me.process.is_up);
        (me.has_session, me.process.behind) = (false, 0);
    }

    fn kill(&mut self, real: &Real, at: usize) {
        self.failures += 1;
        let process = &mut self.brokers[at].process;
        let high_watermark = if real.bounds.checkpoints {
            process.high_watermark
        } else {
            0
        };
        *process = Process {
            high_watermark,
            ..Process::default()
        };
    }

    fn power_cut(&mut self, real: &Real, at: usize, kept: u8) {
        self.kill(real, at);
        let me = &mut self.brokers[at];
        me.boots |= 2 << me.life;
        me.lost = me.lost.with(me.log.without(me.log.below(kept)));
        me.log = me.log.below(kept);
        if me.process.high_watermark > kept {
            me.process.high_watermark = 0;
        }
    }

    /// Reads the newest or the older state, and takes the role that it gives.
    fn read(&mut self, real: &mut Real, at: usize, is_newest: bool) {
        let id = if is_newest { self.stored } else { self.older };
        let (state, own) = (real.state(id), self.life(real, at));
        let is_too_old = Some(state.leader_epoch) < self.log(at).position().last_epoch;
        let (epoch, log_end) = (state.leader_epoch as u8, self.brokers[at].log.len());
        let me = &mut self.brokers[at].process;
        if epoch < me.epoch || (is_too_old && !real.bounds.breaks(Fault::OldFirstRead)) {
            return;
        }
        let is_named = state.leader == Some(own.broker);
        let leads = state.is_led_by(own) || (is_named && real.bounds.breaks(Fault::OldLifeLeads));
        let leader = state
            .leader
            .filter(|_| leads || !is_named)
            .map(|id| id as u8);
        me.answers = is_newest && state.leader.is_none();
        me.behind = u8::from(!is_newest && real.bounds.stale_reads);
        if (leader, epoch) != (me.leader, me.epoch) {
            (me.leader, me.epoch, me.epoch_start, me.write) = (leader, epoch, 0, 0);
            if !real.bounds.breaks(Fault::OldFetches) {
                me.leadership = 0;
            }
            if leads {
                me.leadership = real.call(me.leadership, Call::Begin(id, log_end));
                me.epoch_start = log_end;
            }
        } else if leads {
            me.leadership = real.call(me.leadership, Call::Update(id, !me.is_current));
            me.write = if me.is_current { me.write } else { 0 };
        }
        me.is_current = leads && is_newest;
        if leads {
            self.advance(real, at);
        }
    }

    fn append(&mut self, real: &Real, at: usize) {
        let me = &mut self.brokers[at];
        me.log = me.log.with(Records(1 << self.appended));
        self.epochs[usize::from(self.appended)] = me.process.epoch;
        self.appended += 1;
        self.advance(real, at);
    }

    /// Raises a leader's high watermark.
    fn advance(&mut self, real: &Real, at: usize) {
        let Broker { process, log, .. } = &mut self.brokers[at];
        let committed = real.committed(process.leadership, log.len());
        if let Some(end) = committed.filter(|end| *end > process.high_watermark) {
            process.high_watermark = end;
            self.acknowledged = self.acknowledged.with(log.below(end));
        }
    }

    /// Sends one fetch. The follower cuts its log where it diverges, or appends all that the leader has.
    fn fetch(&mut self, real: &mut Real, at: usize, is_answered: bool) {
        let Process { leader, epoch, .. } = self.brokers[at].process;
        let leader = leader.map(usize::from);
        let Some(from) = leader.filter(|from| *from != at && self.leads(*from)) else {
            return;
        };
        if self.brokers[from].process.epoch != epoch && !real.bounds.breaks(Fault::UnfencedFetch) {
            return;
        }
        let (own, source) = (self.log(at), self.log(from));
        let verdict = compare(&source, own.position());
        if verdict == Verdict::Continue || real.bounds.breaks(Fault::DivergingCounts) {
            let call = Call::Fetched {
                follower: at as u8,
                life: self.life(real, at).epoch as u8,
                end: own.0.len().min(source.0.len()),
            };
            let leadership = &mut self.brokers[from].process.leadership;
            *leadership = real.call(*leadership, call);
            self.advance(real, from);
        }
        if !is_answered {
            return;
        }
        let told = self.brokers[from].process.high_watermark;
        let Broker {
            process, log, lost, ..
        } = &mut self.brokers[at];
        match verdict {
            Verdict::Continue => {
                *log = log.with(source.0.without(source.0.below(log.len())));
                process.high_watermark = process.high_watermark.max(told);
            }
            Verdict::Diverges(end) => *log = log.below(cut(&own, end) as u8),
            Verdict::Restart => *log = Records::default(),
        }
        process.high_watermark = process.high_watermark.min(log.len());
        *lost = lost.without(*log);
    }

    fn propose(&mut self, real: &mut Real, at: usize, slow: u8, live: u8) {
        let Broker { process, log, .. } = &mut self.brokers[at];
        let (high_watermark, log_end) = (process.high_watermark, log.len());
        let call = Call::Propose {
            high_watermark,
            log_end,
            slow,
            live,
        };
        process.leadership = real.call(process.leadership, call);
        let proposal = real.leader(process.leadership).proposal;
        if proposal > 0 {
            process.write = proposal;
            self.advance(real, at);
        }
    }

    /// Carries out a leader's compare-and-set. The leader learns the outcome only by reading.
    fn store_proposal(&mut self, real: &Real, at: usize) {
        let Process {
            write, is_current, ..
        } = self.brokers[at].process;
        if write > 0 && (is_current || real.bounds.breaks(Fault::BlindWrite)) {
            self.store(real, write);
        }
    }

    fn store(&mut self, real: &Real, new: StateId) {
        let is_election = real.state(new).leader_epoch > real.state(self.stored).leader_epoch;
        if is_election || !real.bounds.breaks(Fault::OldFirstRead) {
            self.older = self.stored;
        }
        self.stored = new;
        for one in &mut self.brokers {
            let counts = real.bounds.stale_reads && one.is_connected();
            one.process.behind = (one.process.behind + u8::from(counts)).min(2);
            (one.process.is_current, one.process.answers) = (false, false);
        }
    }

    /// Lets the controller make its next write.
    fn look(&mut self, real: &mut Real, view: View) {
        let (new, needs_longest_log) = real.look(self.stored, view);
        if new != self.stored {
            self.store(real, new);
        } else if needs_longest_log {
            self.elect_longest_log(real, view);
        }
    }

    fn look_at_stale(&mut self, real: &mut Real, lives: [u8; N]) {
        let old = self.stored;
        self.look(real, self.view(real, lives));
        self.stale_views += u8::from(self.stored != old);
    }

    /// Lets the controller see a broker as leaving (R10). The broker then stays, or is killed by another step.
    fn leave(&mut self, real: &mut Real, at: usize) {
        let (old, mut view) = (self.stored, self.view(real, self.registered()));
        view[at].leaving = true;
        self.look(real, view);
        self.moves += u8::from(self.stored != old);
    }

    /// Elects the longest log once all replicas in the view have answered (R7).
    fn elect_longest_log(&mut self, real: &mut Real, view: View) {
        let asked = || (0..N).filter(|at| view[*at].life > 0);
        if !asked().all(|at| self.brokers[at].process.answers) {
            return;
        }
        let last = &real.state(self.stored).eligible;
        let was_last = |at: usize| last.iter().any(|life| life.broker == at as BrokerId);
        let logs: Vec<(Life, Position)> = asked()
            .filter(|at| was_last(*at) || !real.bounds.breaks(Fault::LastOnly))
            .map(|at| (self.life(real, at), self.log(at).position()))
            .take(if real.bounds.breaks(Fault::AnyLast) {
                1
            } else {
                N
            })
            .collect();
        let mut state = real.state(self.stored).clone();
        if real.bounds.breaks(Fault::AnyLongest) {
            state.eligible.clear();
        }
        let log = |life: Life| self.log(life.broker as usize);
        let until = |life, epoch| Some(log(life).position_until(epoch));
        let Some(winner) = longest_log(&state, &logs, until) else {
            return;
        };
        let missing = self.acknowledged.without(log(winner).0);
        let is_at_hand = |record| asked().any(|at| self.brokers[at].log.has(record));
        self.has_wasted |= missing.iter().any(is_at_hand);
        if self.is_excused {
            self.acknowledged = self.acknowledged.without(missing);
        }
        let new = real.elect(self.stored, winner);
        self.store(real, new);
    }
}
