//! Selects the source topics to copy.

use broker_client::TopicMetadata;
use broker_client::protocol::ids::TopicName;

/// A pattern that cannot match any valid topic name.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "`{0}` is not a valid topic pattern; a pattern is a topic name in which `*` matches any characters"
)]
pub struct BadPattern(String);

/// Topic names and patterns to include and exclude.
///
/// Internal topics are never copied.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Selection {
    wanted: Vec<String>,
    unwanted: Vec<String>,
}

impl Selection {
    /// Creates a selection. `*` matches zero or more characters.
    ///
    /// # Errors
    /// The first invalid pattern.
    pub fn new(wanted: &[String], unwanted: &[String]) -> Result<Self, BadPattern> {
        for pattern in wanted.iter().chain(unwanted) {
            // With each star replaced by a letter, the pattern must be a valid name.
            if TopicName::new(pattern.replace('*', "x")).is_err() {
                return Err(BadPattern(pattern.clone()));
            }
        }
        Ok(Self {
            wanted: wanted.to_vec(),
            unwanted: unwanted.to_vec(),
        })
    }

    /// Returns the names and patterns that match none of these topics.
    #[must_use]
    pub fn unmet(&self, topics: &[TopicMetadata]) -> Vec<String> {
        let is_met = |pattern: &&String| {
            topics
                .iter()
                .any(|topic| fits(pattern, topic.name.as_str()))
        };
        let unmet = self.wanted.iter().filter(|pattern| !is_met(pattern));
        unmet.cloned().collect()
    }

    /// Returns true if a topic is copied.
    #[must_use]
    pub fn takes(&self, topic: &TopicMetadata) -> bool {
        let name = topic.name.as_str();
        let internal = topic.internal || name.starts_with("__");
        let fits = |patterns: &[String]| patterns.iter().any(|pattern| fits(pattern, name));
        !internal && fits(&self.wanted) && !fits(&self.unwanted)
    }
}

/// Returns true if a name matches a pattern, in which `*` matches any characters.
pub(crate) fn fits(pattern: &str, name: &str) -> bool {
    let mut parts = pattern.split('*');
    let Some(mut rest) = parts.next().and_then(|first| name.strip_prefix(first)) else {
        return false;
    };
    let Some(last) = parts.next_back() else {
        return rest.is_empty();
    };
    // The earliest match of each part leaves the most for the following parts.
    for part in parts {
        match rest.find(part).and_then(|at| rest.get(at + part.len()..)) {
            Some(tail) => rest = tail,
            None => return false,
        }
    }
    rest.ends_with(last)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn topic(name: &str, internal: bool) -> TopicMetadata {
        TopicMetadata {
            name: TopicName::new(name).unwrap(),
            topic_id: None,
            internal,
            error: None,
            partitions: Vec::new(),
        }
    }

    #[test]
    fn stars_stand_for_any_characters() {
        for (pattern, name, expected) in [
            ("orders", "orders", true),
            ("orders", "orders2", false),
            ("orders*", "orders", true),
            ("*orders", "eu.orders", true),
            ("*", "anything", true),
            ("a*b*c", "aXbYc", true),
            ("a*b*c", "abc", true),
            ("a*b*c", "acb", false),
            ("a*ba", "aba", true),
            ("a*aba", "aba", false),
            ("eu.*.orders", "eu.a.b.orders", true),
        ] {
            assert_eq!(fits(pattern, name), expected, "{pattern} {name}");
        }
    }

    #[test]
    fn unwanted_and_internal_topics_are_excluded() {
        let texts = |patterns: &[&str]| -> Vec<String> {
            patterns
                .iter()
                .map(|pattern| (*pattern).to_owned())
                .collect()
        };
        let selection = Selection::new(&texts(&["*"]), &texts(&["*.private"])).unwrap();
        assert!(selection.takes(&topic("orders", false)));
        assert!(!selection.takes(&topic("orders.private", false)));
        assert!(!selection.takes(&topic("__consumer_offsets", true)));
        assert!(!selection.takes(&topic("__transaction_state", false)));
        let here = [topic("orders", false)];
        let selection = Selection::new(&texts(&["orders", "o*", "order", "x*"]), &[]).unwrap();
        assert_eq!(selection.unmet(&here), texts(&["order", "x*"]));
        assert!(Selection::new(&texts(&["or/ders"]), &[]).is_err());
        assert!(Selection::new(&texts(&[""]), &[]).is_err());
    }
}
