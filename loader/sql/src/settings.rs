//! The settings of an engine and of the statements that it keeps running.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use broker_client::ClientConfig;
use broker_client::protocol::ids::TopicName;
use broker_registry::client::RegistrySettings;
use bytesize::ByteSize;
use loader_pipeline::job::{JobConfig, RecordFormat, RecordsConfig, SourceConfig};
use loader_rows::partitioner::EventTimeSource;

use crate::observer::{LoggingObserver, Observer};

/// The tables and the limits of an [`Engine`](crate::Engine).
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Settings {
    /// The cluster whose topics are tables, and its schema registry. The keys that select topics are ignored.
    pub source: SourceConfig,
    /// The format of those topics. Default: the one that each topic's records suggest.
    pub format: Option<RecordFormat>,
    /// The other settings of that format, as in a job file. Its `format` is ignored.
    pub records: RecordsConfig,
    /// The jobs whose names are tables. A job hides a topic of the same name.
    pub jobs: Vec<JobConfig>,
    /// Local files of CSV, JSON or Parquet, by the names of their tables. A file hides a job or a topic of the same name.
    pub files: BTreeMap<String, PathBuf>,
    /// Returns text that holds times or dates with those types, to the microsecond. Default false.
    pub returns_typed_times: bool,
    /// Reads the rows that may widen a type before a query returns any, so that the types hold all values. Default false.
    pub settles_types: bool,
    /// Widens a column of microseconds to nanoseconds if a record has a finer time. Default false, which rounds it down.
    pub keeps_nanoseconds: bool,
    /// Returns a record's times as ISO 8601 text with all their digits, unless they are computed or grouped, or
    /// `returns_typed_times` is set. Default false.
    pub returns_times_as_text: bool,
    /// If false, a job's table is its dataset alone, and needs no broker. Default true.
    pub reads_tails: bool,
    /// Gives each tombstone of a topic a row of nulls with its coordinates. Default false.
    pub shows_tombstones: bool,
    /// The IANA name of the zone of times, days and windows. Default `UTC`.
    pub time_zone: String,
    /// The value of each `$name` in a statement. It is a number if it is written as a plain one, and otherwise text.
    pub parameters: BTreeMap<String, String>,
    /// The memory for sorts, groups, joins and windows. Default 1 GiB, at least 64 MiB.
    pub memory: ByteSize,
    /// The directory for rows that do not fit into memory. Default: the system's temporary directory.
    pub spill_dir: Option<PathBuf>,
    /// The number of threads that a query keeps busy. Default: all cores.
    pub threads: Option<usize>,
    /// The receiver of progress and warnings. By default warnings are logged.
    pub observer: Arc<dyn Observer>,
}

impl Settings {
    /// Returns the default settings for the cluster that `client` reaches.
    #[must_use]
    pub fn new(client: ClientConfig, registry: Option<RegistrySettings>) -> Self {
        let mut source = SourceConfig::new(client.bootstrap, Vec::new());
        (source.tls, source.sasl, source.registry) = (client.tls, client.sasl, registry);
        Self {
            source,
            format: None,
            records: RecordsConfig::default(),
            jobs: Vec::new(),
            files: BTreeMap::new(),
            returns_typed_times: false,
            settles_types: false,
            keeps_nanoseconds: false,
            returns_times_as_text: false,
            reads_tails: true,
            shows_tombstones: false,
            time_zone: "UTC".to_owned(),
            parameters: BTreeMap::new(),
            memory: ByteSize::gib(1),
            spill_dir: None,
            threads: None,
            observer: Arc::new(LoggingObserver),
        }
    }
}

/// The settings of a statement that keeps running.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct FollowSettings {
    /// The windows. Without them, the statement runs on records as they arrive.
    pub window: Option<Window>,
    /// The first record, unless there is a checkpoint.
    pub start: Start,
    /// The partitions of the followed topics to read; empty means all.
    pub partitions: BTreeSet<i32>,
    /// The time after which lookup tables are read again. Default 5 minutes.
    pub refresh: Duration,
    /// Ends at the present ends of the logs. Windows that are open then give no result. Default false.
    pub once: bool,
}

impl Default for FollowSettings {
    fn default() -> Self {
        Self {
            window: None,
            start: Start::Earliest,
            partitions: BTreeSet::new(),
            refresh: Duration::from_secs(300),
            once: false,
        }
    }
}

/// The place in the logs at which a followed statement begins.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Start {
    /// The oldest records.
    Earliest,
    /// The next records, or the next whole window.
    Latest,
    /// The first record, or the first whole window, at or after this time.
    Time(jiff::Timestamp),
}

/// Tumbling or hopping windows of event time, aligned with the start of 1970 in the time zone of the [`Settings`].
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Window {
    /// The length of a window.
    pub size: Duration,
    /// The distance between the starts of two windows, which must divide `size`. Default: `size`.
    pub hop: Duration,
    /// The time for which a window stays open after its end. Default 10 s.
    pub grace: Duration,
    /// The time before and after a window from which other streams supply rows. Required if there is one.
    pub within: Option<Duration>,
    /// The candidates for a table's event time; it takes the first that it has. Default: a job's event time, or else
    /// the record timestamp.
    pub event_time: Vec<EventTimeSource>,
    /// The meaning of a partition without new records. Default: [`IdlePolicy::Wait`] for a mirror's copy, and
    /// otherwise [`IdlePolicy::Clock`].
    pub idle: Option<IdlePolicy>,
    /// A record whose event time is further ahead of the clock is bad. Default 1 day.
    pub max_future: Duration,
    /// The most that a column's event time is ahead of its record's timestamp. Without this bound, a statement with a
    /// time column reads the whole log, whatever its start. Default: none.
    pub max_lead: Option<Duration>,
    /// Also runs the statement for the windows without rows that follow the first. Default false.
    pub runs_if_empty: bool,
}

impl Window {
    /// Returns tumbling windows with the default settings.
    #[must_use]
    pub const fn new(size: Duration) -> Self {
        Self {
            size,
            hop: size,
            grace: Duration::from_secs(10),
            within: None,
            event_time: Vec::new(),
            idle: None,
            max_future: Duration::from_secs(86_400),
            max_lead: None,
            runs_if_empty: false,
        }
    }
}

/// The meaning of a partition that is read to its end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum IdlePolicy {
    /// Nothing has happened, so the clock closes windows, except behind an open transaction.
    Clock,
    /// Records may be delayed, so only records close windows.
    Wait,
}

/// The topics that receive a followed statement's results, exactly once.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Destination {
    /// The topic for the results.
    pub topic: TopicName,
    /// The topic for late rows. Without it they are only counted.
    pub late_topic: Option<TopicName>,
    /// Distinguishes the statements that write into one topic. Default `default`.
    pub name: String,
}

impl Destination {
    /// Returns the destination with the default name.
    #[must_use]
    pub fn new(topic: TopicName) -> Self {
        Self {
            topic,
            late_topic: None,
            name: "default".to_owned(),
        }
    }
}

/// Returns the rules of a zone that are built into the program.
pub(crate) fn time_zone(name: &str) -> Option<jiff::tz::TimeZone> {
    jiff::tz::TimeZoneDatabase::bundled().get(name).ok()
}
