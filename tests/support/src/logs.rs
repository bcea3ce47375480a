//! Quotes the log of a server that has not started.

/// Returns the first errors of a server's log, followed by its last lines.
///
/// A Java server logs its whole shutdown after a fatal error, so the last lines alone often lack the cause.
pub(crate) fn log_excerpt(log: &str) -> String {
    const FIRST_ERRORS: usize = 10;
    const LAST_LINES: usize = 25;

    let lines = Vec::from_iter(log.lines());
    let (earlier, last) = lines.split_at(lines.len().saturating_sub(LAST_LINES));
    let is_error = |line: &&str| {
        line.contains(" ERROR ") || line.contains(" FATAL ") || line.starts_with("Caused by: ")
    };
    let errors = earlier.iter().copied().filter(is_error).take(FIRST_ERRORS);

    let mut excerpt = Vec::from_iter(errors);
    if !earlier.is_empty() {
        excerpt.push("...");
    }
    excerpt.extend(last);
    excerpt.join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_ten_errors_precede_the_last_lines() {
        let error = "12:00 ERROR no port\n";
        let last = "12:01 INFO closed\n".repeat(25);
        let log = format!(
            "Caused by: taken\n11:59 INFO starting\n{}{last}",
            error.repeat(20)
        );
        let expected = format!("Caused by: taken\n{}...\n{last}", error.repeat(9));
        assert_eq!(log_excerpt(&log), expected.trim_end());
    }

    #[test]
    fn a_short_log_is_quoted_whole() {
        let log = "11:59 INFO starting\n12:00 ERROR no port";
        assert_eq!(log_excerpt(log), log);
    }
}
