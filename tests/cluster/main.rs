//! Three real brokers and a real ZooKeeper, under faults.
//!
//! | module | what it shows |
//! |---|---|
//! | `campaign` | seeded faults under load lose, double and disorder nothing, and the cluster heals by itself |
//! | `failover` | the write gap after `kill -9` of a leader; a rolling restart without a failed delivery |
//! | `partitions` | the time to move a third of 10,000 leaderships, and the load on ZooKeeper |
//! | `restore` | a deleted topic returns from its dataset, and its job continues |
//! | `transactions` | kills of brokers and producers leave each transaction whole or unseen, also on one broker |
//!
//! The checks name the invariants of replication:
//!
//! | | invariant | checked in |
//! |---|---|---|
//! | K1 | No acknowledged record is lost while fewer than `min.insync.replicas` brokers lose data at once. | `proof`, `reader` |
//! | K2 | Replicas are equal below the high watermark. | `proof` |
//! | K3 | Each leader epoch has one leader. | `watch` |
//! | K4 | The high watermark that consumers see never goes back. | `watch`, `reader` |
//! | K5 | Idempotent producers cause no duplicates and keep their order. | `proof` |
//! | K6 | Every partition regains a leader and a full in-sync set without an operator. | `view` |

mod brokers;
mod campaign;
mod disk;
mod failover;
mod network;
mod partitions;
mod proof;
mod reader;
mod restore;
#[path = "../e2e/rng.rs"]
mod rng;
mod tasks;
mod transactions;
mod view;
mod watch;
mod writers;

use std::time::Duration;

/// Longer than any recovery may take, also on a busy machine.
const PATIENCE: Duration = Duration::from_secs(60);

/// The number of brokers, and of each partition's replicas.
const BROKERS: usize = 3;
