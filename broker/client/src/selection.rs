//! Selects topics by names and shell patterns.

use broker_protocol::ids::TopicName;

use crate::TopicMetadata;

/// The characters that make a pattern. No topic name contains them.
const WILDCARDS: [char; 2] = ['*', '?'];

/// A pattern that cannot match any valid topic name.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "`{0}` is not a valid topic pattern; a pattern is a topic name in which `*` matches any characters and `?` \
     matches one"
)]
pub struct BadPattern(String);

/// Topic names and patterns to include and exclude.
///
/// Internal topics are never taken.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Selection {
    wanted: Vec<String>,
    unwanted: Vec<String>,
}

impl Selection {
    /// Returns the names and patterns that select topics.
    #[must_use]
    pub fn patterns(&self) -> &[String] {
        &self.wanted
    }

    /// Creates a selection. `*` matches zero or more characters, and `?` exactly one.
    ///
    /// # Errors
    /// The first invalid pattern.
    pub fn new(wanted: &[String], unwanted: &[String]) -> Result<Self, BadPattern> {
        for pattern in wanted.iter().chain(unwanted) {
            // With each wildcard replaced by a letter, the pattern must be a valid name.
            if TopicName::new(pattern.replace(WILDCARDS, "x")).is_err() {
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

    /// Returns true if a topic is selected.
    #[must_use]
    pub fn takes(&self, topic: &TopicMetadata) -> bool {
        !topic.internal && self.takes_name(&topic.name)
    }

    /// Returns true if a topic of this name is selected, unless its broker calls it internal.
    #[must_use]
    pub fn takes_name(&self, topic: &TopicName) -> bool {
        let name = topic.as_str();
        let is_wanted = self.wanted.iter().any(|pattern| fits(pattern, name));
        is_wanted && !name.starts_with("__") && !self.excludes(topic)
    }

    /// Returns true if an exclusion matches the topic.
    #[must_use]
    pub fn excludes(&self, topic: &TopicName) -> bool {
        self.unwanted
            .iter()
            .any(|pattern| fits(pattern, topic.as_str()))
    }
}

/// Returns true if the text contains a wildcard.
#[must_use]
pub fn is_pattern(text: &str) -> bool {
    text.contains(WILDCARDS)
}

/// Returns up to five names that a pattern without a match may have meant: the ones that contain the most of its start.
#[must_use]
pub fn similar_topics<'a>(pattern: &str, names: impl IntoIterator<Item = &'a str>) -> Vec<&'a str> {
    const MIN_SHARED: usize = 2;
    let start = pattern.trim_start_matches(['*', '?']).to_lowercase();
    let shared = |name: &str| {
        let name = name.to_lowercase();
        (MIN_SHARED..=start.len())
            .rev()
            .find(|length| start.get(..*length).is_some_and(|part| name.contains(part)))
    };

    let mut scored = Vec::from_iter(
        names
            .into_iter()
            .filter_map(|name| Some((std::cmp::Reverse(shared(name)?), name))),
    );
    scored.sort_unstable();
    let best = scored
        .chunk_by(|first, second| first.0 == second.0)
        .next()
        .unwrap_or_default();
    best.iter().take(5).map(|(_, name)| *name).collect()
}

/// Returns true if a name matches a pattern, in which `*` matches any characters and `?` matches one.
#[must_use]
pub fn fits(pattern: &str, name: &str) -> bool {
    let mut parts = pattern.split('*');
    let Some(mut rest) = parts.next().and_then(|first| after(first, name)) else {
        return false;
    };
    let Some(last) = parts.next_back() else {
        return rest.is_empty();
    };
    // The earliest match of each part leaves the most for the following parts.
    for part in parts {
        match suffixes(rest).find_map(|suffix| after(part, suffix)) {
            Some(tail) => rest = tail,
            None => return false,
        }
    }
    suffixes(rest).any(|suffix| after(last, suffix) == Some(""))
}

/// Returns the value for `placeholder` with which `template` becomes `text`.
#[must_use]
pub fn placeholder_value<'a>(template: &str, placeholder: &str, text: &'a str) -> Option<&'a str> {
    let fixed = template.replace(placeholder, "").len();
    let length = text
        .len()
        .checked_sub(fixed)?
        .checked_div(template.matches(placeholder).count())?;
    let value = text.get(template.find(placeholder)?..)?.get(..length)?;
    (length > 0 && template.replace(placeholder, value) == text).then_some(value)
}

/// Returns the rest of `text` if it begins with `part`, which has no star.
fn after<'a>(part: &str, text: &'a str) -> Option<&'a str> {
    let mut rest = text.chars();
    let is_next = |wanted| {
        rest.next()
            .is_some_and(|found| wanted == '?' || wanted == found)
    };
    part.chars().all(is_next).then_some(rest.as_str())
}

/// Returns every suffix of `text`, longest first.
fn suffixes(text: &str) -> impl Iterator<Item = &str> {
    (0..=text.len()).filter_map(|at| text.get(at..))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_filled_template_gives_its_value_back() {
        for (template, text, value) in [
            ("{topic}", "web.clicks", Some("web.clicks")),
            ("raw_{topic}.d", "raw_a.d.d", Some("a.d")),
            ("{topic}-{topic}", "a-b-a-b", Some("a-b")),
            ("{topic}-{topic}", "a-b", None),
            ("raw_{topic}", "raw_", None),
            ("raw_{topic}", "old_a", None),
        ] {
            assert_eq!(
                placeholder_value(template, "{topic}", text),
                value,
                "{template} {text}"
            );
        }
    }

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
    fn only_stars_and_question_marks_are_special() {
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
            ("web.clicks", "web_clicks", false),
            ("dc?.orders", "dc1.orders", true),
            ("dc?.orders", "dc.orders", false),
            ("*.v?", "a.v1.v2", true),
            ("*?b?*", "bb", false),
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
