//! Selects ranges of a topic by partition, offset and time.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Once;

use broker_client::protocol::ids::TopicName;
use broker_client::{Client, IsolationLevel, OffsetSpec, consumer};
use broker_common::quantity::duration;
use clap::Args;
use jiff::civil::Date;
use jiff::tz::TimeZone;

use super::topics::existing;
use super::warn;
use crate::failure::Failure;
use crate::stderr;

/// The arguments that select ranges.
#[derive(Debug, Args)]
pub(super) struct RangeArgs {
    /// Read only this partition; may be repeated.
    #[arg(long, short)]
    partition: Vec<i32>,
    /// First record: `earliest`, `latest`, an offset, an RFC 3339 time, `now`, a time before now such as -1h, or a day
    /// such as 2026-11-30, `today` or `yesterday`, which begins at midnight UTC.
    #[arg(long, default_value = "earliest", allow_hyphen_values = true)]
    from: Position,
    /// End of the range (exclusive): `latest` (the current end), an offset, or a time or a day as in --from.
    #[arg(long, default_value = "latest", allow_hyphen_values = true)]
    to: Position,
    /// Compare the time of each record with the times in --from and --to, which reads on to the end of the log.
    /// Without it, a time stands for the offset of the first record at or after it.
    #[arg(long)]
    by_record_time: bool,
}

/// A place in a log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Position {
    Earliest,
    Latest,
    Offset(i64),
    Time(jiff::Timestamp),
}

impl std::str::FromStr for Position {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text {
            "earliest" => return Ok(Self::Earliest),
            "latest" => return Ok(Self::Latest),
            _ => {}
        }
        if let Ok(offset) = text.parse::<i64>() {
            return if offset >= 0 {
                Ok(Self::Offset(offset))
            } else {
                Err("an offset is 0 or more".to_owned())
            };
        }
        time_or_day(text)
            .map(Self::Time)
            .map_err(|_| format!("expected earliest, latest, an offset, {TIMES}"))
    }
}

impl std::fmt::Display for Position {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Earliest => f.write_str("earliest"),
            Self::Latest => f.write_str("latest"),
            Self::Offset(offset) => offset.fmt(f),
            Self::Time(time) => time.fmt(f),
        }
    }
}

impl Position {
    pub(super) fn time_ms(self) -> Option<i64> {
        let Self::Time(time) = self else { return None };
        Some(next_millisecond(time))
    }
}

/// Returns the first record timestamp at or after `time`.
fn next_millisecond(time: jiff::Timestamp) -> i64 {
    time.as_millisecond() + i64::from(time.subsec_nanosecond() % 1_000_000 > 0)
}

const TIMES: &str = "a time such as 2026-11-30T12:00:00Z, -1h or now, or a day such as 2026-11-30, today or yesterday";

/// Parses an RFC 3339 time, a time relative to now, or a day that begins at midnight UTC.
pub(super) fn time_or_day(text: &str) -> Result<jiff::Timestamp, String> {
    time_at(text, jiff::Timestamp::now()).ok_or_else(|| format!("expected {TIMES}"))
}

fn time_at(text: &str, now: jiff::Timestamp) -> Option<jiff::Timestamp> {
    if let Some(ago) = text.strip_prefix('-').and_then(|ago| duration(ago).ok()) {
        return now.checked_sub(ago).ok();
    }
    let today = TimeZone::UTC.to_datetime(now).date();
    let day = match text {
        "now" => return Some(now),
        "today" => Ok(today),
        "yesterday" => today.yesterday(),
        // `Date`'s own parser would also accept a time without an offset, and drop the time.
        _ => Date::strptime("%Y-%m-%d", text),
    };
    let midnight = day.and_then(|day| TimeZone::UTC.to_timestamp(day.at(0, 0, 0, 0)));
    midnight.or_else(|_| text.parse()).ok()
}

impl RangeArgs {
    /// Returns the timestamps that --by-record-time selects.
    pub(super) fn record_times(&self) -> Result<Option<Range<i64>>, Failure> {
        match (self.by_record_time, self.from.time_ms(), self.to.time_ms()) {
            (false, ..) => Ok(None),
            (true, None, None) => Err(Failure::usage(
                "--by-record-time needs a time in --from or --to",
            )
            .try_this(format!("give {TIMES}"))),
            (true, from, to) => Ok(Some(from.unwrap_or(i64::MIN)..to.unwrap_or(i64::MAX))),
        }
    }

    /// Refuses bounds that cannot apply to ranges that are cut already.
    pub(super) fn check_for_splits(&self) -> Result<(), Failure> {
        let applies = |bound: Position, default| {
            bound == default || (self.by_record_time && bound.time_ms().is_some())
        };
        if applies(self.from, Position::Earliest) && applies(self.to, Position::Latest) {
            return Ok(());
        }
        Err(Failure::usage(
            "with --split, --from and --to take only times, and need --by-record-time",
        )
        .try_this("give other bounds to `logferry splits`"))
    }

    /// Says once that a time cuts each log at one offset, unless --by-record-time is set.
    fn note_cut_by_offsets(&self, remedy: &str) {
        static NOTED: Once = Once::new();
        if !self.by_record_time && self.from.time_ms().or_else(|| self.to.time_ms()).is_some() {
            NOTED.call_once(|| stderr::line(&format!(
                "note: a time cuts each partition at its first record at or after that time, so records that are out \
                 of order may be missing or extra{remedy}"
            )));
        }
    }

    pub(super) const fn takes_all_partitions(&self) -> bool {
        self.partition.is_empty()
    }

    /// Returns the start of a new group, and the end unless `follow` is set.
    pub(super) fn of_group(
        &self,
        follow: bool,
    ) -> (consumer::Position, Option<consumer::Position>) {
        self.note_cut_by_offsets("");
        let convert = |position| match position {
            Position::Earliest => consumer::Position::Earliest,
            Position::Latest => consumer::Position::Latest,
            Position::Offset(offset) => consumer::Position::Offset(offset),
            Position::Time(time) => consumer::Position::Time(next_millisecond(time)),
        };
        (convert(self.from), (!follow).then(|| convert(self.to)))
    }

    /// Returns the ranges that are not empty. With `follow`, they have no end.
    pub(super) async fn resolve(
        &self,
        client: &Client,
        topic: &TopicName,
        follow: bool,
    ) -> Result<Vec<(i32, Range<i64>)>, Failure> {
        let record_times = self.record_times()?;
        let metadata = existing(client, topic).await?;
        let all: Vec<i32> = metadata.partitions.iter().map(|p| p.partition).collect();
        if let Some(unknown) = self.partition.iter().find(|p| !all.contains(p)) {
            let partition = *unknown;
            return Err(broker_client::Error::UnknownPartition {
                topic: topic.clone(),
                partition,
            }
            .into());
        }
        let wanted = if self.partition.is_empty() {
            all
        } else {
            self.partition.clone()
        };
        let level = IsolationLevel::ReadCommitted;
        let mut logs = client.log_ranges(topic, &wanted, level).await?;
        self.note_cut_by_offsets("; --by-record-time selects by each record's time");
        // Any later record may have an earlier time.
        let to = match self.to {
            Position::Time(_) if record_times.is_some() => Position::Latest,
            to @ (Position::Earliest
            | Position::Latest
            | Position::Offset(_)
            | Position::Time(_)) => to,
        };
        let (mut ranges, mut reached) = (Vec::new(), BTreeMap::new());
        let (mut first_deleted, mut first_empty) = (None, None);
        for partition in wanted {
            let Some(log) = logs.remove(&partition).transpose()? else {
                continue;
            };
            let place = async |at: Position| -> Result<i64, Failure> {
                Ok(match at {
                    Position::Earliest => log.start,
                    Position::Latest => log.end,
                    Position::Offset(offset) => offset,
                    Position::Time(time) => {
                        let at = OffsetSpec::Timestamp(next_millisecond(time));
                        let mut listed =
                            client.list_offsets(topic, &[partition], at, level).await?;
                        match listed.remove(&partition).transpose()? {
                            Some(listed) if listed.offset >= 0 => listed.offset,
                            _ => log.end,
                        }
                    }
                })
            };
            let start = place(self.from).await?.max(log.start);
            let end = if follow {
                i64::MAX
            } else {
                place(to).await?.min(log.end)
            };
            if start < end {
                ranges.push((partition, start..end));
            } else if first_empty.is_none() {
                first_empty = self.why_empty(partition, &log, start..end);
            }
            if matches!(self.from, Position::Offset(offset) if offset < log.start) {
                first_deleted.get_or_insert((partition, log.start));
            }
            if to == Position::Latest {
                reached.insert(partition, log.end);
            }
        }
        if let Some((partition, start)) = first_deleted {
            warn(&format!(
                "--from {} is gone: {topic}-{partition} now begins at offset {start}",
                self.from
            ));
        }
        if let Some(reason) = first_empty.filter(|_| ranges.is_empty()) {
            warn(&format!("nothing is selected in {topic}: {reason}"));
        }
        client.warn_of_open_transactions(topic, &reached).await;
        Ok(ranges)
    }

    /// Returns the reason that the bounds select the empty range `cut` of a log, unless they have excluded nothing.
    fn why_empty(&self, partition: i32, log: &Range<i64>, cut: Range<i64>) -> Option<String> {
        let Self { from, to, .. } = self;
        let has = match log.is_empty() {
            true if *from == Position::Earliest => return None,
            true => format!("partition {partition} has no records"),
            false => format!(
                "partition {partition} has the offsets {}..{}",
                log.start, log.end
            ),
        };
        let is_reversed = match (from, to) {
            (Position::Offset(from), Position::Offset(to)) => from >= to,
            (Position::Time(from), Position::Time(to)) => from >= to,
            _ => false,
        };
        Some(match from {
            _ if is_reversed => {
                format!("--from {from} is not before --to {to}, which is exclusive")
            }
            Position::Latest => format!("--from latest is the end of the log; {has}"),
            Position::Offset(_) if cut.start >= log.end => {
                format!("--from {from} is an offset beyond the last record; {has}")
            }
            Position::Time(_) if cut.start >= log.end => {
                format!("no record has a time at or after --from {from}; {has}")
            }
            Position::Earliest | Position::Offset(_) | Position::Time(_) => format!(
                "--from {from} stands for offset {} and --to {to} for offset {}, which is exclusive; {has}",
                cut.start, cut.end
            ),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn relative_times_count_from_now_and_days_are_those_of_utc() {
        let now = "2026-03-01T00:30:00Z".parse().unwrap();
        for (text, expected) in [
            ("now", "2026-03-01T00:30:00Z"),
            ("-1h30m", "2026-02-28T23:00:00Z"),
            ("today", "2026-03-01T00:00:00Z"),
            ("yesterday", "2026-02-28T00:00:00Z"),
        ] {
            assert_eq!(time_at(text, now), expected.parse().ok(), "{text}");
        }
    }

    #[test]
    fn a_day_begins_at_midnight_utc_and_a_time_needs_its_offset() {
        let time = Position::Time("2026-12-17T00:00:00Z".parse().unwrap());
        assert_eq!("2026-12-17".parse(), Ok(time));
        assert_eq!("2026-12-17T01:00:00+01:00".parse(), Ok(time));
        assert_eq!("20261217".parse(), Ok(Position::Offset(20_261_217)));
        for wrong in [
            "2026-12-17T10:00",
            "2026-12",
            "2026-02-30",
            "1h",
            "-1",
            "-h",
            "-9999999w",
        ] {
            assert!(wrong.parse::<Position>().is_err(), "{wrong}");
        }
    }
}
