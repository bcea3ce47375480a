//! Explores every interleaving of four loads, two exports, an erasure, a rewind and a prune.
//!
//! A command reads the state when it begins, and then makes one request after another. It may pause between any two, and a
//! kill is a pause that never ends. Each command but the prune takes the lock, which fences all earlier holders.

use std::collections::{BTreeMap, BTreeSet, HashSet};

/// The rows that each load publishes, and the number of hours that are complete after it. The day ends with the last one.
const LOADS: [(&[Row], usize); 4] = [(&[0, 1], 0), (&[2], 1), (&[3], 2), (&[], 3)];
/// The hour of each row.
const HOURS: [usize; 4] = [0, 0, 1, 0];
const ERASED_ROW: Row = 0;
const LATE_ROW: Row = 3;

type Row = usize;

/// A safeguard that is left out.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Flaw {
    /// A command goes on after it has lost the lock.
    NoFence,
    /// An interrupted step is forgotten without the removal of its files.
    NoUndoing,
    /// The undoing of a step removes its markers after its files.
    MarkersGoLast,
    /// An erasure passes over a step that is not done.
    ErasureSkipsOpenStep,
    /// A prune records no floor.
    NoFloor,
    /// A prune does not read the head again after it has raised the floor.
    PruneIgnoresHead,
    /// A prune takes a later step as proof that its own still stands.
    PruneIgnoresRewind,
    /// The undoing of a step does not read the floor again after it has marked the step.
    UndoingIgnoresFloor,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Command {
    Export,
    Erasure,
    Rewind,
    Prune,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Fate {
    Published,
    Pruned,
    Rewound,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Run {
    rows: Vec<Row>,
    /// The number of [`LOADS`] that it has passed.
    loads: usize,
    fate: Fate,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Step {
    run: usize,
    /// It has one file for each.
    rows: Vec<Row>,
    hours: Vec<usize>,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
enum Request {
    Open(Step),
    Place(usize, Row),
    Mark(usize),
    Finish,
    Unmark(usize),
    Remove(usize, Row),
    Forget(usize),
    /// Ends the command, and gives the step its former state, if the floor has reached it.
    ReadFloor(usize, bool),
    BeginErasure,
    EraseFromRun(usize),
    EraseFromFile(usize),
    EndErasure,
    /// Publishes a rewind to the first run, unless the number of runs differs from the second.
    Rewind(usize, usize),
    RaiseFloor(usize),
    /// Ends the command unless the step still stands.
    ReadHead(usize),
    Prune(usize),
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
struct World {
    /// The first one stands for the empty dataset.
    runs: Vec<Run>,
    /// The exported files by their step and their row, each with true unless that row is erased.
    files: BTreeMap<(usize, Row), bool>,
    marked: BTreeSet<usize>,
    steps: Vec<Step>,
    is_open: bool,
    floor: usize,
    has_erasure_begun: bool,
    has_erasure_ended: bool,
}

impl World {
    fn newest(&self) -> &Run {
        self.runs.last().unwrap()
    }

    fn boundary(&self, run: usize) -> usize {
        self.runs[run]
            .loads
            .checked_sub(1)
            .map_or(0, |load| LOADS[load].1)
    }

    fn load(&mut self) {
        let loads = self.newest().loads;
        let rows = LOADS[loads].0.to_vec();
        self.runs.push(Run {
            rows,
            loads: loads + 1,
            fate: Fate::Published,
        });
    }

    /// Returns true if the steps up to this one export a row of that run.
    fn is_due(&self, row: Row, run: usize, step: usize) -> bool {
        let needed = if row == LATE_ROW {
            LOADS[3].1
        } else {
            HOURS[row] + 1
        };
        run <= step && self.boundary(step) >= needed
    }

    /// Returns false if the command ends with this request.
    fn apply(&mut self, request: &Request, flaw: Option<Flaw>) -> bool {
        match *request {
            Request::Open(ref step) => {
                self.steps.retain(|other| other.run < step.run);
                self.steps.push(step.clone());
                self.is_open = true;
            }
            Request::Place(step, row) => drop(self.files.entry((step, row)).or_insert(true)),
            Request::Mark(hour) => drop(self.marked.insert(hour)),
            Request::Finish => self.is_open = false,
            Request::Unmark(hour) => drop(self.marked.remove(&hour)),
            Request::Remove(step, row) => drop(self.files.remove(&(step, row))),
            Request::Forget(step) => {
                self.steps.retain(|other| other.run < step);
                self.is_open = false;
            }
            Request::ReadFloor(step, was_open) if self.floor >= step => {
                self.is_open = was_open;
                return false;
            }
            Request::BeginErasure => self.has_erasure_begun = true,
            Request::EraseFromRun(run) => self.runs[run].rows.retain(|row| *row != ERASED_ROW),
            Request::EraseFromFile(step) => drop(self.files.insert((step, ERASED_ROW), false)),
            Request::EndErasure => self.has_erasure_ended = true,
            Request::Rewind(to, seen) if seen == self.runs.len() => {
                for run in &mut self.runs[to + 1..] {
                    run.fate = Fate::Rewound;
                }
                let loads = self.runs[to].loads;
                self.runs.push(Run {
                    rows: Vec::new(),
                    loads,
                    fate: Fate::Published,
                });
            }
            Request::RaiseFloor(step) => self.floor = self.floor.max(step),
            Request::ReadHead(step) => {
                let is_done =
                    (self.steps.last().map(|last| last.run), !self.is_open) >= (Some(step), true);
                return is_done
                    && (self.runs[step].fate != Fate::Rewound
                        || flaw == Some(Flaw::PruneIgnoresRewind));
            }
            Request::Prune(run) if self.runs[run].fate == Fate::Published => {
                self.runs[run].fate = Fate::Pruned;
            }
            Request::ReadFloor(..) | Request::Rewind(..) | Request::Prune(_) => {}
        }
        true
    }

    fn with(&self, requests: &[Request]) -> Self {
        let mut world = self.clone();
        for request in requests {
            world.apply(request, None);
        }
        world
    }

    fn kept_runs(&self) -> impl Iterator<Item = usize> {
        (0..self.runs.len()).filter(|run| self.runs[*run].fate != Fate::Rewound)
    }

    fn exported_rows(&self) -> Vec<Row> {
        let files = self.files.iter().filter(|(_, has_row)| **has_row);
        files.map(|((_, row), _)| *row).collect()
    }

    fn lacks(&self, row: Row) -> bool {
        !(self.exported_rows().contains(&row) || (row == ERASED_ROW && self.has_erasure_begun))
    }

    fn violation(&self, flaw: Option<Flaw>) -> Option<&'static str> {
        let rows = self.exported_rows();
        if BTreeSet::from_iter(&rows).len() < rows.len() {
            return Some("a row is there twice");
        }
        if self.has_erasure_ended && rows.contains(&ERASED_ROW) {
            return Some("an erased row is back");
        }
        if self
            .files
            .keys()
            .any(|(step, _)| self.runs[*step].fate == Fate::Rewound)
        {
            return Some("a rewound row is there");
        }
        if (0..LATE_ROW).any(|row| self.marked.contains(&HOURS[row]) && self.lacks(row)) {
            return Some("a marker stands beside a part of its hour");
        }

        let mut end = self.clone();
        while end.newest().loads < LOADS.len() {
            end.load();
        }
        let end = end.with(&export(&end, flaw));
        ((0..HOURS.len()).any(|row| end.lacks(row)) || end.marked.len() < LOADS[3].1)
            .then_some("rows or markers are lost for good")
    }
}

fn finishing(step: &Step) -> impl Iterator<Item = Request> {
    step.hours
        .iter()
        .copied()
        .map(Request::Mark)
        .chain([Request::Finish])
}

fn removal(step: &Step, flaw: Option<Flaw>) -> Vec<Request> {
    let mut requests = Vec::from_iter(step.hours.iter().copied().map(Request::Unmark));
    requests.extend(step.rows.iter().map(|row| Request::Remove(step.run, *row)));
    if flaw == Some(Flaw::MarkersGoLast) {
        requests.reverse();
    }
    requests.push(Request::Forget(step.run));
    requests
}

fn export(world: &World, flaw: Option<Flaw>) -> Vec<Request> {
    let mut requests = match world.steps.last().filter(|_| world.is_open) {
        None => Vec::new(),
        Some(step)
            if step
                .rows
                .iter()
                .all(|row| world.files.contains_key(&(step.run, *row))) =>
        {
            finishing(step).collect()
        }
        Some(step) if flaw == Some(Flaw::NoUndoing) => vec![Request::Forget(step.run)],
        Some(step) => removal(step, flaw),
    };

    let mut last = world
        .with(&requests)
        .steps
        .last()
        .map_or(0, |step| step.run);
    while let Some(run) = world
        .kept_runs()
        .find(|run| *run > last && world.boundary(*run) > world.boundary(last))
    {
        let mut rows = Vec::new();
        for (number, source) in world
            .runs
            .iter()
            .enumerate()
            .filter(|(_, source)| source.fate == Fate::Published)
        {
            rows.extend(source.rows.iter().filter(|row| {
                world.is_due(**row, number, run) && !world.is_due(**row, number, last)
            }));
        }

        let step = Step {
            run,
            rows,
            hours: (world.boundary(last)..world.boundary(run)).collect(),
        };
        requests.push(Request::Open(step.clone()));
        requests.extend(step.rows.iter().map(|row| Request::Place(run, *row)));
        requests.extend(finishing(&step));
        last = run;
    }
    requests
}

fn erasure(world: &World, flaw: Option<Flaw>) -> Option<Vec<Request>> {
    let run = world
        .kept_runs()
        .find(|run| world.runs[*run].rows.contains(&ERASED_ROW))?;
    let skipped = usize::from(world.is_open && flaw == Some(Flaw::ErasureSkipsOpenStep));
    let steps = world.steps.iter().rev().skip(skipped);
    let holding = steps.filter(|step| world.files.contains_key(&(step.run, ERASED_ROW)));

    let mut requests = vec![Request::BeginErasure, Request::EraseFromRun(run)];
    requests.extend(holding.map(|step| Request::EraseFromFile(step.run)));
    requests.push(Request::EndErasure);
    Some(requests)
}

/// Returns `None` if the rewind is refused, for the floor or for an erased row.
fn rewind(world: &World, to: usize, flaw: Option<Flaw>) -> Option<Vec<Request>> {
    let mut requests = Vec::new();
    let mut was_open = world.is_open;
    for step in world.steps.iter().rev().filter(|step| step.run > to) {
        if step.run <= world.floor {
            return None;
        }
        requests.push(Request::Open(step.clone()));
        requests.extend(
            (flaw != Some(Flaw::UndoingIgnoresFloor))
                .then_some(Request::ReadFloor(step.run, was_open)),
        );
        requests.extend(removal(step, flaw));
        was_open = false;
    }

    requests.push(Request::Rewind(to, world.runs.len()));
    (!world.has_erasure_begun || world.runs[to].loads > 0).then_some(requests)
}

/// Returns `None` if the export lacks rows of the runs up to `last`.
fn prune(world: &World, last: usize, flaw: Option<Flaw>) -> Option<Vec<Request>> {
    let runs = Vec::from_iter(world.kept_runs().filter(|run| (1..=last).contains(run)));
    let has_all = |step: &usize| {
        *step >= last
            && runs.iter().all(|run| {
                world.runs[*run]
                    .rows
                    .iter()
                    .all(|row| world.is_due(*row, *run, *step))
            })
    };
    let done = &world.steps[..world.steps.len() - usize::from(world.is_open)];
    let floor = done.iter().map(|step| step.run).find(has_all)?;

    let mut requests = Vec::new();
    requests.extend((flaw != Some(Flaw::NoFloor)).then_some(Request::RaiseFloor(floor)));
    requests.extend((flaw != Some(Flaw::PruneIgnoresHead)).then_some(Request::ReadHead(floor)));
    requests.extend(runs.iter().copied().map(Request::Prune));
    Some(requests)
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct State {
    world: World,
    waiting: Vec<Command>,
    /// The commands that have begun, each with its remaining requests.
    active: Vec<(Command, Vec<Request>)>,
}

impl State {
    fn successors(&self, flaw: Option<Flaw>) -> Vec<Self> {
        let world = &self.world;
        let mut all = Vec::new();
        if world.newest().loads < LOADS.len() {
            all.push_mut(self.clone()).world.load();
        }

        for position in 0..self.active.len() {
            let next = all.push_mut(self.clone());
            let requests = &mut next.active[position].1;
            if !next.world.apply(&requests.remove(0), flaw) {
                requests.clear();
            }
        }

        for (position, command) in self.waiting.iter().copied().enumerate() {
            let older = world.kept_runs().filter(|run| run + 1 < world.runs.len());
            let choices: Vec<_> = match command {
                Command::Export => vec![export(world, flaw)],
                Command::Erasure => erasure(world, flaw).into_iter().collect(),
                Command::Rewind => older.filter_map(|to| rewind(world, to, flaw)).collect(),
                Command::Prune => older
                    .skip(1)
                    .filter_map(|last| prune(world, last, flaw))
                    .collect(),
            };
            for requests in choices {
                let next = all.push_mut(self.clone());
                next.waiting.remove(position);
                if command != Command::Prune && flaw != Some(Flaw::NoFence) {
                    next.active.retain(|(other, _)| *other == Command::Prune);
                }
                next.active.push((command, requests));
            }
        }

        for next in &mut all {
            next.active.retain(|(_, requests)| !requests.is_empty());
        }
        all
    }
}

/// Returns the number of states, or the first violation.
fn explore(flaw: Option<Flaw>) -> Result<usize, &'static str> {
    let empty = Run {
        rows: Vec::new(),
        loads: 0,
        fate: Fate::Published,
    };
    let mut open = vec![State {
        world: World {
            runs: vec![empty],
            ..World::default()
        },
        waiting: vec![
            Command::Export,
            Command::Export,
            Command::Erasure,
            Command::Rewind,
            Command::Prune,
        ],
        active: Vec::new(),
    }];

    let mut seen = HashSet::new();
    let mut judged = HashSet::new();
    while let Some(state) = open.pop() {
        if judged.insert(state.world.clone())
            && let Some(violation) = state.world.violation(flaw)
        {
            return Err(violation);
        }
        open.extend(
            state
                .successors(flaw)
                .into_iter()
                .filter(|next| seen.insert(next.clone())),
        );
    }
    Ok(seen.len())
}

#[test]
#[ignore = "The model of the export protocol is explored in every state within its bounds. \
            Run: tests/long export_model"]
fn long_export_model_holds_and_needs_each_safeguard() {
    eprintln!("{} states", explore(None).unwrap());
    for flaw in [
        Flaw::NoFence,
        Flaw::NoUndoing,
        Flaw::MarkersGoLast,
        Flaw::ErasureSkipsOpenStep,
        Flaw::NoFloor,
        Flaw::PruneIgnoresHead,
        Flaw::PruneIgnoresRewind,
        Flaw::UndoingIgnoresFloor,
    ] {
        let violation = explore(Some(flaw)).expect_err(&format!("{flaw:?}"));
        eprintln!("{flaw:?}: {violation}");
    }
}
