//! A test file system that loses unsynced data, fills up, and fails on demand.
//!
//! [`FaultyDisk`] uses a real directory, so `sendfile` and locks work. It tracks the state that would survive
//! a power failure: each file's contents at its last fsync, and each directory's changes since its last
//! fsync. [`FaultyDisk::crash`] then simulates such a failure: it keeps any prefix of the unsynced bytes,
//! possibly followed by zeros or garbage, and may undo creations, renames and removals. Removed files are
//! kept in a graveyard directory. Removing or truncating a file frees space on a full disk.

use std::collections::HashMap;
use std::fs::{self, File};
use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use broker_common::sync::Mutex;

use super::{Disk, DiskFile, FileInfo, OpenMode, RealDisk};

/// The operation that a [`Fault`] affects.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Operation {
    /// Opening or creating a file.
    Open,
    /// A positioned read.
    Read,
    /// A vectored write.
    Write,
    /// A sync of a file.
    Sync,
    /// Setting a length.
    Truncate,
    /// A rename of a file or directory.
    Rename,
    /// A removal.
    Remove,
    /// A sync of a directory.
    SyncDir,
}

/// A failure to inject.
#[derive(Debug, Clone)]
pub struct Fault {
    /// The operation that fails.
    pub operation: Operation,
    /// Restricts the fault to paths with this suffix.
    pub path_ends_with: String,
    /// The number of successes before the first failure.
    pub after: usize,
    /// The number of failures; `usize::MAX` for unlimited.
    pub times: usize,
    /// The kind of the error.
    pub kind: io::ErrorKind,
    /// The errno, if the kind is not specific enough.
    pub errno: Option<rustix::io::Errno>,
    /// The size of a short write that precedes a write failure.
    pub partial_bytes: usize,
}

impl Fault {
    /// The next such operation fails, once.
    #[must_use]
    pub fn once(operation: Operation, path_ends_with: &str, kind: io::ErrorKind) -> Self {
        Self {
            operation,
            path_ends_with: path_ends_with.to_owned(),
            after: 0,
            times: 1,
            kind,
            errno: None,
            partial_bytes: 0,
        }
    }
}

/// A fault-injecting disk; see the module documentation. Clones share their state.
#[derive(Debug, Clone)]
pub struct FaultyDisk {
    state: Arc<Mutex<State>>,
}

#[derive(Debug, Default)]
struct State {
    graveyard: PathBuf,
    next_id: u64,
    /// The ids of opened files, by current path.
    files: HashMap<PathBuf, u64>,
    /// Content at the last sync.
    durable: HashMap<u64, Vec<u8>>,
    /// The start of the range that the kernel wrongly considers written after a failed fsync.
    forgotten: HashMap<u64, usize>,
    /// Changes of names that have not been synced, oldest first.
    names: Vec<NameChange>,
    faults: Vec<Fault>,
    /// Bytes that may still be written.
    space: Option<u64>,
    syncs: usize,
}

#[derive(Debug)]
enum NameChange {
    Created(PathBuf),
    Renamed {
        from: PathBuf,
        to: PathBuf,
        replaced: Option<PathBuf>,
    },
    Removed {
        path: PathBuf,
        grave: PathBuf,
    },
}

impl NameChange {
    fn dir(&self) -> Option<&Path> {
        match self {
            Self::Created(path) | Self::Removed { path, .. } => path.parent(),
            Self::Renamed { to, .. } => to.parent(),
        }
    }
}

impl FaultyDisk {
    /// Creates a disk in `root`, which must exist. Existing files count as synced.
    ///
    /// # Errors
    /// Fails if the graveyard `<root>/.graveyard` cannot be created.
    pub fn new(root: &Path) -> io::Result<Self> {
        let graveyard = root.join(".graveyard");
        fs::create_dir_all(&graveyard)?;
        Ok(Self {
            state: Arc::new(Mutex::new(State {
                graveyard,
                ..State::default()
            })),
        })
    }

    /// Schedules a failure.
    pub fn inject(&self, fault: Fault) {
        self.state.lock().faults.push(fault);
    }

    /// Clears all injected failures.
    pub fn heal(&self) {
        let mut state = self.state.lock();
        state.faults.clear();
        state.space = None;
    }

    /// Sets the free space in bytes. Removing or truncating files frees space.
    pub fn set_space(&self, bytes: u64) {
        self.state.lock().space = Some(bytes);
    }

    /// Number of syncs of files so far.
    #[must_use]
    pub fn syncs(&self) -> usize {
        self.state.lock().syncs
    }

    /// Simulates a power failure, leaving one of the states that the fsyncs so far allow. `choose(n)` picks a
    /// number below `n`. All files must be closed. The resulting state counts as synced.
    ///
    /// # Errors
    /// If the real file system fails.
    pub fn crash(&self, choose: &mut dyn FnMut(usize) -> usize) -> io::Result<()> {
        let mut state = self.state.lock();
        let mut files: Vec<(PathBuf, u64)> = state.files.drain().collect();
        files.sort();
        for (path, id) in files {
            if let Some(durable) = state.durable.remove(&id) {
                tear(&path, &durable, choose)?;
            }
        }
        let names = std::mem::take(&mut state.names);
        let mut survivors: HashMap<PathBuf, usize> = HashMap::new();
        for change in &names {
            *survivors
                .entry(change.dir().unwrap_or_else(|| Path::new("")).to_owned())
                .or_default() += 1;
        }
        let mut dirs: Vec<(PathBuf, usize)> = survivors.drain().collect();
        dirs.sort();
        for (dir, changes) in dirs {
            let lost = choose(changes + 1);
            survivors.insert(dir, lost);
        }
        for change in names.into_iter().rev() {
            let dir = change.dir().unwrap_or_else(|| Path::new(""));
            match survivors.get_mut(dir) {
                Some(0) | None => {}
                Some(lost) => {
                    *lost -= 1;
                    take_back(&change)?;
                }
            }
        }
        state.durable.clear();
        Ok(())
    }

    /// Fails if an injected fault matches the operation.
    fn check(&self, operation: Operation, path: &Path) -> io::Result<()> {
        let mut state = self.state.lock();
        let name = path.to_string_lossy().into_owned();
        let hit = |fault: &&mut Fault| {
            fault.operation == operation && name.ends_with(&fault.path_ends_with)
        };
        let Some(fault) = state.faults.iter_mut().find(hit) else {
            return Ok(());
        };
        if fault.after > 0 {
            fault.after -= 1;
            return Ok(());
        }
        if fault.times == 0 {
            return Ok(());
        }
        fault.times = fault
            .times
            .saturating_sub(usize::from(fault.times != usize::MAX));
        match fault.errno {
            Some(errno) => Err(errno.into()),
            None => Err(fault.kind.into()),
        }
    }
}

impl State {
    /// Gives a file that is being opened an identity.
    fn adopt(&mut self, path: &Path, is_new: bool) -> io::Result<u64> {
        if let Some(id) = self.files.get(path) {
            return Ok(*id);
        }
        let id = self.next_id;
        self.next_id += 1;
        let durable = if is_new { Vec::new() } else { fs::read(path)? };
        if is_new {
            self.names.push(NameChange::Created(path.to_owned()));
        }
        self.files.insert(path.to_owned(), id);
        self.durable.insert(id, durable);
        Ok(id)
    }

    /// Marks rewritten bytes as dirty again after a failed fsync. Handles only the front of the lost range.
    fn remember(&mut self, id: u64, position: u64, len: usize) {
        let position = usize::try_from(position).unwrap_or(usize::MAX);
        if let Some(from) = self.forgotten.get_mut(&id)
            && position <= *from
        {
            *from = position.saturating_add(len).max(*from);
        }
    }

    fn grave(&mut self) -> PathBuf {
        self.next_id += 1;
        self.graveyard.join(self.next_id.to_string())
    }

    fn give_back(&mut self, bytes: u64) {
        if let Some(space) = &mut self.space {
            *space += bytes;
        }
    }

    /// Updates the paths of the files at or below `from` after a rename to `to`.
    fn moved(&mut self, from: &Path, to: &Path) {
        let files = std::mem::take(&mut self.files);
        self.files = files
            .into_iter()
            .map(|(path, id)| match path.strip_prefix(from) {
                Ok(rest) if rest.as_os_str().is_empty() => (to.to_owned(), id),
                Ok(rest) => (to.join(rest), id),
                Err(_) => (path, id),
            })
            .collect();
    }

    fn bury(&mut self, path: &Path) -> io::Result<PathBuf> {
        let grave = self.grave();
        self.give_back(bytes_in(path)?);
        fs::rename(path, &grave)?;
        self.moved(path, &grave);
        Ok(grave)
    }
}

/// Returns the length of the common prefix.
fn same_bytes(durable: Option<&Vec<u8>>, content: &[u8]) -> usize {
    let pairs = durable.into_iter().flatten().zip(content);
    pairs.take_while(|(one, other)| one == other).count()
}

/// Bytes of a file, or of all files in a directory.
fn bytes_in(path: &Path) -> io::Result<u64> {
    if !path.is_dir() {
        return Ok(fs::metadata(path)?.len());
    }
    let mut bytes = 0;
    for entry in fs::read_dir(path)? {
        bytes += bytes_in(&entry?.path())?;
    }
    Ok(bytes)
}

/// Puts a file in one of the states that a power failure can leave.
fn tear(path: &Path, durable: &[u8], choose: &mut dyn FnMut(usize) -> usize) -> io::Result<()> {
    let Ok(mut current) = fs::read(path) else {
        return Ok(());
    };
    if current == durable {
        return Ok(());
    }
    let Some(unsynced) = current.strip_prefix(durable) else {
        // Overwritten or truncated: the old or the new content.
        return if choose(2) == 0 {
            fs::write(path, durable)
        } else {
            Ok(())
        };
    };
    let kept = durable.len() + choose(unsynced.len() + 1);
    match choose(4) {
        // The length had been written, the bytes had not.
        0 => current.iter_mut().skip(kept).for_each(|byte| *byte = 0),
        1 => {
            // The bytes of another file.
            for byte in current.iter_mut().skip(kept) {
                *byte = u8::try_from(choose(256)).unwrap_or(0);
            }
        }
        _ => current.truncate(kept),
    }
    fs::write(path, current)
}

fn take_back(change: &NameChange) -> io::Result<()> {
    let result = match change {
        NameChange::Created(path) if path.is_dir() => fs::remove_dir_all(path),
        NameChange::Created(path) => fs::remove_file(path),
        NameChange::Renamed { from, to, replaced } => {
            fs::rename(to, from).and_then(|()| match replaced {
                Some(grave) => fs::rename(grave, to),
                None => Ok(()),
            })
        }
        NameChange::Removed { path, grave } => fs::rename(grave, path),
    };
    match result {
        // It was in a directory that is gone.
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result,
    }
}

impl Disk for FaultyDisk {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        self.check(Operation::Open, path)?;
        let mut state = self.state.lock();
        let is_new = !path.try_exists()?;
        if is_new && mode == OpenMode::Existing {
            return Err(io::ErrorKind::NotFound.into());
        }
        if !is_new {
            state.adopt(path, false)?;
        }
        if !is_new && mode == OpenMode::CreateEmpty {
            state.give_back(bytes_in(path)?);
        }
        let real = RealDisk.open(path, mode)?;
        let id = state.adopt(path, is_new)?;
        Ok(Arc::new(FaultyFile {
            disk: self.clone(),
            id,
            path: path.to_owned(),
            real,
        }))
    }

    fn info(&self, path: &Path) -> io::Result<Option<FileInfo>> {
        RealDisk.info(path)
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<FileInfo>> {
        RealDisk.list(dir)
    }

    fn create_dir(&self, dir: &Path) -> io::Result<()> {
        RealDisk.create_dir(dir)?;
        self.state
            .lock()
            .names
            .push(NameChange::Created(dir.to_owned()));
        Ok(())
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.check(Operation::Rename, to)?;
        let mut state = self.state.lock();
        let replaced = if to.is_file() {
            Some(state.bury(to)?)
        } else {
            None
        };
        RealDisk.rename(from, to)?;
        state.moved(from, to);
        state.names.push(NameChange::Renamed {
            from: from.into(),
            to: to.into(),
            replaced,
        });
        Ok(())
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.check(Operation::Remove, path)?;
        let mut state = self.state.lock();
        let grave = state.bury(path)?;
        state.names.push(NameChange::Removed {
            path: path.to_owned(),
            grave,
        });
        Ok(())
    }

    fn remove_dir_all(&self, dir: &Path) -> io::Result<()> {
        self.remove_file(dir)
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        self.check(Operation::SyncDir, dir)?;
        self.state
            .lock()
            .names
            .retain(|change| change.dir() != Some(dir));
        Ok(())
    }

    fn free_bytes(&self, path: &Path) -> io::Result<u64> {
        match self.state.lock().space {
            Some(space) => Ok(space),
            None => RealDisk.free_bytes(path),
        }
    }
}

#[derive(Debug)]
struct FaultyFile {
    disk: FaultyDisk,
    id: u64,
    path: PathBuf,
    real: Arc<dyn DiskFile>,
}

impl FaultyFile {
    /// Returns how many of the `wanted` bytes at `position` the injected faults and the free space allow.
    fn allowed(&self, wanted: usize, position: u64) -> io::Result<usize> {
        let len = self.real.len()?;
        let mut state = self.disk.state.lock();
        let name = self.path.to_string_lossy().into_owned();
        let partial = state.faults.iter_mut().find(|fault| {
            fault.operation == Operation::Write
                && name.ends_with(&fault.path_ends_with)
                && fault.after == 0
                && fault.times > 0
                && fault.partial_bytes > 0
        });
        if let Some(fault) = partial {
            return Ok(std::mem::take(&mut fault.partial_bytes).min(wanted));
        }
        let Some(space) = &mut state.space else {
            return Ok(wanted);
        };
        // Overwriting existing bytes needs no space.
        let inside = len.saturating_sub(position);
        let room = usize::try_from(*space + inside).unwrap_or(usize::MAX);
        let allowed = room.min(wanted);
        *space -= (allowed as u64).saturating_sub(inside);
        if allowed == 0 && wanted > 0 {
            return Err(io::ErrorKind::StorageFull.into());
        }
        Ok(allowed)
    }
}

impl DiskFile for FaultyFile {
    fn pread(&self, buf: &mut [u8], position: u64) -> io::Result<usize> {
        self.disk.check(Operation::Read, &self.path)?;
        self.real.pread(buf, position)
    }

    fn pwritev(&self, bufs: &[IoSlice<'_>], position: u64) -> io::Result<usize> {
        let wanted = bufs.iter().map(|buf| buf.len()).sum();
        let allowed = self.allowed(wanted, position)?;
        self.disk.state.lock().remember(self.id, position, allowed);
        if allowed == wanted {
            self.disk.check(Operation::Write, &self.path)?;
            return self.real.pwritev(bufs, position);
        }
        let bytes: Vec<u8> = bufs.iter().flat_map(|buf| buf.iter().copied()).collect();
        let bytes = bytes.get(..allowed).unwrap_or(&bytes);
        self.real.pwritev(&[IoSlice::new(bytes)], position)
    }

    fn sync(&self) -> io::Result<()> {
        let checked = self.disk.check(Operation::Sync, &self.path);
        let mut content = vec![0; usize::try_from(self.real.len()?).unwrap_or(0)];
        self.real.pread(&mut content, 0)?;
        let mut state = self.disk.state.lock();
        if checked.is_err() {
            let same = same_bytes(state.durable.get(&self.id), &content);
            state.forgotten.entry(self.id).or_insert(same);
            return checked;
        }
        state.syncs += 1;
        if let Some(from) = state.forgotten.get(&self.id).copied() {
            let durable = state.durable.get(&self.id).cloned().unwrap_or_default();
            for (at, byte) in content.iter_mut().enumerate().skip(from) {
                *byte = durable.get(at).copied().unwrap_or(0);
            }
        }
        state.durable.insert(self.id, content);
        Ok(())
    }

    fn truncate(&self, len: u64) -> io::Result<()> {
        self.disk.check(Operation::Truncate, &self.path)?;
        let cut_off = self.real.len()?.saturating_sub(len);
        self.real.truncate(len)?;
        self.disk.state.lock().give_back(cut_off);
        Ok(())
    }

    fn len(&self) -> io::Result<u64> {
        self.real.len()
    }

    fn file(&self) -> &File {
        self.real.file()
    }
}
