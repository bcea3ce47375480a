//! Reads an Avro data file with the decoder that loads use for Avro records.

use std::io::BufReader;
use std::sync::Arc;

use broker_avro::binary::Reader;
use broker_avro::container::FileReader;
use broker_avro::framing::{SchemaId, WireFormat};
use broker_avro::schema::Schema;
use broker_avro::to_json;
use broker_client::protocol::record::Headers;
use datafusion::arrow::array::{ArrayData, RecordBatch, make_array};
use datafusion::arrow::datatypes::{DataType, Fields, SchemaRef, TimeUnit};
use datafusion::arrow::error::ArrowError;
use futures::StreamExt as _;
use futures::stream::try_unfold;
use loader_dataset::cached_file::{BlockReader, CachedFile};
use loader_rows::columns::{Column, ColumnType, TableSchema};
use loader_rows::decode::{Decoder, Refusal, ValueFormat};
use loader_rows::encode::avro::field_names;
use parquet::file::reader::ChunkReader as _;
use tokio::runtime::Handle;

use super::Batches;
use super::archive::{Archive, DataFile};
use crate::error::Error;

type Fault = Box<dyn std::error::Error + Send + Sync>;

/// Returns all columns of the file, one batch per block.
pub(super) fn open(archive: Arc<Archive>, file: Arc<DataFile>) -> Result<Batches, Error> {
    let store = Arc::clone(&archive.place.store);
    let bytes = CachedFile::new(store, archive.path(&file)?, file.bytes, Handle::current());
    let batches = try_unfold(None, move |reader: Option<BlockDecoder>| {
        let (archive, file, bytes) = (Arc::clone(&archive), Arc::clone(&file), bytes.clone());
        async move {
            let (source, schema) = (bytes.clone(), Arc::clone(&file.schema));
            let read = tokio::task::spawn_blocking(move || {
                let mut reader = reader.map_or_else(|| BlockDecoder::open(&source, schema), Ok)?;
                Ok::<_, Fault>(reader.next_block()?.map(|batch| (batch, Some(reader))))
            });
            match (
                read.await.unwrap_or_else(|error| Err(error.into())),
                bytes.failure(),
            ) {
                (Ok(next), _) => Ok(next),
                (Err(_), Some(error)) => Err(archive.read_failed(&file, error).await),
                (Err(fault), None) => Err(archive.unreadable(&file, std::io::Error::other(fault))),
            }
        }
    });
    Ok(batches.boxed())
}

struct BlockDecoder {
    file: FileReader<BufReader<BlockReader>>,
    writer: Arc<Schema>,
    decoder: Decoder,
    schema: SchemaRef,
}

impl BlockDecoder {
    fn open(bytes: &CachedFile, schema: SchemaRef) -> Result<Self, Fault> {
        let file = FileReader::open(BufReader::new(bytes.get_read(0)?))?;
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

    fn next_block(&mut self) -> Result<Option<RecordBatch>, Fault> {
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
            .map(|(values, field)| renamed(values.to_data(), field.data_type()).map(make_array));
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
        DataType::Map(entry, _) => match children(entry.data_type()).as_slice() {
            [_, value] => ColumnType::Map(inner("value", value)),
            _ => ColumnType::Binary,
        },
        _ => ColumnType::Binary,
    }
}

fn children(data_type: &DataType) -> Vec<&DataType> {
    match data_type {
        DataType::Struct(fields) => fields.iter().map(|field| field.data_type()).collect(),
        DataType::List(child) | DataType::Map(child, _) => vec![child.data_type()],
        _ => Vec::new(),
    }
}

/// Gives the fields inside `values` the names that they have in `wanted`, by position.
fn renamed(values: ArrayData, wanted: &DataType) -> Result<ArrayData, ArrowError> {
    if values.data_type() == wanted {
        return Ok(values);
    }
    let inner = values.child_data().iter().zip(children(wanted));
    let inner = inner.map(|(values, wanted)| renamed(values.clone(), wanted));
    let inner = inner.collect::<Result<_, _>>()?;
    values
        .into_builder()
        .data_type(wanted.clone())
        .child_data(inner)
        .build()
}
