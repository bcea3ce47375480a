//! The names of logferry-specific topic settings.

/// The point at which consumers see a record: once it is committed, or once it is flushed.
pub const VISIBILITY: &str = "logferry.visibility";

/// The source cluster of a mirrored topic. Deleting the setting lets producers write to the topic.
pub const MIRROR: &str = "logferry.mirror";

/// The consumer group that holds a mirror's positions in a cluster without these settings, such as Apache Kafka.
pub const MIRROR_GROUP: &str = "logferry-mirror";

/// The switch that pauses mirroring into a copy.
pub const MIRROR_PAUSED: &str = "logferry.mirror.paused";

/// The switch that lets a copy skip records that its source deleted before they were copied.
pub const MIRROR_ACCEPT_GAPS: &str = "logferry.mirror.accept.gaps";

/// The end offset of each partition when an operator last accepted gaps, separated by commas.
pub const MIRROR_ACCEPTED_ENDS: &str = "logferry.mirror.accepted.ends";

/// The [offsets that a copy has skipped](crate::copies::CopyGaps). It outlasts a promotion.
pub const MIRROR_GAPS: &str = "logferry.mirror.gaps";

/// The kind of mirror that last gave a copy its settings: one of the values in [`mirror_writer`].
pub const MIRROR_WRITER: &str = "logferry.mirror.writer";

/// The values of [`MIRROR_WRITER`].
pub mod mirror_writer {
    /// A mirror without a standby, whose file alone decides the retention.
    pub const SINGLE: &str = "single";
    /// One of several mirrors. It has compared its retention with the copy's.
    pub const ELECTED: &str = "elected";
    /// A mirror before 0.10.0 that has replaced an elected one. The broker ignores its retention.
    pub const LEGACY: &str = "legacy";
}

/// The settings that together decide how long a copy keeps its records.
pub const COPY_RETENTION: [&str; 3] = [MIRROR_RETENTION, "retention.bytes", "retention.ms"];

/// The retention settings of a copy's source. The copy itself deletes nothing by age or size.
pub const MIRROR_RETENTION: &str = "logferry.mirror.retention";

/// The last leader epoch of the copied records in a cluster's promoted copy, or -1 while it is a copy. Only such topics
/// report it, because their leader epochs are not their source's. It cannot be set.
pub const MIRROR_LAST_EPOCH: &str = "logferry.mirror.last.epoch";

/// The topic from which a renamed copy descends, as `CLUSTER_ID/TOPIC`. It outlasts a promotion.
pub const MIRROR_ORIGIN: &str = "logferry.mirror.origin";
/// The bytes per second at which a reassignment copies the topic from one broker or disk to another.
pub const CATCH_UP_RATE: &str = "logferry.catch.up.rate";

/// The end offset of each partition of a restored topic, separated by commas. Lower offsets may lack records.
pub const RESTORED_ENDS: &str = "logferry.restored.ends";

/// The first run of the dataset from which a topic was restored.
pub const RESTORED_FIRST_RUN: &str = "logferry.restored.first.run";

/// The start of the value of [`MIRROR`] while a topic is being restored.
pub const RESTORE_SOURCE_PREFIX: &str = "dataset:";

/// The prefix with which a mirror sends a setting that its source topic only inherits. The target compares the value with
/// its own default, and stores it under the plain name if necessary.
pub const INHERITED_PREFIX: &str = "logferry.inherited.";

/// The broker setting, not a topic's, that reports `min_free_bytes`.
pub const MIN_FREE_BYTES: &str = "logferry.min.free.bytes";
