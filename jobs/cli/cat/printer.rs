//! Writes the selected records of batches to standard output.

use std::borrow::Cow;
use std::fs::File;
use std::io::{self, IsTerminal as _};

use broker_client::protocol::record::{Record, RecordBatch, Records};
use loader_pipeline::decode::RecordPart;
use loader_pipeline::error::Exit;

use super::decoding::RecordDecoder;
use super::filter::Filter;
use super::format::{OutputFormat, for_terminal, json_line};
use super::reading::PartitionRange;
use crate::cli::out::Out;
use crate::cli::warn;
use crate::failure::{Failure, Outcome};
use crate::text::counted;

pub(super) struct Printer {
    out: Out,
    output: OutputFormat,
    is_terminal: bool,
    pub(super) filter: Filter,
    /// The records that the filter has excluded.
    pub(super) passed_over: u64,
    has_selected: bool,
    left: Option<u64>,
    decoder: Option<RecordDecoder>,
    undecodable: u64,
    pub(super) skips_undecodable: bool,
    /// The offset after the last record that [`Self::print`] has written.
    pub(super) printed_end: i64,
}

/// A record's timestamp, and its line unless it cannot be decoded.
pub(super) type TimedLine = (i64, Option<Vec<u8>>);

impl Printer {
    pub(super) fn new(
        output: OutputFormat,
        filter: Filter,
        count: Option<u64>,
        decoder: Option<RecordDecoder>,
    ) -> Self {
        Self {
            out: Out::new(),
            output,
            is_terminal: io::stdout().is_terminal(),
            filter,
            passed_over: 0,
            has_selected: false,
            left: count,
            decoder,
            undecodable: 0,
            skips_undecodable: true,
            printed_end: 0,
        }
    }

    pub(super) fn redirect(&mut self, file: File) {
        self.out = Out::to(file);
        self.is_terminal = false;
    }

    pub(super) fn has_reached_count(&self) -> bool {
        self.left == Some(0)
    }

    /// Prints a batch. Returns false if the count, a closed pipe or an undecodable record ends the output.
    pub(super) async fn print(
        &mut self,
        part: &PartitionRange,
        batch: &RecordBatch,
    ) -> Result<bool, Failure> {
        let records = self.prepare(part, batch).await?;
        let is_plain =
            self.output == OutputFormat::Raw && self.decoder.is_none() && !self.is_terminal;
        let matches = self.filter.decoded_matches(&part.topic, &records).await?;
        for record in part.within(batch, &records) {
            let record = record?;
            if !self.filter.takes(&record, &matches) {
                self.passed_over += 1;
                continue;
            }
            if self.has_reached_count() {
                return Ok(false);
            }
            let line = match is_plain {
                true => Some(record.value.unwrap_or_default().into()),
                false => self.line(part, &record)?,
            };
            if !self.write(line.as_deref())? {
                return Ok(false);
            }
            self.printed_end = record.offset.saturating_add(1);
        }
        Ok(true)
    }

    /// Returns the lines of a batch, for a caller that chooses their order and passes them to [`Self::write`].
    pub(super) async fn lines(
        &mut self,
        part: &PartitionRange,
        batch: &RecordBatch,
    ) -> Result<Vec<TimedLine>, Failure> {
        let (records, mut lines) = (self.prepare(part, batch).await?, Vec::new());
        let matches = self.filter.decoded_matches(&part.topic, &records).await?;
        for record in part.within(batch, &records) {
            let record = record?;
            if self.filter.takes(&record, &matches) {
                lines.push((
                    record.timestamp,
                    self.line(part, &record)?.map(Cow::into_owned),
                ));
            }
        }
        Ok(lines)
    }

    /// Counts a record and writes its line. Returns false if a closed pipe or the lack of a line ends the output.
    #[inline]
    pub(super) fn write(&mut self, line: Option<&[u8]>) -> io::Result<bool> {
        self.has_selected = true;
        self.left = self.left.map(|left| left.saturating_sub(1));
        match line {
            Some(line) => self.out.write_line(line),
            None => Ok(self.skips_undecodable),
        }
    }

    /// Returns false if the reader has closed the pipe.
    pub(super) fn flush(&mut self) -> io::Result<bool> {
        self.out.flush()
    }

    pub(super) fn warn_if_all_are_excluded(&self, topics: &str) {
        if self.passed_over > 0 && !self.has_selected {
            let (reason, read) = (self.filter.describe(), counted(self.passed_over, "record"));
            let advice = self.filter.advice();
            warn(&format!(
                "nothing is selected in {topics}: {reason} the {read} read{advice}"
            ));
        }
    }

    /// Flushes the output, and fails if a record could not be decoded.
    pub(super) fn finish(mut self) -> Outcome {
        self.flush()?;
        if self.undecodable > 0 {
            let error = anyhow::anyhow!(
                "{} could not be decoded",
                counted(self.undecodable, "record")
            );
            return Err(Failure::new(Exit::Data, error)
                .try_this("if the records have another format, name it with --format; to see their bytes, pass only --output json"));
        }
        Ok(None)
    }

    /// Decompresses a batch and fetches its schemas.
    async fn prepare(
        &mut self,
        part: &PartitionRange,
        batch: &RecordBatch,
    ) -> Result<Records, Failure> {
        let records = part.decompress(batch)?;
        if let Some(decoder) = &mut self.decoder {
            decoder.learn(&part.topic, &records).await?;
        }
        Ok(records)
    }

    /// Returns a record's line, or warns that it cannot be decoded.
    fn line<'a>(
        &mut self,
        part: &PartitionRange,
        record: &Record<'a>,
    ) -> Result<Option<Cow<'a, [u8]>>, Failure> {
        let PartitionRange {
            topic, partition, ..
        } = part;
        let place = || format!("{topic}-{partition} at offset {}", record.offset);
        if let Some(decoder) = &mut self.decoder {
            decoder.check_key(record, place);
        }

        let mut decode = |part| {
            self.decoder
                .as_mut()
                .map_or(Ok(None), |decoder| decoder.decode(topic, part, record))
        };
        let (decoded, key) = match decode(RecordPart::Value)
            .and_then(|value| Ok((value, decode(RecordPart::Key)?)))
        {
            Ok(decoded) => decoded,
            Err(reason) => {
                warn(&format!("{}: {reason}", place()));
                self.undecodable += 1;
                return Ok(None);
            }
        };
        let line: Cow<'a, [u8]> = match (self.output, decoded) {
            (OutputFormat::Raw, Some(decoded)) => decoded.into_bytes().into(),
            (OutputFormat::Raw, None) => record.value.unwrap_or_default().into(),
            (OutputFormat::Json, decoded) => json_line(
                topic,
                *partition,
                record,
                [key.as_deref(), decoded.as_deref()],
                self.decoder
                    .as_ref()
                    .is_some_and(RecordDecoder::has_java_keys),
            )?
            .into(),
        };
        Ok(Some(match self.is_terminal {
            true => for_terminal(&line, self.output).into_bytes().into(),
            false => line,
        }))
    }
}
