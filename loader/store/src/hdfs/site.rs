//! Hadoop's site files, read by the rules of its class `Configuration`.
//!
//! ```text
//! core-site.xml, hdfs-site.xml ─► xml: properties in order, includes in their place
//!                                  └► deprecated: current names ─► the last value wins, or the first final one
//! get ─► variables: ${key}, ${env.NAME:-default} ─► trimmed
//! ```
//! The tests give the same files to Hadoop and compare every value. This module knows no key's meaning and has none
//! of the defaults in Hadoop's jars.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use crate::{Error, Result};

mod deprecated;
mod variables;
mod xml;

pub(super) use variables::Environment;

/// The properties of a configuration directory, expanded and trimmed.
#[derive(Default)]
pub(super) struct Site {
    values: BTreeMap<String, String>,
}

/// Shows the keys only: site files hold passwords.
impl std::fmt::Debug for Site {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_set().entries(self.values.keys()).finish()
    }
}

pub(super) fn refuse(file: &Path, reason: impl Into<String>) -> Error {
    Error::HadoopConfig {
        file: file.display().to_string(),
        reason: reason.into(),
    }
}

impl Site {
    /// Reads the site files in `dir`; at least one of the two must exist.
    pub(super) fn read(dir: &Path, environment: &Environment) -> Result<Self> {
        let mut reader = xml::SiteReader::new(dir);
        let core = reader.read("core-site.xml")?;
        let hdfs = reader.read("hdfs-site.xml")?;
        if !core && !hdfs {
            return Err(refuse(
                dir,
                "it contains neither core-site.xml nor hdfs-site.xml; set HADOOP_CONF_DIR to their directory",
            ));
        }
        let mut raw = BTreeMap::new();
        let mut finals = BTreeSet::new();
        for property in &reader.properties {
            let key = deprecated::current_name(&property.name);
            if let Some(value) = &property.value
                && !finals.contains(key)
            {
                raw.insert(key, value.as_str());
            }
            if property.is_final {
                finals.insert(key);
            }
        }
        let lookup = |key: &str| raw.get(deprecated::current_name(key)).copied();
        let expanded = raw.iter().map(|(key, value)| {
            let value = variables::expand(value, environment, lookup);
            ((*key).to_owned(), value.trim_ascii().to_owned())
        });
        Ok(expanded.collect())
    }

    /// Returns the value of a key. Unset variables stay unexpanded, as in Hadoop.
    pub(super) fn get(&self, key: &str) -> Option<&str> {
        self.values.get(key).map(String::as_str)
    }

    /// Every key with its value.
    pub(super) fn iter(&self) -> impl Iterator<Item = (&String, &String)> {
        self.values.iter()
    }
}

impl FromIterator<(String, String)> for Site {
    fn from_iter<I: IntoIterator<Item = (String, String)>>(values: I) -> Self {
        let values = values.into_iter().collect();
        Self { values }
    }
}

/// Splits a list at commas and newlines.
pub(super) fn items(list: &str) -> impl Iterator<Item = &str> {
    let items = list.split([',', '\n']).map(str::trim_ascii);
    items.filter(|item| !item.is_empty())
}

/// Parses a umask: octal (`027`), or the permissions that it allows (`u=rwx,g=rx,o=`).
pub(super) fn umask(text: &str) -> Option<u32> {
    if let Ok(umask) = u32::from_str_radix(text, 8) {
        return (umask <= 0o777).then_some(umask);
    }
    let mut allowed = 0;
    for clause in text.split(',') {
        let (classes, rights) = clause.trim().split_once(['=', '+', '-'])?;
        let classes = match classes {
            "" => 0o777,
            named => bits(
                named,
                &[('u', 0o700), ('g', 0o070), ('o', 0o007), ('a', 0o777)],
            )?,
        };
        let rights = bits(rights, &[('r', 0o444), ('w', 0o222), ('x', 0o111)])?;
        // Hadoop keeps only the last clause of each class, and starts it from no rights.
        allowed &= !classes;
        if !clause.contains('-') {
            allowed |= classes & rights;
        }
    }
    Some(0o777 & !allowed)
}

fn bits(letters: &str, meanings: &[(char, u32)]) -> Option<u32> {
    letters.chars().try_fold(0, |sum, letter| {
        let (_, bits) = meanings.iter().find(|(known, _)| *known == letter)?;
        Some(sum | bits)
    })
}

#[cfg(test)]
mod tests;
