//! The policies that a new job needs in order to load the records that `init` saw.

use loader_pipeline::decode::Envelope;
use loader_pipeline::job::{JobConfig, RecordFormat};
use loader_pipeline::partitioner::{EventTimeSource, Grouping, TimeUnit};
use loader_pipeline::quantity::Period;
use loader_pipeline::source::infer::{JobProposal, TimeOffer};

use crate::cli::columns::quoted;
use crate::text::counted;

const DAY_MS: i64 = 86_400_000;
/// The defaults of the job file.
const MAX_PAST_DAYS: i64 = 30;
const MAX_FUTURE_DAYS: i64 = 1;
const MAX_GROUPS: i64 = 2_000;
/// The other event times that the job names.
const MAX_OFFERS: usize = 3;
/// The days for which a widened window still includes the oldest record.
const SPARE_DAYS: i64 = 7;

/// With fewer records a day, the files of single hours would be mostly overhead.
const MIN_RECORDS_FOR_HOURS: u64 = 240_000;

/// Lines of the job file, and a warning for each that differs from the default.
#[derive(Debug, Default)]
pub(super) struct Policies {
    /// The start of the list `event_time`.
    pub(super) time_column: String,
    /// The keys of `[grouping]` that bound the event time.
    pub(super) window: String,
    /// More keys of `[records]`.
    pub(super) records: String,
    /// The table `[limits]`, if the records need it.
    pub(super) limits: String,
    /// True if the topic's history justifies a limit on silence.
    pub(super) has_steady_traffic: bool,
    pub(super) warnings: Vec<String>,
    /// Comments with the lines for other event times.
    pub(super) other_times: String,
    /// The grouping that the lines describe.
    pub(super) grouping: Grouping,
}

impl Policies {
    pub(super) fn of(found: &JobProposal, job: &JobConfig, now_ms: i64) -> Self {
        let mut policies = Self {
            window: format!("max_past = \"{MAX_PAST_DAYS}d\""),

            warnings: found.warnings.clone(),
            ..Self::default()
        };
        policies.choose_for_records(found, job);
        if job.current.is_some() && job.drift.is_some() {
            policies.window += "\n# The change log is not grouped at all, because a few keys from many hours would make many files.\nkeys = []";
            policies.grouping.keys.clear();
            return policies;
        }

        let chosen = found.event_times.first().filter(|offer| offer.has_evidence);
        let of_format = found
            .time_column
            .clone()
            .map(|column| EventTimeSource::Column {
                column,
                unit: TimeUnit::default(),
            });
        if let Some(source) = chosen.map(|offer| offer.source.clone()).or(of_format) {
            policies.time_column = list_entry(&source);
            policies.grouping.event_time.insert(0, source);
        }
        for offer in found
            .event_times
            .iter()
            .filter(|offer| Some(*offer) != chosen)
            .take(MAX_OFFERS)
        {
            policies.offer(offer, now_ms);
        }

        if let Some(times) = &found.timestamps_ms {
            let days = policies.widen_window(now_ms - times.start(), times.end() - now_ms);
            // Records outside the samples may be of any hour in the window.
            let hours = days * 24 + 1;
            let seen_days = ((times.end() - times.start()) / DAY_MS).unsigned_abs();
            let is_quiet = found.offsets < seen_days * MIN_RECORDS_FOR_HOURS;
            if is_quiet && days < MAX_GROUPS && job.table().is_some() && job.drift.is_some() {
                policies.window += "\n# The topic is quiet, so the table is partitioned by day. For hours, remove this key before the first load.\nkeys = [{ name = \"dt\", time = \"%Y-%m-%d\" }]";
                policies.grouping.keys.truncate(1);
            } else if hours > MAX_GROUPS {
                policies.limits = format!(
                    "[limits]\n# `max_past` and `max_future` admit this many hours, and each may have a directory.\nmax_groups = {hours}"
                );
                policies.warnings.push(format!(
                    "the job raises `limits.max_groups` to {hours}, and writes files for each hour; \
                     if hours have few records, choose other `grouping.keys` before the first load"
                ));
            }
        }
        policies
    }

    /// Adds the lines with which a field would be the event time.
    fn offer(&mut self, offer: &TimeOffer, now_ms: i64) {
        if self.other_times.is_empty() {
            self.other_times += "\n# For another event time, replace the lines above by one of these groups before the first load.";
        }
        let mut own = Self::default();
        let hours = own.widen_window(
            now_ms - offer.times_ms.start(),
            offer.times_ms.end() - now_ms,
        ) * 24
            + 1;
        self.other_times += &format!(
            "\n#\n# event_time = [{}\"record timestamp\"]",
            list_entry(&offer.source)
        );
        for line in own.window.lines().filter(|line| !line.is_empty()) {
            self.other_times += &format!("\n# {line}");
        }
        if offer.is_local {
            self.other_times += "\n# Its times have no offset, so check `zone`.";
        }
        if offer.times_ms.end() - offer.times_ms.start() > MAX_GROUPS * DAY_MS / 24 {
            self.other_times += &format!("\n# It also needs `max_groups = {hours}` in [limits].");
        }
    }

    fn choose_for_records(&mut self, found: &JobProposal, job: &JobConfig) {
        let envelope = job.records.envelope;
        if found.has_batches {
            self.records += "# Each record is a batch of events, and stays one row with a list.\nbatches = true\n";
        }
        if found.has_headers && !found.schema.headers {
            self.records += "# The column _headers keeps the records' headers.\nheaders = true\n";
        }
        if !found.types.is_empty() {
            let types: Vec<_> = found.types.iter().map(|name| quoted(name)).collect();
            self.records +=
                "# The column _type holds each row's type. A record of another type is bad.\n";
            self.records += &format!("types = [{}]\n", types.join(", "));
        }
        if job.current.is_none() && envelope.is_some_and(|envelope| envelope != Envelope::None) {
            self.warnings.push("the job takes each row out of its envelope; --envelope none loads the records whole".to_owned());
        }
        if job.records.format == RecordFormat::Raw {
            self.records += "# Without its tombstones, a restored topic would bring deleted keys back.\ntombstones = \"write\"\n";
        } else if found.tombstones > 0
            && job.current.is_none()
            && envelope != Some(Envelope::Debezium)
        {
            self.records += "# \"skip\" counts the records without a value; \"write\" stores their keys in rows of nulls.\n";
            self.records += "tombstones = \"skip\"\n";
            let tombstones = counted(found.tombstones, "tombstone");
            self.warnings.push(format!(
                "the samples have {tombstones}; the job skips them: see `records.tombstones`"
            ));
        }
        if found.schema.rest_column.is_some() {
            self.records += "# A value that does not fit its column goes to the rest column. With \"bad\", its record is bad.\nmisfits = \"rest\"\n";
        }
        if let Some(reason) = &found.first_reason {
            let bad = counted(found.bad_records, "bad record");
            let fate = if job.current.is_some() {
                "each stops the load"
            } else {
                "the job stores them in _rejected"
            };
            self.warnings.push(format!(
                "the samples have {bad}; {fate}. The first: {reason}"
            ));
        }
    }

    /// Makes the window include these distances from now, and returns its length in days.
    fn widen_window(&mut self, past_ms: i64, future_ms: i64) -> i64 {
        let (past, future) = (past_ms / DAY_MS + 1, future_ms / DAY_MS + 1);
        let mut max_past = MAX_PAST_DAYS;
        if past >= MAX_PAST_DAYS {
            max_past = past + SPARE_DAYS;
            self.window = format!("max_past = \"{max_past}d\"");
            self.warnings.push(format!(
                "the samples reach back up to {past} days; the job raises `grouping.max_past`"
            ));
        }
        if future > MAX_FUTURE_DAYS {
            self.window += &format!("\nmax_future = \"{future}d\"");
            self.warnings.push(format!(
                "the samples reach ahead up to {future} days; the job raises `grouping.max_future`"
            ));
        }
        self.grouping.max_past = Period::from_ms(max_past * DAY_MS);
        self.grouping.max_future = Period::from_ms(future.max(MAX_FUTURE_DAYS) * DAY_MS);
        max_past + future.max(MAX_FUTURE_DAYS)
    }
}

/// Returns a column as an entry before the record timestamp in `event_time`.
fn list_entry(source: &EventTimeSource) -> String {
    match source {
        EventTimeSource::Column {
            column,
            unit: TimeUnit::Milliseconds,
        } => quoted(column) + ", ",
        EventTimeSource::Column { column, unit } => format!(
            "{{ column = {}, unit = {} }}, ",
            quoted(column),
            serde_json::json!(unit)
        ),
        EventTimeSource::RecordTimestamp => String::new(),
    }
}
