//! `logferry completions`

use clap::{Args, CommandFactory as _};
use clap_complete::Shell;

use super::{Cli, out};
use crate::failure::Outcome;

/// Print the completion script for a shell.
///
/// The packages install these scripts. Without a package, run `source <(logferry completions bash)`.
#[derive(Debug, Args)]
pub(super) struct Completions {
    /// Shell that will run the script.
    shell: Shell,
}

impl Completions {
    pub(super) fn run(self) -> Outcome {
        // The generator panics on a write error, such as a closed pipe, so it writes to memory.
        let mut script = Vec::new();
        clap_complete::generate(self.shell, &mut Cli::command(), "logferry", &mut script);
        out::verbatim(String::from_utf8_lossy(&script).trim_end())?;
        Ok(None)
    }
}
