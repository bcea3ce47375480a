//! The tables of a job file that connect a load to the services around it. None of them affects the output.

use std::collections::BTreeMap;
use std::path::PathBuf;

use bytesize::ByteSize;
use serde::{Deserialize, Serialize};

use super::JobConfig;
use crate::job::placeholders::{ORIGINAL, TOPIC, placeholder};
use crate::quantity::Period;

/// `[yarn]`
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[non_exhaustive]
pub struct YarnConfig {
    /// The queue. Default: the cluster's choice.
    pub queue: Option<String>,
    /// The memory of a task's container. Default 1 GiB, at least 512 MiB.
    #[serde(with = "crate::quantity::byte_size")]
    pub memory: ByteSize,
    /// Hadoop's `mapred` program. Default: the one on the `PATH`.
    pub mapred: PathBuf,
    /// Local files that each task finds in its working directory, such as a password file.
    pub files: Vec<PathBuf>,
    /// MapReduce properties, which override the ones that logferry sets.
    pub properties: BTreeMap<String, String>,
}

impl Default for YarnConfig {
    fn default() -> Self {
        Self {
            queue: None,
            memory: ByteSize::gib(1),
            mapred: "mapred".into(),
            files: Vec::new(),
            properties: BTreeMap::new(),
        }
    }
}

/// `[hive]`
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct HiveConfig {
    /// `thrift://host:port`, or several separated by commas (`hive.metastore.uris`).
    pub metastore: String,
    /// `database.table`, in which `{topic}` stands for the escaped name of the topic.
    pub table: String,
    /// The Metastore's Kerberos principal, such as `hive/_HOST@EXAMPLE.COM`. Default: no SASL.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub principal: Option<String>,
    /// The timeout of each call. Default 2 min.
    #[serde(default = "two_minutes")]
    pub timeout: Period,
}

/// `[hooks]`
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct HooksConfig {
    /// A shell command for a load that exits with 0.
    pub on_success: Option<String>,
    /// A shell command for any other load.
    pub on_failure: Option<String>,
    /// The time after which the command is killed. Default 2 min.
    #[serde(default = "two_minutes")]
    pub timeout: Period,
}

/// `[metrics]`
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct MetricsConfig {
    /// A local file in Prometheus' text format, which each load replaces.
    pub file: PathBuf,
}

impl HiveConfig {
    /// Returns the table with its required keys.
    #[must_use]
    pub const fn new(metastore: String, table: String) -> Self {
        Self {
            metastore,
            table,
            principal: None,
            timeout: two_minutes(),
        }
    }

    /// Returns the mistakes in the table, whose name in the job file is `key`.
    pub(super) fn problems(&self, key: &str, job: &JobConfig) -> Vec<String> {
        let placeholder = placeholder(job).unwrap_or(TOPIC);
        let mut problems = Vec::new();
        if self.timeout.as_ms() <= 0 {
            problems.push(format!("`{key}.timeout` is 0"));
        }
        if self.table.contains(placeholder) != job.output.dataset.contains(placeholder) {
            problems.push(format!(
                "`{key}.table` must contain {placeholder} if `output.dataset` does, and only then"
            ));
        }

        let table = self
            .table
            .replace(placeholder, "t")
            .parse::<loader_hive::TableName>();
        problems.extend(table.err().map(|why| format!("`{key}.table` {why}")));
        let addresses = loader_hive::addresses(&self.metastore);
        problems.extend(
            addresses
                .err()
                .map(|why| format!("`{key}.metastore` {why}")),
        );
        problems
    }
}

impl Default for HooksConfig {
    fn default() -> Self {
        Self {
            on_success: None,
            on_failure: None,
            timeout: two_minutes(),
        }
    }
}

impl MetricsConfig {
    /// Returns the table with its required key.
    #[must_use]
    pub const fn new(file: PathBuf) -> Self {
        Self { file }
    }
}

const fn two_minutes() -> Period {
    Period::from_ms(120_000)
}

/// Returns the mistakes in these tables.
pub(super) fn problems(job: &JobConfig) -> Vec<String> {
    let mut problems = Vec::new();
    let mut check =
        |fits: bool, problem: &str| problems.extend((!fits).then(|| problem.to_owned()));
    if let Some(yarn) = &job.yarn {
        check(
            yarn.memory >= ByteSize::mib(512),
            "`yarn.memory` is less than 512MiB",
        );
    }
    let dataset = &job.output.dataset;
    check(
        !(dataset.contains(TOPIC) && dataset.contains(ORIGINAL)),
        "`output.dataset` may have {topic} or {original}, but not both",
    );
    check(
        !job.source.has_patterns()
            || !dataset
                .replace(TOPIC, "")
                .replace(ORIGINAL, "")
                .contains(['{', '}']),
        "`output.dataset` has braces other than {topic} and {original}",
    );
    if let Some(metrics) = &job.metrics {
        check(
            metrics.file.file_name().is_some(),
            "`metrics.file` does not name a file",
        );
    }
    if let Some(hooks) = &job.hooks {
        check(hooks.timeout.as_ms() > 0, "`hooks.timeout` is 0");
    }
    problems.extend(job.hive.iter().flat_map(|hive| hive.problems("hive", job)));
    problems
}
