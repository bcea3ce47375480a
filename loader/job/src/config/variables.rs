//! Environment variables that look like settings but that no command reads.

use std::sync::Once;

use tracing::warn;

/// Whole names that are read, after `LOGFERRY_`.
const NAMES: [&str; 5] = ["BROKERS", "CLIENT_CONFIG", "LOG", "_BROKER", "_MIRROR"];
/// Beginnings of names that are read, after `LOGFERRY_`.
const PREFIXES: [&str; 7] = [
    "_ADMIN__",
    "_BROKER__",
    "_CLIENT__",
    "_JOB__",
    "_REGISTRY__",
    "_TARGET__",
    "TEST_",
];

/// The names of all variables.
pub(super) fn names() -> impl Iterator<Item = String> {
    std::env::vars_os().filter_map(|(name, _)| name.into_string().ok())
}

/// Warns about unknown variables, once per process. `used` names the variables that hold passwords.
pub(super) fn warn_of_strange(example: &str, used: &[&str]) {
    static WARNED: Once = Once::new();
    WARNED.call_once(|| {
        for variable in strange_variables(names().filter(|name| !used.contains(&name.as_str()))) {
            warn!(
                variable,
                "logferry does not read this variable; settings have names like {example}, with double underscores"
            );
        }
    });
}

fn strange_variables(names: impl IntoIterator<Item = String>) -> Vec<String> {
    let is_read = |rest: &str| {
        let has_key = |prefix: &&str| {
            rest.strip_prefix(prefix)
                .is_some_and(|key| !key.split("__").any(str::is_empty))
        };
        NAMES.contains(&rest) || PREFIXES.iter().any(has_key)
    };
    let is_strange = |name: &String| {
        let name = name.to_ascii_uppercase();
        name.strip_prefix("LOGFERRY_")
            .is_some_and(|rest| !is_read(rest))
    };
    names.into_iter().filter(is_strange).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_variable_that_only_looks_like_a_setting_is_reported() {
        let names = [
            "LOGFERRY_BROKER__DATA_DIR",
            "LOGFERRY__BROKER__DATA_DIR",
            "LOGFERRY_LOG",
            "LOGFERRY_TEST_CACHE",
            "PATH",
        ];
        assert_eq!(strange_variables(names.map(str::to_owned)), names[..1]);
    }
}
