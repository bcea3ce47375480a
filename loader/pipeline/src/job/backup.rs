//! `[backup]`: the things that a load records beside the records.

use serde::{Deserialize, Serialize};

use super::JobConfig;

/// `[backup]`. With the table, each load records its topics' settings, partitions and codecs, and the offsets of groups.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[non_exhaustive]
pub struct BackupConfig {
    /// The names and patterns of the consumer groups whose offsets are recorded. Default: all.
    pub groups: Vec<String>,
}

impl Default for BackupConfig {
    fn default() -> Self {
        Self {
            groups: vec!["*".to_owned()],
        }
    }
}

pub(super) fn problem(job: &JobConfig) -> Option<&'static str> {
    (job.backup.is_some() && job.records.whole_format().is_none()).then_some(
        "`[backup]` needs `records.format = \"raw\"`, because decoded records cannot be restored",
    )
}
