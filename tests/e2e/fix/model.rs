//! Explores every interleaving of a rewrite in place with a load, an erasure, a rewind, a prune and a merge.
//!
//! The rewrite prepares a hidden replacement for each file with the old columns, and then publishes a run that records the
//! new ones. After that commit, any command may move the replacements into place.
//!
//! Each step is one request, so the interleavings include every pause. A command may be killed and begin again at any step.
//! An erasure or the rewrite may also take the lock from a live holder, as happens when a lease expires.

use std::collections::HashSet;

/// The slots of two old runs, of the load's file and of the merged file.
const SLOTS: usize = 4;
const PRUNED_SLOT: usize = 0;
const REWOUND_SLOT: usize = 1;
const LOADED_SLOT: usize = 2;
const MERGED_SLOT: usize = 3;

/// The rows of the first three slots, one bit for each row.
const ROWS: [u8; 3] = [0b0011, 0b0100, 0b1000];
const ERASED_ROW: u8 = 0b0001;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    Plain,
    Table,
}

/// A safeguard that is left out.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Flaw {
    /// A replacement counts although its original has changed or gone.
    OriginalIsNotCompared,
    /// The commit follows runs that were published after its check.
    CommitRebases,
    /// The commit succeeds after the rewrite has lost the lock.
    CommitIsNotFenced,
    /// A load that was planned with the old columns publishes after the commit.
    LoadRebases,
    /// An erasure or a rewind goes ahead before a committed rewrite is finished.
    RepairDoesNotFinish,
    /// An erasure replaces a file after it has lost the lock.
    ErasureIsNotFenced,
    /// An erasure leaves the replacements alone.
    ErasureKeepsReplacements,
    /// An erasure deletes the replacements, but lets the rewrite store the one that it is writing.
    ErasureDoesNotFence,
    /// An erasure deletes the replacements before it changes their originals.
    ErasureDeletesFirst,
    /// The switch does not look for a run's marker again after it has renamed files into that run.
    SwitchIgnoresPrune,
    /// A rewind restores the columns of its target.
    RewindRestoresColumns,
    /// The table takes the replacements of files that a merge has removed since the commit.
    TableIgnoresMerge,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct File {
    rows: u8,
    has_new_columns: bool,
}

type Files = [Option<File>; SLOTS];

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Phase {
    Preparing,
    Committed,
    Finished,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Command {
    Rewrite,
    Erasure,
    Prune,
    Rewind,
}

/// The next step of the rewrite.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Rewrite {
    Choose,
    Store(usize, File),
    ReadNewest,
    Check { newest: u8 },
    Commit { newest: u8 },
}

/// The next step of an erasure, a prune or a rewind.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Repair {
    Lock,
    Finish,
    Begin,
    Replace(usize, File),
    DeleteReplacements,
    Done,
}

/// The next step of a load or a merge, with what it has read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Writer<T> {
    Read,
    Publish(T),
    Done,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct State {
    files: Files,
    /// The original from which each hidden replacement was made.
    replacements: Files,
    /// The rows of pruned and rewound runs, and those among them whose files were deleted.
    marked: u8,
    deleted: u8,
    /// True once the erasure has replaced a file, even if it is killed afterwards.
    is_erased: bool,
    newest: u8,
    has_new_columns: bool,
    phase: Phase,
    lock: Option<Command>,
    rewrite: Rewrite,
    erasure: Repair,
    prune: Repair,
    rewind: Repair,
    load: Writer<bool>,
    merge: Writer<[File; 2]>,
}

/// A state with the rules that lead away from it.
#[derive(Clone, Copy)]
struct Turn<'a> {
    state: &'a State,
    kind: Kind,
    flaw: Option<Flaw>,
}

impl File {
    const fn rewritten(self) -> Self {
        Self {
            has_new_columns: true,
            ..self
        }
    }
}

impl State {
    fn first() -> Self {
        let old = |slot: usize| {
            Some(File {
                rows: ROWS[slot],
                has_new_columns: false,
            })
        };
        Self {
            files: [old(PRUNED_SLOT), old(REWOUND_SLOT), None, None],
            replacements: [None; SLOTS],
            marked: 0,
            deleted: 0,
            is_erased: false,
            newest: 0,
            has_new_columns: false,
            phase: Phase::Preparing,
            lock: None,
            rewrite: Rewrite::Choose,
            erasure: Repair::Lock,
            prune: Repair::Lock,
            rewind: Repair::Lock,
            load: Writer::Read,
            merge: Writer::Read,
        }
    }

    /// Returns the file in a slot, unless its run is marked.
    fn live(&self, slot: usize) -> Option<File> {
        self.files[slot].filter(|file| file.rows & self.marked == 0)
    }

    fn live_files(&self) -> impl Iterator<Item = (usize, File)> {
        (0..SLOTS).filter_map(|slot| Some((slot, self.live(slot)?)))
    }

    fn drop_outdated_replacements(&mut self) {
        for slot in 0..SLOTS {
            if self.replacements[slot] != self.live(slot) {
                self.replacements[slot] = None;
            }
        }
    }

    fn is_prepared(&self) -> bool {
        self.live_files()
            .all(|(slot, file)| file.has_new_columns || self.replacements[slot].is_some())
    }

    const fn repair(&mut self, command: Command) -> &mut Repair {
        match command {
            Command::Prune => &mut self.prune,
            Command::Rewind => &mut self.rewind,
            Command::Erasure | Command::Rewrite => &mut self.erasure,
        }
    }

    fn violation(&self) -> Option<&'static str> {
        let copies = |row: u8| {
            self.live_files()
                .filter(|(_, file)| file.rows & row != 0)
                .count()
        };
        let loaded = if self.load == Writer::Done {
            ROWS[LOADED_SLOT]
        } else {
            0
        };
        let needed = (ROWS[PRUNED_SLOT] | ROWS[REWOUND_SLOT] | loaded) & !self.marked & !ERASED_ROW;
        let rows = || (0..4).map(|bit| 1 << bit);
        let is_hidden = self
            .replacements
            .iter()
            .flatten()
            .any(|file| file.rows & ERASED_ROW != 0);
        let mut files = self.files.iter().flatten();
        let has_deleted_file = files.any(|file| file.rows & self.deleted != 0);

        if rows().any(|row| needed & row != 0 && copies(row) == 0) {
            Some("a row is lost")
        } else if rows().any(|row| copies(row) > 1) {
            Some("a row is doubled")
        } else if (self.is_erased || self.erasure == Repair::Done) && copies(ERASED_ROW) > 0 {
            Some("an erased row is back")
        } else if self.erasure == Repair::Done && is_hidden {
            Some("an erased row is in a hidden file")
        } else if self.phase == Phase::Finished && has_deleted_file {
            Some("a deleted file is back")
        } else if self.phase == Phase::Finished
            && self.live_files().any(|(_, file)| !file.has_new_columns)
        {
            Some("a file has the old columns")
        } else {
            None
        }
    }
}

impl Turn<'_> {
    fn with(self, change: impl FnOnce(&mut State)) -> State {
        let mut next = self.state.clone();
        change(&mut next);
        next
    }

    fn has(self, flaw: Flaw) -> bool {
        self.flaw == Some(flaw)
    }

    fn steps(self) -> Vec<State> {
        let mut next = self.steps_of_rewrite();
        next.extend(self.steps_of_anyone());
        for command in [Command::Erasure, Command::Prune, Command::Rewind] {
            next.extend(self.step_of_repair(command));
        }
        next.extend(self.step_of_load());
        next.extend(self.step_of_merge());
        next.extend(self.kills());
        next
    }

    /// A killed command is run again.
    fn kills(self) -> Vec<State> {
        let mut next = vec![self.with(|state| state.rewrite = Rewrite::Choose)];
        for command in [Command::Erasure, Command::Prune, Command::Rewind] {
            next.push(self.with(|state| {
                if *state.repair(command) != Repair::Done {
                    *state.repair(command) = Repair::Lock;
                }
            }));
        }
        next
    }

    fn steps_of_rewrite(self) -> Vec<State> {
        let now = self.state;
        if now.rewrite == Rewrite::Choose {
            return self.choices_of_rewrite();
        }

        let has_lock = now.lock == Some(Command::Rewrite) || self.has(Flaw::CommitIsNotFenced);
        vec![self.with(|state| {
            state.rewrite = Rewrite::Choose;
            match now.rewrite {
                Rewrite::Store(slot, original) => state.replacements[slot] = Some(original),
                Rewrite::ReadNewest => state.rewrite = Rewrite::Check { newest: now.newest },
                Rewrite::Check { newest } => {
                    if !self.has(Flaw::OriginalIsNotCompared) {
                        state.drop_outdated_replacements();
                    }
                    if state.is_prepared() {
                        state.rewrite = Rewrite::Commit { newest };
                    }
                }
                Rewrite::Commit { newest }
                    if has_lock && (newest == now.newest || self.has(Flaw::CommitRebases)) =>
                {
                    state.newest += 1;
                    state.has_new_columns = true;
                    state.phase = Phase::Committed;
                }
                Rewrite::Choose | Rewrite::Commit { .. } => {}
            }
        })]
    }

    /// It reads any file with the old columns, or takes the lock for its commit.
    fn choices_of_rewrite(self) -> Vec<State> {
        let now = self.state;
        let mut next = Vec::new();

        // A paused merge may still commit after the rewrite has, and then its file needs a replacement too.
        if now.phase == Phase::Preparing
            || (now.phase == Phase::Committed && self.kind == Kind::Table)
        {
            for (slot, file) in now.live_files().filter(|(_, file)| !file.has_new_columns) {
                next.push(self.with(|state| state.rewrite = Rewrite::Store(slot, file)));
            }
        }
        if now.phase == Phase::Preparing {
            next.push(self.with(|state| {
                state.lock = Some(Command::Rewrite);
                state.rewrite = Rewrite::ReadNewest;
            }));
        }
        next
    }

    /// Any command deletes the files of marked runs, and finishes a committed rewrite.
    fn steps_of_anyone(self) -> Vec<State> {
        let now = self.state;
        let mut next = Vec::new();
        for slot in (0..SLOTS).filter(|slot| now.live(*slot).is_none()) {
            next.push(self.with(|state| {
                state.deleted |= state.files[slot].take().map_or(0, |file| file.rows);
            }));
        }
        if now.phase != Phase::Committed {
            return next;
        }

        let install = |state: &mut State, slot: usize| {
            if let Some(original) = state.replacements[slot].take() {
                state.files[slot] = Some(original.rewritten());
            }
        };
        match self.kind {
            Kind::Plain if now.replacements == [None; SLOTS] => {
                next.push(self.with(|state| {
                    if !self.has(Flaw::SwitchIgnoresPrune) {
                        state.files = std::array::from_fn(|slot| now.live(slot));
                    }
                    state.phase = Phase::Finished;
                }));
            }
            Kind::Plain => {
                next.extend((0..SLOTS).map(|slot| self.with(|state| install(state, slot))));
            }
            // One snapshot takes all replacements, and removes the directory in which the rewrite writes.
            Kind::Table => next.push(self.with(|state| {
                if !self.has(Flaw::TableIgnoresMerge) {
                    state.drop_outdated_replacements();
                }
                if state.is_prepared() {
                    (0..SLOTS).for_each(|slot| install(state, slot));
                    state.phase = Phase::Finished;
                    state.rewrite = Rewrite::Choose;
                }
            })),
        }
        next
    }

    fn step_of_repair(self, command: Command) -> Option<State> {
        let mut state = self.state.clone();
        let is_unfinished = state.phase == Phase::Committed && !self.has(Flaw::RepairDoesNotFinish);

        let step = *state.repair(command);
        *state.repair(command) = match step {
            Repair::Done => return None,
            Repair::Lock if command != Command::Erasure => Repair::Finish,
            Repair::Lock => {
                state.lock = Some(command);
                Repair::Finish
            }
            Repair::Finish if is_unfinished => return None,
            Repair::Finish => Repair::Begin,
            _ if command == Command::Erasure => self.erase(&mut state, step),
            // A rewind publishes a run, so it begins again if the rewrite has taken that number.
            _ if command == Command::Rewind && is_unfinished => Repair::Lock,
            Repair::Begin | Repair::Replace(..) | Repair::DeleteReplacements => {
                self.remove_run(&mut state, command);
                Repair::Done
            }
        };
        Some(state)
    }

    /// Performs a step of the erasure, and returns the next.
    fn erase(self, state: &mut State, step: Repair) -> Repair {
        let deletes_first = self.has(Flaw::ErasureDeletesFirst);
        let has_lock = state.lock == Some(Command::Erasure) || self.has(Flaw::ErasureIsNotFenced);

        // The race between an erasure and a prune alone is no subject of this model.
        let is_replaceable = |state: &State, slot, read| match self.kind {
            Kind::Plain => state.live(slot).is_some(),
            Kind::Table => state.live(slot) == Some(read),
        };

        match step {
            Repair::Begin => {
                if deletes_first && has_lock {
                    for replacement in &mut state.replacements {
                        replacement.take_if(|file| file.rows & ERASED_ROW != 0);
                    }
                    state.rewrite = Rewrite::Choose;
                }
                let found = state
                    .live_files()
                    .find(|(_, file)| file.rows & ERASED_ROW != 0);
                found.map_or(Repair::DeleteReplacements, |(slot, file)| {
                    Repair::Replace(slot, file)
                })
            }
            Repair::Replace(slot, read) if has_lock && is_replaceable(state, slot, read) => {
                state.files[slot] = Some(File {
                    rows: read.rows & !ERASED_ROW,
                    ..read
                });
                state.is_erased = true;
                Repair::DeleteReplacements
            }
            Repair::DeleteReplacements if has_lock => {
                if !deletes_first && !self.has(Flaw::ErasureKeepsReplacements) {
                    // It renames the directory in which the rewrite writes, so that a replacement under way has nowhere to go.
                    if !self.has(Flaw::ErasureDoesNotFence) {
                        state.rewrite = Rewrite::Choose;
                    }
                    state.drop_outdated_replacements();
                }
                Repair::Done
            }
            Repair::Lock
            | Repair::Finish
            | Repair::Replace(..)
            | Repair::DeleteReplacements
            | Repair::Done => Repair::Lock,
        }
    }

    /// Marks the run of a prune or a rewind. A table loses its rows in one snapshot.
    fn remove_run(self, state: &mut State, command: Command) {
        let slot = if command == Command::Prune {
            PRUNED_SLOT
        } else {
            REWOUND_SLOT
        };
        state.marked |= ROWS[slot];
        if self.kind == Kind::Table {
            state.deleted |= ROWS[slot];
            for file in &mut state.files {
                *file = file
                    .map(|file| File {
                        rows: file.rows & !ROWS[slot],
                        ..file
                    })
                    .filter(|file| file.rows != 0);
            }
        }

        if command == Command::Rewind {
            state.newest += 1;
            state.has_new_columns &= !self.has(Flaw::RewindRestoresColumns);
        }
    }

    fn step_of_load(self) -> Option<State> {
        let now = self.state;
        match now.load {
            Writer::Read if now.phase != Phase::Committed => {
                Some(self.with(|state| state.load = Writer::Publish(now.has_new_columns)))
            }
            Writer::Publish(has_new_columns)
                if has_new_columns == now.has_new_columns || self.has(Flaw::LoadRebases) =>
            {
                Some(self.with(|state| {
                    state.files[LOADED_SLOT] = Some(File {
                        rows: ROWS[LOADED_SLOT],
                        has_new_columns,
                    });
                    state.newest += 1;
                    state.load = Writer::Done;
                }))
            }
            Writer::Publish(_) => Some(self.with(|state| state.load = Writer::Read)),
            Writer::Read | Writer::Done => None,
        }
    }

    /// Merges the files of the two old runs. It takes no lock, and commits if both are still live.
    fn step_of_merge(self) -> Option<State> {
        let now = self.state;
        let inputs = [now.live(PRUNED_SLOT)?, now.live(REWOUND_SLOT)?];
        match now.merge {
            Writer::Read if self.kind == Kind::Table => {
                Some(self.with(|state| state.merge = Writer::Publish(inputs)))
            }
            Writer::Publish(read @ [one, other]) if read == inputs => Some(self.with(|state| {
                state.files[PRUNED_SLOT] = None;
                state.files[REWOUND_SLOT] = None;
                state.files[MERGED_SLOT] = Some(File {
                    rows: one.rows | other.rows,
                    ..one
                });
                state.merge = Writer::Done;
            })),
            Writer::Publish(_) => Some(self.with(|state| state.merge = Writer::Read)),
            Writer::Read | Writer::Done => None,
        }
    }
}

/// Returns the first violation, or else the number of the states in which every command has ended.
fn explore(kind: Kind, flaw: Option<Flaw>) -> Result<usize, &'static str> {
    let mut open = vec![State::first()];
    let mut seen = HashSet::new();
    let mut endings = 0;
    while let Some(state) = open.pop() {
        if let Some(violation) = state.violation() {
            return Err(violation);
        }
        let has_ended = state.phase == Phase::Finished
            && state.load == Writer::Done
            && [state.erasure, state.prune, state.rewind] == [Repair::Done; 3];
        endings += usize::from(has_ended);

        let turn = Turn {
            state: &state,
            kind,
            flaw,
        };
        open.extend(
            turn.steps()
                .into_iter()
                .filter(|next| seen.insert(next.clone())),
        );
    }
    Ok(endings)
}

#[test]
#[ignore = "The model of the rewrite protocol is explored in every state within its bounds. \
            Run: tests/long fix_model"]
fn long_fix_model_holds_and_needs_each_safeguard() {
    for kind in [Kind::Plain, Kind::Table] {
        assert!(explore(kind, None).unwrap() > 0, "{kind:?} never ends");
    }

    for flaw in [
        Flaw::OriginalIsNotCompared,
        Flaw::CommitRebases,
        Flaw::CommitIsNotFenced,
        Flaw::LoadRebases,
        Flaw::RepairDoesNotFinish,
        Flaw::ErasureIsNotFenced,
        Flaw::ErasureKeepsReplacements,
        Flaw::SwitchIgnoresPrune,
        Flaw::RewindRestoresColumns,
    ] {
        assert!(explore(Kind::Plain, Some(flaw)).is_err(), "{flaw:?}");
    }
    for flaw in [Flaw::ErasureDoesNotFence, Flaw::ErasureDeletesFirst] {
        assert_eq!(
            explore(Kind::Plain, Some(flaw)),
            Err("an erased row is in a hidden file")
        );
    }
    assert!(explore(Kind::Table, Some(Flaw::TableIgnoresMerge)).is_err());
}
