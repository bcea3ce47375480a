//! The rules of replication, without I/O, clocks or threads. The broker, the model checker and the simulator all
//! run this code. `docs/internals/replication.md` numbers the rules.
//!
//! ```text
//!  controller ─ Event::Brokers, Elect, Reassign ─┐
//!                                                ├─► next(state, event) ─► compare-and-set ─► every broker reads it
//!  leader ── Leadership::propose ── Event::Isr ──┘
//!     ▲ compare: continue, cut or restart
//!  follower's Fetch
//! ```
//! - [`State`], [`next`]: one partition's stored state, and the only function that changes it.
//! - [`Leadership`]: a leader's knowledge of its followers; the high watermark and changes to the in-sync set.
//! - [`compare`], [`cut`]: the point at which a follower's log diverges from its leader's.
//! - [`place`]: the brokers for new partitions.

mod divergence;
mod leadership;
mod next;
mod placement;
mod state;

pub use divergence::{EpochEnd, Log, Position, Verdict, compare, cut};
pub use leadership::Leadership;
pub use next::{Event, first_state, longest_log, needs_longest_log, next};
pub use placement::{Host, place};
pub use state::{BrokerId, Brokers, Life, Registration, State};
