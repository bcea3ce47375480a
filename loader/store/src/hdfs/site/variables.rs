//! Variables in values: `${other.key}`, `${java.property}`, `${env.NAME}`, `${env.NAME:-default}`.

use std::collections::BTreeMap;
use std::ops::Range;

/// Hadoop gives up on a value after this many replacements.
const MAX_REPLACEMENTS: usize = 20;

/// The environment variables of a process.
#[derive(Default)]
pub(crate) struct Environment(pub(super) BTreeMap<String, String>);

impl Environment {
    /// The environment of this process, without the variables that are not UTF-8.
    pub(crate) fn of_process() -> Self {
        let texts = std::env::vars_os()
            .filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok()));
        Self(texts.collect())
    }

    fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str)
    }

    /// Evaluates `NAME`, `NAME-default` (if unset) or `NAME:-default` (if unset or empty).
    fn with_default<'a>(&'a self, text: &'a str) -> Option<&'a str> {
        let Some((name, default)) = text.split_once('-') else {
            return self.get(text);
        };
        let value = match name.strip_suffix(':') {
            Some(name) => self.get(name).filter(|value| !value.is_empty()),
            None => self.get(name),
        };
        value.or(Some(default))
    }

    /// A system property that the JVM of the command `hdfs` would have in this environment.
    fn java_property(&self, name: &str) -> Option<&str> {
        let mut options = ["HADOOP_OPTS", "HADOOP_CLIENT_OPTS"]
            .into_iter()
            .filter_map(|variable| self.get(variable))
            .flat_map(str::split_whitespace)
            .filter_map(|option| option.strip_prefix("-D")?.split_once('='));
        match (options.rfind(|(key, _)| *key == name), name) {
            (Some((_, value)), _) => Some(value),
            (None, "user.name") => self.get("USER").or_else(|| self.get("LOGNAME")),
            (None, "user.home") => self.get("HOME"),
            (None, _) => None,
        }
    }
}

/// Replaces variables from left to right, inner ones first, and stops at the first that has no value. A value
/// whose variables form a cycle stays as it was written.
pub(super) fn expand<'a>(
    written: &str,
    environment: &Environment,
    property: impl Fn(&str) -> Option<&'a str>,
) -> String {
    let mut text = written.to_owned();
    for _ in 0..MAX_REPLACEMENTS {
        let Some((place, name)) = first_variable(&text) else {
            return text;
        };
        let outside = match name.strip_prefix("env.") {
            Some(name) => environment.with_default(name),
            None => environment.java_property(name),
        };
        let Some(value) = outside.or_else(|| property(name)).map(str::to_owned) else {
            return text;
        };
        text.replace_range(place, &value);
    }
    written.to_owned()
}

/// Place and name of the first `${name}` whose name holds no blank and no `$`.
fn first_variable(text: &str) -> Option<(Range<usize>, &str)> {
    text.match_indices("${").find_map(|(start, _)| {
        let rest = text.get(start + 2..)?;
        let (name, after) = rest.split_at(rest.find(['}', '$', ' '])?);
        (!name.is_empty() && after.starts_with('}')).then(|| (start..start + name.len() + 3, name))
    })
}
