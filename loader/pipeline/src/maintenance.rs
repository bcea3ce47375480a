//! The commands that work on a dataset between its loads.

pub mod rewind;
pub mod status;
#[cfg(test)]
mod tests;
pub mod verify;
