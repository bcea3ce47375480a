//! Arrow values as JSON, without loss.
//!
//! Bytes are a string if they are UTF-8, and otherwise `{"hex": "…"}`, as in `logferry cat`. Floats that JSON lacks
//! are the strings `"NaN"`, `"Infinity"` and `"-Infinity"`.

use std::io::Write as _;
use std::sync::Arc;

use base64::display::Base64Display;
use base64::engine::general_purpose::STANDARD;
use datafusion::arrow::array::{
    Array, ArrayRef, AsArray as _, BinaryArray, Float64Array, make_array,
};
use datafusion::arrow::compute::kernels::cmp::not_distinct;
use datafusion::arrow::compute::kernels::zip::zip;
use datafusion::arrow::compute::{CastOptions, cast, cast_with_options, min};
use datafusion::arrow::datatypes::{DataType, Field, FieldRef, Float64Type, Int64Type};
use datafusion::arrow::error::ArrowError;
use datafusion::arrow::json::writer::{NullableEncoder, make_encoder};
use datafusion::arrow::json::{Encoder, EncoderFactory, EncoderOptions};

use crate::times::nanos_per_tick;

/// The start of 1973, since when the offset of every zone has been whole minutes.
const END_OF_ODD_OFFSETS_NANOS: i128 = 94_694_400_000_000_000;

/// The type that marks JSON text within a statement. No other column or function has it, and unlike a field's metadata it
/// passes through every operator.
pub(crate) const JSON: DataType = DataType::LargeUtf8;
/// The metadata of a result's column with JSON from records. Arrow's own mark is also on the results of the functions `json_…`,
/// which are printed as strings.
pub(crate) const JSON_MARK: (&str, &str) = ("logferry:type", "json");

/// Returns each value as a record would have it: without null members, and with whole numbers as integers.
pub(crate) fn as_in_records(values: &dyn Array) -> Result<Vec<Option<String>>, ArrowError> {
    let mut texts = Vec::with_capacity(values.len());
    let encoders = LosslessEncoders {
        shows_types: false,
        tags_bytes: false,
    };
    encode(values, encoders, |text| {
        texts.push((text != b"null").then(|| String::from_utf8_lossy(text).into_owned()));
    })?;
    Ok(texts)
}

/// Calls `visit` with the JSON text of each value. The rows of a batch are the values of its `StructArray`.
///
/// # Errors
/// JSON cannot express the type, or a time is out of range.
pub fn for_each(values: &dyn Array, visit: impl FnMut(&[u8])) -> Result<(), ArrowError> {
    for_each_with(values, false, visit)
}

/// Like [`for_each`]. With `tags_bytes`, all bytes are `{"$base64": "…"}`, even if they are text.
#[doc(hidden)]
pub fn for_each_with(
    values: &dyn Array,
    tags_bytes: bool,
    visit: impl FnMut(&[u8]),
) -> Result<(), ArrowError> {
    let encoders = LosslessEncoders {
        shows_types: true,
        tags_bytes,
    };
    encode(values, encoders, visit)
}

/// Returns true if some bytes are printed as text that a reader of base64 would accept, and decode to other bytes.
pub(crate) fn has_base64_lookalike(values: &dyn Array) -> bool {
    // Protobuf's JSON takes both alphabets, with or without padding.
    let is_lookalike = |bytes: &[u8]| {
        let digits = bytes
            .strip_suffix(b"==")
            .or_else(|| bytes.strip_suffix(b"="));
        let digits = digits.unwrap_or(bytes);
        let is_digit = |byte: &u8| byte.is_ascii_alphanumeric() || b"+/-_".contains(byte);
        !digits.is_empty() && digits.len() % 4 != 1 && digits.iter().all(is_digit)
    };

    if values.data_type().is_binary() {
        let Ok(values) = cast(values, &DataType::Binary) else {
            return false;
        };
        return values.as_binary::<i32>().iter().flatten().any(is_lookalike);
    }
    let data = values.to_data();
    let mut children = data.child_data().iter().cloned().map(make_array);
    children.any(|child| has_base64_lookalike(&child))
}

fn encode(
    values: &dyn Array,
    encoders: LosslessEncoders,
    mut visit: impl FnMut(&[u8]),
) -> Result<(), ArrowError> {
    let field = Arc::new(Field::new("", values.data_type().clone(), true));
    let options = EncoderOptions::default()
        .with_explicit_nulls(encoders.shows_types)
        .with_encoder_factory(Arc::new(encoders));
    let mut encoder = make_encoder(&field, values, &options)?;
    let mut text = Vec::new();
    for row in 0..values.len() {
        text.clear();
        if encoder.is_null(row) {
            text.extend_from_slice(b"null");
        } else {
            encoder.encode(row, &mut text);
        }
        visit(&text);
    }
    Ok(())
}

#[derive(Debug)]
struct LosslessEncoders {
    shows_types: bool,
    tags_bytes: bool,
}

impl EncoderFactory for LosslessEncoders {
    fn make_default_encoder<'a>(
        &self,
        field: &'a FieldRef,
        array: &'a dyn Array,
        _: &'a EncoderOptions,
    ) -> Result<Option<NullableEncoder<'a>>, ArrowError> {
        let encoder: Box<dyn Encoder> = match array.data_type() {
            text if *text == JSON
                || (text.is_string() && field.metadata().contains_key(JSON_MARK.0)) =>
            {
                Box::new(JsonEncoder(BytesEncoder(
                    cast(array, &DataType::Binary)?.as_binary().clone(),
                )))
            }
            bytes if bytes.is_binary() && self.tags_bytes => Box::new(Base64Encoder(
                cast(array, &DataType::Binary)?.as_binary().clone(),
            )),
            DataType::Binary | DataType::LargeBinary | DataType::BinaryView => Box::new(
                BytesEncoder(cast(array, &DataType::Binary)?.as_binary().clone()),
            ),
            DataType::Float32 | DataType::Float64 => {
                let values = cast(array, &DataType::Float64)?;
                Box::new(FloatEncoder {
                    values: values.as_primitive::<Float64Type>().clone(),
                    shows_point: self.shows_types,
                    is_single: *array.data_type() == DataType::Float32,
                })
            }
            temporal if temporal.is_temporal() => Box::new(BytesEncoder(
                cast(&time_texts(array)?, &DataType::Binary)?
                    .as_binary()
                    .clone(),
            )),
            _ => return Ok(None),
        };
        Ok(Some(NullableEncoder::new(encoder, array.logical_nulls())))
    }
}

/// Returns dates, times and intervals as the text in which they are printed.
pub(crate) fn time_texts(times: &dyn Array) -> Result<ArrayRef, ArrowError> {
    // Arrow's own encoder writes its error message in place of a time that is out of range.
    let strict = CastOptions {
        safe: false,
        ..CastOptions::default()
    };
    let texts = cast_with_options(times, &DataType::Utf8, &strict)?;
    let DataType::Timestamp(unit, Some(_)) = times.data_type() else {
        return Ok(texts);
    };

    let ticks = cast(times, &DataType::Int64)?;
    let earliest = min(ticks.as_primitive::<Int64Type>())
        .map(|tick| i128::from(tick) * nanos_per_tick(times.data_type()));
    if earliest.is_none_or(|nanos| nanos >= END_OF_ODD_OFFSETS_NANOS) {
        return Ok(texts);
    }

    // The text lacks the seconds of a zone's offset, and so may mean another instant. Such a time is printed in UTC.
    let in_utc = cast(times, &DataType::Timestamp(*unit, Some("UTC".into())))?;
    let is_exact = not_distinct(&cast(&texts, in_utc.data_type())?, &in_utc)?;
    zip(
        &is_exact,
        &texts,
        &cast_with_options(&in_utc, &DataType::Utf8, &strict)?,
    )
}

struct BytesEncoder(BinaryArray);

// Writing to a vector cannot fail, here and below.
impl Encoder for BytesEncoder {
    fn encode(&mut self, row: usize, out: &mut Vec<u8>) {
        let bytes = self.0.value(row);
        if let Ok(text) = str::from_utf8(bytes) {
            return drop(serde_json::to_writer(out, text));
        }
        out.extend_from_slice(b"{\"hex\":\"");
        for byte in bytes {
            drop(write!(out, "{byte:02x}"));
        }
        out.extend_from_slice(b"\"}");
    }
}

struct Base64Encoder(BinaryArray);

impl Encoder for Base64Encoder {
    fn encode(&mut self, row: usize, out: &mut Vec<u8>) {
        let digits = Base64Display::new(self.0.value(row), &STANDARD);
        drop(write!(out, r#"{{"$base64":"{digits}"}}"#));
    }
}

struct JsonEncoder(BytesEncoder);

impl Encoder for JsonEncoder {
    fn encode(&mut self, row: usize, out: &mut Vec<u8>) {
        let text = self.0.0.value(row);
        // A union with a column of text can put any text here.
        match serde_json::from_slice::<serde::de::IgnoredAny>(text) {
            Ok(_) => out.extend(text.iter().filter(|byte| !matches!(byte, b'\n' | b'\r'))),
            Err(_) => self.0.encode(row, out),
        }
    }
}

struct FloatEncoder {
    values: Float64Array,
    /// True if the values had 32 bits, and need fewer digits.
    is_single: bool,
    /// True if a whole number ends in `.0`.
    shows_point: bool,
}

impl Encoder for FloatEncoder {
    #[expect(
        clippy::cast_possible_truncation,
        reason = "the value came from 32 bits, or is whole"
    )]
    fn encode(&mut self, row: usize, out: &mut Vec<u8>) {
        drop(match self.values.value(row) {
            value if value.is_nan() => serde_json::to_writer(out, "NaN"),
            f64::INFINITY => serde_json::to_writer(out, "Infinity"),
            f64::NEG_INFINITY => serde_json::to_writer(out, "-Infinity"),
            value if !self.shows_point && value.fract() == 0.0 && value.abs() < 1e15 => {
                serde_json::to_writer(out, &(value as i64))
            }
            value if self.is_single => serde_json::to_writer(out, &(value as f32)),
            value => serde_json::to_writer(out, &value),
        });
    }
}
