//! The commands that check, repair and shorten a dataset, and the formats that they must open.

mod backups;
mod conversion;
mod damage;
pub(crate) mod prune;
pub(crate) mod restore;
pub(crate) mod retry;
pub(crate) mod rewind;
mod stored_formats;
