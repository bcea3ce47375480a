//! The broker through its socket: frames in, frames and bytes on disk out.

#[cfg(test)]
mod admin;
#[cfg(test)]
mod bad_groups;
#[cfg(test)]
mod broker_settings;
#[cfg(test)]
mod cluster;
#[cfg(test)]
mod compaction;
#[cfg(test)]
mod configs;
#[cfg(test)]
mod connections;
#[cfg(test)]
mod consumer_groups;
#[cfg(test)]
mod deletion;
#[cfg(test)]
mod disk;
#[cfg(test)]
mod failing_disk;
#[cfg(test)]
mod fetch;
#[cfg(test)]
mod fetch_sessions;
#[cfg(test)]
mod flush;
#[cfg(test)]
mod groups;
#[cfg(test)]
mod hostile;
#[cfg(test)]
mod mirror;
#[cfg(test)]
mod mirrored;
#[cfg(test)]
mod off_line;
#[cfg(test)]
mod operators;
#[cfg(test)]
mod pipelining;
#[cfg(test)]
mod power_cut;
#[cfg(test)]
mod produce;
#[cfg(test)]
mod quotas;
#[cfg(test)]
mod recompression;
#[cfg(test)]
mod refusals;
#[cfg(test)]
mod replicated;
#[cfg(test)]
mod restart;
#[cfg(test)]
mod retention;
#[cfg(test)]
mod security;
#[cfg(test)]
mod support;
#[cfg(test)]
mod timestamps;
#[cfg(test)]
mod transactions;
#[cfg(test)]
mod upgrade;
#[cfg(test)]
mod versions;
