//! `cat --exec`: runs a command on the records that were saved for it.
//!
//! Its input is a file and not a pipe, so that a failure of `cat` never looks like the end of the records, and so that the
//! file's position tells how far the command has read.

use std::fs::File;
use std::io::Seek as _;

use loader_pipeline::error::Exit;
use rustix::process::{Pid, Signal, kill_process_group};
use tokio::process::Command;
use tokio_util::sync::CancellationToken;

use crate::failure::Failure;

const REPEATED: &str = "nothing was committed, so the next run gets the same records";

/// Returns a file without a name.
pub(super) fn new_input() -> Result<File, Failure> {
    tempfile::tempfile().map_err(|error| {
        Failure::from(error)
            .concerning("cannot save the records for --exec")
            .try_this("set TMPDIR to a directory with room for them")
    })
}

/// Fails unless the command has read all of its input and has succeeded. It does not run without input.
pub(super) async fn run(
    command: &str,
    mut input: File,
    stop: &CancellationToken,
) -> Result<(), Failure> {
    let length = input.stream_position()?;
    if length == 0 {
        return Ok(());
    }
    input.rewind()?;
    let mut child = Command::new("/bin/sh")
        .args(["-c", command])
        .stdin(input.try_clone()?)
        .process_group(0)
        .spawn()?;

    let Some(status) = stop.run_until_cancelled(child.wait()).await.transpose()? else {
        if let Some(group) = child.id().and_then(|id| Pid::from_raw(id.cast_signed())) {
            kill_process_group(group, Signal::TERM).map_err(std::io::Error::from)?;
        }
        return Err(stopped());
    };
    let read = input.stream_position()?;
    let (problem, remedy) = match status.success() {
        true if read >= length => return Ok(()),
        true => (
            format!("has read only {read} of {length} bytes"),
            "for fewer records, use --count; if the command opens /dev/stdin, put `cat |` before it",
        ),
        false => (format!("has failed ({status})"), "correct the command"),
    };
    Err(Failure::new(
        Exit::Failed,
        anyhow::anyhow!("the command of --exec {problem}"),
    )
    .try_this(format!("{remedy}; {REPEATED}")))
}

pub(super) fn stopped() -> Failure {
    Failure::new(Exit::Stopped, anyhow::anyhow!("stopped by a signal"))
        .try_this(format!("run it again; {REPEATED}"))
}
