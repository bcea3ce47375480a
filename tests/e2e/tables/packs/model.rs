//! Explores every interleaving of a loop, a slow load, a packer and the loss of a pack. A pack has one run, and each step is
//! one request. It leaves out data files, and takes the search for the newest run as one step.

use std::collections::HashSet;

const RUNS: usize = 5;

/// A rule that is weakened.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Flaw {
    ClaimCounts,
    PackIsFallback,
    PackIsReadFirst,
    PackedNumberIsLost,
    PackIsOverwritten,
    NameGoesBeforePack,
    NameGoesBeforeRecord,
    NameCountsAlone,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Writer {
    Loop,
    SlowLoad,
}

/// The next step of the slow load.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Step {
    Plan,
    Claim,
    FirstRead,
    SecondRead(Option<Writer>),
    ReadRecord(Writer),
    RequirePack(Writer),
    FoundNothing,
    /// It has reported the owner of its number, or has stopped without an answer.
    Done(Option<Writer>),
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct State {
    /// The first writer under each number.
    owners: Vec<Writer>,
    names: [Option<Writer>; RUNS],
    packs: [Option<Writer>; RUNS],
    /// The highest pack that the newest manifest records. Run 0 has asked for packs.
    recorded: usize,
    lost_pack: Option<usize>,
    /// The manifest that the packer has read.
    collected: Option<(usize, Writer)>,
    number: usize,
    step: Step,
}

impl State {
    fn with(&self, change: impl FnOnce(&mut Self)) -> Self {
        let mut next = self.clone();
        change(&mut next);
        next
    }

    fn claim(&mut self, number: usize, writer: Writer) {
        self.names[number].get_or_insert(writer);
        if number == self.owners.len() {
            self.owners.push(writer);
            self.recorded += self.packs[self.recorded + 1..]
                .iter()
                .take_while(|pack| pack.is_some())
                .count();
        }
    }

    fn is_right(&self) -> bool {
        let is_kept = |(run, owner): (usize, &Writer)| {
            self.lost_pack == Some(run) || self.packs[run].or(self.names[run]) == Some(*owner)
        };
        let is_misreported =
            matches!(self.step, Step::Done(Some(owner)) if owner != self.owners[self.number]);
        let is_overlooked = self.step == Step::FoundNothing && self.lost_pack != Some(self.number);
        self.owners.iter().enumerate().all(is_kept) && !is_misreported && !is_overlooked
    }

    fn steps_of_others(&self, flaw: Option<Flaw>) -> Vec<Self> {
        let newest = self.owners.len() - 1;
        let mut next = Vec::from_iter(
            (newest + 1 < RUNS).then(|| self.with(|state| state.claim(newest + 1, Writer::Loop))),
        );
        if let Some((run, writer)) = self.collected
            && (self.packs[run].is_none() || flaw == Some(Flaw::PackIsOverwritten))
            && self.lost_pack != Some(run)
        {
            next.push(self.with(|state| state.packs[run] = Some(writer)));
        }
        for run in 1..newest {
            next.push(
                self.with(|state| state.collected = state.names[run].map(|writer| (run, writer))),
            );
            let is_packed = self.packs[run].is_some();
            if (is_packed && (run <= self.recorded || flaw == Some(Flaw::NameGoesBeforeRecord)))
                || flaw == Some(Flaw::NameGoesBeforePack)
            {
                next.push(self.with(|state| state.names[run] = None));
            }
            if is_packed && self.lost_pack.is_none() {
                next.push(
                    self.with(|state| state.lost_pack = state.packs[run].take().map(|_| run)),
                );
            }
        }
        next
    }

    fn steps_of_load(&self, flaw: Option<Flaw>) -> Vec<Self> {
        let name = self.names[self.number];
        let pack = self.packs[self.number];
        let judge = |owner: Option<Writer>| owner.map_or(Step::FoundNothing, Step::ReadRecord);
        let step = match (self.step, flaw) {
            (Step::Plan, _) if self.owners.len() < RUNS => {
                return vec![Self {
                    number: self.owners.len(),
                    step: Step::Claim,
                    ..self.clone()
                }];
            }
            (Step::Plan | Step::FoundNothing | Step::Done(_), _) => return Vec::new(),
            (Step::Claim, _) => {
                let claimed = self.with(|state| state.claim(self.number, Writer::SlowLoad));
                let step = match flaw {
                    Some(Flaw::ClaimCounts) => Step::Done(claimed.names[self.number]),
                    _ => Step::FirstRead,
                };
                // After a lost response, the claim is sent again.
                return vec![claimed.with(|state| state.step = step), claimed];
            }
            (Step::FirstRead, Some(Flaw::PackIsReadFirst)) => Step::SecondRead(pack),
            (Step::FirstRead, _) => Step::SecondRead(name),
            (Step::SecondRead(first), Some(Flaw::PackIsReadFirst)) => judge(first.or(name)),
            (Step::SecondRead(first), Some(Flaw::PackIsFallback)) => judge(first.or(pack)),
            (Step::SecondRead(first), Some(Flaw::PackedNumberIsLost)) => {
                judge(pack.map(|_| Writer::Loop).or(first))
            }
            (Step::SecondRead(first), _) => judge(pack.or(first)),
            (Step::ReadRecord(owner), _)
                if self.number <= self.recorded && flaw != Some(Flaw::NameCountsAlone) =>
            {
                Step::RequirePack(owner)
            }
            (Step::ReadRecord(owner), _) => Step::Done(Some(owner)),
            (Step::RequirePack(owner), _) => Step::Done(pack.map(|_| owner)),
        };
        vec![self.with(|state| state.step = step)]
    }
}

fn first_wrong_state(flaw: Option<Flaw>) -> Option<State> {
    let empty = State {
        owners: Vec::new(),
        names: [None; RUNS],
        packs: [None; RUNS],
        recorded: 0,
        lost_pack: None,
        collected: None,
        number: 0,
        step: Step::Plan,
    };
    let mut open = vec![empty.with(|state| state.claim(0, Writer::Loop))];
    let mut seen = HashSet::new();
    while let Some(state) = open.pop() {
        if !state.is_right() {
            return Some(state);
        }
        let next = state
            .steps_of_others(flaw)
            .into_iter()
            .chain(state.steps_of_load(flaw));
        open.extend(next.filter(|next| seen.insert(next.clone())));
    }
    None
}

#[test]
fn the_rules_hold_in_every_schedule_and_each_weaker_rule_fails() {
    assert_eq!(first_wrong_state(None), None);
    for flaw in [
        Flaw::ClaimCounts,
        Flaw::PackIsFallback,
        Flaw::PackIsReadFirst,
        Flaw::PackedNumberIsLost,
        Flaw::PackIsOverwritten,
        Flaw::NameGoesBeforePack,
        Flaw::NameGoesBeforeRecord,
        Flaw::NameCountsAlone,
    ] {
        assert!(first_wrong_state(Some(flaw)).is_some(), "{flaw:?}");
    }
}
