//! The ways in which a partition cannot continue, and the advice for them.

use broker_client::protocol::ids::TopicName;
use loader_dataset::manifest::GapReason;

use super::NEXT_LINE;

/// A partition that cannot continue from the end of the newest run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LostOffsets {
    /// The log starts after the dataset's end, was truncated below it, or was recreated.
    Broken {
        /// Topic.
        topic: TopicName,
        /// Partition.
        partition: i32,
        /// The cause of the gap.
        reason: GapReason,
        /// End of the newest run.
        previous_end: i64,
        /// The offset from which `--accept-gap` would continue.
        start: i64,
        /// Log start offset now.
        log_start: i64,
        /// Log end offset now.
        log_end: i64,
    },
    /// The offset at which another loader stopped is outside the log.
    StartMissed {
        /// Topic.
        topic: TopicName,
        /// Partition.
        partition: i32,
        /// The offset that `source.start` names.
        start: i64,
        /// Log start offset now.
        log_start: i64,
        /// Log end offset now.
        log_end: i64,
    },
    /// The topic does not exist any more.
    TopicGone {
        /// Topic.
        topic: TopicName,
        /// Partition.
        partition: i32,
        /// End of the newest run.
        previous_end: i64,
    },
    /// The topic has fewer partitions than before.
    PartitionGone {
        /// Topic.
        topic: TopicName,
        /// Partition.
        partition: i32,
        /// End of the newest run.
        previous_end: i64,
    },
}

impl std::fmt::Display for LostOffsets {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Broken {
                topic,
                partition,
                reason,
                previous_end,
                start,
                log_start,
                log_end,
            } => {
                write!(
                    f,
                    "{topic}-{partition} was loaded to offset {previous_end}, "
                )?;
                match reason {
                    GapReason::Retention => write!(
                        f,
                        "but the log now starts at {log_start}: offsets {previous_end} to {log_start} \
                         (exclusive) are lost"
                    ),
                    GapReason::Truncation => write!(
                        f,
                        "but the log was truncated to offset {start} and now ends at {log_end}; from that \
                         offset on, its records may differ from the loaded ones"
                    ),
                    GapReason::TopicRecreated => write!(
                        f,
                        "but the topic was deleted and recreated, or its log was replaced (offsets now {log_start} to \
                         {log_end})"
                    ),
                }
            }
            Self::StartMissed {
                topic,
                partition,
                start,
                log_start,
                log_end,
            } => write!(
                f,
                "`source.start` continues {topic}-{partition} at offset {start}, but the log holds {log_start} to \
                 {log_end}"
            ),
            Self::TopicGone {
                topic,
                partition,
                previous_end,
            } => write!(
                f,
                "{topic}-{partition} was loaded to offset {previous_end}, but the topic no longer exists"
            ),
            Self::PartitionGone {
                topic,
                partition,
                previous_end,
            } => write!(
                f,
                "{topic}-{partition} was loaded to offset {previous_end}, but the partition no longer exists"
            ),
        }
    }
}

pub(super) fn lost_remedy(lost: &[LostOffsets]) -> String {
    let is_topic_gone = |l: &LostOffsets| matches!(l, LostOffsets::TopicGone { .. });
    let is_partition_gone = |l: &LostOffsets| matches!(l, LostOffsets::PartitionGone { .. });
    let has_gap = |cause: GapReason| {
        lost.iter()
            .any(|l| matches!(l, LostOffsets::Broken { reason, .. } if *reason == cause))
    };
    let is_start_missed = |l: &LostOffsets| matches!(l, LostOffsets::StartMissed { .. });

    // Each possible cause has its own line.
    let cases: &[&str] = if lost.iter().any(is_topic_gone) {
        &[
            "if the topic was lost and the dataset is raw, `logferry restore` brings the topic back",
            "if it is gone for good, remove it from `source.topics`, or add it to `source.exclude` if a pattern selects it; \
             its runs are kept",
            "if the job has no other topic, stop running the job",
        ]
    } else if lost.iter().any(is_partition_gone) {
        &[
            "if the topic was recreated, run once with --accept-gap, which loads it from its start",
            "if these brokers hold a copy, check `source.continues_cluster`, and wait until the copy has the partition",
            "otherwise restore the partition with `logferry topics grow`",
        ]
    } else if lost.iter().all(is_start_missed) {
        &[
            "check that `source.start` belongs to this cluster; to start at the nearest offset of the log instead, run \
             once with --accept-gap",
        ]
    } else if has_gap(GapReason::Truncation) {
        &[
            "if these brokers hold a copy that is behind, wait until it has caught up, or finish its `logferry restore`",
            "otherwise run once with --accept-gap, which goes back to the offset named above and loads all records from \
             there, including any that the dataset already has",
        ]
    } else if has_gap(GapReason::TopicRecreated) {
        &[
            "if the topic holds only new records, run once with --accept-gap, which loads all of them from its start",
            "if it repeats records that the dataset already has, --accept-gap would load them twice; run once with \
             --continue-at FILE instead, where the file names the first new offset of each partition",
            "if the topic has moved to a new cluster, load without `source.continues_cluster`, which prints those offsets",
            "if the topic was lost and is still empty, and the dataset is raw, `logferry restore` brings its records back",
        ]
    } else {
        &[
            "restore the offsets at the source if you can; to continue without them, run once with \
             --accept-gap: the manifest records the gap",
        ]
    };
    cases.join(NEXT_LINE)
}
