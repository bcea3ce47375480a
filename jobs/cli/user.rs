//! `logferry broker user`

use std::io::{self, IsTerminal, Read};

use broker_client::{Mechanism, Secret};
use broker_common::saved_text::without_bom;
use broker_server::user_line;
use clap::Args;

use super::out;
use crate::failure::{Failure, Outcome};

/// The length limit of a password.
const MAX_BYTES: u64 = 64 * 1024;

/// Print a line for the broker's `users_file`; the password is read from standard input.
#[derive(Debug, Args)]
pub(super) struct UserCommand {
    /// Name of the user.
    name: String,
    /// Login mechanism: SCRAM-SHA-256 or SCRAM-SHA-512. To allow both, add one line for each.
    #[arg(long, default_value_t = Mechanism::ScramSha512)]
    mechanism: Mechanism,
    /// Number of hash iterations, which the client computes at each login. An unusual number reveals to
    /// strangers that the user exists.
    #[arg(long, default_value_t = 4096, value_name = "N")]
    iterations: u32,
}

impl UserCommand {
    pub(super) fn run(&self) -> Outcome {
        let password = piped_password("logferry broker user NAME")?;
        let line = user_line(&self.name, self.mechanism, self.iterations, &password);
        out::verbatim(&line.map_err(Failure::usage)?)?;
        Ok(None)
    }
}

/// Reads the password that was piped into `command`.
pub(super) fn piped_password(command: &str) -> Result<Secret, Failure> {
    let stdin = io::stdin();
    if stdin.is_terminal() {
        let problem = "standard input is a terminal, which would show the password";
        return Err(Failure::usage(problem).try_this(pipe_into(command)));
    }
    password(stdin.lock())
}

/// Returns the shell's line that asks for a password and gives it to `command`.
pub(super) fn pipe_into(command: &str) -> String {
    format!("read -rs PASSWORD; printf '%s' \"$PASSWORD\" | {command}")
}

/// Reads one line, without its line end.
fn password(from: impl Read) -> Result<Secret, Failure> {
    let mut text = String::new();
    from.take(MAX_BYTES).read_to_string(&mut text)?;
    let text = without_bom(&text);
    let line = text.strip_suffix('\n').unwrap_or(text);
    let line = line.strip_suffix('\r').unwrap_or(line);
    if line.contains(['\n', '\r']) {
        return Err(Failure::usage("the password is more than one line"));
    }
    Ok(Secret::new(line))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_is_one_line_without_its_end() {
        for (input, expected) in [
            ("x", Some("x")),
            ("\"a b\" \n", Some("\"a b\" ")),
            ("x\r\n", Some("x")),
            ("\u{feff}x\r\n", Some("x")),
            ("", Some("")),
            ("x\ny\n", None),
            ("x\n\n", None),
        ] {
            let read = password(input.as_bytes()).ok();
            let read = read.as_ref().map(Secret::expose);
            assert_eq!(read, expected, "{input:?}");
        }
    }
}
