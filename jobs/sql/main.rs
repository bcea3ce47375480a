//! The program behind `logferry sql`. It is separate so that the main binary does not build the SQL engine.
//!
//! ```text
//! logferry_common::sql: arguments ─► settings ─► session: prompt or statement ─► loader_sql ─► output
//! ```

#![expect(
    clippy::wildcard_enum_match_arm,
    reason = "the enums of other crates are non-exhaustive"
)]

mod completion;
mod exactness;
mod failures;
mod output;
mod progress;
mod prompt;
mod running;
mod saving;
mod session;
mod settings;
mod text;

use std::sync::Arc;

fn main() -> std::process::ExitCode {
    logferry_common::sql::main(async |arguments, sources| {
        let session = Arc::new(session::Session::new(arguments, sources)?);
        match session.statement() {
            Some(statement) => session.run(statement).await,
            None => prompt::run(&session).await,
        }
    })
}
