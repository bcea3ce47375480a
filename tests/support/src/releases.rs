//! Builds of earlier releases, from this clone's history.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result, ensure};

use crate::{Scratch, cache};

/// The commit of release 0.9.0.
pub const V0_9: &str = "82090976cb2d5554d792eda0aad35d24839fcf98";
/// The commit of release 0.10.0.
pub const V0_10: &str = "11058ff0858750dcbde8a584f344249db5716e6b";

/// Returns the `logferry` of a commit. The first call builds it.
///
/// # Errors
/// The clone lacks the commit, or the build fails.
pub fn binary(commit: &str) -> Result<PathBuf> {
    let build = |entry: &Path| {
        let work = Scratch::new("logferry-earlier-")?;
        let archive = work.path().join("source.tar");
        let mut git = Command::new("git");
        git.args(["archive", commit, "--output"]).arg(&archive);
        run(git.current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../..")))
            .context("this test needs a clone with its history: git fetch --unshallow")?;
        let mut tar = Command::new("tar");
        run(tar.arg("-xf").arg(&archive).current_dir(work.path()))?;
        let mut cargo = Command::new(env!("CARGO"));
        cargo
            .args(["build", "--locked", "--bin=logferry", "--target-dir=target"])
            // Release 0.1.0 optimises all its dependencies, which no test needs.
            .args(["--config", "profile.dev.package.'*'.opt-level=0"])
            .args(["--config", "profile.dev.debug=false"])
            .env("CARGO_INCREMENTAL", "0")
            // Outside cargo, rustup would obey the toolchain file that some dependencies ship.
            .env("RUSTC", Path::new(env!("CARGO")).with_file_name("rustc"))
            .env_remove("RUSTC_WORKSPACE_WRAPPER");
        run(cargo.current_dir(work.path()))?;
        let built = work.path().join("target/debug/logferry");
        fs::copy(built, entry.join("logferry"))?;
        Ok(())
    };
    let entry = cache::once(&format!("logferry-{commit:.7}"), commit, build)?;
    Ok(entry.join("logferry"))
}

fn run(command: &mut Command) -> Result<()> {
    let output = command.output();
    let output = output.with_context(|| format!("cannot run {command:?}"))?;
    let said = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{command:?} failed:\n{said}");
    Ok(())
}
