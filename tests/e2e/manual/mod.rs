//! The README, the guides and the packages work as they are written.

mod examples;
pub(crate) mod guides;
mod packages;
mod walkthrough;
