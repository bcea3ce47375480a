//! Derives the problems of a mirror process from its admin pages.
//!
//! It reads the pages that every release serves, so it also judges a process that has not been restarted since an upgrade.

use std::collections::BTreeMap;

use broker_client::selection::is_pattern;
use broker_common::quantity::Period;
use loader_job::HealthProblem;
use loader_pipeline::joined_up_to;

use crate::failure::Failure;
use crate::mirrors::{CONFLICTING, INCOMPLETE, ORPHANED};

/// The topics that the summary of a problem names.
const NAMED_TOPICS: usize = 3;
/// Groups are synced every ten seconds.
const MAX_GROUP_SYNC_AGE_S: f64 = 60.0;

/// Returns the problem of a process whose pages cannot be read.
pub(super) fn of_unreachable(failure: &Failure) -> HealthProblem {
    let remedy = failure
        .remedy()
        .unwrap_or("check its target, and read its log");
    HealthProblem::critical("mirror-down", failure.line(), remedy)
}

/// Returns the problems, the critical ones first.
pub(super) fn problems(lines: &str, metrics: &str, max_lag: Option<Period>) -> Vec<HealthProblem> {
    let mut found = of_partitions(lines);
    found.extend(lines.lines().filter_map(of_source));

    // A copy that has halted also lags, but one cause gives one problem.
    if !found.iter().any(HealthProblem::is_critical) {
        found.extend(max_lag.and_then(|limit| of_lag(metrics, limit)));
        found.extend(of_groups(metrics));
    }
    found.sort_by_key(|problem| std::cmp::Reverse(problem.severity));
    found
}

/// Judges a line about a mirror as a whole.
fn of_source(line: &str) -> Option<HealthProblem> {
    if let Some((mirror, cause)) = line.split_once(": source unavailable: ") {
        let summary = format!(
            "{mirror} cannot reach its source, or its instances cannot elect the active one"
        );
        let remedy =
            "check that cluster and the mirror's settings with `logferry mirror check FILE`";
        let problem = HealthProblem::critical("source-unavailable", summary, remedy);
        return Some(problem.because(cause.to_owned()));
    }

    // A pattern may be meant for future topics, but a name promises one.
    let selected = line.strip_suffix(" matches no topic at the source")?;
    let remedy = "correct it in `topics`, let the mirror's user describe it, or remove it if the topic is gone for good";
    Some(match is_pattern(selected) {
        true => HealthProblem::warning("topic-not-mirrored", line, remedy),
        false => HealthProblem::critical("topic-not-mirrored", line, remedy),
    })
}

/// The line of one partition, such as `orders-3 stopped, next offset 500; last error 8 s ago: …`.
struct PartitionLine<'a> {
    topic: &'a str,
    state: &'a str,
    error: Option<&'a str>,
}

impl<'a> PartitionLine<'a> {
    fn parse(line: &'a str) -> Option<Self> {
        let mut words = line.split([' ', ',', ';']);
        let (topic, partition) = words.next()?.rsplit_once('-')?;
        partition.parse::<i32>().ok()?;
        Some(Self {
            topic,
            state: words.next()?,
            error: line
                .split_once("; last error ")
                .and_then(|(_, rest)| Some(rest.split_once(" s ago: ")?.1)),
        })
    }
}

/// Returns one problem for each state that needs attention. Its first partition gives the cause.
fn of_partitions(lines: &str) -> Vec<HealthProblem> {
    let mut by_state = BTreeMap::<_, Vec<_>>::new();
    for line in lines.lines().filter_map(PartitionLine::parse) {
        by_state.entry(line.state).or_default().push(line);
    }

    by_state.into_values().filter_map(of_state).collect()
}

/// Returns the problem of the partitions in one state, if it is one.
fn of_state(mut lines: Vec<PartitionLine<'_>>) -> Option<HealthProblem> {
    lines.dedup_by_key(|line| line.topic);
    let PartitionLine {
        topic,
        state,
        error,
    } = *lines.first()?;

    // A mirror's message has the cause, and then its advice.
    let (cause, advice) = match error.and_then(|error| error.split_once("; ")) {
        Some((cause, advice)) => (Some(cause), advice),
        None => (
            error,
            "remove the cause, and the mirror goes on within a minute",
        ),
    };
    let (name, cause, remedy) = match state {
        "stopped" => ("copy-stopped", cause, advice.to_owned()),
        "retrying" => ("copy-failing", cause, advice.to_owned()),
        INCOMPLETE => ("copy-incomplete", cause, advice.to_owned()),
        CONFLICTING => ("retention-conflict", cause, advice.to_owned()),
        ORPHANED => ("copy-orphaned", cause, advice.to_owned()),
        "paused" => (
            "copy-paused",
            None,
            format!("run `logferry mirror resume {topic} --brokers TARGET`"),
        ),
        "promoted" => (
            "topic-not-mirrored",
            Some("the file still selects the source's topic"),
            format!(
                "to copy it again, run `logferry mirror demote {topic} --source BROKERS --brokers TARGET`, and wait a minute; if it has moved for good, add its name at the source to `exclude`"
            ),
        ),
        _ => return None,
    };

    let topics = joined_up_to(lines.iter().map(|line| line.topic), NAMED_TOPICS);
    let summary = format!("partitions of {topics} are {state}");
    Some(HealthProblem::critical(name, summary, remedy).because(cause.map(str::to_owned)))
}

fn of_lag(metrics: &str, limit: Period) -> Option<HealthProblem> {
    let seconds = gauge(metrics, "broker_mirror_lag_seconds")?;
    (seconds > limit.as_duration().as_secs_f64()).then(|| {
        HealthProblem::critical(
            "copy-behind",
            format!("the lag of {seconds:.0} s is above {limit}"),
            "check the network and the target's disks, or raise `max_bytes_per_second`",
        )
    })
}

fn of_groups(metrics: &str) -> Option<HealthProblem> {
    let seconds = gauge(metrics, "broker_mirror_group_sync_age_seconds")?;
    (seconds > MAX_GROUP_SYNC_AGE_S).then(|| {
        HealthProblem::warning(
            "groups-behind",
            format!("the consumer groups have not been synced for {seconds:.0} s"),
            "the mirror's log names the group and the cause",
        )
    })
}

fn gauge(metrics: &str, name: &str) -> Option<f64> {
    let mut values = metrics
        .lines()
        .filter_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
    values.next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    const LAGGING: &str = "broker_mirror_lag_seconds 90\nbroker_mirror_group_sync_age_seconds 70\n";

    fn names(lines: &str) -> Vec<(&'static str, bool)> {
        let found = problems(lines, LAGGING, Some(Period::from_ms(60_000)));
        found
            .iter()
            .map(|one| (one.name, one.is_critical()))
            .collect()
    }

    #[test]
    fn the_lag_is_a_problem_only_without_another_cause() {
        let following = "mirror[0] (a:1): 1 partition\na-b-0 following, 9 records behind; last error 3 s ago: stopped";
        assert_eq!(
            names(following),
            [("copy-behind", true), ("groups-behind", false)]
        );
        assert_eq!(names("a-0 paused\na-1 paused"), [("copy-paused", true)]);
        assert_eq!(
            names("mirror[0] (a:1): source unavailable: no"),
            [("source-unavailable", true)]
        );
    }

    #[test]
    fn a_name_without_a_topic_is_critical_and_a_pattern_is_not() {
        let lines = "new_* matches no topic at the source\norder matches no topic at the source";
        assert_eq!(
            names(lines),
            [("topic-not-mirrored", true), ("topic-not-mirrored", false)]
        );
    }
}
