//! Clients' regular expressions for names, with bounds on their memory and their time.

use std::time::{Duration, Instant};

use regex_lite::{Regex, RegexBuilder};

/// The limits on a compiled pattern. Matching takes memory in proportion to the product of the two.
const MAX_BYTES: usize = 128 * 1024;
const MAX_GROUPS: usize = 100;
/// The time after which a pattern gets no further name.
const MAX_TIME: Duration = Duration::from_secs(2);

/// Returns the items whose whole names match a pattern. Takes up to about [`MAX_TIME`].
///
/// # Errors
/// The message for the client: the pattern is malformed, too large or too slow.
pub(crate) fn matching<T>(
    pattern: &str,
    items: impl IntoIterator<Item = T>,
    name: impl Fn(&T) -> &str,
) -> Result<Vec<T>, String> {
    // Within the parentheses, `a)|(b` would be valid.
    let regex = compile(pattern).and_then(|_| compile(&format!("^(?:{pattern})$")))?;
    let (begun, mut found) = (Instant::now(), Vec::new());
    for item in items {
        if begun.elapsed() > MAX_TIME {
            return Err("the pattern takes too long to match; simplify it".to_owned());
        }
        if regex.is_match(name(&item)) {
            found.push(item);
        }
    }
    Ok(found)
}

fn compile(pattern: &str) -> Result<Regex, String> {
    let built = RegexBuilder::new(pattern).size_limit(MAX_BYTES).build();
    let regex = built.map_err(|error| format!("the pattern is invalid: {error}"))?;
    // The whole match counts as a group.
    if regex.captures_len() > MAX_GROUPS + 1 {
        return Err(format!(
            "the pattern has more than {MAX_GROUPS} groups; write (?:…) for (…)"
        ));
    }
    Ok(regex)
}
