//! Reads an Avro data file: its columns, its rows and their coordinates.

use std::io::{BufReader, Read};

use broker_avro::binary::Reader;
use broker_avro::container::FileReader;
use broker_avro::schema::{Field, Schema};
use broker_avro::to_json;
use loader_dataset::manifest::FileKind;

use super::files::FileError;
use super::offsets::{FileOffsets, OffsetChecker};
use crate::columns::{OFFSET, PARTITION, TOPIC};

pub(super) struct AvroFile<R>(FileReader<BufReader<R>>);

impl<R: Read> AvroFile<R> {
    pub(super) fn open(file: R) -> Result<Self, FileError> {
        Ok(Self(FileReader::open(BufReader::new(file))?))
    }

    pub(super) fn columns(&self) -> Vec<String> {
        fields(&self.0.schema)
            .iter()
            .map(|field| field.name.clone())
            .collect()
    }

    /// Counts the rows, and gives their coordinates to the `OffsetChecker`, if any.
    pub(super) fn count(
        mut self,
        audit: Option<&OffsetChecker>,
        into: &mut FileOffsets,
    ) -> Result<u64, FileError> {
        let mut rows = 0;
        while let Some((count, datums)) = self.0.next_block()? {
            rows += count;
            let Some(audit) = audit else { continue };
            let mut from = Reader::new(&datums);
            let all: Vec<_> = (0..count)
                .map(|_| coordinates(&self.0.schema, &mut from))
                .collect::<Result<_, _>>()?;
            from.end()?;
            for run in all.chunk_by(|one, next| one.0 == next.0) {
                if let Some((at, _)) = run.first() {
                    audit.add(
                        FileKind::Data,
                        *at,
                        run.iter().map(|(_, offset)| *offset),
                        into,
                    );
                }
            }
        }
        Ok(rows)
    }
}

fn fields(schema: &Schema) -> &[Field] {
    schema.get(schema.root()).kind.fields()
}

/// Reads one row, and returns its topic and partition, and its offset.
fn coordinates<'a>(
    schema: &Schema,
    from: &mut Reader<'a>,
) -> Result<((&'a str, i32), i64), FileError> {
    let (mut topic, mut partition, mut offset) = (None, None, None);
    for field in fields(schema) {
        match field.name.as_str() {
            TOPIC => topic = Some(from.string()?),
            PARTITION => partition = Some(from.int()?),
            OFFSET => offset = Some(from.long()?),
            _ => to_json::skip(schema, field.type_id, from)?,
        }
    }
    Ok(topic
        .zip(partition)
        .zip(offset)
        .ok_or("a coordinate column is missing")?)
}
