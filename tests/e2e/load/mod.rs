//! Loads: their input, their output and their cost.

mod bad_input;
mod brokers_down;
mod cases;
mod daily_use;
pub(crate) mod filtered_reads;
mod first_path;
pub(crate) mod flights;
pub(crate) mod many_topics;
mod memory;
pub(crate) mod operation;
mod round_trips;
mod times;
