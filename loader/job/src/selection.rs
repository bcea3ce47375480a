//! Selects some of a job's datasets by their topics, as `--topic` does.

use std::collections::BTreeSet;

use broker_client::selection::fits;
use loader_pipeline::job::JobConfig;
use loader_pipeline::joined_up_to;
use loader_pipeline::run::targets::{Target, Targets};

use crate::failure::Failure;

/// The pattern that selects every dataset.
pub(crate) const ALL_TOPICS: &str = "*";
/// The most topics that a message lists.
const MAX_LISTED: usize = 40;

/// Keeps the datasets that have only `wanted` topics, or that are named after one. With no such names or patterns, all stay.
///
/// # Errors
/// One of them selects nothing, or only a part of a dataset.
pub fn select_topics(
    job: &JobConfig,
    targets: &mut Vec<Target>,
    wanted: &[String],
) -> Result<(), Failure> {
    if wanted.is_empty() || wanted == [ALL_TOPICS] {
        return Ok(());
    }
    let is_wanted = |name: &str| wanted.iter().any(|pattern| fits(pattern, name));
    let is_selected = |target: &Target| {
        let mut topics = target.topics.iter().map(|topic| topic.as_str());
        job.topic_in(&target.location).is_some_and(is_wanted)
            || (topics.len() > 0 && topics.all(is_wanted))
    };

    for pattern in wanted {
        let has_match = |target: &&Target| names_of(job, target).any(|name| fits(pattern, name));
        let mut matching = targets.iter().filter(has_match).peekable();
        if matching.peek().is_none() {
            let names = targets.iter().flat_map(|target| names_of(job, target));
            return Err(unknown_topic(pattern, names.collect()));
        }
        if let Some(shared) = matching.find(|target| !is_selected(target)) {
            return Err(shared_dataset(&shared.location));
        }
    }
    targets.retain(is_selected);
    Ok(())
}

/// Like [`select_topics`], for what was found at the source. The job's other patterns are then of no concern.
///
/// # Errors
/// Those of [`select_topics`].
pub fn select_at_source(
    job: &JobConfig,
    targets: &mut Targets,
    wanted: &[String],
) -> Result<(), Failure> {
    if !wanted.is_empty() {
        targets.unmatched.clear();
    }
    select_topics(job, &mut targets.found, wanted)
}

/// Returns the name in a dataset's location, and its topics.
fn names_of<'a>(job: &JobConfig, target: &'a Target) -> impl Iterator<Item = &'a str> + use<'a> {
    let topics = target.topics.iter().map(|topic| topic.as_str());
    job.topic_in(&target.location).into_iter().chain(topics)
}

/// The failure of a `--topic` that matches none of these names.
#[must_use]
pub fn unknown_topic(pattern: &str, names: BTreeSet<&str>) -> Failure {
    let remedy = match names.is_empty() {
        true => "check `source.topics` and `source.exclude`".to_owned(),
        false => format!(
            "choose among {}",
            joined_up_to(names.into_iter(), MAX_LISTED)
        ),
    };
    Failure::usage(format!(
        "--topic {pattern} matches none of the job's topics"
    ))
    .try_this(remedy)
}

pub(crate) fn shared_dataset(location: &str) -> Failure {
    Failure::usage(format!(
        "--topic cannot select a part of {location}, which several topics share"
    ))
    .try_this("leave out --topic to work on that dataset as a whole")
}

#[cfg(test)]
mod tests {
    use loader_pipeline::job::{OutputConfig, SourceConfig};
    use loader_pipeline::joined;

    use super::*;

    /// Selects among the datasets `a1`, `a2` and `b`, which has two copies.
    fn select(wanted: &[&str]) -> Result<String, String> {
        let source = SourceConfig::new(Vec::new(), vec!["*".to_owned()]);
        let output = OutputConfig::new("/{original}".to_owned());
        let job = JobConfig::new(String::new(), source, output);
        let datasets = [("a1", "a1"), ("a2", "a2"), ("b", "east.b west.b")];
        let mut targets = Vec::from(datasets.map(|(name, topics)| Target {
            location: format!("/{name}"),
            topics: topics.split(' ').flat_map(str::parse).collect(),
        }));

        let wanted = Vec::from_iter(wanted.iter().map(ToString::to_string));
        select_topics(&job, &mut targets, &wanted)
            .map(|()| joined(targets.iter().map(|target| &target.location), " "))
            .map_err(|failure| format!("{}; {}", failure.line(), failure.remedy().unwrap()))
    }

    #[test]
    fn names_and_patterns_select_whole_datasets() {
        for (wanted, selected) in [
            (&[][..], "/a1 /a2 /b"),
            (&["*"], "/a1 /a2 /b"),
            (&["a?"], "/a1 /a2"),
            (&["b", "a2"], "/a2 /b"),
            (&["east.b", "west.b"], "/b"),
        ] {
            assert_eq!(select(wanted).unwrap(), selected);
        }
    }

    #[test]
    fn a_name_that_selects_nothing_or_half_a_dataset_is_refused() {
        let unknown = select(&["a1", "c"]).unwrap_err();
        assert!(unknown.starts_with("--topic c matches none"), "{unknown}");
        assert!(unknown.ends_with("a1, a2, b, east.b, west.b"), "{unknown}");
        assert!(select(&["east.b"]).unwrap_err().contains("a part of /b"));
    }
}
