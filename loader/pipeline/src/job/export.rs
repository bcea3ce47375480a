//! `[export]`: the directories into which complete hours are copied.

mod pattern;

use serde::{Deserialize, Serialize};

pub(crate) use self::pattern::TimePattern;
use super::iceberg::broken;
use super::placeholders::{ORIGINAL, TOPIC, placeholder};
use super::{HiveConfig, JobConfig, TimeGrain};
use crate::partitioner::{EventTimeSource, Grouping};

/// `[export]`
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct ExportConfig {
    /// The directory of an hour, with `{year}`, `{month}`, `{day}` and `{hour}`. Without `{hour}`, that of a day.
    pub path: String,
    /// The columns that identify an event, together with its time. Default: every row is exported.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unique_by: Vec<String>,
    /// The table that shows the export.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hive: Option<HiveConfig>,
}

impl ExportConfig {
    /// Returns the table with its required key.
    #[must_use]
    pub const fn new(path: String) -> Self {
        Self {
            path,
            unique_by: Vec::new(),
            hive: None,
        }
    }

    /// Returns the settings of the dataset whose name stands for the placeholder.
    pub(crate) fn for_name(&self, placeholder: &str, name: &str) -> Self {
        let mut own = self.clone();
        own.path = own.path.replace(placeholder, name);
        if let Some(hive) = &mut own.hive {
            hive.table = hive.table.replace(placeholder, &loader_hive::escape(name));
        }
        own
    }

    /// Splits the path into its root and the directories with the time. The error is a phrase to put after `export.path`.
    pub(crate) fn split(&self) -> Result<(&str, TimePattern), String> {
        TimePattern::split(&self.path)
    }

    /// Lists the reasons for which rows with this grouping cannot be exported.
    pub(crate) fn grouping_problems(
        &self,
        pattern: &TimePattern,
        grouping: &Grouping,
    ) -> Vec<String> {
        let grain = TimeGrain::of(grouping);
        let has_time_column = matches!(
            grouping.event_time.first(),
            Some(EventTimeSource::Column { .. })
        );
        broken([
            (
                grain != Some(TimeGrain::Hour)
                    && (pattern.is_hourly() || grain != Some(TimeGrain::Day)),
                "`[export]` needs a dataset whose `grouping.keys` give the day, and also the hour if `export.path` has {hour}",
            ),
            (
                !self.unique_by.is_empty() && !has_time_column,
                "`export.unique_by` needs a column as the first `grouping.event_time`, because an event that is sent again gets another record timestamp",
            ),
        ])
    }
}

impl JobConfig {
    /// Lists the settings of the Hive tables that show the dataset and its export.
    #[doc(hidden)]
    pub fn hive_tables(&self) -> impl Iterator<Item = &HiveConfig> {
        self.hive
            .iter()
            .chain(self.export.iter().flat_map(|export| &export.hive))
    }
}

/// Returns the mistakes in `[export]`, and its conflicts with other tables.
pub(super) fn problems(job: &JobConfig) -> Vec<String> {
    let Some(export) = &job.export else {
        return Vec::new();
    };
    if job.table().is_some() {
        return vec![
            "`[export]` needs a plain dataset, and not an Iceberg table or a bucket; a table merges its own files, and `logferry wait` tells when an hour is complete".to_owned(),
        ];
    }
    let (root, pattern) = match export.split() {
        Ok(parts) => parts,
        Err(why) => return vec![format!("`export.path` {why}")],
    };

    let dataset = &job.output.dataset;
    let own = placeholder(job);
    let is_inside = |inner: &str, outer: &str| {
        format!("{inner}/").starts_with(&format!("{}/", outer.trim_end_matches('/')))
    };
    let mut problems = broken([
        (
            job.completeness.is_none(),
            "`[export]` needs `[completeness]`, which says when an hour is complete; add that table, for example with `grace = \"10m\"`",
        ),
        (
            loader_store::s3::is_bucket_uri(root),
            "`export.path` cannot be in a bucket, which has no atomic rename; choose a directory in the dataset's file system",
        ),
        (
            is_inside(root, dataset) || is_inside(dataset, root),
            "`export.path` and `output.dataset` must not lie inside each other, or readers would see each row twice",
        ),
    ]);

    problems.extend(placeholder_problem(root, own));

    // With a pattern, each topic's event time may come from an override, and each export checks its own.
    let mut checked = export.clone();
    checked.unique_by.retain(|_| !job.source.has_patterns());
    problems.extend(checked.grouping_problems(&pattern, &job.grouping));

    if let Some(hive) = &export.hive {
        problems.extend(hive.problems("export.hive", job));
        problems.extend(
            pattern
                .keys()
                .err()
                .map(|why| format!("`export.path` {why}")),
        );
        if job
            .hive
            .as_ref()
            .is_some_and(|other| (&other.metastore, &other.table) == (&hive.metastore, &hive.table))
        {
            problems.push(
                "`hive.table` and `export.hive.table` must differ; the export needs no `[hive]`"
                    .to_owned(),
            );
        }
    }
    problems
}

/// Each dataset needs a root of its own, so the root must have the same placeholder as `output.dataset`.
fn placeholder_problem(root: &str, of_dataset: Option<&str>) -> Option<String> {
    let rest = of_dataset.map_or_else(|| root.to_owned(), |name| root.replace(name, ""));
    match of_dataset {
        Some(name) if !root.contains(name) => Some(format!(
            "`output.dataset` has {name}, so `export.path` needs it before the time, as in \"data/{name}/dt={{year}}-{{month}}-{{day}}\""
        )),
        _ => rest.contains(['{', '}']).then(|| {
            format!("`{root}` in `export.path` may have {TOPIC} or {ORIGINAL} only if `output.dataset` has it, and no other placeholder")
        }),
    }
}
