//! Reads configuration directories with Hadoop's own code, for comparison with ours.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Stdio;

use anyhow::{Result, ensure};

use crate::jars;
use crate::java::{compile, older_java};

/// Returns keys and values by directory, and Hadoop's table of old and new keys under `deprecated`. A directory that
/// Hadoop refuses has the one key `refused`. Variables named `…_OPTS` become options of the JVM, as in Hadoop's scripts.
///
/// # Errors
/// If the jars or a JDK are missing.
pub fn read_hadoop_sites(
    directories: &[&Path],
    environment: &[(&str, &str)],
) -> Result<BTreeMap<String, BTreeMap<String, String>>> {
    let jars = jars::HADOOP.fetch()?;
    let sources = [("ReadSite.java", include_str!("../java/ReadSite.java"))];
    let classes = compile("read-site", &sources, &jars)?;
    let options = environment
        .iter()
        .filter(|(name, _)| name.ends_with("_OPTS"));
    let output = older_java(128, &format!("{}:{}/*", classes.display(), jars.display()))
        .args(options.flat_map(|(_, options)| options.split_whitespace()))
        .arg("ReadSite")
        .args(directories)
        .envs(environment.iter().copied())
        .stdin(Stdio::null())
        .output()?;
    ensure!(
        output.status.success(),
        "ReadSite: {}",
        String::from_utf8_lossy(&output.stderr)
    );
    let mut read = BTreeMap::<_, BTreeMap<_, _>>::new();
    for line in String::from_utf8(output.stdout)?.lines() {
        let mut fields = line.splitn(3, '\t');
        let [subject, key, value] = [(); 3].map(|()| fields.next().unwrap_or_default().to_owned());
        read.entry(subject).or_default().insert(key, value);
    }
    Ok(read)
}
