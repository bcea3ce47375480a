//! Reads a local file of CSV, JSON or Parquet into memory. Its content decides the format.

use std::borrow::Cow;
use std::collections::HashMap;
use std::fs::File;
use std::io::Read as _;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use datafusion::arrow::array::{RecordBatch, UInt64Array, new_null_array};
use datafusion::arrow::compute::{cast, take_record_batch};
use datafusion::arrow::datatypes::{DataType, Field, Schema, SchemaRef};
use encoding_rs::{Encoding, UTF_8, WINDOWS_1252};
use loader_rows::csv::{self, CsvError, CsvOptions};
use loader_rows::decode::json::{elements, members};
use parquet::arrow::arrow_reader::{ArrowReaderOptions, ParquetRecordBatchReaderBuilder};
use serde_json::value::RawValue;

use super::merge::ColumnMerge;
use super::types;
use crate::error::Error;
use crate::json::JSON;
use crate::observer::Observer;
use crate::statement::Mentions;

const BATCH_ROWS: usize = 4_096;
/// The memory that a value takes while a file of text is converted, apart from its text.
const BYTES_PER_VALUE: usize = 32;

const FORMATS: &str =
    "--table takes Parquet, one JSON object for each row, or CSV whose first line has the names";

type Cause = Box<dyn std::error::Error>;
#[derive(Debug, thiserror::Error)]
#[error("its rows do not fit into memory")]
struct TooLarge;

type Rows = (SchemaRef, Vec<RecordBatch>);

/// Returns the rows, and true if their types are inferred.
pub(super) fn read(
    path: &Path,
    max_bytes: usize,
    zone: &str,
    observer: &Arc<dyn Observer>,
) -> Result<(Rows, bool), Error> {
    let (observer, name) = (Arc::clone(observer), path.display().to_string());
    let options = CsvOptions::new(move |text| observer.warn(&format!("{name}: {text}")));
    rows_of(path, max_bytes, zone, options).map_err(|cause| {
        let remedy = match cause.downcast_ref::<CsvError>() {
            Some(error) => error.remedy,
            None if cause.is::<TooLarge>() => "raise --memory",
            None => FORMATS,
        };
        Error::refused(format!("cannot read {}: {cause}", path.display()), remedy)
    })
}

fn rows_of(
    path: &Path,
    max_bytes: usize,
    zone: &str,
    options: CsvOptions,
) -> Result<(Rows, bool), Cause> {
    let mut bytes = Vec::new();
    File::open(path)?
        .take(max_bytes as u64)
        .read_to_end(&mut bytes)?;
    if bytes.starts_with(b"PAR1") && bytes.len() < max_bytes {
        return Ok((of_parquet(bytes.into(), max_bytes, zone)?, false));
    }
    // The text is held as the file, as cells and as columns.
    let max_values = max_bytes.checked_sub(3 * bytes.len()).ok_or(TooLarge)? / BYTES_PER_VALUE;
    let text = decoded(&bytes)?;
    let columns = match text.trim_start().starts_with(['{', '[']) {
        true => json_columns(&text, max_values)?,
        false => csv_columns(&text, max_values, options)?,
    };
    if columns.is_empty() {
        return Err("it has no columns".into());
    }
    Ok((of_columns(&columns)?, true))
}

/// Without a byte-order mark, text that is not UTF-8 is taken as spreadsheets in the West save it.
fn decoded(bytes: &[u8]) -> Result<Cow<'_, str>, Cause> {
    let is_unicode = Encoding::for_bom(bytes).is_some() || str::from_utf8(bytes).is_ok();
    let (text, encoding, is_malformed) =
        if is_unicode { UTF_8 } else { WINDOWS_1252 }.decode(bytes);
    if is_malformed || text.contains('\0') {
        return Err("it is compressed, a workbook, or no text".into());
    }
    if !is_unicode {
        tracing::warn!(
            "a file in --table is not UTF-8, and is read as {}",
            encoding.name()
        );
    }
    Ok(text)
}

fn of_parquet(bytes: Bytes, max_bytes: usize, zone: &str) -> Result<Rows, Cause> {
    // A writer's own types, such as large or dictionary strings, would have another meaning here.
    let options = ArrowReaderOptions::new().with_skip_arrow_metadata(true);
    let mut size = bytes.len();
    let file = ParquetRecordBatchReaderBuilder::try_new_with_options(bytes, options)?;
    let schema = Arc::new(Schema::new(Vec::from_iter(
        file.schema()
            .fields()
            .iter()
            .map(|field| types::marked(field, None, zone)),
    )));
    // The library would drop their months.
    if let Some(field) = schema
        .flattened_fields()
        .iter()
        .find(|field| matches!(field.data_type(), DataType::Interval(_)))
    {
        return Err(format!("`{}` has intervals; save it as seconds", field.name()).into());
    }
    let mut batches = Vec::new();
    for rows in file.with_batch_size(BATCH_ROWS).build()? {
        let rows = rows?;
        size += rows.get_array_memory_size();
        if size > max_bytes {
            return Err(TooLarge.into());
        }
        let columns = rows
            .columns()
            .iter()
            .zip(schema.fields())
            .map(|(values, field)| cast(values, field.data_type()));
        batches.push(RecordBatch::try_new(
            Arc::clone(&schema),
            columns.collect::<Result<_, _>>()?,
        )?);
    }
    Ok((schema, batches))
}

/// A column's name, and the JSON of its values.
type JsonColumn<'a> = (String, Vec<Option<Cow<'a, str>>>);

fn csv_columns(
    text: &str,
    max_values: usize,
    options: CsvOptions,
) -> Result<Vec<JsonColumn<'static>>, Cause> {
    // Each value is held twice: as a cell and as JSON.
    let columns = csv::read_whole(text, max_values / 2, options)?.ok_or(TooLarge)?;
    let owned = |values: Vec<Option<String>>| {
        values
            .into_iter()
            .map(|json| json.map(Cow::Owned))
            .collect()
    };
    Ok(columns
        .into_iter()
        .map(|(name, values)| (name, owned(values)))
        .collect())
}

/// Reads objects that follow each other, or that are in an array.
fn json_columns(text: &str, max_values: usize) -> Result<Vec<JsonColumn<'_>>, Cause> {
    let mut columns = Vec::<JsonColumn<'_>>::new();
    let mut positions = HashMap::new();
    let mut rows = 0;
    for value in serde_json::Deserializer::from_str(text).into_iter::<&RawValue>() {
        let value = value?.get();
        for object in elements(value).unwrap_or_else(|| vec![value]) {
            for (key, json) in members(object.as_bytes())
                .ok_or_else(|| format!("row {} is no JSON object", rows + 1))?
            {
                let position = *positions.entry(key).or_insert_with_key(|key| {
                    columns.push((key.to_string(), Vec::new()));
                    columns.len() - 1
                });
                if rows * columns.len() > max_values {
                    return Err(TooLarge.into());
                }
                if let Some((_, values)) = columns.get_mut(position) {
                    values.resize(rows, None);
                    values.push((json != "null").then_some(json.into()));
                }
            }
            rows += 1;
        }
    }
    for (_, values) in &mut columns {
        values.resize(rows, None);
    }
    Ok(columns)
}

/// Gives each column the type that it would have in a topic.
fn of_columns(columns: &[JsonColumn<'_>]) -> Result<Rows, Cause> {
    let all = Mentions::of_all_columns();
    let (mut fields, mut arrays) = (Vec::new(), Vec::new());
    for (name, values) in columns {
        let values = Vec::from_iter(values.iter().map(Option::as_deref));
        let learnt = values.iter().flatten().fold(DataType::Null, |known, json| {
            types::widened(&known, json, all.selection(), 0).unwrap_or(known)
        });
        let (nulls, mut merge) = (
            new_null_array(&DataType::Null, values.len()),
            ColumnMerge::default(),
        );
        let mut array = merge.merge(&nulls, &values, &types::settled(&learnt), all.selection())?;
        if merge.misfits > 0 {
            array = merge.merge(&nulls, &values, &JSON, all.selection())?;
        }
        fields.push(Field::new(name, array.data_type().clone(), true));
        arrays.push(array);
    }
    let rows = RecordBatch::try_new(Arc::new(Schema::new(fields)), arrays)?;
    // A slice would be charged the memory of all rows.
    let numbers = Vec::from_iter(0..rows.num_rows() as u64);
    let batches = numbers
        .chunks(BATCH_ROWS)
        .map(|numbers| take_record_batch(&rows, &UInt64Array::from(numbers.to_vec())));
    Ok((rows.schema(), batches.collect::<Result<_, _>>()?))
}
