//! Reads an Avro data file with the decoder that loads use for Avro records. This module is internal to logferry.

use std::io::BufRead;
use std::sync::Arc;

use arrow_array::RecordBatch;
use arrow_schema::{DataType, Fields, SchemaRef, TimeUnit};
use broker_avro::binary::Reader;
use broker_avro::container::FileReader;
use broker_avro::framing::{SchemaId, WireFormat};
use broker_avro::schema::Schema;
use broker_avro::to_json;
use broker_protocol::record::Headers;

use super::{Decoder, Refusal, ValueFormat};
use crate::columns::{Column, ColumnType, TableSchema};
use crate::conform::{Matching, conform_array};
use crate::encode::avro::field_names;

type Fault = Box<dyn std::error::Error + Send + Sync>;

/// Reads the rows of a file, one block at a time.
#[derive(Debug)]
pub struct AvroFileDecoder<R> {
    file: FileReader<R>,
    writer: Arc<Schema>,
    decoder: Decoder,
    schema: SchemaRef,
}

impl<R: BufRead> AvroFileDecoder<R> {
    /// Reads the header of a file that was written with these columns.
    pub fn open(file: R, schema: SchemaRef) -> Result<Self, Fault> {
        let file = FileReader::open(file)?;
        let format = ValueFormat::Avro {
            framing: WireFormat::Bare,
            reader: None,
        };
        let mut decoder =
            Decoder::for_format(&format, &TableSchema::new(columns(schema.fields())))?;
        let writer = Arc::new(file.schema.clone());
        decoder.learn(SchemaId::Only, Ok(Arc::clone(&writer)));
        Ok(Self {
            file,
            writer,
            decoder,
            schema,
        })
    }

    /// Returns the rows of the next block.
    pub fn next_block(&mut self) -> Result<Option<RecordBatch>, Fault> {
        let Some((count, datums)) = self.file.next_block()? else {
            return Ok(None);
        };
        let mut from = Reader::new(&datums);
        for _ in 0..count {
            let before = from.rest();
            to_json::skip(&self.writer, self.writer.root(), &mut from)?;
            let (datum, _) = before.split_at(before.len() - from.rest().len());
            match self.decoder.decode(datum, Headers::default()) {
                Ok(_) => {}
                Err(Refusal::Bad(reject)) => return Err(reject.reason.into()),
                Err(Refusal::Needs(id)) => return Err(format!("{id} is unknown").into()),
            }
        }
        let columns = self.decoder.finish()?.into_iter().zip(self.schema.fields());
        let columns = columns
            .map(|(values, field)| conform_array(&values, field.data_type(), Matching::Position));
        let columns = columns.collect::<Result<_, _>>()?;
        Ok(Some(RecordBatch::try_new(
            Arc::clone(&self.schema),
            columns,
        )?))
    }
}

/// Returns the columns for `fields`, under the names that they have in an Avro file.
fn columns(fields: &Fields) -> Vec<Column> {
    let named = fields.iter().zip(field_names(fields));
    named
        .map(|(field, name)| Column::new(name, column_type(field.data_type())))
        .collect()
}

fn column_type(data_type: &DataType) -> ColumnType {
    use TimeUnit::{Microsecond, Nanosecond};
    let inner = |name, data_type| Box::new(Column::new(name, column_type(data_type)));
    match data_type {
        DataType::Boolean => ColumnType::Boolean,
        DataType::Int32 => ColumnType::Int32,
        DataType::Int64 => ColumnType::Int64,
        DataType::Float32 => ColumnType::Float32,
        DataType::Float64 => ColumnType::Float64,
        DataType::Utf8 => ColumnType::String,
        DataType::Date32 => ColumnType::Date,
        DataType::Time32(_) => ColumnType::TimeMs,
        DataType::Time64(_) => ColumnType::TimeUs,
        DataType::Timestamp(Nanosecond, Some(_)) => ColumnType::TimestampNs,
        DataType::Timestamp(Microsecond, Some(_)) => ColumnType::TimestampUs,
        DataType::Timestamp(_, Some(_)) => ColumnType::TimestampMs,
        DataType::Timestamp(Nanosecond, None) => ColumnType::LocalTimestampNs,
        DataType::Timestamp(Microsecond, None) => ColumnType::LocalTimestampUs,
        DataType::Timestamp(_, None) => ColumnType::LocalTimestampMs,
        DataType::Decimal128(precision, scale) => ColumnType::Decimal {
            precision: *precision,
            scale: scale.unsigned_abs(),
        },
        DataType::Struct(fields) => ColumnType::Struct(columns(fields)),
        DataType::List(element) => ColumnType::List(inner("element", element.data_type())),
        DataType::Map(entry, _)
            if let DataType::Struct(pair) = entry.data_type()
                && let [_, value] = &**pair =>
        {
            ColumnType::Map(inner("value", value.data_type()))
        }
        _ => ColumnType::Binary,
    }
}
