//! The placeholders through which a job gives each topic a dataset and a table of its own.

use broker_client::protocol::ids::TopicName;
use broker_client::selection::placeholder_value;

use super::JobConfig;

/// Stands for the topic's name in `output.dataset` and `hive.table`.
pub const TOPIC: &str = "{topic}";

/// Stands there for the name that the topic has for its producers, which its renamed copies share.
pub const ORIGINAL: &str = "{original}";

/// Returns the placeholder in `output.dataset`; `None` if all topics share one dataset.
#[must_use]
pub fn placeholder(job: &JobConfig) -> Option<&'static str> {
    [TOPIC, ORIGINAL]
        .into_iter()
        .find(|placeholder| job.output.dataset.contains(placeholder))
}

/// Returns the value of the placeholder in the URI of one of the job's datasets.
pub(crate) fn name_in(job: &JobConfig, uri: &str) -> Option<TopicName> {
    let placeholder = placeholder(job)?;
    let [templates, names] = [&job.output.dataset, uri]
        .map(|path| path.rsplit('/').filter(|name| !matches!(*name, "" | ".")));
    let (template, name) = templates
        .zip(names)
        .find(|(template, _)| template.contains(placeholder))?;
    placeholder_value(template, placeholder, name)?.parse().ok()
}

/// The advice for an [unknown placeholder](unknown_placeholder).
pub(crate) const SPLIT_BY_FIELD: &str = "for a dataset per value of a field, write one job for each value, with its own \
    `output.dataset` and a filter (`logferry docs filters`); for a directory per value, add the field to `grouping.keys`";

/// Describes a name in braces in `output.dataset` that stands for nothing, and so would be part of the path.
pub(crate) fn unknown_placeholder(job: &JobConfig) -> Option<String> {
    let rest = job.output.dataset.replace(TOPIC, "").replace(ORIGINAL, "");
    let (_, opened) = rest.split_once('{')?;
    let (name, _) = opened.split_once('}')?;
    Some(format!(
        "`{{{name}}}` in `output.dataset` is no placeholder, so all records go to a directory of that very name; only \
         {TOPIC} and {ORIGINAL} are replaced"
    ))
}
