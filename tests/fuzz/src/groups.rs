//! A record of `__consumer_offsets`, and requests against one group: `broker/server/src/coordinator/fuzzing.rs`.

pub use broker_server::fuzzing::run_group as run;
