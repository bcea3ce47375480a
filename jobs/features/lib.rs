//! This crate has no code, and is internal to logferry.
//!
//! Cargo compiles a crate again, with all that depends on it, when a build selects other features for it. The manifest
//! selects those that `logferry-sql` needs, so that its build reuses the main one. `tests/architecture.rs` compares both.
