//! Another wall clock for a child process, by libfaketime.
//!
//! The tests preload the library themselves. Its `faketime` wrapper fails whenever a killed process with the same
//! pid has left a semaphore in `/dev/shm`.

use std::{fs, path::PathBuf, process::Command};

use anyhow::{Context as _, Result, ensure};

/// Returns the path of Debian's libfaketime, whatever the machine's architecture.
///
/// # Errors
/// The library is not installed.
pub fn faketime_library() -> Result<PathBuf> {
    let folders = fs::read_dir("/usr/lib")?.map_while(Result::ok);
    let mut libraries = folders.map(|it| it.path().join("faketime/libfaketimeMT.so.1"));
    libraries.find(|path| path.is_file()).context(
        "no libfaketimeMT.so.1 below /usr/lib: install it (Debian: apt-get install faketime)",
    )
}

/// Returns a command's twin, whose wall clock starts at a time that `date --date` understands.
///
/// # Errors
/// The library is not installed, or the time is invalid.
pub fn at_time(time: &str, command: &Command) -> Result<Command> {
    let seconds = |time: &str| -> Result<i64> {
        let date = Command::new("date")
            .args(["--date", time, "+%s"])
            .output()?;
        ensure!(date.status.success(), "date does not understand {time}");
        Ok(String::from_utf8(date.stdout)?.trim().parse()?)
    };
    // The present comes first, so that a second that ends between the two calls never makes the clock early.
    let now = seconds("now")?;
    let offset = seconds(time)? - now;
    let mut faked = Command::new(command.get_program());
    faked.args(command.get_args());
    for (name, value) in command.get_envs() {
        match value {
            Some(value) => faked.env(name, value),
            None => faked.env_remove(name),
        };
    }
    faked
        .env("LD_PRELOAD", faketime_library()?)
        .env("FAKETIME", format!("{offset:+}"))
        .env("FAKETIME_DONT_FAKE_MONOTONIC", "1");
    Ok(faked)
}
