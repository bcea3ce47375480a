//! The secrets of the data directory: its mode, and the seed of SCRAM salts.

use std::{
    fs::{self, File, Permissions},
    io::{self, Write},
    os::unix::fs::{OpenOptionsExt, PermissionsExt},
    path::Path,
};

use broker_protocol::sasl::random;
use zeroize::Zeroizing;

use super::unusable;
use crate::{
    durable::sync_folder,
    error::{Error, FileFault},
};

const SEED_FILE: &str = "scram.seed";

/// The secret from which salts are derived. Salts that changed for some names only would show which users exist.
pub(super) type SaltSeed = Zeroizing<[u8; 32]>;

fn stored_seed(data_dir: &Path) -> Option<SaltSeed> {
    let bytes = Zeroizing::new(fs::read(data_dir.join(SEED_FILE)).ok()?);
    bytes.as_slice().try_into().ok().map(Zeroizing::new)
}

/// Returns the stored seed, or a new one. Losing the seed does not invalidate passwords.
pub(super) fn seed(data_dir: &Path) -> Result<SaltSeed, Error> {
    let seed = stored_seed(data_dir).or_else(|| random().ok().map(Zeroizing::new));
    seed.ok_or_else(|| unusable(&data_dir.join(SEED_FILE), FileFault::NoRandom))
}

/// Stores a new seed in the locked directory. Returns a warning if that fails: a full disk must not prevent a start.
pub(super) fn keep_seed(data_dir: &Path, seed: &SaltSeed) -> Option<String> {
    if stored_seed(data_dir).is_some() {
        return None;
    }
    let path = data_dir.join(SEED_FILE);
    let write = || -> io::Result<()> {
        let mut file = File::options()
            .write(true)
            .create(true)
            .truncate(true)
            .mode(0o600)
            .open(&path)?;
        file.write_all(seed.as_slice())?;
        file.sync_all()?;
        sync_folder(data_dir)
    };
    let error = write().err()?;
    Some(format!(
        "cannot write {}: {error}; SCRAM salts change at each start until it can be written",
        path.display()
    ))
}

/// Denies other users access to a newly created directory. Returns a warning if that fails.
pub(super) fn close_to_others(data_dir: &Path) -> Option<String> {
    let closed = fs::metadata(data_dir).and_then(|found| {
        fs::set_permissions(
            data_dir,
            Permissions::from_mode(found.permissions().mode() & !0o027),
        )
    });
    let error = closed.err()?;
    Some(format!(
        "cannot restrict access to data_dir {}: {error}; chmod 750 it",
        data_dir.display()
    ))
}

/// Returns a warning if other users may enter the directory.
pub(super) fn open_to_others(data_dir: &Path) -> Option<String> {
    let mode = fs::metadata(data_dir).ok()?.permissions().mode() & 0o777;
    let path = data_dir.display();
    (mode & 0o001 != 0).then(|| {
        format!("data_dir {path} has mode {mode:o}: local users can read records without authenticating; chmod 750 it")
    })
}
