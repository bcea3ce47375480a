//! Iceberg's partition transforms, and their results as the text of a directory.
//!
//! A number, a boolean or a time is written in decimal, a day as a date, text is escaped, and other bytes are hexadecimal.

use std::fmt::Write as _;

use arrow_array::Array;
use arrow_array::cast::AsArray;
use arrow_array::types::{
    Date32Type, Decimal128Type, Int32Type, Int64Type, Time32MillisecondType, Time64MicrosecondType,
    TimestampMicrosecondType, TimestampMillisecondType,
};
use arrow_schema::{DataType, TimeUnit};
use uuid::Uuid;

use super::DEFAULT_PARTITION;
use super::assign::{date_of, write_exact_text};

const HOUR_US: i64 = 3_600_000_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Transform {
    Identity,
    Void,
    Year,
    Month,
    Day,
    Hour,
    Bucket(u32),
    Truncate(u32),
}

/// A value as Iceberg sees it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Scalar<'a> {
    Null,
    Int(i32),
    Long(i64),
    Days(i32),
    Micros(i64),
    Unscaled(i128),
    Text(&'a str),
    Bytes(&'a [u8]),
    Uuid(Uuid),
}

impl Transform {
    /// Returns `None` for an unknown name, and for a type that the transform does not take.
    pub(crate) fn parse(name: &str, source: &DataType) -> Option<Self> {
        use DataType::{
            Binary, Boolean, Date32, Decimal128, FixedSizeBinary, Int32, Int64, Null, Time64,
            Timestamp, Utf8,
        };
        let (name, width) = match name.strip_suffix(']').and_then(|open| open.split_once('[')) {
            Some((name, width)) => (name, width.parse().ok()?),
            None => (name, 0),
        };
        let is_truncatable = matches!(
            source,
            Null | Int32 | Int64 | Decimal128(..) | Utf8 | Binary
        );
        let is_hashable = is_truncatable
            || matches!(
                source,
                Date32 | Time64(_) | Timestamp(..) | FixedSizeBinary(_)
            );
        Some(match (name, width, source) {
            ("void", 0, _) => Self::Void,
            ("identity", 0, _) if is_hashable || *source == Boolean => Self::Identity,
            ("year", 0, Null | Date32 | Timestamp(..)) => Self::Year,
            ("month", 0, Null | Date32 | Timestamp(..)) => Self::Month,
            ("day", 0, Null | Date32 | Timestamp(..)) => Self::Day,
            ("hour", 0, Null | Timestamp(..)) => Self::Hour,
            ("bucket", 1.., _) if is_hashable => Self::Bucket(width),
            ("truncate", 1.., _) if is_truncatable => Self::Truncate(width),
            _ => return None,
        })
    }

    /// Returns `None` if the result is out of range.
    pub(crate) fn apply(self, value: Scalar<'_>) -> Option<Scalar<'_>> {
        use Scalar::{Bytes, Days, Int, Long, Micros, Null, Text, Unscaled};
        Some(match (self, value) {
            (Self::Void, _) | (_, Null) => Null,
            (Self::Identity, _) | (Self::Day, Days(_)) => value,
            (Self::Bucket(count), _) => Int(((value.hash()? & 0x7fff_ffff) % count).cast_signed()),
            (Self::Hour, Micros(time)) => Int(time.div_euclid(HOUR_US).try_into().ok()?),
            (_, Micros(time)) => {
                self.apply(Days(time.div_euclid(24 * HOUR_US).try_into().ok()?))?
            }
            (Self::Year, Days(days)) => Int(i32::from(date_of(days)?.year()) - 1970),
            (Self::Month, Days(days)) => {
                let date = date_of(days)?;
                Int((i32::from(date.year()) - 1970) * 12 + i32::from(date.month()) - 1)
            }
            (Self::Truncate(width), Int(number)) => {
                Int(number.checked_sub(number.rem_euclid(width.try_into().ok()?))?)
            }
            (Self::Truncate(width), Long(number)) => {
                Long(number.checked_sub(number.rem_euclid(width.into()))?)
            }
            (Self::Truncate(width), Unscaled(number)) => {
                Unscaled(number - number.rem_euclid(width.into()))
            }
            (Self::Truncate(width), Text(text)) => Text(
                text.char_indices()
                    .nth(width as usize)
                    .map_or(text, |(end, _)| text.split_at(end).0),
            ),
            (Self::Truncate(width), Bytes(bytes)) => {
                Bytes(bytes.get(..width as usize).unwrap_or(bytes))
            }
            _ => return None,
        })
    }
}

/// Returns a decimal's digits in as few bytes as possible.
fn decimal_bytes(unscaled: i128) -> Vec<u8> {
    let redundant_bits = (unscaled ^ (unscaled >> 127)).leading_zeros() - 1;
    unscaled
        .to_be_bytes()
        .into_iter()
        .skip(redundant_bits as usize / 8)
        .collect()
}

impl<'a> Scalar<'a> {
    /// Reads a decoded value, whose times may still be in milliseconds.
    pub(crate) fn at(values: &'a dyn Array, row: usize, is_uuid: bool) -> Self {
        match values.data_type() {
            _ if values.is_null(row) => Self::Null,
            DataType::Boolean => Self::Int(values.as_boolean().value(row).into()),
            DataType::Int32 => Self::Int(values.as_primitive::<Int32Type>().value(row)),
            DataType::Int64 => Self::Long(values.as_primitive::<Int64Type>().value(row)),
            DataType::Date32 => Self::Days(values.as_primitive::<Date32Type>().value(row)),
            DataType::Time32(TimeUnit::Millisecond) => Self::Long(
                i64::from(values.as_primitive::<Time32MillisecondType>().value(row)) * 1_000,
            ),
            DataType::Time64(TimeUnit::Microsecond) => {
                Self::Long(values.as_primitive::<Time64MicrosecondType>().value(row))
            }
            DataType::Timestamp(TimeUnit::Millisecond, _) => Self::Micros(
                values
                    .as_primitive::<TimestampMillisecondType>()
                    .value(row)
                    .saturating_mul(1_000),
            ),
            DataType::Timestamp(TimeUnit::Microsecond, _) => {
                Self::Micros(values.as_primitive::<TimestampMicrosecondType>().value(row))
            }
            DataType::Decimal128(..) => {
                Self::Unscaled(values.as_primitive::<Decimal128Type>().value(row))
            }
            DataType::Utf8 if is_uuid => {
                Uuid::try_parse(values.as_string::<i32>().value(row)).map_or(Self::Null, Self::Uuid)
            }
            DataType::Utf8 => Self::Text(values.as_string::<i32>().value(row)),
            DataType::FixedSizeBinary(_) => {
                Uuid::from_slice(values.as_fixed_size_binary().value(row))
                    .map_or(Self::Null, Self::Uuid)
            }
            DataType::Binary => Self::Bytes(values.as_binary::<i32>().value(row)),
            _ => Self::Null,
        }
    }

    fn hash(self) -> Option<u32> {
        let hash = |mut bytes: &[u8]| murmur3::murmur3_32(&mut bytes, 0).ok();
        match self {
            Self::Null => None,
            Self::Int(number) | Self::Days(number) => hash(&i64::from(number).to_le_bytes()),
            Self::Long(number) | Self::Micros(number) => hash(&number.to_le_bytes()),
            Self::Unscaled(number) => hash(&decimal_bytes(number)),
            Self::Text(text) => hash(text.as_bytes()),
            Self::Bytes(bytes) => hash(bytes),
            Self::Uuid(id) => hash(id.as_bytes()),
        }
    }

    pub(super) fn write(self, path: &mut String) {
        let mut hex = |bytes: &[u8]| bytes.iter().try_for_each(|byte| write!(path, "{byte:02x}"));
        // Writing to a String cannot fail.
        let _infallible = match self {
            Self::Null => path.write_str(DEFAULT_PARTITION),
            Self::Days(days) if let Some(date) = date_of(days) => write!(path, "{date}"),
            Self::Int(number) | Self::Days(number) => write!(path, "{number}"),
            Self::Long(number) | Self::Micros(number) => write!(path, "{number}"),
            Self::Unscaled(number) => hex(&decimal_bytes(number)),
            Self::Bytes(bytes) => hex(bytes),
            Self::Uuid(id) => hex(id.as_bytes()),
            Self::Text(text) => return write_exact_text(text, path),
        };
    }
}
