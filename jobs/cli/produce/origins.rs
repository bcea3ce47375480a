//! Remembers where the lines of a replay came from, so that a failed replay from a pipe can be continued.
//!
//! `cat` interleaves partitions differently each time, so a number of lines to skip would lose and repeat records.

use std::collections::{BTreeMap, VecDeque};

use broker_client::protocol::ids::TopicName;
use loader_pipeline::error::NEXT_LINE;
use serde::Deserialize;

/// The maximum number of unconfirmed records.
pub(super) const MAX_WAITING: usize = 10_000;
/// The lines that may still fail, with room to spare.
const MAX_RECENT_LINES: usize = 2 * MAX_WAITING;

#[derive(Debug, Deserialize)]
struct Origin {
    topic: String,
    partition: i32,
    offset: i64,
}

#[derive(Debug, Default)]
pub(super) struct Origins {
    /// The newest lines, by their numbers.
    recent: VecDeque<(u64, Origin)>,
    /// The last offset of each partition in the lines before those.
    last: BTreeMap<(String, i32), i64>,
    /// True if a line had no origin, or a script has reordered a partition's records.
    is_unusable: bool,
}

impl Origins {
    pub(super) fn add(&mut self, number: u64, line: &[u8]) {
        let origin = serde_json::from_slice::<Origin>(line).ok();
        match origin.filter(|origin| TopicName::new(&*origin.topic).is_ok()) {
            Some(origin) => self.recent.push_back((number, origin)),
            None => self.is_unusable = true,
        }
        if self.recent.len() > MAX_RECENT_LINES {
            self.settle_oldest();
        }
    }

    fn settle_oldest(&mut self) {
        if let Some((
            _,
            Origin {
                topic,
                partition,
                offset,
            },
        )) = self.recent.pop_front()
        {
            let earlier = self.last.insert((topic, partition), offset);
            self.is_unusable |= earlier.is_some_and(|earlier| earlier >= offset);
        }
    }

    /// Says how to read the records that were not among the lines before `first_unsent`.
    pub(super) fn advice(mut self, first_unsent: u64) -> Option<String> {
        while self
            .recent
            .front()
            .is_some_and(|(number, _)| *number < first_unsent)
        {
            self.settle_oldest();
        }
        if self.is_unusable || self.last.is_empty() {
            return None;
        }

        let commands = self.last.iter().map(|((topic, partition), offset)| {
            let next = offset.saturating_add(1);
            format!("{NEXT_LINE}logferry cat {topic} --output json --partition {partition} --from {next}")
        });
        Some(format!(
            "do not use --skip-lines, because `cat` mixes partitions differently each time. Continue with these commands in \
             place of `cat`, and replay any other partition from its start:{}",
            String::from_iter(commands)
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn advice(lines: impl IntoIterator<Item = (i32, u64)>, first_unsent: u64) -> Option<String> {
        let mut origins = Origins::default();
        for (number, (partition, offset)) in (1..).zip(lines) {
            let line =
                format!(r#"{{"topic":"t","partition":{partition},"offset":{offset},"value":1}}"#);
            origins.add(number, line.as_bytes());
        }
        origins.advice(first_unsent)
    }

    #[test]
    fn each_partition_continues_after_its_last_line_that_was_sent() {
        let lines = (0..50_000)
            .map(|offset| (0, offset))
            .chain([(1, 7), (0, 50_000), (2, 3)]);
        let advice = advice(lines, 50_002).unwrap();
        let commands = Vec::from_iter(advice.split(NEXT_LINE).skip(1));
        assert_eq!(
            commands,
            [
                "logferry cat t --output json --partition 0 --from 50000",
                "logferry cat t --output json --partition 1 --from 8"
            ]
        );
    }

    #[test]
    fn reordered_records_have_no_place_to_continue_at() {
        assert_eq!(advice([(0, 5), (0, 4)], 3), None);
    }
}
