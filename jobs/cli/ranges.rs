//! Selects ranges of a topic by partition, offset and time.

use std::collections::BTreeMap;
use std::ops::Range;

use broker_client::protocol::ids::TopicName;
use broker_client::zookeeper::consumer;
use broker_client::{Client, IsolationLevel, OffsetSpec};
use clap::Args;
use jiff::civil::Date;
use jiff::tz::TimeZone;

use super::topics::existing;
use crate::failure::Failure;

/// The arguments that select ranges.
#[derive(Debug, Args)]
pub(super) struct Ranges {
    /// Read only this partition; may be repeated.
    #[arg(long, short)]
    partition: Vec<i32>,
    /// First record: `earliest`, `latest`, an offset, an RFC 3339 time, or a day such as 2026-11-30, which begins at
    /// midnight UTC.
    #[arg(long, default_value = "earliest")]
    from: Position,
    /// End of the range (exclusive): `latest` (the current end), an offset, an RFC 3339 time, or the start of
    /// a day.
    #[arg(long, default_value = "latest")]
    to: Position,
}

/// A place in a log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Position {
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

const TIMES: &str = "a time such as 2026-11-30T12:00:00Z or a day such as 2026-11-30";

/// Parses an RFC 3339 time, or a day that begins at midnight UTC.
pub(super) fn time_or_day(text: &str) -> Result<jiff::Timestamp, String> {
    // `Date`'s own parser would also accept a time without an offset, and drop the time.
    let midnight = |day: Date| TimeZone::UTC.to_timestamp(day.at(0, 0, 0, 0)).ok();
    let day = Date::strptime("%Y-%m-%d", text).ok().and_then(midnight);
    day.or_else(|| text.parse().ok())
        .ok_or_else(|| format!("expected {TIMES}"))
}

impl Ranges {
    /// Returns the start of a new group, and the end unless `follow` is set.
    pub(super) fn of_group(
        &self,
        follow: bool,
    ) -> (consumer::Position, Option<consumer::Position>) {
        let convert = |position| match position {
            Position::Earliest => consumer::Position::Earliest,
            Position::Latest => consumer::Position::Latest,
            Position::Offset(offset) => consumer::Position::Offset(offset),
            Position::Time(time) => consumer::Position::Time(time.as_millisecond()),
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
        let (mut ranges, mut reached) = (Vec::new(), BTreeMap::new());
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
                        let at = OffsetSpec::Timestamp(time.as_millisecond());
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
                place(self.to).await?.min(log.end)
            };
            if start < end {
                ranges.push((partition, start..end));
            }
            if self.to == Position::Latest {
                reached.insert(partition, log.end);
            }
        }
        client.warn_of_open_transactions(topic, &reached).await;
        Ok(ranges)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_day_begins_at_midnight_utc_and_a_time_needs_its_offset() {
        let time = Position::Time("2026-12-17T00:00:00Z".parse().unwrap());
        assert_eq!("2026-12-17".parse(), Ok(time));
        assert_eq!("2026-12-17T01:00:00+01:00".parse(), Ok(time));
        assert_eq!("20261217".parse(), Ok(Position::Offset(20_261_217)));
        for wrong in ["2026-12-17T10:00", "2026-12", "2026-02-30", "yesterday"] {
            assert!(wrong.parse::<Position>().is_err(), "{wrong}");
        }
    }
}
