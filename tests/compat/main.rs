//! Runs third-party clients and tools through the same scenarios against our broker and Apache Kafka.
//!
//! | module | what it shows |
//! |---|---|
//! | `smoke` | eight clients, each capability of each: the table of `docs/reference/clients.md`, cell by cell |
//! | `expected` | that table, in one place, with the gaps of the clients and of our broker |
//! | `kgo` | franz-go's test suite, except for the failures that `kgo_allowed.txt` allows |
//! | `reused_sequences` | librdkafka loses no record of the transaction that follows an abort during an outage |
//! | `streams` | Kafka Streams counts words exactly once while it and the broker are killed (`tests/long streams`) |
//! | `churn` | 100 members of three clients come and go, with both group protocols (`tests/long churn`) |
//! | `tools` | Kafka's command-line tools and load generators (`tests/long tools`) |
//! | `verifiable` | Kafka's verifiable producer and consumer while the broker is killed (`tests/long verifiable`) |
//!
//! `tests/long cluster_` runs the clients and the tools against three of our brokers, with three replicas.
//!
//! `KNOWN_GAPS` and `kgo_allowed.txt` list the allowed failures with their reasons. An entry that starts to pass fails
//! the test until it is removed.
//!
//! `clients/` holds the programs that run, with their lock files; `programs` fetches, builds and starts them. Tests named
//! `long_…` are for `tests/long`.

mod brokers;
mod churn;
mod expected;
mod feed;
mod kgo;
mod programs;
mod reused_sequences;
#[path = "../e2e/rng.rs"]
#[expect(dead_code, reason = "these tests use a part of it")]
mod rng;
mod smoke;
mod streams;
mod target;
mod tools;
mod verifiable;
