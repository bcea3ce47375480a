//! Selects ranges of a topic by partition, offset and time.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Once;

use broker_client::protocol::ids::TopicName;
use broker_client::{Client, IsolationLevel, OffsetSpec, consumer};
use clap::Args;
use logferry_common::position::{Position, TIMES, next_millisecond};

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
