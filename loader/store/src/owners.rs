//! The owners of local files. This module is internal to logferry.

use std::fs::{self, File, Metadata, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _, fchown};
use std::path::Path;

use rustix::fs::OFlags;
use rustix::process::geteuid;

use crate::Ownership;

const GROUP_ACCESS: u32 = 0o070;
const GROUP_WRITE: u32 = 0o020;
/// The rights to write of all but the owner.
pub(crate) const SHARED_WRITE: u32 = 0o022;

/// Gives a path that root has created to the owner of `model`, who could otherwise neither move nor delete it. If the group
/// may write to `model`, it gets the same right. For any other user than root, nothing happens.
pub fn hand_over(path: &Path, model: &Path) {
    // Some file systems forbid it. The path then stays root's, which a dataset's commands notice.
    if geteuid().is_root()
        && let Err(error) = fs::metadata(model).and_then(|model| imitate(path, &model))
    {
        tracing::debug!(%error, path = %path.display(), "cannot change the owner");
    }
}

/// Calls [`hand_over`] for a directory and all below it, each with its parent as the model.
pub fn hand_over_tree(top: &Path) {
    let mut open = Vec::from_iter(geteuid().is_root().then(|| top.to_owned()));
    while let Some(path) = open.pop() {
        hand_over(&path, &path.with_file_name("."));
        if fs::symlink_metadata(&path).is_ok_and(|found| found.is_dir()) {
            let children = fs::read_dir(&path).into_iter().flatten().flatten();
            open.extend(children.map(|child| child.path()));
        }
    }
}

fn imitate(path: &Path, model: &Metadata) -> io::Result<()> {
    let is_shared = model.mode() & SHARED_WRITE == GROUP_WRITE;
    if model.uid() == 0 && !is_shared {
        return Ok(());
    }

    // The directory's owner could have put a link there, which must not give away another of root's files.
    let flags = (OFlags::NOFOLLOW | OFlags::NONBLOCK).bits().cast_signed();
    let file = File::options().read(true).custom_flags(flags).open(path)?;
    let own = file.metadata()?;
    if own.uid() != 0 || !(own.is_dir() || own.nlink() == 1) {
        return Ok(());
    }

    fchown(&file, Some(model.uid()), Some(model.gid()))?;
    if is_shared {
        let as_for_owner = (own.mode() >> 3) & GROUP_ACCESS;
        file.set_permissions(Permissions::from_mode(own.mode() | as_for_owner))?;
    }
    Ok(())
}

pub(crate) fn list(directory: &Path) -> io::Result<Vec<Ownership>> {
    let mut owners = Vec::new();
    for child in fs::read_dir(directory)? {
        let child = child?;
        let metadata = match child.metadata() {
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            found => found?,
        };
        owners.push(Ownership {
            name: child.file_name().to_string_lossy().into_owned(),
            owner: format!("uid {}", metadata.uid()),
            is_superuser: metadata.uid() == 0,
            is_shared: metadata.mode() & SHARED_WRITE != 0,
        });
    }
    Ok(owners)
}
