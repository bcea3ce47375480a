//! Flags and variables, which a search takes as they are written. Their words alone, such as `to`, are too common.

/// Returns the flag or the variable that is the whole query, in lower case and without a value.
pub(super) fn in_query(query: &str) -> Option<String> {
    let [word] = Vec::from_iter(query.split_whitespace())[..] else {
        return None;
    };
    let name = word.split('=').next()?.to_lowercase();
    let has_prefix = name.starts_with("--") || name.starts_with("logferry_");
    (has_prefix && name.chars().all(is_part_of_name)).then_some(name)
}

/// Returns true if the text has the whole name, and not only a longer name that contains it.
pub(super) fn mentions(text: &str, name: &str) -> bool {
    let mut names = text.split(|c| !is_part_of_name(c));
    names.any(|other| other.eq_ignore_ascii_case(name))
}

fn is_part_of_name(c: char) -> bool {
    c.is_alphanumeric() || c == '-' || c == '_'
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_lone_flag_or_variable_is_a_name() {
        assert_eq!(in_query("--To=3").as_deref(), Some("--to"));
        assert_eq!(in_query("LOGFERRY_LOG").as_deref(), Some("logferry_log"));
        for query in ["to", "max_past", "--to rewind", "--to=3 rewind", ""] {
            assert_eq!(in_query(query), None, "{query}");
        }
    }

    #[test]
    fn a_longer_name_is_no_mention() {
        assert!(mentions("Add `--accept-gap`.", "--accept-gap"));
        assert!(!mentions("Add `--accept-gaps`.", "--accept-gap"));
    }
}
