//! Our broker as a process: kills, disks, signals, security and other clients.

mod cat_exec;
mod foreign_clients;
mod full_disk;
pub(crate) mod kills;
pub(crate) mod log_dump;
mod log_lines;
mod produce_files;
mod security;
mod signals;
mod zookeeper_consumers;
