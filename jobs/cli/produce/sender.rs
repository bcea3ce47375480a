//! Sends the lines of an input, and warns of those that may not arrive as meant.

use broker_client::ProducerRecord;
use broker_client::protocol::ids::TopicName;
use broker_common::saved_text::bytes_without_bom;
use bytes::BytesMut;
use loader_pipeline::error::Exit;
use rustix::fs::FileType;

use super::deliveries::Deliveries;
use super::lines::Lines;
use super::once::NamedInput;
use super::origins::Origins;
use super::rules::TopicRules;
use super::{InputFormat, Produce};
use crate::cli::{out, warn};
use crate::failure::{Failure, Outcome};
use crate::shutdown;
use crate::text::counted;

/// Lines are copied into shared blocks of this size, which saves an allocation for each.
const BLOCK_BYTES: usize = 64 << 10;

pub(super) struct LineSender<'a> {
    options: &'a Produce,
    topic: &'a TopicName,
    rules: TopicRules,
    pub(super) warnings: LineWarnings,
    /// Set for a replay from a pipe.
    pub(super) origins: Option<Origins>,
}

impl<'a> LineSender<'a> {
    pub(super) fn new(options: &'a Produce, topic: &'a TopicName, rules: TopicRules) -> Self {
        let is_pipe = || {
            rustix::fs::fstat(std::io::stdin())
                .is_ok_and(|input| FileType::from_raw_mode(input.st_mode).is_fifo())
        };
        let is_piped_replay =
            options.format == InputFormat::Records && options.file.is_none() && is_pipe();
        Self {
            options,
            topic,
            rules,
            warnings: LineWarnings::default(),
            origins: is_piped_replay.then(Origins::default),
        }
    }

    /// Sends the rest of a named input, and prints the result.
    pub(super) async fn send_once(mut self, mut input: Lines, mut named: NamedInput) -> Outcome {
        input.open().await?;
        let mut deliveries = Deliveries::new(named.producer());
        let sending = self.send_lines(&mut input, &mut deliveries, Some(&mut named));
        let sent = shutdown::on_signal()?.run_until_cancelled(sending).await;
        self.warnings.print_totals();

        let is_stopped = sent.is_none();
        let reached = sent.map(|sent| match sent {
            Ok(()) => Ok(input.position),
            Err(failure) => Err(input.locating(failure)),
        });
        let count = named.finish(&mut deliveries, reached).await?;

        let records = counted(count, "record");
        let earlier = match named.earlier_records {
            0 => String::new(),
            earlier => format!("; earlier attempts had already produced {earlier}"),
        };
        out::line(&format!("{records} produced to {}{earlier}", self.topic))?;
        Ok(is_stopped.then_some(Exit::Stopped))
    }

    /// Sends line by line, until the input ends or a delivery fails. An error is about the current line.
    pub(super) async fn send_lines(
        &mut self,
        input: &mut Lines,
        deliveries: &mut Deliveries,
        mut once: Option<&mut NamedInput>,
    ) -> Result<(), Failure> {
        let mut buffer = Vec::new();
        let mut block = BytesMut::new();
        while !deliveries.has_failed() && input.read(&mut buffer).await? {
            let number = input.position.line;
            let in_file = input.line_in_file();
            let is_json = self.options.format != InputFormat::Lines;
            // Files joined by `cat` have byte-order marks in the middle too.
            let line = if is_json || in_file == 1 {
                bytes_without_bom(&buffer)
            } else {
                &buffer
            };
            if is_json && line.trim_ascii().is_empty() {
                self.warnings.blank += 1;
                continue;
            }

            if block.capacity() < line.len() {
                block.reserve(line.len().max(BLOCK_BYTES));
            }
            block.extend_from_slice(line);
            let record = self
                .options
                .record(self.topic, block.split().freeze())
                .map_err(|bad| bad.at(in_file))?;
            self.warn_about(number, &record);
            if let Some(origins) = &mut self.origins {
                origins.add(number, line);
            }

            if self.rules.may_refuse(&record) {
                deliveries.send_alone(number, record).await?;
            } else {
                deliveries.send(number, record).await?;
            }
            if let Some(once) = once.as_mut().filter(|once| once.is_due(input.position)) {
                Box::pin(once.commit(deliveries, input.position)).await?;
            }
        }
        Ok(())
    }

    fn warn_about(&mut self, number: u64, record: &ProducerRecord) {
        let topic = self.topic;
        if self.options.key_separator.is_some() && record.key.is_none() {
            LineWarnings::count(&mut self.warnings.keyless, || {
                format!("line {number} has no key separator: its record gets no key")
            });
        }
        if let Some(retention_ms) = self.rules.retention_exceeded_by(record) {
            LineWarnings::count(&mut self.warnings.expired, || {
                format!(
                    "line {number} is older than topic {topic} keeps records (retention.ms={retention_ms}): \
                     the broker may delete it within minutes; raise retention.ms, or leave out --timestamp and --time"
                )
            });
        }
    }
}

/// Lines that were skipped, or sent with a warning.
#[derive(Debug, Default)]
pub(super) struct LineWarnings {
    blank: u64,
    keyless: u64,
    expired: u64,
}

impl LineWarnings {
    /// Counts a line, and warns of the first of its kind at once: a stream may never end.
    fn count(kind: &mut u64, warning: impl FnOnce() -> String) {
        if *kind == 0 {
            warn(&warning());
        }
        *kind += 1;
    }

    pub(super) fn print_totals(&self) {
        if self.blank > 0 {
            warn(&format!("skipped {}", counted(self.blank, "blank line")));
        }
        if self.keyless > 1 {
            warn(&format!("{} lines had no key separator", self.keyless));
        }
        if self.expired > 1 {
            warn(&format!(
                "{} records were older than the topic keeps",
                self.expired
            ));
        }
    }
}
