//! The README, the guides and the packages work as they are written.

pub(crate) mod guides;
mod packages;
mod walkthrough;
