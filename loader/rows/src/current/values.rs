//! Encodes rows as bytes that are equal exactly if their values are.

use std::hash::{DefaultHasher, Hasher};

use arrow_array::cast::AsArray;
use arrow_array::{Array, ArrayRef, RecordBatch};
use arrow_buffer::{ArrowNativeType, BooleanBuffer, Buffer, NullBuffer, OffsetBuffer};
use arrow_schema::DataType;

/// The buffers of a column of a table.
pub(super) struct ValueEncoder {
    nulls: Option<NullBuffer>,
    layout: ValueLayout,
}

enum ValueLayout {
    Bits(BooleanBuffer),
    Fixed(Buffer, usize),
    Bytes(Buffer, OffsetBuffer<i32>),
    List(Box<ValueEncoder>, OffsetBuffer<i32>),
    Struct(Vec<ValueEncoder>),
}

impl ValueEncoder {
    pub(super) fn of_columns(columns: &[ArrayRef]) -> Self {
        match columns {
            [only] => Self::new(only),
            _ => Self {
                nulls: None,
                layout: ValueLayout::Struct(
                    columns.iter().map(|column| Self::new(column)).collect(),
                ),
            },
        }
    }

    fn new(values: &dyn Array) -> Self {
        let layout = match values.data_type() {
            DataType::Boolean => ValueLayout::Bits(values.as_boolean().values().clone()),
            DataType::Utf8 => {
                let texts = values.as_string();
                ValueLayout::Bytes(texts.values().clone(), texts.offsets().clone())
            }
            DataType::Binary => {
                let bytes = values.as_binary();
                ValueLayout::Bytes(bytes.values().clone(), bytes.offsets().clone())
            }
            DataType::FixedSizeBinary(width) => ValueLayout::Fixed(
                values.as_fixed_size_binary().values().clone(),
                width.as_usize(),
            ),
            DataType::List(_) => {
                let lists = values.as_list();
                ValueLayout::List(Self::new(lists.values()).into(), lists.offsets().clone())
            }
            DataType::Map(..) => ValueLayout::List(
                Self::new(values.as_map().entries()).into(),
                values.as_map().offsets().clone(),
            ),
            DataType::Struct(_) => ValueLayout::Struct(
                values
                    .as_struct()
                    .columns()
                    .iter()
                    .map(|column| Self::new(column))
                    .collect(),
            ),
            primitive => ValueLayout::Fixed(
                values
                    .to_data()
                    .buffers()
                    .first()
                    .cloned()
                    .unwrap_or_default(),
                primitive.primitive_width().unwrap_or(0),
            ),
        };
        Self {
            nulls: values.nulls().cloned(),
            layout,
        }
    }

    /// Replaces the contents of `out` by one row.
    pub(super) fn encode<'a>(&self, row: usize, out: &'a mut Vec<u8>) -> &'a [u8] {
        out.clear();
        self.append(row, out);
        out
    }

    fn append(&self, row: usize, out: &mut Vec<u8>) {
        let is_null = self.nulls.as_ref().is_some_and(|nulls| nulls.is_null(row));
        out.push(is_null.into());
        let mut counted = |ends: &[i32]| {
            let Some(&[start, end]) = ends.get(row..row + 2) else {
                return 0..0;
            };
            out.extend((end - start).to_le_bytes());
            start.as_usize()..end.as_usize()
        };
        match &self.layout {
            _ if is_null => {}
            ValueLayout::Bytes(bytes, ends) => {
                let span = counted(ends);
                out.extend_from_slice(bytes.get(span).unwrap_or_default());
            }
            ValueLayout::List(items, ends) => {
                counted(ends).for_each(|item| items.append(item, out));
            }
            ValueLayout::Bits(bits) => out.push(bits.value(row).into()),
            ValueLayout::Fixed(bytes, width) => out.extend_from_slice(
                bytes
                    .get(row * width..(row + 1) * width)
                    .unwrap_or_default(),
            ),
            ValueLayout::Struct(fields) => fields.iter().for_each(|field| field.append(row, out)),
        }
    }
}

/// Returns a hash of each row. It may differ between builds.
pub fn hash_rows(rows: &RecordBatch) -> Vec<u64> {
    let (encoder, mut bytes) = (ValueEncoder::of_columns(rows.columns()), Vec::new());
    let hash = |row| {
        let mut hasher = DefaultHasher::new();
        hasher.write(encoder.encode(row, &mut bytes));
        hasher.finish()
    };
    (0..rows.num_rows()).map(hash).collect()
}
