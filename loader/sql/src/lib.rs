//! SQL over topics, and over a job's dataset together with its tail, on `DataFusion`.
//!
//! ```text
//! text ─► statement ─► catalog ─► table: archive, then tail ─► DataFusion ─► Answer
//!                         └─────► stream: partitions ─► windows ─► DataFusion, per window ─► Answer or topic
//! ```
//! An [`Engine`] answers a statement once with [`Engine::query`], or keeps it running with [`Engine::follow`] and
//! [`Engine::follow_into`]. `examples/top_values.rs` is a complete program.
//!
//! Each module imports only those before it: `type_names`, `error`, `expressions`, `array_function`, `rows`, `observer`, `settings`,
//! `json`, `spill`, `statement`, `table`, `catalog`, `pitfalls`, `text_kinds`, `intervals`, `times`, `planner`, `overflow`,
//! `in_subqueries`, `lossy_casts`, `set_operations`, `short_circuits`, `zoned_results`, `context`, `answer`, `stream`, `engine`.

#![expect(
    clippy::wildcard_enum_match_arm,
    reason = "plans, types and errors of other crates have many variants, of which few matter here"
)]

mod answer;
mod array_function;
mod catalog;
mod context;
mod engine;
mod error;
mod expressions;
mod in_subqueries;
mod intervals;
pub mod json;
mod lossy_casts;
mod observer;
mod overflow;
mod pitfalls;
mod planner;
mod rounded_times;
mod rows;
mod set_operations;
mod settings;
mod short_circuits;
mod spill;
mod statement;
mod stream;
mod table;
mod text_kinds;
mod times;
mod type_names;
mod zoned_results;

pub use answer::Answer;
pub use datafusion::arrow;
pub use engine::Engine;
pub use error::Error;
pub use observer::Observer;
pub use settings::{Destination, FollowSettings, IdlePolicy, Settings, Start, Window};
pub use statement::statement_end;

use loader_pipeline::now_ms;
