//! Reads an Avro data file with Apache's library, which shares no code with the writer.

use std::io::{BufReader, Read};

use apache_avro::types::Value;
use apache_avro::{Reader, Schema};
use loader_dataset::manifest::FileKind;

use super::files::FileError;
use super::offsets::{FileOffsets, OffsetChecker};
use crate::columns::{OFFSET, PARTITION, TOPIC};

/// Above the deepest column, each of whose levels is also a union.
const MAX_DEPTH: usize = 256;

pub(super) struct AvroFile<R>(Reader<'static, BufReader<R>>);

impl<R: Read> AvroFile<R> {
    pub(super) fn open(file: R) -> Result<Self, FileError> {
        apache_avro::util::max_decode_recursion_depth(MAX_DEPTH);
        Ok(Self(Reader::new(BufReader::new(file))?))
    }

    pub(super) fn columns(&self) -> Vec<String> {
        match self.0.writer_schema() {
            Schema::Record(record) => record
                .fields
                .iter()
                .map(|field| field.name.clone())
                .collect(),
            _ => Vec::new(),
        }
    }

    /// Decodes and counts the rows, and gives their coordinates to the `OffsetChecker`, if any.
    pub(super) fn count(
        self,
        audit: Option<&OffsetChecker>,
        into: &mut FileOffsets,
    ) -> Result<u64, FileError> {
        let mut rows = 0;
        for row in self.0 {
            let row = row?;
            rows += 1;
            if let Some(audit) = audit {
                let (at, offset) = coordinates(&row).ok_or("a coordinate column is missing")?;
                audit.add(FileKind::Data, at, [offset].into_iter(), into);
            }
        }
        Ok(rows)
    }
}

/// Returns a row's topic and partition, and its offset.
fn coordinates(row: &Value) -> Option<((&str, i32), i64)> {
    let Value::Record(fields) = row else {
        return None;
    };
    let field = |name| {
        fields
            .iter()
            .rfind(|(own, _)| own == name)
            .map(|(_, value)| value)
    };
    match (field(TOPIC)?, field(PARTITION)?, field(OFFSET)?) {
        (Value::String(topic), Value::Int(partition), Value::Long(offset)) => {
            Some(((topic, *partition), *offset))
        }
        _ => None,
    }
}
