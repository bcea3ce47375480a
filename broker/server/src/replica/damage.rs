//! The damage that recovery leaves in a log, which a replica must copy again from its leader.

use std::{collections::HashMap, path::Path};

use broker_log::{PartitionLog, RecoveryReport, TopicPartition};

use crate::replica::data_dirs::OpenedDirs;

/// Returns the first offset that may be missing or corrupt, for each log that has one.
pub(crate) fn first_corrupt_offsets(opened: &OpenedDirs) -> HashMap<TopicPartition, i64> {
    let logs = opened.partitions.iter();
    logs.filter_map(|(log, report)| Some((log.id().clone(), first_corrupt_offset(log, report)?)))
        .collect()
}

fn first_corrupt_offset(log: &PartitionLog, report: &RecoveryReport) -> Option<i64> {
    // The topic's settings are not known yet, but compaction leaves holes only in the cleaned part.
    let uncleaned = report
        .holes
        .iter()
        .filter(|hole| hole.start >= log.cleaned_to());
    let mut excused = report.clone();
    excused.excuse_gaps();
    let holes = uncleaned.chain(&excused.holes).map(|hole| hole.start);
    let base_offset = |path: &Path| path.file_stem()?.to_str()?.parse().ok();
    let damaged = report
        .damaged
        .iter()
        .map(|(path, ..)| base_offset(path).unwrap_or(report.log_start_offset));
    holes.chain(damaged).min()
}
