//! Record headers as a column: a list of names and values, in their order and with duplicates.

use std::sync::Arc;

use arrow_array::builder::{BinaryBuilder, StringBuilder};
use arrow_array::{ArrayRef, ListArray, StructArray};
use arrow_buffer::OffsetBuffer;
use arrow_schema::{ArrowError, DataType, Field, Fields};
use broker_avro::framing::Header;

use crate::columns::ELEMENT;

/// Returns the field of a column of headers.
pub(crate) fn field(name: &str) -> Field {
    Field::new_list(name, element(), false)
}

fn element() -> Field {
    Field::new_struct(ELEMENT, pair(), false)
}

fn pair() -> Fields {
    Fields::from(vec![
        Field::new("name", DataType::Utf8, false),
        Field::new("value", DataType::Binary, true),
    ])
}

/// Collects the headers of records.
#[derive(Debug, Default)]
pub(crate) struct HeadersBuilder {
    names: StringBuilder,
    values: BinaryBuilder,
    counts: Vec<usize>,
}

impl HeadersBuilder {
    /// Appends one row and returns its size. A name that is not UTF-8 gets replacement characters.
    pub(crate) fn push<'a>(&mut self, headers: impl IntoIterator<Item = Header<'a>>) -> usize {
        let (mut bytes, mut count) = (size_of::<usize>(), 0);
        for (name, value) in headers {
            self.names.append_value(String::from_utf8_lossy(name));
            self.values.append_option(value);
            bytes += name.len() + value.map_or(0, <[u8]>::len) + 2 * size_of::<i32>();
            count += 1;
        }
        self.counts.push(count);
        bytes
    }

    /// Returns the rows and resets the builder.
    pub(crate) fn finish(&mut self) -> Result<ArrayRef, ArrowError> {
        let columns: Vec<ArrayRef> = vec![
            Arc::new(self.names.finish()),
            Arc::new(self.values.finish()),
        ];
        let pairs = Arc::new(StructArray::try_new(pair(), columns, None)?);
        let ends = OffsetBuffer::from_lengths(self.counts.drain(..));
        Ok(Arc::new(ListArray::try_new(
            Arc::new(element()),
            ends,
            pairs,
            None,
        )?))
    }
}
